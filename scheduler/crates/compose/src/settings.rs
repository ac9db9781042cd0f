//! Parses and validates node settings (`/etc/wharfie/agent.yaml`) with the Compose schema
//! machinery.
//!
//! Setting names match Docker's `daemon.json`. JSON is valid YAML, so an existing `daemon.json` can
//! be used unchanged.
//!
//! Source: dockerd(8), "Daemon configuration file".

mod acme_dns;
mod image_gc;
mod proxies;
mod readiness;
mod ui;
mod webhooks;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net};
use wharfie_model::container::{ContainerDefaults, LogDriver, Logging, Ulimit};
use wharfie_model::dns_challenge::DnsSettings;
use wharfie_model::image::registry_of;
use wharfie_model::log_driver;
use wharfie_model::node::AddressPool;
use wharfie_model::route_rules::TrustedProxies;
use wharfie_syntax::diagnostic::Diagnostic;
use wharfie_syntax::diagnostic::Severity;
use wharfie_syntax::value;

use super::checker::{Checker, Paths};
use super::document::{Entry, Node, Value, parse};
use super::lint::Lints;
use super::schema::{
    ANY_INT, Attribute, COUNT, LABELS, ListMerge, ONE_OR_MORE, Schema, TEXT_MAP, ignored,
    supported, unsupported,
};
use crate::diagnostic::{LoadError, Problems};

pub use self::image_gc::ImageGcSettings;
pub use self::readiness::ReadinessSettings;
pub use self::ui::{UiSettings, UiTls};
pub use self::webhooks::{AlertFormat, Subscription, Webhook};

/// The settings specified in the file; the node uses defaults for the rest.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeSettings {
    pub data_root: Option<PathBuf>,
    pub exec_root: Option<PathBuf>,
    /// Sockets and addresses, `unix:///PATH` or `tcp://ADDRESS:PORT`.
    pub hosts: Vec<String>,
    /// Whether remote clients must present a certificate. If false, nothing listens on TCP.
    pub tls_verify: bool,
    pub tls_ca: Option<PathBuf>,
    pub tls_certificate: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
    /// The group whose members may use the sockets.
    pub group: Option<String>,
    pub log_level: Option<String>,
    pub log_format: Option<LogFormat>,
    /// If set, other engines may push images to this node and pull from it.
    pub registry: Option<RegistrySettings>,
    pub registry_mirrors: Vec<String>,
    pub insecure_registries: Vec<String>,
    /// Image rules; the first matching rule applies. If empty, all images are allowed.
    pub image_policy: Vec<ImageRule>,
    pub image_gc: ImageGcSettings,
    pub labels: BTreeMap<String, String>,
    /// `KIND=COUNT` or `KIND=NAME`.
    pub generic_resources: Vec<String>,
    /// The certificate authority for domain certificates: `directory`, `ca`, `email`.
    pub acme: BTreeMap<String, String>,
    /// How this manager publishes the records of `dns-01` challenges.
    pub acme_dns: Option<DnsSettings>,
    pub address_pools: Vec<AddressPool>,
    /// Default MTU in bytes, for networks that do not set one.
    pub mtu: Option<u32>,
    pub containers: ContainerDefaults,
    /// `default`, `USER` or `USER:GROUP`: the owner of the subordinate ids for containers.
    pub userns_remap: Option<String>,
    pub metrics: MetricsSettings,
    /// If set, the node serves its readiness URL.
    pub readiness: Option<ReadinessSettings>,
    pub trusted_proxies: TrustedProxies,
    pub webhooks: Vec<Webhook>,
    /// If set, the leader backs up the cluster periodically.
    pub backup: Option<BackupSettings>,
    /// Web UI settings; `None` if the web UI is not served on any TCP port.
    pub ui: Option<UiSettings>,
    /// A socket open to all users of the host, on which a token grants read access.
    pub read_only_socket: Option<PathBuf>,
}

/// Settings for running the node as a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistrySettings {
    /// The registry part of its image names: `HOST` or `HOST:PORT`.
    pub name: String,
    pub listen: SocketAddr,
    /// PEM files: the certificate and its key. Without them, the cluster's CA signs a certificate.
    pub tls: Option<(PathBuf, PathBuf)>,
    /// Users with bcrypt hashes of their passwords, as htpasswd(1) writes them.
    pub htpasswd: Option<PathBuf>,
    /// Images can be pulled without a login.
    pub anonymous_pull: bool,
}

