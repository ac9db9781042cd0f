//! The reasons why the old container of a slot has to stop before the new one starts.
//!
//! | reason | applies |
//! |---|---|
//! | a fixed host port, address or name; the host's network | always: two containers cannot share them |
//! | files, devices or a network namespace that both would use | without `update_config`: a program may not expect a second instance to use them |
//! | a host port from a range | without `update_config`: the new container would get another port |
//!
//! If none of them applies and there is no `update_config`, the new container serves before the old
//! one stops.

use std::fmt;

use super::container::{ContainerSpec, MountSource, NetworkMode, PublishedPort};
use super::host_tie::PathKind;
use super::service::{Service, ServiceMode, ServiceSpec, UpdateOrder};

/// A reason to stop first. Its display text completes the sentence "the old container stops first,
/// because …".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopFirstReason {
    ContainerName,
    HostPort,
    /// The host port is chosen from a range.
    PortRange,
    HostNetwork,
    Address,
    /// The only replica has no virtual IP on this network.
    NoVirtualIp(String),
    /// The final name of a writable volume.
    Volume(String),
    /// A writable host path.
    Path(String),
    VolumesFrom,
    AnonymousVolume,
    Device,
    SharedNetwork,
    /// It is a job, or another service waits for its completion.
    OneShot,
    /// `max_replicas_per_node`.
    ReplicasPerNode,
    /// The node lacks the capacity for both containers; holds the missing resource.
    NoRoom(String),
}

impl fmt::Display for StopFirstReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ContainerName => f.write_str("`container_name` is fixed"),
            Self::HostPort => f.write_str("both containers would need the same host port"),
            Self::PortRange => f.write_str("the new container would get another host port"),
            Self::HostNetwork => f.write_str("both containers would use the host's network"),
            Self::Address => f.write_str("its address is fixed"),
            Self::NoVirtualIp(network) => {
                write!(
                    f,
                    "the new container takes over its address on network `{network}`"
                )
            }
            Self::Volume(name) => write!(f, "it writes to the volume `{name}`"),
            Self::Path(path) => write!(f, "it may write to `{path}` on the host"),
            Self::VolumesFrom => f.write_str("it writes to the volumes of another container"),
            Self::AnonymousVolume => f.write_str("it takes over an anonymous volume"),
            Self::Device => f.write_str("it uses a host device"),
            Self::SharedNetwork => f.write_str("it shares the network of another container"),
            Self::OneShot => {
                f.write_str("a job or a migration must not run twice at the same time")
            }
            Self::ReplicasPerNode => f.write_str("its number of containers per node is limited"),
            Self::NoRoom(missing) => write!(f, "there is no capacity for both: {missing}"),
        }
    }
}

impl Service {
    /// Returns the reason why two containers of one slot cannot run concurrently, if any.
    pub fn exclusive(&self) -> Option<StopFirstReason> {
        let container = &self.spec.container;
        if self.spec.container_name.is_some() {
            return Some(StopFirstReason::ContainerName);
        }
        match &container.network {
            NetworkMode::Host => return Some(StopFirstReason::HostNetwork),
            NetworkMode::Attached(attachments) => {
                let is_fixed = attachments.iter().any(|attachment| {
                    attachment.has_fixed_address() || attachment.mac_address.is_some()
                });
                if is_fixed {
                    return Some(StopFirstReason::Address);
                }
            }
            NetworkMode::None | NetworkMode::Container(_) | NetworkMode::Service(_) => {}
        }
        let needs_same_port = self.has_fixed_port() || self.takes_port_from_range();
        needs_same_port.then_some(StopFirstReason::HostPort)
    }

