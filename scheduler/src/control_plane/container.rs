//! Commands on single containers: `docker create`, `start`, `stop`, `restart`, `rm`, `rename`,
//! `update`.
//!
//! A standalone container is stored as a service with one container. The other commands also work
//! on containers in stacks: a slot whose container was stopped or removed stays that way until a
//! user starts it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use wharfie_model::container::{NetworkAttachment, NetworkMode};
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::network::Network;
use wharfie_model::network_options::apply_host_binding;
use wharfie_model::rollout::Rollout;
use wharfie_model::service::{
    AnonymousVolumes, PROJECT_LABEL, RestartCondition, SERVICE_LABEL, Service, ServiceMode,
    ServiceSpec,
};
use wharfie_model::slot::Hold;
use wharfie_model::task::{DesiredState, StopRequest, Task, TaskState, WaitsFor};
use wharfie_model::volume::{Volume, VolumeSpec};

use super::command::{Reply, RunningContainers, Volumes};
use super::deploy::ports_are_free;
use super::{replacement, resource, services};
use crate::assignment::interfaces;
use crate::control_plane::error::CommandError;
use crate::reconcile::allocate;
use crate::reconcile::slot::{self, RerunCause};
use crate::state::{Change, Draft, State};

/// The only slot of a standalone container.
const SLOT: u32 = 1;
/// Maximum number of attempts to generate an unused name, after which the container's id becomes
/// its name.
const MAX_NAME_ATTEMPTS: usize = 8;

pub(super) fn create(
    draft: &mut Draft<'_>,
    name: Option<String>,
    stack: Option<String>,
    mut spec: ServiceSpec,
    node: Option<NodeId>,
    anonymous_volumes: &BTreeSet<String>,
) -> Result<Reply, CommandError> {
    if let Some(node) = node
        .as_ref()
        .filter(|node| !draft.state().nodes.contains_key(node))
    {
        let node = node.to_string();
        return Err(CommandError::UnknownNode { node });
    }
    let name = choose_name(draft, name)?;
    // Docker Compose's containers belong to their project: `stop` and `down` find them.
    let labels = &spec.container.labels;
    let stack = stack.or_else(|| labels.get(PROJECT_LABEL).cloned());
    if let Some(service) = labels.get(SERVICE_LABEL) {
        spec.name.clone_from(service);
    }
    if !matches!(spec.mode, ServiceMode::Standalone { .. }) {
        spec.mode = ServiceMode::Standalone { auto_remove: false };
    }
    if stack.is_none() || spec.name.is_empty() {
        spec.name.clone_from(&name);
    }
    spec.container_name = Some(name.clone());
    resolve_networks(draft.state(), &mut spec)?;
    apply_host_binding(&mut spec.container, |name| {
        Some(&draft.state().network_named(name)?.spec)
    });
    ensure_volumes(draft, &spec, anonymous_volumes);

    let spec = Arc::new(spec);
    let service = Service {
        id: draft.service_id(),
        stack,
        spec: spec.clone(),
        version: 1,
        versions: BTreeMap::from([(1, spec)]),
        stop: StopRequest::default(),
        removal: None,
        rollout: Rollout::default(),
        anonymous_volumes: AnonymousVolumes::TakeOver,
        virtual_addresses: BTreeMap::new(),
        virtual_addresses_ipv6: BTreeMap::new(),
        slot_addresses: BTreeMap::new(),
        spare_attachments: BTreeMap::new(),
        restart: None,
        rebalance: None,
        job: None,
        scaling_steps: Vec::new(),
        interruption: None,
        created_at: draft.now,
        updated_at: draft.now,
        revision: 0,
    };
    replacement::check(draft.state(), &service, node.as_ref())?;
    draft.push(Change::SetService(Arc::new(service.clone())));
    let task = Task {
        desired: DesiredState::Ready,
        ..slot::new_container(draft, &service, SLOT, None, node.as_ref())
    };
    let id = task.container.clone();
    slot::fill(draft, task);
    slot::stop(draft, &service.id, [SLOT], &[]);
    Ok(Reply::ContainerCreated { id, name })
}

fn choose_name(draft: &mut Draft<'_>, name: Option<String>) -> Result<String, CommandError> {
    if let Some(name) = name {
        check_name(draft.state(), &name)?;
        return Ok(name);
    }
    for _ in 0..MAX_NAME_ATTEMPTS {
        let name = draft.container_name();
        if resource::name_holder(draft.state(), &name).is_none() {
            return Ok(name);
        }
    }
    Ok(draft.container_id().short().to_owned())
}

