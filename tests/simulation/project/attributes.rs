//! Changes the attributes of a service that influence its placement and its updates.
//!
//! Every struct of the model is taken apart or built without `..`. A new field therefore does not
//! compile until it is either varied here, or listed with the reason why it is not.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::container::{
    ContainerSpec, Device, Healthcheck, Hook, NamespaceMode, NetworkAttachment, NetworkMode,
    Protocol, PublishMode, PublishedPort, Resources, Sibling, VolumesFrom,
};
use wharfie_model::schedule::{MissedTimes, Overlap, Schedule, Times};
use wharfie_model::service::{
    Canary, Dependency, DependencyCondition, EndpointMode, FailureAction, Placement,
    RestartCondition, RestartPolicy, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder,
    UpdatePolicy,
};

use super::storage::Storage;
use super::{BACK_NETWORK, Choices, DEFAULT_NETWORK, SERVERS, attached, is_job, static_address};
use crate::machine::image;
use crate::random::Random;

pub(super) fn vary(choices: &mut Choices, spec: &mut ServiceSpec, storage: &Storage) {
    #[rustfmt::skip]
    let ServiceSpec {
        name, container, mode, container_name, depends_on, restart, update, rollback, policy,
        endpoint_mode, placement, schedule: times, force_update,
        // Derived from the mounts.
        volume_templates: _,
        // These replace the containers, like `force_update`.
        content_digest: _,
        // A `pre_start` step is a migration that only the loader creates.
        pre_start_of: _, per_replica: _,
        // Neither placement nor updates depend on these.
        routes: _, labels: _, attach: _,
        // It only changes commands on single containers.
        is_from_swarm: _,
        // The leader sets these.
        author: _,
        node_limit: _,
    } = spec;
    vary_container(choices, name, Arc::make_mut(container), storage);
    vary_placement(choices, placement);
    let before = *mode;
    choices.set("mode", mode, |random| scaled(random, before));
    choices.vary("force_update", force_update, |random| random.between(0, 3));
    let has_migration = choices.uses("migrate-job");
    choices.vary("depends_on", depends_on, |random| {
        dependencies(random, name, has_migration)
    });
    if times.is_some() {
        return choices.vary("schedule", times, |random| Some(schedule(random)));
    }
    choices.vary("restart", restart, |random| restart_policy(random, name));
    if is_job(name) {
        return;
    }
    choices.vary("update_config", update, update_config);
    choices.vary("rollback_config", rollback, update_config);
    choices.vary("x-wharfie", policy, update_policy);
    choices.vary("endpoint_mode", endpoint_mode, |random| {
        *random.pick(&[EndpointMode::Vip, EndpointMode::Dnsrr])
    });
    if SERVERS.contains(&name.as_str()) {
        choices.vary("container_name", container_name, |random| {
            random.happens(400).then(|| format!("fixed_{name}"))
        });
    }
}

fn vary_container(choices: &mut Choices, name: &str, spec: &mut ContainerSpec, storage: &Storage) {
    #[rustfmt::skip]
    let ContainerSpec {
        image, platform, stop_grace, network, ports, mounts, volumes_from, healthcheck, post_start,
        pre_stop, resources, devices, vendor_devices, ipc, pid,
        // The machines have no registry and no project directory.
        pull_policy: _, pin: _, mount_pins: _, bind_copies: _,
        // The machines have no shared storage: see `world/leases.rs`.
        shared_binds: _, on_node_loss: _,
        // These only replace the containers, like another image.
        entrypoint: _, command: _, environment: _, working_dir: _, user: _, group_add: _,
        hostname: _, domainname: _, labels: _, annotations: _, tty: _, console_size: _,
        stdin_open: _, stdin_once: _, init: _, stop_signal: _, expose: _, dns: _, dns_search: _,
        dns_options: _, extra_hosts: _, links: _, secrets: _, configs: _, read_only: _,
        shm_size: _, logging: _, ulimits: _, sysctls: _, device_cgroup_rules: _, cap_add: _,
        cap_drop: _, privileged: _, security: _, uts: _, cgroup: _, userns: _, cgroup_parent: _,
        oom_score_adj: _, oom_kill_disable: _, requested: _,
    } = spec;
    let mut images = vec!["v1", "v2", "v3"];
    if choices.uses("broken images") {
        images.extend([image::MISSING, image::CRASHING, image::UNHEALTHY]);
    }
    if choices.uses("VOLUME") && storage.allows_image_volume() {
        images.extend([image::WITH_VOLUME; 2]);
    }
    choices.set("image", image, |random| (*random.pick(&images)).to_owned());
    choices.set("mounts", mounts, |random| storage.mounts(random));
    choices.vary("platform", platform, draw_platform);
    choices.vary("stop_grace", stop_grace, |random| duration(random, 2000));
    choices.vary("post_start", post_start, hooks);
    choices.vary("pre_stop", pre_stop, hooks);
    choices.vary("devices", devices, |random| {
        Vec::from_iter(random.happens(500).then(device))
    });
    choices.vary("vendor_devices", vendor_devices, |random| {
        Vec::from_iter(random.happens(500).then(|| "example.com/gpu=0".to_owned()))
    });
    vary_resources(choices, resources);
    if !is_job(name) {
        choices.vary("healthcheck", healthcheck, |random| {
            random.happens(700).then(Healthcheck::default)
        });
    }
    if SERVERS.contains(&name) {
        choices.vary("network", network, |random| network_mode(random, name));
        choices.vary("ports", ports, |random| published_ports(random, name));
    }
    if name == "side" {
        choices.vary("ipc", ipc, namespace);
        choices.vary("pid", pid, namespace);
        choices.vary("volumes_from", volumes_from, |random| {
            let from = VolumesFrom {
                container: Sibling::Service(owner(random)),
                read_only: random.happens(300),
            };
            Vec::from_iter(random.happens(700).then_some(from))
        });
    }
}

