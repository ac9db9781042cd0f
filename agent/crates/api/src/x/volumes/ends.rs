//! Where the [passes](super::passes) of a move read and write on this host: a volume, or the directory of a bind mount.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use wharfie_model::data::is_path;
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;
use wharfie_volume::host_directory::{self, StagedDirectory};
use wharfie_volume::{StagedVolume, UnusedVolume, VolumeError};

use crate::Context;

pub(super) enum Source {
    /// With its data directory.
    Volume(PathBuf),
    Directory {
        path: PathBuf,
        data_root: PathBuf,
    },
}

impl Source {
    pub(super) async fn of(context: &Context, name: &str) -> Result<Self, VolumeError> {
        if is_path(name) {
            let (path, data_root) = (name.into(), context.data_root.clone());
            return Ok(Self::Directory { path, data_root });
        }
        if !context.volumes.inspect(name).await?.spec.is_plain() {
            let name = name.to_owned();
            return Err(VolumeError::Mounted { name });
        }
        Ok(Self::Volume(context.volumes.data_path(name)))
    }

    /// Opens the directory that has the name now. This blocks.
    pub(super) fn open(&self) -> Result<OwnedFd, VolumeError> {
        match self {
            Self::Volume(path) => {
                File::open(path)
                    .map(Into::into)
                    .map_err(|source| VolumeError::Io {
                        action: "open",
                        path: path.clone(),
                        source,
                    })
            }
            Self::Directory { path, data_root } => host_directory::open_source(path, data_root),
        }
    }
}

/// Dropping it deletes all that it has received.
pub(super) enum Destination {
    Volume {
        unused: UnusedVolume,
        staged: StagedVolume,
        pool: StagedVolume,
    },
    Directory(StagedDirectory),
}

impl Destination {
    pub(super) async fn of(
        context: &Context,
        name: &str,
        overwrite: bool,
    ) -> Result<Self, VolumeError> {
        if is_path(name) {
            let (path, data_root) = (PathBuf::from(name), context.data_root.clone());
            let staged =
                tasks::blocking(move || StagedDirectory::new(&path, &data_root, overwrite));
            return Ok(Self::Directory(staged.await?));
        }
        Ok(Self::Volume {
            unused: context.volumes.unused(name).await?,
            staged: context.volumes.stage().await?,
            pool: context.volumes.stage().await?,
        })
    }

    /// Returns the empty directories for the tree and for the pool of files.
    pub(super) fn directories(&self) -> (PathBuf, PathBuf) {
        match self {
            Self::Volume { staged, pool, .. } => (staged.data(), pool.data()),
            Self::Directory(staged) => (staged.data(), staged.pool()),
        }
    }

    /// Returns when the tree has its name, and is on disk.
    pub(super) async fn install(self) -> Result<(), VolumeError> {
        match self {
            Self::Volume { unused, staged, .. } => staged.replace(unused, wall_time()).await,
            Self::Directory(staged) => staged.synced().await?.install().await,
        }
    }
}
