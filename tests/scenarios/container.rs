//! Single containers without a Compose file: `wharfie container` does what `docker` does.

use std::fs;
use std::io::{Read, Write};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use nix::pty::{Winsize, openpty};

use crate::registry::Registry;
use crate::support::cluster::Cluster;
use crate::support::{Host, PATIENCE, binary, eventually, in_network_of};

/// Runs `wharfie container` with a command line that is split as in a shell.
fn container(host: &Host, line: &str) -> crate::support::Ran {
    host.shell(&format!("{} container {line}", binary()))
}

/// Checks that only the default network is left, which persists as in Docker.
pub(crate) fn leaves_only_the_default_network(host: &Host) {
    eventually("only the default network is left", || {
        let left = host.leftovers();
        let parts = ["mounts:", "shims:", "containers:", "veth"];
        if parts.iter().any(|part| left.contains(part)) {
            return Err(left);
        }
        // The list follows the node's report that it has removed the files.
        match container(host, "ls -a --format {{.Names}}")
            .succeeds()
            .stdout
        {
            listed if listed.is_empty() => Ok(()),
            listed => Err(listed),
        }
    });
}

#[test]
fn run_prints_the_program_output_and_exits_with_its_code() {
    let host = Host::new();
    let ran = container(
        &host,
        "run --rm busybox:1.35 sh -c 'echo out; echo err >&2; exit 7'",
    )
    .fails_with(7);
    assert_eq!((&*ran.stdout, &*ran.stderr), ("out\n", "err\n"));
    let piped = "run -i --rm busybox:1.35 wc -c";
    let ran = host.shell(&format!("printf 12345 | {} container {piped}", binary()));
    assert_eq!(ran.succeeds().stdout, "5\n");
    for (line, code, reason) in [
        (
            "busybox:1.35 no-such-program",
            127,
            "executable file not found in $PATH",
        ),
        ("busybox:1.35 /bin", 126, "is a directory"),
        ("--memory 1m busybox:1.35 true", 125, "Minimum memory limit"),
        ("--no-such-option busybox:1.35", 125, "--no-such-option"),
        ("--pull never nothing:1", 125, "No such image: nothing:1"),
        (
            "--network nowhere busybox:1.35",
            125,
            "network nowhere not found",
        ),
        ("-t -i busybox:1.35", 1, "the input device is not a TTY"),
    ] {
        container(&host, &format!("run --rm {line}"))
            .fails_with(code)
            .says(reason);
    }
    // The policy keeps retrying; the command does not wait for that.
    container(
        &host,
        "run -d --name loop --restart always busybox:1.35 nosuch",
    )
    .fails_with(127);
    container(&host, "rm -f loop").succeeds();
    leaves_only_the_default_network(&host);
}

