//! Decides whether files that may be a development database are copied to a remote cluster.

use std::io::{self, IsTerminal as _};

use crate::commands::prune;
use crate::error::CliError;

#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(in crate::commands) struct CopyData {
    /// From another machine: whether a new writable mount starts with its files that Git does not track [default: ask]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    copy_data: Option<bool>,
}

impl CopyData {
    /// Applies `--yes`, unless the option itself is given.
    pub(in crate::commands) fn or_yes(self, yes: bool) -> Self {
        Self {
            copy_data: self.copy_data.or(yes.then_some(true)),
        }
    }

    /// Returns the option's value, or asks about the described data.
    pub(in crate::commands) fn decide(self, data: &str) -> Result<bool, CliError> {
        let ask = || {
            let question =
                format!("{data}. Copy them to the cluster? If not, it starts without them. [y/N] ");
            io::stdin()
                .is_terminal()
                .then(|| prune::confirm(&question))?
        };
        self.copy_data.or_else(ask).ok_or_else(|| {
            CliError::new(format!("{data}, which may be a development database")).hint(
                "To copy them once, run `wharfie up` with --copy-data. To start without them, use --copy-data=false. If they are configuration, add them to Git, or mount them with `:ro`.",
            )
        })
    }
}
