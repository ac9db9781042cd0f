//! Sources that a build fetches: Git repositories and downloads, their credentials and their cache.

use std::fs;
use std::process::{Child, Stdio};

use crate::support::{Host, Ran, eventually};

/// Serves the directory `served` over HTTP, where `private` needs a password, and the repositories over Git's protocol.
struct Servers([Child; 2]);

impl Servers {
    fn on(host: &Host) -> Self {
        let home = host.path("").display().to_string();
        let script = include_str!("build_sources/repositories.sh");
        host.run("sh", &["-c", script, "sh", &home]).succeeds();
        let servers = Self([
            "busybox httpd -f -p 127.0.0.1:8000 -c $PWD/httpd.conf -h served",
            "$(git --exec-path)/git-daemon --listen=127.0.0.1 --export-all --base-path=served/private",
        ].map(|program| {
            let mut command = host.command("sh");
            command.args(["-c", &format!("cd {home} && exec {program}")]);
            command.stderr(Stdio::null()).spawn().unwrap()
        }));
        eventually("both servers answer", || {
            let ran = host.shell("git ls-remote git://127.0.0.1/top.git && curl -s 127.0.0.1:8000");
            (ran.code == 0).then_some(()).ok_or(ran.to_string())
        });
        servers
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for server in &mut self.0 {
            // timeout(1) forwards the signal.
            let pid = nix::unistd::Pid::from_raw(server.id().cast_signed());
            let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM);
            let _ = server.wait();
        }
    }
}

fn build(host: &Host, instructions: &str, options: &str) -> Ran {
    let context = host.path("context");
    fs::create_dir_all(&context).unwrap();
    let text = format!("FROM busybox:1.35\n{instructions}\n");
    fs::write(context.join("Dockerfile"), text).unwrap();
    host.wharfie(&format!(
        "--progress plain image build -t app {options} {}",
        context.display()
    ))
}

fn image_id(host: &Host) -> String {
    let inspected = host.wharfie("image inspect --format {{.Id}} app");
    inspected.succeeds().stdout
}

#[test]
fn a_repository_comes_with_its_submodules_and_tag_and_without_its_credentials() {
    let host = Host::new();
    let _servers = Servers::on(&host);
    fs::write(host.path("token"), "hush\n").unwrap();
    let secret = format!(
        "--secret id=GIT_AUTH_TOKEN,src={}",
        host.path("token").display()
    );
    let private = "127.0.0.1:8000/private/top.git";
    let context = |words: &str| host.wharfie(&format!("--progress plain image build {words}"));

    context("git://127.0.0.1/top.git")
        .succeeds()
        .says("=> leaf 0");
    context("git://127.0.0.1/top.git?submodules=false")
        .succeeds()
        .says("=>  0");
    let as_user = |setup: &str| {
        let program = crate::support::binary();
        let line =
            format!("{setup}; {program} image build --no-cache -t app git://127.0.0.1/top.git");
        host.shell(&line).succeeds();
        let modes = "container run --rm app stat -c %a /src/file /src/vendor";
        host.wharfie(modes).succeeds().stdout
    };
    assert_eq!(as_user("umask 077"), "644\n755\n");
    let ambiguous = "ADD git://127.0.0.1/leaf.git#both /src\nRUN grep newer /src/file";
    build(&host, ambiguous, "").succeeds();
    for reference in ["", "#main"] {
        let add = format!("ADD git://127.0.0.1/sha256.git{reference} /src");
        build(&host, &format!("{add}\nRUN grep sha256 /src/file"), "").succeeds();
    }
    context(&format!("http://{private}")).fails_with(1);
    context(&format!(
        "{secret} --build-arg BUILDKIT_CONTEXT_KEEP_GIT_DIR=1 http://{private}"
    ))
    .succeeds()
    .says("=> leaf 3");

    for (url, options) in [
        ("git://127.0.0.1/top.git".to_owned(), ""),
        (format!("http://{private}"), secret.as_str()),
        (format!("http://x-access-token:hush@{private}"), ""),
    ] {
        let add = format!("ADD --keep-git-dir=true {url}#v1.0 /src");
        build(&host, &add, options).succeeds().never_says("hush");
        let first = image_id(&host);
        let output = host.path("files").display().to_string();
        build(&host, &add, &format!("{options} -o {output} -o type=image")).succeeds();
        assert_eq!(image_id(&host), first, "{url}");
        let inspect = format!(
            "cd {output}/src && git describe --dirty && git remote && cat vendor/vendor/file && ! grep -r hush . && rm -r {output}"
        );
        assert_eq!(
            host.shell(&inspect).succeeds().stdout,
            "v1.0\norigin\nleaf\n"
        );
        host.wharfie("image history --no-trunc app")
            .succeeds()
            .never_says("hush");
    }
}

#[test]
fn the_output_of_a_step_is_clipped_but_never_garbled() {
    let host = Host::new();
    let step = r"RUN yes €€€€€€€€€€ | head -n 200000; echo last words; false";
    let ran = build(&host, step, "").fails_with(1);
    assert!(ran.stderr.len() < 4 << 20 && !ran.stderr.contains('\u{fffd}'));
    assert!(ran.stderr.contains("[output clipped") && ran.stderr.contains("\nlast words\n"));
}

#[test]
fn a_download_is_cached_and_its_password_is_never_printed() {
    let host = Host::new();
    let _servers = Servers::on(&host);
    let file = host.path("served/index.html");
    fs::write(&file, "one\n").unwrap();
    let add = |source: &str| {
        build(
            &host,
            &format!("ADD {source} /f\nRUN sed 's/^/=> /' /f"),
            "",
        )
    };

    add("http://127.0.0.1:8000/").succeeds().says("=> one");
    let sum = host
        .shell(&format!("sha256sum {}", file.display()))
        .succeeds()
        .stdout;
    let url = "http://127.0.0.1:8000/index.html";
    let pinned = format!("--checksum=sha256:{} {url}", &sum[..64]);
    add(&pinned).succeeds();
    add(url).succeeds();
    fs::write(&file, "second\n").unwrap();
    add(url).succeeds().says("=> second");
    fs::remove_file(&file).unwrap();
    add(&pinned).succeeds();
    add(url).fails_with(1).says("404");
    host.wharfie("builder prune -f").succeeds();
    add(&pinned).fails_with(1).says("404");

    for source in [
        "127.0.0.1:8000/none",
        "127.0.0.1:8000/none.git",
        "127.0.0.1:1/none",
    ] {
        let file = format!("-f http://ann:hush1@{source} config");
        host.wharfie(&file).fails_with(1).never_says("hush1");
        for password in ["hush1", "hush1/x"] {
            let text = format!("ARG P\nADD http://ann:${{P}}@{source} /f");
            build(&host, &text, &format!("--build-arg P={password}"))
                .fails_with(1)
                .never_says("hush1");
        }
    }
}
