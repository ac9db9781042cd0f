//! Checks that the parts of a model fit together: references to undeclared names, attributes that contradict
//! each other, circular dependencies.
//!
//! Source: `CheckConsistency` of Docker Compose's loader, and the "must not" rules of the specification.

mod build;
mod cycle;
mod kernel;
mod port;
mod resource;

use std::collections::BTreeMap;

use wharfie_syntax::diagnostic::Span;
use wharfie_syntax::suggest::nearest;

use super::document::{Entry, Node};
use super::lint::Rule;
use super::normalize::{Selection, references, used_entries};
use super::reach::{self, Unreachable};
use super::section::SECTIONS;
use crate::diagnostic::Problems;
use cycle::check_cycles;
use resource::check_resource;

pub(super) fn check(model: &Node, selection: &Selection, problems: &mut Problems) {
    let services: BTreeMap<&str, &Entry> = model
        .get("services")
        .into_iter()
        .flat_map(Node::entries)
        .collect();
    let is_empty = services.is_empty() && selection.disabled.is_empty() && !selection.has_resources;
    if is_empty && problems.is_to_run() && !problems.has_errors() {
        problems
            .error(model.span, "the files declare no services")
            .set_help("write `services: {NAME: {image: IMAGE}}`");
    }
    for (name, entry) in &services {
        check_name(name, entry.key, problems);
        let mut service = ServiceChecker {
            name,
            key: entry.key,
            node: &entry.node,
            problems,
        };
        service.check_image();
        service.check_network_mode();
        service.check_ports(model);
        service.check_deploy_duplicates();
        service.check_container_name();
        service.check_tmpfs_targets();
        service.check_kernel_names();
        service.check_build(&services, selection);
        service.check_devices();
        service.check_required_attributes();
        service.check_watch();
        for section in SECTIONS {
            service.check_references(model, section);
        }
        service.check_dependencies(&services, selection);
        service.check_volumes_from(model, &services);
    }
    check_container_names(&services, problems);
    if problems.is_to_run() {
        port::check_collisions(model, &services, problems);
    }
    check_cycles(&services, problems);
    for section in SECTIONS {
        let used = selection.is_partial().then(|| used_entries(model, section));
        for (key, entry) in model.get(section).into_iter().flat_map(Node::entries) {
            if used.as_ref().is_none_or(|used| used.contains(key)) {
                check_resource(section, key, entry, problems);
            }
        }
    }
}

fn check_name(name: &str, span: Span, problems: &mut Problems) {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if name.is_empty() || !name.chars().all(is_allowed) {
        let title = format!("`{name}` is not a valid service name");
        problems
            .error(span, title)
            .set_help("use letters, digits, `.`, `_` and `-`");
    }
}

/// Checks one service.
struct ServiceChecker<'a> {
    name: &'a str,
    key: Span,
    node: &'a Node,
    problems: &'a mut Problems,
}

