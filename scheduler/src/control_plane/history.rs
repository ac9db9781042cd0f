//! Deployment history: records what was deployed, by whom, and with what result, and rolls back to
//! earlier deployments.
//!
//! A record holds the stack's resulting definition, so `rollback --to` needs no files. The last
//! [`KEPT`] records are kept, plus the same number of records that only scale services. They are
//! removed with the stack.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::backup::LocalSnapshot;
use wharfie_model::commit::Commit;
use wharfie_model::deployment::{Deployment, DeploymentCause, DeploymentOutcome};
use wharfie_model::image::ImagePin;
use wharfie_model::service::{Service, ServiceMode, ServiceSpec};
use wharfie_model::stack::Stack;
use wharfie_model::task::TaskState;
use wharfie_model::time::Timestamp;

use super::command::{Dependencies, DeployOptions, Orphans, Reply};
use super::error::CommandError;
use super::{deploy, former_content, services};
use crate::backups::displaced;
use crate::reconcile::rollout::exited;
use crate::reconcile::slot;
pub use crate::state::history::deployments;
use crate::state::{Change, Draft, State};

/// Number of deployments kept for each stack.
const KEPT: usize = 10;
/// The number of restores that a deployment remembers.
const MAX_RESTORES: usize = 20;

/// Returns whether a service, which now has another image, moved off this image because of a
/// failure or a rollback.
pub fn has_rejected(state: &State, stack: &str, service: &str, image: &ImagePin) -> bool {
    let known: Vec<&Arc<Deployment>> = deployments(state, stack).collect();
    // An automatic rollback adds no record.
    let mut was_rolled_back = true;
    for deployment in known.into_iter().rev() {
        let spec = deployment.definition.services.get(service);
        let pin = spec.and_then(|spec| spec.container.pin.as_ref());
        if pin.is_some_and(|pin| pin.is_same(image)) {
            return was_rolled_back || deployment.outcome != DeploymentOutcome::Completed;
        }
        was_rolled_back = deployment.cause != DeploymentCause::Up;
    }
    false
}

/// Returns the latest deployment that has not failed.
pub fn running<'a>(state: &'a State, stack: &'a str) -> Option<&'a Arc<Deployment>> {
    let is_live = |deployment: &&Arc<Deployment>| {
        matches!(
            deployment.outcome,
            DeploymentOutcome::Completed | DeploymentOutcome::InProgress
        )
    };
    deployments(state, stack).filter(is_live).last()
}

/// Returns the commit of the [`running`] deployment.
pub fn running_commit<'a>(state: &'a State, stack: &'a str) -> Option<&'a Commit> {
    running(state, stack)?.commit.as_ref()
}

/// Returns whether two definitions are the same, whoever has deployed them and from where.
pub(super) fn is_same(one: &Stack, other: &Stack) -> bool {
    one == other || essence(one) == essence(other)
}

fn essence(definition: &Stack) -> Stack {
    let mut definition = definition.without_origin();
    for spec in definition.services.values_mut() {
        spec.author = None;
    }
    definition
}

/// Returns whether a service that the stack no longer has was running when a deployment removed it.
pub(super) fn was_removed_running(state: &State, stack: &str, service: &str) -> bool {
    let known: Vec<&Arc<Deployment>> = deployments(state, stack).collect();
    (known.into_iter().rev())
        .take_while(|deployment| !deployment.definition.services.contains_key(service))
        .any(|deployment| deployment.found_running.contains(service))
}

/// Adds a sentence about a restore to the stack's last deployment.
pub(super) fn add_restore(draft: &mut Draft<'_>, stack: &str, note: String) {
    if let Some(mut deployment) = deployments(draft.state(), stack).last().cloned() {
        let restores = &mut Arc::make_mut(&mut deployment).restores;
        restores.push(note);
        restores.drain(..restores.len().saturating_sub(MAX_RESTORES));
        draft.push(Change::SetDeployment(deployment));
    }
}

