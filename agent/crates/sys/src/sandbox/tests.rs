//! Runs a shell in a sandbox. The tests need root.

use std::fs;
use std::process::Stdio;

use super::*;

/// Returns the output of a script, followed by `failed` if it has.
async fn run(sandbox: &Sandbox, script: &str, variable: &Path) -> String {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("({script}) 2>/dev/null || echo failed")]);
    command.env("NAMED", variable).stdout(Stdio::piped());
    let output = sandbox.spawn(command).unwrap().wait_with_output().await;
    String::from_utf8(output.unwrap().stdout)
        .unwrap()
        .trim()
        .to_owned()
}

#[tokio::test]
async fn a_sandboxed_program_reaches_only_what_it_is_given() {
    let host = tempfile::tempdir().unwrap();
    for name in ["in", "out", "other"] {
        fs::create_dir(host.path().join(name)).unwrap();
        fs::write(host.path().join(name).join("file"), name).unwrap();
    }
    let named = host.path().join("named");
    fs::write(&named, "named").unwrap();
    let mut sandbox = Sandbox::default()
        .with(host.path().join("in"), Access::ReadOnly)
        .with(host.path().join("out"), Access::ReadWrite)
        .with(host.path().join("missing"), Access::ReadWrite);
    let nameless = tempfile::tempfile().unwrap();
    let shared = sandbox.share(Arc::new(nameless)).unwrap();
    let shared = format!("echo shared >{0} && cat {0}", shared.display());
    let signal = format!("kill -0 {}", std::process::id());
    let cases = [
        ("cat in/file $NAMED", "innamed"),
        ("ls", "in\nnamed\nout"),
        ("echo new >out/file && echo written", "written"),
        ("echo new >$TMPDIR/file && echo written", "written"),
        (shared.as_str(), "shared"),
        ("echo new >in/file", "failed"),
        ("mkdir missing", "failed"),
        ("touch /usr/file", "failed"),
        ("ls /etc/shadow", "failed"),
        ("ls /run", "failed"),
        ("ls /proc/sys", "failed"),
        ("chown 7 out/file", "failed"),
        ("unshare --user true", "failed"),
        (signal.as_str(), "failed"),
        ("grep CapBnd /proc/self/status", "CapBnd:\t0000000000000000"),
        ("grep CapPrm /proc/self/status", "CapPrm:\t0000000000000000"),
    ];
    for (script, expected) in cases {
        let script = format!("cd {} && {script}", host.path().display());
        assert_eq!(run(&sandbox, &script, &named).await, expected, "{script}");
    }
    let written = fs::read_to_string(host.path().join("out/file"));
    assert_eq!(written.unwrap(), "new\n");

    let among_others = sandbox.clone().with_pids(Pids::Host);
    let script = format!("{signal} && ls /proc && echo alive");
    assert_eq!(run(&among_others, &script, &named).await, "alive");

    let sandbox = sandbox.with_privileges(Privileges::AnyFile);
    let device = "chown 7 file && mknod zero c 1 5 && echo made && head -c 1 zero";
    let script = format!("cd {}/out && {device}", host.path().display());
    assert_eq!(run(&sandbox, &script, &named).await, "made\nfailed");
}

#[tokio::test]
async fn a_sandboxed_program_needs_to_exist_and_gets_no_open_directory() {
    let spawn = |command| Sandbox::default().spawn(command).unwrap_err().kind();
    assert_eq!(spawn(Command::new("nonesuch")), io::ErrorKind::NotFound);
    let mut command = Command::new("true");
    command.stdin(File::open("/").unwrap());
    assert_eq!(spawn(command), io::ErrorKind::IsADirectory);
}
