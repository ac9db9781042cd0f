//! Translates Docker's create request into a service with one container.
//!
//! Does no I/O: the caller provides names of networks and the image's exposed ports in [`CreateEnv`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use wharfie_api_types::docker::config::{
    self, Config, CreateBody, EndpointConfig, HealthConfig, HostConfig, LogConfig, NetworkingConfig,
};
use wharfie_model::container::{
    BlockLimit, BlockLimitKind, ContainerSpec, Device, HealthTest, Healthcheck, LogDriver, Logging,
    Mount, MountSource, NamespaceMode, NetworkAttachment, NetworkMode, PullPolicy, Resources,
    SeccompProfile, Security, Sibling, Ulimit, VolumesFrom,
};
use wharfie_model::device_request::DeviceRequest;
use wharfie_model::log_driver;
use wharfie_model::notation::option::{self, OptionError, SecurityOption};
use wharfie_model::notation::restart;
use wharfie_model::notation::{variable, volume};
use wharfie_model::service::{RestartCondition, RestartPolicy, ServiceMode, ServiceSpec};
use wharfie_sys::go_json::Document;

use super::{mounts, ports};
use crate::error::{EngineError, bad_request};

/// The name of the only runtime listed in `info` and `inspect`. The runtime is wharfie's own, but
/// clients expect the default runtime to have this name.
pub(crate) const OWN_RUNTIME: &str = "runc";

/// The network for containers that do not specify one.
pub const DEFAULT_NETWORK: &str = "bridge";

/// Docker's minimum for a memory limit.
const MIN_MEMORY_BYTES: u64 = 6 << 20;

/// Information from outside of the request.
pub(crate) struct CreateEnv<'a> {
    /// Resolves a name or id to the name of a network.
    pub(crate) network: &'a dyn Fn(&str) -> Option<String>,
    /// Resolves a name or id to the name of a container.
    pub(crate) container: &'a dyn Fn(&str) -> Option<String>,
    /// Resolves a name or id to a source for `VolumesFrom`: the id of a standalone container, because
    /// an unrelated one may get its name later, or the name of a service's container.
    pub(crate) volume_source: &'a dyn Fn(&str) -> Option<String>,
    /// The image's exposed ports (`80/tcp`), for `PublishAllPorts`.
    pub(crate) image_ports: &'a [String],
    /// Returns whether a volume plugin has this name.
    pub(crate) has_plugin: &'a dyn Fn(&str) -> bool,
}

/// Docker log drivers that wharfie does not support. It writes the output to files instead, as
/// `wharfie up` does.
const MISSING_LOG_DRIVERS: [&str; 7] = [
    "awslogs",
    "etwlogs",
    "fluentd",
    "gcplogs",
    "gelf",
    "logentries",
    "splunk",
];

/// The options of the drivers `json-file` and `local`. Source: moby `daemon/logger/jsonfilelog`, `ValidateLogOpt`.
const LOG_OPTIONS: [&str; 10] = [
    "max-file",
    "max-size",
    "compress",
    "labels",
    "labels-regex",
    "env",
    "env-regex",
    "tag",
    "mode",
    "max-buffer-size",
];

/// Matches the field names of a [`CreateBody`], whose `Config` is flattened.
pub(crate) fn match_create_fields(body: &mut Document) -> serde_json::Result<()> {
    body.match_fields::<Config>()?;
    body.match_field::<HostConfig>("HostConfig")?;
    body.match_field::<NetworkingConfig>("NetworkingConfig")
}

/// Returns warnings for the client about settings that wharfie replaces or cannot apply.
pub fn warnings(host: &HostConfig) -> Vec<String> {
    let is_label = |option: &String| option.starts_with("label") && !option.ends_with("disable");
    let without_effect = [
        ("`HostConfig.Cgroup`", !host.cgroup.is_empty()),
        ("`HostConfig.KernelMemory`", host.kernel_memory > 0),
        ("`HostConfig.KernelMemoryTCP`", host.kernel_memory_tcp > 0),
        (
            "An SELinux label",
            host.security_opt.iter().flatten().any(is_label),
        ),
    ];
    without_effect
        .into_iter()
        .filter(|(_, is_set)| *is_set)
        .map(|(setting, _)| format!("{setting} has no effect."))
        .chain(log_warnings(host))
        .chain(port_warning(host))
        .collect()
}

