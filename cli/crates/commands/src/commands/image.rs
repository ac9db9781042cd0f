//! `image`: manages the image store of the node.

mod history;
mod ls;
mod send;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Subcommand;
use hyper::Method;
use wharfie_api_types::docker::image::ImageRemoval;
use wharfie_api_types::docker::progress::ProgressMessage;
use wharfie_client::{Client, body_of, escape, url};
use wharfie_image::Platform;
use wharfie_output as output;
use wharfie_output::template::{RowFormat, parse_inspect_format};

use super::prune::{self, PruneTarget};
use super::resource::{inspect_all, new_repository_and_tag};
use super::{CommandResult, image_build, pull, push};
use crate::deploy;
use crate::download::download;
use crate::error::CliError;
use crate::project::Context;

/// Manage images
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Build(Box<image_build::Args>),
    /// Load an image from a `docker save` tar archive or an OCI layout
    Load {
        /// Read from tar archive file, instead of STDIN
        #[arg(short, long, value_name = "PATH")]
        input: Option<PathBuf>,
        /// Tar archive to read, if not given with `-i`
        #[arg(value_name = "PATH", conflicts_with = "input")]
        file: Option<PathBuf>,
        /// Suppress the load output
        #[arg(short, long)]
        quiet: bool,
    },
    /// Import the contents from a tarball to create a filesystem image
    Import {
        /// Tarball to read, `-` for STDIN
        file: PathBuf,
        /// Name of the image
        reference: Option<String>,
        /// Apply Dockerfile instruction to the created image, e.g. 'CMD ["sh"]'; may be repeated
        #[arg(short, long, value_name = "INSTRUCTION")]
        change: Vec<String>,
        /// Set commit message for imported image
        #[arg(short, long)]
        message: Option<String>,
        /// Set the platform of the image [default: the node's platform]
        #[arg(long, value_name = "OS/ARCH")]
        platform: Option<String>,
    },
    /// List images
    #[command(alias = "list")]
    Ls(ls::Args),
    /// Remove one or more images
    Rm {
        /// Force removal of the image
        #[arg(short, long)]
        force: bool,
        #[arg(required = true)]
        images: Vec<String>,
    },
    /// Remove unused images
    Prune {
        /// Remove all unused images, not just dangling ones
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        options: prune::Options,
    },
    /// Download an image from a registry
    Pull {
        /// Set platform if server is multi-platform capable
        #[arg(
            long,
            value_name = "OS/ARCH",
            env = "DOCKER_DEFAULT_PLATFORM",
            hide_env = true
        )]
        platform: Option<String>,
        /// Suppress verbose output
        #[arg(short, long)]
        quiet: bool,
        image: String,
    },
    /// Upload an image to a registry
    Push {
        /// Push all tags of an image to the repository
        #[arg(short, long)]
        all_tags: bool,
        /// Push only the given platform of a multi-platform image
        #[arg(long, value_name = "OS/ARCH", value_parser = parse_platform)]
        platform: Option<String>,
        /// Suppress verbose output
        #[arg(short, long)]
        quiet: bool,
        image: String,
    },
    /// Send an image to another host, transferring only the missing layers
    Send(send::Args),
    /// Save one or more images to a tar archive (streamed to STDOUT by default)
    Save {
        /// Write to a file, instead of STDOUT
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Save only the given platform of a multi-platform image
        #[arg(long, value_name = "OS/ARCH", value_parser = parse_platform)]
        platform: Option<String>,
        #[arg(required = true)]
        images: Vec<String>,
    },
    /// Show the history of an image
    History(history::Args),
    /// Display detailed information on one or more images
    Inspect {
        /// Inspect a specific platform of a multi-platform image
        #[arg(long, value_name = "OS/ARCH", value_parser = parse_platform)]
        platform: Option<String>,
        /// Format output with a template such as `{{.Os}}/{{.Architecture}}`, or as `json`
        #[arg(short, long, value_parser = parse_inspect_format)]
        format: Option<RowFormat>,
        #[arg(required = true)]
        images: Vec<String>,
    },
    /// Create a tag TARGET that refers to SOURCE
    Tag {
        source: String,
        target: String,
    },
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match self.command {
            Command::Build(args) => return args.run(context).await,
            Command::Load { input, file, quiet } => {
                let input = input.or(file).filter(|path| path.as_os_str() != "-");
                if input.is_none() && io::stdin().is_terminal() {
                    return Err(
                        CliError::new("no archive to load: standard input is a terminal")
                            .hint("Specify a file (`wharfie image load FILE`), or pipe one in."),
                    );
                }
                let client = context.node().await?;
                let path = if quiet {
                    "/images/load?quiet=1"
                } else {
                    "/images/load"
                };
                upload(&client, path, input).await?;
            }
            Command::Import {
                file,
                reference,
                change,
                message,
                platform,
            } => {
                let client = context.node().await?;
                let (repository, tag) = reference
                    .as_deref()
                    .map(new_repository_and_tag)
                    .transpose()?
                    .unwrap_or_default();
                let mut query = vec![("fromSrc", "-")];
                if !repository.is_empty() {
                    query.extend([("repo", repository.as_str()), ("tag", tag.as_str())]);
                }
                query.extend(
                    change
                        .iter()
                        .map(|instruction| ("changes", instruction.as_str())),
                );
                query.extend(message.as_deref().map(|message| ("message", message)));
                query.extend(platform.as_deref().map(|platform| ("platform", platform)));
                let input = Some(file).filter(|path| path.as_os_str() != "-");
                upload(&client, &url("/images/create", &query), input).await?;
            }
            Command::Ls(args) => return args.run(context).await,
            Command::Rm { force, images } => {
                remove(&context.client().await?, &images, force).await?
            }
            Command::Prune { all, options } => {
                return prune::prune(context, PruneTarget::Images { all }, &options).await;
            }
            Command::Pull {
                platform,
                quiet,
                image,
            } => {
                let client = context.node().await?;
                pull::pull_one(context, &client, &image, platform.as_deref(), quiet).await?;
                output::line(&image);
            }
            Command::Push {
                all_tags,
                platform,
                quiet,
                image,
            } => {
                let client = context.client().await?;
                let pushing =
                    push::push_chosen(&client, &image, all_tags, platform.as_deref(), quiet);
                deploy::cancellable(pushing).await?;
            }
            Command::Send(args) => return args.run(context).await,
            Command::Save {
                output,
                platform,
                images,
            } => {
                if output.is_none() && output::stdout_is_terminal() {
                    return Err(
                        CliError::new("refusing to write a tar archive to a terminal")
                            .hint("Specify a file with -o, or redirect the output."),
                    );
                }
                let names = images.iter().map(|name| ("names", name.as_str()));
                let platform = platform.as_deref().map(|platform| ("platform", platform));
                let path = url("/images/get", &Vec::from_iter(names.chain(platform)));
                download(&context.client().await?, &path, output.as_deref()).await?;
            }
            Command::History(args) => return args.run(context).await,
            Command::Inspect {
                platform,
                format,
                images,
            } => {
                let path = |name: &str| image_path(name, "json", platform.as_deref());
                let client = context.client().await?;
                return inspect_all(&client, &images, format.as_ref(), path).await;
            }
            Command::Tag { source, target } => {
                let (repository, tag) = new_repository_and_tag(&target)?;
                let path = format!("/images/{}/tag", escape_name(&source));
                let path = url(&path, &[("repo", &repository), ("tag", &tag)]);
                context.client().await?.call(Method::POST, &path).await?;
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Converts a platform such as `linux/arm64` to the JSON that the Engine API expects.
fn parse_platform(text: &str) -> Result<String, String> {
    let platform = text
        .parse::<Platform>()
        .map_err(|error| error.to_string())?;
    serde_json::to_string(&platform).map_err(|error| error.to_string())
}

/// Uploads a file or standard input, and prints the node's messages about it.
async fn upload(client: &Client, path: &str, input: Option<PathBuf>) -> Result<(), CliError> {
    let body = match input {
        Some(path) => body_of(open_archive(&path).await?),
        None => body_of(tokio::io::stdin()),
    };
    let headers = [("Content-Type", "application/x-tar".to_owned())];
    let upload = async {
        let mut lines = client
            .post_lines::<ProgressMessage>(path, &headers, Some(body))
            .await?;
        while let Some(line) = lines.next().await? {
            if !line.error.is_empty() {
                return Err(CliError::new(line.error));
            }
            output::result(&line.stream);
            // Progress lines have an id or a size; the others are the result.
            if !line.status.is_empty() && line.id.is_empty() && line.total_bytes() == 0 {
                output::line(&line.status);
            }
        }
        Ok(())
    };
    deploy::interruptible(upload).await
}

/// Opens an archive. Rejects a directory, which would open successfully but fail in the middle of
/// the request.
async fn open_archive(path: &Path) -> Result<tokio::fs::File, CliError> {
    let failed = || format!("cannot read {}", path.display());
    let file = tokio::fs::File::open(path).await.with_context(failed)?;
    if file.metadata().await.with_context(failed)?.is_dir() {
        return Err(CliError::new(format!("{}: is a directory", failed())));
    }
    Ok(file)
}

/// Removes as many of the images as possible, and reports any errors at the end.
async fn remove(client: &Client, images: &[String], force: bool) -> Result<(), CliError> {
    let mut failed = Vec::new();
    for image in images {
        let force = if force { "1" } else { "0" };
        let path = url(
            &format!("/images/{}", escape_name(image)),
            &[("force", force)],
        );
        match client
            .call_json::<Vec<ImageRemoval>>(Method::DELETE, &path)
            .await
        {
            Ok(removed) => removed.iter().for_each(print_removed),
            Err(error) => failed.extend(error.failure()),
        }
    }
    if failed.is_empty() {
        return Ok(());
    }
    Err(CliError::new(failed.join("\n")))
}

fn print_removed(entry: &ImageRemoval) {
    match entry {
        ImageRemoval::Untagged(name) => output::line(format!("Untagged: {name}")),
        ImageRemoval::Deleted(id) => output::line(format!("Deleted: {id}")),
    }
}

/// Returns the API path of one of an image's endpoints. `platform` is JSON for the Engine API.
fn image_path(name: &str, endpoint: &str, platform: Option<&str>) -> String {
    let query = Vec::from_iter(platform.map(|platform| ("platform", platform)));
    url(&format!("/images/{}/{endpoint}", escape_name(name)), &query)
}

/// Escapes an image name for use in a path. Slashes are kept, because the API finds the end of the
/// name by the path's suffix.
fn escape_name(name: &str) -> String {
    name.split('/').map(escape).collect::<Vec<_>>().join("/")
}