#[test]
fn a_container_in_the_background_is_managed_by_its_name() {
    let host = Host::new();
    fs::write(host.path("app.env"), "FROM_FILE=1\n").unwrap();
    let directory = host.path("").display().to_string();
    let options = "-d --name web -h web.test -p 8080:80 -v data:/data -e A=b --restart unless-stopped -l tier=front \
         --health-cmd 'test -e /data/index.html' --health-interval 100ms --memory 64m --cpus 0.5 --read-only \
         --tmpfs /tmp --ulimit nofile=100 --init --stop-timeout 1";
    let id = container(
        &host,
        &format!(
            "run {options} --env-file {directory}/app.env --cidfile {directory}/cid busybox:1.35 \
             sh -c 'echo $A$FROM_FILE; hostname; ulimit -n; echo hello > /data/index.html; exec httpd -f -p 80 -h /data'"
        ),
    )
    .succeeds()
    .stdout;
    assert_eq!(fs::read_to_string(host.path("cid")).unwrap(), id.trim());
    eventually("it serves", || {
        host.get("http://127.0.0.1:8080/index.html").map(drop)
    });
    assert_eq!(
        container(&host, "logs web").succeeds().stdout,
        "b1\nweb.test\n100\n"
    );
    eventually("it is healthy", || {
        match container(&host, "ls --filter name=web --format '{{.Status}}'").stdout {
            status if status.contains("(healthy)") => Ok(()),
            status => Err(status),
        }
    });
    container(&host, "ls").says("0.0.0.0:8080->80/tcp");
    assert_eq!(
        container(&host, "port web 80").stdout.lines().next(),
        Some("0.0.0.0:8080")
    );
    container(&host, "exec web touch /x")
        .fails_with(1)
        .says("Read-only file system");
    container(
        &host,
        "exec -e B=2 -w /tmp web sh -c 'echo $B $PWD; exit 4'",
    )
    .fails_with(4)
    .says("2 /tmp");
    container(&host, "top web").says("httpd");
    container(
        &host,
        "stats --no-stream --format '{{.Name}} {{.MemUsage}}' web",
    )
    .says("/ 64MiB");
    let limits =
        "{{.HostConfig.NanoCpus}} {{.HostConfig.RestartPolicy.Name}} {{.Config.Labels.tier}}";
    assert_eq!(
        container(&host, &format!("inspect -f '{limits}' web")).stdout,
        "500000000 unless-stopped front\n"
    );
    container(&host, &format!("cp web:/data/index.html {directory}/copy")).succeeds();
    assert_eq!(fs::read_to_string(host.path("copy")).unwrap(), "hello\n");
    container(&host, "rename web site").succeeds();
    container(&host, "pause site").succeeds();
    container(&host, "ls").says("(Paused)");
    container(&host, "unpause site").succeeds();
    container(&host, "rm site")
        .fails_with(1)
        .says("running container");
    assert_eq!(container(&host, "stop site").succeeds().stdout, "site\n");
    assert_eq!(container(&host, "ls -q").stdout, "");
    assert_eq!(container(&host, "ls -aq --no-trunc").stdout, id);
    container(&host, "start site").succeeds();
    container(&host, "kill site").succeeds();
    assert_eq!(container(&host, "wait site").succeeds().stdout, "137\n");
    container(&host, "rm site nothing")
        .fails_with(1)
        .says("No such container: nothing");
    container(
        &host,
        &format!("run --cidfile {directory}/cid busybox:1.35"),
    )
    .fails_with(125)
    .says("container ID file found");
    host.wharfie("volume rm data").succeeds();
    leaves_only_the_default_network(&host);
}

#[test]
fn a_privileged_container_also_has_the_devices_that_it_names() {
    let host = Host::new();
    let devices = "--device /dev/zero:/dev/other --device /dev/zero:/dev/kmsg --device /dev/none";
    let show = "stat -c %t:%T /dev/other /dev/kmsg";
    let line = format!("run --rm --privileged {devices} busybox:1.35 {show}");
    assert_eq!(container(&host, &line).succeeds().stdout, "1:5\n1:5\n");
}

#[test]
fn an_exec_without_a_terminal_has_term_only_if_the_user_set_it() {
    let host = Host::new();
    container(&host, "run -dt --name default busybox:1.35").succeeds();
    container(&host, "run -dt --name own -e TERM=xterm busybox:1.35").succeeds();
    (container(&host, "exec default env").succeeds()).never_says("TERM");
    (container(&host, "exec own env").succeeds()).says("TERM=xterm");
}

#[test]
fn a_port_that_is_published_twice_is_listed_with_both_host_ports() {
    let host = Host::new();
    container(&host, "run -dt --name app -p 8080:80 -p 80 busybox:1.35").succeeds();
    let ports = &host.inspect("app")["NetworkSettings"]["Ports"]["80/tcp"];
    let mut bindings = ports.as_array().unwrap().iter();
    assert!(bindings.any(|it| it["HostPort"] != "8080"), "{ports}");
}