/// Warns about ports that cannot be published, in dockerd's wording.
fn port_warning(host: &HostConfig) -> Option<String> {
    let mode = host.network_mode.as_str();
    (matches!(mode, "host" | "none") && !host.port_bindings.is_empty())
        .then(|| format!("Published ports are discarded when using {mode} network mode"))
}

fn log_warnings(host: &HostConfig) -> Vec<String> {
    let driver = host.log_config.r#type.as_str();
    if !MISSING_LOG_DRIVERS.contains(&driver) {
        return (host.log_config.config.keys())
            .filter(|name| log_driver::ignores(driver, name))
            .map(|name| format!("The option `{name}` of the log driver `{driver}` has no effect."))
            .collect();
    }
    vec![format!(
        "The log driver `{driver}` is not supported: output is written to files."
    )]
}

/// Translates a create request into a standalone service.
///
/// # Errors
///
/// [`EngineError::BadRequest`] for invalid fields, and [`EngineError::NotImplemented`] for fields that
/// wharfie does not support. Both name the field.
pub(crate) fn service(
    name: Option<&str>,
    body: &CreateBody,
    env: &CreateEnv<'_>,
) -> Result<ServiceSpec, EngineError> {
    let (config, host) = (&body.config, &body.host_config);
    if config.image.is_empty() {
        return Err(bad_request(
            "the request does not specify an image: `Image` is empty",
        ));
    }
    check_supported(host)?;
    check_joined_network(body)?;
    let spec = ContainerSpec {
        network: network(body, env)?,
        ports: ports::parse(host, config, env.image_ports)?,
        mounts: mounts::parse(config, host)?,
        volumes_from: volumes_from(host, env)?,
        links: links(body, env)?,
        requested: body.to_record(),
        ..container(config, host)?
    };
    check_joined(&spec, env)?;
    if !matches!(host.volume_driver.as_str(), "" | "local") {
        refuse_volume_driver(&host.volume_driver, &spec, env)?;
    }
    Ok(ServiceSpec {
        name: name.unwrap_or_default().to_owned(),
        container: Arc::new(spec),
        mode: ServiceMode::Standalone {
            auto_remove: host.auto_remove,
        },
        restart: restart(host)?,
        ..ServiceSpec::default()
    })
}

/// After a 404, the docker CLI would assume a missing image.
fn no_such_container(name: &str) -> EngineError {
    bad_request(format!("No such container: {name}"))
}

/// Checks the containers whose namespaces are joined.
fn check_joined(spec: &ContainerSpec, env: &CreateEnv<'_>) -> Result<(), EngineError> {
    for mode in [&spec.pid, &spec.ipc, &spec.uts, &spec.cgroup] {
        if let NamespaceMode::Container(name) = mode {
            (env.container)(name).ok_or_else(|| no_such_container(name))?;
        }
    }
    Ok(())
}

/// Rejects fields that wharfie would have to ignore.
fn check_supported(host: &HostConfig) -> Result<(), EngineError> {
    let unsupported_fields = [
        (
            "Isolation",
            !matches!(host.isolation.as_str(), "" | "default"),
        ),
        (
            "Runtime",
            !matches!(host.runtime.as_str(), "" | OWN_RUNTIME),
        ),
        ("StorageOpt", !host.storage_opt.is_empty()),
        (
            "UsernsMode",
            !matches!(host.userns_mode.as_str(), "" | "host"),
        ),
    ];
    match unsupported_fields.iter().find(|(_, is_set)| *is_set) {
        Some((field, _)) => Err(EngineError::NotImplemented(format!(
            "`HostConfig.{field}` is not supported by wharfie"
        ))),
        None => Ok(()),
    }
}

