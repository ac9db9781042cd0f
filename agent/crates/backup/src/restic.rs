//! Runs restic 0.14 or later for the backup repository.
//!
//! A snapshot has one top-level directory for each of its volumes, or the file [`CLUSTER_STATE`]. Its
//! tags are `wharfie`, and `NAME` and `NAME@SERIES` for each of them. Other snapshots are left alone.
//!
//! Reading takes no lock, so that a restore works with a repository that is full, locked or read-only.

mod process;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::process::Command;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use wharfie_model::backup::{CLUSTER_STATE, RepositoryAccess, Snapshot};
use wharfie_model::cluster::Secret;
use wharfie_model::time::Timestamp;
use wharfie_sys::time_format;

pub use self::process::ResticError;

const TAG: &str = "wharfie";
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

/// The description of a snapshot to take: see [`Snapshot`].
pub struct NewSnapshot<'a> {
    pub at: Timestamp,
    pub node: &'a str,
    pub contents: &'a BTreeMap<String, Timestamp>,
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
        let add = [
            "key",
            "add",
            "--user",
            TAG,
            "--new-password-file",
            "/dev/stdin",
        ];
        self.write(&add, password.reveal().as_bytes()).await?;
        let mut new = self.clone();
        (new.access.password, new.access.key) = (password, None);
        let keys: Vec<Key> = parse(&new.read(&["key", "list", "--json"]).await?)?;
        new.access.key = keys.into_iter().find(|key| key.current).map(|key| key.id);
        Ok(new.access)
    }

    /// Returns our snapshots, oldest first.
    pub async fn snapshots(&self) -> Result<Vec<Snapshot>> {
        #[derive(Deserialize)]
        struct Listed {
            short_id: String,
            time: String,
            hostname: String,
            tags: Vec<String>,
        }
        let content = |tag: &String| {
            let (name, series) = tag.split_once('@')?;
            Some((name.to_owned(), Timestamp::from_nanos(series.parse().ok()?)))
        };
        let mut snapshots = Vec::new();
        for listed in
            parse::<Vec<Listed>>(&self.read(&["snapshots", "--json", "--tag", TAG]).await?)?
        {
            snapshots.push(Snapshot {
                at: time_format::parse(&listed.time, Timestamp::EPOCH)
                    .ok_or(ResticError::Output(listed.time))?,
                id: listed.short_id,
                node: listed.hostname,
                contents: listed.tags.iter().filter_map(content).collect(),
            });
        }
        snapshots.sort_by_key(|it| it.at);
        Ok(snapshots)
    }

    /// Backs up subdirectories of `parent`. restic inherits `lock`, and so holds it even if this process dies.
    pub async fn back_up(
        &self,
        snapshot: NewSnapshot<'_>,
        parent: &Path,
        lock: &File,
    ) -> Result<Snapshot> {
        let command = || {
            let mut command = self.backup_command(&snapshot);
            command
                .current_dir(parent)
                .stdin(lock.try_clone()?)
                .args(snapshot.contents.keys());
            Ok(command)
        };
        let result = self.with_lock(command, &[]).await;
        // restic has stored what it could read, which must not pass for a backup.
        if let Err(ResticError::Failed { output, .. }) = &result
            && let Ok(partial) = taken(&snapshot, output)
        {
            self.write(&["forget", &partial.id], &[]).await?;
        }
        taken(&snapshot, &result?)
    }

    pub async fn back_up_state(&self, snapshot: NewSnapshot<'_>, file: &[u8]) -> Result<Snapshot> {
        // A pipe would not do: if this process died, restic would take the truncated input for the file.
        let directory = tempfile::tempdir()?;
        std::fs::write(directory.path().join(CLUSTER_STATE), file)?;
        self.back_up(snapshot, directory.path(), &File::open(directory.path())?)
            .await
    }

    pub async fn read_state(&self, snapshot: &str) -> Result<Vec<u8>> {
        self.read(&["dump", snapshot, &format!("/{CLUSTER_STATE}")])
            .await
    }

    /// Restores a volume as `parent/NAME`.
    pub async fn restore(&self, snapshot: &str, name: &str, parent: &Path) -> Result<()> {
        let help = self.read(&["restore", "--help"]).await?;
        let mut command = self.command(&[
            "restore",
            "--no-lock",
            snapshot,
            "--include",
            &format!("/{name}"),
        ]);
        command.arg("--target").arg(parent);
        // Since restic 0.15.
        command.args(
            String::from_utf8_lossy(&help)
                .contains("--sparse")
                .then_some("--sparse"),
        );
        self.run(command, &[]).await.map(drop)
    }

    /// Downloads, authenticates and discards all files of a volume.
    pub async fn verify(&self, snapshot: &str, name: &str) -> Result<()> {
        let mut command = self.command(&[
            "dump",
            "--no-lock",
            "--no-cache",
            snapshot,
            &format!("/{name}"),
        ]);
        command.stdout(Stdio::null());
        self.run(command, &[]).await.map(drop)
    }

    /// Deletes snapshots, and the data that only they have.
    pub async fn forget(&self, snapshots: &[&str]) -> Result<()> {
        self.write(&[&["forget", "--prune"], snapshots].concat(), &[])
            .await
            .map(drop)
    }

    fn backup_command(&self, snapshot: &NewSnapshot<'_>) -> Command {
        let time = time_format::rfc3339(snapshot.at)
            .replace('T', " ")
            .replace('Z', "");
        let mut command = self.command(&[
            "backup",
            "--json",
            "--host",
            snapshot.node,
            "--time",
            &time,
            "--tag",
            TAG,
        ]);
        for (name, series) in snapshot.contents {
            command.args([
                "--tag",
                name,
                "--tag",
                &format!("{name}@{}", series.as_nanos()),
            ]);
        }
        command
    }

    async fn read(&self, arguments: &[&str]) -> Result<Vec<u8>> {
        self.run(self.command(&[arguments, &["--no-lock"]].concat()), &[])
            .await
    }

    async fn write(&self, arguments: &[&str], input: &[u8]) -> Result<Vec<u8>> {
        self.with_lock(|| Ok(self.command(arguments)), input).await
    }

    async fn with_lock(
        &self,
        command: impl Fn() -> Result<Command>,
        input: &[u8],
    ) -> Result<Vec<u8>> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match self.run(command()?, input).await {
                Err(error) if error.says("already locked") && Instant::now() < deadline => {
                    // This removes only the locks of programs that have died.
                    self.run(self.command(&["unlock"]), &[]).await?;
                    sleep(LOCK_RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }

    async fn run(&self, command: Command, input: &[u8]) -> Result<Vec<u8>> {
        let location = self.location();
        process::run(command, input, |text| {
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

/// Reads the ID from the summary of `backup --json`.
fn taken(snapshot: &NewSnapshot<'_>, output: &[u8]) -> Result<Snapshot> {
    #[derive(Deserialize)]
    struct Summary {
        snapshot_id: String,
    }
    let summary = output
        .rsplit(|byte| *byte == b'\n')
        .find_map(|line| parse::<Summary>(line).ok());
    let summary = summary.ok_or_else(|| ResticError::Output("no snapshot ID".to_owned()))?;
    Ok(Snapshot {
        id: format!("{:.8}", summary.snapshot_id),
        at: snapshot.at,
        node: snapshot.node.to_owned(),
        contents: snapshot.contents.clone(),
    })
}

fn parse<T: DeserializeOwned>(output: &[u8]) -> Result<T> {
    serde_json::from_slice(output).map_err(|error| ResticError::Output(error.to_string()))
}

/// Selects a snapshot of a volume. `at` is `latest`, an ID, an RFC 3339 time, or a duration before `now`.
/// Snapshots of the given series take precedence.
///
/// # Errors
///
/// Returns a message if there is no such snapshot.
pub fn select<'a>(
    snapshots: &'a [Snapshot],
    name: &str,
    series: Option<Timestamp>,
    at: &str,
    now: Timestamp,
) -> std::result::Result<&'a Snapshot, String> {
    let own = || snapshots.iter().filter(|it| it.contents.contains_key(name));
    let subject = if name == CLUSTER_STATE {
        "a cluster".to_owned()
    } else {
        format!("volume {name}")
    };
    let oldest = own()
        .next()
        .ok_or_else(|| format!("the repository has no snapshot of {subject}"))?;
    if at.bytes().all(|byte| byte.is_ascii_hexdigit()) && at.len() >= oldest.id.len() {
        return own()
            .find(|it| at.starts_with(&it.id))
            .ok_or_else(|| format!("there is no snapshot {at} of {subject}"));
    }
    // Lists show whole seconds.
    let limit = match (at, time_format::parse(at, now)) {
        ("latest", _) => u64::MAX,
        (_, Some(time)) => time_format::unix_seconds(time),
        (_, None) => {
            return Err(format!(
                "`{at}` is not `latest`, a snapshot ID, a time such as 2027-01-31T08:00:00Z, or an age such as 36h"
            ));
        }
    };
    let earlier = own().filter(|it| time_format::unix_seconds(it.at) <= limit);
    (earlier.max_by_key(|it| (it.contents.get(name).copied() == series, it.at))).ok_or_else(|| {
        format!(
            "the oldest snapshot of {subject} is from {}",
            time_format::rfc3339_seconds(oldest.at)
        )
    })
}
