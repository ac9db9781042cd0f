//! The error of a command: a chain of causes, a hint, and an exit code.
//!
//! | code | meaning |
//! |---|---|
//! | 1 | any other error |
//! | 2 | invalid command line (clap) |
//! | 125 | the container of `run` could not be created or started; invalid `container` command line |
//! | 126, 127 | its command could not be executed, or was not found |
//! | 130 | interrupted by Ctrl-C |

use std::fmt::Write;
use std::process::ExitCode;

use wharfie_client::ApiError;
use wharfie_output as output;
use wharfie_syntax::diagnostic::Color;

/// The exit code of a command, or its error.
pub type CommandResult = Result<ExitCode, CliError>;

/// The error of a command.
#[derive(Debug)]
pub struct CliError {
    /// `None` if the error has been printed already.
    cause: Option<anyhow::Error>,
    hint: Option<String>,
    code: u8,
}

/// The exit code after an interrupt from the keyboard: 128 + SIGINT.
pub const INTERRUPTED: u8 = 130;

impl CliError {
    /// Returns the error of the client-only build for anything that needs a node on this machine.
    pub fn client_only() -> Self {
        Self::new("this build of wharfie is only a client, and cannot run a node on this machine").hint(
            "Set up a Linux host with `wharfie cluster init USER@HOST`, or select one with `wharfie context use NAME` or `-H ssh://USER@HOST`.",
        )
    }

    pub fn new(message: impl Into<String>) -> Self {
        Self::from(anyhow::Error::msg(message.into()))
    }

    /// Exits the command with `code` and no message.
    pub fn silent(code: u8) -> Self {
        Self {
            cause: None,
            hint: None,
            code,
        }
    }

    /// Ends a dry run at a change, and prints that change. The command succeeds.
    pub fn dry_run(change: impl AsRef<str>) -> Self {
        output::would(change);
        ApiError::DryRun.into()
    }

    /// Returns whether this marks the end of a dry run rather than a failure.
    pub fn is_dry_run(&self) -> bool {
        let mut causes = self.cause.iter().flat_map(anyhow::Error::chain);
        causes.any(|cause| matches!(cause.downcast_ref(), Some(ApiError::DryRun)))
    }

    /// Returns whether the user has pressed Ctrl-C.
    pub fn is_interrupt(&self) -> bool {
        self.code == INTERRUPTED
    }

    /// Returns whether one of the causes has this type.
    pub fn is<E: std::error::Error + 'static>(&self) -> bool {
        let mut causes = self.cause.iter().flat_map(anyhow::Error::chain);
        causes.any(<dyn std::error::Error>::is::<E>)
    }

    /// Returns the HTTP status, if the node responded with an error.
    pub fn status(&self) -> Option<u16> {
        let mut causes = self.cause.iter().flat_map(anyhow::Error::chain);
        causes.find_map(|cause| cause.downcast_ref::<ApiError>()?.status())
    }

    /// Adds the action that was in progress when the error occurred.
    pub fn context(mut self, action: impl Into<String>) -> Self {
        self.cause = self.cause.map(|cause| cause.context(action.into()));
        self
    }

    /// Adds a sentence that tells the user what to do.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Sets the exit code.
    #[must_use]
    pub fn code(mut self, code: u8) -> Self {
        self.code = code;
        self
    }

    /// Changes the exit code, unless the command was interrupted or has printed the error itself.
    pub fn unless_silent(mut self, code: u8) -> Self {
        if self.cause.is_some() {
            self.code = code;
        }
        self
    }

    /// Returns the message without the hint, for a warning about a failure that does not end the command.
    pub fn reason(&self) -> String {
        (self.cause.as_ref()).map_or_else(String::new, |cause| format!("{cause:#}"))
    }

    /// Prints the error, and returns the exit code.
    pub fn report(&self, color: Color) -> u8 {
        if self.is_dry_run() {
            return 0;
        }
        if let Some(text) = self.render(color) {
            output::note(text);
        }
        self.code
    }

    fn render(&self, color: Color) -> Option<String> {
        let cause = self.cause.as_ref()?;
        let mut text = format!("{} {cause}", output::paint(color, "1;31", "error:"));
        for deeper in cause.chain().skip(1) {
            let _ = write!(text, ": {deeper}");
        }
        if let Some(hint) = self.hint.clone().or_else(|| api_hint(cause)) {
            let _ = write!(text, "\n{} {hint}", output::paint(color, "1;36", "hint:"));
        }
        Some(text)
    }
}

/// Returns the hint from the node's response.
fn api_hint(cause: &anyhow::Error) -> Option<String> {
    cause
        .chain()
        .find_map(|cause| match cause.downcast_ref::<ApiError>() {
            Some(ApiError::Refused { hint, .. }) => hint.clone(),
            Some(error) => error.hint(),
            None => None,
        })
}

impl<E: Into<anyhow::Error>> From<E> for CliError {
    fn from(cause: E) -> Self {
        Self {
            cause: Some(cause.into()),
            hint: None,
            code: 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn prints_the_chain_and_then_the_hint() {
        let cause = Err::<(), _>(std::io::Error::other("disk full")).context("cannot write x");
        let failure = CliError::from(cause.unwrap_err()).hint("Make room.");
        assert_eq!(
            failure.render(Color::Plain).unwrap(),
            "error: cannot write x: disk full\nhint: Make room."
        );
    }

    #[test]
    fn prints_the_hint_of_the_node() {
        let refused = ApiError::Refused {
            status: 409,
            message: "port 80 is taken".to_owned(),
            hint: Some("Stop `shop`.".to_owned()),
        };
        assert_eq!(
            CliError::from(refused).render(Color::Plain).unwrap(),
            "error: port 80 is taken\nhint: Stop `shop`."
        );
    }
}
