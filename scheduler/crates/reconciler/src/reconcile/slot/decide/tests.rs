//! Checks the rules for every combination of hold, owner and successor.

use super::{Action, Held, OwnerState as Owner, SuccessorState as Successor, decide};

type Case = (Held, Owner, Successor);

fn all() -> Vec<Case> {
    let holds = [
        Held::No,
        Held::ForMaintenance,
        Held::ForSuccessor,
        Held::ByUser,
    ];
    let owners = [
        Owner::Missing,
        Owner::Created,
        Owner::Waiting,
        Owner::Up,
        Owner::Stopping,
        Owner::Restartable,
        Owner::Completed,
        Owner::Ended,
    ];
    let successors = [
        Successor::Missing,
        Successor::Unwanted,
        Successor::Preparing,
        Successor::Prepared,
        Successor::Started,
        Successor::Proven,
        Successor::Restartable,
        Successor::Failed,
    ];
    let pairs = holds
        .into_iter()
        .flat_map(|held| owners.map(|owner| (held, owner)));
    pairs
        .flat_map(|(held, owner)| successors.map(|successor| (held, owner, successor)))
        .collect()
}

/// Returns the cases in which the action is taken.
fn cases_of(action: Action) -> impl Iterator<Item = Case> {
    all()
        .into_iter()
        .filter(move |(held, owner, successor)| decide(*held, *owner, *successor) == Some(action))
}

/// Returns the case after an action and the node's report.
fn after((held, owner, successor): Case, action: Action) -> Case {
    let released = if held == Held::ForSuccessor {
        Held::No
    } else {
        held
    };
    match action {
        Action::StartOwner => (held, Owner::Up, successor),
        Action::RestartOwner | Action::SuspendOwner => (held, Owner::Waiting, successor),
        Action::StopOwner => (held, Owner::Ended, successor),
        Action::ResumeOwner => (released, Owner::Waiting, successor),
        Action::StartSuccessor | Action::RestartSuccessor => (held, owner, Successor::Started),
        Action::DiscardSuccessor => (held, owner, Successor::Missing),
        Action::Promote => {
            let owner = match successor {
                Successor::Preparing | Successor::Prepared => Owner::Created,
                Successor::Started | Successor::Proven => Owner::Up,
                Successor::Restartable => Owner::Restartable,
                Successor::Failed => Owner::Ended,
                Successor::Missing | Successor::Unwanted => panic!("{successor:?} was promoted"),
            };
            (released, owner, Successor::Missing)
        }
    }
}

fn rest_of(mut case: Case) -> Case {
    for _ in 0..8 {
        match decide(case.0, case.1, case.2) {
            Some(action) => case = after(case, action),
            None => return case,
        }
    }
    panic!("{case:?} never comes to rest");
}

#[test]
fn no_owner_stays_up_under_a_hold() {
    for case in all() {
        let (held, owner, _) = rest_of(case);
        assert!(held == Held::No || owner != Owner::Up, "{case:?}");
    }
}

#[test]
fn a_hold_for_a_successor_does_not_outlast_it() {
    for case in all() {
        let (held, _, successor) = rest_of(case);
        let is_gone = matches!(successor, Successor::Missing | Successor::Failed);
        assert!(held != Held::ForSuccessor || !is_gone, "{case:?}");
    }
}

#[test]
fn only_a_proven_successor_replaces_an_owner_that_may_run() {
    for (held, owner, successor) in cases_of(Action::Promote) {
        let is_gone = matches!(owner, Owner::Missing | Owner::Ended);
        assert!(
            is_gone || successor == Successor::Proven,
            "{held:?} {owner:?} {successor:?}"
        );
    }
}

#[test]
fn an_owner_is_given_up_only_for_a_successor_that_a_node_has_created() {
    for (held, owner, successor) in cases_of(Action::Promote) {
        let exists = matches!(successor, Successor::Prepared | Successor::Proven);
        assert!(
            exists || owner == Owner::Missing,
            "{held:?} {owner:?} {successor:?}"
        );
    }
}

#[test]
fn without_a_hold_a_running_owner_is_never_stopped() {
    for case in cases_of(Action::StopOwner).chain(cases_of(Action::SuspendOwner)) {
        assert!(case.0 != Held::No || case.1 == Owner::Created, "{case:?}");
    }
}

#[test]
fn an_owner_is_restarted_whatever_its_successor_does() {
    for case in all()
        .into_iter()
        .filter(|case| (case.0, case.1) == (Held::No, Owner::Restartable))
    {
        let (_, owner, _) = rest_of(case);
        assert!(matches!(owner, Owner::Waiting | Owner::Up), "{case:?}");
    }
}

#[test]
fn nothing_is_started_in_a_slot_that_a_user_has_stopped() {
    let starts = [
        Action::StartOwner,
        Action::RestartOwner,
        Action::ResumeOwner,
        Action::StartSuccessor,
    ];
    for case in starts.into_iter().flat_map(cases_of) {
        assert_ne!(case.0, Held::ByUser, "{case:?}");
    }
}
