//! Commands that change the cluster and its nodes.
//!
//! ```text
//! init ─► join ─► update (availability, labels, promote, demote) ─► leave, or rm
//! ```
//!
//! A node's row holds its desired role. The raft group converges on that role (`change_members`),
//! and so does the node, which renews its certificate with the new role. A change that would cost
//! the managers their quorum is rejected here, before anything happens.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use wharfie_model::cluster::{CertificateAuthority, Cluster, Secret};
use wharfie_model::data::Data;
use wharfie_model::id::NodeId;
use wharfie_model::node::{
    Availability, Node, NodeConflict, NodeDescription, NodeState, NodeStatus, Role,
};

use super::command::{ClusterUpdate, Force, IngressNodes, NodeUpdate, Reply};
use super::fencing;
use super::node_claims::{address_holder, key_holder};
use super::{node_name, resource};
use crate::control_plane::error::{CommandError, NodeBusyReason};
use crate::raft::membership::keeps_quorum_without;
use crate::raft::raft_id;
use crate::reconcile::data::{loss, standalone};
use crate::reconcile::{ca_rotation, volume_copies};
use crate::state::draft::Voters;
use crate::state::{Change, Draft, State};

/// Status of a new node before its first heartbeat.
const NOT_CONNECTED: &str = "joined, but has not connected yet";

/// The data of a joining node.
pub(super) struct JoiningNode {
    pub(super) description: NodeDescription,
    pub(super) role: Role,
    pub(super) address: SocketAddr,
    pub(super) public_key: String,
    pub(super) availability: Availability,
}

/// Updates a node's description when it starts, except for its [name](node_name) in a cluster. The very first node creates the state; all others
/// must join.
pub(super) fn register_node(
    draft: &mut Draft<'_>,
    id: NodeId,
    mut description: NodeDescription,
) -> Result<Reply, CommandError> {
    let known = draft.state().nodes.get(&id);
    let is_unknown = known.is_none() && !draft.state().nodes.is_empty();
    if is_unknown && draft.state().cluster.is_some() {
        let node = id.to_string();
        return Err(CommandError::UnknownNode { node });
    }
    // Most registrations repeat the key.
    if known.is_none_or(|known| known.description.wireguard_key != description.wireguard_key) {
        check_key(draft.state(), &id, &description)?;
    }
    if let Some(known) = known.filter(|_| draft.state().cluster.is_some()) {
        description.hostname.clone_from(&known.description.hostname);
    }
    let mut node = match known {
        Some(known) => (**known).clone(),
        None => new_node(id, draft),
    };
    let known_key = std::mem::replace(&mut node.description, description).wireguard_key;
    // The key is only supplied by the node's session.
    if node.description.wireguard_key.is_empty() {
        node.description.wireguard_key = known_key;
    }
    if node.state() != NodeState::Ready {
        node.enter(NodeState::Ready, draft.now);
    }
    node.status_reason.clear();
    set(draft, node);
    resource::ensure_bridge(draft)?;
    Ok(Reply::Done)
}

fn new_node(id: NodeId, draft: &Draft<'_>) -> Node {
    Node {
        id,
        description: NodeDescription::default(),
        labels: Default::default(),
        availability: Availability::Active,
        role: Role::Manager,
        status: NodeStatus::Ready,
        status_reason: String::new(),
        status_since: draft.now,
        created_at: draft.now,
        address: None,
        public_key: String::new(),
        conflict: None,
        down_after_millis: None,
        unreachable_peers: Default::default(),
        health: Default::default(),
    }
}

pub(super) fn init(
    draft: &mut Draft<'_>,
    mut cluster: Cluster,
    node: &NodeId,
    address: SocketAddr,
    public_key: String,
) -> Result<Reply, CommandError> {
    if draft.state().cluster.is_some() {
        return Err(CommandError::ClusterExists);
    }
    let mut node = (**find_node(draft.state(), node.as_str())?).clone();
    node.address = Some(address);
    node.public_key = public_key;
    node.role = Role::Manager;
    node.description.hostname = node_name::choose(draft.state(), &node.id, node.name());
    set(draft, node);
    cluster.created = draft.now;
    draft.push(Change::SetCluster(Arc::new(cluster)));
    Ok(Reply::Done)
}

