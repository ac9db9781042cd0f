//! A host for tests. Operations succeed immediately, unless the test configures a failure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedMutexGuard, mpsc};
use wharfie_model::assignment::Assignment;
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::run::Exit;
use wharfie_model::time::Timestamp;

use super::{Done, Host, HostEvent, Observed, Op, OpError};

pub struct SimulatedHost {
    observed: Observed,
    script: Mutex<Script>,
    /// Lock that blocks starts while a test holds it.
    start_gate: Arc<tokio::sync::Mutex<()>>,
    event_tx: mpsc::Sender<HostEvent>,
}

#[derive(Default)]
struct Script {
    /// Images whose containers cannot be prepared, and the reasons.
    missing_images: BTreeMap<String, String>,
    /// Images whose pull never finishes.
    endless_images: Vec<String>,
    /// Operations that fail, and how many times they fail before succeeding.
    failing: BTreeMap<&'static str, u32>,
    failed: BTreeSet<&'static str>,
    done: Vec<String>,
}

impl SimulatedHost {
    pub fn new(observed: Observed) -> (Self, mpsc::Receiver<HostEvent>) {
        let (event_tx, event_rx) = mpsc::channel(64);
        (
            Self {
                observed,
                script: Mutex::default(),
                start_gate: Arc::default(),
                event_tx,
            },
            event_rx,
        )
    }

    pub(crate) fn refuse_image(&self, image: &str, reason: &str) {
        self.script()
            .missing_images
            .insert(image.to_owned(), reason.to_owned());
    }

    pub(crate) fn never_finish_image(&self, image: &str) {
        self.script().endless_images.push(image.to_owned());
    }

    /// Blocks all starts until the guard is dropped.
    pub(crate) async fn hold_starts(&self) -> OwnedMutexGuard<()> {
        self.start_gate.clone().lock_owned().await
    }

    /// Makes the operation with this name fail the given number of times.
    pub fn fail(&self, operation: &'static str, times: u32) {
        self.script().failing.insert(operation, times);
    }

    /// Returns whether the operation has failed as configured.
    pub fn has_failed(&self, operation: &str) -> bool {
        self.script().failed.contains(operation)
    }

    /// Returns the operations so far, one line each.
    pub fn log(&self) -> Vec<String> {
        self.script().done.clone()
    }

    /// Simulates a container's process exiting on its own.
    pub async fn crash(&self, container: &str, task: &str, finished_at: Timestamp) {
        let event = HostEvent::Ended {
            container: ContainerId::new(container),
            task: TaskId::new(task),
            exit: Exit {
                code: 1,
                oom_killed: false,
                started_at: Some(finished_at),
                finished_at,
                error: None,
                error_code: None,
            },
        };
        let _ = self.event_tx.send(event).await;
    }

    /// Simulates a container whose interfaces are gone.
    pub(crate) async fn lose_interfaces(&self, container: &str) {
        let event = HostEvent::InterfacesMissing {
            container: ContainerId::new(container),
            networks: BTreeSet::new(),
        };
        let _ = self.event_tx.send(event).await;
    }

    fn fails(&self, operation: &'static str) -> bool {
        let mut script = self.script();
        let Some(left) = script.failing.get_mut(operation).filter(|left| **left > 0) else {
            return false;
        };
        *left -= 1;
        script.failed.insert(operation);
        true
    }

    fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock()
    }
}

impl Host for SimulatedHost {
    async fn observe(&self) -> Result<Observed, OpError> {
        Ok(self.observed.clone())
    }

    async fn execute(&self, op: &Op) -> Result<Done, OpError> {
        if self.fails(op.name()) {
            return Err(OpError::new("simulated failure"));
        }
        if matches!(op, Op::Start(_)) {
            drop(self.start_gate.lock().await);
        }
        let done = match op {
            Op::Prepare(run) => {
                let image = &run.task.spec.image;
                if let Some(reason) = self.script().missing_images.get(image) {
                    return Err(OpError::new(reason.clone()));
                }
                let endless = self.script().endless_images.contains(image);
                if endless {
                    std::future::pending::<()>().await;
                }
                Done::Prepared {
                    image_id: format!("sha256:{image}"),
                    anonymous_volumes: false,
                    anonymous_mounts: None,
                    borrowed_volumes: None,
                }
            }
            Op::Start(run) | Op::Adopt(run) => Done::Started {
                pid: 1,
                started_at: Timestamp::EPOCH,
                ports: BTreeMap::new(),
                health: None,
                hooks: super::Hooks::Idle,
                namespaces: super::NamespaceIds::new(),
                networks: (run.task.interfaces.iter())
                    .map(|interface| interface.network.clone())
                    .collect(),
                borrowed_volumes: None,
                warnings: Vec::new(),
            },
            Op::Signal { container, .. } | Op::Kill(container) => {
                let exit = Exit {
                    code: 143,
                    oom_killed: false,
                    started_at: Some(Timestamp::EPOCH),
                    finished_at: Timestamp::EPOCH,
                    error: None,
                    error_code: None,
                };
                // The test names the task after its container.
                let task = TaskId::new(format!("{container}:1"));
                let event = HostEvent::Ended {
                    container: container.clone(),
                    task,
                    exit,
                };
                let _ = self.event_tx.send(event).await;
                Done::Ok
            }
            _ => Done::Ok,
        };
        self.script()
            .done
            .push(format!("{:?}", op.subject()) + " " + op.name());
        Ok(done)
    }

    async fn announce(&self, assignment: &Arc<Assignment>) {
        let number = assignment.number();
        // The node loop, which reads the events, waits for this function.
        let _ = self
            .event_tx
            .try_send(HostEvent::BalancersApplied { number });
    }
}