#[test]
fn a_udp_port_on_an_ipv6_address_reaches_a_container_without_ipv6() {
    let host = Host::new();
    let file = "services: {app: {image: busybox:1.35, tty: true, ports: ['[::1]:5353:53/udp']}}";
    host.compose("shop", file, "up -d").succeeds();
    let pid = host.inspect("shop-app-1")["State"]["Pid"].as_u64().unwrap();
    let server = in_network_of(pid, || std::net::UdpSocket::bind("0.0.0.0:53").unwrap());
    server.set_nonblocking(true).unwrap();
    let client = host.udp_socket("[::1]:0");
    eventually("the datagram arrives", || {
        client.send_to(b"?", "[::1]:5353").unwrap();
        server.recv(&mut [0]).map_err(|error| error.to_string())
    });
}

#[test]
fn an_image_that_the_node_lacks_is_pulled() {
    let host = Host::new();
    let registry = Registry::serve(&host, "http://127.0.0.1:5000", "", "", "");
    let image = "127.0.0.1:5000/tools/box:1";
    host.wharfie(&format!("image tag busybox:1.35 {image}"))
        .succeeds();
    host.wharfie(&format!("image push -q {image}")).succeeds();
    host.wharfie(&format!("image rm {image}")).succeeds();
    let ran = container(&host, &format!("run --rm {image} echo pulled")).succeeds();
    assert_eq!(
        ran.stdout, "pulled\n",
        "only the program writes to standard output"
    );
    ran.says(&format!("Unable to find image '{image}' locally"));
    let ran = container(
        &host,
        &format!("run --rm --pull always -q {image} echo again"),
    );
    assert_eq!((&*ran.stdout, &*ran.stderr), ("again\n", ""));
    drop(registry);
    container(&host, &format!("run --rm {image} true")).succeeds();
    leaves_only_the_default_network(&host);
}

#[test]
fn limits_and_restart_policy_change_while_a_container_runs() {
    let host = Host::new();
    container(&host, "run -d --name app -m 64m busybox:1.35 sleep 1000000").succeeds();
    container(&host, "create --name later busybox:1.35 sleep 1000000").succeeds();
    let limit = |name: &str| memory_limit(&host, name);
    assert_eq!(limit("app"), "67108864\n");
    let ran = container(
        &host,
        "update -m 256m --cpus 0.5 --restart always app later",
    );
    assert_eq!(ran.succeeds().stdout, "app\nlater\n");
    assert_eq!(limit("app"), "268435456\n");
    container(&host, "start later").succeeds();
    assert_eq!(limit("later"), "268435456\n", "it was prepared before");
    let described =
        "{{.HostConfig.Memory}} {{.HostConfig.NanoCpus}} {{.HostConfig.RestartPolicy.Name}}";
    let ran = container(&host, &format!("inspect -f '{described}' app later"));
    assert_eq!(ran.stdout, "268435456 500000000 always\n".repeat(2));
    let health =
        "{{if .State.Health}}{{.State.Health.Status}}{{else}}none{{end}} {{.Config.Healthcheck}}";
    let ran = container(&host, &format!("inspect -f '{health}' app"));
    assert_eq!(ran.stdout, "none <nil>\n");
    container(&host, "restart -t 0 app").succeeds();
    assert_eq!(limit("app"), "268435456\n", "its next run has them, too");
    container(&host, "update -m 1m app")
        .fails_with(1)
        .says("Minimum memory limit");
    container(&host, "update app")
        .fails_with(1)
        .says("one or more flags");
    container(&host, "rm -f app later").succeeds();
    leaves_only_the_default_network(&host);
}

#[test]
fn a_manager_changes_a_container_on_another_node() {
    let cluster = Cluster::of(3, 0);
    container(
        cluster.host(1),
        "run -d --name app -m 64m busybox:1.35 sleep 1000000",
    )
    .succeeds();
    eventually("the other manager changes it", || {
        match container(cluster.host(0), "update -m 128m app") {
            ran if ran.code == 0 => Ok(()),
            ran => Err(ran.to_string()),
        }
    });
    assert_eq!(memory_limit(cluster.host(1), "app"), "134217728\n");
    let manager = cluster.host(0);
    manager.wharfie("network create wide").succeeds();
    manager
        .wharfie("network connect --alias here wide app")
        .succeeds();
    eventually("it is connected to the network", || {
        match container(manager, "exec app ping -c 1 -w 2 here") {
            ran if ran.code == 0 => Ok(()),
            ran => Err(ran.to_string()),
        }
    });
    container(manager, "rm -f app").succeeds();
    manager.wharfie("network rm wide").succeeds();
}

