//! Compares the filters of lists with dockerd. Scripts pass their results to `rm`.

use crate::intended::intended;
use crate::support::docker::{self, Dockerd};
use crate::support::{Host, finish, image};

const SETUP: &str = include_str!("filters/setup.sh");
const CASES: &str = include_str!("filters/cases.txt");

#[test]
fn select_the_same_objects_as_in_dockerd() {
    let (node, dockerd) = (Host::new(), Dockerd::start());
    let on_both = |script: &str| {
        let script = format!(
            "set -f; docker() {{ {} \"$@\"; }}\n{script}",
            docker::client()
        );
        let mut ours = node.command("sh");
        ours.env("DOCKER_HOST", node.socket());
        [ours, dockerd.command("sh")].map(|mut shell| {
            finish(
                shell.args(["-c", &script, "sh"]).arg(image("busybox")),
                &script,
            )
        })
    };
    for ran in on_both(SETUP) {
        ran.succeeds();
    }
    let mut wrong = Vec::new();
    for case in CASES.lines() {
        let field = match case.split(' ').next() {
            Some("ps") => "Names",
            Some("images") => "Repository",
            _ => "Name",
        };
        let [ours, theirs] =
            on_both(&format!("docker {case} --format {{{{.{field}}}}}")).map(|ran| {
                let mut names = Vec::from_iter(ran.stdout.lines());
                names.sort_unstable();
                (ran.code, names.join(" "))
            });
        if ours != theirs && !is_intended(case, &ours.1) {
            wrong.push(format!("{case}: {ours:?}, but dockerd has {theirs:?}"));
        }
    }
    on_both("docker rm -f $(docker ps -aq); docker network prune -f");
    assert!(wrong.is_empty(), "{wrong:#?}");
}

fn is_intended(case: &str, ours: &str) -> bool {
    match (case, ours) {
        ("ps -a -f ancestor=base:1", "alone dns done failed local new web") => {
            intended("filter-ancestor")
        }
        ("network ls -f dangling=true", "unused")
        | ("network ls -f dangling=false", "bridge front host none") => intended("filter-dangling"),
        _ => false,
    }
}
