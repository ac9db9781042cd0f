//! `rm`: removes stopped containers.

use std::io::{self, BufRead};
use std::process::ExitCode;

use hyper::Method;
use scheduler::status::{ContainerStatus, ServiceStatus, StackStatus};
use wharfie_api_types::x::stack::ServicesRequest;
use wharfie_client::Client;
use wharfie_model::id::ContainerId;
use wharfie_model::task::{DesiredState, TaskState};
use wharfie_output as output;

use super::CommandResult;
use crate::converge;
use crate::converge::{Convergence, blocked_removals, overtaken, stack_path};
use crate::deploy;
use crate::progress::{Intent, StatusDiff};
use crate::project::{Context, OrphanSelection};
use crate::unclean_stops::FailedHook;

/// Remove stopped service containers
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Don't ask to confirm removal
    #[arg(short, long)]
    force: bool,
    /// Stop the containers, if required, before removing
    #[arg(short, long)]
    stop: bool,
    /// Remove any anonymous volumes attached to containers
    #[arg(short, long)]
    volumes: bool,
    /// Services whose containers are removed [default: all]
    services: Vec<String>,
}

impl Args {
    /// Returns the arguments for `rm --force --stop SERVICES`.
    pub(super) fn forced(services: Vec<String>) -> Self {
        Self {
            force: true,
            stop: true,
            volumes: false,
            services,
        }
    }

    pub(crate) async fn run(mut self, context: &Context) -> CommandResult {
        let names = context.project_names()?;
        let project = names.name.clone();
        let Some(client) = context.existing_node().await? else {
            return Ok(nothing_to_remove());
        };
        let before = converge::status(&client, &project).await?;
        context
            .stops
            .watch_stack(&client, &before, FailedHook::Fails);
        names.check(&self.services, |name| {
            before.services.iter().any(|service| service.name == name)
        })?;
        match names.select(
            &self.services,
            deploy::with_containers(&before),
            OrphanSelection::Exclude,
        ) {
            Some(services) => self.services = services,
            None => return Ok(nothing_to_remove()),
        }
        self.remove(context, &client, &before).await
    }

    /// Removes the containers of the selected services, and waits until they are gone.
    pub(super) async fn remove(
        &self,
        context: &Context,
        client: &Client,
        before: &StackStatus,
    ) -> CommandResult {
        let containers = self.containers_to_remove(before);
        if !self.stop {
            self.warn_about_waiting(before);
        }
        if containers.is_empty() {
            return Ok(nothing_to_remove());
        }
        let names: Vec<&str> = (containers.iter())
            .map(|container| container.name.as_str())
            .collect();
        if context.global.dry_run {
            (names.iter()).for_each(|name| deploy::preview_removal(name, self.volumes));
            return Ok(ExitCode::SUCCESS);
        }
        if !self.force && !confirm(&names) {
            return Ok(ExitCode::SUCCESS);
        }
        let ids: Vec<ContainerId> = (containers.iter())
            .map(|container| container.id.clone())
            .collect();
        // A removal signals all containers at once, whereas `stop` keeps the dependency order.
        let dependents = running_dependents(before, &ids);
        if !dependents.is_empty() {
            let code = super::stop::Args::of(dependents).run(context).await?;
            if code != ExitCode::SUCCESS {
                return Ok(code);
            }
        }
        let request = ServicesRequest {
            services: deploy::deployed(&self.services, before),
            volumes: self.volumes,
            stop: self.stop,
            ..ServicesRequest::default()
        };
        let path = stack_path(&before.name, "/rm");
        let accepted = deploy::send_request(client, Method::POST, &path, &request).await?;
        let mut status_diff = StatusDiff::new(before, Intent::Stop);
        let mut progress = context.progress("Removing");
        let stopped = before.services.iter().filter(|service| {
            let is_removed = |container: &ContainerStatus| ids.contains(&container.id);
            self.stop && service.job.is_none() && service.containers.iter().any(is_removed)
        });
        let stopped = Vec::from_iter(stopped.map(|service| service.name.clone()));
        let goal = |stack: &StackStatus| {
            let exists = stack
                .services
                .iter()
                .flat_map(|service| &service.containers)
                .filter(|container| !stack.blocked_removals.contains_key(container.id.as_str()))
                .any(|container| ids.contains(&container.id));
            if exists {
                Convergence::Pending
            } else {
                Convergence::Reached
            }
        };
        let converging = converge::converge(
            client,
            &before.name,
            accepted.revision,
            &mut status_diff,
            &mut progress,
            goal,
        );
        let (_, status) = deploy::interruptible(converging).await?;
        // An empty list would stand for all services.
        if !stopped.is_empty() {
            overtaken::check_stopped(&status, &stopped)?;
        }
        blocked_removals::check_containers(&status, &containers)?;
        Ok(ExitCode::SUCCESS)
    }

