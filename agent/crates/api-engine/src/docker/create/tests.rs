use super::*;

fn translate(json: &str) -> Result<ServiceSpec, EngineError> {
    let body: CreateBody = serde_json::from_str(json).unwrap();
    let network = |name: &str| matches!(name, "net1" | "net2").then(|| name.to_owned());
    let container = |name: &str| {
        let name = name.trim_start_matches('/');
        matches!(name, "db" | "data").then(|| name.to_owned())
    };
    let ports = ["80/tcp".to_owned(), "53/udp".to_owned()];
    service(
        None,
        &body,
        &CreateEnv {
            has_plugin: &|_| false,
            network: &network,
            container: &container,
            volume_source: &container,
            image_ports: &ports,
        },
    )
}

fn container(json: &str) -> ContainerSpec {
    ContainerSpec {
        requested: None,
        ..ContainerSpec::clone(&translate(json).unwrap().container)
    }
}

#[track_caller]
fn refuses(json: &str, expected: &str) {
    assert_eq!(translate(json).unwrap_err().to_string(), expected, "{json}");
}

#[test]
fn warns_about_ports_that_the_network_mode_discards() {
    let with_ports = |mode: &str| {
        warnings(&HostConfig {
            network_mode: mode.to_owned(),
            port_bindings: [("80/tcp".to_owned(), Vec::new())].into(),
            ..HostConfig::default()
        })
    };
    for mode in ["host", "none"] {
        let expected = format!("Published ports are discarded when using {mode} network mode");
        assert_eq!(with_ports(mode), [expected]);
    }
    assert!(with_ports("bridge").is_empty());
}

#[test]
fn defaults_of_the_docker_cli_have_no_effect() {
    let spec = container(
        r#"{"Image":"bb","Cmd":null,"Entrypoint":[],"Env":[],"Volumes":{},"HostConfig":{
            "Binds":null,"NetworkMode":"default","MemorySwappiness":-1,"PidsLimit":0,
            "RestartPolicy":{"Name":"no","MaximumRetryCount":0},"Memory":0,"NanoCpus":0,
            "LogConfig":{"Type":"","Config":{}},"ConsoleSize":[0,0],"ShmSize":0},
            "NetworkingConfig":{"EndpointsConfig":{"default":{}}}}"#
            .replace("\"Cmd\":null,", "")
            .replace("\"Entrypoint\":[],", "")
            .replace("\"Binds\":null,", "")
            .as_str(),
    );
    let expected = ContainerSpec {
        image: "bb".into(),
        network: NetworkMode::Attached(vec![NetworkAttachment {
            network: DEFAULT_NETWORK.into(),
            ..NetworkAttachment::default()
        }]),
        ..ContainerSpec::default()
    };
    assert_eq!(spec, expected);
}

#[test]
fn a_command_may_be_a_string_or_a_list() {
    assert_eq!(
        container(r#"{"Image":"bb","Entrypoint":"/x","Cmd":["a","b"]}"#).entrypoint,
        Some(vec!["/x".to_owned()])
    );
    assert_eq!(
        container(r#"{"Image":"bb","Entrypoint":[]}"#).entrypoint,
        Some(vec![])
    );
}

#[test]
fn all_networks_are_attached_at_once() {
    let spec = container(
        r#"{"Image":"bb","HostConfig":{"NetworkMode":"net1"},"NetworkingConfig":{
            "EndpointsConfig":{"net1":{"Aliases":["a"]},"net2":{}}}}"#,
    );
    let NetworkMode::Attached(attachments) = spec.network else {
        unreachable!()
    };
    assert_eq!(
        attachments.len(),
        2,
        "net1 with its alias, and net2: {attachments:?}"
    );
    assert_eq!(attachments[0].aliases, ["a"]);
    refuses(
        r#"{"Image":"bb","HostConfig":{"NetworkMode":"nope"}}"#,
        "network nope not found",
    );
}

#[test]
fn all_ports_of_the_image_are_published_on_request() {
    let spec = container(
        r#"{"Image":"bb","HostConfig":{"PublishAllPorts":true,
            "PortBindings":{"80/tcp":[{"HostIp":"","HostPort":"8080-8090"}]}}}"#,
    );
    let ports: Vec<_> = spec
        .ports
        .iter()
        .map(|port| (port.target, port.published))
        .collect();
    assert_eq!(ports, [(80, Some((8080, 8090))), (53, None)]);
}

