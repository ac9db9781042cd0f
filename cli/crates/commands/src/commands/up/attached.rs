//! Attached `up`: shows progress until the containers exist, then their logs until the attached
//! containers have exited.
//!
//! The first Ctrl-C (or SIGTERM) stops the stack and waits for it, and the second kills it. The
//! exit code is 130 either way, unless `--exit-code-from` or an `--abort` option sets it.
//!
//! An interrupt before the request only exits the command. An interrupt while the request is in
//! flight waits for the response first, because a stack that the node has accepted must be stopped.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use hyper::Method;
use scheduler::status::{ContainerStatus, ServicePhase, ServiceStatus, StackStatus};
use tokio::signal::unix::{Signal, SignalKind, signal};
use wharfie_api_types::x::stack::ServicesRequest;
use wharfie_client::{ApiError, JsonLines};
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::task::{DesiredState, TaskState};
use wharfie_output as output;
use wharfie_syntax::diagnostic::Color;

use super::{Args, Deployment, PreparedDeployment, urls};
use crate::commands::CommandResult;
use crate::converge;
use crate::converge::{Convergence, Goal, stack_path};
use crate::deploy;
use crate::docker::container_label;
use crate::error::{CliError, INTERRUPTED};
use crate::log::{LogEvent, LogFollower, LogPrinter, LogStyle, Prefix, Timestamps};
use crate::progress::{EventStatus, Intent, Progress, StatusDiff};
use crate::project::Context;
use crate::unclean_stops::StopReport;

/// Delay before reopening a broken watch.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

pub(super) async fn run(args: &Args, context: &Context) -> CommandResult {
    let started = jiff::Timestamp::now();
    let mut interrupts = Interrupts::listen()?;
    let prepared = tokio::select! {
        prepared = args.prepare(context) => prepared?,
        () = interrupts.next() => return Err(CliError::silent(INTERRUPTED)),
    };
    let deployment = send(prepared, &mut interrupts).await?;
    let mut status_diff = args.status_diff(&deployment, Intent::Up);
    let mut progress = context.progress("Running");
    let converging = converge::converge(
        &deployment.client,
        &deployment.stack.name,
        deployment.revision,
        &mut status_diff,
        &mut progress,
        |stack: &StackStatus| readiness(stack, &deployment.scope),
    );
    let converging = converge::refuse_paused(
        &deployment.client,
        &deployment.before,
        &deployment.scope,
        async { Ok(converging.await?) },
    );
    let status = tokio::select! {
        biased;
        () = interrupts.pending_or_next() => None,
        converged = converging => match converged? {
            (Convergence::Reached | Convergence::Pending, status) => Some(status),
            (failed, status) => return deploy::finish(&deployment.client, &failed, &status).await,
        },
    };
    let mut session = AttachedSession {
        args,
        stops: &context.stops,
        status_diff,
        progress: Progress::plain(),
        logs: LogFollower::new(deployment.client.clone(), Some(started), started),
        printer: LogPrinter::new(log_style(args, context)).keeping_streams(),
        labels: BTreeMap::new(),
        reported_exits: BTreeMap::new(),
        shutdown: None,
        start: Convergence::Pending,
        status: status.clone().unwrap_or_else(|| deployment.before.clone()),
        deployment,
    };
    if status.is_some() {
        progress.hand_over();
        deploy::print_new_warnings(&session.deployment.before, &session.status);
        let deployment = &session.deployment;
        urls::print(context, &deployment.stack, &deployment.scope);
        session.print_attached();
    } else {
        // The interrupt arrived before all containers existed, so stop the existing ones.
        session.interrupt().await?;
    }
    session.run(interrupts).await
}

fn log_style(args: &Args, context: &Context) -> LogStyle {
    LogStyle {
        color: if args.no_color {
            Color::Plain
        } else {
            context.color()
        },
        prefix: if args.no_log_prefix {
            Prefix::Hidden
        } else {
            Prefix::Shown
        },
        timestamps: if args.timestamps {
            Timestamps::Shown
        } else {
            Timestamps::Hidden
        },
    }
}

