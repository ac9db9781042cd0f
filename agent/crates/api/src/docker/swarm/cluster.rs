//! `/swarm`, and the section `Swarm` of `/info`: the cluster in Docker's words.
//!
//! A host without a cluster says `inactive`, because it has no join tokens and other hosts cannot join. It is a manager
//! all the same: services, secrets and configs work there.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use scheduler::control_plane::SNAPSHOT_INTERVAL_ENTRIES;
use scheduler::model::cluster::Cluster;
use scheduler::model::node::{Node, Role};
use scheduler::model::task_history::FORMER_TASKS_PER_SLOT;
use scheduler::raft::{ELECTION_TICKS, HEARTBEAT_TICKS};
use scheduler::reconcile::allocate::subnet;
use scheduler::state::State;
use serde_json::{Value, json};
use wharfie_cluster::advertise;
use wharfie_cluster::identity::subject_and_key;
use wharfie_cluster::peer::DEFAULT_PORT;
use wharfie_sys::time_format::rfc3339;

use super::version_of;
use crate::Context;
use crate::error::EngineError;
use crate::response;
use crate::response::ApiResult;

pub(super) const NANOS_PER_MILLI: u64 = 1_000_000;
pub(super) const NANOS_PER_HOUR: u64 = 3_600_000_000_000;

/// VXLAN's port, which the tunnels between nodes use.
pub(super) const DATA_PATH_PORT: u16 = 4789;

/// The value of the header `Swarm`: the docker CLI shows only the commands that work.
pub(in crate::docker) fn ping_status(context: &Context) -> &'static str {
    match context.membership.role() {
        None => "inactive/manager",
        Some(Role::Manager) => "active/manager",
        Some(Role::Worker) => "active/worker",
    }
}

/// The section `Swarm` of `GET /info`.
pub(in crate::docker) fn info(context: &Context) -> Value {
    let role = context.membership.role();
    let address = context.membership.address();
    let own = address.filter(|_| role == Some(Role::Manager));
    let own = own.map(|address| (context.node.clone(), address));
    let others = context.membership.managers().into_iter();
    let managers: Vec<Value> = (own.into_iter())
        .chain(others.map(|peer| (peer.node, peer.address)))
        .map(|(node, address)| json!({ "NodeID": node.as_str(), "Addr": address.to_string() }))
        .collect();
    let mut info = json!({
        "NodeID": context.node.as_str(),
        "NodeAddr": address.map_or_else(String::new, |address| address.ip().to_string()),
        "LocalNodeState": if role.is_some() { "active" } else { "inactive" },
        "ControlAvailable": role != Some(Role::Worker),
        "Error": "",
        "RemoteManagers": if managers.is_empty() { Value::Null } else { json!(managers) },
    });
    let state = context.state();
    if role != Some(Role::Worker) {
        let nodes = state.nodes.values();
        let managers = nodes.filter(|node| node.role == Role::Manager);
        info["Nodes"] = json!(state.nodes.len());
        info["Managers"] = json!(managers.count());
    }
    if let Some(cluster) = &state.cluster {
        info["Cluster"] = view(&state, cluster);
    }
    info
}

/// `GET /swarm`
pub(super) fn inspect(context: &Context) -> ApiResult {
    let state = context.state();
    let Some(cluster) = &state.cluster else {
        return Err(EngineError::NotSwarmManager);
    };
    let mut body = view(&state, cluster);
    let tokens = wharfie_cluster::tokens(cluster, Vec::new())?;
    body["JoinTokens"] = json!({ "Worker": tokens.worker, "Manager": tokens.manager });
    response::json(&body)
}

/// `GET /swarm/unlockkey`: empty if the cluster is not locked.
pub(super) fn unlock_key(context: &Context) -> ApiResult {
    let cluster = context.state().cluster.clone();
    let key = cluster.and_then(|cluster| cluster.settings.unlock_key.clone());
    response::json(&json!({ "UnlockKey": key.unwrap_or_default() }))
}

/// The settings that `docker swarm update` changes.
pub(super) fn settings(cluster: &Cluster) -> Value {
    let settings = &cluster.settings;
    let heartbeat = settings.heartbeat_millis.saturating_mul(NANOS_PER_MILLI);
    let expiry = settings.certificate_hours.saturating_mul(NANOS_PER_HOUR);
    let snapshot_interval = settings.snapshot_interval;
    let snapshot_interval = snapshot_interval.unwrap_or(SNAPSHOT_INTERVAL_ENTRIES);
    json!({
        "Name": "default",
        "Labels": {},
        "Orchestration": { "TaskHistoryRetentionLimit": FORMER_TASKS_PER_SLOT + 1 },
        "Raft": {
            "SnapshotInterval": snapshot_interval,
            "KeepOldSnapshots": 0,
            "LogEntriesForSlowFollowers": settings.kept_log_entries.unwrap_or(snapshot_interval / 2),
            "ElectionTick": ELECTION_TICKS,
            "HeartbeatTick": HEARTBEAT_TICKS,
        },
        "Dispatcher": { "HeartbeatPeriod": heartbeat },
        "CAConfig": { "NodeCertExpiry": expiry, "ForceRotate": settings.ca_force_rotate },
        "TaskDefaults": {},
        "EncryptionConfig": { "AutoLockManagers": settings.unlock_key.is_some() },
    })
}

fn view(state: &State, cluster: &Cluster) -> Value {
    let pools = subnet::effective_pools(state);
    let bases: Vec<String> = pools.iter().map(|pool| pool.base.to_string()).collect();
    let created_at = rfc3339(cluster.created);
    json!({
        "ID": cluster.id,
        "Version": { "Index": version_of(&settings(cluster)) },
        "CreatedAt": created_at,
        "UpdatedAt": created_at,
        "Spec": settings(cluster),
        "TLSInfo": tls_info(state, false),
        "RootRotationInProgress": !cluster.certificate_authority.retiring.is_empty(),
        "DefaultAddrPool": bases,
        "SubnetSize": pools.first().map_or(0, |pool| pool.size),
        "DataPathPort": DATA_PATH_PORT,
    })
}

/// The CA that has signed a node's certificate: the current one, or during a rotation the one before it.
pub(super) fn tls_info(state: &State, is_old: bool) -> Value {
    let Some(cluster) = &state.cluster else {
        return json!({});
    };
    let ca = &cluster.certificate_authority;
    let old = ca.retiring.first().filter(|_| is_old);
    let certificate = old.unwrap_or(&ca.certificate);
    let (subject, key) = subject_and_key(certificate).unwrap_or_default();
    json!({
        "TrustRoot": certificate,
        "CertIssuerSubject": STANDARD.encode(subject),
        "CertIssuerPublicKey": STANDARD.encode(key),
    })
}

/// The address at which others reach a node; on a host without a cluster, the first one that it has.
pub(super) fn node_address(context: &Context, node: &Node) -> SocketAddr {
    let own = || {
        let own = advertise::candidate_addresses().into_iter().next();
        own.filter(|_| node.id == context.node)
    };
    let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
    node.address.unwrap_or_else(|| {
        let address = own().map_or(loopback, |own| own.address);
        SocketAddr::new(address, DEFAULT_PORT)
    })
}
