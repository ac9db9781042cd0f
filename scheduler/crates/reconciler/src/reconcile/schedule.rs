//! Starts the runs of scheduled services, and records their outcomes.
//!
//! ```text
//! the run is due ─► it waits ─► it starts: a container in each of its own slots ─► all have exited: its outcome
//! ```
//!
//! The batch that begins a run also advances the next scheduled time, so no leader begins the run
//! twice. The containers of recent runs are kept, as in `docker ps -a`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::id::NodeId;
use wharfie_model::node::NodeStatus;
use wharfie_model::rollout::{RolloutPhase, RolloutReason};
use wharfie_model::schedule::{
    JobOutcome, JobResult, JobRun, JobState, MissedTimes, Overlap, RunCause, Schedule, WaitingRun,
};
use wharfie_model::service::{RestartCondition, Service, ServiceMode};
use wharfie_model::task::{DesiredState, StopRequest, Task, TaskState};
use wharfie_model::time::Timestamp;

use super::fencing;
use super::{nodes, place, restart, slot};
use crate::state::{Change, Draft, State, is_on_node};

/// Number of runs kept, the same as the number of deployments in the history.
const KEPT_RUNS: usize = 10;
/// A scheduled time that is handled later than this counts as missed. An election takes a few
/// seconds.
const MISSED_AFTER: Duration = Duration::from_secs(60);
/// Tolerated clock difference between two leaders. Within it, the later leader waits for its clock
/// to catch up, and repeats no run.
const MAX_CLOCK_DIFFERENCE: Duration = Duration::from_secs(60);
/// A schedule with fixed hours repeats no run if the clock is set back by less than this. cron(8) has the same limit.
const MAX_CLOCK_CORRECTION: Duration = Duration::from_secs(3 * 3600);

/// Returns the earliest next time across all schedules.
pub(super) fn pass(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let services: Vec<Arc<Service>> = draft
        .state()
        .unsettled_services()
        .filter(|service| service.removal.is_none())
        .filter(|service| service.is_scheduled() || service.job.is_some())
        .cloned()
        .collect();
    let next = services.iter().filter_map(|service| step(draft, service));
    next.min()
}

fn step(draft: &mut Draft<'_>, service: &Arc<Service>) -> Option<Timestamp> {
    let mut changed = Service::clone(service);
    let schedule = service.spec.schedule.clone();
    let Some(schedule) = schedule.filter(|_| service.is_scheduled()) else {
        // From now on the service runs continuously.
        remove_others(draft, service, &[]);
        changed.job = None;
        draft.push(Change::SetService(Arc::new(changed)));
        return None;
    };
    let known = changed.job.take();
    let mut job = known.map_or_else(|| JobState::new(schedule.clone()), |job| *job);
    abandon_unreachable(draft, service, &job);
    replace_lost(draft, service, &job);
    replace_unplaced(draft, service, &job);
    let outcome = outcome(draft.state(), service, &job, draft.now);
    if let (Some(outcome), Some(run)) = (outcome, job.runs.last_mut()) {
        run.outcome = Some(outcome);
    }
    if job.current().is_none() {
        slot::resume_all(draft, &service.id);
    }
    if !changed.rollout.is_finished() {
        // The rollout began before the service had a schedule. The next run uses the new version
        // anyway.
        let phase = RolloutPhase::Completed;
        changed.rollout.end(phase, RolloutReason::None, draft.now);
    }
    plan(&mut job, &schedule, service.created_at, draft.now);
    come_due(&mut job, draft.now);
    if let Some(waiting) = job.waiting {
        match job.current() {
            None => begin(draft, service, &mut job, waiting),
            Some(run) if schedule.overlap == Overlap::Replace => {
                slot::stop(draft, &service.id, run.slots(), &[]);
                changed.stop = StopRequest::default();
            }
            Some(_) => {}
        }
    }
    // Containers with the same name would shadow each other.
    let kept = match service.spec.container_name {
        Some(_) => 1,
        None => KEPT_RUNS,
    };
    job.runs.drain(..job.runs.len().saturating_sub(kept));
    remove_others(draft, service, &job.runs);
    let next_at = job.next_at;
    changed.job = Some(Box::new(job));
    if changed != **service {
        draft.push(Change::SetService(Arc::new(changed)));
    }
    next_at
}

