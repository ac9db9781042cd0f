//! Tests of the lints: their findings, and how rules are allowed.

use wharfie_syntax::diagnostic::Color;
use wharfie_syntax::diagnostic::to_json;

use super::{Case, titles};
use crate::{Lints, Rule, check as check_files, load, render_warnings};

/// Checks the findings in a project: one per line, with its rule.
#[track_caller]
fn check(text: &str, expected: &str) {
    check_with(&Lints::for_check(), text, expected);
}

#[track_caller]
fn check_with(lints: &Lints, text: &str, expected: &str) {
    let case = Case::new(text);
    let diagnostics = check_files(&case.options, &case.disk, lints);
    let line = |diagnostic: &wharfie_syntax::diagnostic::Diagnostic| {
        let line = titles(std::slice::from_ref(diagnostic));
        let (location, title) = line.split_once(' ').unwrap_or(("", &line));
        format!("{location} [{}] {title}", diagnostic.code())
    };
    let lines: String = diagnostics.iter().map(line).collect();
    assert_eq!(lines, expected);
}

#[track_caller]
fn check_pedantic(text: &str, expected: &str) {
    let mut lints = Lints::for_check();
    lints.warn("pedantic").unwrap();
    check_with(&lints, text, expected);
}

#[test]
fn images_without_a_pinned_version() {
    check(
        "services:\n  a: {image: nginx}\n  b: {image: 'reg:5000/x:latest'}\n  c: {image: 'nginx:1.27'}\n",
        "compose.yaml:2:14 [unpinned-image] image `nginx` has no tag, which means `latest`\n\
         compose.yaml:3:14 [unpinned-image] image `reg:5000/x:latest` has no fixed version: `latest` changes with every release\n",
    );
    // These versions are deliberate.
    check("services: {a: {image: 'nginx@sha256:00'}}", "");
    check("services: {a: {image: 'nginx:${TAG:-latest}'}}", "");
    check("services: {a: {image: nginx, pull_policy: always}}", "");
}

#[test]
fn published_databases() {
    let service =
        |ports: &str| format!("services: {{db: {{image: 'postgis/postgis:16', ports: {ports}}}}}");
    check(
        &service("['15432:5432']"),
        "compose.yaml:1:54 [published-database] database `db` is published on all addresses of the host\n",
    );
    check(
        &service("[{target: 5432, published: 5432}]"),
        "compose.yaml:1:54 [published-database] database `db` is published on all addresses of the host\n",
    );
    check(&service("['127.0.0.1:5432:5432']"), "");
    check(&service("[5432]"), "");
    check(&service("['8080:80']"), "");
}

#[test]
fn root_access_to_the_host() {
    check(
        "services:\n  a:\n    image: x:1\n    privileged: true\n    volumes: ['/var/run/docker.sock:/s:ro']\n",
        "compose.yaml:4:17 [privileged] service `a` is privileged: its processes have root access to the host\n\
         compose.yaml:5:15 [engine-socket] service `a` mounts /var/run/docker.sock, which gives it root access to the host\n",
    );
    check("services: {a: {image: 'x:1', privileged: false}}", "");
}

#[test]
fn mounts_of_dockers_own_directories() {
    let service = |mounts: &str| {
        let allow = "x-wharfie: {allow: [engine-socket, missing-file]}";
        format!("services:\n  a:\n    volumes: [{mounts}]\n    image: x:1\n    {allow}\n")
    };
    for (path, lack) in [
        ("/var/lib/docker/containers", "logs of wharfie's containers"),
        ("/var/lib/docker", "files of wharfie's containers"),
        ("/var/run", "docker.sock for wharfie"),
    ] {
        let title = format!("service `a` mounts {path}, which has no {lack}");
        let expected = format!("compose.yaml:3:15 [docker-directory] {title}\n");
        check(&service(&format!("'{path}:/d:ro'")), &expected);
    }
    check(
        &service("'/run:/run:ro', '/run/docker.sock:/run/docker.sock'"),
        "compose.yaml:3:15 [docker-directory] service `a` mounts /run, which has no docker.sock for wharfie\n",
    );
    check(&service("'/run:/host/run', '/run/docker.sock:/s'"), "");
    check(&service("'/var/lib/docker-data:/d', '/run/dbus:/b'"), "");
}

