//! `pull`: pulls the images of services.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::ValueEnum;
use futures::StreamExt;
use wharfie_api_types::docker::image::ImageSummary;
use wharfie_client::Client;
use wharfie_compose::{Purpose, Steps};
use wharfie_model::container::{ContainerSpec, PullPolicy};
use wharfie_output as output;

use super::CommandResult;
use super::resource::repository_and_tag;
use crate::deploy;
use crate::error::CliError;
use crate::image_pull::{event, pull};
use crate::progress::{EventStatus, Progress, ProgressEvent};
use crate::project::{Context, ServiceSelection, Warnings, dependencies};

/// Pull service images
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Continue if an image cannot be pulled
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Ignore images that can be built
    #[arg(long)]
    ignore_buildable: bool,
    /// Pull without printing progress information
    #[arg(short, long)]
    quiet: bool,
    /// Also pull services declared as dependencies
    #[arg(long)]
    include_deps: bool,
    /// Apply pull policy [default: each service's `pull_policy`, or always]
    #[arg(long, value_enum)]
    policy: Option<PullPolicyArg>,
    /// Services whose images to pull [default: all]
    services: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum PullPolicyArg {
    Always,
    // Only images that the node does not have
    Missing,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let selection = ServiceSelection::new(&self.services, dependencies(!self.include_deps));
        // Secrets, and errors that prevent services from running, are irrelevant to a pull.
        let steps = Steps {
            purpose: Purpose::Images,
            ..Steps::default()
        };
        let project = context.load(selection, steps, Warnings::Hidden)?;
        let client = context.node().await?;
        let (mut images, mut if_missing, mut skipped) = (Vec::new(), Vec::new(), BTreeMap::new());
        let built = project.built_services();
        for (name, service) in &project.stack.services {
            let image = service.container.image.as_str();
            match built.get(name) {
                Some(false) => output::note(format!(
                    "Service {name} Skipped: its image is built locally, and is in no registry"
                )),
                Some(true) if self.ignore_buildable => {}
                Some(true) | None if image.is_empty() => {}
                Some(true) | None => {
                    let owner = service.pre_start_of.as_ref().unwrap_or(name);
                    match self.policy_of(project.written_pull_policy(owner), image) {
                        PullPolicy::Always | PullPolicy::Every(_) => images.push(image),
                        PullPolicy::Missing => if_missing.push(image),
                        PullPolicy::Never => drop(skipped.insert(image, "")),
                    }
                }
            }
        }
        if !if_missing.is_empty() && context.existing_node().await?.is_some() {
            let is_present = "Image is already present locally";
            skipped.extend(if_missing.iter().map(|image| (*image, is_present)));
            retain_missing(&client, &mut if_missing).await?;
        }
        images.append(&mut if_missing);
        images.sort_unstable();
        images.dedup();
        skipped.retain(|image, _| !images.contains(image));
        if context.global.dry_run {
            (images.iter()).for_each(|image| output::would(format!("pull {image}")));
            return Ok(ExitCode::SUCCESS);
        }
        let mut progress = if self.quiet {
            Progress::Quiet
        } else {
            context.progress("Pulling")
        };
        for (image, reason) in skipped {
            progress.show(event(
                image,
                "Skipped",
                EventStatus::Done,
                reason.to_owned(),
            ));
        }
        let failures = deploy::interruptible(pull_all(
            &client,
            &images,
            context.parallel(),
            &mut progress,
        ))
        .await?;
        if failures.is_empty() || self.ignore_pull_failures {
            for failure in &failures {
                output::note(format!("warning: {failure}"));
            }
            return Ok(ExitCode::SUCCESS);
        }
        Err(CliError::new(failures.join("\n")))
    }

    /// Returns the policy for an image whose service has this `pull_policy`. Unlike `up`, the command is a request to
    /// look for newer images: by default, regardless of an interval, and for `latest` even with `missing`.
    ///
    /// Source: Docker Compose 5.5.1.
    fn policy_of(&self, written: Option<&str>, image: &str) -> PullPolicy {
        let is_latest = !image.contains('@') && repository_and_tag(image).1 == "latest";
        match (self.policy, written) {
            (None, Some("never" | "build")) => PullPolicy::Never,
            (Some(PullPolicyArg::Missing), _) | (None, Some("missing")) if !is_latest => {
                PullPolicy::Missing
            }
            _ => PullPolicy::Always,
        }
    }
}