/// Computes the next time if the schedule is new, has changed, resumes after a stop, or was planned
/// with a wrong clock.
fn plan(job: &mut JobState, schedule: &Arc<Schedule>, created_at: Timestamp, now: Timestamp) {
    let is_outdated = !job.schedule.has_same_times(schedule) || job.planned_at == Timestamp::EPOCH;
    let was_set_back = match job.planned_at.since(now) {
        // A clock that is hours earlier than the service itself is the wrong one.
        ahead if ahead > MAX_CLOCK_CORRECTION => created_at <= now,
        ahead => ahead > MAX_CLOCK_DIFFERENCE && !schedule.has_fixed_hours(),
    };
    job.schedule = schedule.clone();
    if !job.is_stopped && (is_outdated || was_set_back) {
        job.next_at = schedule.next(now, now);
        job.planned_at = now;
    }
}

/// Queues or skips a run that is due, and advances to the next scheduled time.
fn come_due(job: &mut JobState, now: Timestamp) {
    let Some(due_at) = job.next_at.filter(|at| *at <= now) else {
        return;
    };
    let schedule = job.schedule.clone();
    job.next_at = schedule.next(due_at, now);
    job.planned_at = now;
    let is_missed = now.since(due_at) > MISSED_AFTER && schedule.missed == MissedTimes::Skip;
    let is_busy = match schedule.overlap {
        Overlap::Skip => job.current().is_some() || job.waiting.is_some(),
        Overlap::Queue => job.waiting.is_some(),
        Overlap::Replace => false,
    };
    if is_missed || is_busy {
        job.skipped = job.skipped.saturating_add(1);
    } else {
        let cause = RunCause::Schedule;
        job.waiting = Some(WaitingRun { due_at, cause });
    }
}

fn begin(draft: &mut Draft<'_>, service: &Service, job: &mut JobState, waiting: WaitingRun) {
    job.waiting = None;
    let nodes = nodes(draft.state(), service);
    if nodes.is_empty() {
        // The service's scale is zero, or it is global and no node matches.
        job.skipped = job.skipped.saturating_add(1);
        return;
    }
    let tasks = draft.state().service_tasks(&service.id);
    let of_runs = job.runs.iter().map(|run| run.slots().end);
    let first_slot = tasks.map(|task| task.slot + 1).chain(of_runs).max();
    let run = JobRun {
        due_at: waiting.due_at,
        cause: waiting.cause,
        started_at: draft.now,
        first_slot: first_slot.unwrap_or(1),
        containers: u32::try_from(nodes.len()).unwrap_or(u32::MAX),
        outcome: None,
    };
    for (slot, node) in run.slots().zip(&nodes) {
        let new = slot::new_container(draft, service, slot, None, node.as_ref());
        slot::fill(draft, new);
    }
    job.skipped = 0;
    job.runs.push(run);
}

/// Returns an entry for each container of a run, with its node if that is fixed.
fn nodes(state: &State, service: &Service) -> Vec<Option<NodeId>> {
    let count = match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { completions, .. } => completions,
        ServiceMode::Standalone { .. } => 0,
        ServiceMode::Global | ServiceMode::GlobalJob => {
            let eligibility = place::GlobalPlacement::of(state, service);
            let nodes = state.nodes.values();
            return nodes
                .filter(|node| eligibility.accepts(node))
                .map(|node| Some(node.id.clone()))
                .collect();
        }
    };
    (0..count).map(|_| None).collect()
}

/// Returns the last task in each slot of the current run.
fn current_tasks<'a>(
    state: &'a State,
    service: &Service,
    job: &JobState,
) -> impl Iterator<Item = &'a Arc<Task>> {
    let slots = state.slots(&service.id);
    let run = job.current().map_or(0..0, JobRun::slots);
    run.filter_map(|slot| slots.get(&slot))
}

