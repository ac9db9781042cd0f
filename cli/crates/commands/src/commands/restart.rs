//! `restart`: stops containers and starts them again without changes.

use wharfie_api_types::x::stack::ServicesRequest;

use super::CommandResult;
use crate::converge;
use crate::converge::Goal;
use crate::deploy::ServiceAction;
use crate::progress::Intent;
use crate::project::{Context, OrphanSelection};

/// Restart service containers; changes in the Compose file are not applied
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Don't restart dependent services
    #[arg(long)]
    no_deps: bool,
    /// Specify a shutdown timeout in seconds
    #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true)]
    timeout: Option<i64>,
    /// Services to restart [default: all]
    services: Vec<String>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let request = ServicesRequest {
            services: self.services,
            timeout: self.timeout,
            no_deps: self.no_deps,
            ..ServicesRequest::default()
        };
        ServiceAction {
            verb: "restart",
            title: "Restarting",
            intent: Intent::Restart,
            request,
            orphans: OrphanSelection::Exclude,
            timeout: None,
        }
        .run(context, |stack, services| {
            converge::reached(stack, services, Goal::Started)
        })
        .await
    }
}
