//! `cluster restore --repository`: restores the cluster's state, and then its volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Cursor, Read};
use std::time::Duration;

use hyper::Method;
use scheduler::backups::new_host::{self, Workers};
use scheduler::state::State;
use wharfie_api_types::x::cluster::Restored;
use wharfie_api_types::x::node::{NodeRemoved, NodeView};
use wharfie_api_types::x::snapshot::RestoreRequest;
use wharfie_backup::choice::{self, At, ChoiceError, VolumeSnapshots};
use wharfie_backup::restic::Restic;
use wharfie_backup::saved_state::SavedState;
use wharfie_client::Client;
use wharfie_model::backup::{
    BackupStatus, CLUSTER_STATE, RepositoryAccess, Snapshot, SnapshotList,
};
use wharfie_model::cluster::Secret;
use wharfie_model::data::Data;
use wharfie_model::node::Role;
use wharfie_model::time::Timestamp;
use wharfie_output as output;
use wharfie_sys::clock::wall_time;
use wharfie_sys::host_paths;
use wharfie_sys::time_format::rfc3339_seconds;

use crate::backup::PassphraseArgs;
use crate::commands::repository::CredentialArgs;
use crate::commands::volume::{self, snapshots};
use crate::error::CliError;

/// The leader restores the volumes of services with `on_node_loss: restore` at the same time.
const ATTEMPTS: usize = 3;
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Args {
    /// Restore the state and its volumes from this backup repository
    #[arg(long, value_name = "LOCATION")]
    repository: Option<String>,
    #[command(flatten)]
    credentials: CredentialArgs,
    /// Restore this cluster, if the repository has several
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// Restore the state and the volumes as they were at this RFC 3339 time, this long ago, or at this snapshot of the state
    #[arg(long, value_name = "TIME", value_parser = |text: &str| At::parse(text, wall_time()))]
    at: Option<At>,
    /// Do without this snapshot, which cannot be read or has an unusable state; may be repeated
    #[arg(long, value_name = "SNAPSHOT")]
    skip: Vec<String>,
    /// Confirm that the workers are lost too, and restore their volumes on this host
    #[arg(long)]
    without_workers: bool,
}

/// The snapshots that a restore uses, and that `--verify` checks.
pub(super) struct Selection {
    access: RepositoryAccess,
    /// Later snapshots of volumes are not wanted.
    until: Option<Timestamp>,
    /// For each volume with `backup` that has data.
    volumes: BTreeMap<String, Result<Snapshot, ChoiceError>>,
    /// The volumes whose containers no node could run, with the reason.
    unplaceable: BTreeMap<String, String>,
    /// The volumes with a `driver` or `driver_opts` that a host without their files would lack.
    unwritable: BTreeSet<String>,
    /// Those of them that this host lacks.
    lacking: BTreeSet<String>,
    workers: Workers,
}

impl Args {
    /// Returns the archive with the cluster's state, and the snapshots that go with it.
    pub(super) async fn select(
        &self,
        passphrase: &PassphraseArgs,
    ) -> Result<(Box<dyn Read + Send>, Selection), CliError> {
        let access = self.access(passphrase)?;
        let restic = Restic::new(access.clone(), None);
        let list = self.without_skipped(restic.snapshots().await?)?;
        let at = self.at.as_ref().unwrap_or(&At::Latest);
        let snapshot = choice::state(&list, self.cluster.as_deref(), at).map_err(with_hint)?;
        let (id, cluster) = (&snapshot.id, &snapshot.cluster);
        let saved = SavedState::read(&restic, snapshot, &access.password).await;
        let SavedState {
            archive,
            manifest,
            state,
        } = saved.map_err(|error| {
            (CliError::from(error).context(format!("cannot use the state in snapshot {id}")))
                .hint(format!("To use the state before it, add `--skip {id}`."))
        })?;
        output::note(format!(
            "Using the state of cluster {cluster} that {} saved at {}.",
            snapshot.node, manifest.created
        ));
        let until = match at {
            At::Latest => None,
            At::Id(_) => Some(snapshot.at),
            At::Time(time) => Some(*time),
        };
        let workers = if self.without_workers {
            Workers::Lost
        } else {
            Workers::Survive
        };
        let devices = (state.volumes.values()).filter_map(|it| it.spec.host_device());
        let with_files: BTreeSet<String> = devices
            .filter(|it| host_paths::has_files(it))
            .map(str::to_owned)
            .collect();
        let unwritable = |paths: BTreeSet<String>| {
            new_host::unwritable(&state, &manifest.node, workers, paths, wall_time())
        };
        let selection = Selection {
            unwritable: unwritable(BTreeSet::new())?,
            lacking: unwritable(with_files)?,
            access,
            until,
            volumes: select_volumes(&list, &state, until),
            unplaceable: new_host::unplaceable(&state, &manifest.node, workers, wall_time())?,
            workers,
        };
        for (volume, reason) in &selection.unplaceable {
            output::note(format!(
                "warning: volume {volume} can only be restored once a node is suitable for its containers. The new host takes the place of {}, which is not: {reason}",
                snapshot.node
            ));
        }
        for volume in selection.unwritable.difference(&selection.lacking) {
            output::note(format!(
                "warning: volume {volume} is not restored from its snapshot: it uses the files that its `device` has on this host, and needs them on any other"
            ));
        }
        Ok((Box::new(Cursor::new(archive)), selection))
    }

