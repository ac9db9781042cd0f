//! Resolves `autoscale` in `x-wharfie`: the limits and targets of a service that is scaled by its load.
//!
//! ```text
//! autoscale: {min: 2, max: 10, cpu: 70%}
//! autoscale: {min: 0, max: 4, requests: 20, scale_down_after: 15m, wake_timeout: 30s}
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use wharfie_model::autoscale::Autoscale;
use wharfie_model::autoscale_check;
use wharfie_model::service::ServiceSpec;
use wharfie_syntax::suggest::nearest;

use super::{Resolver, at};
use crate::document::Node;
use crate::lint::Rule;
use crate::schema::extension::{AUTOSCALE, names};

const PATH: &str = "x-wharfie.autoscale";
const EXAMPLE: &str = "for example, write `autoscale: {min: 2, max: 10, cpu: 70%}`";

/// Returns the number of replicas that an autoscaled service starts with, unless the file sets it.
pub(super) fn first_replicas(service: &Node) -> Option<u32> {
    let min: u32 = at(service, PATH)?.get_str("min")?.parse().ok()?;
    Some(min.max(1))
}

impl Resolver<'_> {
    /// Returns `None` after an error, so that it causes no further ones.
    pub(super) fn autoscale(&mut self, service: &Node) -> Option<Autoscale> {
        let node = at(service, PATH)?;
        let keys = names(AUTOSCALE);
        for (name, entry) in node.entries().filter(|(name, _)| !keys.contains(name)) {
            let title = format!("`autoscale` has no setting `{name}`");
            let diagnostic = self.problems.error(entry.key, title);
            match nearest(name, keys.iter().copied()) {
                Some(similar) => diagnostic.suggest(similar),
                None => diagnostic.set_help(format!("it has {}", keys.join(", "))),
            };
        }
        let min = self.autoscale_number(node, "min", 0, "");
        let max = self.autoscale_number(node, "max", 1, "");
        let cpu = self.autoscale_number(node, "cpu", 1, "%");
        let requests = self.autoscale_number(node, "requests", 1, "");
        let scale_down_after = self.autoscale_duration(node, "scale_down_after");
        let wake_timeout = self.autoscale_duration(node, "wake_timeout");
        if node.get("max").is_none() {
            self.problems
                .error(node.span, "`autoscale` has no `max`")
                .set_help(EXAMPLE);
        }
        if let Some(timeout) = node.get("wake_timeout")
            && min? != Some(0)
        {
            self.problems
                .error(
                    timeout.span,
                    "`wake_timeout` has no effect without `min: 0`",
                )
                .set_help("remove it");
        }
        Some(Autoscale {
            min: min?.unwrap_or(1),
            max: max??,
            cpu: cpu?,
            requests: requests?,
            scale_down_after,
            wake_timeout,
        })
    }

    /// Returns `None` after an error, and `Some(None)` if the setting is absent.
    fn autoscale_number(
        &mut self,
        settings: &Node,
        key: &str,
        least: u32,
        unit: &str,
    ) -> Option<Option<u32>> {
        let Some(node) = settings.get(key) else {
            return Some(None);
        };
        let digits = node.as_str().and_then(|text| text.strip_suffix(unit));
        let number = digits.and_then(|digits| digits.parse::<u32>().ok());
        let number = number.filter(|number| *number >= least);
        if number.is_none() {
            let kind = if unit == "%" { "percentage" } else { "number" };
            let title = format!("`{key}` must be a whole {kind}, at least {least}{unit}");
            self.problems.error(node.span, title).set_help(EXAMPLE);
        }
        number.map(Some)
    }

    fn autoscale_duration(&mut self, settings: &Node, key: &str) -> Option<Duration> {
        let duration = self.policy_duration(settings, key)?;
        if duration < Duration::from_secs(1) {
            let title = format!("`{key}` must be at least `1s`");
            self.problems.error(settings.get(key)?.span, title);
        }
        Some(duration)
    }

    /// Reports the services that cannot be autoscaled, and the traffic that the autoscaler misses.
    pub(super) fn check_autoscaled(&mut self, services: &BTreeMap<String, ServiceSpec>) {
        for (name, service) in self.section("services") {
            let Some((spec, node)) = services.get(name).zip(at(service, PATH)) else {
                continue;
            };
            // An invalid `ingress` has been reported.
            if spec.routes.is_empty() && at(service, "x-wharfie.ingress").is_some() {
                continue;
            }
            if let Err(error) = autoscale_check::check(spec, services.values()) {
                self.problems
                    .error(node.span, error.to_string())
                    .set_help(error.help());
            } else if let Some((settings, replicas)) = spec.autoscaled() {
                self.check_first_replicas(service, &settings, replicas);
                self.warn_about_unseen_traffic(name, service, &settings);
            }
        }
    }

    fn check_first_replicas(&mut self, service: &Node, settings: &Autoscale, replicas: u32) {
        let (least, most) = (settings.min_awake(), settings.max);
        if let Some(node) = at(service, "deploy.replicas").or_else(|| service.get("scale"))
            && !(least..=most).contains(&replicas)
        {
            let title = format!(
                "with this `autoscale`, the service starts with {least} to {most} replicas"
            );
            self.problems
                .error(node.span, title)
                .set_help("remove the number, or change `min` and `max`");
        }
    }

    fn warn_about_unseen_traffic(&mut self, name: &str, service: &Node, settings: &Autoscale) {
        if let Some(ports) = service.get("ports").filter(|it| !it.items().is_empty())
            && settings.requests.is_some()
            && settings.cpu.is_none()
        {
            let title = "`autoscale` does not count the requests to published ports";
            self.problems
                .warn(Rule::NoEffect, ports.span, title)
                .set_help("replace `ports` with `expose`, or add a `cpu` target");
        }
        if settings.min > 0 {
            return;
        }
        for (other, node) in self.section("services") {
            let dependencies = node.get("depends_on").into_iter().flat_map(Node::entries);
            for (_, entry) in dependencies.filter(|(dependency, _)| *dependency == name) {
                let title =
                    format!("service `{other}` does not wake `{name}`, which sleeps when idle");
                let help =
                    format!("send its requests to the domain of `{name}`, or write `min: 1`");
                self.problems
                    .warn(Rule::NoEffect, entry.key, title)
                    .set_help(help);
            }
        }
    }
}
