//! `cp`: copies files between containers and this host as tar archives.
//!
//! ```text
//! SERVICE:PATH ── GET archive ──► tar ──► DESTINATION, or standard output for `-`
//! SOURCE, or standard input ──► tar ── PUT archive ──► SERVICE:PATH
//! ```
//!
//! | module | what it does |
//! |---|---|
//! | [`endpoint`] | parses `SERVICE:PATH`, a local path or `-`; inspects paths in a container |
//! | [`pack`] | packs local files into a tar archive |
//! | [`unpack`] | extracts a tar archive to a local path |

mod endpoint;
pub(super) mod pack;
mod unpack;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use futures::TryStreamExt;
use http_body_util::BodyExt;
use hyper::Method;
use tokio::io::AsyncWriteExt;
use tokio_util::io::{StreamReader, SyncIoBridge};
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_client::{Client, body_of, url};
use wharfie_output as output;

use self::endpoint::ContainerFile;
pub(super) use self::endpoint::CopyEndpoint;
use self::pack::{Ownership, Symlinks};
use super::CommandResult;
use crate::docker;
use crate::error::CliError;
use crate::progress::{EventStatus, ProgressEvent};
use crate::project::Context;

/// Size of the buffer between the packing task and the connection.
const PIPE_LEN: usize = 64 * 1024;

/// Copy files/folders between a service container and the local filesystem
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    options: CopyOptions,
    /// Index of the container if the service has multiple replicas [default: all when writing, the first when reading]
    #[arg(long, value_name = "NUM")]
    index: Option<u32>,
    /// Include containers created by the run command
    #[arg(long)]
    all: bool,
    /// SERVICE:PATH, a local path, or `-` for a tar archive on standard input
    source: CopyEndpoint,
    /// SERVICE:PATH, a local path, or `-` for a tar archive on standard output
    destination: CopyEndpoint,
}

#[derive(Debug, clap::Args)]
pub(super) struct CopyOptions {
    /// Archive mode (copy all uid/gid information)
    #[arg(short, long)]
    archive: bool,
    /// Always follow symbolic link in SOURCE
    #[arg(short = 'L', long)]
    follow_link: bool,
}

/// The container involved in a copy.
#[derive(Clone, Debug)]
pub(super) struct CopyContainer {
    pub(super) id: String,
    pub(super) name: String,
}

impl From<ContainerSummary> for CopyContainer {
    fn from(container: ContainerSummary) -> Self {
        Self {
            name: container.name().to_owned(),
            id: container.id,
        }
    }
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_name()?;
        let client = context.client().await?;
        match (&self.source, &self.destination) {
            (CopyEndpoint::Container { name, path }, CopyEndpoint::Container { .. }) => Err(
                CliError::new("copying between services is not supported").hint(format!(
                    "Copy to this host first: `wharfie cp {name}:{path} .`."
                )),
            ),
            (CopyEndpoint::Container { name, path }, to) => {
                let container = docker::find_container(&client, &project, name, self.index).await?;
                let container = container.into();
                self.options.fetch(&client, &container, path, to).await?;
                show_copied(context, &container, &self.source, to);
                Ok(ExitCode::SUCCESS)
            }
            (from, CopyEndpoint::Container { name, path }) => {
                let containers = self.destination_containers(&client, &project, name).await?;
                if *from == CopyEndpoint::Stdio && containers.len() > 1 {
                    return Err(CliError::new(format!(
                        "standard input can be copied to one container only, and service \"{name}\" has several"
                    ))
                    .hint("Choose one with --index."));
                }
                for container in containers {
                    let container = container.into();
                    self.options.send(&client, &container, from, path).await?;
                    show_copied(context, &container, from, &self.destination);
                }
                Ok(ExitCode::SUCCESS)
            }
            (
                CopyEndpoint::Local(_) | CopyEndpoint::Stdio,
                CopyEndpoint::Local(_) | CopyEndpoint::Stdio,
            ) => Err(CliError::new("neither path is in a container")
                .hint("Specify one of the two paths as SERVICE:PATH.")),
        }
    }

    /// Returns the containers to copy to.
    async fn destination_containers(
        &self,
        client: &Client,
        project: &str,
        service: &str,
    ) -> Result<Vec<ContainerSummary>, CliError> {
        if self.index.is_some() {
            return Ok(vec![
                docker::find_container(client, project, service, self.index).await?,
            ]);
        }
        let mut containers =
            docker::containers_of_services(client, project, &[service.to_owned()]).await?;
        containers.retain(|container| self.all || !container.is_one_off());
        if containers.is_empty() {
            return Err(CliError::new(format!(
                "no container found for service \"{service}\""
            )));
        }
        Ok(containers)
    }
}

/// Reports what was copied, unless the copy went to standard output.
pub(super) fn show_copied(
    context: &Context,
    container: &CopyContainer,
    from: &CopyEndpoint,
    to: &CopyEndpoint,
) {
    if *to == CopyEndpoint::Stdio || context.global.dry_run {
        return;
    }
    let mut progress = context.progress("Copying");
    progress.show(ProgressEvent {
        id: format!("Container {}", container.name),
        text: "Copied",
        status: EventStatus::Done,
        details: format!("{from} to {to}"),
        bytes: None,
    });
    progress.redraw();
}

