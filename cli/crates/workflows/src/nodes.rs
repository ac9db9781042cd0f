//! The cluster's nodes, as far as the responding node knows them.
//!
//! | node | what it knows |
//! |---|---|
//! | outside of a cluster, or Docker | its own containers, which are the only containers |
//! | worker | its own containers; a manager knows the others |
//! | manager | the whole cluster |

use std::net::SocketAddr;

use wharfie_api_types::x::cluster::ClusterInfo;
use wharfie_api_types::x::node::NodeView;
use wharfie_client::Client;
use wharfie_model::node::{NodeState, Role};
use wharfie_output as output;

#[derive(Clone, Debug, Default)]
pub enum KnownNodes {
    #[default]
    SingleNode,
    /// The responding node is a worker.
    Worker {
        managers: Vec<SocketAddr>,
    },
    Cluster(Vec<NodeView>),
}

impl KnownNodes {
    /// Queries the node. An error is treated as a single node, since the caller can do without this
    /// information.
    pub async fn fetch(client: &Client) -> Self {
        let Ok(info) = client.get::<ClusterInfo>("/x/cluster").await else {
            return Self::SingleNode;
        };
        match info.role {
            None => Self::SingleNode,
            Some(Role::Worker) => Self::Worker {
                managers: info.managers,
            },
            Some(Role::Manager) => match client.get("/x/nodes").await {
                Ok(nodes) => Self::Cluster(nodes),
                Err(_) => Self::SingleNode,
            },
        }
    }

    /// Returns whether a list of containers needs to show node names.
    pub fn has_several(&self) -> bool {
        matches!(self, Self::Cluster(nodes) if nodes.len() > 1)
    }

    /// Returns, on a worker, a sentence that explains why a container may be missing and names the
    /// managers.
    pub fn worker_hint(&self) -> Option<String> {
        let Self::Worker { managers } = self else {
            return None;
        };
        let addresses: Vec<_> = managers
            .iter()
            .map(|address| address.ip().to_string())
            .collect();
        Some(format!(
            "This node is a worker and knows only its own containers. To see all containers, run this command on a manager: {}.",
            addresses.join(", ")
        ))
    }

    /// Returns the node with this hostname, if it is down or not responding.
    pub fn down_node(&self, hostname: &str) -> Option<&NodeView> {
        let Self::Cluster(nodes) = self else {
            return None;
        };
        nodes
            .iter()
            .find(|node| node.hostname == hostname && node.status != NodeState::Ready)
    }
}

/// Prints the warning about the state of the whole cluster, if there is one.
pub async fn warn_about_cluster(client: &Client) {
    let info = client.get::<ClusterInfo>("/x/cluster").await;
    if let Ok(ClusterInfo {
        warning: Some(warning),
        ..
    }) = info
    {
        output::note(format!("warning: {warning}"));
    }
}

/// Returns the message for two nodes whose containers cannot reach each other.
pub fn unreachable_peers(from: &str, to: &str, since: &str) -> String {
    format!(
        "containers on {from} cannot reach containers on {to} ({since}); check that UDP port 4789 is open, or 51830 for encrypted networks"
    )
}
