//! `container create`: creates a container from an image, which is pulled if the node does not have it.
//!
//! ```text
//! options ─► POST create ──no such image──► pull ─► POST create ─► id
//! ```

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::ValueEnum;
use hyper::Method;
use wharfie_api_types::docker::config::CreateBody;
use wharfie_api_types::docker::container::ContainerCreated;
use wharfie_client::{ApiError, Client, url};
use wharfie_output as output;

use super::options::{ClientEnv, ContainerOptions};
use crate::commands::pull;
use crate::commands::resource::repository_and_tag;
use crate::docker_config;
use crate::error::{CliError, CommandResult};
use crate::exec_session::exec_error;
use crate::project::Context;

/// The Docker CLI's exit code when the engine rejects the container.
const REFUSED: u8 = 125;

/// Create a new container
#[derive(Debug, clap::Args)]
#[command(
    disable_help_flag = true,
    override_usage = "wharfie container create [OPTIONS] IMAGE [COMMAND] [ARG...]"
)]
pub(super) struct Args {
    #[command(flatten)]
    create: CreateOptions,
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
}

/// Options of `container create` and `container run`.
#[derive(Debug, clap::Args)]
pub(super) struct CreateOptions {
    /// Assign a name to the container
    #[arg(long)]
    name: Option<String>,
    /// Write the container ID to the file
    #[arg(long, value_name = "FILE")]
    cidfile: Option<PathBuf>,
    /// Pull image before creating
    #[arg(long, value_enum, default_value = "missing")]
    pull: PullChoice,
    /// Suppress the pull output
    #[arg(short, long)]
    quiet: bool,
    /// Set platform if server is multi-platform capable
    #[arg(
        long,
        value_name = "OS/ARCH",
        env = "DOCKER_DEFAULT_PLATFORM",
        hide_env = true
    )]
    platform: Option<String>,
    /// Accepted for compatibility with Docker: image signatures are not verified
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = ["true"])]
    disable_content_trust: Option<String>,
    /// Bind mount the node's API socket as /var/run/docker.sock; registry logins are not copied
    #[arg(long)]
    use_api_socket: bool,
    #[command(flatten)]
    pub(super) container: ContainerOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum PullChoice {
    Always,
    Missing,
    Never,
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let body = self.create.request(context)?;
        let client = context.node().await?;
        let created = self.create.create(context, &client, &body).await;
        // As in Docker, exit codes 125 to 127 are reserved for `run`.
        output::line(created.map_err(|error| error.unless_silent(1))?);
        Ok(ExitCode::SUCCESS)
    }
}

impl CreateOptions {
    /// Returns the create request, without the terminal size.
    pub(super) fn request(&self, context: &Context) -> Result<CreateBody, CliError> {
        let directory = std::env::current_dir()?;
        let env = ClientEnv {
            directory: &directory,
            variable: &|name| std::env::var(name).ok(),
            read: &|path| fs::read_to_string(path),
        };
        let body = self.container.request(&env);
        let mut body = body.map_err(|message| CliError::new(message).code(REFUSED))?;
        for (name, value) in docker_config::settings().proxy_variables(&context.endpoint()?) {
            let variables = body.config.env.get_or_insert_default();
            if !variables
                .iter()
                .any(|it| it.split('=').next() == Some(&name))
            {
                variables.push(format!("{name}={value}"));
            }
        }
        if self.use_api_socket {
            // The node mounts its own socket in place of Docker's.
            let binds = body.host_config.binds.get_or_insert_default();
            binds.push("/var/run/docker.sock:/var/run/docker.sock".to_owned());
        }
        Ok(body)
    }

    /// Creates the container, and returns its id.
    pub(super) async fn create(
        &self,
        context: &Context,
        client: &Client,
        body: &CreateBody,
    ) -> Result<String, CliError> {
        if context.global.dry_run {
            // Only describes the request, without pulling or writing the ID file.
            self.send(client, body).await?;
        }
        let id_file = self.cidfile.as_deref().map(IdFile::create).transpose()?;
        if self.pull == PullChoice::Always {
            self.pull(context, client).await?;
        }
        let created = match self.send(client, body).await {
            Err(error) if self.pull == PullChoice::Missing && is_missing_image(&error) => {
                if !self.quiet {
                    let (repository, tag) = repository_and_tag(self.container.image());
                    output::note(format!("Unable to find image '{repository}:{tag}' locally"));
                }
                self.pull(context, client).await?;
                self.send(client, body).await
            }
            created => created,
        };
        let created = created.map_err(exec_error)?;
        for warning in &created.warnings {
            output::note(format!("WARNING: {warning}"));
        }
        if let Some(file) = id_file {
            file.write(&created.id)?;
        }
        Ok(created.id)
    }

    async fn send(&self, client: &Client, body: &CreateBody) -> Result<ContainerCreated, ApiError> {
        let name = self.name.iter().map(|name| ("name", name.as_str()));
        let platform = self.platform.iter().map(|text| ("platform", text.as_str()));
        let query: Vec<_> = name.chain(platform).collect();
        let path = url("/containers/create", &query);
        client.send_json(Method::POST, &path, body).await
    }

    async fn pull(&self, context: &Context, client: &Client) -> Result<(), CliError> {
        let (image, platform) = (self.container.image(), self.platform.as_deref());
        let pulled = pull::pull_one(context, client, image, platform, self.quiet).await;
        pulled.map_err(|error| error.unless_silent(REFUSED))
    }
}

/// Returns whether a pull may help: the node lacks the image, or has it for a different platform.
fn is_missing_image(error: &ApiError) -> bool {
    let text = error.to_string();
    let problems = ["No such image", "does not match the specified platform"];
    error.status() == Some(404) && problems.iter().any(|problem| text.contains(problem))
}

/// The `--cidfile` file. It is reserved before the container is created, and removed if creation
/// fails.
struct IdFile<'a> {
    path: &'a Path,
    file: File,
    is_written: bool,
}

impl<'a> IdFile<'a> {
    fn create(path: &'a Path) -> Result<Self, CliError> {
        let file = File::create_new(path).map_err(|error| {
            let path = path.display();
            let message = match error.kind() {
                io::ErrorKind::AlreadyExists => format!(
                    "container ID file found, make sure the other container isn't running or delete {path}"
                ),
                _ => format!("failed to create the container ID file {path}: {error}"),
            };
            CliError::new(message).code(REFUSED)
        })?;
        Ok(Self {
            path,
            file,
            is_written: false,
        })
    }

    fn write(mut self, id: &str) -> Result<(), CliError> {
        self.file.write_all(id.as_bytes()).map_err(|error| {
            CliError::new(format!(
                "failed to write the container ID {id} to {}: {error}",
                self.path.display()
            ))
        })?;
        self.is_written = true;
        Ok(())
    }
}

impl Drop for IdFile<'_> {
    fn drop(&mut self) {
        if !self.is_written {
            // The file is empty, and may already be gone.
            let _ = fs::remove_file(self.path);
        }
    }
}
