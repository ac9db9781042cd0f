//! Turns a cell into steps, and states what the documentation promises for each. Runs nothing.
//!
//! The seed also chooses what the table has no column for, such as the kind of storage, so a cell
//! differs from one pass over the table to the next.
//!
//! Every step also promises the following, which is therefore not repeated below:
//!
//! - Afterward, the replicas are healthy, and the client is served by the deployed version.
//! - Neither the client nor a proxy needs a restart ("Stable addresses" in networking.md).

use std::fmt;
use std::time::Duration;

use crate::programs::{Kind, Medium, Replicas, Route, Server, Store};
use crate::support::random::Random;
use crate::table::{Cell, Hosts, Operation};

/// A node that is silent for 5 seconds is marked as down, and it reports about once a second.
const SHORT_ABSENCE: Duration = Duration::from_secs(3);

pub(crate) struct Plan {
    pub(crate) cell: Cell,
    /// `None` if the program has no files.
    pub(crate) storage: Option<Storage>,
    pub(crate) steps: Vec<Step>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    NamedVolume,
    AnonymousVolume,
    BindMount,
}

#[derive(Clone, Copy)]
pub(crate) struct Step {
    pub(crate) action: Action,
    pub(crate) requests: Requests,
    /// `None` for a program that stores nothing.
    pub(crate) keys: Option<Keys>,
}

/// Actions on a node apply to one that runs a replica, a worker if possible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Update,
    Rollback,
    Scale(usize),
    Drain,
    /// Ends the drain.
    Activate,
    MoveVolume,
    /// Kills the node's process, and starts it again.
    RestartAgent,
    Reboot,
    /// Cuts the power, and restores it once the cluster has marked the node as down.
    PowerFailure,
    Backup(Method),
    Restore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    /// `volume backup`, which stops the containers, or runs the program's backup commands.
    Volume,
    /// `volume backup --pause`.
    Paused,
    /// `cluster backup --volumes`.
    Cluster,
}

/// What is promised for the requests during a step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requests {
    NoneFails,
    /// Requests fail for at most one replica at a time.
    OneReplicaAtATime,
    /// Nothing is promised, for this reason.
    MayFail(&'static str),
    /// Some replicas stay stopped until the next step, for this reason.
    Suspended(&'static str),
}

/// What is promised for the keys that the program has acknowledged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keys {
    /// All are kept, and the program is shut down properly if it is stopped.
    Kept,
    /// All are kept, but the program has to recover them.
    Recovered,
    /// Those from before the backup are there, and the later ones are gone.
    AsInBackup,
    /// Nothing is promised, because they were only in memory.
    Forgotten,
}

impl Plan {
    pub(crate) fn new(cell: Cell, seed: u64) -> Self {
        let mut random = Random::new(seed);
        let storage = storage(&cell, &mut random);
        let step = |action| match cell.program.kind {
            Kind::Server(server) => Step {
                action,
                requests: requests_to_server(&cell, server, action),
                keys: None,
            },
            Kind::Store(store) => Step {
                action,
                requests: requests_to_store(&cell, store, action),
                keys: Some(keys(store, action)),
            },
        };
        let actions = actions(&cell, storage, &mut random);
        Self {
            cell,
            storage,
            steps: actions.into_iter().map(step).collect(),
        }
    }

    /// Returns what still holds of a step's promises, given how long its action took. On a busy
    /// machine, a node may restart so slowly that it counts as down, and loses its containers.
    ///
    /// Source: "When a node fails" in cluster.md.
    pub(crate) fn after(&self, step: Step, duration: Duration) -> Step {
        let is_cluster = self.cell.hosts == Hosts::Several;
        if step.action != Action::RestartAgent || !is_cluster || duration <= SHORT_ABSENCE {
            return step;
        }
        Step {
            requests: Requests::MayFail("the node may have counted as down"),
            keys: (step.keys).map(|keys| self.storage.map_or(Keys::Forgotten, |_| keys)),
            ..step
        }
    }
}

/// Chooses among the kinds of storage for which the operation promises to keep the data.
///
/// Source: "Where data lives" in cluster.md, and "Backup" in operating.md.
fn storage(cell: &Cell, random: &mut Random) -> Option<Storage> {
    let store = cell.program.store()?;
    store.medium.directory()?;
    let is_shared = store.replicas == Replicas::SharedFiles;
    let choices: &[Storage] = match cell.operation {
        Operation::Backup => &[Storage::NamedVolume],
        // An anonymous volume belongs to one container, and a `scale` that removes it ends it.
        Operation::Scale => &[Storage::NamedVolume, Storage::BindMount],
        _ if is_shared => &[Storage::NamedVolume, Storage::BindMount],
        Operation::Update | Operation::Move | Operation::Restart => &[
            Storage::AnonymousVolume,
            Storage::NamedVolume,
            Storage::BindMount,
        ],
    };
    Some(*random.pick(choices))
}

