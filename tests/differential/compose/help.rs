//! Compares the commands and options in the `--help` texts of Docker Compose and wharfie.

use std::process::Command;

use regex::Regex;

use crate::intended::intended;
use crate::probe::{Difference, Facts};
use crate::support::docker::{self, SHORT_LIVED};
use crate::support::{binary, finish};

const FLAG: &str = "a flag";

#[test]
fn lists_every_option_of_docker_compose() {
    let Some(compose) = docker::compose() else {
        return;
    };
    let overview = help(&compose, "");
    let (_, listed) = overview.split_once("Commands:\n").unwrap();
    let listed = listed.lines().filter_map(|line| line.strip_prefix("  "));
    let commands: Vec<&str> = listed.filter_map(|line| line.split(' ').next()).collect();
    assert!(commands.contains(&"up"), "{overview}");
    let mut found = Vec::new();
    for command in [""].into_iter().chain(commands) {
        if command == "bridge" && intended("no-bridge") {
            continue;
        }
        let [theirs, ours] = [&compose, binary()].map(|program| options(&help(program, command)));
        assert!(!theirs.0.is_empty(), "`{command}` has no options");
        let differences = theirs.differences(&ours).into_iter();
        let faults = differences.filter(|it| it.theirs.is_some() && !is_intended(command, it));
        found.extend(faults.map(|it| format!("{command} {it}")));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Returns whether this is an option that wharfie parses, but hides because it has no use for it.
fn is_intended(command: &str, Difference { name, theirs, .. }: &Difference) -> bool {
    let hidden = [
        ("", "--compatibility"),
        ("build", "--builder"),
        ("publish", "--app"),
        ("up", "--menu"),
    ];
    if !hidden.contains(&(command, name)) {
        return false;
    }
    let value = if theirs.as_deref() == Some(FLAG) {
        ""
    } else {
        "default"
    };
    help(binary(), &format!("{command} {name} {value}"));
    intended("hidden-options")
}

fn help(program: &str, command: &str) -> String {
    let mut help = Command::new(program);
    help.args(command.split_whitespace()).arg("--help");
    finish(help.envs(SHORT_LIVED), command).succeeds().stdout
}

/// Returns whether each option takes a value, and the option that each letter stands for.
fn options(help: &str) -> Facts {
    let option = Regex::new(r"(?m)^ {2,6}(?:(-\w), )?(--[\w-]+)( [\w<])?").unwrap();
    let mut options = Facts::default();
    for found in option.captures_iter(help) {
        let long = &found[2];
        options.set(long, found.get(3).map_or(FLAG, |_| "takes a value"));
        if let Some(short) = found.get(1) {
            options.set(short.as_str(), long);
        }
    }
    options
}
