use std::net::Ipv4Addr;

use scheduler::state::{Batch, Change};
use serde_json::{Value, json};
use wharfie_model::container::{Device, LogDriver};
use wharfie_model::service::{Dependency, DependencyCondition};

use super::*;
use crate::docker::content_kind::ContentKind;

/// Returns a state with networks `front` and `back` (IDs `id-front` and `id-back`) and a volume
/// `disk` with options.
fn state() -> State {
    let network = |name: &str| {
        let row = json!({
            "id": format!("id-{name}"), "spec": { "name": name }, "stack": null,
            "subnet": "10.9.0.0/24", "gateway": "10.9.0.1", "removing": false, "created_at": 0,
        });
        Change::SetNetwork(Arc::new(serde_json::from_value(row).unwrap()))
    };
    let disk = json!({
        "spec": { "name": "disk", "driver": "local", "driver_opts": { "type": "tmpfs" } },
        "stack": null, "copies": {}, "removing": false, "created_at": 0,
    });
    let disk = Change::SetVolume(Arc::new(serde_json::from_value(disk).unwrap()));
    let mut state = State::default();
    let batch = Batch {
        changes: vec![network("front"), network("back"), disk],
        ..Batch::default()
    };
    state.apply(&batch).unwrap();
    state
}

fn name() -> ServiceName {
    ServiceName {
        stack: "shop".into(),
        service: "web".into(),
    }
}

fn translate(wanted: Value, current: Option<&ServiceSpec>) -> Result<ServiceSpec, EngineError> {
    let wanted: SwarmService = serde_json::from_value(wanted).unwrap();
    service(&state(), &name(), &wanted, current)
}

/// Returns the definition in Docker's format, as a client receives it.
fn described(spec: &ServiceSpec) -> Value {
    json!(describe::service(&state(), Some("shop"), spec))
}

fn minimal() -> Value {
    json!({"Name": "shop_web", "TaskTemplate": {"ContainerSpec": {"Image": "nginx"}}})
}

#[test]
fn a_new_service_has_swarm_defaults() {
    let spec = translate(minimal(), None).unwrap();
    assert_eq!(spec.name, "web");
    assert_eq!(spec.mode, ServiceMode::Replicated { replicas: 1 });
    assert_eq!(spec.update, None);
    assert_eq!(
        (spec.restart.condition, spec.restart.delay),
        (RestartCondition::Always, Duration::from_secs(5))
    );
    let network = NetworkAttachment {
        network: "bridge".into(),
        ..NetworkAttachment::default()
    };
    assert_eq!(spec.container.network, NetworkMode::Attached(vec![network]));
}

