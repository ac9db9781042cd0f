//! Translates Docker's service definition into wharfie's. [`describe`] does the reverse.
//!
//! ```text
//! current ─► describe ─► Docker's form ─► changed by a client ─► service ─► new definition
//!    └───────────────────── what Docker's form can't express ────────┘
//! ```
//!
//! Does no I/O. A client sends the whole definition even to change one field, so anything that
//! comes back as it was described keeps its meaning, and settings that Docker's format cannot
//! express are preserved.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use scheduler::reconcile::place::constraint::Constraint;
use scheduler::state::State;
use wharfie_api_types::docker::config::{HealthConfig, LogConfig, MountPoint};
use wharfie_api_types::docker::service_spec::{
    EndpointPort, GrantedFile, Mode, NetworkTarget, ResourceRequirements, SwarmService,
    TaskContainer, TaskPlacement, TaskRestart, UpdatePolicy,
};
use wharfie_image::Reference;
use wharfie_model::container::{
    ContainerSpec, FileGrant, HostAddress, Mount, MountSource, NetworkAttachment, NetworkMode,
    Protocol, PublishMode, PublishedPort, Resources, Ulimit,
};
use wharfie_model::content_template;
use wharfie_model::service::{
    EndpointMode, FailureAction, Placement, RestartCondition, RestartPolicy, STACK_LABEL,
    ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder,
};
use wharfie_model::volume::VolumeSpec;

use super::describe::{self, IMAGE_LABEL, SECRETS_DIRECTORY};
use crate::docker::create::{self, DEFAULT_NETWORK, environment};
use crate::docker::network_ids::predefined_id;
use crate::docker::service_name::ServiceName;
use crate::docker::{inspect, lookup, mounts};
use crate::error::{EngineError, bad_request};

/// Swarm's delay before a restart.
const RESTART_DELAY: Duration = Duration::from_secs(5);

/// Swarm's monitoring time after an update.
const MONITOR: Duration = Duration::from_secs(5);

/// Builds the definition that a client requests. `current` is the definition that the client
/// modified.
///
/// # Errors
///
/// Returns [`EngineError::BadRequest`] for an invalid field, or [`EngineError::NoSuchNetwork`].
pub(crate) fn service(
    state: &State,
    name: &ServiceName,
    wanted: &SwarmService,
    current: Option<&ServiceSpec>,
) -> Result<ServiceSpec, EngineError> {
    let template = &wanted.task_template;
    if !matches!(template.runtime.as_str(), "" | "container") {
        return Err(unsupported("TaskTemplate.Runtime", &template.runtime));
    }
    let described = current.map(|current| describe::service(state, name.namespace(), current));
    let changes = Changes {
        wanted,
        described: described.as_ref(),
    };
    let mut spec = current.cloned().unwrap_or_else(|| ServiceSpec {
        name: name.service.clone(),
        attach: true,
        is_from_swarm: true,
        ..ServiceSpec::default()
    });
    spec.labels = own_labels(&wanted.labels);
    spec.force_update = template.force_update;
    if changes.include(|service| &service.task_template.placement) {
        spec.placement = placement(&template.placement)?;
    }
    if changes.include(|service| &service.mode) {
        spec.mode = mode(&wanted.mode)?;
    }
    if changes.include(|service| &service.task_template.restart_policy) {
        spec.restart = restart(template.restart_policy.as_ref(), spec.mode)?;
    }
    if changes.include(|service| &service.update_config) {
        let policy = wanted.update_config.as_ref();
        spec.update = policy.map(update_config).transpose()?;
    }
    if changes.include(|service| &service.rollback_config) {
        let policy = wanted.rollback_config.as_ref();
        spec.rollback = policy.map(update_config).transpose()?;
    }
    spec.endpoint_mode = match wanted.endpoint_spec.mode.as_str() {
        "" | "vip" => EndpointMode::Vip,
        "dnsrr" => EndpointMode::Dnsrr,
        other => return Err(invalid("EndpointSpec.Mode", other)),
    };
    let own = Arc::make_mut(&mut spec.container);
    container(state, &template.container_spec, current, own)?;
    // Networks are described in two places. A client that removes them from the template may still
    // send back the other copy.
    let is_echo = described.as_ref().is_some_and(|described| {
        template.networks.is_empty() && wanted.networks == described.networks
    });
    let wanted_targets = if is_echo {
        Vec::new()
    } else {
        targets(state, wanted)
    };
    let known_targets = described.as_ref().map(|service| targets(state, service));
    if known_targets.as_ref() != Some(&wanted_targets) {
        own.network = network(state, name, &wanted_targets, &own.network)?;
    }
    own.ports = each(
        &wanted.endpoint_spec.ports,
        &own.ports,
        describe::port,
        |wanted| Ok(with_source_ranges(port(wanted)?, &own.ports)),
    )?;
    own.resources = resources(template.resources.as_ref(), &own.resources)?;
    if changes.include(|service| &service.task_template.log_driver) {
        let driver = template.log_driver.clone().unwrap_or_default();
        own.logging = create::logging(&LogConfig {
            r#type: driver.name,
            config: driver.options,
        })?;
    }
    if changes.include(|service| &service.endpoint_spec) {
        check_ports(&spec)?;
    }
    Ok(spec)
}

