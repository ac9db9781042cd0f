//! The address of a service outlives its containers, and works like the address of a container.

use std::collections::BTreeSet;
use std::fs;

use crate::docker_compose::DockerCompose;
use crate::support::cluster::Cluster;
use crate::support::load::{GRACEFUL_SERVER, Load};
use crate::support::{Host, eventually};

const IDLE: &str = "{image: 'busybox:1.35', init: true, command: sleep 1000000}";

/// nginx resolves these names once, when it starts.
const SITE: &str = "server {
  listen 80;
  location /service { proxy_pass http://app/; }
  location /container { proxy_pass http://shop-app-1/; }
}";

/// Returns nginx in front of a service that responds with its version. `more` holds additional
/// attributes of that service.
fn behind_nginx(version: u32, more: &str) -> String {
    format!(
        "services:
  proxy:
    image: nginx
    command: nginx -g 'daemon off;'
    ports: ['8080:80']
    depends_on: [app]
    configs: [{{source: site, target: /etc/nginx/conf.d/default.conf}}]
  app:
    image: busybox:1.35
    init: true
    command: sh -c 'echo {version} > /tmp/index.html; exec httpd -f -h /tmp'
    {more}
configs:
  site: {{content: {SITE:?}}}
"
    )
}

#[track_caller]
fn nginx_answers(host: &Host, version: u32) {
    for path in ["service", "container"] {
        eventually(&format!("version {version} at /{path}"), || {
            let url = format!("http://127.0.0.1:8080/{path}");
            let ran = host.run("curl", &["--silent", "--max-time", "3", &url]);
            let is_current = ran.stdout.trim() == version.to_string();
            is_current.then_some(()).ok_or_else(|| ran.to_string())
        });
    }
}

/// Returns the addresses of a name, as resolved by a container in the stack `shop`.
#[track_caller]
fn resolve(host: &Host, client: &str, kind: &str, name: &str) -> Vec<String> {
    let ran = host.exec("shop", client, &format!("nslookup -type={kind} {name}."));
    let answer = ran.succeeds().stdout;
    let addresses = (answer.lines()).filter_map(|line| line.strip_prefix("Address: "));
    addresses.map(str::to_owned).collect()
}

fn pid(host: &Host, container: &str) -> u64 {
    host.inspect(container)["State"]["Pid"].as_u64().unwrap()
}

#[test]
fn nginx_still_reaches_a_service_after_updates_rollbacks_and_scaling() {
    let host = Host::new();
    host.import("nginx", "nginx", &[]);
    let up = |version: u32, more: &str, words: &str| {
        let words = format!("up -d --wait {words}");
        (host.compose("shop", &behind_nginx(version, more), &words)).succeeds();
        nginx_answers(&host, version);
    };
    up(1, "", "");
    let nginx = pid(&host, "shop-proxy-1");
    up(2, "", "");
    up(2, "", "--force-recreate app");
    let stop_first = "deploy: {update_config: {order: stop-first, monitor: 1s}}";
    up(3, stop_first, "");
    up(4, "", "");
    host.wharfie("-p shop rollback app").succeeds();
    nginx_answers(&host, 3);
    up(5, "scale: 3", "");
    up(5, "", "");
    assert_eq!(pid(&host, "shop-proxy-1"), nginx);
    host.wharfie("-p shop down -t0").succeeds();
    host.leaves_nothing();
}

/// nginx 1.22 resolves the names in `set_real_ip_from` and `proxy_pass` once, and uses all of their addresses.
#[test]
fn a_server_sees_each_client_under_an_address_of_its_name() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    host.import("nginx", "nginx", &[]);
    let site = "server {
      listen 80; listen [::]:80;
      set_real_ip_from proxy; real_ip_header X-Forwarded-For;
      location /client { return 200 '$$remote_addr'; }
      location /proxy { proxy_pass http://proxy/; }
    }";
    let up = |version: u32, replicas: u32| {
        let file = format!(
            "services:
  app:
    image: nginx
    command: nginx -g 'daemon off;'
    configs: [{{source: site, target: /etc/nginx/conf.d/default.conf}}]
  proxy:
    image: busybox:1.35
    init: true
    command: sh -c 'echo $$SLOT > /tmp/index.html; exec httpd -f -h /tmp'
    environment: {{VERSION: '{version}', SLOT: '{{{{.Task.Slot}}}}'}}
    scale: {replicas}
networks: {{default: {{enable_ipv6: true}}}}
configs:
  site: {{content: {site:?}}}
"
        );
        host.compose("shop", &file, "up -d --wait").succeeds();
    };
    let get = |slot: u32, arguments: &str| {
        let ran = host.wharfie(&format!(
            "container exec shop-proxy-{slot} wget -qO- {arguments}"
        ));
        ran.succeeds().stdout.trim().to_owned()
    };
    let are_trusted = |replicas: u32| {
        for (slot, kind) in (1..=replicas).flat_map(|slot| [(slot, "a"), (slot, "aaaa")]) {
            let app = resolve(host, "proxy", kind, "app").remove(0);
            let app = std::net::SocketAddr::new(app.parse().unwrap(), 80);
            let arguments = format!("--header X-Forwarded-For:192.0.2.7 http://{app}/client");
            assert_eq!(get(slot, &arguments), "192.0.2.7", "{slot} to {app}");
        }
    };
    for version in [1, 2] {
        up(version, 1);
        are_trusted(1);
    }

    up(2, 3);
    host.wharfie("-p shop restart app").succeeds();
    up(3, 3);
    are_trusted(3);
    for slot in 1..=3 {
        let seen = get(slot, "http://app/client");
        let seen = std::net::SocketAddr::new(seen.parse().unwrap(), 80);
        let back = host.exec("shop", "app", &format!("curl -sSg http://{seen}/"));
        assert_eq!(back.succeeds().stdout.trim(), slot.to_string());
    }
    let answers = || BTreeSet::from_iter((0..12).map(|_| get(1, "http://app/proxy")));
    assert_eq!(Vec::from_iter(answers()), ["1", "2", "3"]);

    up(3, 1);
    are_trusted(1);
    assert_eq!(Vec::from_iter(answers()), ["1"]);
    host.wharfie("-p shop down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn nginx_still_reaches_a_single_container_without_a_virtual_ip() {
    let host = Host::new();
    host.import("nginx", "nginx", &[]);
    for version in 1..=3 {
        let file = behind_nginx(version, "deploy: {endpoint_mode: dnsrr}");
        host.compose("shop", &file, "up -d --wait").succeeds();
        nginx_answers(&host, version);
    }
    host.wharfie("-p shop down -t0").succeeds();
}

#[test]
fn nginx_still_reaches_a_service_that_moves_to_another_node() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    host.import("nginx", "nginx", &[]);
    let on = |node: usize| format!("placement: {{constraints: [node.hostname == node{node}]}}");
    let stop_first = "update_config: {order: stop-first, monitor: 1s}";
    for (version, node, order) in [
        (1, 0, ""),
        (2, 1, ""),
        (3, 0, stop_first),
        (4, 1, stop_first),
    ] {
        let file = behind_nginx(version, &format!("deploy: {{{}, {order}}}", on(node)));
        let file = file.replace("  app:", &format!("    deploy: {{{}}}\n  app:", on(0)));
        host.compose("shop", &file, "up -d --wait").succeeds();
        nginx_answers(host, version);
    }
    host.wharfie("-p shop down -t0").succeeds();
    host.leaves_nothing();
    cluster.host(1).leaves_nothing();
}