/// Who may read the node's metrics. The API sockets always serve them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetricsSettings {
    /// Listen address; `None` if metrics are not served on any TCP port.
    pub address: Option<SocketAddr>,
    /// The client networks that may read metrics. If empty, anyone who can reach the address may.
    pub allow: Vec<IpNet>,
}

/// Settings for periodic cluster backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSettings {
    pub directory: PathBuf,
    pub interval: Duration,
    /// The number of backups that are kept.
    pub keep: usize,
    /// Whether to include volume data.
    pub volumes: bool,
    /// Whether to include the deployed images that no registry has.
    pub images: bool,
    /// File whose first line is the passphrase. Without it, backups are not encrypted.
    pub passphrase_file: Option<PathBuf>,
}

const DEFAULT_BACKUP_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
const DEFAULT_KEPT_BACKUPS: usize = 7;

/// A rule for the images of some repositories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageRule {
    /// A repository, a registry, or `*`.
    pub images: String,
    pub allow: ImageTrust,
    /// PEM files with public keys, for signed images.
    pub keys: Vec<PathBuf>,
}

/// The condition for using an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageTrust {
    Always,
    /// The image reference must include a digest.
    Digest,
    /// The image must be signed by one of the keys.
    Signed,
    Never,
}

/// The format of the node's own log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl LogFormat {
    pub const NAMES: [&str; 2] = ["text", "json"];

    /// Returns the format with this name; `None` unless the name is one of [`Self::NAMES`].
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "text" => Some(Self::Text),
            "json" => Some(Self::Json),
            _ => None,
        }
    }
}

pub(crate) static FILE: Schema = Schema::Object(SETTINGS);

/// Accepts the notations of Compose files and of `daemon.json`.
static ULIMITS: Schema = Schema::Map(&Schema::Either(
    &ANY_INT,
    &Schema::Object(&[
        supported("Name", &Schema::Text),
        supported("Soft", &ANY_INT),
        supported("Hard", &ANY_INT),
        supported("soft", &ANY_INT),
        supported("hard", &ANY_INT),
    ]),
));

const SUBNET_HINT: &str = "remove it; to choose the subnets of all networks, write `default-address-pools: [{base: 10.200.0.0/16, size: 24}]`";
const IPV6_HINT: &str = "remove it, and write `enable_ipv6: true` for the networks that need IPv6";

static SETTINGS: &[Attribute] = &[
    supported(
        "acme",
        &Schema::Object(&[
            supported("ca", &Schema::Path),
            supported(
                "challenge",
                &Schema::OneOf {
                    values: &["http-01", "tls-alpn-01", "dns-01"],
                    unsupported: &[],
                },
            ),
            supported("directory", &Schema::Text),
            supported("dns", &acme_dns::DNS),
            supported("email", &Schema::Text),
        ]),
    ),
    supported(
        "backup",
        &Schema::Object(&[
            supported("directory", &Schema::Path),
            supported("images", &Schema::Bool),
            supported("interval", &Schema::Text),
            supported("keep", &COUNT),
            supported("passphrase-file", &Schema::Path),
            supported("volumes", &Schema::Bool),
        ]),
    ),
    supported("data-root", &Schema::Path),
    unsupported("bip", &Schema::Any, SUBNET_HINT),
    unsupported("fixed-cidr", &Schema::Any, SUBNET_HINT),
    unsupported("fixed-cidr-v6", &Schema::Any, IPV6_HINT),
    unsupported("ipv6", &Schema::Any, IPV6_HINT),
    ignored("debug", &Schema::Bool, "write `log-level: debug` instead"),
    supported(
        "default-address-pools",
        &Schema::List {
            item: &Schema::Object(&[supported("base", &Schema::Text), supported("size", &COUNT)]),
            merge: ListMerge::Append,
        },
    ),
    supported("default-ulimits", &ULIMITS),
    supported("dns", &ONE_OR_MORE),
    supported("dns-opts", &ONE_OR_MORE),
    supported("dns-search", &ONE_OR_MORE),
    supported("exec-root", &Schema::Path),
    supported("group", &Schema::Text),
    supported("hosts", &ONE_OR_MORE),
    supported("image-gc", &image_gc::IMAGE_GC),
    supported(
        "image-policy",
        &Schema::List {
            item: &Schema::Object(&[
                supported(
                    "allow",
                    &Schema::OneOf {
                        values: &["always", "digest", "signed", "never"],
                        unsupported: &[],
                    },
                ),
                supported("images", &Schema::Text),
                supported(
                    "keys",
                    &Schema::List {
                        item: &Schema::Path,
                        merge: ListMerge::Append,
                    },
                ),
            ]),
            merge: ListMerge::Append,
        },
    ),
    supported("insecure-registries", &ONE_OR_MORE),
    supported("labels", &LABELS),
    ignored(
        "live-restore",
        &Schema::Bool,
        "containers always keep running when the daemon exits",
    ),
    supported(
        "log-driver",
        &Schema::OneOf {
            values: &["json-file", "local", "journald", "syslog", "none"],
            unsupported: &["fluentd", "gelf", "awslogs", "splunk", "gcplogs"],
        },
    ),
    supported(
        "log-format",
        &Schema::OneOf {
            values: &LogFormat::NAMES,
            unsupported: &[],
        },
    ),
    supported(
        "log-level",
        &Schema::OneOf {
            values: &["trace", "debug", "info", "warn", "error"],
            unsupported: &[],
        },
    ),
    supported("log-opts", &TEXT_MAP),
    supported("metrics-addr", &Schema::Text),
    supported("metrics-allow", &ONE_OR_MORE),
    supported("mtu", &COUNT),
    supported("node-generic-resources", &ONE_OR_MORE),
    supported("proxy-protocol", &Schema::Bool),
    supported("read-only-socket", &Schema::Path),
    supported("readiness", &readiness::READINESS),
    supported(
        "registry",
        &Schema::Object(&[
            supported("anonymous-pull", &Schema::Bool),
            supported("htpasswd", &Schema::Path),
            supported("listen", &Schema::Text),
            supported("name", &Schema::Text),
            supported("tlscert", &Schema::Path),
            supported("tlskey", &Schema::Path),
        ]),
    ),
    supported("registry-mirrors", &ONE_OR_MORE),
    ignored(
        "storage-driver",
        &Schema::Text,
        "images are always stored as overlayfs layers",
    ),
    supported("tlscacert", &Schema::Path),
    supported("tlscert", &Schema::Path),
    supported("tlskey", &Schema::Path),
    supported("tlsverify", &Schema::Bool),
    supported("trusted-proxies", &ONE_OR_MORE),
    supported("ui", &ui::UI),
    supported("userns-remap", &Schema::Text),
    supported("webhooks", &webhooks::WEBHOOKS),
];

