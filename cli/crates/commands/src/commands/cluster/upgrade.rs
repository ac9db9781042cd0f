//! `cluster upgrade`: replaces the program on every node over ssh, one node at a time.
//!
//! ```text
//! check all ─► copy to all ─► for each node: restart ─► monitor ─► done
//!                                               └─────────┴─ failure ─► restore the restarted nodes, last one first
//! ```
//!
//! Containers, DNS and the ingress outlive a node's process, so nothing is drained. The files on the
//! hosts are the only record of progress: a second run skips the nodes that already have the program,
//! and restores them too if it fails.

mod judge;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use futures::future::join_all;
use wharfie_api_types::docker::swarm::SwarmInspect;
use wharfie_api_types::x::cluster::ClusterInfo;
use wharfie_api_types::x::node::NodeView;
use wharfie_client::Client;
use wharfie_output as output;
use wharfie_syntax::value::parse_duration;

use self::judge::Unhealthy;
use crate::commands::CommandResult;
use crate::error::{CliError, INTERRUPTED};
use crate::hosts::{self, Host, Programs, ReleaseArgs};
use crate::project::Context;

/// How long a restarted node has to become healthy.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Upgrade wharfie on all nodes over ssh, one at a time; if a node fails, all go back
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    release: ReleaseArgs,
    /// How long each node must stay healthy before the next one is upgraded
    // Longer than the 5 seconds after which the managers notice that a node is silent.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    monitor: Duration,
    /// Allow an earlier version than the nodes have
    #[arg(long)]
    allow_downgrade: bool,
}

/// A node as it was before the upgrade, and its host.
struct Target {
    node: NodeView,
    host: Host,
}

/// The nodes that an upgrade is about.
#[derive(Default)]
struct Staged<'a> {
    /// The nodes that run another program, each with the new version.
    outdated: Vec<(&'a Target, String)>,
    /// The nodes that a failure has to restore, each with its previous version.
    restarted: Vec<(&'a Target, String)>,
    /// Whether an upgrade to another program is unfinished.
    follows_other_upgrade: bool,
}

struct Upgrade<'a> {
    context: &'a Context,
    manager: Client,
    monitor: Duration,
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let upgrade = Upgrade {
            context,
            manager: context.client().await?,
            monitor: self.monitor,
        };
        let targets = upgrade.check().await?;
        if context.global.dry_run {
            for Target { node, host } in &targets {
                let (name, address) = (&node.hostname, host.address());
                output::would(format!(
                    "upgrade node {name} at {address} if its program differs"
                ));
            }
            return Ok(ExitCode::SUCCESS);
        }
        // Every client locks the same host, whichever node is the leader.
        let _lock = match targets.iter().min_by_key(|target| &target.node.id) {
            Some(first) => Some(first.host.lock_for_upgrade().await?),
            None => None,
        };
        let programs = Programs::new(context, self.release);
        tokio::select! {
            outcome = upgrade.run(&targets, &programs, self.allow_downgrade) => outcome,
            Ok(()) = tokio::signal::ctrl_c() => {
                output::note("The nodes may run different versions now. Run this command again to finish.");
                Err(CliError::silent(INTERRUPTED))
            }
        }
    }
}

/// Copies the program to all hosts, and finds out where each node stands.
async fn stage<'a>(targets: &'a [Target], programs: &Programs) -> Result<Staged<'a>, CliError> {
    let versions = join_all(targets.iter().map(|target| target.host.stage(programs))).await;
    let mut staged = Staged::default();
    for (target, version) in targets.iter().zip(versions) {
        let host = &target.host;
        let blame = |error: CliError| host.blame(error);
        let version = version.map_err(blame)?;
        let previous = host.previous_version().await.map_err(blame)?;
        if !host.has_staged_program().await.map_err(blame)? {
            staged.follows_other_upgrade |= previous.is_some();
            staged.outdated.push((target, version));
        } else if let Some(previous) = previous {
            staged.restarted.push((target, previous));
        }
    }
    Ok(staged)
}

