//! Follows the data that containers write, without asking the scheduler where it is.
//!
//! Every running container keeps writing to its writable mounts, and the ledger remembers the last
//! write to each piece of data. The rules are:
//!
//! - A container finds the last write in each of its mounts. It neither starts empty while its data
//!   is lost or on another host, nor on a stale copy.
//! - The last write stays on some disk.
//! - Two containers of one slot never write to the same place, unless the file says `start-first`.
//!
//! They hold until the user gives the data up:
//!
//! | data | given up by |
//! |---|---|
//! | named volume | `down --volumes`, `volume discard`, and `rollback --with-data` since the snapshot |
//! | bind mount | `volume discard` |
//! | anonymous volume | the removal of the service or the slot, `--renew-anon-volumes`, `volume discard` |
//!
//! The anonymous volumes of jobs do not count. Nor do the volumes of a container that no manager has seen
//! running while it was still wanted: only its node knows about the `VOLUME` of its image. Volumes that an
//! update adds count once their container has replaced the old one (guarantee V3).

use std::collections::{BTreeMap, BTreeSet};

use scheduler::control_plane::command::{Command, Volumes};
use scheduler::reconcile::slot;
use scheduler::state::State;
use wharfie_model::assignment::AssignedTask;
use wharfie_model::data::Data;
use wharfie_model::id::ContainerId;
use wharfie_model::service::{AnonymousVolumes, UpdateOrder};
use wharfie_model::task::{DesiredState, Task, TaskState};

use crate::commands::node;
use crate::machine::{EMPTY, Machine, Mounted, Place, Process};
use crate::project::{is_global, is_job};

#[derive(Default)]
pub(crate) struct Ledger {
    last_writes: BTreeMap<Key, Write>,
    writes: u64,
    /// The number of writes that preceded the first one to each piece of data.
    first_writes: BTreeMap<Key, u64>,
    /// The number of writes that preceded the placement of each container.
    placed_at: BTreeMap<ContainerId, u64>,
    /// The order in which containers were created. Their timestamps come from different clocks.
    ranks: BTreeMap<ContainerId, usize>,
    /// The host and process id of each run that has read its mounts.
    started: BTreeSet<(usize, u32)>,
    /// The containers that a manager has seen running before it decided to stop them.
    reported: BTreeSet<ContainerId>,
    /// The containers whose anonymous volumes do not count.
    disposable: BTreeSet<ContainerId>,
    /// The volumes that are being deleted at a user's request.
    deleted: BTreeSet<String>,
    has_asked_to_delete: bool,
    /// The services that have had `order: start-first` in any deployment.
    may_overlap: BTreeSet<String>,
    /// Whether a fault has destroyed a volume.
    pub(crate) has_destroyed: bool,
    /// The number of times that a starting container has found an earlier write.
    pub(crate) finds: u64,
}

/// Data as the user thinks of it, wherever it is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Named(Place),
    /// A global service's data on one host.
    OnHost(Place, usize),
    Anonymous {
        service: String,
        slot: u32,
    },
}

struct Write {
    number: u64,
    host: usize,
    place: Place,
    is_destroyed: bool,
}

impl Ledger {
    /// Records what a user allows by sending a command.
    pub(crate) fn record_command(&mut self, command: &Command) {
        match command {
            Command::RemoveStack { volumes, .. } => {
                self.has_asked_to_delete |= *volumes == Volumes::Delete;
            }
            Command::Deploy { stack, .. } => {
                let overlapping = stack.services.values().filter(|spec| {
                    let mut configs = spec.update.iter().chain(&spec.rollback);
                    configs.any(|config| config.order == UpdateOrder::StartFirst)
                });
                (self.may_overlap).extend(overlapping.map(|spec| spec.name.clone()));
            }
            _ => {}
        }
    }