/// Reads the settings, and returns them along with warnings about settings that have no effect.
///
/// # Errors
///
/// Returns [`LoadError`] with every error in the file.
pub fn read(path: &Path, text: &str) -> Result<(NodeSettings, Vec<Diagnostic>), LoadError> {
    let mut problems = Problems::default();
    let file = problems.add_source(path, text);
    let documents = parse(text, file, &mut problems);
    let mut settings = NodeSettings::default();
    for document in documents.into_iter().flat_map(|documents| documents.nodes) {
        let mut checker = Checker {
            problems: &mut problems,
            paths: Paths::Absolute(path.parent().unwrap_or(Path::new("/"))),
            home: None,
            has_templates: false,
            path: Vec::new(),
            ports: &mut 0,
            relative_sources: &mut Default::default(),
        };
        let checked = checker.check(&FILE, document);
        let mut reader = Reader {
            problems: &mut problems,
        };
        settings = reader.settings(&checked);
    }
    let (errors, warnings): (Vec<_>, Vec<_>) = problems
        .finish(&Lints::default())
        .into_iter()
        .partition(|problem| problem.severity() == Severity::Error);
    if !errors.is_empty() {
        return Err(LoadError { errors, warnings });
    }
    Ok((settings, warnings))
}

struct Reader<'a> {
    problems: &'a mut Problems,
}

