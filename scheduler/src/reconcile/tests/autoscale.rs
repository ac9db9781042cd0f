//! Services that are scaled by their load, along with the commands and failures that they meet.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::select;
use wharfie_model::autoscale::{Autoscale, ScalingCause};
use wharfie_model::id::NodeId;
use wharfie_model::load::{InFlight, LoadReport, ServiceLoad};
use wharfie_model::node::NodeStatus;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::Service;
use wharfie_model::stack::Stack;
use wharfie_model::task::TaskState;
use wharfie_model::time::Timestamp;

use super::fleet::{Fate, Fleet};
use crate::assignment::AssignmentInputs;
use crate::control_plane::command::{Command, DeployOptions, Recreate, RunningContainers, Volumes};
use crate::control_plane::tests::world::{rollback_of, stack};
use crate::control_plane::{CommandError, history};
use crate::plan;
use crate::reconcile::{autoscale, reconcile, slot};
use crate::state::draft::IdGenerator;
use crate::state::load::LoadHistory;
use crate::state::load::trend::Reading;
use crate::state::{Change, Draft};

const WINDOW: u64 = 20;
const SECOND: Duration = Duration::from_secs(1);

/// A fleet whose nodes report the load of `web` each second.
struct Site {
    fleet: Fleet,
    settings: Option<Autoscale>,
    history: Arc<LoadHistory>,
    ids: IdGenerator,
    /// The requests in flight on `n1`.
    requests: u32,
    last_request_at: Timestamp,
    /// The CPU usage of all replicas together.
    cpu_millis: u32,
    silent: BTreeSet<&'static str>,
}

fn by_requests(min: u32, max: u32) -> Autoscale {
    Autoscale {
        min,
        max,
        requests: Some(10),
        scale_down_after: Some(Duration::from_secs(WINDOW)),
        ..Autoscale::default()
    }
}

impl Site {
    fn new(nodes: &str, settings: Autoscale, file: &str) -> Self {
        let fleet = Fleet::new(nodes);
        let mut site = Self {
            last_request_at: fleet.now,
            fleet,
            settings: Some(settings),
            history: Arc::default(),
            ids: IdGenerator::new([9; 32]),
            requests: 0,
            cpu_millis: 0,
            silent: BTreeSet::new(),
        };
        site.up(file);
        site.run(2);
        site
    }

    /// Returns a service that has fallen asleep.
    fn asleep(file: &str) -> Self {
        let mut site = Self::new("n1\nn2", by_requests(0, 4), file);
        assert_eq!(site.run(WINDOW + 2), 0, "{}", site.fleet.details());
        site
    }

    fn file(&self, shorthand: &str) -> Stack {
        let mut stack = stack("shop", shorthand);
        let web = stack.services.get_mut("web").unwrap();
        let route = serde_json::json!({"host": "a.test", "path": "/", "port": 80, "tls": "off"});
        web.routes.push(serde_json::from_value(route).unwrap());
        web.policy.autoscale = self.settings;
        stack
    }

    fn command(&mut self, command: Command) -> Result<(), CommandError> {
        self.fleet.command(command)?;
        self.fleet.settle();
        Ok(())
    }

    fn up(&mut self, shorthand: &str) {
        let (stack, options) = (self.file(shorthand), DeployOptions::default());
        self.command(Command::Deploy { stack, options }).unwrap();
    }

    fn scale(&mut self, shorthand: &str, replicas: u32) -> Result<(), CommandError> {
        let options = DeployOptions {
            services: vec!["web".into()],
            recreate: Recreate::Never,
            scale: [("web".into(), replicas)].into(),
            ..DeployOptions::default()
        };
        let stack = self.file(shorthand);
        self.command(Command::Deploy { stack, options })
    }

    fn web(&self) -> Arc<Service> {
        let web = self.fleet.state.service_named("shop", "web");
        web.unwrap().clone()
    }

    fn replicas(&self) -> u32 {
        self.web().spec.autoscaled().unwrap().1
    }

    fn last_reason(&self) -> String {
        self.web().scaling_steps.last().unwrap().reason.clone()
    }

    fn deployments(&self) -> usize {
        history::deployments(&self.fleet.state, "shop").count()
    }

