use std::time::Duration;

use scheduler::status::{ContainerStatus, RolloutStatus, StackStatus};
use wharfie_model::id::TaskId;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::task::{DesiredState, TaskState};
use wharfie_model::time::Timestamp;
use wharfie_output::terminal::Size;

use super::*;
pub(crate) use crate::progress::testing::parse_stack;

/// Returns the printed lines for the events.
fn lines(events: &[ProgressEvent]) -> Vec<String> {
    events.iter().map(plain).collect()
}

/// Checks the events of a sequence of statuses: one line for each status.
#[track_caller]
fn check(intent: Intent, before: &str, statuses: &[&str], expected: &str) {
    let mut status_diff = StatusDiff::new(&parse_stack(before), intent);
    let printed: Vec<String> = statuses
        .iter()
        .map(|status| {
            let events = status_diff.events(&parse_stack(status));
            let texts = lines(&events);
            let texts: Vec<_> = texts.iter().map(|line| line.trim_start()).collect();
            texts.join("; ")
        })
        .collect();
    assert_eq!(printed.join("\n"), expected);
}

/// Returns the events with this ID for a sequence of statuses, or all events if `id` is empty.
fn printed(before: &str, intent: Intent, statuses: &[StackStatus], id: &str) -> Vec<String> {
    let mut status_diff = StatusDiff::new(&parse_stack(before), intent);
    statuses
        .iter()
        .flat_map(|status| status_diff.events(status))
        .filter(|event| id.is_empty() || event.id == id)
        .map(|event| plain(&event))
        .collect()
}

/// Changes all containers of a stack.
pub(crate) fn with_containers(
    shorthand: &str,
    change: impl Fn(&mut ContainerStatus),
) -> StackStatus {
    let mut stack = parse_stack(shorthand);
    for service in &mut stack.services {
        service.containers.iter_mut().for_each(&change);
    }
    stack
}

#[test]
fn a_paused_container_without_a_health_check_is_not_reported_as_running() {
    let stack = parse_stack("db:running web:running");
    let mut status_diff = StatusDiff::new(&stack, Intent::Up);
    status_diff.set_paused(["db-1".to_owned()].into());
    assert_eq!(
        lines(&status_diff.events(&stack)),
        [
            " Container shop-db-1 Paused",
            " Container shop-web-1 Running"
        ]
    );
}

#[test]
fn a_new_stack_is_created_and_started() {
    check(
        Intent::Up,
        "-",
        &[
            "net web:preparing/progressing",
            "net web:ready/progressing",
            "net web:starting/progressing",
            "net web:running",
        ],
        "Network net Created; Container shop-web-1 Creating\nContainer shop-web-1 Created\nContainer shop-web-1 Starting\nContainer shop-web-1 Started",
    );
}

#[test]
fn an_unchanged_container_is_running() {
    check(
        Intent::Up,
        "net web:running",
        &["net web:running"],
        "Container shop-web-1 Running",
    );
}

#[test]
fn a_container_is_reported_as_created_only_by_the_command_that_creates_it() {
    let created = [with_containers("web:ready", |it| {
        it.desired = DesiredState::Ready
    })];
    let first = printed("-", Intent::Up, &created, "");
    assert_eq!(first, [" Container shop-web-1 Created"]);
    assert!(printed("web:ready", Intent::Restart, &created, "").is_empty());
}

#[test]
fn an_unchanged_status_has_no_events() {
    check(
        Intent::Up,
        "-",
        &["web:running", "web:running"],
        "Container shop-web-1 Started\n",
    );
}

#[test]
fn a_changed_container_is_recreated() {
    check(
        Intent::Up,
        "web:running",
        &["web:preparing.2/progressing", "web:running.2"],
        "Container shop-web-1 Recreate\nContainer shop-web-1 Started",
    );
}

#[test]
fn a_container_that_others_wait_for_is_reported_with_its_probes() {
    check(
        Intent::Up,
        "-",
        &[
            "db:running! web:pending/waiting",
            "db:running+ web:running",
            "db:running+ web:running",
        ],
        "Container shop-db-1 Waiting probe 3/5: connection refused; Container shop-web-1 Waiting the reason\n\
         Container shop-db-1 Healthy; Container shop-web-1 Started\n",
    );
}

#[test]
fn a_container_without_a_node_is_reported_with_the_reason() {
    check(
        Intent::Up,
        "-",
        &["web:pending/progressing", "web:starting/progressing"],
        "Container shop-web-1 Waiting it broke\nContainer shop-web-1 Starting",
    );
}

#[test]
fn a_container_that_is_lost_with_its_node_is_not_waited_for() {
    check(Intent::Up, "web:running", &["web:xorphaned"], "");
}

#[test]
fn only_a_final_failure_is_an_error() {
    check(
        Intent::Up,
        "-",
        &["web:failed/progressing", "web:failed/failed"],
        "\nContainer shop-web-1 Error it broke",
    );
}

