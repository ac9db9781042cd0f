//! Expands the templates in a container's definition, such as `{{.Task.Slot}}` in the source of a mount.

use std::borrow::Cow;
use std::sync::Arc;

use wharfie_model::container::{ContainerSpec, Mount, MountSource};
use wharfie_model::content_template::{
    self, ContainerData, NodeData, PlatformData, ServiceData, TaskData, is_template,
};
use wharfie_model::id::NO_STACK;
use wharfie_model::service::{ServiceSpec, swarm_name};
use wharfie_model::task::Task;
use wharfie_model::template_budget::OverBudget;

use crate::state::State;

/// Returns the definition of a task's container with its templates expanded. `spec` is the spec of
/// the version that the task runs.
pub fn filled_container(state: &State, spec: &ServiceSpec, task: &Task) -> Arc<ContainerSpec> {
    fill_for_task(state, spec, task).container
}

/// A definition with its templates expanded.
pub struct Filled {
    pub container: Arc<ContainerSpec>,
    /// Set if a template was left unexpanded for this reason. The container must not start then.
    pub over_budget: Option<OverBudget>,
}

pub fn fill_for_task(state: &State, spec: &ServiceSpec, task: &Task) -> Filled {
    let mut filled = if has_templates(&spec.container) {
        fill(&spec.container, &container_data(state, spec, task))
    } else {
        Filled {
            container: spec.container.clone(),
            over_budget: None,
        }
    };
    if let (None, Some(name)) = (&spec.container.hostname, &task.inherited_hostname) {
        Arc::make_mut(&mut filled.container).hostname = Some(name.to_string());
    }
    filled
}

/// Returns the definition of a replica that has no task yet. Strings that refer to the node are
/// left unexpanded, and ids are empty.
pub fn filled_for_slot(stack: &str, spec: &ServiceSpec, slot: u32) -> Arc<ContainerSpec> {
    if !has_templates(&spec.container) {
        return spec.container.clone();
    }
    let data = ContainerData {
        service: ServiceData {
            name: swarm_name(stack, spec.pre_start_of.as_ref().unwrap_or(&spec.name)),
            labels: spec.labels.clone(),
            ..ServiceData::default()
        },
        node: None,
        task: TaskData {
            slot: slot.to_string(),
            ..TaskData::default()
        },
    };
    fill(&spec.container, &data).container
}

fn fill(container: &ContainerSpec, data: &ContainerData) -> Filled {
    let (mut container, mut over_budget) = (container.clone(), None);
    let environment = container.environment.values_mut().flatten();
    let mounts = container.mounts.iter_mut().flat_map(mount_texts);
    for text in (container.hostname.iter_mut())
        .chain(environment)
        .chain(mounts)
    {
        match content_template::try_fill(text, data) {
            Ok(Cow::Owned(filled)) => *text = filled,
            Ok(Cow::Borrowed(_)) => {}
            Err(limit) => over_budget = Some(limit),
        }
    }
    Filled {
        container: Arc::new(container),
        over_budget,
    }
}

/// Returns whether templates are expanded for the container. Containers from the Engine API's
/// `create` have no templates.
pub fn is_filled_in(container: &ContainerSpec) -> bool {
    container.requested.is_none()
}

fn has_templates(container: &ContainerSpec) -> bool {
    let is_set = |text: &Option<String>| text.as_deref().is_some_and(is_template);
    let in_mount = |mount: &Mount| {
        let in_source = match &mount.source {
            MountSource::Bind { path, .. } => is_template(path),
            MountSource::Volume { name, subpath, .. } => is_template(name) || is_set(subpath),
            MountSource::Anonymous { .. }
            | MountSource::Image { .. }
            | MountSource::Tmpfs { .. } => false,
        };
        in_source || is_template(&mount.target)
    };
    is_filled_in(container)
        && (is_set(&container.hostname)
            || container.environment.values().any(is_set)
            || container.mounts.iter().any(in_mount))
}

/// Returns the parts of a mount that may be templates.
fn mount_texts(mount: &mut Mount) -> impl Iterator<Item = &mut String> {
    let (source, subpath) = match &mut mount.source {
        MountSource::Bind { path, .. } => (Some(path), None),
        MountSource::Volume { name, subpath, .. } => (Some(name), subpath.as_mut()),
        MountSource::Anonymous { .. } | MountSource::Image { .. } | MountSource::Tmpfs { .. } => {
            (None, None)
        }
    };
    source.into_iter().chain(subpath).chain([&mut mount.target])
}

pub fn container_data(state: &State, spec: &ServiceSpec, task: &Task) -> ContainerData {
    let node = task.node.as_ref().and_then(|node| state.nodes.get(node));
    let own = state.service_of(task);
    // A `pre_start` step must arrive at the same mounts and variables as its service.
    let main =
        own.and_then(|step| state.service_named(step.stack.as_ref()?, spec.pre_start_of.as_ref()?));
    let service = main.or(own);
    ContainerData {
        service: ServiceData {
            id: main.map_or(&task.service, |main| &main.id).to_string(),
            name: service.map_or_else(String::new, |it| {
                swarm_name(it.stack.as_deref().unwrap_or(NO_STACK), &it.spec.name)
            }),
            labels: main.map_or(spec, |main| &main.spec).labels.clone(),
        },
        node: node.map(|node| NodeData {
            id: node.id.to_string(),
            hostname: node.name().to_owned(),
            platform: PlatformData {
                architecture: node.description.architecture.clone(),
                os: node.description.os.clone(),
            },
        }),
        task: TaskData {
            id: task.id.to_string(),
            name: task.name.clone(),
            slot: task.slot.to_string(),
        },
    }
}