    /// Returns the number of replicas afterwards.
    fn run(&mut self, seconds: u64) -> u32 {
        for _ in 0..seconds {
            self.fleet.run(1);
            if self.requests > 0 {
                self.last_request_at = self.fleet.now;
            }
            let nodes = Vec::from_iter(self.fleet.state.nodes.values().cloned());
            for node in nodes.iter().filter(|it| it.status == NodeStatus::Ready) {
                if !self.silent.contains(node.id.as_str()) {
                    self.report(&node.id, self.load_on(&node.id));
                }
            }
            let draft = Draft::new(&self.fleet.state, &mut self.ids, self.fleet.now);
            let mut draft = draft.with_load(self.history.clone());
            reconcile(&mut draft);
            let changes = draft.into_changes();
            self.fleet.change(|_| changes);
            self.fleet.settle();
        }
        self.replicas()
    }

    fn run_until(&mut self, replicas: u32, seconds: u64) -> u32 {
        let _ = (0..seconds).any(|_| self.run(1) == replicas);
        self.replicas()
    }

    fn load_on(&self, node: &NodeId) -> ServiceLoad {
        let (state, web) = (&self.fleet.state, self.web());
        let running = Vec::from_iter(
            (state.service_tasks(&web.id)).filter(|task| task.status.state == TaskState::Running),
        );
        let own = running.iter().filter(|it| it.node.as_ref() == Some(node));
        let share = self.cpu_millis / running.len().max(1) as u32;
        let requests = if node.as_str() == "n1" {
            self.requests
        } else {
            0
        };
        ServiceLoad {
            in_flight: Some(InFlight {
                time: SECOND * requests,
                waiting: if running.is_empty() { requests } else { 0 },
                idle_for: self.fleet.now.since(self.last_request_at),
            }),
            cpu_millis: own.map(|task| (task.id.clone(), share)).collect(),
            ..ServiceLoad::default()
        }
    }

    fn report(&mut self, node: &NodeId, load: ServiceLoad) {
        let report = LoadReport {
            sequence: self.fleet.now.as_nanos(),
            interval: SECOND,
            services: [(self.web().id.clone(), load)].into(),
            ..LoadReport::default()
        };
        Arc::make_mut(&mut self.history).record(
            &self.fleet.state,
            node,
            report,
            self.fleet.now,
            Reading::of,
        );
    }
}

fn stop() -> Command {
    Command::StopServices {
        stack: "shop".into(),
        services: Vec::new(),
        grace_seconds: None,
    }
}

fn start() -> Command {
    Command::StartServices {
        stack: "shop".into(),
        services: Vec::new(),
    }
}

#[test]
fn replicas_follow_the_requests_and_each_step_has_its_reason() {
    let mut site = Site::new("n1\nn2", by_requests(2, 6), "web v1");
    assert_eq!(site.run(10), 2);
    site.requests = 45;
    assert_eq!(site.run(15), 5);
    assert!(
        site.last_reason()
            .ends_with("in flight per replica (target 10)")
    );
    site.requests = 500;
    assert_eq!(site.run(20), 6);
    assert!(site.last_reason().ends_with("but `max` is 6"));
    let steps = site.web().scaling_steps.len();
    site.run(10);
    assert_eq!(site.web().scaling_steps.len(), steps);
    site.requests = 0;
    assert_eq!(site.run(WINDOW), 6);
    assert_eq!(site.run(8), 3);
    assert_eq!(site.run(3 * WINDOW), 2);
    assert_eq!(site.fleet.serving("web"), "1:v1 2:v1");
}

#[test]
fn only_a_containers_own_node_reports_its_cpu_and_only_after_its_start() {
    let settings = Autoscale {
        cpu: Some(50),
        requests: None,
        ..by_requests(1, 9)
    };
    let mut site = Site::new("n1\nn2", settings, "web v1");
    site.cpu_millis = 1400;
    assert_eq!(site.run(7), 1);
    site.cpu_millis = 0;
    site.silent.insert("n2");
    for _ in 0..10 {
        site.run(1);
        let lie = ServiceLoad {
            cpu_millis: [(site.fleet.task("v1").id.clone(), 9000)].into(),
            ..ServiceLoad::default()
        };
        site.report(&NodeId::new("n2"), lie);
    }
    assert_eq!(site.replicas(), 1);
    site.silent.clear();
    site.cpu_millis = 1400;
    assert_eq!(site.run(30), 3);
    assert!(site.last_reason().ends_with("CPU per replica (target 50%)"));
}

