//! `run`: creates a one-off container from the definition of a service, and attaches to it.
//!
//! ```text
//! load ─► POST run ─► start dependencies ─► attach ─► wait ─► start ─► session ─► exit code
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use scheduler::status::{ContainerStatus, ServicePhase, ServiceStatus, StackStatus};
use wharfie_api_types::x::stack::{RunCreated, RunRequest};
use wharfie_client::{Client, credentials, url};
use wharfie_compose::Steps;
use wharfie_model::container::{ContainerSpec, PullPolicy};
use wharfie_model::notation::volume::VolumeMapping;
use wharfie_model::notation::{port, variable};
use wharfie_model::service::{
    Dependency, DependencyCondition, RestartPolicy, ServiceMode, ServiceSpec,
};
use wharfie_model::stack::Stack;
use wharfie_model::task::{HealthStatus, TaskState};
use wharfie_output as output;
use wharfie_output::terminal;

use super::CommandResult;
use super::up::{self, CopyData, Pull};
use crate::args::NameAndCommand;
use crate::build::services::{BuildPolicy, build_for};
use crate::consent::Consent;
use crate::converge;
use crate::converge::{Convergence, stack_path};
use crate::deploy;
use crate::deploy::project_files;
use crate::deploy::review;
use crate::error::{CliError, INTERRUPTED};
use crate::exec_session;
use crate::exec_session::{
    AfterExit, AttachedOutputs, ContainerSession, DetachKeys, SignalTarget, StdinMode, TtyMode,
    exec_error,
};
use crate::progress::{Intent, Progress, StatusDiff};
use crate::project::{Context, ServiceSelection, Warnings, dependencies};
use crate::unclean_stops::FailedHook;

mod arguments;

/// How long a terminated command waits for the ID of the container that it has to remove.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The `depends_on` entries of the service and all its dependencies. A service may appear more than
/// once.
type DependencyConditions = Vec<(String, Dependency)>;

