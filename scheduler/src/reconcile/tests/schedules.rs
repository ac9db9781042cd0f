//! Tests the runs of scheduled services.

use std::sync::Arc;
use std::time::Duration;

use wharfie_model::schedule::{CalendarTimes, JobState, Times};
use wharfie_model::task::{DesiredState, Task};
use wharfie_model::time::Timestamp;

use super::fleet::{Fate, Fleet, Leader};
use crate::control_plane::CommandError;
use crate::control_plane::command::{
    Command, Dependents, DeployOptions, RunningContainers, Volumes,
};
use crate::control_plane::tests::world::stack;
use crate::state::Change;

/// Formats the outcomes of the runs, and what happened to the other scheduled times:
/// `completed, failed; 1 skipped, 1 waits`.
fn shown(fleet: &Fleet) -> String {
    let job = job(fleet);
    let runs = job.runs.iter().map(|run| match &run.outcome {
        Some(outcome) => format!("{:?}", outcome.result).to_lowercase(),
        None => "running".to_owned(),
    });
    let mut text = runs.collect::<Vec<_>>().join(", ");
    if job.skipped > 0 {
        text += &format!("; {} skipped", job.skipped);
    }
    if job.waiting.is_some() {
        text += "; one waits";
    }
    text
}

fn job(fleet: &Fleet) -> &JobState {
    let service = fleet.state.service_named("shop", "backup").unwrap();
    service.job.as_ref().unwrap()
}

fn services(command: fn(String, Vec<String>) -> Command) -> Command {
    command("shop".to_owned(), vec!["backup".to_owned()])
}

fn run_now(fleet: &mut Fleet) -> Result<(), CommandError> {
    let (stack, service) = ("shop".to_owned(), "backup".to_owned());
    let result = fleet.command(Command::RunJob { stack, service });
    fleet.settle();
    result
}

#[test]
fn a_scheduled_service_runs_on_time_regardless_of_the_leader() {
    for leader in [Leader::Stays, Leader::Changes] {
        let mut fleet = Fleet::new("n1");
        fleet.leader = leader;
        fleet.up("backup v1 every 60\nweb v1 needs backup:completed");
        assert_eq!(fleet.shown(), "n1: web.1");
        fleet.run(59);
        assert_eq!(shown(&fleet), "");
        fleet.run(62);
        assert_eq!(shown(&fleet), "completed, completed");
        assert_eq!(fleet.shown(), "n1: backup.1+ backup.2+ web.1");
        // A second deployment changes nothing.
        fleet.up("backup v1 every 60\nweb v1 needs backup:completed");
        assert_eq!(fleet.shown(), "n1: backup.1+ backup.2+ web.1");
    }
}

#[test]
fn the_containers_of_the_last_ten_runs_are_kept() {
    let mut fleet = Fleet::new("n1");
    fleet.up("backup v1 every 60");
    fleet.run(12 * 60 + 1);
    let slots: Vec<u32> = (fleet.state.tasks.values()).map(|task| task.slot).collect();
    assert_eq!(slots, (3..=12).collect::<Vec<u32>>());
    fleet.up("backup v1 every 60 named nightly");
    fleet.run(121);
    assert_eq!(fleet.shown(), "n1: backup.14+");
}

/// Checks the runs after two scheduled times while the first run is still in progress, and again
/// after it ends.
#[track_caller]
fn check_overlap(overlap: &str, during: &str, afterwards: &str) {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("v1".into(), Fate::Pulls);
    fleet.up(&format!("backup v1 every 60 {overlap}"));
    fleet.run(181);
    assert_eq!(shown(&fleet), during);
    fleet.fates.clear();
    fleet.settle();
    assert_eq!(shown(&fleet), afterwards);
}

#[test]
fn an_overlapping_run_is_skipped_queued_or_replaces_the_current_one() {
    check_overlap("", "running; 2 skipped", "completed; 2 skipped");
    check_overlap(
        "queue",
        "running; 1 skipped; one waits",
        "completed, completed",
    );
    let replaced = "stopped, stopped, running";
    check_overlap("replace", replaced, "stopped, stopped, completed");
}