impl Reader<'_> {
    fn settings(&mut self, file: &Node) -> NodeSettings {
        let text = |name: &str| file.get_str(name).map(str::to_owned);
        NodeSettings {
            data_root: text("data-root").map(PathBuf::from),
            exec_root: text("exec-root").map(PathBuf::from),
            hosts: texts(file, "hosts"),
            tls_verify: file.get_bool("tlsverify").unwrap_or_default(),
            tls_ca: text("tlscacert").map(PathBuf::from),
            tls_certificate: text("tlscert").map(PathBuf::from),
            tls_key: text("tlskey").map(PathBuf::from),
            group: text("group"),
            log_level: text("log-level"),
            log_format: text("log-format").as_deref().and_then(LogFormat::named),
            registry: file.get("registry").and_then(|node| self.registry(node)),
            registry_mirrors: self.mirrors(file),
            insecure_registries: texts(file, "insecure-registries"),
            image_policy: self.image_policy(file),
            image_gc: self.image_gc(file),
            labels: pairs(file, "labels"),
            generic_resources: texts(file, "node-generic-resources"),
            acme: pairs(file, "acme"),
            acme_dns: self.acme_dns(file),
            address_pools: self.pools(file),
            mtu: self.mtu(file),
            ui: self.ui(file),
            read_only_socket: text("read-only-socket").map(PathBuf::from),
            metrics: MetricsSettings {
                address: self.metrics_address(file),
                allow: self.networks(file, "metrics-allow"),
            },
            readiness: self.readiness(file),
            trusted_proxies: self.trusted_proxies(file),
            webhooks: self.webhooks(file),
            containers: ContainerDefaults {
                logging: self.logging(file),
                dns: self.parse_items(file, "dns", "an address such as 192.0.2.53"),
                dns_search: texts(file, "dns-search"),
                dns_options: texts(file, "dns-opts"),
                ulimits: ulimits(file),
                apparmor: None,
                user_remap: None,
            },
            userns_remap: text("userns-remap").filter(|owner| !owner.is_empty()),
            backup: self.backup(file),
        }
    }

    fn backup(&mut self, file: &Node) -> Option<BackupSettings> {
        let node = file.get("backup")?;
        let Some(directory) = node.get_str("directory") else {
            let title = "`backup` has no `directory`";
            self.problems.error(node.span, title);
            return None;
        };
        let interval = match node.get_str("interval").map(value::parse_duration) {
            None => DEFAULT_BACKUP_INTERVAL,
            Some(Ok(interval)) if !interval.is_zero() => interval,
            Some(_) => {
                let title = "`interval` must be a duration such as `24h`";
                self.problems.error(node.span, title);
                return None;
            }
        };
        let keep = match node.get_int("keep").map(usize::try_from) {
            None => DEFAULT_KEPT_BACKUPS,
            Some(Ok(keep)) if keep > 0 => keep,
            Some(_) => {
                let title = "`keep` must be a number of backups, at least 1";
                self.problems.error(node.span, title);
                return None;
            }
        };
        Some(BackupSettings {
            directory: directory.into(),
            interval,
            keep,
            volumes: node.get_bool("volumes").unwrap_or_default(),
            images: node.get_bool("images").unwrap_or_default(),
            passphrase_file: node.get_str("passphrase-file").map(PathBuf::from),
        })
    }

    /// Parses the items of a list; reports and omits invalid ones.
    fn parse_items<T: std::str::FromStr>(
        &mut self,
        file: &Node,
        name: &str,
        expected: &str,
    ) -> Vec<T> {
        let items = file.get(name).map(Node::items).unwrap_or_default();
        let mut values = Vec::new();
        for item in items {
            let text = item.as_str().unwrap_or_default();
            match text.parse() {
                Ok(value) => values.push(value),
                Err(_) => {
                    let title = format!("each entry of `{name}` must be {expected}, not `{text}`");
                    self.problems.error(item.span, title);
                }
            }
        }
        values
    }

    /// Reads the registry settings. Reports every error, and returns `None` if there are any.
    fn registry(&mut self, node: &Node) -> Option<RegistrySettings> {
        let path = |name: &str| node.get_str(name).map(PathBuf::from);
        let name = node.get_str("name").unwrap_or_default();
        let port = registry_port(name);
        let given = node.get_str("listen");
        let listen = match (given, port) {
            (Some(text), _) => text.parse().ok(),
            (None, port) => port.map(|port| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))),
        };
        let htpasswd = path("htpasswd");
        let anonymous_pull = node.get_bool("anonymous-pull").unwrap_or_default();
        let mut mistakes = Vec::new();
        if name.is_empty() {
            mistakes.push((
                "`registry` has no `name`",
                "write the address that clients use, such as `registry.example.org:5000`",
            ));
        } else if port.is_none() {
            mistakes.push((
                "the `name` of `registry` is not a valid image name prefix",
                "write a host with a dot or a port, such as `registry.example.org:5000`",
            ));
        }
        if given.is_some() && listen.is_none() {
            mistakes.push((
                "`listen` of `registry` is not an address with a port",
                "write an IP address and a port, such as `0.0.0.0:5000`",
            ));
        }
        if htpasswd.is_none() && !anonymous_pull {
            mistakes.push((
                "`registry` has no `htpasswd`",
                "specify a user file created with `htpasswd -B`, or allow `anonymous-pull`",
            ));
        }
        let tls = match (path("tlscert"), path("tlskey")) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            (Some(_), None) | (None, Some(_)) => {
                mistakes.push((
                    "`registry` has only one of `tlscert` and `tlskey`",
                    "specify both files, or neither to use a certificate issued by the cluster",
                ));
                None
            }
        };
        let is_valid = mistakes.is_empty();
        for (title, help) in mistakes {
            self.problems.error(node.span, title).set_help(help);
        }
        Some(RegistrySettings {
            name: name.to_owned(),
            listen: listen?,
            tls,
            htpasswd,
            anonymous_pull,
        })
        .filter(|_| is_valid)
    }

    fn mirrors(&mut self, file: &Node) -> Vec<String> {
        let items = file.get("registry-mirrors").map(Node::items);
        for item in items.unwrap_or_default() {
            let text = item.as_str().unwrap_or_default();
            if !is_http_url(text) || text.contains(['@', '?', '#']) {
                let title = format!("`{text}` is not a registry URL");
                let help = "write `https://HOST` or `https://HOST:PORT`";
                self.problems.error(item.span, title).set_help(help);
            }
        }
        texts(file, "registry-mirrors")
    }

    fn pools(&mut self, file: &Node) -> Vec<AddressPool> {
        let items = file.get("default-address-pools").map(Node::items);
        let mut pools = Vec::new();
        for item in items.unwrap_or_default() {
            let base = item.get_str("base").unwrap_or_default();
            let size = item
                .get_int("size")
                .and_then(|size| u8::try_from(size).ok());
            match (base.parse::<Ipv4Net>(), size) {
                (Ok(base), Some(size)) if (base.prefix_len()..=29).contains(&size) => {
                    let base = base.trunc();
                    pools.push(AddressPool { base, size });
                }
                (Ok(base), _) => {
                    let from = base.prefix_len();
                    let title = format!(
                        "`size` must be a prefix length of a subnet within `{base}`, from {from} to 29"
                    );
                    self.problems.error(item.span, title);
                }
                (Err(_), _) => {
                    let title = "`base` must be an IPv4 network such as 10.200.0.0/16";
                    self.problems.error(item.span, title);
                }
            }
        }
        pools
    }

    fn image_policy(&mut self, file: &Node) -> Vec<ImageRule> {
        let items = file.get("image-policy").map(Node::items);
        let mut rules = Vec::new();
        for item in items.unwrap_or_default() {
            let rule = ImageRule {
                images: item.get_str("images").unwrap_or_default().to_owned(),
                allow: match item.get_str("allow") {
                    Some("always") => ImageTrust::Always,
                    Some("digest") => ImageTrust::Digest,
                    Some("signed") => ImageTrust::Signed,
                    _ => ImageTrust::Never,
                },
                keys: texts(item, "keys").into_iter().map(PathBuf::from).collect(),
            };
            let (title, help) = if rule.images.is_empty() {
                (
                    "a rule of `image-policy` has no `images`",
                    "specify a repository, a registry, or `\"*\"` for all images",
                )
            } else if item.get("allow").is_none() {
                (
                    "a rule of `image-policy` has no `allow`",
                    "write `always`, `digest`, `signed` or `never`",
                )
            } else if rule.allow == ImageTrust::Signed && rule.keys.is_empty() {
                (
                    "a rule for signed images has no `keys`",
                    "specify the public key files, which `cosign generate-key-pair` writes as `cosign.pub`",
                )
            } else {
                rules.push(rule);
                continue;
            };
            self.problems.error(item.span, title).set_help(help);
        }
        rules
    }

    fn mtu(&mut self, file: &Node) -> Option<u32> {
        let mtu = file.get_int("mtu").filter(|mtu| *mtu != 0)?;
        // IPv4 does not work below 68 (RFC 791), and no interface exceeds 65535.
        let valid = u32::try_from(mtu)
            .ok()
            .filter(|mtu| (68..=65_535).contains(mtu));
        if valid.is_none()
            && let Some(node) = file.get("mtu")
        {
            let title = "`mtu` must be a number of bytes from 68 to 65535";
            self.problems.error(node.span, title);
        }
        valid
    }

    fn metrics_address(&mut self, file: &Node) -> Option<SocketAddr> {
        let node = file.get("metrics-addr")?;
        // Docker's default is an empty string.
        let text = node.as_str().filter(|text| !text.is_empty())?;
        let address = socket_address(text);
        if address.is_none() {
            let title = format!("`metrics-addr` must be an address and a port, not `{text}`");
            let help = "write `127.0.0.1:9323` for this host only, or `0.0.0.0:9323`";
            self.problems.error(node.span, title).set_help(help);
        }
        address
    }

    fn networks(&mut self, file: &Node, name: &str) -> Vec<IpNet> {
        let items = file.get(name).map(Node::items).unwrap_or_default();
        (items.iter())
            .filter_map(|item| self.network(item, name))
            .collect()
    }

    fn network(&mut self, item: &Node, name: &str) -> Option<IpNet> {
        let text = item.as_str().unwrap_or_default();
        let one = || text.parse::<IpAddr>().map(IpNet::from);
        let network = text.parse::<IpNet>().or_else(|_| one()).ok();
        if network.is_none() {
            let title = format!(
                "each entry of `{name}` must be an address or a network such as 192.0.2.0/24, not `{text}`"
            );
            self.problems.error(item.span, title);
        }
        network
    }

    fn logging(&mut self, file: &Node) -> Logging {
        let requested = file.get_str("log-driver").map(str::to_owned);
        let driver = match requested.as_deref() {
            Some("none") => LogDriver::None,
            _ => LogDriver::File,
        };
        let mut logging = Logging {
            driver,
            requested,
            ..Logging::default()
        };
        if let Some(options) = file.get("log-opts") {
            logging.options =
                super::log_options::read(logging.driver_name(), options, self.problems);
            super::log_options::read_rotation(options, &mut logging, self.problems);
        }
        let forwards = log_driver::forwards(logging.driver_name());
        for (name, entry) in file.get("log-opts").into_iter().flat_map(Node::entries) {
            let is_rotation = matches!(name, "max-size" | "max-file");
            if !is_rotation && !forwards && !logging.options.contains_key(name) {
                let title = format!("unknown log option `{name}`");
                let help = "the options are `max-size`, `max-file`, `labels` and `env`";
                self.problems.error(entry.key, title).set_help(help);
            }
        }
        logging
    }
}

