//! `restart`: stops containers and starts them again without changes.

use agent::api::x::ServicesRequest;
use scheduler::status::{ServiceStatus, StackStatus};

use super::CommandResult;
use crate::converge;
use crate::converge::{Convergence, Goal};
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
            match converge::reached(stack, services, Goal::Started) {
                Convergence::Reached if are_dependents_restarting(stack, services) => {
                    Convergence::Pending
                }
                convergence => convergence,
            }
        })
        .await
    }
}

/// True if services that depend on the restarted ones, also indirectly, are not up yet: those with `restart: true`
/// are restarted with them.
fn are_dependents_restarting(stack: &StackStatus, services: &[String]) -> bool {
    let mut dependents: Vec<String> = Vec::new();
    loop {
        let is_new = |service: &&ServiceStatus| {
            let is_known = |name: &String| services.contains(name) || dependents.contains(name);
            !is_known(&service.name) && service.depends_on.iter().any(is_known)
        };
        let Some(found) = stack.services.iter().find(is_new) else {
            break;
        };
        dependents.push(found.name.clone());
    }
    !dependents.is_empty()
        && converge::reached(stack, &dependents, Goal::Started) == Convergence::Pending
}
