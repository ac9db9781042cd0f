//! Tests a rootless node. The user has no systemd here, and therefore no cgroup;
//! `tests/peers/rootless.sh` tests that part.

use std::fs;
use std::io::{Read as _, Write as _};
use std::thread;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{Host, Ran, binary, eventually, image, in_network_of};

const UID: u32 = 4321;
const FIRST_SUBORDINATE_ID: u32 = 700_000;

/// A host with the user `ann`, who has nothing but a home directory.
struct User {
    host: Host,
}

impl User {
    /// Creates the user on a host that lacks her subordinate id ranges and `/dev/net/tun`.
    fn unprepared() -> Self {
        let host = Host::bare();
        let (directory, program, image) = (host.path(""), binary(), image("busybox"));
        host.shell(&format!(
            "set -e; cd {}; chmod 755 .; mkdir ann bin; chown {UID}:{UID} ann
             touch bin/wharfie; mount --bind {program} bin/wharfie; install -m 644 {} busybox.tar
             (cat /etc/passwd; echo ann:x:{UID}:{UID}::$PWD/ann:/bin/sh) >passwd; mount --bind passwd /etc/passwd
             touch ranges; mount --bind ranges /etc/subuid; mount --bind ranges /etc/subgid
             mount -t tmpfs tmpfs /dev/net; mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /var/lib",
            directory.display(),
            image.display()
        ))
        .succeeds();
        Self { host }
    }

    /// Creates the user with a running node and the image `box`.
    fn new() -> Self {
        let user = Self::unprepared();
        let range = format!("ann:{FIRST_SUBORDINATE_ID}:65536\n");
        fs::write(user.host.path("ranges"), range).unwrap();
        (user.host.shell("mknod -m 666 /dev/net/tun c 10 200")).succeeds();
        user.shell(
            "umask 077; wharfie volume create first && wharfie image import ../busybox.tar box",
        )
        .succeeds();
        user
    }

    /// Runs a shell command as the user, in her home directory.
    fn shell(&self, line: &str) -> Ran {
        let (home, bin) = (self.host.path("ann"), self.host.path("bin"));
        let (home, id) = (home.display(), UID.to_string());
        let line = format!(
            "export HOME={home} PATH={}:/usr/bin:/bin; unset WHARFIE_HOST; cd; {line}",
            bin.display()
        );
        let user = ["--reuid", &id, "--regid", &id, "--clear-groups"];
        self.host
            .run("setpriv", &[&user[..], &["sh", "-c", &line]].concat())
    }

    #[track_caller]
    fn output(&self, line: &str) -> String {
        self.shell(line).succeeds().stdout.trim().to_owned()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.host.path("ann").join(name), text).unwrap();
    }

    /// Returns the user's processes outside of containers, with their names.
    fn processes(&self) -> Vec<(u32, String)> {
        let namespace = |pid: u64| fs::read_link(format!("/proc/{pid}/ns/uts")).ok();
        let listed = self
            .host
            .shell(&format!("ps -o pid=,args= -U {UID} || true"));
        let processes = listed.stdout.lines().filter_map(|line| {
            let (pid, command) = line.trim().split_once(' ')?;
            Some((pid.parse::<u32>().ok()?, command.to_owned()))
        });
        // Other tests have a user with the same uid.
        processes
            .filter(|(pid, _)| namespace((*pid).into()) == namespace(self.host.pid()))
            .collect()
    }

    fn kill(&self, part_of_command: &str) {
        let processes = self.processes().into_iter();
        for (pid, _) in processes.filter(|(_, command)| command.contains(part_of_command)) {
            let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        }
    }

    /// Checks that nothing is left. When the last process exits, the kernel removes the namespaces
    /// and everything in them.
    #[track_caller]
    fn leaves_nothing(&self) {
        self.shell("wharfie agent stop").succeeds();
        eventually("her processes have ended", || match self.processes() {
            left if left.is_empty() => Ok(()),
            left => Err(format!("{left:?}")),
        });
        self.host.leaves_nothing();
    }
}

