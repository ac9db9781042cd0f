//! `source`: manages the Git repositories that the cluster deploys by itself.

mod add;
mod table;

use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use hyper::Method;
use jiff::Timestamp;
use tokio::time::{Instant, sleep};
use wharfie_api_types::x::source::SourceView;
use wharfie_client::{Client, escape};
use wharfie_model::commit::short_commit;
use wharfie_output as output;

use super::CommandResult;
use super::resource::{ListFormat, remove_all};
use crate::deploy::interruptible;
use crate::error::CliError;
use crate::project::Context;

const SOURCES: &str = "/x/sources";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a waiting command tolerates a cluster without a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Deploy stacks from Git repositories
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Deploy a repository as a stack, now and after each push
    Add {
        #[command(flatten)]
        source: Box<add::Args>,
        /// Don't wait for the first deployment
        #[arg(short, long)]
        detach: bool,
    },
    /// List sources, with their commits, failures and drift
    #[command(alias = "list")]
    Ls {
        /// Only display names
        #[arg(short, long)]
        quiet: bool,
        /// Format the output
        #[arg(long, value_enum, default_value = "table")]
        format: ListFormat,
    },
    /// Display the end of the output of a source's last deployment
    Logs {
        /// Name of the source
        name: String,
    },
    /// Deploy the current commit now, even if it has failed, is already deployed, or the source is paused
    Sync {
        /// Name of the source
        name: String,
        /// Don't wait for the deployment
        #[arg(short, long)]
        detach: bool,
    },
    /// Stop deploying new commits
    Pause {
        /// Name of the source
        name: String,
    },
    /// Deploy new commits again
    Resume {
        /// Name of the source
        name: String,
    },
    /// Remove one or more sources; their stacks keep running
    Rm {
        /// Names of the sources
        #[arg(required = true)]
        names: Vec<String>,
    },
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let client = match self.action {
            Action::Add { .. } => context.node().await?,
            _ => context.client().await?,
        };
        match self.action {
            Action::Add { source, detach } => {
                let name = source.run(&client).await?;
                finish(&client, &name, detach).await?;
            }
            Action::Ls { quiet, format } => list(&client, quiet, format).await?,
            Action::Logs { name } => {
                let source: SourceView = client.get(&path(&name)).await?;
                let unfinished =
                    || CliError::new(format!("source {name} has not finished a deployment"));
                output::result(source.status.last.ok_or_else(unfinished)?.log);
            }
            Action::Sync { name, detach } => {
                act(&client, &name, "sync").await?;
                finish(&client, &name, detach).await?;
            }
            Action::Pause { name } => {
                act(&client, &name, "pause").await?;
                output::line(name);
            }
            Action::Resume { name } => {
                act(&client, &name, "resume").await?;
                output::line(name);
            }
            Action::Rm { names } => return remove_all(&client, &names, path).await,
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn path(name: &str) -> String {
    format!("{SOURCES}/{}", escape(name))
}

async fn act(client: &Client, name: &str, verb: &str) -> Result<(), CliError> {
    let path = format!("{}/{verb}", path(name));
    Ok(client.call(Method::POST, &path).await?)
}

async fn list(client: &Client, quiet: bool, format: ListFormat) -> Result<(), CliError> {
    let sources: Vec<SourceView> = client.get(SOURCES).await?;
    if !quiet && format == ListFormat::Table {
        output::result(table::render(&sources, Timestamp::now()));
        return Ok(());
    }
    for source in &sources {
        if quiet {
            output::line(&source.name);
        } else {
            output::line(serde_json::to_string(source)?);
        }
    }
    Ok(())
}

/// Prints the source's name, or waits for the sync that was just requested and prints its result.
async fn finish(client: &Client, name: &str, detach: bool) -> Result<(), CliError> {
    if detach {
        output::line(name);
        return Ok(());
    }
    let (request, source) = interruptible(wait(client, name)).await?;
    let status = source.status;
    let Some(last) = status.last.filter(|last| last.request >= request) else {
        return Err(CliError::new(match status.fetch_error {
            Some(reason) => format!("cannot sync source {name}: {reason}"),
            None => format!("source {name} was paused before it had deployed"),
        }));
    };
    output::note(last.log.trim_end());
    let commit = short_commit(&last.commit);
    if let Some(reason) = last.error {
        let hint = format!(
            "Push a fix, or try again with `wharfie source sync {name}`. To change the source's options, repeat `wharfie source add` with --replace."
        );
        let message = if last.log.contains(&reason) {
            format!("commit {commit} failed")
        } else {
            format!("commit {commit} failed: {reason}")
        };
        return Err(CliError::new(message).hint(hint));
    }
    output::line(format!("{name}: deployed commit {commit}"));
    Ok(())
}

/// Waits until the leader has answered the latest `sync`. Returns the number of that request, and the source.
async fn wait(client: &Client, name: &str) -> Result<(u64, SourceView), CliError> {
    let (mut request, mut shown, mut answered_at) = (None, None, Instant::now());
    loop {
        match client.get::<SourceView>(&path(name)).await {
            Ok(source) => {
                answered_at = Instant::now();
                let request = *request.get_or_insert(source.status.forced);
                if source.status.answered >= request {
                    return Ok((request, source));
                }
                let running = source.status.running.map(|running| running.commit);
                if let Some(commit) = running.filter(|commit| shown.as_ref() != Some(commit)) {
                    output::note(format!(
                        "{name}: deploying commit {}",
                        short_commit(&commit)
                    ));
                    shown = Some(commit);
                }
            }
            Err(error)
                if error.status() == Some(503) && answered_at.elapsed() < ELECTION_TIMEOUT => {}
            Err(error) => return Err(error.into()),
        }
        sleep(POLL_INTERVAL).await;
    }
}