/// Adds a record if the stack's definition has changed, or containers are replaced. `before` is the
/// state before the command; `stack` is the deployed stack, if any.
pub(super) fn record(
    draft: &mut Draft<'_>,
    before: &State,
    name: &str,
    stack: Option<&Stack>,
    entry: HistoryEntry,
) {
    let known: Vec<Arc<Deployment>> = deployments(draft.state(), name).cloned().collect();
    let last = known.last();
    let Some(file) = stack.or(last.map(|last| &last.definition)) else {
        return;
    };
    let services = draft.state().stack_services(name);
    // Docker service clients send a single service, whose networks already exist.
    let networks = match last {
        Some(last) if file.networks.is_empty() => &last.definition.networks,
        _ => &file.networks,
    };
    let mut definition = Stack {
        networks: networks.clone(),
        services: services
            .filter(|service| service.removal.is_none())
            .map(|service| (service.spec.name.clone(), service.spec.before_autoscaling()))
            .collect(),
        ..file.clone()
    };
    if let Some(last) = last {
        add_unselected_resources(&mut definition, &last.definition);
    }
    former_content::restore(draft.state(), &mut definition);
    if entry.changed.is_empty() && last.is_some_and(|it| is_same(&it.definition, &definition)) {
        return;
    }
    displaced::forget_displaced(draft, before, name, &entry.snapshots);
    let adjusted = (before.stack_services(name))
        .filter(|old| old.removal.is_none() && !entry.changed.contains(&old.spec.name))
        .filter(|old| {
            let new = draft.state().service(&old.id);
            new.is_none_or(|new| new.removal.is_some() || new.spec != old.spec)
        })
        .map(|old| old.spec.name.clone())
        .collect();
    let deployment = Deployment {
        stack: name.to_owned(),
        number: last.map_or(1, |last| last.number + 1),
        at: draft.now,
        revision: draft.state().version + 1,
        requested_at: entry.requested_at,
        unfinished: unfinished(before, name, &entry),
        paused: (draft.state().stack_services(name))
            .filter(|service| {
                service.rollout.is_paused() && !entry.selected.contains(&service.spec.name)
            })
            .map(|service| service.spec.name.clone())
            .collect(),
        by: entry.by,
        cause: entry.cause,
        commit: entry.commit,
        build_log: entry.build_log,
        changed: entry.changed,
        adjusted,
        found_running: deploy::rollback::running_services(before, name),
        found_failed: deploy::rollback::failed_services(before, name),
        restores: Vec::new(),
        promotions: Vec::new(),
        waits: [].into(),
        snapshots: entry.snapshots,
        definition,
        outcome: DeploymentOutcome::InProgress,
    };
    for earlier in &known {
        if let Some(outcome) = outcome_if_overtaken(before, earlier, &deployment) {
            let key = Deployment::key(name, earlier.number);
            draft.push(Change::SetDeploymentOutcome(key, outcome));
        }
    }
    draft.push(Change::SetDeployment(Arc::new(deployment)));
    remove_oldest(draft, name);
}

/// Returns the outcome of a deployment in progress if a later one changes a service that it waits for.
fn outcome_if_overtaken(
    before: &State,
    earlier: &Deployment,
    later: &Deployment,
) -> Option<DeploymentOutcome> {
    let is_awaited = |name: &String| earlier.awaited().any(|own| own == name);
    if earlier.outcome != DeploymentOutcome::InProgress || !later.affected().any(is_awaited) {
        return None;
    }
    let mut services = earlier
        .awaited()
        .filter_map(|name| before.service_named(&earlier.stack, name));
    // Its containers are only being monitored a little longer.
    Some(if services.all(|service| is_deployed(before, service)) {
        DeploymentOutcome::Completed
    } else {
        DeploymentOutcome::Superseded(later.number)
    })
}

/// Removes the oldest records. Scale-only records are counted separately, so that they do not evict
/// the releases that a rollback returns to.
fn remove_oldest(draft: &mut Draft<'_>, stack: &str) {
    let (mut releases, mut scalings) = (Vec::new(), Vec::new());
    let mut before: Option<&Arc<Deployment>> = None;
    for deployment in deployments(draft.state(), stack) {
        if before.is_some_and(|before| only_scales(before, deployment)) {
            scalings.push(deployment.clone());
        } else {
            releases.push(deployment.clone());
        }
        before = Some(deployment);
    }
    let mut removed = Vec::new();
    for kept in [&mut releases, &mut scalings] {
        removed.extend(kept.drain(..kept.len().saturating_sub(KEPT)));
    }
    for deployment in &removed {
        draft.push(Change::RemoveDeployment(Deployment::key(
            stack,
            deployment.number,
        )));
    }
    crate::images::retire(draft, stack, &removed, &[releases, scalings].concat());
}

/// Returns whether a rollback can use the previous record instead of this one.
fn only_scales(before: &Deployment, deployment: &Deployment) -> bool {
    let is_completed = |record: &Deployment| record.outcome == DeploymentOutcome::Completed;
    deployment.cause == DeploymentCause::Up
        && deployment.changed.is_empty()
        && (is_completed(before) || !is_completed(deployment))
        && release(before) == release(deployment)
}

