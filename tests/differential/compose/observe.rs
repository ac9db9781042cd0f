//! Collects what a user can observe after a command.
//!
//! | Fact | Meaning |
//! |---|---|
//! | `exit code`, `output …` | The command's result. The output of `run` and `exec` is a probe. |
//! | `NAME: created`, `NAME: started` | The number of the command that last did this. |
//! | `NAME: predecessor` | The state of an older container that still has the same name. |
//! | `NAME: env A`, … | What the container's program printed when it started. |
//! | `NAME: files /data` | The marker files in a directory. Unless the container is running, `cp` reads them. |
//! | `NAME: resolves db`, `NAME: reached at …` | See [`reach`]. |
//! | `volume NAME`, `network NAME` | The object exists. |
//!
//! After each start, a container gets a marker file in each of its directories. The markers that a
//! container sees later show which data it shares, and which data has survived.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, SystemTime};

use serde_json::Value;

use super::case::{Invocation, PROJECT};
use super::order::Timeline;
use super::{definition, reach};
use crate::engine::Engine;
use crate::probe::{Facts, without_ids};
use crate::support::{Host, Ran, eventually};

/// Where the generated services mount something, and `/tmp` for the container's own layer.
const DIRECTORIES: [&str; 7] = [
    "/data",
    "/data/inner",
    "/cache",
    "/state",
    "/host",
    "/scratch",
    "/tmp",
];

/// What a command printed, and what there was to observe after it.
pub(super) struct Outcome {
    pub(super) ran: Ran,
    pub(super) facts: Facts,
    /// The [`definition`] of each container, by name.
    pub(super) definitions: BTreeMap<String, String>,
    /// The name of each mounted volume, by container name and mount point.
    pub(super) volumes: BTreeMap<(String, String), String>,
    pub(super) timeline: Timeline,
}

pub(super) struct Observer<'a> {
    host: &'a Host,
    engine: &'a Engine,
    /// The number of the current command, from 1.
    command: usize,
    /// When the previous command had been observed.
    since: SystemTime,
    /// The history of each container, by ID.
    known: BTreeMap<String, History>,
}

#[derive(Default)]
struct History {
    created: usize,
    started: usize,
    started_at: Value,
    /// Whether an earlier command has left it waiting for a dependency.
    is_waiting: bool,
}

/// A container that has nothing left to do by itself.
struct Settled {
    described: Value,
    probe: Facts,
}

impl<'a> Observer<'a> {
    pub(super) fn new(host: &'a Host, engine: &'a Engine) -> Self {
        Self {
            host,
            engine,
            command: 0,
            since: SystemTime::now(),
            known: BTreeMap::new(),
        }
    }

    pub(super) fn observe(&mut self, invocation: &Invocation, ran: Ran) -> Outcome {
        self.command += 1;
        let mut facts = result(invocation, &ran);
        let settled = eventually("the containers settle", || {
            (self.settled(&ran)).inspect_err(|_| std::thread::sleep(Duration::from_millis(100)))
        });
        let mut containers: BTreeMap<String, Settled> = BTreeMap::new();
        // The newest container is listed first.
        for container in settled {
            let name = self.record(&container.described);
            let history = self
                .known
                .get_mut(text(&container.described["Id"]))
                .unwrap();
            history.is_waiting = container.described["State"]["Status"] == "restarting";
            if let Entry::Vacant(entry) = containers.entry(name.clone()) {
                entry.insert(container);
            } else {
                let state = text(&container.described["State"]["Status"]);
                facts.set(format!("{name}: predecessor"), state);
            }
        }
        for (name, container) in &containers {
            for (fact, value) in self.describe(container).0 {
                facts.set(format!("{name}: {fact}"), value);
            }
        }
        for (name, container) in &containers {
            self.mark(name, &container.described);
        }
        self.add_objects(&mut facts);
        let mut volumes = BTreeMap::new();
        for (name, Settled { described, .. }) in &containers {
            for mount in described["Mounts"].as_array().into_iter().flatten() {
                if mount["Type"] == "volume" {
                    let place = (name.clone(), text(&mount["Destination"]).to_owned());
                    volumes.insert(place, text(&mount["Name"]).to_owned());
                }
            }
        }
        let definitions = (containers.into_iter())
            .map(|(name, container)| (name, definition::of(&container.described)))
            .collect();
        let timeline = Timeline::read(self.engine, self.since);
        self.since = SystemTime::now();
        Outcome {
            ran,
            facts,
            definitions,
            volumes,
            timeline,
        }
    }

