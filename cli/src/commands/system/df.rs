//! `system df`: shows the disk usage of images, containers and volumes, and how much of it is reclaimable.

use std::process::ExitCode;

use jiff::Timestamp;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use crate::commands::CommandResult;
use crate::commands::resource::{repository_and_tag, short_id};
use crate::docker::Container;
use crate::output::template::RowFormat;
use crate::output::{self, Table, age, decimal_size, decimal_sum, ellipsis};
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

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DiskUsage {
    layers_size: u64,
    #[serde(deserialize_with = "null_is_empty")]
    images: Vec<ImageUsage>,
    #[serde(deserialize_with = "null_is_empty")]
    containers: Vec<ContainerUsage>,
    #[serde(deserialize_with = "null_is_empty")]
    volumes: Vec<VolumeUsage>,
    #[serde(deserialize_with = "null_is_empty")]
    build_cache: Vec<CacheUsage>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct CacheUsage {
    #[serde(rename = "ID")]
    id: String,
    r#type: String,
    size: u64,
}

fn null_is_empty<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ImageUsage {
    id: String,
    #[serde(deserialize_with = "null_is_empty")]
    repo_tags: Vec<String>,
    created: i64,
    size: u64,
    shared_size: u64,
    containers: i64,
}

impl ImageUsage {
    fn unique_size(&self) -> u64 {
        self.size.saturating_sub(self.shared_size)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerUsage {
    #[serde(flatten)]
    container: Container,
    #[serde(rename = "SizeRw")]
    written: u64,
}

impl ContainerUsage {
    fn is_active(&self) -> bool {
        matches!(
            self.container.state.as_str(),
            "running" | "paused" | "restarting"
        )
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct VolumeUsage {
    name: String,
    usage_data: VolumeUsageData,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct VolumeUsageData {
    size: Option<i64>,
    ref_count: i64,
}

impl VolumeUsage {
    fn size(&self) -> u64 {
        let size = self.usage_data.size.unwrap_or_default();
        u64::try_from(size).unwrap_or(0)
    }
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
    /// `1.2MB (34%)`; without the percentage if the size is zero.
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

impl DiskUsage {
    fn summary_rows(&self) -> [SummaryRow; 4] {
        let used_images = self.images.iter().filter(|image| image.containers > 0);
        // Layers that several images share are freed only with the last of these.
        // The API does not say which images share them, so the largest share counts: at least that much stays.
        let shared = used_images.clone().map(|image| image.shared_size).max();
        let unique: u64 = used_images.clone().map(ImageUsage::unique_size).sum();
        let used = unique + shared.unwrap_or(0);
        let inactive = self
            .containers
            .iter()
            .filter(|container| !container.is_active());
        let unused = self
            .volumes
            .iter()
            .filter(|volume| volume.usage_data.ref_count < 1);
        [
            SummaryRow {
                name: "Images",
                total: self.images.len(),
                active: used_images.count(),
                size: self.layers_size,
                reclaimable: self.layers_size.saturating_sub(used),
            },
            SummaryRow {
                name: "Containers",
                total: self.containers.len(),
                active: self.containers.len() - inactive.clone().count(),
                size: self
                    .containers
                    .iter()
                    .map(|container| container.written)
                    .sum(),
                reclaimable: inactive.map(|container| container.written).sum(),
            },
            SummaryRow {
                name: "Local Volumes",
                total: self.volumes.len(),
                active: self.volumes.len() - unused.clone().count(),
                size: self.volumes.iter().map(VolumeUsage::size).sum(),
                reclaimable: unused.map(VolumeUsage::size).sum(),
            },
            SummaryRow {
                name: "Build Cache",
                total: self.build_cache.len(),
                active: 0,
                size: self.build_cache.iter().map(|cache| cache.size).sum(),
                reclaimable: self.build_cache.iter().map(|cache| cache.size).sum(),
            },
        ]
    }
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let usage: DiskUsage = match context.existing_node().await? {
            Some(client) => client.get("/system/df").await?,
            None => DiskUsage::default(),
        };
        if self.verbose {
            output::result(details(&usage));
            return Ok(ExitCode::SUCCESS);
        }
        let rows = usage.summary_rows();
        let object = |row: &SummaryRow| {
            json!({
                "Type": row.name,
                "TotalCount": row.total.to_string(),
                "Active": row.active.to_string(),
                "Size": decimal_sum(row.size),
                "Reclaimable": row.reclaimable(),
            })
        };
        let objects = || rows.iter().map(object).collect::<Vec<Value>>();
        output::result(self.format.text(objects, || summary(&rows))?);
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

/// Docker's header of the build cache.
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
    for image in &usage.images {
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
            decimal_size(image.shared_size),
            decimal_sum(image.unique_size()),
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
    for ContainerUsage { container, written } in &usage.containers {
        let volumes = container
            .mounts
            .iter()
            .filter(|mount| mount.kind == "volume");
        containers.row(vec![
            short_id(&container.id).to_owned(),
            container.image.clone(),
            format!("\"{}\"", ellipsis(&container.command, 20)),
            volumes.count().to_string(),
            decimal_size(*written),
            format!("{} ago", age(container.created, now)),
            container.status.clone(),
            container.name().to_owned(),
        ]);
    }
    let mut volumes = Table::new(10, &["VOLUME NAME", "LINKS", "SIZE"]);
    for volume in &usage.volumes {
        volumes.row(vec![
            volume.name.clone(),
            volume.usage_data.ref_count.max(0).to_string(),
            decimal_size(volume.size()),
        ]);
    }
    format!(
        "Images space usage:\n\n{}\nContainers space usage:\n\n{}\nLocal Volumes space usage:\n\n{}\nBuild cache usage: 0B\n\n{}",
        images.render(),
        containers.render(),
        volumes.render(),
        build_cache(&usage.build_cache)
    )
}

/// The cache is kept as a whole: its parts have no times or uses of their own.
fn build_cache(parts: &[CacheUsage]) -> String {
    let mut table = Table::new(10, &CACHE_HEADER);
    for part in parts {
        let unknown = String::new;
        let size = decimal_size(part.size);
        let shared = "false".to_owned();
        let (id, kind) = (part.id.clone(), part.r#type.clone());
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
        let image = |size, shared_size, containers| ImageUsage {
            size,
            shared_size,
            containers,
            ..ImageUsage::default()
        };
        let usage = DiskUsage {
            layers_size: 1000,
            images: vec![image(600, 200, 1), image(600, 200, 0)],
            ..DiskUsage::default()
        };
        assert!(
            summary(&usage.summary_rows())
                .contains("Images          2         1         1kB       400B (40%)\n")
        );
    }
}
