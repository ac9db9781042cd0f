//! A single writer on shared storage never runs twice, whatever users and nodes do.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;
use proptest::sample::select;
use wharfie_model::fencing::{Autonomy, Fence, NodeLossPolicy};
use wharfie_model::id::{NodeId, TaskId};
use wharfie_model::node::{Availability, NodeStatus};
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::fleet::{Fate, Fleet};
use crate::control_plane::command::{Command, Dependents, DeployOptions, Force, Orphans, Volumes};
use crate::control_plane::execute;
use crate::control_plane::tests::world::{rollback_of, stack};
use crate::reconcile::{reconcile, slot};
use crate::state::Draft;
use crate::state::draft::IdGenerator;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

#[derive(Clone, Copy, Debug)]
enum Step {
    Up(&'static str, &'static str, u32, Option<NodeLossPolicy>),
    Restart,
    Stop,
    Start,
    Down,
    RollBack,
    Lose(&'static str),
    LeasesExpire(&'static str),
    Fence(&'static str),
    Return(&'static str),
    Drain(&'static str),
    Remove(&'static str),
}

/// A fleet, and the runs that may be writing on nodes that the managers cannot see.
struct Trial {
    fleet: Fleet,
    unseen: BTreeMap<TaskId, Arc<Task>>,
}

impl Trial {
    fn new(policy: Option<NodeLossPolicy>) -> Self {
        let mut trial = Self {
            fleet: Fleet::new(&NODES.join("\n")),
            unseen: BTreeMap::new(),
        };
        trial.fleet.fates.insert("bad".into(), Fate::Crashes);
        trial.take(Step::Up("db", "v1", 1, policy), 20);
        trial
    }

    fn take(&mut self, step: Step, turns: usize) {
        if let Some(command) = self.apply(step) {
            // A refusal is safe.
            let _ = self.fleet.command(command);
        }
        for _ in 0..turns {
            self.fleet.now = self.fleet.now.plus(std::time::Duration::from_secs(2));
            self.fleet.turn();
            assert!(
                self.running() + self.unseen.len() <= 1,
                "two writers: {}",
                self.fleet.details()
            );
        }
    }

    fn running(&self) -> usize {
        let tasks = self.fleet.state.tasks.values();
        tasks
            .filter(|it| it.status.state == TaskState::Running && self.fleet.is_ready(it))
            .count()
    }

    fn apply(&mut self, step: Step) -> Option<Command> {
        let (stack, services, grace_seconds) = ("shop".to_owned(), Vec::new(), None);
        Some(match step {
            Step::Up(name, image, replicas, policy) => {
                deployment(&format!("{name} {image} x{replicas} volume data"), policy)
            }
            Step::Restart => Command::RestartServices {
                stack,
                services,
                grace_seconds,
                dependents: Dependents::Restart,
            },
            Step::Stop => Command::StopServices {
                stack,
                services,
                grace_seconds,
            },
            Step::Start => Command::StartServices { stack, services },
            Step::Down => Command::RemoveStack {
                stack,
                services,
                grace_seconds,
                volumes: Volumes::Keep,
            },
            Step::RollBack => rollback_of(&[], None),
            Step::Remove(node) if self.fleet.state.nodes.len() == NODES.len() => {
                Command::RemoveNode {
                    node: node.into(),
                    force: Force::Yes,
                }
            }
            Step::Remove(_) => return None,
            Step::Lose(node)
            | Step::LeasesExpire(node)
            | Step::Fence(node)
            | Step::Return(node)
            | Step::Drain(node) => return self.change_node(node, step),
        })
    }

    fn change_node(&mut self, name: &str, step: Step) -> Option<Command> {
        let id = NodeId::new(name);
        let is_down = self.fleet.state.nodes.get(&id)?.status == NodeStatus::Down;
        let is_elsewhere = |task: &Task| task.node.as_ref() != Some(&id);
        match step {
            Step::Lose(_) if !is_down => {
                let may_write = |it: &&Arc<Task>| {
                    slot::is_live(it)
                        && (it.desired == DesiredState::Running
                            || it.status.state == TaskState::Running)
                };
                let tasks = self.fleet.state.node_tasks(&id).filter(may_write);
                self.unseen
                    .extend(tasks.map(|it| (it.id.clone(), it.clone())));
                self.fleet.down(name);
            }
            Step::LeasesExpire(_) if is_down => {
                self.unseen
                    .retain(|_, it| is_elsewhere(it) || it.autonomy != Autonomy::Leased);
                self.fleet.node(name, |node| {
                    node.health.fence = node.health.fence.take().or(Some(Fence::LeasesExpired))
                });
            }
            Step::Fence(_) if is_down => {
                self.unseen.retain(|_, it| is_elsewhere(it));
                return Some(Command::FenceNode { node: name.into() });
            }
            Step::Return(_) => {
                self.unseen.retain(|_, it| is_elsewhere(it));
                self.fleet
                    .node(name, |it| it.availability = Availability::Active);
                let description = self.fleet.state.nodes.get(&id)?.description.clone();
                return Some(Command::RegisterNode {
                    node: id,
                    description,
                });
            }
            Step::Drain(_) => self.fleet.drain(name),
            _ => {}
        }
        None
    }
}

fn deployment(shorthand: &str, policy: Option<NodeLossPolicy>) -> Command {
    let mut stack = stack("shop", shorthand);
    for volume in stack.volumes.values_mut() {
        volume.driver_opts.insert("type".into(), "nfs".into());
    }
    for service in stack.services.values_mut() {
        Arc::make_mut(&mut service.container).on_node_loss = policy;
    }
    Command::Deploy {
        stack,
        options: DeployOptions {
            orphans: Orphans::Remove,
            ..DeployOptions::default()
        },
    }
}

#[test]
fn only_the_right_evidence_replaces_a_writer() {
    for (policy, expected) in [
        (None, [0, 0, 1]),
        (Some(NodeLossPolicy::Replace), [0, 1, 1]),
    ] {
        let mut trial = Trial::new(policy);
        let running = [
            Step::Lose("n1"),
            Step::LeasesExpire("n1"),
            Step::Fence("n1"),
        ]
        .map(|step| {
            trial.take(step, 50);
            trial.running()
        });
        assert_eq!(running, expected, "{policy:?}");
    }
}

#[test]
fn a_fence_does_not_count_for_the_next_outage() {
    let mut trial = Trial::new(None);
    for step in [
        Step::Lose("n2"),
        Step::Fence("n2"),
        Step::Return("n2"),
        Step::Drain("n3"),
        Step::Drain("n1"),
        Step::Return("n3"),
        Step::Lose("n2"),
    ] {
        trial.take(step, 20);
    }
    assert_eq!((trial.running(), trial.unseen.len()), (0, 1));
}

#[test]
fn the_last_of_several_replicas_is_protected_like_any_single_writer() {
    for (policy, expected) in [
        (None, Autonomy::KeepRunning),
        (Some(NodeLossPolicy::Replace), Autonomy::Leased),
    ] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet
            .command(deployment("db v1 x2 volume data", policy))
            .unwrap();
        fleet.run(20);
        // The leader executes a command and reconciles in one decision.
        let mut ids = IdGenerator::new([1; 32]);
        let mut draft = Draft::new(&fleet.state, &mut ids, fleet.now);
        execute(&mut draft, deployment("db v1 x1 volume data", policy)).unwrap();
        reconcile(&mut draft);
        let kept = draft
            .state()
            .tasks
            .values()
            .filter(|it| it.desired == DesiredState::Running);
        assert_eq!(
            Vec::from_iter(kept.map(|it| (it.status.state, it.autonomy))),
            [(TaskState::Running, expected)]
        );
    }
}

#[test]
fn replicas_cannot_become_a_single_writer_while_a_lost_one_may_be_writing() {
    for policy in [None, Some(NodeLossPolicy::Replace)] {
        let scale = |replicas: u32| deployment(&format!("db v1 x{replicas} volume data"), policy);
        let mut fleet = Fleet::new("n1\nn2\nn3");
        fleet.command(scale(3)).unwrap();
        fleet.run(20);
        fleet.down("n1");
        fleet.run(3600);
        fleet.command(scale(2)).unwrap();
        fleet
            .command(deployment("db v2 x2 volume data", policy))
            .unwrap();
        fleet.run(60);
        for replicas in [0, 1] {
            let error = fleet.command(scale(replicas)).unwrap_err().to_string();
            assert!(error.contains("may still be writing on node n1"), "{error}");
        }
        fleet
            .command(Command::FenceNode { node: "n1".into() })
            .unwrap();
        fleet.command(scale(1)).unwrap();
    }
}

fn policies() -> impl Strategy<Value = Option<NodeLossPolicy>> {
    select(vec![None, Some(NodeLossPolicy::Replace)])
}

fn steps() -> impl Strategy<Value = Step> {
    let of_node = [
        Step::Lose,
        Step::Lose,
        Step::LeasesExpire,
        Step::Fence,
        Step::Return,
        Step::Drain,
        Step::Remove,
    ];
    prop_oneof![
        2 => (select(vec!["db", "db", "renamed"]), select(vec!["v1", "v2", "bad"]), select(vec![0, 1, 1, 1]), policies()).prop_map(|(a, b, c, d)| Step::Up(a, b, c, d)),
        2 => select(vec![Step::Restart, Step::Stop, Step::Start, Step::Down, Step::RollBack]),
        5 => (select(of_node.to_vec()), select(NODES.to_vec())).prop_map(|(step, node)| step(node)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_single_writer_never_runs_twice(
        policy in policies(),
        steps in proptest::collection::vec((steps(), select(vec![0, 1, 2, 3, 12])), 1..20),
    ) {
        let mut trial = Trial::new(policy);
        for (step, turns) in steps {
            trial.take(step, turns);
        }
        for node in NODES {
            trial.take(Step::Return(node), 10);
        }
        trial.take(Step::Up("db", "v3", 1, policy), 60);
        prop_assert_eq!(trial.running(), 1, "{}", trial.fleet.details());
    }
}