#[test]
fn an_unchanged_deployment_keeps_the_replicas_and_is_no_change() {
    let mut site = Site::new("n1\nn2", by_requests(1, 6), "web v1");
    let base = plan::base(&site.fleet.state, "shop");
    site.requests = 40;
    assert_eq!(site.run(20), 4);
    assert_eq!(plan::base(&site.fleet.state, "shop"), base);
    let (file, options) = (site.file("web v1"), DeployOptions::default());
    let plan = plan::deployment(&site.fleet.state, file, options, site.fleet.now);
    assert!(!plan.unwrap().has_changes());
    let before = site.web();
    site.up("web v1");
    assert_eq!((site.web(), site.deployments()), (before, 1));

    site.up("web v2");
    assert_eq!(site.run(10), 4);
    site.command(rollback_of(&[], None)).unwrap();
    assert_eq!(site.run(10), 4);
    assert_eq!(site.fleet.serving("web"), "1:v1 2:v1 3:v1 4:v1");
    site.settings = Some(by_requests(1, 3));
    site.up("web v1");
    assert_eq!(site.replicas(), 3);
}

#[test]
fn a_scale_within_the_limits_lasts_for_a_window() {
    let mut site = Site::new("n1", by_requests(2, 6), "web v1");
    site.run(WINDOW - 5);
    for replicas in [0, 1, 7] {
        let refused = site.scale("web v1", replicas);
        assert!(matches!(
            refused,
            Err(CommandError::OutsideAutoscale { .. })
        ));
    }
    site.scale("web v1", 6).unwrap();
    assert_eq!(site.last_reason(), "scaled by the user");
    assert_eq!(site.run(WINDOW - 1), 6);
    assert_eq!(site.run(3), 3);
}

#[test]
fn missing_measurements_never_remove_a_replica() {
    type Trouble = fn(&mut Site);
    let troubles: [Trouble; 3] = [
        |site| site.history = Arc::default(),
        |site| site.silent = ["n2"].into(),
        |site| {
            site.fleet.fates.insert("v2".into(), Fate::Hangs);
            site.up("web v2 x4");
        },
    ];
    for trouble in troubles {
        let mut site = Site::new("n1\nn2", by_requests(0, 6), "web v1 x4");
        for _ in 0..4 {
            trouble(&mut site);
            assert_eq!(site.run(WINDOW - 5), 4, "{}", site.fleet.details());
        }
    }
}

#[test]
fn adds_only_the_replicas_that_have_room() {
    let mut site = Site::new("n1 cpus=3", by_requests(1, 9), "web v1 cpus 1");
    site.requests = 90;
    site.run(30);
    assert_eq!(site.fleet.shown(), "n1: web.1 web.2 web.3");
    assert!(site.last_reason().contains("insufficient CPU"));
}

#[test]
fn keeps_a_replica_whose_image_has_a_volume() {
    let mut site = Site::new("n1", by_requests(0, 1), "web v1");
    let task = site.fleet.task("v1");
    let mut status = Box::new(task.status.clone());
    status.anonymous_volumes = true;
    (site.fleet).change(|_| vec![Change::Observe(task.id.clone(), status)]);
    assert_eq!(site.run(2 * WINDOW), 1);
    assert!(site.last_reason().contains("anonymous volumes"));
}

#[test]
fn a_request_wakes_a_service_unless_the_user_has_stopped_it() {
    let mut site = Site::asleep("web v1");
    site.up("web v1");
    assert_eq!(site.fleet.shown(), "n1: | n2:");
    site.requests = 1;
    assert_eq!(site.run(1), 1);
    assert_eq!(site.run(2 * WINDOW), 1);
    site.requests = 0;
    assert_eq!(site.run(WINDOW - 1), 1);
    assert_eq!(site.run(2), 0);

    site.command(stop()).unwrap();
    assert_eq!(
        autoscale::wake_timeout(&site.fleet.state, &site.web()),
        None
    );
    site.requests = 100;
    site.run(WINDOW);
    let states = site
        .fleet
        .state
        .tasks
        .values()
        .map(|task| task.status.state);
    assert_eq!(Vec::from_iter(states), [TaskState::Ready]);
    assert!(
        crate::why::of(&site.fleet.state, "shop", "web")
            .unwrap()
            .is_stopped
    );
    site.command(start()).unwrap();
    assert_eq!(site.fleet.serving("web"), "1:v1");
}

