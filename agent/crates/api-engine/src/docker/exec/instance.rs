//! The exec instances of this node, and the phase that each one is in.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use wharfie_api_types::detach::DetachKeys;
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_runtime::{ExecControl, ExecRequest};

use super::id;
use crate::docker::lookup::ContainerRef;
use crate::error::EngineError;

/// How long an exec instance can be inspected after it exits.
const ENDED_EXEC_TTL: Duration = Duration::from_secs(300);

/// The exec instances of this node.
#[derive(Default)]
pub struct Execs(Mutex<BTreeMap<String, Arc<Exec>>>);

pub(super) struct Exec {
    pub(super) id: String,
    pub(super) container: ContainerRef,
    pub(super) process: ExecRequest,
    pub(super) attach: AttachedStreams,
    /// Keys that detach the client from a terminal while the process keeps running.
    pub(super) detach_keys: DetachKeys,
    pub(super) on_disconnect: OnDisconnect,
    pub(super) phase: watch::Sender<ExecPhase>,
}

/// What happens to a process when its client disconnects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnDisconnect {
    /// The process keeps running, as in Docker.
    Continue,
    /// The process gets SIGHUP, as when a terminal is closed.
    HangUp,
}

#[derive(Clone, Copy)]
pub(super) struct AttachedStreams {
    pub(super) stdin: bool,
    pub(super) stdout: bool,
    pub(super) stderr: bool,
}

#[derive(Clone)]
pub(super) enum ExecPhase {
    Created,
    Starting,
    Running { pid: u32, control: ExecControl },
    Ended { code: i32, at: Instant },
}

impl Execs {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Exec>>> {
        self.0.lock()
    }

    /// Returns the IDs of a container's instances that have not exited.
    pub fn of(&self, container: &ContainerId) -> Vec<String> {
        let is_active = |exec: &Exec| {
            let has_ended = matches!(*exec.phase.borrow(), ExecPhase::Ended { .. });
            exec.container.id == *container && !has_ended
        };
        self.lock()
            .iter()
            .filter(|(_, exec)| is_active(exec))
            .map(|(id, _)| id.clone())
            .collect()
    }

    pub(super) fn add(&self, node: &NodeId, exec: impl FnOnce(String) -> Exec) -> String {
        let id = id::new(node);
        let mut execs = self.lock();
        execs.retain(|_, exec| match *exec.phase.borrow() {
            ExecPhase::Ended { at, .. } => at.elapsed() < ENDED_EXEC_TTL,
            ExecPhase::Created | ExecPhase::Starting | ExecPhase::Running { .. } => true,
        });
        execs.insert(id.clone(), Arc::new(exec(id.clone())));
        id
    }

    pub(super) fn get(&self, id: &str) -> Result<Arc<Exec>, EngineError> {
        self.lock()
            .get(id)
            .cloned()
            .ok_or_else(|| EngineError::NoSuchExec(id.to_owned()))
    }
}

impl Exec {
    /// Moves from `Created` to `Starting`; fails if the instance was started before.
    pub(super) fn claim_start(&self) -> Result<(), EngineError> {
        let mut conflict = None;
        self.phase.send_if_modified(|phase| match phase {
            ExecPhase::Created => {
                *phase = ExecPhase::Starting;
                true
            }
            ExecPhase::Starting | ExecPhase::Running { .. } => {
                conflict = Some("is already running");
                false
            }
            ExecPhase::Ended { .. } => {
                conflict = Some("has already run");
                false
            }
        });
        match conflict {
            None => Ok(()),
            Some(reason) => Err(EngineError::Conflict(format!(
                "Error: Exec command {} {reason}",
                self.id
            ))),
        }
    }
}
