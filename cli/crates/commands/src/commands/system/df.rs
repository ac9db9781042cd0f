//! `system df`: shows the disk usage of images, containers and volumes, and how much of it is reclaimable.

use std::process::ExitCode;

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_api_types::docker::image::ImageSummary;
use wharfie_api_types::docker::usage::{CacheRecord, DiskUsage};
use wharfie_api_types::docker::volume::VolumeInspect;
use wharfie_api_types::x::image::{NodeDiskUsage, NodeResult};
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::template::RowFormat;
use wharfie_output::{Table, age, decimal_size, decimal_sum, ellipsis};

use crate::commands::CommandResult;
use crate::commands::resource::{repository_and_tag, short_id};
use crate::project::Context;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Show detailed information on space usage
    #[arg(short, long)]
    verbose: bool,
    /// Format output as `table`, `json`, or with a template such as `{{.Type}}: {{.Size}}`
    #[arg(long, default_value = "table", conflicts_with = "verbose")]
    format: RowFormat,
}

/// A row of the summary.
struct SummaryRow {
    name: &'static str,
    total: usize,
    active: usize,
    size: u64,
    reclaimable: u64,
}

impl SummaryRow {
    /// Formats the reclaimable space as `1.2MB (34%)`, omitting the percentage if the size is zero.
    fn reclaimable(&self) -> String {
        let size = decimal_sum(self.reclaimable);
        match self.size {
            0 => size,
            all => format!(
                "{size} ({}%)",
                u128::from(self.reclaimable) * 100 / u128::from(all)
            ),
        }
    }
}

fn summary_rows(usage: &DiskUsage) -> [SummaryRow; 4] {
    let images = usage.images.as_deref().unwrap_or_default();
    let containers = usage.containers.as_deref().unwrap_or_default();
    let volumes = usage.volumes.as_deref().unwrap_or_default();
    let build_cache = usage.build_cache.as_deref().unwrap_or_default();
    let layers_size = usage.layers_size.unwrap_or(0);
    let used_images = images.iter().filter(|image| image.containers > 0);
    // Layers shared by several images are only freed with the last of them. The API does not say
    // which images share a layer, so use the largest shared size: at least that much remains.
    let shared = used_images.clone().map(ImageSummary::shared_bytes).max();
    let unique: u64 = used_images.clone().map(ImageSummary::unique_bytes).sum();
    let used = unique + shared.unwrap_or(0);
    let inactive = containers.iter().filter(|container| !container.is_active());
    let unused = volumes.iter().filter(|volume| volume.ref_count() == 0);
    [
        SummaryRow {
            name: "Images",
            total: images.len(),
            active: used_images.count(),
            size: layers_size,
            reclaimable: layers_size.saturating_sub(used),
        },
        SummaryRow {
            name: "Containers",
            total: containers.len(),
            active: containers.len() - inactive.clone().count(),
            size: containers.iter().map(written).sum(),
            reclaimable: inactive.map(written).sum(),
        },
        SummaryRow {
            name: "Local Volumes",
            total: volumes.len(),
            active: volumes.len() - unused.clone().count(),
            size: volumes.iter().map(VolumeInspect::bytes).sum(),
            reclaimable: unused.map(VolumeInspect::bytes).sum(),
        },
        SummaryRow {
            name: "Build Cache",
            total: build_cache.len(),
            active: 0,
            size: build_cache.iter().map(|cache| cache.size).sum(),
            reclaimable: build_cache.iter().map(|cache| cache.size).sum(),
        },
    ]
}

fn written(container: &ContainerSummary) -> u64 {
    container.size_rw.unwrap_or(0)
}

/// The fields of a summary row that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SummaryFields<'a> {
    #[serde(rename = "Type")]
    kind: &'a str,
    total_count: String,
    active: String,
    size: String,
    reclaimable: String,
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let client = context.existing_node().await?;
        let usage: DiskUsage = match &client {
            Some(client) => client.get("/system/df").await?,
            None => DiskUsage::default(),
        };
        if self.verbose {
            output::result(details(&usage));
            return Ok(ExitCode::SUCCESS);
        }
        let nodes: Vec<NodeResult<NodeDiskUsage>> = match &client {
            Some(client) => client
                .get_optional("/x/images/usage")
                .await?
                .unwrap_or_default(),
            None => Vec::new(),
        };
        let mut rows = summary_rows(&usage);
        // Docker's figure is an estimate, which knows neither services nor the build cache.
        if let Some(local) = (nodes.iter().flat_map(|it| &it.value)).find(|it| it.is_local) {
            rows[0].reclaimable = local.reclaimable_bytes;
        }
        let object = |row: &SummaryRow| {
            sorted_json::to_value(&SummaryFields {
                kind: row.name,
                total_count: row.total.to_string(),
                active: row.active.to_string(),
                size: decimal_sum(row.size),
                reclaimable: row.reclaimable(),
            })
        };
        let objects = || rows.iter().map(object).collect::<Vec<Value>>();
        output::result(
            self.format
                .text(objects, || summary(&rows) + &by_node(&nodes))?,
        );
        Ok(ExitCode::SUCCESS)
    }
}