/// Run a one-off command on a service
#[derive(Debug, clap::Args)]
#[command(override_usage = "wharfie run [OPTIONS] SERVICE [COMMAND] [ARG...]")]
pub(crate) struct Args {
    /// Automatically remove the container when it exits
    #[arg(long)]
    rm: bool,
    /// Run container in background and print container ID
    #[arg(short, long)]
    detach: bool,
    /// Set environment variables; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE")]
    env: Vec<String>,
    /// Set environment variables from file; -e and earlier files take precedence
    #[arg(long, value_name = "PATH")]
    env_from_file: Vec<PathBuf>,
    /// Override the entrypoint of the image
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Assign a name to the container
    #[arg(long)]
    name: Option<String>,
    /// Don't start linked services
    #[arg(long)]
    no_deps: bool,
    /// Publish a container's port(s) to the host; may be repeated
    #[arg(short, long, value_name = "PORT")]
    publish: Vec<String>,
    /// Publish all of the service's ports on the host
    #[arg(short = 'P', long)]
    service_ports: bool,
    /// Disable pseudo-TTY allocation
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY")]
    no_tty: bool,
    /// Override the key sequence for detaching from the container [default: ctrl-p,ctrl-q]
    #[arg(long, value_name = "KEYS")]
    detach_keys: Option<DetachKeys>,
    /// Run as specified username or uid
    #[arg(short, long)]
    user: Option<String>,
    /// Bind mount a volume; may be repeated
    #[arg(short, long, alias = "volumes", value_name = "SOURCE:TARGET[:ro]")]
    volume: Vec<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "PATH")]
    workdir: Option<String>,
    /// Add or override a label; may be repeated
    #[arg(short, long, alias = "labels", value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Use the service's network aliases in the networks that the container connects to
    #[arg(long)]
    use_aliases: bool,
    /// Keep STDIN open even if not attached
    #[arg(short, long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    interactive: bool,
    /// Allocate a pseudo-TTY if there is a terminal
    #[arg(short, long, hide = true, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    tty: bool,
    /// Add Linux capabilities; may be repeated
    #[arg(long, value_name = "NAME")]
    cap_add: Vec<String>,
    /// Drop Linux capabilities; may be repeated
    #[arg(long, value_name = "NAME")]
    cap_drop: Vec<String>,
    /// Pull image before running [default: the service's policy]
    #[arg(long, value_enum)]
    pull: Option<Pull>,
    /// Pull without printing progress information
    #[arg(long)]
    quiet_pull: bool,
    /// Don't print progress of dependencies
    #[arg(short, long)]
    quiet: bool,
    /// Remove containers for services not defined in the Compose file
    #[arg(long)]
    remove_orphans: bool,
    /// Build image before starting container
    #[arg(long)]
    build: bool,
    /// Suppress progress output from the build process
    #[arg(long)]
    quiet_build: bool,
    /// Assume "yes" as answer to all prompts: run an older commit, override stored variables, and imply --copy-data
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    copy_data: CopyData,
    #[command(flatten)]
    target: NameAndCommand<0>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let name = std::slice::from_ref(&self.target.name);
        let selection = ServiceSelection::new(name, dependencies(self.no_deps));
        let mut project = context.load_to_run(selection)?;
        if self.no_deps {
            self.add_volumes_of_dependencies(context, &mut project)?;
        }
        let Some(service) = project.stack.services.get(&self.target.name) else {
            return Err(CliError::new(format!(
                "no such service: {}",
                self.target.name
            )));
        };
        let tty = exec_session::tty_mode(self.no_tty || !self.tty);
        let mut spec = self.spec(context, service, &project, tty)?;
        let conditions = if self.no_deps {
            DependencyConditions::new()
        } else {
            all_conditions(&project.stack, &spec)
        };
        if context.global.dry_run {
            return self.preview(context, &conditions).await;
        }
        let client = context.node().await?;
        let policy = BuildPolicy::of_flags(self.build, false);
        let commit = review::check(context, &project, selection, Consent::of(self.yes, "--yes"))?;
        let builds = build_for(context, &client, &project, policy, self.quiet_build).await?;
        if builds.services.contains(&self.target.name) {
            Arc::make_mut(&mut spec.container).pull_policy = PullPolicy::Missing;
        }
        if let Some(files) = project_files::attach_to_run(&client, &mut project, &mut spec).await? {
            (files.send(&client, |data| self.copy_data.or_yes(self.yes).decide(data))).await?;
        }
        let before = converge::status(&client, &project.name).await?;
        context
            .stops
            .watch_stack(&client, &before, FailedHook::Warns);
        if self.remove_orphans {
            deploy::remove_orphans(context, &client, &before).await?;
        }
        let images = project
            .stack
            .services
            .values()
            .map(|service| service.container.image.as_str());
        let request = RunRequest {
            registry_auth: credentials::for_images(images),
            spec,
            name: self.name.clone(),
            no_deps: self.no_deps,
            use_aliases: self.use_aliases,
            pull: self.pull.and_then(Pull::policy),
            built: builds.services,
            built_inputs: builds.inputs,
            commit,
            stack: project.stack,
        };
        let path = stack_path(&project.name, "/run");
        let mut creating = pin!(client.send_json(Method::POST, &path, &request));
        let mut terminated = pin!(exec_session::termination_signal());
        let created: RunCreated = tokio::select! {
            // Install the signal handlers before the container can exist.
            biased;
            code = &mut terminated => {
                if let Ok(Ok(created)) = tokio::time::timeout(CLEANUP_TIMEOUT, creating).await {
                    remove_unstarted(&client, &created).await;
                }
                return Err(CliError::silent(code));
            }
            created = &mut creating => created.map_err(exec_error)?,
        };
        for warning in &created.warnings {
            output::note(format!("warning: {warning}"));
        }
        let prepare = self.prepare(context, &client, &created, &before, &conditions);
        let prepared = tokio::select! {
            prepared = prepare => prepared,
            code = terminated => Err(CliError::silent(code)),
        };
        if let Err(failure) = prepared {
            remove_unstarted(&client, &created).await;
            return Err(failure);
        }
        if self.detach {
            client
                .call(Method::POST, &container_path(&created, "/start"))
                .await
                .map_err(exec_error)?;
            output::line(&created.id);
            return Ok(ExitCode::SUCCESS);
        }
        self.attach(&client, &created, tty).await
    }

    /// As in Docker Compose, `--volume` can name the volume of a dependency that is skipped.
    fn add_volumes_of_dependencies(
        &self,
        context: &Context,
        project: &mut wharfie_compose::Project,
    ) -> Result<(), CliError> {
        // An invalid mapping is reported when the container is defined.
        let mappings = (self.volume.iter()).filter_map(|text| VolumeMapping::parse(text).ok());
        let unknown: Vec<&str> = (mappings.filter(|mapping| !mapping.is_bind()))
            .filter_map(|mapping| mapping.source)
            .filter(|name| !project.stack.volumes.contains_key(*name))
            .collect();
        if unknown.is_empty() {
            return Ok(());
        }
        let selection =
            ServiceSelection::new(std::slice::from_ref(&self.target.name), dependencies(false));
        let mut volumes = (context
            .load(selection, Steps::default(), Warnings::Hidden)?
            .stack)
            .volumes;
        volumes.retain(|key, _| unknown.contains(&key.as_str()));
        project.stack.volumes.extend(volumes);
        Ok(())
    }

    /// Prints the plan for the dependencies, and the container that would run.
    async fn preview(&self, context: &Context, conditions: &DependencyConditions) -> CommandResult {
        if !conditions.is_empty() {
            let dependencies = up::Args {
                build: self.build,
                pull: self.pull,
                remove_orphans: self.remove_orphans,
                services: names(conditions).into_iter().cloned().collect(),
                ..up::Args::default()
            };
            dependencies.show_plan(context).await?;
        } else if self.remove_orphans {
            output::would("remove orphan containers");
        }
        let service = &self.target.name;
        output::would(format!("run a one-off container of service {service}"));
        Ok(ExitCode::SUCCESS)
    }

    /// Returns the service's definition with the command-line options applied.
    fn spec(
        &self,
        context: &Context,
        service: &ServiceSpec,
        project: &wharfie_compose::Project,
        tty: TtyMode,
    ) -> Result<ServiceSpec, CliError> {
        let mut container = ContainerSpec::clone(&service.container);
        if let Some(entrypoint) = &self.entrypoint {
            container.entrypoint = Some(arguments::split(entrypoint)?);
            container.command = None;
        }
        if !self.target.command.is_empty() {
            container.command = Some(self.target.command.clone());
        }
        let variables = self.variables(context, project)?.into_iter();
        (container.environment).extend(variables.map(|(name, value)| (name, Some(value))));
        let labels = self.label.iter().map(|label| variable::parse_label(label));
        container.labels.extend(labels);
        container.user = self.user.clone().or(container.user);
        container.working_dir = self.workdir.clone().or(container.working_dir);
        arguments::override_capabilities(&mut container, &self.cap_add, &self.cap_drop);
        container.tty = tty == TtyMode::Interactive;
        container.console_size = terminal::size(std::io::stdout())
            .filter(|_| container.tty)
            .map(|size| (size.rows, size.columns));
        container.stdin_open = self.interactive;
        container.stdin_once = container.stdin_open;
        container.pull_policy = self
            .pull
            .and_then(Pull::policy)
            .unwrap_or(container.pull_policy);
        // Two containers cannot publish the same ports, so the service's ports are published only
        // on request.
        if !self.service_ports {
            container.ports.clear();
        }
        let published = arguments::published_ports(&self.publish, &container.network)?;
        container.ports.extend(published);
        container.ports = port::without_redundant(container.ports);
        for volume in &self.volume {
            let mount = arguments::mount(volume, project)?;
            container
                .mounts
                .retain(|other| other.target != mount.target);
            container.mounts.push(mount);
        }
        Ok(ServiceSpec {
            container: Arc::new(container),
            mode: ServiceMode::Standalone {
                auto_remove: self.rm,
            },
            container_name: None,
            restart: RestartPolicy::default(),
            ..service.clone()
        })
    }

    /// Returns the variables of `--env` and `--env-from-file`. As in Docker Compose, `--env` and
    /// earlier files take precedence, and a file can refer only to their variables and its own.
    fn variables(
        &self,
        context: &Context,
        project: &wharfie_compose::Project,
    ) -> Result<BTreeMap<String, String>, CliError> {
        // A name without a value takes the project's variable. If that is not set, the service's or
        // the image's variable stays.
        let lookup = |name: &str| project.environment.get(name).cloned();
        let mut variables = BTreeMap::new();
        for text in &self.env {
            if let (name, Some(value)) = variable::resolve(text, &lookup)? {
                variables.insert(name, value);
            }
        }
        for path in &self.env_from_file {
            for (name, value) in context.variables_of(path, &variables)? {
                if let Some(value) = value.or_else(|| lookup(&name)) {
                    variables.entry(name).or_insert(value);
                }
            }
        }
        Ok(variables)
    }

    /// Waits until the container is created and its dependencies meet their conditions.
    async fn prepare(
        &self,
        context: &Context,
        client: &Client,
        created: &RunCreated,
        before: &StackStatus,
        conditions: &DependencyConditions,
    ) -> Result<(), CliError> {
        let scope: Vec<String> = names(conditions)
            .into_iter()
            .chain([&self.target.name])
            .cloned()
            .collect();
        let mut status_diff = StatusDiff::new(before, Intent::Run).only(&scope);
        if self.quiet_pull {
            status_diff.hide_pulls();
        }
        let mut progress = if self.quiet {
            Progress::Quiet
        } else {
            context.progress("Creating")
        };
        let goal = |status: &StackStatus| readiness(status, created, conditions);
        let converging = converge::converge(
            client,
            &before.name,
            created.revision,
            &mut status_diff,
            &mut progress,
            goal,
        );
        let dependencies: Vec<String> = names(conditions).into_iter().cloned().collect();
        let converging = async {
            let converging = async { converging.await.map_err(CliError::from) };
            if dependencies.is_empty() {
                return converging.await;
            }
            converge::refuse_paused(client, before, &dependencies, converging).await
        };
        let (convergence, mut status) = tokio::select! {
            done = converging => done?,
            // The caller removes the container.
            _ = tokio::signal::ctrl_c() => return Err(CliError::silent(INTERRUPTED)),
        };
        deploy::print_new_warnings(before, &status);
        let Convergence::Failed(_) = convergence else {
            return Ok(());
        };
        for service in &mut status.services {
            let failure = conditions_on(conditions, &service.name)
                .find_map(|dependency| condition_failure(service, dependency.condition));
            if let Some(failure) = failure {
                service.reason = failure;
            }
        }
        match find_container(&status, created) {
            Some(own) if own.state.is_terminal() => {
                let reason = own.reason.clone();
                Err(CliError::new(format!(
                    "cannot create container {}: {reason}",
                    created.name
                ))
                .code(125))
            }
            Some(own) if own.state == TaskState::Pending => {
                let reason = own.reason.clone();
                let text = format!("cannot run container {}: {reason}", created.name);
                Err(CliError::new(text).code(125))
            }
            _ => deploy::finish(client, &convergence, &status)
                .await
                .map(|_| ()),
        }
    }

    async fn attach(&self, client: &Client, created: &RunCreated, tty: TtyMode) -> CommandResult {
        let keys = self.detach_keys.clone();
        let session = ContainerSession {
            client,
            container: &created.id,
            tty,
            stdin: if self.interactive {
                StdinMode::Forwarded(keys.unwrap_or_else(DetachKeys::docker_default))
            } else {
                StdinMode::Closed
            },
            outputs: AttachedOutputs::ALL,
            signals: SignalTarget::Container,
        };
        session.start(AfterExit::of_flag(self.rm)).await
    }
}

