//! `why`: explains why a service is not running and which nodes could run it. Without a service, it
//! explains all of the stack's services, listing those with problems first.

use std::process::ExitCode;

use futures::future::join_all;
use jiff::Timestamp;
use scheduler::status::ServicePhase;
use scheduler::why::{FAILURES, Failure, NodeEligibility, Scaling, Waiting, Why};
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_api_types::docker::system::SystemInfo;
use wharfie_api_types::x::stack::FormerLog;
use wharfie_client::{ApiError, Client, escape};
use wharfie_model::quantity::plural;
use wharfie_model::task::TaskState;
use wharfie_output as output;
use wharfie_output::Table;

use super::resource::ListFormat;
use super::{CommandResult, job};
use crate::converge;
use crate::docker;
use crate::error::CliError;
use crate::log::{self, LogQuery, LogReader};
use crate::nodes::{unreachable_peers, warn_about_cluster};
use crate::project::Context;

/// Explain why a service is not running and which nodes could run it
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Format the output
    #[arg(long, value_enum, default_value = "table")]
    format: ListFormat,
    /// Service to explain [default: all, listing services with problems first]
    service: Option<String>,
}

/// The last line of a container's log; `None` if the log cannot be read.
type LastLine = Option<String>;

const NOT_FOUND: u16 = 404;

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_names()?;
        let client = context.client().await?;
        let Some(service) = &self.service else {
            let services = explain_all(&client, &project.name).await?;
            self.print(&client, &project.name, services).await?;
            return Ok(ExitCode::SUCCESS);
        };
        let why = match explain(&client, &project.name, service).await {
            Ok(why) => why,
            Err(error) if error.status() == Some(NOT_FOUND) => {
                project.check(std::slice::from_ref(service), |_| false)?;
                let hint = format!("Start it with `wharfie up -d {service}`.");
                return Err(CliError::from(error).hint(hint));
            }
            Err(error) => return Err(error.into()),
        };
        self.print(&client, &project.name, vec![why]).await?;
        Ok(ExitCode::SUCCESS)
    }

    /// Prints a single line for a service without problems, unless it is the only one.
    async fn print(
        &self,
        client: &Client,
        stack: &str,
        mut services: Vec<Why>,
    ) -> Result<(), CliError> {
        let former = log::former(client, stack).await?;
        let paused = docker::list_in_states(client, stack, &["paused"]).await?;
        for why in &mut services {
            add_former_failures(why, &former);
            add_paused(why, &paused);
        }
        services.sort_by_key(severity);
        let mut parts = Vec::new();
        for why in &services {
            if self.format == ListFormat::Json {
                output::line(serde_json::to_string(why)?);
                continue;
            }
            if services.len() > 1 && !has_problem(why) {
                parts.push(headline(why));
                continue;
            }
            let lines = why
                .failures
                .iter()
                .map(|failure| last_line(client, &former, failure));
            parts.push(text(why, &join_all(lines).await, Timestamp::now()));
        }
        if self.format == ListFormat::Table {
            output::result(output::printable::lines(&join_parts(&parts)));
            warn_about_cluster(client).await;
            warn_about_host(client).await;
        }
        Ok(())
    }
}

/// Adds the failures of the service's former containers.
fn add_former_failures(why: &mut Why, former: &[FormerLog]) {
    for log in former {
        let container = &log.container;
        if let Some(failure) = &container.failure
            && container.service == why.service
            && why.failures.iter().all(|known| known.id != container.id)
        {
            why.failures.push(Failure {
                id: container.id.clone(),
                name: container.name.clone(),
                node: Some(log.node_name.clone()),
                at: failure.at,
                exit_code: failure.exit_code,
                reason: failure.reason.clone(),
            });
        }
    }
    why.failures
        .sort_by_key(|failure| std::cmp::Reverse(failure.at));
    why.failures.truncate(FAILURES);
}

/// Reports the service's paused containers, which the scheduler counts as running.
fn add_paused(why: &mut Why, paused: &[ContainerSummary]) {
    for container in paused {
        if container.service() != why.service || container.is_one_off() {
            continue;
        }
        why.running = why.running.saturating_sub(1);
        let name = container.node_name();
        if let Some(node) = why.nodes.iter_mut().find(|node| node.node == name) {
            node.running = node.running.saturating_sub(1);
        }
        why.warnings.push(format!(
            "{} is paused. Resume it with `wharfie unpause {}`.",
            container.name(),
            why.service
        ));
    }
}

/// Prints the node's warnings about its host.
async fn warn_about_host(client: &Client) {
    let info = client.get::<SystemInfo>("/info").await;
    let warnings = info.ok().and_then(|info| info.warnings);
    for warning in warnings.into_iter().flatten() {
        output::note(format!("warning: {warning}"));
    }
}