impl ServiceChecker<'_> {
    fn check_image(&mut self) {
        let image = self.node.get_str("image").filter(|name| !name.is_empty());
        let build = self.node.as_map().and_then(|service| service.get("build"));
        if build.is_some_and(|build| !build.node.is_null()) {
            return;
        }
        let has_image = image.is_some() || self.node.get("provider").is_some();
        // An error within the service, such as a misspelled key, may be the cause.
        if !has_image && !self.problems.has_error_within(self.node.span) {
            let title = format!("service `{}` has no image", self.name);
            self.problems
                .error(self.key, title)
                .set_help("add `image: NAME`");
        }
    }

    fn check_network_mode(&mut self) {
        let Some(mode) = self.node.get("network_mode") else {
            return;
        };
        let text = mode.as_str().unwrap_or_default();
        if let Some(networks) = self
            .node
            .as_map()
            .and_then(|service| service.get("networks"))
            && networks.node.entries().next().is_some()
        {
            let title = format!(
                "service `{}` has both `network_mode` and `networks`",
                self.name
            );
            self.problems
                .error(mode.span, title)
                .set_code("conflict")
                .set_help("remove one of them");
            self.problems.relate(networks.key, "`networks` is set here");
        }
        let ports = self.node.get("ports");
        let Some(ports) = ports.filter(|ports| !ports.items().is_empty()) else {
            return;
        };
        if text == "host" {
            let title = format!(
                "service `{}` publishes ports but uses the host's network",
                self.name
            );
            let help = "the container uses the host's ports directly; remove `ports`";
            self.problems
                .warn(Rule::NoEffect, ports.span, title)
                .set_help(help);
        } else if text == "none" {
            let title = format!("service `{}` publishes ports but has no network", self.name);
            self.problems
                .warn(Rule::NoEffect, ports.span, title)
                .set_help("remove `ports`, or `network_mode: none`");
        } else if text.starts_with("service:") || text.starts_with("container:") {
            let title = format!(
                "service `{}` publishes ports but has no network of its own",
                self.name
            );
            let help = format!("publish them on `{text}`, which owns the network");
            self.problems.error(ports.span, title).set_help(help);
        }
    }

    /// Reports ports that cannot be published on any of the service's networks.
    fn check_ports(&mut self, model: &Node) {
        let ports = self.node.get("ports");
        let Some(ports) = ports.filter(|ports| !ports.items().is_empty()) else {
            return;
        };
        let Some(reason) = reach::unreachable(model, self.node) else {
            return;
        };
        let (reason, help) = match reason {
            Unreachable::Internal => (
                "all of its networks are `internal`",
                "add another network to the service's `networks`, or remove `ports`",
            ),
            Unreachable::HostNetwork => (
                "the host cannot reach containers on `macvlan` and `ipvlan`",
                "clients use the container's own address; to publish the ports on the host as well, add a bridge network",
            ),
        };
        let title = format!(
            "the ports of service `{}` are not published: {reason}",
            self.name
        );
        self.problems
            .warn(Rule::NoEffect, ports.span, title)
            .set_help(help);
    }

    /// Compares `deploy` with the legacy attributes for the same values.
    fn check_deploy_duplicates(&mut self) {
        let pairs = [
            ("scale", "deploy.replicas"),
            ("cpus", "deploy.resources.limits.cpus"),
            ("mem_limit", "deploy.resources.limits.memory"),
            ("mem_reservation", "deploy.resources.reservations.memory"),
            ("pids_limit", "deploy.resources.limits.pids"),
        ];
        for (short, long) in pairs {
            let (Some(node), Some(deploy)) = (self.node.get(short), at(self.node, long)) else {
                continue;
            };
            // The values of variables are not known yet.
            let is_template = |node: &Node| node.as_str().is_some_and(|text| text.contains('$'));
            if is_template(node) || is_template(deploy) {
                continue;
            }
            // Zero means "not set", except for the number of containers.
            if short != "scale" && (is_zero(node) || is_zero(deploy)) {
                continue;
            }
            let is_equal = match (self.node.get_float(short), deploy.as_float()) {
                (Some(value), Some(deploy)) => value == deploy,
                _ => node.value == deploy.value,
            };
            if !is_equal {
                let title = format!("`{short}` and `{long}` of service `{}` differ", self.name);
                self.problems
                    .error(node.span, title)
                    .set_code("conflict")
                    .set_help("remove one of them");
                self.problems
                    .relate(deploy.span, format!("`{long}` is set here"));
            }
        }
    }

    fn check_container_name(&mut self) {
        let Some(name) = self.node.get("container_name") else {
            return;
        };
        let replicas = at(self.node, "deploy.replicas").or_else(|| self.node.get("scale"));
        if replicas
            .and_then(Node::as_float)
            .is_some_and(|count| count > 1.0)
        {
            let title = format!(
                "service `{}` has a `container_name` and more than one container",
                self.name
            );
            self.problems
                .error(name.span, title)
                .set_code("conflict")
                .set_help("remove `container_name`: the containers then get numbered names");
            if let Some(replicas) = replicas {
                self.problems
                    .relate(replicas.span, "the number of containers");
            }
        }
        let text = name.as_str().unwrap_or_default();
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        let is_valid = text.len() >= 2
            && text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.chars().all(is_allowed);
        if !is_valid {
            let title = format!("`{text}` is not a valid container name");
            let help =
                "use at least two letters, digits, `_`, `.` and `-`; begin with a letter or digit";
            self.problems.error(name.span, title).set_help(help);
        }
    }

    /// Reports a tmpfs and a volume with the same target.
    fn check_tmpfs_targets(&mut self) {
        let mut volume_spans: BTreeMap<&str, Span> = BTreeMap::new();
        let volumes = self
            .node
            .get("volumes")
            .map(Node::items)
            .unwrap_or_default();
        for volume in volumes {
            let Some(target) = volume.get_str("target") else {
                continue;
            };
            volume_spans.insert(target, volume.span);
        }
        for tmpfs in self.node.get("tmpfs").map(Node::items).unwrap_or_default() {
            let target = tmpfs
                .as_str()
                .and_then(|text| text.split(':').next())
                .unwrap_or_default();
            if let Some(volume) = volume_spans.get(target) {
                let title = format!(
                    "service `{}` mounts a volume and a tmpfs at {target}",
                    self.name
                );
                self.problems.error(tmpfs.span, title).set_code("conflict");
                self.problems.relate(*volume, "the volume");
            }
        }
    }

    fn check_references(&mut self, model: &Node, section: &str) {
        let declared = model.get(section);
        for (name, span) in references(self.node, section) {
            let is_declared = declared
                .and_then(Node::as_map)
                .is_some_and(|entries| entries.contains_key(name));
            // Every project has a default network, even before `normalize` has declared it.
            if is_declared || (section, name) == ("networks", "default") {
                continue;
            }
            let singular = section.trim_end_matches('s');
            let title = format!(
                "service `{}` uses the {singular} `{name}`, which is not declared",
                self.name
            );
            let names = declared
                .into_iter()
                .flat_map(Node::entries)
                .map(|(name, _)| name);
            let similar = nearest(name, names);
            let diagnostic = self.problems.error(span, title);
            diagnostic.set_code("undeclared");
            match similar {
                Some(similar) => diagnostic.suggest(similar),
                None if section == "volumes" && name.contains('/') => diagnostic.set_help(format!(
                    "a path begins with `./`, `/` or `~`: write `./{name}` for a host directory"
                )),
                None => diagnostic.set_help(format!("declare it under the top-level `{section}:`")),
            };
        }
    }

    fn check_dependencies(&mut self, services: &BTreeMap<&str, &Entry>, selection: &Selection) {
        for (name, entry) in self
            .node
            .get("depends_on")
            .into_iter()
            .flat_map(Node::entries)
        {
            if services.contains_key(name) {
                self.check_health_condition(name, entry, services);
                continue;
            }
            if selection.not_selected.contains(name) {
                continue;
            }
            if let Some(profiles) = selection.disabled.get(name) {
                if entry.node.get_bool("required") == Some(false) {
                    continue;
                }
                let title = format!(
                    "service `{}` depends on `{name}`, which is not active",
                    self.name
                );
                let help = format!(
                    "activate it with `--profile {}`, or write `required: false`",
                    profiles.join("` or `--profile ")
                );
                self.problems.error(entry.key, title).set_help(help);
                continue;
            }
            let title = format!(
                "service `{}` depends on `{name}`, which does not exist",
                self.name
            );
            let similar = nearest(name, services.keys().copied());
            // An optional dependency may be missing.
            let diagnostic = match entry.node.get_bool("required") {
                Some(false) => self.problems.warn(Rule::NoEffect, entry.key, title),
                _ => {
                    let diagnostic = self.problems.error(entry.key, title);
                    diagnostic.set_code("undeclared")
                }
            };
            match similar {
                Some(similar) => diagnostic.suggest(similar),
                None => diagnostic.set_help(other_services(self.name, services)),
            };
        }
    }

    /// Reports secrets and configs that Docker Compose would pass on through `volumes_from`, because
    /// it bind-mounts their files.
    fn check_volumes_from(&mut self, model: &Node, services: &BTreeMap<&str, &Entry>) {
        let sources = self.node.get("volumes_from").map(Node::items);
        for source in sources.unwrap_or_default() {
            let text = source.as_str().unwrap_or_default();
            let name = text.split(':').next().unwrap_or(text);
            let other = services.get(name);
            let Some(other) = other.filter(|_| !text.starts_with("container:")) else {
                continue;
            };
            for section in ["secrets", "configs"] {
                let own = granted(self.node, section);
                for key in granted(&other.node, section) {
                    let declared = model.get(section).and_then(|all| all.get(key));
                    if own.contains(&key) || declared.and_then(|it| it.get("file")).is_none() {
                        continue;
                    }
                    let title = format!(
                        "service `{}` does not get the {} `{key}` through `volumes_from`",
                        self.name,
                        section.trim_end_matches('s')
                    );
                    let help = format!("if the service needs it, add `{key}` to its `{section}`");
                    self.problems
                        .warn(Rule::NoEffect, source.span, title)
                        .set_help(help);
                }
            }
        }
    }

    /// Reports a dependency on the health of a service whose health check is disabled.
    fn check_health_condition(
        &mut self,
        name: &str,
        entry: &Entry,
        services: &BTreeMap<&str, &Entry>,
    ) {
        if entry.node.get_str("condition") != Some("service_healthy") {
            return;
        }
        let other = services.get(name);
        let Some(check) = other.and_then(|other| other.node.get("healthcheck")) else {
            return;
        };
        let test = check.get("test").map(Node::items).unwrap_or_default();
        let is_none = test.first().and_then(Node::as_str) == Some("NONE");
        if is_none || check.get_bool("disable") == Some(true) {
            let title = format!(
                "service `{}` waits until `{name}` is healthy, but its health check is disabled",
                self.name
            );
            self.problems.error(entry.key, title).set_code("conflict");
            self.problems.relate(check.span, "disabled here");
        }
    }
}

