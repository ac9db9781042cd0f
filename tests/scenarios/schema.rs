//! Compares the output of `schema` with wharfie's own checks, using Python's `jsonschema` as the validator.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::support::{Ran, binary, finish, root};

/// Prints the first error of each file, or `valid`.
const VALIDATE: &str = "
import json, sys, jsonschema, yaml
schema = json.load(open(sys.argv[1], encoding='utf-8'))
jsonschema.Draft7Validator.check_schema(schema)
validator = jsonschema.Draft7Validator(schema)
for path in sys.argv[2:]:
    errors = validator.iter_errors(yaml.safe_load(open(path, encoding='utf-8')))
    print(next((ascii(error.message) for error in errors), 'valid'))
";

/// Values of a service's `x-wharfie`. Lines with `+` are valid, and those with `-` are not.
const SERVICES: &str = r#"
+ {allow: privileged, min_healthy: 1m30s, start_timeout: 0, progress_deadline: 1.5h, drain_timeout: "${T:-5s}", follow: 1d}
+ {max_unavailable: "1", prefer_local: yes, source_ranges: 192.0.2.7, on_node_loss: "${LOSS:-wait}", canary: }
+ {autoscale: {min: 1, max: 4, requests: 20, scale_down_after: 15m}, ingress: a.test}
+ {backup: {before: [sync], after: sync}, canary: 1}
+ {ingress: [a.test], canary: {replicas: 1, promote_after: 5m, traffic: [0%, 10%], max_error_rate: 1%, max_latency: 300ms, header: "A: b", cookie: a=b}}
+ {schedule: "0 3 * * *", timezone: UTC, overlap: queue, missed: skip}
+ {ingress: {host: a.test, path: /a, port: 80, protocol: grpc, tls: off, compress: true, strip_prefix: true, sticky: {cookie: c}}}
+ {ingress: [{host: a.example.com, hsts: {max_age: 365d, include_subdomains: true, preload: true}, headers: {A: 1, B: }}]}
+ {ingress: {host: a.test, rate_limit: {rate: 5/m, burst: 9}, max_body_size: 10m, maintenance: {page: <p>, except: [10.0.0.0/8]}}}
+ {ingress: {host: a.test, redirect: {url: "https://example.com", status: 302}, source_ranges: [10.0.0.0/8]}}
+ {ingress: {host: a.test, forward_auth: {url: "https://example.com", headers: User}, sticky: on}}
- [ingress]
- {ingres: a.test}
- {x-mine: 1}
- {command: a}
- {min_healthy: 30}
- {min_healthy: soon}
- {max_unavailable: 0}
- {prefer_local: maybe}
- {on_node_loss: panic}
- {autoscale: {max: 3, cpus: 70%}}
- {autoscale: {max: many, cpu: 70%}}
- {backup: {before: {run: a}}}
- {canary: one}
- {canary: {replica: 1}}
- {schedule: "0 3 * * *", overlap: allow}
- {ingress: [{host: a.test, prot: 80}]}
- {ingress: {host: a.test, tls: letsencrypt}}
- {ingress: {host: a.test, protocol: tcp}}
- {ingress: {host: a.test, rate_limit: {rate: 1/s, brust: 2}}}
- {ingress: {host: a.test, headers: [A]}}
"#;

/// The other places of `x-wharfie`.
const FILES: &str = r#"
+ {x-wharfie: {allow: [privileged]}, x-mine: {a: 1}, services: {web: {image: a}}}
+ {x-wharfie: {context: default}, services: {web: {image: a}}}
+ {services: {web: {image: a, x-wharfie: {autoscale: {min: 0, max: 4, requests: 20, wake_timeout: 30s}, ingress: {host: a.test, port: 80}}}}}
- {x-wharfie: {context: [prod]}, services: {web: {image: a}}}
- {services: {web: {image: a, x-wharfie: {context: prod}}}}
- {x-wharfie: {ingress: a.test}, services: {web: {image: a}}}
+ {services: {web: {image: a, ports: ["81:81", {published: 80, target: 80, x-wharfie: {source_ranges: [10.0.0.0/8]}}]}}}
- {services: {web: {image: a, ports: [{published: 80, target: 80, x-wharfie: {shared: true}}]}}}
+ {services: {web: {image: a, volumes: [{type: bind, source: /srv, target: /a, x-wharfie: {shared: true}}]}}}
- {services: {web: {image: a, volumes: [{type: bind, source: /srv, target: /a, x-wharfie: {snapshot: before-update}}]}}}
+ {services: {web: {image: a, volumes: ["v:/a"]}}, volumes: {v: {x-wharfie: {snapshot: before-update, backup: {every: 1h, verify: 7d, max_pause: 1s, keep: {last: 1, daily: 7}}}}}}
- {services: {web: {image: a, volumes: ["v:/a"]}}, volumes: {v: {x-wharfie: {backup: {every: 1h, keep: {dayly: 7}}}}}}
+ {services: {web: {image: a, secrets: [s]}}, secrets: {s: {x-wharfie: {command: [sops, -d, s.enc]}}}}
- {services: {web: {image: a, secrets: [s]}}, secrets: {s: {x-wharfie: {command: {run: a}}}}}
- {services: {web: {image: a, configs: [c]}}, configs: {c: {content: a, x-wharfie: {command: a}}}}
"#;