impl Drop for User {
    fn drop(&mut self) {
        if thread::panicking() {
            let log = self.shell(
                "tail -40 .local/share/wharfie/agent.log; wharfie agent stop --containers -t 0",
            );
            let _ = writeln!(std::io::stderr(), "{log}");
        }
        self.kill("");
    }
}

/// Responds to each connection to this host address with a word.
fn serve_word(host: &Host, address: &str) {
    let listener = host.tcp_listener(address);
    thread::spawn(move || {
        for mut client in listener.incoming().flatten().take(100) {
            let _ = client.read(&mut [0; 1024]);
            let _ = client.write_all(b"HTTP/1.0 200 OK\r\n\r\noutside");
        }
    });
}

const STACK: &str = r#"
name: app
services:
  web:
    image: box
    init: true
    command: sh -c 'mkdir -p /www && echo page >/www/index.html && exec httpd -f -h /www'
    healthcheck: {test: wget -qO- 127.0.0.1, interval: 1s}
    ports: ['8080:80', '127.0.0.1:8081:80', {published: 8082, target: 80, x-wharfie: {source_ranges: 192.168.77.2}}]
    volumes: ['data:/data', './shared:/shared']
    tmpfs: ['/scratch:uid=7,gid=8']
    secrets: [key]
    restart: always
  client:
    image: box
    init: true
    user: '70:70'
    command: sleep 1000000
    depends_on: {web: {condition: service_healthy}}
    extra_hosts: ['host.docker.internal:host-gateway']
    mem_limit: 64m
volumes: {data: }
secrets: {key: {file: ./compose.yaml}}
"#;

fn stack_runs() -> User {
    let user = User::new();
    (user.host.shell(
        "ip addr add 192.168.77.1/32 dev lo && ip route add default dev lo src 192.168.77.1",
    ))
    .succeeds();
    user.write("compose.yaml", STACK);
    (user.shell("wharfie up -d --wait").succeeds())
        .says("service `client`: limits on memory do not apply");
    user
}

#[test]
fn a_user_runs_a_stack() {
    let user = stack_runs();
    let host = &user.host;
    for url in [
        "127.0.0.1:8080",
        "[::1]:8080",
        "192.168.77.1:8080",
        "127.0.0.1:8081",
    ] {
        assert_eq!(host.get(url), Ok("page\n".to_owned()), "{url}");
    }
    assert!(host.get("192.168.77.1:8081").is_err());
    let from = |last: u8| {
        let add = format!("ip addr replace 192.168.77.{last}/32 dev lo");
        host.shell(&format!(
            "{add} && curl -sm 30 --interface 192.168.77.{last} 192.168.77.1:8082"
        ))
    };
    assert_eq!(
        [1, 2, 3].map(|last| from(last).stdout),
        ["page\n", "page\n", ""]
    );
    assert_eq!(user.output("wharfie exec -T client wget -qO- web"), "page");

    // Containers reach the host, but not services bound to its loopback interface.
    serve_word(host, "192.168.77.1:9000");
    serve_word(host, "127.0.0.1:9001");
    let get = |url: &str| user.shell(&format!("wharfie exec -T client timeout 5 wget -qO- {url}"));
    get("host.docker.internal:9000").succeeds().says("outside");
    get("169.254.2.2:9001").never_says("outside");

    // The container's root maps to the user, and its other users map to her subordinate ids.
    let line =
        "touch /shared/a /shared/b && chown 70 /shared/b && grep -c services: /run/secrets/key";
    assert_eq!(
        user.output(&format!("wharfie exec -T web sh -c '{line}'")),
        "1"
    );
    let owners = format!("{UID}\n{}", FIRST_SUBORDINATE_ID + 69);
    assert_eq!(user.output("stat -c %u shared/a shared/b"), owners);
    user.shell("wharfie top web").succeeds().says("httpd");
    (user.shell("wharfie pause web").fails_with(1)).says("needs a cgroup");
    user.shell("wharfie down -v -t 0").succeeds();
    user.leaves_nothing();
}