/// Returns a service's named volumes, which are created with it. As in Docker, a mount without
/// other options uses an existing volume as is: the stack does not become its owner.
pub(crate) fn volumes(
    state: &State,
    stack: &str,
    wanted: &SwarmService,
) -> BTreeMap<String, VolumeSpec> {
    let mounts = wanted.task_template.container_spec.mounts.iter();
    let named = mounts.filter(|mount| mount.r#type == "volume" && !mount.source.is_empty());
    let mut volumes = BTreeMap::new();
    for mount in named {
        let options = mount.volume_options.clone().unwrap_or_default();
        let driver = options.driver_config.unwrap_or_default();
        let known = (state.volumes.get(&mount.source))
            .filter(|known| driver.name.is_empty() || driver.name == known.spec.driver)
            .filter(|known| driver.options.is_empty() || driver.options == known.spec.driver_opts);
        let spec = match known {
            Some(known) => VolumeSpec {
                external: !known.removing && known.stack.as_deref() != Some(stack),
                ..known.spec.clone()
            },
            None => VolumeSpec {
                name: mount.source.clone(),
                driver: Some(driver.name)
                    .filter(|it| !it.is_empty())
                    .unwrap_or_else(|| "local".into()),
                driver_opts: driver.options,
                labels: options.labels,
                ..VolumeSpec::default()
            },
        };
        volumes.insert(mount.source.clone(), spec);
    }
    volumes
}

/// The differences between what a client was shown and what it wants.
struct Changes<'a> {
    wanted: &'a SwarmService,
    /// `None` for a new service.
    described: Option<&'a SwarmService>,
}

impl Changes<'_> {
    fn include<T: PartialEq>(&self, part: impl Fn(&SwarmService) -> &T) -> bool {
        self.described
            .is_none_or(|described| part(described) != part(self.wanted))
    }
}

/// Translates a list. Entries that the client got from [`describe`] keep the settings that Docker's
/// format cannot express.
fn each<Docker: PartialEq, Own: Clone>(
    wanted: &[Docker],
    current: &[Own],
    describe: impl Fn(&Own) -> Docker,
    translate: impl Fn(&Docker) -> Result<Own, EngineError>,
) -> Result<Vec<Own>, EngineError> {
    // Several entries can look the same, such as one port on two host addresses.
    let mut unmatched: Vec<&Own> = current.iter().collect();
    let entry = |wanted: &Docker| match unmatched.iter().position(|own| describe(own) == *wanted) {
        Some(index) => Ok(unmatched.remove(index).clone()),
        None => translate(wanted),
    };
    wanted.iter().map(entry).collect()
}

/// Sets a field for which Docker's format cannot tell empty from unset. If the value is unchanged,
/// the field keeps its meaning: `entrypoint: []` still overrides the image's entrypoint.
fn set<T: Clone + Default + PartialEq>(own: &mut Option<T>, wanted: &T) {
    let empty = T::default();
    if own.as_ref().unwrap_or(&empty) != wanted {
        *own = (*wanted != empty).then(|| wanted.clone());
    }
}

fn invalid(field: &str, value: &str) -> EngineError {
    bad_request(format!("invalid `{field}`: `{value}`"))
}

