//! Volumes: named ones from the cluster's state, and the anonymous ones of this host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use http::StatusCode;
use scheduler::backups;
use scheduler::control_plane::Command;
use scheduler::reconcile::volume_copies;
use scheduler::state::State;
use wharfie_api_types::docker::config::DriverConfig;
use wharfie_api_types::docker::volume::{VolumeCreate, VolumeInspect, VolumeList, VolumeStatus};
use wharfie_host::first_to_mount;
use wharfie_model::container::MountSource;
use wharfie_model::id::ContainerId;
use wharfie_model::task::{DesiredState, Task};
use wharfie_model::time::Timestamp;
use wharfie_model::volume::{Volume, VolumeSpec, is_generated_name};
use wharfie_node::host::ObjectRef;
use wharfie_sys::clock::wall_time;
use wharfie_sys::time_format;
use wharfie_volume::StoredVolume;

use super::lifecycle::wait_for_state;
use super::lookup;
use super::mounts::volume_name;
use crate::Context;
use crate::error::{EngineError, bad_request};
use crate::filters::Filters;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;
use crate::stuck_removal;
use crate::volume_plugins;

/// A volume in a list.
pub(super) struct VolumeRow {
    pub(super) spec: VolumeSpec,
    created_at: Timestamp,
    /// The containers that may use an anonymous volume of this host; empty for any other volume.
    holders: Vec<ContainerId>,
}

/// Docker's label, with an empty value, for volumes that were created without a name.
const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

impl VolumeRow {
    fn named(volume: &Volume) -> Self {
        Self {
            spec: volume.spec.clone(),
            created_at: volume.created_at,
            holders: Vec::new(),
        }
    }

    fn stored(volume: StoredVolume) -> Self {
        Self {
            holders: volume.holders().map(|(id, _)| id.clone()).collect(),
            spec: volume.spec,
            created_at: volume.created_at,
        }
    }

    /// Returns whether the container has the anonymous volume or is about to take it over.
    fn is_held_by(&self, task: &Task) -> bool {
        let predecessor = (task.replaces.iter()).filter(|_| !task.status.was_prepared());
        let mut containers = predecessor.chain([&task.container]);
        containers.any(|container| self.holders.contains(container))
    }

    pub(super) fn is_anonymous(&self) -> bool {
        !self.holders.is_empty()
            || self.spec.labels.contains_key(ANONYMOUS_LABEL)
            // Another container has mounted it by this name since.
            || is_generated_name(&self.spec.name)
    }
}

/// `GET /volumes`
pub async fn list(context: &Context, request: &ApiRequest) -> ApiResult {
    let known_filters = ["dangling", "driver", "label", "label!", "name"];
    let filters = Filters::read(&request.params, &known_filters)?;
    filters.check_values("dangling", &Filters::BOOLEANS)?;
    let names = filters.names()?;
    let state = context.state();
    let rows = all(context, &state).await?;
    let ref_counts = count_refs(&state, &rows);
    let volumes: Vec<VolumeInspect> = rows
        .iter()
        .filter(|(name, row)| {
            let is_dangling = !ref_counts.contains_key(*name) && !is_used(&state, name);
            let owner = state.volumes.get(*name).and_then(|it| it.stack.as_ref());
            (request.scope()).is_none_or(|scope| owner == Some(&scope.stack))
                && names.matches(name)
                && filters.match_labels(&row.spec.labels)
                && filters.any("driver", |driver| {
                    driver == row.spec.plugin().unwrap_or("local")
                })
                && filters.any("dangling", |filter| {
                    matches!(filter, "1" | "true") == is_dangling
                })
        })
        .map(|(_, row)| describe(context, row))
        .collect();
    response::json(&Sorted(VolumeList {
        volumes,
        warnings: Some(backups::warnings(&state, wall_time()))
            .filter(|it| !it.is_empty() && state.repository.is_some())
            .filter(|_| request.scope().is_none()),
    }))
}

/// Returns all volumes by name: the volumes in the cluster state plus this host's anonymous
/// volumes.
pub(super) async fn all(
    context: &Context,
    state: &State,
) -> Result<BTreeMap<String, VolumeRow>, EngineError> {
    let stored = context.volumes.list().await?;
    // A volume with corrupt metadata is not listed, because without a known owner `prune` might
    // remove it.
    let anonymous = (stored.into_iter()).filter_map(|(name, volume)| {
        let volume = volume.filter(|volume| volume.anonymous.is_some())?;
        Some((name, VolumeRow::stored(volume)))
    });
    let named = state
        .volumes
        .iter()
        .filter(|(_, volume)| !volume.is_for_move)
        .map(|(name, volume)| (name.clone(), VolumeRow::named(volume)));
    // An anonymous volume that is mounted by name appears in both lists.
    Ok(named.chain(anonymous).collect())
}

