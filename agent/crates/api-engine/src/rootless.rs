//! Warnings about container settings that a rootless node cannot honor.

use wharfie_model::container::{ContainerSpec, NetworkMode};
use wharfie_runtime::ignored_limits;
use wharfie_sys::host_network::is_rootless;

/// Returns one warning per such setting, or none on a node that runs as root.
pub fn warnings(spec: &ContainerSpec) -> Vec<String> {
    let host_network = (is_rootless() && spec.network == NetworkMode::Host).then(|| {
        "on a rootless node, the network `host` is the node's own namespace, so its ports are not reachable from the host; publish them on another network".to_owned()
    });
    (host_network.into_iter())
        .chain(ignored_limits(&spec.resources))
        .collect()
}