pub(super) fn unsupported(field: &str, value: &str) -> EngineError {
    EngineError::NotImplemented(format!("`{field}` cannot be `{value}` in wharfie"))
}

/// Returns the labels, excluding the ones that [`describe`] adds.
fn own_labels(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut labels = labels.clone();
    labels.remove(STACK_LABEL);
    labels.remove(IMAGE_LABEL);
    labels
}

/// Updates a container definition, which starts out as the `current` service's definition, if there
/// is one.
fn container(
    state: &State,
    wanted: &TaskContainer,
    current: Option<&ServiceSpec>,
    own: &mut ContainerSpec,
) -> Result<(), EngineError> {
    if wanted.image.is_empty() {
        return Err(bad_request(
            "ContainerSpec: image reference must be provided",
        ));
    }
    if !matches!(wanted.isolation.as_str(), "" | "default") {
        let field = "TaskTemplate.ContainerSpec.Isolation";
        return Err(unsupported(field, &wanted.isolation));
    }
    // The docker CLI sends `nginx` back as `nginx:latest`, which must not replace the containers.
    let canonical = |image: &str| Some(image.parse::<Reference>().ok()?.canonical());
    if canonical(&own.image).is_none_or(|image| Some(image) != canonical(&wanted.image)) {
        own.image.clone_from(&wanted.image);
    }
    own.labels = own_labels(&wanted.labels);
    set(&mut own.entrypoint, &wanted.command);
    set(&mut own.command, &wanted.args);
    if own.hostname.as_ref() != Some(&wanted.hostname) {
        check_template(&wanted.hostname)?;
    }
    set(&mut own.hostname, &wanted.hostname);
    let environment = environment(&wanted.env);
    for (name, value) in &environment {
        if own.environment.get(name) != Some(value) {
            check_template(value.as_deref().unwrap_or_default())?;
        }
    }
    own.environment = environment;
    set(&mut own.working_dir, &wanted.dir);
    set(&mut own.user, &wanted.user);
    own.group_add.clone_from(&wanted.groups);
    let privileges = wanted.privileges.clone().unwrap_or_default();
    if privileges.no_new_privileges != (own.security.no_new_privileges == Some(true)) {
        own.security.no_new_privileges = Some(privileges.no_new_privileges);
    }
    own.security.disables_selinux =
        (privileges.selinux_context).is_some_and(|context| context.disable);
    own.init = wanted.init.unwrap_or_default();
    set(&mut own.stop_signal, &wanted.stop_signal);
    own.tty = wanted.tty;
    own.stdin_open = wanted.open_stdin;
    own.read_only = wanted.read_only;
    let describe_mount = |mount: &Mount| match current {
        Some(current) => describe::mount(state, current, mount),
        None => mounts::point(mount),
    };
    own.mounts = each(&wanted.mounts, &own.mounts, describe_mount, mount)?;
    mounts::check_targets(&own.mounts)?;
    own.stop_grace = wanted.stop_grace_period.map(Duration::from_nanos);
    if wanted.healthcheck != own.healthcheck.as_ref().map(inspect::health_config) {
        own.healthcheck = (wanted.healthcheck.as_ref())
            .filter(|check| **check != HealthConfig::default())
            .map(create::healthcheck)
            .transpose()?;
    }
    own.extra_hosts = hosts(&wanted.hosts)?;
    let dns = wanted.dns_config.clone().unwrap_or_default();
    own.dns = (dns.nameservers.iter())
        .map(|server| create::address(server))
        .collect::<Result<_, _>>()?;
    own.dns_search = dns.search;
    own.dns_options = dns.options;
    own.secrets = each(&wanted.secrets, &own.secrets, describe::secret, |secret| {
        grant(&secret.name, &secret.file, SECRETS_DIRECTORY)
    })?;
    own.configs = each(&wanted.configs, &own.configs, describe::config, |config| {
        grant(&config.name, &config.file, "/")
    })?;
    own.sysctls.clone_from(&wanted.sysctls);
    own.cap_add.clone_from(&wanted.capability_add);
    own.cap_drop.clone_from(&wanted.capability_drop);
    let ulimits = wanted.ulimits.iter().map(|limit| {
        let (soft, hard) = (limit.soft, limit.hard);
        (limit.name.clone(), Ulimit { soft, hard })
    });
    own.ulimits = ulimits.collect();
    set(
        &mut own.oom_score_adj,
        &wanted.oom_score_adj.unwrap_or_default(),
    );
    Ok(())
}

