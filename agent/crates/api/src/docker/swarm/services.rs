//! `GET /services` and `/services/{id}`: services with their endpoints and updates, as Docker shows them.

use std::net::IpAddr;
use std::sync::Arc;

use scheduler::reconcile::{restart, slot};
use scheduler::state::State;
use wharfie_api_types::docker::service::{
    JobStatus, ServiceEndpoint, ServiceInspect, ServiceStatus, UpdateStatus, VirtualIp,
};
use wharfie_api_types::docker::service_spec::EndpointPort;
use wharfie_api_types::docker::swarm::ObjectVersion;
use wharfie_model::id::NetworkId;
use wharfie_model::network::Attachment;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::{Service, ServiceMode, UpdateConfig};
use wharfie_model::task::{DesiredState, Task, TaskState};
use wharfie_sys::time_format::rfc3339;

use super::describe;
use super::task_state::{is_down, swarm_state};
use crate::Context;
use crate::docker::service_name::ServiceName;
use crate::error::EngineError;
use crate::filters::Filters;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;

/// `GET /services`
pub(super) fn list(context: &Context, request: &ApiRequest) -> ApiResult {
    let known_filters = ["id", "label", "mode", "name", "runtime"];
    let filters = Filters::read(&request.params, &known_filters)?;
    let modes = ["replicated", "global", "replicated-job", "global-job"];
    filters.check_values("mode", &modes)?;
    let state = context.state();
    let matches = |(name, service): &(ServiceName, &Arc<Service>)| {
        let described = describe::service(&state, name.namespace(), &service.spec);
        filters.match_labels(&described.labels)
            && filters.any("id", |id| service.id.as_str().starts_with(id))
            && filters.any("name", |prefix| described.name.starts_with(prefix))
            && filters.any("mode", |mode| mode == mode_name(service.spec.mode))
            && filters.any("runtime", |runtime| runtime == "container")
    };
    let with_status = request.params.flag("status");
    let row = |(name, service): (ServiceName, &Arc<Service>)| {
        let mut row = view(&state, &name, service);
        row.service_status = with_status.then(|| status(&state, service));
        row
    };
    let rows: Vec<ServiceInspect> = all(&state).filter(matches).map(row).collect();
    response::json(&Sorted(rows))
}

/// `GET /services/{id}`
pub(super) fn inspect(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let state = context.state();
    let (name, service) = find(&state, id)?;
    let mut view = view(&state, &name, service);
    if request.params.flag("insertDefaults") {
        let default = describe::update_policy(&UpdateConfig::default());
        view.spec.rollback_config.get_or_insert(default);
    }
    response::json(&Sorted(view))
}

/// Returns the services in creation order, excluding services that are being removed.
fn all(state: &State) -> impl Iterator<Item = (ServiceName, &Arc<Service>)> {
    let services = state.services.values();
    services
        .filter(|service| service.removal.is_none())
        .filter_map(|service| Some((ServiceName::of(service)?, service)))
}

/// Returns whether any service has this name in Docker.
pub(super) fn has_name(state: &State, name: &str) -> bool {
    all(state).any(|(other, _)| other.full() == name)
}

/// Finds a service by id, by name, or by a unique prefix of its id.
///
/// # Errors
///
/// [`EngineError::NotFound`], or [`EngineError::Ambiguous`].
pub(super) fn find<'a>(
    state: &'a State,
    text: &str,
) -> Result<(ServiceName, &'a Arc<Service>), EngineError> {
    let exact = |(name, service): &(ServiceName, &Arc<Service>)| {
        service.id.as_str() == text || name.full() == text
    };
    if let Some(found) = all(state).find(exact) {
        return Ok(found);
    }
    let begins = |(_, service): &(ServiceName, &Arc<Service>)| {
        !text.is_empty() && service.id.as_str().starts_with(text)
    };
    let mut matches = all(state).filter(begins);
    match (matches.next(), matches.next()) {
        (Some(found), None) => Ok(found),
        (Some(_), Some(_)) => Err(EngineError::Ambiguous(text.to_owned())),
        (None, _) => Err(EngineError::NotFound(format!("service {text} not found"))),
    }
}

fn mode_name(mode: ServiceMode) -> &'static str {
    match mode {
        ServiceMode::Replicated { .. } | ServiceMode::Standalone { .. } => "replicated",
        ServiceMode::Global => "global",
        ServiceMode::ReplicatedJob { .. } => "replicated-job",
        ServiceMode::GlobalJob => "global-job",
    }
}

/// Returns a number that increases with each change to the definition. Clients send it back with
/// their updates. It stays small because clients generated from Docker's specification, such as
/// bollard, send it as an `i32`.
pub(super) fn version(service: &Service) -> u64 {
    service.revision + 1
}

fn view(state: &State, name: &ServiceName, service: &Service) -> ServiceInspect {
    let spec = describe::service(state, name.namespace(), &service.spec);
    let previous = service.rollout.previous;
    let previous = previous.and_then(|version| service.versions.get(&version));
    ServiceInspect {
        id: service.id.to_string(),
        version: ObjectVersion {
            index: version(service),
        },
        created_at: rfc3339(service.created_at),
        updated_at: rfc3339(service.updated_at),
        endpoint: ServiceEndpoint {
            spec: spec.endpoint_spec.clone(),
            ports: ports(state, service),
            virtual_ips: virtual_addresses(state, service),
        },
        spec,
        previous_spec: previous.map(|spec| describe::service(state, name.namespace(), spec)),
        update_status: update_status(state, service),
        job_status: service.is_job().then(|| JobStatus {
            job_iteration: ObjectVersion {
                index: service.version,
            },
            last_execution: rfc3339(service.updated_at),
        }),
        service_status: None,
    }
}

