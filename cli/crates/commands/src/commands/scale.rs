//! `scale`: changes the number of containers of services, as `up --detach --no-recreate --scale` does.

use super::CommandResult;
use super::up::{self, parse_scale};
use crate::project::Context;

/// Scale services
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Don't start linked services
    #[arg(long)]
    no_deps: bool,
    /// Assume "yes" as answer to all prompts: use an older commit, and override stored variables
    #[arg(short, long)]
    yes: bool,
    #[arg(required = true, value_name = "SERVICE=NUM", value_parser = parse_scale)]
    scale: Vec<(String, u32)>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let args = up::Args {
            detach: true,
            no_recreate: true,
            no_deps: self.no_deps,
            yes: self.yes,
            services: self.scale.iter().map(|(name, _)| name.clone()).collect(),
            scale: self.scale,
            ..up::Args::default()
        };
        args.run(context).await
    }
}
