//! Checks that maintenance and updates change nothing but what they are aimed at.
//!
//! A seed places *bystanders* next to a server: completed jobs, tools behind a profile, stopped
//! services, containers that were never started, and containers that borrow its volume or share its
//! network namespace. The server then goes through a backup, a restore, a drain and perhaps a move,
//! while another project, with bystanders of its own, is updated and rolled back. After a move, the
//! cluster is restored on a spare host. After each step, every fact in [`Trial::differences`] must
//! hold. IDs such as U15 refer to `docs/guarantees.md`.
//!
//! No faults are injected during a command, so every command has exactly one correct outcome.

mod case;

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::cluster::{Cluster, Role};
use crate::support::{Host, PATIENCE, Ran, soak, try_until};
use case::{Bystander, Case, Project, Step};

/// Together, these seeds have each kind of bystander and each kind of step.
const SLICE: std::ops::Range<u64> = 60_199..60_201;
/// How long a job gets to start again by mistake. A later run is noticed after the next step.
const AFTERMATH: Duration = Duration::from_secs(1);
/// The file that the server writes, and that all readers see at the same path.
const DATA: &str = "/data/sub/value";
/// The command that deploys a working version of `front`.
const UPDATE: &str = "up -d --wait web owner";
/// The host that takes the manager's place in [`Step::ClusterRestore`].
const SPARE: usize = 2;

