//! Tests Docker's own cluster commands on the node's socket: `docker stack`, `service`, `node` and
//! `swarm`.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::container::leaves_only_the_default_network;
use crate::support::cluster::Cluster;
use crate::support::docker::client;
use crate::support::{Host, Ran, eventually};

const STACK: &str = r#"
version: "3.8"
services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c "cat /run/secrets/token /etc/words; exec httpd -f -p 80 -h /etc"
    ports: ["8080:80"]
    secrets: [token]
    configs: [{source: words, target: /etc/words}]
    networks: [front]
    deploy: {replicas: 2, update_config: {parallelism: 1, monitor: 200ms}}
  client:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    networks: [front]
secrets: {token: {file: token}}
configs: {words: {file: words}}
networks: {front: {}}
"#;

/// Runs the docker command on the host's socket.
pub(crate) fn docker(host: &Host, words: &str) -> Ran {
    host.shell(&format!(
        "DOCKER_HOST={} {} {words}",
        host.socket(),
        client()
    ))
}

/// Waits until the command prints these lines, in any order.
#[track_caller]
fn shows(host: &Host, words: &str, expected: &[&str]) {
    eventually(words, || {
        let ran = docker(host, words);
        let mut lines: Vec<&str> = ran.stdout.lines().map(str::trim_end).collect();
        lines.sort_unstable();
        if lines == expected {
            Ok(())
        } else {
            Err(ran.to_string())
        }
    });
}

fn stack_file(host: &Host) -> String {
    let file = host.project("shop", STACK);
    let folder = file.parent().unwrap();
    fs::write(folder.join("token"), "secret\n").unwrap();
    fs::write(folder.join("words"), "configured\n").unwrap();
    file.display().to_string()
}

fn containers(host: &Host, stack: &str) -> Vec<String> {
    let names = host.wharfie(&format!("-p {stack} ps --format {{{{.Name}}}}"));
    names.succeeds().stdout.lines().map(str::to_owned).collect()
}