/// Removes a container that never ran, and so has no data or logs worth keeping.
async fn remove_unstarted(client: &Client, created: &RunCreated) {
    let path = url(&container_path(created, ""), &[("force", "1"), ("v", "1")]);
    let _ = client.call(Method::DELETE, &path).await;
}

fn container_path(created: &RunCreated, below: &str) -> String {
    format!("/containers/{}{below}", created.id)
}

fn find_container<'a>(
    status: &'a StackStatus,
    created: &RunCreated,
) -> Option<&'a ContainerStatus> {
    status
        .services
        .iter()
        .flat_map(|service| &service.containers)
        .find(|container| container.id.as_str() == created.id)
}

/// Returns `Reached` once the container exists and the dependencies meet their conditions, so that
/// it can be started.
fn readiness(
    status: &StackStatus,
    created: &RunCreated,
    conditions: &DependencyConditions,
) -> Convergence {
    let has_failed = |service: &ServiceStatus, dependency: &Dependency| {
        condition_failure(service, dependency.condition).is_some()
    };
    let names = names(conditions);
    let dependencies = (status.services.iter()).filter(|service| names.contains(&service.name));
    // The containers that an update is about to replace say nothing about the new version.
    if dependencies.clone().any(is_updating) {
        return Convergence::Pending;
    }
    let failed: Vec<String> = dependencies
        .filter(|service| {
            conditions_on(conditions, &service.name).any(|dependency| {
                dependency.required
                    && (has_failed(service, dependency) || has_failed_update(service))
            })
        })
        .map(|service| service.name.clone())
        .collect();
    if !failed.is_empty() {
        return Convergence::Failed(failed);
    }
    let Some(container) = find_container(status, created) else {
        return Convergence::Pending;
    };
    if container.state.is_terminal() && container.state != TaskState::Complete {
        return Convergence::Failed(Vec::new());
    }
    let is_met = |(name, dependency): &(String, Dependency)| {
        let service = status.services.iter().find(|service| service.name == *name);
        service.map_or(!dependency.required, |service| {
            meets(service, dependency.condition)
                || !dependency.required && has_failed(service, dependency)
        })
    };
    if container.state >= TaskState::Ready && conditions.iter().all(is_met) {
        Convergence::Reached
    } else {
        Convergence::Pending
    }
}

