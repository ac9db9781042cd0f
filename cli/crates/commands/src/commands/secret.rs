//! `secret`: manages the secrets and configs that stacks refer to with `external: true`.

use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use hyper::Method;
use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::docker::secret::{SecretCreated, SecretInspect, SecretSpec};
use wharfie_api_types::x::stack::ContentRollout;
use wharfie_client::{Client, escape};
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::template::{RowFormat, parse_inspect_format};

use super::CommandResult;
use super::resource::{Filter, filtered, inspect_all, label_list, parse_labels, remove_all};
use crate::converge::{self, AcceptedDeployment};
use crate::deploy::interruptible;
use crate::error::CliError;
use crate::project::Context;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Manage external secrets and configs
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Manage configs instead of secrets
    #[arg(long, global = true)]
    config: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a secret from a file or STDIN
    Create {
        /// Secret labels (KEY=VALUE); may be repeated
        #[arg(short, long = "label", value_name = "KEY=VALUE")]
        labels: Vec<String>,
        /// Replace its content if it exists, and update the services that use it
        #[arg(long)]
        replace: bool,
        name: String,
        /// File to read, `-` for STDIN
        #[arg(default_value = "-")]
        file: PathBuf,
    },
    /// List secrets, including stack secrets
    #[command(alias = "list")]
    Ls {
        /// Filter output based on conditions provided, such as label=KEY; may be repeated
        #[arg(short, long, value_name = "KEY=VALUE")]
        filter: Vec<Filter>,
        /// Only display names
        #[arg(short, long)]
        quiet: bool,
        /// Format output as `table`, `json`, or with a template such as `{{.Name}}`
        #[arg(long, default_value = "table")]
        format: RowFormat,
    },
    /// Remove one or more secrets
    Rm {
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Display detailed information on one or more secrets (never their contents)
    Inspect {
        /// Format output with a template such as `{{.Spec.Name}}`, or as `json`
        #[arg(short, long, value_parser = parse_inspect_format)]
        format: Option<RowFormat>,
        #[arg(required = true)]
        names: Vec<String>,
    },
}

/// The fields of a secret or a config that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SecretFields<'a> {
    created_at: &'a str,
    #[serde(rename = "ID")]
    id: &'a str,
    labels: String,
    name: &'a str,
    updated_at: &'a str,
}

fn row(secret: &SecretInspect) -> Value {
    sorted_json::to_value(&SecretFields {
        created_at: &secret.created_at,
        id: &secret.id,
        labels: label_list(&secret.spec.labels),
        name: &secret.spec.name,
        updated_at: &secret.updated_at,
    })
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let path = if self.config { "/configs" } else { "/secrets" };
        match self.command {
            Command::Create {
                labels,
                replace,
                name,
                file,
            } => {
                let body = SecretSpec {
                    name,
                    labels: parse_labels(&labels),
                    data: Some(STANDARD.encode(read(&file)?)),
                    ..SecretSpec::default()
                };
                let client = context.node().await?;
                if replace {
                    let path = format!("/x{path}");
                    let rollouts: Vec<ContentRollout> =
                        client.send_json(Method::PUT, &path, &body).await?;
                    for rollout in &rollouts {
                        interruptible(wait_for(&client, rollout)).await?;
                    }
                } else {
                    let path = format!("{path}/create");
                    let _: SecretCreated = client.send_json(Method::POST, &path, &body).await?;
                }
                output::line(&body.name);
                Ok(ExitCode::SUCCESS)
            }
            Command::Ls {
                filter,
                quiet,
                format,
            } => {
                let secrets: Vec<SecretInspect> = match context.existing_node().await? {
                    Some(client) => client.get(&filtered(path, &filter)).await?,
                    None => Vec::new(),
                };
                if quiet {
                    let names = secrets.iter().map(|secret| &secret.spec.name);
                    names.for_each(output::line);
                } else {
                    let rows = secrets.iter().map(row).collect();
                    output::result(format.list(&[], &["Name", "CreatedAt"], rows)?);
                }
                Ok(ExitCode::SUCCESS)
            }
            Command::Rm { names } => {
                remove_all(&context.client().await?, &names, |it| {
                    format!("{path}/{}", escape(it))
                })
                .await
            }
            Command::Inspect { format, names } => {
                let path = |name: &str| format!("{path}/{}", escape(name));
                inspect_all(&context.client().await?, &names, format.as_ref(), path).await
            }
        }
    }
}

/// Waits until the services have the new content.
async fn wait_for(client: &Client, rollout: &ContentRollout) -> Result<(), CliError> {
    let (stack, scope) = (&rollout.stack, rollout.services.as_slice());
    output::note(format!("Updating {} in project {stack}", scope.join(", ")));
    let revision = rollout.revision;
    let accepted = AcceptedDeployment { revision, scope };
    loop {
        let status = converge::status(client, stack).await?;
        if !accepted.is_undecided(&status) {
            let checked = accepted.check_not_failed(&status);
            return checked.map_err(|it| {
                it.context(format!(
                    "the content was replaced, but project {stack} does not use it"
                ))
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn read(file: &Path) -> Result<Vec<u8>, CliError> {
    let failed =
        |error: io::Error| CliError::new(format!("cannot read {}: {error}", file.display()));
    if file != Path::new("-") {
        return fs::read(file).map_err(failed);
    }
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes).map_err(failed)?;
    Ok(bytes)
}
