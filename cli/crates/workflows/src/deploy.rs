//! Requests a change to a stack, waits until it is done, and reports failures.

mod bind_copy;
mod failure_report;
pub mod orphans;
pub mod pending;
pub mod prefetch;
pub mod project_files;
pub mod review;

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use hyper::Method;
use scheduler::plan::Plan;
use scheduler::status::{ContainerStatus, ServicePhase, ServiceStatus, StackStatus};
use serde::Serialize;
use wharfie_api_types::x::stack::{Accepted, PlanAnswer, ServicesRequest};
use wharfie_client::{ApiError, Client};
use wharfie_model::quantity::plural;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::stack::Stack;
use wharfie_model::stack_directory;
use wharfie_model::task::{DesiredState, TaskState};
use wharfie_output as output;

use crate::converge;
use crate::converge::{Convergence, Goal, Prerequisites, Wait, overtaken, stack_path};
use crate::error::{CliError, CommandResult, INTERRUPTED};
use crate::log::{LogQuery, LogReader};
use crate::progress::{Intent, StatusDiff};
use crate::project::{Context, OrphanSelection};
use crate::unclean_stops::FailedHook;

/// Number of log lines shown for a failed container.
const LOG_TAIL_LINES: u64 = 10;

/// Sends a request about a stack, and prints the warnings in the response.
pub async fn send_request(
    client: &Client,
    method: Method,
    path: &str,
    body: &impl Serialize,
) -> Result<Accepted, ApiError> {
    let accepted: Accepted = client.send_json(method, path, body).await?;
    print_remarks(&accepted);
    Ok(accepted)
}

pub fn print_remarks(accepted: &Accepted) {
    for warning in &accepted.warnings {
        output::note(format!("warning: {warning}"));
    }
    for note in &accepted.notes {
        output::note(note);
    }
}

/// Names the nodes that a stack cannot run without, each with the services that need it.
pub fn print_required_nodes(status: &StackStatus) {
    let nodes = status.required_nodes.iter();
    let nodes = nodes.map(|(node, services)| format!("{node} ({})", services.join(", ")));
    let nodes = Vec::from_iter(nodes).join(", ");
    if !nodes.is_empty() {
        output::note(format!("The stack cannot run without {nodes}."));
    }
}

/// Asks the node what a request about existing services would change. Fails if the node would refuse it.
pub async fn plan_action(
    client: &Client,
    stack: &str,
    verb: &str,
    request: &ServicesRequest,
) -> Result<Plan, ApiError> {
    let path = stack_path(stack, &format!("/plan/{verb}"));
    let answer: PlanAnswer = client.send_json(Method::POST, &path, request).await?;
    Ok(answer.plan)
}

/// Prints the removal of a container in a dry run.
pub fn preview_removal(container: &str, with_volumes: bool) {
    let volumes = if with_volumes {
        " and its anonymous volumes"
    } else {
        ""
    };
    output::would(format!("remove container {container}{volumes}"));
}

/// A command that acts on existing services: `start`, `stop`, `restart`, `kill`, `rollback`.
pub struct ServiceAction {
    /// The last segment of the API path.
    pub verb: &'static str,
    /// The first word of the progress header.
    pub title: &'static str,
    pub intent: Intent,
    pub request: ServicesRequest,
    pub orphans: OrphanSelection,
    /// Seconds after which the command stops waiting, and fails.
    pub timeout: Option<u64>,
}

