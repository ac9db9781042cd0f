//! The container part of a service: everything that a host needs to run it.
//!
//! Compose files and the Docker API are both converted to it. Names of networks and volumes are final
//! (`shop_default`, not `default`), paths on the host are absolute, and all variables are resolved: the
//! layers below know nothing of files, variables or projects.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::content::{FORMER_MARK, SecretBytes, current_name};
use super::fencing::NodeLossPolicy;
use super::image::ImagePin;
use super::join::Join;
use super::source_ranges::SourceRanges;

/// The configuration of one container.
///
/// A field that is `None` or empty uses the image's setting, or Docker's default if the image has none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ContainerSpec {
    /// The image as the user wrote it, e.g. `nginx:1.27` or `nginx@sha256:…`.
    pub image: String,
    pub platform: Option<String>,
    pub pull_policy: PullPolicy,
    /// The exact image that the name was resolved to at deployment. Absent: each node resolves the name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pin: Option<ImagePin>,
    /// The pins of mounted images, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub mount_pins: BTreeMap<String, ImagePin>,

    /// Replaces the image's entrypoint, and drops the image's command as well.
    pub entrypoint: Option<Vec<String>>,
    pub command: Option<Vec<String>>,
    /// Added to the image's environment; later entries take precedence. `KEY` without a value
    /// unsets the variable.
    pub environment: BTreeMap<String, Option<String>>,
    pub working_dir: Option<String>,
    /// `user`, `uid`, `user:group` or `uid:gid`; names are looked up in the image's files.
    pub user: Option<String>,
    pub group_add: Vec<String>,
    pub hostname: Option<String>,
    pub domainname: Option<String>,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,

    pub tty: bool,
    /// Initial rows and columns of the terminal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub console_size: Option<(u16, u16)>,
    pub stdin_open: bool,
    /// Closes standard input when the first attached client disconnects.
    pub stdin_once: bool,
    /// Runs a small init as process 1 that forwards signals and reaps orphans.
    pub init: bool,
    pub stop_signal: Option<String>,
    pub stop_grace: Option<Duration>,

    pub network: NetworkMode,
    pub ports: Vec<PublishedPort>,
    /// Documentation only, as in Docker: `80/tcp`.
    pub expose: Vec<String>,
    pub dns: Vec<IpAddr>,
    pub dns_search: Vec<String>,
    pub dns_options: Vec<String>,
    /// Lines for `/etc/hosts`: name and address. `host-gateway` is kept as [`HostAddress::Gateway`].
    pub extra_hosts: Vec<(String, HostAddress)>,
    /// Aliases for other containers, visible only to this one: `db` for `shop-db-1`. The DNS server
    /// resolves them to the current addresses.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<String, String>,

    pub mounts: Vec<Mount>,
    /// Copies of host paths that are mounted, for nodes that do not have them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub bind_copies: BTreeMap<String, BindCopy>,
    /// The targets of the bind mounts whose sources are on a cluster file system.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shared_binds: Vec<String>,
    /// A run gets its lease when it starts, so changing this replaces the container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_node_loss: Option<NodeLossPolicy>,
    /// Containers whose volumes and bind mounts it shares, except at its own mount targets.
    pub volumes_from: Vec<VolumesFrom>,
    pub secrets: Vec<FileGrant>,
    pub configs: Vec<FileGrant>,
    pub read_only: bool,
    /// Size of `/dev/shm` in bytes; 64 MiB when absent.
    pub shm_size: Option<u64>,

    pub healthcheck: Option<Healthcheck>,
    /// Commands that run sequentially after the container starts. The container is considered
    /// running once they have exited.
    pub post_start: Vec<Hook>,
    /// Commands that run sequentially before the stop signal.
    pub pre_stop: Vec<Hook>,
    pub logging: Logging,

    pub resources: Resources,
    pub ulimits: BTreeMap<String, Ulimit>,
    pub sysctls: BTreeMap<String, String>,
    pub devices: Vec<Device>,
    /// CDI device names: `nvidia.com/gpu=0`.
    pub vendor_devices: Vec<String>,
    /// Rules in Docker's form, e.g. `c 1:3 mr`.
    pub device_cgroup_rules: Vec<String>,
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    pub privileged: bool,
    pub security: Security,
    pub ipc: NamespaceMode,
    pub pid: NamespaceMode,
    pub uts: NamespaceMode,
    pub cgroup: NamespaceMode,
    /// `Host` keeps the container out of the user namespace that `userns-remap` gives to all others.
    #[serde(skip_serializing_if = "NamespaceMode::is_private")]
    pub userns: NamespaceMode,
    pub cgroup_parent: Option<String>,
    pub oom_score_adj: Option<i32>,
    pub oom_kill_disable: bool,
    /// The original request from an Engine API client, as JSON, for `inspect`. The other fields
    /// hold its interpretation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requested: Option<Arc<str>>,
}