const SETTINGS: &str = r#"
+ {log-level: debug, log-format: "", mtu: "1400", dns: 192.0.2.53, labels: [a=b], x-mine: [1]}
+ {debug: true, live-restore: "yes", labels: {a: 1}, log-opts: {max-size: 10m, max-file: 3}, group: }
+ {default-ulimits: {nofile: {Name: nofile, Soft: 1024, Hard: 2048}, nproc: -1}}
+ {default-address-pools: [{base: 10.200.0.0/16, size: 24}], image-gc: {high-threshold: 90, min-age: 1h}}
+ {image-policy: [{images: "*", allow: digest}], acme: {email: a@example.com, challenge: http-01}}
+ {webhooks: [{url: "https://example.com/a", alerts: ntfy, delay: 2m}, {url: "https://example.com/b", filters: type=node}]}
+ {webhooks: [{url: "https://example.com/a", audit: true}]}
- {webhooks: [{url: "https://example.com/a", alerts: teams}]}
- {webhooks: [{url: "https://example.com/a", alerts: slack, delay: 30}]}
- {log-levle: debug}
- {log-level: loud}
- {log-level: "${LEVEL}"}
- {log-driver: splunk}
- {bip: 10.0.0.1/24}
- {mtu: -1}
- {mtu: large}
- {tlsverify: maybe}
- {dns: {a: b}}
- {default-address-pools: {base: 10.200.0.0/16, size: 24}}
- {image-policy: [{images: "*", allow: digest, key: a}]}
- {acme: {challenge: dns}}
"#;

/// Runs `wharfie`. None of these commands needs a node.
fn wharfie(words: &[&str]) -> Ran {
    let mut command = Command::new(binary());
    finish(command.args(words).env_clear(), &words.join(" "))
}

/// Returns the validator's verdict on each file.
fn validate(kind: &str, files: &[PathBuf]) -> Vec<String> {
    let directory = TempDir::new().unwrap();
    let schema = directory.path().join("schema.json");
    fs::write(&schema, wharfie(&["schema", kind]).succeeds().stdout).unwrap();
    let mut python = Command::new("/usr/bin/python3");
    python.args(["-c", VALIDATE]).arg(schema).args(files);
    let output = finish(&mut python, "jsonschema").succeeds().stdout;
    let verdicts = Vec::from_iter(output.lines().map(str::to_owned));
    assert_eq!(verdicts.len(), files.len());
    verdicts
}

/// Checks that the validator and wharfie both give each line the verdict of its sign.
fn check(
    kind: &str,
    cases: &str,
    to_file: impl Fn(&str) -> String,
    own_check: impl Fn(&str) -> Ran,
) {
    let directory = TempDir::new().unwrap();
    let cases = Vec::from_iter(cases.trim().lines());
    let write = |(number, case): (usize, &&str)| {
        let path = directory.path().join(format!("{number}.yaml"));
        fs::write(&path, to_file(&case[2..])).unwrap();
        path
    };
    let files = Vec::from_iter(cases.iter().enumerate().map(write));
    let mut faults = Vec::new();
    for ((case, file), verdict) in cases.iter().zip(&files).zip(validate(kind, &files)) {
        let is_valid = case.starts_with('+');
        let ran = own_check(file.to_str().unwrap());
        if (verdict == "valid") != is_valid || (ran.code == 0) != is_valid {
            faults.push(format!("{case}\nschema: {verdict}\n{ran}"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
}

#[test]
fn the_schemas_and_the_checks_agree_on_good_and_bad_files() {
    let service = |settings: &str| {
        format!(
            "services: {{web: {{image: a, ports: ['8080:80'], deploy: {{replicas: 3}}, x-wharfie: {settings}}}}}"
        )
    };
    let compose = |file: &str| wharfie(&["-p", "app", "-f", file, "check"]);
    check("compose", SERVICES, service, compose);
    check("compose", FILES, str::to_owned, compose);
    check("agent", SETTINGS, str::to_owned, |file| {
        wharfie(&["agent", "--validate", "--config-file", file])
    });
}

#[test]
fn the_schemas_accept_the_examples() {
    let examples = fs::read_dir(root().join("examples")).unwrap();
    let files = examples.map(|entry| entry.unwrap().path().join("compose.yaml"));
    let files = Vec::from_iter(files.filter(|path| Path::exists(path)));
    assert!(files.len() > 5);
    for (file, verdict) in files.iter().zip(validate("compose", &files)) {
        assert_eq!(verdict, "valid", "{}", file.display());
    }
    assert_eq!(
        validate("agent", &[root().join("cli/debian/agent.yaml")]),
        ["valid"]
    );
}