/// Returns a registry's port, or `None` if the name cannot be used in image references.
fn registry_port(name: &str) -> Option<u16> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || "-.:[]".contains(c);
    let is_registry = registry_of(&format!("{name}/image")) == name && name != "docker.io";
    if !is_registry || !name.chars().all(is_part) {
        return None;
    }
    match name.rsplit_once(':') {
        Some((_, port)) if !name.ends_with(']') => port.parse().ok(),
        _ => Some(443),
    }
}

/// Returns whether the string is an `http://` or `https://` URL with a host.
fn is_http_url(text: &str) -> bool {
    let rest = (text.strip_prefix("https://")).or_else(|| text.strip_prefix("http://"));
    rest.is_some_and(|host| !host.is_empty() && !host.contains(' ') && !host.starts_with('/'))
}

/// Parses `ADDRESS:PORT` as dockerd does: also `localhost:PORT`, and `:PORT` for all addresses.
fn socket_address(text: &str) -> Option<SocketAddr> {
    let (host, port) = text.rsplit_once(':')?;
    let address = match host {
        "" => Ipv4Addr::UNSPECIFIED,
        "localhost" => Ipv4Addr::LOCALHOST,
        _ => return text.parse().ok(),
    };
    Some(SocketAddr::new(address.into(), port.parse().ok()?))
}

