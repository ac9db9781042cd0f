use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use tokio_util::sync::CancellationToken;
use wharfie_model::assignment::{AssignedTask, Assignment};
use wharfie_model::container::ContainerSpec;
use wharfie_model::id::ContainerId;
use wharfie_model::id::TaskId;
use wharfie_model::service::{RestartCondition, RestartPolicy};
use wharfie_model::task::{DRAIN_TIMEOUT, DesiredState, StopRequest, TaskState};
use wharfie_model::task_report::{Report, RestartCount};
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::{Clock, wall_time};

use super::{ManagerLink, NodeChannels, SessionReport, run};
use crate::assignment_store::{LastKnown, OfflineRestarts};
use crate::host::simulated::SimulatedHost;
use crate::host::{ContainerPhase, HostContainer, Observed};
use crate::plan::shorthand;

/// A timeout longer than any step takes, even on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A node on a simulated host, with the other ends of its channels.
struct Bench {
    host: Arc<SimulatedHost>,
    assignment_tx: watch::Sender<Arc<Assignment>>,
    manager_link_tx: watch::Sender<ManagerLink>,
    balancers_applied_tx: watch::Sender<(u64, u64)>,
    report_rx: mpsc::Receiver<SessionReport>,
    offline_restart_rx: watch::Receiver<OfflineRestarts>,
    generation: u64,
    policy: RestartPolicy,
    clock: Clock,
}

impl Bench {
    fn new(observed: Observed) -> Self {
        let bench = Self::disconnected(observed, LastKnown::default());
        bench.connect(1);
        bench
    }

    /// Creates a node to which no manager has responded yet.
    fn disconnected(observed: Observed, last_known: LastKnown) -> Self {
        Self::with_clock(observed, last_known, Clock::start())
    }

    /// Creates a node whose system clock was set by this many seconds after its start.
    fn after_clock_step(seconds: i64) -> Self {
        let former = (wall_time().as_nanos()).saturating_add_signed(-seconds * 1_000_000_000);
        let clock = Clock::stepped_from(Timestamp::from_nanos(former));
        let bench = Self::with_clock(Observed::default(), LastKnown::default(), clock);
        bench.connect(1);
        bench
    }

    fn with_clock(observed: Observed, last_known: LastKnown, clock: Clock) -> Self {
        let (host, host_event_rx) = SimulatedHost::new(observed);
        let host = Arc::new(host);
        let (assignment_tx, assignment_rx) = watch::channel(Arc::default());
        let (report_tx, report_rx) = mpsc::channel(64);
        let (manager_link_tx, manager_link_rx) = watch::channel(ManagerLink::Reconnecting);
        let (balancers_applied_tx, balancers_applied_rx) = watch::channel((0, 0));
        let (offline_restart_tx, offline_restart_rx) = watch::channel(OfflineRestarts::new());
        let channels = NodeChannels {
            assignment_rx,
            manager_link_rx,
            balancers_applied_rx,
            host_event_rx,
            report_tx,
            offline_restart_tx,
            status_tx: watch::channel(Arc::default()).0,
            operation_error_tx: watch::channel(super::OperationErrors::new()).0,
            host_shutdown: Default::default(),
            shutdown: CancellationToken::new(),
        };
        tokio::spawn(run(host.clone(), clock, last_known, channels));
        Self {
            host,
            assignment_tx,
            manager_link_tx,
            balancers_applied_tx,
            report_rx,
            offline_restart_rx,
            generation: 0,
            policy: RestartPolicy::default(),
            clock,
        }
    }

    fn connect(&self, session: u64) {
        self.manager_link_tx
            .send_replace(ManagerLink::Connected { session });
    }

    fn lose_managers(&self) {
        self.manager_link_tx.send_replace(ManagerLink::Lost);
    }

    async fn next_report(&mut self) -> Report {
        let report = tokio::time::timeout(TIMEOUT, self.report_rx.recv()).await;
        report.expect("the node reports nothing").unwrap().report
    }