/// Gives up the containers on nodes that are down once the next run is due, unless that run needs
/// the same node. Until then, the node may return with their results.
fn abandon_unreachable(draft: &mut Draft<'_>, service: &Service, job: &JobState) {
    if job.waiting.is_none() && job.next_at.is_none_or(|at| at > draft.now) {
        return;
    }
    let state = draft.state();
    let unreachable: Vec<_> = current_tasks(state, service, job)
        .filter(|task| !task.status.state.is_terminal())
        .filter(|task| !fencing::awaits_fence(state, task))
        .filter(|task| service.is_on_each_node() || !nodes::is_bound(state, service, task))
        .filter_map(|task| Some((state.nodes.get(task.node.as_ref()?)?.clone(), task.clone())))
        .filter(|(node, _)| node.status == NodeStatus::Down)
        .collect();
    for (node, task) in unreachable {
        nodes::abandon(draft, &node, &task);
    }
}

/// Retries a container that was lost with its node, if the restart policy retries failed
/// containers.
fn replace_lost(draft: &mut Draft<'_>, service: &Service, job: &JobState) {
    if service.spec.restart.condition == RestartCondition::Never || service.is_on_each_node() {
        return;
    }
    let lost: Vec<u32> = current_tasks(draft.state(), service, job)
        .filter(|task| task.status.state == TaskState::Orphaned)
        .map(|task| task.slot)
        .filter(|slot| !draft.state().is_stopped(&service.id, *slot))
        .collect();
    for slot in lost {
        let new = slot::new_container(draft, service, slot, None, None);
        slot::fill(draft, new);
    }
}

/// Gives the current version to a run that is still waiting for a node, or whose node cannot restart
/// it. Its own version may never find room, and would block all later runs.
fn replace_unplaced(draft: &mut Draft<'_>, service: &Service, job: &JobState) {
    let is_restart = |task: &Task| task.created_at != task.container_created_at;
    let outdated: Vec<Arc<Task>> = current_tasks(draft.state(), service, job)
        .filter(|task| task.version != service.version && task.desired == DesiredState::Running)
        .filter(|task| !is_on_node(task) && (!is_restart(task) || task.status.is_unschedulable()))
        .filter(|task| !draft.state().is_stopped(&service.id, task.slot))
        .cloned()
        .collect();
    for task in outdated {
        let node = task.node.as_ref().filter(|_| service.is_on_each_node());
        let replaces = is_restart(&task).then_some(&*task);
        let new = slot::new_container(draft, service, task.slot, replaces, node);
        slot::recreate(draft, &task, new);
    }
}

/// Returns the result of the current run, or `None` while it is in progress.
fn outcome(state: &State, service: &Service, job: &JobState, now: Timestamp) -> Option<JobOutcome> {
    job.current()?;
    let tasks: Vec<&Arc<Task>> = current_tasks(state, service, job).collect();
    if !tasks.iter().all(|task| restart::is_final(state, task)) {
        return None;
    }
    let result = |task: &Task| match task.status.state {
        TaskState::Complete => JobResult::Completed,
        TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => JobResult::Failed,
        _ => JobResult::Stopped,
    };
    let find = |wanted: JobResult| tasks.iter().find(|task| result(task) == wanted);
    let decisive = find(JobResult::Failed)
        .or_else(|| find(JobResult::Stopped))
        .or_else(|| find(JobResult::Completed));
    Some(match decisive {
        Some(task) => JobOutcome {
            result: result(task),
            at: tasks.iter().map(|task| task.status.at).max().unwrap_or(now),
            exit_code: task.status.exit_code,
            reason: task.status.reason.clone(),
        },
        None => JobOutcome {
            result: JobResult::Stopped,
            at: now,
            exit_code: None,
            reason: "its containers were removed".to_owned(),
        },
    })
}

/// Removes the containers that belong to none of these runs, with their anonymous volumes.
fn remove_others(draft: &mut Draft<'_>, service: &Service, runs: &[JobRun]) {
    let kept: BTreeSet<u32> = runs.iter().flat_map(JobRun::slots).collect();
    let others: Vec<Arc<Task>> = draft
        .state()
        .service_tasks(&service.id)
        .filter(|task| !kept.contains(&task.slot))
        .cloned()
        .collect();
    let request = StopRequest {
        remove_volumes: true,
        drain: Some(service.drain_timeout()),
        ..StopRequest::default()
    };
    for task in others {
        slot::remove(draft, &task, &request);
    }
}