fn actions(cell: &Cell, storage: Option<Storage>, random: &mut Random) -> Vec<Action> {
    use Action::{
        Activate, Backup, Drain, MoveVolume, PowerFailure, Reboot, RestartAgent, Restore, Rollback,
        Scale, Update,
    };
    let kind = cell.program.kind;
    match cell.operation {
        // Twice, because a replica alternates between two addresses.
        Operation::Update => vec![Update, *random.pick(&[Update, Rollback])],
        Operation::Scale if cell.replicas == 3 => vec![Scale(2), Scale(3)],
        Operation::Scale if can_grow(kind) => vec![Scale(3), Scale(1)],
        Operation::Scale => vec![Scale(0), Scale(1)],
        Operation::Move => match storage {
            None => vec![Drain, Activate, Drain, Activate],
            Some(Storage::NamedVolume) => vec![MoveVolume, Drain, Activate],
            Some(Storage::AnonymousVolume | Storage::BindMount) => vec![Drain, Activate],
        },
        // A container's address "does not survive the loss of the node" (networking.md).
        Operation::Restart if cell.hosts == Hosts::Several && is_routed_to_containers(kind) => {
            vec![RestartAgent, Reboot]
        }
        Operation::Restart => vec![RestartAgent, Reboot, PowerFailure],
        Operation::Backup => {
            let methods: &[Method] = match kind {
                Kind::Store(Store {
                    medium: Medium::Disk(_),
                    ..
                }) => &[Method::Volume, Method::Cluster, Method::Paused],
                _ => &[Method::Volume, Method::Cluster],
            };
            vec![Backup(*random.pick(methods)), Restore]
        }
    }
}

/// Returns whether a new replica can serve the clients of the existing ones.
fn can_grow(kind: Kind) -> bool {
    match kind {
        Kind::Server(_) => true,
        Kind::Store(store) => store.replicas == Replicas::SharedFiles,
    }
}

fn is_routed_to_containers(kind: Kind) -> bool {
    matches!(kind, Kind::Server(server) if server.route == Route::Containers)
}

/// Source: "Connection draining" in updates.md, and "Shutdown and reboot" in install.md.
fn requests_to_server(cell: &Cell, server: Server, action: Action) -> Requests {
    match action {
        Action::RestartAgent | Action::Activate => Requests::NoneFails,
        Action::PowerFailure => Requests::MayFail("the host is gone without notice"),
        Action::Reboot if cell.hosts == Hosts::One => Requests::MayFail("the only host is off"),
        Action::Scale(count) if count < 3 && server.route != Route::Containers => {
            Requests::NoneFails
        }
        _ if !server.has_health_check => {
            Requests::MayFail("without a health check, a container counts as ready after a second")
        }
        Action::Scale(_) if server.route == Route::Containers => {
            Requests::MayFail("a container's address is not drained, and ends with its replica")
        }
        _ => Requests::NoneFails,
    }
}

/// Source: "Default behavior" in updates.md, "Drain a node" in cluster.md, and "Volumes" in
/// operating.md.
fn requests_to_store(cell: &Cell, store: Store, action: Action) -> Requests {
    let is_shared = store.replicas == Replicas::SharedFiles;
    match action {
        Action::RestartAgent => Requests::NoneFails,
        Action::Scale(_) if is_shared => Requests::NoneFails,
        Action::Scale(count) if count < cell.replicas => {
            Requests::Suspended("the client still asks for the removed replica")
        }
        Action::Update | Action::Rollback | Action::Drain if store.medium == Medium::Memory => {
            Requests::MayFail("the program does not finish its requests")
        }
        Action::Update | Action::Rollback if cell.replicas == 1 => {
            Requests::MayFail("the old container stops first, because both write the same data")
        }
        Action::Update | Action::Rollback if is_shared => Requests::NoneFails,
        Action::Update | Action::Rollback => Requests::OneReplicaAtATime,
        Action::Drain => Requests::Suspended("a drain stops containers with data"),
        Action::Scale(_) | Action::Activate => Requests::MayFail("a replica is starting"),
        Action::Reboot | Action::PowerFailure => Requests::MayFail("data does not fail over"),
        Action::MoveVolume | Action::Backup(_) | Action::Restore => {
            Requests::MayFail("the containers are stopped or paused during the copy")
        }
    }
}

/// Source: "Where data lives" in cluster.md, and "Backup" in operating.md.
fn keys(store: Store, action: Action) -> Keys {
    match (action, store.medium) {
        (Action::RestartAgent | Action::Activate, _) => Keys::Kept,
        (_, Medium::Memory) | (Action::PowerFailure, Medium::DiskAtExit(_)) => Keys::Forgotten,
        (Action::PowerFailure, Medium::Disk(_)) => Keys::Recovered,
        (Action::Restore, _) => Keys::AsInBackup,
        _ => Keys::Kept,
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.cell)?;
        (self.storage).map_or(Ok(()), |storage| write!(f, ", {storage:?}"))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: ", self.action)?;
        match self.requests {
            Requests::NoneFails => write!(f, "no request fails"),
            Requests::OneReplicaAtATime => write!(f, "one replica at a time is unavailable"),
            Requests::MayFail(reason) => write!(f, "requests may fail ({reason})"),
            Requests::Suspended(reason) => write!(f, "requests fail ({reason})"),
        }?;
        f.write_str(match self.keys {
            None => "",
            Some(Keys::Kept) => "; all keys are kept, without a crash",
            Some(Keys::Recovered) => "; all keys are kept",
            Some(Keys::AsInBackup) => "; the keys are those of the backup",
            Some(Keys::Forgotten) => "; keys in memory may be lost",
        })
    }
}
