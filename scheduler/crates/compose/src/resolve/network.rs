//! Resolves networks, volumes, and the network attachments of services.

mod address;
mod pool;

use std::collections::BTreeMap;

use wharfie_model::container::{NetworkAttachment, NetworkMode};
use wharfie_model::network::{NetworkDriver, NetworkSpec};
use wharfie_model::network_options::NetworkOptions;
use wharfie_model::stack::COMPOSE_VERSION;
use wharfie_model::volume::VolumeSpec;

use super::{Resolver, count, flag, text, text_map, texts};
use crate::document::Node;

impl Resolver<'_> {
    pub(super) fn networks(&mut self) -> BTreeMap<String, NetworkSpec> {
        let networks = self.section("networks");
        networks
            .map(|(key, node)| {
                let mut spec = self.network(node);
                if !spec.external {
                    spec.labels.extend(self.labels("network", key));
                }
                (key.to_owned(), spec)
            })
            .collect()
    }

    /// Returns the labels that tools use to find a project's resources.
    fn labels(&self, kind: &str, key: &str) -> [(String, String); 3] {
        let label =
            |name: &str, value: &str| (format!("com.docker.compose.{name}"), value.to_owned());
        [
            label("project", self.context.name),
            label(kind, key),
            label("version", COMPOSE_VERSION),
        ]
    }

    fn network(&mut self, node: &Node) -> NetworkSpec {
        let mut spec = NetworkSpec {
            name: text(node, "name").unwrap_or_default(),
            driver: node
                .get_str("driver")
                .and_then(NetworkDriver::of_name)
                .unwrap_or_default(),
            driver_opts: text_map(node, "driver_opts"),
            labels: text_map(node, "labels"),
            internal: flag(node, "internal"),
            attachable: flag(node, "attachable"),
            external: flag(node, "external"),
            ..NetworkSpec::default()
        };
        self.pools(node, &mut spec);
        let place = node.get("driver_opts").or_else(|| node.get("driver"));
        let span = place.map_or(node.span, |place| place.span);
        if let Err(error) = spec.parent() {
            self.problems.error(span, error.to_string());
        }
        for error in NetworkOptions::parse(&spec.driver_opts).1 {
            self.problems.error(span, error.to_string());
        }
        spec
    }

    pub(super) fn volumes(&mut self) -> BTreeMap<String, VolumeSpec> {
        let mut volumes = BTreeMap::new();
        for (key, node) in self.section("volumes") {
            let driver = text(node, "driver").unwrap_or_else(|| "local".to_owned());
            let mut spec = VolumeSpec {
                name: text(node, "name").unwrap_or_else(|| key.to_owned()),
                driver,
                driver_opts: text_map(node, "driver_opts"),
                labels: text_map(node, "labels"),
                external: flag(node, "external"),
                ..VolumeSpec::default()
            };
            self.volume_settings(node, &mut spec);
            if !spec.external {
                spec.labels.extend(self.labels("volume", key));
            }
            if let Some(name) = node.get("name") {
                self.check_volume_name(name);
            }
            volumes.insert(key.to_owned(), spec);
        }
        volumes
    }

    pub(super) fn network_mode(&mut self, service: &Node) -> NetworkMode {
        let Some(mode) = service.get("network_mode") else {
            return NetworkMode::Attached(self.attachments(service));
        };
        match mode.as_str().unwrap_or_default() {
            "bridge" | "default" => NetworkMode::Attached(vec![NetworkAttachment {
                network: self.final_name("networks", "default"),
                ..NetworkAttachment::default()
            }]),
            "host" => NetworkMode::Host,
            "none" => NetworkMode::None,
            other => match other.split_once(':') {
                Some(("service", name)) => NetworkMode::Service(name.to_owned()),
                Some(("container", name)) => NetworkMode::Container(name.to_owned()),
                _ => {
                    let title = format!("the network mode `{other}` is not supported");
                    let help = "write `host`, `none`, `bridge`, `service:NAME` or `container:NAME`, or use `networks`";
                    self.problems.unsupported(mode.span, title).set_help(help);
                    NetworkMode::None
                }
            },
        }
    }

    fn attachments(&mut self, service: &Node) -> Vec<NetworkAttachment> {
        let mac = text(service, "mac_address");
        let networks: BTreeMap<_, _> = service
            .get("networks")
            .into_iter()
            .flat_map(Node::entries)
            .collect();
        let mut attachments = Vec::new();
        for (key, entry) in networks {
            let node = &entry.node;
            let attachment = NetworkAttachment {
                network: self.final_name("networks", key),
                aliases: texts(node, "aliases"),
                ipv4_address: self.parsed(node.get("ipv4_address"), "an IPv4 address"),
                ipv6_address: self.parsed(node.get("ipv6_address"), "an IPv6 address"),
                link_local_ips: self.link_local(node),
                mac_address: text(node, "mac_address"),
                priority: count(node, "priority").unwrap_or(0),
                gateway_priority: count(node, "gw_priority").unwrap_or(0),
                interface_name: text(node, "interface_name"),
            };
            self.check_fixed(key, node, &attachment);
            self.check_single(service, node);
            attachments.push(attachment);
        }
        // Networks with equal priority stay sorted by name, as in Docker Compose.
        attachments.sort_by_key(|attachment| std::cmp::Reverse(attachment.priority));
        // The legacy service-level attribute applies to the first network.
        if let (Some(mac), Some(first)) = (mac, attachments.first_mut()) {
            first.mac_address.get_or_insert(mac);
        }
        for attachment in &attachments {
            self.check_mac(service, attachment.mac_address.as_deref());
        }
        attachments
    }

    fn check_mac(&mut self, service: &Node, mac: Option<&str>) {
        let Some(mac) = mac else { return };
        let bytes: Vec<_> = mac.split([':', '-']).collect();
        let is_byte = |text: &&str| text.len() == 2 && text.bytes().all(|c| c.is_ascii_hexdigit());
        if bytes.len() != 6 || !bytes.iter().all(is_byte) {
            self.problems.error(
                service.span,
                format!("`{mac}` is not a MAC address such as `02:42:ac:11:00:02`"),
            );
        }
    }
}

/// Returns the service that each alias in `links` stands for. Only the linking service sees an alias,
/// so two services can use the same one for different targets.
pub(super) fn links(service: &Node) -> BTreeMap<String, String> {
    let alias = |link: &String| {
        let (name, alias) = link.split_once(':')?;
        Some((alias.to_owned(), name.to_owned()))
    };
    texts(service, "links").iter().filter_map(alias).collect()
}
