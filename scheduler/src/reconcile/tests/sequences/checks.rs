//! The invariants that must hold after each decision, after the nodes recover, and after a good
//! deployment.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::Action;
use super::run::Run;
use crate::reconcile::slot;
use crate::status::{self, ServicePhase, ServiceStatus};

/// The facts about earlier steps that the state does not keep.
#[derive(Default)]
pub(super) struct History {
    completed_migrations: BTreeSet<String>,
    started: BTreeSet<TaskId>,
    /// An action has stopped a container of `web`, or may have.
    was_interrupted: bool,
    /// A user has resumed part of a deployment, rolled part of it back, or started over.
    was_overruled: bool,
    containers: BTreeSet<ContainerId>,
    /// A version that cannot serve was deployed to a slot without a running container.
    pub(super) had_nothing_to_keep: bool,
}

impl History {
    pub(super) fn record(&mut self, action: Action) {
        self.was_overruled |= matches!(
            action,
            Action::Resume | Action::RollBackWeb | Action::DownAndUp
        );
        self.was_interrupted |= matches!(
            action,
            Action::Stop
                | Action::DownAndUp
                | Action::Restart(_)
                | Action::Backup
                | Action::Crash(_)
                | Action::BecomeUnhealthy(_)
                | Action::LoseNode(_)
                | Action::Drain(_)
        );
    }
}

impl Run {
    pub(super) fn check_decision(&mut self) {
        let state = self.fleet.state.clone();
        for task in state.tasks.values() {
            let is_new = self.history.containers.insert(task.container.clone());
            if is_new && self.files.len() > 1 && self.has_nothing_to_keep(task) {
                self.history.had_nothing_to_keep = true;
            }
            if task.status.state == TaskState::Complete {
                let image = self.fleet.image(task);
                self.history.completed_migrations.insert(image);
            }
            if task.status.state == TaskState::Running
                && self.history.started.insert(task.id.clone())
            {
                self.check_start(task);
            }
        }
        let is_awaited = self.service("web").spec.depends_on.contains_key("migrate");
        let has_volume = self.settings.web.contains("volume");
        for (name, runs_alone) in [("db", true), ("web", has_volume), ("migrate", is_awaited)] {
            self.require(!runs_alone || self.running(name).len() <= 1, "two writers");
        }
        let has_served = self.files.len() > 1;
        let restarts = self.settings.needs.contains("restart");
        if has_served && self.starts_first() && !self.history.was_interrupted && !restarts {
            self.require(self.serves_all("web"), "an update interrupts a replica");
        }
    }

    fn check_start(&self, task: &Task) {
        let image = self.fleet.image(task);
        let files = || self.files.iter();
        if image.starts_with('w') {
            let is_migrated = files().filter(|file| file.web == image).any(|file| {
                let done = &self.history.completed_migrations;
                (file.migrate.as_ref()).is_none_or(|migration| done.contains(migration))
            });
            self.require(is_migrated, "web starts before its migration");
        }
        if image.starts_with('m') && !self.history.completed_migrations.contains(&image) {
            let mut databases = files().filter(|file| file.migrate.as_ref() == Some(&image));
            let may_work = databases.any(|file| !self.fleet.fates.contains_key(&file.db));
            self.require(
                may_work || self.history.was_overruled,
                "a migration runs although the update of db fails",
            );
        }
    }