#[test]
fn secrets_as_plain_text() {
    check(
        "services:\n  a:\n    image: x:1\n    environment:\n      DB_PASSWORD: hunter2\n      URL: postgres://u:pw@h/x\n",
        "compose.yaml:5:20 [plain-secret] the secret `DB_PASSWORD` is in the file as plain text\n\
         compose.yaml:6:12 [plain-secret] the URL in `URL` contains a password as plain text\n",
    );
    check(
        "services:\n  a:\n    image: x:1\n    environment:\n      - API_TOKEN=abc\n      - PASSWORD=${SET}\n      - ALLOW_EMPTY_PASSWORD=yes\n      \
         - DB_PASSWORD_FILE=/run/secrets/x\n      - TOKEN\n      - URL=http://u:${SET}@h\n",
        "compose.yaml:5:9 [plain-secret] the secret `API_TOKEN` is in the file as plain text\n",
    );
}

#[test]
fn dependencies_on_start_instead_of_health() {
    let db = "  db: {image: 'x:1', healthcheck: {test: 'true'}}\n";
    check(
        &format!("services:\n  a: {{image: 'x:1', depends_on: [db]}}\n{db}"),
        "compose.yaml:2:34 [health-not-awaited] service `a` waits until `db` has started, not until it is healthy\n",
    );
    check(
        &format!("services:\n  a: {{image: 'x:1', depends_on: {{db: {{restart: true}}}}}}\n{db}"),
        "compose.yaml:2:34 [health-not-awaited] service `a` waits until `db` has started, not until it is healthy\n",
    );
    check(
        &format!(
            "services:\n  a: {{image: 'x:1', depends_on: {{db: {{condition: service_started}}}}}}\n{db}"
        ),
        "",
    );
    check(
        "services:\n  a: {image: 'x:1', depends_on: [db]}\n  db: {image: 'x:1', healthcheck: {disable: true}}\n",
        "",
    );
}

#[test]
fn dependencies_that_are_never_satisfied() {
    check(
        "services:\n  a: {image: 'x:1', depends_on: {db: {condition: service_healthy}}}\n  db: {image: 'redis:7'}\n",
        "compose.yaml:2:34 [missing-healthcheck] service `a` waits until `db` is healthy, but that service has no health check\n",
    );
    // An image that is not official may define a health check.
    check(
        "services:\n  a: {image: 'x:1', depends_on: {db: {condition: service_healthy}}}\n  db: {image: 'me/redis:7'}\n",
        "",
    );
    let job = |restart: &str| {
        format!(
            "services:\n  a: {{image: 'x:1', depends_on: {{j: {{condition: service_completed_successfully}}}}}}\n  j: {{image: 'x:1', restart: {restart}}}\n"
        )
    };
    check(
        &job("always"),
        "compose.yaml:2:34 [never-completes] service `a` waits until `j` has completed, but that service is restarted whenever it exits\n",
    );
    check(&job("on-failure"), "");
}

#[test]
fn missing_files() {
    check(
        "services: {a: {image: 'x:1', volumes: ['./nginx.conf:/etc/nginx/nginx.conf', './data:/data']}}\nsecrets: {s: {file: no}}\n",
        "compose.yaml:1:40 [missing-file] /shop/nginx.conf does not exist: an empty directory will be mounted at /etc/nginx/nginx.conf\n\
         compose.yaml:2:11 [unused] no service uses the secret `s`\n\
         compose.yaml:2:21 [missing-file] /shop/no does not exist, so secret `s` has no content\n",
    );
    check(
        "=== compose.yaml\nservices: {a: {image: 'x:1', volumes: ['./nginx.conf:/etc/nginx/nginx.conf']}}\n=== nginx.conf\n",
        "",
    );
}

