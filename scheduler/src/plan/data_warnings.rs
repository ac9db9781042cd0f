//! Warnings about data that a command takes away from a service. Plans, deployments and rollbacks
//! all get their warnings here.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use wharfie_model::container::{ContainerSpec, Mount, MountSource, Sibling};
use wharfie_model::id::ServiceId;
use wharfie_model::service::{AnonymousVolumes, Service, ServiceMode, ServiceSpec, UpdateOrder};
use wharfie_model::task::DesiredState;
use wharfie_model::volume::is_generated_name;

use crate::control_plane::command::Command;
use crate::control_plane::{history, writers};
use crate::reconcile::data::{self, Access};
use crate::reconcile::{owners, slot};
use crate::state::State;

/// Whether the user expects the services to be as they were earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    Back,
}

impl Direction {
    pub(super) fn of(command: &Command) -> Self {
        match command {
            Command::RollBack { .. } => Self::Back,
            Command::Scoped { command, .. } => Self::of(command),
            _ => Self::Forward,
        }
    }
}

/// The mounts of a service's containers, including those from `volumes_from`.
#[derive(Default)]
struct Mounts<'a> {
    /// A definition that has only these mounts.
    container: ContainerSpec,
    /// The services in `volumes_from`, directly or through another one.
    sources: Vec<&'a Service>,
    /// The service that defines each borrowed mount, by target.
    lenders: BTreeMap<String, &'a ServiceId>,
}

impl<'a> Mounts<'a> {
    fn of(state: &'a State, service: &Service) -> Self {
        let mut all = Self::default();
        all.container.mounts = service.spec.container.mounts.clone();
        all.add_borrowed(state, service, false);
        all
    }

    /// As on the node, the first mount at a target wins.
    fn add_borrowed(&mut self, state: &'a State, service: &Service, read_only: bool) {
        for from in &service.spec.container.volumes_from {
            let source = match &from.container {
                Sibling::Service(name) => {
                    (service.stack.as_deref()).and_then(|stack| state.service_named(stack, name))
                }
                Sibling::Container(name) => {
                    slot::joined(state, name).and_then(|task| state.service_of(task))
                }
            };
            let Some(source) = source.filter(|source| !self.borrows_from(source)) else {
                continue;
            };
            self.sources.push(source);
            let read_only = read_only || from.read_only;
            for mount in &source.spec.container.mounts {
                if mount_at(&self.container, &mount.target).is_none() {
                    self.lenders.insert(mount.target.clone(), &source.id);
                    self.container.mounts.push(Mount {
                        read_only: read_only || mount.read_only,
                        ..mount.clone()
                    });
                }
            }
            self.add_borrowed(state, source, read_only);
        }
    }

    fn borrows_from(&self, service: &Service) -> bool {
        self.sources.iter().any(|source| source.id == service.id)
    }

    /// Returns `None` for one of the service's own mounts.
    fn lender(&self, mount: &Mount) -> Option<&'a ServiceId> {
        self.lenders.get(&mount.target).copied()
    }
}

/// Returns the warnings for each service. `after` is the state right after the command, before any
/// container has been replaced.
pub(super) fn by_service(
    before: &State,
    after: &State,
    stack: &str,
    direction: Direction,
) -> BTreeMap<String, Vec<String>> {
    let services = (before.stack_services(stack)).chain(after.stack_services(stack));
    let mut all: BTreeMap<String, Vec<String>> = services
        .map(|service| (service.spec.name.clone(), Vec::new()))
        .collect();
    for (name, warnings) in &mut all {
        let old = before.service_named(stack, name);
        let is_deployed = old.is_some_and(|old| old.removal.is_none());
        let had_volumes = old.is_some_and(|old| has_anonymous_volumes(before, old));
        let new = after.service_named(stack, name);
        let Some(new) = new.filter(|new| new.removal.is_none()) else {
            if is_deployed && had_volumes {
                warnings.push(
                    "the data in its anonymous volumes is given up: if the service is deployed again, it gets new ones"
                        .to_owned(),
                );
            }
            continue;
        };
        if let Some(old) = old {
            warnings.extend(borrowed_from_removed(before, after, old));
            warnings.extend(borrowed_from_scaled(before, after, old));
            warnings.extend(renumbered(before, old, new));
            let is_kept = old.version == new.version;
            let (old, new) = (Mounts::of(before, old), Mounts::of(after, new));
            let is_stopped = |source: &&Service| slot::active(after, source).is_empty();
            if is_kept
                && old.container.mounts != new.container.mounts
                && new.sources.iter().any(is_stopped)
            {
                warnings.push(
                    "it keeps the old mounts of its `volumes_from` until it restarts, because their source is not started".to_owned(),
                );
            }
            warnings.extend(unmounted(stack, &old.container, &new.container));
            warnings.extend(unmounted_anonymous(before, &old, &new));
            warnings.extend(hidden(&old.container, &new.container));
            if had_volumes {
                warnings.extend(covered_image_volumes(&old, &new));
            }
        }
        if !is_deployed || old.is_some_and(|old| old.is_on_each_node()) {
            warnings.extend(left_by_global_service(after, new));
        }
        warnings.extend(renewed(after, new));
        warnings.extend(data::outside_snapshots::warnings(after, &new.spec));
        warnings.extend(old.and_then(|old| written_by_both_versions(after, old, new)));
        if !is_deployed && !new.is_job() && !has_anonymous_volumes(after, new) {
            warnings.extend(brought_back(before, stack, &new.spec, direction));
        }
    }
    for (name, warning) in writers::warnings(before, after, stack) {
        all.entry(name).or_default().push(warning);
    }
    all
}