#[test]
fn missed_times_cause_one_run_or_none() {
    for (word, expected) in [("", "completed"), ("skip-missed", "; 1 skipped")] {
        let mut fleet = Fleet::new("n1");
        fleet.up(&format!("backup v1 every 60 {word}"));
        fleet.wait(3600 + 5);
        assert_eq!(shown(&fleet), expected);
        fleet.run(60);
        assert!(shown(&fleet).ends_with("completed"), "{}", shown(&fleet));
    }
}

#[test]
fn a_small_clock_difference_does_not_repeat_a_run() {
    let mut fleet = Fleet::new("n1");
    fleet.up("backup v1 every 60");
    fleet.run(6 * 60 + 1);
    set_clock_back(&mut fleet, 40);
    fleet.run(90);
    assert_eq!(job(&fleet).runs.len(), 6);
}

fn set_clock_back(fleet: &mut Fleet, seconds: u64) {
    fleet.now = Timestamp::from_nanos(fleet.now.as_nanos() - seconds * 1_000_000_000);
    fleet.settle();
}

/// Deploys a cron expression at 02:00, sets the clock ahead and then corrects it, and counts the
/// runs after that.
#[track_caller]
fn check_corrected_clock(minutes: u64, hours: u32, ahead: u64, seconds: u64, expected: usize) {
    let mut fleet = Fleet::new("n1");
    fleet.now = Timestamp::EPOCH.plus(Duration::from_secs(2 * 3600));
    let mut stack = stack("shop", "backup v1 every 60");
    let schedule = stack.services.get_mut("backup").unwrap().schedule.as_mut();
    Arc::make_mut(schedule.unwrap()).times = Times::Calendar(CalendarTimes {
        minutes,
        hours,
        days: u32::MAX,
        months: u16::MAX,
        weekdays: u8::MAX,
        either_day: false,
    });
    let options = DeployOptions::default();
    fleet.command(Command::Deploy { stack, options }).unwrap();
    fleet.settle();
    fleet.wait(ahead + 5);
    set_clock_back(&mut fleet, ahead);
    let before = job(&fleet).runs.len();
    fleet.run(seconds);
    assert_eq!(job(&fleet).runs.len() - before, expected);
}

#[test]
fn schedules_follow_a_clock_that_was_corrected() {
    let (each_minute, all_hours, at_three) = ((1 << 60) - 1, 0xff_ffff, 1 << 3);
    check_corrected_clock(each_minute, all_hours, 3600, 150, 2);
    check_corrected_clock(each_minute, all_hours, 120, 150, 2);
    check_corrected_clock(each_minute, all_hours, 365 * 24 * 3600, 150, 2);
    // It has run while the clock showed 03:00, and is not repeated unless the clock was far off.
    check_corrected_clock(1, at_three, 3600, 2 * 3600, 0);
    check_corrected_clock(1, at_three, 48 * 3600, 2 * 3600, 1);
}

#[test]
fn an_interval_continues_after_the_clock_was_set_back() {
    let mut fleet = Fleet::new("n1");
    fleet.wait(3600);
    fleet.up("backup v1 every 60");
    set_clock_back(&mut fleet, 3600);
    fleet.run(150);
    assert_eq!(shown(&fleet), "completed, completed");
}

#[test]
fn a_stopped_service_skips_its_schedule_and_can_be_run_manually() {
    let mut fleet = Fleet::new("n1");
    fleet.up("backup v1 every 60");
    let stop = |stack, services| Command::StopServices {
        stack,
        services,
        grace_seconds: None,
    };
    fleet.command(services(stop)).unwrap();
    fleet.settle();
    fleet.run(600);
    assert_eq!((shown(&fleet), fleet.wake_at), (String::new(), None));
    run_now(&mut fleet).unwrap();
    assert_eq!(shown(&fleet), "completed");
    let start = |stack, services| Command::StartServices { stack, services };
    fleet.command(services(start)).unwrap();
    fleet.settle();
    assert_eq!(shown(&fleet), "completed");
    fleet.run(61);
    assert_eq!(shown(&fleet), "completed, completed");
}

