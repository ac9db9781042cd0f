//! `volume backup`, `restore`, `move`, `adopt` and `discard`: manage volume data.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use hyper::Method;
use wharfie_api_types::docker::volume::VolumeInspect;
use wharfie_api_types::x::snapshot::RestoreRequest;
use wharfie_api_types::x::volume::{AdoptRequest, DiscardRequest, MoveRequest};
use wharfie_client::{ApiError, Client, escape, url};
use wharfie_model::data::Data;
use wharfie_output as output;

use crate::backup::{self, EncryptionArgs, PassphraseArgs, RunningBefore};
use crate::commands::CommandResult;
use crate::deploy;
use crate::error::CliError;
use crate::project::Context;
use crate::unclean_stops::{FailedHook, Stopped};
use crate::volume_move;

/// Back up a volume's data; containers that use it are stopped or paused meanwhile
#[derive(Debug, clap::Args)]
pub(super) struct BackupArgs {
    /// Pause the containers instead of stopping them; the data is only crash-consistent
    #[arg(long)]
    pause: bool,
    #[command(flatten)]
    encryption: EncryptionArgs,
    volume: String,
    /// Compressed tar archive to write, or `-` for standard output
    file: PathBuf,
}

impl BackupArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        let pause = if self.pause { "1" } else { "0" };
        let path = url(&archive_path(&self.volume), &[("pause", pause)]);
        let running = RunningBefore::list(&client, std::slice::from_ref(&self.volume)).await?;
        (context.stops)
            .watch(&client, Stopped::Any, FailedHook::Warns)
            .await?;
        let volume: VolumeInspect =
            (client.get(&format!("/volumes/{}", escape(&self.volume)))).await?;
        backup::save(&client, &path, &self.file, &self.encryption).await?;
        if volume.options.is_some_and(|options| !options.is_empty()) {
            output::note(format!(
                "warning: `wharfie volume restore` does not write to the device of volume {}. Restore this backup under another name, or unpack it on the device with `tar` if it is not encrypted.",
                volume.name
            ));
        }
        running.warn_about_stopped(&client).await?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Replace a volume's data with a backup or a snapshot; containers that use it are stopped meanwhile
#[derive(Debug, clap::Args)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    passphrase: PassphraseArgs,
    /// Restore from the backup repository: `latest`, a snapshot ID, an RFC 3339 time, or an age such as `2h`
    #[arg(long, value_name = "TIME", conflicts_with = "passphrase_file")]
    at: Option<String>,
    /// Restore the snapshot into this volume instead
    #[arg(long, value_name = "VOLUME", requires = "at")]
    into: Option<String>,
    /// Confirm that the volume's host is off, and restore the snapshot on another node
    #[arg(long, requires = "at", conflicts_with = "into")]
    fence: bool,
    /// Do not prompt before data is replaced
    #[arg(short, long)]
    yes: bool,
    /// Volume to restore; created if it does not exist
    volume: String,
    /// Tar archive to read, optionally compressed, or `-` for standard input. With --at: more volumes
    #[arg(required_unless_present = "at")]
    file: Vec<PathBuf>,
}

impl RestoreArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        if self.at.is_some() {
            let others = self.file.iter().map(|it| it.display().to_string());
            let volumes = std::iter::once(self.volume).chain(others).collect();
            let request = RestoreRequest {
                volumes,
                at: self.at,
                into: self.into,
                fence: self.fence,
                ..RestoreRequest::default()
            };
            let client = context.client().await?;
            (context.stops)
                .watch(&client, Stopped::Any, FailedHook::Warns)
                .await?;
            return super::snapshots::restore(&client, request, self.yes).await;
        }
        let [file] = self.file.as_slice() else {
            return Err(CliError::new("specify one volume and one file"));
        };
        let input = backup::open(file, self.passphrase)?;
        let client = context.node().await?;
        let (path, body) = (archive_path(&self.volume), backup::body_of(input)?);
        if !self.yes && !client.is_dry_run() {
            confirm_replacement(&client, &self.volume, file).await?;
        }
        let running = RunningBefore::list(&client, std::slice::from_ref(&self.volume)).await?;
        (context.stops)
            .watch(&client, Stopped::Any, FailedHook::Warns)
            .await?;
        deploy::cancellable(client.upload(&path, body)).await?;
        running.warn_about_stopped(&client).await?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Asks before a file replaces the data of an existing volume.
