//! Tests of the stack that results from a file.

use std::time::Duration;

use wharfie_model::container::{
    FileGrant, HealthTest, HostAddress, Mount, MountSource, NamespaceMode, NetworkMode, PullPolicy,
    SeccompProfile,
};
use wharfie_model::http_route::HttpRoute;
use wharfie_model::service::{
    DependencyCondition, RestartCondition, ServiceMode, ServiceSpec, UpdateOrder,
};
use wharfie_model::stack::Stack;

use super::{Case, titles};

#[track_caller]
fn load_stack(text: &str) -> Stack {
    Case::new(text).project().stack
}

/// Returns service `a` with these attributes, in a project with a second service and all kinds of
/// resources.
#[track_caller]
fn service(attributes: &str) -> ServiceSpec {
    let text = format!(
        "services:\n  a: {{image: x, {attributes}}}\n  b: {{image: y}}\nvolumes: {{v: }}\nnetworks: {{n: {{name: fixed}}}}\n\
         secrets: {{s: {{environment: SET}}}}\nconfigs: {{c: {{content: hello}}}}\n"
    );
    load_stack(&text).services["a"].clone()
}

#[test]
fn unnamed_resources_are_prefixed_with_the_project_name() {
    let stack = load_stack(
        "services: {a: {image: x, networks: [n, e], volumes: ['v:/v', 'w:/w']}}\n\
         networks: {n: , e: {external: true}}\nvolumes: {v: , w: {name: kept}, unused: }\n",
    );
    assert_eq!(stack.name, "shop");
    assert_eq!(stack.networks["n"].name, "shop_n");
    assert_eq!(stack.networks["e"].name, "e");
    assert!(stack.networks["e"].external);
    assert_eq!(stack.volumes["v"].name, "shop_v");
    assert_eq!(stack.volumes["w"].name, "kept");
    assert!(!stack.volumes.contains_key("unused"));
    assert_eq!(stack.config_files, ["/shop/compose.yaml"]);
}

#[test]
fn commands_are_split_into_words() {
    let spec = service("command: sh -c 'echo 1', entrypoint: []").container;
    assert_eq!(
        spec.command,
        Some(vec!["sh".into(), "-c".into(), "echo 1".into()])
    );
    assert_eq!(spec.entrypoint, Some(vec![]));
    assert_eq!(service("command: ").container.command, None);
}

#[test]
fn mounts_of_every_type() {
    let mounts =
        service("volumes: [v:/v:nocopy, ./x:/x:ro, /anon], tmpfs: ['/t:size=1k,mode=700,exec']")
            .container
            .mounts
            .clone();
    assert_eq!(
        mounts,
        [
            Mount {
                target: "/v".into(),
                read_only: false,
                source: MountSource::Volume {
                    name: "shop_v".into(),
                    no_copy: true,
                    subpath: None
                },
            },
            Mount {
                target: "/x".into(),
                read_only: true,
                source: MountSource::Bind {
                    path: "/shop/x".into(),
                    create: true,
                    propagation: None,
                    recursive: true,
                    writable_below: false
                },
            },
            Mount {
                target: "/anon".into(),
                read_only: false,
                source: MountSource::Anonymous { no_copy: false }
            },
            Mount {
                target: "/t".into(),
                read_only: false,
                source: MountSource::Tmpfs {
                    size: Some(1024),
                    mode: Some(0o700),
                    uid: None,
                    gid: None,
                    options: vec!["exec".into()],
                },
            },
        ]
    );
}

#[test]
fn attachments_are_sorted_by_priority() {
    let NetworkMode::Attached(attachments) =
        service("networks: {default: , n: {aliases: [w], priority: 5, interface_name: lan}}")
            .container
            .network
            .clone()
    else {
        panic!("not attached")
    };
    let names: Vec<_> = attachments
        .iter()
        .map(|attachment| attachment.network.as_str())
        .collect();
    assert_eq!(names, ["fixed", "shop_default"]);
    assert_eq!(attachments[0].aliases, ["w"]);
    assert_eq!(attachments[0].interface_name.as_deref(), Some("lan"));
    assert_eq!(
        service("network_mode: host").container.network,
        NetworkMode::Host
    );
    let shared = service("network_mode: 'service:b'");
    assert_eq!(shared.container.network, NetworkMode::Service("b".into()));
    assert!(shared.depends_on["b"].restart);
}

