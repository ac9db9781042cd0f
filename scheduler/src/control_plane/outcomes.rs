//! Stores the outcome of each deployment. `up`, the history, alerts, rollbacks and the web UI read it from there.
//!
//! ```text
//! InProgress ─┬─ the updates of its services have finished ─► Completed
//!      ▲      ├─ one of them has failed, or is stuck ───────► Failed
//!      │      ├─ a user has paused or stopped one of them ──► Canceled
//!      │      └─ a later deployment changes one of them ────► Superseded (see `history`)
//!      └── it is resumed, or its containers recover, before a later deployment changes them
//! ```
//!
//! Whether a service has [failed](status::failure) or is [stuck](status::obstacle) is decided by its status, which commands
//! wait for and `ps` shows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::deployment::{Deployment, DeploymentCause, DeploymentOutcome};
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::Service;
use wharfie_model::task::DesiredState;
use wharfie_model::time::Timestamp;

use crate::reconcile::gate::wave;
use crate::reconcile::slot;
use crate::state::history;
use crate::state::{Change, Draft, State};
use crate::status;

/// How long after a first version has started its crashes count. [`status::MAX_RESTARTS`] restarts take less than this,
/// unless the restart policy has a long delay.
const PROBATION: Duration = Duration::from_secs(60);

/// Brings the outcomes up to date with the draft. Returns the time at which one may change on its own.
pub(crate) fn store(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let (state, now) = (draft.state(), draft.now);
    let busy = state
        .unsettled_services()
        .chain(state.unfinished_services());
    let open = state
        .deployments
        .values()
        .filter(|deployment| deployment.outcome != DeploymentOutcome::Completed);
    // A completed deployment changes only through a service that is busy.
    let stacks: BTreeSet<&String> = busy
        .filter_map(|service| service.stack.as_ref())
        .chain(open.map(|deployment| &deployment.stack))
        .collect();
    let changes = Vec::from_iter(
        stacks
            .into_iter()
            .flat_map(|stack| updates(state, stack, now)),
    );
    changes.into_iter().for_each(|change| draft.push(change));
    // The stacks that were skipped must need no change.
    if cfg!(debug_assertions) {
        for stack in draft.state().stacks.keys() {
            assert_eq!(updates(draft.state(), stack, now), [], "in stack {stack}");
        }
    }
    next_recovery(draft.state(), now)
}

fn next_recovery(state: &State, now: Timestamp) -> Option<Timestamp> {
    let deployments = state.deployments.values();
    deployments
        .filter(|deployment| matches!(deployment.outcome, DeploymentOutcome::Failed(_)))
        .flat_map(|deployment| awaited_services(state, deployment))
        .flat_map(|service| slot::last_tasks(state, service))
        .filter_map(|task| status::recovery_time(task))
        .filter(|at| *at > now)
        .min()
}

fn awaited_services<'a>(
    state: &'a State,
    deployment: &'a Deployment,
) -> impl Iterator<Item = &'a Arc<Service>> {
    let names = deployment.awaited();
    names.filter_map(|name| state.service_named(&deployment.stack, name))
}

/// Returns the changes to a stack's outcomes.
fn updates(state: &State, stack: &str, now: Timestamp) -> Vec<Change> {
    let all = Vec::from_iter(history::deployments(state, stack).map(Arc::as_ref));
    let changes = all.iter().enumerate().filter_map(|(index, deployment)| {
        let outcome = is_open(deployment, &all[index + 1..])
            .then(|| of_deployment(state, deployment, now))?;
        let key = || Deployment::key(stack, deployment.number);
        (outcome != deployment.outcome).then(|| Change::SetDeploymentOutcome(key(), outcome))
    });
    changes.collect()
}

/// Returns whether the outcome of a deployment can still change.
fn is_open(deployment: &Deployment, later: &[&Deployment]) -> bool {
    match deployment.outcome {
        DeploymentOutcome::InProgress => true,
        DeploymentOutcome::Completed => later.is_empty(),
        DeploymentOutcome::Superseded(_) => false,
        DeploymentOutcome::Failed(_) | DeploymentOutcome::Canceled(_) => {
            let mut changed = later.iter().flat_map(|later| later.affected());
            !changed.any(|name| deployment.awaited().any(|own| own == name))
        }
    }
}

