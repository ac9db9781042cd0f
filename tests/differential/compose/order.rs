//! Compares the order in which a command starts and stops the containers of dependent services.
//!
//! Independent services start in any order. A difference therefore counts only if Docker Compose
//! has recorded a dependency in its labels and has followed it, and wharfie has not.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use super::project::SERVICES;
use crate::engine::Engine;
use crate::probe::Difference;

/// The first and the last event of each service, in nanoseconds since the epoch.
type Times = BTreeMap<String, RangeInclusive<u64>>;

/// What one command did to the containers of the services. One-off containers are left out.
#[derive(Default)]
pub(super) struct Timeline {
    starts: Times,
    exits: Times,
    /// The direct dependencies of each service that has a container, or had one during the command.
    dependencies: BTreeMap<String, BTreeSet<String>>,
}

impl Timeline {
    /// Reads the engine's events from `since` until now.
    pub(super) fn read(engine: &Engine, since: SystemTime) -> Self {
        let [since, until] = [since, SystemTime::now()].map(|time| {
            let time = time.duration_since(UNIX_EPOCH).unwrap();
            format!("{}.{:09}", time.as_secs(), time.subsec_nanos())
        });
        let request = format!("GET /events?since={since}&until={until}");
        let events = engine.send(&request, b"").unwrap();
        let mut timeline = Self::default();
        for event in serde_json::Deserializer::from_slice(&events).into_iter::<Value>() {
            let event = event.unwrap();
            if let Some(service) = timeline.add_container(&event["Actor"]["Attributes"]) {
                let (action, at) = (event["Action"].as_str(), event["timeNano"].as_u64());
                timeline.add_event(service, action.unwrap(), at.unwrap());
            }
        }
        let containers = engine.get("/containers/json?all=1").unwrap();
        for container in containers.as_array().unwrap() {
            timeline.add_container(&container["Labels"]);
        }
        timeline
    }

    /// Returns the service, if these are the labels of one of its regular containers.
    fn add_container<'a>(&mut self, labels: &'a Value) -> Option<&'a str> {
        let label = |name: &str| labels[format!("com.docker.compose.{name}")].as_str();
        let service = label("service").filter(|_| label("oneoff") == Some("False"))?;
        // For example, `db:service_healthy:false,job:service_completed_successfully:false`.
        let entries = label("depends_on").into_iter().flat_map(|it| it.split(','));
        let names = entries.filter_map(|it| Some(it.split_once(':')?.0.to_owned()));
        (self.dependencies).insert(service.to_owned(), names.collect());
        Some(service)
    }

    fn add_event(&mut self, service: &str, action: &str, at: u64) {
        let times = match action {
            "start" => &mut self.starts,
            "die" => &mut self.exits,
            _ => return,
        };
        let range = times.entry(service.to_owned()).or_insert(at..=at);
        *range = at.min(*range.start())..=at.max(*range.end());
    }

    /// Returns the direct dependencies of a service, and the indirect ones behind each `is_link`.
    pub(super) fn dependencies_of(
        &self,
        service: &str,
        is_link: &dyn Fn(&str) -> bool,
    ) -> BTreeSet<&str> {
        let mut all = BTreeSet::new();
        for dependency in self.dependencies.get(service).into_iter().flatten() {
            all.insert(dependency.as_str());
            if is_link(dependency) {
                all.extend(self.dependencies_of(dependency, is_link));
            }
        }
        all
    }

    /// Returns `None` unless the command has started or stopped both services.
    fn is_ordered(&self, rule: Rule, service: &str, dependency: &str) -> Option<bool> {
        Some(match rule {
            Rule::StartsAfter => {
                let must_complete = dependency == "job";
                let ready = if must_complete {
                    &self.exits
                } else {
                    &self.starts
                };
                self.starts.get(service)?.start() >= ready.get(dependency)?.start()
            }
            Rule::StopsBefore => {
                self.exits.get(service)?.end() <= self.exits.get(dependency)?.start()
            }
        })
    }
}

/// What a command promises about a service and its dependency.
#[derive(Clone, Copy)]
enum Rule {
    StartsAfter,
    StopsBefore,
}

pub(super) fn differences(command: &str, theirs: &Timeline, ours: &Timeline) -> Vec<Difference> {
    let (rule, words) = match command {
        "up" | "start" | "run" | "scale" => (Rule::StartsAfter, "starts after"),
        "stop" | "rm" | "down" => (Rule::StopsBefore, "stops before"),
        _ => return Vec::new(),
    };
    // A service does not wait for the dependencies of a dependency that is already running.
    let is_link = |it: &str| matches!(rule, Rule::StopsBefore) || theirs.starts.contains_key(it);
    let mut differences = Vec::new();
    for service in SERVICES {
        for dependency in theirs.dependencies_of(service, &is_link) {
            let verdicts = [theirs, ours].map(|it| it.is_ordered(rule, service, dependency));
            if verdicts == [Some(true), Some(false)] {
                differences.push(Difference {
                    name: format!("{service} {words} {dependency}"),
                    theirs: Some("yes".to_owned()),
                    ours: Some("no".to_owned()),
                });
            }
        }
    }
    differences
}

#[test]
fn reports_only_dependencies_that_docker_compose_has_followed() {
    let timeline = |events: &str| {
        let mut timeline = Timeline::default();
        for (service, dependency) in [("web", "job"), ("job", "db")] {
            (timeline.dependencies).insert(service.into(), [dependency.into()].into());
        }
        for (at, event) in (0..).zip(events.split(' ')) {
            let (sign, service) = event.split_at(1);
            timeline.add_event(service, if sign == "+" { "start" } else { "die" }, at);
        }
        timeline
    };
    let up = "+db +job -job +web";
    for (command, theirs, ours, expected) in [
        ("up", up, up, ""),
        ("up", up, "+db +job +web -job", "web starts after job"),
        ("up", up, "+web +db", "web starts after db"),
        ("up", "+db +tool", "+tool +db", ""),
        ("stop", "-web -db", "-web -db -web", "web stops before db"),
        ("stop", "-db -web", "-db -web", ""),
        ("kill", "-web -db", "-db -web", ""),
    ] {
        let found = differences(command, &timeline(theirs), &timeline(ours));
        let names: Vec<&str> = found.iter().map(|it| &*it.name).collect();
        assert_eq!(names.join(", "), expected, "{command}: {ours}");
    }
}