impl ContainerSpec {
    pub fn is_shared_bind(&self, mount: &Mount) -> bool {
        self.shared_binds.contains(&mount.target)
    }

    /// Returns the names of a container's named volumes, once per mount.
    pub fn named_volumes(&self) -> impl Iterator<Item = &str> {
        self.mounts.iter().filter_map(|mount| match &mount.source {
            MountSource::Volume { name, .. } => Some(name.as_str()),
            MountSource::Anonymous { .. }
            | MountSource::Image { .. }
            | MountSource::Bind { .. }
            | MountSource::Tmpfs { .. } => None,
        })
    }

    /// Returns the networks that the container requests; none if it shares the network of the host
    /// or of another container.
    pub fn requested_networks(&self) -> &[NetworkAttachment] {
        match &self.network {
            NetworkMode::Attached(requested) => requested,
            NetworkMode::Host
            | NetworkMode::None
            | NetworkMode::Container(_)
            | NetworkMode::Service(_) => &[],
        }
    }

    /// Returns the parts of the spec that require a new container when they change: everything but
    /// the pull policy and the resolved images. For copies of host paths, see
    /// [`Self::has_changed_copy`].
    pub fn recreate_spec(&self) -> Cow<'_, Self> {
        let is_bare =
            self.pin.is_none() && self.mount_pins.is_empty() && self.bind_copies.is_empty();
        if is_bare && self.pull_policy == PullPolicy::default() {
            return self.with_current_names();
        }
        Cow::Owned(Self {
            pin: None,
            mount_pins: BTreeMap::new(),
            pull_policy: PullPolicy::default(),
            bind_copies: BTreeMap::new(),
            ..self.with_current_names().into_owned()
        })
    }

    /// Returns the names of the images that the container mounts.
    pub fn mounted_images(&self) -> impl Iterator<Item = &str> {
        self.mounts.iter().filter_map(|mount| match &mount.source {
            MountSource::Image { image, .. } => Some(image.as_str()),
            _ => None,
        })
    }

    /// Returns a spec with only a mounted image, so that it is resolved and pulled like a
    /// container's image.
    pub fn of_mounted_image(&self, image: &str) -> Self {
        Self {
            image: image.to_owned(),
            pin: self.mount_pins.get(image).cloned(),
            ..Self::default()
        }
    }

    /// Returns the container's published and exposed TCP ports, including those of its image, such as `80/tcp`.
    pub fn tcp_ports<'a>(
        &'a self,
        of_image: impl IntoIterator<Item = &'a String>,
    ) -> std::collections::BTreeSet<u16> {
        let exposed = self.expose.iter().chain(of_image).filter_map(|text| {
            let text = text.trim_end_matches("/tcp");
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some(first.parse().ok()?..=last.parse::<u16>().ok()?)
        });
        let published = self
            .ports
            .iter()
            .filter(|port| port.protocol == Protocol::Tcp);
        exposed
            .flatten()
            .chain(published.map(|port| port.target))
            .collect()
    }

    /// Returns the key of the spec's image in
    /// [`StackRecord::images`](super::stack::StackRecord::images): the name and the platform.
    pub fn image_key(&self) -> String {
        match &self.platform {
            Some(platform) => format!("{} {platform}", self.image),
            None => self.image.clone(),
        }
    }

    /// Returns the pins of all images that the container uses: its own and the mounted ones.
    pub fn pins(&self) -> impl Iterator<Item = &ImagePin> {
        self.pin.iter().chain(self.mount_pins.values())
    }

    /// Like [`Self::pins`], with the name under which nodes store each image.
    pub fn named_pins(&self) -> impl Iterator<Item = (&str, &ImagePin)> {
        let own = self.pin.iter().map(|pin| (self.image.as_str(), pin));
        let mounted = (self.mount_pins.iter()).map(|(name, pin)| (name.as_str(), pin));
        (own.chain(mounted)).map(|(name, pin)| (pin.stored_name(name), pin))
    }

    /// Returns the spec with the user-facing names of secrets and configs, regardless of which
    /// contents it has.
    pub fn with_current_names(&self) -> Cow<'_, Self> {
        let mut names = self.secret_names().chain(self.config_names());
        if names.all(|name| !name.contains(FORMER_MARK)) {
            return Cow::Borrowed(self);
        }
        let mut changed = self.clone();
        for grant in changed.secrets.iter_mut().chain(&mut changed.configs) {
            grant.source = current_name(&grant.source).to_owned();
        }
        Cow::Owned(changed)
    }

    /// Returns whether the content of a copied host path has changed. If `may_be_written`, writable
    /// paths are ignored, since they change all the time.
    pub fn has_changed_copy(&self, before: &Self, may_be_written: bool) -> bool {
        let has_changed = |mount: &Mount| {
            let MountSource::Bind { path, .. } = &mount.source else {
                return false;
            };
            let old = before.bind_copies.get(path).and_then(BindCopy::digest);
            let new = self.bind_copies.get(path).and_then(BindCopy::digest);
            (mount.read_only || !may_be_written)
                && old.zip(new).is_some_and(|(old, new)| old != new)
        };
        self.mounts.iter().any(has_changed)
    }

    /// Returns the secrets that the container's node needs.
    pub fn secret_names(&self) -> impl Iterator<Item = &String> {
        self.secrets.iter().map(|grant| &grant.source)
    }

    /// Returns the configs that the container's node needs: the granted configs, and the copies of
    /// host paths.
    pub fn config_names(&self) -> impl Iterator<Item = &String> {
        let copies = self.bind_copies.values().filter_map(|copy| match copy {
            BindCopy::Content { config, .. } => Some(config),
            BindCopy::Sent { .. } | BindCopy::TooLarge => None,
        });
        self.configs.iter().map(|grant| &grant.source).chain(copies)
    }

    /// Returns whether the container shares a namespace or volumes with other containers, and must
    /// therefore run on their node.
    pub fn shares_with_others(&self) -> bool {
        self.shares_namespace() || !self.volumes_from.is_empty()
    }

    /// Returns whether the container joins the network, pid or ipc namespace of another container.
    pub fn shares_namespace(&self) -> bool {
        let joins = |mode: &NamespaceMode| {
            matches!(
                mode,
                NamespaceMode::Container(_) | NamespaceMode::Service(_)
            )
        };
        let network = matches!(
            self.network,
            NetworkMode::Container(_) | NetworkMode::Service(_)
        );
        network || joins(&self.pid) || joins(&self.ipc)
    }
}