#[test]
fn scripts_with_windows_line_endings() {
    let found =
        "compose.yaml:2:57 [windows-line-endings] /shop/bin/entry.sh has Windows line endings\n";
    let check_script = |mount: &str, script: &str, expected: &str| {
        let services =
            format!("{{a: {{image: 'x:1', entrypoint: /in/entry.sh, volumes: ['{mount}']}}}}");
        check(
            &format!(
                "=== compose.yaml\nservices:\n {services}\n=== bin\n\n=== bin/entry.sh\n{script}"
            ),
            expected,
        );
    };
    check_script("./bin:/in", "#!/bin/sh\r\ntrue\r\n", found);
    check_script("./bin/entry.sh:/in/entry.sh", "#!/bin/sh\r\n", found);
    check_script("./bin:/in", "#!/bin/sh\ntrue\n", "");
    check_script("./bin:/elsewhere", "#!/bin/sh\r\n", "");
    check(
        "=== compose.yaml\nservices:\n {a: {volumes: ['./bin:/in'], image: 'x:1', working_dir: /in, command: ./start}}\n\
         === bin\n\n=== bin/start\n#!/usr/bin/env sh\r\n",
        "compose.yaml:2:17 [windows-line-endings] /shop/bin/start has Windows line endings\n",
    );
}

/// Checks the warnings that `up` prints.
#[track_caller]
fn check_up(text: &str, services: &[&str], expected: &str) {
    let mut case = Case::new(text);
    case.options.steps.lint_for_up = true;
    case.options.services = services.iter().map(|&name| name.to_owned()).collect();
    let project = load(&case.options, &case.disk).unwrap();
    let output = render_warnings(&project.warnings, Color::Plain);
    let titles = output.lines().filter(|line| line.starts_with("warning"));
    assert_eq!(titles.collect::<Vec<_>>().join("\n"), expected);
}

#[test]
fn up_reports_only_what_keeps_the_selected_services_from_working() {
    let text = "services:\n  a: {image: nginx, volumes: ['./a.conf:/a.conf']}\n  b: {image: nginx, volumes: ['./b.conf:/b.conf']}\n";
    let missing = |name: &str| {
        format!(
            "warning[missing-file]: /shop/{name}.conf does not exist: an empty directory will be mounted at /{name}.conf"
        )
    };
    check_up(text, &[], &[missing("a"), missing("b")].join("\n"));
    check_up(text, &["b"], &missing("b"));
}

#[test]
fn unset_variables_take_one_line_each() {
    check_up(
        "services:\n  a:\n    image: x:1$ONE\n    command: $TWO $ONE\n",
        &[],
        "warning: the variable `ONE` is not set and becomes an empty string (/shop/compose.yaml:3)\n\
         warning: the variable `TWO` is not set and becomes an empty string (/shop/compose.yaml:4)",
    );
}

#[test]
fn databases_without_a_named_volume() {
    let service = |rest: &str| {
        format!("services: {{db: {{image: 'postgres:16', {rest}}}}}\nvolumes: {{data: }}")
    };
    check(
        &service("volumes: [/var/lib/postgresql/data, 'data:/x']"),
        "compose.yaml:1:49 [anonymous-database-volume] database `db` stores its data in an anonymous volume: `up` after `down` starts with an empty one\n",
    );
    check(&service("volumes: ['data:/var/lib/postgresql/data']"), "");
    let above = service("volumes: ['data:/var/lib/postgresql']");
    check(
        &above,
        "compose.yaml:1:49 [anonymous-database-volume] database `db` stores its data in an anonymous volume: the image's `VOLUME /var/lib/postgresql/data` hides that part of the mount at /var/lib/postgresql\n",
    );
    check(&above.replace(":16", ":18"), "");
    for (deploy, column) in [
        ("update_config: {order: start-first}", 115),
        ("replicas: 2", 102),
    ] {
        check(
            &service(&format!(
                "volumes: ['data:/var/lib/postgresql/data'], deploy: {{{deploy}}}"
            )),
            &format!(
                "compose.yaml:1:{column} [concurrent-database] database `db` would run twice on the files in `data`, which corrupts them\n"
            ),
        );
    }
    check_pedantic(
        "services: {db: {image: 'postgres:16', mem_limit: 1g, restart: always}}",
        "compose.yaml:1:12 [database-without-volume] database `db` has no volume: its data is lost with the container\n",
    );
    check_pedantic(
        "services: {db: {image: 'postgres:16', mem_limit: 1g, restart: always, tmpfs: /var/lib/postgresql/data}}",
        "",
    );
}