#[test]
fn waking_does_not_wait_for_a_migration_again() {
    let file = |image: &str| format!("migrate {image}\nweb v1 needs migrate:completed");
    let remove: fn(&mut Site) = |site| {
        let command = Command::RemoveStopped {
            stack: "shop".into(),
            services: Vec::new(),
            running: RunningContainers::Skip,
            volumes: Volumes::Keep,
        };
        site.command(command).unwrap();
    };
    let fail: fn(&mut Site) = |site| site.up("migrate broken\nweb v1 needs migrate:completed");
    for event in [remove, fail] {
        let mut site = Site::new("n1", by_requests(0, 4), &file("m1"));
        site.fleet.fates.insert("m1".into(), Fate::Completes);
        site.fleet.fates.insert("broken".into(), Fate::Crashes);
        assert_eq!(site.run(2 * WINDOW), 0);
        event(&mut site);
        site.requests = 1;
        site.run(2);
        assert_eq!(
            site.fleet.serving("web"),
            "1:v1",
            "{}",
            site.fleet.details()
        );
    }
}

#[test]
fn a_request_that_was_reported_before_a_scale_to_zero_does_not_wake_the_service() {
    let mut site = Site::asleep("web v1");
    site.requests = 1;
    assert_eq!(site.run(1), 1);
    site.scale("web v1", 0).unwrap();
    site.silent.extend(["n1", "n2"]);
    assert_eq!(site.run(2), 0);
}

#[test]
fn no_recreate_keeps_the_definition_of_a_sleeping_service() {
    let mut site = Site::asleep("web v1");
    let options = DeployOptions {
        recreate: Recreate::Never,
        ..DeployOptions::default()
    };
    let stack = site.file("web v2");
    site.command(Command::Deploy { stack, options }).unwrap();
    assert!(site.web().is_asleep());
    site.requests = 1;
    site.run(2);
    assert_eq!(site.fleet.serving("web"), "1:v1");
}

#[test]
fn a_sleeping_service_holds_on_to_its_volumes_and_networks() {
    let mut site = Site::asleep("web v1");
    site.run(WINDOW);
    assert!(slot::has_containers(&site.fleet.state, &site.web()));
}

#[test]
fn a_dependent_starts_while_its_dependency_sleeps() {
    let mut site = Site::asleep("web v1");
    site.up("web v1\nproxy p1 needs web:healthy");
    assert_eq!(site.fleet.serving("proxy"), "1:p1");
    assert!(site.web().is_asleep());
}

#[test]
fn a_failed_update_of_a_sleeping_service_leaves_the_old_version_serving() {
    for fate in [Fate::Crashes, Fate::Missing] {
        let mut site = Site::asleep("web v1");
        site.fleet.fates.insert("v2".into(), fate);
        site.up("web v2");
        site.run(2 * WINDOW);
        let details = site.fleet.details();
        assert_eq!(site.web().rollout.phase, RolloutPhase::Paused, "{details}");
        assert_eq!(site.fleet.serving("web"), "1:v1", "{details}");
    }
}

#[test]
fn a_rollback_to_a_fixed_scale_does_not_leave_the_service_asleep() {
    let mut site = Site::new("n1", by_requests(0, 4), "web v1");
    site.settings = None;
    site.up("web v1 x2");
    site.settings = Some(by_requests(0, 4));
    site.up("web v1");
    assert_eq!(site.run(WINDOW + 2), 0);
    site.command(rollback_of(&[], None)).unwrap();
    assert_eq!(site.fleet.serving("web"), "1:v1 2:v1");
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Requests(u32),
    Update(Option<Fate>),
    SameFile,
    Scale(u32),
    RollBack(&'static [&'static str]),
    Stop,
    Start,
    LoseNode,
    RecoverNode,
    NewLeader,
}