#[test]
fn are_left_alone() {
    soak::run("bystanders", SLICE, |seed| {
        let case = Case::generate(seed);
        let mut trial = Trial {
            case: &case,
            cluster: cluster_for(&case),
            manager: 0,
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

/// Returns a manager and a worker, and an empty third host if the case needs one.
fn cluster_for(case: &Case) -> Cluster {
    if !case.needs_spare_host() {
        return Cluster::of(1, 1);
    }
    let cluster = Cluster::nodes(SPARE + 1);
    for index in 0..SPARE {
        let host = cluster.host(index);
        host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    }
    cluster.init(0);
    cluster.join(1, 0, Role::Worker);
    cluster.within(PATIENCE, "both nodes are ready", || {
        let shown = cluster.host(0).wharfie("node ls --format {{.Status}}");
        (shown.stdout == "Ready\nReady\n")
            .then_some(())
            .ok_or(shown.stdout)
    });
    cluster
}

/// A case on two nodes, and what the steps so far should have led to.
struct Trial<'a> {
    case: &'a Case,
    cluster: Cluster,
    /// The host that commands run on.
    manager: usize,
    /// The node that has the server's volumes.
    home: usize,
    /// The number in [`DATA`].
    data: usize,
    /// The number in the backup.
    saved_data: usize,
    /// The version of `web` and `owner`.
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
            self.start_service(name, *bystander)?;
            for (words, code) in bystander.commands(name) {
                let words: Vec<&str> = words.iter().map(String::as_str).collect();
                exits_with(code, self.host().wharfie_with(&words))?;
            }
        }
        self.port = patiently(|| self.published_port())?;
        self.check()
    }

    /// Brings a bystander into its state, if it is a service that needs an `up` of its own.
    fn start_service(&self, name: &str, bystander: Bystander) -> Result<(), String> {
        let compose = |project: Project, verb: &str| {
            let file = match project {
                Project::App => self.case.app(),
                Project::Front => self.case.front(self.version),
            };
            let words = format!("{verb} {name}");
            exits_with(0, self.host().compose(project.name(), &file, &words)).map(drop)
        };
        match bystander {
            Bystander::Tool(project) | Bystander::NetworkSidecar(project) => {
                compose(project, "up -d")
            }
            Bystander::Stopped(project) => {
                compose(project, "up -d")?;
                let has_run = format!("grep -qx {name} /journal/runs");
                patiently(|| self.exec("app-server-1", &has_run))?;
                compose(project, "stop")
            }
            _ => Ok(()),
        }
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
            Step::Rollback => {
                let next = self.case.front(self.version + 1);
                exits_with(0, self.host().compose("front", &next, UPDATE))?;
                self.command("-p front rollback")
            }
            Step::FailedUpdate {
                failure_action,
                command,
            } => {
                self.fail_to_update("web", failure_action, command)?;
                if failure_action == "rollback" {
                    // U5: the previous version is back without another command.
                    self.check()?;
                }
                self.perform(Step::Update)
            }
            Step::FailedOwnerUpdate(command) => {
                // U4: the old container keeps running, and so do its sidecars.
                let before = self.settled_start_times()?;
                self.fail_to_update("owner", "rollback", command)?;
                self.has_restarted_nothing(&before)
            }
            Step::ClusterRestore => self.restore_cluster(),
        }
    }

    /// Deploys a broken version of a service, for which `up` must fail (U4, U5).
    fn fail_to_update(&self, service: &str, action: &str, command: &str) -> Result<(), String> {
        let (broken, words) = (
            self.case.broken_front(action),
            format!("{command} {service}"),
        );
        exits_with(1, self.host().compose("front", &broken, &words)).map(drop)
    }

    /// Replaces the manager, which must not disturb the worker's containers (V12, V13, V16).
    fn restore_cluster(&mut self) -> Result<(), String> {
        self.set_availability(0, "drain")?;
        if self.web_node == 0 {
            self.follow_web()?;
        }
        patiently(|| {
            let nodes = self.list("{{.Node}}")?;
            let is_empty = !nodes.contains(&self.cluster.name(0));
            (is_empty.then_some(())).ok_or("the drained manager still runs a container".to_owned())
        })?;
        exits_with(0, self.host().compose("batch", &case::batch(), "up -d"))?;
        let before = self.settled_start_times()?;
        let file = self.host().path("cluster.backup").display().to_string();
        self.command(&format!("cluster backup {file}"))?;
        // The hosts share their cgroups, so `power_off` could kill a container that has moved away.
        self.cluster.kill(0);
        self.cluster.unplug(0);
        self.manager = SPARE;
        let address = self.cluster.address(SPARE);
        self.command(&format!(
            "cluster restore --advertise-addr {address} {file}"
        ))?;
        // `up` is refused until the worker has connected.
        let (front, up) = (self.case.front(self.version), "up -d --no-recreate web");
        patiently(|| exits_with(0, self.host().compose("front", &front, up)))?;
        self.has_restarted_nothing(&before)?;
        self.command("-p batch down -t 0")
    }

    /// Formats each running container of the two projects.
    fn list(&self, format: &str) -> Result<Vec<String>, String> {
        let mut lines = Vec::new();
        for project in [Project::App, Project::Front] {
            let words = format!("-p {} ps --format {format}", project.name());
            let output = exits_with(0, self.host().wharfie(&words))?;
            lines.extend(output.lines().map(str::to_owned));
        }
        Ok(lines)
    }

    /// Like [`Self::start_times`], but first waits for the end of a drain, during which an old
    /// container runs next to its replacement.
    fn settled_start_times(&self) -> Result<Vec<(String, Value)>, String> {
        patiently(|| {
            let names = self.list("{{.Name}}")?;
            let are_unique = BTreeSet::from_iter(&names).len() == names.len();
            (are_unique.then_some(())).ok_or(format!("a container runs twice: {names:?}"))
        })?;
        self.check()?;
        self.start_times()
    }

    /// Returns the running containers of all nodes, each with the time at which it started.
    fn start_times(&self) -> Result<Vec<(String, Value)>, String> {
        let names = exits_with(0, self.host().wharfie("container ls --format {{.Names}}"))?;
        let with_time = |name: &str| (name.to_owned(), self.state(name)["StartedAt"].clone());
        Ok(names.lines().map(with_time).collect())
    }

    /// Fails unless these containers are still running, and have not started again.
    fn has_restarted_nothing(&self, before: &[(String, Value)]) -> Result<(), String> {
        sleep(AFTERMATH);
        patiently(|| {
            let now = self.start_times()?;
            match before.iter().find(|container| !now.contains(container)) {
                Some((name, _)) => Err(format!("{name} was stopped, restarted or replaced")),
                None => Ok(()),
            }
        })
    }

    /// Waits until a drain has moved `web`. Its port moves too, and may get another number.
    fn follow_web(&mut self) -> Result<(), String> {
        self.web_node = 1 - self.web_node;
        let line = format!("{}\n", self.cluster.name(self.web_node));
        patiently(|| {
            let ran = self.host().wharfie("-p front ps --format {{.Node}} web");
            let nodes = exits_with(0, ran)?;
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
        self.command(&format!("volume restore -y app_data {file}"))?;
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
            match *bystander {
                Bystander::Migration(_) => runs.push(name.as_str()),
                Bystander::Job(_, code) => {
                    runs.push(name.as_str());
                    let expected = format!("exited {code}");
                    compare(
                        &format!("the state of {name}"),
                        &expected,
                        Ok(self.outcome(name)),
                    );
                }
                Bystander::Created(_) => {
                    compare(
                        &format!("the state of {name}"),
                        "created 0",
                        Ok(self.outcome(name)),
                    );
                }
                // K10, U15: only the user starts these again.
                Bystander::Tool(project) | Bystander::Stopped(project) => {
                    runs.push(name.as_str());
                    let found = status(&self.state(&project.container(name)));
                    compare(&format!("the state of {name}"), "exited", Ok(found));
                }
                // L3, V8: a sidecar follows its owner. The hosts share a kernel, so the number of a
                // namespace is unique across them.
                Bystander::NetworkSidecar(project) => {
                    let network = |service: &str| {
                        self.exec(&project.container(service), "readlink /proc/self/ns/net")
                    };
                    let fact = format!("the network namespace of {name}");
                    match network(project.owner()) {
                        Ok(expected) => compare(&fact, expected.trim(), network(name.as_str())),
                        Err(error) => compare(&fact, "that of a running owner", Err(error)),
                    }
                }
                Bystander::Sidecar | Bystander::Borrower { .. } => {}
            }
        }
        // K12, U15, V9: nothing runs twice.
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
        exits_with(0, self.host().compose("front", &file, UPDATE)).map(drop)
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

    /// Returns the status and the exit code of a container.
    fn outcome(&self, container: &str) -> String {
        let state = self.state(container);
        format!("{} {}", status(&state), state["ExitCode"])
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
        self.cluster.host(self.manager)
    }
}

fn status(state: &Value) -> String {
    state["Status"].as_str().unwrap_or("missing").to_owned()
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
