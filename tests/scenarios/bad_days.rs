//! Checks that external failures are reported in one sentence, and that the next command works.

use crate::support::{Host, binary, eventually};

const SLEEP: &str = "    image: busybox:1.35\n    init: true\n    command: sleep 1000000\n";

#[test]
fn a_full_disk_is_reported_and_up_works_once_space_is_freed() {
    let mut host = Host::bare();
    let data = host.path("data");
    std::fs::create_dir_all(&data).unwrap();
    host.shell(&format!(
        "mount -t tmpfs -o size=12m none {}",
        data.display()
    ))
    .succeeds();
    host.start_agent();
    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    host.shell(&format!(
        "dd if=/dev/zero of={}/filler bs=64k; sync",
        data.display()
    ));
    let file =
        format!("services:\n  web:\n{SLEEP}    volumes: [\"data:/var\"]\nvolumes: {{data: }}\n");
    let ran = host.compose("app", &file, "up -d");
    assert!(ran.code != 0, "{ran}");
    ran.says("No space left");
    host.shell(&format!("rm {}/filler", data.display()))
        .succeeds();
    host.compose("app", &file, "up -d").succeeds();
    host.exec("app", "web", "true").succeeds();
    host.compose("app", &file, "down -v").succeeds();
}

#[test]
fn an_unwritable_raft_log_is_reported_and_recovers_once_space_is_freed() {
    let mut host = Host::bare();
    let data = host.path("data");
    std::fs::create_dir_all(&data).unwrap();
    host.shell(&format!(
        "mount -t tmpfs -o size=24m none {}",
        data.display()
    ))
    .succeeds();
    host.start_agent();
    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    let file = "services:\n  web:\n    image: busybox:1.35\n    init: true\n    command: sh -c 'while sleep 0.1; do echo tick; done'\n";
    host.compose("app", file, "up -d").succeeds();
    host.shell(&format!(
        "dd if=/dev/zero of={}/filler bs=64k; true",
        data.display()
    ));

    // The raft log has reserved space; this uses it up.
    let label = "x".repeat(100_000);
    let body = host.path("volume.json");
    let refused = (0..100).find_map(|number| {
        let text = serde_json::json!({ "Name": format!("v{number}"), "Labels": { "big": label } });
        std::fs::write(&body, text.to_string()).unwrap();
        let ran = host.shell(&format!(
            "curl -s --max-time 20 -X POST -H 'Content-Type: application/json' --data @{} --unix-socket {} http://node/volumes/create",
            body.display(),
            host.path("run/wharfie.sock").display()
        ));
        assert!(ran.code == 0, "it does not answer in time: {ran}");
        ran.stdout.contains("is full").then_some(ran)
    });
    refused
        .expect("the room is used up at some time")
        .says("No space left");
    let changed = file.replace("tick", "tock");
    let began = std::time::Instant::now();
    let ran = host.compose("app", &changed, "up -d").fails_with(1);
    ran.says("is full").says("No space left").says("hint: ");
    assert!(
        began.elapsed() < std::time::Duration::from_secs(20),
        "it waits"
    );
    host.wharfie("-p app down").fails_with(1).says("is full");
    // Running containers are unaffected.
    host.exec("app", "web", "echo fine").succeeds().says("fine");

    host.shell(&format!("rm {}/filler", data.display()))
        .succeeds();
    eventually("it takes on work again", || {
        let ran = host.compose("app", &changed, "up -d");
        if ran.code == 0 {
            Ok(())
        } else {
            Err(ran.to_string())
        }
    });
    eventually("the new container speaks", || {
        let said = host.logs("app", "web");
        if said.contains("tock") {
            Ok(())
        } else {
            Err(said)
        }
    });
    host.compose("app", file, "down -v").succeeds();
    host.shell(&format!("umount --lazy {}", data.display()))
        .succeeds();
    host.leaves_nothing();
}

#[test]
fn on_a_full_disk_down_works_and_a_pull_fails_with_a_clear_error() {
    let mut host = Host::bare();
    let data = host.path("data");
    std::fs::create_dir_all(&data).unwrap();
    host.shell(&format!(
        "mount -t tmpfs -o size=24m none {}",
        data.display()
    ))
    .succeeds();
    host.start_agent();
    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    // The container's own writes and its output also hit the full disk.
    let file = "services:\n  web:\n    image: busybox:1.35\n    init: true\n    command: sh -c 'while sleep 0.05; do echo tick; done'\n";
    host.compose("app", file, "up -d").succeeds();
    host.shell(&format!(
        "dd if=/dev/zero of={}/filler bs=64k; true",
        data.display()
    ));
    let ran = host.exec("app", "web", "dd if=/dev/zero of=/file bs=64k count=20");
    assert!(ran.code != 0, "{ran}");
    ran.says("No space left");
    let tar = crate::support::image("busybox");
    let ran = host.wharfie_with(&["image", "import", &tar.to_string_lossy(), "other:1"]);
    assert!(ran.code != 0, "{ran}");
    ran.says("no space left").never_says("panicked");
    // A node that is restarted on the full disk keeps working.
    host.kill_agent();
    host.start_agent();
    assert_eq!(host.state("app-web-1").status, "running");
    host.wharfie("-p app down").succeeds();
    host.shell(&format!("umount --lazy {}", data.display()))
        .succeeds();
    host.leaves_nothing();
}

