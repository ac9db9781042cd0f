//! Checks that `docker service` changes only what it is asked to change in a project's services.
//!
//! The docker CLI 20.10 sends a definition back without the fields of API versions after 1.41, and
//! with its mounts sorted.

use crate::support::Host;
use crate::swarm::docker;

/// Sends each of a project's services through the docker CLI, and checks that `plan` sees no
/// difference.
#[track_caller]
pub(crate) fn changes_nothing(host: &Host, project: &str, file: &str) {
    let plan = || {
        host.compose(project, file, "plan")
            .succeeds()
            .stdout
            .clone()
    };
    let before = plan();
    let services = docker(host, &format!("stack services -q {project}"));
    assert!(!services.stdout.is_empty(), "{services}");
    for service in services.stdout.lines() {
        docker(host, &format!("service update -d {service}")).succeeds();
    }
    let after = plan();
    assert!(after == before, "before:\n{before}\nafter:\n{after}");
}

fn file(content: &str) -> String {
    format!(
        "services:
  web:
    image: busybox:1.35
    init: true
    entrypoint: []
    command: sleep 1000000
    user: ''
    pids_limit: 0
    oom_score_adj: 0
    ports: ['127.0.0.2:8080:80', '127.0.0.1:8080:80', '81']
    dns: [192.0.2.2, 192.0.2.1]
    extra_hosts: [b=192.0.2.2, a=192.0.2.1]
    cap_add: [sys_time, NET_ADMIN]
    group_add: ['7', '5']
    networks: {{front: {{aliases: [www, web]}}, back: }}
    configs: [words]
    volumes: ['kept:/kept', 'memory:/memory', './data:/data']
networks: {{front: , back: }}
configs: {{words: {{content: {content}}}}}
volumes:
  kept: {{external: true}}
  memory: {{labels: {{a: b}}, driver_opts: {{type: tmpfs, device: tmpfs}}}}
"
    )
}

#[test]
fn docker_service_keeps_containers_volumes_and_rollback_targets() {
    let host = Host::new();
    host.wharfie("volume create kept").succeeds();
    host.compose("app", &file("first"), "up -d").succeeds();
    host.exec("app", "web", "touch /marker").succeeds();
    changes_nothing(&host, "app", &file("first"));
    docker(&host, "service update -d --label-add a=b app_web").succeeds();
    host.exec("app", "web", "test -e /marker").succeeds();

    host.compose("app", &file("second"), "up -d").succeeds();
    host.wharfie("-p app rollback").succeeds();
    host.exec("app", "web", "cat /words").says("first");

    docker(&host, "service scale -d app_web=0").succeeds();
    host.wharfie("-p app down -v").succeeds();
    host.wharfie("volume rm kept").succeeds();
}