#[test]
fn a_manual_run_respects_the_run_in_progress() {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("v1".into(), Fate::Pulls);
    fleet.up("backup v1 every 600\nweb v2");
    run_now(&mut fleet).unwrap();
    let service = "backup".to_owned();
    assert_eq!(
        run_now(&mut fleet),
        Err(CommandError::JobRunning { service })
    );
    let (stack, service) = ("shop".to_owned(), "web".to_owned());
    let refused = fleet.command(Command::RunJob {
        stack,
        service: service.clone(),
    });
    assert_eq!(refused, Err(CommandError::NoSchedule { service }));
}

#[test]
fn a_failed_run_is_retried_only_if_the_policy_says_so() {
    for (policy, expected) in [("", "failed"), ("restart on-failure", "running")] {
        let mut fleet = Fleet::new("n1");
        fleet.fates.insert("v1".into(), Fate::Crashes);
        fleet.up(&format!("backup v1 every 600 {policy}"));
        run_now(&mut fleet).unwrap();
        assert_eq!(shown(&fleet), expected);
        // `up` does not repeat it either.
        fleet.up(&format!("backup v1 every 600 {policy}"));
        assert_eq!(shown(&fleet), expected);
    }
}

#[test]
fn a_run_is_lost_with_its_node_or_continues_elsewhere() {
    for (policy, expected) in [
        ("replace", "failed"),
        ("replace restart on-failure", "completed"),
        // With `overlap: skip`, the run waits for its node.
        ("", "completed"),
    ] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.fates.insert("v1".into(), Fate::Pulls);
        fleet.up(&format!(
            "backup v1 every 600 on node.hostname==n1 {policy}"
        ));
        run_now(&mut fleet).unwrap();
        fleet.fates.clear();
        fleet.down("n1");
        fleet.settle();
        fleet.back("n1");
        fleet.settle();
        assert_eq!(shown(&fleet), expected);
    }
}

#[test]
fn a_service_gets_a_schedule_and_loses_it() {
    let mut fleet = Fleet::new("n1");
    fleet.up("backup v1");
    assert_eq!(fleet.shown(), "n1: backup.1");
    fleet.up("backup v1 every 60");
    assert_eq!(fleet.shown(), "n1:");
    fleet.run(61);
    assert_eq!(fleet.shown(), "n1: backup.1+");
    fleet.up("backup v1");
    assert_eq!(fleet.shown(), "n1: backup.1");
}

#[test]
fn containers_of_former_runs_are_removed_manually_or_with_the_stack() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("backup v1 every 60 global-job");
    fleet.run(121);
    assert_eq!(fleet.state.tasks.len(), 4);
    let remove = |stack, services| Command::RemoveStopped {
        stack,
        services,
        running: RunningContainers::Skip,
        volumes: Volumes::Keep,
    };
    fleet.command(services(remove)).unwrap();
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: | n2:");
    assert_eq!(shown(&fleet), "completed, completed");
    fleet.run(60);
    assert_eq!(fleet.state.tasks.len(), 2);
    let down = Command::RemoveStack {
        stack: "shop".to_owned(),
        services: Vec::new(),
        volumes: Volumes::Keep,
        grace_seconds: None,
    };
    fleet.command(down).unwrap();
    fleet.settle();
    assert!(fleet.state.services.is_empty() && fleet.state.tasks.is_empty());
}

#[test]
fn a_run_on_a_dead_node_does_not_block_later_runs() {
    for settings in [
        "global-job",
        "global-job queue",
        "global-job replace",
        "replace",
    ] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.stop_time = Duration::from_secs(600);
        fleet.up(&format!("backup v1 every 60 {settings}"));
        start_run(&mut fleet);
        if settings == "replace" {
            // The run is stopping when its node dies.
            fleet.now = fleet.now.plus(Duration::from_secs(60));
            fleet.decide();
        }
        fleet.down("n1");
        fleet.settle();
        fleet.run(121);
        let runs = shown(&fleet);
        assert!(
            runs.starts_with("failed, completed, completed"),
            "{settings}: {runs}"
        );
    }
}