/// Rejects settings that a container cannot have when it shares another container's network. The
/// error messages match Docker's.
fn check_joined_network(body: &CreateBody) -> Result<(), EngineError> {
    let (config, host) = (&body.config, &body.host_config);
    if !host.network_mode.starts_with("container:") {
        return Ok(());
    }
    let is_set = |list: &Option<Vec<String>>| list.iter().flatten().next().is_some();
    let conflicts = [
        (!config.hostname.is_empty(), "hostname and the network mode"),
        (
            is_set(&host.links),
            "container type network can't be used with links. This would result in undefined behavior",
        ),
        (!host.dns.is_empty(), "dns and the network mode"),
        (
            is_set(&host.extra_hosts),
            "custom host-to-IP mapping and the network mode",
        ),
        (
            !config.mac_address.is_empty(),
            "mac-address and the network mode",
        ),
        (
            !host.port_bindings.is_empty() || host.publish_all_ports,
            "port publishing and the container type network mode",
        ),
        (
            !config.exposed_ports.is_empty(),
            "port exposing and the container type network mode",
        ),
    ];
    match conflicts.iter().find(|(is_set, _)| *is_set) {
        Some((_, text)) => Err(bad_request(format!("conflicting options: {text}"))),
        None => Ok(()),
    }
}

/// Rejects any volume driver other than `local`. The driver has no effect if there are no volumes.
fn refuse_volume_driver(
    driver: &str,
    spec: &ContainerSpec,
    env: &CreateEnv<'_>,
) -> Result<(), EngineError> {
    let is_volume = |mount: &Mount| {
        matches!(
            mount.source,
            MountSource::Volume { .. } | MountSource::Anonymous { .. }
        )
    };
    if !spec.mounts.iter().any(is_volume) {
        return Ok(());
    }
    if (env.has_plugin)(driver) {
        return Err(bad_request(format!(
            "--volume-driver is not supported: use --mount source=NAME,target=PATH,volume-driver={driver}"
        )));
    }
    Err(EngineError::NotFound(format!(
        "error looking up volume plugin {driver}: plugin \"{driver}\" not found"
    )))
}

/// `name[:ro]`
fn volumes_from(host: &HostConfig, env: &CreateEnv<'_>) -> Result<Vec<VolumesFrom>, EngineError> {
    host.volumes_from
        .iter()
        .flatten()
        .map(|text| {
            let (name, read_only) = volume::parse_volumes_from(text).map_err(|error| {
                bad_request(format!(
                    "invalid volumes-from specification: '{text}': {error}"
                ))
            })?;
            let container = (env.volume_source)(name).ok_or_else(|| no_such_container(name))?;
            Ok(VolumesFrom {
                container: Sibling::Container(container),
                read_only,
            })
        })
        .collect()
}

/// Returns the links set on the container and on its networks.
fn links(body: &CreateBody, env: &CreateEnv<'_>) -> Result<BTreeMap<String, String>, EngineError> {
    let endpoints = body.networking_config.endpoints_config.values();
    let network_links = endpoints
        .flat_map(|endpoint| endpoint.links.iter().flatten())
        .map(|text| network_link(text, env.container));
    let own_links = body.host_config.links.iter().flatten();
    own_links
        .map(|text| link(text, env.container))
        .chain(network_links)
        .collect()
}

/// Parses a link on a user-defined network, where the other container may be created later.
pub(super) fn network_link(
    text: &str,
    container: &dyn Fn(&str) -> Option<String>,
) -> Result<(String, String), EngineError> {
    link(text, &|name| {
        container(name).or_else(|| Some(name.trim_start_matches('/').to_owned()))
    })
}

/// Parses a `name[:alias]` link into the alias and the container name. `inspect` reports it as
/// `/name:/own/alias`.
pub(super) fn link(
    text: &str,
    container: &dyn Fn(&str) -> Option<String>,
) -> Result<(String, String), EngineError> {
    let (name, alias) = text.split_once(':').unwrap_or((text, text));
    let alias = alias.rsplit('/').next().unwrap_or(alias);
    let container = container(name).ok_or_else(|| {
        // After a 404, the docker CLI would assume a missing image.
        bad_request(format!(
            "could not get container for {name}: No such container: {name}"
        ))
    })?;
    Ok((alias.to_owned(), container))
}

fn vendor_devices(host: &HostConfig) -> Result<Vec<String>, EngineError> {
    let mut names = Vec::new();
    for request in host.device_requests.iter().flatten() {
        let mut capabilities = request.capabilities.iter().flatten().flatten();
        let request = DeviceRequest {
            driver: text(&request.driver),
            ids: request.device_ids.clone().unwrap_or_default(),
            count: Some(request.count),
            is_gpu: capabilities.any(|capability| matches!(capability.as_str(), "gpu" | "nvidia")),
        };
        let requested = request.names();
        names.extend(requested.map_err(|error| bad_request(error.to_string()))?);
    }
    Ok(names)
}

