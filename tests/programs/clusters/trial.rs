//! Takes one clustered program through its steps, on hosts of its own.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use super::cases::{Case, Failover};
use crate::judge::{self, Ledger, Request};
use crate::lab::Lab;
use crate::plan::Requests;
use crate::stack::{Container, succeeded};
use crate::support::{Ran, binary, finish, root, soak};
use crate::table::Hosts;
use crate::trial::{require, wait_at_most};

/// How long a program gets to recover. RabbitMQ needs up to 75 seconds to notice a lost member.
const RECOVERY: Duration = Duration::from_secs(180);
/// How many requests in a row must succeed for the client to count as served.
const STREAK: usize = 4;

struct Trial<'a> {
    case: &'a Case,
    lab: Lab,
    version: u32,
    ledger: Ledger,
}

/// Runs the steps and prints a line for each, or describes the promise that was broken.
pub(super) fn run(case: &Case) -> Result<(), String> {
    let mut trial = Trial {
        case,
        lab: Lab::new(Hosts::Several),
        version: 1,
        ledger: Ledger::default(),
    };
    trial.prepare()?;
    trial.step("up", |it| it.wharfie("up --detach --wait"))?;
    if !case.updated.is_empty() {
        trial.step("update", Trial::update)?;
    }
    for host in case.workers() {
        trial.step(&format!("move to node{host}"), |it| it.move_to(host))?;
    }
    for host in case.workers() {
        trial.step(&format!("failover of node{host}"), |it| it.fail_over(host))?;
    }
    trial.step("backup and restore", Trial::back_up_and_restore)?;
    trial.wharfie("down --volumes --timeout 1")
}

