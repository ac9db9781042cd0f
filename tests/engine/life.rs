//! The lifecycle of a container: exit codes, signals, limits, and restarts of the agent.

use std::time::Duration;

use serde_json::json;
use wharfie_model::id::ContainerId;
use wharfie_runtime::{ContainerError, Phase};

use crate::support::{Host, Running, eventually, mount};

#[tokio::test]
async fn reports_the_exit_code_of_a_program() {
    let mut host = Host::new().await;
    let (exit, text) = host.run(host.config("echo hello; hostname; exit 7")).await;
    assert_eq!(
        (exit.code, exit.error, text.as_str()),
        (7, None, "hello\nbox\n")
    );
    host.leave_nothing().await;
}

#[tokio::test]
async fn a_program_that_cannot_run_fails_as_in_docker() {
    let mut host = Host::new().await;
    for (args, code, message) in [
        (
            json!(["nosuch"]),
            127,
            "exec: \"nosuch\": executable file not found in $PATH",
        ),
        (
            json!(["/nosuch"]),
            127,
            "exec: \"/nosuch\": stat /nosuch: no such file or directory",
        ),
        (
            json!(["/etc/passwd"]),
            126,
            "exec: \"/etc/passwd\": permission denied",
        ),
        (json!(["/etc"]), 126, "exec: \"/etc\": is a directory"),
    ] {
        let (exit, _) = host.run(host.config("").set("/process/args", args)).await;
        assert_eq!((exit.code, exit.error.as_deref()), (code, Some(message)));
        assert_eq!(exit.started_at, None);
    }
    host.leave_nothing().await;
}

#[tokio::test]
async fn start_returns_the_reason_why_a_program_cannot_run() {
    let host = Host::new().await;
    let running = host
        .create(host.config("").set("/process/args", json!(["nosuch"])))
        .await;
    let error = host.containers.start(&running.id).await.unwrap_err();
    assert!(
        matches!(error, ContainerError::Start { code: 127, .. }),
        "{error}"
    );
    drop(running);
    host.leave_nothing().await;
}

#[tokio::test]
async fn a_signal_exit_code_is_128_plus_the_signal_number() {
    let mut host = Host::new().await;
    let id = host
        .start(host.config("trap 'exit 5' TERM; echo ready; while :; do sleep 0.05; done"))
        .await
        .id;
    host.logged(&id, &["ready"]).await;
    host.containers.signal(&id, 15).await.unwrap();
    assert_eq!(host.exit_of(&id).await.code, 5);
    let id = host.start(host.config("sleep 1000000")).await.id;
    host.containers.signal(&id, 9).await.unwrap();
    assert_eq!(host.exit_of(&id).await.code, 137);
    host.leave_nothing().await;
}

#[tokio::test]
async fn the_built_in_init_forwards_signals_reaps_orphans_and_keeps_the_exit_code() {
    let mut host = Host::new().await;
    // `kill -0` finds the orphan until init has reaped it. A shell as process 1 would ignore SIGTERM; as a
    // child of init it is killed by it.
    let config = host.config(
        "(sleep 0.01 & echo $! > /orphan); while kill -0 $(cat /orphan); do sleep 0.01; done; \
        echo reaped; exec sleep 1000000",
    );
    let id = host.start(config.init()).await.id;
    host.logged(&id, &["reaped"]).await;
    host.containers.signal(&id, 15).await.unwrap();
    assert_eq!(host.exit_of(&id).await.code, 143);
    let (exit, _) = host.run(host.config("exit 9").init()).await;
    assert_eq!(exit.code, 9);
    let nosuch = host
        .config("")
        .set("/process/args", json!(["nosuch"]))
        .init();
    let (exit, _) = host.run(nosuch).await;
    assert_eq!(exit.code, 127);
    host.leave_nothing().await;
}

#[tokio::test]
async fn files_are_kept_when_a_container_starts_again() {
    let mut host = Host::new().await;
    let config = host.config("cat /kept 2>/dev/null || echo new; echo old > /kept");
    let id = host.start(config).await.id;
    host.exit_of(&id).await;
    let task = wharfie_model::id::TaskId::new("second");
    host.containers.create(&id, &task).await.unwrap();
    host.containers.start(&id).await.unwrap();
    host.exit_of(&id).await;
    let log = std::fs::read_to_string(host.containers.log_path(&id)).unwrap();
    assert!(log.contains(" new\n") && log.contains(" old\n"), "{log}");
    host.leave_nothing().await;
}