/// Adds the resources of unselected services from the last record, since `up SERVICE` sends only
/// the resources of the selected services.
fn add_unselected_resources(definition: &mut Stack, last: &Stack) {
    fn add<T: Clone>(
        own: &mut BTreeMap<String, T>,
        last: &BTreeMap<String, T>,
        used: &BTreeSet<String>,
        name: impl Fn(&T) -> &String,
    ) {
        for (key, spec) in last {
            if used.contains(name(spec)) && !own.values().any(|own| name(own) == name(spec)) {
                own.entry(key.clone()).or_insert_with(|| spec.clone());
            }
        }
    }
    let all = definition.services.keys().cloned().collect();
    let used = deploy::Used::by(definition, &all);
    add(
        &mut definition.networks,
        &last.networks,
        &used.networks,
        |spec| &spec.name,
    );
    add(
        &mut definition.volumes,
        &last.volumes,
        &used.volumes,
        |spec| &spec.name,
    );
    add(
        &mut definition.secrets,
        &last.secrets,
        &used.secrets,
        |spec| &spec.name,
    );
    add(
        &mut definition.configs,
        &last.configs,
        &used.configs,
        |spec| &spec.name,
    );
}

/// Returns the services whose update was still unfinished before a deployment that selects them but
/// leaves them unchanged.
fn unfinished(before: &State, stack: &str, entry: &HistoryEntry) -> Vec<String> {
    let is_open_step = |service: &Service| {
        service.spec.pre_start_of.is_some()
            && slot::last_tasks(before, service)
                .any(|task| task.status.state != TaskState::Complete)
    };
    let services = before.stack_services(stack);
    services
        .filter(|service| !is_deployed(before, service) || is_open_step(service))
        .map(|service| service.spec.name.clone())
        .filter(|name| entry.selected.contains(name) && !entry.changed.contains(name))
        .collect()
}

/// Returns whether a service's rollout has finished, or is only monitoring containers that serve. A
/// migration or a job that has completed no longer serves.
fn is_deployed(state: &State, service: &Service) -> bool {
    service.rollout.is_finished() || deploy::serves(state, service)
}

/// The parts of a record besides the definition.
pub(super) struct HistoryEntry {
    pub(super) by: String,
    pub(super) requested_at: Timestamp,
    pub(super) cause: DeploymentCause,
    pub(super) commit: Option<Commit>,
    pub(super) build_log: String,
    /// The services that the command applies to. Its outcome does not depend on other services.
    pub(super) selected: Vec<String>,
    pub(super) changed: Vec<String>,
    pub(super) snapshots: BTreeMap<String, LocalSnapshot>,
}

