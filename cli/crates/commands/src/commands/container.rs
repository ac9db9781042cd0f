//! `container`: manages standalone containers without a Compose file, mirroring `docker container`.
//!
//! | module | commands |
//! |---|---|
//! | [`create`], [`run`], [`options`] | creating containers |
//! | [`update`] | limits of existing containers |
//! | [`lifecycle`] | `start`, `stop`, `restart`, `kill`, `pause`, `unpause`, `rm`, `rename`, `wait` |
//! | [`exec`], [`logs`], [`process`], [`port`], [`files`] | one container |
//! | [`ls`] | all containers |
//!
//! These commands share code with the stack commands, which look up containers by service instead
//! of by name.

mod create;
mod exec;
mod files;
mod lifecycle;
mod logs;
mod ls;
mod options;
mod port;
mod process;
mod run;
mod update;

use clap::Subcommand;
use wharfie_client::escape;
use wharfie_output::template::{RowFormat, parse_inspect_format};

use super::CommandResult;
use super::attach::AttachOptions;
use super::prune::{self, PruneTarget};
use super::resource::inspect_all;
use crate::project::Context;

/// Manage containers without a Compose file
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Run(Box<run::Args>),
    Create(Box<create::Args>),
    #[command(visible_alias = "ps", alias = "list")]
    Ls(ls::Args),
    Exec(exec::Args),
    Logs(logs::Args),
    /// Attach local standard input, output, and error streams to a running container
    Attach {
        #[command(flatten)]
        options: AttachOptions,
        container: String,
    },
    Start(lifecycle::StartArgs),
    /// Stop one or more running containers
    Stop(lifecycle::StopArgs),
    /// Restart one or more containers
    Restart(lifecycle::StopArgs),
    Kill(lifecycle::KillArgs),
    #[command(alias = "remove")]
    Rm(lifecycle::RmArgs),
    /// Block until one or more containers stop, then print their exit codes
    Wait(lifecycle::Containers),
    /// Pause all processes within one or more containers
    Pause(lifecycle::Containers),
    /// Unpause all processes within one or more containers
    Unpause(lifecycle::Containers),
    Update(update::Args),
    /// Rename a container
    Rename {
        container: String,
        new_name: String,
    },
    /// Display detailed information on one or more containers
    Inspect {
        /// Format output with a template such as `{{.State.Status}}`, or as `json`
        #[arg(short, long, value_parser = parse_inspect_format)]
        format: Option<RowFormat>,
        /// Display total file sizes
        #[arg(short, long)]
        size: bool,
        #[arg(required = true, value_name = "CONTAINER")]
        containers: Vec<String>,
    },
    Top(process::TopArgs),
    Stats(process::StatsArgs),
    Port(port::Args),
    Cp(files::CopyArgs),
    Export(files::ExportArgs),
    Commit(files::CommitArgs),
    /// Inspect changes to files or directories on a container's filesystem
    Diff {
        container: String,
    },
    /// Remove all stopped standalone containers
    Prune(prune::Options),
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match self.command {
            Command::Run(args) => args.run(context).await,
            Command::Create(args) => args.run(context).await,
            Command::Ls(args) => args.run(context).await,
            Command::Exec(args) => args.run(context).await,
            Command::Logs(args) => args.run(context).await,
            Command::Attach { options, container } => {
                options.attach(&context.client().await?, &container).await
            }
            Command::Start(args) => args.run(context).await,
            Command::Stop(args) => args.run(context, "stop").await,
            Command::Restart(args) => args.run(context, "restart").await,
            Command::Kill(args) => args.run(context).await,
            Command::Rm(args) => args.run(context).await,
            Command::Wait(containers) => containers.wait(context).await,
            Command::Pause(containers) => containers.run(context, "pause").await,
            Command::Unpause(containers) => containers.run(context, "unpause").await,
            Command::Update(args) => args.run(context).await,
            Command::Rename {
                container,
                new_name,
            } => lifecycle::rename(context, &container, &new_name).await,
            Command::Inspect {
                format,
                size,
                containers,
            } => {
                let size = if size { "1" } else { "0" };
                let path = |name: &str| format!("/containers/{}/json?size={size}", escape(name));
                let client = context.client().await?;
                inspect_all(&client, &containers, format.as_ref(), path).await
            }
            Command::Top(args) => args.run(context).await,
            Command::Stats(args) => args.run(context).await,
            Command::Port(args) => args.run(context).await,
            Command::Cp(args) => args.run(context).await,
            Command::Export(args) => args.run(context).await,
            Command::Commit(args) => args.run(context).await,
            Command::Diff { container } => files::diff(context, &container).await,
            Command::Prune(options) => {
                prune::prune(context, PruneTarget::Containers, &options).await
            }
        }
    }
}