/// Rejects an invalid template, as Swarm does, and returns a sample expansion. A service's existing
/// values are not checked, because in a Compose file a string that is not a valid template is meant
/// for the program.
fn check_template(text: &str) -> Result<String, EngineError> {
    let example = content_template::fill_sample(text);
    example.map_err(|reason| bad_request(format!("invalid template `{text}`: {reason}")))
}

/// Translates a mount, whose source and target may be templates.
fn mount(wanted: &MountPoint) -> Result<Mount, EngineError> {
    let example = MountPoint {
        source: check_template(&wanted.source)?,
        target: check_template(&wanted.target)?,
        ..wanted.clone()
    };
    let mut mount = mounts::mount_point(&example)?;
    mount.target = wanted.target.trim_end_matches('/').to_owned();
    match &mut mount.source {
        MountSource::Volume { name: source, .. } | MountSource::Bind { path: source, .. } => {
            source.clone_from(&wanted.source);
        }
        MountSource::Anonymous { .. } | MountSource::Image { .. } | MountSource::Tmpfs { .. } => {}
    }
    Ok(mount)
}

/// Parses `/etc/hosts` lines, each an address with one or more names.
fn hosts(lines: &[String]) -> Result<Vec<(String, HostAddress)>, EngineError> {
    let mut hosts = Vec::new();
    for line in lines {
        let mut words = line.split_whitespace();
        let address = match words.next() {
            Some("host-gateway") => HostAddress::Gateway,
            Some(word) => HostAddress::Address(create::address(word)?),
            None => return Err(invalid("TaskTemplate.ContainerSpec.Hosts", line)),
        };
        hosts.extend(words.map(|name| (name.to_owned(), address.clone())));
    }
    Ok(hosts)
}

/// Translates a secret or config file. A relative name is resolved against `directory`.
fn grant(source: &str, file: &GrantedFile, directory: &str) -> Result<FileGrant, EngineError> {
    let id = |field: &str, text: &str| match text {
        "" => Ok(0),
        text => text.parse().map_err(|_| invalid(field, text)),
    };
    let name = match file.name.as_str() {
        "" => source,
        name => name,
    };
    let target = if name.starts_with('/') {
        name.to_owned()
    } else {
        format!("{directory}{name}")
    };
    Ok(FileGrant {
        source: source.to_owned(),
        target,
        uid: id("File.UID", &file.uid)?,
        gid: id("File.GID", &file.gid)?,
        mode: file.mode,
        rendered: None,
    })
}

/// Returns the networks that a client lists in either of two places, using IDs for the networks
/// that exist.
fn targets(state: &State, service: &SwarmService) -> Vec<NetworkTarget> {
    let named = match service.task_template.networks.as_slice() {
        [] => &service.networks,
        _ => &service.task_template.networks,
    };
    let id = |target: &str| match target {
        "host" | "none" => predefined_id(target),
        other => lookup::network(state, other)
            .map_or_else(|_| other.to_owned(), |network| network.id.to_string()),
    };
    let by_id = |named: &NetworkTarget| NetworkTarget {
        target: id(&named.target),
        aliases: named.aliases.clone(),
    };
    named.iter().map(by_id).collect()
}

/// Translates a service's networks. Attachments keep the settings that Docker's format lacks, such
/// as a static address.
fn network(
    state: &State,
    name: &ServiceName,
    targets: &[NetworkTarget],
    current: &NetworkMode,
) -> Result<NetworkMode, EngineError> {
    let is = |predefined: &str| {
        let id = predefined_id(predefined);
        targets.iter().any(|target| target.target == id)
    };
    match targets {
        [] => {
            return Ok(NetworkMode::Attached(vec![NetworkAttachment {
                network: DEFAULT_NETWORK.to_owned(),
                ..NetworkAttachment::default()
            }]));
        }
        [_] if is("host") => return Ok(NetworkMode::Host),
        [_] if is("none") => return Ok(NetworkMode::None),
        _ if is("host") || is("none") => {
            return Err(bad_request(
                "the networks `host` and `none` cannot be combined with others",
            ));
        }
        _ => {}
    }
    let known = match current {
        NetworkMode::Attached(attachments) => attachments.as_slice(),
        _ => &[],
    };
    let attachment = |target: &NetworkTarget| {
        let network = &lookup::network(state, &target.target)?.spec.name;
        let known = known.iter().find(|known| known.network == *network);
        let aliases = target.aliases.iter();
        Ok(NetworkAttachment {
            network: network.clone(),
            // The service's own name is an alias anyway.
            aliases: aliases
                .filter(|alias| **alias != name.service)
                .cloned()
                .collect(),
            ..known.cloned().unwrap_or_default()
        })
    };
    let attachments: Result<_, EngineError> = targets.iter().map(attachment).collect();
    Ok(NetworkMode::Attached(attachments?))
}