async fn explain(client: &Client, stack: &str, service: &str) -> Result<Why, ApiError> {
    let path = format!("/x/stacks/{}/why/{}", escape(stack), escape(service));
    client.get(&path).await
}

/// Explains each service of a stack.
async fn explain_all(client: &Client, stack: &str) -> Result<Vec<Why>, CliError> {
    let status = converge::status(client, stack).await?;
    let mut services = Vec::new();
    for service in &status.services {
        match explain(client, stack, &service.name).await {
            Ok(why) => services.push(why),
            // The service has been removed in the meantime, or only has `run` containers.
            Err(error) if error.status() == Some(NOT_FOUND) => {}
            Err(error) => return Err(error.into()),
        }
    }
    if services.is_empty() {
        let message = format!("project \"{stack}\" has no deployed services");
        return Err(CliError::new(message).hint("Start it with `wharfie up -d`."));
    }
    Ok(services)
}

fn has_problem(why: &Why) -> bool {
    why.phase != ServicePhase::Settled
        || why.running < why.wanted
        || !why.unreachable_peers.is_empty()
        || !why.warnings.is_empty()
        || !why.unhealthy.is_empty()
        || why.job.as_ref().is_some_and(|job| job::has_failed(job))
}

/// Returns the sort key, which puts failed services first.
fn severity(why: &Why) -> u8 {
    match why.phase {
        ServicePhase::Failed => 0,
        ServicePhase::Waiting => 1,
        ServicePhase::Progressing => 2,
        ServicePhase::Settled if has_problem(why) => 3,
        ServicePhase::Removing => 4,
        ServicePhase::Settled => 5,
    }
}

/// Joins the parts, adding a blank line after each multi-line part.
fn join_parts(parts: &[String]) -> String {
    let mut text = String::new();
    let mut is_long = false;
    for part in parts {
        if is_long {
            text.push('\n');
        }
        is_long = part.lines().count() > 1;
        text.push_str(part);
    }
    text
}

/// Reads the last line of a failed container's log.
async fn last_line(client: &Client, former: &[FormerLog], failure: &Failure) -> LastLine {
    let query = LogQuery {
        tail: Some(1),
        ..LogQuery::default()
    };
    let reader = LogReader::open_among(client, former, failure.id.as_str(), &query)
        .await
        .ok()?;
    let line = reader.all().await.ok()?.pop()?;
    Some(String::from_utf8_lossy(&line.text).into_owned())
}

fn text(why: &Why, lines: &[LastLine], now: Timestamp) -> String {
    let mut text = headline(why);
    for waiting in &why.waiting {
        text.push_str(&waiting_line(waiting, now));
    }
    for container in &why.unhealthy {
        text.push_str(&format!("  {container}\n"));
    }
    for warning in &why.warnings {
        text.push_str(&format!("  warning: {warning}\n"));
    }
    for location in &why.data {
        text.push_str(&format!("  {location}\n"));
    }
    if let Some(scaling) = &why.scaling {
        text.push_str(&scaling_lines(scaling, now));
    }
    text.push_str(&node_table(why, now));
    if !why.unreachable_peers.is_empty() {
        text.push('\n');
    }
    for link in &why.unreachable_peers {
        let since = format!("for {}", elapsed(link.since, now));
        text.push_str(&format!(
            "{}\n",
            unreachable_peers(&link.from, &link.to, &since)
        ));
    }
    if !why.failures.is_empty() {
        text.push_str("\nRecent failures:\n");
        for (failure, line) in why.failures.iter().zip(lines) {
            text.push_str(&failure_lines(failure, line.as_deref(), now));
        }
    }
    text
}

fn headline(why: &Why) -> String {
    if let Some(job) = &why.job {
        return format!("{}: {}\n", why.service, job::describe(job));
    }
    let Why {
        service,
        wanted,
        running,
        ..
    } = why;
    let counted = match wanted {
        0 if why.scaling.as_ref().is_some_and(|it| it.is_asleep) => {
            format!("{service}: asleep until the next request")
        }
        0 if why.is_stopped => format!("{service}: stopped"),
        0 => format!("{service}: no containers desired"),
        wanted => format!("{service}: {running} of {wanted} running"),
    };
    match (why.phase, why.reason.as_str()) {
        (ServicePhase::Failed | ServicePhase::Settled, _) if let Some(rollout) = &why.rollout => {
            format!(
                "{counted}: {}\n",
                output::printable::line(&rollout.to_string())
            )
        }
        (ServicePhase::Settled, _) | (_, "") => format!("{counted}\n"),
        // The container's own line shows the same reason.
        (_, reason) if (why.waiting.iter()).any(|waiting| reason.ends_with(&waiting.reason)) => {
            format!("{counted}\n")
        }
        (_, reason) => format!("{counted}: {}\n", output::printable::line(reason)),
    }
}

