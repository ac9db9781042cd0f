//! The networks, volumes, secrets and configs that a scope may declare and use.

use ipnet::IpNet;
use wharfie_model::backup::BackupPolicy;
use wharfie_model::content::ContentSpec;
use wharfie_model::content_template::is_template;
use wharfie_model::network::{Ipv6Pool, Network, NetworkSpec};
use wharfie_model::scope::GrantKind;
use wharfie_model::volume::VolumeSpec;

use super::review::{Kind, Owner, Review};
use crate::control_plane::history;
use crate::state::State;

/// The options that affect only the traffic within a network.
const NETWORK_OPTIONS: [&str; 3] = [
    "encrypted",
    "com.docker.network.driver.mtu",
    "com.docker.network.bridge.enable_icc",
];

/// Returns the definition that new containers get.
pub(super) fn latest_spec(network: &Network) -> &NetworkSpec {
    &network.successor.as_deref().unwrap_or(network).spec
}

pub(super) fn network(review: &mut Review<'_>, spec: &NetworkSpec) {
    review.about("network", &spec.name);
    if spec.external {
        review.require("an external network", Kind::Network.grant(&spec.name));
    } else {
        review.declares(Kind::Network, &spec.name);
        network_settings(review, spec);
    }
}

/// Checks a network that a service joins. An administrator may have defined one of the stack's own.
pub(super) fn used_network(review: &mut Review<'_>, name: &str) {
    review.uses(Kind::Network, name);
    let state = review.state;
    if is_inherited(review, Kind::Network, name)
        && let Some(network) = state.network_named(name)
    {
        network_settings(review, latest_spec(network));
    }
}

fn network_settings(review: &mut Review<'_>, spec: &NetworkSpec) {
    let NetworkSpec {
        name,
        driver,
        driver_opts,
        labels,
        internal: _,
        attachable: _,
        enable_ipv6: _,
        ipv6_only: _,
        external: _,
        subnet,
        // The control plane refuses a gateway outside the subnet.
        gateway: _,
        ip_range,
        ipv6:
            Ipv6Pool {
                subnet: subnet_v6,
                gateway: _,
                ip_range: ip_range_v6,
            },
        aux_addresses: _,
    } = spec;
    review.labels(labels);
    let is_harmless = |option: &String| NETWORK_OPTIONS.contains(&option.as_str());
    if !driver.has_bridge() || !driver_opts.keys().all(is_harmless) {
        let what = format!("the `driver` or `driver_opts` of `{name}`");
        review.require(what, GrantKind::DriverOptions.of(name));
    }
    // A subnet becomes a route of the host, and would draw the traffic for those addresses.
    let ipv4 = [subnet, ip_range].into_iter().flatten().copied();
    let ipv6 = [subnet_v6, ip_range_v6].into_iter().flatten().copied();
    for subnet in ipv4.map(IpNet::V4).chain(ipv6.map(IpNet::V6)) {
        let grant = GrantKind::Subnet.of(subnet.to_string());
        review.require(format!("the subnet {subnet}"), grant);
    }
}

pub(super) fn volume(review: &mut Review<'_>, spec: &VolumeSpec) {
    let VolumeSpec {
        name,
        driver: _,
        driver_opts: _,
        labels,
        external,
        shared,
        backup,
        // Its snapshots stay next to the volume.
        snapshot_before_update: _,
        set_aside_from,
        is_for_bind,
    } = spec;
    if is_template(name) {
        used_template(review, name);
    } else if *external {
        review.require("an external volume", Kind::Volume.grant(name));
    } else {
        review.declares(Kind::Volume, name);
    }
    review.labels(labels);
    if !spec.is_plain() || *shared {
        storage(review, name);
    }
    // Backups fill the cluster's repository, and a shorter policy deletes the earlier ones.
    let is_set_here = !*external || sets_backup(review.state, &review.declared.name, spec);
    let stored = review.state.volumes.get(name).filter(|_| is_set_here);
    let has_other_backup = stored.and_then(|it| it.spec.backup.as_ref()) != backup.as_ref();
    if has_other_backup {
        review.require("a change of `backup`", GrantKind::Backups.alone());
    }
    if set_aside_from.is_some() || *is_for_bind {
        review.forbid("the data of another volume or path");
    }
}

/// Checks a volume that a service mounts. An administrator may have defined one of the stack's own.
pub(super) fn used_volume(review: &mut Review<'_>, name: &str) {
    if is_template(name) {
        return used_template(review, name);
    }
    review.uses(Kind::Volume, name);
    let is_special = (review.state.volumes.get(name)).is_some_and(|it| !it.spec.is_plain());
    if is_special && is_inherited(review, Kind::Volume, name) {
        storage(review, name);
    }
}

/// A template is expanded after the deployment, and may become any name that begins like it.
fn used_template(review: &mut Review<'_>, name: &str) {
    let start = name.split("{{").next().unwrap_or_default();
    let grant = Kind::Volume.grant(&format!("{start}*"));
    review.require(format!("the volumes `{name}`"), grant);
    let fields = ["{{.Task.Slot}}", "{{.Node.Hostname}}", "{{.Node.ID}}"];
    let sample = (fields.iter()).fold(name.to_owned(), |name, field| name.replace(field, "1"));
    review.plain_name(&sample);
}

fn storage(review: &mut Review<'_>, name: &str) {
    let what = format!("the `driver` or `driver_opts` of `{name}`");
    review.require(what, GrantKind::DriverOptions.of(name));
}

/// Returns whether the stack owns an object that is neither declared nor granted.
fn is_inherited(review: &Review<'_>, kind: Kind, name: &str) -> bool {
    review.owner(kind, name) == Owner::ThisStack
        && !review.is_declared(kind, name)
        && !review.scope.allows(&kind.grant(name))
}

pub(super) fn content(review: &mut Review<'_>, kind: Kind, spec: &ContentSpec) {
    let ContentSpec {
        name,
        labels,
        external,
        content: _,
        // A template reads only what its service is granted.
        is_template: _,
    } = spec;
    review.about(kind.as_str(), name).labels(labels);
    if *external {
        review.require(format!("an external {}", kind.as_str()), kind.grant(name));
    } else {
        review.declares(kind, name);
    }
}

/// Returns whether a stack decides on the `backup` of an external volume: it has one, or has just dropped it.
pub(crate) fn sets_backup(state: &State, stack: &str, external: &VolumeSpec) -> bool {
    external.backup.is_some() || deployed_backup(state, stack, &external.name).is_some()
}

pub(crate) fn deployed_backup<'a>(
    state: &'a State,
    stack: &'a str,
    volume: &str,
) -> Option<&'a BackupPolicy> {
    let mut declared = history::deployments(state, stack)
        .last()?
        .definition
        .volumes
        .values();
    declared.find(|it| it.name == volume)?.backup.as_deref()
}