fn action() -> impl Strategy<Value = Action> {
    let others = vec![
        Action::SameFile,
        Action::RollBack(&[]),
        Action::RollBack(&["web"]),
        Action::Stop,
        Action::Start,
        Action::LoseNode,
        Action::RecoverNode,
        Action::NewLeader,
    ];
    let fate = proptest::option::of(select(vec![Fate::Crashes, Fate::Missing]));
    prop_oneof![
        3 => select(vec![0, 0, 1, 25, 200]).prop_map(Action::Requests),
        2 => fate.prop_map(Action::Update),
        1 => (0..6_u32).prop_map(Action::Scale),
        4 => select(others),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn an_autoscaled_service_recovers_from_any_sequence(
        min in 0..3_u32,
        steps in proptest::collection::vec((action(), select(vec![0, 1, 7, WINDOW + 3])), 2..8),
    ) {
        let mut file = "web v0 restart always".to_owned();
        let mut site = Site::new("n1\nn2", by_requests(min, 4), &file);
        for (number, (action, seconds)) in steps.into_iter().enumerate() {
            // A rejected command changes nothing.
            match action {
                Action::Requests(requests) => site.requests = requests,
                Action::Update(fate) => {
                    site.fleet.fates.extend(fate.map(|fate| (format!("w{number}"), fate)));
                    file = format!("web w{number} restart always");
                    site.up(&file);
                }
                Action::SameFile => site.up(&file),
                Action::Scale(replicas) => drop(site.scale(&file, replicas)),
                Action::RollBack(services) => drop(site.command(rollback_of(services, None))),
                Action::Stop => site.command(stop()).unwrap(),
                Action::Start => site.command(start()).unwrap(),
                Action::LoseNode => site.fleet.down("n2"),
                Action::RecoverNode => site.fleet.back("n2"),
                Action::NewLeader => site.history = Arc::default(),
            }
            for _ in 0..seconds {
                let (before, from) = (site.web(), site.replicas());
                let was_stopped = site.fleet.state.has_stopped_slots(&before.id);
                let to = site.run(1);
                prop_assert!((min..=4).contains(&to));
                prop_assert!(to == from || !was_stopped);
                prop_assert!(to >= from || before.rollout.is_finished());
                prop_assert!(to > 0 || site.requests == 0, "a request waits");
            }
        }
        site.fleet.back("n2");
        site.requests = 1;
        site.up("web good restart always");
        site.run(10);
        site.requests = 0;
        // A scale-down that was undone is not repeated for twelve windows.
        prop_assert_eq!(site.run_until(min, 17 * WINDOW), min, "{}", site.fleet.details());
        let last = site.web().scaling_steps.last().cloned();
        prop_assert!(min > 0 || last.is_some_and(|step| step.cause == ScalingCause::Load));
        site.requests = 1;
        site.run(1);
        prop_assert!(site.fleet.serving("web").starts_with("1:good"), "{}", site.fleet.details());
    }
}

#[test]
fn a_request_wakes_a_service_whose_container_has_exited() {
    let mut site = Site::asleep("web v1");
    site.fleet.fates.insert("v1".into(), Fate::Completes);
    site.requests = 1;
    site.run(2);
    assert_eq!(site.fleet.serving("web"), "");
    site.fleet.fates.clear();
    site.run(5);
    assert_eq!(
        site.fleet.serving("web"),
        "1:v1",
        "{}",
        site.fleet.details()
    );
}

#[test]
fn a_single_host_keeps_the_network_of_a_sleeping_service() {
    let mut site = Site::new("n1", by_requests(0, 1), "web v1");
    assert_eq!(site.run(WINDOW + 5), 0);
    let assignment = AssignmentInputs::read(&site.fleet.state).assignment(&NodeId::new("n1"), 0);
    assert_eq!((assignment.tasks.len(), assignment.networks.len()), (0, 1));
}

#[test]
fn a_service_that_sleeps_is_an_alert_only_if_it_fails_to_wake() {
    let file = |image: &str| format!("migrate {image} job 1/1\nweb v1 needs migrate:completed");
    let titles = |site: &Site| super::outages::titles(&site.fleet);
    let mut site = Site::asleep(&file("m1"));
    assert_eq!(titles(&site), "");
    site.fleet.fates.insert("m2".into(), Fate::Crashes);
    site.up(&file("m2"));
    assert_eq!(titles(&site), "");

    let mut site = Site::asleep("web v1");
    site.fleet.fates.insert("v1".into(), Fate::Pulls);
    site.requests = 1;
    site.run(100);
    assert_eq!(titles(&site), "");
    site.run(30);
    assert_eq!(titles(&site), "Service shop_web is down");
}
