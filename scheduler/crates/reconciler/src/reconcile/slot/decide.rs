//! Decides the next step of a slot. This is the table in `docs/explanation/lifecycle.md`.

/// The strongest hold on a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Held {
    No,
    ForMaintenance,
    ForSuccessor,
    ByUser,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OwnerState {
    Missing,
    /// It has not been told to start.
    Created,
    /// Its next run waits for a dependency or a node.
    Waiting,
    /// Its node is starting or running it.
    Up,
    Stopping,
    /// It has exited, and its restart policy applies.
    Restartable,
    /// It is a migration that has completed. A rollback needs it until its successor has completed too.
    Completed,
    /// It has exited or was stopped, and only a command starts it again.
    Ended,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SuccessorState {
    Missing,
    /// It must not take over: it is outdated, lacks the owner's data, or is on the wrong node.
    Unwanted,
    Preparing,
    /// It has its image and its files, and has not been told to start.
    Prepared,
    /// It runs beside the owner, or is about to.
    Started,
    /// It has served for its monitoring period, or has done its work.
    Proven,
    /// It has exited, and its restart policy applies.
    Restartable,
    /// It has ended for good, or no node accepts it.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    StartOwner,
    RestartOwner,
    StopOwner,
    /// Stops the owner, and adds its next run, which waits for the end of the hold.
    SuspendOwner,
    /// Ends the hold for a successor, and runs the owner again.
    ResumeOwner,
    StartSuccessor,
    RestartSuccessor,
    DiscardSuccessor,
    /// Makes the successor the owner, and retires the previous one.
    Promote,
}

/// Returns the next step, or `None` if the slot has to wait.
///
/// No arm has a wildcard, so a new state does not compile until it is decided.
pub(super) fn decide(held: Held, owner: OwnerState, successor: SuccessorState) -> Option<Action> {
    of_handover(held, owner, successor)
        .or_else(|| of_owner(held, owner))
        .or_else(|| (successor == SuccessorState::Restartable).then_some(Action::RestartSuccessor))
}

fn of_handover(held: Held, owner: OwnerState, successor: SuccessorState) -> Option<Action> {
    use OwnerState as Owner;
    use SuccessorState::{
        Failed, Missing, Prepared, Preparing, Proven, Restartable, Started, Unwanted,
    };

    match successor {
        Unwanted => Some(Action::DiscardSuccessor),
        Proven => Some(Action::Promote),
        Preparing | Started | Restartable | Failed if owner == Owner::Missing => {
            Some(Action::Promote)
        }
        // It has never run, so it is no way back.
        Preparing | Prepared | Started if owner == Owner::Created => Some(Action::StopOwner),
        Missing | Failed if held == Held::ForSuccessor => Some(Action::ResumeOwner),
        Missing | Preparing | Started | Restartable | Failed => None,
        Prepared => match owner {
            Owner::Missing | Owner::Ended => Some(Action::Promote),
            Owner::Completed => (held != Held::ByUser).then_some(Action::StartSuccessor),
            // The rollout gives the successor its turn: it starts it, or puts a hold on the slot.
            Owner::Created | Owner::Waiting | Owner::Up | Owner::Stopping | Owner::Restartable => {
                None
            }
        },
    }
}

fn of_owner(held: Held, owner: OwnerState) -> Option<Action> {
    use Held::{ByUser, ForMaintenance, ForSuccessor, No};
    use OwnerState::{Completed, Created, Ended, Missing, Restartable, Stopping, Up, Waiting};

    match (held, owner) {
        (No, Created) => Some(Action::StartOwner),
        (No | ForMaintenance, Restartable) => Some(Action::RestartOwner),
        (ForMaintenance, Up) => Some(Action::SuspendOwner),
        (ForSuccessor | ByUser, Waiting | Up) => Some(Action::StopOwner),
        (No, Waiting | Up)
        | (ForMaintenance, Created | Waiting)
        | (ForSuccessor | ByUser, Created | Restartable)
        | (No | ForMaintenance | ForSuccessor | ByUser, Missing | Stopping | Completed | Ended) => {
            None
        }
    }
}

#[cfg(test)]
mod tests;
