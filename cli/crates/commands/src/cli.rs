//! The command line: global options and the command.

mod examples;
mod help;

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::builder::BoolishValueParser;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgAction, CommandFactory, FromArgMatches, Parser};

use crate::args::Global;
use crate::commands::Command;
use crate::project::Context;

/// Run compose.yaml stacks on one or many hosts, with a built-in container engine
#[derive(Debug, Parser)]
#[command(
    name = "wharfie",
    version,
    propagate_version = false,
    max_term_width = HELP_WIDTH
)]
#[command(subcommand_required = true, arg_required_else_help = true)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Exit codes for an invalid command line. `container` uses the Docker CLI's code, because 2 could
/// be the container's own exit code.
const USAGE_ERROR: i32 = 2;
const CONTAINER_USAGE_ERROR: i32 = 125;

/// Maximum width of help texts, in columns.
const HELP_WIDTH: usize = 100;

impl Cli {
    /// Parses the arguments. Unset options fall back to the environment, then to the `.env` files,
    /// which may set variables such as `COMPOSE_PROGRESS`.
    pub(crate) fn parse_with_dotenv(args: impl Iterator<Item = OsString>) -> Self {
        let args: Vec<OsString> = args.collect();
        let first = Self::parse_args(&args, &BTreeMap::new());
        let variables = match Context::new(first.global.clone()) {
            Ok(context) => context.options_of_dotenv(),
            Err(_) => BTreeMap::new(),
        };
        if variables.is_empty() {
            return first;
        }
        Self::parse_args(&args, &variables)
    }

    /// Exits the process if the arguments are invalid or request help.
    fn parse_args(args: &[OsString], variables: &BTreeMap<String, String>) -> Self {
        let command = || with_defaults(Self::command(), variables);
        let parse = |command: clap::Command| {
            let mut matches = command.try_get_matches_from(args)?;
            // `conflicts_with` would also reject WHARFIE_HOST, which `--context` overrides.
            let is_given = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
            if is_given("host") && is_given("context") {
                let message = "conflicting options: either specify --host or --context, not both\n";
                return Err(clap::Error::raw(ErrorKind::ArgumentConflict, message));
            }
            Self::from_arg_matches_mut(&mut matches)
        };
        let refused = match parse(command()) {
            Ok(cli) => return cli,
            Err(refused) => refused,
        };
        // Grouping builds every subcommand, so it is done only when help is requested.
        let refused = match refused.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                let command = help::with_groups(examples::with_examples(command()));
                parse(command).err().unwrap_or(refused)
            }
            _ => refused,
        };
        if !refused.use_stderr() {
            refused.exit();
        }
        if let Ok(cli) = parse(with_docker_notation(command())) {
            return cli;
        }
        let partial = command().ignore_errors(true).try_get_matches_from(args);
        let is_container =
            partial.is_ok_and(|matches| matches.subcommand_name() == Some("container"));
        // Without standard error there is no way to report it.
        let _ = refused.print();
        std::process::exit(if is_container {
            CONTAINER_USAGE_ERROR
        } else {
            USAGE_ERROR
        })
    }
}

/// Enables the extra syntax that Docker's clients accept: flags with a value (`--rm=false`), values
/// that begin with a hyphen (`--entrypoint -x`), and repeated options, of which the last one counts.
/// Help and error messages read better without it.
fn with_docker_notation(command: clap::Command) -> clap::Command {
    command
        .args_override_self(true)
        .mut_args(|arg| {
            if arg.is_positional() {
                arg
            } else if matches!(arg.get_action(), ArgAction::SetTrue) {
                arg.action(ArgAction::Set)
                    .value_parser(BoolishValueParser::new())
                    .num_args(0..=1)
                    .require_equals(true)
                    .default_value("false")
                    .default_missing_value("true")
            } else if arg.get_action().takes_values() && !arg.is_require_equals_set() {
                arg.allow_hyphen_values(true)
            } else {
                arg
            }
        })
        .mut_subcommands(with_docker_notation)
}

