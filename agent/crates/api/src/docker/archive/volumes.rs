//! Makes sure that a copy sees a container's volumes, and the same ones from start to end.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use wharfie_model::id::ContainerId;
use wharfie_sys::if_exists;

use crate::Context;
use crate::error::EngineError;

/// A device and an inode number, or `None` for a missing file.
type Identity = Option<(u64, u64)>;

/// The name of each volume of a container, with the directory that the container mounts.
#[derive(Default)]
pub(super) struct AttachedVolumes(Vec<(String, PathBuf, Identity)>);

impl AttachedVolumes {
    /// Mounts the `driver_opts` and subpaths that a reboot or a restore has unmounted. Fails if a
    /// volume is no longer on this node.
    pub(super) async fn of(context: &Context, id: &ContainerId) -> Result<Self, EngineError> {
        let (volumes, mut attached) = (&context.volumes, Vec::new());
        for source in context.containers.bind_sources(id)? {
            let Some(name) = volumes.containing(&source).map(str::to_owned) else {
                continue;
            };
            // Attaching a volume cancels its restore, and a plain directory does not need it.
            let is_plain = (volumes.inspect(&name).await).is_ok_and(|it| it.spec.is_plain());
            if source != volumes.data_path(&name) || !is_plain {
                volumes.reattach(&source).await?;
            }
            let identity = identity(&source).await?;
            attached.push((name, source, identity));
        }
        Ok(Self(attached))
    }

    /// Fails if a restore or a move has deleted the data in the meantime.
    pub(super) async fn check_unchanged(&self) -> Result<(), EngineError> {
        for (name, source, before) in &self.0 {
            if identity(source).await? != *before {
                return Err(EngineError::Conflict(format!(
                    "volume {name} was restored, moved or removed during the copy: copy the files again"
                )));
            }
        }
        Ok(())
    }
}

async fn identity(path: &Path) -> Result<Identity, EngineError> {
    let metadata = if_exists::found(tokio::fs::metadata(path).await);
    let metadata = metadata.map_err(|error| EngineError::internal(&error))?;
    Ok(metadata.map(|it| (it.dev(), it.ino())))
}