#[test]
fn a_crash_loop_is_reported_once_for_each_restart() {
    let run = |shorthand: &str, restarts: u32| {
        with_containers(shorthand, |container| {
            container.restarts = restarts;
            container.restarted_after = Some("exit code 1".to_owned());
        })
    };
    let statuses = [
        run("db:pending/progressing web:pending/waiting", 1),
        run("db:preparing/progressing web:pending/waiting", 1),
        run("db:starting/progressing web:pending/waiting", 1),
        run("db:running!/settled web:pending/waiting", 1),
        run("db:failed/progressing web:pending/waiting", 1),
        run("db:preparing/progressing web:pending/waiting", 2),
        run("db:running+/settled web:pending/waiting", 2),
    ];
    assert_eq!(
        printed("-", Intent::Up, &statuses, "Container shop-db-1"),
        [
            " Container shop-db-1 Restarting exit code 1, attempt 1",
            " Container shop-db-1 Restarting exit code 1, attempt 2",
            " Container shop-db-1 Healthy"
        ]
    );
}

#[test]
fn a_failed_pull_is_an_error() {
    let mut pulling = parse_stack("web:preparing/progressing");
    pulling.pulls = vec![scheduler::status::PullStatus {
        image: "img".to_owned(),
        ..Default::default()
    }];
    let mut rolled_back = parse_stack("web:running");
    rolled_back.services[0].image = "previous".to_owned();
    for result in [parse_stack("web:rejected/failed"), rolled_back] {
        assert_eq!(
            printed("-", Intent::Up, &[pulling.clone(), result], "Image img"),
            [" Image img Pulling", " Image img Error"]
        );
    }
}

#[test]
fn a_pull_ends_with_the_command() {
    let mut pulling = parse_stack("web:running");
    pulling.pulls = ["img", "of-another-stack"]
        .map(|image| scheduler::status::PullStatus {
            image: image.to_owned(),
            ..Default::default()
        })
        .to_vec();
    let mut status_diff = StatusDiff::new(&parse_stack("-"), Intent::Up);
    let mut events = status_diff.events(&pulling);
    events.extend(status_diff.final_events(&pulling));
    events.retain(|event| event.id.starts_with("Image "));
    assert_eq!(lines(&events), [" Image img Pulling", " Image img Pulled"]);
}

#[test]
fn a_stopped_container_is_started() {
    // Another run of the same container.
    let mut again = parse_stack("web:preparing/progressing");
    again.services[0].containers[0].task = TaskId::new("another run");
    let mut ready = again.clone();
    ready.services[0].containers[0].state = TaskState::Ready;
    let mut runs = again.clone();
    runs.services[0].containers[0].state = TaskState::Running;
    let events = printed("web:shutdown", Intent::Up, &[again, ready, runs], "");
    let name = " Container shop-web-1";
    assert_eq!(
        events,
        [format!("{name} Starting"), format!("{name} Started")]
    );
    check(
        Intent::Up,
        "web:ready",
        &["web:ready/progressing", "web:starting/progressing"],
        "Container shop-web-1 Starting\n",
    );
}

#[test]
fn a_container_on_a_down_node_is_not_reported_as_running() {
    let status = with_containers("web:running", |container| {
        container.node = Some("b".to_owned());
        container.is_stale = true;
    });
    assert_eq!(
        printed("web:running", Intent::UpAndWait, &[status], ""),
        [" Container shop-web-1 Unknown node b is not responding"]
    );
}

#[test]
fn a_container_is_reported_with_the_event_that_it_waits_for() {
    let with_event = |shorthand: &str| {
        with_containers(shorthand, |container| {
            container.waits_for_node = Some("for node b to return".to_owned());
        })
    };
    // A new container is created before the old one stops.
    let mut created = with_event("web:assigned.2/progressing");
    created.services[0].containers[0].desired = DesiredState::Ready;
    let statuses = [
        created,
        with_event("web:running/waiting"),
        with_event("web:running"),
        with_event("web:xrunning/removing"),
    ];
    let expected = [
        "Waiting for node b to return",
        "Running",
        "Stopping waiting for node b to return",
    ];
    assert_eq!(
        printed("web:running", Intent::Up, &statuses, ""),
        expected.map(|text| format!(" Container shop-web-1 {text}"))
    );
}

#[test]
fn a_container_that_was_never_created_is_not_removed() {
    let events = printed(
        "net web:pending/waiting",
        Intent::Stop,
        &[parse_stack("-")],
        "",
    );
    assert_eq!(events, [" Network net Removed"]);
}

#[test]
fn a_network_is_removed_when_its_bridge_is() {
    let mut leaving = parse_stack("-");
    leaving.removing_networks = vec!["net".to_owned(), "of-another-stack".to_owned()];
    let events = printed("net", Intent::Stop, &[leaving, parse_stack("-")], "");
    assert_eq!(events, [" Network net Removing", " Network net Removed"]);
}

