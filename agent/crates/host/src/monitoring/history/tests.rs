use std::collections::BTreeMap;
use std::time::Instant;

use super::*;
use crate::monitoring::host_usage::HostUsage;
use crate::monitoring::sample::ContainerSample;
use scheduler::state::testing::draw;
use wharfie_api_types::x::history::Point;
use wharfie_model::id::ContainerId;
use wharfie_runtime::Usage;

const START: u64 = 1_000_000;

fn second(second: u64) -> Timestamp {
    Timestamp::EPOCH.plus(Duration::from_secs(START + second))
}

/// Returns a sample for container `web`, started long ago, with the given CPU time in milliseconds
/// and memory in bytes.
fn sample(origin: Instant, at: u64, cpu_millis: u64, memory: u64) -> Arc<Sample> {
    let state = draw("web running");
    let task = state.tasks.values().next().unwrap();
    let container = ContainerSample {
        task: task.clone(),
        service: state.service_of(task).unwrap().clone(),
        usage: Usage {
            cpu_nanos: cpu_millis * 1_000_000,
            memory,
            ..Usage::default()
        },
        traffic: None,
    };
    Arc::new(Sample {
        at: second(at),
        taken: origin + Duration::from_secs(at),
        host: HostUsage {
            cpu_nanos: at * 2_000_000_000,
            memory: 7,
            memory_capacity: 9,
        },
        containers: BTreeMap::from([(ContainerId::new("web"), container)]),
    })
}

/// Compares the points of `web`: `SECOND CPU MEMORY`.
#[track_caller]
fn check(history: &History, since: u64, now: u64, step: u64, expected: &str) {
    let query = SeriesQuery {
        since: second(since),
        until: second(now),
        step,
        stack: None,
        services: vec!["web".to_owned()],
    };
    let series = history.read(&query, second(now));
    let points = series.containers.iter().flat_map(|web| &web.points);
    let points: Vec<String> = points
        .map(|Point(at, usage)| format!("{} {} {}", at - START, usage.cpu_millis, usage.memory))
        .collect();
    assert_eq!(points.join(", "), expected);
}

#[test]
fn the_last_hour_is_finer_than_the_day_and_both_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let origin = Instant::now();
    let history = History::new(directory.path());
    // Half a CPU for a minute, then a whole one.
    for (at, cpu, memory) in [
        (0, 99_000, 1),
        (15, 106_500, 5),
        (30, 114_000, 2),
        (45, 121_500, 3),
        (60, 129_000, 4),
        (75, 144_000, 4),
    ] {
        history.record(&sample(origin, at, cpu, memory));
    }
    check(
        &history,
        0,
        80,
        15,
        "15 500 5, 30 500 2, 45 500 3, 60 500 4, 75 1000 4",
    );
    check(&history, 0, 80, 30, "30 500 5, 60 500 4, 90 1000 4");
    check(&history, 0, 5000, 60, "60 500 4");

    let history = History::new(directory.path());
    history.record(&sample(origin, 90, 159_000, 4));
    history.record(&sample(origin, 105, 159_000, 4));
    check(&history, 0, 110, 60, "60 500 5, 120 500 4");
    // Usage during the restart is unknown rather than enormous.
    check(&history, 70, 110, 15, "85 1000 4, 115 0 4");
}

#[test]
fn a_corrupt_line_loses_only_its_own_interval() {
    let directory = tempfile::tempdir().unwrap();
    let origin = Instant::now();
    let history = History::new(directory.path());
    for at in 0..4 {
        history.record(&sample(origin, at * 60, 0, at));
    }
    check(&history, 0, 5000, 60, "60 0 1, 120 0 2, 180 0 3");
    let file = std::fs::read_dir(directory.path().join("minutes"));
    let path = file.unwrap().next().unwrap().unwrap().path();
    let text = std::fs::read_to_string(&path).unwrap();
    let second_line = text.lines().nth(1).unwrap();
    std::fs::write(&path, text.replace(second_line, &second_line[..30])).unwrap();
    check(
        &History::new(directory.path()),
        0,
        5000,
        60,
        "60 0 1, 180 0 3",
    );
}