#[tokio::test]
async fn exceeding_the_memory_limit_is_an_oom_kill() {
    let mut host = Host::new().await;
    let config = host
        .config("head -c 200000000 /dev/zero | tail -c 199999999 >/dev/null; exit 3")
        .set(
            "/linux/resources/memory",
            json!({ "limit": 16 << 20, "swap": 16 << 20 }),
        );
    let (exit, _) = host.run(config).await;
    assert!(exit.oom_killed, "{exit:?}");
    host.leave_nothing().await;
}

#[tokio::test]
async fn a_fork_bomb_stays_within_the_pids_limit() {
    let mut host = Host::new().await;
    // The shell exits at the first fork that fails.
    let script = "i=0; while [ $i -lt 200 ]; do sleep 1000000 & i=$((i+1)); echo $i; done";
    let (exit, text) = host.run(host.config(script)).await;
    assert_ne!(exit.code, 0);
    let forks = text
        .lines()
        .filter(|line| line.parse::<u32>().is_ok())
        .count();
    assert!((32..=64).contains(&forks), "{forks}: {text}");
    host.leave_nothing().await;
}

#[tokio::test]
async fn a_new_agent_adopts_running_containers() {
    let mut host = Host::new().await;
    let wait = "until [ -e /go ]; do sleep 0.05; done; exit 4";
    let id = host.start(host.config(wait)).await.id;
    let quick = host.start(host.config("exit 6")).await.id;
    host.exit_of(&quick).await;
    host.restart_agent().await;
    let running = host.containers.observe(&id).await.unwrap().unwrap();
    assert!(
        matches!(running.phase, Phase::Running { .. }),
        "{running:?}"
    );
    let adopted = Running { host: &host, id };
    assert_eq!(adopted.exec("touch /go").await, (0, String::new()));
    let id = adopted.id;
    let ended = host.containers.observe(&quick).await.unwrap().unwrap();
    assert!(
        matches!(&ended.phase, Phase::Ended(exit) if exit.code == 6),
        "{ended:?}"
    );
    assert_eq!(host.exit_of(&id).await.code, 4);
    host.leave_nothing().await;
}

#[tokio::test]
async fn killing_the_shim_ends_the_run_with_an_error() {
    let mut host = Host::new().await;
    let id = host.start(host.config("sleep 1000000")).await.id;
    nix::sys::signal::kill(
        nix::unistd::Pid::from_raw(shim_of(&host, &id)),
        nix::sys::signal::Signal::SIGKILL,
    )
    .unwrap();
    let exit = host.exit_of(&id).await;
    assert!(
        exit.error.unwrap().contains("shim"),
        "the error names the shim"
    );
    host.leave_nothing().await;
}

#[tokio::test]
async fn a_paused_container_does_not_run_and_can_be_killed() {
    let mut host = Host::new().await;
    // Write to a host file, so that buffered pipe or log output is not mistaken for a tick.
    let folder = host.directory.path().join("ticks");
    std::fs::create_dir(&folder).unwrap();
    let options = ["rbind", "rw", "rprivate"];
    let ticking = host
        .config("while :; do echo tick >> /ticks/file; sleep 0.02; done")
        .mount(mount("/ticks", "bind", folder.to_str().unwrap(), &options));
    let id = host.start(ticking).await.id;
    let length = || std::fs::metadata(folder.join("file")).map_or(0, |file| file.len());
    let ticks_on = async |before: u64| {
        let more = || Some(()).filter(|()| length() > before);
        eventually("the container ticks", || {
            more().ok_or_else(|| length().to_string())
        })
        .await;
    };
    ticks_on(0).await;
    assert!(!host.containers.is_paused(&id).unwrap());
    host.containers.pause(&id).await.unwrap();
    assert!(host.containers.is_paused(&id).unwrap());
    let before = length();
    // Long enough for ten ticks. A frozen process makes none, even on a slow machine.
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(length(), before);
    host.containers.unpause(&id).await.unwrap();
    ticks_on(before).await;
    assert!(!host.containers.is_paused(&id).unwrap());
    host.containers.pause(&id).await.unwrap();
    host.containers.kill(&id).await.unwrap();
    assert_eq!(host.exit_of(&id).await.code, 137);
    assert!(!host.containers.is_paused(&id).unwrap());
    host.leave_nothing().await;
}

