//! `cluster update`: changes cluster-wide settings. Swarm settings that do not apply to wharfie are
//! rejected with an explanation.

use std::process::ExitCode;

use hyper::Method;
use scheduler::control_plane::command::{ClusterUpdate, IngressNodes};
use wharfie_client::Client;
use wharfie_model::alert_receiver::AlertReceiver;
use wharfie_model::cluster::{MAX_HEARTBEAT_MILLIS, MIN_HEARTBEAT_MILLIS, Secret};
use wharfie_model::node::NodeLabel;
use wharfie_output as output;
use wharfie_syntax::value::parse_duration;

use crate::commands::CommandResult;
use crate::error::CliError;

/// Update the cluster
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Validity period for node certificates, effective at their next renewal, in whole hours, e.g.
    /// `2160h`
    #[arg(long, value_name = "DURATION", value_parser = whole_hours)]
    cert_expiry: Option<u64>,
    /// Dispatcher heartbeat period; a node is marked down after five missed heartbeats
    #[arg(long, value_name = "DURATION", value_parser = heartbeat)]
    dispatcher_heartbeat: Option<u64>,
    /// Number of log entries between Raft snapshots
    #[arg(long, value_name = "ENTRIES", value_parser = clap::value_parser!(u64).range(1..))]
    snapshot_interval: Option<u64>,
    /// Enable or disable manager autolocking, like `cluster lock`
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    autolock: Option<bool>,
    /// Encrypt traffic between hosts on all networks, not only on networks with the `encrypted`
    /// option
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    encrypt_networks: Option<bool>,
    /// Nodes that serve published ports and domains, and receive their TLS keys: a node label, or
    /// all
    #[arg(long, value_name = "KEY=VALUE|all", value_parser = ingress_nodes)]
    ingress_nodes: Option<IngressNodes>,
    /// Shell command that must power off or evict a lost node before its writers are replaced; an
    /// empty string removes it
    #[arg(long, value_name = "COMMAND")]
    fence_command: Option<String>,
    /// Rebalance automatically once a node has been available for this long, e.g. `5m`
    #[arg(long, value_name = "DURATION|off", value_parser = rebalance_after)]
    rebalance_after: Option<u64>,
    /// Send alerts to a URL, in the format json, ntfy, slack or discord; may be repeated
    #[arg(long, value_name = "FORMAT=URL")]
    alert_add: Vec<AlertReceiver>,
    /// Stop sending alerts to a URL, or to all URLs at a host; may be repeated
    #[arg(long, value_name = "URL|HOST")]
    alert_rm: Vec<String>,
    /// Domain at which the managers serve the web UI, and accept tokens and webhooks; an empty string removes it
    #[arg(long, value_name = "DOMAIN")]
    ui_domain: Option<String>,
    #[arg(long, hide = true)]
    task_history_limit: Option<String>,
    #[arg(long, hide = true)]
    max_snapshots: Option<String>,
    #[arg(long, hide = true)]
    external_ca: Option<String>,
}

impl Args {
    pub(super) async fn run(self, client: &Client) -> CommandResult {
        if let Some((flag, reason)) = self.unsupported_option() {
            return Err(CliError::new(format!("{flag} is not supported: {reason}")));
        }
        let update = ClusterUpdate {
            certificate_hours: self.cert_expiry,
            heartbeat_millis: self.dispatcher_heartbeat,
            snapshot_interval: self.snapshot_interval,
            encrypts_networks: self.encrypt_networks,
            ingress_nodes: self.ingress_nodes,
            fence_command: self.fence_command.map(Secret::new),
            rebalance_after_millis: self.rebalance_after,
            add_alert_receivers: self.alert_add,
            remove_alert_receivers: self.alert_rm,
            ui_domain: self.ui_domain,
            ..ClusterUpdate::default()
        };
        if update == ClusterUpdate::default() && self.autolock.is_none() {
            return Err(CliError::new("no settings were specified")
                .hint("See `wharfie cluster update --help`."));
        }
        client
            .send(Method::POST, "/x/cluster/settings", &update)
            .await?;
        output::line("The cluster was updated.");
        if let Some(domain) = update.ui_domain.filter(|it| !it.is_empty()) {
            output::note(format!(
                "The web UI is at https://{domain} once that name leads to the managers and `wharfie ingress ls` shows its certificate. Log in with a token from `wharfie token create NAME`."
            ));
        }
        match self.autolock {
            Some(autolock) => super::lock::set_autolock(client, autolock, false).await,
            None => Ok(ExitCode::SUCCESS),
        }
    }

    fn unsupported_option(&self) -> Option<(&'static str, &'static str)> {
        let options = [
            (
                self.task_history_limit.is_some(),
                "--task-history-limit",
                "a container keeps its own history until it is removed",
            ),
            (
                self.max_snapshots.is_some(),
                "--max-snapshots",
                "one snapshot is kept; back up the data root of a manager",
            ),
            (
                self.external_ca.is_some(),
                "--external-ca",
                "managers sign certificates themselves; see `wharfie cluster ca --ca-cert`",
            ),
        ];
        options
            .into_iter()
            .find_map(|(is_given, flag, reason)| is_given.then_some((flag, reason)))
    }
}

/// Parses a duration of at least one hour, and returns it in hours.
pub(super) fn whole_hours(text: &str) -> Result<u64, String> {
    let seconds = parse(text)?.as_secs();
    if seconds < 3600 || seconds % 3600 != 0 {
        return Err("must be whole hours, at least 1h".to_owned());
    }
    Ok(seconds / 3600)
}

fn ingress_nodes(text: &str) -> Result<IngressNodes, &'static str> {
    if text == "all" {
        return Ok(IngressNodes::All);
    }
    let (key, value) =
        (text.split_once('=')).ok_or("expected a node label such as `edge=true`, or `all`")?;
    Ok(IngressNodes::Labelled(NodeLabel {
        key: key.to_owned(),
        value: value.to_owned(),
    }))
}

/// Returns the duration in milliseconds, or 0 for `off`.
fn rebalance_after(text: &str) -> Result<u64, &'static str> {
    if text == "off" {
        return Ok(0);
    }
    let duration = parse_duration(text).ok().filter(|it| it.as_secs() >= 1);
    let duration = duration.ok_or("expected a duration of at least 1s, such as `5m`, or `off`")?;
    Ok(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

fn heartbeat(text: &str) -> Result<u64, String> {
    let millis = u64::try_from(parse(text)?.as_millis()).unwrap_or(u64::MAX);
    if !(MIN_HEARTBEAT_MILLIS..=MAX_HEARTBEAT_MILLIS).contains(&millis) {
        return Err(format!(
            "must be between {MIN_HEARTBEAT_MILLIS}ms and {}s",
            MAX_HEARTBEAT_MILLIS / 1000
        ));
    }
    Ok(millis)
}

fn parse(text: &str) -> Result<std::time::Duration, String> {
    parse_duration(text).map_err(|_| "expected a duration such as `30s` or `2160h`".to_owned())
}
