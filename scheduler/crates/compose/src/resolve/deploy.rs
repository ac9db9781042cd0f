//! Resolves the number of replicas, placement, restarts and updates of a service.

use std::collections::BTreeMap;
use std::time::Duration;

use wharfie_model::notation::restart;
use wharfie_model::schedule::Schedule;
use wharfie_model::service::{
    Dependency, DependencyCondition, EndpointMode, FailureAction, Placement, RestartCondition,
    RestartPolicy, ServiceMode, UnhealthyPolicy, UpdateConfig, UpdateOrder,
};
use wharfie_syntax::suggest::nearest;
use wharfie_syntax::value::parse_bool;

use super::{Resolver, at, autoscale, count, duration, flag};
use crate::document::Node;

pub(super) fn mode(service: &Node) -> ServiceMode {
    let deploy = service.get("deploy");
    let replicas = deploy
        .and_then(|deploy| count(deploy, "replicas"))
        .or_else(|| count(service, "scale"))
        .or_else(|| autoscale::first_replicas(service))
        .unwrap_or(1);
    match at(service, "deploy.mode").and_then(Node::as_str) {
        Some("global") => ServiceMode::Global,
        Some("global-job") => ServiceMode::GlobalJob,
        // Runs all replicas concurrently, as `docker stack deploy` does.
        Some("replicated-job") => ServiceMode::ReplicatedJob {
            completions: replicas,
            concurrent: 0,
        },
        _ => ServiceMode::Replicated { replicas },
    }
}

/// Returns a service's mode. A service with a schedule runs to completion.
pub(super) fn mode_of(service: &Node, schedule: Option<&Schedule>) -> ServiceMode {
    let mode = mode(service);
    if schedule.is_none() {
        return mode;
    }
    match mode {
        ServiceMode::Replicated { replicas } => ServiceMode::ReplicatedJob {
            completions: replicas,
            concurrent: 0,
        },
        ServiceMode::Global => ServiceMode::GlobalJob,
        ServiceMode::ReplicatedJob { .. }
        | ServiceMode::GlobalJob
        | ServiceMode::Standalone { .. } => mode,
    }
}

pub(super) fn dependencies(
    service: &Node,
    exists: &dyn Fn(&str) -> bool,
) -> BTreeMap<String, Dependency> {
    let mut dependencies = BTreeMap::new();
    for (name, entry) in service
        .get("depends_on")
        .into_iter()
        .flat_map(Node::entries)
    {
        let dependency = &entry.node;
        let condition = match dependency.get_str("condition") {
            Some("service_healthy") => DependencyCondition::ServiceHealthy,
            Some("service_completed_successfully") => {
                DependencyCondition::ServiceCompletedSuccessfully
            }
            _ => DependencyCondition::ServiceStarted,
        };
        let required = dependency.get_bool("required").unwrap_or(true);
        // An optional dependency on a missing service is dropped.
        if !required && !exists(name) {
            continue;
        }
        let dependency = Dependency {
            condition,
            restart: flag(dependency, "restart"),
            required,
        };
        dependencies.insert(name.to_owned(), dependency);
    }
    dependencies
}