fn scaling_lines(scaling: &Scaling, now: Timestamp) -> String {
    let mut text = String::new();
    for note in &scaling.notes {
        text.push_str(&format!("  {note}\n"));
    }
    if !scaling.steps.is_empty() {
        text.push_str("\nRecent scaling:\n");
    }
    for step in &scaling.steps {
        let change = match (step.from, step.to) {
            (from, to) if from == to => format!("kept {to}"),
            (from, to) => format!("{from} → {to}"),
        };
        let at = elapsed(step.at, now);
        text.push_str(&format!("  {change}, {at} ago: {}\n", step.reason));
    }
    text
}

fn waiting_line(waiting: &Waiting, now: Timestamp) -> String {
    let node = on_node(waiting.node.as_deref());
    let since = elapsed(waiting.since, now);
    let word = match waiting.state {
        _ if waiting.next_attempt.is_some() => "restarting",
        TaskState::New | TaskState::Pending if waiting.for_service => "held back",
        TaskState::New | TaskState::Pending => "pending",
        TaskState::Assigned | TaskState::Preparing => "preparing",
        TaskState::Ready => "ready",
        TaskState::Starting => "starting",
        TaskState::Running | TaskState::Complete | TaskState::Shutdown => "stopped",
        TaskState::Failed => "failed",
        TaskState::Rejected => "rejected",
        TaskState::Orphaned => "orphaned",
    };
    let next = next_attempt(waiting, now);
    format!(
        "  {}: {word}{node} for {since}: {}{next}\n",
        waiting.name,
        output::printable::line(&waiting.reason)
    )
}

/// Returns a suffix such as `, 3 restarts, next attempt in 12 seconds`, or an empty string.
fn next_attempt(waiting: &Waiting, now: Timestamp) -> String {
    let Some(at) = waiting.next_attempt else {
        return String::new();
    };
    let now = u64::try_from(now.as_nanosecond()).unwrap_or(0);
    let rest = at.since(wharfie_model::time::Timestamp::from_nanos(now));
    let rest = output::duration(rest).to_lowercase();
    let restarts = plural(waiting.restarts, "restart");
    format!(", {restarts}, next attempt in {rest}")
}

/// Renders a table that shows whether each node can run one more container.
fn node_table(why: &Why, now: Timestamp) -> String {
    let is_held = !why.waiting.is_empty() && why.waiting.iter().all(|waiting| waiting.for_service);
    let is_alone = matches!(why.nodes.as_slice(), [only] if objection(only, now).is_none());
    if is_held || is_alone && why.unschedulable.is_none() {
        // The nodes are not the reason.
        return String::new();
    }
    if let Some(reason) = &why.unschedulable {
        return format!("\n{reason}\n");
    }
    let mut table = Table::new(10, &["NODE", "RUNNING", "SCHEDULABLE"]);
    for answer in &why.nodes {
        table.row(vec![
            answer.node.clone(),
            answer.running.to_string(),
            objection(answer, now).unwrap_or_else(|| "yes".to_owned()),
        ]);
    }
    format!("\n{}", table.render())
}

/// Returns the reason why a node gets no more containers, or gets them only if no other node is
/// eligible.
fn objection(node: &NodeEligibility, now: Timestamp) -> Option<String> {
    if let Some(reason) = &node.ineligible_reason {
        return Some(format!("no: {reason}"));
    }
    let avoided = node.avoided.as_ref()?;
    let has_expired =
        (avoided.until).is_some_and(|until| i128::from(until.as_nanos()) <= now.as_nanosecond());
    (!has_expired).then(|| format!("last resort: {}", avoided.reason))
}

/// Returns a suffix such as ` on node1`, or an empty string if there is no node.
fn on_node(node: Option<&str>) -> String {
    node.map_or_else(String::new, |node| format!(" on {node}"))
}

fn failure_lines(failure: &Failure, line: Option<&str>, now: Timestamp) -> String {
    let node = on_node(failure.node.as_deref());
    let at = elapsed(failure.at, now);
    let reason = match failure.exit_code {
        Some(code) if !failure.reason.contains(&format!("exit code {code}")) => {
            format!("exit code {code}: {}", failure.reason)
        }
        Some(_) | None => failure.reason.clone(),
    };
    let reason = output::printable::line(&reason);
    let mut text = format!("  {}{node}, {at} ago: {reason}\n", failure.name);
    if let Some(line) = line.filter(|line| !line.trim().is_empty()) {
        text.push_str(&format!("    | {line}\n"));
    }
    text
}

