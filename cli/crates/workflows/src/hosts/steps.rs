//! Decides what a host lacks in order to run a node, and how each change is undone. Pure.
//!
//! What is already there is left alone, so a second run has no steps, and undoing a step never
//! removes anything that the host had before.

use super::facts::{Facts, Process, Service};
use super::shell::quote;

/// Where `docker -H ssh://` finds a `docker` command.
const DOCKER: &str = "/usr/local/bin/docker";

pub(super) struct Step {
    /// Completes the phrases "would …" and "cannot …".
    pub(super) description: String,
    pub(super) action: Action,
    /// Shell commands, in order. They also work if the step was interrupted or has failed, and
    /// each may be run twice.
    pub(super) undo: Vec<String>,
}

pub(super) enum Action {
    /// Stages the program, and then runs the command.
    Copy(String),
    Run(String),
    /// Runs the command, which only takes effect with the next login.
    RunAndLogOut(String),
}

pub(super) fn plan(facts: &Facts) -> Vec<Step> {
    let login = &facts.login;
    let (program, user) = (quote(login.program_path()), quote(&login.user));
    let needs_access = !login.is_root && !login.is_in_group;
    let mut steps = Vec::new();
    if login.program.is_none() {
        let architecture = login.architecture.as_str();
        steps.push(Step {
            description: format!("install {program} for linux-{architecture}"),
            action: Action::Copy(format!("mv {program}.new {program}")),
            undo: vec![format!("rm -f {program} {program}.new")],
        });
    }
    // `agent install` would create the group too, but then nothing would remove it.
    if !facts.has_group && (needs_access || installs_service(facts)) {
        steps.push(Step {
            description: "create the group wharfie".to_owned(),
            action: Action::Run("groupadd --system wharfie".to_owned()),
            undo: vec!["! getent group wharfie || groupdel wharfie".to_owned()],
        });
    }
    if needs_access {
        steps.push(Step {
            description: format!("add {user} to the group wharfie"),
            action: Action::RunAndLogOut(format!("gpasswd --add {user} wharfie")),
            undo: vec![format!(
                "! id -Gn {user} | tr ' ' '\\n' | grep -x wharfie || gpasswd --delete {user} wharfie"
            )],
        });
    }
    steps.extend(start(facts, &program));
    if !facts.has_docker {
        steps.push(Step {
            description: format!("add {DOCKER} for `docker -H ssh://`"),
            action: Action::Run(format!("add_docker_command {DOCKER} {program}")),
            undo: vec![format!(
                "! grep -qs 'Installed by wharfie' {DOCKER} || rm {DOCKER}"
            )],
        });
    }
    steps
}

/// Returns whether the node will start at boot once the steps are done.
pub(super) fn starts_at_boot(facts: &Facts) -> bool {
    facts.service == Service::Enabled || installs_service(facts)
}

/// A service would replace a node that was started by hand, and lose its options.
fn installs_service(facts: &Facts) -> bool {
    facts.service == Service::Missing && facts.process != Process::Other
}

fn start(facts: &Facts, program: &str) -> Option<Step> {
    let mut undo = Vec::new();
    let (description, command) = if installs_service(facts) {
        undo.push(format!("{program} agent uninstall"));
        let command = format!("with_journal {program} agent install");
        ("install and start the systemd service", command)
    } else if facts.process == Process::Stopped {
        ("start the node", format!("start_node {program}"))
    } else {
        return None;
    };
    if facts.process != Process::Stopped {
        // Any command starts the node again.
        undo.push(format!("{program} system info"));
    } else if facts.has_exec_root {
        // Containers may have outlived an earlier node.
        undo.push(format!("{program} agent stop"));
    } else {
        // This also ends the node's helpers. It fails on a host where the node could not start.
        undo.push(format!(
            "{program} agent stop --containers || {program} agent stop"
        ));
        undo.push("rm -rf /run/wharfie".to_owned());
    }
    if !facts.has_data_root && facts.process == Process::Stopped {
        undo.push("rm -rf /var/lib/wharfie".to_owned());
    }
    Some(Step {
        description: description.to_owned(),
        action: Action::Run(command),
        undo,
    })
}

#[cfg(test)]
mod tests {
    use super::super::facts::tests::facts;
    use super::*;

    const INSTALLED: &str = "program=/bin/w docker=yes group=yes data_root=yes exec_root=yes";

    /// Compares the first word of each step.
    #[track_caller]
    fn check(changes: &str, expected: &str) {
        let steps = plan(&facts(changes).unwrap());
        let verbs = (steps.iter()).filter_map(|step| step.description.split(' ').next());
        assert_eq!(verbs.collect::<Vec<_>>().join(" "), expected);
    }

    fn undo(changes: &str) -> String {
        let steps = plan(&facts(changes).unwrap()).into_iter().rev();
        let commands: Vec<String> = steps.flat_map(|step| step.undo).collect();
        commands.join("; ")
    }

    #[test]
    fn installs_only_what_is_missing() {
        check("", "install create install add");
        check("root=no sudo=yes", "install create add install add");
        check("systemd=no docker=yes", "install start");
        check(&format!("{INSTALLED} unit=yes"), "start");
        check(&format!("{INSTALLED} unit=yes service_pid=7"), "");
        check(&format!("{INSTALLED} detached_pid=7"), "install");
        check(&format!("{INSTALLED} socket=yes"), "");
    }

    #[test]
    fn undoing_keeps_the_data_and_the_containers_that_the_host_had() {
        assert!(undo("").contains("rm -rf /var/lib/wharfie"));
        assert!(!undo("data_root=yes").contains("/var/lib/wharfie"));
        assert_eq!(undo(&format!("{INSTALLED} unit=yes")), "/bin/w agent stop");
        assert_eq!(
            undo(&format!("{INSTALLED} detached_pid=7")),
            "/bin/w agent uninstall; /bin/w system info"
        );
    }
}
