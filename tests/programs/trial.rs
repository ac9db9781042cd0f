//! Runs the steps of a plan on the hosts of a lab, and checks each step's promises.
//!
//! ```text
//! up ─► for each step: act ─► replicas are ready ─► client is served ─► judge ─► down
//! ```

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use crate::judge::{self, Ledger};
use crate::lab::Lab;
use crate::plan::{Action, Keys, Method, Plan, Requests, Step, Storage};
use crate::programs::{Kind, Route};
use crate::stack::{Container, Stack, succeeded};
use crate::support::{PATIENCE, binary};

/// How many requests in a row must succeed for the client to count as served: two for each replica.
const STREAK: usize = 6;

struct Trial<'a> {
    lab: &'a mut Lab,
    plan: &'a Plan,
    stack: Stack<'a>,
    /// The version that is deployed. Versions count from 1.
    version: u32,
    /// How many replicas should be running.
    replicas: usize,
    /// The host that is drained.
    drained: Option<usize>,
    /// The length of the journal before and after the backup.
    backup: Range<usize>,
    ledger: Ledger,
    /// Whether the program has had a reason to recover from a crash.
    has_crashed: bool,
}

/// Runs a plan. Describes what happened in each step, or else the promise that was broken.
pub(crate) fn run(lab: &mut Lab, plan: &Plan, seed: u64) -> Result<String, String> {
    for image in plan.cell.program.images {
        lab.import(image);
    }
    let mount_points = lab.mount_points();
    let mut trial = Trial {
        stack: Stack::new(lab, plan, seed),
        lab,
        plan,
        version: 1,
        replicas: plan.cell.replicas,
        drained: None,
        backup: 0..0,
        ledger: Ledger::default(),
        has_crashed: false,
    };
    (trial.start()).map_err(|fault| trial.explain("the first `up`", &fault))?;
    let mut account = String::new();
    for (number, step) in (1..).zip(&plan.steps) {
        let (start, clock) = (trial.now(), Instant::now());
        let name = format!("step {number} ({step})");
        (trial.step(step)).map_err(|fault| trial.explain(&name, &fault))?;
        let during = &trial.stack.journal()[start..];
        let failed = during.iter().filter(|request| !request.is_ok).count();
        let (count, seconds) = (during.len(), clock.elapsed().as_secs());
        account += &format!("\n  {step}\n    {failed} of {count} requests failed in {seconds} s");
    }
    (trial.finish(&mount_points)).map_err(|fault| format!("In `down`: {fault}"))?;
    Ok(account)
}