#[test]
fn containers_outlive_the_node_and_its_helpers() {
    let user = stack_runs();
    serve_word(&user.host, "192.168.77.1:9000");
    let started = "wharfie exec -T web cut -d ' ' -f 22 /proc/1/stat";
    let before = user.output(started);
    let all_works = || {
        eventually("the outside is reached", || {
            let ran = user.shell("wharfie exec -T client timeout 5 wget -qO- 192.168.77.1:9000");
            (ran.code == 0).then_some(()).ok_or(ran.stderr)
        });
        eventually("the port is published", || user.host.get("127.0.0.1:8080"));
        assert_eq!(user.output("wharfie exec -T client wget -qO- web"), "page");
    };
    for process in ["wharfie agent", "slirp4netns", "wharfie-uplink"] {
        user.kill(process);
        all_works();
        assert_eq!(user.output(started), before, "after the end of {process}");
    }
    let uplinks = user
        .processes()
        .into_iter()
        .filter(|(_, command)| command.starts_with("slirp4netns"));
    assert_eq!(uplinks.count(), 1);

    // As after a reboot, the next node creates new namespaces.
    user.shell("wharfie agent stop --containers -t 0")
        .succeeds();
    user.leaves_nothing();
    user.shell("wharfie up -d --wait").succeeds();
    all_works();

    // There is no cgroup to find a container whose shim was killed.
    let pid = user.output("wharfie container inspect -f '{{.State.Pid}}' app-client-1");
    user.kill("wharfie-shim");
    eventually("the container has ended", || {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        (status.is_empty() || status.contains("zombie"))
            .then_some(())
            .ok_or(status)
    });
    user.shell("wharfie down -t 0").succeeds();
    user.leaves_nothing();
}

#[test]
fn a_user_builds_pushes_and_pulls_images() {
    let user = User::new();
    user.write(
        "Dockerfile",
        "FROM box AS base
RUN mkdir -p /old/kept /gone && touch /old/hidden && chown 70:71 /old
FROM base
RUN --mount=type=cache,target=/cache --mount=from=base,target=/base,rw \\
    rm -r /old /gone && mkdir /old && touch /old/new && chown 72:73 /old/new && ls /base/old/hidden
COPY --chown=74:75 Dockerfile /old/
",
    );
    user.write(".dockerignore", ".local\n");
    let registry = user.host.path("registry");
    let settings = format!(
        "{{version: 0.1, storage: {{filesystem: {{rootdirectory: {}}}}}, http: {{addr: '127.0.0.1:5000'}}}}",
        registry.display()
    );
    fs::write(registry.with_extension("yaml"), settings).unwrap();
    let serve = format!(
        "setsid docker-registry serve {}.yaml >/dev/null 2>&1 &",
        registry.display()
    );
    user.host.shell(&serve).succeeds();
    eventually("the registry answers", || {
        user.host.get("127.0.0.1:5000/v2/")
    });
    let name = "localhost:5000/app";
    for command in ["build . -t", "push", "rm", "pull"] {
        user.shell(&format!(
            "wharfie image {command} {name} && wharfie builder prune -af"
        ))
        .succeeds();
    }
    let list = format!(
        "wharfie container run --rm {name} sh -c 'cd /old && ! test -e /gone && stat -c %n=%u:%g *'"
    );
    assert_eq!(user.output(&list), "Dockerfile=74:75\nnew=72:73");
    user.leaves_nothing();
}

