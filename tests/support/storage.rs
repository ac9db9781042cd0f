//! Storage outside of the test hosts: a backup repository, and a directory that each host mounts through FUSE.

use std::fs;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use super::machine::Part;
use super::{Host, Ran, binary, eventually, root};

/// A program in a host's namespaces. It is killed on drop.
pub(crate) struct Server(pub(crate) Child);

impl Server {
    pub(crate) fn start(host: &Host, line: &str) -> Self {
        let mut command = Command::new("nsenter");
        command.args([
            "--mount",
            "--net",
            "--target",
            &host.pid().to_string(),
            "sh",
            "-c",
            &format!("exec {line}"),
        ]);
        Self(
            command
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        )
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) struct Storage(TempDir);

impl Storage {
    pub(crate) fn new() -> Self {
        let storage = Self(tempfile::tempdir().unwrap());
        for name in ["files", "mount"] {
            fs::create_dir(storage.path(name)).unwrap();
        }
        fs::write(storage.path("passphrase"), "correct horse\n").unwrap();
        storage
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Shows `files` at `mount` on one host.
    pub(crate) fn mount(&self, host: &Host) -> Server {
        let (files, mount) = (self.path("files"), self.path("mount"));
        host.may_change(Part::Mounts, &mount);
        let server = Server::start(host, &format!("bindfs -f {files} {mount}"));
        eventually("the storage is mounted", || {
            (host.run("mountpoint", &[&mount]).code == 0)
                .then_some(())
                .ok_or_else(String::new)
        });
        server
    }

    pub(crate) fn set_repository(&self, host: &Host) -> Ran {
        host.wharfie(&format!(
            "repository set --passphrase-file {} {}",
            self.path("passphrase"),
            self.path("repository")
        ))
    }

    /// Runs restic as a user without wharfie would.
    pub(crate) fn restic(&self, host: &Host, words: &str) -> Ran {
        host.shell(&format!(
            "restic --no-cache --no-lock -r {} -p {} {words}",
            self.path("repository"),
            self.path("passphrase")
        ))
    }
}

/// Imports images of the examples, with the settings of the official ones.
pub(crate) fn import_images(host: &Host, names: &str) {
    host.shell(&format!(
        "WHARFIE={} {}/examples/images.sh {names}",
        binary(),
        root().display()
    ))
    .succeeds();
}
