//! Sends requests to one service while hosts fail, so that canaries are judged and replicas follow the load.
//!
//! The managers with their verdicts, and the node loops, are production code. The ingress is modeled here: it
//! follows the assignment that its host has applied, and its reports may be lost or arrive twice.

use std::sync::Arc;
use std::time::Duration;

use scheduler::control_plane::command::DeployOptions;
use scheduler::control_plane::{Command, ControlPlane, Input};
use wharfie_model::assignment::AssignedRoute;
use wharfie_model::autoscale::Autoscale;
use wharfie_model::canary::{Share, TrafficRules};
use wharfie_model::container::{ContainerSpec, NetworkAttachment, NetworkMode};
use wharfie_model::http_route::{BackendProtocol, HttpRoute, RouteTls};
use wharfie_model::load::{InFlight, LoadReport, RequestCounts, ServiceLoad};
use wharfie_model::network::NetworkSpec;
use wharfie_model::route_rules::RouteRules;
use wharfie_model::service::{Canary, RestartCondition, Service, ServiceMode, ServiceSpec};
use wharfie_model::stack::Stack;
use wharfie_model::task_report::Report;

use super::{MILLI, SECOND, World};
use crate::commands::node;
use crate::faults::{self, Fault};
use crate::soak;

const STACK: &str = "site";
/// The time between two load reports.
const STEP: u64 = 250 * MILLI;
const STEP_DURATION: Duration = Duration::from_micros(STEP);
/// The requests of each host in one step. The canaries get a tenth.
const REQUESTS: u64 = 20;
const AUTOSCALE: Autoscale = Autoscale {
    min: 0,
    max: 4,
    cpu: None,
    requests: Some(10),
    scale_down_after: Some(Duration::from_secs(5)),
    wake_timeout: None,
};

struct Trial {
    world: World,
    /// The errors of the first version and of the second, per mille.
    error_rates: [u64; 2],
    /// The requests in flight on each host.
    demand: u32,
    idle_for: Duration,
    sequence: u64,
}

#[test]
fn decisions_follow_the_requests_under_faults() {
    soak::run("requests", 0..9, |seed| match seed % 3 {
        0 => update(seed, [5, 1000], true),
        1 => update(seed, [50, 50], false),
        _ => scale(seed),
    });
}

#[test]
fn detects_a_wrong_verdict() {
    let fails_with = |error_rates, is_bad, expected| {
        (0..20).any(|seed| update(seed, error_rates, is_bad).is_err_and(|it| it.contains(expected)))
    };
    assert!(fails_with([0, 0], true, "was promoted"));
    assert!(fails_with([0, 1000], false, "a false alarm"));
}

/// Updates the service while faults occur. `is_bad` is the verdict that the new version deserves.
fn update(seed: u64, error_rates: [u64; 2], is_bad: bool) -> Result<(), String> {
    let canary = Canary {
        replicas: 1,
        promote_after: Some(Duration::from_secs(8)),
        traffic: Some(TrafficRules {
            steps: vec![Share::of(1, 10)],
            max_error_rate: Share::of(1, 100),
            ..TrafficRules::default()
        }),
    };
    let version = |image| {
        let mut spec = service(image, 3);
        spec.policy.canary = Some(canary.clone());
        spec
    };
    let mut trial = Trial::start(seed, version("old"), error_rates)?;
    trial.deploy(version("new"));
    let check = |service: &Service| {
        let failure =
            Some(service.rollout.reason.to_string()).filter(|it| it.contains("error rate"));
        let is_promoted = service.spec.container.image == "new" && service.rollout.is_finished();
        match failure {
            Some(failure) if !is_bad => Err(format!("a false alarm: {failure}")),
            _ if is_bad && is_promoted => Err("the bad version was promoted".to_owned()),
            _ => Ok(()),
        }
    };
    trial.run_with_faults(check)?;
    // A fault may also end the update, for example if it takes the node of the canary.
    trial.run_until("the update ends", |service| {
        let has_begun = service.version > 1 || service.rollout.goes_back();
        check(service)
            .map(|()| has_begun && service.rollout.has_ended() && service.open_canary().is_none())
    })
}

/// Lets the load rise while faults occur. Then the service becomes idle, and gets a request again.
fn scale(seed: u64) -> Result<(), String> {
    let mut spec = service("old", 1);
    spec.policy.autoscale = Some(AUTOSCALE);
    let mut trial = Trial::start(seed, spec, [0, 0])?;
    let replicas = |service: &Service| service.spec.autoscaled().map_or(0, |(_, count)| count);
    trial.demand = 20;
    trial.run_with_faults(|service| match replicas(service) {
        1..=4 => Ok(()),
        count => Err(format!("a busy service has {count} replicas")),
    })?;
    for (demand, expected) in [(20, AUTOSCALE.max), (0, 0), (1, 1)] {
        trial.demand = demand;
        trial.run_until(&format!("{expected} replicas"), |it| {
            Ok(replicas(it) == expected)
        })?;
    }
    Ok(())
}

fn service(image: &str, replicas: u32) -> ServiceSpec {
    let container = ContainerSpec {
        image: image.into(),
        network: NetworkMode::Attached(vec![NetworkAttachment {
            network: STACK.into(),
            ..NetworkAttachment::default()
        }]),
        ..ContainerSpec::default()
    };
    let mut spec = ServiceSpec {
        name: "web".into(),
        mode: ServiceMode::Replicated { replicas },
        container: Arc::new(container),
        routes: vec![HttpRoute {
            host: "web.test".into(),
            path: "/".into(),
            port: Some(80),
            protocol: BackendProtocol::Http,
            tls: RouteTls::Off,
            rules: RouteRules::default(),
        }],
        ..ServiceSpec::default()
    };
    spec.restart.condition = RestartCondition::Always;
    spec
}