impl Trial<'_> {
    fn start(&mut self) -> Result<(), String> {
        self.deploy()?;
        self.wait_for_replicas()?;
        // A JVM compiles its client first, which takes long on a busy machine.
        wait_at_most(5 * PATIENCE, "the client starts", || {
            require(self.now() > 0, || "its journal is empty".to_owned())
        })?;
        self.wait_for_answers()
    }

    fn step(&mut self, step: &Step) -> Result<(), String> {
        let before = self.stack.containers(self.lab)?;
        let bystanders = self.bystanders(&before);
        // The highest host is a worker, if any worker has a replica.
        let replicas = before.iter().filter(|it| it.slot().is_some());
        let target = replicas.max_by_key(|it| it.host);
        let (start, clock) = (self.now(), Instant::now());
        self.act(step, target)?;
        let step = self.plan.after(*step, clock.elapsed());
        if step.keys == Some(Keys::Forgotten) {
            self.wait_for_replicas()?;
            self.ledger.forget(self.now() + 1);
        }
        self.has_crashed |= step.keys == Some(Keys::Recovered);

        self.wait_for_replicas()?;
        if matches!(step.requests, Requests::Suspended(_)) {
            return Ok(());
        }
        self.wait_for_answers()?;
        judge::requests(step.requests, &self.stack.journal()[start..])?;
        let is_off = matches!(step.action, Action::Reboot | Action::PowerFailure)
            && target.is_some_and(|it| it.host == 0);
        if !is_off && self.bystanders(&before) != bystanders {
            return Err("the client or the proxy was restarted".to_owned());
        }
        self.check_keys()?;
        self.check_shutdowns()
    }

    fn finish(&self, mount_points: &[String]) -> Result<(), String> {
        self.wharfie("down --volumes")?;
        wait("nothing is left on the hosts", || {
            let hosts = 0..self.lab.cluster.count();
            let left: String =
                (hosts.map(|host| self.lab.cluster.host(host).leftovers())).collect();
            require(left.is_empty(), || left)?;
            let now = self.lab.mount_points();
            require(now == mount_points, || {
                format!("the mounts were {mount_points:?}, and are {now:?}")
            })
        })
    }

    // ---- acting

    fn act(&mut self, step: &Step, target: Option<&Container>) -> Result<(), String> {
        let host = || target.unwrap().host;
        match step.action {
            Action::Update => {
                self.version += 1;
                self.deploy()
            }
            Action::Rollback => {
                self.version -= 1;
                self.wharfie("rollback server")
            }
            Action::Scale(count) => {
                self.replicas = count;
                self.wharfie(&format!("scale server={count}"))
            }
            Action::Drain => self.drain(host(), step.requests),
            Action::Activate => {
                self.replicas = self.plan.cell.replicas;
                let host = self.drained.take().unwrap();
                self.wharfie(&format!("node update --availability active node{host}"))
            }
            Action::MoveVolume => self.move_volume(target.unwrap()),
            Action::RestartAgent => {
                self.lab.cluster.kill(host());
                self.lab.cluster.start(host());
                self.wait_for_node(host(), "Ready")
            }
            Action::Reboot => self.reboot(host()),
            Action::PowerFailure => self.cut_power(host()),
            Action::Backup(method) => self.back_up(method),
            Action::Restore => self.restore(),
        }
    }

    fn deploy(&self) -> Result<(), String> {
        self.stack.define(self.version);
        self.wharfie("up --detach --wait")
    }

    fn drain(&mut self, host: usize, promise: Requests) -> Result<(), String> {
        if matches!(promise, Requests::Suspended(_)) {
            let on_host = self.servers()?.iter().filter(|it| it.host == host).count();
            self.replicas -= if self.keeps_quorum() {
                on_host.min(1)
            } else {
                on_host
            };
        }
        self.drained = Some(host);
        self.wharfie(&format!("node update --availability drain node{host}"))
    }

    /// Returns whether a drain stops only one replica, and leaves the others on their node. That is the
    /// default for three replicas with `{{.Task.Slot}}` in their mounts.
    fn keeps_quorum(&self) -> bool {
        self.stack.shards() == 3
            && matches!(
                self.plan.storage,
                Some(Storage::NamedVolume | Storage::BindMount)
            )
    }

    /// Moves a replica's volume to the other worker.
    fn move_volume(&self, replica: &Container) -> Result<(), String> {
        let other = if replica.host == 1 { 2 } else { 1 };
        let volume = self.stack.volume(replica.slot().unwrap());
        self.wharfie(&format!("volume move {volume} node{other}"))?;
        wait("the replica follows its volume", || {
            let servers = self.servers()?;
            let has_moved = |it: &Container| it.name == replica.name && it.host == other;
            require(servers.iter().any(has_moved), || format!("{servers:?}"))
        })
    }

    fn reboot(&mut self, index: usize) -> Result<(), String> {
        let host = self.lab.cluster.host(index);
        succeeded(host.shell(&format!(
            "WHARFIE_DATA_ROOT={} WHARFIE_EXEC_ROOT={} {} agent stop --containers",
            host.path("data").display(),
            host.path("run").display(),
            binary()
        )))?;
        self.lab.power_off(index);
        self.lab.power_on(index);
        self.wait_for_node(index, "Ready")
    }

    fn cut_power(&mut self, host: usize) -> Result<(), String> {
        self.lab.power_off(host);
        if host != 0 {
            self.wait_for_node(host, "Down")?;
            if self.plan.storage.is_none() {
                // A program without files fails over, and does not need the host to return.
                self.wait_for_replicas()?;
            }
        }
        self.lab.power_on(host);
        self.wait_for_node(host, "Ready")
    }

    fn back_up(&mut self, method: Method) -> Result<(), String> {
        let start = self.now();
        for slot in 1..=self.stack.shards() {
            let (volume, file) = (self.stack.volume(slot), self.archive(slot));
            let command = match method {
                Method::Volume => format!("volume backup {volume} {file}"),
                Method::Paused => format!("volume backup --pause {volume} {file}"),
                Method::Cluster => format!("cluster backup --volumes {file}"),
            };
            let _ = std::fs::remove_file(&file);
            // With backup commands, a backup is refused if the program replaces a file meanwhile.
            wait("a backup succeeds", || match self.wharfie(&command) {
                Err(refusal) if refusal.contains("while the volume was") => Err(refusal),
                outcome => Ok(outcome),
            })??;
        }
        self.backup = start..self.now();
        // Restored from this backup, the files are like those after a power failure.
        self.has_crashed |= method == Method::Paused;
        Ok(())
    }

    fn restore(&mut self) -> Result<(), String> {
        let start = self.now();
        for slot in 1..=self.stack.shards() {
            let (volume, file) = (self.stack.volume(slot), self.archive(slot));
            self.wharfie(&format!("volume restore -y {volume} {file}"))?;
        }
        self.ledger.restore(self.backup.clone(), start..self.now());
        Ok(())
    }

    fn archive(&self, slot: usize) -> String {
        let path = self.lab.manager().path(&format!("backup-{slot}"));
        path.display().to_string()
    }

    fn wharfie(&self, words: &str) -> Result<(), String> {
        succeeded(self.stack.wharfie(self.lab, words)).map(drop)
    }

    // ---- observing

    /// Returns the length of the journal.
    fn now(&self) -> usize {
        self.stack.journal().len()
    }

    fn servers(&self) -> Result<Vec<Container>, String> {
        let mut containers = self.stack.containers(self.lab)?;
        containers.retain(|container| container.slot().is_some());
        Ok(containers)
    }

    /// Returns the process IDs of the client and the proxy.
    fn bystanders(&self, containers: &[Container]) -> Vec<Option<u64>> {
        let bystanders = containers.iter().filter(|it| it.slot().is_none());
        (bystanders.map(|it| self.lab.cluster.pid_of(0, &it.name))).collect()
    }

    fn wait_for_node(&self, host: usize, status: &str) -> Result<(), String> {
        wait(&format!("node{host} is {status}"), || {
            let nodes = self.lab.cluster.nodes_seen_by(0)?;
            let name = self.lab.cluster.name(host);
            let node = nodes.iter().find(|node| node.hostname == name).unwrap();
            require(node.status.starts_with(status), || format!("{node:?}"))
        })
    }

    fn wait_for_replicas(&self) -> Result<(), String> {
        wait(&format!("{} replicas are ready", self.replicas), || {
            let servers = self.servers()?;
            let is_right = |it: &Container| {
                it.is_ready
                    && it.version == Some(self.version)
                    && (Some(it.host) != self.drained || self.keeps_quorum())
            };
            let are_right = servers.len() == self.replicas && servers.iter().all(is_right);
            require(are_right, || format!("{servers:?}"))
        })
    }

    /// Waits until requests that began after this call have succeeded, at the deployed version.
    fn wait_for_answers(&self) -> Result<(), String> {
        let start = self.now() + 1;
        let route = match self.plan.cell.program.kind {
            Kind::Server(server) => Some(server.route),
            Kind::Store(_) => None,
        };
        let version = format!("v{} ", self.version);
        wait("the client is served", || {
            let journal = self.stack.journal();
            let streak: Vec<&str> = (journal.iter().skip(start).rev())
                .take_while(|it| it.is_ok && (route.is_none() || it.answer.starts_with(&version)))
                .map(|it| it.answer.as_str())
                .collect();
            require(streak.len() >= STREAK, || "requests fail".to_owned())?;
            let answers = BTreeSet::from_iter(streak);
            require(
                route != Some(Route::Balanced) || answers.len() == self.replicas,
                || format!("only these replicas answer: {answers:?}"),
            )
        })
    }

    fn check_keys(&self) -> Result<(), String> {
        if self.plan.cell.program.store().is_none() {
            return Ok(());
        }
        let journal = self.stack.journal();
        let stored = wait("the keys can be read", || self.stack.keys(self.lab))?;
        self.ledger.check(&journal, &stored)
    }

    fn check_shutdowns(&self) -> Result<(), String> {
        let message = (self.plan.cell.program.store()).and_then(|store| store.crash_message);
        let Some(message) = message.filter(|_| !self.has_crashed) else {
            return Ok(());
        };
        let log = succeeded(self.stack.wharfie(self.lab, "logs server"))?;
        require(!log.to_string().contains(message), || {
            format!("the program was not shut down properly: its log says `{message}`")
        })
    }

    /// Adds what a user would look at to a fault.
    fn explain(&self, step: &str, fault: &str) -> String {
        let journal = judge::list(&self.stack.journal());
        let mut text = format!("In {step}: {fault}\n--- the last requests\n{journal}\n");
        for words in ["ps --all", "why server", "logs --no-color --tail 12"] {
            let ran = self.stack.wharfie(self.lab, words);
            text += &format!("--- {words}\n{}{}", ran.stdout, ran.stderr);
        }
        for host in 0..self.lab.cluster.count() {
            let log = self.lab.cluster.host(host).agent_log();
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(8)..].join("\n");
            text += &format!("--- the log of node{host}\n{tail}\n");
        }
        text
    }
}

pub(crate) fn require(condition: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if condition { Ok(()) } else { Err(otherwise()) }
}

/// Retries until the check succeeds, for at most [`PATIENCE`].
fn wait<T>(what: &str, check: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    wait_at_most(PATIENCE, what, check)
}

pub(crate) fn wait_at_most<T>(
    limit: Duration,
    what: &str,
    mut check: impl FnMut() -> Result<T, String>,
) -> Result<T, String> {
    let start = Instant::now();
    loop {
        match check() {
            Ok(value) => return Ok(value),
            Err(why) if start.elapsed() > limit => {
                return Err(format!("{what}: not within {limit:?}: {why}"));
            }
            Err(_) => std::thread::sleep(Duration::from_millis(400)),
        }
    }
}
