//! Tests of error messages and their locations.

use super::{Case, titles};

/// Checks all errors of a project, one per line.
#[track_caller]
fn check(text: &str, expected: &str) {
    match Case::new(text).load() {
        Ok(_) => panic!("the project loads"),
        Err(error) => assert_eq!(titles(&error.errors), expected),
    }
}

#[test]
fn shows_the_line_and_a_suggestion() {
    let error = Case::new("services:\n  web:\n    image: nginx\n    enviroment: [A=1]\n")
        .load()
        .unwrap_err();
    insta::assert_snapshot!(error, @"
    error: unknown key `enviroment` in service `web`
     --> /shop/compose.yaml:4:5
      |
    4 |     enviroment: [A=1]
      |     ^^^^^^^^^^
      |
    help: did you mean `environment`?
    ");
}

#[test]
fn reports_all_errors_at_once() {
    check(
        r#"
servces: {}
services:
  web:
    imge: nginx
    build: .
    ports: ["80:99999", "a:b:c"]
    restart: sometimes
    depends_on: [dbb]
    volumes: [dat:/x, "data:rel"]
    networks: [frnt]
    deploy: {replicas: many, resources: {limits: {memory: 64q}}}
    healthcheck: {test: [curl, x], interval: 5}
    tty: perhaps
  db: {image: "pg:${V?must}", command: "a 'b"}
volumes: {data: }
networks: {front: }
"#,
        "\
compose.yaml:2:1 unknown key `servces` at the top level
compose.yaml:5:5 unknown key `imge` in service `web`
compose.yaml:7:13 `ports` of service `web`: `80:99999` is not a valid port: `99999` is not a number from 1 to 65535
compose.yaml:7:25 `ports` of service `web`: `a:b:c` is not a valid port: `c` is not a number from 1 to 65535
compose.yaml:8:14 `restart` cannot be `sometimes`
compose.yaml:9:18 service `web` depends on `dbb`, which does not exist
compose.yaml:10:15 service `web` uses the volume `dat`, which is not declared
compose.yaml:10:23 `volumes[1]` of service `web`: the target `rel` is not an absolute path
compose.yaml:11:16 service `web` uses the network `frnt`, which is not declared
compose.yaml:12:24 `deploy.replicas` of service `web` must be a non-negative integer, not `many`
compose.yaml:12:59 `deploy.resources.limits.memory` of service `web`: `64q` is not a size
compose.yaml:13:26 `healthcheck.test` of service `web` must begin with `CMD`, `CMD-SHELL` or `NONE`
compose.yaml:13:46 `healthcheck.interval` of service `web`: `5` is not a duration
compose.yaml:14:10 `tty` of service `web` must be true or false, not `perhaps`
compose.yaml:15:21 required variable `V` is missing a value: must
compose.yaml:15:40 `command` of service `db` has an unclosed quote
",
    );
}

#[test]
fn refuses_files_that_are_not_compose_files() {
    check("", "compose.yaml:1:1 the file is empty\n");
    check(
        "- a",
        "compose.yaml:1:1 the top level must be a mapping, not a list\n",
    );
    check(
        "services: {}",
        "compose.yaml:1:1 the files declare no services\n",
    );
    check(
        "services: [a]",
        "compose.yaml:1:11 `services` must be a mapping, not a list\n",
    );
    check(
        "a: b: c",
        "compose.yaml:1:5 unexpected second `: ` on this line\n",
    );
    check(
        "services:\n  a: {image: x}\n  a: {image: y}",
        "compose.yaml:3:3 duplicate key `a`\n",
    );
    check(
        "services: {a: {image: x, ? [b] : c}}",
        "compose.yaml:1:28 a key must be a string, not a list\ncompose.yaml:1:28 unknown key `` in service `a`\n",
    );
}

#[test]
fn refuses_files_that_expand_too_much() {
    let mut text = "a0: &a0 [x]\n".to_owned();
    for level in 1..12 {
        let before = level - 1;
        let list = vec![format!("*a{before}"); 9].join(", ");
        text.push_str(&format!("a{level}: &a{level} [{list}]\n"));
    }
    let error = Case::new(&text).load().unwrap_err();
    assert!(
        error
            .to_string()
            .contains("expands to more than 100000 values"),
        "{error}"
    );
    check(
        &format!("a: {}{}", "[".repeat(150), "]".repeat(150)),
        &format!(
            "compose.yaml:1:{} the file is nested more than 100 levels deep\n",
            103
        ),
    );
    check(
        "x-a: &a [*a]\nservices: {s: {image: i}}",
        "compose.yaml:1:10 an alias cannot refer to a value that contains it\n",
    );
}

#[test]
fn refuses_contradictory_attributes() {
    let service = |text: &str| format!("services:\n  a: {{image: x, {text}}}\n  b: {{image: y}}\n");
    check(
        &service("network_mode: none, networks: [default]"),
        "compose.yaml:2:31 service `a` has both `network_mode` and `networks`\n",
    );
    check(
        &service("scale: 2, deploy: {replicas: 3}"),
        "compose.yaml:2:24 `scale` and `deploy.replicas` of service `a` differ\n",
    );
    check(
        &service("mem_limit: 1m, deploy: {resources: {limits: {memory: 2m}}}"),
        "compose.yaml:2:28 `mem_limit` and `deploy.resources.limits.memory` of service `a` differ\n",
    );
    check(
        &service("container_name: c1, scale: 2"),
        "compose.yaml:2:33 service `a` has a `container_name` and more than one container\n",
    );
    check(
        &service("tmpfs: /t, volumes: [/t]"),
        "compose.yaml:2:24 service `a` mounts a volume and a tmpfs at /t\n",
    );
    check(
        &service("links: [a]"),
        "compose.yaml:2:25 services depend on each other: `a` → `a`\n",
    );
    check(
        &service("networks: {default: {ipv4_address: 10.0.0.1}}"),
        "compose.yaml:2:52 a fixed address needs a subnet, but network `default` has none\n",
    );
    check(
        "services: {a: {image: x}}\nsecrets: {s: {external: true, file: x}}",
        "compose.yaml:2:31 secret `s` is external and cannot have `file`\n",
    );
}

#[test]
fn shows_the_path_of_a_cycle() {
    check(
        "services:\n  a: {image: x, depends_on: [b]}\n  b: {image: x, depends_on: [c]}\n  c: {image: x, depends_on: [a]}\n",
        "compose.yaml:4:30 services depend on each other: `a` → `b` → `c` → `a`\n",
    );
    check(
        "services:\n  a: {extends: b}\n  b: {extends: a, image: x}\n",
        "compose.yaml:2:7 services extend each other: `a` of /shop/compose.yaml → `b` of /shop/compose.yaml → `a` of /shop/compose.yaml\n\
         compose.yaml:3:7 services extend each other: `b` of /shop/compose.yaml → `a` of /shop/compose.yaml → `b` of /shop/compose.yaml\n",
    );
}

#[test]
fn names_unsupported_attributes() {
    check(
        "services:\n  a:\n    image: x\n    storage_opt: {size: 1g}\n    pull_policy: build\n    runtime: crun\n    gpus: [{driver: amd}]\n",
        "\
compose.yaml:4:5 `storage_opt` is not supported yet in service `a`
compose.yaml:6:14 the runtime `crun` is not supported
compose.yaml:7:12 device driver `amd` is not supported
",
    );
}

#[test]
fn warns_about_attributes_without_effect() {
    let text =
        "version: '3'\nservices:\n  a: {image: x, cpu_count: 2, network_mode: host, ports: [80]}\n";
    let project = Case::new(text).project();
    assert_eq!(
        titles(&project.warnings),
        "\
compose.yaml:1:1 `version` has no effect at the top level: the attribute is obsolete
compose.yaml:3:17 `cpu_count` has no effect in service `a`: it applies to Windows only
compose.yaml:3:58 service `a` publishes ports but uses the host's network
"
    );
    assert!(project.stack.services["a"].container.ports.is_empty());
}

#[test]
fn warns_about_ports_without_a_network() {
    let text = "services:\n  a: {image: x, network_mode: none, ports: ['80:80']}\n  b: {image: x, ports: ['80:80']}\n";
    let project = Case::new(text).project();
    let found = titles(&project.warnings);
    assert!(
        found.contains("service `a` publishes ports but has no network"),
        "{found}"
    );
    assert!(project.stack.services["a"].container.ports.is_empty());
}

#[test]
fn warns_about_secrets_that_volumes_from_does_not_pass_on() {
    let text = "services:
  db: {image: x, secrets: [key], configs: [inline]}
  a: {image: x, volumes_from: ['db:ro']}
  b: {image: x, volumes_from: [db], secrets: [key]}
secrets: {key: {file: ./key}}
configs: {inline: {content: text}}
";
    let files = format!("=== compose.yaml\n{text}=== key\nsecret\n");
    let found = titles(&Case::new(&files).project().warnings);
    let expected = "service `a` does not get the secret `key` through `volumes_from`";
    assert!(found.contains(expected), "{found}");
    assert_eq!(found.matches("volumes_from").count(), 1, "{found}");
}

#[test]
fn ports_and_domains_need_a_network_reachable_from_the_host() {
    let file = |networks: &str, rest: &str| {
        format!(
            "services:\n  a: {{image: x, networks: {networks}, ports: ['80:80']{rest}}}\n  b: {{image: x, networks: [lan], ports: ['80:80']}}\n\
             networks: {{lan: {{driver: macvlan, driver_opts: {{parent: eth0}}}}, inner: {{internal: true}}, front: , other: {{external: true}}}}\n"
        )
    };
    let lan = "the host cannot reach containers on `macvlan` and `ipvlan`";
    for (networks, reason) in [
        ("[lan]", lan),
        ("[inner, lan]", lan),
        ("[inner]", "all of its networks are `internal`"),
    ] {
        let project = Case::new(&file(networks, "")).project();
        let found = titles(&project.warnings);
        let expected = format!("the ports of service `a` are not published: {reason}\n");
        assert!(found.contains(&expected), "{networks}: {found}");
        assert!(project.stack.services["a"].container.ports.is_empty());
    }
    for networks in ["[lan, front]", "[lan, other]"] {
        let project = Case::new(&file(networks, "")).project();
        assert!(
            !titles(&project.warnings).contains("service `a`"),
            "{networks}"
        );
        assert_eq!(project.stack.services["a"].container.ports.len(), 1);
    }
    let route = ", x-wharfie: {ingress: a.localhost}";
    check(
        &file("[lan]", route),
        "compose.yaml:2:73 `ingress` needs a bridge network: the host cannot reach containers on `macvlan` and `ipvlan`\n",
    );
}

#[test]
fn rejects_static_addresses_for_several_containers_and_ports_without_a_network() {
    check(
        "services:\n  a: {image: x, scale: 2, networks: {n: {ipv4_address: 10.0.0.2}}}\n\
         networks: {n: {ipam: {config: [{subnet: 10.0.0.0/24}]}}}\n",
        "compose.yaml:2:56 `ipv4_address` is for a single container, but the service has several\n",
    );
    check(
        "services:\n  a: {image: x, network_mode: 'service:b', ports: [80]}\n  b: {image: x}\n",
        "compose.yaml:2:51 service `a` publishes ports but has no network of its own\n",
    );
}

#[test]
fn limits_files_that_include_each_other_repeatedly() {
    let mut text = "=== compose.yaml\ninclude: [f0.yaml, g0.yaml]\n".to_owned();
    let padding = "#".repeat(500_000);
    for level in 0..30 {
        let next = level + 1;
        for name in ["f", "g"] {
            text.push_str(&format!(
                "=== {name}{level}.yaml\ninclude: [f{next}.yaml, g{next}.yaml]\n{padding}\n"
            ));
        }
    }
    let error = Case::new(&text).load().unwrap_err();
    assert!(error.to_string().contains("in total"), "{error}");
}

#[test]
fn a_built_service_needs_no_image() {
    let text = "services:\n  web: {build: {context: ./web, args: [A=1], tags: [t]}}\n  db: {image: a/db, build: .}\n";
    let project = Case::new(text).project();
    let [db, web] = ["db", "web"].map(|name| &project.builds[name]);
    assert_eq!((db.image.as_str(), db.is_named), ("a/db", true));
    assert_eq!((web.image.as_str(), web.is_named), ("shop-web", false));
    assert_eq!(web.context.to_str(), Some("/shop/web"));
    assert_eq!(web.args["A"], "1");
    assert_eq!(web.labels["com.docker.compose.service"], "web");
    assert_eq!(web.labels["com.docker.compose.version"], "5.5.1");
    assert_eq!(project.stack.services["web"].container.image, "shop-web");
}

#[test]
fn errors_of_an_extended_service_name_the_extending_one() {
    let error = Case::new(
        "=== compose.yaml\nservices:\n  web:\n    extends: {file: base.yaml, service: common}\n\
         === base.yaml\nservices:\n  common:\n    image: x\n    volumes: ['data:/d']\n",
    )
    .load()
    .unwrap_err();
    insta::assert_snapshot!(error, @"
    error: service `web` uses the volume `data`, which is not declared
     --> /shop/base.yaml:4:15
      |
    4 |     volumes: ['data:/d']
      |               ^^^^^^^^^
      |
    note: extended by service `web` here
     --> /shop/compose.yaml:3:41
      |
    3 |     extends: {file: base.yaml, service: common}
      |                                         ^^^^^^
    help: declare it under the top-level `volumes:`
    ");
    // The base service alone has no such error, so the title names the other service.
    let error = Case::new(
        "services:\n  common: {image: x, network_mode: host}\n  web:\n    \
         extends: common\n    networks: [a]\nnetworks: {a: }\n",
    )
    .load()
    .unwrap_err();
    insta::assert_snapshot!(error, @"
    error: service `web` has both `network_mode` and `networks`
     --> /shop/compose.yaml:2:36
      |
    2 |   common: {image: x, network_mode: host}
      |                                    ^^^^
    ...
    5 |     networks: [a]
      |     -------- `networks` is set here
      |
    note: extended by service `web` here
     --> /shop/compose.yaml:4:14
      |
    4 |     extends: common
      |              ^^^^^^
    help: remove one of them
    ");
}

#[test]
fn errors_of_an_included_file_show_the_include_also_in_json() {
    let error = Case::new(
        "=== compose.yaml\ninclude:\n  - one.yaml\nservices: {web: {image: x}}\n\
         === one.yaml\ninclude: [two.yaml]\n\
         === two.yaml\nservices: {db: {imge: x}}\n",
    )
    .load()
    .unwrap_err();
    insta::assert_snapshot!(error, @"
    error: unknown key `imge` in service `db`
     --> /shop/two.yaml:1:17
      |
    1 | services: {db: {imge: x}}
      |                 ^^^^
      |
    note: included from here
     --> /shop/one.yaml:1:11
      |
    1 | include: [two.yaml]
      |           ^^^^^^^^
    note: included from here
     --> /shop/compose.yaml:2:5
      |
    2 |   - one.yaml
      |     ^^^^^^^^
    help: did you mean `image`?
    ");
    let json = wharfie_syntax::diagnostic::to_json(&error.errors).unwrap();
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json[0]["related"][1]["file"], "/shop/compose.yaml");
    assert_eq!(json[0]["related"][1]["message"], "included from here");
}

#[test]
fn invalid_domains_are_errors() {
    check(
        "services: {a: {image: b, x-wharfie: {ingress: ['https://a.com', {host: a.com, port: 0}, {hots: b.com, port: 1}, {host: '*.a.com', port: 80, tls: internal}]}}}",
        "compose.yaml:1:48 `https://a.com` is not a valid domain\n\
         compose.yaml:1:85 `port` must be a container port\n\
         compose.yaml:1:89 an entry of `ingress` has no `host`\n\
         compose.yaml:1:90 `ingress` has no setting `hots`\n\
         compose.yaml:1:146 the local authority cannot issue a certificate for `*.a.com`\n",
    );
    check(
        "services: {a: {image: b, x-wharfie: {ingress: [{tls: internal, host: '*.localhost'}]}}}",
        "compose.yaml:1:54 clients do not accept a certificate for `*.localhost`\n",
    );
    check(
        "services: {a: {image: b, x-wharfie: {ingress: [{tls: dns-01, host: 192.0.2.1}]}}}",
        "compose.yaml:1:54 `192.0.2.1` cannot be validated through DNS\n",
    );
    check(
        "services: {a: {image: b, expose: [80, 81], x-wharfie: {ingress: a.test}}}",
        "compose.yaml:1:65 `ingress` needs one of the service's ports\n",
    );
    check(
        "services: {a: {image: b, expose: [80-81], x-wharfie: {ingress: a.test}}}",
        "compose.yaml:1:64 `ingress` needs one of the service's ports\n",
    );
}

#[test]
fn backup_hooks_are_checked() {
    check(
        "services: {a: {image: b, x-wharfie: {backup: {aftr: x, after: {x: y}}}}}",
        "compose.yaml:1:46 `backup` has no `before` command\n\
         compose.yaml:1:47 `backup` has no setting `aftr`\n\
         compose.yaml:1:63 `after` must be a command\n",
    );
}

#[test]
fn rejects_the_values_that_docker_compose_rejects() {
    let service = |attribute: &str| format!("services: {{a: {{image: b, {attribute}}}}}");
    for (text, expected) in [
        ("name: 5".to_owned(), "must be a string, not a number"),
        ("volumes: {v: {name: true}}".to_owned(), "not a boolean"),
        (
            "volumes: {v: {name: b, external: {name: a}}}".to_owned(),
            "`name` and `external.name` differ",
        ),
        (service("build: {ssh: }"), "`ssh` is empty"),
        (
            service("build: {additional_contexts: {k: ''}}"),
            "the context `k` is empty",
        ),
        (
            service("volumes: [{type: tmpfs, target: /t, tmpfs: {size: 1.5}}]"),
            "`1.5` is not a size",
        ),
        (service("stop_signal: RTMIN+99"), "is not a signal"),
        (service("extra_hosts: ['=1.2.3.4']"), "has no host"),
        (service("devices: ['/a:/b:r:w']"), "too many colons"),
    ] {
        let error = Case::new(&text).load().unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn invalid_x_wharfie_is_an_error_wherever_it_appears() {
    for text in [
        "volumes: {data: {x-wharfie: {nonsense: true}}}",
        "networks: {n: {x-wharfie: {ingress: a.test}}}",
        "x-wharfie: {min_healthy: 1s}",
        "x-wharfie: {allow: {unused: true}}",
        "services: {a: {image: b, x-wharfie: a.test}}",
        "services: {a: {image: b, deploy: {x-wharfie: {canary: 1}}}}",
        "services: {a: {image: b, profiles: [off], x-wharfie: {nonsense: 1m}}}",
    ] {
        let error = Case::new(text).load().unwrap_err().to_string();
        let names_it = error.contains("`x-wharfie` ") || error.contains("`allow` ");
        assert!(names_it, "{text}: {error}");
    }
}

#[test]
fn a_wharfie_setting_directly_under_a_service_points_to_x_wharfie() {
    let case = Case::new("services: {a: {image: b, ingress: app.example.com}}");
    let shown = case
        .load()
        .unwrap_err()
        .render(wharfie_syntax::diagnostic::Color::Plain);
    assert!(shown.contains("`x-wharfie: {ingress: …}`"), "{shown}");
}

#[test]
fn a_misspelled_setting_of_x_wharfie_is_an_error() {
    check(
        "services: {a: {image: b, x-wharfie: {drain_timeuot: 3s, min_healthy: soon}}}",
        "compose.yaml:1:38 `x-wharfie` has no setting `drain_timeuot`\ncompose.yaml:1:70 `min_healthy` must be a duration\n",
    );
}

#[test]
fn schedule_errors_are_underlined() {
    check(
        "services: {a: {image: b, x-wharfie: {schedule: '0 24 * * *', timezone: Europe/Berln, overlap: never}}}",
        "compose.yaml:1:51 `24` is not a valid hour\n\
         compose.yaml:1:72 unknown time zone `Europe/Berln`\n\
         compose.yaml:1:95 `overlap` cannot be `never`\n",
    );
    check(
        "services: {a: {image: b, x-wharfie: {timezone: UTC}}}",
        "compose.yaml:1:48 `timezone` has no effect without `schedule`\n",
    );
}

#[test]
fn follow_does_not_flood_a_registry() {
    check(
        "services: {a: {image: b, x-wharfie: {follow: 1ms}}}",
        "compose.yaml:1:46 `follow` must be at least `1s`\n",
    );
}