/// Adds a node. A known node with the same key may join again, since the reply to its first attempt
/// may have been lost; a node with a different key cannot take its name. Rejoining changes nothing,
/// because the request may be a replay or come from a clone. The node's session updates its address
/// and description.
pub(super) fn join(
    draft: &mut Draft<'_>,
    id: NodeId,
    joining: JoiningNode,
) -> Result<Reply, CommandError> {
    if draft.state().cluster.is_none() {
        return Err(CommandError::NoCluster);
    }
    if draft.state().removed_nodes.contains(&id) {
        let node = id.to_string();
        return Err(CommandError::NodeRemoved { node });
    }
    match draft.state().nodes.get(&id) {
        Some(known) if known.public_key == joining.public_key => return Ok(Reply::Done),
        Some(known) => {
            let node = known.name().to_owned();
            return Err(CommandError::NodeExists { node });
        }
        None => {}
    }
    check_key(draft.state(), &id, &joining.description)?;
    release_address(draft, &id, joining.address, None)?;
    let node = Node {
        role: joining.role,
        availability: joining.availability,
        address: Some(joining.address),
        public_key: joining.public_key,
        description: NodeDescription {
            hostname: node_name::choose(draft.state(), &id, &joining.description.hostname),
            ..joining.description
        },
        status: NodeStatus::Down,
        status_reason: NOT_CONNECTED.to_owned(),
        ..new_node(id, draft)
    };
    set(draft, node);
    Ok(Reply::Done)
}

pub(super) fn update(
    draft: &mut Draft<'_>,
    node: &str,
    update: &NodeUpdate,
) -> Result<Reply, CommandError> {
    let mut labels = update.set_labels.keys();
    if let Some(label) = labels.find(|label| label.is_empty() || label.starts_with(' ')) {
        let label = label.clone();
        return Err(CommandError::InvalidLabel { label });
    }
    let mut node = (**find_node(draft.state(), node)?).clone();
    if let Some(Availability::Active | Availability::Pause) = update.availability {
        super::operation::supersede_drain(draft, &node.id)?;
    }
    if update.role == Some(Role::Worker) && node.role == Role::Manager {
        check_quorum_without(draft, &node)?;
    }
    if let Some(name) = &update.name {
        // A standalone host follows its hostname.
        if draft.state().cluster.is_none() {
            return Err(CommandError::NoCluster);
        }
        node_name::check(draft.state(), &node.id, name)?;
        node.description.hostname.clone_from(name);
    }
    node.role = update.role.unwrap_or(node.role);
    node.availability = update.availability.unwrap_or(node.availability);
    node.down_after_millis = update.down_after_millis.or(node.down_after_millis);
    for label in &update.remove_labels {
        node.labels.remove(label);
    }
    node.labels.extend(update.set_labels.clone());
    set(draft, node);
    Ok(Reply::Done)
}

/// `node rm`: removes a node that is gone.
pub(super) fn remove(
    draft: &mut Draft<'_>,
    node: &str,
    force: Force,
) -> Result<Reply, CommandError> {
    let node = find_node(draft.state(), node)?.clone();
    if force == Force::No {
        let busy = match node.role {
            Role::Manager => Some(NodeBusyReason::Manager),
            Role::Worker if node.status == NodeStatus::Ready => Some(NodeBusyReason::NotDown),
            Role::Worker => None,
        };
        if let Some(reason) = busy {
            return Err(needs_force(draft.state(), &node, reason));
        }
    }
    if node.role == Role::Manager {
        check_removal_quorum(draft, &node)?;
    }
    check_data(draft.state(), &node, force)?;
    Ok(remove_node(draft, &node))
}

/// `leave`, requested by the node itself. A manager is demoted first, and must retry the request
/// until the group has removed its vote, since it has to stay reachable until then. The last
/// manager dissolves the cluster and becomes a standalone host.
pub(super) fn leave(
    draft: &mut Draft<'_>,
    id: &NodeId,
    force: Force,
) -> Result<Reply, CommandError> {
    let node = find_node(draft.state(), id.as_str())?.clone();
    if node.role == Role::Worker {
        check_data(draft.state(), &node, force)?;
        let still_votes = draft.voters().all.contains(&raft_id(id));
        return Ok(if still_votes {
            Reply::NodeDemoted
        } else {
            remove_node(draft, &node)
        });
    }
    let has_others = managers(draft.state()).any(|manager| manager.id != *id);
    if force == Force::No {
        return Err(if has_others {
            needs_force(draft.state(), &node, NodeBusyReason::Manager)
        } else {
            node_busy(&node, NodeBusyReason::LastManager)
        });
    }
    if has_others {
        fencing::check_removal(draft.state(), &node)?;
        check_quorum_without(draft, &node)?;
        set(
            draft,
            Node {
                role: Role::Worker,
                ..(*node).clone()
            },
        );
        return Ok(Reply::NodeDemoted);
    }
    let nodes: Vec<_> = draft.state().nodes.values().cloned().collect();
    for worker in nodes.iter().filter(|node| node.id != *id) {
        remove_node(draft, worker);
    }
    let mut standalone = (*node).clone();
    standalone.address = None;
    standalone.public_key.clear();
    set(draft, standalone);
    draft.push(Change::RemoveCluster);
    Ok(Reply::Done)
}

