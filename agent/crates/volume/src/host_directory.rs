//! Reads and receives the directory of a bind mount that moves to another node.
//!
//! ```text
//! parent/.wharfie-move-<hash>-<id>/{data,pool} receive the files ─► install ─► parent/<name>
//!             └──── dropped ─► deleted. After a crash, the next move to that path deletes it.
//! ```
//!
//! Containers and other users may be able to replace parts of the path. No link in it is followed, and all later steps
//! go through descriptors. Nothing here changes the source.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{
    AT_FDCWD, OFlag, OpenHow, RenameFlags, ResolveFlag, openat2, renameat, renameat2,
};
use nix::sys::stat::{Mode, mkdirat};
use nix::unistd::{fsync, geteuid, syncfs};
use wharfie_model::sha256::Sha256;
use wharfie_sys::proc::descriptor_path;
use wharfie_sys::{host_paths, tasks, tree};

use super::mounts::mounted_below;
use super::{VolumeError, io_error};

/// Why a directory cannot move. Each text continues "cannot move PATH: ".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error(
        "it does not exist on its node; restore the files, or run `wharfie down` and `wharfie volume discard` with that path"
    )]
    Missing,
    #[error(
        "it is not a plain directory on both nodes, or its path has a symbolic link; {BY_HAND}"
    )]
    NotPlain,
    #[error("it overlaps with the data root of a node")]
    DataRoot,
    #[error("another file system is mounted inside it; {BY_HAND}")]
    MountInside,
    #[error("the new node has a file system mounted there; {BY_HAND}")]
    MountPoint,
    #[error(
        "the new node has other files there; use them with `wharfie volume adopt`, or replace them with `wharfie volume move --overwrite`"
    )]
    Occupied,
}

const BY_HAND: &str = "run `wharfie down`, copy the files, and run `wharfie volume adopt`";
const DATA: &str = "data";
const POOL: &str = "pool";

/// Opens a directory that is to move away.
pub fn open_source(path: &Path, data_root: &Path) -> Result<OwnedFd, VolumeError> {
    check_path(path, data_root)?;
    let directory = open(AT_FDCWD, path).map_err(open_error(path))?;
    if mounted_below(path)?.iter().any(|other| other != path) {
        return Err(refusal(path, Obstacle::MountInside));
    }
    Ok(directory)
}

/// A place next to a directory's destination. It is deleted with whatever it has when it is dropped.
pub struct StagedDirectory {
    path: PathBuf,
    name: OsString,
    overwrite: bool,
    staging: OwnedFd,
    /// The parent of both directories, and the name of the staging one.
    cleanup: Option<(OwnedFd, String)>,
    parent: OwnedFd,
}

impl StagedDirectory {
    /// Creates the missing parents of a path, and the place for its files. This blocks.
    pub fn new(path: &Path, data_root: &Path, overwrite: bool) -> Result<Self, VolumeError> {
        check_path(path, data_root)?;
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(refusal(path, Obstacle::NotPlain));
        };
        let parent = create_all(parent).map_err(open_error(path))?;
        match open(&parent, Path::new(name)) {
            Ok(_) | Err(Errno::ENOENT) => check_unmounted(path)?,
            Err(errno) => return Err(open_error(path)(errno)),
        }
        if !overwrite && host_paths::has_files(path) {
            return Err(refusal(path, Obstacle::Occupied));
        }
        let prefix = format!(
            ".wharfie-move-{:.16}-",
            hex::encode(Sha256::digest(name.as_bytes()))
        );
        let own = format!("{prefix}{}", hex::encode(rand::random::<[u8; 8]>()));
        let stage = || {
            delete_leftovers(&parent, &prefix)?;
            let staged = Self {
                path: path.to_owned(),
                name: name.to_owned(),
                overwrite,
                cleanup: Some((parent.try_clone()?, own.clone())),
                staging: create_private(&parent, &own)?,
                parent,
            };
            fs::create_dir(staged.data())?;
            fs::create_dir(staged.pool())?;
            Ok(staged)
        };
        stage().map_err(io_error("create a directory next to", path))
    }

    /// Returns the directory that receives the tree. The path is valid for as long as `self` lives.
    pub fn data(&self) -> PathBuf {
        descriptor_path(&self.staging).join(DATA)
    }

    /// Returns a directory for temporary files on the same file system.
    pub fn pool(&self) -> PathBuf {
        descriptor_path(&self.staging).join(POOL)
    }

    /// Syncs the files to disk, which may take minutes.
    pub async fn synced(self) -> Result<Self, VolumeError> {
        tasks::blocking(move || {
            syncfs(&self.staging).map_err(|errno| io_error("write", &self.path)(errno.into()))?;
            Ok(self)
        })
        .await
    }

    /// Puts the tree in place. Without `overwrite`, the kernel refuses to replace anything but an empty directory.
    pub async fn install(self) -> Result<(), VolumeError> {
        tasks::blocking(move || {
            check_unmounted(&self.path)?;
            let (from, to, name) = (&self.staging, &self.parent, self.name.as_os_str());
            let renamed = match renameat(from, DATA, to, name) {
                Err(Errno::ENOTEMPTY | Errno::EEXIST) if self.overwrite => {
                    renameat2(from, DATA, to, name, RenameFlags::RENAME_EXCHANGE)
                }
                Err(Errno::ENOTEMPTY | Errno::EEXIST) => {
                    return Err(refusal(&self.path, Obstacle::Occupied));
                }
                other => other,
            };
            (renamed.and_then(|()| fsync(to)))
                .map_err(|errno| io_error("replace", &self.path)(errno.into()))
        })
        .await
    }
}

