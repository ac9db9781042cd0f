//! Tests of commands for selected services: errors of other services do not stop them.

use std::collections::BTreeMap;

use wharfie_model::dependency::Dependencies;

use super::{Case, titles};
use crate::{Lints, Project, Purpose, ServiceBuild, Steps, check};

/// Services that cannot run at all, or not together with `db`, which publishes port 80 and is named `one`.
const INVALID: &[&str] = &[
    "{image: x, ports: ['80:80']}",
    "{image: x, container_name: one}",
    "{image: x, env_file: missing.env}",
    "{image: x, label_file: missing.env}",
    "{image: '${GONE:?}'}",
    "{image: x, volumes: ['${GONE}:/d']}",
    "{image: x, ports: ['${GONE}:${GONE}']}",
    "{image: x, mem_limit: '${GONE}', cpus: $GONE, init: $GONE, stop_grace_period: $GONE}",
    "{image: x, cpus: '${GONE:?}', ports: ['${GONE:?}:80'], volumes: ['${GONE:?}:/v']}",
    "{image: x, security_opt: ['seccomp:missing.json']}",
    "{image: x, networks: [missing]}",
    "{image: x, networks: [wrong]}",
    "{image: x, networks: [plugin]}",
    "{image: x, networks: [managed]}",
    "{image: x, models: [m]}",
    "{image: x, secrets: [missing]}",
    "{image: x, storage_opt: {size: 1G}}",
    "{image: x, runtime: kata}",
    "{provider: {type: model}}",
    "{image: x, networks: {default: {ipv4_address: 10.0.0.1}}}",
    "{image: x, depends_on: [nobody]}",
];

fn file(app: &str) -> String {
    format!(
        "services:\n  db: {{image: y, container_name: one, ports: ['80:80']}}\n  app: {app}\n\
         networks: {{wrong: {{driver: macvlan, ipam: {{config: [{{subnet: nonsense}}]}}}},\n  \
         plugin: {{driver: weave}}, managed: {{ipam: {{driver: infoblox}}}}}}\n\
         models: {{m: {{model: ai/m}}}}\n\
         secrets: {{missing: {{file: missing.txt}}}}\n"
    )
}

fn load(text: &str, services: &[&str], dependencies: Dependencies) -> Result<Project, String> {
    let mut case = Case::new(text);
    case.options.services = services.iter().map(|&name| name.to_owned()).collect();
    case.options.dependencies = dependencies;
    case.load().map_err(|error| titles(&error.errors))
}

#[test]
fn errors_of_other_services_do_not_stop_a_selected_one() {
    for app in INVALID {
        let all = load(&file(app), &[], Dependencies::Include);
        assert!(all.is_err(), "{app} can be run");
        let db = load(&file(app), &["db"], Dependencies::Include);
        let project = db.unwrap_or_else(|errors| panic!("{app}: {errors}"));
        let services: Vec<_> = project.stack.services.keys().collect();
        assert_eq!(services, ["db"], "{app}");
        assert!(project.excluded_services.contains("app"), "{app}");
        let app_alone = load(&file(app), &["app"], Dependencies::Include);
        let conflicts_with_db = app.contains("80:80") || app.contains("one");
        assert_eq!(app_alone.is_ok(), conflicts_with_db, "{app}");
    }
}

#[test]
fn names_are_known_even_if_services_cannot_run() {
    for app in INVALID {
        let mut case = Case::new(&file(app));
        case.options.steps = Steps {
            purpose: Purpose::Name,
            resolve_environment: false,
            check_consistency: false,
            ..Steps::default()
        };
        let names = case.project().services();
        assert_eq!(names.into_iter().collect::<Vec<_>>(), ["app", "db"]);
    }
}