fn port(wanted: &EndpointPort) -> Result<PublishedPort, EngineError> {
    let protocol = match wanted.protocol.as_str() {
        "" | "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        other => return Err(unsupported("EndpointSpec.Ports.Protocol", other)),
    };
    let mode = match wanted.publish_mode.as_str() {
        "" | "ingress" => PublishMode::Ingress,
        "host" => PublishMode::Host,
        other => return Err(invalid("EndpointSpec.Ports.PublishMode", other)),
    };
    if wanted.target_port == 0 {
        return Err(invalid("EndpointSpec.Ports.TargetPort", "0"));
    }
    let published = Some(wanted.published_port).filter(|port| *port > 0);
    Ok(PublishedPort {
        host_ip: None,
        published: published.map(|port| (port, port)),
        target: wanted.target_port,
        protocol,
        mode,
        source_ranges: Default::default(),
    })
}

/// Keeps a container port restricted when a client publishes it in another way. Docker's format
/// cannot express the restriction.
fn with_source_ranges(mut new: PublishedPort, current: &[PublishedPort]) -> PublishedPort {
    for port in current {
        if (port.target, port.protocol) == (new.target, new.protocol) {
            new.source_ranges = new.source_ranges.intersection(&port.source_ranges);
        }
    }
    new
}

/// Source: swarmkit `manager/controlapi/service.go`, `validateEndpointSpec`.
fn check_ports(spec: &ServiceSpec) -> Result<(), EngineError> {
    let mut ports = spec.container.ports.iter();
    if spec.endpoint_mode == EndpointMode::Dnsrr && ports.any(PublishedPort::is_ingress) {
        return Err(bad_request(
            "EndpointSpec: port published with ingress mode can't be used with dnsrr mode",
        ));
    }
    Ok(())
}

/// Translates resource settings. Limits that Docker services do not have are preserved.
fn resources(
    wanted: Option<&ResourceRequirements>,
    current: &Resources,
) -> Result<Resources, EngineError> {
    let wanted = wanted.cloned().unwrap_or_default();
    let limits = wanted.limits.unwrap_or_default();
    let reservations = wanted.reservations.unwrap_or_default();
    let millis = |field: &str, nano_cpus: u64| match nano_cpus {
        1..1_000_000 => Err(bad_request(format!(
            "invalid `{field}`: the minimum is 0.001 CPUs"
        ))),
        nano_cpus => Ok(nano_cpus / 1_000_000),
    };
    let generic = reservations.generic_resources.into_iter();
    let mut own = current.clone();
    set(
        &mut own.cpu_limit_millis,
        &millis("Limits.NanoCPUs", limits.nano_cpus)?,
    );
    set(&mut own.memory_limit, &limits.memory_bytes);
    set(&mut own.pids_limit, &limits.pids);
    set(
        &mut own.cpu_reservation_millis,
        &millis("Reservations.NanoCPUs", reservations.nano_cpus)?,
    );
    set(&mut own.memory_reservation, &reservations.memory_bytes);
    own.generic_reservations = generic
        .map(|resource| resource.discrete_resource_spec)
        .map(|resource| (resource.kind, resource.value))
        .collect();
    Ok(own)
}