    /// Records which commands have taken effect between two committed states.
    pub(crate) fn observe(&mut self, before: &State, after: &State) {
        for task in after.tasks.values() {
            let rank = self.ranks.len();
            self.ranks.entry(task.container.clone()).or_insert(rank);
            if task.node.is_some() {
                self.placed_at
                    .entry(task.container.clone())
                    .or_insert(self.writes);
            }
            if task.status.state == TaskState::Running
                && task.desired == DesiredState::Running
                && !self.is_on_trial(after, task)
                && !is_superseded(after, task)
            {
                self.reported.insert(task.container.clone());
            }
            // A node may still start a container after its successor has started with new volumes.
            let is_dropped = task.desired == DesiredState::Remove
                || task.status.state < TaskState::Running && is_superseded(after, task);
            if is_dropped && !self.reported.contains(&task.container) {
                self.disposable.insert(task.container.clone());
            }
        }
        let tasks = [before, after].into_iter().flat_map(|state| {
            (state.tasks.values()).filter_map(|task| Some((task, state.service_of(task)?)))
        });
        for (task, service) in tasks {
            if is_given_up(after, task) {
                self.disposable.insert(task.container.clone());
                let (service, slot) = (service.spec.name.clone(), task.slot);
                self.last_writes.remove(&Key::Anonymous { service, slot });
            }
        }
        // A service may have no task left when it is removed.
        self.last_writes.retain(|key, _| {
            let Key::Anonymous { service, .. } = key else {
                return true;
            };
            (after.services.values()).any(|it| it.spec.name == *service && it.removal.is_none())
        });
        let deleted =
            (after.volumes.values()).filter(|volume| volume.removing && self.has_asked_to_delete);
        self.deleted = deleted.map(|volume| volume.spec.name.clone()).collect();
        self.last_writes.retain(|_, write| {
            let Place::Volume(name) = &write.place else {
                return true;
            };
            // No node has to delete a lost volume, so its record disappears at once.
            let is_lost = write.is_destroyed || !after.nodes.contains_key(&node(write.host));
            let is_forgotten = is_lost && !after.volumes.contains_key(name);
            !(self.deleted.contains(name) || self.has_asked_to_delete && is_forgotten)
        });
    }

    /// Records that the user gives up lost data.
    pub(crate) fn discard(&mut self, state: &State, data: &Data) {
        let key = match data {
            Data::Volume { name } => Key::Named(Place::Volume(name.clone())),
            Data::HostPath { path, .. } => Key::Named(Place::Path(path.clone())),
            Data::AnonymousVolumes { service, container } => {
                let Some(service) = service.as_ref().and_then(|id| state.service(id)) else {
                    return;
                };
                let number = container.rsplit('-').next();
                Key::Anonymous {
                    service: service.spec.name.clone(),
                    slot: number.and_then(|number| number.parse().ok()).unwrap_or(1),
                }
            }
        };
        self.last_writes.remove(&key);
    }

    /// Records that a host gets a snapshot with the last write to a volume. Returns that write.
    pub(crate) fn restore(&mut self, volume: &str, host: usize) -> Option<u64> {
        let key = Key::Named(Place::Volume(volume.to_owned()));
        let write = self.last_writes.get_mut(&key)?;
        (write.host, write.is_destroyed) = (host, false);
        Some(write.number)
    }

    /// Records that a volume has gone back to an earlier write.
    pub(crate) fn roll_back(&mut self, volume: &str, content: u64) {
        let key = Key::Named(Place::Volume(volume.to_owned()));
        if let Some(write) = self.last_writes.get_mut(&key) {
            write.number = content;
        }
    }

    /// Records that a fault has destroyed a volume. Its containers must still not start without it.
    pub(crate) fn destroy(&mut self, volume: &str, host: usize) {
        self.has_destroyed = true;
        let key = Key::Named(Place::Volume(volume.to_owned()));
        if let Some(write) = self.last_writes.get_mut(&key) {
            write.is_destroyed |= write.host == host;
        }
    }

    /// Records that a volume's content was copied to another host, which must keep it from now on.
    pub(crate) fn record_move(&mut self, volume: &str, to: usize) {
        let place = Place::of(volume);
        for (key, write) in &mut self.last_writes {
            if write.place == place && !matches!(key, Key::OnHost(..)) {
                write.host = to;
            }
        }
    }

    /// Lets the containers on a host read and write, and checks what they find.
    pub(crate) fn check(&mut self, host: usize, machine: &Machine) -> Result<(), String> {
        let processes = machine.processes();
        self.check_writers(&processes)?;
        for process in &processes {
            let is_starting = self.started.insert((host, process.pid));
            for mount in &process.mounts {
                let Some(key) = self.key(host, &process.task, mount) else {
                    continue;
                };
                // A reader that was placed before the first write is moved, which takes a while.
                let is_early_reader = !mount.is_writable
                    && matches!(mount.place, Place::Path(_))
                    && (self.placed_at.get(&process.task.container)) <= self.first_writes.get(&key);
                if is_starting && !is_early_reader || mount.is_writable {
                    let found = machine.files().read(&mount.place);
                    self.check_read(&key, found, is_starting)
                        .map_err(|fault| format!("{} {fault}", process.task.name))?;
                }
                let counts = !matches!(key, Key::Anonymous { .. })
                    || self.reported.contains(&process.task.container)
                    || self.last_writes.contains_key(&key);
                if mount.is_writable && counts {
                    self.write(key, host, machine, &mount.place);
                }
            }
        }
        self.check_disk(host, machine)
    }