fn vary_placement(choices: &mut Choices, placement: &mut Placement) {
    let Placement {
        constraints,
        spread,
        max_replicas_per_node,
        platforms,
    } = placement;
    choices.vary("constraints", constraints, |random| {
        let all = [
            "node.labels.zone==a",
            "node.labels.zone!=a",
            "node.role==manager",
            "node.hostname!=host0",
        ];
        Vec::from_iter(random.happens(700).then(|| (*random.pick(&all)).to_owned()))
    });
    choices.vary("spread", spread, |random| {
        Vec::from_iter(random.happens(700).then(|| "node.labels.zone".to_owned()))
    });
    choices.vary("max_replicas_per_node", max_replicas_per_node, |random| {
        random.index(3) as u32
    });
    choices.vary("platforms", platforms, |random| {
        Vec::from_iter(draw_platform(random))
    });
}

/// A node has four of each resource.
fn vary_resources(choices: &mut Choices, resources: &mut Resources) {
    #[rustfmt::skip]
    let Resources {
        cpu_reservation_millis, memory_reservation, generic_reservations,
        // Limits do not take up a node's capacity.
        cpu_limit_millis: _, memory_limit: _, memory_soft_limit: _, memory_swap: _,
        memory_swappiness: _, pids_limit: _, cpu_shares: _, cpu_period: _, cpu_quota: _,
        cpu_rt_period: _, cpu_rt_runtime: _, cpuset: _, cpuset_mems: _, blkio_weight: _,
        block_devices: _,
    } = resources;
    let amount = |random: &mut Random| Some(random.between(0, 4)).filter(|amount| *amount > 0);
    choices.vary("cpus", cpu_reservation_millis, |random| {
        amount(random).map(|cpus| cpus * 1000)
    });
    choices.vary("memory", memory_reservation, |random| {
        amount(random).map(|gibibytes| gibibytes << 30)
    });
    choices.vary("gpus", generic_reservations, |random| {
        BTreeMap::from_iter(amount(random).map(|count| ("gpu".to_owned(), count)))
    });
}

fn scaled(random: &mut Random, mode: ServiceMode) -> ServiceMode {
    match mode {
        ServiceMode::Replicated { .. } if random.happens(300) => ServiceMode::Replicated {
            replicas: 1 + random.index(3) as u32,
        },
        ServiceMode::ReplicatedJob { .. } => ServiceMode::ReplicatedJob {
            completions: 1 + random.index(3) as u32,
            concurrent: random.index(3) as u32,
        },
        ServiceMode::Replicated { .. }
        | ServiceMode::Global
        | ServiceMode::GlobalJob
        | ServiceMode::Standalone { .. } => mode,
    }
}

fn dependencies(
    random: &mut Random,
    service: &str,
    has_migration: bool,
) -> BTreeMap<String, Dependency> {
    use DependencyCondition::{ServiceCompletedSuccessfully, ServiceHealthy, ServiceStarted};
    let mut conditions = Vec::new();
    if service != "db" && random.happens(800) {
        conditions.push(("db", *random.pick(&[ServiceStarted, ServiceHealthy])));
    }
    if service == "web" && has_migration {
        conditions.push(("migrate-job", ServiceCompletedSuccessfully));
    }
    let dependencies = conditions.into_iter().map(|(name, condition)| {
        let dependency = Dependency {
            condition,
            restart: random.happens(300),
            required: random.happens(850),
        };
        (name.to_owned(), dependency)
    });
    dependencies.collect()
}

pub(super) fn schedule(random: &mut Random) -> Arc<Schedule> {
    Arc::new(Schedule {
        text: "@every 7s".to_owned(),
        times: Times::Every(Duration::from_secs(7)),
        time_zone: "UTC".to_owned(),
        overlap: *random.pick(&[Overlap::Queue, Overlap::Skip, Overlap::Replace]),
        missed: *random.pick(&[MissedTimes::Run, MissedTimes::Skip]),
    })
}