/// Returns `Reached` once every container exists, is waiting for a dependency, or has failed. From
/// then on, the logs show the progress.
fn readiness(stack: &StackStatus, scope: &[String]) -> Convergence {
    let none_ran = stack
        .services
        .iter()
        .flat_map(|service| &service.containers)
        .all(never_ran);
    if none_ran
        && let failed @ Convergence::Failed(_) = converge::reached(stack, scope, Goal::Started)
    {
        // There are no logs that could show the reason.
        return failed;
    }
    let is_ready = |service: &ServiceStatus| match service.phase {
        ServicePhase::Waiting | ServicePhase::Failed | ServicePhase::Settled => true,
        ServicePhase::Progressing | ServicePhase::Removing => service
            .containers
            .iter()
            .filter(|container| container.current)
            .all(|container| container.state >= TaskState::Running),
    };
    let all_ready = stack
        .services
        .iter()
        .filter(|service| scope.contains(&service.name))
        .all(is_ready);
    if all_ready {
        Convergence::Reached
    } else {
        Convergence::Pending
    }
}

/// The shutdown of the stack, after an interrupt or because of an --abort option.
#[derive(Clone, Copy)]
struct Shutdown {
    exit_code: u8,
    interrupts: u32,
}

struct AttachedSession<'a> {
    args: &'a Args,
    stops: &'a StopReport,
    deployment: Deployment,
    status_diff: StatusDiff,
    progress: Progress,
    logs: LogFollower,
    printer: LogPrinter,
    /// Label of each container, such as `web-1`.
    labels: BTreeMap<ContainerId, String>,
    /// The last run of each container whose exit was printed.
    reported_exits: BTreeMap<ContainerId, TaskId>,
    shutdown: Option<Shutdown>,
    /// The outcome of starting the stack. Failures after a successful start do not fail this
    /// command.
    start: Convergence,
    status: StackStatus,
}