pub(super) fn rotate_token(
    draft: &mut Draft<'_>,
    role: Role,
    secret: Secret,
) -> Result<Reply, CommandError> {
    let Some(cluster) = &draft.state().cluster else {
        return Err(CommandError::NoCluster);
    };
    let mut cluster = (**cluster).clone();
    match role {
        Role::Worker => cluster.worker_token = secret,
        Role::Manager => cluster.manager_token = secret,
    }
    draft.push(Change::SetCluster(Arc::new(cluster)));
    Ok(Reply::Done)
}

/// Replaces the CA. Previous CAs stay trusted until no node needs them.
pub(super) fn rotate_ca(
    draft: &mut Draft<'_>,
    replaces: &str,
    mut ca: CertificateAuthority,
    worker_token: Secret,
    manager_token: Secret,
) -> Result<Reply, CommandError> {
    let Some(cluster) = &draft.state().cluster else {
        return Err(CommandError::NoCluster);
    };
    let mut cluster = (**cluster).clone();
    let old = &cluster.certificate_authority;
    if old.certificate != replaces {
        return Err(CommandError::CaChanged);
    }
    let is_down = |node: &&Arc<Node>| node.status == NodeStatus::Down;
    if let Some(manager) = ca_rotation::pending(draft.state(), &ca).find(is_down) {
        let node = manager.name().to_owned();
        return Err(CommandError::RotationNeedsManager { node });
    }
    ca.retiring = old.trusted();
    ca.retiring
        .retain(|certificate| *certificate != ca.certificate);
    cluster.certificate_authority = ca;
    cluster.worker_token = worker_token;
    cluster.manager_token = manager_token;
    draft.push(Change::SetCluster(Arc::new(cluster)));
    Ok(Reply::Done)
}

/// Replaces a node's key. If two hosts have the same key, only the first succeeds.
pub(super) fn rotate_node_key(
    draft: &mut Draft<'_>,
    id: &NodeId,
    replaces: &str,
    public_key: String,
) -> Result<Reply, CommandError> {
    let Some(node) = draft.state().nodes.get(id) else {
        let node = id.to_string();
        return Err(CommandError::UnknownNode { node });
    };
    if node.public_key != replaces && node.public_key != public_key {
        let node = node.name().to_owned();
        return Err(CommandError::NodeExists { node });
    }
    let node = Node {
        public_key,
        ..Node::clone(node)
    };
    set(draft, node);
    Ok(Reply::Done)
}

pub(super) fn update_settings(
    draft: &mut Draft<'_>,
    update: &ClusterUpdate,
) -> Result<Reply, CommandError> {
    let Some(cluster) = &draft.state().cluster else {
        return Err(CommandError::NoCluster);
    };
    let mut cluster = (**cluster).clone();
    let settings = &mut cluster.settings;
    if let Some(hours) = update.certificate_hours {
        settings.certificate_hours = hours.max(1);
    }
    if let Some(millis) = update.heartbeat_millis {
        *settings = settings.with_heartbeat(millis);
    }
    if let Some(entries) = update.snapshot_interval {
        settings.snapshot_interval = Some(entries.max(1));
    }
    if update.kept_log_entries.is_some() {
        settings.kept_log_entries = update.kept_log_entries;
    }
    if let Some(pools) = &update.address_pools {
        settings.address_pools.clone_from(pools);
    }
    if let Some(number) = update.ca_force_rotate {
        settings.ca_force_rotate = number;
    }
    if let Some(encrypts) = update.encrypts_networks {
        settings.encrypts_networks = encrypts;
    }
    if let Some(command) = &update.fence_command {
        settings.fence_command = Some(command.clone()).filter(|it| !it.reveal().trim().is_empty());
    }
    if let Some(millis) = update.rebalance_after_millis {
        settings.rebalance_after_millis = Some(millis).filter(|it| *it > 0);
    }
    match &update.ingress_nodes {
        None => {}
        Some(IngressNodes::All) => settings.ingress_label = None,
        Some(IngressNodes::Labelled(label)) => {
            if !draft.state().nodes.values().any(|node| label.is_on(node)) {
                let label = format!("{}={}", label.key, label.value);
                return Err(CommandError::NoIngressNode { label });
            }
            settings.ingress_label = Some(label.clone());
        }
    }
    super::cluster_services::update(draft.state(), settings, update)?;
    if settings.rebalance_after_millis.is_none() {
        crate::reconcile::rebalance::forget_arrivals(draft);
    }
    if draft.state().cluster.as_deref() != Some(&cluster) {
        draft.push(Change::SetCluster(Arc::new(cluster)));
    }
    Ok(Reply::Done)
}

