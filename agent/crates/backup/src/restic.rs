//! Runs restic 0.14 or later for the backup repository.
//!
//! A snapshot has one top-level directory for each of its volumes, or the file [`CLUSTER_STATE`]. Snapshots without
//! our tags are left alone.
//!
//! Reading takes no lock, so that a restore works with a repository that is full, locked or read-only.
//!
//! Every node can write to the repository, so restic runs in a sandbox: see `confinement`.
//!
//! restic exits with 0 after it has skipped work, so unknown lines on its standard error fail a command. It removes
//! locks by host name, so it runs under one that identifies the boot and the PID namespace.

mod confinement;
mod lock_owner;
mod process;
mod size;
mod stderr;
mod tags;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::process::Command;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use wharfie_model::backup::{CLUSTER_STATE, RepositoryAccess, Snapshot, SnapshotList};
use wharfie_model::cluster::Secret;
use wharfie_sys::sandbox::{Access, Privileges, Sandbox};

use self::process::Output;
pub use self::process::ResticError;
use self::tags::TAG;

/// How long a write waits for another program's lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(20);
const LOCK_RETRY_DELAY: Duration = Duration::from_secs(1);

type Result<T> = std::result::Result<T, ResticError>;

#[derive(Clone)]
pub struct Restic {
    access: RepositoryAccess,
    cache: Option<PathBuf>,
    tunnel: Option<Arc<Tunnel>>,
}

/// A local address for a repository that restic cannot reach by itself.
pub struct Tunnel {
    /// In restic's notation.
    pub location: Secret,
    /// Dropped when the tunnel is no longer needed.
    pub close_tx: oneshot::Sender<()>,
}

impl Restic {
    /// Without a cache directory, restic reads everything from the repository.
    pub fn new(access: RepositoryAccess, cache: Option<PathBuf>) -> Self {
        Self {
            access,
            cache,
            tunnel: None,
        }
    }

    #[must_use]
    pub fn through(self, tunnel: Tunnel) -> Self {
        Self {
            tunnel: Some(Arc::new(tunnel)),
            ..self
        }
    }

    #[must_use]
    pub fn without_cache(self) -> Self {
        Self {
            cache: None,
            ..self
        }
    }

    fn location(&self) -> &str {
        self.tunnel
            .as_ref()
            .map_or(&self.access.location, |it| &it.location)
            .reveal()
    }

    /// Opens the repository, and returns its ID.
    pub async fn id(&self) -> Result<String> {
        #[derive(Deserialize)]
        struct Config {
            id: String,
        }
        Ok(parse::<Config>(&self.read(&["cat", "config"]).await?)?.id)
    }

    /// Like [`Self::id`], but creates a missing repository.
    pub async fn open_or_create(&self) -> Result<String> {
        // The sandbox has only what exists.
        self.access.directory().map(create_directory).transpose()?;
        // restic never overwrites a repository. Reading first would not do: 0.18 keeps retrying a missing bucket.
        match self.write(&["init"], &[]).await {
            Err(error @ ResticError::Stalled(_)) => Err(error),
            // The credentials may not allow creating one.
            Err(error) if !error.says("already") => self.id().await.map_err(|_| error),
            Ok(_) | Err(_) => self.id().await,
        }
    }

    /// Adds a key, and returns the access that it gives.
    pub async fn add_key(&self, password: Secret) -> Result<RepositoryAccess> {
        #[derive(Deserialize)]
        struct Key {
            id: String,
            current: bool,
        }
        let add = ["key", "add", "--user", TAG];
        self.write(&add, password.reveal().as_bytes()).await?;
        let mut new = self.clone();
        (new.access.password, new.access.key) = (password, None);
        // restic 0.14 takes a lock here, even with `--no-lock`.
        let keys: Vec<Key> = parse(&new.write(&["key", "list", "--json"], &[]).await?)?;
        new.access.key = keys.into_iter().find(|key| key.current).map(|key| key.id);
        Ok(new.access)
    }

    /// Returns our snapshots as the repository has them. A cache would hide damaged files.
    pub async fn snapshots(&self) -> Result<SnapshotList> {
        match self.list().await {
            // Another program may just have deleted a snapshot.
            Err(ResticError::Missing(_)) => self.list().await,
            Ok(list) if !list.unreadable.is_empty() => self.list().await,
            result => result,
        }
    }