#[test]
fn a_third_node_still_reaches_a_static_address_that_has_moved() {
    let cluster = Cluster::of(1, 2);
    let host = cluster.host(0);
    for node in [1, 2, 1] {
        let common = "image: busybox:1.35, init: true, command: sleep 1000";
        let file = format!(
            "services:
  client: {{{common}, deploy: {{placement: {{constraints: [node.hostname == node0]}}}}}}
  fixed:
    <<: {{{common}, deploy: {{placement: {{constraints: [node.hostname == node{node}]}}}}}}
    networks: {{default: {{ipv4_address: 10.9.2.10}}}}
networks: {{default: {{ipam: {{config: [{{subnet: 10.9.2.0/24}}]}}}}}}
"
        );
        host.compose("shop", &file, "up -d --wait").succeeds();
        eventually("it answers", || {
            let ran = host.exec("shop", "client", "ping -c1 -W1 10.9.2.10");
            (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
        });
    }
    host.wharfie("-p shop down -t0").succeeds();
}

#[test]
fn nginx_still_reaches_a_container_that_docker_compose_has_recreated() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    host.import("nginx", "nginx", &[]);
    let file = host.project("shop", "");
    for version in 1..=3 {
        fs::write(&file, behind_nginx(version, "")).unwrap();
        peer.apply(&host, &file, "up -d");
        nginx_answers(&host, version);
    }
    peer.apply(&host, &file, "down -t0");
    host.leaves_nothing();
}