impl AttachedSession<'_> {
    async fn run(&mut self, mut interrupts: Interrupts) -> CommandResult {
        let mut statuses = self.watch().await?;
        loop {
            tokio::select! {
                status = statuses.next() => match status? {
                    Some(status) if status.revision < self.deployment.revision => continue,
                    Some(status) => self.update(status).await?,
                    None => {
                        tokio::time::sleep(RETRY_BACKOFF).await;
                        statuses = self.watch().await?;
                    }
                },
                Some(event) = self.logs.next() => self.print(event),
                () = interrupts.next() => self.interrupt().await?,
            }
            self.print_exits();
            if self.is_over() {
                let code = self.result().await?;
                self.logs.check_complete()?;
                return Ok(code);
            }
        }
    }

    async fn watch(&self) -> Result<JsonLines<StackStatus>, ApiError> {
        converge::watch(&self.deployment.client, &self.deployment.stack.name).await
    }

    /// Prints the names of the attached containers, and aligns the prefixes of the log lines for them.
    fn print_attached(&mut self) {
        let mut labels = Vec::new();
        for service in &self.status.services {
            for container in &service.containers {
                if is_attached(self.args, &self.deployment, &service.name, container) {
                    labels.push(container_label(&self.status.name, &container.name));
                }
            }
        }
        // During an update a slot has two containers with one name.
        labels.dedup();
        for label in &labels {
            self.printer.expect(label);
        }
        if !labels.is_empty() {
            output::line(format!("Attaching to {}", labels.join(", ")));
        }
    }

    async fn update(&mut self, status: StackStatus) -> Result<(), CliError> {
        let status = self.status_diff.baseline().apply(status);
        self.print_events(&status);
        for container in status
            .services
            .iter()
            .flat_map(|service| &service.containers)
        {
            let label = container_label(&status.name, &container.name);
            self.labels.insert(container.id.clone(), label);
        }
        let (args, deployment) = (self.args, &self.deployment);
        self.logs.update(&status, |service, container| {
            is_attached(args, deployment, service, container)
        });
        if self.start == Convergence::Pending {
            self.start = converge::reached(&status, &self.deployment.scope, Goal::Started);
            if self.start == Convergence::Reached {
                self.stops.print().await?;
            }
        }
        self.status = status;
        if self.shutdown.is_none()
            && let Some(exit_code) = self.abort_code()
        {
            output::line("Aborting on container exit...");
            self.shutdown = Some(Shutdown {
                exit_code,
                interrupts: 0,
            });
            self.stop_stack("stop", None).await?;
        }
        Ok(())
    }

    /// Prints the events that the logs do not show: waiting and failed containers, and every event
    /// during a shutdown.
    fn print_events(&mut self, status: &StackStatus) {
        let is_running = status
            .services
            .iter()
            .flat_map(|service| &service.containers)
            .any(|container| !container.one_off && container.state == TaskState::Running);
        for event in self.status_diff.events(status) {
            let is_shown = event.text == "Waiting"
                || event.status == EventStatus::Error
                || self.shutdown.is_some();
            if !is_shown {
                continue;
            }
            if is_running {
                self.progress.show(event);
            } else {
                self.progress.show_failed(event);
            }
        }
    }

    /// Returns the containers that the command waits for.
    fn containers(&self) -> impl Iterator<Item = (&ServiceStatus, &ContainerStatus)> {
        self.status
            .services
            .iter()
            .filter(|service| self.deployment.scope.contains(&service.name))
            .flat_map(|service| {
                service
                    .containers
                    .iter()
                    .filter(|container| !container.one_off)
                    .map(move |container| (service, container))
            })
    }

    /// Returns the exit code if a container has exited and an `--abort` option applies to it.
    fn abort_code(&self) -> Option<u8> {
        let on_exit = self.args.abort_on_container_exit || self.args.exit_code_from.is_some();
        let on_failure = self.args.abort_on_container_failure;
        let mut exit_codes = self
            .containers()
            // Scheduled runs start and exit routinely.
            .filter(|(service, _)| service.job.is_none())
            .filter(|(service, container)| self.may_abort(&service.name, container))
            .map(|(_, container)| container)
            .filter(|container| {
                container.state.is_terminal() && container.desired != DesiredState::Remove
            })
            .filter_map(|container| container.exit_code);
        let code = if on_exit {
            exit_codes.next()
        } else if on_failure {
            exit_codes.find(|code| *code != 0)
        } else {
            None
        };
        Some(exit_code(Some(code?)))
    }

    /// Returns whether the container's exit can abort the command. As in Docker Compose, only
    /// attached containers can. Unlike in Docker Compose, a migration that other services wait for
    /// does not abort it by succeeding.
    fn may_abort(&self, service: &str, container: &ContainerStatus) -> bool {
        let is_awaited = self.deployment.dependencies_to_complete.contains(service);
        let is_named = self.args.exit_code_from.as_deref() == Some(service);
        self.is_watched(service) && (is_named || !is_awaited || container.exit_code != Some(0))
    }

    fn print(&mut self, event: LogEvent) {
        if let LogEvent::Output { container, lines } = event {
            let label = self
                .labels
                .get(&container)
                .map_or_else(|| container.short(), String::as_str);
            self.printer.print(label, &lines);
        }
    }

    /// Prints `web-1 exited with code 0` after the last log line of the container.
    fn print_exits(&mut self) {
        let mut exits = Vec::new();
        for (service, container) in self.containers() {
            let Some(code) = container.exit_code else {
                continue;
            };
            let is_reported = self.reported_exits.get(&container.id) == Some(&container.task);
            if service.attach
                && container.state.is_terminal()
                && !is_reported
                && !self.had_exited_before(container)
                && self.logs.is_drained(&container.id)
            {
                let label = container_label(&self.status.name, &container.name);
                exits.push((container.id.clone(), container.task.clone(), label, code));
            }
        }
        for (id, task, label, code) in exits {
            output::line(format!("{label} exited with code {code}"));
            self.reported_exits.insert(id, task);
        }
    }

    fn had_exited_before(&self, container: &ContainerStatus) -> bool {
        self.deployment
            .before
            .services
            .iter()
            .flat_map(|service| &service.containers)
            .any(|before| before.task == container.task && before.state.is_terminal())
    }

    /// Stops the stack on the first interrupt, and kills it on subsequent ones.
    async fn interrupt(&mut self) -> Result<(), CliError> {
        let shutdown = Shutdown {
            exit_code: self
                .shutdown
                .map_or(INTERRUPTED, |shutdown| shutdown.exit_code),
            interrupts: self.shutdown.map_or(0, |shutdown| shutdown.interrupts) + 1,
        };
        self.shutdown = Some(shutdown);
        if shutdown.interrupts == 1 {
            output::note("\nGracefully Stopping... press Ctrl+C again to force");
            self.stop_stack("stop", None).await
        } else {
            self.stop_stack("kill", Some("SIGKILL")).await
        }
    }

    async fn stop_stack(&self, verb: &str, signal: Option<&str>) -> Result<(), CliError> {
        let request = ServicesRequest {
            services: self.deployment.scope.clone(),
            timeout: self.args.timeout,
            signal: signal.map(str::to_owned),
            ..ServicesRequest::default()
        };
        let path = stack_path(&self.deployment.stack.name, &format!("/{verb}"));
        deploy::send_request(&self.deployment.client, Method::POST, &path, &request).await?;
        Ok(())
    }

    /// Returns whether a service failed to start, for example because of a dependency, while no
    /// shutdown is in progress.
    fn has_failed_to_start(&self) -> bool {
        self.shutdown.is_none() && matches!(self.start, Convergence::Failed(_))
    }

    /// Returns whether no attached container is running or will be started, and all logs have been
    /// printed.
    fn is_over(&self) -> bool {
        if self.has_failed_to_start() {
            // The running containers keep running without this command.
            return self
                .containers()
                .filter(|(_, container)| container.state.is_terminal())
                .all(|(_, container)| self.logs.is_drained(&container.id));
        }
        let (attached, others): (Vec<_>, Vec<_>) = (self.status.services.iter())
            .filter(|service| self.deployment.scope.contains(&service.name))
            .partition(|service| self.is_watched(&service.name));
        // As in Docker Compose, the other containers outlive the attached ones, unless the command
        // stops them.
        let awaits_others =
            attached.is_empty() || self.shutdown.is_some() || self.start == Convergence::Pending;
        (attached
            .iter()
            .chain(others.iter().filter(|_| awaits_others)))
        .all(|service| self.has_ended(service))
    }

    /// Returns whether the command may exit when this service's containers exit.
    fn is_watched(&self, service: &str) -> bool {
        let args = self.args;
        // `--attach-dependencies` selects logs, not the services to wait for.
        let is_dependency = args.attach_dependencies
            && !args.services.is_empty()
            && !args.services.iter().any(|name| name == service);
        args.exit_code_from.as_deref() == Some(service)
            || !is_dependency && is_service_attached(args, &self.deployment, service)
    }

    fn has_ended(&self, service: &ServiceStatus) -> bool {
        let is_shutdown = self.shutdown.is_some();
        let is_scheduled = service.job.as_ref().is_some_and(|job| !job.is_stopped);
        if !is_shutdown && (is_scheduled || service.is_asleep) {
            return false;
        }
        let is_changing = matches!(
            service.phase,
            ServicePhase::Progressing | ServicePhase::Waiting
        );
        if is_changing && !is_shutdown {
            return false;
        }
        let starts_nothing = is_shutdown || service.phase == ServicePhase::Failed;
        service
            .containers
            .iter()
            .filter(|container| !container.one_off)
            .all(|container| {
                let has_ended = container.state.is_terminal()
                    || starts_nothing && container.state < TaskState::Starting;
                has_ended && self.logs.is_drained(&container.id)
            })
    }

    async fn result(&self) -> CommandResult {
        if self.has_failed_to_start() {
            return deploy::finish(&self.deployment.client, &self.start, &self.status).await;
        }
        if let Some(service) = &self.args.exit_code_from {
            let code = self
                .containers()
                .find(|(other, _)| other.name == *service)
                .and_then(|(_, container)| container.exit_code);
            if code.is_none() {
                output::note(format!(
                    "service {service} has no exit code: it did not run"
                ));
            }
            return Ok(ExitCode::from(exit_code(code)));
        }
        if let Some(shutdown) = self.shutdown {
            return Ok(ExitCode::from(shutdown.exit_code));
        }
        let failed: Vec<&ServiceStatus> = self
            .status
            .services
            .iter()
            .filter(|service| self.deployment.scope.contains(&service.name))
            .filter(|service| service.phase == ServicePhase::Failed)
            .collect();
        // If a container exited with an error, its log has already shown the reason.
        let has_unexplained = failed
            .iter()
            .any(|service| service.containers.iter().all(never_ran));
        let convergence = if has_unexplained {
            Convergence::Failed(failed.iter().map(|service| service.name.clone()).collect())
        } else {
            Convergence::Reached
        };
        deploy::finish(&self.deployment.client, &convergence, &self.status).await
    }
}