/// Returns a volume or a host path that the containers of both definitions write to.
fn written_by_both(one: &ContainerSpec, other: &ContainerSpec) -> Option<String> {
    let written = |container: &ContainerSpec| {
        let mounts = container.mounts.iter().filter(|it| !it.read_only);
        let volumes = mounts
            .clone()
            .filter_map(volume_part)
            .map(|(name, _)| format!("volume `{name}`"));
        let shared = mounts.filter_map(|it| match &it.source {
            MountSource::Bind { path, .. } if container.is_shared_bind(it) => Some(path.clone()),
            _ => None,
        });
        let local = data::host_paths::bind_mounts(container)
            .filter(|it| it.is_writable)
            .map(|it| it.path);
        BTreeSet::from_iter(volumes.chain(shared.chain(local).map(|path| format!("`{path}`"))))
    };
    written(one).intersection(&written(other)).next().cloned()
}

/// Warns if `start-first` gives a second writer to files that have had only one.
fn written_by_both_versions(after: &State, old: &Service, new: &Service) -> Option<String> {
    let starts_first =
        new.update_config().order == UpdateOrder::StartFirst && !new.has_automatic_update();
    let is_running = after
        .service_tasks(&new.id)
        .any(|it| it.version != new.version && slot::is_serving(it));
    let has_one_writer = data::shared::has_one_replica(&old.spec)
        || old.is_on_each_node()
        || !old.spec.volume_templates.is_empty();
    if old.version == new.version
        || !starts_first
        || !is_running
        || !has_one_writer
        || new.exclusive().is_some()
    {
        return None;
    }
    let data = written_by_both(&old.spec.container, &new.spec.container)?;
    Some(format!(
        "with `order: start-first`, the old and the new container write to {data} at the same time"
    ))
}

/// Warns if a new service writes to the files of an orphan, which is probably its former name.
pub(super) fn written_by_orphans(
    before: &State,
    after: &State,
    stack: &str,
    orphans: &[String],
) -> Vec<(String, String)> {
    let is_running =
        |it: &&Arc<Service>| after.service_tasks(&it.id).any(|task| slot::is_live(task));
    let orphans = || {
        orphans
            .iter()
            .filter_map(|name| after.service_named(stack, name))
            .filter(is_running)
    };
    let added = after
        .stack_services(stack)
        .filter(|it| before.service(&it.id).is_none());
    let warning = |new: &Arc<Service>| {
        let text = orphans().find_map(|old| {
            let data = written_by_both(&old.spec.container, &new.spec.container)?;
            Some(format!(
                "it writes to {data}, and so does the orphan `{}`: if you renamed the service, add `--remove-orphans`",
                old.spec.name
            ))
        });
        Some((new.spec.name.clone(), text?))
    };
    added.filter_map(warning).collect()
}

