//! `system`: shows information, events and disk usage, and removes unused data.

mod df;
mod dial_stdio;
mod events;
mod info;

use std::net::IpAddr;
use std::process::ExitCode;

use clap::Subcommand;

use super::CommandResult;
use super::prune::{self, PruneTarget};
use crate::hosts::probe;
use crate::project::Context;

/// Show disk usage and remove unused data
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show disk usage
    Df(df::Args),
    /// Get real time events from the node
    Events(events::Args),
    /// Display system-wide information
    Info(info::Args),
    /// Proxy the stdio stream to the node's socket; run on the remote host by
    /// `wharfie -H ssh://HOST`
    #[command(hide = true)]
    DialStdio {
        /// Limit the connection to what this token may do, for `command=` in authorized_keys
        #[arg(long, value_name = "NAME")]
        token: Option<String>,
    },
    /// Test the cluster's ports together with other hosts; run on each of them by `node add`
    #[command(hide = true)]
    ProbePorts { manager: Option<IpAddr> },
    /// Remove unused data
    Prune {
        /// Remove all unused images, not just dangling ones
        #[arg(short, long)]
        all: bool,
        /// Prune anonymous volumes
        #[arg(long)]
        volumes: bool,
        #[command(flatten)]
        options: prune::Options,
    },
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match self.command {
            Command::Df(args) => args.run(context).await,
            Command::Events(args) => args.run(context).await,
            Command::Info(args) => args.run(context).await,
            Command::DialStdio { token } => {
                dial_stdio::run(&context.for_remote_client()?, token.as_deref()).await
            }
            Command::ProbePorts { manager } => {
                context.unless_dry_run("listen on the cluster's ports")?;
                probe::run(manager).await.map(|()| ExitCode::SUCCESS)
            }
            Command::Prune {
                all,
                volumes,
                options,
            } => {
                let mut targets = vec![PruneTarget::Containers, PruneTarget::Networks];
                if volumes {
                    targets.push(PruneTarget::Volumes { all: false });
                }
                targets.extend([
                    PruneTarget::Images { all },
                    PruneTarget::BuildCache { keep_bytes: 0 },
                ]);
                prune::system_prune(context, &targets, &options).await
            }
        }
    }
}