impl Resolver<'_> {
    /// Returns `deploy.restart_policy`, falling back to `restart`. A job is restarted only after a
    /// failure, or never if the file says so. A scheduled job waits for its next run instead,
    /// unless the file says otherwise.
    pub(super) fn restart_policy(
        &mut self,
        service: &Node,
        schedule: Option<&Schedule>,
    ) -> RestartPolicy {
        let mut policy = self.written_restart_policy(service);
        let is_job = matches!(
            mode_of(service, schedule),
            ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob
        );
        let is_default =
            at(service, "deploy.restart_policy").is_none() && service.get("restart").is_none();
        let is_default = is_default && schedule.is_none();
        if is_job && (is_default || policy.condition != RestartCondition::Never) {
            policy.condition = RestartCondition::OnFailure;
        }
        if let Some(node) = at(service, "x-wharfie.restart_unhealthy") {
            match node.as_str().and_then(parse_bool) {
                Some(true) => {}
                Some(false) => policy.on_unhealthy = UnhealthyPolicy::Keep,
                None => {
                    let title = "`restart_unhealthy` must be `true` or `false`";
                    self.problems.error(node.span, title);
                }
            }
        }
        policy
    }

    fn written_restart_policy(&mut self, service: &Node) -> RestartPolicy {
        if let Some(policy) = at(service, "deploy.restart_policy") {
            let default = RestartPolicy::default();
            let condition = match policy.get_str("condition") {
                Some("none" | "no") => RestartCondition::Never,
                Some("on-failure") => RestartCondition::OnFailure,
                Some("unless-stopped") => RestartCondition::UnlessStopped,
                _ => RestartCondition::Always,
            };
            return RestartPolicy {
                condition,
                on_unhealthy: UnhealthyPolicy::Restart,
                delay: duration(policy, "delay").unwrap_or(default.delay),
                max_attempts: count(policy, "max_attempts").unwrap_or(0),
                window: duration(policy, "window").unwrap_or(Duration::ZERO),
            };
        }
        let Some(restart) = service.get("restart") else {
            return RestartPolicy::default();
        };
        let text = restart.as_str().unwrap_or_default();
        // An unquoted `no` is a boolean in YAML 1.1.
        let Ok(policy) = restart::parse(if text == "false" { "no" } else { text }) else {
            let help = "write `\"no\"`, `always`, `unless-stopped`, `on-failure` or `on-failure:3`";
            let similar = nearest(text, ["always", "unless-stopped", "on-failure"].into_iter());
            let diagnostic = self
                .problems
                .error(restart.span, format!("`restart` cannot be `{text}`"));
            match similar {
                Some(similar) => diagnostic.suggest(similar),
                None => diagnostic.set_help(help),
            };
            return RestartPolicy::default();
        };
        policy
    }

    pub(super) fn placement(&mut self, service: &Node) -> Placement {
        let Some(placement) = at(service, "deploy.placement") else {
            return Placement::default();
        };
        let mut constraints = Vec::new();
        for item in placement
            .get("constraints")
            .map(Node::items)
            .unwrap_or_default()
        {
            match item.as_str().and_then(constraint) {
                Some(text) => constraints.push(text),
                None => {
                    let text = item.as_str().unwrap_or_default();
                    let title = format!("`{text}` is not a placement constraint");
                    let help =
                        "for example, write `node.role == manager` or `node.labels.zone != a`";
                    self.problems.error(item.span, title).set_help(help);
                }
            }
        }
        let preferences = placement
            .get("preferences")
            .map(Node::items)
            .unwrap_or_default();
        Placement {
            constraints,
            spread: preferences
                .iter()
                .filter_map(|preference| preference.get_str("spread"))
                .map(|text| node_attribute(text).unwrap_or_else(|| text.to_owned()))
                .collect(),
            max_replicas_per_node: count(placement, "max_replicas_per_node").unwrap_or(0),
            platforms: Vec::new(),
        }
    }
}

/// Parses a constraint into the form `key==value`. The specification also allows `key=value`.
fn constraint(text: &str) -> Option<String> {
    let (key, operator, value) = if let Some((key, value)) = text.split_once("!=") {
        (key, "!=", value)
    } else if let Some((key, value)) = text.split_once("==") {
        (key, "==", value)
    } else {
        let (key, value) = text.split_once('=')?;
        (key, "==", value)
    };
    let (key, value) = (node_attribute(key.trim())?, value.trim());
    (!value.is_empty()).then(|| format!("{key}{operator}{value}"))
}

/// Lowercases the name of a node attribute, as Swarm does: `node.Role` is `node.role`. The name of a label
/// keeps its case. Returns `None` for unknown attributes.
fn node_attribute(text: &str) -> Option<String> {
    let names = [
        "node.id",
        "node.hostname",
        "node.role",
        "node.ip",
        "node.platform.os",
        "node.platform.arch",
    ];
    if let Some(name) = names.iter().find(|name| name.eq_ignore_ascii_case(text)) {
        return Some((*name).to_owned());
    }
    let label_prefixes = ["node.labels.", "engine.labels."];
    label_prefixes.iter().find_map(|prefix| {
        let (start, label) = text.split_at_checked(prefix.len())?;
        let is_label = start.eq_ignore_ascii_case(prefix) && !label.is_empty();
        is_label.then(|| format!("{prefix}{label}"))
    })
}

pub(super) fn endpoint_mode(service: &Node) -> EndpointMode {
    match at(service, "deploy.endpoint_mode").and_then(Node::as_str) {
        Some("dnsrr") => EndpointMode::Dnsrr,
        _ => EndpointMode::Vip,
    }
}

/// Resolves `update_config` or `rollback_config`. Attributes missing from an existing section have the
/// defaults of Swarm: one task at a time.
pub(super) fn update_config(service: &Node, key: &str) -> Option<UpdateConfig> {
    let config = service.get("deploy")?.get(key)?;
    let default = UpdateConfig::default();
    Some(UpdateConfig {
        parallelism: count(config, "parallelism").unwrap_or(default.parallelism),
        delay: duration(config, "delay").unwrap_or(default.delay),
        failure_action: match config.get_str("failure_action") {
            Some("continue") => FailureAction::Continue,
            Some("rollback") => FailureAction::Rollback,
            _ => FailureAction::Pause,
        },
        monitor: duration(config, "monitor")
            .filter(|monitor| !monitor.is_zero())
            .unwrap_or(default.monitor),
        max_failure_ratio: config.get_float("max_failure_ratio").unwrap_or(0.0),
        order: match config.get_str("order") {
            Some("start-first") => UpdateOrder::StartFirst,
            _ => UpdateOrder::StopFirst,
        },
    })
}
