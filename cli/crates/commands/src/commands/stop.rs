//! `stop`: stops containers without removing them.

use wharfie_api_types::x::stack::ServicesRequest;

use super::CommandResult;
use crate::converge;
use crate::deploy::ServiceAction;
use crate::progress::Intent;
use crate::project::{Context, OrphanSelection};

/// Stop services
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Specify a shutdown timeout in seconds
    #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true)]
    timeout: Option<i64>,
    /// Services to stop [default: all]
    services: Vec<String>,
}

impl Args {
    /// Returns the arguments for `stop SERVICES`.
    pub(super) fn of(services: Vec<String>) -> Self {
        Self {
            timeout: None,
            services,
        }
    }

    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let request = ServicesRequest {
            services: self.services,
            timeout: self.timeout,
            ..ServicesRequest::default()
        };
        ServiceAction {
            verb: "stop",
            title: "Stopping",
            intent: Intent::Stop,
            request,
            orphans: OrphanSelection::Exclude,
            timeout: None,
        }
        .run(context, converge::stopped)
        .await
    }
}
