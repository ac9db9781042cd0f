//! `start`: starts existing containers.

use wharfie_api_types::x::stack::ServicesRequest;

use super::CommandResult;
use crate::converge;
use crate::converge::Goal;
use crate::deploy::ServiceAction;
use crate::progress::Intent;
use crate::project::{Context, OrphanSelection};

/// Start services
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Wait for services to be running|healthy
    #[arg(long)]
    wait: bool,
    /// Maximum duration in seconds to wait for the project to be running|healthy
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Services to start [default: all]
    services: Vec<String>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let (target, intent) = if self.wait {
            (Goal::Healthy, Intent::UpAndWait)
        } else {
            (Goal::Started, Intent::Up)
        };
        let request = ServicesRequest {
            services: self.services,
            ..ServicesRequest::default()
        };
        ServiceAction {
            verb: "start",
            title: "Running",
            intent,
            request,
            orphans: OrphanSelection::Exclude,
            timeout: self.wait_timeout.filter(|_| self.wait),
        }
        .run(context, |stack, services| {
            converge::reached(stack, services, target)
        })
        .await
    }
}
