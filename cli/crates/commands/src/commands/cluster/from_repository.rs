//! `cluster restore --repository`: restores the cluster's state, and then its volumes.

use std::io::{Cursor, Read};
use std::time::Duration;

use hyper::Method;
use scheduler::state::State;
use wharfie_api_types::x::cluster::Restored;
use wharfie_api_types::x::node::{NodeRemoved, NodeView};
use wharfie_api_types::x::snapshot::RestoreRequest;
use wharfie_backup::restic::{Restic, select};
use wharfie_client::Client;
use wharfie_model::backup::{CLUSTER_STATE, RepositoryAccess};
use wharfie_model::data::Data;
use wharfie_model::node::Role;
use wharfie_output as output;
use wharfie_sys::clock::wall_time;
use wharfie_sys::time_format::{self, rfc3339_seconds};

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
    /// Restore the state and the volumes as they were at this RFC 3339 time, or this long ago
    #[arg(long, value_name = "TIME", value_parser = absolute_time)]
    pub(super) at: Option<String>,
    /// Confirm that the workers are lost too, and restore their volumes on this host
    #[arg(long)]
    without_workers: bool,
}

impl Args {
    pub(super) fn access(&self, passphrase: &PassphraseArgs) -> Result<RepositoryAccess, CliError> {
        let location = self
            .repository
            .as_ref()
            .ok_or_else(|| CliError::new("specify a file or --repository"))?;
        if location.starts_with("node:") {
            return Err(CliError::new("a node serves its repository only to its own cluster").hint("Specify the directory `repository` in its data root, as a path or with `sftp:`."));
        }
        self.credentials.access(location, &passphrase.read()?)
    }

    pub(super) async fn download(
        &self,
        access: &RepositoryAccess,
    ) -> Result<Box<dyn Read + Send>, CliError> {
        let restic = Restic::new(access.clone(), None);
        let (all, at) = (
            restic.snapshots().await?,
            self.at.as_deref().unwrap_or("latest"),
        );
        let snapshot = select(&all, CLUSTER_STATE, None, at, wall_time()).map_err(CliError::new)?;
        output::note(format!(
            "Using the state that {} saved at {}.",
            snapshot.node,
            rfc3339_seconds(snapshot.at)
        ));
        let (file, passphrase) = (
            restic.read_state(&snapshot.id).await?,
            access.password.reveal().to_owned(),
        );
        Ok(wharfie_backup::open(Cursor::new(file), move || {
            Ok(passphrase)
        })?)
    }

    /// Downloads and authenticates a snapshot of each volume that a restore would need. Returns their names.
    pub(super) async fn verify_volumes(
        &self,
        access: &RepositoryAccess,
        state: &State,
    ) -> Result<Vec<String>, CliError> {
        let (restic, at) = (
            Restic::new(access.clone(), None),
            self.at.as_deref().unwrap_or("latest"),
        );
        let (all, mut names) = (restic.snapshots().await?, Vec::new());
        for volume in state
            .volumes
            .values()
            .filter(|it| it.spec.backup.is_some() && it.node.is_some())
        {
            let (name, status) = (&volume.spec.name, volume.backup_status());
            let is_own = |series: &_| *series == status.series || Some(*series) == status.inherited;
            let own = Vec::from_iter(
                all.iter()
                    .filter(|it| it.contents.get(name).is_some_and(is_own))
                    .cloned(),
            );
            let snapshot =
                select(&own, name, Some(status.series), at, wall_time()).map_err(CliError::new)?;
            let verified = restic.verify(&snapshot.id, name).await;
            verified.map_err(|error| {
                CliError::new(format!(
                    "cannot read snapshot {} of volume {name}: {error}",
                    snapshot.id
                ))
            })?;
            names.push(name.clone());
        }
        Ok(names)
    }

    /// Restores the lost volumes, and removes from `restored` what needs no more attention.
    pub(super) async fn finish(
        &self,
        client: &Client,
        access: &RepositoryAccess,
        restored: &mut Restored,
    ) -> Result<(), CliError> {
        if self.without_workers {
            remove_workers(client, restored).await?;
        }
        restored.worker_volumes.clear();
        // The location or its credentials may have changed since the backup.
        if let Err(error) = client.send(Method::PUT, "/x/repository", access).await {
            output::note(format!(
                "warning: the repository keeps its settings from the backup: {error}"
            ));
        }
        let (wanted, mut failure) = (lost_volumes(client).await?, None);
        for name in &wanted {
            failure = restore(client, name).await.err().or(failure);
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
                self.at.as_deref().unwrap_or("latest")
            ));
        }
        let Some(error) = failure else {
            return Ok(());
        };
        let names = lost_volumes(client).await?.join(" ");
        Err(error
            .context("the cluster is restored, but not all of its volumes")
            .hint(format!(
                "Once that is resolved, run `wharfie volume restore --at latest {names}`."
            )))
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

async fn restore(client: &Client, name: &String) -> Result<(), CliError> {
    let (request, mut attempts) = (
        RestoreRequest {
            volumes: vec![name.clone()],
            ..RestoreRequest::default()
        },
        0,
    );
    loop {
        attempts += 1;
        match snapshots::send_restore(client, &request).await {
            Ok(volumes) => snapshots::print_restored(&volumes),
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

fn absolute_time(text: &str) -> Result<String, &'static str> {
    time_format::parse(text, wall_time())
        .map(rfc3339_seconds)
        .ok_or("expected a time such as 2027-01-31T08:00:00Z, or an age such as 36h")
}
