//! Moves, backups and restores of volumes, and drains that take them along. [`operations::next`] decides the steps of an
//! operation: only the transfer of files is simulated.

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::control_plane::command::{Command, CopyStep};
use scheduler::operations::{self, Event, Step, backup};
use scheduler::reconcile::data::movable;
use scheduler::reconcile::volume_copies;
use scheduler::state::State;
use wharfie_model::backup::{
    BackupStatus, BackupTrigger, Repository, RepositoryAccess, Snapshot, SnapshotMark,
};
use wharfie_model::cluster::Secret;
use wharfie_model::id::NodeId;
use wharfie_model::operation::{
    Failure, Goal, Operation, OperationId, Outcome, Stage, VolumeRestore,
};
use wharfie_model::volume::Volume;

use crate::commands::{self, node};
use crate::data_rollbacks;
use crate::machine::{EMPTY, Place};
use crate::project::is_global_volume;
use crate::sabotage::Sabotage;
use crate::world::{SECOND, World};

/// How long a stage or a backup may take. A real worker waits for minutes.
const TIMEOUT: u64 = 6 * SECOND;
/// Long enough for other commands to arrive meanwhile.
const UPLOAD_TIME: u64 = 3 * SECOND;

#[derive(Default)]
pub(crate) struct Copies {
    /// When each backup was first seen, or `None` once it has been ended.
    backups: BTreeMap<String, Option<u64>>,
    workers: BTreeMap<OperationId, Worker>,
    /// The number of operations of each kind that have succeeded.
    pub(crate) succeeded: BTreeMap<&'static str, u64>,
}

/// What a leader knows about an operation besides its row.
struct Worker {
    leader: usize,
    /// The stage, and the number of moves that a drain has begun.
    position: (Stage, usize),
    since: u64,
    is_prepared: bool,
    /// When it last reported an event in this stage.
    reported_at: Option<u64>,
}

/// Draws a move, a drain, their cancellation, or a backup. The leader refuses the moves that are not possible.
pub(crate) fn begin(world: &mut World, number: u64) -> Option<Command> {
    let volume = draw_volume(world)?;
    let state = &world.committed;
    let name = volume.spec.name.clone();
    let to = node(world.random.index(world.hosts.len()));
    let volumes = vec![name.clone()];
    Some(match volume.node().filter(|from| **from != to) {
        Some(from) if number.is_multiple_of(4) => match operations::on_node(state, from) {
            Some(_) => Command::CancelDrain { node: from.clone() },
            None => Command::StartOperation {
                goal: Goal::Drain {
                    node: from.clone(),
                    name: from.to_string(),
                },
            },
        },
        Some(from) => Command::StartOperation {
            goal: Goal::Move {
                sources: (movable::resolve(state, &volumes, &to).into_iter())
                    .map(|name| (name, from.clone()))
                    .collect(),
                to,
                overwrite: false,
            },
        },
        None if !operations::claiming(state, &volumes).is_empty() => {
            Command::CancelOperations { volumes }
        }
        None => Command::CopyVolume {
            volume: name,
            copy: format!("copy{number}"),
            step: CopyStep::BeginBackup {
                others: Vec::new(),
                is_overdue: number.is_multiple_of(2),
            },
        },
    })
}

/// Draws an operation that needs the repository, or one for it to overlap with.
pub(crate) fn overlap(world: &mut World, number: u64) -> Command {
    if world.committed.repository.is_none() {
        return set_repository();
    }
    let start = |goal| Command::StartOperation { goal };
    let drawn = draw_volume(world).and_then(|volume| {
        let (state, volumes) = (&world.committed, vec![volume.spec.name.clone()]);
        let back_up = |trigger| {
            let planned = backup::plan(state, &volumes, trigger).ok()?;
            Some(start(Goal::Backup(planned)))
        };
        match world.random.index(8) {
            0 | 1 => back_up(BackupTrigger::Schedule),
            2 => back_up(BackupTrigger::User),
            3 => Some(Command::CancelBackups { volumes }),
            4 => restore(state, &volume).map(start),
            5 | 6 => begin(world, number),
            _ => None,
        }
    });
    drawn.unwrap_or_else(|| commands::rebalance(number))
}

