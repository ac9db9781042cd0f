//! `kill`: sends a signal to containers.

use scheduler::status::StackStatus;
use wharfie_api_types::x::stack::ServicesRequest;

use super::CommandResult;
use crate::converge;
use crate::converge::Convergence;
use crate::deploy::ServiceAction;
use crate::progress::Intent;
use crate::project::{Context, OrphanSelection};

/// Force stop service containers
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// SIGNAL to send to the container
    #[arg(short, long, default_value = "SIGKILL")]
    signal: String,
    /// Include containers for services not defined in the Compose file
    #[arg(long)]
    remove_orphans: bool,
    /// Services to kill [default: all]
    services: Vec<String>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        // Only SIGKILL is guaranteed to stop a container, which can handle any other signal.
        let is_final = matches!(self.signal.as_str(), "SIGKILL" | "KILL" | "9");
        let request = ServicesRequest {
            services: self.services,
            signal: Some(self.signal),
            ..ServicesRequest::default()
        };
        let goal = |stack: &StackStatus, services: &[String]| {
            if is_final {
                converge::stopped(stack, services)
            } else {
                Convergence::Reached
            }
        };
        ServiceAction {
            verb: "kill",
            title: "Killing",
            intent: Intent::Kill,
            request,
            orphans: OrphanSelection::from_flag(self.remove_orphans),
            timeout: None,
        }
        .run(context, goal)
        .await
    }
}