#[test]
fn a_required_variable_affects_all_services_that_inherit_it() {
    let others = [
        "  app: &app {image: '${GONE:?}'}\n  db: {<<: *app}\n",
        "  app: {image: '${GONE:?}'}\n  db: {extends: app}\n",
        "  db: {extends: {file: other.yaml, service: base}}\n",
    ];
    for services in others {
        let text = format!(
            "=== compose.yaml\nservices:\n{services}=== other.yaml\nservices: {{base: {{image: '${{GONE:?}}'}}}}\n"
        );
        let errors = load(&text, &["db"], Dependencies::Include).unwrap_err();
        assert!(errors.contains("`GONE`"), "{services}: {errors}");
    }
}

#[test]
fn selects_dependencies_unless_they_are_excluded() {
    let text = "services:\n  web: {image: x, depends_on: [api], network_mode: 'service:vpn'}\n  api: {image: x}\n  \
                vpn: {image: x}\n  other: {image: x, links: ['api:backend']}\n";
    let names = |services: &[&str], dependencies| {
        let stack = load(text, services, dependencies).unwrap().stack;
        let names: Vec<String> = stack.services.keys().cloned().collect();
        let needs = &stack.services["web"].depends_on;
        format!("{} needs {}", names.join(" "), needs.len())
    };
    assert_eq!(
        names(&["web"], Dependencies::Include),
        "api vpn web needs 2"
    );
    assert_eq!(names(&["web"], Dependencies::Ignore), "web needs 2");
    // A service's definition does not depend on the selection.
    let whole = load(text, &[], Dependencies::Include).unwrap().stack;
    let part = load(text, &["web"], Dependencies::Include).unwrap().stack;
    assert_eq!(part.services["api"], whole.services["api"]);
}

#[test]
fn no_deps_does_not_change_the_definition_of_a_service() {
    let text = "services:\n  web: {image: x, links: [api], volumes_from: [api], pid: 'service:vpn', \
                depends_on: {db: {condition: service_healthy, restart: true}, cache: {condition: service_started, required: false}}}\n  \
                api: {image: x}\n  vpn: {image: x}\n  db: {image: x}\n  cache: {image: x}\n";
    let whole = load(text, &[], Dependencies::Include).unwrap().stack;
    let alone = load(text, &["web"], Dependencies::Ignore).unwrap().stack;
    assert_eq!(alone.services.len(), 1);
    assert_eq!(alone.services["web"], whole.services["web"]);
}

#[test]
fn warnings_are_limited_to_the_selected_services() {
    let text =
        "services:\n  a: {image: 'x:$GONE'}\n  b: {image: 'x:$GONE$LOST'}\n  c: {image: x}\n";
    let warnings = |services: &[&str]| {
        let project = load(text, services, Dependencies::Include).unwrap();
        project.warnings.len()
    };
    assert_eq!(warnings(&["c"]), 0);
    assert_eq!(warnings(&["a"]), 1);
    assert_eq!(warnings(&["b"]), 2);
    assert_eq!(warnings(&[]), 2, "one for each variable");
}

#[test]
fn check_reports_every_problem_and_a_shared_port_as_a_warning() {
    for app in INVALID {
        let mut case = Case::new(&file(app));
        case.options.steps.purpose = Purpose::Check;
        let diagnostics = check(&case.options, &case.disk, &Lints::for_check());
        let is_expected = |diagnostic: &wharfie_syntax::diagnostic::Diagnostic| {
            if app.contains("80:80") {
                return diagnostic.code() == "shared-port";
            }
            diagnostic.rule.is_none() || diagnostic.code() == "missing-file"
        };
        assert!(
            diagnostics.iter().any(is_expected),
            "{app}: {}",
            titles(&diagnostics)
        );
    }
}