    fn settled(&self, ran: &Ran) -> Result<Vec<Settled>, String> {
        if !ran.stderr.contains(" job failed") {
            return self.settled_containers(ran);
        }
        self.check_stack_is_idle()?;
        // A health check that passes may let further containers start.
        self.settled_containers(ran)?;
        self.check_stack_is_idle()?;
        self.settled_containers(ran)
    }

    fn settled_containers(&self, ran: &Ran) -> Result<Vec<Settled>, String> {
        let listed = self.engine.get("/containers/json?all=1")?;
        let mut summaries = listed.as_array().into_iter().flatten();
        let is_any_paused = summaries.any(|summary| summary["State"] == "paused");
        let settle = |summary: &Value| {
            let id = text(&summary["Id"]);
            let described = self.engine.get(&format!("/containers/{id}/json"))?;
            let state = &described["State"];
            let probe = match text(&state["Status"]) {
                _ if state["Running"] == true && state["Health"]["Status"] == "starting" => None,
                "running" => current_probe(&self.engine.logs(id)?, &state["Pid"]),
                "removing" => None,
                // After a failure or a pause, a container may be waiting for a dependency.
                "restarting" if has_succeeded(ran) && !is_any_paused => {
                    let was_waiting = self.known.get(id).is_some_and(|it| it.is_waiting);
                    (was_waiting && self.check_stack_is_idle().is_ok()).then(Facts::default)
                }
                _ => Some(Facts::default()),
            };
            let probe = probe.ok_or_else(|| format!("{}: {state}", described["Name"]))?;
            Ok(Settled { described, probe })
        };
        listed.as_array().unwrap().iter().map(settle).collect()
    }

    /// wharfie reports a failed migration at once, and keeps deploying the other services.
    fn check_stack_is_idle(&self) -> Result<(), String> {
        let stack = self.engine.get(&format!("/x/stacks/{PROJECT}"))?;
        let mut services = stack["services"].as_array().into_iter().flatten();
        let busy = services.find(|it| it["phase"] == "progressing" || it["phase"] == "removing");
        busy.map_or(Ok(()), |service| Err(service.to_string()))
    }

    /// Updates a container's history, and returns a name for it that is the same on both sides.
    fn record(&mut self, described: &Value) -> String {
        let id = text(&described["Id"]).to_owned();
        let history = self.known.entry(id).or_insert_with(|| History {
            created: self.command,
            ..History::default()
        });
        let started_at = &described["State"]["StartedAt"];
        if *started_at != history.started_at && !text(started_at).starts_with("0001") {
            history.started = self.command;
            history.started_at = started_at.clone();
        }
        let name = text(&described["Name"]).trim_start_matches('/');
        match name.split_once("-run-") {
            Some((service, _random)) => format!("{service}-run-{}", history.created),
            None => name.to_owned(),
        }
    }

    fn describe(&self, Settled { described, probe }: &Settled) -> Facts {
        let history = &self.known[text(&described["Id"])];
        let state = &described["State"];
        let mut facts = probe.clone();
        facts.set("created", history.created.to_string());
        facts.set("started", history.started.to_string());
        facts.set("state", text(&state["Status"]));
        let policy = text(&described["HostConfig"]["RestartPolicy"]["Name"]);
        facts.set("restart", if policy.is_empty() { "no" } else { policy });
        if state["Status"] == "exited" {
            facts.set("exit code", state["ExitCode"].to_string());
        }
        for (key, value) in described["Config"]["Labels"].as_object().unwrap() {
            let own = key.strip_prefix("com.docker.compose.");
            let is_compared = ["project", "service", "oneoff", "container-number"];
            if own.is_none_or(|own| is_compared.contains(&own)) {
                facts.set(format!("label {key}"), text(value));
            }
        }
        if state["Status"] == "running" {
            let pid = state["Pid"].as_u64().unwrap();
            for directory in DIRECTORIES {
                add_files(&mut facts, pid, directory);
            }
            reach::add_names(&mut facts, pid);
            reach::add_ports(&mut facts, self.host, described);
        } else {
            self.add_copied_files(&mut facts, text(&described["Id"]));
        }
        facts
    }

