//! `kill`: sends a signal to containers, including those that `run` has created.

use std::process::ExitCode;

use hyper::Method;
use scheduler::status::StackStatus;
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_api_types::x::stack::ServicesRequest;
use wharfie_client::{Client, url};
use wharfie_output as output;

use super::CommandResult;
use crate::converge;
use crate::converge::Convergence;
use crate::deploy::ServiceAction;
use crate::docker;
use crate::error::CliError;
use crate::progress::{EventStatus, Intent, ProgressEvent};
use crate::project::{Context, OrphanSelection};

/// Force stop service containers
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// SIGNAL to send to the container
    #[arg(short, long, default_value = "SIGKILL")]
    signal: String,
    /// Include containers for services not defined in the Compose file
    #[arg(long)]
    remove_orphans: bool,
    /// Services to kill [default: all]
    services: Vec<String>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        // The Compose file may name the context.
        context.project_names()?;
        let Some(client) = context.existing_node().await? else {
            return self.kill_services(context).await;
        };
        let containers = self.selected(context, &client).await?;
        let is_up = |it: &&ContainerSummary| it.is_running() || it.is_paused();
        let one_offs = containers.iter().filter(|it| it.is_one_off()).filter(is_up);
        let one_offs: Vec<&ContainerSummary> = one_offs.collect();
        // A container that cannot be reached must not spare the others.
        let killed = self.kill_one_offs(context, &client, &one_offs).await;
        if one_offs.is_empty() || containers.iter().any(|it| !it.is_one_off()) {
            return self.kill_services(context).await.and(killed);
        }
        killed
    }

    /// Returns the containers of the selected services.
    async fn selected(
        &self,
        context: &Context,
        client: &Client,
    ) -> Result<Vec<ContainerSummary>, CliError> {
        let project = context.project_names()?;
        let mut containers = docker::list_containers(client, &project.name).await?;
        let existing = || containers.iter().map(ContainerSummary::service);
        let is_known = project.check(&self.services, |name| existing().any(|it| it == name));
        let orphans = OrphanSelection::from_flag(self.remove_orphans);
        match project.select(&self.services, existing(), orphans) {
            Some(services) if is_known.is_ok() => containers.retain(|container| {
                services.is_empty() || services.iter().any(|name| name == container.service())
            }),
            // `kill_services` reports the reason.
            _ => containers.clear(),
        }
        Ok(containers)
    }

    async fn kill_one_offs(
        &self,
        context: &Context,
        client: &Client,
        containers: &[&ContainerSummary],
    ) -> CommandResult {
        let mut result = Ok(ExitCode::SUCCESS);
        for container in containers {
            if context.global.dry_run {
                output::would(format!("kill container {}", container.name()));
                continue;
            }
            let path = format!("/containers/{}/kill", container.id);
            let path = url(&path, &[("signal", &self.signal)]);
            match client.call(Method::POST, &path).await {
                Ok(()) => show_killed(context, container),
                // It has exited in the meantime.
                Err(error) if matches!(error.status(), Some(404 | 409)) => {}
                Err(error) => result = Err(error.into()),
            }
        }
        result
    }

    async fn kill_services(self, context: &Context) -> CommandResult {
        // Only SIGKILL is guaranteed to stop a container, which can handle any other signal.
        let is_final = matches!(self.signal.as_str(), "SIGKILL" | "KILL" | "9");
        let request = ServicesRequest {
            services: self.services,
            signal: Some(self.signal),
            ..ServicesRequest::default()
        };
        let goal = |stack: &StackStatus, services: &[String]| {
            if is_final {
                converge::stopped(stack, services)
            } else {
                Convergence::Reached
            }
        };
        ServiceAction {
            verb: "kill",
            title: "Killing",
            intent: Intent::Kill,
            request,
            orphans: OrphanSelection::from_flag(self.remove_orphans),
            timeout: None,
        }
        .run(context, goal)
        .await
    }
}

fn show_killed(context: &Context, container: &ContainerSummary) {
    let mut progress = context.progress("Killing");
    progress.show(ProgressEvent {
        id: format!("Container {}", container.name()),
        text: "Killed",
        status: EventStatus::Done,
        details: String::new(),
        bytes: None,
    });
    progress.redraw();
}