    /// Waits until the host has executed this operation the given number of times.
    async fn executes(&self, operation: &str, times: usize) {
        for _ in 0..3000 {
            let log = self.host.log();
            let count = log.iter().filter(|line| *line == operation).count();
            if count >= times {
                return assert_eq!(count, times, "{operation}");
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("not {times} times {operation}: {:?}", self.host.log());
    }

    async fn crash_container(&self) {
        self.host.crash("web", "web:1", self.clock.date()).await;
    }

    fn wants(&mut self, desired: DesiredState, image: &str) {
        self.generation += 1;
        let spec = Arc::new(ContainerSpec {
            image: image.into(),
            ..ContainerSpec::default()
        });
        let task = AssignedTask {
            spec,
            restart: self.policy.clone(),
            ..shorthand::task("web:1", desired)
        };
        self.assigns(assignment(self.generation, task));
    }

    fn assigns(&self, assignment: Assignment) {
        self.assignment_tx.send_replace(Arc::new(assignment));
    }

    /// Waits until the node reports this state of the task, and returns the reason.
    async fn reports(&mut self, state: TaskState) -> String {
        loop {
            let report = self.next_report().await;
            if let Some((_, status)) = report
                .tasks
                .iter()
                .find(|(_, status)| status.state == state)
            {
                return status.reason.clone();
            }
        }
    }

    /// Returns the warnings in the task's next status.
    async fn next_warnings(&mut self) -> Vec<String> {
        loop {
            let mut tasks = self.next_report().await.tasks.into_iter();
            if let Some((_, status)) = tasks.next() {
                return status.warnings.into_vec();
            }
        }
    }

    async fn reports_removal(&mut self) {
        loop {
            let report = self.next_report().await;
            if !report.removed_containers.is_empty() {
                return;
            }
        }
    }
}

fn assignment(generation: u64, task: AssignedTask) -> Assignment {
    Assignment {
        generation,
        tasks: vec![Arc::new(task)],
        ..Assignment::default()
    }
}

fn always() -> RestartPolicy {
    RestartPolicy {
        condition: RestartCondition::Always,
        delay: Duration::from_millis(10),
        ..RestartPolicy::default()
    }
}

#[tokio::test]
async fn a_container_goes_up_and_down() {
    let mut bench = Bench::new(Observed::default());
    bench.wants(DesiredState::Running, "nginx");
    bench.reports(TaskState::Running).await;
    bench.wants(DesiredState::Remove, "nginx");
    bench.reports(TaskState::Shutdown).await;
    bench.reports_removal().await;
}

#[tokio::test]
async fn a_clone_stops_its_containers() {
    let mut bench = Bench::new(Observed::default());
    bench.policy = always();
    bench.wants(DesiredState::Running, "nginx");
    bench.reports(TaskState::Running).await;
    bench
        .manager_link_tx
        .send_replace(ManagerLink::RefusedAsClone);
    // Only a session gets reports.
    bench.executes(SIGNALLED, 1).await;
    bench.connect(2);
    bench.reports(TaskState::Shutdown).await;
}

#[tokio::test]
async fn a_failed_signal_is_sent_again() {
    let mut bench = Bench::new(Observed::default());
    bench.wants(DesiredState::Running, "nginx");
    bench.reports(TaskState::Running).await;
    bench.host.fail("signal a container", 2);
    bench.wants(DesiredState::Remove, "nginx");
    bench.reports(TaskState::Shutdown).await;
}

#[tokio::test]
async fn a_failed_kill_is_repeated() {
    let mut bench = Bench::new(Observed::default());
    bench.wants(DesiredState::Running, "nginx");
    bench.reports(TaskState::Running).await;
    bench.host.fail("signal a container", u32::MAX);
    bench.host.fail("kill a container", 2);
    let at_once = StopRequest {
        grace_seconds: Some(0),
        ..StopRequest::default()
    };
    bench.assigns(assignment(
        2,
        AssignedTask {
            stop: Some(at_once),
            ..shorthand::task("web:1", DesiredState::Remove)
        },
    ));
    bench.reports(TaskState::Shutdown).await;
}

/// Creates a node that runs `web:1` on a network, and must drain it in assignment 2.
async fn draining() -> Bench {
    let mut bench = Bench::new(Observed::default());
    bench.assigns(on_network(1, DesiredState::Running));
    bench.reports(TaskState::Running).await;
    bench.assigns(on_network(2, DesiredState::Shutdown));
    bench
}

/// Returns an assignment whose container is drained before it stops.
fn on_network(generation: u64, desired: DesiredState) -> Assignment {
    let drain = (desired > DesiredState::Running).then_some(DRAIN_TIMEOUT);
    let stop = StopRequest {
        drain,
        ..StopRequest::default()
    };
    let task = AssignedTask {
        stop: Some(stop),
        interfaces: vec![shorthand::interface("net")],
        ..shorthand::task("web:1", desired)
    };
    Assignment {
        networks: vec![shorthand::network("net")],
        ..assignment(generation, task)
    }
}

const DRAINED: &str = "Container(web) drain a container";
const SIGNALLED: &str = "Container(web) signal a container";

#[tokio::test]
async fn container_is_stopped_once_no_balancer_routes_to_it() {
    let mut bench = draining().await;
    // The node reports the state of its own load balancers to the leader.
    while bench.next_report().await.balancers_applied != Some((0, 2)) {}
    bench.balancers_applied_tx.send_replace((0, 1));
    // Allow time for a wrong operation to start.
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(!bench.host.log().iter().any(|line| line == DRAINED));
    bench.balancers_applied_tx.send_replace((0, 2));
    bench.executes(SIGNALLED, 1).await;
    let log = bench.host.log();
    let position = |line: &str| log.iter().position(|done| done == line);
    assert!(position(DRAINED) < position(SIGNALLED), "{log:?}");
}

#[tokio::test]
async fn a_container_that_must_leave_during_its_start_is_drained_too() {
    let mut bench = Bench::new(Observed::default());
    let start = bench.host.hold_starts().await;
    bench.assigns(on_network(1, DesiredState::Running));
    bench.reports(TaskState::Starting).await;
    bench.assigns(on_network(2, DesiredState::Shutdown));
    while bench.next_report().await.balancers_applied != Some((0, 2)) {}
    drop(start);
    bench.balancers_applied_tx.send_replace((0, 2));
    bench.executes(SIGNALLED, 1).await;
    bench.executes(DRAINED, 1).await;
}

#[tokio::test]
async fn a_user_who_stops_a_container_does_not_wait_for_its_connections() {
    let bench = draining().await;
    bench.assigns(assignment(
        3,
        shorthand::task("web:1", DesiredState::Shutdown),
    ));
    bench.executes(SIGNALLED, 1).await;
    assert!(!bench.host.log().iter().any(|line| line == DRAINED));
}

#[tokio::test]
async fn a_missing_image_is_reported_with_its_reason() {
    let mut bench = Bench::new(Observed::default());
    bench.host.refuse_image("nginz", "no such image: nginz");
    bench.wants(DesiredState::Running, "nginz");
    assert_eq!(
        bench.reports(TaskState::Rejected).await,
        "no such image: nginz"
    );
}

#[tokio::test]
async fn cancels_a_preparation_that_is_no_longer_wanted() {
    let mut bench = Bench::new(Observed::default());
    bench.host.never_finish_image("huge");
    bench.wants(DesiredState::Running, "huge");
    bench.reports(TaskState::Preparing).await;
    bench.wants(DesiredState::Remove, "huge");
    bench.reports_removal().await;
}

#[tokio::test]
async fn nothing_is_touched_before_the_first_assignment() {
    let mut observed = Observed::default();
    observed.containers.insert(
        ContainerId::new("web"),
        HostContainer::new(None, ContainerPhase::Unprepared),
    );
    let mut bench = Bench::new(observed);
    // Allow time for a wrong operation to start.
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert_eq!(bench.host.log(), Vec::<String>::new());
    bench.generation = 0;
    bench.assignment_tx.send_replace(Arc::new(Assignment {
        generation: 1,
        ..Assignment::default()
    }));
    let removal = async {
        while bench.host.log().is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, removal).await.unwrap();
    assert_eq!(bench.host.log(), ["Container(web) remove a container"]);
}

/// Returns the observed state with the container `web` from an earlier node process.
fn observed_web(task: &str) -> Observed {
    let mut observed = Observed::default();
    let phase = ContainerPhase::Unadopted {
        started_at: Timestamp::EPOCH,
    };
    observed.containers.insert(
        ContainerId::new("web"),
        HostContainer::new(Some(TaskId::new(task)), phase),
    );
    observed
}

fn last_known(desired: DesiredState) -> LastKnown {
    let task = AssignedTask {
        restart: always(),
        ..shorthand::task("web:1", desired)
    };
    LastKnown {
        assignment: Some(Arc::new(assignment(5, task))),
        offline_restarts: OfflineRestarts::new(),
    }
}

#[tokio::test]
async fn without_managers_the_node_runs_its_last_known_assignment() {
    let bench = Bench::disconnected(Observed::default(), last_known(DesiredState::Running));
    bench.executes("Container(web) start a container", 1).await;

    let bench = Bench::disconnected(observed_web("web:1"), last_known(DesiredState::Running));
    bench.executes("Container(web) adopt a container", 1).await;
}

#[tokio::test]
async fn a_container_that_cannot_be_adopted_can_still_be_stopped() {
    let mut bench = Bench::new(observed_web("web:1"));
    bench.host.fail("adopt a container", u32::MAX);
    bench.wants(DesiredState::Running, "nginx");
    while !bench.host.has_failed("adopt a container") {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    bench.wants(DesiredState::Shutdown, "nginx");
    bench.reports(TaskState::Shutdown).await;
}

#[tokio::test]
async fn restarts_containers_only_while_no_manager_responds_and_reports_it_afterward() {
    let mut bench = Bench::new(Observed::default());
    bench.policy = always();
    bench.wants(DesiredState::Running, "nginx");
    bench.reports(TaskState::Running).await;

    // The link is only down briefly, so the manager may come back and decide.
    bench
        .manager_link_tx
        .send_replace(ManagerLink::Reconnecting);
    bench.crash_container().await;
    bench
        .executes("Container(web) release a container", 1)
        .await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    bench.executes("Container(web) start a container", 1).await;

    bench.lose_managers();
    bench.executes("Container(web) start a container", 2).await;
    bench.crash_container().await;
    bench.executes("Container(web) start a container", 3).await;
    let tally = RestartCount {
        restarts: 2,
        failures: 2,
    };
    let offline_restarts = OfflineRestarts::from([(TaskId::new("web:1"), tally)]);
    assert_eq!(*bench.offline_restart_rx.borrow(), offline_restarts);

    // The manager gets a full report, without the intermediate exits.
    bench.connect(2);
    let report = bench.next_report().await;
    assert_eq!(report.offline_restarts.len(), 1);
    assert_eq!(report.offline_restarts[0].tally, tally);
    assert_eq!(report.tasks.len(), 1);
    assert_eq!(report.tasks[0].1.state, TaskState::Running);

    // The leader has counted the restarts, so none is left to report.
    bench.generation += 1;
    let task = AssignedTask {
        restarts: 2,
        failures: 2,
        restart: always(),
        ..shorthand::task("web:1", DesiredState::Running)
    };
    bench.assigns(assignment(bench.generation, task));
    let counted = bench.offline_restart_rx.wait_for(OfflineRestarts::is_empty);
    tokio::time::timeout(TIMEOUT, counted)
        .await
        .unwrap()
        .unwrap();

    // With a manager, the node reports the exit and restarts nothing.
    bench.crash_container().await;
    bench.reports(TaskState::Failed).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    bench.executes("Container(web) start a container", 3).await;
}

#[tokio::test]
async fn a_restart_waits_for_its_back_off_and_leaves_the_decision_to_a_manager_that_returns() {
    let mut bench = Bench::new(Observed::default());
    bench.policy = RestartPolicy {
        delay: Duration::from_secs(3600),
        ..always()
    };
    bench.wants(DesiredState::Running, "nginx");
    bench.reports(TaskState::Running).await;
    bench.lose_managers();
    bench.crash_container().await;
    bench
        .executes("Container(web) release a container", 1)
        .await;
    bench.connect(2);
    let report = bench.next_report().await;
    assert_eq!(report.offline_restarts, []);
    assert_eq!(report.tasks[0].1.state, TaskState::Failed);
}

/// Returns an assignment of a task whose back-off has this much time left.
fn backing_off(left: Duration) -> Assignment {
    let task = AssignedTask {
        restart: RestartPolicy {
            delay: Duration::from_secs(3600),
            ..always()
        },
        start_after: wall_time().plus(left),
        ..shorthand::task("web:1", DesiredState::Running)
    };
    assignment(1, task)
}

#[tokio::test]
async fn setting_the_clock_forward_does_not_delay_a_restart() {
    let bench = Bench::after_clock_step(1800);
    bench.assigns(backing_off(Duration::from_millis(10)));
    bench.executes("Container(web) start a container", 1).await;
}

#[tokio::test]
async fn setting_the_clock_forward_does_not_delay_a_restart_without_managers() {
    let mut bench = Bench::after_clock_step(50);
    bench.policy = always();
    bench.wants(DesiredState::Running, "nginx");
    bench.reports(TaskState::Running).await;
    bench.lose_managers();
    bench.crash_container().await;
    bench.executes("Container(web) start a container", 2).await;
}

#[tokio::test]
async fn setting_the_clock_back_does_not_hasten_a_restart() {
    let mut bench = Bench::after_clock_step(-7200);
    bench.assigns(backing_off(Duration::from_secs(1800)));
    bench.reports(TaskState::Ready).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    bench.executes("Container(web) start a container", 0).await;
}

#[tokio::test]
async fn a_task_that_must_not_run_is_not_restarted() {
    let mut bench = Bench::new(Observed::default());
    bench.policy = always();
    bench.wants(DesiredState::Running, "nginx");
    bench.reports(TaskState::Running).await;
    bench.wants(DesiredState::Shutdown, "nginx");
    bench.lose_managers();
    bench
        .executes("Container(web) release a container", 1)
        .await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    bench.executes("Container(web) start a container", 1).await;
}

#[tokio::test]
async fn without_managers_nothing_is_deleted_until_one_returns_with_a_new_assignment() {
    let mut observed = observed_web("web:1");
    observed.containers.insert(
        ContainerId::new("db"),
        HostContainer::new(Some(TaskId::new("db:1")), ContainerPhase::Unprepared),
    );
    let bench = Bench::disconnected(observed, last_known(DesiredState::Running));
    bench.lose_managers();
    bench.executes("Container(web) adopt a container", 1).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(bench.host.log().len(), 1);

    bench.connect(1);
    bench.assigns(Assignment {
        generation: 9,
        ..Assignment::default()
    });
    bench.executes("Container(db) remove a container", 1).await;
    bench.executes("Container(web) remove a container", 1).await;
}

#[tokio::test]
async fn refuses_older_assignments_by_epoch_and_then_generation() {
    let bench = Bench::disconnected(observed_web("web:1"), last_known(DesiredState::Running));
    bench.executes("Container(web) adopt a container", 1).await;
    let none = |epoch, generation| Assignment {
        epoch,
        generation,
        ..Assignment::default()
    };
    bench.connect(1);
    bench.assigns(none(0, 4));
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(bench.host.log().len(), 1);
    // A recovered cluster starts a new epoch.
    bench.assigns(none(1, 1));
    bench.executes("Container(web) remove a container", 1).await;
    let task = shorthand::task("web:1", DesiredState::Running);
    bench.assigns(assignment(99, task));
    tokio::time::sleep(Duration::from_millis(50)).await;
    bench.executes("Container(web) start a container", 0).await;
}

#[tokio::test]
async fn reason_of_a_failed_start_is_kept_when_its_process_exits() {
    let mut bench = Bench::new(Observed::default());
    bench.host.fail("start a container", 1);
    bench.wants(DesiredState::Running, "nginx");
    assert_eq!(bench.reports(TaskState::Failed).await, "simulated failure");
    bench.crash_container().await;
    bench.wants(DesiredState::Remove, "nginx");
    bench.reports_removal().await;
    // The release is not repeated when the process exits.
    bench
        .executes("Container(web) release a container", 1)
        .await;
}

#[tokio::test]
async fn a_container_that_has_lost_an_interface_is_connected_again() {
    let mut bench = Bench::new(Observed::default());
    let task = AssignedTask {
        interfaces: vec![shorthand::interface("net")],
        ..shorthand::task("web:1", DesiredState::Running)
    };
    bench.assigns(Assignment {
        networks: vec![shorthand::network("net")],
        ..assignment(1, task)
    });
    bench.reports(TaskState::Running).await;
    bench.host.fail("change the networks of a container", 1);
    bench.host.lose_interfaces("web").await;
    assert_eq!(
        bench.next_warnings().await,
        ["it is not connected to all of its networks: simulated failure"]
    );
    assert!(bench.next_warnings().await.is_empty());
    bench
        .executes("Container(web) change the networks of a container", 1)
        .await;
}

#[tokio::test]
async fn a_successor_waits_for_a_container_whose_restart_the_leader_has_missed() {
    let mut bench = Bench::new(Observed::default());
    bench.policy = always();
    bench.wants(DesiredState::Running, "postgres");
    bench.reports(TaskState::Running).await;
    bench.lose_managers();
    bench.crash_container().await;
    bench.executes("Container(web) start a container", 2).await;

    bench.host.fail("signal a container", u32::MAX);
    bench.connect(2);
    let mut update = assignment(2, shorthand::task("web:1", DesiredState::Shutdown));
    update.tasks.push(Arc::new(AssignedTask {
        service: "web".into(),
        ..shorthand::task("new:2", DesiredState::Running)
    }));
    bench.assigns(update);
    bench
        .executes("Container(new) prepare a container", 1)
        .await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    bench.executes("Container(new) start a container", 0).await;
    bench.crash_container().await;
    bench.executes("Container(new) start a container", 1).await;
}