#[test]
fn a_port_is_published_only_on_the_address_family_that_was_asked_for() {
    let addresses = |bindings: &str| {
        let json = format!(
            r#"{{"Image":"bb","HostConfig":{{"PortBindings":{{"80/tcp":[{bindings}]}}}}}}"#
        );
        Vec::from_iter(container(&json).ports.iter().map(|port| port.key()))
    };
    let [all, ipv4, ipv6] =
        ["", "0.0.0.0", "::"].map(|ip| format!(r#"{{"HostIp":"{ip}","HostPort":"1"}}"#));
    assert_eq!(addresses(&ipv4), ["0.0.0.0:1:80/tcp"]);
    assert_eq!(addresses(&ipv6), [":::1:80/tcp"]);
    assert_eq!(addresses(&format!("{ipv4},{ipv6}")).len(), 2);
    assert_eq!(addresses(&format!("{all},{ipv4}")), ["1:80/tcp"]);
}

#[test]
fn invalid_fields_are_rejected_with_docker_error_messages() {
    refuses(
        r#"{}"#,
        "the request does not specify an image: `Image` is empty",
    );
    let host = |fields: &str| format!(r#"{{"Image":"bb","HostConfig":{{{fields}}}}}"#);
    refuses(
        &host(r#""Memory":1"#),
        "Minimum memory limit allowed is 6MB",
    );
    refuses(
        &host(r#""PortBindings":{"80/tcp":[{"HostPort":"99999"}]}"#),
        "invalid hostPort: 99999",
    );
    refuses(
        &host(r#""Binds":["/a:/x","/b:/x"]"#),
        "Duplicate mount point: /x",
    );
    refuses(
        &host(r#""RestartPolicy":{"Name":"always"},"AutoRemove":true"#),
        "can't create 'AutoRemove' container with restart policy",
    );
    refuses(&host(r#""VolumesFrom":["x"]"#), "No such container: x");
    refuses(
        &host(r#""Links":["x:y"]"#),
        "could not get container for x: No such container: x",
    );
    refuses(
        &host(r#""StorageOpt":{"size":"1G"}"#),
        "`HostConfig.StorageOpt` is not supported by wharfie",
    );
    refuses(
        &host(r#""SecurityOpt":["nonsense"]"#),
        "invalid --security-opt 1: \"nonsense\"",
    );
}

#[test]
fn a_container_can_be_recreated_from_inspect_output() {
    let spec = container(
        r#"{"Image":"bb","HostConfig":{
            "Binds":["/a:/x:ro","vol:/y"],"Tmpfs":{"/t":"size=1m"},
            "Mounts":[{"Type":"bind","Source":"/m","Target":"/m","BindOptions":{"Propagation":"rslave"}}],
            "PortBindings":{"80/tcp":[{"HostIp":"127.0.0.1","HostPort":"8080"}]},
            "Memory":67108864,"NanoCpus":1500000000,"PidsLimit":50,"CpuShares":512,
            "CapAdd":["NET_ADMIN"],"CapDrop":["ALL"],"SecurityOpt":["no-new-privileges:true","seccomp=unconfined"],
            "ExtraHosts":["a:1.2.3.4","gw:host-gateway"],"Dns":["1.1.1.1"],"Init":true,
            "Devices":[{"PathOnHost":"/dev/null"}],"Ulimits":[{"Name":"nofile","Soft":1,"Hard":2}],
            "IpcMode":"shareable","PidMode":"host","ReadonlyRootfs":true,"ShmSize":1048576,
            "LogConfig":{"Type":"json-file","Config":{"max-size":"1m","max-file":"3"}}}}"#,
    );
    let again = CreateBody {
        config: Config {
            image: "bb".into(),
            ..Config::default()
        },
        host_config: super::super::inspect::host_config_of(&spec),
        ..CreateBody::default()
    };
    let body = serde_json::to_value(&again.host_config).unwrap();
    let host_config = serde_json::from_value(drop_nulls(body)).unwrap();
    let again = CreateBody {
        host_config,
        ..again
    };
    let env = CreateEnv {
        has_plugin: &|_| false,
        network: &|_| None,
        container: &|_| None,
        volume_source: &|_| None,
        image_ports: &[],
    };
    let mut created = ContainerSpec::clone(&service(None, &again, &env).unwrap().container);
    created.security.masked_paths = None;
    created.security.read_only_paths = None;
    created.requested = None;
    assert_eq!(created, spec);
}

fn drop_nulls(mut value: serde_json::Value) -> serde_json::Value {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, field| !field.is_null());
    }
    value
}

#[test]
fn supports_links_devices_and_block_limits() {
    let spec = container(
        r#"{"Image":"bb","HostConfig":{"NetworkMode":"net1","Links":["/db:/own/store"],
            "VolumesFrom":["data:ro"],"ConsoleSize":[41,133],
            "DeviceRequests":[{"Driver":"","Count":-1,"Capabilities":[["gpu"]]}],
            "BlkioWeightDevice":[{"Path":"/dev/sda","Weight":300}],
            "BlkioDeviceReadBps":[{"Path":"/dev/sda","Rate":1000}],
            "LogConfig":{"Type":"syslog","Config":{}}},
            "NetworkingConfig":{"EndpointsConfig":{"net1":{"Links":["db:other"]}}}}"#,
    );
    let links: Vec<_> = spec
        .links
        .iter()
        .map(|(alias, name)| (alias.as_str(), name.as_str()))
        .collect();
    assert_eq!(links, [("other", "db"), ("store", "db")]);
    let from = &spec.volumes_from[0];
    assert_eq!(
        (String::from(from.key()).as_str(), from.read_only),
        ("volumes of data", true)
    );
    assert_eq!(spec.vendor_devices, ["nvidia.com/gpu=all"]);
    assert_eq!(spec.console_size, Some((41, 133)));
    let limits = spec
        .resources
        .block_devices
        .iter()
        .map(|limit| (limit.kind, limit.amount));
    let expected = [
        (BlockLimitKind::Weight, 300),
        (BlockLimitKind::ReadBytes, 1000),
    ];
    assert_eq!(limits.collect::<Vec<_>>(), expected);
    assert_eq!(spec.logging.driver, LogDriver::File);
}

#[test]
fn mounts_images_and_volumes_with_options() {
    let mount = |fields: &str| {
        format!(r#"{{"Image":"bb","HostConfig":{{"Mounts":[{{"Target":"/m",{fields}}}]}}}}"#)
    };
    let spec = container(&mount(
        r#""Type":"image","Source":"site:1","ImageOptions":{"Subpath":"srv"}"#,
    ));
    let expected = MountSource::Image {
        image: "site:1".into(),
        subpath: Some("srv".into()),
    };
    assert_eq!(spec.mounts[0].source, expected);
    let spec = container(&mount(
        r#""Type":"volume","VolumeOptions":{"NoCopy":true,"DriverConfig":{}}"#,
    ));
    assert_eq!(
        spec.mounts[0].source,
        MountSource::Anonymous { no_copy: true }
    );
    refuses(
        &mount(r#""Type":"volume","VolumeOptions":{"DriverConfig":{"Options":{"type":"nfs"}}}"#),
        "invalid mount config for type \"volume\": only a named volume can have a driver or options",
    );
}

#[test]
fn rejects_network_settings_when_sharing_another_containers_network() {
    for (setting, conflict) in [
        (r#""Hostname":"a""#, "hostname and the network mode"),
        (
            r#""ExposedPorts":{"80/tcp":{}}"#,
            "port exposing and the container type network mode",
        ),
    ] {
        let json =
            format!(r#"{{"Image":"bb",{setting},"HostConfig":{{"NetworkMode":"container:db"}}}}"#);
        refuses(&json, &format!("conflicting options: {conflict}"));
    }
    refuses(
        r#"{"Image":"bb","HostConfig":{"NetworkMode":"container:db","PortBindings":{"80/tcp":[{"HostPort":"80"}]}}}"#,
        "conflicting options: port publishing and the container type network mode",
    );
}

#[test]
fn requested_confinement_is_applied_or_rejected() {
    use wharfie_runtime::spec::confinement::SystemPaths;
    let spec = container(
        r#"{"Image":"bb","NetworkDisabled":true,"HostConfig":{"MaskedPaths":["/a"],"ReadonlyPaths":["/b"]}}"#,
    );
    assert_eq!(spec.network, NetworkMode::None);
    assert_eq!(SystemPaths::of(&spec).masked, ["/a"]);
    assert_eq!(SystemPaths::of(&spec).read_only, ["/b"]);
    refuses(
        r#"{"Image":"bb","HostConfig":{"Isolation":"hyperv"}}"#,
        "`HostConfig.Isolation` is not supported by wharfie",
    );
}
