//! Makes sure that a copy sees a container's volumes, and the same ones from start to end.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use scheduler::assignment::joined_containers;
use wharfie_host::has_outdated_mounts;
use wharfie_model::id::ContainerId;
use wharfie_model::task::Task;
use wharfie_sys::if_exists;
use wharfie_volume::MountGuard;

use crate::Context;
use crate::error::EngineError;

/// A device and an inode number, or `None` for a missing file.
type Identity = Option<(u64, u64)>;

/// The name of each volume of a container, with the directory that the container mounts.
#[derive(Default)]
#[must_use]
pub(super) struct AttachedVolumes(Vec<(String, PathBuf, Identity, MountGuard)>);

impl AttachedVolumes {
    /// Mounts the `driver_opts` and subpaths for as long as the result lives. Fails if a
    /// volume is no longer on this node.
    pub(super) async fn of(context: &Context, id: &ContainerId) -> Result<Self, EngineError> {
        let (volumes, mut attached) = (&context.volumes, Vec::new());
        for source in context.containers.bind_sources(id)? {
            let Some(name) = volumes.containing(&source).map(str::to_owned) else {
                continue;
            };
            let guard = volumes.guard(&name);
            // Attaching a volume cancels its restore, and a plain directory does not need it.
            let is_plain = (volumes.inspect(&name).await).is_ok_and(|it| it.spec.is_plain());
            if source != volumes.data_path(&name) || !is_plain {
                volumes.reattach(&source).await?;
            }
            let identity = identity(&source).await?;
            attached.push((name, source, identity, guard));
        }
        Ok(Self(attached))
    }

    /// Fails if there are files in a volume in memory that only this copy has mounted.
    pub(super) async fn check_files_are_kept(&self, context: &Context) -> Result<(), EngineError> {
        for (name, source, ..) in &self.0 {
            let volumes = &context.volumes;
            if volumes.is_acquired(name) || !volumes.inspect(name).await?.spec.is_in_memory() {
                continue;
            }
            let files =
                if_exists::entries(source).map_err(|error| EngineError::internal(&error))?;
            if !files.is_empty() {
                return Err(EngineError::Conflict(format!(
                    "volume {name} is in memory, and keeps no files while its containers are stopped: start the container, and copy the files again"
                )));
            }
        }
        Ok(())
    }

    /// Fails if a restore or a move has deleted the data in the meantime.
    pub(super) async fn check_unchanged(&self) -> Result<(), EngineError> {
        for (name, source, before, _) in &self.0 {
            if identity(source).await? != *before {
                return Err(EngineError::Conflict(format!(
                    "volume {name} was restored, moved or removed during the copy: copy the files again"
                )));
            }
        }
        Ok(())
    }
}

/// Refuses to write to a stopped container whose next start replaces its borrowed mounts.
pub(super) async fn check_borrowed_are_current(
    context: &Context,
    stopped: &Task,
) -> Result<(), EngineError> {
    let state = context.state();
    let (mut unvisited, mut seen) = (vec![stopped], BTreeSet::new());
    while let Some(task) = unvisited.pop() {
        let Some(service) = state
            .service_of(task)
            .filter(|_| seen.insert(&task.container))
        else {
            continue;
        };
        let spec = service.versions.get(&task.version).unwrap_or(&service.spec);
        let mut sources = joined_containers(&state, service, &spec.container, task);
        sources.retain(|join, _| join.namespace().is_none());
        for (join, source) in &sources {
            let is_outdated =
                has_outdated_mounts(&context.containers, &task.container, join, source);
            if is_outdated
                .await
                .map_err(|error| EngineError::internal(&error))?
            {
                return Err(EngineError::Conflict(format!(
                    "the `volumes_from` of container {} has other mounts now: start or recreate the container, or copy to the container that owns the volume",
                    task.name
                )));
            }
            unvisited.extend(state.container(source).map(AsRef::as_ref));
        }
    }
    Ok(())
}

async fn identity(path: &Path) -> Result<Identity, EngineError> {
    let metadata = if_exists::found(tokio::fs::metadata(path).await);
    let metadata = metadata.map_err(|error| EngineError::internal(&error))?;
    Ok(metadata.map(|it| (it.dev(), it.ino())))
}