/// Counts the containers, running or not, that reference each volume.
pub(super) fn count_refs(
    state: &State,
    rows: &BTreeMap<String, VolumeRow>,
) -> BTreeMap<String, usize> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for container in lookup::containers(state) {
        let mut names: BTreeSet<&str> = container.definition.named_volumes().collect();
        let anonymous = rows
            .iter()
            .filter(|(_, row)| row.is_held_by(&container.task))
            .map(|(name, _)| name.as_str());
        names.extend(anonymous);
        names.extend(container.task.status.borrowed());
        for name in names {
            *counts.entry(name.to_owned()).or_default() += 1;
        }
    }
    counts
}

/// Returns whether any version of a service mounts the volume, even if it has no containers.
pub(super) fn is_used(state: &State, name: &str) -> bool {
    state
        .services
        .values()
        .flat_map(|service| service.versions.values().chain([&service.spec]))
        .flat_map(|spec| &spec.container.mounts)
        .any(
            |mount| matches!(&mount.source, MountSource::Volume { name: used, .. } if used == name),
        )
}

pub(super) fn describe(context: &Context, row: &VolumeRow) -> VolumeInspect {
    let spec = &row.spec;
    let null_if_empty = |map: BTreeMap<String, String>| Some(map).filter(|map| !map.is_empty());
    let mut labels = spec.labels.clone();
    if !row.holders.is_empty() {
        labels.insert(ANONYMOUS_LABEL.to_owned(), String::new());
    }
    VolumeInspect {
        name: spec.name.clone(),
        driver: spec.plugin().unwrap_or("local").into(),
        scope: if spec.plugin().is_some() && spec.shared {
            "global"
        } else {
            "local"
        }
        .into(),
        status: status(&context.state(), &spec.name),
        mountpoint: context.volumes.data_path(&spec.name).display().to_string(),
        created_at: time_format::rfc3339_seconds(row.created_at),
        labels: null_if_empty(labels),
        options: null_if_empty(spec.driver_opts.clone()),
        usage_data: None,
    }
}

/// Returns `None` on a worker, which knows nothing about backups.
fn status(state: &State, name: &str) -> Option<VolumeStatus> {
    let volume = state
        .volumes
        .get(name)
        .filter(|it| it.spec.backup.is_some() && state.repository.is_some())?;
    let status = volume.backup_status();
    Some(VolumeStatus {
        last_backup: status.latest.map(|it| time_format::rfc3339_seconds(it.at)),
        last_verified: status
            .verified
            .map(|it| time_format::rfc3339_seconds(it.at)),
        is_late: backups::is_late(volume, wall_time()),
        is_lost: volume.copies.is_lost(),
    })
}

/// `GET /volumes/{name}`
pub async fn inspect(context: &Context, name: &str) -> ApiResult {
    let rows = all(context, &context.state()).await?;
    let row = rows
        .get(name)
        .ok_or_else(|| EngineError::NoSuchVolume(name.to_owned()))?;
    response::json(&Sorted(describe(context, row)))
}

/// `POST /volumes/create`
pub async fn create(context: &Context, mut request: ApiRequest) -> ApiResult {
    let body: VolumeCreate = request.json().await?;
    let mut labels = body.labels;
    let name = match body.name.as_str() {
        "" => {
            labels.insert(ANONYMOUS_LABEL.to_owned(), String::new());
            hex::encode(rand::random::<[u8; 32]>())
        }
        name => volume_name(name)?,
    };
    let driver = DriverConfig {
        name: body.driver,
        options: body.driver_opts,
    };
    ensure(context, &name, driver, labels).await?;
    let rows = all(context, &context.state()).await?;
    let row = rows
        .get(&name)
        .ok_or_else(|| bad_request(format!("volume {name} was removed in the meantime")))?;
    response::json_with_status(StatusCode::CREATED, &Sorted(describe(context, row)))
}

/// Rejects an invalid volume name.
pub fn check_name(name: &str) -> Result<(), EngineError> {
    volume_name(name).map(drop)
}

