//! Builds a worker's state from its assignment and the statuses of its tasks.
//!
//! | rows | source |
//! |---|---|
//! | tasks | the assigned tasks, with their latest statuses |
//! | services | the tasks that share a service name and stack; only the spec of the newest task is known |
//! | stacks, networks, volumes | the objects that the tasks use |
//! | nodes | this node |
//!
//! The ids of services exist on this node only.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use scheduler::state::{State, Table};
use wharfie_model::assignment::{AssignedNetwork, AssignedTask, Assignment};
use wharfie_model::copies::Copies;
use wharfie_model::fencing::Autonomy;
use wharfie_model::id::{ServiceId, TaskId};
use wharfie_model::lease::Leases;
use wharfie_model::network::{Attachment, ChildKind, Network, NetworkDriver, NetworkSpec};
use wharfie_model::node::Node;
use wharfie_model::rollout::Rollout;
use wharfie_model::service::{AnonymousVolumes, Service, ServiceMode, ServiceSpec};
use wharfie_model::stack::StackRecord;
use wharfie_model::task::{StopRequest, Task, TaskState, TaskStatus, WaitsFor};
use wharfie_model::time::Timestamp;
use wharfie_model::volume::Volume;

/// The latest status of each task of this node.
pub type Statuses = Arc<BTreeMap<TaskId, TaskStatus>>;

/// Builds a new state each time the assignment or a status has changed.
pub(super) struct WorkerState {
    node: Arc<Node>,
    /// Incremented for each state, so that watchers notice the change.
    version: u64,
    last: Option<(Arc<Assignment>, Statuses)>,
}

impl WorkerState {
    pub(super) fn new(node: Node) -> Self {
        Self {
            node: Arc::new(node),
            version: 0,
            last: None,
        }
    }

    pub(super) fn is_outdated(&self, assignment: &Arc<Assignment>, statuses: &Statuses) -> bool {
        self.last
            .as_ref()
            .is_none_or(|(last_assignment, last_statuses)| {
                !Arc::ptr_eq(last_assignment, assignment) || !Arc::ptr_eq(last_statuses, statuses)
            })
    }

    pub(super) fn build(&mut self, assignment: &Arc<Assignment>, statuses: &Statuses) -> State {
        self.last = Some((assignment.clone(), statuses.clone()));
        self.version += 1;
        let mut state = build(&self.node, assignment, statuses);
        state.version = self.version;
        state
    }
}

fn build(node: &Arc<Node>, assignment: &Assignment, statuses: &Statuses) -> State {
    let mut state = State::default();
    state.nodes.insert(node.id.clone(), node.clone());
    state.networks = table(
        (assignment.networks.iter()).map(|assigned| (assigned.id.clone(), network(assigned))),
    );
    state.volumes = table(assignment.volumes.iter().map(|assigned| {
        let stack = assigned.spec.labels.get(STACK_LABEL).cloned();
        let volume = Volume {
            copies: Copies::expected_on(&node.id, Timestamp::EPOCH),
            removing: assigned.remove,
            ..Volume::new(assigned.spec.clone(), stack, Timestamp::EPOCH)
        };
        (assigned.spec.name.clone(), volume)
    }));
    let stacks: BTreeSet<&String> = (assignment.tasks.iter())
        .filter_map(|task| task.stack.as_ref())
        .collect();
    state.stacks = table(stacks.into_iter().map(|name| (name.clone(), stack(name))));
    let mut services: BTreeMap<ServiceId, Vec<&AssignedTask>> = BTreeMap::new();
    for task in &assignment.tasks {
        services.entry(service_id(task)).or_default().push(task);
    }
    state.services = table(
        services
            .into_iter()
            .filter_map(|(id, tasks)| Some((id.clone(), service(id, &tasks)?))),
    );
    state.tasks = table(assignment.tasks.iter().map(|assigned| {
        let status = statuses.get(&assigned.id).cloned();
        (assigned.id.clone(), task(assigned, node, status))
    }));
    state.with_newest_owners()
}

/// Compose's label on everything that belongs to a stack.
const STACK_LABEL: &str = "com.docker.compose.project";

fn table<K: Ord + Clone, V>(rows: impl IntoIterator<Item = (K, V)>) -> Table<K, V> {
    rows.into_iter()
        .map(|(key, row)| (key, Arc::new(row)))
        .collect()
}

fn service_id(task: &AssignedTask) -> ServiceId {
    let stack = task.stack.as_deref().unwrap_or_default();
    ServiceId::new(format!("{stack}/{}", task.service))
}