/// Returns the dependency conditions, including indirect ones, because a service that keeps running
/// does not wait for a dependency that is being replaced.
fn all_conditions(stack: &Stack, spec: &ServiceSpec) -> DependencyConditions {
    let mut conditions = DependencyConditions::new();
    let mut pending = vec![spec];
    while let Some(spec) = pending.pop() {
        for (name, dependency) in &spec.depends_on {
            if conditions_on(&conditions, name).next().is_none() {
                pending.extend(stack.services.get(name));
            }
            conditions.push((name.clone(), *dependency));
        }
    }
    conditions
}

fn names(conditions: &DependencyConditions) -> BTreeSet<&String> {
    conditions.iter().map(|(name, _)| name).collect()
}

fn conditions_on<'a>(
    conditions: &'a DependencyConditions,
    service: &'a str,
) -> impl Iterator<Item = &'a Dependency> {
    let entries = conditions.iter().filter(move |(name, _)| name == service);
    entries.map(|(_, dependency)| dependency)
}

fn is_updating(service: &ServiceStatus) -> bool {
    let is_outdated = |container: &ContainerStatus| !container.one_off && !container.current;
    matches!(
        service.phase,
        ServicePhase::Progressing | ServicePhase::Waiting
    ) && (service.pending_restarts > 0 || service.containers.iter().any(is_outdated))
}