#[test]
fn container_options_work_or_say_why_not() {
    let user = User::new();
    let run = |options: &str, line: &str| {
        user.shell(&format!(
            "wharfie container run --rm {options} box sh -c '{line}'"
        ))
    };
    let proof = "ls /proc/1/ /sys/kernel >/dev/null && head -c 1 /dev/urandom >/dev/null";
    for options in [
        "--privileged",
        "--read-only -u 70",
        "-t",
        "--pid host",
        "--ipc host",
        "--uts host",
        "--cgroupns host",
        "--network none",
        "--network host",
    ] {
        run(options, proof).succeeds();
        let exec = format!(
            "wharfie container run -d --name box {options} box sleep 1000 && wharfie container exec box true && wharfie container exec box true"
        );
        user.shell(&format!("{exec} && wharfie container rm -f box"))
            .succeeds();
    }
    run("--device /dev/zero:/dev/other", "test -c /dev/other").succeeds();
    run(
        "--domainname lan -u 70",
        "cat /etc/resolv.conf /etc/hosts /proc/sys/kernel/domainname",
    )
    .succeeds()
    .says("lan");
    run("-u 70000", "true").says("/etc/subuid");
    (user
        .shell("wharfie network create -d macvlan -o parent=lo --subnet 10.6.0.0/24 lan")
        .fails_with(1))
    .says("rootless");
    run("--network host", "true").says("the node's own namespace");
    run(
        "-u 70 --cap-drop ALL",
        "grep -q 65535 /proc/sys/net/ipv4/ping_group_range",
    )
    .succeeds();
    run("-p 80:80", "true").says("ip_unprivileged_port_start=80");
    (user.shell("wharfie cluster init").fails_with(1))
        .says("a rootless node cannot be part of a cluster");
    user.leaves_nothing();
}

#[test]
fn udp_ports_and_domains_are_served_on_the_host() {
    let user = User::new();
    (user
        .host
        .shell("sysctl -w net.ipv4.ip_unprivileged_port_start=0"))
    .succeeds();
    user.write(
        "compose.yaml",
        "name: app
services:
  web:
    image: box
    init: true
    command: sh -c 'mkdir /www && echo page >/www/index.html && exec httpd -f -h /www'
    x-wharfie: {ingress: [{host: shop.test, port: 80, tls: 'off'}]}
  files:
    image: box
    init: true
    command: sleep 1000000
    ports: ['5353:53/udp']
",
    );
    user.shell("wharfie up -d --wait").succeeds();
    eventually("the host name is served", || {
        let ran = user
            .host
            .shell("curl -sf -m 5 -H 'Host: shop.test' 127.0.0.1");
        (ran.stdout == "page\n")
            .then_some(())
            .ok_or(ran.to_string())
    });
    let pid = user.output("wharfie container inspect -f '{{.State.Pid}}' app-files-1");
    let server = in_network_of(pid.parse().unwrap(), || {
        std::net::UdpSocket::bind("0.0.0.0:53").unwrap()
    });
    // The response must come from the address that the client chose.
    for (own, port) in [("127.0.0.1:0", "127.0.0.9:5353"), ("[::1]:0", "[::1]:5353")] {
        let client = user.host.udp_socket(own);
        client.connect(port).unwrap();
        for socket in [&client, &server] {
            socket
                .set_read_timeout(Some(Duration::from_secs(30)))
                .unwrap();
        }
        client.send(b"question").unwrap();
        let (_, proxy) = server.recv_from(&mut [0; 16]).unwrap();
        server.send_to(b"answer", proxy).unwrap();
        assert_eq!(client.recv(&mut [0; 16]).unwrap(), 6);
    }
    user.shell("wharfie down -t 0").succeeds();
    user.leaves_nothing();
}

#[test]
fn all_missing_host_requirements_are_reported_at_once() {
    let user = User::unprepared();
    // The user may not start root's stopped node.
    user.host.shell("mkdir /var/lib/wharfie").succeeds();
    user.write("compose.yaml", "services: {web: {image: box}}");
    (user.shell("wharfie up -d").fails_with(1))
        .says("/etc/subuid")
        .says("/dev/net/tun")
        .says("sudo");
    assert_eq!(user.processes(), []);
}