    fn access(&self, passphrase: &PassphraseArgs) -> Result<RepositoryAccess, CliError> {
        let location = self
            .repository
            .as_ref()
            .ok_or_else(|| CliError::new("specify a file or --repository"))?;
        if location.starts_with("node:") {
            return Err(CliError::new("a node serves its repository only to its own cluster").hint("Specify the directory `repository` in its data root, as a path or with `sftp:`."));
        }
        let mut access = self.credentials.access(location, &passphrase.read()?)?;
        // Neither restic nor the node runs in this directory.
        if let Some(directory) = access.directory() {
            access.location = Secret::new(std::path::absolute(directory)?.to_string_lossy());
        }
        Ok(access)
    }

    /// A readable snapshot of a volume cannot be skipped: the leader may restore it on its own.
    fn without_skipped(&self, mut list: SnapshotList) -> Result<SnapshotList, CliError> {
        for id in &self.skip {
            let count = list.unreadable.len() + list.snapshots.len();
            list.unreadable.retain(|it| !id.starts_with(it));
            (list.snapshots)
                .retain(|it| !(id.starts_with(&it.id) && it.contents.contains_key(CLUSTER_STATE)));
            if list.unreadable.len() + list.snapshots.len() == count {
                return Err(CliError::new(format!("cannot skip {id}: it is neither an unreadable snapshot nor one of a cluster's state"))
                    .hint("To restore earlier snapshots of the volumes, add `--at TIME`."));
            }
        }
        Ok(list)
    }
}

fn with_hint(error: ChoiceError) -> CliError {
    let hint = match &error {
        ChoiceError::SeveralClusters(_) | ChoiceError::UnknownCluster { .. } => {
            "Select one with `--cluster ID`.".to_owned()
        }
        ChoiceError::Unreadable(ids) => format!(
            "They may have the latest data. To restore without them, add `--skip {}`.",
            ids.join(" --skip ")
        ),
        _ => return error.into(),
    };
    CliError::from(error).hint(hint)
}

/// Selects the snapshots as the restored cluster would.
fn select_volumes(
    list: &SnapshotList,
    state: &State,
    until: Option<Timestamp>,
) -> BTreeMap<String, Result<Snapshot, ChoiceError>> {
    let volumes = (state.volumes.values())
        .filter(|it| it.spec.backup.is_some() && (it.node().is_some() || it.copies.is_lost()));
    let selected = volumes.map(|volume| {
        let name = &volume.spec.name;
        let status = BackupStatus {
            inherited_until: until,
            ..volume.backup_status().forked(wall_time())
        };
        let status = Some(&status);
        (
            name.clone(),
            VolumeSnapshots { list, name, status }
                .replacement()
                .cloned(),
        )
    });
    selected.collect()
}

impl Selection {
    pub(super) fn until(&self) -> Option<String> {
        self.until.map(rfc3339_seconds)
    }

    /// Downloads and authenticates the snapshot of each volume. Returns their names, unless a restore
    /// on this host would refuse one of them.
    pub(super) async fn verify_volumes(&self) -> Result<Vec<String>, CliError> {
        let restic = Restic::new(self.access.clone(), None);
        for (name, snapshot) in &self.volumes {
            let Snapshot { id, at, .. } = snapshot
                .as_ref()
                .map_err(|error| CliError::new(error.to_string()))?;
            output::note(format!(
                "Using snapshot {id} of volume {name}, from {}.",
                rfc3339_seconds(*at)
            ));
            restic.verify(id, name).await.map_err(|error| {
                CliError::from(error).context(format!("cannot read snapshot {id} of volume {name}"))
            })?;
        }
        if !self.lacking.is_empty() {
            let names = Vec::from_iter(self.lacking.iter().cloned());
            return Err(CliError::new(format!(
                "the snapshots are intact, but a restore on this host would leave out the volumes with a `driver` or `driver_opts`: {}",
                names.join(", ")
            ))
            .hint(format!(
                "Their containers would wait. After `cluster restore`:\n{}",
                self.manual_steps(&names)
            )));
        }
        Ok(self.volumes.keys().cloned().collect())
    }

