//! Random sequences of commands for a service with `pre_start` steps, judged by what has run.
//!
//! Each release has images of its own: `w2` for the service, and `w2.1`, `w2.2` for its steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::select;
use wharfie_model::id::TaskId;
use wharfie_model::pre_start;
use wharfie_model::service::Service;
use wharfie_model::stack::Stack;
use wharfie_model::task::{Task, TaskState};

use super::{Pause, pause};
use crate::control_plane::command::{
    Command, Dependents, DeployOptions, Recreate, RunningContainers, Start, Volumes,
};
use crate::control_plane::tests::world::{rollback_of, stack};
use crate::reconcile::slot;
use crate::reconcile::tests::fleet::{Fate, Fleet};
use crate::status::{self, ServicePhase};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Once,
    PerReplica,
    Fails,
}

#[derive(Clone, Debug)]
enum Action {
    /// Edits the file and runs `up`. The fate applies to the service.
    Release(Vec<Step>, Option<Fate>),
    /// Edits the file without deploying it.
    Edit(Vec<Step>),
    Up,
    Create,
    Scale(u32),
    ScaleWithoutFile(u32),
    RollBackStack,
    RollBackService,
    Stop,
    Start,
    Restart,
    /// `rm`, which removes the containers of completed steps.
    RemoveStopped,
}

struct Run {
    fleet: Fleet,
    settings: &'static str,
    /// The steps of each release, by the image of its service.
    releases: BTreeMap<String, Vec<Step>>,
    file: Stack,
    started: BTreeSet<TaskId>,
    /// The image that each task was started with. A rollback redefines completed steps.
    running: BTreeMap<TaskId, String>,
    /// The steps that have completed, by image and replica.
    completed: BTreeSet<(String, u32)>,
    /// The replicas that have run, in any release.
    replicas: BTreeSet<u32>,
    /// Completed steps that no command has given a reason to repeat.
    done: BTreeSet<(String, u32)>,
    has_removed: bool,
    /// Without replicas, a `per_replica` step has nothing to run before the next step.
    was_scaled_to_zero: bool,
}

impl Run {
    fn check(settings: &'static str, first: &[Step], actions: &[(Action, Pause)]) {
        let mut run = Self {
            fleet: Fleet::new("n1\nn2"),
            settings,
            releases: BTreeMap::new(),
            file: Stack::default(),
            started: BTreeSet::new(),
            running: BTreeMap::new(),
            completed: BTreeSet::new(),
            replicas: BTreeSet::new(),
            done: BTreeSet::new(),
            has_removed: false,
            was_scaled_to_zero: false,
        };
        run.release_good_file(first);
        for (action, pause) in actions {
            run.act(action);
            match *pause {
                Pause::Decisions(count) => (0..=count).for_each(|_| _ = run.turn()),
                Pause::Seconds(seconds) => run.wait(seconds),
            }
        }
        run.wait(120);
        run.check_status();
        run.release_good_file(first);
    }

    fn release_good_file(&mut self, steps: &[Step]) {
        self.act(&Action::Release(steps.to_vec(), None));
        self.wait(300);
        let image = &self.file.services["web"].container.image;
        let serves = self.fleet.serving("web") == format!("1:{image} 2:{image}");
        self.require(serves, "a good file does not serve");
        let services = self.fleet.state.services.len();
        self.require(services == steps.len() + 1, "old steps are left");
        self.done.clone_from(&self.completed);
    }

    fn edit(&mut self, steps: &[Step], fate: Option<Fate>) {
        let image = format!("w{}", self.releases.len() + 1);
        let (mut text, mut needs) = (String::new(), String::new());
        for number in 1..=steps.len() {
            text += &format!("web-pre-start-{number} {image}.{number} {needs}\n");
            needs += &format!(" needs web-pre-start-{number}:completed");
        }
        text += &format!("web {image} x2 restart always {} {needs}", self.settings);
        self.file = stack("shop", &text);
        let web = self.file.services["web"].clone();
        for (number, step) in (1..).zip(steps) {
            let name = format!("web-pre-start-{number}");
            let spec = self.file.services.get_mut(&name).unwrap();
            spec.pre_start_of = Some("web".into());
            spec.per_replica = *step == Step::PerReplica;
            pre_start::inherit(spec, &web);
            if *step == Step::Fails {
                (self.fleet.fates).insert(spec.container.image.clone(), Fate::Crashes);
            }
        }
        (self.fleet.fates).extend(fate.map(|fate| (image.clone(), fate)));
        self.releases.insert(image, steps.to_vec());
    }