/// The condition for pulling the image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum PullPolicy {
    Always,
    Never,
    #[default]
    Missing,
    /// If the image is missing, or was last pulled at least this long ago.
    Every(Duration),
}

/// The network of a container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NetworkMode {
    /// One interface for each network. An empty list means no network but loopback.
    Attached(Vec<NetworkAttachment>),
    /// The host's own network.
    Host,
    /// Loopback only.
    None,
    /// The network of another container, by name or id.
    Container(String),
    /// The network of the container with the same slot (or else the first) of another service of the stack.
    Service(String),
}

impl Default for NetworkMode {
    fn default() -> Self {
        Self::Attached(Vec::new())
    }
}

/// The settings of a container on one network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NetworkAttachment {
    /// The network's final name.
    pub network: String,
    /// Additional DNS names, besides the service and container names.
    pub aliases: Vec<String>,
    pub ipv4_address: Option<Ipv4Addr>,
    pub ipv6_address: Option<Ipv6Addr>,
    /// Additional addresses of the interface that are not announced anywhere.
    pub link_local_ips: Vec<IpAddr>,
    pub mac_address: Option<String>,
    /// Networks are connected in descending order of priority.
    pub priority: i32,
    /// The attachment with the highest value provides the default route.
    pub gateway_priority: i32,
    /// The interface's name in the container; `eth0`, `eth1`, … when absent.
    pub interface_name: Option<String>,
}