fn of_deployment(state: &State, deployment: &Deployment, now: Timestamp) -> DeploymentOutcome {
    let (mut outcome, mut ended) = (DeploymentOutcome::Completed, Vec::new());
    for service in awaited_services(state, deployment) {
        match of_service(state, deployment, service, now) {
            DeploymentOutcome::Completed => {}
            DeploymentOutcome::InProgress => outcome = DeploymentOutcome::InProgress,
            other => ended.push((service, other)),
        }
    }
    // The root cause comes before the services that it holds back.
    let cause = ended
        .into_iter()
        .min_by_key(|(service, _)| wave::failure(state, service).is_some());
    cause.map_or(outcome, |(_, outcome)| outcome)
}

fn of_service(
    state: &State,
    deployment: &Deployment,
    service: &Service,
    now: Timestamp,
) -> DeploymentOutcome {
    let (name, rollout) = (&service.spec.name, &service.rollout);
    let is_rollback = deployment.cause != DeploymentCause::Up;
    let failed = |reason| DeploymentOutcome::Failed(format!("{name}: {reason}"));
    match rollout.phase {
        // A step's rollout completes at once, and its service may have no container that waits for it.
        RolloutPhase::Completed if !is_rollback && service.spec.pre_start_of.is_some() => {
            status::failure(state, service).map_or(DeploymentOutcome::Completed, failed)
        }
        RolloutPhase::Completed if !is_rollback && is_unproven(deployment, service, now) => {
            status::crash(state, service, now).map_or(DeploymentOutcome::Completed, failed)
        }
        RolloutPhase::Completed => DeploymentOutcome::Completed,
        // The rollback is what the user asked for, or an earlier deployment has caused it.
        RolloutPhase::RolledBack if is_rollback || rollout.started_at < deployment.at => {
            DeploymentOutcome::Completed
        }
        RolloutPhase::Paused | RolloutPhase::RollbackPaused | RolloutPhase::RolledBack => {
            let reason = format!("{name}: {}", rollout.reason);
            if rollout.reason.is_request() {
                DeploymentOutcome::Canceled(reason)
            } else {
                DeploymentOutcome::Failed(reason)
            }
        }
        // A rollback does not start a stopped service, so there is nothing to wait for.
        RolloutPhase::Deploying | RolloutPhase::Updating | RolloutPhase::RollingBack
            if is_rollback && slot::active(state, service).is_empty() =>
        {
            DeploymentOutcome::Completed
        }
        RolloutPhase::Deploying | RolloutPhase::Updating if is_stopped(state, service) => {
            DeploymentOutcome::Canceled(format!("{name}: it was stopped before it was deployed"))
        }
        RolloutPhase::Deploying
        | RolloutPhase::Updating
        | RolloutPhase::Canary
        | RolloutPhase::RollingBack => status::failure(state, service)
            .or_else(|| status::obstacle(state, service))
            .map_or(DeploymentOutcome::InProgress, failed),
    }
}

/// Returns whether a user has stopped the whole service. Containers that were only created are still waiting for `start`.
fn is_stopped(state: &State, service: &Service) -> bool {
    state.has_stopped_slots(&service.id)
        && slot::active(state, service).is_empty()
        && slot::last_tasks(state, service).all(|task| task.desired != DesiredState::Ready)
}

/// Returns whether a completed rollout does not vouch for the containers. The rollout of a job completes at once. A first
/// version is not monitored either, since there is no other version to return to.
fn is_unproven(deployment: &Deployment, service: &Service, now: Timestamp) -> bool {
    let rollout = &service.rollout;
    let is_recent = deployment.outcome != DeploymentOutcome::Completed
        || rollout
            .ended_at
            .is_some_and(|at| at <= now && now.since(at) < PROBATION);
    service.is_job() && !service.is_scheduled()
        || rollout.previous.is_none() && !service.is_job() && is_recent
}