fn memory_limit(host: &Host, name: &str) -> String {
    let line = "cat /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null || cat /sys/fs/cgroup/memory.max";
    container(host, &format!("exec {name} sh -c '{line}'")).stdout
}

#[test]
fn a_container_is_connected_to_networks_and_disconnected() {
    let host = Host::new();
    for name in ["front", "back"] {
        host.wharfie(&format!("network create {name}")).succeeds();
    }
    container(
        &host,
        "create --name web --network front busybox:1.35 sleep 1000000",
    )
    .succeeds();
    host.wharfie("network connect --alias site back web")
        .succeeds();
    host.wharfie("network connect back web")
        .fails_with(1)
        .says("already exists in network back");
    host.wharfie("network disconnect front web").succeeds();
    host.wharfie("network disconnect front web")
        .fails_with(1)
        .says("not connected");
    container(&host, "start web").succeeds();
    let ran = container(&host, "run --rm --network back busybox:1.35 ping -c 1 site");
    ran.succeeds().says("1 packets received");
    assert_eq!(
        container(&host, "exec web ls /sys/class/net").stdout,
        "eth0\nlo\n"
    );
    // While the container runs, its other interface is unchanged.
    let address = "exec web ip -4 -o address show scope global";
    let before = container(&host, address).succeeds().stdout;
    let site = "run --rm --network front busybox:1.35 ping -c 1 -w 5 front-site";
    container(&host, site).fails_with(1);
    host.wharfie("network connect --alias front-site front web")
        .succeeds();
    container(&host, site).succeeds();
    container(&host, "exec web ping -c 1 -w 5 front-site").succeeds();
    let both = container(&host, address).succeeds().stdout;
    assert!(
        both.starts_with(&before) && both.lines().count() == 2,
        "{both}"
    );
    host.wharfie("network disconnect back web").succeeds();
    let left = container(&host, address).succeeds().stdout;
    assert_eq!(left, both.replacen(&before, "", 1));
    // The default route uses the remaining network.
    container(&host, "exec web ip route")
        .succeeds()
        .says("default via");
    container(&host, "restart -t 0 web").succeeds();
    container(&host, site).succeeds();
    container(&host, "rm -f web").succeeds();
    host.wharfie("network rm front back").succeeds();
    host.leaves_nothing();
}

#[test]
fn diff_lists_the_files_that_a_container_has_changed() {
    let host = Host::new();
    let change = "mkdir /new; echo 1 >/new/leaf; echo 2 >/usr/added; rm /usr/bin/yes";
    container(
        &host,
        &format!("run --name one busybox:1.35 sh -c '{change}'"),
    )
    .succeeds();
    let expected = "A /new\nA /new/leaf\nC /usr\nA /usr/added\nC /usr/bin\nD /usr/bin/yes\n";
    assert_eq!(container(&host, "diff one").succeeds().stdout, expected);
    container(&host, "create --name fresh busybox:1.35").succeeds();
    assert_eq!(container(&host, "diff fresh").succeeds().stdout, "");
    container(&host, "rm one fresh").succeeds();
    leaves_only_the_default_network(&host);
}

/// A program on its own terminal.
struct Session {
    process: Child,
    terminal: fs::File,
    shown: std::sync::mpsc::Receiver<Vec<u8>>,
    text: String,
}

