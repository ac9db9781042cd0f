//! A manager: a real control plane with a simulated disk, which is slow and loses unfinished writes in a power cut.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use scheduler::control_plane::force_new_cluster::recover;
use scheduler::control_plane::{ControlPlane, Input, Output};
use scheduler::raft::{Entry, HardState, PersistedState, SnapshotMeta, Write};
use scheduler::state::State;
use wharfie_model::assignment::Assignment;
use wharfie_model::id::NodeId;
use wharfie_model::time::Timestamp;

use crate::sabotage::Sabotage;

/// Small enough that a manager that was off for a few seconds needs a snapshot.
const SNAPSHOT_INTERVAL: u64 = 12;

/// The durable content.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    vote: HardState,
    snapshot: SnapshotMeta,
    state: State,
    entries: Vec<Entry>,
}

/// An atomic write: it is either fully durable or not at all.
pub(crate) enum DiskJob {
    Write(Write),
    SaveSnapshot(SnapshotMeta, Box<State>),
    InstallSnapshot(SnapshotMeta, Box<State>),
}

impl Disk {
    /// Returns the disk of a cluster's first manager.
    pub(crate) fn bootstrap(raft_id: u64) -> Self {
        Self {
            snapshot: PersistedState::bootstrap(raft_id).snapshot,
            ..Self::default()
        }
    }

    fn read(&self) -> (PersistedState, State) {
        let persisted = PersistedState {
            vote: self.vote,
            snapshot: self.snapshot.clone(),
            entries: self.entries.clone(),
        };
        (persisted, self.state.clone())
    }

    /// Does what `cluster recover` does. Returns the version of the recovered state.
    pub(crate) fn force_new_cluster(
        &mut self,
        node: &NodeId,
        now: Timestamp,
    ) -> Result<u64, String> {
        let (persisted, state) = self.read();
        let (persisted, state) =
            recover(node, persisted, state, now).map_err(|error| error.to_string())?;
        let version = state.version;
        *self = Self {
            vote: persisted.vote,
            snapshot: persisted.snapshot,
            state,
            entries: persisted.entries,
        };
        Ok(version)
    }

    fn execute(&mut self, job: DiskJob) {
        match job {
            DiskJob::Write(write) => {
                self.vote = write.vote.unwrap_or(self.vote);
                for entry in write.entries.iter() {
                    while self
                        .entries
                        .last()
                        .is_some_and(|last| last.index >= entry.index)
                    {
                        self.entries.pop();
                    }
                    self.entries.push(entry.clone());
                }
            }
            DiskJob::SaveSnapshot(meta, state) => {
                self.entries.retain(|entry| entry.index > meta.index);
                (self.snapshot, self.state) = (meta, *state);
            }
            DiskJob::InstallSnapshot(meta, state) => {
                self.entries.clear();
                (self.snapshot, self.state) = (meta, *state);
            }
        }
    }
}

/// The process of a manager.
pub(crate) struct Manager {
    pub(crate) control_plane: ControlPlane,
    pending_jobs: VecDeque<DiskJob>,
    /// The last write that was confirmed too early; see [`Sabotage::ConfirmWritesEarly`].
    confirmed_early: u64,
    pub(crate) assignments: BTreeMap<NodeId, Arc<Assignment>>,
    /// The last number that the manager has sent to the nodes.
    balancers_applied: (u64, u64),
}

impl Manager {
    pub(crate) fn start(node: &NodeId, seed: [u8; 32], disk: &Disk) -> Self {
        let (persisted, state) = disk.read();
        let control_plane = ControlPlane::start(node, seed, persisted, state);
        Self {
            control_plane: control_plane
                .expect("the control plane reads its own log")
                .with_snapshot_interval(SNAPSHOT_INTERVAL),
            pending_jobs: VecDeque::new(),
            confirmed_early: 0,
            assignments: BTreeMap::new(),
            balancers_applied: (0, 0),
        }
    }

    /// Queues the outputs for the disk, and returns the others.
    pub(crate) fn handle(&mut self, input: Input, now: Timestamp) -> Vec<Output> {
        let outputs = self.control_plane.handle(input, now);
        let mut others = Vec::with_capacity(outputs.len());
        for output in outputs {
            match output {
                Output::Write(write) => self.pending_jobs.push_back(DiskJob::Write(write)),
                Output::Snapshot { meta, state } => {
                    let job = DiskJob::SaveSnapshot(meta, state);
                    self.pending_jobs.push_back(job);
                }
                Output::Install { meta, state } => {
                    let job = DiskJob::InstallSnapshot(meta, state);
                    self.pending_jobs.push_back(job);
                }
                other => others.push(other),
            }
        }
        others
    }

    /// Returns whether the leader must tell the nodes that all of their load balancers have applied
    /// a later assignment.
    pub(crate) fn has_new_balancers(&mut self) -> bool {
        let applied = self.control_plane.balancers_applied();
        let has_changed = std::mem::replace(&mut self.balancers_applied, applied) != applied;
        has_changed && self.control_plane.is_leader()
    }

    /// Builds the current assignment of a node.
    pub(crate) fn assign(&mut self, node: &NodeId) -> Option<Arc<Assignment>> {
        let assignment = self.control_plane.assignments().assignment(node)?;
        self.assignments.insert(node.clone(), assignment.clone());
        Some(assignment)
    }

    pub(crate) fn pending_jobs(&self) -> usize {
        self.pending_jobs.len()
    }

    /// Executes the first `count` jobs. Returns the confirmations for the control plane.
    pub(crate) fn sync(&mut self, disk: &mut Disk, count: usize) -> Vec<Input> {
        let mut confirmations = Vec::new();
        for job in self
            .pending_jobs
            .drain(..count.min(self.pending_jobs.len()))
        {
            match &job {
                DiskJob::Write(write) => confirmations.push(Input::Persisted {
                    number: write.number,
                }),
                DiskJob::SaveSnapshot(meta, _) => {
                    confirmations.push(Input::SnapshotSaved { index: meta.index });
                }
                DiskJob::InstallSnapshot(..) => {}
            }
            disk.execute(job);
        }
        confirmations
    }

    /// With [`Sabotage::ConfirmWritesEarly`], confirms writes that are only queued.
    pub(crate) fn confirm_early(&mut self, sabotage: Option<Sabotage>) -> Vec<Input> {
        if sabotage != Some(Sabotage::ConfirmWritesEarly) {
            return Vec::new();
        }
        let last_write = self
            .pending_jobs
            .iter()
            .filter_map(|job| match job {
                DiskJob::Write(write) => Some(write.number),
                DiskJob::SaveSnapshot(..) | DiskJob::InstallSnapshot(..) => None,
            })
            .max()
            .filter(|number| *number > self.confirmed_early);
        self.confirmed_early = last_write.unwrap_or(self.confirmed_early);
        let confirmation = last_write.map(|number| Input::Persisted { number });
        confirmation.into_iter().collect()
    }

    /// Cuts the power: the disk may still have executed its first jobs. A torn write counts as missing, since it is
    /// encrypted as a whole, and read as a whole or not at all.
    pub(crate) fn crash(self, disk: &mut Disk, executed: usize) {
        for job in self.pending_jobs.into_iter().take(executed) {
            disk.execute(job);
        }
    }
}
