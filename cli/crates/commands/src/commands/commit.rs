//! `commit`: creates an image from a service's container.

use std::process::ExitCode;

use hyper::Method;
use wharfie_api_types::docker::IdResponse;
use wharfie_client::{Client, url};
use wharfie_output as output;

use super::CommandResult;
use super::resource::new_repository_and_tag;
use crate::docker;
use crate::project::Context;

/// Create a new image from a service container's changes
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    options: CommitOptions,
    /// Index of the container if the service has multiple replicas
    #[arg(long, value_name = "NUM")]
    index: Option<u32>,
    service: String,
    /// Name of the image
    image: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct CommitOptions {
    /// Author (e.g., "John Hannibal Smith <hannibal@a-team.com>")
    #[arg(short, long, default_value = "")]
    author: String,
    /// Apply Dockerfile instruction to the created image; may be repeated
    #[arg(short, long, value_name = "INSTRUCTION")]
    change: Vec<String>,
    /// Commit message
    #[arg(short, long, default_value = "")]
    message: String,
    /// Pause container during commit
    #[arg(short, long, default_value = "true", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pause: bool,
    /// Disable pausing container during commit
    #[arg(long, conflicts_with = "pause")]
    no_pause: bool,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_name()?;
        let client = context.client().await?;
        let container =
            docker::find_container(&client, &project, &self.service, self.index).await?;
        let image = self.image.as_deref();
        self.options.commit(&client, &container.id, image).await
    }
}

impl CommitOptions {
    /// Creates an image from a container, given by name or ID, and prints the image ID.
    pub(super) async fn commit(
        &self,
        client: &Client,
        container: &str,
        image: Option<&str>,
    ) -> CommandResult {
        let (repository, tag) = image
            .map(new_repository_and_tag)
            .transpose()?
            .unwrap_or_default();
        let mut query = vec![
            ("container", container),
            ("author", &self.author),
            ("comment", &self.message),
            (
                "pause",
                if self.pause && !self.no_pause {
                    "1"
                } else {
                    "0"
                },
            ),
        ];
        if !repository.is_empty() {
            query.extend([("repo", repository.as_str()), ("tag", tag.as_str())]);
        }
        query.extend(
            self.change
                .iter()
                .map(|change| ("changes", change.as_str())),
        );
        let committed: IdResponse = client
            .call_json(Method::POST, &url("/commit", &query))
            .await?;
        output::line(committed.id);
        Ok(ExitCode::SUCCESS)
    }
}