#[test]
fn every_docker_field_round_trips() {
    let wanted = json!({
        "Name": "shop_web",
        "Labels": {"a": "b", "com.docker.stack.image": "nginx:1", "com.docker.stack.namespace": "shop"},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "nginx:1", "Labels": {"c": "d", "com.docker.stack.namespace": "shop"},
                "Command": ["/run"], "Args": ["-v"], "Hostname": "h", "Env": ["A=1", "B"], "Dir": "/srv",
                "User": "1:2", "Groups": ["3"], "Privileges": {"NoNewPrivileges": true, "SELinuxContext": {"Disable": true}}, "Init": true,
                "StopSignal": "SIGINT", "TTY": true, "OpenStdin": true, "ReadOnly": true,
                "Mounts": [
                    {"Type": "volume", "Source": "data", "Target": "/data", "VolumeOptions": {}},
                    {"Type": "bind", "Source": "/etc", "Target": "/host", "ReadOnly": true, "BindOptions": {}},
                    {"Type": "volume", "Source": "own-{{.Task.Slot}}", "Target": "/own-{{.Task.Slot}}", "VolumeOptions": {}},
                ],
                "StopGracePeriod": 3_000_000_000_u64,
                "Healthcheck": {"Test": ["CMD", "true"], "Interval": 1_000_000_000, "Retries": 2},
                "Hosts": ["10.0.0.1 one", "host-gateway two"],
                "DNSConfig": {"Nameservers": ["9.9.9.9"], "Search": ["lan"]},
                "Secrets": [{"File": {"Name": "token", "UID": "0", "GID": "0", "Mode": 0o400},
                    "SecretID": ContentKind::Secret.id("shop_token"), "SecretName": "shop_token"}],
                "Configs": [{"File": {"Name": "/etc/web.conf", "UID": "5", "GID": "0", "Mode": 0o444},
                    "ConfigID": ContentKind::Config.id("shop_conf"), "ConfigName": "shop_conf"}],
                "Sysctls": {"net.core.somaxconn": "9"}, "CapabilityAdd": ["CAP_NET_ADMIN"],
                "CapabilityDrop": ["CAP_CHOWN"], "Ulimits": [{"Name": "nofile", "Hard": 2, "Soft": 1}],
                "OomScoreAdj": 5, "Isolation": "default",
            },
            "Resources": {
                "Limits": {"NanoCPUs": 500_000_000, "MemoryBytes": 64 << 20, "Pids": 9},
                "Reservations": {"MemoryBytes": 32 << 20, "GenericResources":
                    [{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 2}}]},
            },
            "RestartPolicy": {"Condition": "on-failure", "Delay": 1_000_000_000, "MaxAttempts": 3, "Window": 5},
            "Placement": {"Constraints": ["node.role==manager"], "MaxReplicas": 2,
                "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}],
                "Platforms": [{"Architecture": "x86_64", "OS": "linux"}]},
            "Networks": [{"Target": "id-front", "Aliases": ["www", "web"]}],
            "LogDriver": {"Name": "json-file", "Options": {"max-size": "1m"}},
            "ForceUpdate": 4, "Runtime": "container",
        },
        "Networks": [{"Target": "id-front", "Aliases": ["www", "web"]}],
        "Mode": {"Replicated": {"Replicas": 3}},
        "UpdateConfig": {"Parallelism": 2, "Delay": 7, "FailureAction": "rollback", "Monitor": 9,
            "MaxFailureRatio": 0.5, "Order": "start-first"},
        "RollbackConfig": {"Parallelism": 1, "FailureAction": "pause", "Monitor": 9, "MaxFailureRatio": 0.0,
            "Order": "stop-first"},
        "EndpointSpec": {"Mode": "vip", "Ports": [
            {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"},
            {"Protocol": "udp", "TargetPort": 53, "PublishMode": "host"},
        ]},
    });
    let spec = translate(wanted.clone(), None).unwrap();
    assert_eq!(described(&spec), wanted);
    assert_eq!(spec.container.logging.driver, LogDriver::File);
    let token = &spec.container.secrets[0];
    assert_eq!(token.target, "/run/secrets/token");
}

/// Returns a definition with settings that Docker services do not have.
fn richer() -> ServiceSpec {
    let mut spec = translate(minimal(), None).unwrap();
    spec.depends_on.insert(
        "db".into(),
        Dependency {
            condition: DependencyCondition::ServiceHealthy,
            restart: true,
            required: true,
        },
    );
    spec.restart.condition = RestartCondition::UnlessStopped;
    spec.update = None;
    let container = Arc::make_mut(&mut spec.container);
    container.network = NetworkMode::Attached(vec![NetworkAttachment {
        network: "front".into(),
        ipv4_address: Some(Ipv4Addr::new(10, 9, 0, 9)),
        ..NetworkAttachment::default()
    }]);
    container.ports.push(PublishedPort {
        host_ip: Some(Ipv4Addr::LOCALHOST.into()),
        published: Some((8000, 8010)),
        target: 80,
        protocol: Protocol::Tcp,
        mode: PublishMode::Host,
        source_ranges: Default::default(),
    });
    container.privileged = true;
    container.devices.push(Device {
        source: "/dev/null".into(),
        target: "/dev/x".into(),
        permissions: "rwm".into(),
    });
    spec
}

#[test]
fn an_update_preserves_settings_that_docker_cannot_express() {
    let current = richer();
    assert_eq!(
        translate(described(&current), Some(&current)).unwrap(),
        current
    );

    let mut wanted = described(&current);
    wanted["TaskTemplate"]["ContainerSpec"]["Image"] = json!("nginx:2");
    wanted["TaskTemplate"]["Networks"]
        .as_array_mut()
        .unwrap()
        .push(json!({"Target": "back"}));
    wanted["EndpointSpec"]["Ports"]
        .as_array_mut()
        .unwrap()
        .push(json!({"TargetPort": 81, "PublishedPort": 81}));
    let mut expected = current.clone();
    let container = Arc::make_mut(&mut expected.container);
    container.image = "nginx:2".into();
    if let NetworkMode::Attached(networks) = &mut container.network {
        networks.push(NetworkAttachment {
            network: "back".into(),
            ..NetworkAttachment::default()
        });
    }
    container.ports.push(PublishedPort {
        host_ip: None,
        published: Some((81, 81)),
        target: 81,
        protocol: Protocol::Tcp,
        mode: PublishMode::Ingress,
        source_ranges: Default::default(),
    });
    assert_eq!(translate(wanted, Some(&current)).unwrap(), expected);
}