/// gRPC clients and the JVM cache addresses like this.
#[test]
fn clients_that_cache_an_address_lose_no_request_in_an_update() {
    let host = Host::new();
    host.import("python", "python", &[]);
    let server = GRACEFUL_SERVER.replace('\n', "\n        ");
    let up = |version: u32| {
        let file = format!(
            "services:
  client: {IDLE}
  app:
    image: python
    command:
      - python3
      - -c
      - |{server}
    environment: {{VERSION: '{version}'}}
    healthcheck:
      test: [CMD, python3, -c, \"import socket; socket.create_connection(('127.0.0.1', 80))\"]
      start_interval: 200ms
      start_period: 60s
networks: {{default: {{enable_ipv6: true}}}}
"
        );
        host.compose("shop", &file, "up -d --wait").succeeds();
    };
    up(1);
    let address = format!("{}:80", resolve(&host, "client", "a", "app")[0]);
    let ipv6 = resolve(&host, "client", "aaaa", "app").remove(0);
    let mut load = Load::new();
    load.ask_from(pid(&host, "shop-client-1"), &address, 2);
    load.ask(&host, &address, 2);
    // The container's first address is in use again from the second update on.
    let container = resolve(&host, "client", "a", "shop-app-1").remove(0);
    load.ask_from(pid(&host, "shop-client-1"), &format!("{container}:80"), 1);
    up(2);
    up(3);
    assert_eq!(load.stop().lost, Vec::<String>::new());
    let ping = format!("ping -c 1 -W 30 {ipv6}");
    host.exec("shop", "client", &ping).succeeds();
    host.shell(&format!("busybox {ping}")).succeeds();
    host.wharfie("-p shop down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_grpc_client_continues_immediately_after_updates_of_a_single_container() {
    let host = Host::new();
    host.import("python", "python", &[]);
    let script = host.project("shop", "").with_file_name("peer.py");
    fs::write(script, include_str!("service_addresses/grpc_peer.py")).unwrap();
    let common = "image: python, init: true, volumes: ['./peer.py:/peer.py:ro']";
    let logs = || host.wharfie("-p shop logs --no-log-prefix client").stdout;
    for version in ["v1", "v2", "v3"] {
        let file = format!(
            "services:
  api:
    {{{common}, command: python3 /peer.py server, environment: {{V: {version}}},
     healthcheck: {{test: 'netstat -ltn | grep :50051', interval: 1s, retries: 60}}}}
  client: {{{common}, command: python3 /peer.py client, depends_on: {{api: {{condition: service_healthy}}}}}}
"
        );
        host.compose("shop", &file, "up -d --wait").succeeds();
        eventually(version, || {
            let calls = logs();
            calls.contains(version).then_some(()).ok_or(calls)
        });
    }
    // grpcio 1.51 cancels the first call after its server has begun to stop: findings/grpcio-cancels-a-call-in-a-graceful-stop.sh.
    let calls = logs().replace("failed StatusCode.CANCELLED\nv", "v");
    assert!(!calls.contains("failed"), "{calls}");
    host.wharfie("-p shop down -t0").succeeds();
}

#[test]
fn the_address_of_a_service_works_like_that_of_its_container() {
    let host = Host::new();
    // The container binds to its service name, and never becomes healthy.
    let file = format!(
        "services:
  client: {IDLE}
  gateway: {{image: 'busybox:1.35', init: true, command: sleep 1000000, privileged: true}}
  app:
    image: busybox:1.35
    init: true
    command:
      - sh
      - -c
      - |
        echo page > /tmp/index.html
        own=$$(nslookup -type=a app. | sed -n 's/^Address: //p' | head -n 1)
        exec httpd -f -h /tmp -p $$own:81
    healthcheck: {{test: 'false', start_period: 1h}}
    networks: {{default: {{aliases: [store]}}}}
"
    );
    host.compose("shop", &file, "up -d").succeeds();
    let address = resolve(&host, "client", "a", "app").remove(0);
    let url = format!("http://{address}:81/");
    eventually("the host gets the page", || host.get(&url));
    for (service, line, expected) in [
        ("client", "wget -qO- http://app:81/", "page"),
        ("app", "wget -qO- http://app:81/", "page"),
        ("app", &format!("wget -qO- {url}"), "page"),
        ("client", "ping -c 1 -W 30 store", "1 packets received"),
        (
            "client",
            &format!("nslookup {address}"),
            "shop-app-1.shop_default",
        ),
        ("app", "nslookup $(hostname -i)", "shop-app-1.shop_default"),
    ] {
        host.exec("shop", service, line).says(expected);
    }
    let own = host.exec("shop", "app", "hostname -i").stdout;
    assert_eq!(resolve(&host, "client", "a", "tasks.store"), [own.trim()]);

    // A namespace behind a container, as with a VPN client or a nested container.
    let behind = Host::bare();
    let (gateway, peer) = (pid(&host, "shop-gateway-1"), behind.pid());
    let forward = format!(
        "ip link add in type veth peer name out netns {peer}
         ip addr add 192.0.2.1/24 dev in; ip link set in up
         echo 1 > /proc/sys/net/ipv4/ip_forward
         nft 'table ip vpn {{ chain out {{ type nat hook postrouting priority 100; ip saddr 192.0.2.2 masquerade; }}; }}'"
    );
    let namespace = format!("--net=/proc/{gateway}/ns/net");
    (host.run("nsenter", &[&namespace, "sh", "-ec", &forward])).succeeds();
    let route = "ip addr add 192.0.2.2/24 dev out && ip link set out up && ip route add default via 192.0.2.1";
    behind.shell(route).succeeds();
    eventually("a forwarded client gets the page", || behind.get(&url));

    // The other replicas bind to the name as well.
    (host.compose("shop", &file, "up -d --scale app=2")).succeeds();
    eventually("the second replica listens", || {
        let ran = host.exec("shop", "client", "wget -qO- http://shop-app-2:81/");
        (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
    });
    host.wharfie("-p shop down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn redis_cluster_forms_again_after_down_and_up() {
    let host = Host::new();
    host.import("redis", "redis", &[]);
    let file = "services:
  redis:
    image: redis
    command: redis-server --bind redis 127.0.0.1 --cluster-enabled yes --protected-mode no --dir /data
    volumes: ['data:/data']
    scale: 3
volumes:
  data: {name: 'redis-{{.Task.Slot}}'}
";
    let redis = |line: &str, expected: &str| {
        eventually(line, || match host.exec("shop", "redis", line) {
            ran if ran.stdout.contains(expected) => Ok(()),
            ran => Err(ran.to_string()),
        });
    };
    host.compose("shop", file, "up -d").succeeds();
    let nodes = [1, 2, 3].map(|slot| {
        let name = format!("shop-redis-{slot}");
        redis(&format!("redis-cli -h {name} ping"), "PONG");
        let networks = &host.inspect(&name)["NetworkSettings"]["Networks"];
        let address = networks["shop_default"]["IPAddress"].as_str().unwrap();
        format!("{address}:6379")
    });
    let create = format!(
        "redis-cli --cluster-yes --cluster create {}",
        nodes.join(" ")
    );
    host.exec("shop", "redis", &create).succeeds();
    // The third replica has this key.
    redis("redis-cli -c set foo saved", "OK");
    host.wharfie("-p shop down").succeeds();
    // Another stack would get the subnet that has become free.
    let other = format!("services: {{web: {IDLE}}}");
    host.compose("blog", &other, "up -d").succeeds();
    host.compose("shop", file, "up -d").succeeds();
    redis("timeout 3 redis-cli -c get foo", "saved");
    host.wharfie("-p shop down -v -t0").succeeds();
    host.wharfie("-p blog down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_network_with_a_custom_bridge_name_gets_its_subnet_again_in_a_cluster() {
    let cluster = Cluster::of(2, 0);
    // As on a real host, `/sys` must show the host's own interfaces.
    let sys = cluster.host(1).path("sys").display().to_string();
    let show = format!(
        "mkdir {sys} && mount -t sysfs sysfs {sys} && for part in class/net devices/virtual/net; do
           mount --bind {sys}/$part /sys/$part || exit 1
         done && umount {sys}"
    );
    cluster.host(1).shell(&show).succeeds();
    let host = cluster.host(0);
    let file = "services:
  db:
    {image: 'busybox:1.35', init: true, command: sleep 1000000, volumes: ['data:/data'], networks: [default, named],
     deploy: {placement: {constraints: [node.hostname == node1]}}}
volumes: {data: }
networks: {named: {driver_opts: {com.docker.network.bridge.name: shop0}}}
";
    let addresses = || {
        host.compose("shop", file, "up -d").succeeds();
        let list = "ip -o -4 addr | awk '{print $4}'";
        host.exec("shop", "db", list).succeeds().stdout
    };
    let first = addresses();
    // Creating a network makes its node report the routes of its host, as each node does every few seconds.
    cluster.host(1).wharfie("network create other").succeeds();
    host.wharfie("-p shop down -t0").succeeds();
    assert_eq!(addresses(), first);
    host.wharfie("-p shop down -v -t0").succeeds();
    host.wharfie("network rm other").succeeds();
}

#[test]
fn a_plan_warns_if_a_server_leaves_a_network_before_its_client() {
    const WARNING: &str = "loses its address on app_old";
    let host = Host::new();
    let run = |web: &str, proxy: &str, command: &str| {
        let common = "image: busybox:1.35, init: true, command: sleep 1000000";
        let file = format!(
            "services:
  web: {{{common}, networks: [{web}]}}
  proxy: {{{common}, networks: [{proxy}], depends_on: [web]}}
networks: {{old: , new: }}
"
        );
        host.compose("app", &file, command).succeeds()
    };
    run("old, new", "old, new", "up -d");
    run("new", "new", "plan").says(WARNING);
    run("new", "old, new", "plan")
        .says(WARNING)
        .never_says("without downtime");
    run("old, new", "new", "up -d").never_says(WARNING);
    run("new", "new", "up -d").never_says(WARNING);
    host.wharfie("-p app down -t 0").succeeds();
}