/// Finds a container of the current version that cannot start and will not be retried. The docker
/// CLI would wait for it forever.
fn unstartable<'a>(state: &'a State, service: &Service) -> Option<&'a Arc<Task>> {
    let mut tasks = state.slots(&service.id).values();
    tasks.find(|task| {
        task.version == service.version
            && task.status.state == TaskState::Rejected
            && restart::is_final(state, task)
    })
}

/// Returns the published ports. A dynamically assigned port is known only once a container has it.
fn ports(state: &State, service: &Service) -> Vec<EndpointPort> {
    let ports = service.spec.container.ports.iter();
    let chosen = |key: &str| {
        let mut tasks = state.service_tasks(&service.id).rev();
        tasks.find_map(|task| task.status.ports.get(key).copied())
    };
    ports
        .map(|port| {
            let mut described = describe::port(port);
            if described.published_port == 0 {
                described.published_port = chosen(&port.key()).unwrap_or_default();
            }
            described
        })
        .collect()
}

/// Returns the address that the service's name resolves to on each network: a virtual IP, or the
/// address of its only container.
fn virtual_addresses(state: &State, service: &Service) -> Vec<VirtualIp> {
    let row = |id: &NetworkId, address: IpAddr| {
        let network = state.networks.get(id)?;
        let length = network.subnet_for(address).prefix_len();
        Some(VirtualIp {
            network_id: id.to_string(),
            addr: format!("{address}/{length}"),
        })
    };
    let shared = service.virtual_addresses.iter();
    let shared: Vec<VirtualIp> = shared
        .filter_map(|(network, address)| row(network, *address))
        .collect();
    if !shared.is_empty() {
        return shared;
    }
    let mut running = state.service_tasks(&service.id).filter(is_running);
    let (Some(only), None) = (running.next(), running.next()) else {
        return Vec::new();
    };
    let own = |attachment: &Attachment| row(&attachment.network, attachment.address);
    only.attachments.iter().filter_map(own).collect()
}

fn is_running(task: &&Arc<Task>) -> bool {
    task.status.state == TaskState::Running && task.desired == DesiredState::Running
}

/// Returns the numbers for the `REPLICAS` column.
fn status(state: &State, service: &Service) -> ServiceStatus {
    let tasks = || state.service_tasks(&service.id);
    let is_complete = |task: &&Arc<Task>| {
        task.version == service.version && task.status.state == TaskState::Complete
    };
    let completed = tasks().filter(is_complete).count();
    let total = slot::layout(state, service)
        .values()
        .filter(|node| !is_down(state, node.as_ref()))
        .count();
    let running =
        tasks().filter(|task| is_running(task) && swarm_state(state, task) == TaskState::Running);
    let desired = match service.spec.mode {
        ServiceMode::ReplicatedJob { concurrent, .. } if concurrent > 0 => {
            let concurrent = usize::try_from(concurrent).unwrap_or(usize::MAX);
            concurrent.min(total.saturating_sub(completed))
        }
        ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => {
            total.saturating_sub(completed)
        }
        ServiceMode::Replicated { .. } | ServiceMode::Global | ServiceMode::Standalone { .. } => {
            total
        }
    };
    ServiceStatus {
        running_tasks: running.count(),
        desired_tasks: desired,
        completed_tasks: if service.is_job() { completed } else { 0 },
    }
}

/// Returns the status of the last update. Returns `None` before the first update, and after a
/// change that replaced no containers (such as a new replica count), because the docker CLI would
/// mistake the status for the result of that change.
fn update_status(state: &State, service: &Service) -> Option<UpdateStatus> {
    let rollout = &service.rollout;
    if let Some(failed) = unstartable(state, service) {
        return Some(UpdateStatus {
            state: RolloutPhase::Paused,
            started_at: rfc3339(rollout.started_at),
            completed_at: None,
            message: failed.status.reason.clone(),
        });
    }
    let is_first = rollout.previous.is_none()
        && matches!(
            rollout.phase,
            RolloutPhase::Deploying | RolloutPhase::Completed
        );
    if is_first || service.is_job() || rollout.started_at < service.updated_at {
        return None;
    }
    let reason = rollout.reason.to_string();
    let message = match (rollout.phase, reason.as_str()) {
        (RolloutPhase::Deploying | RolloutPhase::Updating, "") => "update in progress",
        (RolloutPhase::Canary, "") => {
            "the canaries are running; the update is waiting for promotion"
        }
        (RolloutPhase::Completed, "") => "update completed",
        (RolloutPhase::RolledBack, "") => "rollback completed",
        (_, reason) => reason,
    };
    let phase = match rollout.phase {
        // Swarm has no canaries. Its clients stop waiting for a paused update.
        RolloutPhase::Canary => RolloutPhase::Paused,
        phase => phase,
    };
    Some(UpdateStatus {
        // The serialized names are Swarm's.
        state: phase,
        started_at: rfc3339(rollout.started_at),
        completed_at: rollout.ended_at.map(rfc3339),
        message: message.to_owned(),
    })
}