#[test]
fn a_removed_network_is_not_reported_again_for_the_bridge_of_another_node() {
    let mut leaving = parse_stack("-");
    leaving.removing_networks = vec!["net".to_owned()];
    let statuses = [parse_stack("-"), leaving, parse_stack("-")];
    let events = printed("net", Intent::Stop, &statuses, "");
    assert_eq!(events, [" Network net Removed"]);
}

#[test]
fn a_paused_rollout_is_reported_with_its_reason() {
    let mut paused = parse_stack("web:running");
    paused.services[0].rollout = Some(RolloutStatus {
        phase: RolloutPhase::Paused,
        reason: "it broke".to_owned(),
        is_paused_by_user: false,
        started_at: Timestamp::EPOCH,
        ended_at: None,
        updated: 0,
        total: 1,
        promoted_in: None,
        analysis: None,
        text: "update failed: it broke".to_owned(),
    });
    let events = printed("web:running", Intent::Up, &[paused], "");
    assert_eq!(events[0], " Service web Update failed it broke");
}

#[test]
fn down_reports_stopping_and_removed_resources() {
    check(
        Intent::Stop,
        "net web:running",
        &["net web:xrunning", "net web:xshutdown", "xnet", "-"],
        "Container shop-web-1 Stopping\nContainer shop-web-1 Removing\n\
         Network net Removing; Container shop-web-1 Removed\nNetwork net Removed",
    );
}

#[test]
fn kill_has_its_own_wording() {
    check(
        Intent::Kill,
        "web:running",
        &["web:shutdown"],
        "Container shop-web-1 Killed",
    );
}

#[test]
fn a_container_that_exited_is_not_reported_as_stopped() {
    let events = |shorthand: &str| {
        let status = with_containers(shorthand, |container| {
            container.desired = DesiredState::Shutdown;
        });
        printed("-", Intent::Up, &[status], "")
    };
    assert_eq!(events("job:complete"), [" Container shop-job-1 Exited"]);
    assert_eq!(
        events("job:rejected/failed"),
        [" Container shop-job-1 Error it broke"]
    );
    assert_eq!(events("web:shutdown"), [" Container shop-web-1 Stopped"]);
}

#[test]
fn restart_does_not_report_unchanged_containers() {
    check(
        Intent::Restart,
        "web:running db:running",
        &[
            "web:starting.2/progressing db:running",
            "web:running.2 db:running",
        ],
        "Container shop-web-1 Restarting\nContainer shop-web-1 Started",
    );
}

#[test]
fn an_event_is_a_json_object_on_a_line() {
    let event = ProgressEvent {
        id: "Image nginx".to_owned(),
        text: "Pulling",
        status: EventStatus::Working,
        details: String::new(),
        bytes: Some((1, 4)),
    };
    assert_eq!(
        to_json(&event),
        r#"{"current":1,"id":"Image nginx","percent":25,"status":"Working","text":"Pulling","total":4}"#
    );
}

fn board(columns: u16, rows: u16) -> String {
    let started = Instant::now();
    let mut board = tty::Board::new("Running", Color::Plain);
    let event = |id: &str, text, status, details: &str| ProgressEvent {
        id: id.to_owned(),
        text,
        status,
        details: details.to_owned(),
        bytes: None,
    };
    board.update(
        event("Network shop_default", "Created", EventStatus::Done, ""),
        started,
    );
    board.update(
        event("Container shop-db-1", "Healthy", EventStatus::Done, ""),
        started,
    );
    let waiting = "db: probe 1/5: connection refused";
    board.update(
        event(
            "Container shop-web-1",
            "Waiting",
            EventStatus::Working,
            waiting,
        ),
        started,
    );
    board
        .lines(
            Size { columns, rows },
            started + Duration::from_millis(2300),
        )
        .join("\n")
}

#[test]
fn the_board_has_a_header_and_a_line_for_each_resource() {
    insta::assert_snapshot!(board(80, 24), @r#"
    [+] Running 2/3
     ✔ Network shop_default  Created                                           0.0s
     ✔ Container shop-db-1   Healthy                                           0.0s
     ⠸ Container shop-web-1  Waiting  db: probe 1/5: connection refused        2.3s
    "#);
}

#[test]
fn a_narrow_board_truncates_details_first() {
    insta::assert_snapshot!(board(50, 24), @r#"
    [+] Running 2/3
     ✔ Network shop_default  Created             0.0s
     ✔ Container shop-db-1   Healthy             0.0s
     ⠸ Container shop-web-1  Waiting  db: probe… 2.3s
    "#);
}

#[test]
fn short_board_omits_completed_resources_first() {
    insta::assert_snapshot!(board(80, 4), @r#"
    [+] Running 2/3
     ⠸ Container shop-web-1  Waiting  db: probe 1/5: connection refused        2.3s
     ... 2 more
    "#);
}