/// Uses the values of variables as defaults for the corresponding options.
fn with_defaults(command: clap::Command, variables: &BTreeMap<String, String>) -> clap::Command {
    command
        .mut_args(|arg| {
            let variable = arg.get_env().and_then(|name| name.to_str());
            match variable.and_then(|name| variables.get(name)) {
                Some(value) if !value.is_empty() => arg.default_value(value.clone()),
                Some(_) | None => arg,
            }
        })
        .mut_subcommands(|subcommand| with_defaults(subcommand, variables))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    #[track_caller]
    fn check(line: &str, is_valid: bool) {
        let words = ["wharfie"].into_iter().chain(line.split_whitespace());
        let command = with_docker_notation(Cli::command());
        let parsed = command.try_get_matches_from(words);
        assert_eq!(parsed.is_ok(), is_valid, "{line}: {parsed:?}");
    }

    /// Returns the options in the table of `docs/reference/commands.md`, as `COMMAND OPTION`. A missing
    /// command is listed with the option `all`.
    fn documented_as_missing(docs: &str) -> BTreeSet<String> {
        let (_, section) = docs
            .split_once("## Docker options that wharfie lacks")
            .unwrap();
        let rows = section.lines().take_while(|line| !line.starts_with("## "));
        let mut missing = BTreeSet::new();
        for row in rows.filter(|line| line.starts_with("| `")) {
            let cells: Vec<&str> = row.split('|').collect();
            let quoted = |index: usize| cells[index].split('`').skip(1).step_by(2);
            for command in quoted(1) {
                let options = quoted(2).chain((cells[2].trim() == "all").then_some("all"));
                missing.extend(options.map(|option| format!("{command} {option}")));
            }
        }
        missing
    }

    fn has_option(command: &clap::Command, option: &str) -> bool {
        command.get_arguments().any(|arg| {
            let longs = arg
                .get_long()
                .into_iter()
                .chain(arg.get_all_aliases().unwrap_or_default());
            let shorts = arg
                .get_short()
                .into_iter()
                .chain(arg.get_all_short_aliases().unwrap_or_default());
            let mut names = longs
                .map(|long| format!("--{long}"))
                .chain(shorts.map(|short| format!("-{short}")));
            names.any(|name| name == option)
        })
    }

    #[test]
    fn every_option_of_docker_is_accepted_or_documented_as_missing() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
        let read = |path: &str| std::fs::read_to_string(root.join(path)).unwrap();
        let mut own = Cli::command();
        own.build();
        let mut missing = BTreeSet::new();
        let recorded = read("tests/cli/docker_options.txt");
        for line in recorded.lines().filter(|line| !line.starts_with('#')) {
            let (name, options) = line.split_once(':').unwrap();
            let mut words = name.split_whitespace();
            match words.try_fold(&own, |command, word| command.find_subcommand(word)) {
                Some(command) => {
                    let options = options.split_whitespace();
                    let lacking = options.filter(|option| !has_option(command, option));
                    missing.extend(lacking.map(|option| format!("{name} {option}")));
                }
                None => missing.extend([format!("{name} all")]),
            }
        }
        let documented = documented_as_missing(&read("docs/reference/commands.md"));
        let differences: Vec<_> = missing.symmetric_difference(&documented).collect();
        assert!(
            differences.is_empty(),
            "docs/reference/commands.md is wrong about {differences:?}"
        );
    }

    #[test]
    fn accepts_docker_cli_syntax() {
        check("container run -d=true --rm=false -it busybox sh", true);
        check(
            "container run --memory-swap -1 --entrypoint -x busybox",
            true,
        );
        check("up --build=false -d", true);
        check("up -d -d -t 1 -t 2", true);
        check("up --build false -d --bulid", false);
    }
}