/// Removes from the list the images that the node already has.
async fn retain_missing(client: &Client, images: &mut Vec<&str>) -> Result<(), CliError> {
    let present: Vec<ImageSummary> = client.get("/images/json").await?;
    images.retain(|image| !present.iter().any(|other| has_tag(other, image)));
    Ok(())
}

/// Pulls service images before `up`, at most `--parallel` at a time. Without that limit, each node
/// pulls an image on demand when a container needs it.
pub(super) async fn pull_ahead<'a>(
    context: &Context,
    client: &Client,
    containers: impl Iterator<Item = &'a ContainerSpec>,
    policy: Option<PullPolicy>,
    quiet: bool,
) -> Result<(), CliError> {
    let (mut missing, mut images) = (Vec::new(), Vec::new());
    for container in containers.filter(|container| !container.image.is_empty()) {
        match policy.unwrap_or(container.pull_policy) {
            PullPolicy::Never => {}
            // The node knows whether the `Every` interval has elapsed.
            PullPolicy::Missing | PullPolicy::Every(_) => missing.push(container.image.as_str()),
            PullPolicy::Always => images.push(container.image.as_str()),
        }
    }
    retain_missing(client, &mut missing).await?;
    images.append(&mut missing);
    images.sort_unstable();
    images.dedup();
    if images.is_empty() {
        return Ok(());
    }
    let mut progress = if quiet {
        Progress::Quiet
    } else {
        context.progress("Pulling")
    };
    let pulls = pull_all(client, &images, context.parallel(), &mut progress);
    let failures = deploy::interruptible(pulls).await?;
    if failures.is_empty() {
        return Ok(());
    }
    Err(CliError::new(failures.join("\n")))
}

fn has_tag(image: &ImageSummary, name: &str) -> bool {
    let (repository, tag) = repository_and_tag(name);
    match name.split_once('@') {
        Some((_, digest)) => image
            .repo_digests
            .contains(&format!("{repository}@{digest}")),
        None => image.repo_tags.contains(&format!("{repository}:{tag}")),
    }
}

/// Pulls images, at most `max_parallel` at a time, and returns the errors.
async fn pull_all(
    client: &Client,
    images: &[&str],
    max_parallel: usize,
    progress: &mut Progress,
) -> Result<Vec<String>, CliError> {
    let (event_tx, mut event_rx) = tokio::sync::mpsc::unbounded_channel();
    let pulls = images.iter().map(move |image| {
        let event_tx = event_tx.clone();
        async move {
            let report = |event: ProgressEvent| {
                // The receiver lives as long as the pulls.
                let _ = event_tx.send(event);
            };
            match pull(client, image, None, &report).await {
                Ok(()) => {
                    report(event(image, "Pulled", EventStatus::Done, String::new()));
                    None
                }
                Err(error) => {
                    report(event(image, "Error", EventStatus::Error, error.to_string()));
                    Some(format!("cannot pull {image}: {error}"))
                }
            }
        }
    });
    // `buffered` preallocates for its limit, which could be arbitrarily large.
    let max_parallel = max_parallel.clamp(1, images.len().max(1));
    let pulls = futures::stream::iter(pulls)
        .buffered(max_parallel)
        .collect::<Vec<_>>();
    let mut frames = tokio::time::interval(std::time::Duration::from_millis(100));
    tokio::pin!(pulls);
    let failures = loop {
        tokio::select! {
            biased;
            Some(event) = event_rx.recv() => progress.show_failed(event),
            failures = &mut pulls => break failures,
            _ = frames.tick() => progress.redraw(),
        }
    };
    while let Ok(event) = event_rx.try_recv() {
        progress.show_failed(event);
    }
    progress.redraw();
    Ok(failures.into_iter().flatten().collect())
}

/// Pulls one image for the given platform (by default the node's platform), and shows the progress.
pub(super) async fn pull_one(
    context: &Context,
    client: &Client,
    image: &str,
    platform: Option<&str>,
    quiet: bool,
) -> Result<(), CliError> {
    context.unless_dry_run(format!("pull {image}"))?;
    let progress = std::cell::RefCell::new(context.progress("Pulling"));
    let show = |event: ProgressEvent| {
        if !quiet {
            let mut progress = progress.borrow_mut();
            progress.show(event);
            progress.redraw();
        }
    };
    deploy::interruptible(pull(client, image, platform, &show)).await
}