fn placement(wanted: &TaskPlacement) -> Result<Placement, EngineError> {
    for constraint in &wanted.constraints {
        Constraint::parse(constraint).map_err(|error| bad_request(error.to_string()))?;
    }
    let preferences = wanted.preferences.iter();
    Ok(Placement {
        constraints: wanted.constraints.clone(),
        spread: preferences
            .map(|preference| preference.spread.spread_descriptor.clone())
            .collect(),
        max_replicas_per_node: number("Placement.MaxReplicas", wanted.max_replicas)?,
        platforms: (wanted.platforms.iter())
            .map(|platform| format!("{}/{}", platform.os, platform.architecture))
            .collect(),
    })
}

fn number(field: &str, number: u64) -> Result<u32, EngineError> {
    u32::try_from(number).map_err(|_| invalid(field, &number.to_string()))
}

fn mode(wanted: &Mode) -> Result<ServiceMode, EngineError> {
    let modes = [
        wanted.replicated.is_some(),
        wanted.global.is_some(),
        wanted.replicated_job.is_some(),
        wanted.global_job.is_some(),
    ];
    if modes.into_iter().filter(|is_set| *is_set).count() > 1 {
        return Err(bad_request("must specify only one service mode"));
    }
    if wanted.global.is_some() {
        return Ok(ServiceMode::Global);
    }
    if wanted.global_job.is_some() {
        return Ok(ServiceMode::GlobalJob);
    }
    if let Some(job) = &wanted.replicated_job {
        let concurrent = job.max_concurrent.unwrap_or(1);
        let completions = job.total_completions.unwrap_or(concurrent);
        return Ok(ServiceMode::ReplicatedJob {
            completions: number("Mode.ReplicatedJob.TotalCompletions", completions)?,
            concurrent: number("Mode.ReplicatedJob.MaxConcurrent", concurrent)?,
        });
    }
    let replicated = wanted.replicated.as_ref();
    let replicas = replicated.and_then(|replicated| replicated.replicas);
    let replicas = number("Mode.Replicated.Replicas", replicas.unwrap_or(1))?;
    Ok(ServiceMode::Replicated { replicas })
}

/// Translates the restart policy. By default, Swarm always restarts containers, and restarts jobs
/// on failure.
fn restart(wanted: Option<&TaskRestart>, mode: ServiceMode) -> Result<RestartPolicy, EngineError> {
    let wanted = wanted.cloned().unwrap_or_default();
    let is_job = matches!(
        mode,
        ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob
    );
    let condition = match wanted.condition.as_str() {
        "none" => RestartCondition::Never,
        "on-failure" => RestartCondition::OnFailure,
        "" | "any" if is_job => RestartCondition::OnFailure,
        "" | "any" => RestartCondition::Always,
        other => return Err(invalid("TaskTemplate.RestartPolicy.Condition", other)),
    };
    let max_attempts = wanted.max_attempts.unwrap_or_default();
    Ok(RestartPolicy {
        condition,
        delay: wanted.delay.map_or(RESTART_DELAY, Duration::from_nanos),
        max_attempts: number("TaskTemplate.RestartPolicy.MaxAttempts", max_attempts)?,
        window: Duration::from_nanos(wanted.window.unwrap_or_default()),
        on_unhealthy: wharfie_model::service::UnhealthyPolicy::Restart,
    })
}

fn update_config(wanted: &UpdatePolicy) -> Result<UpdateConfig, EngineError> {
    if !(0.0..=1.0).contains(&wanted.max_failure_ratio) {
        return Err(bad_request(
            "TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1",
        ));
    }
    Ok(UpdateConfig {
        parallelism: number("UpdateConfig.Parallelism", wanted.parallelism)?,
        delay: Duration::from_nanos(wanted.delay),
        failure_action: match wanted.failure_action.as_str() {
            "" | "pause" => FailureAction::Pause,
            "continue" => FailureAction::Continue,
            "rollback" => FailureAction::Rollback,
            other => return Err(invalid("UpdateConfig.FailureAction", other)),
        },
        monitor: match wanted.monitor {
            0 => MONITOR,
            monitor => Duration::from_nanos(monitor),
        },
        max_failure_ratio: wanted.max_failure_ratio,
        order: match wanted.order.as_str() {
            "" | "stop-first" => UpdateOrder::StopFirst,
            "start-first" => UpdateOrder::StartFirst,
            other => return Err(invalid("UpdateConfig.Order", other)),
        },
    })
}

#[cfg(test)]
mod tests;