/// Deploys a stack, or some of its services, as it was after an earlier deployment. Without `to`,
/// that is the last completed deployment. The number of containers is unchanged, and
/// [`deploy::rollback`] decides which of them start.
pub(super) fn roll_back(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
    to: Option<u64>,
    by: &str,
) -> Result<Reply, CommandError> {
    let state = draft.state();
    // The history ends with the stack, even if its containers are still stopping.
    if (state.stacks.get(stack)).is_none_or(|record| record.removal.is_some()) {
        let stack = stack.to_owned();
        return Err(CommandError::UnknownStack { stack });
    }
    let known: Vec<&Arc<Deployment>> = deployments(state, stack).collect();
    let found = match to {
        Some(number) => known.iter().find(|deployment| deployment.number == number),
        None => previous_release(&known),
    };
    let Some(target) = found.map(|found| (**found).clone()) else {
        // The second deployment superseded the first, whose containers may nevertheless be serving.
        let updating: Vec<String> = (state.stack_services(stack))
            .filter(|row| row.rollout.is_unfinished_update() && row.rollout.previous.is_some())
            // The rollback of a stopped service stays unfinished, and must not be undone.
            .filter(|row| !(row.rollout.goes_back() && slot::active(state, row).is_empty()))
            .map(|row| row.spec.name.clone())
            .collect();
        if to.is_none() && !updating.is_empty() {
            let reply = services::roll_back(draft, stack, &updating, by.to_owned())?;
            // The user has not named them.
            for name in &updating {
                if let Some(back) = draft.state().service_named(stack, name).cloned() {
                    exited::hold(draft, &back);
                }
            }
            return Ok(reply);
        }
        return Err(CommandError::UnknownDeployment {
            stack: stack.to_owned(),
            number: to,
            known: known.iter().map(|deployment| deployment.number).collect(),
        });
    };
    let services = &target.definition.services;
    if let Some(unknown) = names.iter().find(|name| !services.contains_key(*name)) {
        let known = services.keys().map(String::as_str);
        return Err(services::unknown_service(stack, unknown, known));
    }
    let mut scale = BTreeMap::new();
    for service in state.stack_services(stack) {
        if let ServiceMode::Replicated { replicas } = service.spec.mode
            && let Some(earlier) = services.get(&service.spec.name)
            // The autoscaler's number is not a choice of the user, and may be zero.
            && earlier.autoscaled().or(service.spec.autoscaled()).is_none()
        {
            scale.insert(service.spec.name.clone(), replicas);
        }
    }
    let pins = services
        .iter()
        .filter_map(|(name, spec)| Some((name.clone(), spec.container.pin.clone()?)));
    let options = DeployOptions {
        services: names.to_vec(),
        dependencies: if names.is_empty() {
            Dependencies::default()
        } else {
            Dependencies::Ignore
        },
        orphans: if names.is_empty() {
            Orphans::Remove
        } else {
            Orphans::Keep
        },
        pins: pins.collect(),
        scale,
        by: by.to_owned(),
        commit: target.commit.clone().filter(|_| names.is_empty()),
        ..DeployOptions::default()
    };
    let cause = DeploymentCause::RollBack(Some(target.number));
    let before = draft.state().clone();
    let definition =
        deploy::storage::with_current_settings(draft.state(), target.definition.clone());
    let reply = deploy::deploy_because(draft, definition, &options, cause)?;
    let replaces_network = matches!(
        reply,
        Reply::Deployed { replaced_networks, .. } if !replaced_networks.is_empty()
    );
    Ok(Reply::RolledBack {
        deployment: target.number,
        // A domain's certificate is in a secret, whose content is not part of any service
        // definition.
        has_changed: replaces_network
            || !specs(&before, stack).eq(specs(draft.state(), stack))
            || !before.secrets.values().eq(draft.state().secrets.values()),
    })
}

fn specs<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = &'a Arc<ServiceSpec>> {
    let services = state.stack_services(stack);
    (services.filter(|service| service.removal.is_none())).map(|service| &service.spec)
}

/// Returns the last completed deployment before the current release that brings back no failed version. After a rollback the
/// stack is back at the rollback's target, so the next rollback continues from there.
fn previous_release<'a>(known: &'a [&'a Arc<Deployment>]) -> Option<&'a &'a Arc<Deployment>> {
    let current = release(known.last()?);
    let is_current = |deployment: &Deployment| release(deployment) == current;
    let (mut earlier, mut withdrawn) = (known, Vec::new());
    while let Some((last, before)) = earlier.split_last().filter(|(last, _)| is_current(last)) {
        let target = match last.cause {
            DeploymentCause::Up => None,
            DeploymentCause::RollBack(number) => before.iter().rposition(|other| {
                is_current(other) && number.is_none_or(|number| other.number <= number)
            }),
        };
        // Only a part of a release was rolled back: the next step must not bring that part back.
        if let Some(left) = before
            .last()
            .filter(|_| last.cause != DeploymentCause::Up && target.is_none())
        {
            let services = release(left).services.into_iter();
            withdrawn.extend(services.filter(|(name, _)| last.changed.contains(name)));
        }
        earlier = target.map_or(before, |target| &before[..=target]);
    }
    earlier.iter().rfind(|deployment| {
        let release = release(deployment);
        let is_unchanged = |name| release.services.get(name) == current.services.get(name);
        release != current
            && deployment.paused.iter().all(is_unchanged)
            && (withdrawn.iter()).all(|(name, spec)| release.services.get(name) != Some(spec))
            && deployment.outcome == DeploymentOutcome::Completed
    })
}

/// Returns a deployment's definition without the replica counts, which a rollback does not change.
fn release(deployment: &Deployment) -> Stack {
    let mut definition = essence(&deployment.definition);
    for spec in definition.services.values_mut() {
        match &mut spec.mode {
            ServiceMode::Replicated { replicas } => *replicas = 0,
            ServiceMode::ReplicatedJob { completions, .. } if spec.per_replica => *completions = 0,
            ServiceMode::ReplicatedJob { .. }
            | ServiceMode::Global
            | ServiceMode::GlobalJob
            | ServiceMode::Standalone { .. } => {}
        }
    }
    definition
}