fn stack(name: &str) -> StackRecord {
    StackRecord {
        name: name.to_owned(),
        working_dir: String::new(),
        config_files: Vec::new(),
        written_paths: [].into(),
        node_limit: None,
        home: None,
        device_nodes: BTreeMap::new(),
        removal: None,
        logins: BTreeMap::new(),
        images: BTreeMap::new(),
        retired_images: Vec::new(),
        created_at: Timestamp::EPOCH,
        updated_at: Timestamp::EPOCH,
    }
}

/// Derives a service from its tasks on this node.
fn service(id: ServiceId, tasks: &[&AssignedTask]) -> Option<Service> {
    let last = tasks.iter().max_by(|one, other| one.id.cmp(&other.id))?;
    let slots: BTreeSet<u32> = tasks.iter().map(|task| task.slot).collect();
    let spec = Arc::new(ServiceSpec {
        name: last.service.clone(),
        container: last.spec.clone(),
        mode: ServiceMode::Replicated {
            replicas: u32::try_from(slots.len()).unwrap_or(u32::MAX),
        },
        restart: last.restart.clone(),
        ..ServiceSpec::default()
    });
    let created_at = tasks.iter().map(|task| task.created_at).min()?;
    Some(Service {
        id,
        stack: last.stack.clone(),
        version: 1,
        versions: BTreeMap::from([(1, spec.clone())]),
        spec,
        stop: StopRequest::default(),
        removal: None,
        rollout: Rollout::default(),
        anonymous_volumes: AnonymousVolumes::default(),
        virtual_addresses: BTreeMap::new(),
        virtual_addresses_ipv6: BTreeMap::new(),
        slot_addresses: BTreeMap::new(),
        spare_attachments: BTreeMap::new(),
        restart: None,
        rebalance: None,
        job: None,
        scaling_steps: Vec::new(),
        interruption: None,
        created_at,
        updated_at: last.created_at,
        revision: 0,
    })
}

fn task(assigned: &AssignedTask, node: &Node, status: Option<TaskStatus>) -> Task {
    let attachments = assigned.interfaces.iter().map(|interface| Attachment {
        network: interface.network.clone(),
        address: interface.address,
        ipv6: interface.ipv6.map(|ipv6| ipv6.address),
        mac: interface.mac.clone(),
    });
    let assigned_status = || TaskStatus::new(TaskState::Assigned, assigned.created_at, "assigned");
    Task {
        id: assigned.id.clone(),
        container: assigned.container.clone(),
        service: service_id(assigned),
        slot: assigned.slot,
        name: assigned.name.clone(),
        version: 1,
        node: Some(node.id.clone()),
        desired: assigned.desired,
        stop: assigned.stop.clone().map(Box::new),
        status: status.unwrap_or_else(assigned_status),
        attachments: attachments.collect(),
        waits_for: WaitsFor::Nothing,
        replaces: assigned.replaces.clone(),
        former_ports: assigned.former_ports.clone(),
        failures: assigned.failures,
        restarts: assigned.restarts,
        failed_nodes: 0,
        autonomy: Autonomy::Full,
        stopped_as_unhealthy: None,
        inherited_hostname: None,
        resources: assigned.resources.clone(),
        start_after: assigned.start_after,
        created_at: assigned.created_at,
        container_created_at: assigned.created_at,
    }
}

fn network(assigned: &AssignedNetwork) -> Network {
    let driver = match (
        assigned.parent.as_ref().map(|parent| &parent.kind),
        &assigned.overlay,
    ) {
        (Some(ChildKind::Macvlan(_)), _) => NetworkDriver::Macvlan,
        (Some(ChildKind::Ipvlan), _) => NetworkDriver::Ipvlan,
        (None, Some(overlay)) => overlay.driver,
        (None, None) => NetworkDriver::Bridge,
    };
    Network {
        id: assigned.id.clone(),
        spec: NetworkSpec {
            name: assigned.name.clone(),
            driver,
            internal: assigned.internal,
            enable_ipv6: assigned.ipv6.is_some() || assigned.subnet.addr().is_ipv6(),
            ipv6_only: assigned.subnet.addr().is_ipv6(),
            ..NetworkSpec::default()
        },
        stack: None,
        subnet: assigned.subnet,
        gateway: assigned.gateway,
        ipv6: assigned.ipv6,
        vni: assigned.overlay.as_ref().map_or(0, |overlay| overlay.vni),
        node_addresses: BTreeMap::new(),
        node_addresses_ipv6: BTreeMap::new(),
        leases: Leases::default(),
        removing: false,
        successor: None,
        created_at: Timestamp::EPOCH,
    }
}

#[cfg(test)]
mod tests;