impl NetworkAttachment {
    /// Returns the static addresses.
    pub fn fixed_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let ipv4 = self.ipv4_address.map(IpAddr::V4);
        ipv4.into_iter().chain(self.ipv6_address.map(IpAddr::V6))
    }

    pub fn has_fixed_address(&self) -> bool {
        self.fixed_addresses().next().is_some()
    }
}

/// A container port that is published on the host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PublishedPort {
    /// The host address to bind; all addresses if absent.
    pub host_ip: Option<IpAddr>,
    /// Range of host ports to choose from, first and last; any free port if absent.
    pub published: Option<(u16, u16)>,
    pub target: u16,
    pub protocol: Protocol,
    pub mode: PublishMode,
    /// The networks of the clients that may connect, besides the host itself; all if absent.
    #[serde(default, skip_serializing_if = "SourceRanges::is_unrestricted")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<Vec<String>>"))]
    pub source_ranges: SourceRanges,
}

impl PublishedPort {
    /// Returns the port in the format of `docker run -p`: `127.0.0.1:8000-8010:80/tcp`. A container
    /// may publish one port several times.
    pub fn key(&self) -> String {
        let ip = self.host_ip.map_or_else(String::new, |ip| format!("{ip}:"));
        let published = match self.published {
            Some((first, last)) if first == last => format!("{first}:"),
            Some((first, last)) => format!("{first}-{last}:"),
            None => ":".to_owned(),
        };
        format!("{ip}{published}{}/{}", self.target, self.protocol.as_str())
    }

    /// Returns the port that every node publishes for the service (ingress mode with a fixed port).
    pub fn ingress_port(&self) -> Option<u16> {
        let (first, last) = self.published?;
        (self.mode == PublishMode::Ingress && first == last && first != 0).then_some(first)
    }

    pub fn is_ingress(&self) -> bool {
        self.ingress_port().is_some()
    }

    /// Returns the host ports from which each container gets one, if there are several.
    pub fn host_range(&self) -> Option<std::ops::RangeInclusive<u16>> {
        let (first, last) = self.published?;
        (first < last).then_some(first..=last)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
}

impl Protocol {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

/// The nodes that publish a port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum PublishMode {
    /// Every node of the cluster.
    #[default]
    Ingress,
    /// Only the node that runs the container.
    Host,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum HostAddress {
    Address(IpAddr),
    /// The host itself, as seen from the container: the gateway of its first network.
    Gateway,
}

/// The content of a mounted path of the project, at the time of the deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BindCopy {
    Content {
        /// The config that holds a tar archive of the path.
        config: String,
        digest: String,
    },
    /// The client has sent the files to the [stack directory](super::stack_directory).
    Sent { digest: String },
    /// The path is too large to copy, so it stays on its node.
    TooLarge,
}

impl BindCopy {
    pub fn digest(&self) -> Option<&str> {
        match self {
            Self::Content { digest, .. } | Self::Sent { digest } => Some(digest),
            Self::TooLarge => None,
        }
    }
}

/// A mount of the container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Mount {
    /// Absolute path in the container.
    pub target: String,
    pub read_only: bool,
    pub source: MountSource,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MountSource {
    /// A named volume.
    Volume {
        name: String,
        /// A new volume gets the image's files at the target, unless this is set.
        no_copy: bool,
        subpath: Option<String>,
    },
    /// A volume private to this container.
    Anonymous { no_copy: bool },
    /// The files of an image, read-only.
    Image {
        image: String,
        /// Relative path of a directory or file in the image; the whole image when absent.
        subpath: Option<String>,
    },
    /// A host path.
    Bind {
        path: String,
        /// Creates an empty directory if the path does not exist, instead of failing.
        create: bool,
        /// `rprivate` when absent.
        propagation: Option<String>,
        recursive: bool,
        /// Whether submounts of a read-only mount keep their own flags.
        #[serde(default)]
        writable_below: bool,
    },
    Tmpfs {
        size: Option<u64>,
        mode: Option<u32>,
        uid: Option<u32>,
        gid: Option<u32>,
        /// Additional mount options as in Docker, e.g. `exec`.
        options: Vec<String>,
    },
}

/// The volumes of another container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VolumesFrom {
    pub container: Sibling,
    pub read_only: bool,
}

/// Another container on the same host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Sibling {
    /// By name or id.
    Container(String),
    /// A container of another service in the stack: the one with the same slot, or otherwise the
    /// first.
    Service(String),
}

