//! `prune`: removes unused data, with the same prompts and output as Docker.

use std::io::{self, BufRead};
use std::process::ExitCode;

use hyper::Method;
use wharfie_api_types::docker::image::ImageRemoval;
use wharfie_api_types::docker::usage::{
    BuildCachePruned, ContainersPruned, ImagesPruned, NetworksPruned, VolumesPruned,
};
use wharfie_api_types::x::image::{NodePrune, NodeResult};
use wharfie_client::{Client, url};
use wharfie_output as output;
use wharfie_output::decimal_sum;

use super::CommandResult;
use super::resource::{Filter, filters_parameter};
use crate::error::CliError;
use crate::project::Context;

/// Options of every `prune` command.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Options {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub(super) force: bool,
    /// Provide filter values, e.g. label=KEY=VALUE or until=24h; may be repeated
    #[arg(long, value_name = "FILTER")]
    pub(super) filter: Vec<Filter>,
}

/// The kind of data to remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PruneTarget {
    Containers,
    Networks,
    /// Anonymous volumes, or all unused volumes.
    Volumes {
        all: bool,
    },
    /// Dangling images, or all unused images.
    Images {
        all: bool,
    },
    /// The build cache, except for a given number of bytes.
    BuildCache {
        keep_bytes: u64,
    },
}

impl PruneTarget {
    /// Returns the description for the prompt of an individual `prune` command.
    fn warning(self) -> &'static str {
        match self {
            Self::BuildCache { .. } => "the build cache",
            Self::Containers => "all stopped standalone containers",
            Self::Networks => "all custom networks not used by at least one container or stack",
            Self::Volumes { all: false } => {
                "anonymous local volumes not used by at least one container"
            }
            Self::Volumes { all: true } => "all local volumes not used by at least one container",
            Self::Images { all: false } => "all dangling images",
            Self::Images { all: true } => {
                "all images without at least one container associated to them"
            }
        }
    }

    /// Returns the description for the list in `system prune`, where Docker's wording differs for
    /// some kinds.
    fn system_prune_item(self) -> &'static str {
        match self {
            Self::Networks => "all networks not used by at least one container or stack",
            Self::Volumes { all: false } => {
                "all anonymous volumes not used by at least one container"
            }
            Self::BuildCache { .. } => "unused build cache",
            Self::Containers | Self::Volumes { all: true } | Self::Images { .. } => self.warning(),
        }
    }

    /// Returns the kind's name in API paths, and the `filters` parameter.
    fn request(self, filters: &[Filter]) -> (&'static str, String) {
        let mut filters = filters.to_vec();
        let mut add = |key: &str, value: &str| {
            filters.push(Filter {
                key: key.to_owned(),
                value: value.to_owned(),
            });
        };
        let kind = match self {
            Self::Containers => "containers",
            Self::Networks => "networks",
            Self::BuildCache { .. } => "build",
            Self::Volumes { all } => {
                if all {
                    add("all", "true");
                }
                "volumes"
            }
            Self::Images { all } => {
                add("dangling", if all { "false" } else { "true" });
                "images"
            }
        };
        (kind, filters_parameter(&filters))
    }

    /// Prints what would be removed.
    async fn preview(self, client: &Client, filters: &[Filter]) -> Result<(), CliError> {
        if let Self::BuildCache { .. } = self {
            output::would("remove unused build cache");
            return Ok(());
        }
        let (kind, filters) = self.request(filters);
        let path = url(&format!("/x/unused/{kind}"), &[("filters", &filters)]);
        for name in client.get::<Vec<String>>(&path).await? {
            output::would(format!("remove {} {name}", kind.trim_end_matches('s')));
        }
        Ok(())
    }

    /// Removes the data, prints what was removed, and returns the reclaimed bytes.
    async fn remove(self, client: &Client, filters: &[Filter]) -> Result<u64, CliError> {
        let mut reclaimed = self.remove_here(client, filters).await?;
        let what = match self {
            _ if !filters.is_empty() => return Ok(reclaimed),
            Self::Images { all: false } => NodePrune::DanglingImages,
            Self::Images { all: true } => NodePrune::UnusedImages,
            Self::BuildCache { keep_bytes: 0 } => NodePrune::BuildCache,
            Self::BuildCache { .. } | Self::Containers | Self::Networks | Self::Volumes { .. } => {
                return Ok(reclaimed);
            }
        };
        let nodes: Vec<NodeResult<u64>> = match client
            .send_json(Method::POST, "/x/images/prune", &what)
            .await
        {
            // Docker Engine has no other nodes.
            Err(error) if error.status() == Some(404) => Vec::new(),
            response => response?,
        };
        for NodeResult { node, value, error } in nodes {
            match value {
                None => output::note(format!("warning: node {node} was not pruned: {error}")),
                Some(0) => {}
                Some(bytes) => {
                    output::line(format!("Reclaimed on {node}: {}", decimal_sum(bytes)));
                    reclaimed += bytes;
                }
            }
        }
        Ok(reclaimed)
    }

    async fn remove_here(self, client: &Client, filters: &[Filter]) -> Result<u64, CliError> {
        let (kind, filters) = self.request(filters);
        let mut path = url(&format!("/{kind}/prune"), &[("filters", &filters)]);
        if let Self::BuildCache { keep_bytes } = self {
            let separator = if path.contains('?') { '&' } else { '?' };
            path += &format!("{separator}keep-storage={keep_bytes}");
        }
        let (title, deleted, reclaimed) = match self {
            Self::Containers => {
                let pruned: ContainersPruned = client.call_json(Method::POST, &path).await?;
                (
                    "Containers",
                    pruned.containers_deleted,
                    pruned.space_reclaimed,
                )
            }
            Self::Networks => {
                let pruned: NetworksPruned = client.call_json(Method::POST, &path).await?;
                ("Networks", pruned.networks_deleted, 0)
            }
            Self::Volumes { .. } => {
                let pruned: VolumesPruned = client.call_json(Method::POST, &path).await?;
                (
                    "Volumes",
                    Some(pruned.volumes_deleted),
                    pruned.space_reclaimed,
                )
            }
            Self::Images { .. } => {
                let pruned: ImagesPruned = client.call_json(Method::POST, &path).await?;
                let lines = pruned.images_deleted.iter().flatten().map(removal_line);
                ("Images", Some(lines.collect()), pruned.space_reclaimed)
            }
            Self::BuildCache { .. } => {
                let pruned: BuildCachePruned = client.call_json(Method::POST, &path).await?;
                return Ok(pruned.space_reclaimed);
            }
        };
        if let Some(lines) = deleted.filter(|lines| !lines.is_empty()) {
            output::line(format!("Deleted {title}:\n{}\n", lines.join("\n")));
        }
        Ok(reclaimed)
    }
}

