//! Translates a service definition into Docker's format. [`translate`](super::translate) does the
//! reverse.
//!
//! Docker's format lacks some of wharfie's settings, such as `depends_on`, hooks and devices.

use std::time::Duration;

use scheduler::state::State;
use wharfie_api_types::docker::config::{DriverConfig, Empty, MountPoint, Ulimit};
use wharfie_api_types::docker::service_spec::{
    ConfigReference, DiscreteResource, DnsConfig, Driver, Endpoint, EndpointPort, GenericResource,
    GrantedFile, Mode, NetworkTarget, PlacementPreference, Privileges, Replicated, ReplicatedJob,
    Reservations, ResourceLimits, ResourceRequirements, SecretReference, SelinuxContext, Spread,
    SwarmService, TaskContainer, TaskPlacement, TaskPlatform, TaskRestart, TaskTemplate,
    UpdatePolicy,
};
use wharfie_model::container::{
    ContainerSpec, FileGrant, HostAddress, Logging, Mount, MountSource, NetworkAttachment,
    NetworkMode, PublishMode, PublishedPort, Resources,
};
use wharfie_model::content::current_name;
use wharfie_model::service::{
    EndpointMode, FailureAction, RestartCondition, RestartPolicy, STACK_LABEL, ServiceMode,
    ServiceSpec, UpdateConfig, UpdateOrder,
};

use crate::docker::content_kind::ContentKind;
use crate::docker::create::DEFAULT_NETWORK;
use crate::docker::network_ids::predefined_id;
use crate::docker::{inspect, mounts};

/// The label that `docker stack deploy` uses to detect whether the image in the file has changed.
pub(super) const IMAGE_LABEL: &str = "com.docker.stack.image";

/// The default directory for secrets.
pub(super) const SECRETS_DIRECTORY: &str = "/run/secrets/";

/// Describes a service that belongs to the given stack, or to no stack.
pub(crate) fn service(state: &State, stack: Option<&str>, spec: &ServiceSpec) -> SwarmService {
    let mut labels = spec.labels.clone();
    let name = match stack {
        Some(stack) => {
            let image = spec.container.image.split('@').next().unwrap_or_default();
            labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
            labels.insert(IMAGE_LABEL.to_owned(), image.to_owned());
            format!("{stack}_{}", spec.name)
        }
        None => spec.name.clone(),
    };
    let task_template = task_template(state, stack, spec);
    SwarmService {
        name,
        labels,
        networks: task_template.networks.clone(),
        task_template,
        mode: mode(spec.mode),
        update_config: spec.update.as_ref().map(update_policy),
        rollback_config: spec.rollback.as_ref().map(update_policy),
        endpoint_spec: Endpoint {
            mode: match spec.endpoint_mode {
                EndpointMode::Vip => "vip".to_owned(),
                EndpointMode::Dnsrr => "dnsrr".to_owned(),
            },
            ports: spec.container.ports.iter().map(port).collect(),
        },
    }
}

pub(crate) fn task_template(
    state: &State,
    stack: Option<&str>,
    spec: &ServiceSpec,
) -> TaskTemplate {
    let placement = &spec.placement;
    TaskTemplate {
        container_spec: container(state, stack, spec),
        resources: resources(&spec.container.resources),
        restart_policy: Some(restart(&spec.restart)),
        placement: TaskPlacement {
            constraints: placement.constraints.clone(),
            preferences: (placement.spread.iter())
                .map(|descriptor| PlacementPreference {
                    spread: Spread {
                        spread_descriptor: descriptor.clone(),
                    },
                })
                .collect(),
            max_replicas: placement.max_replicas_per_node.into(),
            platforms: placement
                .platforms
                .iter()
                .map(|text| platform(text))
                .collect(),
        },
        networks: networks(state, stack, spec),
        log_driver: log_driver(&spec.container.logging),
        force_update: spec.force_update,
        runtime: "container".to_owned(),
    }
}

fn platform(text: &str) -> TaskPlatform {
    let (os, architecture) = text.split_once('/').unwrap_or((text, ""));
    TaskPlatform {
        architecture: architecture.to_owned(),
        os: os.to_owned(),
    }
}

/// Describes a mount, including its volume's options, because clients send everything back with
/// each update.
pub(super) fn mount(state: &State, service: &ServiceSpec, mount: &Mount) -> MountPoint {
    let mut point = mounts::point(mount);
    let volume = match &mount.source {
        MountSource::Volume { name, .. } => (service.volume_templates.get(name))
            .or_else(|| state.volumes.get(name).map(|volume| &volume.spec)),
        MountSource::Anonymous { .. }
        | MountSource::Image { .. }
        | MountSource::Bind { .. }
        | MountSource::Tmpfs { .. } => None,
    };
    let volume = volume.filter(|volume| !volume.is_plain());
    if let (Some(volume), Some(options)) = (volume, &mut point.volume_options) {
        options.driver_config = Some(DriverConfig {
            name: volume.driver.clone(),
            options: volume.driver_opts.clone(),
        });
    }
    point
}