/// Returns whether the container never ran, and so has no log that could explain a failure.
fn never_ran(container: &ContainerStatus) -> bool {
    container.exit_code.is_none() || container.start_error.is_some()
}

fn is_attached(
    args: &Args,
    deployment: &Deployment,
    service: &str,
    container: &ContainerStatus,
) -> bool {
    !container.one_off && is_service_attached(args, deployment, service)
}

fn is_service_attached(args: &Args, deployment: &Deployment, service: &str) -> bool {
    let contains = |names: &[String]| names.iter().any(|name| name == service);
    let is_selected = if args.attach.is_empty() {
        let attaches_by_default = deployment
            .stack
            .services
            .get(service)
            .is_none_or(|service| service.attach);
        let is_named =
            args.services.is_empty() || args.attach_dependencies || contains(&args.services);
        is_named && attaches_by_default
    } else {
        contains(&args.attach)
    };
    is_selected && contains(&deployment.scope) && !contains(&args.no_attach)
}

/// Converts a process's exit code to this command's exit code. An unknown code counts as an error.
fn exit_code(code: Option<i32>) -> u8 {
    code.map_or(1, |code| u8::try_from(code).unwrap_or(u8::MAX))
}

/// Receives Ctrl-C and SIGTERM from the moment it is created.
struct Interrupts {
    interrupt: Signal,
    terminate: Signal,
    /// Whether an interrupt arrived during the request and has not been handled yet.
    is_pending: bool,
}