#[test]
fn only_the_linking_service_sees_the_alias_of_a_link() {
    let stack = load_stack("services: {a: {image: x, links: ['b:db']}, b: {image: y}}");
    let NetworkMode::Attached(attachments) = &stack.services["b"].container.network else {
        panic!("not attached")
    };
    assert!(attachments[0].aliases.is_empty());
    assert_eq!(stack.services["a"].container.links["db"], "b");
    assert!(stack.services["a"].depends_on.contains_key("b"));
}

#[test]
fn dependencies_and_restarts() {
    let spec = service("depends_on: {b: {condition: service_healthy}}, restart: 'on-failure:3'");
    assert_eq!(
        spec.depends_on["b"].condition,
        DependencyCondition::ServiceHealthy
    );
    assert!(spec.depends_on["b"].required && !spec.depends_on["b"].restart);
    assert_eq!(
        (spec.restart.condition, spec.restart.max_attempts),
        (RestartCondition::OnFailure, 3)
    );
    assert_eq!(
        service("restart: unless-stopped").restart.condition,
        RestartCondition::UnlessStopped
    );
    assert_eq!(
        service("restart: no").restart.condition,
        RestartCondition::Never
    );
    let policy =
        service("restart: always, deploy: {restart_policy: {condition: none, window: 1m}}").restart;
    assert_eq!(
        (policy.condition, policy.window),
        (RestartCondition::Never, Duration::from_secs(60))
    );
}

#[test]
fn deploy_sets_mode_updates_and_placement() {
    let spec = service(
        "deploy: {replicas: 3, update_config: {order: start-first, delay: 1s}, endpoint_mode: dnsrr, labels: [l=1], \
         placement: {constraints: ['node.role == manager', 'node.labels.a=b'], preferences: [{spread: node.labels.z}]}}",
    );
    assert_eq!(spec.mode, ServiceMode::Replicated { replicas: 3 });
    let update = spec.update.unwrap();
    assert_eq!(
        (update.order, update.parallelism),
        (UpdateOrder::StartFirst, 1)
    );
    assert_eq!(
        spec.placement.constraints,
        ["node.role==manager", "node.labels.a==b"]
    );
    assert_eq!(spec.placement.spread, ["node.labels.z"]);
    assert_eq!(spec.labels["l"], "1");
    assert_eq!(service("deploy: {mode: global}").mode, ServiceMode::Global);
    assert_eq!(
        service("scale: 2").mode,
        ServiceMode::Replicated { replicas: 2 }
    );
    assert_eq!(service("user: 1000").update, None);
}

#[test]
fn resource_limits() {
    let spec = service(
        "cpus: 0.5, mem_limit: 64m, shm_size: 1g, stop_grace_period: 1m30s, pids_limit: -1, cpu_period: 100ms, \
         ulimits: {nofile: {soft: 1, hard: 2}}, deploy: {resources: {reservations: {cpus: '1.5', memory: 1k}}}",
    )
    .container;
    assert_eq!(spec.resources.cpu_limit_millis, Some(500));
    assert_eq!(spec.resources.cpu_reservation_millis, Some(1500));
    assert_eq!(spec.resources.memory_limit, Some(64 << 20));
    assert_eq!(spec.resources.memory_reservation, Some(1024));
    assert_eq!(spec.resources.pids_limit, Some(-1));
    assert_eq!(spec.resources.cpu_period, Some(100_000));
    assert_eq!(spec.shm_size, Some(1 << 30));
    assert_eq!(spec.stop_grace, Some(Duration::from_secs(90)));
    assert_eq!(
        (spec.ulimits["nofile"].soft, spec.ulimits["nofile"].hard),
        (1, 2)
    );
}