#[test]
fn ignores_empty_files_unless_all_are_empty() {
    let text = "=== compose.yaml\nservices: {a: {image: x}}\n=== compose.override.yaml\n";
    for empty in ["", "# services:\n#   a: {image: y}\n", "---\n...\n"] {
        let project = Case::new(&format!("{text}{empty}")).project();
        assert_eq!(project.stack.services["a"].container.image, "x");
    }
    let error = Case::new("=== compose.yaml\n# a\n=== compose.override.yaml\n# b\n").load();
    let errors = error.unwrap_err().errors;
    assert_eq!(titles(&errors), "compose.yaml:1:1 the file is empty\n");
}

#[test]
fn secrets_of_an_included_project_use_its_variables() {
    let text = "=== compose.yaml
include: [{path: sub/compose.yaml, env_file: sub/own.env}, {path: b/compose.yaml}]
services: {main: {image: x}}
=== sub/compose.yaml
services: {job: {image: x, secrets: [key]}}
secrets: {key: {environment: KEY}}
=== sub/own.env
KEY=abc
=== b/compose.yaml
services: {other: {image: x, configs: [c]}}
configs: {c: {environment: KEY}}
=== b/.env
KEY=def
";
    let stack = Case::new(text).project().stack;
    let content = |content: &Option<Vec<u8>>| String::from_utf8(content.clone().unwrap()).unwrap();
    assert_eq!(content(&stack.secrets["key"].content), "abc");
    assert_eq!(content(&stack.configs["c"].content), "def");
}

/// Covers images of services that are not selected, or not even in an active profile.
#[test]
fn base_images_of_a_selected_service_are_loaded_too() {
    let file = "services:
  app: {build: {context: ., additional_contexts: {parent: 'service:base'}}}
  base: {image: named, profiles: [never], build: {context: ., secrets: [s], additional_contexts: {os: 'service:os'}}}
  os: {build: {context: .}, ports: ['80:80']}
  other: {build: {context: .}, ports: ['80:80']}
  broken: {build: {context: ., additional_contexts: {parent: 'service:plain'}}}
  plain: {image: x}
secrets: {s: {environment: SET}}
";
    let project = load(file, &["app"], Dependencies::Include).unwrap();
    let names = |builds: &BTreeMap<String, ServiceBuild>| Vec::from_iter(builds.keys().cloned());
    assert_eq!(names(&project.builds), ["app"]);
    assert_eq!(names(&project.base_builds), ["base", "os"]);
    assert_eq!(
        project.builds["app"].contexts["parent"],
        "docker-image://named"
    );
    let base = &project.base_builds["base"];
    assert_eq!(base.contexts["os"], "docker-image://shop-os");
    assert_eq!(Vec::from_iter(base.secrets.keys()), ["s"]);
    assert_eq!(Vec::from_iter(project.stack.services.keys()), ["app"]);

    let errors = load(file, &["broken"], Dependencies::Include).unwrap_err();
    assert!(
        errors.contains("service `plain` has no `build`"),
        "{errors}"
    );
}

#[test]
fn an_unset_variable_is_reported_for_all_services_that_inherit_it() {
    for db in ["{<<: *app}", "{extends: app}"] {
        let app = "{image: x, volumes: ['${GONE}:/d']}";
        let mut case = Case::new(&format!("services:\n  app: &app {app}\n  db: {db}\n"));
        case.options.services = vec!["db".to_owned()];
        let errors = format!("{:?}", case.load().unwrap_err().errors);
        assert!(errors.contains("`GONE` is not set"), "{db}: {errors}");
    }
}

#[test]
fn the_written_paths_are_those_of_all_services() {
    let text = "services:
  web: {image: x, volumes: ['/certs:/certs:ro', '/etc/localtime:/etc/localtime']}
  db: {image: x, volumes: ['/db:/db']}
  certbot: {image: x, profiles: [tools], volumes: ['/certs:/certs']}
  agent: {image: x, deploy: {mode: global}, volumes: ['/spool:/spool']}
";
    let project = load(text, &["web"], Dependencies::Include).unwrap();
    assert_eq!(
        Vec::from_iter(project.stack.written_paths),
        ["/certs", "/db"]
    );
}
