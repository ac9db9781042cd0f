//! `watch`: builds and starts services, and keeps copying changed files into their containers.

use clap::FromArgMatches;

use super::watcher::Watcher;
use super::{CommandResult, up};
use crate::error::{CliError, INTERRUPTED};
use crate::project::Context;

/// Watch source files and refresh containers when they are updated
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not build and start services before watching
    #[arg(long)]
    no_up: bool,
    /// Hide the build output, and don't list copied files
    #[arg(long)]
    quiet: bool,
    /// Prune dangling images on rebuild
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    prune: bool,
    /// Services to watch [default: all]
    services: Vec<String>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let mut watcher = Watcher::new(context, &self.services, up::redeploy).await?;
        watcher.quiet = self.quiet;
        watcher.prunes = self.prune;
        if !self.no_up {
            // Parsed like a command line, so that variables such as COMPOSE_REMOVE_ORPHANS apply.
            let arguments = ["up", "--detach", "--build"]
                .into_iter()
                .chain(self.quiet.then_some("--quiet-build"))
                .map(str::to_owned)
                .chain(self.services.iter().cloned());
            let command = <up::Args as clap::Args>::augment_args(clap::Command::new("up"));
            let matches = command.try_get_matches_from(arguments)?;
            up::Args::from_arg_matches(&matches)?.run(context).await?;
        }
        context.unless_dry_run("watch for changes")?;
        tokio::select! {
            outcome = watcher.run(context) => outcome,
            _ = tokio::signal::ctrl_c() => Err(CliError::silent(INTERRUPTED)),
        }
    }
}