fn container(state: &State, stack: Option<&str>, service: &ServiceSpec) -> TaskContainer {
    let spec: &ContainerSpec = &service.container;
    let mut labels = spec.labels.clone();
    labels.extend(stack.map(|stack| (STACK_LABEL.to_owned(), stack.to_owned())));
    let dns = DnsConfig {
        nameservers: spec.dns.iter().map(ToString::to_string).collect(),
        search: spec.dns_search.clone(),
        options: spec.dns_options.clone(),
    };
    TaskContainer {
        image: spec.image.clone(),
        labels,
        command: spec.entrypoint.clone().unwrap_or_default(),
        args: spec.command.clone().unwrap_or_default(),
        hostname: spec.hostname.clone().unwrap_or_default(),
        env: spec.environment.iter().map(variable).collect(),
        dir: spec.working_dir.clone().unwrap_or_default(),
        user: spec.user.clone().unwrap_or_default(),
        groups: spec.group_add.clone(),
        privileges: Some(Privileges {
            no_new_privileges: spec.security.no_new_privileges == Some(true),
            selinux_context: (spec.security.disables_selinux)
                .then_some(SelinuxContext { disable: true }),
        })
        .filter(|privileges| *privileges != Privileges::default()),
        init: spec.init.then_some(true),
        stop_signal: spec.stop_signal.clone().unwrap_or_default(),
        tty: spec.tty,
        open_stdin: spec.stdin_open,
        read_only: spec.read_only,
        mounts: (spec.mounts.iter())
            .map(|own| mount(state, service, own))
            .collect(),
        stop_grace_period: spec.stop_grace.map(nanos),
        healthcheck: spec.healthcheck.as_ref().map(inspect::health_config),
        hosts: spec.extra_hosts.iter().map(host).collect(),
        dns_config: Some(dns).filter(|dns| *dns != DnsConfig::default()),
        secrets: spec.secrets.iter().map(secret).collect(),
        configs: spec.configs.iter().map(config).collect(),
        isolation: "default".to_owned(),
        sysctls: spec.sysctls.clone(),
        capability_add: spec.cap_add.clone(),
        capability_drop: spec.cap_drop.clone(),
        ulimits: (spec.ulimits.iter())
            .map(|(name, limit)| Ulimit {
                name: name.clone(),
                hard: limit.hard,
                soft: limit.soft,
            })
            .collect(),
        oom_score_adj: spec.oom_score_adj,
    }
}

/// Formats a variable as `KEY=value`, or as `KEY` for an image variable that is unset in the
/// container.
fn variable((key, value): (&String, &Option<String>)) -> String {
    match value {
        Some(value) => format!("{key}={value}"),
        None => key.clone(),
    }
}

/// Formats a line of `/etc/hosts`.
pub(super) fn host((name, address): &(String, HostAddress)) -> String {
    match address {
        HostAddress::Address(address) => format!("{address} {name}"),
        HostAddress::Gateway => format!("host-gateway {name}"),
    }
}

pub(super) fn secret(grant: &FileGrant) -> SecretReference {
    let name = grant.target.strip_prefix(SECRETS_DIRECTORY);
    SecretReference {
        file: granted_file(grant, name.unwrap_or(&grant.target)),
        id: ContentKind::Secret.id(current_name(&grant.source)),
        name: current_name(&grant.source).to_owned(),
    }
}

/// Describes a config reference. If no file name is given, the docker CLI sends the config's name,
/// and the file is placed in the root directory. Other names are returned with their directory,
/// because Ansible compares them.
pub(super) fn config(grant: &FileGrant) -> ConfigReference {
    let name = grant.target.strip_prefix('/');
    let name = name.filter(|name| *name == current_name(&grant.source));
    ConfigReference {
        file: granted_file(grant, name.unwrap_or(&grant.target)),
        id: ContentKind::Config.id(current_name(&grant.source)),
        name: current_name(&grant.source).to_owned(),
    }
}

fn granted_file(grant: &FileGrant, name: &str) -> GrantedFile {
    GrantedFile {
        name: name.to_owned(),
        uid: grant.uid.to_string(),
        gid: grant.gid.to_string(),
        mode: grant.mode,
    }
}

fn resources(spec: &Resources) -> Option<ResourceRequirements> {
    let nano_cpus = |millis: Option<u64>| millis.unwrap_or_default().saturating_mul(1_000_000);
    let limits = ResourceLimits {
        nano_cpus: nano_cpus(spec.cpu_limit_millis),
        memory_bytes: spec.memory_limit.unwrap_or_default(),
        pids: spec.pids_limit.unwrap_or_default(),
    };
    let generic = spec.generic_reservations.iter();
    let reservations = Reservations {
        nano_cpus: nano_cpus(spec.cpu_reservation_millis),
        memory_bytes: spec.memory_reservation.unwrap_or_default(),
        generic_resources: generic
            .map(|(kind, value)| GenericResource {
                discrete_resource_spec: DiscreteResource {
                    kind: kind.clone(),
                    value: *value,
                },
            })
            .collect(),
    };
    let requirements = ResourceRequirements {
        limits: Some(limits).filter(|limits| *limits != ResourceLimits::default()),
        reservations: Some(reservations).filter(|own| *own != Reservations::default()),
    };
    Some(requirements).filter(|requirements| *requirements != ResourceRequirements::default())
}