/// Warns about volumes of which a former global service has left a copy on each node.
fn left_by_global_service(state: &State, service: &Service) -> Vec<String> {
    let warning = |name: &str| {
        let volume = state
            .volumes
            .get(name)
            .filter(|it| it.copies.has_several())?;
        let node = state.nodes.get(volume.node()?)?.name();
        (!data::loss::is_per_node(state, name)).then(|| {
            format!("it gets the data of volume `{name}` on node {node}; the data on the other nodes is left behind")
        })
    };
    service
        .spec
        .container
        .named_volumes()
        .filter_map(warning)
        .collect()
}

/// Warns if a scale-down fills a gap in the replica numbers, and removes a container with data
/// instead. Docker Compose would keep that container.
fn renumbered(before: &State, old: &Service, new: &Service) -> Option<String> {
    let ServiceMode::Replicated { replicas } = new.spec.mode else {
        return None;
    };
    let existing =
        || slot::last_tasks(before, old).filter(|task| task.desired != DesiredState::Remove);
    let surplus =
        existing().find(|task| task.slot > replicas && data::keeps_anonymous_volumes(old, task))?;
    let gap = (1..=replicas).find(|number| existing().all(|task| task.slot != *number))?;
    Some(format!(
        "the data in the anonymous volumes of {} is given up: a scale-down keeps the lowest numbers, so {} is created with new ones",
        surplus.name,
        new.container_name(gap)
    ))
}

fn has_anonymous_volumes(state: &State, service: &Service) -> bool {
    let mut tasks = state.service_tasks(&service.id);
    service.spec.pre_start_of.is_none()
        && tasks.any(|task| data::keeps_anonymous_volumes(service, task))
}

fn is_anonymous(mount: &Mount) -> bool {
    matches!(mount.source, MountSource::Anonymous { .. })
}

fn mount_at<'a>(container: &'a ContainerSpec, target: &str) -> Option<&'a Mount> {
    let mut mounts = container.mounts.iter();
    mounts.find(|mount| Path::new(&mount.target) == Path::new(target))
}

/// Returns the name of a mounted volume and the mounted directory, which is empty for all of it.
fn volume_part(mount: &Mount) -> Option<(&str, &Path)> {
    let MountSource::Volume { name, subpath, .. } = &mount.source else {
        return None;
    };
    let directory = Path::new(subpath.as_deref().unwrap_or_default());
    Some((name.as_str(), directory))
}

fn left(data: &str) -> String {
    format!("the data in {data} is left behind: the new containers do not mount it")
}

/// Warns about the named volumes and writable bind mounts that only the old definition has.
fn unmounted(stack: &str, old: &ContainerSpec, new: &ContainerSpec) -> Vec<String> {
    let kept = data::mounted(stack, new, Access::Any);
    let before = data::mounted(stack, old, Access::Write);
    let gone = before.difference(&kept);
    let mut warnings: Vec<String> = gone.map(|data| left(&data.to_string())).collect();
    for (name, directory) in old.mounts.iter().filter_map(volume_part) {
        let mut parts = new.mounts.iter().filter_map(volume_part);
        let is_kept = parts.any(|(other, parent)| other == name && directory.starts_with(parent));
        if !is_kept && new.named_volumes().any(|other| other == name) {
            warnings.push(format!(
                "some data in volume `{name}` is left behind: the new containers mount another `subpath`"
            ));
        }
    }
    warnings
}

/// Warns about the anonymous volumes that only the old definition has. Each belongs to one service,
/// so another service's volume at the same path does not have its data.
fn unmounted_anonymous(before: &State, old: &Mounts<'_>, new: &Mounts<'_>) -> Vec<String> {
    let mut warnings = Vec::new();
    let mounts = old.container.mounts.iter();
    for mount in mounts.filter(|mount| is_anonymous(mount)) {
        let warning = left(&format!("the anonymous volume at {}", mount.target));
        let lender = old.lender(mount);
        match mount_at(&new.container, &mount.target) {
            Some(successor) if is_anonymous(successor) && new.lender(successor) == lender => {}
            None if lender.is_none() => {
                warnings.push(warning + ", unless the image has a `VOLUME` there");
            }
            Some(_) | None => warnings.push(warning),
        }
    }
    // The volumes of an image are not among the mounts.
    for source in &old.sources {
        let is_declared = source.spec.container.mounts.iter().any(is_anonymous);
        if !is_declared && !new.borrows_from(source) && has_anonymous_volumes(before, source) {
            let name = &source.spec.name;
            warnings.push(left(&format!("the anonymous volumes of `{name}`")));
        }
    }
    warnings
}

