//! `cluster backup` and `restore`: save the whole cluster to a single file, and restore it.

use std::path::PathBuf;
use std::process::ExitCode;

use wharfie_api_types::x::cluster::Restored;
use wharfie_client::url;
use wharfie_output as output;

use super::from_repository::{self, Selection};
use crate::backup::{self, EncryptionArgs, PassphraseArgs, RunningBefore};
use crate::commands::{CommandResult, join, volume};
use crate::deploy;
use crate::project::Context;
use crate::unclean_stops::{FailedHook, Stopped};

/// Back up the cluster: stacks, secrets, configs, certificates and settings
#[derive(Debug, clap::Args)]
pub(super) struct BackupArgs {
    /// Include volume data; containers are stopped while their volumes are copied
    #[arg(long)]
    volumes: bool,
    /// Include the deployed images that no registry has
    #[arg(long)]
    images: bool,
    #[command(flatten)]
    encryption: EncryptionArgs,
    /// File to write, or `-` for standard output
    file: PathBuf,
}

impl BackupArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        let volumes = if self.volumes { "1" } else { "0" };
        let images = if self.images { "1" } else { "0" };
        let path = url(
            "/x/cluster/backup",
            &[("volumes", volumes), ("images", images)],
        );
        let running = RunningBefore::list(&client, &[]).await?;
        (context.stops)
            .watch(&client, Stopped::Any, FailedHook::Warns)
            .await?;
        backup::save(&client, &path, &self.file, &self.encryption).await?;
        if self.images {
            for image in client
                .get::<Vec<String>>("/x/cluster/backup/omitted?images=1")
                .await?
            {
                output::note(format!("warning: the backup does not contain {image}"));
            }
        }
        if self.volumes {
            running.warn_about_stopped(&client).await?;
            for data in client
                .get::<Vec<String>>("/x/cluster/backup/omitted")
                .await?
            {
                output::note(format!("warning: the backup does not contain {data}"));
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Restore a cluster on this host, which must be empty
#[derive(Debug, clap::Args)]
pub(super) struct RestoreArgs {
    /// Only verify that the backup is complete and intact
    #[arg(long)]
    verify: bool,
    #[command(flatten)]
    passphrase: PassphraseArgs,
    /// Advertised address: IP or INTERFACE, with or without a port
    #[arg(long, value_name = "ADDRESS")]
    advertise_addr: Option<String>,
    /// Address to listen on for other nodes [default: 0.0.0.0:2377]
    #[arg(long, value_name = "ADDRESS")]
    listen_addr: Option<String>,
    #[command(flatten)]
    repository: from_repository::Args,
    /// File to read, or `-` for standard input
    #[arg(required_unless_present = "repository", conflicts_with_all = ["repository", "env", "at", "cluster", "skip", "without_workers"])]
    file: Option<PathBuf>,
}

impl RestoreArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let (input, selection) = match &self.file {
            Some(file) => (backup::open(file, self.passphrase)?, None),
            None => {
                let (input, selection) = self.repository.select(&self.passphrase).await?;
                (input, Some(selection))
            }
        };
        if self.verify {
            let mut manifest = wharfie_backup::verify(input)?;
            if let Some(selection) = &selection {
                manifest.volumes = selection.verify_volumes().await?;
            }
            output::line(format!(
                "The backup is complete and intact. It was created at {}.",
                manifest.created
            ));
            print_list("Stacks", &manifest.stacks);
            print_list("Volumes", &manifest.volumes);
            return Ok(ExitCode::SUCCESS);
        }
        context.require_one_host("cluster restore")?;
        let client = context.node().await?;
        let options = [
            ("listen", self.listen_addr),
            ("advertise", self.advertise_addr),
            ("until", selection.as_ref().and_then(Selection::until)),
        ];
        let query: Vec<(&str, &str)> = options
            .iter()
            .filter_map(|(name, value)| Some((*name, value.as_deref()?)))
            .collect();
        let path = url("/x/cluster/restore", &query);
        let body = backup::body_of(input)?;
        let mut restored: Restored = deploy::cancellable(client.upload_json(&path, body)).await?;
        join::wait_for_restart(&client).await?;
        output::line("This host now replaces the host that created the backup.");
        print_list("Stacks", &restored.stacks);
        print_list("Volumes", &restored.volumes);
        let finished = match selection {
            Some(selection) => selection.finish(&client, &mut restored).await,
            None => Ok(()),
        };
        if !restored.worker_volumes.is_empty() {
            let volumes = restored.worker_volumes.iter();
            let volumes: Vec<String> = volumes
                .map(|(volume, node)| format!("{volume} on {node}"))
                .collect();
            print_list(
                "Volumes that were on workers at the time of the backup",
                &volumes,
            );
            output::note(
                "Workers keep their volumes. If a worker is also lost, remove it with `wharfie node rm --force NODE`, and restore its data from this backup with `wharfie volume restore VOLUME FILE`.",
            );
        }
        if !restored.stopped_services.is_empty() {
            output::note(format!(
                "warning: these services are stopped in the backup, and are stopped now even if they were started since: {}.\nStart them with `wharfie -p STACK start SERVICE`, or with `wharfie up -d` if they have no containers.",
                restored.stopped_services.join(", ")
            ));
        }
        note_credentials(&restored);
        if !restored.paused_sources.is_empty() {
            output::note(format!(
                "warning: Git sources are paused: {}. Resume the ones that you still need with `wharfie source resume`.",
                restored.paused_sources.join(", ")
            ));
        }
        if !restored.workers.is_empty() {
            output::note(
                "Workers may have newer data: until all of them have connected, `up` is refused, and containers with data wait unless a worker was still running them. Remove a lost worker with `wharfie node rm --force NODE`.",
            );
            output::note(
                "Workers refuse this host if the manager that created the backup was later demoted or removed, also by `cluster recover`, or if the CA was rotated. If a running worker stays down, run `wharfie leave --force` there, join it again, and keep its data with `wharfie volume adopt`. Then remove its old entry with `wharfie node rm --force ID`.",
            );
            output::note(
                "Workers remove the containers of stacks that were deployed after the backup. The next `up` finds their data.\nHosts that joined after the backup are unknown, and keep running their containers: run `wharfie leave --force` there, and join them again.",
            );
        }
        if !restored.other_managers.is_empty() {
            output::note(format!(
                "warning: the other managers are considered lost: {}. If one is still running, it keeps its containers, and its data is newer than the backup.\nRun `wharfie leave --force` there, join it again, and switch to its data with `wharfie volume adopt`.",
                restored.other_managers.join(", ")
            ));
        }
        for volume in &restored.emptied {
            output::note(format!(
                "warning: the backup lacks this host's data in volume {volume}: the container of its global service starts empty"
            ));
        }
        volume::warn_about_lost_data(&restored.lost);
        finished.map(|()| ExitCode::SUCCESS)
    }
}

/// Reports which credentials from the backup are valid. Any of them may have been revoked after the
/// backup was taken.
fn note_credentials(restored: &Restored) {
    if restored.has_new_join_tokens {
        output::note("The join tokens are new: `wharfie cluster join-token` shows them.");
    }
    if !restored.revoked_tokens.is_empty() {
        output::note(format!(
            "warning: API tokens are not restored: {}. Create the ones that you still need with `wharfie token create`.",
            restored.revoked_tokens.join(", ")
        ));
    }
    if !restored.workers.is_empty() {
        output::note(format!(
            "The cluster trusts the workers in the backup: {}. If you have removed one since, run `wharfie node rm --force NODE` again.",
            restored.workers.join(", ")
        ));
    }
}

fn print_list(title: &str, names: &[String]) {
    if !names.is_empty() {
        output::line(format!("{title}: {}", names.join(", ")));
    }
}