async fn confirm_replacement(client: &Client, volume: &str, file: &Path) -> Result<(), CliError> {
    let path = format!("/volumes/{}", escape(volume));
    if client.get_optional::<VolumeInspect>(&path).await?.is_none() {
        return Ok(());
    }
    if file == Path::new("-") {
        let message = format!(
            "nothing was restored: volume {volume} exists, and standard input cannot answer a prompt"
        );
        return Err(CliError::new(message).hint("Add -y to replace its data."));
    }
    super::snapshots::ask(&format!(
        "WARNING! This will replace all data in volume {volume} with {}.",
        file.display()
    ))
}

/// Move volumes and bind mounts to another node, along with the containers that use them
#[derive(Debug, clap::Args)]
pub(super) struct MoveArgs {
    /// Overwrite an existing copy of the data on the node
    #[arg(long)]
    overwrite: bool,
    /// Name of a volume, source path of a bind mount, or name of a container with anonymous volumes
    #[arg(required = true, value_name = "VOLUME")]
    volumes: Vec<String>,
    #[arg(required = true)]
    node: String,
}

impl MoveArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        let request = MoveRequest {
            volumes: (self.volumes.iter().map(|data| data_name(data))).collect::<Result<_, _>>()?,
            node: self.node,
            overwrite: self.overwrite,
        };
        (context.stops)
            .watch(&client, Stopped::Any, FailedHook::Warns)
            .await?;
        volume_move::run(&client, &request).await?;
        for volume in &self.volumes {
            output::line(volume);
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Use a node's existing files as the data of a volume or bind mount
#[derive(Debug, clap::Args)]
pub(super) struct AdoptArgs {
    /// Name of a volume, source path of a bind mount, or name of a container with anonymous volumes
    data: String,
    node: String,
}

impl AdoptArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        let request = AdoptRequest {
            name: data_name(&self.data)?,
            node: self.node,
        };
        client
            .send(Method::POST, "/x/volumes/adopt", &request)
            .await?;
        output::line(&self.data);
        Ok(ExitCode::SUCCESS)
    }
}

/// Discard lost data, or release an unused bind mount from its node, so that its containers can
/// start without it
#[derive(Debug, clap::Args)]
pub(super) struct DiscardArgs {
    /// Name of a volume, source path of a bind mount, or name of a container with anonymous volumes
    #[arg(required = true)]
    data: Vec<String>,
}

impl DiscardArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        for data in &self.data {
            let name = data_name(data)?;
            let request = DiscardRequest { name };
            match client
                .send(Method::POST, "/x/volumes/discard", &request)
                .await
            {
                Ok(()) => output::line(data),
                Err(ApiError::DryRun) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Warns about data that no longer exists on any node, and lists the ways to proceed.
pub(in crate::commands) fn warn_about_lost_data(lost: &[Data]) {
    for data in lost {
        output::note(format!("warning: no node has the data of {data}"));
    }
    if !lost.is_empty() {
        output::note(
            "Containers that need this data wait for it. Recover it with `wharfie volume restore` or `wharfie volume adopt`, or discard it with `wharfie volume discard`.",
        );
    }
}

/// Makes a path absolute. Volume and container names are left as is: they contain no slash and do
/// not begin with a dot.
fn data_name(text: &str) -> std::io::Result<String> {
    if !text.contains('/') && !text.starts_with('.') {
        return Ok(text.to_owned());
    }
    let path: PathBuf = std::path::absolute(text)?.components().collect();
    Ok(path.display().to_string())
}

fn archive_path(volume: &str) -> String {
    format!("/x/volumes/{}/archive", escape(volume))
}
