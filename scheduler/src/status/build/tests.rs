use std::sync::Arc;

use wharfie_model::container::{Mount, MountSource};
use wharfie_model::id::NodeId;
use wharfie_model::id::ServiceId;
use wharfie_model::node::Node;
use wharfie_model::rollout::{Rollout, RolloutReason};
use wharfie_model::service::{
    Dependency, DependencyCondition, RestartCondition, RestartPolicy, ServiceMode, ServiceSpec,
};
use wharfie_model::slot::{Hold, Slot};
use wharfie_model::task::{Health, StopRequest, TaskStatus, WaitsFor};
use wharfie_model::time::Timestamp;
use wharfie_model::volume::{Volume, VolumeSpec};

use super::*;
use crate::state::{Batch, Change, testing};

/// Builds a stack from one service or task per line, and compares phase and reason of `web`.
///
/// ```text
/// web x2 v2 restart=always needs=db:healthy stopped=1 paused removing
/// web.1 running v1 exit=3 health=starting desired=shutdown on=lost because port is taken
/// web.1 ready again=1 restarts=3 after=60
/// ```
///
/// The node `lost` is down. `again=1` is another run of the container in line 1.
#[track_caller]
fn check(shorthand: &str, expected: &str) {
    let status = of(&draw(shorthand), "shop");
    let web = status
        .services
        .iter()
        .find(|service| service.name == "web")
        .unwrap();
    let phase = format!("{:?}", web.phase).to_lowercase();
    let text = format!("{} {phase} {}", web.wanted, web.reason);
    assert_eq!(text.trim_end(), expected, "{shorthand}");
}

fn draw(shorthand: &str) -> State {
    let lost = Node {
        status: NodeStatus::Down,
        ..Node::test("lost")
    };
    let mut changes = vec![Change::SetNode(Arc::new(lost))];
    for (number, line) in shorthand
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .enumerate()
    {
        let (line, reason) = line.split_once(" because ").unwrap_or((line, "as drawn"));
        let mut words = line.split_whitespace();
        let name = words.next().unwrap();
        let stopped = words.clone().find_map(|word| word.strip_prefix("stopped="));
        let stopped = stopped.map(|number| Slot {
            holds: [Hold::Stopped].into(),
            ..Slot::new(ServiceId::new(name), number.parse().unwrap())
        });
        changes.push(match name.split_once('.') {
            None => Change::SetService(Arc::new(service(name, words))),
            Some((service, slot)) => {
                let slot = slot.parse().unwrap();
                Change::SetTask(Arc::new(task(service, slot, number, reason, words)))
            }
        });
        changes.extend(stopped.map(Arc::new).map(Change::SetSlot));
    }
    let mut state = State::default();
    state
        .apply(&Batch {
            changes,
            ..Batch::default()
        })
        .unwrap();
    testing::with_slots(state)
}

fn service<'a>(name: &str, words: impl Iterator<Item = &'a str>) -> Service {
    let mut spec = ServiceSpec {
        name: name.into(),
        ..ServiceSpec::default()
    };
    let mut service = Service {
        stack: Some("shop".into()),
        ..testing::service(name)
    };
    for word in words {
        match word.split_once('=') {
            Some(("restart", "always")) => {
                spec.restart = RestartPolicy {
                    condition: RestartCondition::Always,
                    ..spec.restart
                }
            }
            Some(("restart", times)) => {
                spec.restart.condition = RestartCondition::OnFailure;
                spec.restart.max_attempts = times.parse().unwrap();
            }
            Some(("needs", dependency)) => {
                let (on, condition) = dependency.split_once(':').unwrap();
                let condition = match condition {
                    "started" => DependencyCondition::ServiceStarted,
                    "healthy" => DependencyCondition::ServiceHealthy,
                    _ => DependencyCondition::ServiceCompletedSuccessfully,
                };
                let dependency = Dependency {
                    condition,
                    restart: false,
                    required: true,
                };
                spec.depends_on.insert(on.into(), dependency);
            }
            // See `draw`.
            Some(("stopped", _)) => {}
            Some(_) => unreachable!("{word}"),
            None => match (word, word.split_at(1)) {
                ("paused", _) => {
                    service.rollout = Rollout {
                        phase: RolloutPhase::Paused,
                        reason: RolloutReason::Failure("it fails".into()),
                        ..Rollout::default()
                    }
                }
                ("removing", _) => service.removal = Some(StopRequest::default()),
                (_, ("x", count)) => {
                    spec.mode = ServiceMode::Replicated {
                        replicas: count.parse().unwrap(),
                    };
                }
                (_, ("v", version)) => {
                    service.version = version.parse().unwrap();
                    service.rollout.phase = RolloutPhase::Updating;
                }
                _ => unreachable!("{word}"),
            },
        }
    }
    service.spec = Arc::new(spec);
    service
}