impl CopyOptions {
    /// Copies a path from the container to this host.
    pub(super) async fn fetch(
        &self,
        client: &Client,
        container: &CopyContainer,
        path: &str,
        to: &CopyEndpoint,
    ) -> Result<(), CliError> {
        let (path, to) = if self.follow_link {
            follow_link(client, container, path, to).await?
        } else {
            (path.to_owned(), to.clone())
        };
        let archive = url(
            &format!("/containers/{}/archive", container.id),
            &[("path", &path)],
        );
        let mut body = client.fetch(Method::GET, &archive).await?.into_body();
        let CopyEndpoint::Local(to) = to else {
            let mut out = tokio::io::stdout();
            while let Some(frame) = body.frame().await {
                if let Ok(bytes) = frame?.into_data() {
                    out.write_all(&bytes).await?;
                }
            }
            return Ok(out.flush().await?);
        };
        if client.is_dry_run() {
            output::would(format!("copy {}:{path} to {to}", container.name));
            return Ok(());
        }
        let chunks = http_body_util::BodyDataStream::new(body).map_err(std::io::Error::other);
        let reader = SyncIoBridge::new(StreamReader::new(chunks));
        let ownership = self.ownership();
        let unpacking =
            tokio::task::spawn_blocking(move || unpack::unpack(reader, &path, &to, ownership));
        Ok(unpacking.await??)
    }

    /// Copies a local path, or an archive on standard input, to the container.
    pub(super) async fn send(
        &self,
        client: &Client,
        container: &CopyContainer,
        from: &CopyEndpoint,
        path: &str,
    ) -> Result<(), CliError> {
        let file = ContainerFile::follow(client, &container.id, path).await?;
        if client.is_dry_run() {
            if let CopyEndpoint::Local(source) = from {
                endpoint::resolve_target(source, path, file.as_ref())?;
                check_readable(Path::new(source))?;
            }
            output::would(format!("copy {from} to {}:{path}", container.name));
            return Ok(());
        }
        let CopyEndpoint::Local(source) = from else {
            return match file {
                Some(file) if file.stat.is_directory() => {
                    self.upload(client, container, &file.path, body_of(tokio::io::stdin()))
                        .await
                }
                _ => Err(
                    CliError::new(format!("{path} is not a directory in {}", container.name))
                        .hint("An archive can only be extracted to an existing directory."),
                ),
            };
        };
        let (directory, name) = endpoint::resolve_target(source, path, file.as_ref())?;
        let (reader, writer) = tokio::io::duplex(PIPE_LEN);
        let writer = SyncIoBridge::new(writer);
        let (source, ownership) = (PathBuf::from(source), self.ownership());
        let symlinks = if self.follow_link {
            Symlinks::Followed
        } else {
            Symlinks::Kept
        };
        check_readable(&source)?;
        let packing = tokio::task::spawn_blocking(move || {
            pack::pack(&source, &name, ownership, symlinks, writer)
        });
        let sent = self
            .upload(client, container, &directory, body_of(reader))
            .await;
        let packed = packing.await?;
        // If the node rejects the request, packing fails too. Report the rejection, which is the
        // cause.
        sent?;
        Ok(packed?)
    }

    async fn upload(
        &self,
        client: &Client,
        container: &CopyContainer,
        directory: &str,
        body: wharfie_client::Body,
    ) -> Result<(), CliError> {
        let keep = if self.archive { "1" } else { "0" };
        let query = [
            ("path", directory),
            ("noOverwriteDirNonDir", "1"),
            ("copyUIDGID", keep),
        ];
        let path = url(&format!("/containers/{}/archive", container.id), &query);
        Ok(client.upload(&path, body).await?)
    }

    fn ownership(&self) -> Ownership {
        if self.archive {
            Ownership::Preserved
        } else {
            Ownership::Reset
        }
    }
}

/// Returns the source and destination for copying the target of `link`. The copy is named after the
/// link, because the container must not be able to choose a name on this host.
async fn follow_link(
    client: &Client,
    container: &CopyContainer,
    link: &str,
    to: &CopyEndpoint,
) -> Result<(String, CopyEndpoint), CliError> {
    let Some(target) = ContainerFile::follow(client, &container.id, link).await? else {
        let name = &container.name;
        return Err(CliError::new(format!(
            "Could not find the file {link} in container {name}"
        )));
    };
    let copy = match (to, Path::new(link).file_name()) {
        (CopyEndpoint::Local(to), Some(name)) if target.path != link && Path::new(to).is_dir() => {
            Path::new(to).join(name)
        }
        _ => return Ok((target.path, to.clone())),
    };
    let to = CopyEndpoint::Local(copy.display().to_string());
    if !copy.is_dir() {
        Ok((target.path, to))
    } else if target.stat.is_directory() && !copy.is_symlink() {
        Ok((format!("{}/.", target.path), to))
    } else {
        Err(CliError::new(format!("cannot overwrite {to} with {link}")))
    }
}

/// Fails before anything is sent if the source does not exist.
fn check_readable(source: &Path) -> Result<(), CliError> {
    std::fs::symlink_metadata(source)
        .with_context(|| format!("cannot read {}", source.display()))?;
    Ok(())
}