#[test]
fn unused_resources() {
    check(
        "services: {a: {image: 'x:1', profiles: [p], networks: [n]}, b: {image: 'x:1'}}\nnetworks: {n: , m: , default: }\nvolumes: {v: }\n",
        "compose.yaml:2:17 [unused] no service uses the network `m`\n\
         compose.yaml:3:11 [unused] no service uses the volume `v`\n",
    );
    // A misspelled key may be the cause.
    check(
        "services: {a: {image: 'x:1', netwoks: [n]}}\nnetworks: {n: }\n",
        "compose.yaml:1:30 [unknown-key] unknown key `netwoks` in service `a`\n",
    );
}

#[test]
fn urls_that_do_not_reach_the_intended_service() {
    let app = |url: &str| {
        format!(
            "services:\n  a:\n    image: x:1\n    environment: {{URL: '{url}'}}\n  db: {{image: 'postgres:16', ports: ['127.0.0.1:15432:5432']}}\n"
        )
    };
    check(
        &app("postgres://localhost/x"),
        "compose.yaml:4:24 [localhost-address] `localhost` in a container of `a` is that container itself, not service `db`\n",
    );
    check(
        &app("postgresql+asyncpg://u@127.0.0.1:15432/x"),
        "compose.yaml:4:24 [localhost-address] `127.0.0.1` in a container of `a` is that container itself, not service `db`\n",
    );
    check(
        &app("postgres://db:15432/x"),
        "compose.yaml:4:24 [published-port-inside] 15432 is the port of `db` on the host; other services use 5432\n",
    );
    for correct in [
        "postgres://db/x",
        "postgres://db:5432/x",
        "http://localhost:15432",
        "redis://localhost",
    ] {
        check(&app(correct), "");
    }
}

#[test]
fn services_without_a_common_network() {
    let files = |networks: &str| {
        format!(
            "services:\n  a: {{image: 'x:1', networks: [f], environment: ['U=http://b/x']}}\n  b: {{image: 'x:1', networks: {networks}}}\nnetworks: {{f: , g: }}\n"
        )
    };
    check(
        &files("[g]"),
        "compose.yaml:2:50 [unreachable-service] service `a` cannot reach `b`: they share no network\n",
    );
    check(&files("[f, g]"), "");
}

#[test]
fn pedantic_rules_are_off_by_default() {
    let text = "services:\n  a: {image: 'x:1', ports: [22:22], links: [b]}\n  b: {image: 'x:1', mem_limit: 1g, restart: always}\n";
    check(text, "");
    check_pedantic(
        text,
        "compose.yaml:2:3 [no-memory-limit] service `a` has no memory limit\n\
         compose.yaml:2:3 [no-restart-policy] service `a` is not restarted when it exits\n\
         compose.yaml:2:29 [base-60-port] `22:22` is parsed as a single number by tools that use YAML 1.1\n\
         compose.yaml:2:37 [links] service `a` uses `links`, a legacy feature\n",
    );
}

#[test]
fn a_comment_allows_rules_for_its_line_and_the_next() {
    let service = |above: &str, beside: &str| {
        format!("services:\n  a:\n    image: x:1\n{above}    privileged: true {beside}\n")
    };
    check(&service("", "# wharfie:allow privileged"), "");
    check(&service("    # wharfie:allow privileged\n", ""), "");
    check(
        &service(
            "    # wharfie:allow links, privileged because of the GPU\n    # and more\n",
            "",
        ),
        "",
    );
    let found = "compose.yaml:5:17 [privileged] service `a` is privileged: its processes have root access to the host\n";
    check(&service("    # wharfie:allow unused\n", ""), found);
    check(
        &service("    # wharfie:allow privilegd\n", ""),
        &format!("compose.yaml:4:21 [unknown-rule] unknown rule `privilegd`\n{found}"),
    );
}

