//! `HostConfig`: the client's values, plus the effective values of fields that the client omitted.

use std::collections::BTreeMap;

use wharfie_api_types::docker::config::{self, DeviceMapping, HostConfig, LogConfig, Ulimit};
use wharfie_model::container;
use wharfie_model::container::{
    ContainerSpec, HostAddress, Logging, NamespaceMode, NetworkMode, SeccompProfile,
};
use wharfie_model::service::{RestartCondition, RestartPolicy, ServiceMode};
use wharfie_runtime::spec::confinement::SystemPaths;

use super::view::{View, create_request};
use crate::docker::create::{DEFAULT_NETWORK, OWN_RUNTIME};
use crate::docker::{mounts, ports};

pub(super) fn host_config(view: &View<'_>) -> HostConfig {
    let service = view.container.spec();
    let auto_remove = matches!(service.mode, ServiceMode::Standalone { auto_remove: true });
    // dockerd returns only these two host defaults, not the name servers.
    let defaults = &view.details.defaults;
    let logging = defaults.logging.complete(&service.container.logging);
    let mut limits = service.container.ulimits.clone();
    defaults.complete_ulimits(&mut limits);
    let effective = HostConfig {
        restart_policy: restart_policy(&service.restart),
        auto_remove,
        log_config: log_config(&logging),
        ulimits: ulimits(&limits),
        ..host_config_of(&view.container.definition)
    };
    match create_request(view) {
        Some(body) => merge_requested(body.host_config, effective, &view.container.task.name),
        None => effective,
    }
}

/// Merges the client's values with the effective values of fields that the client omitted.
fn merge_requested(requested: HostConfig, effective: HostConfig, name: &str) -> HostConfig {
    let or = |requested: String, effective: String| {
        if requested.is_empty() {
            effective
        } else {
            requested
        }
    };
    let is_user_defined = !matches!(
        requested.network_mode.as_str(),
        "" | "default" | DEFAULT_NETWORK
    );
    // Docker returns the links of user-defined networks in `NetworkSettings`.
    let links = requested
        .links
        .filter(|links| !links.is_empty() && !is_user_defined);
    let link = |link: &String| match link.split_once(':') {
        Some((target, alias)) if !link.starts_with('/') => format!("/{target}:/{name}/{alias}"),
        None => format!("/{link}:/{name}/{link}"),
        Some(_) => link.clone(),
    };
    let mut ulimits = requested.ulimits;
    for limit in effective.ulimits {
        if !ulimits.iter().any(|own| own.name == limit.name) {
            ulimits.push(limit);
        }
    }
    let mut log_options = effective.log_config.config;
    log_options.extend(requested.log_config.config);
    HostConfig {
        log_config: LogConfig {
            r#type: or(requested.log_config.r#type, effective.log_config.r#type),
            config: log_options,
        },
        ulimits,
        network_mode: or(requested.network_mode, "default".to_owned()),
        links: links.map(|links| links.iter().map(link).collect()),
        cgroupns_mode: or(requested.cgroupns_mode, effective.cgroupns_mode),
        ipc_mode: or(requested.ipc_mode, effective.ipc_mode),
        runtime: or(requested.runtime, effective.runtime),
        shm_size: if requested.shm_size > 0 {
            requested.shm_size
        } else {
            effective.shm_size
        },
        // Without an explicit limit, swap equals the memory limit.
        memory_swap: match requested.memory_swap {
            0 => i64::try_from(requested.memory.saturating_mul(2)).unwrap_or(-1),
            swap => swap,
        },
        memory_swappiness: effective.memory_swappiness,
        pids_limit: effective.pids_limit,
        masked_paths: effective.masked_paths,
        readonly_paths: effective.readonly_paths,
        ..requested
    }
}