fn draw_volume(world: &mut World) -> Option<Arc<Volume>> {
    let is_candidate = |volume: &&Arc<Volume>| {
        volume.copies.is_created() && !volume.is_for_move && !is_global_volume(&volume.spec.name)
    };
    let volumes = Vec::from_iter(world.committed.volumes.values().filter(is_candidate));
    let volume = volumes.get(world.random.index(volumes.len()))?;
    Some(Arc::clone(volume))
}

fn set_repository() -> Command {
    let secret = || Secret::new("secret");
    let access = RepositoryAccess {
        location: secret(),
        password: secret(),
        key: None,
        environment: BTreeMap::new(),
        node: None,
    };
    let repository = Some(Box::new(Repository {
        id: "repository".to_owned(),
        access,
        passphrase: secret(),
        status: BackupStatus::default(),
    }));
    Command::SetRepository { repository }
}

/// Returns a restore in place. Its snapshot has the data that the containers leave, so the ledger expects no other.
fn restore(state: &State, volume: &Volume) -> Option<Goal> {
    let (name, node) = (&volume.spec.name, volume.node()?);
    let restore = VolumeRestore {
        snapshot: SnapshotMark {
            id: "snapshot".to_owned(),
            at: state.at,
        },
        source: name.clone(),
        node: node.clone(),
        former_node: Some(node.clone()),
        overwrites: true,
    };
    Some(Goal::Restore {
        repository: state.repository.as_ref()?.id.clone(),
        volumes: [(name.clone(), restore)].into(),
    })
}

/// Takes the next step of each backup and each operation that is in progress.
pub(crate) fn advance(world: &mut World) -> Result<(), String> {
    let state = world.committed.clone();
    for volume in state.volumes.values() {
        end_backup(world, &state, volume);
    }
    for operation in state.operations.iter() {
        if let Some(event) = work(world, &state, operation)? {
            let id = operation.id;
            world.send_command(Command::AdvanceOperation { id, event }.into());
        }
    }
    Ok(())
}

fn end_backup(world: &mut World, state: &State, volume: &Volume) {
    let Some(copy) = volume.copy.as_ref().filter(|copy| copy.to.is_none()) else {
        return;
    };
    let (volume, copy) = (volume.spec.name.clone(), copy.id.clone());
    let is_quiet = volume_copies::blockers(state, &volume).next().is_none();
    let since = world
        .copies
        .backups
        .entry(copy.clone())
        .or_insert(Some(world.now));
    if since
        .take_if(|since| is_quiet || world.now > *since + TIMEOUT)
        .is_some()
    {
        let step = CopyStep::Abort;
        world.send_command(Command::CopyVolume { volume, copy, step }.into());
    }
}

/// Takes one step as the current leader, which knows nothing of its predecessor's work.
fn work(world: &mut World, state: &State, operation: &Operation) -> Result<Option<Event>, String> {
    let (Some(leader), now) = (world.leader(), world.now) else {
        return Ok(None);
    };
    let position = (operation.stage.clone(), operation.drain.moves.len());
    let mut worker = match world.copies.workers.remove(&operation.id) {
        Some(worker) if worker.leader == leader && worker.position == position => worker,
        earlier => Worker {
            is_prepared: earlier.is_some_and(|it| it.leader == leader && it.is_prepared),
            leader,
            position,
            since: now,
            reported_at: None,
        },
    };
    let event = match operations::next(state, operation, worker.is_prepared) {
        Step::Done => return Ok(None),
        _ if worker.reported_at.is_some_and(|at| now < at + SECOND) => None,
        Step::Resume => Some(Event::Resumed),
        // Its moves have deadlines of their own.
        Step::Wait if matches!(operation.goal, Goal::Rebalance { .. }) => None,
        // This also stands for a worker whose report the leader has refused.
        _ if now > worker.since + TIMEOUT => Some(Event::Failed(Failure {
            message: "timed out".into(),
            hint: None,
        })),
        Step::Prepare => {
            worker.is_prepared = true;
            None
        }
        // Other commands and faults come in between.
        Step::Stage if now < worker.since + operation.id.0 % 4 * SECOND / 2 => None,
        Step::Stage => operation
            .goal
            .pending_deployment()
            .and_then(|request| data_rollbacks::stage(world, state, request)),
        Step::Wait | Step::Settle => None,
        Step::Snapshot if now < worker.since + UPLOAD_TIME => None,
        Step::Snapshot => Some(Event::BackedUp(Snapshot {
            id: operation.id.0.to_string(),
            at: state.at,
            ..Snapshot::default()
        })),
        Step::Stop => Some(Event::Prepared(BTreeMap::new())),
        Step::Report(event) => Some(event),
        Step::Transfer => transfer(world, state, &operation.goal)?.then_some(Event::Transferred),
    };
    worker.reported_at = event.as_ref().map(|_| now).or(worker.reported_at);
    world.copies.workers.insert(operation.id, worker);
    Ok(event)
}

