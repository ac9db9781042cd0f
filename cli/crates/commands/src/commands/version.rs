//! `version`: prints wharfie's version and, with a template, the node's version too.

use std::process::ExitCode;
use std::str::FromStr;

use serde::Serialize;
use serde_json::Value;
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::template::{FormatError, RowFormat, parse_inspect_format};

use super::CommandResult;
use crate::error::CliError;
use crate::project::Context;

/// Show the wharfie version information
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Show only the version number
    #[arg(long)]
    short: bool,
    /// Format output as `pretty`, `json`, or with a template such as `{{.Server.Version}}`
    #[arg(short, long, default_value = "pretty")]
    format: VersionFormat,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum VersionFormat {
    Pretty,
    Rows(RowFormat),
}

impl FromStr for VersionFormat {
    type Err = FormatError;

    fn from_str(text: &str) -> Result<Self, FormatError> {
        match text {
            "pretty" | "" => Ok(Self::Pretty),
            _ => parse_inspect_format(text).map(Self::Rows),
        }
    }
}

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The output of `--format json`.
#[derive(Serialize)]
struct VersionOnly<'a> {
    version: &'a str,
}

/// The fields that a template can print. `server` is the node's unmodified response.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct VersionFields {
    client: ClientFields,
    server: Value,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ClientFields {
    version: &'static str,
    os: &'static str,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match &self.format {
            _ if self.short => output::line(VERSION),
            VersionFormat::Pretty => output::line(format!("wharfie version {VERSION}")),
            VersionFormat::Rows(RowFormat::Json) => {
                output::line(sorted_json::to_value(&VersionOnly { version: VERSION }).to_string());
            }
            VersionFormat::Rows(format) => {
                let server = if format.has_field("Server") {
                    server(context).await?
                } else {
                    Value::Null
                };
                let client = ClientFields {
                    version: VERSION,
                    os: std::env::consts::OS,
                };
                let row = sorted_json::to_value(&VersionFields { client, server });
                output::result(format.text(|| vec![row], String::new)?);
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

async fn server(context: &Context) -> Result<Value, CliError> {
    Ok(context.client().await?.get("/version").await?)
}