#[tokio::test]
async fn a_container_at_the_gate_can_be_removed() {
    let mut host = Host::new().await;
    let id = host.create(host.config("echo never")).await.id;
    assert!(matches!(
        host.containers.observe(&id).await.unwrap().unwrap().phase,
        Phase::Created { .. }
    ));
    host.containers.kill(&id).await.unwrap();
    assert_eq!(host.exit_of(&id).await.started_at, None);
    host.containers.remove(&id).await.unwrap();
    host.containers.remove(&id).await.unwrap();
    host.leave_nothing().await;
}

#[tokio::test]
async fn a_container_can_join_namespaces_of_another() {
    let mut host = Host::new().await;
    let first = host.start(host.config("sleep 1000000")).await.id;
    let pid = match host
        .containers
        .observe(&first)
        .await
        .unwrap()
        .unwrap()
        .phase
    {
        Phase::Running { pid, .. } => pid,
        other => panic!("{other:?}"),
    };
    let of_first =
        |kind: &str, name: &str| json!({ "type": kind, "path": format!("/proc/{pid}/ns/{name}") });
    let config = host
        .config("readlink /proc/self/ns/net; ps | grep -c 'sleep 1000000'")
        .set(
            "/linux/namespaces",
            json!([
                { "type": "mount" }, { "type": "ipc" }, { "type": "cgroup" },
                of_first("network", "net"), of_first("pid", "pid"), of_first("uts", "uts"),
            ]),
        );
    let (exit, text) = host.run(config).await;
    let net = std::fs::read_link(format!("/proc/{pid}/ns/net")).unwrap();
    assert_eq!(exit.code, 0, "{:?} {text}", exit.error);
    assert!(text.starts_with(&format!("{}\n", net.display())), "{text}");
    host.leave_nothing().await;
}

#[tokio::test]
async fn a_container_can_use_the_hosts_namespaces() {
    let mut host = Host::new().await;
    let config = host
        .config("readlink /proc/self/ns/pid; readlink /proc/self/ns/net; sleep 1000000 & exit 0")
        .set("/linux/namespaces", json!([{ "type": "mount" }]));
    let (exit, text) = host.run(config).await;
    assert_eq!(exit.code, 0, "{:?}", exit.error);
    for kind in ["pid", "net"] {
        let own = std::fs::read_link(format!("/proc/self/ns/{kind}")).unwrap();
        assert!(text.contains(&own.display().to_string()), "{text}");
    }
    host.leave_nothing().await;
}

#[tokio::test]
async fn a_read_only_root_can_have_writable_mounts() {
    let mut host = Host::new().await;
    let config = host
        .config("touch /a 2>&1; touch /tmp/b && echo written")
        .set("/root/readonly", json!(true))
        .mount(mount("/tmp", "tmpfs", "tmpfs", &["mode=1777", "size=1m"]));
    let (_, text) = host.run(config).await;
    assert_eq!(text, "touch: /a: Read-only file system\nwritten\n");
    host.leave_nothing().await;
}

#[tokio::test]
async fn another_user_can_read_the_root_and_open_its_streams() {
    let mut host = Host::new().await;
    let config = host
        .config("id -u; ls / >/dev/null && echo listed; echo through > /dev/stdout")
        .set(
            "/process/user",
            json!({ "uid": 1000, "gid": 1000, "additionalGids": [50] }),
        );
    let (_, text) = host.run(config).await;
    assert_eq!(text, "1000\nlisted\nthrough\n");
    host.leave_nothing().await;
}

#[tokio::test]
async fn a_shim_closes_the_descriptors_of_finished_execs() {
    let host = Host::new().await;
    let running = host.start(host.config("sleep 1000000")).await;
    let shim = shim_of(&host, &running.id);
    let descriptors = || {
        let open = std::fs::read_dir(format!("/proc/{shim}/fd")).unwrap();
        open.count()
    };
    let before = descriptors();
    for _ in 0..30 {
        assert_eq!(running.exec("exit 3").await.0, 3);
    }
    // The shim closes them a moment after the agent has closed its connection.
    eventually("the shim closes its descriptors", || match descriptors() {
        now if now <= before => Ok(()),
        now => Err(format!("{now} instead of {before}")),
    })
    .await;
    drop(running);
    host.leave_nothing().await;
}

/// Returns the pid of a container's shim.
fn shim_of(host: &Host, id: &ContainerId) -> i32 {
    let directory = host.directory.path().join("run").join(id.short());
    let state = std::fs::read(directory.join("state.json")).unwrap();
    let state: serde_json::Value = serde_json::from_slice(&state).unwrap();
    i32::try_from(state["shim"]["pid"].as_i64().unwrap()).unwrap()
}