pub(super) fn block_devices(host: &HostConfig) -> Vec<BlockLimit> {
    let weights = host.blkio_weight_device.iter().map(|device| BlockLimit {
        path: device.path.clone(),
        kind: BlockLimitKind::Weight,
        amount: device.weight.into(),
    });
    let throttles = [
        (&host.blkio_device_read_bps, BlockLimitKind::ReadBytes),
        (&host.blkio_device_write_bps, BlockLimitKind::WriteBytes),
        (&host.blkio_device_read_iops, BlockLimitKind::ReadOperations),
        (
            &host.blkio_device_write_iops,
            BlockLimitKind::WriteOperations,
        ),
    ];
    let throttles = throttles.into_iter().flat_map(|(devices, kind)| {
        devices.iter().map(move |device| BlockLimit {
            path: device.path.clone(),
            kind,
            amount: device.rate,
        })
    });
    weights.chain(throttles).collect()
}

fn container(config: &Config, host: &HostConfig) -> Result<ContainerSpec, EngineError> {
    let dns = host
        .dns
        .iter()
        .map(|server| address(server))
        .collect::<Result<_, _>>()?;
    let lines = host.extra_hosts.iter().flatten();
    let limit = |limit: &config::Ulimit| {
        (
            limit.name.clone(),
            Ulimit {
                soft: limit.soft,
                hard: limit.hard,
            },
        )
    };
    Ok(ContainerSpec {
        image: config.image.clone(),
        pull_policy: PullPolicy::Missing,
        entrypoint: config.entrypoint.clone().map(|line| line.0),
        command: config
            .cmd
            .clone()
            .map(|line| line.0)
            .filter(|words| !words.is_empty()),
        environment: environment(config.env.as_deref().unwrap_or_default()),
        working_dir: text(&config.working_dir),
        user: text(&config.user),
        group_add: host.group_add.clone().unwrap_or_default(),
        hostname: text(&config.hostname),
        domainname: text(&config.domainname),
        labels: config.labels.clone().unwrap_or_default(),
        annotations: host.annotations.clone(),
        tty: config.tty,
        console_size: Some(host.console_size).filter(|size| *size != (0, 0)),
        stdin_open: config.open_stdin,
        stdin_once: config.stdin_once,
        init: host.init.unwrap_or_default(),
        stop_signal: text(&config.stop_signal),
        stop_grace: config.stop_timeout.map(stop_grace),
        expose: config.exposed_ports.keys().cloned().collect(),
        dns,
        dns_search: host.dns_search.clone(),
        dns_options: host.dns_options.clone(),
        extra_hosts: lines
            .map(|line| option::parse_extra_host(line).map_err(invalid_option))
            .collect::<Result<_, _>>()?,
        read_only: host.readonly_rootfs,
        shm_size: Some(host.shm_size).filter(|size| *size > 0),
        healthcheck: config.healthcheck.as_ref().map(healthcheck).transpose()?,
        logging: logging(&host.log_config)?,
        resources: resources(host)?,
        ulimits: host.ulimits.iter().map(limit).collect(),
        sysctls: host.sysctls.clone(),
        devices: host.devices.iter().map(device).collect(),
        vendor_devices: vendor_devices(host)?,
        device_cgroup_rules: host.device_cgroup_rules.clone().unwrap_or_default(),
        cap_add: host.cap_add.clone().unwrap_or_default(),
        cap_drop: host.cap_drop.clone().unwrap_or_default(),
        privileged: host.privileged,
        security: security(host)?,
        ipc: namespace("IpcMode", &host.ipc_mode)?,
        pid: namespace("PidMode", &host.pid_mode)?,
        uts: namespace("UTSMode", &host.uts_mode)?,
        userns: namespace("UsernsMode", &host.userns_mode)?,
        cgroup: namespace("CgroupnsMode", &host.cgroupns_mode)?,
        cgroup_parent: text(&host.cgroup_parent),
        oom_score_adj: Some(host.oom_score_adj).filter(|score| *score != 0),
        oom_kill_disable: host.oom_kill_disable,
        ..ContainerSpec::default()
    })
}

