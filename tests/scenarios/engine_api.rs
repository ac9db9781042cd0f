//! Tests the behavior that Docker Engine API clients rely on, the way they use it: over HTTP on the
//! node's socket.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::{Host, eventually};

/// Sends a JSON request, and returns the status and the response.
fn ask(host: &Host, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let text = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let mut stream = connect(host);
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        text.len()
    );
    stream.write_all((head + &text).as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").expect("an answer of HTTP");
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, serde_json::from_str(body).unwrap_or_default())
}

fn connect(host: &Host) -> UnixStream {
    let stream = UnixStream::connect(host.path("run/wharfie.sock")).expect("the node listens");
    let limit = Some(Duration::from_secs(60));
    stream.set_read_timeout(limit).unwrap();
    stream
}

fn get(host: &Host, path: &str) -> Value {
    let (status, body) = ask(host, "GET", path, &Value::Null);
    assert_eq!(status, 200, "{path}: {body}");
    body
}

#[track_caller]
fn post(host: &Host, path: &str, body: &Value) -> Value {
    let (status, answer) = ask(host, "POST", path, body);
    assert!((200..300).contains(&status), "{path}: {status} {answer}");
    answer
}

/// Creates a container and returns its id.
#[track_caller]
fn create(host: &Host, name: &str, body: &Value) -> String {
    let made = post(host, &format!("/containers/create?name={name}"), body);
    made["Id"].as_str().unwrap().to_owned()
}

#[test]
fn disk_usage_reports_used_space_and_prune_reports_reclaimed_space() {
    let host = Host::new();
    host.import("busybox", "second:1", &["--change", r#"CMD ["true"]"#]);
    let writer = json!({
        "Image": "busybox:1.35",
        "Cmd": ["sh", "-c", "head -c 5000 /dev/zero >/own; head -c 7000 /dev/zero >/data/kept"],
        "Volumes": {"/data": {}},
        "HostConfig": {"Binds": ["named:/other"]},
    });
    create(&host, "writer", &writer);
    post(&host, "/containers/writer/start", &Value::Null);
    post(&host, "/containers/writer/wait", &Value::Null);

    let used = get(&host, "/system/df");
    let row = &used["Containers"][0];
    assert_eq!(
        (&row["Names"][0], &row["SizeRw"]),
        (&json!("/writer"), &json!(5000))
    );
    let images = used["Images"].as_array().unwrap();
    let layers = &used["LayersSize"];
    assert_eq!(images.len(), 2);
    assert!(layers.as_u64().unwrap() > 100_000);
    assert!(
        images
            .iter()
            .all(|it| it["SharedSize"] == *layers && it["Size"] == *layers)
    );
    let volumes = used["Volumes"].as_array().unwrap();
    let mut sizes: Vec<_> = volumes.iter().map(|it| &it["UsageData"]).collect();
    sizes.sort_by_key(|it| it["Size"].as_u64());
    assert_eq!(sizes[0], &json!({"Size": 0, "RefCount": 1}));
    assert_eq!(sizes[1], &json!({"Size": 7000, "RefCount": 1}));
    assert_eq!(
        get(&host, "/v1.52/system/df")["ContainerUsage"],
        json!({"TotalCount": 1, "ActiveCount": 0, "TotalSize": 5000, "Reclaimable": 5000})
    );
    let only = get(&host, "/system/df?type=volume");
    assert!(only["Volumes"].is_array() && only["Images"].is_null());
    let told = get(&host, "/containers/writer/json?size=1");
    assert_eq!(told["SizeRw"], 5000);
    assert_eq!(told["SizeRootFs"], layers.as_u64().unwrap() + 5000);

    let free = post(&host, "/containers/prune", &Value::Null);
    assert_eq!(free["SpaceReclaimed"], 5000);
    // A volume created through the API without a name is as anonymous as the container's own.
    post(&host, "/volumes/create", &json!({}));
    let free = post(&host, "/volumes/prune", &Value::Null);
    assert_eq!(
        free["VolumesDeleted"].as_array().unwrap().len(),
        2,
        "{free}"
    );
    assert_eq!(free["SpaceReclaimed"], 7000);
}

/// Opens a request whose connection continues as a stream. Its head is sent verbatim, followed by
/// the body.
fn open(host: &Host, path: &str, headers: &str, body: &str) -> (String, UnixStream) {
    let mut stream = connect(host);
    let length = body.len();
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: node\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        head.push(byte[0]);
    }
    (String::from_utf8(head).unwrap(), stream)
}

const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: tcp\r\n";

/// Reads the stream to its end, and strips the framing.
fn said(mut stream: UnixStream) -> String {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).unwrap();
    let mut text = Vec::new();
    let mut rest = &bytes[..];
    while let Some((head, tail)) = rest.split_at_checked(8) {
        let length = u32::from_be_bytes(head[4..].try_into().unwrap()) as usize;
        text.extend_from_slice(&tail[..length]);
        rest = &tail[length..];
    }
    String::from_utf8(text).unwrap()
}