/// Returns whether the service is not running the version in the file, even though its previous
/// version may meet all conditions.
fn has_failed_update(service: &ServiceStatus) -> bool {
    service.phase == ServicePhase::Failed && service.rollout.is_some()
}

/// Returns the reason why a service will not meet a condition without user intervention.
fn condition_failure(service: &ServiceStatus, condition: DependencyCondition) -> Option<String> {
    if meets(service, condition) {
        return None;
    }
    if service.phase == ServicePhase::Failed {
        return Some(service.reason.clone());
    }
    let mut replicas = service
        .containers
        .iter()
        .filter(|container| !container.one_off);
    if let Some(reason) = replicas.find_map(|container| container.waits_for_node.as_ref()) {
        return Some(format!("it waits {reason}"));
    }
    if condition == DependencyCondition::ServiceStarted {
        return None;
    }
    let needs_health = condition == DependencyCondition::ServiceHealthy;
    let is_settled = service.phase == ServicePhase::Settled;
    let failure = |container: &ContainerStatus| {
        let health = container.health.as_ref().map(|health| health.status);
        let is_unhealthy =
            container.unhealthy_reason.is_some() || health == Some(HealthStatus::Unhealthy);
        let has_ended = container.state.is_terminal()
            && (needs_health || container.state != TaskState::Complete);
        let fault = if is_settled && has_ended {
            "is not running"
        } else if needs_health && is_unhealthy {
            "is unhealthy"
        } else if needs_health && health.is_none() && container.state == TaskState::Running {
            "cannot become healthy: it has no health check"
        } else {
            return None;
        };
        Some(format!("container {} {fault}", container.name))
    };
    service
        .containers
        .iter()
        .filter(|container| !container.one_off)
        .find_map(failure)
}