/// An administrator with an old client would otherwise undo a colleague's upgrade.
fn refuse_downgrade(outdated: &[(&Target, String)]) -> Result<(), CliError> {
    for (Target { node, .. }, version) in outdated {
        if judge::is_older(version, &node.engine_version) {
            let (name, current) = (&node.hostname, &node.engine_version);
            let error = CliError::new(format!(
                "node {name} has {current}, which is newer than {version}"
            ));
            return Err(error.hint("Use a newer release, or add --allow-downgrade."));
        }
    }
    Ok(())
}

impl Upgrade<'_> {
    async fn run(
        &self,
        targets: &[Target],
        programs: &Programs,
        allow_downgrade: bool,
    ) -> CommandResult {
        let staged = stage(targets, programs).await.and_then(|staged| {
            if !allow_downgrade {
                refuse_downgrade(&staged.outdated)?;
            }
            Ok(staged)
        });
        let Staged {
            outdated,
            mut restarted,
            follows_other_upgrade,
        } = match staged {
            Ok(staged) => staged,
            Err(error) => {
                // The error is more useful than a warning about a file that the next upgrade replaces.
                join_all(targets.iter().map(|it| it.host.remove_staged_program())).await;
                return Err(error.context("no node was upgraded"));
            }
        };
        for (target, version) in &outdated {
            // What an upgrade to another program has left must not be restored by this one.
            let mut outcome = target.host.remove_previous_program().await;
            if outcome.is_ok() {
                restarted.push((target, target.node.engine_version.clone()));
                outcome = self.replace(target, version).await;
            }
            if let Err(error) = outcome {
                let name = &target.node.hostname;
                let error = error.context(format!("the upgrade of node {name} failed"));
                error.report(self.context.error_color());
                // If this fails, the hosts keep the previous programs for their administrator.
                self.go_back(&restarted).await?;
                join_all(targets.iter().map(|it| it.host.remove_staged_program())).await;
                output::note("All nodes run the program that they had before.");
                if follows_other_upgrade {
                    output::note(
                        "warning: an earlier upgrade is unfinished, so their programs may differ. Upgrade to the one that all should run.",
                    );
                }
                return Ok(ExitCode::FAILURE);
            }
        }
        self.clean_up(targets).await;
        output::line(format!(
            "Nodes: {} upgraded, {} already up to date.",
            outdated.len(),
            targets.len() - outdated.len()
        ));
        Ok(ExitCode::SUCCESS)
    }

    /// Checks the cluster and every host, and returns them in the order of their upgrade.
    async fn check(&self) -> Result<Vec<Target>, CliError> {
        let mut nodes: Vec<NodeView> = self.manager.get("/x/nodes").await?;
        judge::cluster(&nodes).map_err(|reason| {
            CliError::from(reason).hint(
                "An upgrade needs every node. Bring it back, or remove it with `wharfie node rm`.",
            )
        })?;
        judge::sort(&mut nodes);
        let swarm: SwarmInspect = self.manager.get("/swarm").await?;
        let is_locked = swarm.spec.encryption_config.auto_lock_managers;
        let mut targets = Vec::new();
        for node in nodes {
            let host = self.host_of(&node).await?;
            host.check_for_upgrade()?;
            if is_locked && node.manager.is_some() && !host.remembers_unlock_key() {
                let error = CliError::new("the manager would need the unlock key after a restart");
                let hint = "Upgrade by hand, or run `wharfie cluster lock --off` first.";
                return Err(host.blame(error).hint(hint));
            }
            targets.push(Target { node, host });
        }
        Ok(targets)
    }

    async fn host_of(&self, node: &NodeView) -> Result<Host, CliError> {
        let name = &node.hostname;
        let hint = "`wharfie node add USER@HOST` records the address of a node that is already in the cluster.";
        let address = hosts::address_of(node)
            .ok_or_else(|| CliError::new(format!("node {name} has no ssh address")).hint(hint))?;
        let host = Host::inspect(&address).await?;
        // A name in an ssh configuration may mean another host to another administrator.
        let info = host.client(self.context).get("/x/cluster").await;
        let info: ClusterInfo = info.map_err(|error| host.blame(error))?;
        if info.node != node.id.as_str() {
            return Err(CliError::new(format!("{address} is not node {name}")).hint(hint));
        }
        Ok(host)
    }

    async fn replace(&self, target: &Target, version: &str) -> Result<(), CliError> {
        let Target { node, host } = target;
        let (name, previous) = (&node.hostname, &node.engine_version);
        if !self.context.is_quiet() {
            output::note(format!("{name}: upgrading from {previous} to {version}"));
        }
        host.replace_program().await?;
        let started = host.node_pid().await?;
        // A new leader could also be at fault for the silence of other nodes.
        self.monitor(|nodes| judge::node(nodes, &node.id, version).and(judge::cluster(nodes)))
            .await?;
        // systemd restarts a node that crashes before the managers miss it.
        if started.is_none() || host.node_pid().await? != started {
            return Err(CliError::new("the node exited after it had started"));
        }
        Ok(())
    }

    /// Restores the nodes in reverse order. It stops at one that does not recover, because the
    /// quorum may not survive the restart of another.
    async fn go_back(&self, restarted: &[(&Target, String)]) -> Result<(), CliError> {
        for (index, (target, version)) in restarted.iter().enumerate().rev() {
            self.restore(target, version).await.map_err(|error| {
                let names = restarted[..=index].iter().map(|(it, _)| it.node.hostname.as_str());
                let context = format!("cannot restore node {}", target.node.hostname);
                error.context(context).hint(format!(
                    "These nodes may still have the new program: {}. No other node was restarted, because that could cost the quorum. When the node is back, upgrade to the program that all should run. If it cannot start, move `wharfie.previous` over `wharfie` on its host, and restart it.",
                    names.collect::<Vec<_>>().join(", ")
                ))
            })?;
        }
        Ok(())
    }

    async fn restore(&self, target: &Target, version: &str) -> Result<(), CliError> {
        let Target { node, host } = target;
        output::note(format!("{}: going back to {version}", node.hostname));
        host.restore_program().await?;
        self.monitor(|nodes| judge::node(nodes, &node.id, version))
            .await
    }

    /// Waits until the check has passed for the whole monitor period, without interruption.
    async fn monitor(
        &self,
        check: impl Fn(&[NodeView]) -> Result<(), Unhealthy>,
    ) -> Result<(), CliError> {
        let started = Instant::now();
        let mut healthy_since = None;
        loop {
            // Requests fail while the responding manager restarts.
            let checked = self.nodes().await;
            match checked.and_then(|nodes| check(&nodes).map_err(CliError::from)) {
                Ok(()) => {
                    if healthy_since.get_or_insert_with(Instant::now).elapsed() >= self.monitor {
                        return Ok(());
                    }
                }
                Err(error) if started.elapsed() > RECOVERY_TIMEOUT => return Err(error),
                Err(_) => healthy_since = None,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn nodes(&self) -> Result<Vec<NodeView>, CliError> {
        let nodes = tokio::time::timeout(REQUEST_TIMEOUT, self.manager.get("/x/nodes")).await;
        Ok(nodes.map_err(|_| CliError::new("the manager is not responding"))??)
    }

    /// A file that is left behind only takes up space until the next upgrade.
    async fn clean_up(&self, targets: &[Target]) {
        let removals = targets.iter().map(|Target { host, .. }| async {
            host.remove_staged_program().await?;
            host.remove_previous_program().await
        });
        let removals = join_all(removals).await;
        for (target, removed) in targets.iter().zip(removals) {
            if removed.is_err() {
                let address = target.host.address();
                output::note(format!(
                    "warning: {address}: cannot remove `wharfie.new` and `wharfie.previous`"
                ));
            }
        }
    }
}
