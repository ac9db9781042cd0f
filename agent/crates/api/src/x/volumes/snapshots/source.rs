//! Checks a host directory before a snapshot reads it. Its path can lead anywhere by now.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::fstat;
use scheduler::assignment::spec_of;
use scheduler::backups;
use wharfie_archive::Root;
use wharfie_model::container::{Mount, MountSource};
use wharfie_runtime::Phase;
use wharfie_sys::tasks;

use super::internal;
use crate::Context;
use crate::error::EngineError;

pub(super) async fn check(context: &Context, name: &str, source: &Path) -> Result<(), EngineError> {
    let (data_root, path, mounts) = (
        context.data_root.clone(),
        source.to_owned(),
        mounts(context, name).await?,
    );
    let checked = tasks::spawn_blocking(move || {
        let found = path.metadata()?;
        let mut is_replaced = false;
        for (pid, target) in &mounts {
            match identity(*pid, target) {
                // The container has exited meanwhile.
                Err(Errno::ENOENT | Errno::ESRCH) => {}
                mounted => is_replaced |= mounted? != (found.dev(), found.ino()),
            }
        }
        Err(std::io::Error::other(
            if data_root.canonicalize()?.starts_with(path.canonicalize()?) {
                "it contains the data root"
            } else if !found.is_dir() {
                "it is not a directory"
            } else if is_replaced {
                "it was replaced or unmounted, and a container still writes to the former directory; put that back, or restart the container"
            } else {
                return Ok(());
            },
        ))
    });
    (checked.await.map_err(internal)?).map_err(|error| {
        EngineError::Conflict(format!(
            "cannot copy {} for volume {name}: {error}",
            source.display()
        ))
    })
}

/// Returns the process and the target of each running writer that mounts the whole directory.
async fn mounts(context: &Context, volume: &str) -> Result<Vec<(u32, String)>, EngineError> {
    let (state, mut found) = (context.state(), Vec::new());
    let Some(device) = state
        .volumes
        .get(volume)
        .and_then(|it| it.spec.host_device())
    else {
        return Ok(found);
    };
    let is_whole = |mount: &&Mount| {
        matches!(&mount.source, MountSource::Bind { path, .. } if path == device)
            || matches!(&mount.source, MountSource::Volume { name, subpath: None, .. } if name == volume)
    };
    for task in backups::writers(&state, volume) {
        let phase = context
            .containers
            .observe(&task.container)
            .await?
            .map(|it| it.phase);
        if let (Some(Phase::Running { pid, .. }), Some(spec)) = (phase, spec_of(&state, &task)) {
            found.extend(
                spec.container
                    .mounts
                    .iter()
                    .filter(is_whole)
                    .map(|it| (pid, it.target.clone())),
            );
        }
    }
    Ok(found)
}

/// Returns the device and the inode of a path in a container.
fn identity(pid: u32, target: &str) -> nix::Result<(u64, u64)> {
    let root = Root::of_host(Path::new(&format!("/proc/{pid}/root/")))?;
    fstat(root.open(Path::new(target), OFlag::O_PATH)?).map(|it| (it.st_dev, it.st_ino))
}
