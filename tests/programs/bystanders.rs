//! Checks that maintenance and updates change nothing but what they are aimed at.
//!
//! A seed places *bystanders* next to a server: completed jobs, containers that were never started,
//! and containers that borrow its volume. The server then goes through a backup, a restore, a drain
//! and perhaps a move, while another service, with a port from a range, is updated. After each
//! step, every fact in [`Trial::differences`] must hold.
//!
//! No faults are injected, so every command has exactly one correct outcome.

mod case;

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::cluster::Cluster;
use crate::support::{Host, PATIENCE, Ran, soak, try_until};
use case::{Bystander, Case, Step};

/// Together, these seeds have each kind of bystander and each kind of step.
const SLICE: std::ops::Range<u64> = 10_059..10_061;
/// How long a job gets to start again by mistake. A later run is noticed after the next step.
const AFTERMATH: Duration = Duration::from_secs(1);
/// The file that the server writes, and that all readers see at the same path.
const DATA: &str = "/data/sub/value";

#[test]
fn are_left_alone() {
    soak::run("bystanders", SLICE, |seed| {
        let case = Case::generate(seed);
        let mut trial = Trial {
            case: &case,
            cluster: Cluster::of(1, 1),
            home: 0,
            data: 0,
            saved_data: 0,
            version: 0,
            web_node: 0,
            port: String::new(),
        };
        trial.run().map_err(|fault| format!("{case:#?}\n{fault}"))
    });
}

/// A case on two nodes, and what the steps so far should have led to.
struct Trial<'a> {
    case: &'a Case,
    cluster: Cluster,
    /// The node that has the server's volumes.
    home: usize,
    /// The number in [`DATA`].
    data: usize,
    /// The number in the backup.
    saved_data: usize,
    /// The version of `web`.
    version: usize,
    /// The node that runs `web`, and therefore has its port.
    web_node: usize,
    /// The host port that `web` got on that node.
    port: String,
}

