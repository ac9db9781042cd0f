//! Secrets and configs as files on a tmpfs, to be bind-mounted into a container.
//!
//! ```text
//! exec_root/secrets/<container>/      a dedicated tmpfs, mode 0700, never swapped out
//! exec_root/secrets/<container>/0     first file, with its owner and mode
//! ```
//!
//! No content is ever written to a disk, or shown in a message.

use std::fmt;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use wharfie_model::id::ContainerId;
use wharfie_sys::if_exists;
use wharfie_sys::tasks::blocking;

/// A secret or config as a file.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretFile {
    pub content: Vec<u8>,
    pub uid: u32,
    pub gid: u32,
    /// Permission bits, e.g. `0o400`.
    pub mode: u32,
}

/// Omits the content.
impl fmt::Debug for SecretFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretFile")
            .field("bytes", &self.content.len())
            .finish_non_exhaustive()
    }
}

/// The secret files of all containers.
pub struct Secrets {
    root: PathBuf,
}

impl Secrets {
    /// Creates a store that keeps the files under `exec_root`, the node's directory for state that
    /// is invalid after a reboot.
    pub fn new(exec_root: &Path) -> Self {
        Self {
            root: exec_root.join("secrets"),
        }
    }

    /// Writes a container's files to its tmpfs, and returns their paths in the same order. The caller
    /// mounts them read-only at their targets. Replaces the files of an earlier call.
    ///
    /// # Errors
    ///
    /// Returns [`SecretError`] after it has removed the files that were written.
    pub async fn prepare(
        &self,
        container: &ContainerId,
        files: &[SecretFile],
    ) -> Result<Vec<PathBuf>, SecretError> {
        self.remove(container).await?;
        if files.is_empty() {
            return Ok(Vec::new());
        }
        let directory = self.directory(container)?;
        let (work, files) = (directory.clone(), files.to_vec());
        let written = blocking(move || write_all(&work, &files)).await;
        if written.is_err() {
            let _ = self.remove(container).await;
        }
        written
    }

    /// Overwrites and removes a container's files, if there are any.
    pub async fn remove(&self, container: &ContainerId) -> Result<(), SecretError> {
        let directory = self.directory(container)?;
        blocking(move || wipe(&directory)).await
    }

    /// Lists the containers that have files. The caller removes the files of those that no longer exist.
    ///
    /// # Errors
    ///
    /// Returns [`SecretError::Io`] if the directory exists but cannot be listed.
    pub fn containers(&self) -> Result<Vec<ContainerId>, SecretError> {
        let entries = if_exists::entries(&self.root).map_err(|source| SecretError::Io {
            action: "read",
            path: self.root.clone(),
            source,
        })?;
        Ok(entries
            .iter()
            .filter_map(|entry| entry.file_name().to_str().map(ContainerId::new))
            .collect())
    }

    fn directory(&self, container: &ContainerId) -> Result<PathBuf, SecretError> {
        let id = container.as_str();
        if id.is_empty() || !id.bytes().all(|b| b.is_ascii_alphanumeric()) {
            return Err(SecretError::InvalidContainer { id: id.to_owned() });
        }
        Ok(self.root.join(id))
    }
}

fn write_all(directory: &Path, files: &[SecretFile]) -> Result<Vec<PathBuf>, SecretError> {
    let failed = |action| {
        let path = directory.to_owned();
        move |source| SecretError::Io {
            action,
            path,
            source,
        }
    };
    fs::create_dir_all(directory).map_err(failed("create"))?;
    mount_tmpfs(directory).map_err(failed("mount a tmpfs at"))?;
    let mut paths = Vec::with_capacity(files.len());
    for (number, file) in files.iter().enumerate() {
        let path = directory.join(number.to_string());
        write_one(&path, file).map_err(|source| SecretError::Io {
            action: "write",
            path: path.clone(),
            source,
        })?;
        paths.push(path);
    }
    Ok(paths)
}

fn mount_tmpfs(directory: &Path) -> io::Result<()> {
    // Not `noexec`, which a bind mount would inherit: a config may be a script with `mode: 0555`.
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let mount = |options: &str| {
        mount(
            Some("secrets"),
            directory,
            Some("tmpfs"),
            flags,
            Some(options),
        )
    };
    // `noswap` was added in Linux 6.4.
    match mount("mode=0700,noswap") {
        Err(Errno::EINVAL) => Ok(mount("mode=0700")?),
        result => Ok(result?),
    }
}

fn write_one(path: &Path, file: &SecretFile) -> io::Result<()> {
    let mut opened = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    opened.write_all(&file.content)?;
    // Changing the owner clears some mode bits, so the mode comes last.
    fchown(&opened, Some(file.uid), Some(file.gid))?;
    opened.set_permissions(Permissions::from_mode(file.mode & 0o7777))
}

fn wipe(directory: &Path) -> Result<(), SecretError> {
    let failed = |action| {
        let path = directory.to_owned();
        move |source| SecretError::Io {
            action,
            path,
            source,
        }
    };
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(failed("read")(error)),
    };
    for entry in entries {
        let entry = entry.map_err(failed("read"))?;
        overwrite(&entry.path()).map_err(failed("wipe"))?;
    }
    // There is usually one mount. A daemon that was killed between mount and unmount leaves another
    // underneath.
    for _ in 0..16 {
        match umount2(directory, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
            Ok(()) => {}
            Err(Errno::EINVAL) => break,
            Err(errno) => return Err(failed("unmount")(errno.into())),
        }
    }
    fs::remove_dir_all(directory).map_err(failed("remove"))
}

/// Overwrites and truncates a file, so that processes that still have it open cannot read it either.
fn overwrite(path: &Path) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    let length = file.metadata()?.len();
    io::copy(&mut io::Read::take(io::repeat(0), length), &mut file)?;
    file.set_len(0)
}

/// An error while writing or removing secret files.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("`{id}` is not a container id")]
    InvalidContainer { id: String },
    #[error("cannot {action} {path}")]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("the node is shutting down")]
    Interrupted,
}

impl From<tokio::task::JoinError> for SecretError {
    fn from(_: tokio::task::JoinError) -> Self {
        Self::Interrupted
    }
}

#[cfg(test)]
mod tests;
