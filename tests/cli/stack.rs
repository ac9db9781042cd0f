//! `up`, `down` and similar commands against a fake node.

use insta::assert_snapshot;
use serde_json::{Value, json};
use wharfie_api_types::x::stack::Accepted;

use super::TestProject;
use super::fake_node::FakeNode;

const COMPOSE: &str = "\
name: shop
services:
  web: {image: img, depends_on: {db: {condition: service_healthy}}}
  db: {image: img, healthcheck: {test: 'true'}}
";

/// Builds a container in the given state, with additional fields.
fn container(service: &str, state: &str, more: &Value) -> Value {
    let mut container = json!({
        "id": format!("{service:0<64}"), "task": format!("{service}-1"), "name": format!("shop-{service}-1"),
        "slot": 1, "node": "here", "state": state, "desired": "running", "at": 0, "reason": "",
        "exit_code": null, "health": null, "current": true, "one_off": false, "restarts": 0,
    });
    merge(&mut container, more);
    container
}

fn service(name: &str, phase: &str, reason: &str, containers: &[Value]) -> Value {
    json!({
        "name": name, "image": "img", "wanted": 1, "phase": phase, "reason": reason,
        "depends_on": if name == "web" { vec!["db"] } else { vec![] },
        "has_healthcheck": name == "db", "attach": true, "containers": containers,
    })
}

fn merge(into: &mut Value, more: &Value) {
    for (key, value) in more.as_object().unwrap() {
        into[key] = value.clone();
    }
}

/// Formats the stack's status as one line.
fn stack_status(revision: u64, services: &[Value], networks: &[&str]) -> String {
    let networks: Vec<_> = networks
        .iter()
        .map(|name| json!({"name": name, "removing": false}))
        .collect();
    let status =
        json!({"name": "shop", "revision": revision, "services": services, "networks": networks});
    format!("{status}\n")
}

/// Returns the response to a request that changes the stack.
pub(super) fn accepted(revision: u64) -> Vec<String> {
    let accepted = Accepted {
        revision,
        ..Accepted::default()
    };
    vec![serde_json::to_string(&accepted).unwrap()]
}

fn empty_stack() -> String {
    stack_status(1, &[], &[])
}

fn healthy() -> Value {
    json!({"health": {"status": "healthy", "failing_streak": 0, "retries": 3, "last_probe": null}})
}

fn all_running() -> String {
    let db = service(
        "db",
        "settled",
        "",
        &[container("db", "running", &healthy())],
    );
    let web = service(
        "web",
        "settled",
        "",
        &[container("web", "running", &json!({}))],
    );
    stack_status(3, &[db, web], &["shop_default"])
}

fn coming_up() -> String {
    let probing = json!({"health": {"status": "starting", "failing_streak": 1, "retries": 3, "last_probe": "exit code 1"}});
    let db = service("db", "settled", "", &[container("db", "running", &probing)]);
    let web = service(
        "web",
        "waiting",
        "db: waiting to be healthy",
        &[container("web", "pending", &json!({}))],
    );
    stack_status(2, &[db, web], &["shop_default"])
}

