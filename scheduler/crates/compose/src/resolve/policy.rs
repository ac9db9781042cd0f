//! Resolves the settings of `x-wharfie` in a service, which the Compose Specification has no attributes for.
//!
//! `allow` belongs to the [lints](crate::lint), `ingress` to [`ingress`](super::ingress), and the last four to
//! [`schedule`](super::schedule). Unknown keys have been reported by [`check`](mod@crate::check).

use std::time::Duration;

use wharfie_model::notation::port;
use wharfie_model::service::{BackupHooks, ServiceMode, UpdatePolicy};
use wharfie_syntax::value;

use super::{Resolver, deploy};
use crate::document::Node;
use crate::lint::Allowances;
use crate::lint::Rule;
use crate::schema::extension::{BACKUP_HOOKS, declared};

impl Resolver<'_> {
    pub(super) fn policy(&mut self, service: &Node) -> UpdatePolicy {
        let bind_backups = self.bind_backups(service);
        let Some(settings) = service.get(Allowances::KEY) else {
            return UpdatePolicy {
                bind_backups,
                ..UpdatePolicy::default()
            };
        };
        UpdatePolicy {
            min_healthy: self.policy_duration(settings, "min_healthy"),
            start_timeout: self.policy_duration(settings, "start_timeout"),
            progress_deadline: self.policy_duration(settings, "progress_deadline"),
            drain_timeout: self.policy_duration(settings, "drain_timeout"),
            queue_timeout: self.policy_duration(settings, "queue_timeout"),
            max_unavailable: self.max_unavailable(service, settings),
            autoscale: self.autoscale(service),
            follow: self.follow(settings),
            canary: self.canary(service, settings),
            backup: self.backup(settings),
            prefer_local: self.prefer_local(service, settings),
            bind_backups,
        }
    }

    /// Parses `max_unavailable: 1`.
    fn max_unavailable(&mut self, service: &Node, settings: &Node) -> Option<u32> {
        let node = settings.get("max_unavailable")?;
        let limit = node.as_str().and_then(|text| text.parse().ok());
        let is_replicated = matches!(deploy::mode(service), ServiceMode::Replicated { .. })
            && settings.get("schedule").is_none();
        let (title, help) = match limit {
            Some(1..) if is_replicated => return limit,
            Some(1..) => (
                "`max_unavailable` applies only to replicated services",
                "remove it from global services and jobs",
            ),
            Some(0) | None => (
                "`max_unavailable` must be a number of replicas, at least 1",
                "for a quorum of three, write `max_unavailable: 1`",
            ),
        };
        self.problems.error(node.span, title).set_help(help);
        None
    }

    /// Parses `prefer_local: true`.
    fn prefer_local(&mut self, service: &Node, settings: &Node) -> Option<bool> {
        let node = settings.get("prefer_local")?;
        let choice = node.as_str().and_then(value::parse_bool);
        let mut ports = service.get("ports").into_iter().flat_map(Node::items);
        let is_on_every_node = |port: &Node| {
            let published = port.get_str("published").map(port::parse_range);
            port.get_str("mode") != Some("host")
                && matches!(published, Some(Ok(Some((first, last)))) if first == last)
        };
        if choice.is_none() {
            let title = "`prefer_local` must be `true` or `false`";
            self.problems.error(node.span, title);
        } else if !ports.any(is_on_every_node) {
            let title = "`prefer_local` has no effect: no port is published on every node";
            let help = "it applies to entries of `ports` such as `8080:80`, not to domains or service names";
            self.problems
                .warn(Rule::NoEffect, node.span, title)
                .set_help(help);
        }
        choice
    }

    /// Parses `follow: 10m`; zero disables it.
    fn follow(&mut self, settings: &Node) -> Option<Duration> {
        let interval = self.policy_duration(settings, "follow");
        let interval = interval.filter(|interval| !interval.is_zero())?;
        if interval < Duration::from_secs(1) {
            let title = "`follow` must be at least `1s`";
            let help = "registries enforce rate limits: use an interval such as `10m`";
            self.problems
                .error(settings.get("follow")?.span, title)
                .set_help(help);
        }
        Some(interval)
    }

    /// Parses `backup: {before: …, after: …}`. Each value is a shell command line or a list of
    /// arguments.
    fn backup(&mut self, settings: &Node) -> Option<BackupHooks> {
        let node = settings.get("backup")?;
        let mut hooks = BackupHooks::default();
        for (name, entry) in node.entries() {
            let hook = match declared(BACKUP_HOOKS, name) {
                Some("before") => &mut hooks.before,
                Some("after") => &mut hooks.after,
                _ => {
                    let title = format!("`backup` has no setting `{name}`");
                    let help = "the settings are `before` and `after`";
                    self.problems.error(entry.key, title).set_help(help);
                    continue;
                }
            };
            if let Some(words) = command(&entry.node) {
                *hook = words;
            } else {
                let title = format!("`{name}` must be a command");
                let help = "write a shell command or a list of arguments";
                self.problems.error(entry.node.span, title).set_help(help);
            }
        }
        if node.get("before").is_none() {
            let title = "`backup` has no `before` command";
            let help = "for example, write `backup: {before: redis-cli save}`";
            self.problems.error(node.span, title).set_help(help);
        }
        Some(hooks)
    }

    pub(super) fn policy_duration(&mut self, settings: &Node, key: &str) -> Option<Duration> {
        let node = settings.get(key)?;
        let parsed = node.as_str().map(value::parse_duration);
        match parsed {
            Some(Ok(duration)) => Some(duration),
            Some(Err(_)) | None => {
                let title = format!("`{key}` must be a duration");
                let help = "for example, write `30s` or `1m30s`";
                self.problems.error(node.span, title).set_help(help);
                None
            }
        }
    }
}

/// Parses a command given as a shell command line or a list. Returns `None` for any other value.
fn command(node: &Node) -> Option<Vec<String>> {
    if let Some(line) = node.as_str() {
        return Some(["/bin/sh", "-c", line].map(str::to_owned).into());
    }
    let words = node.items().iter().map(|word| word.as_str());
    let words: Vec<String> = words
        .map(|word| word.map(str::to_owned))
        .collect::<Option<_>>()?;
    (!words.is_empty()).then_some(words)
}