fn task<'a>(
    service: &str,
    slot: u32,
    number: usize,
    reason: &str,
    words: impl Iterator<Item = &'a str>,
) -> Task {
    let mut task = Task {
        container: ContainerId::new(format!("c{number}")),
        slot,
        name: format!("shop-{service}-{slot}"),
        status: TaskStatus::new(TaskState::New, Timestamp::EPOCH, reason),
        created_at: Timestamp::EPOCH,
        container_created_at: Timestamp::EPOCH,
        ..testing::new_task(service, number)
    };
    let named = |text: &str| serde_json::from_value(serde_json::Value::from(text));
    for word in words {
        match word.split_once('=') {
            Some(("exit", code)) => task.status.exit_code = code.parse().ok(),
            Some(("again", line)) => task.container = ContainerId::new(format!("c{line}")),
            Some(("after", nanos)) => {
                task.start_after = Timestamp::from_nanos(nanos.parse().unwrap())
            }
            Some(("on", node)) => task.node = Some(NodeId::new(node)),
            Some(("restarts", count)) => task.restarts = count.parse().unwrap(),
            Some(("desired", desired)) => {
                task.desired = serde_json::from_value(desired.into()).unwrap();
            }
            Some(("health", status)) => {
                let status = serde_json::from_value(status.into()).unwrap();
                task.status.health = Some(Box::new(Health {
                    status,
                    failing_streak: 0,
                    retries: 3,
                    last_probe: None,
                    is_paused: false,
                    healthy_after: None,
                    was_healthy: true,
                }));
            }
            Some(_) => unreachable!("{word}"),
            None if word == "unconditional" => task.waits_for = WaitsFor::Nothing,
            None => match word
                .strip_prefix('v')
                .and_then(|version| version.parse().ok())
            {
                Some(version) => task.version = version,
                None => task.status.state = named(word).unwrap(),
            },
        }
    }
    if task.status.state == TaskState::Running {
        task.status.started_at = Some(Timestamp::from_nanos(1));
    }
    task
}

#[test]
fn ignores_surplus_containers_on_a_node_that_is_down() {
    let left = |how: &str| format!("web x1\nweb.1 {how}\nweb.1 running");
    check(
        &left("orphaned desired=remove"),
        "1 progressing shop-web-1 is being removed",
    );
    check(&left("orphaned desired=remove on=lost"), "1 settled");
    check(
        "web x1\nweb.1 running\nweb.2 running desired=remove on=lost",
        "1 settled",
    );
}

#[test]
fn a_container_with_data_waits_for_its_node() {
    let shown = |task: &str| {
        let mut state = draw(&format!("web x1\n{task}"));
        let service = state.service_named("shop", "web").unwrap();
        let mut spec = (*service.spec).clone();
        let mount = Mount {
            target: "/data".into(),
            read_only: false,
            source: MountSource::Volume {
                name: "data".into(),
                no_copy: false,
                subpath: None,
            },
        };
        let mut container = (*spec.container).clone();
        container.mounts = vec![mount];
        spec.container = Arc::new(container);
        let mut service = (**service).clone();
        service.spec = Arc::new(spec);
        service.versions.clear();
        let spec = VolumeSpec {
            name: "data".into(),
            ..VolumeSpec::default()
        };
        let mut volume = Volume::new(spec, Some("shop".into()), Timestamp::EPOCH);
        volume.copies.place(&NodeId::new("lost"), Timestamp::EPOCH);
        let changes = vec![
            Change::SetService(Arc::new(service)),
            Change::SetVolume(Arc::new(volume)),
        ];
        let batch = Batch {
            base: state.version,
            changes,
            ..Batch::default()
        };
        state.apply(&batch).unwrap();
        let status = of(&state, "shop");
        let web = &status.services[0];
        (web.phase, web.reason.clone())
    };
    let node = Node::test("lost").name().to_owned();
    let reason = format!(
        "waiting for node {node} to return: it is down, and the data of volume `data` is there"
    );
    let expected = (ServicePhase::Waiting, reason);
    assert_eq!(shown("web.1 running on=lost"), expected);
    assert_eq!(shown("web.1 starting on=lost"), expected);
    assert_eq!(shown("web.1 running").0, ServicePhase::Settled);
}

#[test]
fn a_service_is_settled_when_all_containers_run() {
    check(
        "web x2",
        "2 progressing its container has not been created yet",
    );
    check(
        "web x2\n web.1 running",
        "2 progressing its container has not been created yet",
    );
    check(
        "web x2\n web.1 running\n web.2 starting",
        "2 progressing shop-web-2: as drawn",
    );
    check("web x2\n web.1 running\n web.2 running", "2 settled");
    check("web x0", "0 settled");
}

#[test]
fn a_job_is_settled_when_it_has_completed() {
    check("web x1\n web.1 complete exit=0", "1 settled");
    check(
        "web x1 restart=always\n web.1 complete exit=0",
        "1 progressing shop-web-1 is restarting: as drawn",
    );
}

