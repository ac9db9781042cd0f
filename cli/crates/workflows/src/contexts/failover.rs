//! Chooses the manager that a command talks to, if its context has several.
//!
//! The choice is made once, before the first request. A request is never sent to a second manager,
//! because the first may have carried it out.

use std::time::Duration;

use tokio::time::timeout;
use wharfie_api_types::x::cluster::ClusterInfo;
use wharfie_client::{ApiError, Client};
use wharfie_model::node::Role;
use wharfie_output as output;

use crate::error::CliError;

/// Longer than ssh takes to give up on a host, so that its reason is shown.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// How well a node can serve a command.
#[derive(Debug, PartialEq, Eq)]
enum Fitness {
    Ready,
    /// It can still explain what is wrong with the cluster.
    Impaired(String),
    Unusable(String),
}

/// Returns the first manager that knows a leader, or else the first member that responds.
pub(crate) async fn choose(name: &str, candidates: Vec<Client>) -> Result<Client, CliError> {
    let mut fallback = None;
    for client in candidates {
        let response = timeout(RESPONSE_TIMEOUT, client.get::<ClusterInfo>("/x/cluster")).await;
        let fitness = response.map_or_else(
            |_| Fitness::Unusable("it does not respond".to_owned()),
            judge,
        );
        let host = client.endpoint().to_string();
        let reason = match fitness {
            Fitness::Ready => return Ok(client),
            Fitness::Impaired(reason) => {
                fallback = fallback.or(Some(client));
                reason
            }
            Fitness::Unusable(reason) => reason,
        };
        output::note(format!("warning: {host} is not available: {reason}"));
    }
    fallback.ok_or_else(|| {
        CliError::new(format!("no manager of context `{name}` is available")).hint(format!(
            "If the managers have changed, run `wharfie context update {name} --host ADDRESS`."
        ))
    })
}

fn judge(response: Result<ClusterInfo, ApiError>) -> Fitness {
    match response {
        // It would run the stack on its own.
        Ok(info) if info.id.is_empty() => Fitness::Unusable("it is not in a cluster".to_owned()),
        Ok(info) if info.role != Some(Role::Manager) => {
            Fitness::Impaired("it is not a manager".to_owned())
        }
        Ok(info) if info.leader.is_empty() => Fitness::Impaired("it has no leader".to_owned()),
        Ok(_) => Fitness::Ready,
        // The node has accepted a token that may not read the cluster's state.
        Err(error) if error.status() == Some(403) => Fitness::Ready,
        Err(error @ ApiError::Refused { .. }) => Fitness::Impaired(error.to_string()),
        Err(ApiError::Unreachable { cause, .. }) => Fitness::Unusable(cause.to_string()),
        Err(error) => Fitness::Unusable(error.to_string()),
    }
}
