//! `migrate`: imports data from another engine on this host.

mod docker;

use clap::Subcommand;

use super::CommandResult;
use crate::project::Context;

/// Migrate images and volumes from another engine
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    source: Source,
}

#[derive(Debug, Subcommand)]
enum Source {
    Docker(docker::Args),
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match self.source {
            Source::Docker(args) => args.run(context).await,
        }
    }
}