    async fn list(&self) -> Result<SnapshotList> {
        let arguments = [
            "snapshots",
            "--no-lock",
            "--no-cache",
            "--json",
            "--tag",
            TAG,
        ];
        let output = self
            .run_with_warnings(&self.reader(), self.command(&arguments), &[])
            .await?;
        let listed = parse::<Vec<tags::Listed>>(&output.stdout)?.into_iter();
        let mut snapshots = listed.map(tags::read).collect::<Result<Vec<_>>>()?;
        snapshots.sort_by_key(|it| it.at);
        // restic skips a snapshot that it cannot read, and names it in a warning.
        let skipped = |line: &String| {
            let mut words = line.split(|it: char| !it.is_ascii_alphanumeric());
            let id = words.find(|it| it.len() >= 8 && it.bytes().all(|it| it.is_ascii_hexdigit()));
            (id.filter(|_| line.contains("snapshot"))
                .map(|it| format!("{it:.8}")))
            .ok_or_else(|| ResticError::Output(line.clone()))
        };
        let unreadable = output
            .warnings
            .iter()
            .map(skipped)
            .collect::<Result<BTreeSet<_>>>()?;
        Ok(SnapshotList {
            snapshots,
            unreadable: Vec::from_iter(unreadable),
        })
    }

    /// Backs up subdirectories of `directory`, and returns the snapshot with its ID. restic skips the files that
    /// have not changed since `parent`. It inherits `lock`, and so holds it even if this process dies.
    pub async fn back_up(
        &self,
        snapshot: Snapshot,
        parent: Option<&str>,
        directory: &Path,
        lock: &File,
    ) -> Result<Snapshot> {
        let id = match (
            self.upload(&snapshot, parent, directory, lock).await,
            parent,
        ) {
            // A damaged parent must not end the backups.
            (Err(error), Some(parent))
                if error.says(parent) || matches!(error, ResticError::Missing(_)) =>
            {
                self.upload(&snapshot, None, directory, lock).await
            }
            (result, _) => result,
        }?;
        Ok(Snapshot { id, ..snapshot })
    }

    async fn upload(
        &self,
        snapshot: &Snapshot,
        parent: Option<&str>,
        directory: &Path,
        lock: &File,
    ) -> Result<String> {
        let command = || {
            let mut command = self.command(&["backup", "--json"]);
            // Otherwise, restic would read all snapshots, and choose a parent by its host name.
            match parent {
                Some(parent) => command.args(["--parent", parent]),
                None => command.arg("--force"),
            };
            command
                .args(tags::options(snapshot))
                .current_dir(directory)
                .stdin(lock.try_clone()?)
                .args(snapshot.contents.keys());
            Ok(command)
        };
        let sandbox = (snapshot.contents.keys()).fold(self.writer(), |sandbox, name| {
            sandbox.with(directory.join(name), Access::ReadOnly)
        });
        let sandbox = sandbox.with_privileges(Privileges::AnyFile);
        match self.with_lock(&sandbox, command, &[]).await {
            Ok(output) => {
                snapshot_id(&output).ok_or_else(|| ResticError::Output("no snapshot ID".to_owned()))
            }
            Err(ResticError::Failed { message, output }) => Err(match snapshot_id(&output) {
                Some(id) => ResticError::Partial { id, message },
                None => ResticError::Failed { message, output },
            }),
            Err(error) => Err(error),
        }
    }

    pub async fn back_up_state(&self, snapshot: Snapshot, file: &[u8]) -> Result<Snapshot> {
        // A pipe would not do: if this process died, restic would take the truncated input for the file.
        let directory = tempfile::tempdir()?;
        let path = directory.path().join(CLUSTER_STATE);
        std::fs::write(&path, file)?;
        self.back_up(snapshot, None, directory.path(), &File::open(path)?)
            .await
    }

    pub async fn read_state(&self, snapshot: &str) -> Result<Vec<u8>> {
        self.read(&["dump", snapshot, &format!("/{CLUSTER_STATE}")])
            .await
    }

    /// Restores a volume as `parent/NAME`.
    pub async fn restore(&self, snapshot: &str, name: &str, parent: &Path) -> Result<()> {
        let mut command = self.command(&[
            "restore",
            "--no-lock",
            snapshot,
            "--include",
            &format!("/{name}"),
        ]);
        command.arg("--target").arg(parent);
        command.args(self.restores_holes().await?.then_some("--sparse"));
        let sandbox = self.reader().with(parent, Access::ReadWrite);
        let sandbox = sandbox.with_privileges(Privileges::AnyFile);
        self.run_in(&sandbox, command, &[]).await.map(drop)
    }

