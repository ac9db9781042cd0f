//! `GET /tasks` and `/tasks/{id}`: the runs of the services' containers.

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::control_plane::find_node;
use scheduler::state::State;
use wharfie_api_types::docker::network::IpamConfig;
use wharfie_api_types::docker::node::{NamedResource, NodeResource};
use wharfie_api_types::docker::service_spec::{DiscreteResource, Driver, EndpointPort};
use wharfie_api_types::docker::swarm::ObjectVersion;
use wharfie_api_types::docker::task::{
    IpamOptions, PortStatus, SwarmNetwork, SwarmNetworkSpec, TaskAttachment, TaskContainerStatus,
    TaskInspect, TaskMessage, TaskStatus,
};
use wharfie_model::container::PublishMode;
use wharfie_model::network::Attachment;
use wharfie_model::service::{Service, ServiceMode, ServiceSpec};
use wharfie_model::task::{DesiredState, Task, TaskState};
use wharfie_sys::time_format::rfc3339;

use super::task_state::swarm_state;
use super::{describe, services};
use crate::Context;
use crate::docker::object_version::version_of;
use crate::docker::phase::shown_exit_code;
use crate::docker::service_name::ServiceName;
use crate::docker::swarm_labels::labels_with_stack;
use crate::error::EngineError;
use crate::filters::Filters;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;

/// A task of a service, with the definition that it runs.
pub(super) struct ServiceTask<'a> {
    pub(super) task: &'a Arc<Task>,
    pub(super) service: &'a Arc<Service>,
    name: ServiceName,
    pub(super) spec: &'a ServiceSpec,
    /// See [`swarm_state`].
    state: TaskState,
}

impl<'a> ServiceTask<'a> {
    /// Returns `None` for a standalone container's task.
    fn of(state: &'a State, task: &'a Arc<Task>) -> Option<Self> {
        let service = state.service_of(task)?;
        Some(Self {
            task,
            service,
            name: ServiceName::of(service)?,
            state: swarm_state(state, task),
            spec: service.versions.get(&task.version).unwrap_or(&service.spec),
        })
    }

    /// Returns all service tasks: former tasks, then current tasks, oldest first.
    fn all(state: &'a State) -> impl DoubleEndedIterator<Item = Self> {
        let former = (state.task_histories.values())
            .flat_map(|history| history.tasks())
            .filter_map(|(task, spec)| {
                let spec = spec.as_ref();
                Self::of(state, task).map(|found| Self { spec, ..found })
            });
        former.chain((state.tasks.values()).filter_map(|task| Self::of(state, task)))
    }

    /// Returns the task's name, e.g. `web.1`.
    fn name(&self) -> String {
        format!("{}.{}", self.name.full(), self.slot())
    }

    /// Returns the slot number. Swarm numbers a job's slots from zero.
    fn slot(&self) -> u32 {
        match self.service.spec.mode {
            ServiceMode::ReplicatedJob { .. } => self.task.slot.saturating_sub(1),
            _ => self.task.slot,
        }
    }
}

/// `GET /tasks`
pub(super) fn list(context: &Context, request: &ApiRequest) -> ApiResult {
    let known_filters = [
        "_up-to-date",
        "desired-state",
        "id",
        "label",
        "name",
        "node",
        "runtime",
        "service",
    ];
    let filters = Filters::read(&request.params, &known_filters)?;
    filters.check_values("desired-state", &["running", "shutdown", "accepted"])?;
    let state = context.state();
    let mut service_ids = Vec::new();
    for name in filters.values("service") {
        service_ids.push(&services::find(&state, name)?.1.id);
    }
    let mut node_ids = Vec::new();
    for name in filters.values("node") {
        let name = if name == "self" {
            context.node.as_str()
        } else {
            name
        };
        node_ids.push(&find_node(&state, name)?.id);
    }
    let matches = |found: &ServiceTask<'_>| {
        let (task, service) = (found.task, found.service);
        let labels = labels_with_stack(&service.spec.labels, service.stack.as_ref());
        let is_current = task.version == service.version;
        (service_ids.is_empty() || service_ids.contains(&&task.service))
            && (node_ids.is_empty() || node_ids.iter().any(|id| Some(*id) == task.node.as_ref()))
            && filters.match_labels(&labels)
            && filters.any("id", |id| task.id.as_str().starts_with(id))
            && filters.any("name", |prefix| found.name().starts_with(prefix))
            && filters.any("runtime", |runtime| runtime == "container")
            && filters.any("desired-state", |wanted| wanted == desired_state(found))
            && filters.any("_up-to-date", |wanted| (wanted == "true") == is_current)
    };
    let rows: Vec<TaskInspect> = ServiceTask::all(&state)
        .filter(matches)
        .map(|found| view(&state, &found))
        .collect();
    response::json(&Sorted(rows))
}

