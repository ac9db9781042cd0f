//! Tests secrets whose content is the output of a command.

use std::fs;

use crate::support::{Host, Ran, binary, eventually};

/// Each command leaves a line in `runs`.
const STACK: &str = r#"
services:
  web:
    build:
      dockerfile_inline: |
        FROM busybox:1.35
        RUN --mount=type=secret,id=npm wc -c </run/secrets/npm >/length
      secrets: [npm]
    init: true
    command: sleep 1000000
    secrets: [db]
secrets:
  db: {x-wharfie: {command: "echo db >>runs && base64 -d db.enc"}}
  npm: {x-wharfie: {command: [sh, -c, "echo npm >>runs && printf 12345"]}}
"#;

/// Runs a line in the directory `app`, with `wharfie` as a shell function.
fn in_app(host: &Host, line: &str) -> Ran {
    let (directory, program) = (host.path("app"), binary());
    host.shell(&format!(
        "cd {} && wharfie() {{ {program} \"$@\"; }} && {line}",
        directory.display()
    ))
}

/// Returns the commands that have run since the last call.
fn take_runs(host: &Host) -> String {
    let runs = in_app(host, "touch runs && cat runs && rm runs").succeeds();
    runs.stdout.trim().replace('\n', " ")
}

#[test]
fn a_command_runs_once_when_needed_and_its_secret_is_updated_and_rolled_back() {
    let host = Host::new();
    host.project("app", STACK);
    let run = |line: &str| in_app(&host, line);
    let encrypt = |text: &str| run(&format!("echo {text} | base64 >db.enc")).succeeds();
    let mounted = || {
        run("wharfie exec -T web cat /run/secrets/db")
            .succeeds()
            .stdout
    };

    encrypt("first-value");
    run("wharfie up -d --wait")
        .succeeds()
        .never_says("first-value");
    assert_eq!(take_runs(&host), "db npm");
    assert_eq!(mounted(), "first-value\n");
    run("wharfie exec -T web cat /length").succeeds().says("5");
    for words in ["ps", "config", "check", "restart", "build --print"] {
        let ran = run(&format!("wharfie {words}")).succeeds();
        ran.never_says("first-value").never_says("have changed");
    }
    assert_eq!(take_runs(&host), "");
    run("wharfie build").succeeds();
    assert_eq!(take_runs(&host), "npm");

    run("rm db.enc && wharfie up -d")
        .fails_with(1)
        .says("secret `db`: its command failed");
    run("touch db.enc && wharfie up -d")
        .fails_with(1)
        .says("printed nothing");
    assert_eq!(mounted(), "first-value\n");
    assert_eq!(take_runs(&host), "db db");

    encrypt("second-value");
    run("wharfie plan --build --out plan.json")
        .succeeds()
        .never_says("second-value");
    assert_eq!(take_runs(&host), "db npm");
    let plan = fs::read_to_string(host.path("app/plan.json")).unwrap();
    let as_json = serde_json::to_string(b"second-value").unwrap();
    assert!(!plan.contains(as_json.trim_end_matches(']')) && !plan.contains("second-value"));
    let apply = "wharfie up -d --wait --plan-file plan.json";
    encrypt("third-value");
    run(apply).fails_with(1).says("has changed since the plan");
    encrypt("second-value");
    run(apply).succeeds();
    assert_eq!(mounted(), "second-value\n");
    take_runs(&host);

    run("wharfie rollback web").succeeds();
    assert_eq!(mounted(), "first-value\n");
    run("wharfie down").succeeds();
    assert_eq!(take_runs(&host), "");
}

#[test]
fn a_remote_project_runs_no_command_without_consent() {
    let host = Host::new();
    let marker = host.path("app/runs");
    let remote = format!(
        "services: {{web: {{image: 'busybox:1.35', secrets: [db]}}}}
secrets: {{db: {{x-wharfie: {{command: 'echo db | tee -a {}'}}}}}}",
        marker.display()
    );
    host.project("remote", &remote);
    host.project("app", "include: [git://127.0.0.1/remote]");
    let run = |line: &str| in_app(&host, line);
    run("cd ../remote && git init -q && git add . && git -c user.name=a -c user.email=a@example.com commit -qm a")
        .succeeds();
    let base = format!("--base-path={}", host.path("").display());
    let _server = host.spawn(
        "git",
        &["daemon", "--export-all", "--listen=127.0.0.1", &base],
    );
    eventually("the repository is served", || {
        let ran = run("git ls-remote git://127.0.0.1/remote");
        (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
    });

    run("echo WHARFIE_SECRET_COMMANDS=always >.env").succeeds();
    run("echo y | wharfie plan")
        .fails_with(1)
        .says("you have not allowed");
    run("wharfie -f git://127.0.0.1/remote up -d -y")
        .fails_with(1)
        .says("you have not allowed");
    let at_terminal = |answer: &str| {
        run(&format!(
            "echo {answer} | script -qec '{} plan' /dev/null",
            binary()
        ))
    };
    at_terminal("n").fails_with(1).says("echo db | tee");
    run("cd ../remote && export WHARFIE_SECRET_COMMANDS=never && wharfie plan")
        .fails_with(1)
        .says("is `never`");
    assert_eq!(take_runs(&host), "");

    at_terminal("y").succeeds();
    run("export WHARFIE_SECRET_COMMANDS=always && wharfie plan").succeeds();
    assert_eq!(take_runs(&host), "db db");
}