    /// Returns the data behind a mount, or `None` if nothing is promised about it.
    fn key(&self, host: usize, task: &AssignedTask, mount: &Mounted) -> Option<Key> {
        match &mount.place {
            Place::Anonymous(_) => {
                let is_kept = !mount.is_borrowed
                    && !is_job(&task.service)
                    && !self.disposable.contains(&task.container);
                is_kept.then(|| Key::Anonymous {
                    service: task.service.clone(),
                    slot: task.slot,
                })
            }
            Place::Volume(name) if self.deleted.contains(name) => None,
            place if is_global(&task.service) => Some(Key::OnHost(place.clone(), host)),
            place => Some(Key::Named(place.clone())),
        }
    }

    fn check_read(
        &mut self,
        key: &Key,
        found: Option<u64>,
        is_starting: bool,
    ) -> Result<(), String> {
        let Some(last) = self.last_writes.get(key) else {
            return Ok(());
        };
        let fault = match found.unwrap_or(EMPTY) {
            number if number == last.number => {
                self.finds += u64::from(is_starting);
                return Ok(());
            }
            EMPTY if last.is_destroyed => "runs although its data is lost",
            EMPTY => "has left its data behind",
            _ => "runs on stale data",
        };
        Err(format!(
            "{fault}: {key:?} was last written on host {}",
            last.host
        ))
    }

    fn write(&mut self, key: Key, host: usize, machine: &Machine, place: &Place) {
        if !self.last_writes.contains_key(&key) {
            self.first_writes.insert(key.clone(), self.writes);
        }
        self.writes += 1;
        machine.files().write(place, self.writes);
        let write = Write {
            number: self.writes,
            host,
            place: place.clone(),
            is_destroyed: false,
        };
        self.last_writes.insert(key, write);
    }

    fn check_disk(&self, host: usize, machine: &Machine) -> Result<(), String> {
        let mut writes = self.last_writes.iter();
        let missing = writes.find(|(_, write)| {
            write.host == host
                && !write.is_destroyed
                && machine.files().read(&write.place).is_none()
        });
        match missing {
            Some((key, _)) => Err(format!("{key:?} was deleted, and no user has asked for it")),
            None => Ok(()),
        }
    }

    fn check_writers(&self, processes: &[Process]) -> Result<(), String> {
        let mut writers = BTreeSet::new();
        for Process { task, mounts, .. } in processes {
            let written = mounts.iter().filter(|mount| mount.is_writable);
            for place in written.map(|mount| &mount.place).collect::<BTreeSet<_>>() {
                let is_first = writers.insert((&task.service, task.slot, place));
                if !is_first && !self.may_overlap.contains(&task.service) {
                    return Err(format!("{place:?} has two writers named {}", task.name));
                }
            }
        }
        Ok(())
    }

    /// Returns whether the container may still have to give way to an older one.
    fn is_on_trial(&self, state: &State, task: &Task) -> bool {
        state.service_tasks(&task.service).any(|old| {
            old.slot == task.slot
                && self.ranks.get(&old.container) < self.ranks.get(&task.container)
                && old.desired != DesiredState::Remove
                && (slot::has_run(old) || old.status.was_prepared())
        })
    }
}

/// Returns whether a later container of the slot has already been told to start.
fn is_superseded(state: &State, task: &Task) -> bool {
    let last = &state.slots(&task.service)[&task.slot];
    last.container != task.container && last.desired == DesiredState::Running && slot::is_live(last)
}

/// Returns whether a user has given up the anonymous volumes of a container.
fn is_given_up(state: &State, task: &Task) -> bool {
    state.service_of(task).is_none_or(|service| {
        service.removal.is_some()
            || service.anonymous_volumes == AnonymousVolumes::Renew
            || !slot::is_wanted(state, service, task.slot)
    })
}
