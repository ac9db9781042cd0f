//! `node add`: installs wharfie on hosts over ssh, and joins them to the cluster.
//!
//! No host is changed until all of them have been checked, and none joins until all are installed
//! and can reach each other.

use std::net::IpAddr;
use std::process::ExitCode;
use std::time::Duration;

use futures::future::join_all;
use hyper::Method;
use wharfie_api_types::x::cluster::{
    ClusterInfo, JoinRequest, JoinResponse, Tokens, TokensRequest,
};
use wharfie_api_types::x::node::NodeView;
use wharfie_client::{Client, SshAddress, escape};
use wharfie_model::node::{NodeState, Role};
use wharfie_output as output;

use super::vote::wait_for_vote;
use crate::commands::CommandResult;
use crate::commands::join::warn_about_name;
use crate::contexts::ContextStore;
use crate::error::CliError;
use crate::hosts::{self, Host, Programs, ReleaseArgs, Setup, ports, undo_on_failure};
use crate::nodes::warn_about_cluster;
use crate::project::Context;

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Hosts to log in to, as root or as a user with sudo
    #[arg(required = true, value_name = "USER@HOST", value_parser = hosts::parse_address)]
    hosts: Vec<SshAddress>,
    /// Add the hosts as managers instead of workers
    #[arg(long)]
    manager: bool,
    /// Advertised address of a single host [default: its address on the route to the manager]
    #[arg(long, value_name = "IP")]
    advertise_addr: Option<IpAddr>,
    #[command(flatten)]
    release: ReleaseArgs,
}

/// What the hosts are added to, and how.
struct Addition<'a> {
    context: &'a Context,
    manager: &'a Client,
    cluster: String,
    nodes: Vec<NodeView>,
    role: Role,
    advertise: Option<IpAddr>,
}

impl Args {
    pub(super) async fn run(self, context: &Context, manager: &Client) -> CommandResult {
        if self.advertise_addr.is_some() && self.hosts.len() > 1 {
            let error = CliError::new("--advertise-addr is the address of a single host");
            return Err(error.hint("Add the hosts one at a time."));
        }
        let info: ClusterInfo = manager.get("/x/cluster").await?;
        if info.id.is_empty() {
            let error = CliError::new(format!("{} is not in a cluster", manager.endpoint()));
            return Err(error.hint("Create one with `wharfie cluster init USER@HOST`."));
        }
        let addition = Addition {
            context,
            manager,
            cluster: info.id,
            nodes: manager.get("/x/nodes").await?,
            role: if self.manager {
                Role::Manager
            } else {
                Role::Worker
            },
            advertise: self.advertise_addr,
        };
        let setups = check_hosts(&self.hosts).await?;
        if context.global.dry_run {
            for setup in &setups {
                setup.describe();
                let (address, role) = (setup.host.address(), addition.role);
                output::would(format!("add {address} as a {role} if it is not a node yet"));
            }
            return Ok(ExitCode::SUCCESS);
        }
        let programs = Programs::new(context, self.release);
        undo_on_failure(context, &setups, addition.add(&setups, &programs)).await?;
        warn_about_cluster(manager).await;
        Ok(ExitCode::SUCCESS)
    }
}

/// Logs in to one host at a time, because ssh may ask about its key.
async fn check_hosts(addresses: &[SshAddress]) -> Result<Vec<Setup>, CliError> {
    let mut setups: Vec<Setup> = Vec::new();
    for address in addresses {
        let setup = Setup::check(address).await?;
        if let Some(twin) = setups.iter().find(|it| it.host.is_same_as(&setup.host)) {
            let twin = twin.host.address();
            let error = CliError::new(format!("{twin} and {address} are the same host"));
            return Err(error.hint("Name each host once."));
        }
        setups.push(setup);
    }
    Ok(setups)
}