/// Checks that a name is valid and unused. Docker's rule: `[a-zA-Z0-9][a-zA-Z0-9_.-]+`.
fn check_name(state: &State, name: &str) -> Result<(), CommandError> {
    let mut letters = name.chars();
    let first = letters
        .next()
        .is_some_and(|letter| letter.is_ascii_alphanumeric());
    let rest = letters.all(|letter| letter.is_ascii_alphanumeric() || "_.-".contains(letter));
    let name = name.to_owned();
    if !(first && rest && name.len() > 1) {
        return Err(CommandError::InvalidName { name });
    }
    match resource::name_holder(state, &name) {
        Some(holder) => Err(CommandError::NameTaken {
            name,
            holder: holder.to_string(),
        }),
        None => Ok(()),
    }
}

/// Replaces network ids with names, checks the static addresses, and, as Docker does, drops the
/// ports of a container that has no network to publish them on.
fn resolve_networks(state: &State, spec: &mut ServiceSpec) -> Result<(), CommandError> {
    let container = Arc::make_mut(&mut spec.container);
    let NetworkMode::Attached(requested) = &mut container.network else {
        return Ok(());
    };
    let mut can_publish = requested.is_empty();
    for request in requested {
        let network = resource::find_network(state, &request.network)?;
        can_publish |= network.spec.can_publish();
        request.network.clone_from(&network.spec.name);
        for address in request.fixed_addresses() {
            if !network.subnets().any(|subnet| subnet.contains(&address)) {
                return Err(CommandError::AddressOutside {
                    address,
                    network: network.spec.name.clone(),
                    subnet: network.subnet_for(address),
                });
            }
            if let Some(other) = network.reserved_use(address) {
                return Err(CommandError::AddressTaken {
                    address,
                    network: network.spec.name.clone(),
                    holder: other.to_owned(),
                });
            }
        }
    }
    if !can_publish {
        container.ports.clear();
    }
    Ok(())
}

/// Attaches a standalone container to its networks before it starts. Docker Compose creates the
/// next container while the previous one still holds the static addresses.
fn attach_networks(draft: &mut Draft<'_>, task: &Task) -> Result<(), CommandError> {
    let service = draft.state().service_of(task).cloned();
    let Some(service) = service.filter(|service| service.is_standalone()) else {
        return Ok(());
    };
    let NetworkMode::Attached(requested) = &service.spec.container.network else {
        return Ok(());
    };
    let mut is_attached = true;
    for request in requested {
        let state = draft.state();
        let network = state.network_named(&request.network);
        let Some(network) = network.filter(|network| !network.removing) else {
            let network = request.network.clone();
            return Err(CommandError::UnknownNetwork { network });
        };
        for address in request.fixed_addresses() {
            check_address(state, network, address, task)?;
        }
        let mut attachments = task.attachments.iter();
        is_attached &= attachments.any(|attachment| attachment.network == network.id);
    }
    // A task without a node gets its addresses when it is placed.
    let is_prepared = task.desired == DesiredState::Ready && slot::is_live(task);
    if is_prepared && !is_attached {
        let connected = allocate::connect(draft, &service, task);
        connected.map_err(|error| cannot_connect(task, &error))?;
    }
    Ok(())
}

/// Checks that no other container uses a static address.
fn check_address(
    state: &State,
    network: &Network,
    address: IpAddr,
    own: &Task,
) -> Result<(), CommandError> {
    let uses_address = |task: &Task| {
        let mut attachments = task.attachments.iter();
        attachments.any(|attachment| {
            attachment.network == network.id && attachment.addresses().any(|used| used == address)
        })
    };
    let holder = state.tasks.values().find(|task| {
        task.container != own.container && uses_address(task) && slot::holds_addresses(state, task)
    });
    match holder {
        Some(task) => Err(CommandError::AddressTaken {
            address,
            network: network.spec.name.clone(),
            holder: format!("container `{}`", task.name),
        }),
        None => Ok(()),
    }
}

