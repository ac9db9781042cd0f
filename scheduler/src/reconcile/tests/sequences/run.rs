//! Carries out the steps of a sequence, and checks the state after each decision.

use std::collections::BTreeSet;
use std::time::Duration;

use wharfie_model::node::{Availability, NodeStatus};
use wharfie_model::operation::Goal;
use wharfie_model::task::{TaskState, TaskStatus};

use super::checks::History;
use super::{Action, Pause, Settings};
use crate::control_plane::command::{Command, CopyStep, Dependents, DeployOptions, Volumes};
use crate::control_plane::tests::world::{rollback_of, stack};
use crate::reconcile::tests::failed_updates::unhealthy;
use crate::reconcile::tests::fleet::{Fate, Fleet};
use crate::state::Change;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// Longer than the deadlines of all waves together.
const RECOVERY_SECONDS: u64 = 45 * 60;

/// The images in a file.
#[derive(Clone, Debug)]
pub(super) struct Images {
    pub(super) db: String,
    pub(super) migrate: Option<String>,
    pub(super) web: String,
}

pub(super) struct Run {
    pub(super) fleet: Fleet,
    pub(super) settings: Settings,
    pub(super) history: History,
    /// The files that were deployed, oldest first.
    pub(super) files: Vec<Images>,
    /// Migrations that complete when the steps are over.
    slow_migrations: BTreeSet<String>,
    images: u32,
}

impl Run {
    /// Runs a sequence. Panics if a check fails.
    pub(super) fn check(settings: Settings, steps: &[(Action, Pause)]) {
        let mut run = Self {
            fleet: Fleet::new(&NODES.join("\n")),
            settings,
            history: History::default(),
            files: Vec::new(),
            slow_migrations: BTreeSet::new(),
            images: 0,
        };
        run.fleet.stop_time = Duration::from_secs(run.settings.stop_seconds);
        run.deploy_good_file();
        for (action, pause) in steps {
            run.act(*action);
            // A leader decides in the same step as it executes a command.
            run.turn();
            match *pause {
                Pause::Decisions(count) => {
                    for _ in 0..count {
                        run.turn();
                    }
                }
                Pause::Seconds(seconds) => run.wait(seconds),
            }
        }
        run.recover();
        run.check_recovery();
        run.deploy_good_file();
    }

    /// Clears everything that holds the stack up, except broken images.
    fn recover(&mut self) {
        self.act(Action::RecoverNodes);
        for image in std::mem::take(&mut self.slow_migrations) {
            self.fleet.fates.insert(image, Fate::Completes);
        }
        let state = &self.fleet.state;
        if (state.services.values()).any(|service| state.has_stopped_slots(&service.id)) {
            self.wait(60);
            self.act(Action::Start);
        }
        self.wait(RECOVERY_SECONDS);
    }

    fn deploy_good_file(&mut self) {
        let has_migration = (self.files.last()).map_or(self.settings.migration.is_some(), |file| {
            file.migrate.is_some()
        });
        let file = Images {
            db: self.image("d", None),
            migrate: has_migration.then(|| self.image("m", Some(Fate::Completes))),
            web: self.image("w", None),
        };
        self.deploy(file);
        self.wait(300);
        self.act(Action::Promote);
        self.wait(300);
        self.check_deployment();
    }

