//! Volumes that each container has for itself: their names are templates, such as `data-{{.Task.Slot}}`.
//!
//! ```text
//! volume `data-{{.Task.Slot}}` of a file ── `distribute` ──► the services that mount it
//! container of slot 2 gets a node ── [`bind`] ──► volume `data-2` on that node
//! ```
//!
//! `data-2` is an ordinary volume: it outlives its container and is removed with its stack's other volumes.

use std::borrow::Cow;
use std::sync::Arc;

use wharfie_model::container::{ContainerSpec, MountSource};
use wharfie_model::content_template::{self};
use wharfie_model::service::{Service, ServiceMode, ServiceSpec};
use wharfie_model::task::Task;
use wharfie_model::volume::{Volume, VolumeSpec};

use crate::reconcile::placeholders::{container_data, filled_container};
use crate::state::specs::spec_of;
use crate::state::{Change, Draft, State};

/// Returns the definition with the names of the task's own volumes filled in.
pub fn with_names<'a>(state: &State, spec: &'a ServiceSpec, task: &Task) -> Cow<'a, ServiceSpec> {
    if spec.volume_templates.is_empty() {
        return Cow::Borrowed(spec);
    }
    Cow::Owned(ServiceSpec {
        container: filled_container(state, spec, task),
        ..spec.clone()
    })
}

/// Returns whether each replica of a service has data that the others lack.
pub fn has_data_per_replica(state: &State, service: &Service) -> bool {
    let mut tasks = state.service_tasks(&service.id);
    !service.spec.volume_templates.is_empty()
        || tasks.any(|task| super::data::keeps_anonymous_volumes(service, task))
}

/// Returns whether a container of the service has the volume, or will have it.
pub fn is_used_by(state: &State, service: &Service, name: &str) -> bool {
    let mounts = |spec: &ServiceSpec| spec.container.named_volumes().any(|used| used == name);
    let is_own = |task: &Arc<Task>| {
        spec_of(state, task).is_some_and(|spec| mounts(&with_names(state, spec, task)))
    };
    let has_own = !service.spec.volume_templates.is_empty();
    mounts(&service.spec)
        || super::data::bind_backups::is_of(state, service, name)
        || has_own && state.service_tasks(&service.id).any(is_own)
}

/// Returns the services outside a stack that keep one of its volumes in use. As in Docker, a stopped
/// container counts. One that is being removed does not.
pub fn outside_users<'a>(
    state: &'a State,
    stack: &'a str,
    name: &'a str,
) -> impl Iterator<Item = &'a Arc<Service>> {
    state.services.values().filter(move |service| {
        service.stack.as_deref() != Some(stack)
            && service.removal.is_none()
            && is_used_by(state, service, name)
            && super::slot::has_containers(state, service)
    })
}

/// Binds a task's named volumes to its node if they have no data yet, and creates its per-container
/// volumes.
pub(super) fn bind(draft: &mut Draft<'_>, spec: &ServiceSpec, task: &Task) {
    let Some(node) = &task.node else {
        return;
    };
    let named = with_names(draft.state(), spec, task);
    let names = spec
        .container
        .named_volumes()
        .zip(named.container.named_volumes());
    for (declared, name) in names {
        let template = spec.volume_templates.get(declared);
        let volume = match (draft.state().volumes.get(name).cloned(), template) {
            (Some(volume), _) => volume,
            (None, Some(template)) if name != declared => {
                Arc::new(create(draft, spec, task, template))
            }
            // The node reports what is wrong with the name.
            (None, _) => continue,
        };
        let mut bound = Volume::clone(&volume);
        // The template may have changed while the slot had no container.
        if let Some(template) = template.filter(|it| it.backup.is_some()) {
            bound.spec.backup.clone_from(&template.backup);
        }
        let is_reader = only_reads(&named.container, name);
        if volume.spec.is_shared() {
            bound.copies.add_mount_point(node);
        } else if spec.mode.is_on_each_node() {
            bound
                .copies
                .add_own(node, volume.spec.is_plain(), draft.now);
        } else if volume.node().is_none_or(|home| home == node) {
            bound.copies.place(node, draft.now);
            // A look at one copy, as with `wharfie run`, does not make it the only one with data.
            if !is_reader || !matches!(spec.mode, ServiceMode::Standalone { .. }) {
                bound.copies.claim();
            }
        }
        if !is_reader {
            bound.copies.record_writer(node);
        }
        if bound != *volume {
            draft.push(Change::SetVolume(Arc::new(bound)));
        }
    }
}

/// Returns whether a container is known to mount a volume read-only.
pub fn only_reads(container: &ContainerSpec, volume: &str) -> bool {
    let mut mounts = (container.mounts.iter())
        .filter(|it| matches!(&it.source, MountSource::Volume { name, .. } if name == volume))
        .peekable();
    container.volumes_from.is_empty()
        && mounts.peek().is_some()
        && mounts.all(|mount| mount.read_only)
}

fn create(draft: &Draft<'_>, spec: &ServiceSpec, task: &Task, template: &VolumeSpec) -> Volume {
    let state = draft.state();
    let data = container_data(state, spec, task);
    let fill = |text: &String| content_template::fill(text, &data).into_owned();
    let mut volume = template.clone();
    volume.name = fill(&template.name);
    let values = (volume.labels.values_mut()).chain(volume.driver_opts.values_mut());
    values.for_each(|value| *value = fill(value));
    // An external volume belongs to no stack.
    let is_external = std::mem::take(&mut volume.external);
    let service = state.service_of(task).filter(|_| !is_external);
    let stack = service.and_then(|service| service.stack.clone());
    Volume::new(volume, stack, draft.now)
}

/// Returns the names of the volumes that a service's containers have from a template.
pub fn instances(state: &State, service: &Service, template: &str) -> Vec<String> {
    let name = |task: &Arc<Task>| {
        content_template::fill(template, &container_data(state, &service.spec, task)).into_owned()
    };
    state.service_tasks(&service.id).map(name).collect()
}