    /// Explains why containers that `ps` lists as created are kept.
    fn warn_about_waiting(&self, stack: &StackStatus) {
        let containers = self.selected(stack).flat_map(|service| &service.containers);
        for container in containers.filter(|container| is_waiting(container)) {
            output::note(format!(
                "warning: container {} is waiting to start: use --stop to remove it",
                container.name
            ));
        }
    }

    fn selected<'a>(&self, stack: &'a StackStatus) -> impl Iterator<Item = &'a ServiceStatus> {
        (stack.services.iter())
            .filter(|service| self.services.is_empty() || self.services.contains(&service.name))
    }

    /// Returns the containers to remove. As in Docker Compose, containers created by `run` are
    /// kept.
    fn containers_to_remove<'a>(&self, stack: &'a StackStatus) -> Vec<&'a ContainerStatus> {
        self.selected(stack)
            .flat_map(|service| {
                let containers = service.containers.iter();
                containers.filter(move |container| self.stop || is_stopped(service, container))
            })
            .filter(|container| !container.one_off)
            .collect()
    }
}

/// Returns the services with a running container to remove that depend on another such service.
/// Scheduled services are left out, because `stop` would suspend their schedules.
fn running_dependents(stack: &StackStatus, removed: &[ContainerId]) -> Vec<String> {
    let is_stopped_now = |container: &ContainerStatus| {
        removed.contains(&container.id)
            && container.state == TaskState::Running
            && !container.is_stale
    };
    let running: Vec<&ServiceStatus> = (stack.services.iter())
        .filter(|service| service.containers.iter().any(is_stopped_now))
        .collect();
    let is_dependent = |service: &ServiceStatus| {
        let needed = converge::with_dependencies(stack, &service.depends_on);
        running.iter().any(|other| needed.contains(&other.name))
    };
    (running.iter())
        .filter(|service| service.job.is_none() && is_dependent(service))
        .map(|service| service.name.clone())
        .collect()
}

/// Returns whether a container has exited, or was only created. The successor that an update has
/// prepared for a running container does not count.
fn is_stopped(service: &ServiceStatus, container: &ContainerStatus) -> bool {
    let is_running_predecessor = |other: &ContainerStatus| {
        other.slot == container.slot && !other.one_off && other.state == TaskState::Running
    };
    container.state.is_terminal()
        || container.desired == DesiredState::Ready
            && !service.containers.iter().any(is_running_predecessor)
}

/// Returns whether a container starts as soon as its dependencies are ready and it has a node.
fn is_waiting(container: &ContainerStatus) -> bool {
    container.desired == DesiredState::Running
        && container.state < TaskState::Assigned
        && !container.one_off
}

fn nothing_to_remove() -> ExitCode {
    output::note("No stopped containers");
    ExitCode::SUCCESS
}

/// Prompts for confirmation. Without an answer, nothing is removed.
fn confirm(names: &[&str]) -> bool {
    output::note(format!("? Going to remove {} [y/N]", names.join(", ")));
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    read.is_ok() && matches!(answer.trim(), "y" | "Y" | "yes")
}