#[test]
fn secrets_and_configs_have_their_contents() {
    let text = "services: {a: {image: x, secrets: [s, {source: f, target: deep/f, uid: '7', mode: 0400}], configs: [c]}}\n\
                secrets: {s: {environment: SET}, f: {file: ./s.txt}}\nconfigs: {c: {content: 'hi $SET'}}\n";
    let stack = load_stack(&format!("=== compose.yaml\n{text}=== s.txt\nbytes"));
    assert_eq!(
        stack.secrets["s"].content.as_deref(),
        Some(b"value".as_slice())
    );
    assert_eq!(
        stack.secrets["f"].content.as_deref(),
        Some(b"bytes".as_slice())
    );
    assert_eq!(
        stack.configs["c"].content.as_deref(),
        Some(b"hi value".as_slice())
    );
    let spec = &stack.services["a"];
    let grant = |source: &str, target: &str, uid, mode| FileGrant {
        rendered: None,
        source: source.into(),
        target: target.into(),
        uid,
        gid: 0,
        mode,
    };
    let expected = [
        grant("shop_s", "/run/secrets/s", 0, 0o444),
        grant("shop_f", "/run/secrets/deep/f", 7, 0o400),
    ];
    assert_eq!(spec.container.secrets, expected);
    assert_eq!(spec.container.configs, [grant("shop_c", "/c", 0, 0o444)]);
    let changed = self::load_stack(&format!("=== compose.yaml\n{text}=== s.txt\nother"));
    assert_ne!(changed.services["a"].content_digest, spec.content_digest);
    assert_eq!(spec.content_digest.len(), 64);
}

#[test]
fn names_missing_files() {
    let error = Case::new("services: {a: {image: x, secrets: [s], env_file: no.env}}\nsecrets: {s: {file: ./s.txt}}\n").load().unwrap_err();
    assert_eq!(
        titles(&error.errors),
        "compose.yaml:1:50 /shop/no.env cannot be read: no such file\n\
         compose.yaml:2:21 secret `s`: /shop/s.txt cannot be read: no such file\n"
    );
}

#[test]
fn an_env_file_prefers_its_own_variables_to_those_of_earlier_files() {
    let stack = load_stack(
        "=== compose.yaml\nservices: {a: {image: x, env_file: [one.env, two.env]}}\n\
         === one.env\nA=1\nB=1\n=== two.env\nA=2\nC=$A$B\n",
    );
    let environment = &stack.services["a"].container.environment;
    assert_eq!(environment["C"].as_deref(), Some("21"));
}

#[test]
fn environment_merges_env_files_and_project_variables() {
    let stack = load_stack(
        "=== compose.yaml\nservices: {a: {image: x, env_file: [one.env, {path: two.env, required: false}], environment: {B: own, SET: , GONE: }}}\n\
         === one.env\nA=1\nB=2\nHOME\n",
    );
    let environment: Vec<_> = stack.services["a"]
        .container
        .environment
        .iter()
        .map(|(name, value)| format!("{name}={}", value.as_deref().unwrap_or("-")))
        .collect();
    assert_eq!(
        environment,
        ["A=1", "B=own", "GONE=-", "HOME=/home/me", "SET=value"]
    );
}

#[test]
fn healthcheck_hosts_namespaces_and_security() {
    let spec = service(
        "healthcheck: {test: curl x, retries: 2}, extra_hosts: ['h:host-gateway', 'i=::1'], pid: host, ipc: 'service:b', \
         security_opt: ['no-new-privileges:true', 'seccomp=unconfined'], init: yes",
    )
    .container;
    let health = spec.healthcheck.clone().unwrap();
    assert_eq!(
        (health.test, health.retries),
        (Some(HealthTest::Shell("curl x".into())), Some(2))
    );
    assert_eq!(spec.extra_hosts[0], ("h".into(), HostAddress::Gateway));
    assert_eq!(
        spec.extra_hosts[1],
        ("i".into(), HostAddress::Address("::1".parse().unwrap()))
    );
    assert_eq!(
        (&spec.pid, &spec.ipc),
        (&NamespaceMode::Host, &NamespaceMode::Service("b".into()))
    );
    assert_eq!(spec.security.no_new_privileges, Some(true));
    assert_eq!(spec.security.seccomp, SeccompProfile::Unconfined);
    assert!(spec.init);
}

