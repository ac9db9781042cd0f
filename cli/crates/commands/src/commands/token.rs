//! `token`: manages tokens for logging in to the web UI and for reading the API.

use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use jiff::Timestamp;
use wharfie_api_types::x::ui::{CreatedUiToken, NewUiToken, UiTokenView};
use wharfie_client::{Client, escape};
use wharfie_output as output;
use wharfie_output::Table;

use super::CommandResult;
use super::resource::remove_all;
use crate::project::Context;

const TOKENS: &str = "/x/ui/tokens";

/// Manage tokens for the web UI and for read-only access
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        self.action.run(&context.client().await?).await
    }
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a token, and print it once
    Create {
        /// Name of the user
        name: String,
        /// Don't allow changes in the web UI
        #[arg(long)]
        read_only: bool,
    },
    /// List tokens
    Ls {
        /// Only display names
        #[arg(short, long)]
        quiet: bool,
    },
    /// Remove one or more tokens, and end their sessions
    Rm {
        #[arg(required = true)]
        names: Vec<String>,
    },
}

impl Action {
    async fn run(self, client: &Client) -> CommandResult {
        match self {
            Self::Create { name, read_only } => {
                let body = NewUiToken {
                    name,
                    is_read_only: read_only,
                };
                let created: CreatedUiToken = client.send_json(Method::POST, TOKENS, &body).await?;
                output::line(created.token);
            }
            Self::Ls { quiet } => {
                let tokens: Vec<UiTokenView> = client.get(TOKENS).await?;
                if quiet {
                    tokens.iter().for_each(|token| output::line(&token.name));
                } else {
                    output::result(table(&tokens));
                }
            }
            Self::Rm { names } => {
                return remove_all(client, &names, |it| format!("{TOKENS}/{}", escape(it))).await;
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn table(tokens: &[UiTokenView]) -> String {
    let mut table = Table::new(10, &["NAME", "ACCESS", "CREATED"]);
    let now = Timestamp::now();
    for token in tokens {
        let seconds = token.created_at.as_nanos() / 1_000_000_000;
        let age = output::age(i64::try_from(seconds).unwrap_or(0), now);
        let created = format!("{age} ago");
        let access = if token.is_read_only {
            "read-only"
        } else {
            "read-write (web UI)"
        };
        table.row(vec![token.name.clone(), access.to_owned(), created]);
    }
    table.render()
}