    /// Downloads, authenticates and discards all files of a volume.
    pub async fn verify(&self, snapshot: &str, name: &str) -> Result<()> {
        let mut command = self.command(&["dump", "--no-lock", snapshot, &format!("/{name}")]);
        command.stdout(Stdio::null());
        self.run(command, &[]).await.map(drop)
    }

    /// Deletes snapshots, but not their data, and checks that they are gone. `forget --prune` of restic 0.18 deletes
    /// the data even of a snapshot that it could not delete.
    pub async fn forget(&self, ids: &[&str]) -> Result<()> {
        self.write(&[&["forget"], ids].concat(), &[]).await?;
        let mut left = self.snapshots().await?.snapshots.into_iter();
        left.find(|it| ids.contains(&it.id.as_str()))
            .map_or(Ok(()), |it| Err(ResticError::NotDeleted(it.id)))
    }

    /// Deletes the data that no snapshot has.
    pub async fn prune(&self) -> Result<()> {
        self.write(&["prune"], &[]).await.map(drop)
    }

    async fn read(&self, arguments: &[&str]) -> Result<Vec<u8>> {
        self.run(self.command(&[arguments, &["--no-lock"]].concat()), &[])
            .await
    }

    async fn write(&self, arguments: &[&str], input: &[u8]) -> Result<Vec<u8>> {
        self.with_lock(&self.writer(), || Ok(self.command(arguments)), input)
            .await
    }

    async fn with_lock(
        &self,
        sandbox: &Sandbox,
        command: impl Fn() -> Result<Command>,
        input: &[u8],
    ) -> Result<Vec<u8>> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match self
                .run_in(sandbox, lock_owner::name(command()?)?, input)
                .await
            {
                Err(error) if error.says("already locked") && Instant::now() < deadline => {
                    self.remove_stale_locks().await?;
                    sleep(LOCK_RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }

    /// Removes the locks of this host's dead processes, and those that were not refreshed for 30 minutes.
    async fn remove_stale_locks(&self) -> Result<()> {
        let unlock = lock_owner::name(self.command(&["unlock"]))?;
        self.run_in(&self.writer(), unlock, &[]).await.map(drop)
    }

    /// Runs a command that only reads the repository.
    async fn run(&self, command: Command, input: &[u8]) -> Result<Vec<u8>> {
        self.run_in(&self.reader(), command, input).await
    }

    /// Fails after a warning too: restic exits with 0 after it has skipped a part of its work.
    async fn run_in(&self, sandbox: &Sandbox, command: Command, input: &[u8]) -> Result<Vec<u8>> {
        self.run_with_warnings(sandbox, command, input)
            .await?
            .complete()
    }

    async fn run_with_warnings(
        &self,
        sandbox: &Sandbox,
        command: Command,
        input: &[u8],
    ) -> Result<Output> {
        let location = self.location();
        process::run(sandbox, command, input, |text| {
            text.replace(location, &self.access.public_location())
        })
        .await
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let (mut command, access) = (Command::new("restic"), &self.access);
        command
            .arg("--quiet")
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        match &self.cache {
            Some(directory) => command
                .arg("--cleanup-cache")
                .arg("--cache-dir")
                .arg(directory),
            None => command.arg("--no-cache"),
        };
        command.envs(
            access
                .environment
                .iter()
                .map(|(name, value)| (name, value.reveal())),
        );
        // These would take precedence.
        for name in [
            "RESTIC_PASSWORD_FILE",
            "RESTIC_PASSWORD_COMMAND",
            "RESTIC_REPOSITORY_FILE",
            "RESTIC_KEY_HINT",
        ] {
            command.env_remove(name);
        }
        command.env("RESTIC_REPOSITORY", self.location());
        command.env("RESTIC_PASSWORD", access.password.reveal());
        command
            .envs(access.key.iter().map(|key| ("RESTIC_KEY_HINT", key)))
            .env("TZ", "UTC");
        command
    }
}

fn create_directory(path: &Path) -> io::Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|error| io::Error::other(format!("cannot create {}: {error}", path.display())))
}

/// Reads the ID from the summary of `backup --json`.
fn snapshot_id(output: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Summary {
        snapshot_id: String,
    }
    let mut lines = output.rsplit(|byte| *byte == b'\n');
    let summary = lines.find_map(|line| parse::<Summary>(line).ok())?;
    Some(format!("{:.8}", summary.snapshot_id))
}

fn parse<T: DeserializeOwned>(output: &[u8]) -> Result<T> {
    serde_json::from_slice(output).map_err(|error| ResticError::Output(error.to_string()))
}