impl ServiceAction {
    /// Sends the request, and waits until the goal is reached.
    pub async fn run(
        mut self,
        context: &Context,
        goal: impl Fn(&StackStatus, &[String]) -> Convergence,
    ) -> CommandResult {
        let names = context.project_names()?;
        let project = names.name.clone();
        let Some(client) = context.existing_node().await? else {
            return self.no_container(&project);
        };
        let before = converge::status(&client, &project).await?;
        context
            .stops
            .watch_stack(&client, &before, FailedHook::Fails);
        names.check(&self.request.services, |name| {
            before.services.iter().any(|service| service.name == name)
        })?;
        let only_stops = matches!(self.intent, Intent::Stop | Intent::Kill);
        if self.intent == Intent::Stop {
            pending::supersede(&client, &before, &self.request.services).await?;
        }
        if self.stops_containers() && !self.request.services.is_empty() {
            let named = std::mem::take(&mut self.request.services);
            self.request.services = deployed(&with_steps(named, &before), &before);
            if self.request.services.is_empty() {
                return Ok(ExitCode::SUCCESS);
            }
        }
        let targets = targets(self.intent, &before);
        if !self.stops_containers() {
            check_have_containers(&self.request.services, &targets)?;
        }
        let selected = names.select(
            &self.request.services,
            targets.iter().copied(),
            self.orphans,
        );
        let Some(services) = selected else {
            return self.no_container(&project);
        };
        // The whole project is already selected. Any other dependent is an orphan, or is disabled.
        self.request.no_deps |= self.request.services.is_empty() && !services.is_empty();
        self.request.services.clone_from(&services);
        if targets.is_empty() {
            return self.no_container(&project);
        }
        if context.global.dry_run {
            return self.preview(&client, &before).await;
        }
        let starts = matches!(self.intent, Intent::Up | Intent::UpAndWait);
        if starts {
            converge::refuse_paused_dependencies(&client, &before, &services).await?;
        }
        if !only_stops {
            let paths = before
                .services
                .iter()
                .flat_map(|service| &service.copied_paths);
            let paths = BTreeSet::from_iter(paths);
            let own = paths
                .iter()
                .filter(|it| stack_directory::split(it).is_none());
            let digest = |path: &&String| Some(((*path).clone(), bind_copy::digest(path)?));
            self.request.path_digests = own.filter_map(digest).collect();
            if let Some(project) = context.load_to_compare(&names)? {
                (self.request.path_digests).extend(project_files::digests(&project, &paths));
                self.request.content_digests = content_digests(project.stack);
            }
        }
        let path = stack_path(&project, &format!("/{}", self.verb));
        let accepted = send_request(&client, Method::POST, &path, &self.request).await?;
        let mut status_diff = StatusDiff::new(&before, self.intent);
        if !services.is_empty() {
            let dependencies = converge::with_dependencies(&before, &services);
            let names = before.services.iter().map(|service| &service.name);
            let neighbours = names.filter(|name| {
                dependencies.contains(name) || converge::is_dependent(&before, name, &services)
            });
            status_diff = status_diff.only(&services).and_changes_of(neighbours);
        }
        let prerequisites = match self.intent {
            Intent::Up => Prerequisites::of_start(&before, &services, Goal::Started),
            Intent::UpAndWait => Prerequisites::of_start(&before, &services, Goal::Healthy),
            Intent::Restart => Prerequisites::of_restart(&before, &services),
            Intent::Run | Intent::Stop | Intent::Kill => Prerequisites::none(&before),
        };
        status_diff.await_migrations(prerequisites.migrations.clone());
        let mut progress = context.progress(self.title);
        let wait = Wait {
            client: &client,
            before: &before,
            revision: accepted.revision,
            scope: &services,
            starts,
            confirms: self.intent == Intent::UpAndWait,
            timeout: self.timeout,
        };
        let wanted = overtaken::WantedServices::default();
        let converging = wait.run(&mut status_diff, &mut progress, |stack| {
            wanted.observe(overtaken::wanted(stack, &services));
            match prerequisites.judge(stack, goal(stack, &services)) {
                convergence if only_stops => {
                    overtaken::fail_if_started(convergence, stack, &services)
                }
                Convergence::Reached => converge::dependents_started(&before, stack, &services),
                convergence => convergence,
            }
        });
        let (convergence, status) = interruptible(converging).await?;
        if only_stops {
            overtaken::check(&convergence, &status, &services)?;
        } else {
            print_new_warnings(&before, &status);
            wanted.check(
                &convergence,
                &overtaken::wanted(&status, &services),
                self.verb,
            )?;
        }
        if convergence == Convergence::Reached {
            for warning in prerequisites.warnings(&status) {
                output::note(format!("warning: {warning}"));
            }
        }
        finish(&client, &convergence, &status).await
    }