impl Addition<'_> {
    async fn add(&self, setups: &[Setup], programs: &Programs) -> Result<(), CliError> {
        let tokens: Tokens = (self.manager)
            .send_json(Method::POST, "/x/cluster/tokens", &TokensRequest::default())
            .await?;
        // All of them finish, so that no step is still running when it is undone.
        let installs = setups.iter().map(|it| it.install(self.context, programs));
        let infos = join_all(installs).await;
        let mut new = Vec::new();
        for (setup, info) in setups.iter().zip(infos) {
            match self.node_of(&setup.host, &info?)? {
                Some(node) => {
                    setup.commit();
                    self.record(&setup.host, node.id.as_str(), node.role)
                        .await?;
                    let (address, role) = (setup.host.address(), node.role);
                    output::line(format!("{address} is already a {role} in the cluster."));
                }
                None => new.push(setup),
            }
        }
        if new.is_empty() {
            return Ok(());
        }
        let first = tokens.addresses.first();
        let first = first.ok_or_else(|| CliError::new("no manager has an address"))?;
        let hosts: Vec<&Host> = new.iter().map(|setup| &setup.host).collect();
        ports::check_between(&hosts, self.advertise, &self.nodes, first.ip()).await?;
        for setup in new {
            self.join(setup, &tokens).await?;
        }
        Ok(())
    }

    /// Returns the node that a host already is. Fails if the host cannot become the requested one.
    fn node_of(&self, host: &Host, info: &ClusterInfo) -> Result<Option<&NodeView>, CliError> {
        if info.id.is_empty() {
            return Ok(None);
        }
        let address = host.address();
        let leave = format!("Run `wharfie -H ssh://{address} leave` first.");
        if info.id != self.cluster {
            let error = CliError::new(format!("{address} is in another cluster, {}", info.id));
            return Err(error.hint(leave));
        }
        let Some(node) = self.nodes.iter().find(|it| it.id.as_str() == info.node) else {
            let error = CliError::new(format!("{address} was removed from the cluster"));
            return Err(error.hint(leave));
        };
        if self.role == Role::Manager && node.role == Role::Worker {
            let error = CliError::new(format!("{address} is already a worker in the cluster"));
            return Err(error.hint(format!(
                "Run `wharfie node promote {}`, and then this command again.",
                node.hostname
            )));
        }
        Ok(Some(node))
    }

    async fn join(&self, setup: &Setup, tokens: &Tokens) -> Result<(), CliError> {
        let (host, role) = (&setup.host, self.role);
        let request = JoinRequest {
            token: match role {
                Role::Manager => tokens.manager.clone(),
                Role::Worker => tokens.worker.clone(),
            },
            managers: tokens.addresses.iter().map(ToString::to_string).collect(),
            advertise: self.advertise.map(|address| address.to_string()),
            ..JoinRequest::default()
        };
        let client = host.client(self.context);
        let join = client.send_json(Method::POST, "/x/cluster/join", &request);
        let joined: JoinResponse = setup.commit_with(join).await?;
        warn_about_name(&joined);
        let node = joined.node.as_str();
        self.wait_until_ready(host, node).await?;
        if role == Role::Manager {
            wait_for_vote(self.manager, node).await;
        }
        self.record(host, node, role).await?;
        output::line(format!(
            "{} joined the cluster as a {role}.",
            host.address()
        ));
        setup.warn_about_boot();
        Ok(())
    }

    /// Waits until the node has restarted as a member, and the managers have heard from it.
    async fn wait_until_ready(&self, host: &Host, node: &str) -> Result<(), CliError> {
        let (client, path) = (
            host.client(self.context),
            format!("/x/nodes/{}", escape(node)),
        );
        let is_member = |info: ClusterInfo| info.id == self.cluster;
        let is_ready = |view: NodeView| view.status == NodeState::Ready;
        let polling = async {
            // Requests fail while the node restarts.
            while !client.get("/x/cluster").await.is_ok_and(is_member)
                || !self.manager.get(&path).await.is_ok_and(is_ready)
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let waited = tokio::time::timeout(READY_TIMEOUT, polling).await;
        waited.map_err(|_| {
            host.blame(CliError::new("the node has joined, but is not ready"))
                .hint("See `journalctl -u wharfie` or /var/lib/wharfie/agent.log on the host, then run this command again.")
        })
    }

    /// Stores the host's address in the cluster, and a manager's in the context too.
    async fn record(&self, host: &Host, node: &str, role: Role) -> Result<(), CliError> {
        hosts::record_address(self.manager, node, host.address()).await?;
        let (Role::Manager, Some(name)) = (role, self.context.context_name()?) else {
            return Ok(());
        };
        let mut contexts = ContextStore::open(self.context)?;
        let known = contexts.hosts(&name);
        if let Some(mut endpoints) = known.filter(|known| !known.contains(&host.endpoint())) {
            endpoints.push(host.endpoint());
            contexts.set(&name, endpoints)?;
        }
        Ok(())
    }
}
