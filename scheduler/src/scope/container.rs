//! The attributes of a container that a scope may set.

use std::net::IpAddr;

use wharfie_model::container::{
    ContainerSpec, Device, Hook, Logging, NamespaceMode, NetworkAttachment, NetworkMode,
    PublishedPort, Resources, SeccompProfile, Security, Ulimit,
};
use wharfie_model::log_driver;
use wharfie_model::scope::GrantKind;

use super::review::{Kind, Review};
use super::{mounts, resources};

/// What every container has, and what a file may add again after `cap_drop: [ALL]`.
#[rustfmt::skip]
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD",
    "NET_BIND_SERVICE", "NET_RAW", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
];

/// The limits that cannot put a process ahead of others, as `nice` and `rtprio` do.
#[rustfmt::skip]
const ULIMITS: [&str; 13] = [
    "as", "core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nofile", "nproc", "rss", "sigpending", "stack",
];

pub(super) fn review(review: &mut Review<'_>, container: &ContainerSpec) {
    let ContainerSpec {
        // The API admits images, and sets their pins.
        image: _,
        platform: _,
        pull_policy: _,
        pin: _,
        mount_pins: _,
        entrypoint: _,
        command: _,
        environment: _,
        working_dir: _,
        user: _,
        group_add: _,
        hostname: _,
        domainname: _,
        labels,
        annotations,
        tty: _,
        console_size: _,
        stdin_open: _,
        stdin_once: _,
        init: _,
        stop_signal: _,
        stop_grace: _,
        network,
        ports,
        expose: _,
        dns,
        dns_search: _,
        dns_options: _,
        extra_hosts: _,
        // A link resolves only on a network that both containers have joined.
        links: _,
        mounts,
        bind_copies,
        // Their mounts are checked like any other.
        shared_binds: _,
        on_node_loss: _,
        volumes_from,
        secrets,
        configs,
        read_only: _,
        shm_size: _,
        healthcheck: _,
        post_start,
        pre_stop,
        logging,
        resources,
        ulimits,
        // The runtime sets only the sysctls of the container's own namespaces.
        sysctls: _,
        devices,
        vendor_devices,
        device_cgroup_rules,
        cap_add,
        cap_drop: _,
        privileged,
        security,
        ipc,
        pid,
        uts,
        cgroup,
        userns,
        cgroup_parent,
        oom_score_adj,
        oom_kill_disable,
        requested,
    } = container;
    review.labels(labels);
    review.labels(annotations);
    network_mode(review, network);
    // The node forwards the queries from the host's network.
    for server in dns {
        let grant = GrantKind::Fetch.of(server.to_string());
        review.require(format!("the name server {server}"), grant);
    }
    ports.iter().for_each(|it| port(review, it));
    (mounts.iter()).for_each(|it| mounts::mount(review, container, it));
    (bind_copies.iter()).for_each(|(path, it)| mounts::copy(review, container, path, it));
    (volumes_from.iter()).for_each(|it| mounts::volumes_from(review, it));
    (secrets.iter()).for_each(|it| mounts::file(review, Kind::Secret, it));
    (configs.iter()).for_each(|it| mounts::file(review, Kind::Config, it));
    (post_start.iter().chain(pre_stop)).for_each(|it| hook(review, it));
    log_settings(review, logging);
    limits(review, resources, ulimits);
    for Device {
        source,
        target,
        permissions: _,
    } in devices
    {
        device(review, source);
        review.plain_path(target);
    }
    vendor_devices.iter().for_each(|it| device(review, it));
    cap_add.iter().for_each(|it| capability(review, it));
    confinement(review, security);
    for (attribute, mode, kind) in [
        ("ipc", ipc, GrantKind::HostIpc),
        ("pid", pid, GrantKind::HostPid),
        ("uts", uts, GrantKind::HostUts),
        ("cgroup", cgroup, GrantKind::HostCgroup),
        ("userns_mode", userns, GrantKind::HostUserns),
    ] {
        namespace(review, attribute, mode, kind);
    }
    let has_rules = !device_cgroup_rules.is_empty();
    let is_protected = oom_score_adj.is_some_and(|score| score < 0);
    for (is_set, attribute, kind) in [
        (*privileged, "privileged", GrantKind::Privileged),
        (
            has_rules,
            "device_cgroup_rules",
            GrantKind::DeviceCgroupRules,
        ),
        (
            cgroup_parent.is_some(),
            "cgroup_parent",
            GrantKind::CgroupParent,
        ),
        (is_protected, "oom_score_adj", GrantKind::Priority),
        (*oom_kill_disable, "oom_kill_disable", GrantKind::Priority),
    ] {
        review.require_if(is_set, attribute, kind);
    }
    if requested.is_some() {
        review.forbid("a container of the Engine API");
    }
}

fn network_mode(review: &mut Review<'_>, mode: &NetworkMode) {
    match mode {
        NetworkMode::Attached(all) => all.iter().for_each(|it| attachment(review, it)),
        NetworkMode::Host => review.require("`network_mode: host`", GrantKind::HostNetwork.alone()),
        // `sharing` reviews that service.
        NetworkMode::None | NetworkMode::Service(_) => {}
        NetworkMode::Container(name) => review.forbid(format!("the network of container `{name}`")),
    }
}