impl Trial<'_> {
    fn run(&mut self) -> Result<(), String> {
        let case = self.case;
        (self.set_up()).map_err(|fault| format!("at the start: {fault}"))?;
        for (number, step) in (1..).zip(&case.steps) {
            (self.play(number, *step)).map_err(|fault| format!("in {step:?}: {fault}"))?;
        }
        self.tear_down()
    }

    fn set_up(&mut self) -> Result<(), String> {
        // Standalone containers run on the manager, so the volumes have to start there.
        self.set_availability(1, "drain")?;
        let app = self.case.app();
        exits_with(0, self.host().compose("app", &app, "up -d"))?;
        self.deploy()?;
        self.write()?;
        self.set_availability(1, "active")?;
        for (name, bystander) in &self.case.bystanders {
            for (words, code) in bystander.commands(name) {
                let words: Vec<&str> = words.iter().map(String::as_str).collect();
                exits_with(code, self.host().wharfie_with(&words))?;
            }
        }
        self.port = patiently(|| self.published_port())?;
        self.check()
    }

    fn play(&mut self, number: usize, step: Step) -> Result<(), String> {
        self.perform(step)?;
        self.check()?;
        sleep(AFTERMATH);
        // A reader that is left with an old copy of the data does not see a new write.
        self.data = number;
        self.write()?;
        self.check()
    }

    fn perform(&mut self, step: Step) -> Result<(), String> {
        let file = self.host().path("backup").display().to_string();
        match step {
            Step::Backup(command) => {
                self.saved_data = self.data;
                self.command(&format!("{command} {file}"))
            }
            Step::Restore => {
                self.data = self.saved_data;
                self.restore(&file)
            }
            Step::Move => {
                self.home = 1 - self.home;
                let node = self.cluster.name(self.home);
                self.command(&format!("volume move app_data app_journal {node}"))
            }
            Step::Drain => {
                self.set_availability(self.home, "drain")?;
                patiently(|| {
                    // As in Docker, `Running` is also true for a container that waits to restart.
                    let is_running = self.state("app-server-1")["Pid"] != 0;
                    let fault = "the server still runs on the drained node";
                    (!is_running).then_some(()).ok_or(fault.to_owned())
                })?;
                sleep(AFTERMATH);
                if self.web_node == self.home {
                    self.follow_web()?;
                }
                self.set_availability(self.home, "active")
            }
            Step::Update => {
                self.version += 1;
                self.deploy()
            }
            Step::Rollback => self.roll_back(),
            Step::FailedUpdate {
                failure_action,
                command,
            } => {
                let broken = self.case.broken_front(failure_action);
                exits_with(1, self.host().compose("front", &broken, command))?;
                self.perform(Step::Update)
            }
        }
    }

    /// Rolls an update of `web` back, which must not rerun a tool that has exited.
    fn roll_back(&self) -> Result<(), String> {
        let up = |version: usize, words: &str| {
            let file = self.case.front(version);
            exits_with(0, self.host().compose("front", &file, words))
        };
        up(self.version, "up -d tool")?;
        let exited = || {
            let state = self.state("front-tool-1");
            let fault = format!("the tool has not exited: {state}");
            (state["Status"] == "exited").then_some(state).ok_or(fault)
        };
        let before = patiently(exited)?;
        up(self.version + 1, "up -d --wait web")?;
        self.command("-p front rollback")?;
        sleep(AFTERMATH);
        let is_untouched = exited()?["StartedAt"] == before["StartedAt"];
        (is_untouched.then_some(())).ok_or("the tool has run again".to_owned())
    }

    /// Waits until a drain has moved `web`. Its port moves too, and may get another number.
    fn follow_web(&mut self) -> Result<(), String> {
        self.web_node = 1 - self.web_node;
        let line = format!("{}\n", self.cluster.name(self.web_node));
        patiently(|| {
            let nodes = exits_with(0, self.host().wharfie("-p front ps --format {{.Node}}"))?;
            let has_moved = nodes == line.repeat(self.case.replicas);
            (has_moved.then_some(())).ok_or(format!("`web` runs on:\n{nodes}"))
        })?;
        self.port = patiently(|| self.published_port())?;
        Ok(())
    }

    /// Restores the data, which must not be replaced under a running container.
    fn restore(&self, file: &str) -> Result<(), String> {
        let started_at = |reader: &String| self.state(reader)["StartedAt"].clone();
        let readers = self.case.readers();
        let before: Vec<Value> = readers.iter().map(started_at).collect();
        self.command(&format!("volume restore app_data {file}"))?;
        for (reader, before) in readers.iter().zip(&before) {
            patiently(|| {
                let fault = format!("{reader} was not restarted for the restore");
                (started_at(reader) != *before).then_some(()).ok_or(fault)
            })?;
        }
        Ok(())
    }

    /// Waits until every fact holds. A job that has run twice stays in the journal, so waiting
    /// cannot hide it.
    fn check(&self) -> Result<(), String> {
        patiently(|| {
            let differences = self.differences();
            (differences.is_empty().then_some(())).ok_or(differences.join("\n"))
        })
    }

    /// Describes each fact that does not hold at the moment.
    fn differences(&self) -> Vec<String> {
        let mut differences = Vec::new();
        let mut compare = |fact: &str, expected: &str, found: Result<String, String>| {
            let found = found.unwrap_or_else(|error| error);
            let found = found.trim();
            if found != expected {
                differences.push(format!("{fact}: expected `{expected}`, found `{found}`"));
            }
        };
        let mut runs = Vec::new();
        for (name, bystander) in &self.case.bystanders {
            if matches!(bystander, Bystander::Migration(_) | Bystander::Job(..)) {
                runs.push(name.as_str());
            }
            let expected = match bystander {
                Bystander::Job(_, code) => format!("exited {code}"),
                Bystander::Created(_) => "created 0".to_owned(),
                Bystander::Migration(_) | Bystander::Sidecar | Bystander::Borrower { .. } => {
                    continue;
                }
            };
            let state = self.state(name);
            let status = state["Status"].as_str().unwrap_or("missing");
            let found = format!("{status} {}", state["ExitCode"]);
            compare(&format!("the state of {name}"), &expected, Ok(found));
        }
        runs.sort_unstable();
        let journal = self.exec("app-server-1", "touch /journal/runs && sort /journal/runs");
        compare("the runs of the jobs", &runs.join("\n"), journal);
        let data = self.data.to_string();
        for reader in self.case.readers() {
            let found = self.exec(&reader, &format!("cat {DATA}"));
            compare(&format!("the data in {reader}"), &data, found);
        }
        compare("the published port", &self.port, self.published_port());
        let url = format!(
            "http://{}:{}/",
            self.cluster.address(self.web_node),
            self.port
        );
        let response = self.cluster.switch().get(&url);
        compare(&url, &self.version.to_string(), response);
        differences
    }

    fn tear_down(&self) -> Result<(), String> {
        let names = self.host().wharfie("container ls -a --format {{.Names}}");
        for name in exits_with(0, names)?.lines() {
            if name.starts_with("by") {
                self.command(&format!("container rm -f {name}"))?;
            }
        }
        self.command("-p front down -t 0")?;
        self.command("-p app down -v -t 0")
    }

    fn deploy(&self) -> Result<(), String> {
        let file = self.case.front(self.version);
        exits_with(0, self.host().compose("front", &file, "up -d --wait")).map(drop)
    }

    fn write(&self) -> Result<(), String> {
        let script = format!("mkdir -p /data/sub && echo {} >{DATA}", self.data);
        patiently(|| self.exec("app-server-1", &script)).map(drop)
    }

    fn published_port(&self) -> Result<String, String> {
        let address = exits_with(0, self.host().wharfie("-p front port web 80"))?;
        let (_, port) = address.rsplit_once(':').ok_or("`port` printed no port")?;
        Ok(port.trim().to_owned())
    }

    fn set_availability(&self, node: usize, availability: &str) -> Result<(), String> {
        let node = self.cluster.name(node);
        self.command(&format!("node update --availability {availability} {node}"))
    }

    /// Returns the state of a container, or `null` if it does not exist.
    fn state(&self, container: &str) -> Value {
        self.host().inspect(container)["State"].clone()
    }

    fn exec(&self, container: &str, script: &str) -> Result<String, String> {
        let words = ["container", "exec", container, "sh", "-c", script];
        exits_with(0, self.host().wharfie_with(&words))
    }

    fn command(&self, words: &str) -> Result<(), String> {
        exits_with(0, self.host().wharfie(words)).map(drop)
    }

    /// Returns the manager.
    fn host(&self) -> &Host {
        self.cluster.host(0)
    }
}

/// Returns the output of a command, if it has exited with this code.
fn exits_with(code: i32, ran: Ran) -> Result<String, String> {
    if ran.code == code {
        Ok(ran.stdout)
    } else {
        Err(format!("expected exit code {code}: {ran}"))
    }
}

fn patiently<T>(check: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    try_until(Instant::now() + PATIENCE, check)
}
