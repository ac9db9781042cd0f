//! Runs a program of the host, such as `git` or `restic`, on input that somebody else controls.
//!
//! | the program has | so it cannot |
//! |---|---|
//! | a read-only root with the system's programs, libraries and public settings, and the paths that the caller adds | reach the data root, the node's socket, or the host's other files |
//! | its own IPC namespace, and its own [PID namespace](Pids) or no `/proc` | read the memory of other processes |
//! | only the capabilities that the caller adds, `no_new_privs`, and the seccomp filter of containers | undo any of this |
//!
//! It keeps the caller's user and network. Namespaces, the root directory and capabilities belong to a thread, so a new
//! thread confines itself, starts the program and ends.
//!
//! A process that cannot create namespaces, such as the client of an ordinary user, has no privileges to withhold, and runs
//! the program directly.
//!
//! Landlock is not enough: it covers neither file modes nor, on the kernels of our users, the node's socket.

#[cfg(target_os = "linux")]
mod confine;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::process::{Child, Command};

#[cfg(target_os = "linux")]
pub use self::confine::set_seccomp_filter;

/// What a program may do beyond the minimum.
#[derive(Clone, Debug, Default)]
pub struct Sandbox {
    paths: BTreeMap<PathBuf, Access>,
    files: Vec<Arc<File>>,
    privileges: Privileges,
    pids: Pids,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    ReadOnly,
    ReadWrite,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Privileges {
    /// No capabilities.
    #[default]
    None,
    /// The capabilities to read and create files with any owner, type and extended attributes.
    AnyFile,
}

/// The PID namespace of a program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pids {
    /// The program is process 1, and its children end with it.
    #[default]
    Own,
    /// For a program that asks whether other processes still run. It gets no `/proc`, and so no [shared](Sandbox::share) files.
    Host,
}

impl Sandbox {
    /// Adds a file or a directory at its absolute path. A path that does not exist is also missing in the sandbox.
    #[must_use]
    pub fn with(mut self, path: impl Into<PathBuf>, access: Access) -> Self {
        self.paths.insert(path.into(), access);
        self
    }

    /// Adds a path below the home directory of this process's user, read-only.
    #[must_use]
    pub fn with_home(self, path: &str) -> Self {
        // ssh(1) asks the user database, and other programs read the variable.
        let user = nix::unistd::User::from_uid(nix::unistd::getuid());
        let homes = user.ok().flatten().map(|user| user.dir).into_iter();
        let homes = homes.chain(std::env::var_os("HOME").map(PathBuf::from));
        homes.fold(self, |sandbox, home| {
            sandbox.with(home.join(path), Access::ReadOnly)
        })
    }

    #[must_use]
    pub fn with_privileges(self, privileges: Privileges) -> Self {
        Self { privileges, ..self }
    }

    #[must_use]
    pub fn with_pids(self, pids: Pids) -> Self {
        Self { pids, ..self }
    }

    /// Adds a file that has no name, and returns a path at which the program and its children can open it.
    ///
    /// # Errors
    ///
    /// Fails if `/proc` is not mounted.
    pub fn share(&mut self, file: Arc<File>) -> io::Result<PathBuf> {
        let holder = if is_privileged() {
            Path::new("/proc/1").to_owned()
        } else {
            std::fs::canonicalize("/proc/self")?
        };
        let path = holder.join(format!("fd/{}", file.as_raw_fd()));
        self.files.push(file);
        Ok(path)
    }

    /// Starts the program. It can also read the files that its variables name, such as certificates and credentials.
    ///
    /// # Errors
    ///
    /// Returns [`io::ErrorKind::NotFound`] only if the program is not installed. A standard stream must not be a directory,
    /// because it would lead out of the sandbox.
    pub fn spawn(&self, mut command: Command) -> io::Result<Child> {
        #[cfg(target_os = "linux")]
        if is_privileged() {
            return confine::spawn(self, command);
        }
        command.spawn()
    }
}

#[cfg(target_os = "linux")]
fn is_privileged() -> bool {
    use rustix::thread::{CapabilitySet, capabilities};

    // If in doubt, confining fails with the reason.
    capabilities(None).map_or(true, |own| own.effective.contains(CapabilitySet::SYS_ADMIN))
}

#[cfg(not(target_os = "linux"))]
fn is_privileged() -> bool {
    false
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
