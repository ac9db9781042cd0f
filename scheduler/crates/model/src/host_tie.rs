//! What a container takes from its host besides data, so that it would behave differently on another one.
//!
//! A Compose file is written for one host, and does not say which of its services depend on that. This module reads it
//! from the definition. Placement, the update order and the data rules all classify a mount through [`PathKind`].

use std::fmt;
use std::net::IpAddr;
use std::path::Path;

use super::container::{ContainerSpec, HostAddress, MountSource, NamespaceMode, NetworkMode};
use super::service::{Placement, ServiceMode, ServiceSpec};
use super::stack_directory::COPY_ROOT;

/// The constraint of a service that needs the engine's socket. Only a manager's socket shows the containers of all nodes.
const ON_MANAGER: &str = "node.role==manager";

const ENGINE_SOCKETS: [&str; 4] = [
    "/run/docker.sock",
    "/run/wharfie/wharfie.sock",
    "/var/run/docker.sock",
    "/var/run/wharfie/wharfie.sock",
];
/// Every host has these, and one host's are as good as another's.
const COMMON_TREES: [&str; 14] = [
    "/dev/fuse",
    "/dev/net/tun",
    "/dev/null",
    "/dev/random",
    "/dev/urandom",
    "/dev/zero",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/resolv.conf",
    "/etc/ssl/certs",
    "/etc/timezone",
    "/lib/modules",
    "/sys/fs/cgroup",
    "/usr/share/zoneinfo",
];
/// Programs keep their sockets and locks here, and expect other programs to find them.
const RUNTIME_TREES: [&str; 3] = ["/dev/shm", "/run", "/var/run"];
/// These and their contents describe the host.
const SYSTEM_TREES: [&str; 6] = [
    "/etc/group",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/passwd",
    "/proc",
    "/sys",
];
/// These describe the host, but a project may keep data inside them.
const SYSTEM_DIRECTORIES: [&str; 3] = ["/", "/etc", "/var/log"];

/// What the source of a bind mount or a device is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathKind {
    /// Files of the project or of its programs.
    Data,
    EngineSocket,
    /// The same on every host, such as `/etc/localtime`.
    Common,
    /// A place for sockets and locks, such as `/run/postgresql`.
    Runtime,
    Device,
    /// A description of the host, such as `/proc`.
    System,
}

impl PathKind {
    pub fn of(path: &str) -> Self {
        let path = Path::new(path);
        let is_among = |paths: &[&str]| paths.iter().any(|other| path == Path::new(other));
        let is_inside = |trees: &[&str]| trees.iter().any(|tree| path.starts_with(tree));
        if is_among(&ENGINE_SOCKETS) {
            Self::EngineSocket
        } else if is_inside(&COMMON_TREES) || is_inside(&[COPY_ROOT]) {
            Self::Common
        } else if is_inside(&["/run/media"]) {
            // Desktops mount removable disks there.
            Self::Data
        } else if is_inside(&RUNTIME_TREES) || is_among(&["/tmp"]) {
            Self::Runtime
        } else if is_inside(&["/dev"]) {
            Self::Device
        } else if is_inside(&SYSTEM_TREES) || is_among(&SYSTEM_DIRECTORIES) {
            Self::System
        } else {
            Self::Data
        }
    }
}

/// A reason why a container needs a particular host. Its display text follows the name of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostTie {
    Network,
    Processes,
    Device(String),
    /// A port that only the container's own node publishes is bound to this address.
    Address(IpAddr),
    /// `extra_hosts` has a name for `host-gateway`.
    Gateway(String),
    Files(String),
}

impl fmt::Display for HostTie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Network => f.write_str("uses the host's network"),
            Self::Processes => f.write_str("shares a namespace with the host's processes"),
            Self::Device(name) => write!(f, "uses the device {name}"),
            Self::Address(address) => write!(f, "publishes a port on {address}"),
            Self::Gateway(name) => write!(f, "reaches the host as {name}"),
            Self::Files(path) => write!(f, "mounts the host's {path}"),
        }
    }
}

impl ContainerSpec {
    /// Returns the first reason why the container needs a particular host.
    pub fn host_tie(&self) -> Option<HostTie> {
        let device = || {
            let vendor_devices = self.vendor_devices.iter().map(String::as_str);
            let name = self.host_devices().chain(vendor_devices).next()?;
            Some(HostTie::Device(name.to_owned()))
        };
        let address = || {
            let own = self.ports.iter().filter(|port| !port.is_ingress());
            let mut addresses = own.filter_map(|port| port.host_ip);
            (addresses.find(|address| !address.is_unspecified())).map(HostTie::Address)
        };
        let gateway = || {
            let mut hosts = self.extra_hosts.iter();
            let (name, _) = hosts.find(|(_, address)| *address == HostAddress::Gateway)?;
            Some(HostTie::Gateway(name.clone()))
        };
        let files = || {
            let (path, _) = (self.bind_sources(PathKind::System))
                .chain(self.bind_sources(PathKind::Runtime))
                .next()?;
            Some(HostTie::Files(path.to_owned()))
        };
        if self.network == NetworkMode::Host {
            Some(HostTie::Network)
        } else if self.pid == NamespaceMode::Host || self.ipc == NamespaceMode::Host {
            Some(HostTie::Processes)
        } else {
            device().or_else(address).or_else(gateway).or_else(files)
        }
    }