    fn act(&mut self, action: &Action) {
        self.fleet.now = self.fleet.now.plus(Duration::from_millis(1));
        self.has_removed |= matches!(action, Action::RemoveStopped);
        match action {
            Action::Edit(steps) => self.edit(steps, None),
            Action::Release(steps, fate) => {
                self.done.clear();
                self.edit(steps, *fate);
            }
            Action::Up
            | Action::Create
            | Action::RollBackStack
            | Action::RollBackService
            | Action::RemoveStopped => {
                self.done.clear();
            }
            Action::Scale(replicas) | Action::ScaleWithoutFile(replicas) => {
                self.was_scaled_to_zero |= *replicas == 0;
                self.done.retain(|(_, replica)| replica <= replicas);
            }
            Action::Stop | Action::Start | Action::Restart => {}
        }
        if let Some(command) = self.command(action) {
            // A refusal changes nothing, and is as acceptable as a success.
            let _ = self.fleet.command(command);
        }
    }

    fn command(&self, action: &Action) -> Option<Command> {
        let (stack, services) = ("shop".to_owned(), vec!["web".to_owned()]);
        let deploy = |options| Command::Deploy {
            stack: self.file.clone(),
            options,
        };
        Some(match *action {
            Action::Edit(_) => return None,
            Action::Release(..) | Action::Up => deploy(DeployOptions::default()),
            Action::Create => deploy(DeployOptions {
                start: Start::Later,
                ..DeployOptions::default()
            }),
            Action::Scale(replicas) => deploy(DeployOptions {
                services,
                recreate: Recreate::Never,
                scale: [("web".to_owned(), replicas)].into(),
                ..DeployOptions::default()
            }),
            Action::ScaleWithoutFile(replicas) => Command::ScaleServices {
                stack,
                services,
                replicas,
                by: String::new(),
            },
            Action::RollBackStack => rollback_of(&[], None),
            Action::RollBackService => rollback_of(&["web"], None),
            Action::Stop => Command::StopServices {
                stack,
                services,
                grace_seconds: None,
            },
            Action::Start => Command::StartServices { stack, services },
            Action::Restart => Command::RestartServices {
                stack,
                services,
                grace_seconds: None,
                dependents: Dependents::Restart,
            },
            Action::RemoveStopped => Command::RemoveStopped {
                stack,
                services: Vec::new(),
                running: RunningContainers::Skip,
                volumes: Volumes::Keep,
            },
        })
    }

    fn wait(&mut self, seconds: u64) {
        let end = self.fleet.now.plus(Duration::from_secs(seconds));
        loop {
            let has_settled = (0..200).any(|_| !self.turn());
            self.require(has_settled, "never done");
            if self.fleet.now == end {
                return;
            }
            self.fleet.advance(end);
        }
    }

    fn turn(&mut self) -> bool {
        let has_changed = self.fleet.turn();
        for task in self.fleet.state.clone().tasks.values() {
            if task.status.state == TaskState::Running && self.started.insert(task.id.clone()) {
                self.running.insert(task.id.clone(), self.fleet.image(task));
                self.check_start(task);
            }
            if task.status.state == TaskState::Complete {
                let image = self.running.remove(&task.id);
                self.completed.extend(image.map(|image| (image, task.slot)));
            }
        }
        has_changed
    }