fn sleeper(more: Value) -> Value {
    let mut body = json!({"Image": "busybox:1.35", "Cmd": ["sleep", "1000000"]});
    body.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    body
}

fn exec(host: &Host, container: &str, body: Value) -> String {
    let made = post(host, &format!("/containers/{container}/exec"), &body);
    made["Id"].as_str().unwrap().to_owned()
}

fn attached(words: &[&str]) -> Value {
    json!({"AttachStdin": true, "AttachStdout": true, "AttachStderr": true, "Cmd": words})
}

#[test]
fn every_kind_of_client_can_attach_to_a_program() {
    let host = Host::new();
    create(&host, "cc", &sleeper(json!({"HostConfig": {"Init": true}})));
    post(&host, "/containers/cc/start", &Value::Null);
    let start = |id: &str, headers: &str| {
        open(
            &host,
            &format!("/exec/{id}/start"),
            headers,
            "{\"Detach\":false}",
        )
    };

    // Clients that parse the response head themselves lose any data that arrives with it.
    for _ in 0..10 {
        let id = exec(&host, "cc", attached(&["echo", "hi"]));
        let mut stream = connect(&host);
        let request = format!(
            "POST /exec/{id}/start HTTP/1.1\r\nHost: n\r\n{UPGRADE}Content-Length: 2\r\n\r\n{{}}"
        );
        stream.write_all(request.as_bytes()).unwrap();
        std::thread::sleep(Duration::from_millis(30));
        let mut first = [0; 4096];
        let read = stream.read(&mut first).unwrap();
        assert!(first[..read].ends_with(b"\r\n\r\n"), "the head comes alone");
        assert_eq!(said(stream), "hi\n");
    }

    // Without an upgrade, as dockerode: input follows the body.
    let id = exec(&host, "cc", attached(&["head", "-n1"]));
    let (head, mut stream) = start(&id, "");
    assert!(
        head.contains(" 200 OK\r\n") && !head.contains("chunked"),
        "{head}"
    );
    stream.write_all(b"typed\n").unwrap();
    assert_eq!(said(stream), "typed\n");

    let id = exec(&host, "cc", attached(&["nosuch"]));
    let (head, stream) = start(&id, UPGRADE);
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    let text = said(stream);
    assert!(
        text.contains("executable file not found in $PATH"),
        "{text}"
    );
    assert_eq!(get(&host, &format!("/exec/{id}/json"))["ExitCode"], 127);
    let again = json!({"Detach": true});
    let (status, _) = ask(&host, "POST", &format!("/exec/{id}/start"), &again);
    assert_eq!(status, 409, "it runs once");
    let (head, stream) = start(&id, UPGRADE);
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    assert!(said(stream).contains("has already run"));

    // The start request determines how the client reads, regardless of how the exec was created.
    let mut body = attached(&["echo", "hi"]);
    body["Tty"] = json!(true);
    let id = exec(&host, "cc", body);
    let (_, stream) = start(&id, UPGRADE);
    assert_eq!(said(stream), "hi\r\n");

    // On a terminal, the detach keys end the session and leave the program running.
    let mut body = attached(&["cat"]);
    body["Tty"] = json!(true);
    body["DetachKeys"] = json!("ctrl-x,q");
    let id = exec(&host, "cc", body);
    let (_, mut stream) = start(&id, UPGRADE);
    stream.write_all(b"\x18q").unwrap();
    stream.read_to_end(&mut Vec::new()).unwrap();
    assert_eq!(get(&host, &format!("/exec/{id}/json"))["Running"], true);

    // Our own command stops the program, however it exits.
    let file =
        "services:\n  web:\n    image: busybox:1.35\n    init: true\n    command: sleep 1000000\n";
    host.compose("app", file, "up -d").succeeds();
    let words = "-p app exec -T web sleep 4242";
    let mut client = host.command(crate::support::binary());
    let mut client = client.args(words.split(' ')).spawn().unwrap();
    let runs = || {
        get(&host, "/containers/app-web-1/top")
            .to_string()
            .contains("sleep 4242")
    };
    let is = |wanted: bool| {
        eventually("the program", || {
            if runs() == wanted {
                Ok(())
            } else {
                Err(format!("runs: {}", !wanted))
            }
        })
    };
    is(true);
    // timeout(1) forwards the signal.
    let pid = nix::unistd::Pid::from_raw(client.id().cast_signed());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
    client.wait().unwrap();
    is(false);

    // Nothing stays open for disconnected clients, whatever the program does.
    let open_files = || {
        let listed = std::fs::read_dir(format!("/proc/{}/fd", host.agent_pid())).unwrap();
        listed.count()
    };
    let before = open_files();
    for _ in 0..20 {
        let path = "/containers/cc/attach?stream=1&stdout=1";
        drop(open(&host, path, UPGRADE, ""));
        drop(open(&host, path, "", ""));
    }
    eventually("what was open for clients is closed", || {
        match open_files() {
            now if now <= before + 3 => Ok(()),
            now => Err(format!("{now} files are open, {before} were")),
        }
    });
}