pub(super) fn set_unlock_key(
    draft: &mut Draft<'_>,
    key: Option<Secret>,
) -> Result<Reply, CommandError> {
    let cluster = draft.state().cluster.as_deref();
    let mut cluster = cluster.ok_or(CommandError::NoCluster)?.clone();
    cluster.settings.unlock_key = key;
    draft.push(Change::SetCluster(Arc::new(cluster)));
    Ok(Reply::Done)
}

pub(super) fn set_address(
    draft: &mut Draft<'_>,
    node: &NodeId,
    address: SocketAddr,
    displaces: Option<&NodeId>,
) -> Result<Reply, CommandError> {
    let mut node = (**find_node(draft.state(), node.as_str())?).clone();
    release_address(draft, &node.id, address, displaces)?;
    node.address = Some(address);
    set(draft, node);
    Ok(Reply::Done)
}

pub(super) fn set_conflict(
    draft: &mut Draft<'_>,
    node: &NodeId,
    conflict: Option<NodeConflict>,
) -> Result<Reply, CommandError> {
    let mut node = (**find_node(draft.state(), node.as_str())?).clone();
    node.conflict = conflict;
    set(draft, node);
    Ok(Reply::Done)
}

/// Frees an address for a node. The current holder loses it only if it is down or displaced, and
/// then has no address until it announces one.
fn release_address(
    draft: &mut Draft<'_>,
    claimant: &NodeId,
    address: SocketAddr,
    displaces: Option<&NodeId>,
) -> Result<(), CommandError> {
    let Some(holder) = address_holder(draft.state(), claimant, address) else {
        return Ok(());
    };
    if holder.status != NodeStatus::Down && Some(&holder.id) != displaces {
        return Err(CommandError::NodeAddressTaken {
            address: address.ip(),
            holder: holder.name().to_owned(),
        });
    }
    let mut holder = (**holder).clone();
    holder.address = None;
    set(draft, holder);
    Ok(())
}

fn check_key(
    state: &State,
    claimant: &NodeId,
    description: &NodeDescription,
) -> Result<(), CommandError> {
    match key_holder(state, claimant, &description.wireguard_key) {
        Some(holder) => Err(CommandError::NodeKeyTaken {
            holder: holder.name().to_owned(),
        }),
        None => Ok(()),
    }
}

/// Finds a node by id, hostname or id prefix. Nodes choose their own hostnames, so a hostname does
/// not take precedence over another node's id prefix.
///
/// # Errors
///
/// Returns [`CommandError::UnknownNode`] or [`CommandError::AmbiguousNode`].
pub fn find_node<'a>(state: &'a State, name: &str) -> Result<&'a Arc<Node>, CommandError> {
    if let Some(node) = state.nodes.get(&NodeId::new(name)) {
        return Ok(node);
    }
    let is_meant = |node: &&Arc<Node>| {
        !name.is_empty()
            && (node.description.hostname == name || node.id.as_str().starts_with(name))
    };
    let matches: Vec<_> = state.nodes.values().filter(is_meant).collect();
    match matches.as_slice() {
        [one] => Ok(one),
        [] => Err(CommandError::UnknownNode { node: name.into() }),
        several => Err(CommandError::AmbiguousNode {
            node: name.into(),
            matches: several.iter().map(|node| node.id.to_string()).collect(),
        }),
    }
}

fn managers(state: &State) -> impl Iterator<Item = &Arc<Node>> {
    let nodes = state.nodes.values();
    nodes.filter(|node| node.role == Role::Manager)
}

