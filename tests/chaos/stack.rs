//! The stack under test, and its Compose file.
//!
//! Every service runs `app.sh` behind busybox's web server. A *store* appends each write to a file
//! and syncs it before it responds. There is one store for each kind of storage.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use crate::support::random::Random;

/// The image of all services but [`Service::Image`].
pub(crate) const IMAGE: &str = "app:1";
/// The same files, with `VOLUME /data`.
pub(crate) const IMAGE_WITH_VOLUME: &str = "app-with-volume:1";
/// The volume of [`Service::Named`].
pub(crate) const VOLUME: &str = "app_named";
/// Its second volume, which has every write too. It moves with [`VOLUME`], but is never restored.
pub(crate) const WAL_VOLUME: &str = "app_wal";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Service {
    /// Replicated and stateless. It reads a project file that only one host has.
    Web,
    /// Global. It passes each request on to `web`, by name.
    Edge,
    /// A store on two named volumes.
    Named,
    /// A store on an anonymous volume.
    Anonymous,
    /// A store on its image's `VOLUME`.
    Image,
    /// A store on a bind mount.
    Bind,
    /// A store on a volume whose `device` is a host directory.
    Device,
}

impl Service {
    pub(crate) const ALL: [Self; 7] = [
        Self::Web,
        Self::Edge,
        Self::Named,
        Self::Anonymous,
        Self::Image,
        Self::Bind,
        Self::Device,
    ];

    pub(crate) fn stores() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(|service| service.is_store())
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        (Self::ALL.into_iter()).find(|service| service.to_string() == name)
    }

    pub(crate) fn is_store(self) -> bool {
        !matches!(self, Self::Web | Self::Edge)
    }

    /// Returns the published port.
    pub(crate) fn port(self) -> u16 {
        8000 + self as u16
    }

    /// Returns the service's mount in the short syntax, and the options that it may have.
    fn mount(self) -> Option<(&'static str, &'static [&'static str])> {
        const VOLUME: &[&str] = &["", ":rw", ":nocopy", ":z"];
        const BIND: &[&str] = &[
            "",
            ":z",
            ":private",
            ":rprivate",
            ":slave",
            ":rslave",
            ":shared",
            ":rshared",
        ];
        match self {
            Self::Web => Some(("./conf:/conf", &[":ro", ":ro,z", ":ro,rslave"])),
            Self::Named => Some(("named:/data", VOLUME)),
            Self::Anonymous => Some(("/data", &[""])),
            Self::Bind => Some(("./bind:/data", BIND)),
            Self::Device => Some(("device:/data", VOLUME)),
            Self::Edge | Self::Image => None,
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// One version of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Definition {
    pub(crate) service: Service,
    pub(crate) version: usize,
    /// Whether the program exits at once.
    pub(crate) is_broken: bool,
    mount_options: &'static str,
    /// The `order` of `update_config`, if the service has one.
    order: Option<&'static str>,
    /// An attribute that must make no difference to the clients.
    attribute: &'static str,
}

impl Definition {
    pub(crate) fn generate(service: Service, version: usize, random: &mut Random) -> Self {
        const ATTRIBUTES: [&str; 5] = [
            "cap_drop: [ALL]",
            "mem_limit: 256m",
            "read_only: true",
            "stop_grace_period: 20s",
            "tmpfs: [/tmp]",
        ];
        let orders: &[_] = match service {
            Service::Web => &[None, Some("start-first"), Some("stop-first")],
            _ => &[None],
        };
        Self {
            service,
            version,
            is_broken: false,
            mount_options: (service.mount()).map_or("", |(_, options)| *random.pick(options)),
            order: *random.pick(orders),
            attribute: random.pick::<&str>(&ATTRIBUTES),
        }
    }
}

impl fmt::Display for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (service, version, options) = (self.service, self.version, self.mount_options);
        let broken = if self.is_broken { "broken " } else { "" };
        write!(f, "{broken}{service}{options} v{version}")?;
        self.order.map_or(Ok(()), |order| write!(f, " {order}"))
    }
}

/// What the user has asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stack {
    pub(crate) definitions: BTreeMap<Service, Definition>,
    /// The replicas of `web`.
    pub(crate) replicas: usize,
    /// The host that no store may use, so that it can leave the cluster.
    pub(crate) spare: usize,
}

impl Stack {
    pub(crate) fn generate(spare: usize, random: &mut Random) -> Self {
        let first = |service| (service, Definition::generate(service, 0, random));
        Self {
            definitions: Service::ALL.map(first).into(),
            replicas: 3,
            spare,
        }
    }

    pub(crate) fn define(&mut self, definition: &Definition) {
        (self.definitions).insert(definition.service, definition.clone());
    }

    /// Returns the Compose file of a project in this directory.
    pub(crate) fn file(&self, directory: &str) -> String {
        let mut file = "services:\n".to_owned();
        for definition in self.definitions.values() {
            let _ = writeln!(file, "  {}:", definition.service);
            for line in self.attributes(definition) {
                let _ = writeln!(file, "    {line}");
            }
        }
        let device = format!("{{type: none, o: bind, device: {directory}/device}}");
        file + &format!("volumes:\n  named:\n  wal:\n  device: {{driver_opts: {device}}}\n")
    }

    fn attributes(&self, definition: &Definition) -> Vec<String> {
        let Definition {
            service, version, ..
        } = definition;
        let image = match service {
            Service::Image => IMAGE_WITH_VOLUME,
            _ => IMAGE,
        };
        let command = if definition.is_broken {
            "'false'"
        } else {
            "httpd -f -h /www"
        };
        let mut deploy = vec![match service {
            Service::Web => format!("replicas: {}", self.replicas),
            Service::Edge => "mode: global".to_owned(),
            _ => format!(
                "placement: {{constraints: [node.hostname != node{}]}}",
                self.spare
            ),
        }];
        let update = |order| format!("update_config: {{order: {order}, monitor: 1s}}");
        deploy.extend(definition.order.map(update));
        let mut lines = vec![
            format!("image: {image}"),
            format!("command: {command}"),
            "init: true".to_owned(),
            "restart: unless-stopped".to_owned(),
            format!("environment: {{SERVICE: {service}, VERSION: '{version}'}}"),
            format!("ports: ['{}:80']", service.port()),
            // The long timeouts keep a busy machine from failing a check or cutting off a request.
            "healthcheck: {test: [CMD, nc, 127.0.0.1, '80', -e, 'true'], interval: 10s, \
             timeout: 1m, start_period: 1m, start_interval: 300ms}"
                .to_owned(),
            "x-wharfie: {drain_timeout: 20s}".to_owned(),
            format!("deploy: {{{}}}", deploy.join(", ")),
            definition.attribute.to_owned(),
        ];
        let wal = match service {
            Service::Named => ", 'wal:/wal'",
            _ => "",
        };
        let volumes = |(mount, _)| format!("volumes: ['{mount}{}'{wal}]", definition.mount_options);
        lines.extend(service.mount().map(volumes));
        lines
    }
}