fn removal_line(removal: &ImageRemoval) -> String {
    match removal {
        ImageRemoval::Untagged(name) => format!("untagged: {name}"),
        ImageRemoval::Deleted(id) => format!("deleted: {id}"),
    }
}

/// Runs `container prune` or a similar command.
pub(super) async fn prune(
    context: &Context,
    target: PruneTarget,
    options: &Options,
) -> CommandResult {
    if context.global.dry_run {
        return preview(context, &[target], options).await;
    }
    context.announce_before_question().await?;
    let question = format!("WARNING! This will remove {}.", target.warning());
    if !options.force && ask(&question) != Some(true) {
        return Ok(ExitCode::SUCCESS);
    }
    let Some(client) = context.existing_node().await? else {
        return Ok(ExitCode::SUCCESS);
    };
    let reclaimed = target.remove(&client, &options.filter).await?;
    if target != PruneTarget::Networks {
        print_reclaimed(reclaimed);
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `system prune`. Containers go first, since they use the other resources.
pub(super) async fn system_prune(
    context: &Context,
    targets: &[PruneTarget],
    options: &Options,
) -> CommandResult {
    let has_until = options.filter.iter().any(|filter| filter.key == "until");
    if has_until
        && targets
            .iter()
            .any(|target| matches!(target, PruneTarget::Volumes { .. }))
    {
        return Err(CliError::new(
            "the \"until\" filter is not supported with \"--volumes\"",
        ));
    }
    if context.global.dry_run {
        output::note(
            "Networks, volumes and images that only stopped containers use are removed with them, and are not listed.",
        );
        return preview(context, targets, options).await;
    }
    if !options.force {
        let mut question = "WARNING! This will remove:\n".to_owned();
        for target in targets {
            question += &format!("  - {}\n", target.system_prune_item());
        }
        if !options.filter.is_empty() {
            question += "\n  Items to be pruned will be filtered with:\n";
            for Filter { key, value } in &options.filter {
                question += &format!("  - {key}={value}\n");
            }
        }
        context.announce_before_question().await?;
        if ask(&question) != Some(true) {
            return Ok(ExitCode::SUCCESS);
        }
    }
    let Some(client) = context.existing_node().await? else {
        return Ok(ExitCode::SUCCESS);
    };
    let mut reclaimed = 0;
    let mut first_error = None;
    for target in targets {
        // On a full disk, removing containers may fail until removing images has freed space.
        match target.remove(&client, &options.filter).await {
            Ok(bytes) => reclaimed += bytes,
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    if let Some(error) = first_error {
        return Err(error);
    }
    print_reclaimed(reclaimed);
    Ok(ExitCode::SUCCESS)
}

async fn preview(context: &Context, targets: &[PruneTarget], options: &Options) -> CommandResult {
    if let Some(client) = context.existing_node().await? {
        for target in targets {
            target.preview(&client, &options.filter).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn print_reclaimed(bytes: u64) {
    output::line(format!("Total reclaimed space: {}", decimal_sum(bytes)));
}

/// Prompts for confirmation, which only `y` gives. Returns `None` if standard input is at EOF.
pub(super) fn ask(question: &str) -> Option<bool> {
    confirm(&format!(
        "{question}\nAre you sure you want to continue? [y/N] "
    ))
}

/// Like [`ask`], with the whole prompt.
pub(super) fn confirm(prompt: &str) -> Option<bool> {
    output::result(prompt);
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer).ok();
    read.filter(|bytes| *bytes > 0)?;
    Some(answer.trim().eq_ignore_ascii_case("y"))
}