/// `GET /tasks/{id}`
pub(super) fn inspect(context: &Context, id: &str) -> ApiResult {
    let state = context.state();
    response::json(&Sorted(view(&state, &find(&state, id)?)))
}

/// Finds a task by id, by a unique prefix of its id, or by its name: `web.1`.
///
/// # Errors
///
/// [`EngineError::NotFound`], or [`EngineError::Ambiguous`].
pub(super) fn find<'a>(state: &'a State, text: &str) -> Result<ServiceTask<'a>, EngineError> {
    let newest_first = || ServiceTask::all(state).rev();
    let exact = |found: &ServiceTask<'_>| found.task.id.as_str() == text || found.name() == text;
    if let Some(found) = newest_first().find(exact) {
        return Ok(found);
    }
    let begins =
        |found: &ServiceTask<'_>| !text.is_empty() && found.task.id.as_str().starts_with(text);
    let mut matches = newest_first().filter(begins);
    match (matches.next(), matches.next()) {
        (Some(found), None) => Ok(found),
        (Some(_), Some(_)) => Err(EngineError::Ambiguous(text.to_owned())),
        (None, _) => Err(EngineError::NotFound(format!("task {text} not found"))),
    }
}

/// Returns the desired state in Swarm's terms. A container that exited on its own and will not run
/// again counts as shut down, unless it is a completed part of a job.
fn desired_state(found: &ServiceTask<'_>) -> &'static str {
    match found.task.desired {
        DesiredState::Ready | DesiredState::Running if found.state == TaskState::Orphaned => {
            "shutdown"
        }
        DesiredState::Ready => "ready",
        DesiredState::Running => "running",
        DesiredState::Shutdown
            if found.service.is_job() && found.task.status.state == TaskState::Complete =>
        {
            "complete"
        }
        DesiredState::Shutdown => "shutdown",
        // Swarm removes tasks only when their slot is removed.
        DesiredState::Remove if found.task.status.state.is_terminal() => "shutdown",
        DesiredState::Remove => "remove",
    }
}

fn view(state: &State, found: &ServiceTask<'_>) -> TaskInspect {
    let (task, status) = (found.task, &found.task.status);
    TaskInspect {
        id: task.id.to_string(),
        version: ObjectVersion {
            index: version_of(&status.at),
        },
        created_at: rfc3339(task.created_at),
        updated_at: rfc3339(status.at),
        labels: BTreeMap::new(),
        spec: describe::task_template(state, found.name.namespace(), found.spec),
        service_id: task.service.to_string(),
        // In Docker, a global service's tasks have a node instead of a slot number.
        slot: (!found.service.is_on_each_node()).then(|| found.slot()),
        node_id: task.node.as_ref().map(ToString::to_string),
        status: task_status(found),
        desired_state: desired_state(found).to_owned(),
        networks_attachments: (task.attachments.iter())
            .filter_map(|attachment| network_attachment(state, attachment))
            .collect(),
        generic_resources: (!task.resources.is_empty()).then(|| generic_resources(task)),
        job_iteration: found.service.is_job().then_some(ObjectVersion {
            index: task.version,
        }),
    }
}

fn task_status(found: &ServiceTask<'_>) -> TaskStatus {
    let status = &found.task.status;
    let reason = match found.state {
        TaskState::Orphaned if !status.state.is_terminal() => "its node is down",
        TaskState::Starting if status.state == TaskState::Running => "not healthy",
        _ => status.reason.as_str(),
    };
    let is_problem = match found.state {
        TaskState::Pending | TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => true,
        TaskState::New
        | TaskState::Assigned
        | TaskState::Preparing
        | TaskState::Ready
        | TaskState::Starting
        | TaskState::Running
        | TaskState::Complete
        | TaskState::Shutdown => false,
    };
    let message = if is_problem || reason.is_empty() {
        TaskMessage::State(found.state)
    } else {
        TaskMessage::Reason(reason.to_owned())
    };
    let problem = (is_problem && !reason.is_empty()).then_some(reason);
    TaskStatus {
        timestamp: rfc3339(status.at),
        // The serialized names are Swarm's.
        state: found.state,
        message,
        error: problem.or(stopped_for(found.task)).map(str::to_owned),
        container_status: found.task.node.is_some().then(|| TaskContainerStatus {
            container_id: found.task.container.to_string(),
            pid: status.pid.unwrap_or_default(),
            exit_code: shown_exit_code(found.task),
        }),
        port_status: PortStatus {
            ports: host_ports(found),
        },
    }
}

/// Returns the failure that made the scheduler stop this run, such as a health check that never
/// passed.
fn stopped_for(task: &Task) -> Option<&str> {
    let failure = task.stop.as_ref()?.failure.as_ref()?;
    // The failure may belong to an earlier run of the container.
    (failure.at >= task.created_at).then_some(failure.reason.as_str())
}

/// Returns the ports published on the container's own node.
fn host_ports(found: &ServiceTask<'_>) -> Vec<EndpointPort> {
    if found.task.status.state.is_terminal() {
        return Vec::new();
    }
    let ports = found.spec.container.ports.iter();
    let own = ports.filter(|port| port.mode == PublishMode::Host || port.published.is_none());
    own.filter_map(|port| {
        let mut described = describe::port(port);
        let chosen = found.task.status.ports.get(&port.key());
        let fixed = Some(described.published_port).filter(|port| *port > 0);
        described.published_port = chosen.copied().or(fixed)?;
        Some(described)
    })
    .collect()
}

fn network_attachment(state: &State, attachment: &Attachment) -> Option<TaskAttachment> {
    let network = state.networks.get(&attachment.network)?;
    let created_at = rfc3339(network.created_at);
    let configs: Vec<IpamConfig> = (network.subnets())
        .map(|subnet| IpamConfig {
            subnet: subnet.to_string(),
            ..IpamConfig::default()
        })
        .collect();
    let addresses: Vec<String> = (attachment.addresses())
        .map(|address| format!("{address}/{}", network.subnet_for(address).prefix_len()))
        .collect();
    let driver = |name: &str| Driver {
        name: name.to_owned(),
        ..Driver::default()
    };
    let ipam = |configs| IpamOptions {
        driver: driver("default"),
        configs,
    };
    let network = SwarmNetwork {
        id: network.id.to_string(),
        version: ObjectVersion {
            index: version_of(&network.created_at),
        },
        updated_at: created_at.clone(),
        created_at,
        spec: SwarmNetworkSpec {
            name: network.spec.name.clone(),
            labels: labels_with_stack(&network.spec.labels, network.stack.as_ref()),
            driver_configuration: driver("overlay"),
            ipam_options: ipam(Vec::new()),
            scope: "swarm".into(),
        },
        driver_state: driver("overlay"),
        ipam_options: ipam(configs),
    };
    Some(TaskAttachment { network, addresses })
}

/// Returns the task's generic resources, as names or counts.
fn generic_resources(task: &Task) -> Vec<NodeResource> {
    let mut rows = Vec::new();
    for (kind, granted) in &task.resources {
        for value in granted {
            let kind = kind.clone();
            rows.push(match value.parse::<u64>() {
                Ok(value) => NodeResource::Discrete(DiscreteResource { kind, value }),
                Err(_) => NodeResource::Named(NamedResource {
                    kind,
                    value: value.clone(),
                }),
            });
        }
    }
    rows
}