    /// Returns whether the nodes are to publish a port that an old container may have bound itself,
    /// as one of a range.
    fn takes_port_from_range(&self) -> bool {
        let was_in_range = |port: &PublishedPort| {
            let Some(number) = port.ingress_port() else {
                return false;
            };
            (self.versions.iter())
                .filter(|(version, _)| **version != self.version)
                .flat_map(|(_, spec)| &spec.container.ports)
                .filter(|old| old.protocol == port.protocol)
                .filter_map(PublishedPort::host_range)
                .any(|range| range.contains(&number))
        };
        !self.rollout.is_finished() && self.spec.container.ports.iter().any(was_in_range)
    }

    /// Returns whether no host port would be left for a successor. A port range has a spare port
    /// only if it is larger than the service.
    fn has_fixed_port(&self) -> bool {
        // A Docker Compose container has bound its ports itself.
        let replaces_standalone = || {
            (self.versions.values()).any(|spec| matches!(spec.mode, ServiceMode::Standalone { .. }))
        };
        let uses_ingress = self.uses_ingress() && !replaces_standalone();
        let containers = match self.spec.mode {
            ServiceMode::Replicated { replicas } => replicas.max(1),
            ServiceMode::Global
            | ServiceMode::ReplicatedJob { .. }
            | ServiceMode::GlobalJob
            | ServiceMode::Standalone { .. } => 1,
        };
        self.spec.container.ports.iter().any(|port| {
            let is_fixed = port
                .published
                .is_some_and(|(first, last)| u32::from(last.saturating_sub(first)) < containers);
            is_fixed && !(uses_ingress && port.is_ingress())
        })
    }
}

impl ServiceSpec {
    /// Returns whether the definition allows the new container to serve before the old one stops.
    pub(crate) fn may_start_first(&self) -> bool {
        match &self.update {
            Some(update) => update.order == UpdateOrder::StartFirst,
            None => self.container_name.is_none() && shared_resource(self).is_none(),
        }
    }

    /// Returns the resource that two containers of a slot would share. Applies only without
    /// `update_config`.
    pub fn shared_resource(&self) -> Option<StopFirstReason> {
        match self.update {
            Some(_) => None,
            None => shared_resource(self),
        }
    }
}

/// The limit per node comes last, because it does not apply to a container that changes its node.
fn shared_resource(spec: &ServiceSpec) -> Option<StopFirstReason> {
    let is_limited = spec.placement.max_replicas_per_node > 0;
    shared_by(&spec.container).or(is_limited.then_some(StopFirstReason::ReplicasPerNode))
}

fn shared_by(container: &ContainerSpec) -> Option<StopFirstReason> {
    let writable = container.mounts.iter().filter(|mount| !mount.read_only);
    let mut files = writable.filter_map(|mount| match &mount.source {
        MountSource::Volume { name, .. } => Some(StopFirstReason::Volume(name.clone())),
        MountSource::Bind { path, .. } => {
            let is_state = !matches!(
                PathKind::of(path),
                PathKind::EngineSocket | PathKind::Common
            );
            is_state.then(|| StopFirstReason::Path(path.clone()))
        }
        // Leave this to the node: images declare such volumes, too.
        MountSource::Anonymous { .. } => None,
        MountSource::Image { .. } | MountSource::Tmpfs { .. } => None,
    });
    if let Some(reason) = files.next() {
        return Some(reason);
    }
    if container.volumes_from.iter().any(|from| !from.read_only) {
        return Some(StopFirstReason::VolumesFrom);
    }
    let has_device = !container.devices.is_empty() || !container.vendor_devices.is_empty();
    if has_device {
        return Some(StopFirstReason::Device);
    }
    match &container.network {
        NetworkMode::Container(_) | NetworkMode::Service(_) => Some(StopFirstReason::SharedNetwork),
        NetworkMode::Host => Some(StopFirstReason::HostNetwork),
        NetworkMode::None | NetworkMode::Attached(_) => {
            let mut ports = container.ports.iter();
            let has_range = ports.any(|port| port.host_range().is_some());
            has_range.then_some(StopFirstReason::PortRange)
        }
    }
}