pub fn text(value: &str) -> Option<String> {
    (!value.is_empty()).then(|| value.to_owned())
}

pub fn address(text: &str) -> Result<std::net::IpAddr, EngineError> {
    text.parse()
        .map_err(|_| bad_request(format!("invalid IP address: {text}")))
}

/// Converts Docker's stop timeout, in seconds. A negative number means "wait forever", which is one
/// year here.
fn stop_grace(seconds: i64) -> Duration {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
    u64::try_from(seconds).map_or(YEAR, Duration::from_secs)
}

pub fn environment(lines: &[String]) -> BTreeMap<String, Option<String>> {
    let entry = |line: &String| {
        let (name, value) = variable::split(line);
        (name.to_owned(), value.map(str::to_owned))
    };
    lines.iter().map(entry).collect()
}

pub fn invalid_option(error: OptionError) -> EngineError {
    bad_request(error.to_string())
}

pub fn healthcheck(config: &HealthConfig) -> Result<Healthcheck, EngineError> {
    let test = match config
        .test
        .split_first()
        .map(|(kind, rest)| (kind.as_str(), rest))
    {
        None => None,
        Some(("NONE", _)) => Some(HealthTest::Disabled),
        Some(("CMD", words)) => Some(HealthTest::Command(words.to_vec())),
        Some(("CMD-SHELL", [line])) => Some(HealthTest::Shell(line.clone())),
        Some((kind, _)) => return Err(bad_request(format!("invalid health check test: `{kind}`"))),
    };
    let duration = |nanos: u64| (nanos > 0).then(|| Duration::from_nanos(nanos));
    Ok(Healthcheck {
        test,
        interval: duration(config.interval),
        timeout: duration(config.timeout),
        retries: Some(config.retries).filter(|retries| *retries > 0),
        start_period: duration(config.start_period),
        start_interval: duration(config.start_interval),
    })
}

