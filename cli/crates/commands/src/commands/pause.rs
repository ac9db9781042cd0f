//! `pause` and `unpause`: freezes and unfreezes the processes of containers, except those of `run`.

use std::process::ExitCode;

use hyper::Method;
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_output as output;

use super::CommandResult;
use crate::docker;
use crate::error::CliError;
use crate::progress::{EventStatus, ProgressEvent};
use crate::project::{Context, OrphanSelection};

/// Pause services
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Services to pause [default: all]
    services: Vec<String>,
}

/// Unpause services
#[derive(Debug, clap::Args)]
pub(crate) struct UnpauseArgs {
    /// Services to unpause [default: all]
    services: Vec<String>,
}

/// The parameters of `pause` or `unpause`.
struct PauseAction {
    /// The command name, which is also the last segment of the API path.
    name: &'static str,
    /// The state of the containers that the action applies to.
    from_state: &'static str,
    done_text: &'static str,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let action = PauseAction {
            name: "pause",
            from_state: "running",
            done_text: "Paused",
        };
        action.apply(context, &self.services).await
    }
}

impl UnpauseArgs {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let action = PauseAction {
            name: "unpause",
            from_state: "paused",
            done_text: "Unpaused",
        };
        action.apply(context, &self.services).await
    }
}

impl PauseAction {
    /// Applies the action to each container, and reports all failures at the end.
    async fn apply(&self, context: &Context, services: &[String]) -> CommandResult {
        let project = context.project_names()?;
        let client = context.client().await?;
        let mut containers = docker::list_containers(&client, &project.name).await?;
        project.check(services, |name| {
            containers
                .iter()
                .any(|container| container.service() == name)
        })?;
        match project.select(
            services,
            containers.iter().map(ContainerSummary::service),
            OrphanSelection::Exclude,
        ) {
            Some(services) if services.is_empty() => {}
            Some(services) => containers
                .retain(|container| services.iter().any(|name| name == container.service())),
            None => containers.clear(),
        }
        let mut progress = context.progress("Running");
        let mut failures = Vec::new();
        for container in &containers {
            let is_other_state = container.state != self.from_state && !container.is_stale();
            if is_other_state || container.is_one_off() {
                continue;
            }
            if context.global.dry_run {
                output::would(format!("{} container {}", self.name, container.name()));
                continue;
            }
            let path = format!("/containers/{}/{}", container.id, self.name);
            let (text, status, details) = match client.call(Method::POST, &path).await {
                Ok(()) => (self.done_text, EventStatus::Done, String::new()),
                Err(error) => {
                    failures.push(format!(
                        "cannot {} {}: {error}",
                        self.name,
                        container.name()
                    ));
                    ("Error", EventStatus::Error, error.to_string())
                }
            };
            progress.show_failed(ProgressEvent {
                id: format!("Container {}", container.name()),
                text,
                status,
                details,
                bytes: None,
            });
        }
        progress.redraw();
        if failures.is_empty() {
            return Ok(ExitCode::SUCCESS);
        }
        Err(CliError::new(failures.join("\n")))
    }
}
