//! `start`: starts existing containers.

use agent::api::x::ServicesRequest;
use scheduler::status::{ServicePhase, StackStatus};

use super::CommandResult;
use crate::converge;
use crate::converge::{Convergence, Goal};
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
            match converge::reached(stack, services, target) {
                Convergence::Reached if is_neighbour_starting(stack, services) => {
                    Convergence::Pending
                }
                convergence => convergence,
            }
        })
        .await
    }
}

/// True if a direct dependency or dependent of the named services is still starting. `start` starts the dependencies,
/// and a sidecar restarts to join the new namespace of its owner.
fn is_neighbour_starting(stack: &StackStatus, named: &[String]) -> bool {
    let dependencies: Vec<_> = (stack.services.iter())
        .filter(|service| named.contains(&service.name))
        .flat_map(|service| &service.depends_on)
        .collect();
    stack.services.iter().any(|service| {
        let is_neighbour = dependencies.contains(&&service.name)
            || service.depends_on.iter().any(|name| named.contains(name));
        is_neighbour
            && service.phase == ServicePhase::Progressing
            && converge::reached(stack, std::slice::from_ref(&service.name), Goal::Started)
                == Convergence::Pending
    })
}
