//! `image ls`: lists the node's images, one row per name.

use std::process::ExitCode;

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::docker::image::ImageSummary;
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::template::RowFormat;
use wharfie_output::{age, decimal_size, timestamp};

use crate::commands::CommandResult;
use crate::commands::resource::{Filter, filtered, repository_and_tag, short_id};
use crate::project::Context;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Show all images (default hides dangling images)
    #[arg(short, long)]
    all: bool,
    /// Show digests
    #[arg(long)]
    digests: bool,
    /// Filter output based on conditions provided, such as dangling=true; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<Filter>,
    /// Don't truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Only show image IDs
    #[arg(short, long)]
    quiet: bool,
    /// Format output as `table`, `json`, or with a template such as `{{.Repository}}:{{.Tag}}`
    #[arg(long, default_value = "table")]
    format: RowFormat,
    /// Only show images with this name, which may contain `*`
    #[arg(value_name = "REPOSITORY[:TAG]")]
    reference: Option<String>,
}

const TITLES: [(&str, &str); 2] = [("ID", "IMAGE ID"), ("CreatedSince", "CREATED")];
const FIELDS: [&str; 6] = ["Repository", "Tag", "Digest", "ID", "CreatedSince", "Size"];

impl Args {
    pub(super) async fn run(mut self, context: &Context) -> CommandResult {
        self.filter
            .extend(self.reference.take().map(|value| Filter {
                key: "reference".to_owned(),
                value,
            }));
        let mut images: Vec<ImageSummary> = match context.existing_node().await? {
            Some(client) => client.get(&filtered("/images/json", &self.filter)).await?,
            None => Vec::new(),
        };
        if !self.all && !self.filter.iter().any(|filter| filter.key == "dangling") {
            images.retain(|image| !image.repo_tags.is_empty() || !image.repo_digests.is_empty());
        }
        if self.quiet {
            images.iter().for_each(|image| output::line(self.id(image)));
            return Ok(ExitCode::SUCCESS);
        }
        let now = Timestamp::now();
        let rows = images
            .iter()
            .flat_map(|image| rows(image, self.id(image), now));
        let mut fields = FIELDS.to_vec();
        fields.retain(|field| self.digests || *field != "Digest");
        output::result(self.format.list(&TITLES, &fields, rows.collect())?);
        Ok(ExitCode::SUCCESS)
    }

    fn id<'a>(&self, image: &'a ImageSummary) -> &'a str {
        if self.no_trunc {
            &image.id
        } else {
            short_id(&image.id)
        }
    }
}

/// The fields of an image that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ImageFields<'a> {
    containers: &'a str,
    created_at: String,
    created_since: String,
    digest: &'a str,
    #[serde(rename = "ID")]
    id: &'a str,
    repository: &'a str,
    shared_size: &'a str,
    size: &'a str,
    tag: &'a str,
    unique_size: &'a str,
    virtual_size: &'a str,
}

fn rows(image: &ImageSummary, id: &str, now: Timestamp) -> Vec<Value> {
    let untagged = ["<none>:<none>".to_owned()];
    let names = if image.repo_tags.is_empty() {
        &untagged[..]
    } else {
        &image.repo_tags[..]
    };
    let row = |name: &String| {
        let (repository, tag) = repository_and_tag(name);
        let digests = image.repo_digests.iter();
        let mut digests = digests.filter_map(|digest| digest.split_once('@'));
        let digest = digests.find(|(name, _)| *name == repository);
        let size = decimal_size(image.size);
        sorted_json::to_value(&ImageFields {
            containers: "N/A",
            created_at: timestamp(image.created),
            created_since: format!("{} ago", age(image.created, now)),
            digest: digest.map_or("<none>", |(_, digest)| digest),
            id,
            repository: &repository,
            shared_size: "N/A",
            size: &size,
            tag: &tag,
            unique_size: "N/A",
            virtual_size: &size,
        })
    };
    names.iter().map(row).collect()
}