fn restart_policy(random: &mut Random, service: &str) -> RestartPolicy {
    use RestartCondition::{Always, Never, OnFailure, UnlessStopped};
    use wharfie_model::service::UnhealthyPolicy::{Restart, RestartIfOnceHealthy};
    let conditions: &[_] = if is_job(service) {
        &[Never, OnFailure]
    } else {
        &[Never, OnFailure, Always, UnlessStopped]
    };
    RestartPolicy {
        condition: *random.pick(conditions),
        delay: Duration::from_millis(random.between(100, 1000)),
        max_attempts: random.index(3) as u32,
        window: duration(random, 5000).unwrap_or_default(),
        // A clone keeps the other choices of the pinned seeds as they are.
        on_unhealthy: *(random.clone()).pick(&[Restart, RestartIfOnceHealthy]),
    }
}

fn update_config(random: &mut Random) -> Option<UpdateConfig> {
    use FailureAction::{Continue, Pause, Rollback};
    random.happens(800).then(|| UpdateConfig {
        parallelism: random.index(3) as u32,
        delay: duration(random, 1000).unwrap_or_default(),
        failure_action: *random.pick(&[Pause, Continue, Rollback]),
        monitor: Duration::from_millis(random.between(0, 3000)),
        max_failure_ratio: *random.pick(&[0.0, 0.0, 0.5]),
        order: *random.pick(&[UpdateOrder::StartFirst, UpdateOrder::StopFirst]),
    })
}

fn update_policy(random: &mut Random) -> UpdatePolicy {
    UpdatePolicy {
        bind_backups: [].into(),
        // Only the hosts of `world/traffic.rs` report their load.
        autoscale: None,
        min_healthy: duration(random, 2000),
        start_timeout: duration(random, 5000),
        progress_deadline: duration(random, 8000),
        drain_timeout: duration(random, 2000),
        queue_timeout: None,
        // A clone keeps the other choices of the pinned seeds as they are.
        max_unavailable: random.clone().happens(700).then_some(1),
        canary: random.happens(400).then(|| Canary {
            replicas: 1 + random.index(2) as u32,
            promote_after: duration(random, 3000),
            // See `autoscale`.
            traffic: None,
        }),
        prefer_local: *random.clone().pick(&[None, Some(false), Some(true)]),
        // The API acts on these, and it is not part of the simulation.
        follow: None,
        backup: None,
    }
}

fn network_mode(random: &mut Random, service: &str) -> NetworkMode {
    match random.index(8) {
        0 => NetworkMode::Host,
        1 => NetworkMode::None,
        2 | 3 if service == "side" => NetworkMode::Service(owner(random)),
        2..5 => attached([DEFAULT_NETWORK, BACK_NETWORK]),
        5 => attached([DEFAULT_NETWORK]),
        _ => NetworkMode::Attached(vec![back_attachment(random, service)]),
    }
}

fn back_attachment(random: &mut Random, service: &str) -> NetworkAttachment {
    let mac = format!("02:00:00:00:00:0{}", service.len());
    NetworkAttachment {
        network: BACK_NETWORK.to_owned(),
        ipv4_address: static_address(service).filter(|_| random.happens(400)),
        mac_address: random.happens(200).then_some(mac),
        // The networks have no IPv6.
        ipv6_address: None,
        // Neither placement nor updates depend on these.
        aliases: Vec::new(),
        link_local_ips: Vec::new(),
        priority: 0,
        gateway_priority: 0,
        interface_name: None,
    }
}

fn published_ports(random: &mut Random, service: &str) -> Vec<PublishedPort> {
    let first = 8000 + 10 * service.len() as u16;
    let port = PublishedPort {
        host_ip: None,
        published: *random.pick(&[Some((first, first)), Some((first, first + 2)), None]),
        target: 80,
        protocol: Protocol::Tcp,
        mode: *random.pick(&[PublishMode::Ingress, PublishMode::Host]),
        source_ranges: Default::default(),
    };
    Vec::from_iter(random.happens(800).then_some(port))
}

fn namespace(random: &mut Random) -> NamespaceMode {
    if random.happens(500) {
        return NamespaceMode::Private;
    }
    NamespaceMode::Service(owner(random))
}

/// Returns a service whose namespaces or volumes `side` shares.
fn owner(random: &mut Random) -> String {
    (*random.pick(&["db", "db", "db", "web"])).to_owned()
}

fn draw_platform(random: &mut Random) -> Option<String> {
    let platform = *random.pick(&["linux/amd64", "linux/arm64"]);
    random.happens(500).then(|| platform.to_owned())
}

fn device() -> Device {
    Device {
        source: "/dev/fuse".to_owned(),
        target: "/dev/fuse".to_owned(),
        permissions: "rwm".to_owned(),
    }
}

fn hooks(random: &mut Random) -> Vec<Hook> {
    Vec::from_iter(random.happens(500).then(Hook::default))
}

/// Returns no duration, or one of at most this many milliseconds.
fn duration(random: &mut Random, max_millis: u64) -> Option<Duration> {
    let millis = random.between(1, max_millis);
    random.happens(500).then(|| Duration::from_millis(millis))
}
