//! Builds tasks for tests.
#![allow(clippy::unwrap_used, reason = "a wrong shorthand fails its test")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::assignment::{AssignedInterface, AssignedNetwork, AssignedTask};
use wharfie_model::container::ContainerSpec;
use wharfie_model::id::{ContainerId, NetworkId, TaskId};
use wharfie_model::service::RestartPolicy;
use wharfie_model::task::DesiredState;
use wharfie_model::time::Timestamp;

/// Returns a task such as `web:1`, which is task 1 of container `web`.
pub fn task(id: &str, desired: DesiredState) -> AssignedTask {
    let container = id.split(':').next().unwrap();
    AssignedTask {
        uses_ingress: false,
        resources: BTreeMap::new(),
        id: TaskId::new(id),
        container: ContainerId::new(container),
        name: container.into(),
        service: container.into(),
        stack: None,
        slot: 1,
        spec: Arc::new(ContainerSpec::default()),
        desired,
        stop: None,
        interfaces: Vec::new(),
        virtual_addresses: BTreeMap::new(),
        joins: BTreeMap::new(),
        existing_paths: BTreeSet::new(),
        adopts_volumes: false,
        has_network_sidecars: false,
        had_anonymous_volumes: false,
        anonymous_mounts: None,
        is_held: false,
        refusal: None,
        autonomy: Default::default(),
        depends_on: Vec::new(),
        is_standalone: false,
        reports_cpu_for: None,
        must_listen: false,
        waiting_clients: None,
        routed_ports: [].into(),
        replaces: None,
        former_ports: BTreeMap::new(),
        restart: RestartPolicy::default(),
        restarts: 0,
        failures: 0,
        start_after: Timestamp::EPOCH,
        created_at: Timestamp::EPOCH,
        container_created_at: Timestamp::EPOCH,
    }
}

pub fn network(name: &str) -> AssignedNetwork {
    AssignedNetwork {
        parent: None,
        overlay: None,
        id: NetworkId::new(name),
        name: name.into(),
        subnet: "10.0.0.0/24".parse().unwrap(),
        gateway: [10, 0, 0, 1].into(),
        ipv6: None,
        internal: false,
        mtu: None,
        bridge_name: None,
        inter_container: true,
        masquerade: true,
        names: BTreeMap::new(),
        fallback_names: Default::default(),
        queues: Vec::new(),
        virtual_addresses: Vec::new(),
    }
}

/// Returns a container's interface on the network with this name.
pub fn interface(network: &str) -> AssignedInterface {
    AssignedInterface {
        network: NetworkId::new(network),
        name: "eth0".into(),
        address: [10, 0, 0, 2].into(),
        prefix_len: 24,
        mac: "02:42:0a:00:00:02".into(),
        default_gateway: None,
        ipv6: None,
        link_local: Vec::new(),
    }
}
