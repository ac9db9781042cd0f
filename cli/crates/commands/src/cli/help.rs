//! The top-level `--help`: commands in groups, followed by examples.
//!
//! clap lists subcommands under a single heading, so each group is rendered on its own and placed
//! in the help template.

use clap::Command;
use clap::builder::{Resettable, StyledStr};

/// Every visible command belongs to exactly one group.
const GROUPS: [(&str, &[&str]); 8] = [
    (
        "Common Commands",
        &["up", "down", "ps", "logs", "exec", "run", "build", "pull"],
    ),
    (
        "Deployment Commands",
        &[
            "plan", "rollout", "rollback", "scale", "job", "source", "env", "watch", "check",
            "config",
        ],
    ),
    (
        "Lifecycle Commands",
        &[
            "create", "start", "stop", "restart", "kill", "pause", "unpause", "rm", "wait",
        ],
    ),
    (
        "Troubleshooting Commands",
        &[
            "why",
            "alert",
            "events",
            "audit",
            "top",
            "stats",
            "port",
            "port-forward",
            "attach",
            "cp",
            "ls",
            "images",
            "volumes",
            "dashboard",
            "ui",
        ],
    ),
    (
        "Image Commands",
        &["push", "publish", "commit", "export", "login", "logout"],
    ),
    (
        "Management Commands",
        &[
            "container",
            "context",
            "image",
            "builder",
            "volume",
            "repository",
            "plugin",
            "network",
            "ingress",
            "secret",
            "token",
            "system",
        ],
    ),
    (
        "Cluster Commands",
        &["cluster", "join", "leave", "node", "rebalance", "agent"],
    ),
    (
        "Other Commands",
        &["migrate", "completion", "schema", "version", "help"],
    ),
];

const FOOTER: &str = "Run `wharfie COMMAND --help` for more information on a command.";

/// Returns the root command with a help text that groups its subcommands.
pub(super) fn with_groups(root: Command) -> Command {
    let mut built = root.clone();
    built.build();
    let heading = *root.get_styles().get_header();
    let groups = GROUPS.map(|(title, names)| {
        format!(
            "{heading}{title}:{heading:#}\n{}\n",
            list(&built, names).ansi()
        )
    });
    root.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}{heading}Options:{heading:#}\n{{options}}{{after-help}}\n\n{FOOTER}",
        groups.concat()
    ))
}

/// Renders the names and summaries of some subcommands, as clap does.
fn list(root: &Command, names: &[&str]) -> StyledStr {
    let commands = names.iter().filter_map(|name| root.find_subcommand(name));
    let summaries = commands.map(|command| {
        Command::new(command.get_name().to_owned())
            .about(Resettable::from(command.get_about().cloned()))
    });
    Command::new("group")
        .disable_help_subcommand(true)
        .max_term_width(super::HELP_WIDTH)
        .help_template("{subcommands}")
        .subcommands(summaries)
        .render_help()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let mut root = Cli::command();
        root.build();
        let visible = root
            .get_subcommands()
            .filter(|command| !command.is_hide_set());
        let mut expected: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        expected.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, expected);
    }

    #[test]
    fn the_examples_come_between_the_options_and_the_footer() {
        let root = Cli::command().after_help("Examples");
        let help = with_groups(root).render_help().to_string();
        let ending = format!("Print version\n\nExamples\n\n{FOOTER}\n");
        assert!(help.ends_with(&ending), "{help}");
    }
}
