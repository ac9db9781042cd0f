//! Decides what restic can reach, apart from the files of a backup or a restore.

use std::ffi::OsString;

use wharfie_sys::sandbox::{Access, Pids, Privileges, Sandbox};

use super::{Restic, create_directory};

/// Where each backend looks for credentials, relative to the home directory. rclone has backends of its own.
const CREDENTIALS: [(&str, &[&str]); 4] = [
    ("sftp:", &[".ssh"]),
    ("s3:", &[".aws"]),
    ("gs:", &[".config/gcloud"]),
    (
        "rclone:",
        &[".config/rclone", ".rclone.conf", ".ssh", ".aws"],
    ),
];
const SSH_AGENT: &str = "SSH_AUTH_SOCK";

impl Restic {
    /// Returns the sandbox of a command that takes no lock.
    pub(super) fn reader(&self) -> Sandbox {
        self.sandbox(Access::ReadOnly)
    }

    /// Returns the sandbox of a command that takes or removes locks, which name their owner by its PID.
    pub(super) fn writer(&self) -> Sandbox {
        self.sandbox(Access::ReadWrite).with_pids(Pids::Host)
    }

    fn sandbox(&self, repository: Access) -> Sandbox {
        let mut sandbox = Sandbox::default();
        if let Some(cache) = &self.cache {
            // restic works without its cache, as it must on a full disk.
            let _ = create_directory(cache);
            sandbox = sandbox.with(cache, Access::ReadWrite);
        }
        if let Some(directory) = self.access.directory() {
            // A repository that was copied here can belong to any user.
            sandbox = (sandbox.with(directory, repository)).with_privileges(Privileges::AnyFile);
        }
        let backend = (CREDENTIALS.iter()).find(|(prefix, _)| self.location().starts_with(prefix));
        let paths = backend.map_or(&[][..], |it| it.1);
        if paths.contains(&".ssh") {
            let given = self.access.environment.get(SSH_AGENT);
            let agent = given.map(|it| OsString::from(it.reveal()));
            if let Some(socket) = agent.or_else(|| std::env::var_os(SSH_AGENT)) {
                sandbox = sandbox.with(socket, Access::ReadOnly);
            }
        }
        paths.iter().fold(sandbox, |it, path| it.with_home(path))
    }
}