impl Trial {
    fn start(seed: u64, spec: ServiceSpec, error_rates: [u64; 2]) -> Result<Self, String> {
        let mut world = World::new(seed, None);
        for host in &world.hosts {
            host.node.machine.make_reliable();
        }
        world.send_next_setup_command();
        world.run_until(10 * SECOND)?;
        let mut trial = Self {
            world,
            error_rates,
            demand: 1,
            idle_for: Duration::ZERO,
            sequence: 0,
        };
        trial.deploy(spec);
        trial.run_until("the service starts", |it| Ok(it.rollout.is_finished()))?;
        Ok(trial)
    }

    fn deploy(&mut self, spec: ServiceSpec) {
        let network = NetworkSpec {
            name: STACK.into(),
            ..NetworkSpec::default()
        };
        let stack = Stack {
            name: STACK.into(),
            networks: [("default".to_owned(), network)].into(),
            services: [(spec.name.clone(), spec)].into(),
            ..Stack::default()
        };
        let options = DeployOptions::default();
        (self.world).send_command(Command::Deploy { stack, options }.into());
    }

    fn service(&self) -> Option<&Service> {
        let service = self.world.committed.service_named(STACK, "web");
        service.map(|it| &**it)
    }

    fn run_with_faults(
        &mut self,
        check: impl Fn(&Service) -> Result<(), String>,
    ) -> Result<(), String> {
        for _ in 0..4 {
            for _ in 0..self.world.random.between(1, 24) {
                self.step()?;
                self.service().map_or(Ok(()), &check)?;
            }
            let world = &mut self.world;
            let targets = [world.leader(), Some(world.random.index(world.hosts.len()))];
            let host = world.random.pick(&targets).unwrap_or(0);
            let fault = match world.random.index(4) {
                0 => Fault::Pause { host },
                1 => Fault::Crash { host },
                2 => Fault::PowerCut { host },
                _ => Fault::Isolate { host },
            };
            let duration = world.random.between(SECOND, 8 * SECOND);
            faults::start(world, fault, duration)?;
        }
        self.world.heal()
    }

    fn run_until(
        &mut self,
        what: &str,
        is_done: impl Fn(&Service) -> Result<bool, String>,
    ) -> Result<(), String> {
        for _ in 0..180 * SECOND / STEP {
            self.step()?;
            if self.service().map_or(Ok(false), &is_done)? {
                return Ok(());
            }
        }
        let service = self.service().map(|it| (&it.rollout, &it.scaling_steps));
        Err(format!("waited in vain for {what}: {service:?}"))
    }

    fn step(&mut self) -> Result<(), String> {
        self.world.run_until(self.world.now + STEP)?;
        self.sequence += 1;
        self.idle_for = match self.demand {
            0 => self.idle_for + STEP_DURATION,
            _ => Duration::ZERO,
        };
        (0..self.world.hosts.len()).try_for_each(|host| self.report(host))
    }

    fn report(&mut self, host: usize) -> Result<(), String> {
        let sender = &self.world.hosts[host];
        let (leader, applied) = (sender.node.leader, sender.node.machine.applied());
        let has_session = sender.is_up
            && !sender.is_paused
            && self.world.can_call(host, leader)
            && (self.world.control_plane(leader)).is_some_and(ControlPlane::is_leader);
        let route = applied.as_ref().and_then(|it| it.http.routes.first());
        let Some((route, measured)) = route.and_then(|it| Some((it, it.measured.as_ref()?))) else {
            return Ok(());
        };
        let load = LoadReport {
            run: 1,
            sequence: self.sequence,
            interval: STEP_DURATION,
            services: [(measured.service.clone(), self.load(route, measured.version))].into(),
        };
        let copies = [0, 1, 1, 1, 1, 1, 1, 1, 1, 2][self.world.random.index(10)];
        for _ in (0..copies).filter(|_| has_session) {
            let report = Report {
                load: Some(load.clone()),
                ..Report::default()
            };
            let node = node(host);
            (self.world).handle_input(leader, Input::Report { node, report })?;
        }
        Ok(())
    }

    /// Returns what an ingress with this route has counted in one step.
    fn load(&mut self, route: &AssignedRoute, version: u64) -> ServiceLoad {
        let is_waiting = route.backends.is_empty();
        let total = REQUESTS * u64::from(self.demand > 0 && !is_waiting);
        let canary =
            (route.canary.as_ref()).filter(|it| it.share != Share::NONE && !it.backends.is_empty());
        let shares = match canary {
            Some(canary) => vec![(version, total - total / 10), (canary.version, total / 10)],
            None => vec![(version, total)],
        };
        let count = |(version, requests): (u64, u64)| {
            let mut counts = RequestCounts::default();
            for _ in 0..requests {
                counts.count(Duration::from_millis(10));
                let rate = self.error_rates[usize::from(version == 2)];
                counts.errors += u64::from(self.world.random.happens(rate));
            }
            (version, counts)
        };
        ServiceLoad {
            requests: shares.into_iter().map(count).collect(),
            in_flight: Some(InFlight {
                time: STEP_DURATION * self.demand,
                waiting: if is_waiting { self.demand } else { 0 },
                idle_for: self.idle_for,
            }),
            ..ServiceLoad::default()
        }
    }
}