    /// Tells how to recover the volumes that no restore writes to, one on each line.
    fn manual_steps(&self, names: &[String]) -> String {
        let steps = names.iter().map(|name| {
            let snapshot = self.volumes.get(name).and_then(|it| it.as_ref().ok());
            let at = snapshot.map_or("latest", |it| it.id.as_str());
            format!(
                "Run `wharfie volume restore --at {at} --into {name}-copy {name}`, copy the files to the storage of {name}, and run `wharfie volume adopt {name} NODE`."
            )
        });
        Vec::from_iter(steps).join("\n")
    }

    /// Restores the lost volumes, and removes from `restored` what needs no more attention.
    pub(super) async fn finish(
        &self,
        client: &Client,
        restored: &mut Restored,
    ) -> Result<(), CliError> {
        if self.workers == Workers::Lost {
            remove_workers(client, restored).await?;
        }
        restored.worker_volumes.clear();
        // The location or its credentials may have changed since the backup.
        if let Err(error) = client
            .send(Method::PUT, "/x/repository", &self.access)
            .await
        {
            output::note(format!(
                "warning: cannot back up to this repository yet: {error}"
            ));
        }
        let (wanted, mut failure) = (lost_volumes(client).await?, None);
        for name in &wanted {
            let snapshot = self.volumes.get(name).and_then(|it| it.as_ref().ok());
            failure = restore(client, name, snapshot).await.err().or(failure);
        }
        let volumes = volume::fetch(client, &[]).await?;
        restored.lost.retain(|data| {
            !volumes.iter().any(|it| {
                it.name == data.name() && it.status.as_ref().is_some_and(|it| !it.is_lost)
            })
        });
        if restored
            .lost
            .iter()
            .any(|it| matches!(it, Data::HostPath { .. }))
        {
            output::note(format!(
                "Bind mounts are not restored. If `wharfie volume snapshots` lists one, get its files with `wharfie volume restore --at {} --into NAME`.",
                self.until().as_deref().unwrap_or("latest")
            ));
        }
        let Some(error) = failure else {
            return Ok(());
        };
        let (manual, names): (Vec<String>, Vec<String>) =
            (lost_volumes(client).await?.into_iter()).partition(|it| self.unwritable.contains(it));
        let mut hints = Vec::new();
        if !manual.is_empty() {
            hints.push(self.manual_steps(&manual));
        }
        if !names.is_empty() {
            let remedy = if names.iter().any(|it| self.unplaceable.contains_key(it)) {
                "Make this host suitable with `wharfie node update`, for example with `--label-add KEY=VALUE`, or join a node that is."
            } else {
                "Resolve that first."
            };
            hints.push(format!(
                "{remedy} The volumes of services with `on_node_loss: restore` are then restored automatically. For the others, run `wharfie volume restore --at latest {}`.",
                names.join(" ")
            ));
        }
        let error = error.context("the cluster is restored, but not all of its volumes");
        Err(if hints.is_empty() {
            error
        } else {
            error.hint(hints.join("\n"))
        })
    }
}

async fn remove_workers(client: &Client, restored: &mut Restored) -> Result<(), CliError> {
    let nodes: Vec<NodeView> = client.get("/x/nodes").await?;
    for node in nodes.iter().filter(|it| it.role == Role::Worker) {
        let path = format!("/x/nodes/{}", node.id);
        client.call(Method::POST, &format!("{path}/fence")).await?;
        let removed: NodeRemoved = client
            .call_json(Method::DELETE, &format!("{path}?force=1"))
            .await?;
        restored.lost.extend(removed.lost);
    }
    restored.workers.clear();
    Ok(())
}

/// Without a snapshot, the node reports why there is none.
async fn restore(
    client: &Client,
    name: &String,
    snapshot: Option<&Snapshot>,
) -> Result<(), CliError> {
    let (request, mut attempts) = (
        RestoreRequest {
            volumes: vec![name.clone()],
            at: snapshot.map(|it| it.id.clone()),
            ..RestoreRequest::default()
        },
        0,
    );
    loop {
        attempts += 1;
        match snapshots::send_restore(client, &request).await {
            Ok(volumes) => snapshots::print_restored(&volumes),
            Err(error) if error.is_interrupt() => return Err(error),
            Err(_) if !lost_volumes(client).await?.contains(name) => output::line(format!(
                "Restored volume {name}; `wharfie rollout history` shows the time of its snapshot"
            )),
            Err(error) if attempts == ATTEMPTS => return Err(error),
            Err(_) => {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        }
        return Ok(());
    }
}

/// Returns the lost volumes that have `backup`.
async fn lost_volumes(client: &Client) -> Result<Vec<String>, CliError> {
    let volumes = volume::fetch(client, &[]).await?.into_iter();
    Ok(volumes
        .filter(|it| it.status.as_ref().is_some_and(|it| it.is_lost))
        .map(|it| it.name)
        .collect())
}
