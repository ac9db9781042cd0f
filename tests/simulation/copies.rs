//! `volume move` and `volume backup`, in the steps that the API takes.
//!
//! ```text
//! Begin ─► the containers have stopped ─► the data is copied ─► Finish
//!   └──────── a backup, or a move that takes too long ────────► Abort
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::control_plane::command::{Command, CopyStep};
use scheduler::reconcile::volume_copies;
use scheduler::state::State;
use wharfie_model::volume::{Volume, VolumeCopy};

use crate::commands::node;
use crate::machine::{EMPTY, Place};
use crate::project::is_global_volume;
use crate::sabotage::Sabotage;
use crate::world::{SECOND, World};

const TIMEOUT: u64 = 6 * SECOND;

/// The copies that have begun, by id.
#[derive(Default)]
pub(crate) struct Copies(BTreeMap<String, Progress>);

#[derive(Clone, Copy, PartialEq)]
enum Progress {
    Waiting { since: u64 },
    Copied { since: u64 },
    Aborted,
}

/// Draws the first step of a copy. Returns `None` if the API would refuse that copy.
pub(crate) fn begin(world: &mut World, number: u64) -> Option<Command> {
    let state = &world.committed;
    let is_candidate =
        |it: &&Arc<Volume>| it.copies.is_created() && !is_global_volume(&it.spec.name);
    let volumes: Vec<_> = state.volumes.values().filter(is_candidate).collect();
    let volume = volumes.get(world.random.index(volumes.len()))?;
    let name = volume.spec.name.clone();
    let to = node(world.random.index(world.hosts.len()));
    let may_move = volume.node() != Some(&to)
        && !volume.copies.is_unused_on(&to)
        && volume_copies::cut_off_borrower(state, &name, &to).is_none()
        && volume_copies::left_behind(state, std::slice::from_ref(&name), &to).is_none();
    let to = may_move.then_some(to);
    Some(Command::CopyVolume {
        volume: name,
        copy: format!("copy{number}"),
        step: CopyStep::Begin { to },
    })
}

/// Takes the next step of each copy that is in progress.
pub(crate) fn advance(world: &mut World) {
    let state = world.committed.clone();
    for volume in state.volumes.values() {
        let Some(copy) = &volume.copy else {
            continue;
        };
        let waiting = Progress::Waiting { since: world.now };
        let progress = *world.copies.0.entry(copy.id.clone()).or_insert(waiting);
        let (progress, step) = match progress {
            Progress::Waiting { since } | Progress::Copied { since }
                if world.now > since + TIMEOUT =>
            {
                (Progress::Aborted, CopyStep::Abort)
            }
            Progress::Waiting { .. } if is_in_use(&state, volume) => continue,
            Progress::Waiting { .. } if copy.to.is_none() => (Progress::Aborted, CopyStep::Abort),
            Progress::Waiting { since } if transfer(world, volume, copy).is_some() => {
                (Progress::Copied { since }, CopyStep::Finish([].into()))
            }
            Progress::Waiting { .. } | Progress::Copied { .. } | Progress::Aborted => continue,
        };
        world.copies.0.insert(copy.id.clone(), progress);
        let (volume, copy) = (volume.spec.name.clone(), copy.id.clone());
        world.send_command(Command::CopyVolume { volume, copy, step }.into());
    }
}

/// Tells the ledger about the moves that have finished between two committed states.
pub(crate) fn observe(world: &mut World, before: &State, after: &State) {
    for (name, volume) in after.volumes.iter() {
        let copy = before.volumes.get(name).and_then(|old| old.copy.as_ref());
        let target = copy.and_then(|copy| copy.to.as_ref());
        if let Some(to) = target.filter(|to| volume.node() == Some(*to))
            && let Some(to) = world.host_with(to)
        {
            world.ledger.record_move(name, to);
        }
    }
}

fn is_in_use(state: &State, volume: &Volume) -> bool {
    let users = volume_copies::affected(state, &volume.spec.name);
    volume_copies::is_unreachable(state, volume)
        || (users.iter()).any(|task| volume_copies::delays_copy(state, task))
}

/// Copies a volume to its new host. Returns `None` if that is not possible now.
fn transfer(world: &World, volume: &Volume, copy: &VolumeCopy) -> Option<()> {
    let from = world.host_with(volume.node()?)?;
    let to = world.host_with(copy.to.as_ref()?)?;
    if !world.can_call(from, to) || !world.can_call(to, from) {
        return None;
    }
    let place = Place::Volume(volume.spec.name.clone());
    let mut content = world.hosts[from].node.machine.files().read(&place)?;
    if world.sabotage == Some(Sabotage::CopyIncompletely) && content != EMPTY {
        content -= 1;
    }
    let mut files = world.hosts[to].node.machine.files();
    files.ensure_volume(&volume.spec);
    files.write(&place, content);
    Some(())
}
