//! `builder prune`: empties the build cache.

use clap::Subcommand;
use wharfie_syntax::value::parse_bytes;

use super::CommandResult;
use super::prune::{self, PruneTarget};
use crate::project::Context;

/// Manage builds
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Remove build cache
    Prune {
        /// Accepted for compatibility with Docker: the whole cache is pruned even without this
        /// option
        #[arg(short, long)]
        all: bool,
        /// Amount of disk space to keep for cache
        #[arg(long, visible_aliases = ["reserved-space", "max-used-space"], value_name = "BYTES", value_parser = parse_bytes)]
        keep_storage: Option<u64>,
        #[command(flatten)]
        options: prune::Options,
    },
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match self.command {
            Command::Prune {
                all: _,
                keep_storage,
                options,
            } => {
                let keep_bytes = keep_storage.unwrap_or(0);
                prune::prune(context, PruneTarget::BuildCache { keep_bytes }, &options).await
            }
        }
    }
}
