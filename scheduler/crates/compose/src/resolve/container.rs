//! Resolves the container spec of a service.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use wharfie_model::container::{
    ContainerSpec, Hook, HostAddress, Protocol, PublishMode, PublishedPort, PullPolicy,
    SeccompProfile, Security,
};
use wharfie_model::notation::option::{SecurityOption, parse_extra_host};
use wharfie_model::notation::port;
use wharfie_syntax::suggest::nearest;
use wharfie_syntax::value;

use super::limits::ulimits;
use super::network::links;
use super::{Resolver, device, duration, flag, health, size, text, text_map, texts};
use crate::document::{Node, Value};
use crate::lint::Rule;
use crate::reach;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

impl Resolver<'_> {
    pub(super) fn container(&mut self, name: &str, node: &Node) -> ContainerSpec {
        ContainerSpec {
            bind_copies: BTreeMap::new(),
            shared_binds: self.shared_binds(node),
            on_node_loss: self.on_node_loss(node),
            image: self.image(name, node),
            platform: text(node, "platform"),
            pull_policy: self.pull_policy(node),
            pin: None,
            mount_pins: BTreeMap::new(),
            entrypoint: words(node, "entrypoint"),
            command: words(node, "command"),
            environment: environment(node),
            working_dir: text(node, "working_dir"),
            user: text(node, "user"),
            group_add: texts(node, "group_add"),
            hostname: text(node, "hostname"),
            domainname: text(node, "domainname"),
            labels: text_map(node, "labels"),
            annotations: text_map(node, "annotations"),
            tty: flag(node, "tty"),
            console_size: None,
            stdin_open: flag(node, "stdin_open"),
            stdin_once: false,
            init: flag(node, "init"),
            stop_signal: text(node, "stop_signal"),
            stop_grace: duration(node, "stop_grace_period"),
            network: self.network_mode(node),
            ports: self.ports(node),
            expose: expose(node),
            dns: self.dns(node),
            dns_search: texts(node, "dns_search"),
            dns_options: texts(node, "dns_opt"),
            extra_hosts: self.extra_hosts(node),
            links: links(node),
            mounts: self.mounts(node),
            volumes_from: self.volumes_from(node),
            secrets: self.grants(node, "secrets", "/run/secrets/"),
            configs: self.grants(node, "configs", "/"),
            read_only: flag(node, "read_only"),
            shm_size: size(node, "shm_size"),
            healthcheck: health::healthcheck(node),
            post_start: self.hooks(node, "post_start"),
            pre_stop: self.hooks(node, "pre_stop"),
            logging: self.logging(node),
            resources: self.resources(node),
            ulimits: ulimits(node),
            sysctls: text_map(node, "sysctls"),
            devices: device::devices(node),
            vendor_devices: self.vendor_devices(node),
            device_cgroup_rules: texts(node, "device_cgroup_rules"),
            cap_add: texts(node, "cap_add"),
            cap_drop: texts(node, "cap_drop"),
            privileged: flag(node, "privileged"),
            security: self.security(node),
            ipc: self.namespace(node, "ipc"),
            pid: self.namespace(node, "pid"),
            uts: self.namespace(node, "uts"),
            cgroup: self.namespace(node, "cgroup"),
            userns: self.namespace(node, "userns_mode"),
            cgroup_parent: text(node, "cgroup_parent"),
            oom_score_adj: self.oom_score(node),
            oom_kill_disable: flag(node, "oom_kill_disable"),
            requested: None,
        }
    }

    fn hooks(&self, service: &Node, key: &str) -> Vec<Hook> {
        let items = service.get(key).map(Node::items).unwrap_or_default();
        let hook = |node: &Node| Hook {
            command: texts(node, "command"),
            user: text(node, "user"),
            privileged: flag(node, "privileged"),
            working_dir: text(node, "working_dir"),
            environment: self.variables(node),
        };
        items.iter().map(hook).collect()
    }

    /// Resolves the `environment` of a hook or a `pre_start` step. A variable without a value
    /// inherits the project's value, if any.
    pub(super) fn variables(&self, node: &Node) -> BTreeMap<String, Option<String>> {
        let mut variables = environment(node);
        for (name, value) in variables.iter_mut().filter(|(_, value)| value.is_none()) {
            *value = self.context.variables_at(node.span).get(name).cloned();
        }
        variables
    }

    /// Returns a service's image. A built image without `image` is named `PROJECT-SERVICE`.
    pub(super) fn image(&self, name: &str, service: &Node) -> String {
        let built = || {
            service.get("build")?;
            Some(format!("{}-{name}", self.context.name))
        };
        text(service, "image").or_else(built).unwrap_or_default()
    }

    fn pull_policy(&mut self, service: &Node) -> PullPolicy {
        if let Some(interval) = service.get("pull_refresh_after")
            && service.get_str("pull_policy") != Some("refresh")
        {
            let title = "`pull_refresh_after` has no effect without `pull_policy: refresh`";
            self.problems.warn(Rule::NoEffect, interval.span, title);
        }
        let Some(node) = service.get("pull_policy") else {
            return PullPolicy::Missing;
        };
        match node.as_str().unwrap_or_default() {
            "always" => PullPolicy::Always,
            "never" => PullPolicy::Never,
            // A missing image is built first, so it exists by then.
            "missing" | "if_not_present" | "build" => PullPolicy::Missing,
            "daily" => PullPolicy::Every(DAY),
            "weekly" => PullPolicy::Every(7 * DAY),
            "refresh" => match duration(service, "pull_refresh_after") {
                Some(interval) => PullPolicy::Every(interval),
                None => {
                    let title = "the pull policy `refresh` needs `pull_refresh_after`";
                    let help = "for example, add `pull_refresh_after: 12h`";
                    self.problems.unsupported(node.span, title).set_help(help);
                    PullPolicy::Missing
                }
            },
            other => {
                let interval = other.strip_prefix("every_").map(value::parse_duration);
                if let Some(Ok(interval)) = interval {
                    return PullPolicy::Every(interval);
                }
                let title = format!("`pull_policy` cannot be `{other}`");
                let diagnostic = self.problems.error(node.span, title);
                match nearest(other, ["always", "missing", "never", "build"].into_iter()) {
                    Some(similar) => diagnostic.suggest(similar),
                    None => diagnostic.set_help(
                        "write `always`, `missing`, `never`, `build`, `daily`, `weekly` or `every_12h`",
                    ),
                };
                PullPolicy::Missing
            }
        }
    }

    fn ports(&mut self, service: &Node) -> Vec<PublishedPort> {
        let mut ports = Vec::new();
        self.check_source_ranges_apply(service);
        // Ports have no effect on the host network, or without a network to publish them on; a
        // warning has already been reported.
        if matches!(service.get_str("network_mode"), Some("host" | "none"))
            || reach::unreachable(self.model, service).is_some()
        {
            return ports;
        }
        let of_service = self.source_ranges(service).unwrap_or_default();
        for item in service.get("ports").map(Node::items).unwrap_or_default() {
            let target = item
                .get_int("target")
                .and_then(|port| u16::try_from(port).ok());
            let Some(target) = target else {
                // A target of the wrong type has already been reported.
                if !self.problems.has_error_within(item.span) {
                    self.problems
                        .error(item.span, "a port has no `target` from 1 to 65535");
                }
                continue;
            };
            ports.push(PublishedPort {
                host_ip: self.parsed::<IpAddr>(item.get("host_ip"), "an IP address"),
                published: self.published(item),
                target,
                protocol: match item.get_str("protocol") {
                    Some("udp") => Protocol::Udp,
                    _ => Protocol::Tcp,
                },
                mode: match item.get_str("mode") {
                    Some("host") => PublishMode::Host,
                    _ => PublishMode::Ingress,
                },
                source_ranges: self
                    .source_ranges(item)
                    .unwrap_or_else(|| of_service.clone()),
            });
        }
        port::without_redundant(ports)
    }

    /// Parses `8080` or `8000-8010`. `None` means any free port, and is also returned for `0` and
    /// the empty string.
    fn published(&mut self, item: &Node) -> Option<(u16, u16)> {
        let node = item.get("published")?;
        let text = node.as_str()?;
        port::parse_range(text).unwrap_or_else(|_| {
            let title = format!("`{text}` is not a port or a range of ports");
            self.problems.error(node.span, title);
            None
        })
    }

    fn dns(&mut self, service: &Node) -> Vec<IpAddr> {
        let items = service.get("dns").map(Node::items).unwrap_or_default();
        items
            .iter()
            .filter_map(|item| self.parsed(Some(item), "an IP address"))
            .collect()
    }

    pub(super) fn extra_hosts(&mut self, service: &Node) -> Vec<(String, HostAddress)> {
        let mut hosts = Vec::new();
        for item in service
            .get("extra_hosts")
            .map(Node::items)
            .unwrap_or_default()
        {
            // An empty address comes from an unset variable; a warning has already been reported.
            let Some(line) = item.as_str().filter(|line| !line.ends_with('=')) else {
                continue;
            };
            match parse_extra_host(line) {
                Ok(host) => hosts.push(host),
                Err(error) => {
                    let title = error.to_string();
                    let help = "write an IP address, or `host-gateway` for the host";
                    self.problems.error(item.span, title).set_help(help);
                }
            }
        }
        hosts
    }

    fn security(&mut self, service: &Node) -> Security {
        let mut security = Security::default();
        for item in service
            .get("security_opt")
            .map(Node::items)
            .unwrap_or_default()
        {
            let text = item.as_str().unwrap_or_default();
            let option = match SecurityOption::parse(text) {
                Ok(option) => option,
                Err(error) => {
                    let help = "the options are `no-new-privileges`, `seccomp=…`, `apparmor=…` and `systempaths=unconfined`";
                    let diagnostic = self.problems.unsupported(item.span, error.to_string());
                    diagnostic.set_help(help);
                    continue;
                }
            };
            match option {
                SecurityOption::NoNewPrivileges(is_on) => security.no_new_privileges = Some(is_on),
                SecurityOption::SeccompUnconfined => security.seccomp = SeccompProfile::Unconfined,
                SecurityOption::SeccompBuiltin => security.seccomp = SeccompProfile::Default,
                SecurityOption::SeccompProfile(_) if !self.problems.is_to_run() => {}
                SecurityOption::SeccompProfile(path) => {
                    let path = self.context.directory.join(path);
                    match self.context.files.read(&path).map(String::from_utf8) {
                        Ok(Ok(profile)) => security.seccomp = SeccompProfile::Custom(profile),
                        _ => {
                            let title =
                                format!("the seccomp profile {} cannot be read", path.display());
                            self.problems.error(item.span, title);
                        }
                    }
                }
                SecurityOption::SystemPathsUnconfined => security.unconfined_system_paths = true,
                SecurityOption::AppArmor(profile) => security.apparmor = Some(profile.to_owned()),
                SecurityOption::SelinuxLabel => {
                    self.problems.warn(
                        Rule::NoEffect,
                        item.span,
                        format!("`{text}` has no effect: SELinux is not supported"),
                    );
                }
            }
        }
        security
    }

    fn oom_score(&mut self, service: &Node) -> Option<i32> {
        let node = service.get("oom_score_adj")?;
        match node.value {
            Value::Int(score @ -1000..=1000) => i32::try_from(score).ok(),
            _ => {
                self.problems
                    .error(node.span, "`oom_score_adj` must be between -1000 and 1000");
                None
            }
        }
    }
}

/// Returns a list of words. An empty list is distinct from a missing attribute.
fn words(node: &Node, key: &str) -> Option<Vec<String>> {
    node.get(key).map(|_| texts(node, key))
}

/// Returns a service's variables. A variable without a value unsets the image's variable.
fn environment(node: &Node) -> BTreeMap<String, Option<String>> {
    let entries = node.get("environment").into_iter().flat_map(Node::entries);
    entries
        .map(|(name, entry)| (name.to_owned(), entry.node.as_str().map(str::to_owned)))
        .collect()
}

/// Returns the exposed ports with the default protocol added: `80` becomes `80/tcp`.
fn expose(node: &Node) -> Vec<String> {
    let with_protocol = |port: String| {
        if port.contains('/') {
            port
        } else {
            format!("{port}/tcp")
        }
    };
    texts(node, "expose")
        .into_iter()
        .map(with_protocol)
        .collect()
}