fn texts(file: &Node, name: &str) -> Vec<String> {
    let items = file.get(name).map(Node::items).unwrap_or_default();
    items
        .iter()
        .filter_map(Node::as_str)
        .map(str::to_owned)
        .collect()
}

fn ulimits(file: &Node) -> BTreeMap<String, Ulimit> {
    let entries = file
        .get("default-ulimits")
        .into_iter()
        .flat_map(Node::entries);
    let limit = |(name, entry): (&str, &Entry)| {
        let either = |compose: &str, docker: &str| {
            let node = &entry.node;
            node.get_int(compose).or_else(|| node.get_int(docker))
        };
        let (soft, hard) = match entry.node.value {
            Value::Int(both) => (Some(both), Some(both)),
            _ => (either("soft", "Soft"), either("hard", "Hard")),
        };
        let limit = Ulimit {
            soft: soft.or(hard)?,
            hard: hard.or(soft)?,
        };
        Some((name.to_owned(), limit))
    };
    entries.filter_map(limit).collect()
}

fn pairs(file: &Node, name: &str) -> BTreeMap<String, String> {
    let entries = file.get(name).into_iter().flat_map(Node::entries);
    let pair = |(key, entry): (&str, &Entry)| {
        let value = match &entry.node.value {
            Value::Null => String::new(),
            _ => entry.node.as_str().unwrap_or_default().to_owned(),
        };
        (key.to_owned(), value)
    };
    entries.map(pair).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::schema::Support;
    use super::*;

    pub(super) fn read_settings(text: &str) -> (NodeSettings, Vec<Diagnostic>) {
        read(Path::new("/etc/wharfie/agent.yaml"), text).unwrap()
    }

    #[track_caller]
    pub(super) fn check_errors(text: &str, expected: &[&str]) {
        let error = read(Path::new("/etc/wharfie/agent.yaml"), text).unwrap_err();
        let titles: Vec<_> = error.errors.iter().map(Diagnostic::title).collect();
        assert_eq!(titles, expected, "{error}");
    }

    #[test]
    fn bip_in_a_daemon_json_points_to_the_address_pools() {
        let error = read(Path::new("/agent.yaml"), "bip: 10.9.0.1/24").unwrap_err();
        assert!(format!("{error:?}").contains("default-address-pools"));
    }

    #[test]
    fn reads_a_daemon_json() {
        let (settings, warnings) = read_settings(
            r#"{
                "data-root": "/srv/wharfie",
                "registry-mirrors": ["https://mirror.example.org"],
                "insecure-registries": ["lab:5000"],
                "default-address-pools": [{"base": "10.200.0.0/16", "size": 24}],
                "log-driver": "json-file",
                "log-opts": {"max-size": "10m", "max-file": "3"},
                "dns": ["192.0.2.53"], "dns-search": ["example.org"], "dns-opts": ["ndots:1"],
                "mtu": 1400,
                "labels": ["disk=ssd"],
                "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 1, "Hard": 2}},
                "live-restore": true
            }"#,
        );
        assert_eq!(settings.data_root, Some("/srv/wharfie".into()));
        assert_eq!(settings.registry_mirrors, ["https://mirror.example.org"]);
        assert_eq!(settings.insecure_registries, ["lab:5000"]);
        assert_eq!(settings.address_pools[0].base.to_string(), "10.200.0.0/16");
        assert_eq!(settings.mtu, Some(1400));
        assert_eq!(settings.labels["disk"], "ssd");
        let containers = settings.containers;
        assert_eq!(containers.logging.max_size, Some(10 << 20));
        assert_eq!(containers.logging.max_file, Some(3));
        assert_eq!(
            containers.dns,
            ["192.0.2.53".parse::<std::net::IpAddr>().unwrap()]
        );
        assert_eq!(containers.ulimits["nofile"].hard, 2);
        assert_eq!(warnings.len(), 1);
        assert_eq!(read_settings("").0, NodeSettings::default());
    }

    #[test]
    fn debian_package_config_lists_every_setting_as_a_valid_comment() {
        let text = include_str!("../../../../cli/debian/agent.yaml");
        assert_eq!(read_settings(text).0, NodeSettings::default());
        // Prose comments begin with `# `.
        let settings: Vec<&str> = (text.lines())
            .filter_map(|line| line.strip_prefix('#'))
            .filter(|line| !line.is_empty() && !line.starts_with(' '))
            .collect();
        let (_, warnings) = read_settings(&settings.join("\n"));
        assert!(warnings.is_empty(), "{warnings:?}");
        let names = settings.iter().map(|line| line.split(':').next().unwrap());
        let names: BTreeSet<&str> = names.collect();
        let supported: BTreeSet<&str> = (SETTINGS.iter())
            .filter(|attribute| matches!(attribute.support, Support::Full))
            .map(|attribute| attribute.name)
            .collect();
        assert_eq!(names, supported);
    }

    #[test]
    fn a_registry_listens_on_the_port_of_its_name() {
        let registry = |text: &str| {
            let settings = read_settings(&format!("registry: {{htpasswd: users, {text}}}")).0;
            let registry = settings.registry.unwrap();
            format!("{} {:?}", registry.listen, registry.tls.unzip().0)
        };
        assert_eq!(registry("name: r.example.org"), "0.0.0.0:443 None");
        assert_eq!(registry("name: 'node1:5000'"), "0.0.0.0:5000 None");
        assert_eq!(registry("name: '[::1]:5000'"), "0.0.0.0:5000 None");
        assert_eq!(
            registry("name: 'a.b:5', listen: '[::]:80', tlscert: c.pem, tlskey: k.pem"),
            r#"[::]:80 Some("/etc/wharfie/c.pem")"#
        );
        check_errors(
            "registry: {listen: here, tlskey: k.pem}",
            &[
                "`listen` of `registry` is not an address with a port",
                "`registry` has no `htpasswd`",
                "`registry` has no `name`",
                "`registry` has only one of `tlscert` and `tlskey`",
            ],
        );
        for name in ["node1", "docker.io", "a.b/c", "a.b:x", "a b:1"] {
            let text = format!("registry: {{anonymous-pull: true, name: '{name}'}}");
            check_errors(
                &text,
                &["the `name` of `registry` is not a valid image name prefix"],
            );
        }
    }

    #[test]
    fn reads_the_backup_schedule() {
        let read = |text: &str| read_settings(&format!("backup: {text}")).0.backup.unwrap();
        let least = read("{directory: /srv/backups}");
        assert_eq!((least.interval, least.keep), (DEFAULT_BACKUP_INTERVAL, 7));
        assert_eq!((least.volumes, least.passphrase_file), (false, None));
        let all = read(
            "{directory: /srv/backups, interval: 90m, keep: 2, volumes: true, passphrase-file: word}",
        );
        assert_eq!(all.interval, Duration::from_secs(5400));
        assert_eq!((all.keep, all.volumes), (2, true));
        assert_eq!(all.passphrase_file, Some("/etc/wharfie/word".into()));
        check_errors("backup: {keep: 2}", &["`backup` has no `directory`"]);
        check_errors(
            "backup: {directory: /x, interval: daily}",
            &["`interval` must be a duration such as `24h`"],
        );
    }

    #[test]
    fn merges_log_options_one_by_one_unless_the_driver_differs() {
        let default = read_settings("log-opts: {max-size: 10m, max-file: 3}").0;
        let default = default.containers.logging;
        let complete = |driver: Option<&str>| {
            let own = Logging {
                max_file: Some(5),
                requested: driver.map(str::to_owned),
                ..Logging::default()
            };
            let logging = default.complete(&own);
            (logging.max_size, logging.max_file)
        };
        assert_eq!(complete(None), (Some(10 << 20), Some(5)));
        assert_eq!(complete(Some("json-file")), (Some(10 << 20), Some(5)));
        assert_eq!(complete(Some("local")), (None, Some(5)));
    }

    #[test]
    fn reads_the_metrics_address_and_allowed_clients() {
        #[track_caller]
        fn check(address: &str, expected: &str) {
            let settings = read_settings(&format!("metrics-addr: '{address}'")).0;
            let address = settings.metrics.address;
            let text = address.map_or_else(String::new, |address| address.to_string());
            assert_eq!(text, expected);
        }
        check("", "");
        check("127.0.0.1:9323", "127.0.0.1:9323");
        check("localhost:9323", "127.0.0.1:9323");
        check(":9323", "0.0.0.0:9323");
        check("[::]:9323", "[::]:9323");
        let settings = read_settings("metrics-allow: [192.0.2.7, 2001:db8::/32]").0;
        let allowed = settings.metrics.allow.iter().map(ToString::to_string);
        assert_eq!(
            allowed.collect::<Vec<_>>(),
            ["192.0.2.7/32", "2001:db8::/32"]
        );
    }

    #[test]
    fn a_webhook_accepts_docker_events_filters() {
        let file = "webhooks: [{url: 'https://x.example/a?b=c', filters: [type=node, event=die, event=oom], secret-file: key}]";
        let webhook = &read_settings(file).0.webhooks[0];
        assert_eq!(webhook.url, "https://x.example/a?b=c");
        assert_eq!(webhook.secret_file, Some("/etc/wharfie/key".into()));
        check_errors(
            "metrics-addr: here\nmetrics-allow: [there]\nwebhooks: [{}, {url: 'http://x', filters: [kind=die, event]}]",
            &[
                "`metrics-addr` must be an address and a port, not `here`",
                "each entry of `metrics-allow` must be an address or a network such as 192.0.2.0/24, not `there`",
                "the `url` of a webhook must be a URL, not ``",
                "`kind=die` is not a valid event filter",
                "`event` is not a valid event filter",
            ],
        );
    }

    #[test]
    fn reports_all_errors_at_once() {
        check_errors(
            "registry-mirror: [https://x]\nmtu: 20\ndns: [here]\nregistry-mirrors: [mirror.example.org]\nlog-opts: {max-size: big, tag: x}\ndefault-address-pools: [{base: 10.0.0.0/8, size: 4}]",
            &[
                "unknown key `registry-mirror` at the top level",
                "`mtu` must be a number of bytes from 68 to 65535",
                "each entry of `dns` must be an address such as 192.0.2.53, not `here`",
                "`mirror.example.org` is not a registry URL",
                "`max-size` must be a size such as `10m`, not `big`",
                "unknown log option `tag`",
                "`size` must be a prefix length of a subnet within `10.0.0.0/8`, from 8 to 29",
            ],
        );
    }
}