#[test]
fn docker_stack_deploys_updates_and_removes_a_stack() {
    let host = Host::new();
    host.import("busybox", "other:2", &["--change", r#"CMD ["sh"]"#]);
    let file = stack_file(&host);
    let deploy = format!("stack deploy -c {file} shop");
    docker(&host, &deploy)
        .succeeds()
        .says("Creating service shop_web")
        .never_says("could not be accessed");
    let services = "stack services shop --format '{{.Name}} {{.Replicas}} {{.Image}} {{.Ports}}'";
    let client = "shop_client 1/1 busybox:1.35 ";
    let web = "shop_web 2/2 busybox:1.35 *:8080->80/tcp";
    shows(&host, services, &[client.trim_end(), web]);
    let running = ["shop-client-1", "shop-web-1", "shop-web-2"];
    assert_eq!(containers(&host, "shop"), running);
    assert_eq!(
        host.get("http://127.0.0.1:8080/words").unwrap(),
        "configured\n"
    );
    let page = "wget -qO- http://shop_web/words && wget -qO- http://web/words";
    assert_eq!(
        host.exec("shop", "client", page).stdout,
        "configured\nconfigured\n"
    );
    host.exec("shop", "client", "wget -qO- http://tasks.shop_web/words")
        .succeeds();
    let found = "ps -f name=shop_web -f label=com.docker.stack.namespace=shop --format {{.Names}}";
    shows(&host, found, &["shop-web-1", "shop-web-2"]);
    let logs = docker(&host, "service logs shop_web").succeeds();
    let said = |text: &str| {
        logs.stdout
            .lines()
            .filter(|line| line.ends_with(text))
            .count()
    };
    assert_eq!((said("| secret"), said("| configured")), (2, 2), "{logs}");

    // Deploying the same file again replaces nothing.
    let ids = || host.wharfie("-p shop ps -q --no-trunc").succeeds().stdout;
    let before = ids();
    docker(&host, &deploy)
        .succeeds()
        .says("Updating service shop_web");
    assert_eq!(ids(), before);

    docker(&host, "service update --image other:2 shop_web").succeeds();
    let image = "-p shop ps web --format {{.Image}}";
    assert_eq!(host.wharfie(image).stdout, "other:2\nother:2\n");
    docker(&host, "service scale shop_web=3")
        .succeeds()
        .says("converged");
    assert_eq!(containers(&host, "shop").len(), 4);
    docker(&host, "service rollback shop_web").succeeds();
    assert_eq!(host.wharfie(image).stdout, "busybox:1.35\n".repeat(3));
    let tasks =
        "service ps shop_web -f desired-state=running --format '{{.Name}} {{.CurrentState}}'";
    let tasks = docker(&host, tasks).succeeds().stdout;
    assert_eq!(tasks.matches(" Running ").count(), 3, "{tasks}");

    docker(&host, "stack rm shop").succeeds();
    docker(&host, "stack ls --format {{.Name}}")
        .succeeds()
        .never_says("shop");
    docker(&host, "secret ls").succeeds().never_says("shop");
    host.wharfie("ls -a").succeeds().never_says("shop");
    host.leaves_nothing();
}

#[test]
fn service_ps_and_logs_show_the_tasks_that_an_update_has_replaced() {
    let host = Host::new();
    let create = "service create -q --name web --init --update-monitor 2s --update-failure-action rollback \
                  --rollback-monitor 100ms --restart-condition none -e V=1 busybox:1.35 \
                  sh -c 'echo version $V; [ $V = 1 ] || exit 3; exec sleep 1000000'";
    docker(&host, create).succeeds();
    docker(&host, "service update -d --env-add V=2 web").succeeds();
    let tasks = "service ps web --no-trunc --format '{{.DesiredState}} {{.Error}}'";
    let failed = "Shutdown \"exit code 3\"";
    shows(&host, tasks, &["Running", "Shutdown", failed]);
    let versions = ["version 1", "version 1", "version 2"];
    shows(&host, "service logs --raw web", &versions);
    let newest_first = docker(&host, "service ps -q web").succeeds().stdout;
    let failed = newest_first.lines().nth(1).unwrap();
    shows(
        &host,
        &format!("service logs --raw {failed}"),
        &["version 2"],
    );
    docker(&host, "service rm web").succeeds();
    eventually("no task is left", || {
        let tasks = curl(&host, "http://node/tasks");
        (tasks == Value::Array(Vec::new()))
            .then_some(())
            .ok_or(tasks.to_string())
    });
}

const FILE: &str = "\
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    depends_on: [db]
    ports: ['127.0.0.1:8000-8010:80']
    deploy: {update_config: {parallelism: 1, monitor: 100ms}}
  db:
    image: busybox:1.35
    init: true
    command: sleep 1000000
";

/// Sends a request like a client that uses the JSON API directly.
fn curl(host: &Host, words: &str) -> Value {
    let socket = host.path("run/wharfie.sock");
    let line = format!("curl -s --unix-socket {} {words}", socket.display());
    serde_json::from_str(&host.shell(&line).succeeds().stdout).unwrap()
}

#[test]
fn wharfie_services_and_docker_services_are_the_same() {
    let host = Host::new();
    host.compose("app", FILE, "up -d --wait").succeeds();
    shows(
        &host,
        "service ls --format '{{.Name}} {{.Replicas}}'",
        &["app_db 1/1", "app_web 1/1"],
    );
    shows(
        &host,
        "stack ls --format '{{.Name}} {{.Services}}'",
        &["app 2"],
    );
    let nodes = "node ls --format '{{.Self}} {{.Status}} {{.Availability}} {{.ManagerStatus}}'";
    shows(&host, nodes, &["true Ready Active Leader"]);
    docker(&host, "service inspect --pretty app_web")
        .succeeds()
        .says("Parallelism:\t1")
        .says("busybox:1.35");
    docker(&host, "node inspect --pretty self")
        .succeeds()
        .says("Leader:");
    docker(&host, "inspect app_web")
        .succeeds()
        .says("TaskTemplate");

    // A change through the docker command preserves settings that only the file can express.
    docker(&host, "service update --env-add A=1 --force app_web").succeeds();
    // The docker command returns once the new task runs, which can be before it has taken over the name.
    let web = eventually("the new container has the name", || {
        let web = host.inspect("app-web-1");
        match web["Config"]["Env"].to_string() {
            variables if variables.contains("A=1") => Ok(web),
            variables => Err(variables),
        }
    });
    let port = &web["HostConfig"]["PortBindings"]["80/tcp"][0];
    assert_eq!(
        (&port["HostIp"], &port["HostPort"]),
        (&"127.0.0.1".into(), &"8000-8010".into())
    );
    let labels = &web["Config"]["Labels"];
    assert_eq!(
        labels["com.docker.compose.depends_on"],
        "db:service_started:false"
    );

    // Prometheus and Traefik look for these.
    let service = curl(&host, "http://x/services/app_web");
    let address = service["Endpoint"]["VirtualIPs"][0]["Addr"]
        .as_str()
        .unwrap();
    assert!(address.ends_with("/16"), "{service}");
    let tasks = curl(
        &host,
        "-G http://x/tasks --data-urlencode 'filters={\"service\":[\"app_web\"]}'",
    );
    let running = tasks.as_array().unwrap().last().unwrap();
    // As in Swarm, a task has its own address, even as the only replica.
    let own = running["NetworksAttachments"][0]["Addresses"][0].as_str();
    assert!(own.is_some_and(|own| own.ends_with("/16") && own != address));
    assert_eq!(
        running["Status"]["ContainerStatus"]["ContainerID"],
        web["Id"]
    );

    let stale = "-d '{}' 'http://x/services/app_web/update?version=1'";
    let message = curl(&host, stale)["message"].to_string();
    assert!(message.contains("update out of sequence"), "{message}");
    let unsupported = r#"-d '{"Name":"x","TaskTemplate":{"ContainerSpec":{"Image":"a","Privileges":{"SELinuxContext":{"User":"u"}}}}}' http://x/services/create"#;
    let message = curl(&host, unsupported)["message"].to_string();
    assert!(message.contains("Privileges.SELinuxContext"), "{message}");

    // A service without a stack.
    let create = "service create -q --name one --replicas 2 --mount type=volume,src=data,dst=/data busybox:1.35 sleep 1000000";
    let templates = "--hostname h{{.Task.Slot}} -e E={{.Task.Slot}} --mount type=volume,src=own-{{.Task.Slot}},dst=/own";
    let create = &create.replace("--mount", &format!("{templates} --mount"));
    docker(&host, create).succeeds();
    assert_eq!(
        containers(&host, "default"),
        ["default-one-1", "default-one-2"]
    );
    let second = host.inspect("default-one-2");
    let config = &second["Config"];
    assert_eq!(config["Hostname"], "h2");
    assert!(config["Env"].to_string().contains("E=2"), "{config}");
    let volumes = host.wharfie("volume ls --format {{.Name}}").succeeds();
    assert_eq!(volumes.stdout, "data\nown-1\nown-2\n");
    docker(
        &host,
        "service create -q --name two -e E={{.Task.Foo}} busybox:1.35",
    )
    .fails_with(1)
    .says("invalid template");
    docker(&host, create).fails_with(1).says("already exists");
    docker(&host, "service rm one app_web app_db").succeeds();
    host.wharfie("-p app down").succeeds();
    leaves_only_the_default_network(&host);
}

/// Runs the docker command during a role change. A request that reaches the node just before it
/// restarts in its new role gets no response.
fn docker_between_roles(host: &Host, words: &str) -> Ran {
    let is_cut = |ran: &Ran| {
        let signs = ["EOF", "connection reset", "broken pipe", "Cannot connect"];
        signs.iter().any(|sign| ran.stderr.contains(sign))
    };
    eventually("the node has its role", || {
        let ran = docker(host, words);
        if is_cut(&ran) {
            Err(ran.to_string())
        } else {
            Ok(ran)
        }
    })
}

#[test]
fn leaving_the_swarm_removes_its_services_and_keeps_compose_projects() {
    let host = Host::new();
    docker(&host, "swarm init --advertise-addr 127.0.0.1").succeeds();
    let pools = "info --format {{.Swarm.Cluster.DefaultAddrPool}}";
    docker(&host, pools).says("10.64.0.0/10");
    let file = "services: {web: {image: busybox:1.35, init: true, command: sleep 1000}}";
    host.compose("app", file, "up -d").succeeds();
    host.exec("app", "web", "cat /proc/1/comm").says("init");
    docker(
        &host,
        "service create -d --init --name s1 busybox:1.35 sleep 1000",
    )
    .succeeds();
    let of_service = "ps --format {{.Names}} -f label=com.docker.swarm.service.name=s1";
    shows(&host, of_service, &["default-s1-1"]);
    docker_between_roles(&host, "swarm leave --force");
    shows(
        &host,
        "info --format {{.Swarm.LocalNodeState}}",
        &["inactive"],
    );
    shows(&host, "ps -a --format {{.Names}}", &["app-web-1"]);
    host.compose("app", file, "down").succeeds();
    leaves_only_the_default_network(&host);
}

#[test]
fn docker_node_and_service_work_on_a_cluster() {
    let mut cluster = Cluster::of(1, 1);
    let (manager, worker) = (cluster.host(0), cluster.host(1));
    let nodes = "node ls --format '{{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}}'";
    shows(
        manager,
        nodes,
        &["node0 Ready Active Leader", "node1 Ready Active"],
    );
    docker(worker, "node ls")
        .fails_with(1)
        .says("This node is not a swarm manager. Worker nodes can't be used");
    // The socket stays open while the node restarts in its new role.
    let token = docker(manager, "swarm join-token worker").succeeds().stdout;
    let join = token.split_once("docker swarm join").unwrap().1.trim();
    // The response itself may be cut off, so check the node list to see what happened.
    docker_between_roles(worker, "swarm leave");
    shows(worker, nodes, &["node1 Ready Active Leader"]);
    docker_between_roles(worker, &format!("swarm join {join}"));
    docker_between_roles(worker, &format!("swarm join {join}"))
        .fails_with(1)
        .says("This node is already part of a swarm.");
    shows(
        manager,
        nodes,
        &["node0 Ready Active Leader", "node1 Ready Active"],
    );

    docker(manager, "network create -d overlay wide").succeeds();
    let create = "service create -q --name each --mode global --network wide -p 8080:80 busybox:1.35 \
                  sh -c 'echo here; exec httpd -f -p 80 -h /etc'";
    docker(manager, create).succeeds();
    shows(
        manager,
        "service ls --format '{{.Mode}} {{.Replicas}}'",
        &["global 2/2"],
    );
    for host in [manager, worker] {
        assert!(host.get("http://127.0.0.1:8080/hostname").is_ok());
    }
    shows(
        worker,
        "network ls -f name=wide --format {{.Driver}}",
        &["overlay"],
    );
    let logs = docker(manager, "service logs each").succeeds().stdout;
    assert!(
        logs.contains("@node0 ") && logs.contains("@node1 "),
        "{logs}"
    );

    // A lost node has no running tasks, and does not hide the logs of the others.
    cluster.host_mut(1).kill_agent();
    let manager = cluster.host(0);
    shows(manager, "service ls --format {{.Replicas}}", &["1/1"]);
    let tasks = "service ps each --format '{{.Node}} {{.DesiredState}}'";
    shows(manager, tasks, &["node0 Running", "node1 Shutdown"]);
    docker(manager, "service logs -t each")
        .succeeds()
        .says("| here")
        .says("cannot read the log");
    cluster.host_mut(1).start_agent();
    let (manager, worker) = (cluster.host(0), cluster.host(1));

    docker(
        manager,
        "node update --availability drain --label-add zone=a node1",
    )
    .succeeds();
    shows(
        manager,
        nodes,
        &["node0 Ready Active Leader", "node1 Ready Drain"],
    );
    shows(manager, "node ps node1 -f desired-state=running -q", &[]);
    let labels = "node inspect node1 --format '{{.Spec.Labels.zone}}'";
    assert_eq!(docker(manager, labels).stdout, "a\n");
    docker(manager, "service rm each").succeeds();
    docker(manager, "network rm wide").succeeds();
    manager.leaves_nothing();
    worker.leaves_nothing();
}

/// Checks that the program is installed: a test that cannot run must not pass.
#[test]
fn the_docker_command_is_installed() {
    assert!(Path::new(&client()).exists(), "run tests/run.sh once");
}
