//! `/swarm` and the `Swarm` section of `/info`: the cluster in Docker's terms.
//!
//! A host that is not in a cluster reports `inactive`, because it has no join tokens and other
//! hosts cannot join it. It still acts as a manager: services, secrets and configs work there.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use scheduler::control_plane::SNAPSHOT_INTERVAL_ENTRIES;
use scheduler::raft::{ELECTION_TICKS, HEARTBEAT_TICKS};
use scheduler::reconcile::allocate::subnet;
use scheduler::state::State;
use wharfie_api_types::docker::swarm::{
    CaConfig, DispatcherConfig, EncryptionConfig, JoinTokens, ObjectVersion, Orchestration, Peer,
    RaftConfig, SwarmInfo, SwarmInspect, SwarmSpec, TlsInfo, UnlockKeyResponse,
};
use wharfie_cluster::advertise;
use wharfie_cluster::identity::subject_and_key;
use wharfie_cluster::peer::DEFAULT_PORT;
use wharfie_model::cluster::Cluster;
use wharfie_model::node::{Node, Role};
use wharfie_model::task_history::FORMER_TASKS_PER_SLOT;
use wharfie_sys::time_format::rfc3339;

use crate::Context;
use crate::docker::object_version::version_of;
use crate::error::EngineError;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;

pub const NANOS_PER_MILLI: u64 = 1_000_000;
pub const NANOS_PER_HOUR: u64 = 3_600_000_000_000;

/// VXLAN's port, which the tunnels between nodes use.
pub const DATA_PATH_PORT: u16 = 4789;

/// Returns the value of the `Swarm` header, which the docker CLI uses to show only the commands
/// that work.
pub(crate) fn ping_status(context: &Context) -> &'static str {
    match context.membership.role() {
        None => "inactive/manager",
        Some(Role::Manager) => "active/manager",
        Some(Role::Worker) => "active/worker",
    }
}

/// Returns the `Swarm` section of `GET /info`.
pub(crate) fn info(context: &Context) -> SwarmInfo {
    let role = context.membership.role();
    let address = context.membership.address();
    let own = address.filter(|_| role == Some(Role::Manager));
    let own = own.map(|address| (context.node.clone(), address));
    let others = context.membership.managers().into_iter();
    let managers: Vec<Peer> = (own.into_iter())
        .chain(others.map(|peer| (peer.node, peer.address)))
        .map(|(node, address)| Peer {
            node_id: node.to_string(),
            addr: address.to_string(),
        })
        .collect();
    let state = context.state();
    let has_control = role != Some(Role::Worker);
    let manager_nodes = (state.nodes.values()).filter(|node| node.role == Role::Manager);
    SwarmInfo {
        node_id: context.node.to_string(),
        node_addr: address.map_or_else(String::new, |address| address.ip().to_string()),
        local_node_state: if role.is_some() { "active" } else { "inactive" }.into(),
        control_available: has_control,
        error: String::new(),
        remote_managers: Some(managers).filter(|managers| !managers.is_empty()),
        nodes: has_control.then(|| state.nodes.len()),
        managers: has_control.then(|| manager_nodes.count()),
        cluster: state.cluster.as_ref().map(|cluster| view(&state, cluster)),
    }
}

/// `GET /swarm`
pub fn inspect(context: &Context) -> ApiResult {
    let state = context.state();
    let Some(cluster) = &state.cluster else {
        return Err(EngineError::NotSwarmManager);
    };
    let mut body = view(&state, cluster);
    let tokens = wharfie_cluster::tokens(cluster, Vec::new())?;
    body.join_tokens = Some(JoinTokens {
        worker: tokens.worker,
        manager: tokens.manager,
    });
    response::json(&Sorted(body))
}

/// `GET /swarm/unlockkey`: empty if the cluster is not locked.
pub fn unlock_key(context: &Context) -> ApiResult {
    let cluster = context.state().cluster.clone();
    let key = cluster.and_then(|cluster| cluster.settings.unlock_key.clone());
    response::json(&UnlockKeyResponse {
        unlock_key: key.unwrap_or_default().reveal().to_owned(),
    })
}

/// Returns the settings that `docker swarm update` changes.
pub fn settings(cluster: &Cluster) -> SwarmSpec {
    let settings = &cluster.settings;
    let heartbeat = settings.heartbeat_millis.saturating_mul(NANOS_PER_MILLI);
    let expiry = settings.certificate_hours.saturating_mul(NANOS_PER_HOUR);
    let snapshot_interval = settings.snapshot_interval;
    let snapshot_interval = snapshot_interval.unwrap_or(SNAPSHOT_INTERVAL_ENTRIES);
    SwarmSpec {
        name: "default".into(),
        orchestration: Orchestration {
            task_history_retention_limit: FORMER_TASKS_PER_SLOT as i64 + 1,
        },
        raft: RaftConfig {
            snapshot_interval,
            keep_old_snapshots: 0,
            log_entries_for_slow_followers: settings
                .kept_log_entries
                .unwrap_or(snapshot_interval / 2),
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
        },
        dispatcher: DispatcherConfig {
            heartbeat_period: heartbeat,
        },
        ca_config: CaConfig {
            node_cert_expiry: expiry,
            force_rotate: settings.ca_force_rotate,
            ..CaConfig::default()
        },
        encryption_config: EncryptionConfig {
            auto_lock_managers: settings.unlock_key.is_some(),
        },
        ..SwarmSpec::default()
    }
}

fn view(state: &State, cluster: &Cluster) -> SwarmInspect {
    let pools = subnet::effective_pools(state);
    let bases: Vec<String> = pools.iter().map(|pool| pool.base.to_string()).collect();
    let created_at = rfc3339(cluster.created);
    let spec = settings(cluster);
    SwarmInspect {
        id: cluster.id.clone(),
        version: ObjectVersion {
            index: version_of(&spec),
        },
        updated_at: created_at.clone(),
        created_at,
        spec,
        tls_info: tls_info(state, false),
        root_rotation_in_progress: !cluster.certificate_authority.retiring.is_empty(),
        default_addr_pool: bases,
        subnet_size: pools.first().map_or(0, |pool| pool.size),
        data_path_port: DATA_PATH_PORT,
        join_tokens: None,
    }
}

/// Describes the CA that signed a node's certificate: the current CA or, during a rotation, the
/// previous one.
pub fn tls_info(state: &State, is_old: bool) -> TlsInfo {
    let Some(cluster) = &state.cluster else {
        return TlsInfo::default();
    };
    let ca = &cluster.certificate_authority;
    let old = ca.retiring.first().filter(|_| is_old);
    let certificate = old.unwrap_or(&ca.certificate);
    // `GET /info` must still respond if the certificate is damaged.
    let (subject, key) = subject_and_key(certificate).unwrap_or_default();
    TlsInfo {
        trust_root: Some(certificate.clone()),
        cert_issuer_subject: Some(STANDARD.encode(subject)),
        cert_issuer_public_key: Some(STANDARD.encode(key)),
    }
}

/// Returns the address at which other nodes reach a node. On a host that is not in a cluster,
/// returns the host's first address.
pub fn node_address(context: &Context, node: &Node) -> SocketAddr {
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
