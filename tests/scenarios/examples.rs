//! Every example runs, and does what its README says.

use crate::support::{Host, binary, eventually, root};

fn example(name: &str) -> String {
    root()
        .join("examples")
        .join(name)
        .join("compose.yaml")
        .display()
        .to_string()
}

#[test]
fn hello_responds_on_its_published_port() {
    let host = Host::new();
    let file = example("hello");
    host.wharfie_with(&["-f", &file, "up", "-d"]).succeeds();
    eventually("it answers", || host.get("http://127.0.0.1:8081/"));
    assert_eq!(
        host.get("http://127.0.0.1:8081/").unwrap(),
        "Hello from wharfie.\n"
    );
    host.wharfie_with(&["-f", &file, "down"]).succeeds();
    host.leaves_nothing();
}

#[test]
fn the_client_of_the_update_example_loses_nothing() {
    let host = Host::new();
    let script = root().join("examples/update/run.sh");
    let ran = host.shell(&format!("WHARFIE={} {}", binary(), script.display()));
    let ran = ran.succeeds().says("release 11: 0 of ");
    assert!(!ran.stdout.contains(" 0 of 0 "), "{ran}");
    host.leaves_nothing();
}

#[test]
fn the_canary_example_catches_the_bad_release() {
    let host = Host::new();
    host.import("nginx", "nginx:1.22", &[]);
    let script = root().join("examples/canary/run.sh");
    host.shell(&format!("WHARFIE={} {}", binary(), script.display()))
        .succeeds()
        .says("failed: web: the canary's error rate is above 5%")
        .says("web was promoted automatically");
    host.leaves_nothing();
}

#[test]
fn the_app_starts_only_after_the_migration_has_completed() {
    let host = Host::new();
    let file = example("job");
    host.wharfie_with(&["-f", &file, "up", "-d"]).succeeds();
    eventually("the app has started", || {
        let logs = host.wharfie_with(&["-f", &file, "logs", "--no-color", "app"]);
        if logs.stdout.contains("started with schema 3") {
            Ok(())
        } else {
            Err(logs.to_string())
        }
    });
    host.wharfie_with(&["-f", &file, "down", "-v"]).succeeds();
    host.leaves_nothing();
}

#[test]
fn a_backup_waits_for_its_schedule_and_can_be_run_immediately() {
    let host = Host::new();
    let file = example("backup");
    let run = |words: &str| {
        let words = words.split(' ');
        let args: Vec<&str> = ["-f", &file].into_iter().chain(words).collect();
        host.wharfie_with(&args).succeeds()
    };
    run("up -d").says("Service backup Scheduled next run ");
    run("ps -a").never_says("backup-backup-1");
    run("job run backup").says("1 backups");
    run("job logs backup").says("1 backups");
    run("job ls").says("completed").says(" 03:00 CE");
    run("ps -a").says("backup-backup-1");
    run("down -v");
    host.leaves_nothing();
}

#[test]
fn containers_reach_their_neighbors_and_nobody_else() {
    let host = Host::new();
    let file = example("networks");
    host.wharfie_with(&["-f", &file, "up", "-d"]).succeeds();
    let fetch_within = |seconds: &str, from: &str, name: &str| {
        // Busybox's own timeout, `wget -T`, crashes in Debian's build.
        let url = format!("http://{name}/");
        host.wharfie_with(&[
            "-f", &file, "exec", "-T", from, "timeout", seconds, "wget", "-qO-", &url,
        ])
    };
    let fetch = |from: &str, name: &str| fetch_within("30", from, name);
    // httpd without a page responds with 404, which shows that it was reached.
    for (from, name) in [
        ("proxy", "web"),
        ("proxy", "www"),
        ("proxy", "db"),
        ("web", "proxy"),
        ("db", "proxy"),
    ] {
        eventually(&format!("{from} reaches {name}"), || {
            let ran = fetch(from, name);
            if ran.stderr.contains("404") {
                Ok(())
            } else {
                Err(ran.to_string())
            }
        });
    }
    fetch("web", "db").says("bad address");
    // No response comes back, so the request would wait forever.
    fetch_within("2", "web", "10.123.45.10").fails_with(143);
    fetch("db", "web").says("bad address");
    host.wharfie_with(&["-f", &file, "down"]).succeeds();
    host.leaves_nothing();
}