/// Returns the keys of the secrets or configs that a service's containers mount.
fn granted<'a>(service: &'a Node, section: &str) -> Vec<&'a str> {
    let items = service.get(section).map(Node::items).unwrap_or_default();
    let keys = items.iter().filter_map(|item| item.get_str("source"));
    keys.collect()
}

/// Returns help text that lists the services other than `name`.
fn other_services(name: &str, services: &BTreeMap<&str, &Entry>) -> String {
    let others: Vec<_> = services
        .keys()
        .filter(|other| **other != name)
        .map(|other| format!("`{other}`"))
        .collect();
    if others.is_empty() {
        return "the project has no other services".to_owned();
    }
    format!("the other services are {}", others.join(", "))
}

impl Node {
    fn as_float(&self) -> Option<f64> {
        match self.value {
            super::document::Value::Float(value) => Some(value),
            super::document::Value::Int(value) => Some(value as f64),
            _ => None,
        }
    }
}

fn is_zero(node: &Node) -> bool {
    node.as_float() == Some(0.0) || node.as_str() == Some("0")
}

/// Returns the node at a path such as `deploy.replicas`.
fn at<'a>(node: &'a Node, path: &str) -> Option<&'a Node> {
    path.split('.').try_fold(node, |node, key| node.get(key))
}

fn check_container_names(services: &BTreeMap<&str, &Entry>, problems: &mut Problems) {
    let mut spans: BTreeMap<&str, Span> = BTreeMap::new();
    for entry in services.values() {
        let Some(node) = entry.node.get("container_name") else {
            continue;
        };
        let Some(name) = node.as_str() else { continue };
        if let Some(earlier) = spans.insert(name, node.span) {
            let title = format!("two services have the `container_name` `{name}`");
            problems.error(node.span, title).set_code("conflict");
            problems.relate(earlier, "first used here");
        }
    }
}
