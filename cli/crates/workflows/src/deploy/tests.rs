use std::sync::Arc;
use std::time::Duration;

use scheduler::status::ServicePhase;
use wharfie_model::schedule::{JobState, MissedTimes, Overlap, Schedule, Times};

use super::*;
use crate::progress::tests::parse_stack;

fn report(failed: &[String], status: &StackStatus) -> String {
    failure_report::message(&failure_report::root_causes(failed, status), status)
}

/// Checks the message and the hint after the failure of some services.
#[track_caller]
fn check_report(failed: &[&str], status: &StackStatus, expected: &str) {
    let failed: Vec<String> = failed.iter().map(|&name| name.to_owned()).collect();
    let causes = failure_report::root_causes(&failed, status);
    let message = failure_report::message(&causes, status);
    let hint = failure_report::hint(&causes, status);
    assert_eq!(format!("{message}\n{hint}"), expected);
}

#[test]
fn a_schedule_is_stopped_and_started_before_its_first_run() {
    let mut status = parse_stack("backup:running web:running");
    let schedule = Schedule {
        text: "@every 1m".to_owned(),
        times: Times::Every(Duration::from_secs(60)),
        time_zone: "UTC".to_owned(),
        overlap: Overlap::Skip,
        missed: MissedTimes::Run,
    };
    status.services[0].containers.clear();
    status.services[0].job = Some(Box::new(JobState::new(Arc::new(schedule))));
    status.services[1].containers[0].one_off = true;
    for intent in [Intent::Stop, Intent::Up, Intent::Restart] {
        assert_eq!(Vec::from_iter(targets(intent, &status)), ["backup"]);
    }
    assert!(targets(Intent::Kill, &status).is_empty());
}

#[test]
fn a_healthy_service_is_never_blamed() {
    // `b` waits until `a` is healthy, but `a` has no health check; `c` waits for both.
    let mut status = parse_stack("a:running b:pending/failed c:pending/failed");
    status.services[1].depends_on = vec!["a".to_owned()];
    status.services[2].depends_on = vec!["a".to_owned(), "b".to_owned()];
    check_report(
        &["b", "c"],
        &status,
        "service b failed: the reason; c was waiting for it\n\
         `wharfie why b` shows details; fix the cause, then run `wharfie up` again.",
    );
}

#[test]
fn a_container_that_cannot_be_started_is_reported_while_its_policy_retries() {
    let mut status = parse_stack("db:assigned/failed web:pending/waiting");
    let container = &mut status.services[0].containers[0];
    container.start_error = Some("exec: \"x\": executable file not found in $PATH".to_owned());
    container.restarted_after = container.start_error.clone();
    check_report(
        &["db"],
        &status,
        "service db failed: container shop-db-1 cannot be started: exec: \"x\": executable file \
         not found in $PATH; web was waiting for it\n\
         `wharfie why db` shows details; fix the cause, then run `wharfie up` again.",
    );
}

#[test]
fn an_unhealthy_dependency_is_the_cause_even_if_it_was_restarted() {
    let mut status = parse_stack("db:starting/progressing web:pending/failed");
    status.services[0].containers[0].unhealthy_reason =
        Some("unhealthy (probe 5/5: refused)".to_owned());
    assert_eq!(status.services[1].phase, ServicePhase::Failed);
    check_report(
        &["web"],
        &status,
        "service db failed: container shop-db-1 is unhealthy (probe 5/5: refused); web was waiting \
         for it\n`wharfie logs db` shows its full log.",
    );
}

#[test]
fn the_report_has_the_container_its_exit_code_and_the_waiting_services() {
    let status = parse_stack("db:failed/failed web:pending/waiting");
    assert_eq!(
        report(&["db".to_owned()], &status),
        "service db failed: container shop-db-1 exited with code 3; web was waiting for it"
    );
}

#[test]
fn a_service_that_failed_because_of_another_is_not_a_cause() {
    let status = parse_stack("db:failed/failed web:pending/failed");
    assert_eq!(
        report(&["db".to_owned(), "web".to_owned()], &status),
        "service db failed: container shop-db-1 exited with code 3; web was waiting for it"
    );
}

#[test]
fn a_container_that_never_ran_is_reported_with_its_reason() {
    let status = parse_stack("db:rejected/failed");
    assert_eq!(
        report(&["db".to_owned()], &status),
        "service db failed: container shop-db-1: it broke"
    );
}

#[test]
fn a_new_warning_is_printed_once_for_all_services_that_have_it() {
    let with_warning = |shorthand: &str| {
        let mut status = parse_stack(shorthand);
        for service in &mut status.services {
            for container in &mut service.containers {
                container.warnings = vec!["no swap limit here".to_owned()];
            }
        }
        status
    };
    let now = with_warning("app:running db:running web:running");
    let expected = [("no swap limit here", BTreeSet::from(["db", "web"]))];
    assert_eq!(
        new_warnings(&parse_stack("app:running"), &now),
        BTreeMap::from(expected)
    );
    assert!(new_warnings(&now, &now).is_empty(), "no container is new");
}

#[test]
fn failed_migration_suggests_rolling_back_all_waiting_services() {
    let mut status = parse_stack("db:failed/failed web:pending/failed");
    for service in &mut status.services {
        service.can_roll_back = true;
    }
    check_report(
        &["web"],
        &status,
        "service db failed: container shop-db-1 exited with code 3; web was waiting for it\n\
         `wharfie logs db` shows its full log. \
         `wharfie rollback db web` reverts them to their previous versions.",
    );
}
