//! `node`: lists, inspects and changes the cluster's nodes, using Swarm's columns and terminology.

mod add;
mod drain;
mod ls;
mod pretty;
mod ps;
mod vote;

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use scheduler::control_plane::command::NodeUpdate;
use wharfie_api_types::x::node::{ManagerStatus, NodeRemoved, NodeView};
use wharfie_client::{ApiError, Client, escape};
use wharfie_model::node::{Availability, NodeState, Role};
use wharfie_output as output;
use wharfie_output::template::{RowFormat, parse_inspect_format};

pub(super) use self::vote::wait_for_vote;
use super::CommandResult;
use super::resource::{AvailabilityArg, RoleArg, inspect_all};
use crate::error::CliError;
use crate::nodes::warn_about_cluster;
use crate::project::Context;
use crate::unclean_stops::{FailedHook, Stopped};

/// Manage cluster nodes
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List nodes in the cluster
    Ls(ls::Args),
    /// Display detailed information on one or more nodes
    Inspect {
        /// Print the information in a human friendly format
        #[arg(long, conflicts_with = "format")]
        pretty: bool,
        /// Format output as `docker node inspect` does, with a template such as `{{.Status.State}}`, or as `json`
        #[arg(short, long, value_parser = parse_inspect_format)]
        format: Option<RowFormat>,
        /// IDs, ID prefixes or hostnames; `self` is the current node
        #[arg(default_value = "self")]
        nodes: Vec<String>,
    },
    /// List containers running on one or more nodes (by default, the current node)
    Ps(ps::Args),
    /// Install wharfie on one or more hosts over ssh, and join them to the cluster
    Add(add::Args),
    /// Move the containers of a node to other nodes, and place no new ones on it
    Drain(drain::Args),
    /// Confirm that the host of a node is off, so that containers that must not run twice are replaced
    Fence { node: String },
    /// Update a node
    Update {
        /// Availability of the node; `drain` also moves its containers to other nodes
        #[arg(long, value_enum)]
        availability: Option<AvailabilityArg>,
        /// Name of the node, which `node.hostname` matches in constraints
        #[arg(long)]
        name: Option<String>,
        /// Role of the node
        #[arg(long, value_enum)]
        role: Option<RoleArg>,
        /// Add or update a node label (KEY=VALUE); may be repeated
        #[arg(long, value_name = "KEY=VALUE")]
        label_add: Vec<String>,
        /// Remove a node label if it exists; may be repeated
        #[arg(long, value_name = "KEY")]
        label_rm: Vec<String>,
        node: String,
    },
    /// Promote one or more nodes to manager in the cluster
    Promote {
        #[arg(required = true)]
        nodes: Vec<String>,
    },
    /// Demote one or more nodes from manager in the cluster
    Demote {
        #[arg(required = true)]
        nodes: Vec<String>,
    },
    /// Remove one or more nodes from the cluster
    Rm {
        /// Remove a node even if it is still running, is a manager, or holds data
        #[arg(short, long)]
        force: bool,
        #[arg(required = true)]
        nodes: Vec<String>,
    },
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        match self.command {
            Command::Ls(args) => args.run(&client).await,
            Command::Inspect {
                pretty: true,
                nodes,
                ..
            } => inspect_pretty(&client, &nodes).await,
            Command::Inspect { format, nodes, .. } => {
                // Templates use Docker's field names.
                let directory = if format.is_some() {
                    "/nodes"
                } else {
                    "/x/nodes"
                };
                let path = |name: &str| format!("{directory}/{}", escape(name));
                inspect_all(&client, &nodes, format.as_ref(), path).await
            }
            Command::Ps(args) => args.run(&client).await,
            Command::Add(args) => args.run(context, &client).await,
            Command::Drain(args) => {
                (context.stops)
                    .watch(&client, Stopped::Any, FailedHook::Warns)
                    .await?;
                args.run(&client).await
            }
            Command::Fence { node } => {
                client
                    .call(Method::POST, &format!("/x/nodes/{}/fence", escape(&node)))
                    .await?;
                output::line(&node);
                Ok(ExitCode::SUCCESS)
            }
            Command::Update {
                availability,
                name,
                role,
                label_add,
                label_rm,
                node,
            } => {
                let update = NodeUpdate {
                    name,
                    availability: availability.map(Into::into),
                    role: role.map(Into::into),
                    set_labels: labels(&label_add)?,
                    remove_labels: label_rm.into_iter().collect(),
                    ..NodeUpdate::default()
                };
                let updated = update_node(&client, &node, &update).await?;
                output::line(&node);
                if update.availability == Some(Availability::Drain) {
                    drain::warn_about_budget(&client, &updated.hostname).await?;
                }
                warn_about_cluster(&client).await;
                Ok(ExitCode::SUCCESS)
            }
            Command::Promote { nodes } => change_role(&client, &nodes, Role::Manager).await,
            Command::Demote { nodes } => change_role(&client, &nodes, Role::Worker).await,
            Command::Rm { force, nodes } => remove(&client, &nodes, force).await,
        }
    }
}