    /// Returns the paths of the devices that not every host has.
    pub fn host_devices(&self) -> impl Iterator<Item = &str> {
        let declared = self.devices.iter().map(|device| device.source.as_str());
        let mounted = self.bind_sources(PathKind::Device).map(|(path, _)| path);
        (declared.filter(|path| PathKind::of(path) != PathKind::Common)).chain(mounted)
    }

    pub fn mounts_engine_socket(&self) -> bool {
        self.bind_sources(PathKind::EngineSocket).next().is_some()
    }

    /// Returns whether one of two containers can put a socket or a lock where the other one looks for it.
    pub fn shares_runtime_directory(&self, other: &Self) -> bool {
        // `/var/run` is a link to `/run`.
        fn resolved(path: &str) -> &Path {
            let path = Path::new(path);
            (path
                .strip_prefix("/var")
                .or_else(|_| path.strip_prefix("/")))
            .unwrap_or(path)
        }
        self.bind_sources(PathKind::Runtime).any(|(own, writes)| {
            let mut others = other.bind_sources(PathKind::Runtime);
            others.any(|(path, other_writes)| {
                let (own, path) = (resolved(own), resolved(path));
                (writes || other_writes) && (own.starts_with(path) || path.starts_with(own))
            })
        })
    }

    /// Returns the sources of the bind mounts of one kind, each with whether it is writable.
    fn bind_sources(&self, kind: PathKind) -> impl Iterator<Item = (&str, bool)> {
        self.mounts
            .iter()
            .filter_map(move |mount| match &mount.source {
                MountSource::Bind { path, .. }
                    if PathKind::of(path) == kind && !self.is_shared_bind(mount) =>
                {
                    Some((path.as_str(), !mount.read_only))
                }
                _ => None,
            })
    }
}

impl ServiceSpec {
    /// Returns whether the definition says where the containers run. Its author has then thought of several hosts.
    pub fn has_own_placement(&self) -> bool {
        self.placement != Placement::default()
            || self.mode.is_on_each_node()
            || matches!(self.mode, ServiceMode::Standalone { .. })
    }

    /// Returns whether the service runs on a manager although no constraint says so.
    pub fn needs_manager(&self) -> bool {
        self.container.mounts_engine_socket()
            && !self.has_own_placement()
            && self.container.host_tie().is_none()
    }

    /// Returns the text of all constraints: [`Self::own_constraints`], and the limit of the stack.
    pub fn constraints(&self) -> impl Iterator<Item = &str> {
        let limit = self.node_limit.as_ref().map(|limit| limit.as_str());
        self.own_constraints().chain(limit)
    }

    /// Returns the placement constraints, including the one that [`Self::needs_manager`] implies.
    pub fn own_constraints(&self) -> impl Iterator<Item = &str> {
        let written = self.placement.constraints.iter().map(String::as_str);
        written.chain(self.needs_manager().then_some(ON_MANAGER))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::Mount;

    fn mounting(mount: &str) -> ContainerSpec {
        let path = mount.trim_end_matches(":ro");
        ContainerSpec {
            mounts: vec![Mount {
                target: "/mnt".into(),
                read_only: path != mount,
                source: MountSource::Bind {
                    path: path.into(),
                    create: true,
                    propagation: None,
                    recursive: true,
                    writable_below: false,
                },
            }],
            ..ContainerSpec::default()
        }
    }

    #[test]
    fn only_paths_that_differ_between_hosts_are_ties() {
        for (path, expected) in [
            ("/", Some("mounts the host's /")),
            ("/proc", Some("mounts the host's /proc")),
            ("/run/dbus", Some("mounts the host's /run/dbus")),
            ("/dev/dri", Some("uses the device /dev/dri")),
            ("/dev/net/tun", None),
            ("/etc/localtime", None),
            ("/proc/wharfie-copy/nginx.conf", None),
            ("//var/run/docker.sock", None),
            ("/run/wharfie/wharfie.sock", None),
            ("/etc/nginx", None),
            ("/run/media/disk", None),
            ("/running", None),
        ] {
            let tie = mounting(path).host_tie().map(|tie| tie.to_string());
            assert_eq!(tie.as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn a_runtime_directory_is_shared_if_one_container_can_write_to_it() {
        for (one, other, expected) in [
            ("/var/run/postgresql", "/run/postgresql:ro", true),
            ("/run/app/sockets", "/run/app", true),
            ("/run/dbus:ro", "/run/dbus:ro", false),
            ("/run/one", "/run/two", false),
            ("/run/docker.sock", "/run/docker.sock", false),
        ] {
            let (one, other) = (mounting(one), mounting(other));
            assert_eq!(one.shares_runtime_directory(&other), expected, "{one:?}");
            assert_eq!(other.shares_runtime_directory(&one), expected, "{one:?}");
        }
    }
}