#[test]
fn published_ports_and_ranges() {
    let ports = service(
        "ports: ['8000-8010:80', '127.0.0.1:53:53/udp', {target: 9, mode: host, published: 90}, 7]",
    )
    .container
    .ports
    .clone();
    let shown: Vec<_> = ports
        .iter()
        .map(|port| {
            format!(
                "{:?} {:?} {} {} {:?}",
                port.host_ip,
                port.published,
                port.target,
                port.protocol.as_str(),
                port.mode
            )
        })
        .collect();
    assert_eq!(
        shown,
        [
            "None Some((8000, 8010)) 80 tcp Ingress",
            "Some(127.0.0.1) Some((53, 53)) 53 udp Ingress",
            "None Some((90, 90)) 9 tcp Host",
            "None None 7 tcp Ingress",
        ]
    );
}

#[test]
fn an_included_project_fills_the_environment_with_its_own_variables() {
    let stack = load_stack(
        "=== compose.yaml\ninclude: [sub/i.yaml]\n=== sub/i.yaml\nservices: {i: {image: x, environment: [V]}}\n=== sub/.env\nV=1\n",
    );
    let environment = &stack.services["i"].container.environment;
    assert_eq!(environment["V"].as_deref(), Some("1"));
}

#[test]
fn network_mode_bridge_is_the_default_network_of_the_project() {
    let stack = load_stack("services: {a: {image: x, network_mode: bridge}}");
    let NetworkMode::Attached(attachments) = &stack.services["a"].container.network else {
        panic!("not attached")
    };
    assert_eq!(attachments[0].network, "shop_default");
    assert!(stack.networks.contains_key("default"));
}

#[test]
fn devices_are_files_or_cdi_names() {
    let names = |attributes: &str| service(attributes).container.vendor_devices.join(" ");
    assert_eq!(names("gpus: all"), "nvidia.com/gpu=all");
    assert_eq!(
        names("gpus: [{driver: nvidia, count: 2}]"),
        "nvidia.com/gpu=0 nvidia.com/gpu=1"
    );
    assert_eq!(
        names("gpus: [{device_ids: [GPU-1]}]"),
        "nvidia.com/gpu=GPU-1"
    );
    assert_eq!(
        names(
            "deploy: {resources: {reservations: {devices: [{driver: cdi, capabilities: [x], device_ids: [v.com/c=n]}]}}}"
        ),
        "v.com/c=n"
    );
    let spec = service("devices: [/dev/null, 'v.com/c=n']").container;
    assert_eq!(spec.vendor_devices, ["v.com/c=n"]);
    assert_eq!(spec.devices.len(), 1);
}

#[test]
fn pull_policies_with_an_interval() {
    let policy = |text: &str| {
        service(&format!("pull_policy: {text}"))
            .container
            .pull_policy
    };
    let hours = |count: u64| PullPolicy::Every(Duration::from_secs(count * 3600));
    assert_eq!(policy("daily"), hours(24));
    assert_eq!(policy("weekly"), hours(7 * 24));
    assert_eq!(
        policy("every_90m"),
        PullPolicy::Every(Duration::from_secs(5400))
    );
}

