//! Decides in which order nodes are upgraded, and whether a node or the cluster is healthy. Pure.

use thiserror::Error;
use wharfie_api_types::x::node::{ManagerStatus, NodeView};
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeState;

#[derive(Debug, PartialEq, Eq, Error)]
pub(super) enum Unhealthy {
    #[error("the cluster has no leader")]
    NoLeader,
    #[error("the node is no longer in the cluster")]
    Removed,
    #[error("node {0} is not ready")]
    NotReady(String),
    #[error("manager {0} is not voting")]
    NotVoting(String),
    #[error("node {name} reports version {version}")]
    Version { name: String, version: String },
}

/// Puts the workers first, where a bad program does the least harm, and the leader last, so that
/// only one election is needed.
pub(super) fn sort(nodes: &mut [NodeView]) {
    let is_leader = |node: &NodeView| node.manager == Some(ManagerStatus::Leader);
    nodes.sort_by_key(|node| (node.manager.is_some(), is_leader(node)));
}

/// Checks that the cluster has all its nodes and votes, and can therefore spare one.
pub(super) fn cluster(nodes: &[NodeView]) -> Result<(), Unhealthy> {
    nodes.iter().try_for_each(|node| member(nodes, node))
}

/// Checks that one node takes part in the cluster, with this version.
pub(super) fn node(nodes: &[NodeView], id: &NodeId, version: &str) -> Result<(), Unhealthy> {
    let node = nodes.iter().find(|node| node.id == *id);
    let node = node.ok_or(Unhealthy::Removed)?;
    member(nodes, node)?;
    if node.engine_version != version {
        return Err(Unhealthy::Version {
            name: node.hostname.clone(),
            version: node.engine_version.clone(),
        });
    }
    Ok(())
}

/// Compares the numbers of two versions. Suffixes such as `-rc.1` are ignored.
pub(super) fn is_older(version: &str, other: &str) -> bool {
    let numbers = |text: &str| -> Vec<u64> {
        let parts = text.split(['.', '-', '+']);
        parts.map_while(|part| part.parse().ok()).take(3).collect()
    };
    numbers(version) < numbers(other)
}

fn member(nodes: &[NodeView], node: &NodeView) -> Result<(), Unhealthy> {
    // Without a leader, the states of the nodes are only the last known ones.
    if !(nodes.iter()).any(|node| node.manager == Some(ManagerStatus::Leader)) {
        return Err(Unhealthy::NoLeader);
    }
    if node.status != NodeState::Ready {
        return Err(Unhealthy::NotReady(node.hostname.clone()));
    }
    match node.manager {
        None | Some(ManagerStatus::Leader | ManagerStatus::Reachable) => Ok(()),
        Some(ManagerStatus::Unreachable | ManagerStatus::CatchingUp) => {
            Err(Unhealthy::NotVoting(node.hostname.clone()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates nodes of version 0.1.0. Each word is the name of a node, and describes it.
    fn nodes(words: &str) -> Vec<NodeView> {
        let view = |word: &str| {
            let view = serde_json::json!({
                "id": word, "hostname": word, "is_self": false,
                "status": if word == "down" { NodeState::Down } else { NodeState::Ready },
                "status_reason": "", "status_since": "",
                "availability": wharfie_model::node::Availability::Active,
                "role": wharfie_model::node::Role::Worker,
                "manager": (!matches!(word, "worker" | "down")).then_some(word),
                "labels": {}, "os": "", "architecture": "", "cpu_millis": 0, "memory": 0,
                "engine_version": "0.1.0", "running": 0,
            });
            serde_json::from_value::<NodeView>(view).unwrap()
        };
        words.split(' ').map(view).collect()
    }

    #[test]
    fn workers_come_first_and_the_leader_last() {
        let mut sorted = nodes("leader reachable worker");
        sort(&mut sorted);
        assert_eq!(sorted, nodes("worker reachable leader"));
    }

    #[test]
    fn a_cluster_that_lacks_a_node_or_a_vote_is_unhealthy() {
        let check = |words| cluster(&nodes(words));
        assert_eq!(check("leader reachable worker"), Ok(()));
        assert_eq!(check("reachable worker"), Err(Unhealthy::NoLeader));
        assert_eq!(
            check("leader down"),
            Err(Unhealthy::NotReady("down".into()))
        );
        assert_eq!(
            check("leader catching_up"),
            Err(Unhealthy::NotVoting("catching_up".into()))
        );
    }

    #[test]
    fn a_node_is_judged_by_itself_and_its_version() {
        let nodes = nodes("leader worker down");
        assert_eq!(node(&nodes, &NodeId::new("worker"), "0.1.0"), Ok(()));
        assert!(node(&nodes, &NodeId::new("worker"), "0.2.0").is_err());
        assert!(node(&nodes, &NodeId::new("down"), "0.1.0").is_err());
    }

    #[test]
    fn versions_are_compared_as_numbers() {
        assert!(is_older("0.9.0", "0.10.0"));
        assert!(!is_older("0.10.0", "0.9.0"));
        assert!(!is_older("0.2.0", "0.2.0-rc.1"));
    }
}
