//! `rebalance`: spreads running containers over the nodes again, and follows their moves.
//!
//! The leader stores and executes the moves, so they continue if the command is interrupted.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use hyper::Method;
use scheduler::reconcile::rebalance::{
    MoveState, MoveStatus, RebalancePlan, RebalanceProgress, Stay,
};
use wharfie_client::{Client, url};
use wharfie_model::operation::{OperationId, Outcome};
use wharfie_model::quantity::plural;
use wharfie_output as output;

use super::CommandResult;
use crate::error::CliError;
use crate::project::Context;
use crate::unclean_stops::{FailedHook, Stopped};

const PATH: &str = "/x/cluster/rebalance";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const CONTINUES: &str = "The moves continue. Repeat the command to follow them.";

/// Spread running containers over the nodes again
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Fail if the moves have not finished after this many seconds; 0 means no limit
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Stacks or services to rebalance [default: the project of -p or -f, otherwise all stacks]
    #[arg(value_name = "STACK[/SERVICE]")]
    targets: Vec<String>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let targets = self.targets(context)?;
        let query: Vec<(&str, &str)> = targets.iter().map(|it| ("target", it.as_str())).collect();
        let client = context.client().await?;
        (context.stops)
            .watch(&client, Stopped::Any, FailedHook::Warns)
            .await?;
        let plan: RebalancePlan = if client.is_dry_run() {
            client.get(&url(&format!("{PATH}/plan"), &query)).await?
        } else {
            client.call_json(Method::POST, &url(PATH, &query)).await?
        };
        for Stay {
            container,
            node,
            reason,
        } in &plan.stays
        {
            output::note(format!("Container {container} stays on {node}: {reason}"));
        }
        if plan.moves.is_empty() {
            output::line("Nothing to move.");
        } else if let Some(operation) = plan.operation {
            let seconds = self.wait_timeout.filter(|it| *it > 0).unwrap_or(u64::MAX);
            let moving = follow(&client, operation);
            let finished = tokio::time::timeout(Duration::from_secs(seconds), moving).await;
            finished.map_err(|_| {
                let waited = plural(seconds, "second");
                CliError::new(format!("the moves have not finished after {waited}")).hint(CONTINUES)
            })??;
        } else {
            (plan.moves.iter()).for_each(|it| output::would(format!("move {}", describe(it))));
        }
        Ok(ExitCode::SUCCESS)
    }

    fn targets(&self, context: &Context) -> Result<Vec<String>, CliError> {
        let global = &context.global;
        if global.project_name.is_none() && global.files.is_empty() {
            return Ok(self.targets.clone());
        }
        if !self.targets.is_empty() {
            return Err(
                CliError::new("-p and -f cannot be combined with the names of stacks")
                    .hint("Name a service with its stack, as in `wharfie rebalance shop/web`."),
            );
        }
        Ok(vec![context.project_name()?])
    }
}

/// Prints the progress of the moves until their operation has an outcome.
async fn follow(client: &Client, operation: OperationId) -> Result<(), CliError> {
    let path = url(PATH, &[("operation", operation.0.to_string().as_str())]);
    let (mut announced, mut moved) = (BTreeSet::new(), BTreeSet::new());
    let (outcome, moves) = loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let RebalanceProgress { moves, outcome } =
            (client.get(&path).await).map_err(|error| CliError::from(error).hint(CONTINUES))?;
        for own in &moves {
            match own.state {
                MoveState::Starting | MoveState::Stopping if announced.insert(own.number) => {
                    output::note(format!("Moving {}", describe(own)));
                }
                MoveState::Done if moved.insert(own.number) => {
                    output::line(format!("Moved {}", describe(own)));
                }
                MoveState::Planned
                | MoveState::Starting
                | MoveState::Stopping
                | MoveState::Done
                | MoveState::Failed
                | MoveState::Canceled => {}
            }
        }
        if let Some(outcome) = outcome {
            break (outcome, moves);
        }
    };
    let (message, hint) = match outcome {
        Outcome::Succeeded => return Ok(()),
        Outcome::Failed(failure) => (failure.message, failure.hint),
        Outcome::Canceled | Outcome::Superseded => (
            "a later command has superseded the rebalancing".into(),
            None,
        ),
    };
    let unmoved = moves.iter().filter(|own| own.state != MoveState::Done);
    let reasons = Vec::from_iter(unmoved.map(|own| format!("{}: {}", describe(own), own.reason)));
    let error = CliError::new(format!("{message}:\n  {}", reasons.join("\n  ")));
    Err(error
        .hint(hint.unwrap_or_else(|| "Repeat the command once the services have settled.".into())))
}

fn describe(planned: &MoveStatus) -> String {
    format!(
        "{} from {} to {}",
        planned.container, planned.from, planned.to
    )
}