#[test]
fn volumes_of_other_containers_and_of_images() {
    let spec = service(
        "volumes_from: ['b:ro', 'container:c'], volumes: [{type: image, source: i, target: /i, image: {subpath: s}}]",
    );
    assert!(spec.depends_on.contains_key("b"));
    let from: Vec<_> = spec
        .container
        .volumes_from
        .iter()
        .map(|source| (String::from(source.key()), source.read_only))
        .collect();
    assert_eq!(
        from,
        [
            ("volumes of b".to_owned(), true),
            ("volumes of c".to_owned(), false)
        ]
    );
    let MountSource::Image { image, subpath } = &spec.container.mounts[0].source else {
        panic!("{:?}", spec.container.mounts)
    };
    assert_eq!((image.as_str(), subpath.as_deref()), ("i", Some("s")));
}

#[test]
fn pull_refresh_after_is_the_interval_of_the_policy_refresh() {
    assert_eq!(
        service("pull_policy: refresh, pull_refresh_after: 12h").container,
        service("pull_policy: every_12h").container
    );
}

#[test]
fn a_tiny_cpu_limit_is_still_a_limit() {
    let limit = |text: &str| service(text).container.resources.cpu_limit_millis;
    assert_eq!((limit("cpus: 0.0001"), limit("cpus: 0")), (Some(1), None));
}

#[test]
fn an_empty_dns_search_is_not_the_default() {
    assert_eq!(service("dns_search: ''").container.dns_search, [""]);
}

#[test]
fn hooks_inherit_project_variables() {
    let spec = service("post_start: [{command: a 'b c', environment: [SET, GONE, X=1]}], pre_stop: [{command: [z], user: root}]").container;
    assert_eq!(spec.post_start[0].command, ["a", "b c"]);
    let environment: Vec<_> = spec.post_start[0].environment.iter().collect();
    assert_eq!(
        environment,
        [
            (&"GONE".to_owned(), &None),
            (&"SET".to_owned(), &Some("value".to_owned())),
            (&"X".to_owned(), &Some("1".to_owned()))
        ]
    );
    assert_eq!(spec.pre_stop[0].user.as_deref(), Some("root"));
}

#[test]
fn a_pre_start_step_does_not_get_the_restrictions_of_its_service() {
    let step = |attributes: &str| {
        let text = format!("services: {{a: {{image: x, pre_start: [{{}}], {attributes}}}}}");
        let mut container = (*load_stack(&text).services["a-pre-start-1"].container).clone();
        container.labels.clear();
        container
    };
    let hardened = "cap_drop: [ALL], read_only: true, mem_limit: 8m, pids_limit: 5, user: u, \
                    security_opt: [no-new-privileges], working_dir: /w, command: serve, privileged: true";
    assert_eq!(step(hardened), step("tty: false"));
}

#[test]
fn pre_start_steps_become_jobs() {
    let text = |image: &str| {
        format!(
            "services:\n  db: {{image: y}}\n  web:\n    image: {image}\n    user: u\n    entrypoint: [e]\n    \
             depends_on: [db]\n    ports: ['80:80']\n    labels: {{a: b}}\n    volumes: ['v:/v']\n    deploy: {{replicas: 3}}\n    \
             pre_start:\n      - {{command: a b, environment: [A=1]}}\n      - {{image: z, per_replica: true, privileged: true}}\n\
             volumes: {{v: }}\n"
        )
    };
    let stack = load_stack(&text("x"));
    let needs = |name: &str| {
        let dependencies = stack.services[name].depends_on.iter();
        let names: Vec<_> = dependencies
            .map(|(name, dependency)| format!("{name} {:?}", dependency.condition))
            .collect();
        names.join(", ")
    };
    let completed = |number: u32| format!("web-pre-start-{number} ServiceCompletedSuccessfully");
    let db = "db ServiceStarted";
    assert_eq!(needs("web-pre-start-1"), db);
    assert_eq!(needs("web-pre-start-2"), format!("{db}, {}", completed(1)));
    assert_eq!(
        needs("web"),
        format!("{db}, {}, {}", completed(1), completed(2))
    );
    let one = &stack.services["web-pre-start-1"];
    assert_eq!(
        one.mode,
        ServiceMode::ReplicatedJob {
            completions: 1,
            concurrent: 0
        }
    );
    assert_eq!(one.pre_start_of.as_deref(), Some("web"));
    assert_eq!(one.container.image, "x");
    assert_eq!(one.container.command, Some(vec!["a".into(), "b".into()]));
    assert_eq!(
        (&one.container.entrypoint, &one.container.user),
        (&None, &None)
    );
    assert_eq!(one.container.environment["A"].as_deref(), Some("1"));
    assert!(one.container.ports.is_empty() && !one.container.labels.contains_key("a"));
    assert_eq!(one.container.mounts, stack.services["web"].container.mounts);
    let two = &stack.services["web-pre-start-2"];
    assert_eq!(
        two.mode,
        ServiceMode::ReplicatedJob {
            completions: 3,
            concurrent: 0
        }
    );
    assert_eq!(two.container.image, "z");
    assert_eq!(
        (&two.container.entrypoint, &two.container.user),
        (&None, &None)
    );
    assert!(two.container.privileged && !one.container.privileged);
    // A changed service runs its steps again.
    let other = self::load_stack(&text("w"));
    assert_ne!(
        other.services["web-pre-start-2"],
        stack.services["web-pre-start-2"]
    );
}