/// Formats the time since `at`, using Docker's wording.
fn elapsed(at: wharfie_model::time::Timestamp, now: Timestamp) -> String {
    let now_nanos = u128::try_from(now.as_nanosecond()).unwrap_or(0);
    let nanos = now_nanos.saturating_sub(u128::from(at.as_nanos()));
    let nanos = u64::try_from(nanos).unwrap_or(u64::MAX);
    output::duration(std::time::Duration::from_nanos(nanos)).to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn why(json: serde_json::Value) -> Why {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn services_with_problems_come_first() {
        let service_why = |service: &str, phase: &str, running: u32| {
            why(serde_json::json!({
                "stack": "shop", "service": service, "wanted": 1, "running": running,
                "phase": phase, "reason": "", "waiting": [], "nodes": [], "unschedulable": null,
                "failures": [],
            }))
        };
        let mut services = [
            service_why("db", "settled", 1),
            service_why("job", "settled", 0),
            service_why("web", "failed", 0),
            service_why("app", "waiting", 0),
        ];
        services.sort_by_key(severity);
        let names = services.each_ref().map(|why| why.service.as_str());
        assert_eq!(names, ["web", "app", "job", "db"]);
        let parts = ["a\nb\n", "c\n", "d\n"].map(str::to_owned);
        assert_eq!(join_parts(&parts), "a\nb\n\nc\nd\n");
    }

    #[test]
    fn says_when_a_container_that_keeps_exiting_is_restarted() {
        let second = |second: u64| second * 1_000_000_000;
        let waiting: Waiting = serde_json::from_value(serde_json::json!({
            "name": "shop-web-1", "node": "node1", "state": "ready", "since": second(1000),
            "reason": "exit code 1", "restarts": 7, "next_attempt": second(1032),
        }))
        .unwrap();
        assert_eq!(
            waiting_line(&waiting, Timestamp::from_second(1020).unwrap()),
            "  shop-web-1: restarting on node1 for 20 seconds: exit code 1, 7 restarts, next attempt in 12 seconds\n"
        );
    }

    /// A reason quotes the definition, which a stack token may have written.
    #[test]
    fn a_reason_cannot_forge_a_line() {
        let why = why(serde_json::json!({
            "stack": "shop", "service": "web", "wanted": 1, "running": 0, "phase": "progressing",
            "reason": "a\nforged", "nodes": [], "unschedulable": null,
            "waiting": [{"name": "w", "node": null, "state": "pending", "since": 0, "reason": "b\nforged"}],
            "failures": [{"id": "1f", "name": "w", "node": null, "at": 0, "exit_code": null, "reason": "c\nforged"}],
        }));
        let text = text(&why, &[None], Timestamp::from_second(1).unwrap());
        assert_eq!(text.matches(" forged").count(), 3, "{text}");
    }

    #[test]
    fn explains_waiting_containers_ineligible_nodes_and_failures() {
        let second = |second: u64| second * 1_000_000_000;
        let why = why(serde_json::json!({
            "stack": "shop", "service": "web", "wanted": 3, "running": 1, "phase": "progressing",
            "reason": "0/2 nodes available: 1 down, 1 with insufficient memory",
            "waiting": [{
                "name": "shop-web-2", "node": null, "state": "pending", "since": second(1000),
                "reason": "0/2 nodes available: 1 down, 1 with insufficient memory",
            }],
            "nodes": [
                {"node": "node0", "ineligible_reason": null, "running": 1},
                {"node": "node1", "ineligible_reason": "down", "running": 0},
            ],
            "unschedulable": null,
            "failures": [{
                "id": "1f", "name": "shop-web-3", "node": "node1", "at": second(1060),
                "exit_code": 3, "reason": "exited",
            }],
            "unreachable_peers": [{"from": "node0", "to": "node1", "since": second(1090)}],
        }));
        let now = Timestamp::from_second(1120).unwrap();
        let lines = [Some("cannot reach db".to_owned())];
        insta::assert_snapshot!(text(&why, &lines, now), @r"
        web: 1 of 3 running
          shop-web-2: pending for 2 minutes: 0/2 nodes available: 1 down, 1 with insufficient memory

        NODE      RUNNING   SCHEDULABLE
        node0     1         yes
        node1     0         no: down

        containers on node0 cannot reach containers on node1 (for 30 seconds); check that UDP port 4789 is open, or 51830 for encrypted networks

        Recent failures:
          shop-web-3 on node1, about a minute ago: exit code 3: exited
            | cannot reach db
        ");
    }
}