pub fn logging(config: &LogConfig) -> Result<Logging, EngineError> {
    let driver = match config.r#type.as_str() {
        "" | "json-file" | "local" | "journald" | "syslog" => LogDriver::File,
        "none" => LogDriver::None,
        other if MISSING_LOG_DRIVERS.contains(&other) => LogDriver::File,
        other => {
            return Err(bad_request(format!(
                "logger: no log driver named '{other}' is registered"
            )));
        }
    };
    check_log_options(config)?;
    let option = |name: &str| config.config.get(name);
    let max_size = option("max-size").map(|size| option::parse_max_size(size));
    let max_size = max_size.transpose().map_err(invalid_option)?;
    let max_file = option("max-file").map(|count| option::parse_max_file(count));
    let max_file = max_file.transpose().map_err(invalid_option)?;
    let options = (log_driver::option_names(&config.r#type).iter())
        .filter_map(|name| Some(((*name).to_owned(), option(name)?.clone())))
        .collect();
    log_driver::destination(&config.r#type, &options)
        .map_err(|error| bad_request(error.to_string()))?;
    Ok(Logging {
        options,
        driver,
        max_size,
        max_file,
        requested: text(&config.r#type),
    })
}

/// Validates the log options. Options for unsupported drivers are not checked; they are ignored
/// with a warning.
fn check_log_options(config: &LogConfig) -> Result<(), EngineError> {
    let driver = match config.r#type.as_str() {
        "" => "json-file",
        driver @ ("json-file" | "local") => driver,
        _ => return Ok(()),
    };
    let unknown = config
        .config
        .keys()
        .find(|name| !LOG_OPTIONS.contains(&name.as_str()));
    unknown.map_or(Ok(()), |name| {
        Err(bad_request(format!(
            "unknown log opt '{name}' for {driver} log driver"
        )))
    })
}

pub(super) fn resources(host: &HostConfig) -> Result<Resources, EngineError> {
    if (1..MIN_MEMORY_BYTES).contains(&host.memory) {
        return Err(bad_request("Minimum memory limit allowed is 6MB"));
    }
    if (1..MIN_MEMORY_BYTES).contains(&host.memory_reservation) {
        return Err(bad_request("Minimum memory reservation allowed is 6MB"));
    }
    if host.memory > 0 && host.memory < host.memory_reservation {
        return Err(bad_request(
            "Minimum memory limit can not be less than memory reservation limit, see usage",
        ));
    }
    if host.nano_cpus > 0 && (host.cpu_quota != 0 || host.cpu_period != 0) {
        return Err(bad_request(
            "Conflicting options: Nano CPUs and CPU Period cannot both be set",
        ));
    }
    let non_zero = |number: u64| Some(number).filter(|number| *number > 0);
    Ok(Resources {
        cpu_limit_millis: non_zero(host.nano_cpus).map(|nanos| (nanos / 1_000_000).max(1)),
        cpu_reservation_millis: None,
        memory_limit: non_zero(host.memory),
        // As in Docker, this is only a soft limit, so it may exceed the host's memory.
        memory_reservation: None,
        memory_soft_limit: non_zero(host.memory_reservation),
        generic_reservations: BTreeMap::new(),
        memory_swap: Some(host.memory_swap).filter(|swap| *swap != 0),
        memory_swappiness: host
            .memory_swappiness
            .and_then(|value| u64::try_from(value).ok()),
        pids_limit: host.pids_limit.filter(|limit| *limit != 0),
        cpu_shares: non_zero(host.cpu_shares),
        cpu_period: non_zero(host.cpu_period),
        cpu_quota: Some(host.cpu_quota).filter(|quota| *quota != 0),
        cpu_rt_period: non_zero(host.cpu_realtime_period),
        cpu_rt_runtime: non_zero(host.cpu_realtime_runtime)
            .and_then(|micros| i64::try_from(micros).ok()),
        cpuset: text(&host.cpuset_cpus),
        cpuset_mems: text(&host.cpuset_mems),
        blkio_weight: Some(host.blkio_weight).filter(|weight| *weight > 0),
        block_devices: block_devices(host),
    })
}

fn device(mapping: &config::DeviceMapping) -> Device {
    let or = |value: &str, default: &str| text(value).unwrap_or_else(|| default.to_owned());
    Device {
        source: mapping.path_on_host.clone(),
        target: or(&mapping.path_in_container, &mapping.path_on_host),
        permissions: or(&mapping.cgroup_permissions, "rwm"),
    }
}

fn security(host: &HostConfig) -> Result<Security, EngineError> {
    let mut paths = host
        .masked_paths
        .iter()
        .chain(&host.readonly_paths)
        .flatten();
    if let Some(path) = paths.find(|path| !path.starts_with('/') || *path == "/") {
        return Err(bad_request(format!(
            "`HostConfig.MaskedPaths` and `ReadonlyPaths` take absolute paths below `/`, not `{path}`"
        )));
    }
    let mut security = Security {
        // The docker CLI sends `systempaths=unconfined` as two empty lists.
        masked_paths: host.masked_paths.clone(),
        read_only_paths: host.readonly_paths.clone(),
        ..Security::default()
    };
    for option in host.security_opt.iter().flatten() {
        let parsed = SecurityOption::parse(option)
            .map_err(|_| bad_request(format!("invalid --security-opt 1: \"{option}\"")))?;
        match parsed {
            SecurityOption::NoNewPrivileges(is_on) => security.no_new_privileges = Some(is_on),
            SecurityOption::SeccompUnconfined => security.seccomp = SeccompProfile::Unconfined,
            SecurityOption::SeccompBuiltin => security.seccomp = SeccompProfile::Default,
            SecurityOption::SeccompProfile(profile) => {
                security.seccomp = SeccompProfile::Custom(profile.to_owned());
            }
            SecurityOption::AppArmor(profile) => security.apparmor = text(profile),
            SecurityOption::SystemPathsUnconfined => security.unconfined_system_paths = true,
            // Wharfie does not support SELinux; Docker also ignores labels on a host without it.
            SecurityOption::SelinuxLabel => {}
        }
    }
    Ok(security)
}

fn namespace(field: &str, mode: &str) -> Result<NamespaceMode, EngineError> {
    Ok(match mode {
        "" | "private" => NamespaceMode::Private,
        "host" => NamespaceMode::Host,
        "shareable" => NamespaceMode::Shareable,
        other => match other
            .strip_prefix("container:")
            .filter(|name| !name.is_empty())
        {
            Some(container) => NamespaceMode::Container(container.to_owned()),
            None => {
                return Err(bad_request(format!(
                    "invalid `HostConfig.{field}`: {other}"
                )));
            }
        },
    })
}

pub(super) fn restart(host: &HostConfig) -> Result<RestartPolicy, EngineError> {
    let written = &host.restart_policy;
    let policy = restart::policy(&written.name, written.maximum_retry_count)
        .map_err(|error| bad_request(error.to_string()))?;
    if host.auto_remove && policy.condition != RestartCondition::Never {
        return Err(bad_request(
            "can't create 'AutoRemove' container with restart policy",
        ));
    }
    Ok(policy)
}

fn network(body: &CreateBody, env: &CreateEnv<'_>) -> Result<NetworkMode, EngineError> {
    if body.config.network_disabled {
        return Ok(NetworkMode::None);
    }
    let mode = body.host_config.network_mode.as_str();
    let endpoints = &body.networking_config.endpoints_config;
    match mode.split_once(':') {
        None if mode == "host" => return Ok(NetworkMode::Host),
        None if mode == "none" => return Ok(NetworkMode::None),
        Some(("container", name)) => return Ok(NetworkMode::Container(name.to_owned())),
        _ => {}
    }
    if matches!(mode, "" | "default") && !endpoints.is_empty() {
        let attachments = endpoints
            .iter()
            .map(|(name, endpoint)| attachment(&network_name(name, env)?, Some(endpoint)))
            .collect::<Result<_, _>>()?;
        return Ok(NetworkMode::Attached(attachments));
    }
    let first = network_name(mode, env)?;
    let endpoint = endpoints.get(mode).or_else(|| endpoints.get(&first));
    let mut attachments = vec![attachment(&first, endpoint)?];
    for (name, endpoint) in endpoints {
        let name = network_name(name, env)?;
        if name != first {
            attachments.push(attachment(&name, Some(endpoint))?);
        }
    }
    if let ([only], mac @ Some(_)) = (attachments.as_mut_slice(), text(&body.config.mac_address)) {
        only.mac_address = mac;
    }
    Ok(NetworkMode::Attached(attachments))
}

/// Resolves a network name. A missing network is a bad request, because on a 404 the docker CLI
/// would assume a missing image, pull it, and hide the error.
fn network_name(network: &str, env: &CreateEnv<'_>) -> Result<String, EngineError> {
    match network {
        "" | "default" | DEFAULT_NETWORK => Ok(DEFAULT_NETWORK.to_owned()),
        other => {
            (env.network)(other).ok_or_else(|| bad_request(format!("network {other} not found")))
        }
    }
}

pub(super) fn attachment(
    network: &str,
    endpoint: Option<&EndpointConfig>,
) -> Result<NetworkAttachment, EngineError> {
    let mut attachment = NetworkAttachment {
        network: network.to_owned(),
        ..NetworkAttachment::default()
    };
    let Some(endpoint) = endpoint else {
        return Ok(attachment);
    };
    let addresses = endpoint.ipam_config.clone().unwrap_or_default();
    if let Some(text) = text(&addresses.ipv4_address) {
        let parsed = text
            .parse()
            .map_err(|_| bad_request(format!("invalid IPv4 address: {text}")))?;
        attachment.ipv4_address = Some(parsed);
    }
    if let Some(text) = text(&addresses.ipv6_address) {
        let parsed = text
            .parse()
            .map_err(|_| bad_request(format!("invalid IPv6 address: {text}")))?;
        attachment.ipv6_address = Some(parsed);
    }
    attachment.link_local_ips = addresses
        .link_local_ips
        .iter()
        .map(|text| address(text))
        .collect::<Result<_, _>>()?;
    attachment.aliases = endpoint.aliases.clone().unwrap_or_default();
    attachment.mac_address = text(&endpoint.mac_address);
    attachment.gateway_priority = endpoint.gw_priority;
    let option = |name: &str| endpoint.driver_opts.as_ref()?.get(name);
    attachment.interface_name = option("com.docker.network.endpoint.ifname").cloned();
    if option("com.docker.network.endpoint.sysctls").is_some() {
        return Err(EngineError::NotImplemented(
            "`com.docker.network.endpoint.sysctls` is not supported by wharfie".into(),
        ));
    }
    Ok(attachment)
}

#[cfg(test)]
mod tests;