async fn inspect_pretty(client: &Client, nodes: &[String]) -> CommandResult {
    let mut texts = Vec::new();
    for node in nodes {
        let node: NodeView = client.get(&format!("/x/nodes/{}", escape(node))).await?;
        texts.push(pretty::render(&node));
    }
    output::result(texts.join("\n"));
    Ok(ExitCode::SUCCESS)
}

fn status(status: NodeState) -> &'static str {
    match status {
        NodeState::Ready => "Ready",
        NodeState::Unknown => "Unknown",
        NodeState::Down => "Down",
    }
}

fn availability(availability: Availability) -> &'static str {
    match availability {
        Availability::Active => "Active",
        Availability::Pause => "Pause",
        Availability::Drain => "Drain",
    }
}

fn manager_status(node: &NodeView) -> &'static str {
    node.manager.map_or("", ManagerStatus::as_str)
}

/// Parses `KEY=VALUE`, or `KEY` with an empty value, as Docker does.
fn labels(texts: &[String]) -> Result<BTreeMap<String, String>, CliError> {
    let mut labels = BTreeMap::new();
    for text in texts {
        let (key, value) = text.split_once('=').unwrap_or((text, ""));
        if key.is_empty() {
            return Err(CliError::new(format!(
                "invalid label `{text}`: expected KEY=VALUE"
            )));
        }
        labels.insert(key.to_owned(), value.to_owned());
    }
    Ok(labels)
}

async fn update_node(
    client: &Client,
    node: &str,
    update: &NodeUpdate,
) -> Result<NodeView, CliError> {
    let path = format!("/x/nodes/{}", escape(node));
    Ok(client.send_json(Method::POST, &path, update).await?)
}

async fn change_role(client: &Client, nodes: &[String], role: Role) -> CommandResult {
    let update = NodeUpdate {
        role: Some(role),
        ..NodeUpdate::default()
    };
    let mut failed = Vec::new();
    for node in nodes {
        let before: Option<NodeView> = client.get(&format!("/x/nodes/{}", escape(node))).await.ok();
        if before.is_some_and(|before| before.role == role) {
            output::line(format!("Node {node} is already a {role}."));
            continue;
        }
        match update_node(client, node, &update).await {
            Ok(promoted) if role == Role::Manager => {
                if promoted.status == NodeState::Ready {
                    wait_for_vote(client, promoted.id.as_str()).await;
                }
                output::line(format!("Node {node} promoted to a manager in the cluster."));
            }
            Ok(_) => output::line(format!("Manager {node} demoted in the cluster.")),
            Err(failure) if failure.is_dry_run() => {}
            Err(failure) => failed.push(failure),
        }
    }
    warn_about_cluster(client).await;
    match failed.into_iter().next() {
        Some(failure) => Err(failure),
        None => Ok(ExitCode::SUCCESS),
    }
}

async fn remove(client: &Client, nodes: &[String], force: bool) -> CommandResult {
    let mut failed = None;
    for node in nodes {
        let query = if force { "?force=1" } else { "" };
        let path = format!("/x/nodes/{}{query}", escape(node));
        match client.call_json::<NodeRemoved>(Method::DELETE, &path).await {
            Ok(removed) => {
                output::line(node);
                super::volume::warn_about_lost_data(&removed.lost);
            }
            Err(ApiError::DryRun) => {}
            Err(error) => failed = failed.or(Some(error)),
        }
    }
    match failed {
        Some(error) => Err(error.into()),
        None => Ok(ExitCode::SUCCESS),
    }
}