impl Drop for StagedDirectory {
    fn drop(&mut self) {
        let Some((parent, name)) = self.cleanup.take() else {
            return;
        };
        let path = self.path.with_file_name(&name);
        // Deleting may take a long time, and must not block a request's thread.
        drop(tasks::spawn_blocking(move || {
            if let Err(error) = tree::remove(&descriptor_path(&parent).join(name)) {
                tracing::warn!(%error, path = %path.display(), "cannot delete what a move has left");
            }
        }));
    }
}

fn check_path(path: &Path, data_root: &Path) -> Result<(), VolumeError> {
    let is_plain = |part| matches!(part, Component::RootDir | Component::Normal(_));
    if !path.is_absolute() || !path.components().all(is_plain) {
        return Err(refusal(path, Obstacle::NotPlain));
    }
    let data_root = fs::canonicalize(data_root).map_err(io_error("open", data_root))?;
    if path.starts_with(&data_root) || data_root.starts_with(path) {
        return Err(refusal(path, Obstacle::DataRoot));
    }
    Ok(())
}

fn check_unmounted(path: &Path) -> Result<(), VolumeError> {
    if mounted_below(path)?.is_empty() {
        return Ok(());
    }
    Err(refusal(path, Obstacle::MountPoint))
}

fn open(parent: impl AsFd, path: &Path) -> nix::Result<OwnedFd> {
    let how = OpenHow::new()
        .flags(OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
    openat2(parent, path, how)
}

fn create_all(path: &Path) -> nix::Result<OwnedFd> {
    let mut directory = open(AT_FDCWD, Path::new("/"))?;
    for name in path.iter().skip(1).map(Path::new) {
        directory = match open(&directory, name) {
            Err(Errno::ENOENT) => {
                mkdirat(&directory, name, Mode::from_bits_truncate(0o755))?;
                fsync(&directory)?;
                open(&directory, name)?
            }
            other => other?,
        };
    }
    Ok(directory)
}

/// Creates a directory that no other user can enter, even if one of them owns its parent.
fn create_private(parent: &OwnedFd, name: &str) -> io::Result<OwnedFd> {
    mkdirat(parent, name, Mode::S_IRWXU)?;
    let directory = File::from(open(parent, Path::new(name))?);
    let metadata = directory.metadata()?;
    if metadata.uid() != geteuid().as_raw() || metadata.mode() & 0o077 != 0 {
        return Err(io::Error::other("the new directory is open to other users"));
    }
    Ok(directory.into())
}

fn delete_leftovers(parent: &OwnedFd, prefix: &str) -> io::Result<()> {
    for entry in fs::read_dir(descriptor_path(parent))? {
        let entry = entry?;
        if entry.file_name().as_bytes().starts_with(prefix.as_bytes())
            && let Err(error) = tree::remove(&entry.path())
        {
            // A move that has just been canceled may be deleting it too.
            tracing::warn!(%error, "cannot delete what an earlier move has left");
        }
    }
    Ok(())
}

fn open_error(path: &Path) -> impl FnOnce(Errno) -> VolumeError {
    move |errno| match errno {
        Errno::ENOENT => refusal(path, Obstacle::Missing),
        Errno::ELOOP | Errno::ENOTDIR => refusal(path, Obstacle::NotPlain),
        other => io_error("open", path)(other.into()),
    }
}

fn refusal(path: &Path, obstacle: Obstacle) -> VolumeError {
    let path = path.to_owned();
    VolumeError::Immovable { path, obstacle }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn obstacle<T>(result: Result<T, VolumeError>) -> Option<Obstacle> {
        match result {
            Ok(_) => None,
            Err(VolumeError::Immovable { obstacle, .. }) => Some(obstacle),
            Err(error) => panic!("{error}"),
        }
    }

    #[tokio::test]
    async fn only_a_plain_directory_moves_and_no_link_is_followed() {
        let top = tempfile::tempdir().unwrap();
        let path = |name: &str| top.path().join(name);
        fs::create_dir_all(path("lib/root")).unwrap();
        fs::create_dir_all(path("real/data")).unwrap();
        fs::write(path("file"), "").unwrap();
        symlink(path("real"), path("link")).unwrap();
        for (name, expected) in [
            ("real/data", None),
            ("file", Some(Obstacle::NotPlain)),
            ("link", Some(Obstacle::NotPlain)),
            ("link/data", Some(Obstacle::NotPlain)),
            ("real/../lib", Some(Obstacle::NotPlain)),
            ("lib", Some(Obstacle::DataRoot)),
            ("lib/root/volumes", Some(Obstacle::DataRoot)),
        ] {
            let (path, root) = (path(name), path("lib/root"));
            assert_eq!(obstacle(open_source(&path, &root)), expected, "{name}");
            let staged = StagedDirectory::new(&path, &root, true);
            assert_eq!(obstacle(staged), expected, "{name}");
        }
    }

    #[tokio::test]
    async fn files_that_appear_during_a_move_are_replaced_only_on_request() {
        for overwrite in [false, true] {
            let (top, root) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
            let path = top.path().join("new/data");
            let staged = StagedDirectory::new(&path, root.path(), overwrite).unwrap();
            fs::write(staged.data().join("moved"), "").unwrap();
            fs::create_dir_all(path.join("other")).unwrap();
            let refused = obstacle(staged.install().await);
            assert_eq!(refused, (!overwrite).then_some(Obstacle::Occupied));
            assert_eq!(path.join("moved").exists(), overwrite);
            assert_eq!(path.join("other").exists(), !overwrite);
        }
    }
}
