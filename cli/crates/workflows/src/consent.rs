//! Asks before a change that is hard to undo, and refuses it if there is nobody to ask.

use std::io::{self, BufRead as _, IsTerminal as _};

use wharfie_output as output;

use crate::error::CliError;
use crate::project::Context;

/// What the user has said in advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consent {
    /// The command has the option that agrees, or it changes nothing.
    Given,
    /// With the option that would agree, such as `--yes`.
    Missing(&'static str),
}

impl Consent {
    pub fn of(is_given: bool, option: &'static str) -> Self {
        if is_given {
            Self::Given
        } else {
            Self::Missing(option)
        }
    }

    /// States a risk, and returns once the user has accepted it. `advice` says how to avoid it.
    ///
    /// # Errors
    ///
    /// Fails if the user declines, or if standard input is no terminal.
    pub fn require(self, context: &Context, risk: &str, advice: &str) -> Result<(), CliError> {
        let Self::Missing(option) = self else {
            output::note(format!("warning: {risk}"));
            return Ok(());
        };
        context.announce();
        if !io::stdin().is_terminal() {
            let hint = format!("{advice} To go on all the same, add {option}.");
            return Err(CliError::new(risk).hint(hint.trim_start()));
        }
        output::note(format!("warning: {risk}"));
        output::raw_stderr(b"Are you sure you want to continue? [y/N] ");
        let mut answer = String::new();
        io::stdin().lock().read_line(&mut answer)?;
        if ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()) {
            return Ok(());
        }
        Err(CliError::new("canceled: nothing was changed"))
    }

    /// Asks before `data` is deleted on another machine. On the node's own host, commands ask no more than Docker's do.
    ///
    /// # Errors
    ///
    /// Same as [`Self::require`].
    pub fn require_for_deleting(self, context: &Context, data: &str) -> Result<(), CliError> {
        if self == Self::Given || context.global.dry_run || !context.is_remote()? {
            return Ok(());
        }
        let risk = format!("this deletes {data} at {}", context.endpoint()?);
        self.require(context, &risk, "")
    }
}