/// Warns about the anonymous volumes that a borrower has kept after their container was removed. The
/// source's next container has new ones.
fn borrowed_from_removed(before: &State, after: &State, borrower: &Service) -> Option<String> {
    let is_created_again = |source: &&Service| {
        let row =
            (source.stack.as_deref()).and_then(|it| after.service_named(it, &source.spec.name));
        before.slots(&source.id).is_empty()
            && row.is_some_and(|row| slot::has_containers(after, row))
    };
    let borrowed = slot::last_tasks(before, borrower).flat_map(|task| task.status.borrowed());
    let volumes: BTreeSet<&str> = borrowed.filter(|name| is_generated_name(name)).collect();
    if volumes.is_empty() {
        return None;
    }
    let source = (Mounts::of(before, borrower).sources.into_iter()).find(is_created_again)?;
    Some(format!(
        "the container of `{}` was removed, so the data in its anonymous volumes is left behind: the new container gets empty ones (borrowed so far: {})",
        source.spec.name,
        Vec::from_iter(volumes).join(", ")
    ))
}

/// Warns about replicas that will borrow from another replica, which has its own anonymous volumes.
fn borrowed_from_scaled(before: &State, after: &State, borrower: &Service) -> Option<String> {
    let source = (Mounts::of(before, borrower).sources.into_iter()).find(|source| {
        has_anonymous_volumes(before, source)
            && owners::changes_pairs(before, after, borrower, source)
    })?;
    Some(format!(
        "`{}` is scaled, so some containers get the anonymous volumes of another replica: use a named volume to share data",
        source.spec.name
    ))
}

/// Warns about new writable mounts below a mount with data.
fn hidden(old: &ContainerSpec, new: &ContainerSpec) -> Vec<String> {
    let warning = |added: &Mount| {
        let outer = (old.mounts.iter())
            .filter(|outer| Path::new(&added.target).starts_with(&outer.target))
            .max_by_key(|outer| outer.target.len())?;
        let has_data = !outer.read_only
            && !matches!(
                outer.source,
                MountSource::Tmpfs { .. } | MountSource::Image { .. }
            );
        (has_data && mount_at(new, &outer.target).is_some()).then(|| {
            format!(
                "the new mount at {} hides any data that the mount at {} has there",
                added.target, outer.target
            )
        })
    };
    (new.mounts.iter())
        .filter(|mount| !mount.read_only && mount_at(old, &mount.target).is_none())
        .filter_map(warning)
        .collect()
}

/// Warns about new mounts that may take the place of an image's `VOLUME`. Managers know whether a
/// container has anonymous volumes, but not their paths.
fn covered_image_volumes(old: &Mounts<'_>, new: &Mounts<'_>) -> Vec<String> {
    let mounts = new.container.mounts.iter();
    mounts
        .filter(|mount| !mount.read_only && (!is_anonymous(mount) || new.lender(mount).is_some()))
        .filter(|mount| mount_at(&old.container, &mount.target).is_none())
        .map(|mount| {
            format!(
                "if its image has a `VOLUME` at or above {}, the data there is left behind: the new mount takes its place",
                mount.target
            )
        })
        .collect()
}

/// Warns if `--renew-anon-volumes` deletes data.
fn renewed(after: &State, service: &Service) -> Option<String> {
    let mut tasks = after.service_tasks(&service.id);
    let loses_data = service.anonymous_volumes == AnonymousVolumes::Renew
        && tasks.any(|task| task.version != service.version && task.status.anonymous_volumes);
    loses_data.then(|| "the data in its anonymous volumes is deleted".to_owned())
}

/// Warns that a service that had been removed does not get its anonymous volumes back.
fn brought_back(
    before: &State,
    stack: &str,
    spec: &ServiceSpec,
    direction: Direction,
) -> Option<String> {
    let mut earlier = history::deployments(before, stack);
    let was_deployed = earlier.any(|record| record.definition.services.contains_key(&spec.name));
    if !was_deployed || spec.pre_start_of.is_some() {
        return None;
    }
    let volumes = if spec.container.mounts.iter().any(is_anonymous) {
        "its anonymous volumes start"
    } else if direction == Direction::Back {
        "any `VOLUME` of its image that has no mount starts"
    } else {
        return None;
    };
    Some(format!(
        "the service had been removed, so {volumes} without the earlier data"
    ))
}