#[test]
fn a_port_that_is_published_on_another_number_stays_restricted() {
    use wharfie_model::source_ranges::SourceRanges;
    let office = SourceRanges::only(["192.0.2.0/24".parse().unwrap()]);
    let mut current = richer();
    for port in &mut Arc::make_mut(&mut current.container).ports {
        port.source_ranges = office.clone();
    }
    let mut wanted = described(&current);
    assert_eq!(translate(wanted.clone(), Some(&current)).unwrap(), current);
    wanted["EndpointSpec"]["Ports"] = json!([{"TargetPort": 80, "PublishedPort": 81}]);
    let changed = translate(wanted, Some(&current)).unwrap();
    assert_eq!(changed.container.ports[0].source_ranges, office);
}

#[test]
fn errors_name_invalid_and_unsupported_values() {
    let check = |pointer: &str, value: Value, expected: &str| {
        let mut wanted = described(&translate(minimal(), None).unwrap());
        let (parent, field) = pointer.rsplit_once('/').unwrap();
        wanted.pointer_mut(parent).unwrap()[field] = value;
        let error = translate(wanted, None).unwrap_err().to_string();
        assert_eq!(error, expected);
    };
    check(
        "/TaskTemplate/ContainerSpec/Image",
        json!(""),
        "ContainerSpec: image reference must be provided",
    );
    check(
        "/TaskTemplate/ContainerSpec/Env",
        json!(["A={{.Task.Foo}}"]),
        "invalid template `{{.Task.Foo}}`: map has no entry for key: Foo",
    );
    check(
        "/TaskTemplate/Runtime",
        json!("plugin"),
        "`TaskTemplate.Runtime` cannot be `plugin` in wharfie",
    );
    check(
        "/TaskTemplate/Networks",
        json!([{"Target": "nosuch"}]),
        "network nosuch not found",
    );
    check(
        "/EndpointSpec/Ports",
        json!([{"TargetPort": 80, "Protocol": "sctp"}]),
        "`EndpointSpec.Ports.Protocol` cannot be `sctp` in wharfie",
    );
    check(
        "/TaskTemplate/Placement",
        json!({"Constraints": ["zone"]}),
        "constraint `zone` has neither `==` nor `!=`",
    );
    check(
        "/Mode",
        json!({"Global": {}, "Replicated": {"Replicas": 1}}),
        "must specify only one service mode",
    );
}

/// A client sends the whole definition back when it changes something else.
#[test]
fn a_mount_has_the_options_of_its_volume() {
    let mut wanted = minimal();
    wanted["TaskTemplate"]["ContainerSpec"]["Mounts"] =
        json!([{"Type": "volume", "Source": "disk", "Target": "/disk"}]);
    let shown = described(&translate(wanted.clone(), None).unwrap());
    let mount = &shown["TaskTemplate"]["ContainerSpec"]["Mounts"][0];
    assert_eq!(
        mount["VolumeOptions"]["DriverConfig"],
        json!({"Name": "local", "Options": {"type": "tmpfs"}})
    );
    for definition in [wanted, shown] {
        let definition: SwarmService = serde_json::from_value(definition).unwrap();
        let volumes = volumes(&state(), "shop", &definition);
        assert_eq!(volumes["disk"].driver_opts["type"], "tmpfs");
    }
}

#[test]
fn another_spelling_of_the_image_replaces_no_containers() {
    let current = richer();
    for image in ["nginx:latest", "docker.io/library/nginx"] {
        let mut wanted = described(&current);
        wanted["TaskTemplate"]["ContainerSpec"]["Image"] = json!(image);
        assert_eq!(translate(wanted, Some(&current)).unwrap(), current);
    }
}
