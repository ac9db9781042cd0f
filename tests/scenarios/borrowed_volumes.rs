//! A container that borrows a volume gets the one that the project means.

use super::data::SLEEP;
use crate::support::{Host, eventually};

/// Returns a project in which `db` borrows a volume through two containers that exit at once.
fn with_data_container(volume: &str) -> String {
    format!(
        "services:
  data: {{image: busybox:1.35, command: 'true', volumes: ['{volume}:/data']}}
  link: {{image: busybox:1.35, command: 'true', volumes_from: [data]}}
  db: {{image: busybox:1.35, {SLEEP}, volumes_from: [link]}}
volumes: {{old: , new: }}"
    )
}

fn up(host: &Host, volume: &str) {
    host.compose("app", &with_data_container(volume), "up -d")
        .succeeds();
    host.wharfie("container wait app-data-1 app-link-1")
        .succeeds();
}

/// Source: Docker Compose 5.5.1.
#[test]
fn create_replaces_a_borrower_whose_source_gets_another_volume() {
    let host = Host::new();
    up(&host, "old");
    host.wharfie("-p app stop -t 0").succeeds();
    host.compose("app", &with_data_container("new"), "create")
        .succeeds();
    host.wharfie("container cp /etc/group app-db-1:/data/copy")
        .succeeds();
    host.wharfie("-p app start").succeeds();
    host.exec("app", "db", "ls /data/copy").succeeds();
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_rollback_returns_the_borrower_of_an_exited_source_to_its_volume() {
    let host = Host::new();
    up(&host, "old");
    host.exec("app", "db", "touch /data/old").succeeds();
    up(&host, "new");
    host.wharfie("-p app rollback").succeeds();
    host.exec("app", "db", "ls /data/old").succeeds();
    // There is no earlier deployment.
    host.wharfie("-p app rollback").fails_with(1);
    // A backup stops the borrower, which has to start again without its source.
    let backup = host.path("backup").display().to_string();
    host.wharfie(&format!("volume backup app_old {backup}"))
        .succeeds();
    host.exec("app", "db", "ls /data/old").succeeds();
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_rollback_keeps_a_borrower_whose_source_was_removed() {
    let host = Host::new();
    up(&host, "old");
    up(&host, "new");
    host.wharfie("-p app rm -f data link").succeeds();
    host.wharfie("-p app rollback")
        .succeeds()
        .says("db: it keeps the old mounts");
    let backup = host.path("backup").display().to_string();
    host.wharfie(&format!("volume backup app_new {backup}"))
        .succeeds();
    host.exec("app", "db", "ls /data").succeeds();
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_borrower_keeps_its_volume_until_a_migration_has_succeeded() {
    let host = Host::new();
    let file = |volume: &str, code: u8| {
        format!(
        "services:
  job: {{image: busybox:1.35, command: sh -c 'sleep 2; exit {code}', volumes: ['{volume}:/data']}}
  db: {{image: busybox:1.35, {SLEEP}, volumes_from: [job], depends_on: {{job: {{condition: service_completed_successfully}}}}}}
volumes: {{old: , new: }}"
    )
    };
    host.compose("app", &file("old", 0), "up -d").succeeds();
    // A restart empties `/dev/shm`.
    host.exec("app", "db", "touch /data/old /dev/shm/run")
        .succeeds();
    host.compose("app", &file("new", 1), "up -d").fails_with(1);
    host.exec("app", "db", "ls /data/old /dev/shm/run")
        .succeeds();
    host.compose("app", &file("new", 0), "up -d").succeeds();
    eventually("the borrower has the new volume", || {
        let ran = host.exec("app", "db", "test ! -e /data/old");
        (ran.code == 0).then_some(()).ok_or(ran.stderr)
    });
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn an_update_does_not_restart_the_borrowers_that_it_replaces() {
    let host = Host::new();
    let file = |version: u8| {
        format!(
            "services:
  job: {{image: busybox:1.35, command: echo {version}, volumes: ['data:/data']}}
  db:
    image: busybox:1.35
    init: true
    scale: 2
    command: sh -c 'echo {version} >>/data/starts; touch /ready; exec sleep 1000'
    healthcheck: {{test: test -e /ready, interval: 1s, start_period: 1m, start_interval: 1s}}
    volumes_from: [job]
    depends_on: {{job: {{condition: service_completed_successfully}}}}
volumes: {{data: }}"
        )
    };
    for version in [1, 2] {
        host.compose("app", &file(version), "up --wait").succeeds();
    }
    assert_eq!(
        host.exec("app", "db", "cat /data/starts").stdout,
        "1\n1\n2\n2\n"
    );
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_borrower_that_is_not_selected_gets_a_warning() {
    let host = Host::new();
    up(&host, "old");
    host.compose("app", &with_data_container("new"), "create data")
        .succeeds()
        .says("db: it keeps the old mounts");
    host.wharfie("-p app stop -t 0").succeeds();
    host.wharfie("container cp /etc/group app-db-1:/data/copy")
        .fails_with(1)
        .says("has other mounts now");
    host.wharfie("-p app down -v -t 0").succeeds();
}

/// Source: Docker Compose 5.5.1.
#[test]
fn run_mounts_the_volume_of_a_dependency_that_it_skips() {
    let host = Host::new();
    let file = format!(
        "services:
  db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data']}}
  tool: {{image: busybox:1.35, depends_on: [db]}}
volumes: {{data: }}"
    );
    host.compose(
        "app",
        &file,
        "run --rm --no-deps -v data:/d tool touch /d/a",
    )
    .succeeds();
    host.compose("app", &file, "run --rm db ls /data/a")
        .succeeds();
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn up_warns_before_a_borrower_loses_the_anonymous_volume_of_a_removed_container() {
    let host = Host::new();
    let file = with_data_container("old").replace("old:/data", "/data");
    host.compose("app", &file, "up -d").succeeds();
    host.wharfie("container wait app-data-1 app-link-1")
        .succeeds();
    let volume = host.inspect("app-data-1")["Mounts"][0]["Name"].clone();
    let volume = volume.as_str().unwrap();
    let users = host.wharfie(&format!("container ls -aq --filter volume={volume}"));
    assert_eq!(users.stdout.lines().count(), 3);
    host.exec("app", "db", "touch /data/old").succeeds();
    host.wharfie("-p app rm -f").succeeds();
    let plan = host.compose("app", &file, "plan").to_string();
    assert!(
        plan.contains(volume) && plan.contains("link is replaced"),
        "{plan}"
    );
    host.compose("app", &file, "up -d").succeeds().says(volume);
    host.wharfie("-p app down -v -t 0").succeeds();
    host.wharfie(&format!(
        "container run --rm -v {volume}:/d busybox:1.35 ls /d/old"
    ))
    .succeeds();
    host.wharfie(&format!("volume rm {volume}")).succeeds();
}

#[test]
fn inspect_shows_the_borrowed_mounts_after_their_source_is_removed() {
    let host = Host::new();
    let file = with_data_container("old").replace("[link]", "['link:ro']");
    host.compose("app", &file, "up -d").succeeds();
    host.wharfie("-p app rm -fs data link").succeeds();
    let mount = &host.inspect("app-db-1")["Mounts"][0];
    assert_eq!(mount["Name"], "app_old");
    assert_eq!(mount["Destination"], "/data");
    assert_eq!(mount["RW"], false);
    host.wharfie("-p app down -v -t 0").succeeds();
}
