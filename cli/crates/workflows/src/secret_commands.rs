//! Runs the commands of secrets on this machine, each at most once.
//!
//! | `WHARFIE_SECRET_COMMANDS` | local project | fetched project |
//! |---|---|---|
//! | `ask`, the default | runs | runs if the user agrees at a terminal |
//! | `always` | runs | runs |
//! | `never` | fails | fails |
//!
//! The variable is never read from `.env`, which a project could use to give itself permission. Errors quote neither
//! the output nor the command, into which a token may have been interpolated.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, IsTerminal as _, Read as _};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};

use thiserror::Error;
use wharfie_compose::{MAX_CONTENT_BYTES, SecretCommand};
use wharfie_model::content::SecretBytes;
use wharfie_output as output;

use crate::error::CliError;

const POLICY_VARIABLE: &str = "WHARFIE_SECRET_COMMANDS";

/// The outputs of the commands that this process has run.
#[derive(Default)]
pub(crate) struct SecretCommands(Mutex<BTreeMap<SecretCommand, SecretBytes>>);

impl SecretCommands {
    /// Returns the output of a command, and runs it if that has not happened yet.
    pub(crate) fn output(&self, command: &SecretCommand) -> Result<SecretBytes, CliError> {
        let mut outputs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(output) = outputs.get(command) {
            return Ok(output.clone());
        }
        let output = authorize(command).and_then(|()| run(command));
        let output = output.map_err(|error| {
            let hint = error.hint();
            let action = format!("cannot get secret `{}`", command.secret);
            CliError::from(error).context(action).hint(hint)
        })?;
        outputs.insert(command.clone(), output.clone());
        Ok(output)
    }

    /// Returns whether the content of the secret with this key came from a command.
    pub(crate) fn has_run(&self, secret: &str) -> bool {
        let outputs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        outputs.keys().any(|command| command.secret == secret)
    }
}

/// Why a command gave no secret.
#[derive(Debug, Error)]
enum SecretCommandError {
    #[error("{POLICY_VARIABLE} has an invalid value")]
    InvalidPolicy,
    #[error(
        "its command is not allowed to run, because {POLICY_VARIABLE} is `never`, as it always is for a Git source"
    )]
    Forbidden,
    #[error(
        "its command would run on this machine for a remote project, and you have not allowed that"
    )]
    NoConsent,
    #[error("cannot run `{program}`")]
    Run { program: String, source: io::Error },
    #[error("its command failed ({0})")]
    Failed(ExitStatus),
    #[error("its command printed nothing")]
    Empty,
    #[error("its command printed more than {MAX_CONTENT_BYTES} bytes")]
    TooLarge,
}

impl SecretCommandError {
    fn hint(&self) -> &'static str {
        match self {
            Self::InvalidPolicy => "Set it to `ask`, `always` or `never`.",
            Self::Forbidden => {
                "Create the secret with `wharfie secret create`, and declare it with `external: true`."
            }
            Self::NoConsent => {
                "Review the command with `wharfie config`. Then confirm it at a terminal, or set WHARFIE_SECRET_COMMANDS=always."
            }
            Self::Run { .. } => {
                "Commands of secrets run on this machine, in the project's directory. Check that the program is installed."
            }
            Self::Failed(_) | Self::Empty => {
                "Try the command in the project's directory. It must print the secret to standard output, and exit with status 0."
            }
            Self::TooLarge => "Use a volume or an image for large files.",
        }
    }
}

/// Which commands may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Policy {
    Ask,
    Always,
    Never,
}

impl Policy {
    fn parse(value: &OsStr) -> Result<Self, SecretCommandError> {
        match value.to_str() {
            Some("" | "ask") => Ok(Self::Ask),
            Some("always") => Ok(Self::Always),
            Some("never") => Ok(Self::Never),
            _ => Err(SecretCommandError::InvalidPolicy),
        }
    }
}

