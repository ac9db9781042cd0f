//! `create`: creates the containers of a stack without starting them, as `up --no-start` does.

use super::CommandResult;
use super::up::{self, Pull, parse_scale};
use crate::project::Context;

/// Create containers for a service
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Recreate containers even if their configuration and image haven't changed
    #[arg(long, conflicts_with = "no_recreate")]
    force_recreate: bool,
    /// If containers already exist, don't recreate them
    #[arg(long)]
    no_recreate: bool,
    /// Pull image before running [default: each service's policy]
    #[arg(long, value_enum)]
    pull: Option<Pull>,
    /// Pull without printing progress information
    #[arg(long)]
    quiet_pull: bool,
    /// Remove containers for services not defined in the Compose file
    #[arg(long)]
    remove_orphans: bool,
    /// Scale SERVICE to NUM instances. Overrides the scale setting in the Compose file; may be repeated
    #[arg(long, value_name = "SERVICE=NUM", value_parser = parse_scale)]
    scale: Vec<(String, u32)>,
    /// Build images before starting containers
    #[arg(long)]
    build: bool,
    /// Don't build images, even if the pull policy is `build`
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// Suppress the build output
    #[arg(long)]
    quiet_build: bool,
    #[command(flatten)]
    copy_data: up::CopyData,
    /// Assume "yes" as answer to all prompts: delete the data of volumes whose options have changed, deploy an older commit, override stored variables, and imply --copy-data
    #[arg(short, long = "yes")]
    yes: bool,
    /// Services to create [default: all]
    services: Vec<String>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let args = up::Args {
            no_start: true,
            force_recreate: self.force_recreate,
            no_recreate: self.no_recreate,
            pull: self.pull,
            quiet_pull: self.quiet_pull,
            remove_orphans: self.remove_orphans,
            scale: self.scale,
            build: self.build,
            no_build: self.no_build,
            quiet_build: self.quiet_build,
            copy_data: self.copy_data,
            yes: self.yes,
            services: self.services,
            ..up::Args::default()
        };
        args.run(context).await
    }
}
