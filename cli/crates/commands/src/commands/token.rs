//! `token`: manages tokens for logging in to the web UI, for reading the API, and for deploying one stack.

use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use jiff::Timestamp;
use wharfie_api_types::x::ui::{CreatedUiToken, NewUiToken, UiTokenView};
use wharfie_client::{Client, escape};
use wharfie_model::scope::{Grant, StackScope};
use wharfie_output as output;
use wharfie_output::Table;
use wharfie_syntax::value::parse_duration;

use super::CommandResult;
use super::resource::remove_all;
use crate::project::Context;

const TOKENS: &str = "/x/ui/tokens";

/// Manage tokens for CI, the web UI and read-only access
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
        /// Name of the user or the job
        name: String,
        /// Don't allow changes in the web UI
        #[arg(long)]
        read_only: bool,
        /// Let the token build, deploy, roll back and read this stack, and nothing else
        #[arg(long, conflicts_with = "read_only")]
        stack: Option<String>,
        /// Allow the stack one more thing, such as domain=app.example.com or port=8080; may be repeated
        #[arg(long, value_name = "GRANT", requires = "stack")]
        allow: Vec<Grant>,
        /// End the token after this time, such as 90d [default: never]
        #[arg(long, value_name = "DURATION", value_parser = parse_lifetime)]
        expires: Option<u64>,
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
            Self::Create {
                name,
                read_only,
                stack,
                allow,
                expires,
            } => {
                let grants = allow.into_iter().collect();
                let body = NewUiToken {
                    name,
                    is_read_only: read_only,
                    scope: stack.map(|stack| StackScope { stack, grants }),
                    lifetime_seconds: expires,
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

/// Parses `90d` into seconds.
fn parse_lifetime(text: &str) -> Result<u64, &'static str> {
    let seconds = parse_duration(text).ok().map(|it| it.as_secs());
    let seconds = seconds.filter(|seconds| *seconds > 0);
    seconds.ok_or("expected a duration of at least one second, such as 90d or 12h")
}

fn table(tokens: &[UiTokenView]) -> String {
    let mut table = Table::new(10, &["NAME", "ACCESS", "CREATED", "EXPIRES", "ALLOWED"]);
    let now = Timestamp::now();
    let seconds = |time: wharfie_model::time::Timestamp| {
        i64::try_from(time.as_nanos() / 1_000_000_000).unwrap_or(0)
    };
    for token in tokens {
        let created = format!("{} ago", output::age(seconds(token.created_at), now));
        let expires = match token.expires_at.map(seconds) {
            None => "never".to_owned(),
            Some(end) if end <= now.as_second() => "expired".to_owned(),
            Some(end) => output::timestamp(end),
        };
        let access = match &token.scope {
            Some(scope) => format!("stack {}", scope.stack),
            None if token.is_read_only => "read-only".to_owned(),
            None => "read-write (web UI)".to_owned(),
        };
        let grants = token.scope.iter().flat_map(|scope| &scope.grants);
        let allowed = Vec::from_iter(grants.map(Grant::to_string)).join(", ");
        table.row(vec![token.name.clone(), access, created, expires, allowed]);
    }
    table.render()
}
