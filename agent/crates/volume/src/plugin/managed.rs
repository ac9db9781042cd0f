//! Records how to reach each managed plugin, and prepares the directory in which it mounts its volumes.
//! The caller runs the plugin.

use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::statfs;
use serde::{Deserialize, Serialize};
use wharfie_model::plugin::id_of;
use wharfie_sys::proc::mount_table;
use wharfie_sys::{durable, if_exists};

use crate::{VolumeError, Volumes, io_error, mounts};

#[derive(Clone, Serialize, Deserialize)]
pub struct ManagedPlugin {
    /// `None` while it is disabled.
    pub socket: Option<PathBuf>,
    /// Its propagated mount, as the plugin sees it.
    pub inside: PathBuf,
    /// The same directory on the host.
    pub outside: PathBuf,
}

impl ManagedPlugin {
    pub(super) fn host_path(&self, path: &Path) -> Option<PathBuf> {
        let rest = path.strip_prefix(&self.inside).ok()?;
        let is_below = rest
            .components()
            .all(|it| matches!(it, Component::Normal(_)));
        (is_below && self.inside.is_absolute()).then(|| self.outside.join(rest))
    }
}

impl Volumes {
    /// Records the plugin with this [ID](id_of), or forgets it.
    pub fn register_plugin(&self, id: &str, plugin: Option<&ManagedPlugin>) -> io::Result<()> {
        match plugin {
            Some(plugin) => durable::replace(&self.registration(id), &serde_json::to_vec(plugin)?),
            None => if_exists::found(fs::remove_file(self.registration(id))).map(drop),
        }
    }

    pub(super) fn managed_plugin(&self, name: &str) -> io::Result<Option<ManagedPlugin>> {
        if_exists::found(
            fs::read(self.registration(&id_of(name)))
                .and_then(|it| Ok(serde_json::from_slice(&it)?)),
        )
    }

    fn registration(&self, id: &str) -> PathBuf {
        self.root.join(format!(".plugin-{id}"))
    }
}

/// Makes a directory a shared mount. The FUSE mounts of a plugin that has died are removed from it, because
/// the plugin cannot mount over them. Other file systems still work.
pub fn propagate(directory: &Path) -> Result<(), VolumeError> {
    let is_mounted = mounts::is_mounted(directory)?;
    let change = |flags| {
        mount(
            Some(directory),
            directory,
            None::<&str>,
            flags,
            None::<&str>,
        )
    };
    let prepare = || {
        fs::create_dir_all(directory)?;
        if !is_mounted {
            change(MsFlags::MS_BIND)?;
            // As a peer of its parent, it would show each mount twice.
            change(MsFlags::MS_PRIVATE)?;
        }
        change(MsFlags::MS_SHARED)?;
        let directory = fs::canonicalize(directory)?;
        for entry in mount_table::read()?
            .iter()
            .rev()
            .filter(|it| it.file_system.starts_with("fuse"))
        {
            let path = &entry.mount_point;
            if path.starts_with(&directory) && statfs(path).err() == Some(Errno::ENOTCONN) {
                umount2(path, MntFlags::MNT_DETACH)?;
            }
        }
        Ok(())
    };
    prepare().map_err(io_error("mount", directory))
}

/// Undoes [`propagate`], and removes all mounts that the plugin has left.
pub fn unmount(directory: &Path) -> Result<(), VolumeError> {
    mounts::detach_below(directory)
}