impl Session {
    fn start(host: &Host, line: &str) -> Self {
        let size = Winsize {
            ws_row: 33,
            ws_col: 77,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        let pair = openpty(&size, None).unwrap();
        let end = || Stdio::from(pair.slave.try_clone().unwrap());
        // The terminal becomes the session's controlling terminal, so the session is notified of
        // changes.
        let process = host
            .command("setsid")
            .args(["--ctty", "--wait", binary(), "container"])
            .args(line.split(' '))
            .stdin(end())
            .stdout(end())
            .stderr(end())
            .spawn()
            .unwrap();
        let terminal = fs::File::from(pair.master);
        let mut reader = terminal.try_clone().unwrap();
        let (shown_tx, shown) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = reader.read(&mut buffer) {
                if shown_tx.send(buffer[..count].to_vec()).is_err() {
                    return;
                }
            }
        });
        Self {
            process,
            terminal,
            shown,
            text: String::new(),
        }
    }

    /// Types keys, and waits until the text is shown after them.
    #[track_caller]
    fn types(&mut self, keys: &str, expected: &str) {
        self.text.clear();
        self.terminal.write_all(keys.as_bytes()).unwrap();
        let end = Instant::now() + PATIENCE;
        while !self.text.contains(expected) {
            let left = end.saturating_duration_since(Instant::now());
            let bytes = self.shown.recv_timeout(left);
            let bytes = bytes.unwrap_or_else(|_| panic!("no `{expected}` in {:?}", self.text));
            self.text.push_str(&String::from_utf8_lossy(&bytes));
        }
    }

    #[track_caller]
    fn ends_with(mut self, code: i32) {
        let end = Instant::now() + PATIENCE;
        while Instant::now() < end {
            if let Some(status) = self.process.try_wait().unwrap() {
                assert_eq!(status.code(), Some(code), "{}", self.text);
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        self.process.kill().unwrap();
        panic!("it does not end: {}", self.text);
    }
}

#[test]
fn a_terminal_is_forwarded_and_can_be_detached_and_reattached() {
    let host = Host::new();
    let mut shell = Session::start(&host, "run -it --name shell busybox:1.35 sh");
    shell.types("stty size\r", "33 77");
    shell.types("sh -c 'echo run $((1 + 1)); sleep 1000'\r", "run 2");
    shell.types("\x03", "#");
    shell.types("echo code $?; kept=42\r", "code 130");
    // Docker's detach keys.
    shell.types("\x10\x11", "");
    shell.ends_with(0);
    let mut shell = Session::start(&host, "attach shell");
    shell.types("echo is $kept\r", "is 42");
    shell.types("exit 5\r", "exit 5");
    shell.ends_with(5);
    let mut shell = Session::start(&host, "start -ai shell");
    shell.types("echo again $((6 * 7))\r", "again 42");
    let mut other = Session::start(&host, "exec -it shell sh");
    other.types("stty size\r", "33 77");
    other.types("exit 3\r", "exit 3");
    other.ends_with(3);
    shell.types("exit\r", "exit");
    shell.ends_with(0);
    container(&host, "rm shell").succeeds();
    leaves_only_the_default_network(&host);
}

#[test]
fn signals_reach_the_program() {
    let host = Host::new();
    for (signal, name) in [("INT", "interrupted"), ("USR1", "told")] {
        let script = format!(
            "trap \"echo {name}; exit 9\" {signal}; echo ready; while :; do sleep 0.1; done"
        );
        let line = format!(
            "{} container run --rm busybox:1.35 sh -c '{script}' > {out} & \
             until grep -q ready {out}; do sleep 0.1; done; kill -{signal} $!; wait $!",
            binary(),
            // One file for each signal: the shell may look before the next command has emptied it.
            out = host.path(name).display()
        );
        // Without job control, the shell starts background commands with SIGINT ignored.
        host.run("bash", &["-mc", &line]).fails_with(9);
        let out = fs::read_to_string(host.path(name)).unwrap();
        assert_eq!(out, format!("ready\n{name}\n"));
    }
    leaves_only_the_default_network(&host);
}

/// Source: `docker exec --user` with dockerd 20.10.24.
#[test]
fn an_exec_as_another_user_keeps_the_added_groups() {
    let host = Host::new();
    let run = "run -d --name box --group-add 77 --group-add 78 busybox:1.35 sleep 1000";
    container(&host, run).succeeds();
    let groups = container(&host, "exec --user 1000:50 box id -G").succeeds();
    assert_eq!(groups.stdout.trim(), "50 77 78");
    container(&host, "rm -f box").succeeds();
    leaves_only_the_default_network(&host);
}