#[test]
fn the_shop_serves_and_finds_its_data_again() {
    let host = Host::new();
    for (name, tag, changes) in SHOP_IMAGES {
        host.import(name, tag, changes);
    }
    let file = example("shop");
    host.wharfie_with(&["-f", &file, "up", "-d", "--wait"])
        .succeeds();
    let page = host.get("http://127.0.0.1:8080/").unwrap();
    assert!(page.contains("\"orders\": 0"), "{page}");
    host.shell("curl -sf -X POST http://127.0.0.1:8080/orders")
        .succeeds();
    host.wharfie_with(&["-f", &file, "down"]).succeeds();
    host.leaves_nothing();
    host.wharfie_with(&["-f", &file, "up", "-d", "--wait"])
        .succeeds();
    let page = host.get("http://127.0.0.1:8080/").unwrap();
    assert!(page.contains("\"orders\": 1"), "{page}");
    host.wharfie_with(&["-f", &file, "down", "-v"]).succeeds();
    host.leaves_nothing();
    assert_eq!(host.wharfie("volume ls -q").succeeds().stdout, "");
}

#[test]
fn the_site_is_built_in_one_stage_and_served_by_another() {
    let host = Host::new();
    let copy = host.path("site");
    let source = root().join("examples/site");
    host.shell(&format!("cp -r {} {}", source.display(), copy.display()))
        .succeeds();
    let file = copy.join("compose.yaml").display().to_string();
    let run = |arguments: &[&str]| {
        host.wharfie_with(&[&["--progress", "plain", "-f", &file], arguments].concat())
    };
    run(&["up", "-d", "--wait"]).succeeds().says("making index");
    let page = host.get("http://127.0.0.1:8082/").unwrap();
    assert!(page.contains("<h1>Welcome</h1>"), "{page}");
    let history = run(&["exec", "-T", "site", "ls", "/"]).succeeds();
    assert!(!history.stdout.contains("src"), "{history}");

    std::fs::write(copy.join("pages/about.txt"), "About\nNew text.\n").unwrap();
    run(&["up", "-d", "--wait", "--build"])
        .succeeds()
        .says("making about")
        .never_says("making index");
    let page = host.get("http://127.0.0.1:8082/about.html").unwrap();
    assert!(page.contains("New text."), "{page}");
    run(&["down", "--rmi", "local"]).succeeds();
    host.leaves_nothing();
}

#[test]
fn the_cluster_responds_on_each_of_its_hosts_and_leaves_nothing() {
    let host = Host::bare();
    let script = root().join("examples/cluster/run.sh");
    let mut command = host.command(script.to_str().unwrap());
    let ran = command.env("WHARFIE", binary()).output().unwrap();
    let said = String::from_utf8_lossy(&ran.stdout).into_owned();
    let all = format!("{said}\n{}", String::from_utf8_lossy(&ran.stderr));
    assert!(ran.status.success(), "{all}");
    let answers: Vec<&str> = said
        .lines()
        .filter(|line| line.contains(": Hello from another host. This is container "))
        .collect();
    assert_eq!(answers.len(), 3, "{all}");
    for (index, answer) in answers.iter().enumerate() {
        assert!(answer.starts_with(&format!("host{}: ", index + 1)), "{all}");
    }
    host.leaves_nothing();
}

#[test]
fn the_database_returns_on_another_host() {
    let host = Host::bare();
    let script = root().join("examples/failover/run.sh");
    let line = format!("WHARFIE={} {}", binary(), script.display());
    host.shell(&line)
        .succeeds()
        .says("The database answers: before the snapshot\n");
    host.leaves_nothing();
}

const SHOP_IMAGES: [(&str, &str, &[&str]); 4] = [
    (
        "nginx",
        "nginx:1.22",
        &[
            "--change",
            r#"CMD ["nginx","-g","daemon off;"]"#,
            "--change",
            "STOPSIGNAL SIGQUIT",
        ],
    ),
    (
        "redis",
        "redis:7",
        &[
            "--change",
            r#"CMD ["redis-server"]"#,
            "--change",
            "USER redis",
            "--change",
            "WORKDIR /data",
        ],
    ),
    (
        "postgres",
        "postgres:15",
        &[
            "--change",
            r#"ENTRYPOINT ["docker-entrypoint.sh"]"#,
            "--change",
            r#"CMD ["postgres"]"#,
            "--change",
            "USER postgres",
            "--change",
            "ENV PATH=/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            "--change",
            "ENV PGDATA=/var/lib/postgresql/data",
            "--change",
            "STOPSIGNAL SIGINT",
        ],
    ),
    ("python", "python:3.11", &[]),
];