    fn check_start(&mut self, task: &Task) {
        let image = self.fleet.image(task);
        let Some((release, number)) = image.split_once('.') else {
            // A rollback runs no steps, so it keeps the replicas that another release has prepared.
            let is_added = self.replicas.insert(task.slot);
            let replica = if is_added { task.slot } else { 1 };
            let is_prepared = self.have_completed(&image, usize::MAX, replica);
            return self.require(is_prepared, "a replica starts before its steps");
        };
        let is_deployed = self.web().spec.container.image == release;
        self.require(is_deployed, "a step of another release runs");
        let earlier = number.parse::<usize>().unwrap() - 1;
        let is_in_order = self.have_completed(release, earlier, 1) || self.was_scaled_to_zero;
        self.require(is_in_order, "steps run out of order");
        let is_done = self.done.contains(&(image, task.slot));
        self.require(!is_done, "a completed step runs again");
    }

    /// Returns whether the first `count` steps of a release have completed for a replica.
    fn have_completed(&self, release: &str, count: usize, replica: u32) -> bool {
        let mut steps = (1..).zip(&self.releases[release]).take(count);
        steps.all(|(number, step)| {
            let replica = if *step == Step::PerReplica {
                replica
            } else {
                1
            };
            (self.completed).contains(&(format!("{release}.{number}"), replica))
        })
    }

    /// Checks that a release without a flaw serves in each slot that is not stopped.
    fn check_status(&self) {
        let (state, web) = (&self.fleet.state, self.web());
        let image = &web.spec.container.image;
        if self.fleet.fates.contains_key(image) || self.releases[image].contains(&Step::Fails) {
            return;
        }
        for shown in status::of(state, "shop").services {
            let is_busy = [ServicePhase::Progressing, ServicePhase::Waiting].contains(&shown.phase);
            self.require(!is_busy, "a service hangs");
        }
        let serving = self.fleet.serving("web");
        let serves = |slot: &u32| serving.contains(&format!("{slot}:"));
        let is_up = slot::active(state, web).iter().all(serves);
        // `rm` may have removed a step just before a replica would have seen it completed.
        let is_excused = web.rollout.is_paused() || self.has_removed;
        self.require(is_up || is_excused, "a replica stays down");
    }

    fn web(&self) -> &Service {
        self.fleet.state.service_named("shop", "web").unwrap()
    }

    fn require(&self, holds: bool, failure: &str) {
        assert!(holds, "{failure}{}", self.fleet.details());
    }
}

fn steps(kinds: &'static [Step]) -> impl Strategy<Value = Vec<Step>> {
    proptest::collection::vec(select(kinds), 0..3)
}

fn action() -> impl Strategy<Value = Action> {
    let any_steps = || steps(&[Step::Once, Step::PerReplica, Step::Fails]);
    let fate = select(vec![None, None, Some(Fate::Crashes)]);
    let command = select(vec![
        Action::Up,
        Action::Create,
        Action::Stop,
        Action::Start,
        Action::Restart,
        Action::RemoveStopped,
    ]);
    prop_oneof![
        4 => (any_steps(), fate).prop_map(|(steps, fate)| Action::Release(steps, fate)),
        1 => any_steps().prop_map(Action::Edit),
        2 => (0..5u32).prop_map(Action::Scale),
        1 => (0..5u32).prop_map(Action::ScaleWithoutFile),
        3 => select(vec![Action::RollBackStack, Action::RollBackService]),
        6 => command,
    ]
}

#[test]
fn a_release_whose_step_has_failed_is_no_rollback_target() {
    for (pause, scale) in [
        (Pause::Decisions(0), Action::Scale(0)),
        (Pause::Seconds(60), Action::Scale(0)),
        (Pause::Seconds(60), Action::ScaleWithoutFile(0)),
    ] {
        let actions = [
            (Action::Release(vec![Step::Fails], None), pause),
            (scale, Pause::Seconds(60)),
            (Action::Release(Vec::new(), None), Pause::Seconds(60)),
            (Action::RollBackStack, Pause::Seconds(60)),
        ];
        Run::check("", &[], &actions);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn steps_run_once_and_before_their_release(
        settings in select(vec!["", "volume data", "one-by-one or-else rollback"]),
        first in steps(&[Step::Once, Step::PerReplica]),
        actions in proptest::collection::vec((action(), pause()), 1..7),
    ) {
        Run::check(settings, &first, &actions);
    }
}