#[test]
fn a_container_can_be_used_as_soon_as_create_has_returned() {
    let host = Host::new();
    std::fs::write(host.path("file"), "inside").unwrap();
    host.shell(&format!(
        "tar -C {0} -cf {0}/a.tar file",
        host.path("").display()
    ))
    .succeeds();
    for number in 0..10 {
        let name = format!("c{number}");
        create(&host, &name, &sleeper(json!({})));
        let put = format!(
            "curl -s -o /dev/null -w '%{{http_code}}' -T {} --unix-socket {} 'http://n/containers/{name}/archive?path=/'",
            host.path("a.tar").display(),
            host.path("run/wharfie.sock").display()
        );
        assert_eq!(host.shell(&put).succeeds().stdout, "200");
    }
    let (status, error) = ask(
        &host,
        "POST",
        "/containers/create?name=unmakeable",
        &sleeper(json!({"HostConfig": {"Devices": [{"PathOnHost": "/dev/nosuch"}]}})),
    );
    assert!(status >= 400 && error["message"].as_str().unwrap().contains("/dev/nosuch"));
    let (status, _) = ask(&host, "GET", "/containers/unmakeable/json", &Value::Null);
    assert_eq!(status, 404, "what cannot be made is not there");

    // Docker Compose creates the next container while the previous one still has its address.
    let subnet = json!({"Name": "net", "IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}});
    post(&host, "/networks/create", &subnet);
    let fixed = sleeper(json!({
        "HostConfig": {"NetworkMode": "net"},
        "NetworkingConfig": {"EndpointsConfig": {"net": {"IPAMConfig": {"IPv4Address": "10.9.0.9"}}}},
    }));
    create(&host, "old", &fixed);
    post(&host, "/containers/old/start", &Value::Null);
    create(&host, "new", &fixed);
    let (status, error) = ask(&host, "POST", "/containers/new/start", &Value::Null);
    assert_eq!(status, 409, "{error}");
    post(&host, "/containers/old/stop?t=0", &Value::Null);
    post(&host, "/containers/new/start", &Value::Null);
    let told = host.inspect("new");
    assert_eq!(
        told["NetworkSettings"]["Networks"]["net"]["IPAddress"],
        "10.9.0.9"
    );
    let hosts = exec(&host, "new", attached(&["cat", "/etc/hosts"]));
    let (_, stream) = open(&host, &format!("/exec/{hosts}/start"), UPGRADE, "{}");
    assert!(said(stream).contains("10.9.0.9"));

    // An exited container does not keep a network in use, and starts again once the network exists
    // again.
    post(&host, "/containers/new/stop?t=0", &Value::Null);
    let (status, error) = ask(&host, "DELETE", "/networks/net", &Value::Null);
    assert_eq!(status, 204, "{error}");
    let (status, _) = ask(&host, "POST", "/containers/new/start", &Value::Null);
    assert_eq!(status, 404);
    post(&host, "/networks/create", &subnet);
    post(&host, "/containers/new/start", &Value::Null);
    assert_eq!(host.inspect("new")["State"]["Running"], true);
}

/// Terraform replaces a network whose configuration differs from its request.
#[test]
fn a_network_shows_a_gateway_only_if_it_was_requested_or_the_subnet_was_not() {
    let host = Host::new();
    let shown = |name: &str, config: &Value| {
        let ipv6 = name == "dual";
        let request = json!({"Name": name, "EnableIPv6": ipv6, "IPAM": {"Config": config}});
        post(&host, "/networks/create", &request);
        let (_, network) = ask(&host, "GET", &format!("/networks/{name}"), &Value::Null);
        network["IPAM"]["Config"].clone()
    };
    for (name, config) in [
        ("plain", json!([{"Subnet": "10.9.0.0/24"}])),
        (
            "routed",
            json!([{"Subnet": "10.9.1.0/24", "Gateway": "10.9.1.9"}]),
        ),
        (
            "dual",
            json!([{"Subnet": "10.9.2.0/24"}, {"Subnet": "fd00:9::/64"}]),
        ),
    ] {
        assert_eq!(shown(name, &config), config);
    }
    assert!(shown("chosen", &json!([]))[0]["Gateway"].is_string());
}

#[test]
fn inspect_returns_what_create_received() {
    let host = Host::new();
    let subnet = json!({"Name": "net", "IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}});
    post(&host, "/networks/create", &subnet);
    let network = json!({"HostConfig": {"NetworkMode": "net"}, "Volumes": {"/from": {}}});
    create(&host, "other", &sleeper(network));
    post(&host, "/containers/other/start", &Value::Null);
    // Fields that Docker 20.10 returns as they were sent.
    let config = json!({
        "Hostname": "host1", "Domainname": "dom", "User": "1:1", "AttachStdin": false,
        "AttachStdout": true, "AttachStderr": false, "ExposedPorts": {"70/tcp": {}}, "Tty": false,
        "OpenStdin": true, "StdinOnce": false, "Env": ["B=2", "A=1", "C"], "Cmd": ["sleep", "100"],
        "Healthcheck": {"Test": ["CMD-SHELL", "echo one; echo two >&2; exit 3"],
            "Interval": 100_000_000, "Timeout": 2_000_000_000, "StartPeriod": 1_000_000, "Retries": 2},
        "Image": "busybox:1.35", "Volumes": {"/anon": {}}, "WorkingDir": "/tmp",
        "Entrypoint": ["/bin/busybox"], "Labels": {"z": "1", "a": "2"}, "StopSignal": "SIGINT",
        "StopTimeout": 7,
    });
    let host_config = json!({
        "Binds": ["/tmp:/b:ro", "vol1:/v"], "NetworkMode": "net",
        "LogConfig": {"Type": "json-file", "Config": {"max-size": "1m", "max-file": "2"}},
        "PortBindings": {"70/tcp": [{"HostIp": "127.0.0.1", "HostPort": "8070"}]},
        "RestartPolicy": {"Name": "on-failure", "MaximumRetryCount": 3}, "VolumesFrom": ["other:ro"],
        "Mounts": [{"Type": "tmpfs", "Target": "/mt", "TmpfsOptions": {"SizeBytes": 1_048_576}}],
        "CapAdd": ["NET_ADMIN"], "CapDrop": ["MKNOD"], "Dns": ["9.9.9.9"], "DnsOptions": ["ndots:2"],
        "DnsSearch": ["example.org"], "ExtraHosts": ["x:1.2.3.4"], "GroupAdd": ["5"],
        "IpcMode": "shareable", "OomScoreAdj": 5, "PidMode": "host",
        "SecurityOpt": ["no-new-privileges"], "Tmpfs": {"/t": "size=3M,uid=5"}, "ShmSize": 1_000_000,
        "Isolation": "default", "CpuShares": 512, "Memory": 67_108_864, "NanoCpus": 500_000_000,
        "MemoryReservation": 33_554_432, "PidsLimit": 100, "Init": true, "Runtime": "runc",
        "Devices": [{"PathOnHost": "/dev/null", "PathInContainer": "/dev/xnull", "CgroupPermissions": "rw"}],
        "DeviceCgroupRules": ["c 1:3 r"], "Ulimits": [{"Name": "nofile", "Hard": 200, "Soft": 100}],
    });
    let endpoint = json!({
        "IPAMConfig": {"IPv4Address": "10.9.0.9"}, "Links": ["other:db"],
        "DriverOpts": {"k": "v"},
    });
    let mut body = config.clone();
    body["HostConfig"] = host_config.clone();
    let mut sent = endpoint.clone();
    sent["Aliases"] = json!(["al"]);
    body["NetworkingConfig"] = json!({"EndpointsConfig": {"net": sent}});
    create(&host, "full", &body);

    let check = |told: &Value, sent: &Value| {
        for (name, value) in sent.as_object().unwrap() {
            assert_eq!(told[name], *value, "{name}");
        }
    };
    let told = host.inspect("full");
    check(&told["Config"], &config);
    check(&told["HostConfig"], &host_config);
    check(&told["NetworkSettings"]["Networks"]["net"], &endpoint);
    assert_eq!(told["HostConfig"]["MemorySwap"], 2 * 67_108_864);

    post(&host, "/containers/full/start", &Value::Null);
    let line = "nslookup -type=a db. >/dev/null; echo $?; ls -d /from";
    let id = exec(&host, "full", attached(&["sh", "-c", line]));
    let (_, stream) = open(&host, &format!("/exec/{id}/start"), UPGRADE, "{}");
    assert_eq!(
        said(stream),
        "0\n/from\n",
        "the other container's name and volume"
    );
    let log = eventually("two probes have failed", || {
        let health = host.inspect("full")["State"]["Health"].clone();
        match health["Log"].as_array().map_or(0, Vec::len) {
            2.. => Ok(health["Log"][0].clone()),
            _ => Err(health.to_string()),
        }
    });
    assert_eq!(
        (&log["ExitCode"], &log["Output"]),
        (&json!(3), &json!("one\ntwo\n"))
    );
    assert!(log["Start"].as_str().unwrap() < log["End"].as_str().unwrap());
    let places = &host.inspect("full")["NetworkSettings"]["Networks"]["net"]["Aliases"];
    assert!(places.as_array().unwrap().contains(&json!("al")));
    let unlink = "/containers/full/db?link=1";
    assert_eq!(ask(&host, "DELETE", unlink, &Value::Null).0, 204);
    assert_eq!(ask(&host, "DELETE", unlink, &Value::Null).0, 404);
    post(&host, "/containers/full/kill", &Value::Null);
    // `docker start -a` attaches to an exited container, and waits for the next run.
    create(
        &host,
        "job",
        &json!({"Image": "busybox:1.35", "Cmd": ["echo", "again"]}),
    );
    post(&host, "/containers/job/start", &Value::Null);
    post(&host, "/containers/job/wait", &Value::Null);
    let (_, stream) = open(
        &host,
        "/containers/job/attach?stream=1&stdout=1",
        UPGRADE,
        "",
    );
    post(&host, "/containers/job/start", &Value::Null);
    assert_eq!(said(stream), "again\n");
    let (_, stream) = open(&host, "/containers/job/attach?logs=1&stdout=1", "", "");
    assert_eq!(said(stream), "again\nagain\n");
    // Many clients treat a frame as a line. The Docker CLI gets both lines in one frame.
    for (client, length) in [
        ("docker-sdk-python/7", 28),
        ("Docker-Client/28 (linux)", 20),
    ] {
        let asked = format!(
            "curl -s -A '{client}' --unix-socket {} 'http://n/containers/job/logs?stdout=1' | wc -c",
            host.path("run/wharfie.sock").display()
        );
        assert_eq!(host.shell(&asked).stdout.trim(), length.to_string());
    }

    // `docker cp` of files that do not report their size.
    let copied = host.shell(&format!(
        "curl -s --unix-socket {} 'http://n/containers/other/archive?path=/proc/1/status' | tar xO",
        host.path("run/wharfie.sock").display()
    ));
    assert!(copied.stdout.contains("VmPeak"), "{copied}");

    post(&host, "/containers/other/restart?t=0", &Value::Null);
    let now = host.shell("date +%s.%N").succeeds().stdout;
    let events = format!(
        "curl -s --unix-socket {} 'http://n/events?since=1&until={}&filters=%7B%22container%22%3A%5B%22other%22%5D%7D'",
        host.path("run/wharfie.sock").display(),
        now.trim()
    );
    let told = host.shell(&events).succeeds().stdout;
    let told = told
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let told: Vec<String> = told
        .map(|event| event["Action"].as_str().unwrap().to_owned())
        .filter(|action| !action.starts_with("archive"))
        .collect();
    let expected = [
        "create", "start", "kill", "kill", "die", "stop", "start", "restart",
    ];
    assert_eq!(told, expected);
}

#[test]
fn containers_that_mount_the_docker_socket_talk_to_the_node() {
    let mut host = Host::new();
    host.import("python", "python", &[]);
    let sleep = "image: python, init: true, command: sleep 1000000";
    let file = format!(
        "services:
  proxy: {{{sleep}, volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']}}
  runner: {{{sleep}, read_only: true, use_api_socket: true}}
  other: {{{sleep}, volumes: ['//run/docker.sock:/tmp/engine.sock', 'run:/tmp']}}
  sidecar: {{{sleep}, volumes_from: [proxy]}}
volumes: {{run: }}
"
    );
    host.compose("app", &file, "up -d").succeeds().says(
        "warning: proxy, runner: `/var/run/docker.sock` in the container is wharfie's own socket",
    );
    let ask = |host: &Host, service: &str, path: &str| {
        let script = format!(
            "import socket; s = socket.socket(socket.AF_UNIX); s.connect(\"{path}\"); \
             s.send(b\"GET /info HTTP/1.0\\r\\n\\r\\n\"); print(b\"ContainersRunning\" in s.makefile(\"rb\").read())"
        );
        let ran = host.exec("app", service, &format!("python3 -c '{script}'"));
        assert_eq!(ran.stdout.trim(), "True", "{ran}");
    };
    ask(&host, "proxy", "/var/run/docker.sock");
    ask(&host, "runner", "/var/run/docker.sock");
    ask(&host, "other", "/tmp/engine.sock");
    ask(&host, "sidecar", "/var/run/docker.sock");
    // The node recreates its socket.
    host.kill_agent();
    host.start_agent();
    ask(&host, "proxy", "/var/run/docker.sock");
    ask(&host, "runner", "/var/run/docker.sock");
    host.wharfie("-p app restart proxy").succeeds();
    ask(&host, "proxy", "/var/run/docker.sock");
    host.wharfie("-p app down -v").succeeds();
    host.leaves_nothing();
}

/// `tests/engine_api/dockerd.txt` holds dockerd's responses, and `differences.txt` lists what
/// differs here and why.
#[test]
fn responses_match_the_status_and_fields_of_dockerd() {
    let host = Host::new();
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/engine_api");
    let (socket, record) = (host.socket(), host.path("record.txt"));
    let socket = socket.trim_start_matches("unix://");
    let record = record.display();
    let compare = format!(
        "python3 {folder}/record.py {socket} >{record} && python3 {folder}/compare.py {record}"
    );
    let differences = host.shell(&compare).succeeds().stdout;
    assert_eq!(differences, "");
}

/// Returns the open files and memory (in KiB) of the node's process.
fn used_by_node(host: &Host) -> (usize, u64) {
    let process = format!("/proc/{}", host.agent_pid());
    let files = std::fs::read_dir(format!("{process}/fd")).unwrap().count();
    let status = std::fs::read_to_string(format!("{process}/status")).unwrap();
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = resident.unwrap().trim().trim_end_matches(" kB");
    (files, kilobytes.parse().unwrap())
}

/// Set `STREAMS=10000` to open more streams than usual.
#[test]
fn streams_that_clients_abort_leave_nothing_behind() {
    let host = Host::new();
    create(&host, "cc", &sleeper(json!({"HostConfig": {"Init": true}})));
    post(&host, "/containers/cc/start", &Value::Null);
    let count: usize = std::env::var("STREAMS").map_or(400, |count| count.parse().unwrap());
    let make = |number: usize| match number % 4 {
        // Half of them are read to their end.
        0 | 1 => {
            let id = exec(&host, "cc", attached(&["echo", "x"]));
            let (_, stream) = open(&host, &format!("/exec/{id}/start"), UPGRADE, "{}");
            assert_eq!(said(stream), "x\n");
        }
        2 => {
            let attach = "/containers/cc/attach?stream=1&stdout=1&stdin=1";
            drop(open(&host, attach, UPGRADE, ""));
        }
        _ => {
            let mut stream = connect(&host);
            let request =
                b"GET /containers/cc/logs?follow=1&stdout=1 HTTP/1.1\r\nHost: node\r\n\r\n";
            stream.write_all(request).unwrap();
            stream.read_exact(&mut [0; 12]).unwrap();
        }
    };
    let run = |count: usize| {
        std::thread::scope(|scope| {
            for first in 0..8 {
                scope.spawn(move || (first..count).step_by(8).for_each(make));
            }
        });
    };
    // The first streams warm up caches and pools.
    run(40);
    std::thread::sleep(Duration::from_secs(1));
    let before = used_by_node(&host);
    run(count);
    eventually("the node has closed everything", || {
        let now = used_by_node(&host);
        if now.0 <= before.0 + 8 && now.1 <= before.1 + 16 * 1024 {
            Ok(())
        } else {
            Err(format!("before: {before:?}, now: {now:?}"))
        }
    });
    host.wharfie("container rm -f cc").succeeds();
}

#[test]
fn a_health_event_has_the_time_of_the_change() {
    let host = Host::new();
    let probe = json!({"Test": ["CMD", "test", "-e", "/ready"], "Interval": 200_000_000});
    let body = json!({"Image": "busybox:1.35", "Cmd": ["sleep", "1000000"], "Healthcheck": probe});
    create(&host, "box", &body);
    post(&host, "/containers/box/start", &Value::Null);
    let since = host.shell("date +%s.%N").stdout;
    host.wharfie("container exec box touch /ready").succeeds();
    let events = format!("system events --since {} --until 0s", since.trim());
    eventually("the event follows the command", || {
        let told = host.wharfie(&events).succeeds().stdout;
        let is_told = told.contains("health_status: healthy");
        is_told.then_some(()).ok_or(told)
    });
    host.wharfie("container rm -f box").succeeds();
}

#[test]
fn resize_a_failed_exec_and_commit_emit_docker_events() {
    let host = Host::new();
    let body = json!({"Image": "busybox:1.35", "Cmd": ["sleep", "1000000"], "Tty": true});
    create(&host, "box", &body);
    post(&host, "/containers/box/start", &Value::Null);
    post(&host, "/containers/box/resize?h=9&w=9", &Value::Null);
    host.wharfie("container exec box nope").fails_with(127);
    post(&host, "/commit?container=box", &Value::Null);
    let socket = host.path("run/wharfie.sock");
    let events = host.shell(&format!(
        "curl -s --unix-socket {} \"http://x/events?since=1&until=$(date +%s.%N)\"",
        socket.display()
    ));
    let expected = ["resize", "exec_start: nope", "pause", "commit", "unpause"];
    let actions: Vec<Value> = (events.stdout.lines())
        .map(|line| serde_json::from_str::<Value>(line).unwrap()["Action"].take())
        .filter(|action| expected.iter().any(|name| action == name))
        .collect();
    assert_eq!(actions, expected);
    host.wharfie("container rm -f box").succeeds();
}

#[test]
fn secrets_prunes_and_top_have_events_and_curl_may_filter_them_with_plain_json() {
    let host = Host::new();
    create(&host, "box", &sleeper(json!({})));
    let resized = ask(
        &host,
        "POST",
        "/containers/box/resize?h=9&w=9",
        &Value::Null,
    );
    assert_eq!(resized.0, 409, "it does not run");
    post(&host, "/containers/box/start", &Value::Null);
    get(&host, "/containers/box/top");
    post(
        &host,
        "/secrets/create",
        &json!({"Name": "token", "Data": "eA=="}),
    );
    assert_eq!(ask(&host, "DELETE", "/secrets/token", &Value::Null).0, 204);
    host.wharfie("container kill box").succeeds();
    post(&host, "/containers/box/wait", &Value::Null);
    post(&host, "/containers/prune", &Value::Null);
    let actions = |filters: &str| -> Vec<Value> {
        let socket = host.path("run/wharfie.sock");
        let events = host.shell(&format!(
            "curl -sfg --unix-socket {} 'http://x/events?filters={filters}&since=1&until='$(date +%s.%N)",
            socket.display()
        ));
        (events.succeeds().stdout.lines())
            .map(|line| serde_json::from_str::<Value>(line).unwrap()["Action"].take())
            .collect()
    };
    assert_eq!(actions(r#"{"secret":["token"]}"#), ["create", "remove"]);
    let of_containers = actions(r#"{"event":["top","destroy","prune"]}"#);
    assert_eq!(of_containers, ["top", "destroy", "prune"]);
}

#[test]
fn a_container_leaves_the_network_none_for_another_one() {
    let host = Host::new();
    for words in [
        "network create front",
        "container run -d --init --name web --network front busybox:1.35 httpd -f -h /etc",
        "container run -d --init --name box --network none busybox:1.35 sleep 1000000",
    ] {
        host.wharfie(words).succeeds();
    }
    host.wharfie("network connect front box")
        .fails_with(1)
        .says("private (none) mode");
    for words in [
        "network disconnect none box",
        "network connect front box",
        "container exec box wget -qO- http://web/hostname",
        "container rm -f web box",
        "network rm front",
    ] {
        host.wharfie(words).succeeds();
    }
    host.leaves_nothing();
}

#[test]
fn each_version_has_its_fields_and_options() {
    let host = Host::new();
    let body = json!({
        "Image": "busybox:1.35",
        "Cmd": ["sh", "-c", "ls /sys/class/net/lan0 && cp /bin/true /t && /t/true"],
        "HostConfig": {"Mounts": [{"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"Options": [["exec"]]}}]},
        "NetworkingConfig": {"EndpointsConfig": {"bridge": {"DriverOpts": {"com.docker.network.endpoint.ifname": "lan0"}}}},
    });
    create(&host, "box", &body);
    post(&host, "/containers/box/start", &Value::Null);
    post(&host, "/containers/box/wait", &Value::Null);
    assert_eq!(host.inspect("box")["State"]["ExitCode"], 0);
    for (path, field, with, without) in [
        ("info", "/BridgeNfIptables", 49, 50),
        ("containers/box/json", "/NetworkSettings/IPAddress", 51, 52),
        ("containers/json?all=1", "/0/Health", 52, 51),
        ("images/json", "/0/VirtualSize", 24, 44),
        ("images/busybox:1.35/json", "/Config/User", 51, 52),
        ("networks/bridge", "/Status/IPAM/Subnets", 55, 51),
        ("system/df?verbose=1", "/ImageUsage/Items/0", 52, 51),
    ] {
        let has = |minor| {
            get(&host, &format!("/v1.{minor}/{path}"))
                .pointer(field)
                .is_some()
        };
        assert!(has(with) && !has(without), "{path}: {field}");
    }
    let other = "%7B%22os%22:%22linux%22,%22architecture%22:%22mips%22%7D";
    let path = format!("/images/busybox:1.35?force=1&platforms={other}");
    assert_eq!(ask(&host, "DELETE", &path, &Value::Null).0, 404);
}