/// Creates missing named volumes, as Docker does, and adds rows for the `anonymous` ones.
fn ensure_volumes(draft: &mut Draft<'_>, spec: &ServiceSpec, anonymous: &BTreeSet<String>) {
    for name in spec.container.named_volumes() {
        let is_own = spec.volume_templates.contains_key(name);
        if !is_own && !draft.state().volumes.contains_key(name) {
            let volume = VolumeSpec {
                name: name.to_owned(),
                driver: "local".to_owned(),
                ..VolumeSpec::default()
            };
            draft.push(Change::SetVolume(Arc::new(Volume {
                is_anonymous: anonymous.contains(name),
                ..Volume::new(volume, None, draft.now)
            })));
        }
    }
}

/// Checks that the container whose network is joined is running; otherwise the start would wait for
/// it forever.
pub(super) fn check_network_owner(state: &State, service: &Service) -> Result<(), CommandError> {
    let (name, runs) = match &service.spec.container.network {
        NetworkMode::Container(name) => {
            let joined = slot::joined(state, name);
            let joined = joined.ok_or_else(|| CommandError::UnknownContainer {
                container: name.clone(),
            })?;
            (name, services::is_up(joined))
        }
        NetworkMode::Service(name) => {
            let stack = service.stack.as_deref().unwrap_or_default();
            let joined = state.service_named(stack, name);
            let runs = joined.is_some_and(|joined| {
                let mut tasks = state.service_tasks(&joined.id);
                tasks.any(|task| services::is_up(task))
            });
            (name, runs)
        }
        NetworkMode::Attached(_) | NetworkMode::Host | NetworkMode::None => return Ok(()),
    };
    if runs {
        Ok(())
    } else {
        Err(CommandError::JoinsStoppedContainer { name: name.clone() })
    }
}

/// Checks links. On the default network, a link needs a running container on the same network, as
/// in Docker. On other networks the name is resolved when it is used.
fn check_links(state: &State, service: &Service) -> Result<(), CommandError> {
    let is_default = |service: &Service| match &service.spec.container.network {
        NetworkMode::Attached(list) => list.iter().any(|item| item.network == resource::BRIDGE),
        NetworkMode::Host
        | NetworkMode::None
        | NetworkMode::Container(_)
        | NetworkMode::Service(_) => false,
    };
    if !is_default(service) {
        return Ok(());
    }
    for (alias, name) in &service.spec.container.links {
        let task = slot::named(state, name);
        if !task.is_some_and(|task| services::is_up(task)) {
            return Err(CommandError::LinksStoppedContainer {
                name: name.clone(),
                alias: alias.clone(),
            });
        }
        let target = task.and_then(|task| state.service_of(task));
        if !target.is_some_and(|target| is_default(target)) {
            return Err(CommandError::LinksOtherNetwork { name: name.clone() });
        }
    }
    Ok(())
}

pub(super) fn start(draft: &mut Draft<'_>, id: &ContainerId) -> Result<Reply, CommandError> {
    let task = ignore_dependencies(draft, id)?;
    if services::is_up(&task) {
        return Ok(Reply::Done);
    }
    if let Some(service) = draft.state().service_of(&task) {
        ports_are_free(draft.state(), service)?;
        check_network_owner(draft.state(), service)?;
        check_links(draft.state(), service)?;
    }
    attach_networks(draft, &task)?;
    slot::resume(draft, &task.service, [task.slot]);
    if slot::has_ended_or_is_stopping(&task) && slot::may_run_again(draft.state(), &task) {
        let cause = RerunCause::User(WaitsFor::Nothing);
        slot::rerun(
            draft,
            &task,
            DesiredState::Running,
            cause,
            "started by the user",
        );
    }
    Ok(Reply::Done)
}

/// Returns a container's latest run, which from now on waits for no dependencies: as in Docker, a
/// command on a single container ignores `depends_on`.
fn ignore_dependencies(draft: &mut Draft<'_>, id: &ContainerId) -> Result<Arc<Task>, CommandError> {
    let task = find(draft.state(), id)?;
    let is_only_created =
        task.desired == DesiredState::Ready && draft.state().is_stopped(&task.service, task.slot);
    let is_waiting = task.status.state < TaskState::Assigned || is_only_created;
    if is_waiting && task.waits_for != WaitsFor::Nothing {
        slot::amend(
            draft,
            Task {
                waits_for: WaitsFor::Nothing,
                ..(*task).clone()
            },
        );
    }
    find(draft.state(), id)
}