/// Counts the operations, and tells the ledger about the moves, that have finished between two committed states.
pub(crate) fn observe(world: &mut World, before: &State, after: &State) {
    // A rollback that is repeated gets a new worker.
    let is_under_way =
        |id: &OperationId| after.operation(*id).is_some_and(|row| row.is_under_way());
    world.copies.workers.retain(|id, _| is_under_way(id));
    let has_succeeded = |row: &&Arc<Operation>| row.stage == Stage::Ended(Outcome::Succeeded);
    for operation in after.operations.iter().filter(has_succeeded) {
        if before
            .operation(operation.id)
            .filter(has_succeeded)
            .is_none()
        {
            *world
                .copies
                .succeeded
                .entry(kind(&operation.goal))
                .or_default() += 1;
        }
    }
    for (name, volume) in after.volumes.iter() {
        let copy = before.volumes.get(name).and_then(|old| old.copy.as_ref());
        let target = copy.and_then(|copy| copy.to.as_ref());
        if let Some(to) = target.filter(|to| volume.node() == Some(*to))
            && before
                .volumes
                .get(name)
                .is_some_and(|old| old.node() != Some(to))
            && let Some(to) = world.host_with(to)
        {
            world.ledger.record_move(name, to);
        }
    }
}

fn kind(goal: &Goal) -> &'static str {
    match goal {
        Goal::Deploy { .. } => "deployment",
        Goal::Move { .. } => "move",
        Goal::Restore { .. } => "restore",
        Goal::Backup(_) => "backup",
        Goal::Rebalance { .. } => "rebalance",
        Goal::Rollback { .. } => "rollback",
        Goal::Drain { .. } => "drain",
    }
}

/// Puts the data of an operation in place. Returns false if that is not possible now.
fn transfer(world: &mut World, state: &State, goal: &Goal) -> Result<bool, String> {
    let done = match goal {
        Goal::Move { sources, to, .. } => sources
            .iter()
            .try_for_each(|(name, from)| copy(world, state.volumes.get(name)?, from, to)),
        Goal::Restore { volumes, .. } => volumes.iter().try_for_each(|(name, restore)| {
            install(world, state.volumes.get(name)?, &restore.node)
        }),
        Goal::Rollback { snapshots, .. } => return data_rollbacks::restore(world, snapshots),
        Goal::Deploy { .. } | Goal::Backup(_) | Goal::Rebalance { .. } | Goal::Drain { .. } => {
            unreachable!("{goal} has no transfer")
        }
    };
    Ok(done.is_some())
}

/// Puts a snapshot in place. A fault may have destroyed the volume since the restore began.
fn install(world: &mut World, volume: &Volume, node: &NodeId) -> Option<()> {
    let to = world.reachable_host(node)?;
    let last_write = world.ledger.restore(&volume.spec.name, to);
    let mut files = world.hosts[to].node.machine.files();
    files.ensure_volume(&volume.spec);
    if let Some(content) = last_write {
        files.write(&Place::of(&volume.spec.name), content);
    }
    Some(())
}

fn copy(world: &World, volume: &Volume, from: &NodeId, to: &NodeId) -> Option<()> {
    let (from, to) = (world.host_with(from)?, world.host_with(to)?);
    if !world.can_call(from, to) || !world.can_call(to, from) {
        return None;
    }
    let place = Place::of(&volume.spec.name);
    let mut content = world.hosts[from].node.machine.files().read(&place)?;
    if world.sabotage == Some(Sabotage::CopyIncompletely) && content != EMPTY {
        content -= 1;
    }
    let mut files = world.hosts[to].node.machine.files();
    if !volume.is_for_move {
        files.ensure_volume(&volume.spec);
    }
    files.write(&place, content);
    Some(())
}