fn meets(service: &ServiceStatus, condition: DependencyCondition) -> bool {
    let is_healthy = |container: &ContainerStatus| {
        let health = container.health.as_ref();
        health.is_some_and(|health| health.status == HealthStatus::Healthy)
    };
    let mut containers = (service.containers.iter()).filter(|container| !container.one_off);
    // A completed container stays completed when its node goes down.
    let is_known =
        |container: &ContainerStatus| !container.is_stale || container.state == TaskState::Complete;
    // As in the scheduler, nothing waits for a service that is asleep or scaled to 0.
    let is_idle = service.phase == ServicePhase::Settled && service.wanted == 0;
    (containers.clone().any(is_known) || is_idle && containers.clone().next().is_none())
        && containers.all(|container| match condition {
            // A container that has exited was started; a rejected one was not.
            DependencyCondition::ServiceStarted => {
                container.state >= TaskState::Running && container.state != TaskState::Rejected
            }
            DependencyCondition::ServiceHealthy => is_healthy(container),
            DependencyCondition::ServiceCompletedSuccessfully => {
                container.state == TaskState::Complete
            }
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::testing::parse_stack;

    /// Checks the readiness of `job`, the `run` container, which depends on `db` with the given
    /// condition.
    #[track_caller]
    fn check(condition: DependencyCondition, shorthand: &str, expected: &Convergence) {
        let created = RunCreated {
            id: "job-1".to_owned(),
            ..RunCreated::default()
        };
        let dependency = Dependency {
            condition,
            restart: false,
            required: true,
        };
        let conditions = DependencyConditions::from([("db".to_owned(), dependency)]);
        assert_eq!(
            readiness(&parse_stack(shorthand), &created, &conditions),
            *expected,
            "{shorthand}"
        );
    }

    #[test]
    fn starts_when_it_is_created_and_its_dependencies_meet_their_conditions() {
        let healthy = DependencyCondition::ServiceHealthy;
        check(healthy, "job:pending db:running+", &Convergence::Pending);
        check(healthy, "job:ready db:running!", &Convergence::Pending);
        check(healthy, "job:ready", &Convergence::Pending);
        check(healthy, "job:ready db:running+", &Convergence::Reached);
        let started = DependencyCondition::ServiceStarted;
        check(started, "job:ready db:starting", &Convergence::Pending);
        check(started, "job:ready db:running!", &Convergence::Reached);
        let completed = DependencyCondition::ServiceCompletedSuccessfully;
        check(completed, "job:ready db:running", &Convergence::Pending);
        check(completed, "job:ready db:complete", &Convergence::Reached);
    }

    #[test]
    fn does_not_wait_for_a_dependency_that_cannot_meet_its_condition() {
        let failed = Convergence::Failed(vec!["db".to_owned()]);
        let healthy = DependencyCondition::ServiceHealthy;
        check(healthy, "job:ready db:running", &failed);
        check(healthy, "job:ready db:complete", &failed);
        check(
            healthy,
            "job:ready db:failed/progressing",
            &Convergence::Pending,
        );
        let completed = DependencyCondition::ServiceCompletedSuccessfully;
        check(completed, "job:ready db:shutdown", &failed);

        let mut unhealthy = parse_stack("job:ready db:running!");
        unhealthy.services[1].containers[0].unhealthy_reason =
            Some("unhealthy (probe 3/3: exit 1)".to_owned());
        let created = RunCreated {
            id: "job-1".to_owned(),
            ..RunCreated::default()
        };
        let convergence = |required: bool| {
            let dependency = Dependency {
                condition: healthy,
                restart: false,
                required,
            };
            readiness(
                &unhealthy,
                &created,
                &DependencyConditions::from([("db".to_owned(), dependency)]),
            )
        };
        assert_eq!(convergence(true), failed);
        assert_eq!(convergence(false), Convergence::Reached, "it is optional");
    }

    #[test]
    fn fails_with_a_dependency_but_not_with_other_services() {
        let started = DependencyCondition::ServiceStarted;
        check(started, "job:ready db:failed/failed", &Convergence::Reached);
        check(
            started,
            "job:ready db:rejected/failed",
            &Convergence::Failed(vec!["db".to_owned()]),
        );
        check(
            started,
            "job:rejected db:running",
            &Convergence::Failed(Vec::new()),
        );
        check(
            started,
            "job:ready db:running other:failed/failed",
            &Convergence::Reached,
        );
    }
}