    /// Adds the markers that `cp` finds in the volumes of a container that is not running.
    fn add_copied_files(&self, facts: &mut Facts, id: &str) {
        for directory in ["/data", "/state"] {
            let request = format!("GET /containers/{id}/archive?path={directory}");
            let Ok(archive) = self.engine.send(&request, b"") else {
                continue;
            };
            // Markers are empty, so the archive consists of headers, which begin with the name.
            let names = (archive.chunks(512)).filter_map(|it| it.split(|byte| *byte == 0).next());
            let mut markers: Vec<_> = names.map(String::from_utf8_lossy).collect();
            markers.retain(|name| name.contains('@'));
            markers.sort();
            facts.set(format!("files {directory}"), markers.join(" "));
        }
    }

    fn mark(&self, name: &str, described: &Value) {
        let is_new = self.known[text(&described["Id"])].started == self.command;
        if is_new && described["State"]["Status"] == "running" {
            let pid = &described["State"]["Pid"];
            for directory in DIRECTORIES {
                // A directory that is missing or read-only shows by its lack of markers.
                let marker = format!("/proc/{pid}/root{directory}/{name}@{}", self.command);
                let _ = fs::write(marker, "");
            }
        }
    }

    fn add_objects(&self, facts: &mut Facts) {
        let volumes = self.engine.get("/volumes").unwrap();
        let networks = self.engine.get("/networks").unwrap();
        for (kind, objects) in [("volume", &volumes["Volumes"]), ("network", &networks)] {
            for object in objects.as_array().into_iter().flatten() {
                let name = text(&object["Name"]);
                if !is_anonymous(name) {
                    facts.set(format!("{kind} {name}"), "exists");
                }
            }
        }
    }
}

pub(super) fn is_anonymous(volume: &str) -> bool {
    volume.len() == 64
}

/// Returns the probe that the process `pid` printed, if it is a server. Other programs exit soon.
fn current_probe(log: &str, pid: &Value) -> Option<Facts> {
    let mut probe = Facts::parse(log)?;
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let start_time = stat.split(' ').nth(21)?;
    (probe.0.remove("start time")? == start_time).then_some(probe)
}

/// Returns whether the command did its work. With `run` and `exec`, the program may exit with 7.
fn has_succeeded(ran: &Ran) -> bool {
    [0, 7].contains(&ran.code)
}

fn result(invocation: &Invocation, ran: &Ran) -> Facts {
    let mut facts = Facts::default();
    facts.set("exit code", ran.code.to_string());
    match invocation.command() {
        "run" | "exec" => add_program_output(&mut facts, invocation, ran),
        "config" if ran.code == 0 => {
            let project = serde_json::from_str(&ran.stdout).unwrap();
            flatten(&mut facts, "output: ", &project);
        }
        "ps" | "port" => {
            let mut lines: Vec<&str> = ran.stdout.split_whitespace().collect();
            lines.sort_unstable();
            facts.set("output", lines.join(" "));
        }
        _ => {}
    }
    facts
}

/// Adds the probe that `run` or `exec` printed, or whatever it printed instead.
fn add_program_output(facts: &mut Facts, invocation: &Invocation, ran: &Ran) {
    let Some(probe) = Facts::parse(&ran.stdout) else {
        // Otherwise, a fault of the probe would look like agreement.
        assert!(
            invocation.has("-d") || !has_succeeded(ran),
            "`{invocation}` ran its program, but printed no complete probe:\n{}",
            ran.stdout
        );
        return facts.set("output", without_ids(ran.stdout.trim()));
    };
    for (fact, value) in probe.0 {
        facts.set(format!("output: {fact}"), value);
    }
}

fn flatten(facts: &mut Facts, path: &str, value: &Value) {
    match value {
        Value::Object(entries) if !entries.is_empty() => {
            for (key, value) in entries {
                flatten(facts, &format!("{path}/{key}"), value);
            }
        }
        Value::Array(items) if items.iter().any(Value::is_object) => {
            for (index, item) in items.iter().enumerate() {
                flatten(facts, &format!("{path}/{index}"), item);
            }
        }
        _ => facts.set(path, value.to_string()),
    }
}

fn add_files(facts: &mut Facts, pid: u64, directory: &str) {
    let path = format!("/proc/{pid}/root{directory}");
    let (Ok(entries), Ok(metadata)) = (fs::read_dir(&path), fs::metadata(&path)) else {
        return;
    };
    let mut names: Vec<String> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    facts.set(format!("files {directory}"), names.join(" "));
    let (uid, gid, mode) = (metadata.uid(), metadata.gid(), metadata.mode() & 0o7777);
    facts.set(
        format!("owner {directory}"),
        format!("{uid}:{gid} {mode:o}"),
    );
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}
