//! The settings of a node.

use std::collections::BTreeMap;
use std::path::PathBuf;

use wharfie_cluster::acme::AcmeConfig;
use wharfie_compose::settings::{
    BackupSettings, ImageGcSettings, ImageRule, MetricsSettings, ReadinessSettings,
    RegistrySettings, UiSettings, Webhook,
};
use wharfie_host::node_info::{self, GenericResources};
use wharfie_model::container::ContainerDefaults;
use wharfie_model::node::{AddressPool, NodeDescription};
use wharfie_model::route_rules::TrustedProxies;
use wharfie_sys::tls_files::RemoteAddress;

/// A node's settings, named after dockerd's options.
#[derive(Clone, Debug)]
pub struct DaemonConfig {
    /// Persistent data: images, volumes, the files of containers, the manager's log.
    pub data_root: PathBuf,
    /// Sockets and secrets of running containers. Ideally on a tmpfs.
    pub exec_root: PathBuf,
    /// The API's unix sockets.
    pub listen: Vec<PathBuf>,
    /// The addresses for remote clients.
    pub remote: Vec<RemoteAddress>,
    pub pidfile: Option<PathBuf>,
    /// `--listen-addr` and `--advertise-addr` override the addresses that `cluster init` or `join`
    /// chose.
    pub listen_addr: Option<String>,
    pub advertise_addr: Option<String>,
    /// Stacks that keep the manager from running, and that it removes.
    pub removed_stacks: Vec<String>,
    /// The group that may use the sockets. `None` selects the first of the usual groups that
    /// exists.
    pub group: Option<String>,
    /// Registries without TLS, `host` or `host:port`.
    pub insecure_registries: Vec<String>,
    /// Which images containers and builds may use.
    pub image_policy: Vec<ImageRule>,
    /// Settings for the registry through which other engines can push images to this node and pull
    /// them.
    pub registry: Option<RegistrySettings>,
    /// Mirrors that are tried before Docker Hub, as `https://HOST[:PORT]`.
    pub registry_mirrors: Vec<String>,
    pub metrics: MetricsSettings,
    /// The URL for load balancers in front of the node.
    pub readiness: Option<ReadinessSettings>,
    /// The proxies and load balancers in front of the HTTP ingress.
    pub trusted_proxies: TrustedProxies,
    pub webhooks: Vec<Webhook>,
    /// ACME settings for the certificates of domains.
    pub acme: AcmeConfig,
    /// Address pools for automatic subnets, replacing Docker's defaults.
    pub address_pools: Vec<AddressPool>,
    /// MTU of networks that do not set one, in bytes.
    pub mtu: Option<u32>,
    /// Defaults for containers that do not set them.
    pub defaults: ContainerDefaults,
    /// Labels that constraints refer to as `engine.labels.NAME`.
    pub labels: BTreeMap<String, String>,
    /// Resources of this machine that services may reserve, by kind.
    pub generic_resources: GenericResources,
    /// Settings for periodic cluster backups.
    pub backup: Option<BackupSettings>,
    pub image_gc: ImageGcSettings,
    /// The address of the web UI for browsers.
    pub ui: Option<UiSettings>,
    /// A socket for all users on this host, where a token grants read access.
    pub read_only_socket: Option<PathBuf>,
}

impl DaemonConfig {
    pub(super) fn description(&self) -> NodeDescription {
        let detected = node_info::detect(&self.labels, &self.generic_resources);
        let ui_url = (self.ui.as_ref()).map(|settings| settings.url(&detected.hostname));
        let registry = self.registry.as_ref().map(|registry| registry.name.clone());
        NodeDescription {
            registry: registry.unwrap_or_default(),
            address_pools: self.address_pools.clone(),
            ui_url: ui_url.unwrap_or_default(),
            alert_receivers: (self.webhooks.iter())
                .filter_map(Webhook::receiver_id)
                .collect(),
            has_backup_schedule: self.backup.is_some(),
            has_dns_provider: self.acme.dns.is_some(),
            ..detected
        }
    }
}