impl Interrupts {
    fn listen() -> Result<Self, CliError> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            is_pending: false,
        })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }

    async fn pending_or_next(&mut self) {
        if !std::mem::take(&mut self.is_pending) {
            self.next().await;
        }
    }
}

/// Sends the request and waits for the response, even after a first interrupt. A second interrupt
/// exits the command.
async fn send(
    prepared: PreparedDeployment,
    interrupts: &mut Interrupts,
) -> Result<Deployment, CliError> {
    let (mut cancellation, mut has_asked) = (std::pin::pin!(prepared.cancellation()), false);
    let mut sending = std::pin::pin!(prepared.send());
    loop {
        tokio::select! {
            deployment = &mut sending => return match deployment {
                Err(_) if interrupts.is_pending => Err(CliError::silent(INTERRUPTED)),
                result => result,
            },
            // If it comes too late or fails, the response arrives as usual.
            _ = &mut cancellation, if interrupts.is_pending && !has_asked => has_asked = true,
            () = interrupts.next() => {
                if interrupts.is_pending {
                    return Err(CliError::silent(INTERRUPTED));
                }
                interrupts.is_pending = true;
                output::note("\nWaiting for the node to respond, so that anything it starts can be stopped... press Ctrl+C again to exit immediately");
            }
        }
    }
}