fn authorize(command: &SecretCommand) -> Result<(), SecretCommandError> {
    match Policy::parse(&std::env::var_os(POLICY_VARIABLE).unwrap_or_default())? {
        Policy::Never => Err(SecretCommandError::Forbidden),
        Policy::Ask if command.is_for_fetched_project && !user_agrees(command) => {
            Err(SecretCommandError::NoConsent)
        }
        Policy::Ask | Policy::Always => Ok(()),
    }
}

/// Asks only at a terminal: piped input is meant for a container, and is no consent.
fn user_agrees(command: &SecretCommand) -> bool {
    if !io::stdin().is_terminal() || !output::stderr_is_terminal() {
        return false;
    }
    output::raw_stderr(question(command).as_bytes());
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).is_ok() && matches!(answer.trim(), "y" | "Y" | "yes")
}

/// Escapes everything that the project wrote, so that it cannot hide a part with control characters.
fn question(command: &SecretCommand) -> String {
    let words = std::iter::once(&command.program).chain(&command.arguments);
    let words = Vec::from_iter(words.map(|word| format!("{word:?}")));
    format!(
        "A remote project needs the secret {:?}, from this command:\n  {}\nRun it on this machine, in {:?}? [y/N] ",
        command.secret,
        words.join(" "),
        command.directory,
    )
}

fn run(command: &SecretCommand) -> Result<SecretBytes, SecretCommandError> {
    let cannot_run = |source: io::Error| SecretCommandError::Run {
        program: command.program.clone(),
        source,
    };
    // A terminal is for prompts. Any other input belongs to the container of `run`.
    let input = if io::stdin().is_terminal() {
        Stdio::inherit()
    } else {
        Stdio::null()
    };
    let mut child = Command::new(&command.program)
        .args(&command.arguments)
        .current_dir(&command.directory)
        .stdin(input)
        .stdout(Stdio::piped())
        .spawn()
        .map_err(cannot_run)?;
    let mut content = Vec::new();
    let read = child.stdout.take().map(|pipe| {
        pipe.take(MAX_CONTENT_BYTES as u64 + 1)
            .read_to_end(&mut content)
    });
    let is_too_large = content.len() > MAX_CONTENT_BYTES;
    if is_too_large {
        // It may have exited already.
        let _ = child.kill();
    }
    let status = child.wait().map_err(cannot_run)?;
    read.transpose().map_err(cannot_run)?;
    if is_too_large {
        Err(SecretCommandError::TooLarge)
    } else if !status.success() {
        Err(SecretCommandError::Failed(status))
    } else if content.trim_ascii().is_empty() {
        // `echo $UNSET` and `jq -r` print a newline.
        Err(SecretCommandError::Empty)
    } else {
        Ok(SecretBytes::new(content))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(line: &str) -> SecretCommand {
        SecretCommand {
            secret: "db".to_owned(),
            program: "/bin/sh".to_owned(),
            arguments: vec!["-c".to_owned(), line.to_owned()],
            directory: "/".into(),
            is_for_fetched_project: false,
        }
    }

    #[test]
    fn the_output_is_taken_byte_for_byte() {
        assert_eq!(
            run(&shell(r"printf '\377 '; pwd")).unwrap().reveal(),
            b"\xff /\n"
        );
    }

    #[test]
    fn a_failure_is_never_a_secret() {
        let error = |line: &str| run(&shell(line)).unwrap_err().to_string();
        assert_eq!(
            error("echo half; exit 3"),
            "its command failed (exit status: 3)"
        );
        assert_eq!(error("true"), "its command printed nothing");
        assert_eq!(error("echo"), "its command printed nothing");
        assert_eq!(
            error("exec cat /dev/zero"),
            "its command printed more than 1048576 bytes"
        );
    }

    #[test]
    fn a_misspelled_policy_allows_nothing() {
        assert!(Policy::parse(OsStr::new("nevr")).is_err());
    }

    #[test]
    fn the_question_shows_control_characters() {
        let question = question(&shell("rm x\r\x1b[2Kcat y"));
        assert!(question.contains(r#""rm x\r\u{1b}[2Kcat y""#), "{question}");
    }
}