impl VolumesFrom {
    /// Returns the key of the other container in
    /// [`AssignedTask::joins`](crate::assignment::AssignedTask::joins).
    pub fn key(&self) -> Join {
        let name = match &self.container {
            Sibling::Container(name) | Sibling::Service(name) => name,
        };
        Join::Volumes(name.clone())
    }
}

/// A secret or config, mounted into the container as an in-memory file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FileGrant {
    /// The secret's or config's final name.
    pub source: String,
    /// Absolute path in the container.
    pub target: String,
    pub uid: u32,
    pub gid: u32,
    /// Permission bits, e.g. `0o444`.
    pub mode: u32,
    /// The rendered content of a template. Set only in a container's assignment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rendered: Option<RenderedContent>,
}

/// The content of a template for one container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RenderedContent {
    Content(SecretBytes),
    /// The reason why the template cannot be rendered.
    Failed(String),
}

/// A container's health check. Absent fields default to the image's values.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Healthcheck {
    pub test: Option<HealthTest>,
    pub interval: Option<Duration>,
    pub timeout: Option<Duration>,
    pub retries: Option<u32>,
    pub start_period: Option<Duration>,
    pub start_interval: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum HealthTest {
    /// No check, even if the image defines one.
    Disabled,
    /// A program and its arguments.
    Command(Vec<String>),
    /// A command line for `/bin/sh -c`.
    Shell(String),
}

/// A command that runs in the container at a point in its lifecycle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Hook {
    pub command: Vec<String>,
    /// As in [`ContainerSpec::user`]; defaults to the container's user.
    pub user: Option<String>,
    pub privileged: bool,
    pub working_dir: Option<String>,
    /// As in [`ContainerSpec::environment`].
    pub environment: BTreeMap<String, Option<String>>,
}

/// A host's defaults for settings that a container leaves unset.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ContainerDefaults {
    pub logging: Logging,
    pub dns: Vec<IpAddr>,
    pub dns_search: Vec<String>,
    pub dns_options: Vec<String>,
    pub ulimits: BTreeMap<String, Ulimit>,
    /// `None` on a host without AppArmor.
    pub apparmor: Option<String>,
    /// `None` if containers use the host's users.
    pub user_remap: Option<UserRemap>,
}

/// The host users and groups that the containers' users and groups are mapped to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UserRemap {
    pub users: IdRange,
    pub groups: IdRange,
    /// Directories that hold the engine's own files, with the owners that containers see.
    pub own_directories: Vec<String>,
}

/// A range of subordinate ids, as in a line of subuid(5).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IdRange {
    pub first: u32,
    pub count: u32,
}

impl ContainerDefaults {
    /// Returns the container's settings, with the host's defaults filled in where they are absent.
    pub fn complete(&self, container: &ContainerSpec) -> ContainerSpec {
        let mut container = container.clone();
        container.logging = self.logging.complete(&container.logging);
        for (own, default) in [
            (&mut container.dns_search, &self.dns_search),
            (&mut container.dns_options, &self.dns_options),
        ] {
            if own.is_empty() {
                own.clone_from(default);
            }
        }
        if container.dns.is_empty() {
            container.dns.clone_from(&self.dns);
        }
        self.complete_ulimits(&mut container.ulimits);
        if container.security.apparmor.is_none() && !container.privileged {
            container.security.apparmor.clone_from(&self.apparmor);
        }
        container
    }

    /// Adds the default limits that the container does not set.
    pub fn complete_ulimits(&self, own: &mut BTreeMap<String, Ulimit>) {
        for (name, limit) in &self.ulimits {
            own.entry(name.clone()).or_insert(*limit);
        }
    }
}

/// The log settings of a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Logging {
    pub driver: LogDriver,
    /// Size in bytes at which a file is rotated; 20 MiB if absent.
    pub max_size: Option<u64>,
    /// Number of files, the current one included; 5 if absent.
    pub max_file: Option<u32>,
    /// The driver that the user requested, for `inspect` (`json-file`, `local`, …).
    pub requested: Option<String>,
    /// The other options that take effect: see [`option_names`](crate::log_driver::option_names).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
}

impl Logging {
    /// Returns the driver name shown by `docker inspect`.
    pub fn driver_name(&self) -> &str {
        let name = match self.driver {
            LogDriver::File => "json-file",
            LogDriver::None => "none",
        };
        self.requested.as_deref().unwrap_or(name)
    }