#[test]
fn accepts_the_same_notations_as_docker_compose() {
    let condition = |word: &str| {
        let spec = service(&format!(
            "deploy: {{restart_policy: {{condition: {word}}}}}"
        ));
        spec.restart.condition
    };
    assert_eq!(condition("always"), RestartCondition::Always);
    assert_eq!(condition("unless-stopped"), RestartCondition::UnlessStopped);
    assert_eq!(condition("no"), RestartCondition::Never);
    let spec = service(
        "deploy: {placement: {constraints: ['node.Role==manager', 'Node.Labels.Zone != a'], \
         preferences: [{spread: node.Labels.Rack}]}}",
    );
    assert_eq!(
        spec.placement.constraints,
        ["node.role==manager", "node.labels.Zone!=a"]
    );
    assert_eq!(spec.placement.spread, ["node.labels.Rack"]);
    // With unset variables.
    let spec = service("dns: ['$GONE'], extra_hosts: ['a:$GONE', 'b=1.1.1.1,2.2.2.2']").container;
    assert_eq!((spec.dns.len(), spec.extra_hosts.len()), (0, 2));
    let spec = service("volumes: ['./conf:/conf:nocopy']").container;
    assert!(matches!(spec.mounts[0].source, MountSource::Bind { .. }));
}

#[test]
fn unquoted_booleans_become_lowercase_and_numbers_keep_their_notation() {
    let spec = service(
        "environment: {A: True, B: FALSE, C: 'True', D: yes, E: 1.10, F: 0644, G: !!str True}, labels: {a: True}",
    );
    let environment = spec.container.environment.values().flatten();
    let values: Vec<&str> = environment.map(String::as_str).collect();
    assert_eq!(
        values,
        ["true", "false", "True", "yes", "1.10", "0644", "True"]
    );
    assert_eq!(spec.container.labels["a"], "true");
}

#[test]
fn domains_route_to_a_service() {
    let routes = |text: &str| -> Vec<String> {
        let routes = service(text).routes;
        let line = |route: &HttpRoute| {
            format!(
                "{}{} {} {:?}",
                route.host,
                route.path,
                route.port.unwrap_or_default(),
                route.tls
            )
        };
        routes.iter().map(line).collect()
    };
    assert_eq!(
        routes("expose: [8000], x-wharfie: {ingress: App.Example.com}"),
        ["app.example.com/ 8000 Acme"]
    );
    assert_eq!(routes("x-wharfie: {ingress: a.test}"), ["a.test/ 0 Off"]);
    assert_eq!(
        routes(
            "x-wharfie: {ingress: ['*.a.com', {host: '*.b.com', tls: acme}, {host: c.com, tls: dns-01}]}"
        ),
        ["*.a.com/ 0 Off", "*.b.com/ 0 AcmeDns", "c.com/ 0 AcmeDns"]
    );
    assert_eq!(
        routes("x-wharfie: {ingress: [a.localhost, {host: '*.b.internal', tls: internal}]}"),
        ["a.localhost/ 0 Off", "*.b.internal/ 0 Internal"]
    );
    assert_eq!(
        routes(
            "x-wharfie: {ingress: [{host: a.internal, port: 80, path: /api/}, {host: b.com, port: '81', tls: off}]}"
        ),
        ["a.internal/api 80 Off", "b.com/ 81 Off"]
    );
}

