//! Tests `userns-remap`: a container's root is unprivileged on the host, and files have the owners
//! that the container expects.

use std::fs;

use crate::support::{Host, eventually};

pub(super) fn remapping_host() -> Host {
    let mut host = Host::bare();
    let settings = host.path("agent.yaml");
    fs::write(&settings, "userns-remap: default\n").unwrap();
    host.options = vec!["--config-file".to_owned(), settings.display().to_string()];
    host.start_agent();
    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    host
}

const STACK: &str = "
services:
  web:
    image: busybox:1.35
    init: true
    hostname: front
    command: sh -c 'mkdir /www && echo page >/www/index.html && exec httpd -f -h /www'
    ports: ['8080:80']
    volumes: ['data:/data', './outside:/outside']
    tmpfs: ['/scratch:uid=7,gid=8']
    secrets: [key]
    sysctls: {kernel.shmmni: 100, net.core.somaxconn: 500}
    cap_add: [SYS_ADMIN]
    security_opt: ['apparmor=unconfined']
  sidecar:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    network_mode: service:web
    cap_add: [NET_ADMIN]
  exception:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    userns_mode: host
    volumes: ['data:/data']
volumes: {data: }
secrets: {key: {file: ./compose.yaml}}
";

#[test]
fn container_root_is_unprivileged_on_the_host() {
    let host = remapping_host();
    host.compose("app", STACK, "up -d").succeeds();
    eventually("the page is served", || host.get("http://127.0.0.1:8080/"));
    let inside = |service: &str, line: &str| {
        host.exec("app", service, line)
            .succeeds()
            .stdout
            .trim()
            .to_owned()
    };
    let pid = host.state("app-web-1").pid;
    host.shell(&format!("grep -P '^Uid:\\t0' /proc/{pid}/status"))
        .fails_with(1);
    assert_eq!(inside("web", "echo $(id -u) $(hostname)"), "0 front");
    let owners =
        "echo $(stat -c %u:%g / /bin/busybox /www /etc/hosts /dev/null /data /scratch /outside)";
    assert_eq!(
        inside("web", owners),
        "0:0 0:0 0:0 0:0 0:0 0:0 7:8 65534:65534"
    );
    host.exec("app", "web", "touch /outside/file").fails_with(1);
    inside(
        "web",
        "rm /bin/yes && chmod 700 /bin/busybox && chmod 755 /bin/busybox && cat /run/secrets/key",
    );
    inside(
        "web",
        "mount -t tmpfs own /www && umount /www && ! umount /proc/keys",
    );
    assert_eq!(inside("web", "cat /proc/sys/kernel/shmmni"), "100");
    inside(
        "sidecar",
        "ip addr add 192.0.2.9/32 dev lo && ping -c1 exception",
    );
    (host.wharfie("-p app exec -T -u 1000 web id -u").succeeds()).says("1000");
    (host.wharfie("-p app exec -T -u 70000 web true")).says("has only 65536 users");

    // On disk, in copies, and for containers without the namespace, files have the owners that the
    // container sees.
    inside(
        "web",
        "touch /data/file /file && chown 5:6 /data/file /file",
    );
    assert_eq!(inside("exception", "stat -c %u:%g /data/file"), "5:6");
    let copy = host.path("copy");
    let copy = copy.display();
    (host.wharfie(&format!("container cp -a app-web-1:/file {copy}"))).succeeds();
    host.shell(&format!("stat -c %u:%g {copy}")).says("5:6");
    for target in ["/copy", "/data/copy", "/scratch/copy"] {
        (host.wharfie(&format!("container cp {copy} app-web-1:{target}"))).succeeds();
        assert_eq!(inside("web", &format!("stat -c %u:%g {target}")), "0:0");
    }
    host.wharfie("-p app commit web copy:1").succeeds();
    let copied =
        host.wharfie("container run --rm --network none --userns host copy:1 stat -c %u:%g /file");
    copied.succeeds().says("5:6");
    let privileged =
        host.wharfie("container run --rm --network none --privileged busybox:1.35 true");
    privileged.fails_with(125).says("--userns host");
    host.wharfie("-p app down -v -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn the_steps_of_a_build_run_in_a_user_namespace() {
    let host = remapping_host();
    let context = host.path("context");
    fs::create_dir(&context).unwrap();
    let dockerfile = "FROM busybox:1.35 AS first
RUN mkdir -m 700 /private && echo text >/private/file && chown 5:6 /private/file
FROM first
RUN --mount=from=first,target=/first,rw --mount=type=cache,target=/cache --mount=from=first,target=/read \\
    touch /first/private/new /cache/new && cp -p /read/private/file /copy && ! grep -w 4294967295 /proc/self/uid_map
";
    fs::write(context.join("Dockerfile"), dockerfile).unwrap();
    host.wharfie(&format!("image build -t built:1 {}", context.display()))
        .succeeds();
    let owners = host.wharfie(
        "container run --rm --network none --userns host built:1 stat -c %n=%u:%g /copy /private",
    );
    owners.succeeds().says("/copy=5:6").says("/private=0:0");
}
