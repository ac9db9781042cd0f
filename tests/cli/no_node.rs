//! Tests commands without a node: read-only commands find nothing, unless a node was specified.

use super::TestProject;

#[track_caller]
fn check(arguments: &str, expected: &str) {
    let project = TestProject::with("name: shop\nservices: {web: {image: a}}");
    assert_eq!(project.run(arguments), expected);
}

#[test]
fn commands_that_read_find_nothing() {
    check(
        "ps",
        "NAME      IMAGE     COMMAND   SERVICE   CREATED   STATUS    PORTS\n",
    );
    check("ps -q", "");
    check(
        "ls",
        "NAME                STATUS              CONFIG FILES\n",
    );
    check("logs", "");
    check("volume ls -q", "");
    check("network ls -q", "");
    check("image ls -q", "");
}

#[test]
fn commands_that_remove_find_nothing() {
    check(
        "down",
        "--- stderr\nwarning: no resource found to remove for project \"shop\"\n",
    );
    check(
        "-p other down",
        "--- stderr\nwarning: no resource found to remove for project \"other\"\n",
    );
    check("rm -f", "--- stderr\nNo stopped containers\n");
    check(
        "stop",
        "--- stderr\nwarning: no container found for project \"shop\"\n",
    );
}

#[test]
fn commands_that_need_containers_fail() {
    check(
        "start",
        "--- stderr\nerror: no container found for project \"shop\"\nhint: Start it with `wharfie up -d`.\n--- exit 1\n",
    );
    let project = TestProject::with("services: {web: {image: a}}");
    let output = project.run("exec web ls");
    assert!(
        output.contains("error: cannot connect to the wharfie daemon at unix://"),
        "{output}"
    );
    assert!(output.ends_with("--- exit 1\n"), "{output}");
}

#[test]
fn a_named_node_must_respond() {
    let expected = "--- stderr
error: cannot connect to the wharfie daemon at unix:///nope/w.sock (No such file or directory (os error 2)). Is the daemon running?
hint: Start it with `wharfie agent --host unix:///nope/w.sock`, or select another node with --host or WHARFIE_HOST.
--- exit 1
";
    for command in ["ps", "ls", "logs", "images", "down", "stop", "top", "up -d"] {
        check(&format!("-H unix:///nope/w.sock {command}"), expected);
    }
    let project = TestProject::with("services: {web: {image: a}}");
    let project = project.env("WHARFIE_HOST", "unix:///nope/w.sock");
    assert_eq!(project.run("volume ls"), expected);
}

#[test]
fn a_remote_node_is_not_started() {
    let project = TestProject::with("services: {web: {image: a}}");
    let output = project.run("-H tcp://127.0.0.1:1 up -d");
    assert!(
        output.contains("hint: Only a node on this host can be started from here"),
        "{output}"
    );
}

#[test]
fn only_commands_that_use_the_files_warn_about_them() {
    let project = TestProject::with("services: {web: {image: \"a:$UNSET\"}}");
    for command in ["ps", "ps --orphans=false", "logs", "top", "down"] {
        let output = project.run(command);
        assert!(!output.contains("UNSET"), "{command}: {output}");
    }
    let output = project.run("config -q");
    assert_eq!(output.matches("is not set").count(), 1, "{output}");
}

/// Docker Compose 5.5.1 has the same message and exit code.
#[test]
fn up_fails_if_all_services_are_in_inactive_profiles() {
    let project = TestProject::with("services: {web: {image: nginx, profiles: [prod]}}");
    let transcript = project.run("up -d");
    assert!(
        transcript.contains("error: no service selected"),
        "{transcript}"
    );
    assert!(transcript.ends_with("--- exit 1\n"), "{transcript}");
}
