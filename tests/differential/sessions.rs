//! Plays written sessions with wharfie and with Docker, for what the generators do not reach: a registry that changes,
//! hooks that fail, the client's settings, and Swarm's commands.
//!
//! A session is a shell script that prints facts, one `NAME: VALUE` per line. `prelude.sh` has its helpers.

use std::fs;
use std::thread;

use crate::intended::intended;
use crate::probe::{Difference, Facts};
use crate::support::docker::{self, Dockerd, SHORT_LIVED};
use crate::support::{Host, binary, image, root};

#[test]
fn pull_obeys_the_same_policies() {
    compare("pull", |_, _| false);
}

#[test]
fn a_failed_hook_fails_the_same_commands() {
    compare("hooks", |name, ours| {
        match (name.split(' ').next(), name.rsplit(' ').next(), ours) {
            (Some("pre_stop"), Some("state"), "exited" | "") => intended("pre-stop-failed"),
            (Some("update"), Some("output"), "yes") => intended("pre-stop-update"),
            (Some("post_start"), Some("state"), "exited") => intended("post-start-failed"),
            (Some("killed"), Some("output"), "yes") => intended("killed-warning"),
            _ => false,
        }
    });
}

#[test]
fn options_and_settings_have_the_same_effects() {
    compare("options", |name, ours| match (name, ours) {
        ("proxies changed, container kept", "no") => intended("proxies-changed"),
        ("build cached steps", "1") => intended("api-build-cached"),
        _ => false,
    });
}

#[test]
fn the_engines_describe_and_commit_containers_alike() {
    compare("engine", |_, _| false);
}

#[test]
fn swarm_commands_have_the_same_effects() {
    compare("swarm", |name, ours| match (name, ours) {
        ("killed task replaced", "no") => intended("swarm-killed-task"),
        _ => false,
    });
}

/// `is_intended` gets the name of a fact that differs, and wharfie's value.
fn compare(session: &str, is_intended: fn(&str, &str) -> bool) {
    let Some(compose) = docker::compose() else {
        return;
    };
    let (node, dockerd) = (Host::new(), Dockerd::start());
    let (theirs, ours) = thread::scope(|scope| {
        let theirs = scope.spawn(|| play(session, &dockerd.host, &dockerd.socket(), &compose));
        let ours = play(session, &node, &node.socket(), binary());
        (theirs.join().unwrap(), ours)
    });
    let is_fault =
        |it: &Difference| !is_intended(&it.name, it.ours.as_deref().unwrap_or("missing"));
    let faults = theirs.differences(&ours).into_iter().filter(is_fault);
    let faults = Vec::from_iter(faults.map(|it| it.to_string()));
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

fn play(session: &str, host: &Host, socket: &str, compose: &str) -> Facts {
    let directory = host.path("app");
    fs::create_dir(&directory).unwrap();
    let scripts = ["prelude", session]
        .map(|name| root().join(format!("tests/differential/sessions/{name}.sh")));
    let mut shell = host.command("sh");
    (shell.args(["-c", r#". "$0"; . "$1""#]).args(scripts))
        .env("DIRECTORY", directory)
        .env("DOCKER", docker::client())
        .env("COMPOSE", compose)
        .env("BUSYBOX", image("busybox"))
        .env("DOCKER_HOST", socket)
        .envs(SHORT_LIVED);
    let output = shell.output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{compose}:\n{stdout}\n{stderr}");
    let mut facts = Facts::default();
    for line in stdout.lines() {
        let (name, value) = line
            .split_once(':')
            .unwrap_or_else(|| panic!("no fact: {line}"));
        facts.set(name, value.trim());
    }
    facts
}