/// Checks that the remaining voters have a quorum without this manager. Counts the actual voters, not
/// the rows with the desired roles.
fn check_quorum_without(draft: &Draft<'_>, leaving: &Node) -> Result<(), CommandError> {
    let staying = managers_without(draft.state(), leaving);
    if staying.is_empty() {
        return Err(node_busy(leaving, NodeBusyReason::LastManager));
    }
    let Voters { all, reachable } = draft.voters();
    let removed: BTreeSet<u64> = all.difference(&staying).copied().collect();
    if keeps_quorum_without(all, reachable, &removed) {
        return Ok(());
    }
    // The current voters must commit the change as well: they may be the ones without a quorum.
    let remaining: BTreeSet<u64> = all.intersection(&staying).copied().collect();
    let count_reachable = |voters: &BTreeSet<u64>| voters.intersection(reachable).count();
    let failing = if count_reachable(&remaining) > remaining.len() / 2 {
        all
    } else {
        &remaining
    };
    Err(CommandError::QuorumLost {
        node: leaving.name().to_owned(),
        voters: count_reachable(failing),
        needed: failing.len() / 2 + 1,
    })
}

/// Checks that a manager can be removed immediately. It becomes unreachable, but its vote counts
/// until the group has removed it, and the other managers need a quorum of the current voters to do
/// so. A demoted manager, in contrast, stays reachable and takes part.
fn check_removal_quorum(draft: &Draft<'_>, leaving: &Node) -> Result<(), CommandError> {
    check_quorum_without(draft, leaving)?;
    let staying = managers_without(draft.state(), leaving);
    let Voters { all, reachable } = draft.voters();
    let agreeing = all
        .intersection(reachable)
        .filter(|id| staying.contains(id));
    if all.contains(&raft_id(&leaving.id)) && agreeing.count() <= all.len() / 2 {
        return Err(node_busy(leaving, NodeBusyReason::Needed));
    }
    Ok(())
}

/// Returns the raft ids of all other managers.
fn managers_without(state: &State, leaving: &Node) -> BTreeSet<u64> {
    managers(state)
        .filter(|node| node.id != leaving.id)
        .map(|node| raft_id(&node.id))
        .collect()
}

fn node_busy(node: &Node, reason: NodeBusyReason) -> CommandError {
    CommandError::NodeBusy {
        node: node.name().to_owned(),
        reason,
        data: Vec::new(),
    }
}

/// Returns an error that suggests `--force`, and therefore lists the data that the flag would
/// abandon.
fn needs_force(state: &State, node: &Node, reason: NodeBusyReason) -> CommandError {
    let data = loss::on_node(state, &node.id);
    CommandError::NodeBusy {
        node: node.name().to_owned(),
        reason,
        data: data.iter().map(ToString::to_string).collect(),
    }
}

/// Refuses to lose a node's data without `--force`.
fn check_data(state: &State, node: &Node, force: Force) -> Result<(), CommandError> {
    fencing::check_removal(state, node)?;
    if force != Force::Yes && crate::backups::repository_node(state) == Some(&node.id) {
        return Err(CommandError::DataProtection {
            problem: format!("node {} has the backup repository", node.name()),
            remedy: "Set another one with `wharfie repository set`, or add `--force`.".into(),
        });
    }
    let data = loss::on_node(state, &node.id);
    if force == Force::Yes || data.is_empty() {
        return Ok(());
    }
    Err(CommandError::NodeHasData {
        node: node.name().to_owned(),
        data: Vec::from_iter(data),
    })
}

/// Removes a node with its containers, and marks its data as lost. Services without data there get new containers on
/// other nodes.
fn remove_node(draft: &mut Draft<'_>, node: &Node) -> Reply {
    let held = loss::on_node(draft.state(), &node.id);
    loss::lose_node(draft, node, |_| false);
    volume_copies::abort_copies_to(draft, &node.id);
    standalone::lose_host(draft, node, |path| !held.contains(path));
    let held: BTreeSet<String> = held.iter().map(Data::key).collect();
    let mut lost = loss::lost(draft.state());
    lost.retain(|data| held.contains(&data.key()));
    crate::reconcile::nodes::forget_containers(draft, &node.id);
    draft.push(Change::RemoveNode(node.id.clone()));
    Reply::NodeRemoved {
        id: node.id.clone(),
        lost,
    }
}

/// Writes a node's row if it has changed.
fn set(draft: &mut Draft<'_>, node: Node) {
    let known = draft.state().nodes.get(&node.id);
    if known.is_none_or(|known| **known != node) {
        draft.push(Change::SetNode(Arc::new(node)));
    }
}

#[cfg(test)]
mod tests;