#[test]
fn no_run_starts_while_the_last_one_may_be_running_on_a_silent_node() {
    for (settings, meanwhile) in [
        ("", "running; 2 skipped"),
        ("queue", "running; 1 skipped; one waits"),
    ] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.up(&format!("backup v1 every 60 {settings}"));
        start_run(&mut fleet);
        fleet.down("n1");
        fleet.settle();
        fleet.run(121);
        assert_eq!(shown(&fleet), meanwhile);
        fleet.back("n1");
        fleet.settle();
        fleet.run(61);
        assert!(
            shown(&fleet).starts_with("completed, completed"),
            "{settings}: {}",
            shown(&fleet)
        );
    }
}

#[test]
fn a_run_ends_if_it_is_replaced_or_stopped_while_it_moves_to_another_node() {
    let stop = |stack, services| Command::StopServices {
        stack,
        services,
        grace_seconds: None,
    };
    for (command, expected) in [(None, "stopped, completed"), (Some(stop), "stopped")] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.up("backup v1 every 60 replace");
        start_run(&mut fleet);
        fleet.drain("n1");
        fleet.decide();
        assert!((fleet.state.tasks.values()).any(|task| task.desired == DesiredState::Ready));
        if let Some(command) = command {
            fleet.command(services(command)).unwrap();
        }
        fleet.now = fleet.now.plus(Duration::from_secs(60));
        fleet.decide();
        fleet.settle();
        assert_eq!(shown(&fleet), expected, "{}", fleet.shown());
    }
}

#[test]
fn a_run_that_its_node_cannot_restart_gets_the_current_version() {
    let mut fleet = Fleet::new("n1 gpu-names=a,b");
    fleet.up("ai v1 gpus 1\nbackup v1 every 60 gpus 1");
    start_run(&mut fleet);
    fleet.now = fleet.now.plus(Duration::from_secs(1));
    let restart = |stack, services| Command::RestartServices {
        stack,
        services,
        grace_seconds: None,
        dependents: Dependents::Restart,
    };
    fleet.command(services(restart)).unwrap();
    // Another container has taken its GPU by the time it has stopped.
    let taken = fleet.state.tasks.values().next().unwrap().resources.clone();
    let mut next_run = Task::clone(fleet.state.tasks.values().next_back().unwrap());
    next_run.resources = taken;
    fleet.change(|_| vec![Change::SetTask(Arc::new(next_run))]);
    fleet.settle();
    assert_eq!(shown(&fleet), "running", "{}", fleet.shown());
    fleet.up("ai v1 gpus 1\nbackup v2 every 60 gpus 1");
    assert_eq!(shown(&fleet), "completed", "{}", fleet.shown());
    assert_eq!(fleet.shown(), "n1: ai.1 backup.1+");
}

#[test]
fn a_global_run_survives_an_outage_that_ends_before_the_next_run() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("backup v1 every 60 global-job");
    start_run(&mut fleet);
    fleet.down("n1");
    fleet.run(30);
    fleet.back("n1");
    fleet.settle();
    assert_eq!(shown(&fleet), "completed");
}

#[test]
fn a_schedule_is_removed_during_its_first_run() {
    let mut fleet = Fleet::new("n1");
    fleet.up("backup v1 every 60");
    start_run(&mut fleet);
    fleet.up("backup v1");
    assert_eq!(fleet.shown(), "n1: backup.1");
    assert_eq!(
        fleet.state.service_named("shop", "backup").unwrap().job,
        None
    );
}

/// Advances by a minute, and returns while the run that is then due is running.
fn start_run(fleet: &mut Fleet) {
    fleet.now = fleet.now.plus(Duration::from_secs(60));
    while fleet.serving("backup").is_empty() {
        assert!(fleet.turn(), "{}", fleet.shown());
    }
}