/// Creates a volume. As in Docker, an existing volume is left unchanged regardless of the request.
pub(super) async fn ensure(
    context: &Context,
    name: &str,
    driver: DriverConfig,
    labels: BTreeMap<String, String>,
) -> Result<(), EngineError> {
    let mut spec = VolumeSpec {
        name: name.to_owned(),
        driver: Some(driver.name)
            .filter(|it| !it.is_empty())
            .unwrap_or_else(|| "local".into()),
        driver_opts: driver.options,
        labels,
        ..VolumeSpec::default()
    };
    volume_plugins::resolve_scope(context, &mut spec).await?;
    let is_known = |option: &str| {
        spec.plugin().is_some() || matches!(option, "type" | "o" | "device" | "size")
    };
    if let Some(option) = spec.driver_opts.keys().find(|option| !is_known(option)) {
        let text = format!("create {name}: invalid option: \"{option}\"");
        return Err(bad_request(text));
    }
    wait_for_removal(context, name).await?;
    let existing = all(context, &context.state()).await?.remove(name);
    if spec.plugin().is_some()
        && existing
            .as_ref()
            .is_some_and(|it| it.spec.plugin() != spec.plugin())
    {
        return Err(EngineError::Conflict(format!(
            "volume {name} already exists with another driver"
        )));
    }
    if existing.is_none() {
        context.command(Command::CreateVolume { spec }).await?;
    }
    Ok(())
}

/// `DELETE /volumes/{name}?force=`
pub async fn delete(context: &Context, request: &ApiRequest, name: &str) -> ApiResult {
    match remove(context, name).await {
        Err(EngineError::NoSuchVolume(_)) if request.params.flag("force") => {}
        other => other?,
    }
    response::empty(StatusCode::NO_CONTENT)
}

/// Removes a volume, and waits until its data is deleted.
pub(super) async fn remove(context: &Context, name: &str) -> Result<(), EngineError> {
    check_not_borrowed(context, name).await?;
    let stored = context.volumes.list().await?.remove(name);
    if let Some(Some(volume)) = &stored {
        check_not_held(&context.state(), &VolumeRow::stored(volume.clone()))?;
    }
    if !context.state().volumes.contains_key(name) {
        stored.ok_or_else(|| EngineError::NoSuchVolume(name.to_owned()))?;
        return Ok(context.volumes.remove(name).await?);
    }
    let command = Command::RemoveVolume {
        name: name.to_owned(),
    };
    let revision = context.command(command).await?.revision;
    wait_for_state(context, |state| (state.version >= revision).then_some(())).await?;
    wait_for_removal(context, name).await
}

/// Waits until a removal of the volume has ended, if one is in progress. A new volume may have the
/// name by then.
pub(super) async fn wait_for_removal(context: &Context, name: &str) -> Result<(), EngineError> {
    let has_ended = |state: &State| state.volumes.get(name).is_none_or(|it| !it.removing);
    tokio::select! {
        outcome = wait_for_state(context, |state| has_ended(state).then_some(())) => outcome,
        error = stuck_removal::detect(context, ObjectRef::Volume(name.to_owned())) => Err(error),
    }
}

/// Checks that the volume is not in use through `volumes_from`. Such a container keeps its mounts
/// after the source container is removed.
async fn check_not_borrowed(context: &Context, name: &str) -> Result<(), EngineError> {
    let state = context.state();
    let borrows = |task: &&Arc<Task>| {
        let service = state.service_of(task);
        task.desired != DesiredState::Remove
            && service.is_some_and(|service| !service.spec.container.volumes_from.is_empty())
    };
    let is_user = |task: &&Arc<Task>| volume_copies::borrows(&state, task, name);
    if let Some(task) = state.tasks.values().filter(borrows).find(is_user) {
        return Err(EngineError::Conflict(format!(
            "remove {name}: volume is in use - [{}]: container {} has it through volumes_from",
            task.container, task.name
        )));
    }
    // This node's records also cover the containers that it has not reported yet.
    let tasks = state.node_tasks(&context.node).filter(borrows);
    let candidates = tasks.map(|task| task.container.clone()).collect();
    let directory = context.volumes.directory(name);
    let user = first_to_mount(&context.containers, candidates, &directory).await;
    match user.map_err(|error| EngineError::internal(&error))? {
        Some(user) => Err(EngineError::Conflict(format!(
            "remove {name}: volume is in use - [{user}]"
        ))),
        None => Ok(()),
    }
}

fn check_not_held(state: &State, row: &VolumeRow) -> Result<(), EngineError> {
    match state.tasks.values().find(|task| row.is_held_by(task)) {
        Some(task) => Err(EngineError::Conflict(format!(
            "remove {}: volume is in use - [{}]",
            row.spec.name, task.container
        ))),
        None => Ok(()),
    }
}