    /// Returns the container's settings, filled in from these defaults option by option, unless the
    /// drivers differ.
    ///
    /// Source: moby `daemon/logs.go`, `mergeAndVerifyLogConfig`.
    pub fn complete(&self, own: &Self) -> Self {
        let is_open = own.requested.is_none() && own.driver == LogDriver::File;
        if !is_open && own.driver_name() != self.driver_name() {
            return own.clone();
        }
        let mut options = self.options.clone();
        options.extend(own.options.clone());
        Self {
            options,
            driver: self.driver,
            max_size: own.max_size.or(self.max_size),
            max_file: own.max_file.or(self.max_file),
            requested: own.requested.clone().or_else(|| self.requested.clone()),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LogDriver {
    #[default]
    File,
    None,
}

/// Resource limits and reservations.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Resources {
    /// Thousandths of a CPU.
    pub cpu_limit_millis: Option<u64>,
    pub cpu_reservation_millis: Option<u64>,
    /// Bytes.
    pub memory_limit: Option<u64>,
    /// Bytes that the node reserves for the container. The container is not placed on a node that
    /// lacks them.
    pub memory_reservation: Option<u64>,
    /// Soft limit in bytes. The kernel reclaims memory above it when the node runs low. It may
    /// exceed the node's memory.
    pub memory_soft_limit: Option<u64>,
    /// Reserved generic resources of the node, by kind.
    pub generic_reservations: BTreeMap<String, u64>,
    /// Bytes of memory and swap together; `-1` is unlimited.
    pub memory_swap: Option<i64>,
    pub memory_swappiness: Option<u64>,
    /// Unlimited when absent or `-1`.
    pub pids_limit: Option<i64>,
    pub cpu_shares: Option<u64>,
    /// Microseconds.
    pub cpu_period: Option<u64>,
    /// Microseconds of CPU time in each period.
    pub cpu_quota: Option<i64>,
    /// Microseconds. Only cgroup v1 has real-time limits.
    pub cpu_rt_period: Option<u64>,
    /// Microseconds of real-time scheduling per period.
    pub cpu_rt_runtime: Option<i64>,
    /// List of CPUs, e.g. `0-1,3`.
    pub cpuset: Option<String>,
    pub cpuset_mems: Option<String>,
    /// Relative weight of disk I/O, 10 to 1000.
    pub blkio_weight: Option<u16>,
    pub block_devices: Vec<BlockLimit>,
}

/// An I/O limit or weight for one disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BlockLimit {
    /// Device file of the disk on the host.
    pub path: String,
    pub kind: BlockLimitKind,
    /// Bytes or operations per second; for a weight, 10 to 1000.
    pub amount: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BlockLimitKind {
    Weight,
    ReadBytes,
    WriteBytes,
    ReadOperations,
    WriteOperations,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Ulimit {
    /// `-1` is unlimited.
    pub soft: i64,
    pub hard: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Device {
    /// Absolute path on the host.
    pub source: String,
    pub target: String,
    /// A combination of `r`, `w` and `m`.
    pub permissions: String,
}

/// Security options besides capabilities.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Security {
    /// Prevents processes from gaining privileges (e.g. through setuid files). `None` is off, as in
    /// Docker.
    pub no_new_privileges: Option<bool>,
    pub seccomp: SeccompProfile,
    /// Leaves `/proc` and `/sys` unmasked and writable.
    pub unconfined_system_paths: bool,
    /// Replaces the default list of masked paths.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub masked_paths: Option<Vec<String>>,
    /// Replaces the default list of read-only paths.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only_paths: Option<Vec<String>>,
    /// AppArmor profile, or `unconfined`; the host's default if absent.
    pub apparmor: Option<String>,
    /// Whether a Swarm service asked to disable the SELinux context. No container has one, so this
    /// is only reported back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disables_selinux: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SeccompProfile {
    #[default]
    Default,
    Unconfined,
    /// A profile in Docker's JSON form.
    Custom(String),
}

/// The owner of a namespace of the container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NamespaceMode {
    #[default]
    Private,
    Host,
    /// Private, but other containers may join it.
    Shareable,
    /// Another container's, by name or id.
    Container(String),
    /// The namespace of another service of the stack.
    Service(String),
}

impl NamespaceMode {
    fn is_private(&self) -> bool {
        *self == Self::Private
    }
}
