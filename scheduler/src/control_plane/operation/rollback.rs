//! The stack's part in `rollback --with-data`. Neither version ever runs on the other's data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::backup::LocalSnapshot;
use wharfie_model::operation::{Failure, Outcome};
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task};

use crate::backups::before_update;
use crate::control_plane::{CommandError, history, services};
use crate::reconcile::slot;
use crate::state::{Draft, State};

/// Checks that the snapshots still belong to the deployment. Returns the services to start after the rollback: those
/// that run, and those that ran before the update, unless a user has stopped them.
pub(super) fn check(
    state: &State,
    stack: &str,
    deployment: u64,
    snapshots: &BTreeMap<String, LocalSnapshot>,
) -> Result<BTreeSet<String>, CommandError> {
    let undone = before_update::rollback_target(state, stack, Some(deployment))?.undone;
    if undone.snapshots != *snapshots {
        return Err(CommandError::DataProtection {
            problem: format!("the snapshots of project {stack} have changed in the meantime"),
            remedy: "Check `wharfie rollout history`, and try again.".into(),
        });
    }
    let is_stopped = |name: &&String| {
        let service = state.service_named(stack, name);
        service.is_some_and(|service| state.has_stopped_slots(&service.id))
    };
    let earlier = undone.found_running.iter().filter(|name| !is_stopped(name));
    let active = state
        .stack_services(stack)
        .filter(|service| is_active(state, service));
    let names = active.map(|service| &service.spec.name);
    Ok(names.chain(earlier).cloned().collect())
}

/// Returns whether a service runs, or may start on its own.
fn is_active(state: &State, service: &Service) -> bool {
    let runs = |task: &Arc<Task>| {
        task.desired == DesiredState::Running && !task.status.state.is_terminal()
    };
    service.job.as_ref().is_some_and(|job| !job.is_stopped)
        || state.service_tasks(&service.id).any(runs)
}

/// Stops the services that the operation holds, so that none of their containers runs again when the hold ends. Adds
/// them to the services to start.
pub(super) fn stop_held(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &mut BTreeSet<String>,
) -> Result<(), CommandError> {
    let state = draft.state();
    let active = state
        .stack_services(stack)
        .filter(|service| is_active(state, service));
    names.extend(active.map(|service| service.spec.name.clone()));
    let held = existing(state, stack, names);
    if !held.is_empty() {
        services::stop(draft, stack, &held, None, None)?;
        // This withdraws the runs that wait for the end of the hold, before the start asks for runs again.
        slot::pass(draft);
    }
    Ok(())
}

/// Returns the stack, whose data has been restored, to the earlier deployment, and starts these services.
pub(super) fn finish(
    draft: &mut Draft<'_>,
    stack: &str,
    deployment: u64,
    by: &str,
    names: &BTreeSet<String>,
) -> Result<Outcome, CommandError> {
    history::roll_back(draft, stack, &[], Some(deployment), by)?;
    before_update::retire_undone_versions(draft, stack);
    let (starting, mark) = (existing(draft.state(), stack, names), draft.mark());
    if !starting.is_empty()
        && let Err(error) = services::start(draft, stack, &starting)
    {
        // The definitions match the data, which matters more.
        draft.rewind(mark);
        return Ok(Outcome::Failed(Failure {
            message: format!(
                "project {stack} was rolled back with its data, but cannot start: {error}"
            ),
            hint: error.hint(),
        }));
    }
    Ok(Outcome::Succeeded)
}

/// Notes in the stack's history that some of its volumes may have been restored, and returns the way to go on.
pub(super) fn record_failure(
    draft: &mut Draft<'_>,
    stack: &str,
    deployment: u64,
    message: String,
) -> Failure {
    let note = format!(
        "a rollback to deployment {deployment} failed while it replaced the data: {message}"
    );
    history::add_restore(draft, stack, note);
    let hint = Some(format!(
        "The data may be partly restored, so the stack cannot start. To finish the rollback, run `wharfie rollback --with-data --to {deployment}`. To give it up, run `wharfie down`."
    ));
    Failure { message, hint }
}

fn existing(state: &State, stack: &str, names: &BTreeSet<String>) -> Vec<String> {
    let exists = |name: &&String| {
        let service = state.service_named(stack, name);
        service.is_some_and(|service| service.removal.is_none())
    };
    names.iter().filter(exists).cloned().collect()
}