#[test]
fn up_shows_the_progress_until_all_services_run() {
    let project = TestProject::with(COMPOSE);
    let watch = empty_stack() + &coming_up() + &all_running();
    let node = FakeNode::start(
        &project.socket(),
        vec![
            ("GET /x/stacks/shop", vec![empty_stack()]),
            (
                "PUT /x/stacks/shop",
                vec![
                    json!({"revision": 2, "warnings": ["found an orphan: shop-old-1"]}).to_string(),
                ],
            ),
            ("GET /x/stacks/shop/watch", vec![watch]),
        ],
    );
    assert_snapshot!(project.run("up -d --scale web=1"), @r#"
    --- stderr
    warning: found an orphan: shop-old-1
     Network shop_default Created
     Container shop-db-1 Waiting probe 1/3: exit code 1
     Container shop-web-1 Waiting db: waiting to be healthy
     Container shop-db-1 Healthy
     Container shop-web-1 Started
    "#);
    let requests = node.requests();
    assert_eq!(requests.len(), 5, "{requests:?}");
    assert!(
        requests[2].contains(r#""scale":{"web":1}"#),
        "{}",
        requests[2]
    );
}

#[test]
fn up_without_a_change_reports_running_containers() {
    let project = TestProject::with(COMPOSE);
    FakeNode::start(
        &project.socket(),
        vec![
            ("GET /x/stacks/shop", vec![all_running()]),
            ("PUT /x/stacks/shop", accepted(3)),
            ("GET /x/stacks/shop/watch", vec![all_running()]),
            ("GET /containers/json", vec!["[]".to_owned()]),
        ],
    );
    assert_snapshot!(project.run("up -d"), @r#"
    --- stderr
     Container shop-db-1 Running
     Container shop-web-1 Running
    "#);
}

#[test]
fn a_failure_is_reported_with_the_log_and_the_waiting_services() {
    let project = TestProject::with(COMPOSE);
    let failed = json!({"exit_code": 3, "reason": "exited"});
    let db = service(
        "db",
        "failed",
        "exited",
        &[container("db", "failed", &failed)],
    );
    let web = service(
        "web",
        "failed",
        "db has failed",
        &[container("web", "pending", &json!({}))],
    );
    FakeNode::start(
        &project.socket(),
        vec![
            ("GET /x/stacks/shop", vec![empty_stack()]),
            ("PUT /x/stacks/shop", accepted(2)),
            (
                "GET /x/stacks/shop/watch",
                vec![stack_status(2, &[db, web], &[])],
            ),
            (
                "GET /containers/db00000000000000000000000000000000000000000000000000000000000000/logs",
                vec!["\x01\0\0\0\0\0\0\x292026-01-01T00:00:00Z cannot open /data/x\n".to_owned()],
            ),
        ],
    );
    assert_snapshot!(project.run("up -d"), @r#"
    --- stderr
     Container shop-db-1 Error
     Container shop-web-1 Error
    last log lines of shop-db-1:
      cannot open /data/x
    error: service db failed: container shop-db-1 exited with code 3; web was waiting for it
    hint: `wharfie logs db` shows its full log.
    --- exit 1
    "#);
}

#[test]
fn an_attached_up_prints_the_logs_and_the_exit_codes() {
    let project = TestProject::with("name: shop\nservices: {job: {image: img}}");
    let running = service(
        "job",
        "settled",
        "",
        &[container("job", "running", &json!({}))],
    );
    let ended = json!({"exit_code": 0, "reason": "exited"});
    let ended = service(
        "job",
        "settled",
        "",
        &[container("job", "complete", &ended)],
    );
    FakeNode::start(
        &project.socket(),
        vec![
            ("GET /x/stacks/shop", vec![empty_stack()]),
            ("PUT /x/stacks/shop", accepted(2)),
            (
                "GET /x/stacks/shop/watch",
                vec![
                    stack_status(2, &[running], &[]),
                    stack_status(3, &[ended], &[]),
                ],
            ),
            (
                "GET /containers/job0000000000000000000000000000000000000000000000000000000000000/logs",
                vec!["\x01\0\0\0\0\0\0\x1a2026-01-01T00:00:00Z hello\n".to_owned()],
            ),
        ],
    );
    assert_snapshot!(project.run("up"), @r#"
    Attaching to job-1
    job-1  | hello
    job-1 exited with code 0
    --- stderr
     Container shop-job-1 Started
    "#);
}

#[test]
fn down_reports_what_is_removed() {
    let project = TestProject::with(COMPOSE);
    let removing = json!({"desired": "remove"});
    let db = service(
        "db",
        "removing",
        "",
        &[container("db", "shutdown", &removing)],
    );
    let web = service(
        "web",
        "removing",
        "",
        &[container("web", "running", &removing)],
    );
    let watch = stack_status(2, &[db, web], &["shop_default"])
        + &stack_status(3, &[], &["shop_default"])
        + &stack_status(4, &[], &[]);
    let node = FakeNode::start(
        &project.socket(),
        vec![
            ("GET /x/stacks/shop", vec![all_running()]),
            ("POST /x/stacks/shop/down", accepted(2)),
            ("GET /x/stacks/shop/watch", vec![watch]),
        ],
    );
    assert_snapshot!(project.run("down -t 3"), @r#"
    --- stderr
     Container shop-db-1 Removing
     Container shop-web-1 Stopping
     Container shop-db-1 Removed
     Container shop-web-1 Removed
     Network shop_default Removed
    "#);
    assert!(node.requests()[2].contains(r#""timeout":3"#));
}

#[test]
fn an_error_of_the_node_is_shown_with_its_hint() {
    let project = TestProject::with(COMPOSE);
    FakeNode::start(
        &project.socket(),
        vec![
            ("GET /x/stacks/shop", vec![empty_stack()]),
            (
                "PUT /x/stacks/shop",
                vec![
                    r#"!{"message": "port 80 is taken", "hint": "Stop `blog` first."}"#.to_owned(),
                ],
            ),
        ],
    );
    assert_snapshot!(project.run("up -d"), @r#"
    --- stderr
    error: port 80 is taken
    hint: Stop `blog` first.
    --- exit 1
    "#);
}

#[test]
fn progress_can_be_json_or_quiet() {
    let project = TestProject::with(COMPOSE);
    FakeNode::start(
        &project.socket(),
        vec![
            ("GET /x/stacks/shop", vec![empty_stack()]),
            ("PUT /x/stacks/shop", accepted(3)),
            ("GET /x/stacks/shop/watch", vec![all_running()]),
        ],
    );
    assert_snapshot!(project.run("--progress json up -d"), @r#"
    --- stderr
    {"id":"Network shop_default","status":"Done","text":"Created"}
    {"id":"Container shop-db-1","status":"Done","text":"Started"}
    {"id":"Container shop-web-1","status":"Done","text":"Started"}
    "#);
    assert_eq!(project.run("--progress quiet up -d"), "");
}

#[test]
fn ctrl_c_stops_the_stack_of_an_attached_up() {
    let project = TestProject::with("name: shop\nservices: {web: {image: img}}");
    let running = || {
        service(
            "web",
            "settled",
            "",
            &[container("web", "running", &json!({}))],
        )
    };
    let ended = json!({"desired": "shutdown", "exit_code": 143, "reason": "stopped"});
    let ended = service(
        "web",
        "settled",
        "",
        &[container("web", "shutdown", &ended)],
    );
    let node = FakeNode::start(
        &project.socket(),
        vec![
            ("GET /x/stacks/shop", vec![empty_stack()]),
            ("PUT /x/stacks/shop", accepted(2)),
            ("POST /x/stacks/shop/stop", accepted(3)),
            (
                "GET /x/stacks/shop/watch after POST /x/stacks/shop/stop",
                vec![stack_status(4, &[ended], &[])],
            ),
            (
                "GET /x/stacks/shop/watch",
                vec![stack_status(2, &[running()], &[])],
            ),
        ],
    );
    let up = project.start("up");
    // The second watch belongs to the attached session, which listens for signals.
    eventually(|| {
        node.requests()
            .iter()
            .filter(|request| request.contains("/watch"))
            .count()
            > 1
    });
    let pid = nix::unistd::Pid::from_raw(i32::try_from(up.id()).unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT).unwrap();
    assert_snapshot!(project.transcript(up.wait_with_output().unwrap()), @r#"
    Attaching to web-1
    web-1 exited with code 143
    --- stderr
     Container shop-web-1 Started

    Gracefully Stopping... press Ctrl+C again to force
     Container shop-web-1 Stopped
    --- exit 130
    "#);
}

#[test]
fn an_attached_up_exits_if_the_remaining_services_cannot_start() {
    let project = TestProject::with(COMPOSE);
    let failed = json!({"exit_code": 3, "reason": "exited"});
    let db = service(
        "db",
        "failed",
        "exited",
        &[container("db", "failed", &failed)],
    );
    let web = service(
        "web",
        "failed",
        "db has failed",
        &[container("web", "pending", &json!({}))],
    );
    FakeNode::start(
        &project.socket(),
        vec![
            ("GET /x/stacks/shop", vec![empty_stack()]),
            ("PUT /x/stacks/shop", accepted(2)),
            (
                "GET /x/stacks/shop/watch",
                vec![stack_status(2, &[db, web], &[])],
            ),
        ],
    );
    let output = project.run("up");
    let error = "service db failed: container shop-db-1 exited with code 3; web was waiting for it";
    assert!(output.contains(error), "{output}");
    assert!(output.ends_with("--- exit 1\n"), "{output}");
}

/// Waits for a condition for at most a minute.
#[track_caller]
fn eventually(condition: impl Fn() -> bool) {
    for _ in 0..6000 {
        if condition() {
            return;
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    panic!("the condition did not become true");
}