fn summary(rows: &[SummaryRow]) -> String {
    let mut table = Table::new(10, &["TYPE", "TOTAL", "ACTIVE", "SIZE", "RECLAIMABLE"]);
    for row in rows {
        table.row(vec![
            row.name.to_owned(),
            row.total.to_string(),
            row.active.to_string(),
            decimal_sum(row.size),
            row.reclaimable(),
        ]);
    }
    table.render()
}

/// Renders the table that follows the summary in a cluster.
fn by_node(nodes: &[NodeResult<NodeDiskUsage>]) -> String {
    if nodes.is_empty() {
        return String::new();
    }
    let mut table = Table::new(
        10,
        &[
            "NODE",
            "IMAGES",
            "SIZE",
            "RECLAIMABLE",
            "BUILD CACHE",
            "FREE",
        ],
    );
    for NodeResult { node, value, error } in nodes {
        let Some(usage) = value else {
            output::note(format!("warning: node {node}: {error}"));
            continue;
        };
        let sizes = [
            usage.image_bytes,
            usage.reclaimable_bytes,
            usage.build_cache_bytes,
            usage.free_bytes,
        ];
        table.row(
            [node.clone(), usage.images.to_string()]
                .into_iter()
                .chain(sizes.map(decimal_sum))
                .collect(),
        );
    }
    format!("\n{}", table.render())
}

/// Docker's header for the build cache table.
const CACHE_HEADER: [&str; 7] = [
    "CACHE ID",
    "CACHE TYPE",
    "SIZE",
    "CREATED",
    "LAST USED",
    "USAGE",
    "SHARED",
];

/// Renders a table for each kind of resource.
fn details(usage: &DiskUsage) -> String {
    let now = Timestamp::now();
    let header = [
        "REPOSITORY",
        "TAG",
        "IMAGE ID",
        "CREATED",
        "SIZE",
        "SHARED SIZE",
        "UNIQUE SIZE",
        "CONTAINERS",
    ];
    let mut images = Table::new(10, &header);
    for image in usage.images.iter().flatten() {
        let name = image
            .repo_tags
            .first()
            .map_or("<none>:<none>", String::as_str);
        let (repository, tag) = repository_and_tag(name);
        images.row(vec![
            repository,
            tag,
            short_id(&image.id).to_owned(),
            format!("{} ago", age(image.created, now)),
            decimal_size(image.size),
            decimal_size(image.shared_bytes()),
            decimal_sum(image.unique_bytes()),
            image.containers.max(0).to_string(),
        ]);
    }
    let header = [
        "CONTAINER ID",
        "IMAGE",
        "COMMAND",
        "LOCAL VOLUMES",
        "SIZE",
        "CREATED",
        "STATUS",
        "NAMES",
    ];
    let mut containers = Table::new(10, &header);
    for container in usage.containers.iter().flatten() {
        let volumes = container
            .mounts
            .iter()
            .filter(|mount| mount.kind == "volume");
        containers.row(vec![
            short_id(&container.id).to_owned(),
            container.image.clone(),
            format!("\"{}\"", ellipsis(&container.command, 20)),
            volumes.count().to_string(),
            decimal_size(written(container)),
            format!("{} ago", age(container.created, now)),
            container.status.clone(),
            container.name().to_owned(),
        ]);
    }
    let mut volumes = Table::new(10, &["VOLUME NAME", "LINKS", "SIZE"]);
    for volume in usage.volumes.iter().flatten() {
        volumes.row(vec![
            volume.name.clone(),
            volume.ref_count().to_string(),
            decimal_size(volume.bytes()),
        ]);
    }
    format!(
        "Images space usage:\n\n{}\nContainers space usage:\n\n{}\nLocal Volumes space usage:\n\n{}\nBuild cache usage: 0B\n\n{}",
        images.render(),
        containers.render(),
        volumes.render(),
        build_cache(usage.build_cache.as_deref().unwrap_or_default())
    )
}

/// Renders the build cache table. The cache is kept as a whole, so its parts have no timestamps or
/// usage counts of their own.
fn build_cache(parts: &[CacheRecord]) -> String {
    let mut table = Table::new(10, &CACHE_HEADER);
    for part in parts {
        let unknown = String::new;
        let size = decimal_size(part.size);
        let shared = "false".to_owned();
        let (id, kind) = (part.id.clone(), part.kind.clone());
        table.row(vec![
            id,
            kind,
            size,
            unknown(),
            unknown(),
            unknown(),
            shared,
        ]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_layers_are_reclaimable_only_with_their_last_image() {
        let image = |size, shared_size, containers| ImageSummary {
            size,
            shared_size,
            containers,
            ..ImageSummary::default()
        };
        let usage = DiskUsage {
            layers_size: Some(1000),
            images: Some(vec![image(600, 200, 1), image(600, 200, 0)]),
            ..DiskUsage::default()
        };
        assert!(
            summary(&summary_rows(&usage))
                .contains("Images          2         1         1kB       400B (40%)\n")
        );
    }
}