fn attachment(review: &mut Review<'_>, attachment: &NetworkAttachment) {
    let NetworkAttachment {
        network,
        aliases: _,
        ipv4_address: _,
        ipv6_address: _,
        link_local_ips,
        mac_address: _,
        priority: _,
        gateway_priority: _,
        interface_name,
    } = attachment;
    resources::used_network(review, network);
    let routable = link_local_ips.iter().filter(|address| match address {
        IpAddr::V4(address) => !address.is_link_local(),
        IpAddr::V6(address) => !address.is_unicast_link_local(),
    });
    for address in attachment.fixed_addresses().chain(routable.copied()) {
        let subnet = ipnet::IpNet::from(address).to_string();
        review.require(
            format!("the address {address}"),
            GrantKind::Subnet.of(subnet),
        );
    }
    if let Some(name) = interface_name {
        review.plain_name(name);
    }
}

fn port(review: &mut Review<'_>, port: &PublishedPort) {
    let PublishedPort {
        host_ip: _,
        published,
        target,
        protocol,
        mode: _,
        source_ranges: _,
    } = port;
    let range = match *published {
        None | Some((0, 0)) => {
            let what = format!("a random host port for port {target}");
            return review.require(what, GrantKind::RandomPorts.alone());
        }
        Some((first, last)) if first == last => first.to_string(),
        Some((first, last)) => format!("{first}-{last}"),
    };
    let ports = format!("{range}/{}", protocol.as_str());
    review.require(format!("the host port {ports}"), GrantKind::Port.of(&ports));
}

fn hook(review: &mut Review<'_>, hook: &Hook) {
    let Hook {
        command: _,
        user: _,
        privileged,
        working_dir: _,
        environment: _,
    } = hook;
    if *privileged {
        review.require("a privileged hook", GrantKind::Privileged.alone());
    }
}

/// A driver that forwards writes to the host's journal, or to any socket of the host.
fn log_settings(review: &mut Review<'_>, logging: &Logging) {
    let Logging {
        driver: _,
        max_size: _,
        max_file: _,
        requested,
        options,
    } = logging;
    let local_options = log_driver::option_names("json-file");
    let has_local_options = (options.keys()).all(|name| local_options.contains(&name.as_str()));
    let driver = match requested.as_deref() {
        None | Some("" | "json-file" | "local" | "none") if has_local_options => return,
        // The options are merged with the options of the host's default driver.
        None | Some("") => "syslog",
        Some(driver) => driver,
    };
    let what = format!("the log driver `{driver}`");
    review.require(what, GrantKind::LogDriver.of(driver));
}

pub(super) fn limits<'a>(
    review: &mut Review<'_>,
    resources: &Resources,
    ulimits: impl IntoIterator<Item = (&'a String, &'a Ulimit)>,
) {
    let Resources {
        cpu_limit_millis: _,
        cpu_reservation_millis: _,
        memory_limit: _,
        memory_reservation: _,
        memory_soft_limit: _,
        generic_reservations,
        memory_swap: _,
        memory_swappiness: _,
        pids_limit: _,
        cpu_shares: _,
        cpu_period: _,
        cpu_quota: _,
        cpu_rt_period,
        cpu_rt_runtime,
        cpuset: _,
        cpuset_mems: _,
        blkio_weight: _,
        block_devices,
    } = resources;
    (generic_reservations.keys()).for_each(|kind| device(review, kind));
    (block_devices.iter()).for_each(|limit| device(review, &limit.path));
    let is_real_time = cpu_rt_period.is_some() || cpu_rt_runtime.is_some();
    review.require_if(is_real_time, "cpu_rt_runtime", GrantKind::Priority);
    for (name, _) in ulimits {
        let is_other = !ULIMITS.contains(&name.as_str());
        review.require_if(is_other, &format!("ulimits.{name}"), GrantKind::Priority);
    }
}

fn device(review: &mut Review<'_>, name: &str) {
    review.require(format!("the device {name}"), GrantKind::Device.of(name));
}

fn capability(review: &mut Review<'_>, name: &str) {
    let grant = GrantKind::Capability.of(name);
    let is_default = |default: &&str| GrantKind::Capability.of(*default) == grant;
    if !DEFAULT_CAPABILITIES.iter().any(is_default) {
        review.require(format!("the capability {name}"), grant);
    }
}

fn confinement(review: &mut Review<'_>, security: &Security) {
    let Security {
        no_new_privileges: _,
        seccomp,
        unconfined_system_paths,
        masked_paths,
        read_only_paths,
        apparmor,
        // No container has an SELinux context.
        disables_selinux: _,
    } = security;
    let has_profile = *seccomp != SeccompProfile::Default;
    let has_paths = *unconfined_system_paths || masked_paths.is_some() || read_only_paths.is_some();
    review.require_if(has_profile, "seccomp", GrantKind::Seccomp);
    review.require_if(has_paths, "systempaths", GrantKind::SystemPaths);
    review.require_if(apparmor.is_some(), "apparmor", GrantKind::Apparmor);
}

fn namespace(review: &mut Review<'_>, attribute: &str, mode: &NamespaceMode, kind: GrantKind) {
    match mode {
        NamespaceMode::Private | NamespaceMode::Shareable => {}
        NamespaceMode::Host => review.require(format!("`{attribute}: host`"), kind.alone()),
        // `sharing` reviews that service.
        NamespaceMode::Service(_) if matches!(kind, GrantKind::HostIpc | GrantKind::HostPid) => {}
        NamespaceMode::Service(name) | NamespaceMode::Container(name) => {
            review.forbid(format!("the `{attribute}` namespace of `{name}`"));
        }
    }
}