#[test]
fn x_wharfie_has_limits_for_updates() {
    let policy =
        service("x-wharfie: {drain_timeout: 30s, min_healthy: 1m, allow: [latest]}").policy;
    assert_eq!(
        service("x-wharfie: {max_unavailable: 2}")
            .policy
            .max_unavailable,
        Some(2)
    );
    assert_eq!(policy.drain_timeout, Some(Duration::from_secs(30)));
    assert_eq!(policy.min_healthy, Some(Duration::from_secs(60)));
    assert_eq!(policy.start_timeout, None);
}

#[test]
fn a_scheduled_service_is_a_job_without_retries() {
    let backup = service("x-wharfie: {schedule: '@daily', timezone: europe/berlin}, scale: 2");
    let job = ServiceMode::ReplicatedJob {
        completions: 2,
        concurrent: 0,
    };
    assert_eq!(backup.mode, job);
    assert_eq!(backup.restart.condition, RestartCondition::Never);
    let schedule = backup.schedule.unwrap();
    assert_eq!(schedule.to_string(), "@daily Europe/Berlin");
    let retried = service("x-wharfie: {schedule: '5 4 * * sun'}, restart: always");
    assert_eq!(retried.restart.condition, RestartCondition::OnFailure);
}

#[test]
fn backup_hooks_are_command_lines_or_lists() {
    let hooks = service("x-wharfie: {backup: {before: redis-cli save, after: [rm, /data/x y]}}")
        .policy
        .backup
        .unwrap();
    assert_eq!(hooks.before, ["/bin/sh", "-c", "redis-cli save"]);
    assert_eq!(hooks.after, ["rm", "/data/x y"]);
}

#[test]
fn prefer_local_is_a_boolean_for_ports_on_every_node() {
    let choice = |settings: &str| {
        let spec = service(&format!("ports: ['8080:80'], x-wharfie: {{{settings}}}"));
        spec.policy.prefer_local
    };
    assert_eq!(choice(""), None);
    assert_eq!(choice("prefer_local: true"), Some(true));
    assert_eq!(choice("prefer_local: false"), Some(false));
    let load = |value: &str| {
        let settings = format!("x-wharfie: {{prefer_local: {value}}}");
        Case::new(&format!(
            "services:\n  a: {{image: 'x:1', ports: [80], {settings}}}"
        ))
        .load()
    };
    assert!(titles(&load("maybe").unwrap_err().errors).contains("must be `true` or `false`"));
    assert!(titles(&load("true").unwrap().warnings).contains("`prefer_local` has no effect"));
}

#[test]
fn only_swarms_restart_policy_applies_to_a_container_that_was_never_healthy() {
    use wharfie_model::service::UnhealthyPolicy::{Keep, Restart, RestartIfOnceHealthy};
    let swarm = "deploy: {restart_policy: {condition: any}}";
    let off = "x-wharfie: {restart_unhealthy: false}";
    for (attributes, expected) in [
        ("restart: always".to_owned(), RestartIfOnceHealthy),
        (swarm.to_owned(), Restart),
        (format!("restart: always, {off}"), Keep),
        (format!("{swarm}, {off}"), Keep),
    ] {
        assert_eq!(
            service(&attributes).restart.on_unhealthy,
            expected,
            "{attributes}"
        );
    }
}
