//! Resolves `x-wharfie.canary`.
//!
//! ```text
//! canary: 1
//! canary: {replicas: 1, promote_after: 5m, traffic: [0%, 10%], max_error_rate: 1%, max_latency: 300ms,
//!          header: "X-Canary: yes", cookie: canary=yes}
//! ```

use wharfie_model::canary::{Share, TrafficRules};
use wharfie_model::quantity::plural;
use wharfie_model::service::{Canary, ServiceMode};

use super::{Resolver, deploy};
use crate::document::Node;
use crate::lint::Rule;
use crate::schema::extension::{CANARY, declared};

/// The settings that need `traffic`.
const TRAFFIC_SETTINGS: [&str; 4] = ["max_error_rate", "max_latency", "header", "cookie"];

impl Resolver<'_> {
    pub(super) fn canary(&mut self, service: &Node, settings: &Node) -> Option<Canary> {
        let node = settings.get("canary")?;
        self.check_canary_keys(node);
        // Extension values are untyped.
        let number = |node: &Node| node.as_str()?.parse::<u32>().ok();
        let replicas = match (node.as_map(), node.get("replicas")) {
            (Some(_), None) => Some(1),
            (Some(_), Some(replicas)) => number(replicas),
            (None, _) => number(node),
        };
        let Some(replicas) = replicas else {
            let title = "`canary` must be a number of containers";
            let help = "write `canary: 1` or `canary: {replicas: 1, promote_after: 10m}`";
            self.problems.error(node.span, title).set_help(help);
            return None;
        };
        if let Some(traffic) = node.get("traffic") {
            self.check_split(service, settings, traffic, replicas);
        } else if let ServiceMode::Replicated { replicas: all } = deploy::mode(service)
            && replicas >= all
        {
            let title = format!(
                "`canary: {replicas}` has no effect: the service has {}",
                plural(all, "container")
            );
            let help = "an update with canaries needs more containers than canaries: raise `deploy.replicas`";
            self.problems
                .warn(Rule::NoEffect, node.span, title)
                .set_help(help);
        }
        let canary = Canary {
            replicas,
            promote_after: self.policy_duration(node, "promote_after"),
            traffic: self.traffic_rules(service, node),
        };
        (replicas > 0).then_some(canary)
    }

    fn check_canary_keys(&mut self, node: &Node) {
        for (name, entry) in node.entries() {
            if TRAFFIC_SETTINGS.contains(&name) {
                if node.get("traffic").is_none() {
                    let title = format!("`{name}` has no effect without `traffic`");
                    let help = "add the canaries' share of the requests, such as `traffic: 10%`";
                    self.problems.error(entry.key, title).set_help(help);
                }
            } else if declared(CANARY, name).is_none() {
                let title = format!("`canary` has no setting `{name}`");
                let help = "the settings are `replicas`, `promote_after`, `traffic`, `max_error_rate`, `max_latency`, `header` and `cookie`";
                self.problems.error(entry.key, title).set_help(help);
            }
        }
    }

    /// Checks that the service has requests to split, and two versions to split them between.
    fn check_split(&mut self, service: &Node, settings: &Node, traffic: &Node, canaries: u32) {
        let is_given = |node: &Node| {
            node.as_str().is_some() || node.as_map().is_some() || !node.items().is_empty()
        };
        let autoscale = settings.get("autoscale");
        let minimum = autoscale.map(|it| it.get_str("min").unwrap_or("1"));
        let fewest = match deploy::mode(service) {
            ServiceMode::Replicated { replicas } if settings.get("schedule").is_none() => {
                Some(minimum.and_then(|it| it.parse().ok()).unwrap_or(replicas))
            }
            // The number of nodes is checked when the service is updated.
            ServiceMode::Global => Some(u32::MAX),
            _ => None,
        };
        let (title, help) = match fewest {
            _ if !settings.get("ingress").is_some_and(is_given) => (
                "`traffic` needs a domain: only the HTTP ingress can split and count requests",
                "add `ingress: [app.example.com]` next to `canary`, or remove `traffic`",
            ),
            None => (
                "`traffic` applies only to replicated and global services",
                "remove it from jobs",
            ),
            Some(_) if canaries == 0 => (
                "`traffic` needs at least one canary",
                "write `replicas: 1`, or remove `canary`",
            ),
            Some(fewest) if fewest <= canaries => (
                "`traffic` needs more containers than canaries, so that the previous version keeps serving",
                "raise `deploy.replicas`, or `autoscale.min` if the service has it",
            ),
            Some(_) => return,
        };
        self.problems.error(traffic.span, title).set_help(help);
    }

    fn traffic_rules(&mut self, service: &Node, canary: &Node) -> Option<TrafficRules> {
        let update = service.get("deploy").and_then(|it| it.get("update_config"));
        let mut rules = TrafficRules {
            steps: self.traffic_steps(canary.get("traffic")?),
            max_latency: self.policy_duration(canary, "max_latency"),
            header: self.canary_selector(canary, "header", ':', "\"X-Canary: yes\""),
            cookie: self.canary_selector(canary, "cookie", '=', "canary=yes"),
            pauses_on_failure: update.and_then(|it| it.get_str("failure_action")) == Some("pause"),
            ..TrafficRules::default()
        };
        if let Some(node) = canary.get("promote_after")
            && rules.steps == [Share::NONE]
        {
            let title = "`promote_after` would promote a version that has had no requests";
            let help = "add a step, as in `traffic: [0%, 10%]`, or remove it and run `wharfie rollout promote`";
            self.problems.error(node.span, title).set_help(help);
        }
        if let Some((name, _)) = &mut rules.header {
            name.make_ascii_lowercase();
        }
        if let Some(node) = canary.get("max_error_rate") {
            match node.as_str().and_then(Share::parse) {
                Some(Share::NONE) | None => {
                    let title = "`max_error_rate` must be a percentage above `0%`";
                    let help = "for example, write `1%` or `0.05%`";
                    self.problems.error(node.span, title).set_help(help);
                }
                Some(rate) => rules.max_error_rate = rate,
            }
        }
        if let Some(node) = canary.get("max_latency")
            && rules.max_latency.is_some_and(|limit| limit.is_zero())
        {
            let title = "`max_latency` must be longer than zero";
            let help = "for example, write `300ms`, or remove it";
            self.problems.error(node.span, title).set_help(help);
        }
        Some(rules)
    }

    /// Parses `10%` or `[0%, 10%, 50%]`.
    fn traffic_steps(&mut self, node: &Node) -> Vec<Share> {
        let items = match node.items() {
            [] => std::slice::from_ref(node),
            items => items,
        };
        let mut steps: Vec<Share> = Vec::new();
        for item in items {
            let (title, help) = match item.as_str().and_then(Share::parse) {
                None => (
                    "`traffic` must be a percentage, or a list of them",
                    "for example, write `10%` or `[1%, 10%, 50%]`",
                ),
                Some(Share::ALL) => (
                    "`traffic` must be below `100%`, or there is nothing to compare the canaries with",
                    "remove this step: the promotion after the last step gives the new version all requests",
                ),
                Some(share) if steps.last().is_some_and(|last| *last >= share) => (
                    "each step of `traffic` must be larger than the one before",
                    "for example, write `[1%, 10%, 50%]`",
                ),
                Some(share) => {
                    steps.push(share);
                    continue;
                }
            };
            self.problems.error(item.span, title).set_help(help);
        }
        steps
    }

    /// Parses the name and the value of a header or a cookie.
    fn canary_selector(
        &mut self,
        canary: &Node,
        key: &str,
        separator: char,
        example: &str,
    ) -> Option<(String, String)> {
        let node = canary.get(key)?;
        // Source: RFC 9110, section 5.6.2, and RFC 6265, section 4.1.1.
        let is_made_of = |text: &str, others: &str| {
            let is_allowed = |letter: char| letter.is_ascii_graphic() && !others.contains(letter);
            !text.is_empty() && text.chars().all(is_allowed)
        };
        let pair = node.as_str().and_then(|text| text.split_once(separator));
        if let Some((name, value)) = pair
            && is_made_of(name, "\"(),/:;<=>?@[\\]{}")
            && is_made_of(value.trim(), "\",;\\")
        {
            return Some((name.to_owned(), value.trim().to_owned()));
        }
        let title = format!("`{key}` must be a name and a value, each without spaces");
        let help = format!("for example, write `{key}: {example}`");
        self.problems.error(node.span, title).set_help(help);
        None
    }
}
