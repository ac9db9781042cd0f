//! Mounts of Docker's private directories, in which log shippers and monitors look for containers.

use std::path::Path;

use wharfie_model::host_tie::PathKind;

use super::{Linter, Rule, Service};
use crate::document::Node;

const LOGS: &str = "read the logs through the socket: mount /var/run/docker.sock, and use the program's Docker source, such as `docker_sd_configs` in Promtail";
const VOLUMES: &str =
    "mount the volumes by their names, or back them up with `x-wharfie: {backup: …}`";
const METRICS: &str = "for the usage of containers, set `metrics-addr` in agent.yaml and scrape the nodes; for anything else, mount /var/run/docker.sock";
const SOCKET: &str = "mount /var/run/docker.sock instead, and only those parts of this directory that the program needs";

impl Linter<'_> {
    pub(super) fn docker_directories(&mut self, service: &Service<'_>) {
        let mounts = service.items("volumes").iter();
        let binds = Vec::from_iter(mounts.filter(|it| it.get_str("type") == Some("bind")));
        let is_socket = |mount: &&&Node| {
            (mount.get_str("source")).is_some_and(|it| PathKind::of(it) == PathKind::EngineSocket)
        };
        let sockets = binds.iter().filter(is_socket);
        let sockets = Vec::from_iter(sockets.filter_map(|mount| mount.get_str("target")));
        for mount in &binds {
            let (Some(source), Some(target)) = (mount.get("source"), mount.get_str("target"))
            else {
                continue;
            };
            // wharfie would have to create the socket in the host's own directory.
            let has_socket = sockets.iter().any(|it| !Path::new(it).starts_with(target));
            let text = source.as_str().unwrap_or_default();
            let path = Path::new(text);
            let (lack, help) = if path.starts_with("/var/lib/docker/containers") {
                ("logs of wharfie's containers", LOGS)
            } else if path.starts_with("/var/lib/docker/volumes") {
                ("volumes of wharfie", VOLUMES)
            } else if path.starts_with("/var/lib/docker") {
                ("files of wharfie's containers", METRICS)
            } else if !has_socket && ["/run", "/var/run"].map(Path::new).contains(&path) {
                ("docker.sock for wharfie", SOCKET)
            } else {
                continue;
            };
            let title = format!(
                "service `{}` mounts {text}, which has no {lack}",
                service.name
            );
            if let Some(warning) = self.warn(service, Rule::DockerDirectory, source.span, title) {
                warning.set_help(help);
            }
        }
    }
}
