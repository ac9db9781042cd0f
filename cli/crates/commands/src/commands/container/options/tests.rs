//! Tests that map command lines to request fields.

use std::path::Path;

use clap::Parser;
use serde_json::{Value, json};

use super::*;

#[derive(Parser)]
#[command(disable_help_flag = true)]
struct Line {
    #[command(flatten)]
    options: ContainerOptions,
}

/// Returns the request, or the error, for a command line run in `/home/ann` with `HOME` and `EMPTY`
/// set.
fn request(words: &[&str]) -> Result<Value, String> {
    let line = Line::try_parse_from(["run"].iter().chain(words));
    let line = line.map_err(|error| error.to_string())?;
    let env = ClientEnv {
        directory: Path::new("/home/ann"),
        variable: &|name| match name {
            "HOME" => Some("/home/ann".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => None,
        },
        read: &|path| match path.to_str() {
            Some("app.env") => Ok("# comment\n\nA=1 # kept\n  B=\"2\"\nHOME\nMISSING\n".to_owned()),
            Some("bad.env") => Ok("A B=1\n".to_owned()),
            Some("profile.json") => Ok("{ \"defaultAction\": \"SCMP_ACT_ALLOW\" }".to_owned()),
            _ => Err(io::ErrorKind::NotFound.into()),
        },
    };
    Ok(line.options.request(&env)?.chosen_fields().unwrap())
}

/// Compares the fields that the options add to the request for `img`.
#[track_caller]
fn check(options: &str, expected: Value) {
    let words: Vec<&str> = options.split_whitespace().chain(["img"]).collect();
    let mut fields = request(&words).unwrap();
    let plain = request(&["img"]).unwrap();
    remove_equal(&mut fields, &plain);
    assert_eq!(fields, expected, "{options}");
}

fn remove_equal(fields: &mut Value, plain: &Value) {
    let Some(object) = fields.as_object_mut() else {
        return;
    };
    for name in plain
        .as_object()
        .into_iter()
        .flat_map(|fields| fields.keys())
    {
        // An option may unset a field.
        object.entry(name.clone()).or_insert(Value::Null);
    }
    object.retain(|name, field| {
        let plain = &plain[name];
        if name == "HostConfig" {
            remove_equal(field, plain);
        }
        field != plain && *field != json!({})
    });
}

#[track_caller]
fn refuses(options: &str, expected: &str) {
    let words: Vec<&str> = options.split_whitespace().chain(["img"]).collect();
    let error = request(&words).unwrap_err();
    assert!(error.contains(expected), "{options}: {error}");
}

#[test]
fn plain_container_has_docker_cli_defaults() {
    assert_eq!(
        request(&["img", "sh", "-c", "exit 3"]).unwrap(),
        json!({
            "Image": "img", "Cmd": ["sh", "-c", "exit 3"], "AttachStdout": true, "AttachStderr": true,
            "HostConfig": {"NetworkMode": "default", "RestartPolicy": {"Name": "no", "MaximumRetryCount": 0}},
        })
    );
}

#[test]
fn options_after_the_image_belong_to_the_command() {
    let words = ["--rm", "img", "--rm", "-it", "-v", "--", "x"];
    let body = request(&words).unwrap();
    assert_eq!(body["Cmd"], json!(["--rm", "-it", "-v", "--", "x"]));
    assert_eq!(body["HostConfig"]["AutoRemove"], true);
    assert_eq!(body["Tty"], Value::Null);
}

#[test]
fn configures_the_process() {
    let input = json!({"AttachStdin": true, "OpenStdin": true, "StdinOnce": true, "Tty": true});
    check("-it", input);
    check("-a STDERR", json!({"AttachStdout": null}));
    check("--entrypoint=", json!({"Entrypoint": [""]}));
    check(
        "--entrypoint /x -u 1:2 -w /srv --init --group-add video",
        json!({
            "Entrypoint": ["/x"], "User": "1:2", "WorkingDir": "/srv",
            "HostConfig": {"Init": true, "GroupAdd": ["video"]},
        }),
    );
    check(
        "-l a=1 --label b --stop-signal INT --stop-timeout -1 --annotation x=y",
        json!({
            "Labels": {"a": "1", "b": ""}, "StopSignal": "INT", "StopTimeout": -1,
            "HostConfig": {"Annotations": {"x": "y"}},
        }),
    );
}

#[test]
fn variables_come_from_options_files_and_the_environment() {
    check(
        "-e A=b=c -e HOME -e EMPTY -e UNSET",
        json!({"Env": ["A=b=c", "HOME=/home/ann", "EMPTY=", "UNSET"]}),
    );
    check(
        "-e A=3 --env-file app.env",
        json!({"Env": ["A=1 # kept", "B=\"2\"", "HOME=/home/ann", "A=3"]}),
    );
    refuses("-e =x", "invalid environment variable: =x");
    refuses("--env-file bad.env", "variable 'A B' contains whitespaces");
    refuses("--env-file none", "cannot read none");
}

#[test]
fn publishes_ports() {
    let host = |ports: Value, bindings: Value| json!({"ExposedPorts": ports, "HostConfig": {"PortBindings": bindings}});
    check(
        "-p 8080:80",
        host(
            json!({"80/tcp": {}}),
            json!({"80/tcp": [{"HostIp": "", "HostPort": "8080"}]}),
        ),
    );
    check(
        "-p 127.0.0.1::53/udp -p [::1]:9000-9001:80",
        host(
            json!({"53/udp": {}, "80/tcp": {}}),
            json!({
                "53/udp": [{"HostIp": "127.0.0.1", "HostPort": ""}],
                "80/tcp": [{"HostIp": "::1", "HostPort": "9000-9001"}],
            }),
        ),
    );
    check(
        "--publish target=80,published=8080",
        host(
            json!({"80/tcp": {}}),
            json!({"80/tcp": [{"HostIp": "", "HostPort": "8080"}]}),
        ),
    );
    check(
        "-P --expose 7000-7001",
        json!({"ExposedPorts": {"7000/tcp": {}, "7001/tcp": {}}, "HostConfig": {"PublishAllPorts": true}}),
    );
    refuses("-p 80:x", "such as 8080:80");
    refuses("--expose 1:2", "such as 80");
}

#[test]
fn joins_networks() {
    check(
        "--network host",
        json!({"HostConfig": {"NetworkMode": "host"}}),
    );
    check("--net back", json!({"HostConfig": {"NetworkMode": "back"}}));
    check(
        "--network back --network-alias db --ip 10.0.0.2 --link a:b",
        json!({
            "HostConfig": {"NetworkMode": "back", "Links": ["a:b"]},
            "NetworkingConfig": {"EndpointsConfig": {"back": {
                "Aliases": ["db"], "DriverOpts": null, "GwPriority": 0, "Links": ["a:b"], "MacAddress": "",
                "IPAMConfig": {"IPv4Address": "10.0.0.2"},
            }}},
        }),
    );
    let plain = json!({
        "Aliases": null, "DriverOpts": null, "GwPriority": 0, "IPAMConfig": null, "Links": null, "MacAddress": "",
    });
    let mut named = plain.clone();
    named["Aliases"] = json!(["x", "y"]);
    named["GwPriority"] = json!(3);
    named["MacAddress"] = json!("92:d0:c6:0a:29:33");
    check(
        "--network name=back,alias=x,alias=y,gw-priority=3,mac-address=92-D0-C6-0A-29-33 --network front",
        json!({
            "HostConfig": {"NetworkMode": "back"},
            "NetworkingConfig": {"EndpointsConfig": {"back": named, "front": plain}},
        }),
    );
    refuses(
        "--network-alias x",
        "only supported for user-defined networks",
    );
    refuses(
        "--network a --network a",
        "\"a\" is specified multiple times",
    );
    refuses("--network a --network host", "cannot attach both");
    refuses(
        "--network name=a,ip=10.0.0.2 --ip 10.0.0.3",
        "cannot specify both --ip and per-network IPv4 address",
    );
    refuses("--mac-address 1:2", "1:2 is not a valid mac address");
}

#[test]
fn mounts_volumes_and_directories() {
    check(
        "-v data:/data -v ./src:/src:ro -v /cache",
        json!({
            "Volumes": {"/cache": {}},
            "HostConfig": {"Binds": ["data:/data", "/home/ann/src:/src:ro"]},
        }),
    );
    check(
        "--tmpfs /run --tmpfs /tmp:size=1m,mode=1777 --read-only --volumes-from a:ro",
        json!({"HostConfig": {
            "Tmpfs": {"/run": "", "/tmp": "size=1m,mode=1777"}, "ReadonlyRootfs": true, "VolumesFrom": ["a:ro"],
        }}),
    );
    let mount = |fields: Value| json!({"HostConfig": {"Mounts": [fields]}});
    check(
        "--mount type=bind,src=.,dst=/x,readonly,bind-propagation=rslave",
        mount(json!({
            "Type": "bind", "Source": "/home/ann", "Target": "/x", "ReadOnly": true,
            "BindOptions": {"Propagation": "rslave"},
        })),
    );
    check(
        r#"--mount source=nfs,target=/n,volume-opt=type=nfs,"volume-opt=o=addr=10.0.0.9,rw",volume-label=a=b"#,
        mount(json!({
            "Type": "volume", "Source": "nfs", "Target": "/n",
            "VolumeOptions": {"Labels": {"a": "b"}, "DriverConfig": {"Options": {"type": "nfs", "o": "addr=10.0.0.9,rw"}}},
        })),
    );
    check(
        "--mount type=tmpfs,target=/t,tmpfs-size=1m,tmpfs-mode=1770",
        mount(
            json!({"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 1_048_576, "Mode": 0o1770}}),
        ),
    );
    refuses("--mount type=bind,src=/a", "target is required");
    refuses(
        "--mount type=bind,dst=/a,tmpfs-size=1",
        "cannot mix 'tmpfs-*' options",
    );
    refuses(
        "--mount dst=/a,color=red",
        "unknown option 'color' in 'color=red'",
    );
    refuses("--mount dst", "'dst' must be a key=value pair");
}

#[test]
fn limits_resources() {
    check(
        "-m 64m --memory-swap -1 --memory-reservation 32m --cpus 1.5 --pids-limit 50 --shm-size 1g",
        json!({"HostConfig": {
            "Memory": 67_108_864, "MemorySwap": -1, "MemoryReservation": 33_554_432, "NanoCpus": 1_500_000_000,
            "PidsLimit": 50, "ShmSize": 1_073_741_824,
        }}),
    );
    check(
        "--ulimit nofile=1024:2048 --ulimit core=0 --device-read-bps /dev/sda:1mb --blkio-weight-device /dev/sda:100",
        json!({"HostConfig": {
            "Ulimits": [{"Name": "nofile", "Soft": 1024, "Hard": 2048}, {"Name": "core", "Soft": 0, "Hard": 0}],
            "BlkioDeviceReadBps": [{"Path": "/dev/sda", "Rate": 1_048_576}],
            "BlkioWeightDevice": [{"Path": "/dev/sda", "Weight": 100}],
        }}),
    );
    refuses("--cpus x", "failed to parse x as a rational number");
    refuses("--cpus 0.0000000001", "value is too precise");
    refuses("-m=-1", "`-1` is not a size");
    refuses("--ulimit nofile", "invalid ulimit argument: nofile");
    refuses("--memory-swappiness 101", "101 is not in -1..=100");
    refuses("--device-read-bps sda:1", "such as /dev/sda:100");
}

#[test]
fn passes_devices_through() {
    let device = |host: &str, container: &str, mode: &str| {
        json!({"HostConfig": {"Devices": [
            {"PathOnHost": host, "PathInContainer": container, "CgroupPermissions": mode},
        ]}})
    };
    check(
        "--device /dev/fuse",
        device("/dev/fuse", "/dev/fuse", "rwm"),
    );
    check("--device /dev/a:r", device("/dev/a", "/dev/a", "r"));
    check(
        "--device /dev/a:/dev/b:rw",
        device("/dev/a", "/dev/b", "rw"),
    );
    let request = |driver: &str, count: i64, ids: Value, capabilities: Value| {
        json!({"HostConfig": {"DeviceRequests": [
            {"Driver": driver, "Count": count, "DeviceIDs": ids, "Capabilities": capabilities, "Options": {}},
        ]}})
    };
    let gpu = json!([["gpu"]]);
    check("--gpus all", request("", -1, Value::Null, gpu.clone()));
    check("--gpus 2", request("", 2, Value::Null, gpu.clone()));
    check(
        r#"--gpus "device=0,1""#,
        request("", 0, json!(["0", "1"]), gpu),
    );
    check(
        "--device acme.com/card=0",
        request("cdi", 0, json!(["acme.com/card=0"]), Value::Null),
    );
    refuses("--device /dev/a:/dev/b:x", "`x` is not a device permission");
    refuses("--gpus many", "must be either \"all\" or an integer");
}

#[test]
fn configures_health_isolation_and_logs() {
    check(
        "--health-cmd true --health-interval 1m30s --health-retries 2",
        json!({"Healthcheck": {"Test": ["CMD-SHELL", "true"], "Interval": 90_000_000_000_u64, "Retries": 2}}),
    );
    check(
        "--no-healthcheck",
        json!({"Healthcheck": {"Test": ["NONE"]}}),
    );
    refuses(
        "--no-healthcheck --health-cmd x",
        "conflicts with --health-* options",
    );
    check(
        "--cap-add NET_ADMIN --cap-drop ALL --privileged --pid host --sysctl a.b=1 --security-opt no-new-privileges",
        json!({"HostConfig": {
            "CapAdd": ["NET_ADMIN"], "CapDrop": ["ALL"], "Privileged": true, "PidMode": "host",
            "Sysctls": {"a.b": "1"}, "SecurityOpt": ["no-new-privileges"],
        }}),
    );
    check(
        "--security-opt seccomp=profile.json --security-opt systempaths=unconfined",
        json!({"HostConfig": {
            "SecurityOpt": [r#"seccomp={"defaultAction":"SCMP_ACT_ALLOW"}"#],
            "MaskedPaths": [], "ReadonlyPaths": [],
        }}),
    );
    refuses(
        "--security-opt seccomp=none",
        "opening seccomp profile (none) failed",
    );
    check(
        "--log-driver json-file --log-opt max-size=1m",
        json!({"HostConfig": {"LogConfig": {"Type": "json-file", "Config": {"max-size": "1m"}}}}),
    );
    refuses(
        "--log-driver none --log-opt a=b",
        "invalid logging opts for driver none",
    );
}

#[test]
fn restarts_or_removes_the_container_on_exit() {
    let policy = |name: &str, count: u32| json!({"HostConfig": {"RestartPolicy": {"Name": name, "MaximumRetryCount": count}}});
    check("--restart unless-stopped", policy("unless-stopped", 0));
    check("--restart on-failure:3", policy("on-failure", 3));
    check("--rm", json!({"HostConfig": {"AutoRemove": true}}));
    refuses(
        "--rm --restart always",
        "cannot specify both --restart and --rm",
    );
    refuses(
        "--restart on-failure:x",
        "maximum retry count must be an integer",
    );
}