/// Returns the host config that would recreate the same container.
pub(in crate::docker) fn host_config_of(spec: &ContainerSpec) -> HostConfig {
    let (binds, mount_points) = mounts::to_docker(&spec.mounts);
    let non_empty = |list: &Vec<String>| Some(list.clone()).filter(|list| !list.is_empty());
    let limits = &spec.resources;
    let paths = SystemPaths::of(spec);
    HostConfig {
        binds: Some(binds).filter(|binds| !binds.is_empty()),
        mounts: mount_points,
        log_config: log_config(&spec.logging),
        network_mode: network_mode(spec),
        port_bindings: ports::to_docker(&spec.ports),
        annotations: spec.annotations.clone(),
        cap_add: non_empty(&spec.cap_add),
        cap_drop: non_empty(&spec.cap_drop),
        cgroupns_mode: namespace(&spec.cgroup, "private"),
        dns: spec.dns.iter().map(ToString::to_string).collect(),
        dns_options: spec.dns_options.clone(),
        dns_search: spec.dns_search.clone(),
        extra_hosts: non_empty(&spec.extra_hosts.iter().map(extra_host).collect()),
        group_add: non_empty(&spec.group_add),
        ipc_mode: namespace(&spec.ipc, "private"),
        oom_score_adj: spec.oom_score_adj.unwrap_or_default(),
        pid_mode: namespace(&spec.pid, ""),
        privileged: spec.privileged,
        readonly_rootfs: spec.read_only,
        security_opt: non_empty(&security_options(spec)),
        uts_mode: namespace(&spec.uts, ""),
        userns_mode: namespace(&spec.userns, ""),
        shm_size: spec.shm_size.unwrap_or(64 << 20),
        sysctls: spec.sysctls.clone(),
        runtime: OWN_RUNTIME.to_owned(),
        cpu_shares: limits.cpu_shares.unwrap_or_default(),
        memory: limits.memory_limit.unwrap_or_default(),
        nano_cpus: limits
            .cpu_limit_millis
            .unwrap_or_default()
            .saturating_mul(1_000_000),
        cgroup_parent: spec.cgroup_parent.clone().unwrap_or_default(),
        blkio_weight: limits.blkio_weight.unwrap_or_default(),
        cpu_period: limits.cpu_period.unwrap_or_default(),
        cpu_quota: limits.cpu_quota.unwrap_or_default(),
        cpu_realtime_period: limits.cpu_rt_period.unwrap_or_default(),
        cpu_realtime_runtime: limits
            .cpu_rt_runtime
            .and_then(|micros| u64::try_from(micros).ok())
            .unwrap_or_default(),
        cpuset_cpus: limits.cpuset.clone().unwrap_or_default(),
        cpuset_mems: limits.cpuset_mems.clone().unwrap_or_default(),
        devices: spec.devices.iter().map(device).collect(),
        device_cgroup_rules: non_empty(&spec.device_cgroup_rules),
        memory_reservation: limits.memory_soft_limit.unwrap_or_default(),
        memory_swap: limits.memory_swap.unwrap_or_default(),
        memory_swappiness: limits
            .memory_swappiness
            .and_then(|value| i64::try_from(value).ok()),
        oom_kill_disable: spec.oom_kill_disable,
        init: spec.init.then_some(true),
        pids_limit: limits.pids_limit,
        ulimits: ulimits(&spec.ulimits),
        masked_paths: Some(paths.masked),
        readonly_paths: Some(paths.read_only),
        ..HostConfig::default()
    }
}

fn ulimits(limits: &BTreeMap<String, container::Ulimit>) -> Vec<Ulimit> {
    let limit = |(name, limit): (&String, &container::Ulimit)| Ulimit {
        name: name.clone(),
        hard: limit.hard,
        soft: limit.soft,
    };
    limits.iter().map(limit).collect()
}

fn device(device: &container::Device) -> DeviceMapping {
    DeviceMapping {
        path_on_host: device.source.clone(),
        path_in_container: device.target.clone(),
        cgroup_permissions: device.permissions.clone(),
    }
}

pub fn log_config(logging: &Logging) -> LogConfig {
    let size = logging
        .max_size
        .map(|size| ("max-size".to_owned(), size_text(size)));
    let files = logging
        .max_file
        .map(|count| ("max-file".to_owned(), count.to_string()));
    LogConfig {
        r#type: logging.driver_name().to_owned(),
        config: size
            .into_iter()
            .chain(files)
            .chain(logging.options.clone())
            .collect(),
    }
}

/// Formats a size in its shortest form, e.g. `10m`.
fn size_text(bytes: u64) -> String {
    match bytes {
        0 => "0".to_owned(),
        _ if bytes.is_multiple_of(1 << 20) => format!("{}m", bytes >> 20),
        _ if bytes.is_multiple_of(1 << 10) => format!("{}k", bytes >> 10),
        _ => bytes.to_string(),
    }
}

fn restart_policy(policy: &RestartPolicy) -> config::RestartPolicy {
    let name = match policy.condition {
        RestartCondition::Never => "no",
        RestartCondition::OnFailure => "on-failure",
        RestartCondition::Always => "always",
        RestartCondition::UnlessStopped => "unless-stopped",
    };
    config::RestartPolicy {
        name: name.to_owned(),
        maximum_retry_count: policy.max_attempts,
    }
}

pub(super) fn network_mode(spec: &ContainerSpec) -> String {
    match &spec.network {
        NetworkMode::Host => "host".to_owned(),
        NetworkMode::None => "none".to_owned(),
        NetworkMode::Container(name) | NetworkMode::Service(name) => format!("container:{name}"),
        NetworkMode::Attached(attachments) => attachments
            .first()
            .map_or(DEFAULT_NETWORK, |attachment| &attachment.network)
            .to_owned(),
    }
}

fn namespace(mode: &NamespaceMode, private: &str) -> String {
    match mode {
        NamespaceMode::Private => private.to_owned(),
        NamespaceMode::Host => "host".to_owned(),
        NamespaceMode::Shareable => "shareable".to_owned(),
        NamespaceMode::Container(name) | NamespaceMode::Service(name) => {
            format!("container:{name}")
        }
    }
}

fn extra_host((name, address): &(String, HostAddress)) -> String {
    match address {
        HostAddress::Address(address) => format!("{name}:{address}"),
        HostAddress::Gateway => format!("{name}:host-gateway"),
    }
}

fn security_options(spec: &ContainerSpec) -> Vec<String> {
    let security = &spec.security;
    let privileges = security
        .no_new_privileges
        .map(|set| format!("no-new-privileges:{set}"));
    let seccomp = match &security.seccomp {
        SeccompProfile::Default => None,
        SeccompProfile::Unconfined => Some("seccomp=unconfined".to_owned()),
        SeccompProfile::Custom(profile) => Some(format!("seccomp={profile}")),
    };
    let apparmor = security
        .apparmor
        .as_ref()
        .map(|profile| format!("apparmor={profile}"));
    privileges
        .into_iter()
        .chain(seccomp)
        .chain(apparmor)
        .collect()
}
