//! `cluster`: initializes, inspects and changes the cluster.

mod backup;
mod ca;
mod from_repository;
mod lock;
mod over_ssh;
mod update;
mod upgrade;

use std::net::SocketAddr;
use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use wharfie_api_types::x::cluster::{ClusterInfo, InitRequest, Tokens, TokensRequest};
use wharfie_client::{Client, SshAddress};
use wharfie_model::node::Role;
use wharfie_output as output;

use super::CommandResult;
use super::resource::RoleArg;
use crate::error::CliError;
use crate::hosts::{self, Programs, ReleaseArgs};
use crate::project::Context;

/// Manage the cluster
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Initialize a cluster on this host, or on another one over ssh; running containers are kept
    Init {
        /// Host to install wharfie on, as root or as a user with sudo [default: the current node]
        #[arg(value_name = "USER@HOST", value_parser = hosts::parse_address)]
        target: Option<SshAddress>,
        /// Name of the context for the cluster on USER@HOST [default: HOST]
        #[arg(long, requires = "target")]
        name: Option<String>,
        #[command(flatten)]
        release: ReleaseArgs,
        /// Advertised address: IP or INTERFACE, with or without a port
        #[arg(long, value_name = "ADDRESS")]
        advertise_addr: Option<String>,
        /// Address to listen on for other nodes [default: 0.0.0.0:2377]
        #[arg(long, value_name = "ADDRESS")]
        listen_addr: Option<String>,
    },
    /// Manage join tokens
    JoinToken {
        /// Role that the token grants
        role: RoleArg,
        /// Rotate join token; the old one becomes invalid
        #[arg(long)]
        rotate: bool,
        /// Only display token
        #[arg(short, long)]
        quiet: bool,
    },
    Ca(ca::Args),
    Update(update::Args),
    Upgrade(upgrade::Args),
    Lock(lock::LockArgs),
    /// Unlock this manager after a reboot; prompts for the key or reads it from standard input
    Unlock,
    UnlockKey(lock::UnlockKeyArgs),
    Backup(backup::BackupArgs),
    Restore(backup::RestoreArgs),
    /// Display the state of the cluster
    Info,
    /// Create a new cluster from this manager's state after a permanent loss of quorum
    Recover {
        /// Confirm that the other managers will be removed and rejected from then on
        #[arg(long)]
        force: bool,
    },
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match self.command {
            Command::Init {
                target,
                name,
                release,
                advertise_addr: advertise,
                listen_addr: listen,
            } => {
                let request = InitRequest { listen, advertise };
                match target {
                    Some(target) => {
                        let programs = Programs::new(context, release);
                        over_ssh::init(context, &target, name, &programs, request).await
                    }
                    None if release.is_given() => Err(CliError::new("--from requires USER@HOST")),
                    None => init(&context.node().await?, &request).await,
                }
            }
            Command::JoinToken {
                role,
                rotate,
                quiet,
            } => join_token(&context.client().await?, role.into(), rotate, quiet).await,
            Command::Ca(args) => args.run(&context.client().await?).await,
            Command::Update(args) => args.run(&context.client().await?).await,
            Command::Upgrade(args) => args.run(context).await,
            Command::Lock(args) => args.run(&context.client().await?).await,
            Command::Unlock => {
                context.require_one_host("cluster unlock")?;
                lock::unlock(&context.client().await?).await
            }
            Command::UnlockKey(args) => args.run(&context.client().await?).await,
            Command::Backup(args) => args.run(context).await,
            Command::Restore(args) => args.run(context).await,
            Command::Info => {
                let info: ClusterInfo = context.client().await?.get("/x/cluster").await?;
                show(&info);
                Ok(ExitCode::SUCCESS)
            }
            Command::Recover { force } => {
                context.require_one_host("cluster recover")?;
                recover(&context.client().await?, force).await
            }
        }
    }
}

async fn init(client: &Client, request: &InitRequest) -> CommandResult {
    let tokens: Tokens = client
        .send_json(Method::POST, "/x/cluster/init", request)
        .await?;
    output::line(format!(
        "Cluster {} initialized: this node is now a manager.",
        tokens.cluster
    ));
    output::line("");
    output::line("To add a worker to this cluster, run the following command on it:");
    output::line(join_command(&tokens.worker, &tokens.addresses));
    output::line("");
    output::line(
        "To add a manager (an odd number of managers is best), run the following command on it:",
    );
    output::line(join_command(&tokens.manager, &tokens.addresses));
    Ok(ExitCode::SUCCESS)
}

/// Returns the command that joins a host to the cluster, ready to paste.
fn join_command(token: &str, addresses: &[SocketAddr]) -> String {
    let first = addresses.first();
    let address = first.map_or_else(|| "ADDRESS".to_owned(), ToString::to_string);
    format!("\n    wharfie join --token {token} {address}")
}

async fn join_token(client: &Client, role: Role, rotate: bool, quiet: bool) -> CommandResult {
    let request = TokensRequest {
        rotate: rotate.then_some(role),
    };
    let tokens: Tokens = client
        .send_json(Method::POST, "/x/cluster/tokens", &request)
        .await?;
    let token = match role {
        Role::Worker => &tokens.worker,
        Role::Manager => &tokens.manager,
    };
    if quiet {
        output::line(token);
        return Ok(ExitCode::SUCCESS);
    }
    if rotate {
        output::line(format!("Successfully rotated {role} join token."));
        output::line("");
    }
    output::line(format!(
        "To add a {role} to this cluster, run the following command on it:"
    ));
    output::line(join_command(token, &tokens.addresses));
    Ok(ExitCode::SUCCESS)
}

fn show(info: &ClusterInfo) {
    if info.id.is_empty() {
        output::line("This node is not part of a cluster. Create one with `wharfie cluster init`.");
        return;
    }
    let line = |name: &str, value: &str| {
        if !value.is_empty() {
            output::line(format!("{:<13} {value}", format!("{name}:")));
        }
    };
    let role = info.role.map_or("", Role::as_str);
    line("Cluster", &info.id);
    line("Created", &info.created);
    line("This node", &format!("{} ({role})", info.node));
    line(
        "Address",
        &info
            .address
            .map(|address| address.to_string())
            .unwrap_or_default(),
    );
    line(
        "Certificate",
        &format!("valid until {}", info.certificate_expires),
    );
    line("Authority", &info.ca);
    let count = |number: Option<usize>| number.map(|number| number.to_string()).unwrap_or_default();
    line("Nodes", &count(info.node_count));
    line("Managers", &count(info.manager_count));
    let leader = match (info.role, info.leader.as_str()) {
        (Some(Role::Manager), "") => "unknown: the cluster cannot accept changes right now",
        (_, leader) => leader,
    };
    line("Leader", leader);
    let addresses: Vec<String> = info.managers.iter().map(ToString::to_string).collect();
    line("Managers at", &addresses.join(", "));
    if info.epoch > 0 {
        line("Recovered", &format!("yes (epoch {})", info.epoch));
    }
    if let Some(warning) = &info.warning {
        output::note(format!("warning: {warning}"));
    }
}

async fn recover(client: &Client, force: bool) -> CommandResult {
    if !force {
        return Err(CliError::new(
            "this removes all other managers from the cluster, and discards any changes that only they have",
        )
        .hint("If the quorum is permanently lost, run this command with --force on the manager with the most recent state."));
    }
    client.call(Method::POST, "/x/cluster/recover").await?;
    super::join::wait_for_restart(client).await?;
    output::line(
        "This node is now the only manager. Add others with `wharfie cluster join-token manager`.",
    );
    Ok(ExitCode::SUCCESS)
}