/// Stops a container. If it is stopping already, the new signal and grace period apply.
pub(super) fn stop(
    draft: &mut Draft<'_>,
    id: &ContainerId,
    request: StopRequest,
) -> Result<Reply, CommandError> {
    let task = find(draft.state(), id)?;
    if is_replaced_when_stopped(draft.state(), &task) {
        slot::remove_keeping_log(draft, &task, &request);
        return Ok(Reply::Done);
    }
    let is_killed = request == StopRequest::kill() && is_active_replica(draft.state(), &task);
    if let Some(service) = draft.state().service_of(&task).cloned() {
        let details = is_killed.then_some(Hold::Killed);
        slot::stop(draft, &service.id, [task.slot], details.as_slice());
        services::update(draft, &service, |service| service.stop = request.clone());
    }
    // Cancel the next run, which is still waiting for the previous one, and stop the previous one.
    let runs: Vec<Arc<Task>> = draft.state().container_tasks(id).cloned().collect();
    for run in runs {
        slot::stop_now(draft, &run, &request);
    }
    Ok(Reply::Done)
}

/// Returns whether the container's slot gets a new container if a user stops this one, as it does in Swarm.
fn is_replaced_when_stopped(state: &State, task: &Task) -> bool {
    is_active_replica(state, task)
        && state.service_of(task).is_some_and(|service| {
            service.spec.is_from_swarm && service.spec.restart.condition != RestartCondition::Never
        })
}

/// Returns whether the container is a service's replica that is up, and that nobody has stopped.
fn is_active_replica(state: &State, task: &Task) -> bool {
    services::is_up(task)
        && (state.service_of(task))
            .is_some_and(|it| !it.is_standalone() && !state.is_stopped(&it.id, task.slot))
}

pub(super) fn restart(
    draft: &mut Draft<'_>,
    id: &ContainerId,
    request: &StopRequest,
) -> Result<Reply, CommandError> {
    let task = ignore_dependencies(draft, id)?;
    let mut request = request.clone();
    if let Some(service) = draft.state().service_of(&task) {
        check_network_owner(draft.state(), service)?;
        // The service may have other containers for its clients.
        request.drain = (!service.is_standalone()).then(|| service.drain_timeout());
    }
    attach_networks(draft, &task)?;
    services::restart_task(draft, &task, &request, WaitsFor::Nothing);
    Ok(Reply::Done)
}

pub(super) fn remove(
    draft: &mut Draft<'_>,
    id: &ContainerId,
    running: RunningContainers,
    volumes: Volumes,
) -> Result<Reply, CommandError> {
    let task = find(draft.state(), id)?;
    if services::is_up(&task) && running == RunningContainers::Skip {
        return Err(CommandError::ContainerRunning {
            name: task.name.clone(),
        });
    }
    if is_replaced_when_stopped(draft.state(), &task) {
        return stop(draft, id, StopRequest::kill());
    }
    let is_killed = running == RunningContainers::Kill && is_active_replica(draft.state(), &task);
    services::remove_task(draft, &task, running, volumes);
    let service = draft.state().service_of(&task).cloned();
    // During an update, another container may go on serving in the slot.
    if is_killed && draft.state().is_stopped(&task.service, task.slot) {
        slot::stop(draft, &task.service, [task.slot], &[Hold::Killed]);
    }
    if let Some(service) = service.filter(|service| service.is_standalone()) {
        let request = StopRequest {
            remove_volumes: volumes != Volumes::Keep,
            ..StopRequest::default()
        };
        services::remove(draft, &service, request);
    }
    Ok(Reply::Done)
}

pub(super) fn rename(
    draft: &mut Draft<'_>,
    id: &ContainerId,
    name: &str,
) -> Result<Reply, CommandError> {
    let task = find(draft.state(), id)?;
    if task.name == name {
        return Ok(Reply::Done);
    }
    check_name(draft.state(), name)?;
    // Some clients rename the old container, and create its replacement under the former name.
    if slot::has_run(&task) {
        allocate::lease::record_container(draft, &task);
    }
    let service = draft.state().service_of(&task).cloned();
    if let Some(service) = service.filter(|service| service.is_standalone()) {
        let mut spec = (*service.spec).clone();
        spec.container_name = Some(name.to_owned());
        if service.stack.is_none() {
            name.clone_into(&mut spec.name);
        }
        set_spec(draft, &service, spec);
    }
    let runs: Vec<Arc<Task>> = draft.state().container_tasks(id).cloned().collect();
    for run in runs {
        let mut run = (*run).clone();
        name.clone_into(&mut run.name);
        slot::amend(draft, run);
    }
    Ok(Reply::Done)
}