    /// Checks that, without user intervention, the stack has settled, reports its status
    /// accurately, and serves if it has a working version.
    pub(super) fn check_recovery(&self) {
        let status = status::of(&self.fleet.state, "shop");
        for service in self.fleet.state.stack_services("shop") {
            let name = &service.spec.name;
            self.require(!service.is_rebalancing(), "a move never ends");
            let shown = status.services.iter().find(|it| it.name == *name).unwrap();
            let is_busy = matches!(
                shown.phase,
                ServicePhase::Progressing | ServicePhase::Waiting
            );
            let is_broken = |image: &String| self.fleet.fates.contains_key(image);
            // Until a promotion, the other replicas keep their version, even a broken one.
            let mut tasks = self.fleet.state.service_tasks(&service.id);
            let has_broken_image = is_broken(&service.spec.container.image)
                || service.rollout.phase == RolloutPhase::Canary
                    && tasks.any(|task| is_broken(&self.fleet.image(task)));
            let db_serves = self.serves_all("db");
            self.require(
                !is_busy || has_broken_image && name != "migrate" || !db_serves,
                &format!("{name} hangs"),
            );
            if name == "migrate" {
                self.require(self.running(name).is_empty(), "a migration runs on");
                continue;
            }
            let running = self.running(name);
            let slots: BTreeSet<u32> = running
                .iter()
                .filter(|task| slot::is_serving(task))
                .map(|task| task.slot)
                .collect();
            let serving = running.iter().filter(|task| slot::is_serving(task));
            self.require(
                serving.clone().count() == slots.len(),
                "two containers in a slot",
            );
            let current = serving
                .filter(|task| task.version == service.version)
                .count();
            if shown.phase == ServicePhase::Settled && db_serves {
                let wanted = slot::layout(&self.fleet.state, service).len();
                self.require(
                    running.len() >= wanted,
                    &format!("{name} is settled, but down"),
                );
            }
            match service.rollout.phase {
                RolloutPhase::Completed | RolloutPhase::RolledBack => {
                    self.require(current == slots.len(), "another version serves");
                }
                RolloutPhase::Canary => {
                    let canaries = service.open_canary().unwrap().replicas as usize;
                    self.require(current == canaries, "the number of canaries is wrong");
                }
                _ => {}
            }
        }
        if self.starts_first() && self.serves_all("db") && !self.history.had_nothing_to_keep {
            self.require(self.serves_all("web"), "a replica stays down");
        }
    }

    /// Checks that the last file is what runs, and that nothing else is left.
    pub(super) fn check_deployment(&self) {
        let file = self.files.last().unwrap();
        for (name, image) in [("db", &file.db), ("web", &file.web)] {
            self.require(self.serves_all(name), "a good file does not serve");
            let mut tasks = self.fleet.state.service_tasks(&self.service(name).id);
            let is_current = tasks.all(|task| self.fleet.image(task) == *image);
            self.require(is_current, "a good file leaves old containers");
        }
        let status = status::of(&self.fleet.state, "shop");
        let in_file = |it: &&ServiceStatus| it.name != "migrate" || file.migrate.is_some();
        let is_settled =
            (status.services.iter().filter(in_file)).all(|it| it.phase == ServicePhase::Settled);
        self.require(is_settled, "a good file is not settled");
    }

    fn starts_first(&self) -> bool {
        let web = self.settings.web;
        let is_exclusive = web.contains("volume") || self.settings.needs.ends_with(" db");
        web.contains("start-first") || !is_exclusive && !web.contains("one-by-one")
    }

    fn service(&self, name: &str) -> &Arc<Service> {
        self.fleet.state.service_named("shop", name).unwrap()
    }

    /// Returns a service's running containers on the nodes that are up.
    pub(super) fn running(&self, name: &str) -> Vec<Arc<Task>> {
        let service = self.fleet.state.service_named("shop", name);
        let tasks = (service.into_iter()).flat_map(|it| self.fleet.state.service_tasks(&it.id));
        let runs = |task: &&Arc<Task>| {
            task.status.state == TaskState::Running && self.fleet.is_ready(task)
        };
        tasks.filter(runs).cloned().collect()
    }

    /// Returns whether a new container of `web` is broken or held back, and has no running
    /// container alongside it.
    fn has_nothing_to_keep(&self, task: &Task) -> bool {
        let service = self.service("web");
        let is_up = |old: &Arc<Task>| {
            old.slot == task.slot && slot::is_serving(old) && old.desired == DesiredState::Running
        };
        let is_broken = self.fleet.fates.contains_key(&self.fleet.image(task));
        task.service == service.id
            && (is_broken || slot::is_held_back(task))
            && !self.running("web").iter().any(is_up)
    }

    pub(super) fn is_up(&self, name: &str) -> bool {
        let service = self.fleet.state.service_named("shop", name);
        service.is_some_and(|service| !self.fleet.state.has_stopped_slots(&service.id))
            && self.serves_all(name)
    }

    fn serves_all(&self, name: &str) -> bool {
        let running = self.running(name);
        let mut slots = slot::layout(&self.fleet.state, self.service(name)).into_keys();
        slots.all(|slot| (running.iter()).any(|task| task.slot == slot && slot::is_serving(task)))
    }

    fn require(&self, holds: bool, failure: &str) {
        assert!(holds, "{failure}{}", self.fleet.details());
    }
}
