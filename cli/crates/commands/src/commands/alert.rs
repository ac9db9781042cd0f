//! `alert`: lists the problems that people are told about, and sends test messages.

use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use wharfie_api_types::x::alert::AlertTest;
use wharfie_client::Client;
use wharfie_model::alert::Alert;
use wharfie_model::quantity::plural;
use wharfie_output as output;
use wharfie_output::Table;

use super::CommandResult;
use crate::error::CliError;
use crate::project::Context;

/// List the cluster's problems, and test the webhooks that report them
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List current problems
    Ls,
    /// Send a test message to every webhook for alerts
    Test,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        match self.action {
            Action::Ls => list(&client).await,
            Action::Test => {
                context.unless_dry_run("send a test message to every webhook for alerts")?;
                test(&client).await
            }
        }
    }
}

async fn list(client: &Client) -> CommandResult {
    let alerts: Vec<Alert> = client.get("/x/alerts").await?;
    let mut table = Table::new(10, &["ALERT", "DETAIL"]);
    for alert in alerts {
        let detail = alert.detail.replace(char::is_control, " ");
        table.row(vec![alert.title, detail]);
    }
    output::result(table.render());
    Ok(ExitCode::SUCCESS)
}

async fn test(client: &Client) -> CommandResult {
    let results: Vec<AlertTest> = (client.send_json(Method::POST, "/x/alerts/test", &())).await?;
    let mut table = Table::new(10, &["FORMAT", "HOST", "RESULT"]);
    for result in &results {
        let text = result.error.as_deref().unwrap_or("sent").to_owned();
        table.row(vec![result.format.clone(), result.host.clone(), text]);
    }
    output::result(table.render());
    for result in results.iter().filter(|it| !it.missing_on.is_empty()) {
        let (format, managers) = (&result.format, result.missing_on.join(", "));
        output::note(format!(
            "warning: the {format} webhook is not in the settings of {managers}, which cannot send alerts to it if this manager fails"
        ));
    }
    match results.iter().filter(|it| it.error.is_some()).count() {
        0 => Ok(ExitCode::SUCCESS),
        failed => Err(CliError::new(format!(
            "the test message did not reach {}",
            plural(failed, "webhook")
        ))),
    }
}
