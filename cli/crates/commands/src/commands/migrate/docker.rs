//! `migrate docker`: copies the images and named volumes of a Docker Compose project into wharfie.
//!
//! ```text
//! Docker's API: containers, images, volumes ─► plan ─► confirmed ─► load images, stop containers, copy data
//! ```
//!
//! Docker keeps all of its data, so `docker compose start` reverts the migration.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use http_body_util::BodyExt as _;
use hyper::Method;
use wharfie_api_types::docker::IdResponse;
use wharfie_api_types::docker::container::{ContainerSummary, WaitResponse};
use wharfie_api_types::docker::progress::ProgressMessage;
use wharfie_api_types::docker::volume::{VolumeCreate, VolumeInspect};
use wharfie_client::{ApiError, Client, Endpoint, escape, url};
use wharfie_output as output;
use wharfie_output::Table;

use crate::backup;
use crate::commands::CommandResult;
use crate::commands::prune::ask;
use crate::deploy;
use crate::docker;
use crate::error::CliError;
use crate::project::Context;

const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";
const CONFIG_FILES_LABEL: &str = "com.docker.compose.project.config_files";
/// The exit code after SIGKILL.
const KILLED: i64 = 137;

/// Migrate the images and named volumes of a Docker Compose project on this host
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
    // Not taken from DOCKER_HOST, which often points to wharfie's socket.
    /// Address of the Docker engine
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value = "unix:///var/run/docker.sock"
    )]
    docker_host: Endpoint,
    /// Project name, as shown by `docker compose ls`
    project: String,
}

/// Returns whether the volume holds its own data. Otherwise its options name a location that both
/// engines can mount.
fn has_own_data(volume: &VolumeInspect) -> bool {
    volume.options.as_ref().is_none_or(BTreeMap::is_empty)
}

#[derive(Default)]
struct Plan {
    /// All running containers. They write to the volumes, and hold the ports that the new
    /// containers need.
    stop: Vec<ContainerSummary>,
    images: Vec<String>,
    volumes: Vec<VolumeInspect>,
    /// Skipped objects, each with the reason.
    left_out: Vec<[String; 3]>,
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let docker = context.connect(context.secure(self.docker_host));
        let listed = docker::list_containers(&docker, &self.project).await;
        let containers = listed.map_err(docker_error)?;
        if containers.is_empty() {
            let text = format!("Docker has no containers for project {}", self.project);
            return Err(CliError::new(text).hint("`docker compose ls --all` lists the projects."));
        }
        // Needed even in a dry run, because the plan depends on what the node already has.
        let client = context.started_node().await?;
        let plan = Plan::make(&docker, &client, &containers).await?;
        plan.print();
        let question = "Docker keeps its own copy of everything.";
        if context.global.dry_run || !self.yes && ask(question) != Some(true) {
            return Ok(ExitCode::SUCCESS);
        }
        deploy::cancellable(plan.execute(&docker, &client)).await?;
        output::line("Start the project with:");
        output::line(up_command(&self.project, &containers));
        Ok(ExitCode::SUCCESS)
    }
}

impl Plan {
    async fn make(
        docker: &Client,
        client: &Client,
        containers: &[ContainerSummary],
    ) -> Result<Self, CliError> {
        let mut plan = Self::default();
        let images: BTreeSet<&str> = containers
            .iter()
            .map(|container| container.image.as_str())
            .collect();
        for name in images {
            let path = format!("/images/{}/json", escape_image(name));
            let own: IdResponse = docker.get(&path).await?;
            let known: Option<IdResponse> = client.get_optional(&path).await?;
            if known.is_some_and(|known| known.id == own.id) {
                plan.leave_out("Image", name, "already exists");
            } else {
                plan.images.push(name.to_owned());
            }
        }
        let mounts = containers.iter().flat_map(|container| &container.mounts);
        let names: BTreeSet<&str> = mounts
            .filter(|mount| mount.kind == "volume")
            .map(|mount| mount.name.as_str())
            .collect();
        for name in names {
            let path = format!("/volumes/{}", escape(name));
            let volume: VolumeInspect = docker.get(&path).await?;
            if volume.label(ANONYMOUS_LABEL).is_some() {
                plan.leave_out("Volume", name, "has no name in the project");
            } else if client.get_optional::<VolumeInspect>(&path).await?.is_some() {
                plan.leave_out("Volume", name, "already exists, and is left unchanged");
            } else {
                plan.volumes.push(volume);
            }
        }
        let active = containers.iter().filter(|container| container.is_active());
        plan.stop = active.cloned().collect();
        Ok(plan)
    }

    fn leave_out(&mut self, kind: &str, name: &str, reason: &str) {
        self.left_out.push([kind, name, reason].map(str::to_owned));
    }

    fn print(&self) {
        let mut table = Table::new(10, &["OBJECT", "NAME", "ACTION"]);
        let mut row = |kind: &str, name: &str, action: String| {
            table.row(vec![kind.to_owned(), name.to_owned(), action]);
        };
        for container in &self.stop {
            row("Container", container.name(), "stop in Docker".to_owned());
        }
        for image in &self.images {
            row("Image", image, "copy".to_owned());
        }
        for volume in &self.volumes {
            let action = if has_own_data(volume) {
                format!("copy from {}", volume.mountpoint)
            } else {
                "create with the same options".to_owned()
            };
            row("Volume", &volume.name, action);
        }
        for [kind, name, reason] in &self.left_out {
            row(kind, name, format!("none: it {reason}"));
        }
        output::result(table.render());
    }

