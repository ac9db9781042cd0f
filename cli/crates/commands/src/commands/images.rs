//! `images`: lists the images that the stack's containers were created from.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use jiff::Timestamp;
use serde::Serialize;
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_api_types::docker::image::{ImageInspect, ImageSummary};
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::template::RowFormat;
use wharfie_output::{Table, decimal_size};

use super::CommandResult;
use super::resource::{repository_and_tag, short_id};
use crate::docker;
use crate::project::Context;

/// List images used by the created containers
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only display IDs
    #[arg(short, long)]
    quiet: bool,
    /// Format output as `table`, `json`, or with a template such as `{{.Repository}}:{{.Tag}}`
    #[arg(long, default_value = "table")]
    format: RowFormat,
    /// Services to list [default: all]
    services: Vec<String>,
}

/// The fields of a container's image that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ImageFields<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    container_name: &'a str,
    repository: &'a str,
    tag: &'a str,
    platform: &'a str,
    size: u64,
    last_tag_time: Option<&'a str>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_name()?;
        let Some(client) = context.existing_node().await? else {
            return self.print(&[], &[], &BTreeMap::new());
        };
        let images: Vec<ImageSummary> = client.get("/images/json").await?;
        let mut containers = docker::list_containers(&client, &project).await?;
        containers.retain(|container| {
            self.services.is_empty() || self.services.iter().any(|name| name == container.service())
        });
        let mut details = BTreeMap::new();
        for container in &containers {
            let path = format!("/images/{}/json", container.image_id);
            if !details.contains_key(container.image_id.as_str())
                && let Some(image) = client.get_optional::<ImageInspect>(&path).await?
            {
                details.insert(container.image_id.as_str(), image);
            }
        }
        self.print(&containers, &images, &details)
    }

    fn print(
        &self,
        containers: &[ContainerSummary],
        images: &[ImageSummary],
        details: &BTreeMap<&str, ImageInspect>,
    ) -> CommandResult {
        let images_by_id: BTreeMap<_, _> = images
            .iter()
            .map(|image| (image.id.as_str(), image))
            .collect();
        if self.quiet {
            let ids: BTreeSet<_> = containers
                .iter()
                .map(|container| short_id(&container.image_id))
                .collect();
            ids.into_iter().for_each(output::line);
            return Ok(ExitCode::SUCCESS);
        }
        let now = Timestamp::now();
        let header = [
            "CONTAINER",
            "REPOSITORY",
            "TAG",
            "PLATFORM",
            "IMAGE ID",
            "SIZE",
            "CREATED",
        ];
        let mut table = Table::new(20, &header);
        let mut objects = Vec::new();
        for container in containers {
            let (repository, tag) = repository_and_tag(&container.image);
            let image = images_by_id.get(container.image_id.as_str());
            let size = image.map_or(0, |image| image.size);
            let created = image.map_or(0, |image| image.created);
            let details = details.get(container.image_id.as_str());
            let platform = details.map_or_else(String::new, ImageInspect::platform);
            objects.push(sorted_json::to_value(&ImageFields {
                id: &container.image_id,
                container_name: container.name(),
                repository: &repository,
                tag: &tag,
                platform: &platform,
                size,
                last_tag_time: details.map(|details| details.metadata.last_tag_time.as_str()),
            }));
            table.row(vec![
                container.name().to_owned(),
                repository,
                tag,
                platform,
                short_id(&container.image_id).to_owned(),
                decimal_size(size),
                format!("{} ago", output::age(created, now)),
            ]);
        }
        let titles = [("ContainerName", "CONTAINER"), ("ID", "IMAGE ID")];
        let text = self
            .format
            .array_text(&titles, || objects, || table.render())?;
        output::result(text);
        Ok(ExitCode::SUCCESS)
    }
}