    /// Prints the containers and schedules that the request would change.
    async fn preview(&self, client: &Client, stack: &StackStatus) -> CommandResult {
        let named = &self.request.services;
        let mut affected = named.clone();
        if self.intent != Intent::Kill {
            let plan = plan_action(client, &stack.name, self.verb, &self.request).await?;
            let restarted = plan.services.into_iter();
            let restarted = restarted.filter(|service| service.restart.is_some());
            affected.extend(restarted.map(|service| service.name));
        }
        if !self.stops_containers() {
            affected = converge::with_dependencies(stack, named);
        }
        let is_affected =
            |service: &&ServiceStatus| named.is_empty() || affected.contains(&service.name);
        for service in stack.services.iter().filter(is_affected) {
            if service.job.is_some() && self.intent != Intent::Kill {
                output::would(format!("{} the schedule of {}", self.verb, service.name));
            }
            let is_dependency = !named.is_empty() && !named.contains(&service.name);
            for container in service
                .containers
                .iter()
                .filter(|container| !container.one_off)
            {
                let is_up =
                    !container.state.is_terminal() && container.desired == DesiredState::Running;
                let changes = match self.intent {
                    Intent::Stop | Intent::Kill => is_up,
                    Intent::Restart => is_up || service.job.is_none(),
                    Intent::Up | Intent::UpAndWait | Intent::Run => {
                        let has_completed = is_dependency && container.state == TaskState::Complete;
                        !is_up && !has_completed && service.job.is_none()
                    }
                };
                if changes {
                    output::would(format!("{} container {}", self.verb, container.name));
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    }

    fn stops_containers(&self) -> bool {
        matches!(self.intent, Intent::Stop | Intent::Kill | Intent::Restart)
    }

    /// Handles a missing container, which is an error unless the command would stop it.
    fn no_container(&self, project: &str) -> CommandResult {
        let message = format!("no container found for project \"{project}\"");
        if self.stops_containers() {
            output::note(format!("warning: {message}"));
            return Ok(ExitCode::SUCCESS);
        }
        Err(CliError::new(message).hint("Start it with `wharfie up -d`."))
    }
}

/// Returns the digest of the secrets and configs of each service that has some.
fn content_digests(stack: Stack) -> BTreeMap<String, String> {
    let secrets = stack.secrets.values();
    let unknown = secrets.filter(|secret| secret.content.is_none() && !secret.external);
    let unknown: BTreeSet<&String> = unknown.map(|secret| &secret.name).collect();
    (stack.services.into_iter())
        .filter(|(_, spec)| {
            !spec
                .container
                .secret_names()
                .any(|name| unknown.contains(name))
        })
        .filter(|(_, spec)| spec.pre_start_of.is_none() && !spec.content_digest.is_empty())
        .map(|(name, spec)| (name, spec.content_digest))
        .collect()
}

/// Returns the services that the command changes: services with containers that `run` did not
/// create, or whose containers a stop has prevented, and scheduled services, which have no
/// container before their first run. `kill` only ends runs, and leaves the schedule alone.
fn targets(intent: Intent, stack: &StackStatus) -> BTreeSet<&str> {
    let is_target = |service: &&ServiceStatus| {
        let changes_schedule = service.job.is_some() && intent != Intent::Kill;
        let stays = |container: &ContainerStatus| {
            service.phase != ServicePhase::Removing && container.desired != DesiredState::Remove
        };
        // A container that is being removed can be stopped sooner, but not started.
        let is_affected = |container: &ContainerStatus| {
            !container.one_off
                && (matches!(intent, Intent::Stop | Intent::Kill) || stays(container))
        };
        changes_schedule
            || service.has_withdrawn_containers
            || service.is_asleep
            || service.containers.iter().any(is_affected)
    };
    let services = stack.services.iter().filter(is_target);
    services.map(|service| service.name.as_str()).collect()
}

/// Checks that the services have containers, since `start` only works on existing containers and
/// schedules.
fn check_have_containers(services: &[String], targets: &BTreeSet<&str>) -> Result<(), CliError> {
    match services
        .iter()
        .find(|name| !targets.contains(name.as_str()))
    {
        Some(name) => Err(
            CliError::new(format!("service \"{name}\" has no container to start"))
                .hint(format!("Create it with `wharfie up -d {name}`.")),
        ),
        None => Ok(()),
    }
}

/// Returns the names of the services that have containers.
pub fn with_containers(stack: &StackStatus) -> impl Iterator<Item = &str> {
    stack
        .services
        .iter()
        .filter(|service| !service.containers.is_empty())
        .map(|service| service.name.as_str())
}

/// Returns the names of the services that have containers, or get them on a schedule or a request.
pub fn with_containers_or_schedule(stack: &StackStatus) -> impl Iterator<Item = &str> {
    stack
        .services
        .iter()
        .filter(|service| {
            !service.containers.is_empty() || service.job.is_some() || service.is_asleep
        })
        .map(|service| service.name.as_str())
}

/// Returns the named services that exist. A service in the Compose files may never have been
/// started.
pub fn existing(services: &[String], stack: &StackStatus) -> Vec<String> {
    let exists = |name: &&String| stack.services.iter().any(|service| service.name == **name);
    services.iter().filter(exists).cloned().collect()
}

/// Adds the `pre_start` steps of the named services.
pub fn with_steps(mut services: Vec<String>, stack: &StackStatus) -> Vec<String> {
    for step in &stack.services {
        let is_meant = (step.pre_start_of.as_ref()).is_some_and(|name| services.contains(name));
        if is_meant && !services.contains(&step.name) {
            services.push(step.name.clone());
        }
    }
    services
}

/// Like [`existing`], but without the services of which there are only `run` containers.
pub fn deployed(services: &[String], stack: &StackStatus) -> Vec<String> {
    let changeable = targets(Intent::Stop, stack);
    let is_deployed = |service: &ServiceStatus| {
        service.containers.is_empty() || changeable.contains(service.name.as_str())
    };
    let exists = |name: &&String| {
        (stack.services.iter()).any(|service| service.name == **name && is_deployed(service))
    };
    services.iter().filter(exists).cloned().collect()
}

/// Returns the exited `run` containers, which count as orphans.
pub fn exited_one_offs(stack: &StackStatus) -> impl Iterator<Item = &ContainerStatus> {
    let containers = stack
        .services
        .iter()
        .flat_map(|service| &service.containers);
    containers.filter(|container| container.one_off && container.state.is_terminal())
}

/// Removes the containers left behind by `run`.
pub async fn remove_exited_one_offs(client: &Client, stack: &StackStatus) -> Result<(), CliError> {
    for container in exited_one_offs(stack) {
        let path = format!("/containers/{}", container.id);
        match client.call(Method::DELETE, &path).await {
            // Another command has removed or started it in the meantime.
            Err(error) if matches!(error.status(), Some(404 | 409)) => {}
            removed => removed?,
        }
    }
    Ok(())
}

/// Removes the containers of services that are not in the Compose files, and containers left behind
/// by `run`. A `run` container that has not exited is never an orphan.
pub async fn remove_orphans(
    context: &Context,
    client: &Client,
    stack: &StackStatus,
) -> Result<(), CliError> {
    remove_exited_one_offs(client, stack).await?;
    let project = context.load_names()?;
    let declared = project.services();
    let orphans = orphans::Orphans::of(stack, |name| {
        !declared.contains(name) && !project.disabled.contains_key(name)
    });
    orphans.stop(client, &stack.name, None).await?;
    orphans.remove(client, &stack.name).await?;
    Ok(())
}

/// Waits for the future or for Ctrl-C, after which the node still completes the request.
pub async fn interruptible<T, E: Into<CliError>>(
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, CliError> {
    tokio::select! {
        result = work => result.map_err(Into::into),
        _ = tokio::signal::ctrl_c() => {
            output::note("\nThe node continues in the background.");
            Err(CliError::silent(INTERRUPTED))
        }
    }
}

/// Waits for the future or for Ctrl-C, which cancels it.
pub async fn cancellable<T, E: Into<CliError>>(
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, CliError> {
    tokio::select! {
        result = work => result.map_err(Into::into),
        _ = tokio::signal::ctrl_c() => Err(CliError::silent(INTERRUPTED)),
    }
}

/// Prints the container warnings that are new since `before`. Each is printed once, with all
/// affected services.
pub fn print_new_warnings(before: &StackStatus, now: &StackStatus) {
    for (warning, services) in new_warnings(before, now) {
        let services = Vec::from_iter(services).join(", ");
        output::note(format!("warning: {services}: {warning}"));
    }
}

/// Returns the affected services for each new warning.
fn new_warnings<'a>(
    before: &StackStatus,
    now: &'a StackStatus,
) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
    let old_tasks: BTreeSet<_> = before
        .services
        .iter()
        .flat_map(|service| &service.containers)
        .map(|container| &container.task)
        .collect();
    let mut warnings = BTreeMap::<&str, BTreeSet<&str>>::new();
    for service in &now.services {
        for container in &service.containers {
            if old_tasks.contains(&container.task) {
                continue;
            }
            for warning in &container.warnings {
                warnings.entry(warning).or_default().insert(&service.name);
            }
        }
    }
    warnings
}

/// Reports the failed services, if there are any.
pub async fn finish(
    client: &Client,
    convergence: &Convergence,
    status: &StackStatus,
) -> CommandResult {
    match convergence {
        Convergence::Failed(services) => Err(failure(client, services, status).await),
        Convergence::Reached | Convergence::Pending => {
            for service in &status.services {
                print_canary_hint(service);
                warn_about_unconfirmed_stops(service);
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Warns about the writers on nodes that are down, whose removal no command waits for.
fn warn_about_unconfirmed_stops(service: &ServiceStatus) {
    for container in service
        .containers
        .iter()
        .filter(|it| it.desired > DesiredState::Running)
    {
        if let Some(reason) = &container.waits_for_node {
            output::note(format!(
                "warning: {} has not stopped, and waits {reason}",
                container.name
            ));
        }
    }
}

/// Prints the available commands for an update that is waiting for the user's decision.
fn print_canary_hint(service: &ServiceStatus) {
    let rollout = service.rollout.as_ref();
    if let Some(rollout) =
        rollout.filter(|rollout| rollout.phase == RolloutPhase::Canary && rollout.total > 0)
    {
        let (name, updated, total) = (&service.name, rollout.updated, rollout.total);
        let outlook = match (&rollout.analysis, &rollout.promoted_in) {
            (Some(analysis), _) => format!(" and gets {}", analysis.text),
            (None, Some(left)) => format!("; the others follow in {left}"),
            (None, None) => String::new(),
        };
        let promotion = match rollout.analysis.as_ref().and_then(|it| it.next_share) {
            Some(share) => format!("raises its share to {share}"),
            None => "updates the others".to_owned(),
        };
        output::note(format!(
            "{name}: the new version runs in {updated} of {}{outlook}. `wharfie rollout promote {name}` {promotion}, and `wharfie rollout abort {name}` reverts the update.",
            plural(total, "container")
        ));
    }
}

/// Prints the last log lines of every failed container, and returns the error with the causes.
async fn failure(client: &Client, services: &[String], status: &StackStatus) -> CliError {
    let causes = failure_report::root_causes(services, status);
    for service in &causes {
        for container in failure_report::failed_containers(service) {
            print_log_tail(client, container).await;
        }
    }
    CliError::new(failure_report::message(&causes, status))
        .hint(failure_report::hint(&causes, status))
}

async fn print_log_tail(client: &Client, container: &ContainerStatus) {
    let query = LogQuery {
        tail: Some(LOG_TAIL_LINES),
        ..LogQuery::default()
    };
    // A container that was never created has no log; the error has the reason.
    let Ok(reader) = LogReader::open(client, container.id.as_str(), &query).await else {
        return;
    };
    let Ok(lines) = reader.all().await else {
        return;
    };
    if lines.is_empty() {
        return;
    }
    output::note(format!("last log lines of {}:", container.name));
    for line in lines {
        output::note(format!("  {}", String::from_utf8_lossy(&line.text)));
    }
}

#[cfg(test)]
mod tests;
