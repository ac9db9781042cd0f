//! `push`: pushes the images of services that are built, as Docker Compose does.

use std::collections::BTreeSet;
use std::process::ExitCode;

use wharfie_api_types::docker::progress::ProgressMessage;
use wharfie_api_types::x::build::ManifestDescriptor;
use wharfie_client::{Client, credentials, escape, url};
use wharfie_compose::{Purpose, Steps};
use wharfie_output as output;

use super::CommandResult;
use super::resource::repository_and_tag;
use crate::deploy;
use crate::error::CliError;
use crate::project::{Context, ServiceSelection, Warnings, dependencies};

/// Push service images
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Continue if an image cannot be pushed
    #[arg(long)]
    ignore_push_failures: bool,
    /// Also push images of services declared as dependencies
    #[arg(long)]
    include_deps: bool,
    /// Push without printing progress information
    #[arg(short, long)]
    quiet: bool,
    /// Services to push [default: all]
    services: Vec<String>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let selection = ServiceSelection::new(&self.services, dependencies(!self.include_deps));
        let steps = Steps {
            purpose: Purpose::Images,
            ..Steps::default()
        };
        let project = context.load(selection, steps, Warnings::Hidden)?;
        let client = context.node().await?;
        let mut images = BTreeSet::new();
        for (service, build) in &project.builds {
            if build.is_named {
                images.extend(std::iter::once(&build.image).chain(&build.tags));
            } else {
                output::note(format!(
                    "Service {service} Skipped: `image` does not specify where to push it"
                ));
            }
        }
        for image in images {
            let pushed = deploy::cancellable(push(&client, image, self.quiet)).await;
            match pushed {
                Err(error) if error.is_dry_run() => {}
                Err(error) if self.ignore_push_failures => {
                    error.report(context.error_color());
                }
                pushed => drop(pushed?),
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Pushes an image under one name. Returns its manifest in the registry.
pub(super) async fn push(
    client: &Client,
    image: &str,
    quiet: bool,
) -> Result<Option<ManifestDescriptor>, CliError> {
    let (repository, tag) = repository_and_tag(image);
    push_tags(client, &repository, &[("tag", &tag)], quiet).await
}

/// Implements `image push` for one name, or for all tags of a repository. `platform` is JSON for
/// the Engine API.
pub(super) async fn push_chosen(
    client: &Client,
    image: &str,
    all_tags: bool,
    platform: Option<&str>,
    quiet: bool,
) -> Result<(), CliError> {
    let last_part = image.rsplit('/').next().unwrap_or_default();
    if all_tags && last_part.contains([':', '@']) {
        return Err(CliError::new("tag can't be used with --all-tags/-a"));
    }
    let (repository, tag) = repository_and_tag(image);
    let mut query = Vec::from_iter(platform.map(|platform| ("platform", platform)));
    query.extend((!all_tags).then_some(("tag", tag.as_str())));
    push_tags(client, &repository, &query, quiet)
        .await
        .map(drop)
}

/// Pushes and prints a line for each layer status change. If the query has no `tag`, all tags are
/// pushed.
async fn push_tags(
    client: &Client,
    repository: &str,
    query: &[(&str, &str)],
    quiet: bool,
) -> Result<Option<ManifestDescriptor>, CliError> {
    let name: Vec<String> = repository.split('/').map(escape).collect();
    let path = format!("/images/{}/push", name.join("/"));
    let headers = [("X-Registry-Auth", credentials::for_image(repository))];
    let mut lines = client
        .post_lines::<ProgressMessage>(&url(&path, query), &headers, None)
        .await?;
    let mut pushed = None;
    while let Some(line) = lines.next().await? {
        if !line.error.is_empty() {
            return Err(CliError::new(line.error));
        }
        pushed = line.aux.clone().or(pushed);
        // A layer's byte count changes constantly.
        if quiet || line.status.is_empty() || line.total_bytes() > 0 {
            continue;
        }
        match line.id.as_str() {
            "" => output::line(&line.status),
            id => output::line(format!("{id}: {}", line.status)),
        }
    }
    Ok(pushed.map(|pushed| ManifestDescriptor {
        media_type: pushed.media_type,
        digest: pushed.digest,
        size: pushed.size,
    }))
}
