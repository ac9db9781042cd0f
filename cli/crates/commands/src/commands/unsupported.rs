//! Docker commands and options that wharfie does not support. Each error names the alternative.

use super::CommandResult;
use crate::error::CliError;

/// The ignored arguments of an unsupported command.
#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Args {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    arguments: Vec<String>,
}

/// An unsupported Docker command or option.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unsupported {
    PublishApp,
    Swarm,
    Stack,
    Service,
}

impl Args {
    pub(crate) fn run(self, command: Unsupported) -> CommandResult {
        Err(command.error())
    }
}

impl Unsupported {
    pub(crate) fn error(self) -> CliError {
        let (name, alternative) = match self {
            Self::Swarm => {
                return unknown_command(
                    "swarm",
                    "Manage clusters with `wharfie cluster init`, `wharfie join` and `wharfie leave`; see also `wharfie cluster --help`.",
                );
            }
            Self::Stack => {
                return unknown_command(
                    "stack",
                    "`wharfie up -d`, `down` and `ps` manage the stack of the Compose file; `wharfie ls` lists all stacks.",
                );
            }
            Self::Service => {
                return unknown_command(
                    "service",
                    "`wharfie ps`, `logs`, `scale`, `rollback` and `why` take services of the Compose file; `wharfie up -d` updates them.",
                );
            }
            Self::PublishApp => (
                "publish --app",
                "This option copies the images into the project's repository, but `up` never pulls them from there. Use `--resolve-image-digests` to pin them in their current repositories.",
            ),
        };
        CliError::new(format!("`{name}` is not supported by wharfie yet")).hint(alternative)
    }
}

/// Returns the error for a command that has a different name in wharfie.
fn unknown_command(name: &str, alternative: &str) -> CliError {
    CliError::new(format!("`{name}` is not a wharfie command")).hint(alternative)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::Cli;

    #[test]
    fn swarm_commands_are_parsed_so_the_error_can_name_the_alternative() {
        for line in ["swarm init", "stack deploy -c a.yaml shop", "service ls"] {
            let words = ["wharfie"].into_iter().chain(line.split_whitespace());
            assert!(Cli::try_parse_from(words).is_ok(), "{line}");
        }
    }
}
