//! `repository`: sets the restic repository that gets the cluster's backups.

use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use wharfie_api_types::x::snapshot::RepositoryView;
use wharfie_backup::choice;
use wharfie_client::Client;
use wharfie_model::backup::{RepositoryAccess, SnapshotList};
use wharfie_model::cluster::Secret;
use wharfie_output as output;

use super::CommandResult;
use crate::backup::PassphraseArgs;
use crate::error::CliError;
use crate::project::Context;

const PATH: &str = "/x/repository";

/// Manage the backup repository
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Set the repository, and create it if it does not exist
    Set {
        #[command(flatten)]
        passphrase: PassphraseArgs,
        #[command(flatten)]
        credentials: CredentialArgs,
        /// `node:NAME`, or as for restic: `s3:HOST/BUCKET`, `sftp:USER@HOST:PATH`, `rest:URL`, or a directory
        location: String,
    },
    /// Display the repository, and any problems with backups
    Inspect,
    /// Stop using the repository; its snapshots are kept
    Unset,
}

#[derive(Debug, clap::Args)]
pub(super) struct CredentialArgs {
    /// Set an environment variable for restic, or pass on one of yours; may be repeated
    #[arg(short, long, value_name = "KEY[=VALUE]")]
    env: Vec<String>,
}

impl CredentialArgs {
    pub(super) fn access(
        &self,
        location: &str,
        passphrase: &str,
    ) -> Result<RepositoryAccess, CliError> {
        let variable = |text: &String| match text.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), Secret::new(value))),
            None => (std::env::var(text).map(|value| (text.clone(), Secret::new(value))))
                .map_err(|_| CliError::new(format!("the variable {text} is not set"))),
        };
        Ok(RepositoryAccess {
            location: Secret::new(location),
            password: Secret::new(passphrase),
            key: None,
            node: None,
            environment: self.env.iter().map(variable).collect::<Result<_, _>>()?,
        })
    }
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match self.command {
            Command::Set {
                passphrase,
                credentials,
                location,
            } => {
                let access = credentials.access(&location, &passphrase.read_new()?)?;
                let client = context.node().await?;
                let cluster = set(&client, &access).await?.cluster;
                output::line(access.public_location());
                output::note(format!(
                    "Keep the passphrase somewhere else: without it, the backups cannot be restored. This cluster's ID in the repository is {cluster}.",
                ));
                warn_about_other_clusters(&client, &cluster).await?;
            }
            Command::Inspect => {
                let view: RepositoryView = context.client().await?.get(PATH).await?;
                output::line(serde_json::to_string_pretty(&view)?);
            }
            Command::Unset => context.client().await?.call(Method::DELETE, PATH).await?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Warns if the snapshots are left behind: a disk that is not mounted looks like a new location.
async fn set(client: &Client, access: &RepositoryAccess) -> Result<RepositoryView, CliError> {
    let previous = match client.get::<RepositoryView>(PATH).await {
        Err(error) if error.status() == Some(409) => None,
        found => Some(found?),
    };
    client.send(Method::PUT, PATH, access).await?;
    let current: RepositoryView = client.get(PATH).await?;
    if let Some(previous) = previous.filter(|it| it.id != current.id) {
        output::note(format!(
            "warning: this is not the repository that was at {}, and lacks its snapshots. If its storage is not mounted, mount it and run this command again",
            previous.location
        ));
    }
    Ok(current)
}

async fn warn_about_other_clusters(client: &Client, own: &str) -> Result<(), CliError> {
    let list: SnapshotList = client.get("/x/snapshots").await?;
    if let Err(error) = choice::check_readable(&list) {
        output::note(format!("warning: {error}"));
    }
    let mut others = choice::clusters(&list);
    others.remove(own);
    if !others.is_empty() {
        output::note(format!(
            "warning: the repository has the backups of other clusters, which this one can read and delete:\n  - {}\nTo bring one back, run `wharfie cluster restore --repository LOCATION --cluster ID` on an empty host.",
            Vec::from_iter(others.into_values()).join("\n  - ")
        ));
    }
    Ok(())
}
