//! Tests `context`, and which node a command chooses. No node runs, so the error names the address.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixListener;

use crate::TestProject;

const STACK: &str = "x-wharfie: {context: prod}\nservices: {web: {image: nginx}}";
/// The directory of Docker's context `desktop`: the SHA-256 digest of its name.
const DESKTOP: &str = "68693d02ab4fbb2331b8cc39915322e48e61f06d4d1b31e7d19913202857bc8a";

/// Creates the contexts `prod` and `test`. The home directory is the project's.
fn with_contexts(project: TestProject) -> TestProject {
    let project = project.env("HOME", ".");
    for name in ["prod", "test"] {
        project.run(&format!(
            "context create {name} --host unix:///nowhere/{name}"
        ));
    }
    project
}

#[track_caller]
fn says(project: &TestProject, arguments: &str, expected: &str) {
    let transcript = project.run(arguments);
    assert!(transcript.contains(expected), "{arguments}: {transcript}");
}

#[test]
fn contexts_are_created_selected_and_removed() {
    let project = with_contexts(TestProject::empty());
    says(
        &project,
        "context use test",
        "Current context is now \"test\"",
    );
    says(&project, "context ls", "\ntest *  ");
    says(&project, "ls", "unix:///nowhere/test");
    says(&project, "-c prod ls", "unix:///nowhere/prod");
    says(&project, "-c prod -H unix:///x ls", "conflicting options");
    says(
        &project,
        "-c prod agent stop",
        "cannot stop the daemon of context `prod`",
    );
    says(
        &project,
        "context create test --host ssh://a",
        "already exists",
    );
    says(
        &project,
        "context create ../a --host ssh://a",
        "invalid context name",
    );
    says(&project, "context create empty", "needs at least one host");
    says(&project, "context use prd", "Did you mean `prod`?");
    says(&project, "context rm prod test", "context `test` is in use");
    says(
        &project,
        "--dry-run context rm prod",
        "would remove context prod",
    );
    says(
        &project,
        "context update prod --host ssh://a",
        "Successfully updated",
    );
    let host = project.run("context inspect prod -f {{.Endpoints.docker.Host}}");
    assert_eq!(host, "ssh://a\n");
    assert_eq!(project.run("context rm -f test"), "test\n");
    assert_eq!(project.run("context show"), "default\n");
    assert_eq!(project.run("context ls -q"), "default\nprod\n");
}

#[test]
fn every_command_of_a_project_goes_to_the_context_of_its_file() {
    let project = with_contexts(TestProject::with(STACK));
    project.run("context use test");
    let lines = [
        "up -d",
        "create",
        "plan",
        "down",
        "stop",
        "start",
        "restart",
        "kill",
        "rm -f",
        "pause",
        "unpause",
        "ps",
        "logs",
        "top",
        "images",
        "volumes",
        "events",
        "stats",
        "why",
        "pull",
        "rollback",
        "rollout history",
        "scale web=2",
        "wait web",
        "port web 80",
        "attach web",
        "exec web true",
        "run web",
        "cp web:/a a",
        "commit web a",
        "export -o a web",
        "job ls",
        "-p other down",
    ];
    for line in lines {
        says(&project, line, "unix:///nowhere/prod");
        says(
            &project,
            &format!("-c test {line}"),
            "but context `test` was selected",
        );
    }
    says(
        &project,
        "-H unix:///x down",
        "which does not include unix:///x",
    );
    says(&project, "-H unix:///nowhere/prod down", "cannot connect");
    says(&project, "volume ls", "unix:///nowhere/test");
}

#[test]
fn a_file_whose_context_is_unknown_goes_nowhere() {
    let project = TestProject::with(STACK);
    says(&project, "up -d", "context `prod` does not exist");
    let project = project.file(
        "compose.yaml",
        "x-wharfie: {context: '${UNSET}'}\nservices: {}",
    );
    says(&project, "down", "`context` must be the name of a context");
    says(
        &project,
        "-p app down",
        "may name a context, but it has errors",
    );
}

#[test]
fn a_project_name_does_not_bypass_a_context_in_files_that_cannot_be_loaded() {
    let projects = [
        TestProject::with(&STACK.replace("context", "contxt")),
        TestProject::with(&STACK.replace("wharfie", "warfie")),
        TestProject::with(STACK).env("COMPOSE_FILE", "compose.yaml:missing.yaml"),
        TestProject::with("include: [base.yaml, missing.yaml]").file("base.yaml", STACK),
        (TestProject::empty().env("COMPOSE_FILE", "app/compose.yaml"))
            .file("app/compose.yaml", STACK)
            .file("app/.env", "A='unterminated"),
    ];
    for project in projects.map(with_contexts) {
        project.run("context use test");
        says(&project, "-p app down", "may name a context");
        says(&project, "-c prod -p app down", "unix:///nowhere/prod");
    }
    let without_context = [
        TestProject::empty(),
        TestProject::with("services: [").env("COMPOSE_FILE", "compose.yaml:missing.yaml"),
    ];
    for project in without_context.map(with_contexts) {
        project.run("context use test");
        says(&project, "-p app down", "unix:///nowhere/test");
    }
}

#[test]
fn a_pipe_names_a_context_and_can_still_be_loaded() {
    let project = with_contexts(TestProject::empty().env("COMPOSE_FILE", "pipe"));
    let pipe = project.path().join("pipe");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    for line in ["-p app down", "-p app up -d"] {
        let pipe = pipe.clone();
        std::thread::spawn(move || std::fs::write(pipe, STACK).unwrap());
        says(&project, line, "unix:///nowhere/prod");
    }
}

#[test]
fn a_context_of_docker_is_used_only_by_name_and_only_for_wharfie() {
    let project = with_contexts(TestProject::empty()).env("DOCKER_CONTEXT", "desktop");
    let socket = project.path().join("docker.sock");
    let meta = format!(
        r#"{{"Name":"desktop","Metadata":{{}},"Endpoints":{{"docker":{{"Host":"unix://{}"}}}}}}"#,
        socket.display()
    );
    let project = project
        .file(&format!(".docker/contexts/meta/{DESKTOP}/meta.json"), &meta)
        .file(".docker/config.json", r#"{"currentContext":"desktop"}"#);
    assert_eq!(project.run("context show"), "default\n");
    assert_eq!(
        project.run("context ls -q"),
        "default\ndesktop\nprod\ntest\n"
    );
    says(&project, "context rm desktop", "belongs to Docker");

    let listener = UnixListener::bind(socket).unwrap();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        assert_ne!(stream.read(&mut [0; 1024]).unwrap(), 0);
        let response =
            "HTTP/1.1 200 OK\r\nServer: Docker/29.0.0 (linux)\r\nContent-Length: 0\r\n\r\n";
        stream.write_all(response.as_bytes()).unwrap();
    });
    says(
        &project,
        "-c desktop system prune -f",
        "which is not a wharfie node",
    );
}