#[test]
fn a_failure_is_final_only_without_restarts_left() {
    check(
        "web x1\n web.1 failed exit=3",
        "1 failed container shop-web-1 exited (3): as drawn",
    );
    check(
        "web x1 restart=always\n web.1 failed exit=3",
        "1 progressing shop-web-1 is restarting: as drawn",
    );
    check(
        "web x1 restart=2\n web.1 failed exit=3 restarts=1",
        "1 progressing shop-web-1 is restarting: as drawn",
    );
    check(
        "web x1 restart=2\n web.1 failed exit=3 restarts=2",
        "1 failed container shop-web-1 exited (3): as drawn",
    );
    check(
        "web x1\n web.1 rejected because no such image",
        "1 failed container shop-web-1 cannot start: no such image",
    );
    check("web x1\n web.1 failed exit=3\n web.1 running", "1 settled");
}

#[test]
fn a_container_that_keeps_exiting_is_restarting_until_its_next_attempt() {
    let shown = |next: &str, expected: &str| {
        let ended = "web x1 restart=always\n web.1 failed exit=1 because exit code 1\n";
        check(&format!("{ended} web.1 {next} because prepared"), expected);
    };
    let restarting = "1 progressing shop-web-1 is restarting: exit code 1";
    shown("ready again=1 restarts=3 after=60", restarting);
    shown("running again=1 restarts=3 after=60", "1 settled");
    // The backoff has expired: the container is waiting for something else.
    shown(
        "ready again=1 restarts=3",
        "1 progressing shop-web-1: prepared",
    );
    shown(
        "ready restarts=5 after=60",
        "1 progressing shop-web-1 is restarting: it failed on another node",
    );
}

#[test]
fn a_container_that_was_only_created_is_settled() {
    check("web x1 stopped=1\n web.1 ready desired=ready", "0 settled");
    check(
        "web x1 stopped=1\n web.1 preparing desired=ready because preparing busybox",
        "0 progressing shop-web-1: preparing busybox",
    );
}

#[test]
fn an_update_is_not_settled_while_old_containers_exist() {
    check(
        "web x1 v2\n web.1 running v1",
        "1 progressing shop-web-1 still runs the previous version",
    );
    check(
        "web x1 v2\n web.1 running v1 desired=shutdown\n web.1 running v2",
        "1 progressing shop-web-1 still runs the previous version",
    );
    check(
        "web x1 v2\n web.1 shutdown v1\n web.1 running v2",
        "1 settled",
    );
    check(
        "web x1 v2 paused\n web.1 running v1",
        "1 failed the update failed: it fails",
    );
    check(
        "web x1\n web.1 running\n web.2 running",
        "1 progressing shop-web-2 is being stopped",
    );
}

#[test]
fn a_stopped_slot_is_not_counted() {
    check(
        "web x2 stopped=2\n web.1 running\n web.2 shutdown",
        "1 settled",
    );
    check(
        "web x2 stopped=2\n web.1 running\n web.2 running",
        "1 progressing shop-web-2 is being stopped",
    );
}

#[test]
fn a_service_waits_for_its_dependencies() {
    let web = "web x1 needs=db:healthy\n web.1 pending because dependency\n db x1\n";
    check(web, "1 waiting waiting for db to be healthy");
    check(
        &format!("{web} db.1 running health=starting"),
        "1 waiting waiting for db to be healthy",
    );
    check(
        &format!("{web} db.1 running health=healthy"),
        "1 progressing dependency",
    );
}

#[test]
fn a_failed_dependency_fails_the_service() {
    let web = "web x1 needs=db:healthy\n web.1 pending because dependency\n db x1\n";
    check(
        &format!("{web} db.1 running health=unhealthy"),
        "1 failed dependency db is unhealthy",
    );
    check(
        &format!("{web} db.1 failed exit=1 because it said so"),
        "1 failed dependency db failed: it said so",
    );
}

#[test]
fn a_restart_by_the_user_ignores_stopped_dependencies() {
    let stopped = "db x1 stopped=1\n db.1 shutdown desired=shutdown\n web x1 needs=db:started\n";
    check(
        &format!("{stopped} web.1 pending because dependency"),
        "1 failed dependency db is stopped",
    );
    check(
        &format!("{stopped} web.1 pending unconditional because restarted"),
        "1 progressing restarted",
    );
}

#[test]
fn removing_is_the_worst_phase() {
    check(
        "web x1 removing\n web.1 failed exit=1",
        "1 removing its containers are being stopped and removed",
    );
}

#[test]
fn a_dependency_cycle_terminates() {
    check(
        "web x1 needs=db:started\n web.1 pending\n db x1 needs=web:started\n db.1 pending",
        "1 waiting waiting for db to start",
    );
}

#[test]
fn a_stack_that_does_not_exist_is_empty() {
    let status = of(&State::default(), "nowhere");
    assert_eq!(
        (status.name.as_str(), status.services.len()),
        ("nowhere", 0)
    );
}