#[test]
fn without_root_no_node_is_started_and_the_error_says_so() {
    let host = Host::bare();
    let ran = host.run(
        "setpriv",
        &[
            "--reuid",
            "65534",
            "--clear-groups",
            binary(),
            "agent",
            "--data-root",
            "/tmp/nowhere",
        ],
    );
    assert!(ran.code != 0, "{ran}");
    ran.says("root").never_says("panicked");
}

#[test]
fn missing_host_requirements_are_reported_immediately_even_by_an_up_that_starts_the_node() {
    let host = Host::bare();
    host.shell(
        "umount --recursive --lazy /sys/fs/cgroup && mount --bind /dev/null $(command -v nft)",
    )
    .succeeds();
    let file = host.project("app", &format!("services:\n  web:\n{SLEEP}"));
    let line = format!(
        "unset WHARFIE_HOST; WHARFIE_DATA_ROOT={} WHARFIE_EXEC_ROOT={} {} -f {} up -d",
        host.path("data").display(),
        host.path("run").display(),
        binary(),
        file.display()
    );
    host.shell(&line)
        .fails_with(1)
        .says("the program `nft`")
        .says("Install the package `nftables`.")
        .says("control groups")
        .never_says("panicked");
    let node = host.shell(&format!("ls {}", host.path("run/wharfie.sock").display()));
    assert!(node.code != 0, "a node was started: {node}");
}

#[test]
fn an_unkillable_container_does_not_block_down_forever() {
    let host = Host::new();
    let frozen = "/sys/fs/cgroup/freezer";
    if !std::path::Path::new(frozen).is_dir() {
        // With cgroup v2, only a hung disk can keep SIGKILL from ending a process.
        return;
    }
    let parent = format!("wharfie-frozen-{}", std::process::id());
    let file = format!("services:\n  web:\n{SLEEP}    cgroup_parent: /{parent}\n");
    host.compose("app", &file, "up -d").succeeds();
    let state = |text: &str| {
        host.shell(&format!("echo {text} > {frozen}/{parent}/freezer.state"))
            .succeeds()
    };
    state("FROZEN");
    let began = std::time::Instant::now();
    let ran = host.run(
        "env",
        &[
            "WHARFIE_DOWN_TIMEOUT=3",
            binary(),
            "-p",
            "app",
            "down",
            "-t",
            "1",
        ],
    );
    let took = began.elapsed();
    state("THAWED");
    ran.fails_with(1)
        .says("project \"app\" was not removed within 4 seconds")
        .says("app-web-1")
        .says("hint: ");
    assert!(took < std::time::Duration::from_secs(60), "{took:?}");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
    host.shell(&format!(
        "rmdir /sys/fs/cgroup/*/{parent} 2>/dev/null; true"
    ))
    .succeeds();
}

#[test]
fn a_failed_start_exits_with_dockers_codes_and_a_reason() {
    let host = Host::new();
    let file = format!(
        "services:\n  web:\n{SLEEP}  bad:\n    image: busybox:1.35\n    command: sleep 1000000\n    sysctls: {{net.ipv4.ip_forward: odd}}\n"
    );
    host.compose("app", &file, "up -d web").succeeds();
    let run = |words: &str| host.compose("app", &file, &format!("run --rm -T {words}"));
    run("web no-such-program")
        .fails_with(127)
        .says("executable file not found in $PATH");
    run("web /bin").fails_with(126).says("is a directory");
    run("bad").fails_with(125).says("net/ipv4/ip_forward");
    let exec = |words: &str| host.wharfie(&format!("-p app exec -T web {words}"));
    exec("no-such-program").fails_with(127);
    exec("/bin").fails_with(126);
    for option in ["-u missing", "-w /missing"] {
        host.wharfie(&format!("-p app exec -T {option} web true"))
            .fails_with(126);
    }
    for words in ["up -d bad", "up bad"] {
        host.compose("app", &file, words)
            .fails_with(1)
            .says("cannot be started")
            .says("net/ipv4/ip_forward");
    }
    host.wharfie("-p app ps -a").says("Exited (125)");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn an_unreachable_registry_and_a_missing_image_are_distinguished() {
    let host = Host::new();
    let file = format!(
        "services:\n  web:\n{}",
        SLEEP.replace("busybox:1.35", "127.0.0.1:5999/nothing:1")
    );
    let ran = host.compose("app", &file, "up -d");
    assert!(ran.code != 0, "{ran}");
    ran.says("127.0.0.1:5999").says("refused");
    let file = file.replace("    init: true", "    pull_policy: never\n    init: true");
    let ran = host.compose("app", &file, "up -d");
    assert!(ran.code != 0, "{ran}");
    ran.says("nothing:1");
    host.compose("app", &file, "down").succeeds();
    host.leaves_nothing();
}