/// Replaces the definition of a standalone container. A running container is connected to its new
/// networks immediately.
pub(super) fn redefine(
    draft: &mut Draft<'_>,
    id: &ContainerId,
    mut spec: ServiceSpec,
) -> Result<Reply, CommandError> {
    let task = find(draft.state(), id)?;
    let service = draft.state().service_of(&task).cloned();
    let Some(service) = service.filter(|service| service.is_standalone()) else {
        let container = id.to_string();
        return Err(CommandError::UnknownContainer { container });
    };
    resolve_networks(draft.state(), &mut spec)?;
    let is_same = spec.container.network == service.spec.container.network;
    let is_running = task.status.state == TaskState::Running;
    let is_connected = services::is_up(&task) && (is_running || !task.attachments.is_empty());
    if is_connected && !is_same {
        check_new_addresses(draft.state(), &spec, &task)?;
        name_interfaces(draft.state(), &service, &mut spec, &task);
    }
    set_spec(draft, &service, spec);
    let service = draft.state().service(&service.id).cloned();
    let Some(service) = service.filter(|_| !is_same) else {
        return Ok(Reply::Done);
    };
    if is_connected {
        let connected = allocate::reconnect(draft, &service, &task);
        connected.map_err(|error| cannot_connect(&task, &error))?;
    } else {
        // The next start attaches it to its networks.
        slot::amend(
            draft,
            Task {
                attachments: Vec::new(),
                ..(*task).clone()
            },
        );
    }
    Ok(Reply::Done)
}

fn cannot_connect(task: &Task, error: &allocate::AllocationError) -> CommandError {
    CommandError::CannotConnect {
        container: task.name.clone(),
        reason: error.to_string(),
    }
}

fn requested_networks(spec: &ServiceSpec) -> &[NetworkAttachment] {
    match &spec.container.network {
        NetworkMode::Attached(requested) => requested,
        NetworkMode::Host
        | NetworkMode::None
        | NetworkMode::Container(_)
        | NetworkMode::Service(_) => &[],
    }
}

/// Checks the static addresses on networks that are new to a running container.
fn check_new_addresses(state: &State, spec: &ServiceSpec, task: &Task) -> Result<(), CommandError> {
    for request in requested_networks(spec) {
        let Some(network) = state.network_named(&request.network) else {
            continue;
        };
        let mut attachments = task.attachments.iter();
        if attachments.any(|attachment| attachment.network == network.id) {
            continue;
        }
        for address in request.fixed_addresses() {
            check_address(state, network, address, task)?;
        }
    }
    Ok(())
}

/// Assigns interface names. Interfaces are normally named by position, but the ones that a running
/// container keeps must not be renamed, and new ones get unused names.
fn name_interfaces(state: &State, service: &Service, spec: &mut ServiceSpec, task: &Task) {
    let current = interfaces(state, &service.spec.container, &task.attachments);
    let name_of = |network: &str| {
        let id = &state.network_named(network)?.id;
        let interface = current.iter().find(|interface| interface.network == *id)?;
        Some(interface.name.clone())
    };
    let NetworkMode::Attached(requested) = &mut Arc::make_mut(&mut spec.container).network else {
        return;
    };
    for request in requested.iter_mut() {
        request.interface_name = name_of(&request.network).or(request.interface_name.take());
    }
    let mut used: BTreeSet<String> = (requested.iter())
        .filter_map(|request| request.interface_name.clone())
        .collect();
    for request in requested.iter_mut() {
        if request.interface_name.is_none() {
            let names = (0..).map(|number: u32| format!("eth{number}"));
            let mut free = names.filter(|name| !used.contains(name));
            request.interface_name = free.next();
            used.extend(request.interface_name.clone());
        }
    }
}

/// Changes the definition without a new version, which would replace the container.
fn set_spec(draft: &mut Draft<'_>, service: &Arc<Service>, spec: ServiceSpec) {
    let spec = Arc::new(spec);
    services::update(draft, service, |service| {
        service.spec = spec.clone();
        service.versions.insert(service.version, spec);
    });
}

/// Returns the latest run of a container that is not being removed.
fn find(state: &State, id: &ContainerId) -> Result<Arc<Task>, CommandError> {
    let task = state
        .container(id)
        .filter(|task| task.desired != DesiredState::Remove);
    task.cloned().ok_or_else(|| CommandError::UnknownContainer {
        container: id.to_string(),
    })
}