#[test]
fn x_wharfie_allows_rules_for_a_service_or_a_file() {
    let service = |name: &str, extra: &str| format!("  {name}: {{image: nginx, {extra}}}\n");
    let allow = "x-wharfie: {allow: [unpinned-image]}";
    let found = "[unpinned-image] image `nginx` has no tag, which means `latest`\n";
    check(
        &format!("services:\n{}{}", service("a", allow), service("b", "")),
        &format!("compose.yaml:3:14 {found}"),
    );
    check(&format!("{allow}\nservices:\n{}", service("a", "")), "");
    // The allowance may come from an anchor or another file.
    check(
        &format!("x-c: &c {{{allow}}}\nservices:\n{}", service("a", "<<: *c")),
        "",
    );
    check(
        &format!(
            "=== compose.yaml\nservices:\n{}=== compose.2.yaml\nservices: {{a: {{{allow}}}}}",
            service("a", "")
        ),
        "",
    );
    check(
        "x-wharfie: {allow: nonsense}\nservices: {a: {image: 'x:1'}}",
        "compose.yaml:1:20 [unknown-rule] unknown rule `nonsense`\n",
    );
}

#[test]
fn loading_respects_allowed_rules() {
    let project =
        Case::new("# wharfie:allow obsolete-version\nversion: '3'\nservices: {a: {image: x}}")
            .project();
    assert_eq!(titles(&project.warnings), "");
}

#[test]
fn options_set_the_levels_of_rules() {
    let text = "services: {a: {image: nginx, privileged: true}}";
    let mut lints = Lints::for_check();
    lints.allow("unpinned-image").unwrap();
    lints.deny("warnings").unwrap();
    check_with(
        &lints,
        text,
        "compose.yaml:1:42 [privileged] service `a` is privileged: its processes have root access to the host\n",
    );
    assert!(lints.is_denied(Rule::Privileged));
    assert!(!lints.is_enabled(Rule::UnpinnedImage));
    assert_eq!(
        lints.warn("privilged").unwrap_err().suggestion,
        Some(Rule::Privileged)
    );
}

#[test]
fn every_rule_has_a_page_with_its_name_and_a_summary() {
    for rule in Rule::ALL {
        let page = rule.page();
        assert!(
            page.starts_with(&format!("# {}\n\n", rule.name())),
            "{page}"
        );
        assert!(rule.summary().ends_with('.'), "{}", rule.name());
        assert!(rule.summary().len() <= 100, "{}", rule.name());
    }
}

#[test]
fn json_for_editors() {
    let case = Case::new(
        "services:\n  ä: {image: 'x:1', tty: true, tyt: true}\n  b: {image: 'x:1', container_name: ab}\n  c: {image: 'x:1', container_name: ab}\n",
    );
    let diagnostics = check_files(&case.options, &case.disk, &Lints::for_check());
    insta::assert_snapshot!(to_json(&diagnostics).unwrap(), @r#"
    [
      {
        "file": "/shop/compose.yaml",
        "range": {
          "start": {
            "line": 2,
            "column": 3
          },
          "end": {
            "line": 2,
            "column": 4
          }
        },
        "severity": "error",
        "code": "invalid",
        "message": "`ä` is not a valid service name",
        "hint": "use letters, digits, `.`, `_` and `-`",
        "fix": null,
        "related": []
      },
      {
        "file": "/shop/compose.yaml",
        "range": {
          "start": {
            "line": 2,
            "column": 32
          },
          "end": {
            "line": 2,
            "column": 35
          }
        },
        "severity": "error",
        "code": "unknown-key",
        "message": "unknown key `tyt` in service `ä`",
        "hint": "did you mean `tty`?",
        "fix": "tty",
        "related": []
      },
      {
        "file": "/shop/compose.yaml",
        "range": {
          "start": {
            "line": 4,
            "column": 37
          },
          "end": {
            "line": 4,
            "column": 39
          }
        },
        "severity": "error",
        "code": "conflict",
        "message": "two services have the `container_name` `ab`",
        "hint": null,
        "fix": null,
        "related": [
          {
            "file": "/shop/compose.yaml",
            "range": {
              "start": {
                "line": 3,
                "column": 37
              },
              "end": {
                "line": 3,
                "column": 39
              }
            },
            "message": "first used here"
          }
        ]
      }
    ]
    "#);
}

#[test]
fn nothing_waits_for_a_scheduled_service() {
    check(
        "services:\n  a: {image: 'x:1', depends_on: [b]}\n  b: {image: 'x:1', x-wharfie: {schedule: '@daily'}}\n",
        "compose.yaml:2:34 [no-effect] service `a` does not wait for `b`, which runs on a schedule\n",
    );
}