impl Trial<'_> {
    fn prepare(&mut self) -> Result<(), String> {
        for image in self.case.images {
            self.lab.import(image);
        }
        let files = self.lab.srv_of(0);
        fs::create_dir(files.join("journal")).unwrap();
        fs::write(files.join("journal/requests"), "").unwrap();
        if self.case.failover == Failover::Snapshot {
            let file = self.lab.manager().path("passphrase");
            fs::write(&file, "a long passphrase").unwrap();
            let file = file.display();
            self.wharfie(&format!(
                "repository set --passphrase-file {file} node:node0"
            ))?;
        }
        Ok(())
    }

    /// Acts, and then checks what must hold after every step.
    fn step(
        &mut self,
        name: &str,
        act: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let (start, clock) = (self.now(), Instant::now());
        (act(self).and_then(|()| self.wait_for_members()))
            .and_then(|()| self.check_keys())
            .map_err(|fault| self.explain(name, &fault))?;
        let during = &self.journal()[start..];
        let failed = during.iter().filter(|request| !request.is_ok).count();
        let (case, count, seconds) = (self.case.name, during.len(), clock.elapsed().as_secs());
        soak::report(&format!(
            "{case}, {name}: {failed} of {count} requests failed in {seconds} s"
        ));
        Ok(())
    }

    // ---- acting

    fn update(&mut self) -> Result<(), String> {
        self.version += 1;
        self.without_failed_requests("up --detach --wait")?;
        for service in self.case.updated {
            let version = self.exec(service, "echo $VERSION")?;
            require(version.trim() == self.version.to_string(), || {
                format!("{service} has version {version}")
            })?;
        }
        Ok(())
    }

    fn move_to(&self, host: usize) -> Result<(), String> {
        for member in self.case.members[host] {
            let command = format!("volume move {} node{host}", self.volume(member));
            match self.case.failover {
                Failover::Election => self.without_failed_requests(&command)?,
                // No other member takes its requests.
                Failover::Snapshot => self.wharfie(&command)?,
            }
            let ran = succeeded(self.run(&format!("ps --format json {member}")))?;
            let hosts = Vec::from_iter(ran.stdout.lines().map(|it| Container::parse(it).host));
            require(hosts == [host], || format!("{member} is on {hosts:?}"))?;
        }
        Ok(())
    }

    /// Cuts a worker's power. The client must be served, and find its keys, before the host returns.
    fn fail_over(&mut self, host: usize) -> Result<(), String> {
        if self.case.failover == Failover::Snapshot {
            let start = self.now();
            for member in self.case.members[host] {
                self.wharfie(&format!("volume snapshot {}", self.volume(member)))?;
            }
            let snapshot = start..self.now();
            self.wait_for_answers()?;
            self.lab.power_off(host);
            self.ledger.restore(snapshot, self.now()..self.now());
        } else {
            self.lab.power_off(host);
        }
        self.check_keys()?;
        self.lab.power_on(host);
        self.lab.cluster.wait_until_ready();
        Ok(())
    }

    fn back_up_and_restore(&mut self) -> Result<(), String> {
        let start = self.now();
        self.copy_all_volumes("backup")?;
        let backup = start..self.now();
        // Meanwhile, the client writes the keys that the restore must remove.
        self.wait_for_members()?;
        self.check_keys()?;
        let start = self.now();
        self.copy_all_volumes("restore --yes")?;
        self.ledger.restore(backup, start..self.now());
        Ok(())
    }

    /// Runs a `volume` command for each member while all are stopped, so that their files match.
    fn copy_all_volumes(&self, command: &str) -> Result<(), String> {
        let members = self.case.all_members();
        self.wharfie(&format!("stop {}", members.join(" ")))?;
        for member in &members {
            let (volume, file) = (self.volume(member), self.lab.manager().path(member));
            self.wharfie(&format!("volume {command} {volume} {}", file.display()))?;
        }
        self.wharfie(&format!("start {}", members.join(" ")))
    }

    fn without_failed_requests(&self, words: &str) -> Result<(), String> {
        let start = self.now();
        self.wharfie(words)?;
        self.wait_for_members()?;
        self.wait_for_answers()?;
        judge::requests(Requests::NoneFails, &self.journal()[start..])
    }

    fn wharfie(&self, words: &str) -> Result<(), String> {
        succeeded(self.run(words)).map(drop)
    }

    /// Runs `wharfie` on the manager with the stack's files.
    fn run(&self, words: &str) -> Ran {
        let stacks = root().join("tests/programs/stacks/clusters");
        let mut command = self.lab.manager().command(binary());
        command.args(["-p", self.case.name]);
        for name in ["client", self.case.name] {
            command.arg("-f").arg(stacks.join(format!("{name}.yaml")));
        }
        command
            .args(words.split_whitespace())
            .env("DIRECTORY", self.lab.srv())
            .env("VERSION", self.version.to_string());
        finish(&mut command, &format!("wharfie {words}"))
    }

    fn exec(&self, service: &str, line: &str) -> Result<String, String> {
        succeeded(self.lab.manager().exec(self.case.name, service, line)).map(|ran| ran.stdout)
    }

    fn volume(&self, member: &str) -> String {
        format!("{}_{member}", self.case.name)
    }

    // ---- observing

    fn journal(&self) -> Vec<Request> {
        let bytes = fs::read(self.lab.srv_of(0).join("journal/requests")).unwrap();
        judge::parse(&String::from_utf8_lossy(&bytes))
    }

    /// Returns the length of the journal.
    fn now(&self) -> usize {
        self.journal().len()
    }

    fn wait_for_members(&self) -> Result<(), String> {
        wait_at_most(RECOVERY, "all members are working", || {
            let answer = self.exec("client", r#"timeout 30 sh -c "$IS_COMPLETE""#);
            // The question costs processor time, which a member needs to start.
            (answer.map(drop)).inspect_err(|_| std::thread::sleep(Duration::from_secs(2)))
        })
    }

    /// Waits until requests that began after this call have succeeded.
    fn wait_for_answers(&self) -> Result<(), String> {
        let start = self.now() + 1;
        wait_at_most(RECOVERY, "the client is served", || {
            let journal = self.journal();
            let streak = journal.iter().skip(start).rev().take_while(|it| it.is_ok);
            require(streak.count() >= STREAK, || "requests fail".to_owned())
        })
    }

    /// Waits until the client is served, and compares the program's keys with the journal.
    fn check_keys(&self) -> Result<(), String> {
        self.wait_for_answers()?;
        let journal = self.journal();
        let read = wait_at_most(RECOVERY, "the keys can be read", || {
            self.exec("client", "sh /client.sh read")
        })?;
        let key = |line: &str| Some((1, line.strip_prefix("1 ")?.trim().parse().ok()?));
        (self.ledger).check(&journal, &BTreeSet::from_iter(read.lines().filter_map(key)))
    }

    /// Adds what a user would look at to a fault.
    fn explain(&self, step: &str, fault: &str) -> String {
        let journal = judge::list(&self.journal());
        let mut text = format!("in the step `{step}`: {fault}\n--- the last requests\n{journal}\n");
        for words in ["ps --all", "rollout history", "logs --no-color --tail 25"] {
            let ran = self.run(words);
            text += &format!("--- {words}\n{}{}", ran.stdout, ran.stderr);
        }
        text
    }
}