    async fn execute(&self, docker: &Client, client: &Client) -> Result<(), CliError> {
        // Check this before anything is stopped.
        for volume in self.volumes.iter().filter(|volume| has_own_data(volume)) {
            if let Err(error) = fs::read_dir(&volume.mountpoint) {
                let place = &volume.mountpoint;
                let text = format!("cannot read volume {} in {place}: {error}", volume.name);
                let hint = "Run this command as root, on the host of the Docker engine.";
                return Err(CliError::new(text).hint(hint));
            }
        }
        for image in &self.images {
            output::note(format!("copying image {image}"));
            copy_image(docker, client, image).await?;
        }
        for container in &self.stop {
            output::note(format!("stopping {} in Docker", container.name()));
            let path = format!("/containers/{}/stop", container.id);
            docker.call(Method::POST, &path).await?;
            warn_if_killed(docker, container).await?;
        }
        for volume in &self.volumes {
            output::note(format!("copying volume {}", volume.name));
            copy_volume(client, volume).await?;
        }
        Ok(())
    }
}

async fn warn_if_killed(docker: &Client, stopped: &ContainerSummary) -> Result<(), CliError> {
    let path = format!("/containers/{}/wait", stopped.id);
    match docker.call_json::<WaitResponse>(Method::POST, &path).await {
        Ok(exit) if exit.status_code == KILLED => output::note(format!(
            "warning: container {} was killed at the end of its grace period, so the copy lacks the data that it had not saved",
            stopped.name()
        )),
        // A container can remove itself when it exits.
        Err(error) if error.status() != Some(404) => return Err(error.into()),
        Ok(_) | Err(_) => {}
    }
    Ok(())
}

/// Converts the error for an unreachable Docker engine, since the usual hint is about a wharfie
/// node.
fn docker_error(error: ApiError) -> CliError {
    let ApiError::Unreachable { endpoint, cause } = error else {
        return error.into();
    };
    let hint = if cause.kind() == io::ErrorKind::PermissionDenied {
        "Run this command as root."
    } else {
        "Start Docker, or specify its address with --docker-host."
    };
    CliError::new(format!("cannot connect to Docker at {endpoint}: {cause}")).hint(hint)
}

async fn copy_image(docker: &Client, client: &Client, name: &str) -> Result<(), CliError> {
    let path = url("/images/get", &[("names", name)]);
    let archive = docker.fetch(Method::GET, &path).await?.into_body();
    let body = archive.map_err(io::Error::other).boxed();
    let headers = [("Content-Type", "application/x-tar".to_owned())];
    let mut lines = client
        .post_lines::<ProgressMessage>("/images/load?quiet=1", &headers, Some(body))
        .await?;
    while let Some(line) = lines.next().await? {
        if !line.error.is_empty() {
            return Err(CliError::new(line.error));
        }
    }
    Ok(())
}

async fn copy_volume(client: &Client, volume: &VolumeInspect) -> Result<(), CliError> {
    create(client, volume).await?;
    if has_own_data(volume) {
        let directory = PathBuf::from(&volume.mountpoint);
        let pack = move |output: &mut dyn Write| wharfie_backup::pack_directory(&directory, output);
        let path = format!("/x/volumes/{}/archive", escape(&volume.name));
        client.upload(&path, backup::body_by(pack)?).await?;
    }
    Ok(())
}

async fn create(client: &Client, volume: &VolumeInspect) -> Result<(), ApiError> {
    let request = VolumeCreate {
        name: volume.name.clone(),
        driver: String::new(),
        driver_opts: volume.options.clone().unwrap_or_default(),
        labels: volume.labels.clone().unwrap_or_default(),
    };
    let created: Result<VolumeInspect, ApiError> = client
        .send_json(Method::POST, "/volumes/create", &request)
        .await;
    created.map(drop)
}

/// Returns the command that starts the project with wharfie, using the same files as Docker Compose
/// did.
fn up_command(project: &str, containers: &[ContainerSummary]) -> String {
    let files = containers
        .iter()
        .map(|container| container.label(CONFIG_FILES_LABEL))
        .find(|files| !files.is_empty())
        .unwrap_or_default();
    let files = files.split(',').filter(|file| !file.is_empty());
    let files: String = files.map(|file| format!(" -f {file}")).collect();
    format!("\n    wharfie -p {project}{files} up -d")
}

/// Escapes an image name. Slashes are kept, because the API finds the end of the name by the path's
/// suffix.
fn escape_image(name: &str) -> String {
    name.split('/').map(escape).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_last_line_names_the_files_of_the_project() {
        let container = |files: &str| -> ContainerSummary {
            serde_json::from_value(json!({ "Labels": { CONFIG_FILES_LABEL: files } })).unwrap()
        };
        let containers = [container(""), container("/srv/a.yaml,/srv/b.yaml")];
        assert_eq!(
            up_command("shop", &containers).trim(),
            "wharfie -p shop -f /srv/a.yaml -f /srv/b.yaml up -d"
        );
        assert_eq!(up_command("shop", &[]).trim(), "wharfie -p shop up -d");
    }
}