fn restart(policy: &RestartPolicy) -> TaskRestart {
    let condition = match policy.condition {
        RestartCondition::Never => "none",
        RestartCondition::OnFailure => "on-failure",
        RestartCondition::Always | RestartCondition::UnlessStopped => "any",
    };
    TaskRestart {
        condition: condition.to_owned(),
        delay: Some(nanos(policy.delay)),
        max_attempts: Some(policy.max_attempts.into()),
        window: Some(nanos(policy.window)),
    }
}

/// Describes a service's networks. Docker's default network, `host` and `none` have no options. A
/// namespace shared with another container has no counterpart in Docker.
fn networks(state: &State, stack: Option<&str>, spec: &ServiceSpec) -> Vec<NetworkTarget> {
    let predefined = |name: &str| NetworkTarget {
        target: predefined_id(name),
        aliases: Vec::new(),
    };
    match &spec.container.network {
        NetworkMode::Host => vec![predefined("host")],
        NetworkMode::None => vec![predefined("none")],
        NetworkMode::Container(_) | NetworkMode::Service(_) => Vec::new(),
        NetworkMode::Attached(attachments) => match attachments.as_slice() {
            [] => vec![predefined("none")],
            [only] if is_default(only) => Vec::new(),
            attachments => (attachments.iter())
                .map(|attachment| network(state, stack, spec, attachment))
                .collect(),
        },
    }
}

fn is_default(attachment: &NetworkAttachment) -> bool {
    attachment.network == DEFAULT_NETWORK && attachment.aliases.is_empty()
}

/// Describes a network attachment. `docker stack deploy` adds each service's name from the file as
/// an alias.
fn network(
    state: &State,
    stack: Option<&str>,
    spec: &ServiceSpec,
    attachment: &NetworkAttachment,
) -> NetworkTarget {
    let id = state.network_named(&attachment.network);
    let id = id.map_or(attachment.network.as_str(), |network| network.id.as_str());
    let own_name = stack.map(|_| spec.name.clone());
    NetworkTarget {
        target: id.to_owned(),
        aliases: (attachment.aliases.iter().cloned())
            .chain(own_name)
            .collect(),
    }
}

/// Describes the log driver. Returns `None` if there are no logging settings, in which case the
/// host's defaults apply.
fn log_driver(logging: &Logging) -> Option<Driver> {
    if *logging == Logging::default() {
        return None;
    }
    let config = inspect::log_config(logging);
    Some(Driver {
        name: config.r#type,
        options: config.config,
    })
}

fn mode(mode: ServiceMode) -> Mode {
    let replicated = |replicas: u32| Mode {
        replicated: Some(Replicated {
            replicas: Some(replicas.into()),
        }),
        ..Mode::default()
    };
    match mode {
        ServiceMode::Replicated { replicas } => replicated(replicas),
        ServiceMode::Standalone { .. } => replicated(1),
        ServiceMode::Global => Mode {
            global: Some(Empty {}),
            ..Mode::default()
        },
        ServiceMode::GlobalJob => Mode {
            global_job: Some(Empty {}),
            ..Mode::default()
        },
        ServiceMode::ReplicatedJob {
            completions,
            concurrent,
        } => Mode {
            replicated_job: Some(ReplicatedJob {
                max_concurrent: Some(match concurrent {
                    0 => completions.into(),
                    concurrent => concurrent.into(),
                }),
                total_completions: Some(completions.into()),
            }),
            ..Mode::default()
        },
    }
}

pub(super) fn update_policy(config: &UpdateConfig) -> UpdatePolicy {
    let failure_action = match config.failure_action {
        FailureAction::Pause => "pause",
        FailureAction::Continue => "continue",
        FailureAction::Rollback => "rollback",
    };
    let order = match config.order {
        UpdateOrder::StopFirst => "stop-first",
        UpdateOrder::StartFirst => "start-first",
    };
    UpdatePolicy {
        parallelism: config.parallelism.into(),
        delay: nanos(config.delay),
        failure_action: failure_action.to_owned(),
        monitor: nanos(config.monitor),
        max_failure_ratio: config.max_failure_ratio,
        order: order.to_owned(),
    }
}

/// Describes a published port. In Docker's format, a port range becomes any free port, and the host
/// address cannot be expressed.
pub(super) fn port(port: &PublishedPort) -> EndpointPort {
    let published = port.published.filter(|(first, last)| first == last);
    let mode = match port.mode {
        PublishMode::Ingress => "ingress",
        PublishMode::Host => "host",
    };
    EndpointPort {
        protocol: port.protocol.as_str().to_owned(),
        target_port: port.target,
        published_port: published.map_or(0, |(port, _)| port),
        publish_mode: mode.to_owned(),
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