    fn act(&mut self, action: Action) {
        self.history.record(action);
        self.fleet.now = self.fleet.now.plus(Duration::from_millis(1));
        let last = self.files.last().unwrap().clone();
        let (stack, services, by) = ("shop".to_owned(), Vec::new(), String::new());
        match action {
            Action::UpdateWeb(fate) => {
                let web = self.image("w", fate);
                self.deploy(Images { web, ..last });
            }
            Action::UpdateDb(fate) => {
                let db = self.image("d", fate);
                self.deploy(Images { db, ..last });
            }
            Action::Migrate(fate) => {
                let (migrate, web) = (self.image("m", fate), self.image("w", None));
                self.slow_migrations
                    .extend(fate.is_none().then(|| migrate.clone()));
                let (db, migrate) = (last.db, Some(migrate));
                self.deploy(Images { db, migrate, web });
            }
            Action::UpdateAll(fate) => {
                let migrate = Some(self.image("m", Some(Fate::Completes)));
                let (db, web) = (self.image("d", fate), self.image("w", None));
                self.deploy(Images { db, migrate, web });
            }
            Action::SameFile => self.deploy(last),
            Action::PreviousFile => {
                let previous = self.files[self.files.len().saturating_sub(2)].clone();
                self.deploy(previous);
            }
            Action::RollBack => self.command(rollback_of(&[], None)),
            Action::RollBackWeb => self.command(rollback_of(&["web"], None)),
            Action::Promote => self.command(Command::PromoteRollout { stack, services }),
            Action::Abort => self.command(Command::AbortRollout {
                stack,
                services,
                by,
            }),
            Action::Pause => self.command(Command::PauseRollout { stack, services }),
            Action::Resume => {
                self.history.had_nothing_to_keep |= !self.is_up("web");
                self.command(Command::ResumeRollout { stack, services });
            }
            Action::Stop => self.command(Command::StopServices {
                stack,
                services,
                grace_seconds: None,
            }),
            Action::DownAndUp => {
                self.command(Command::RemoveStack {
                    stack,
                    services,
                    volumes: Volumes::Keep,
                    grace_seconds: None,
                });
                self.fleet.decide();
                self.history.had_nothing_to_keep = true;
                self.deploy(last);
            }
            Action::Start => self.command(Command::StartServices { stack, services }),
            Action::Restart(service) => self.command(Command::RestartServices {
                stack,
                services: vec![service.into()],
                grace_seconds: None,
                dependents: Dependents::Restart,
            }),
            Action::Backup => self.back_up(),
            Action::Request(errors) => self.fleet.request(3000, errors),
            Action::Crash(number) => {
                self.observe(number, |status| status.state = TaskState::Failed)
            }
            Action::BecomeUnhealthy(number) => {
                self.observe(number, |status| status.health = Some(Box::new(unhealthy())));
            }
            Action::LoseNode(node) => self.fleet.down(node),
            Action::Drain(node) => self.fleet.drain(node),
            Action::Rebalance => {
                self.act(Action::RecoverNodes);
                let goal = Goal::Rebalance {
                    targets: Vec::new(),
                };
                self.command(Command::StartOperation { goal });
            }
            Action::RecoverNodes => {
                for name in NODES {
                    self.fleet.node(name, |node| {
                        node.status = NodeStatus::Ready;
                        node.availability = Availability::Active;
                    });
                }
            }
        }
    }

    fn image(&mut self, prefix: &str, fate: Option<Fate>) -> String {
        self.images += 1;
        let image = format!("{prefix}{}", self.images);
        (self.fleet.fates).extend(fate.map(|fate| (image.clone(), fate)));
        image
    }

    fn deploy(&mut self, file: Images) {
        self.history.had_nothing_to_keep |= !self.files.is_empty() && !self.is_up("web");
        let Settings {
            web,
            needs,
            db,
            migration,
            ..
        } = self.settings;
        let mut text = format!("db {} volume db restart always {db}\n", file.db);
        let mut web = format!("web {} restart always {web} {needs}", file.web);
        if let Some(image) = &file.migrate {
            let mode = migration.unwrap_or_default();
            text += &format!("migrate {image} needs db:started {mode}\n");
            web += " needs migrate:completed";
        }
        let (stack, options) = (stack("shop", &(text + &web)), DeployOptions::default());
        if self
            .fleet
            .command(Command::Deploy { stack, options })
            .is_ok()
        {
            self.files.push(file);
        }
    }

    /// Runs a command. A rejected command changes nothing, and is as acceptable as a successful
    /// one.
    fn command(&mut self, command: Command) {
        let _ = self.fleet.command(command);
    }

    fn back_up(&mut self) {
        for step in [CopyStep::Begin { to: None }, CopyStep::Abort] {
            for volume in ["shop_data", "shop_db"] {
                let (volume, copy, step) = (volume.into(), "c1".into(), step.clone());
                self.command(Command::CopyVolume { volume, copy, step });
            }
            self.wait(0);
        }
    }

    /// Changes the status of a running container of `web`.
    fn observe(&mut self, number: usize, change: impl FnOnce(&mut TaskStatus)) {
        let running = self.running("web");
        let Some(task) = running.get(number % running.len().max(1)) else {
            return;
        };
        let mut status = Box::new(task.status.clone());
        status.at = self.fleet.now;
        change(&mut status);
        (self.fleet).change(|_| vec![Change::Observe(task.id.clone(), status)]);
    }

    fn turn(&mut self) -> bool {
        let has_changed = self.fleet.turn();
        self.check_decision();
        has_changed
    }

    fn wait(&mut self, seconds: u64) {
        let end = self.fleet.now.plus(Duration::from_secs(seconds));
        loop {
            let has_settled = (0..200).any(|_| !self.turn());
            assert!(has_settled, "never done{}", self.fleet.details());
            if self.fleet.now == end {
                return;
            }
            self.fleet.advance(end);
        }
    }
}
