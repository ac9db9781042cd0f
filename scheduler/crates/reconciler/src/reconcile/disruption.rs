//! The disruption budget of a service: how many more of its replicas maintenance may stop.
//!
//! ```text
//! max_unavailable: 1     etcd-1 serves    etcd-2 is down    etcd-3 serves
//!                        must wait        may be stopped    must wait
//! ```
//!
//! Updates, drains, volume moves and restarts share the budget, because it is derived from the tasks:
//! a replica counts as unavailable whatever the cause. Stopping such a replica is always allowed,
//! since that may be what repairs it.
//!
//! Model: Kubernetes' PodDisruptionBudget, with `unhealthyPodEvictionPolicy: AlwaysAllow`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wharfie_model::id::{NodeId, ServiceId};
use wharfie_model::node::NodeState;
use wharfie_model::service::Service;
use wharfie_model::slot::Hold;
use wharfie_model::task::{DesiredState, HealthStatus, Task, TaskState};

use super::{slot, volume_copies};
use crate::reconcile::slot::runs;
use crate::state::{Draft, State};

/// The reason why containers must not be stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum BudgetError {
    /// The stop has to wait for the replicas with these names.
    #[error("waiting for {} to be available, because `max_unavailable` is {limit}", .unavailable.join(", "))]
    Exhausted {
        unavailable: Vec<String>,
        limit: usize,
    },
    /// Waiting does not help.
    #[error(
        "{replicas} replicas of {service} would stop together, but `max_unavailable` is {limit}"
    )]
    TooSmall {
        service: String,
        replicas: usize,
        limit: usize,
    },
}

/// Checks whether these tasks may stop together. Each stands for its whole slot: restarting a container
/// also stops the one that a failed update has left beside it.
///
/// # Errors
///
/// Returns the [`BudgetError`] of the first service that would have too many unavailable replicas.
pub fn check(state: &State, tasks: &[Arc<Task>]) -> Result<(), BudgetError> {
    check_without(state, tasks, &BTreeSet::new())
}

/// Like [`check`], but does not count on the nodes whose heartbeats are late, which only the leader knows.
/// Their own replicas may still serve, so stopping one of those needs room in the budget too.
pub fn admit(draft: &Draft<'_>, tasks: &[Arc<Task>]) -> Result<(), BudgetError> {
    check(draft.state(), tasks)?;
    check_without(draft.state(), tasks, draft.suspects())
}

/// Returns as many of these tasks as may stop together.
pub(super) fn admitted(draft: &Draft<'_>, tasks: Vec<Arc<Task>>) -> Vec<Arc<Task>> {
    if admit(draft, &tasks).is_ok() {
        return tasks;
    }
    let mut admitted = Vec::new();
    for task in tasks {
        admitted.push(task);
        if admit(draft, &admitted).is_err() {
            admitted.pop();
        }
    }
    admitted
}

/// Returns the reason why no available replica of the service may stop now.
pub fn exhausted(state: &State, service: &Service) -> Option<BudgetError> {
    let budget = Budget::of(state, service, &BTreeSet::new())?;
    budget.spend(budget.available.len().min(1)).err()
}

/// When a backup may stop the containers of its volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Turn {
    /// The budget allows it, or waiting would not help. A replica that stays down does not prevent a backup, which is
    /// then needed most.
    Now,
    /// Another replica is stopped for a copy.
    AfterCopy(BudgetError),
    /// Another replica is starting. It may never become healthy, so a backup waits only for a while.
    AfterStart(BudgetError),
}

/// Returns when a backup of these volumes may begin.
pub fn turn_of_backup(state: &State, volumes: &[String]) -> Turn {
    let users = volumes
        .iter()
        .flat_map(|name| volume_copies::users(state, name));
    let users = Vec::from_iter(users);
    let Err(error @ BudgetError::Exhausted { .. }) = check(state, &users) else {
        return Turn::Now;
    };
    let copied = volume_copies::in_progress(state);
    let is_copied = |task: &Arc<Task>| {
        // The hold outlasts the copy until the next decision, which starts the container.
        let slot = state.slot(&task.service, task.slot);
        slot.is_some_and(|row| row.holds.iter().any(|hold| matches!(hold, Hold::Copy(_))))
            || copied
                .iter()
                .any(|name| volume_copies::mounts(state, task, name))
    };
    let is_starting = |task: &Arc<Task>| {
        let health = task.status.health.as_ref();
        task.desired == DesiredState::Running
            && runs::is_live_on_ready_node(state, task)
            && (task.status.state < TaskState::Running
                || health.is_some_and(|health| health.status == HealthStatus::Starting))
    };
    let replicas = || {
        users
            .iter()
            .flat_map(|task| state.service_tasks(&task.service))
    };
    if replicas().any(is_copied) {
        Turn::AfterCopy(error)
    } else if replicas().any(is_starting) {
        Turn::AfterStart(error)
    } else {
        Turn::Now
    }
}

fn check_without(
    state: &State,
    tasks: &[Arc<Task>],
    suspects: &BTreeSet<NodeId>,
) -> Result<(), BudgetError> {
    let mut by_service: BTreeMap<&ServiceId, BTreeSet<u32>> = BTreeMap::new();
    for task in tasks {
        by_service
            .entry(&task.service)
            .or_default()
            .insert(task.slot);
    }
    for (id, stopping) in by_service {
        let Some(budget) = state
            .service(id)
            .and_then(|it| Budget::of(state, it, suspects))
        else {
            continue;
        };
        budget.spend(budget.available.intersection(&stopping).count())?;
    }
    Ok(())
}

/// The slots of a service that has a limit.
struct Budget<'a> {
    service: &'a Service,
    limit: usize,
    available: BTreeSet<u32>,
    unavailable: BTreeSet<u32>,
}

impl<'a> Budget<'a> {
    /// Returns `None` for a service without a limit.
    fn of(state: &'a State, service: &'a Service, suspects: &BTreeSet<NodeId>) -> Option<Self> {
        let limit = service
            .max_unavailable()
            .filter(|_| !slot::runs_once(state, service))?;
        let copied = volume_copies::in_progress(state);
        // Some containers still serve only because their dependents stop first.
        let is_available = |task: &&Arc<Task>| {
            let node = task.node.as_ref().and_then(|id| state.nodes.get(id));
            slot::takes_requests(state, task)
                && state
                    .slot(&service.id, task.slot)
                    .is_none_or(|row| row.holds.is_empty())
                && node.is_some_and(|node| {
                    node.state() == NodeState::Ready
                        && !node.health.is_shutting_down()
                        && !suspects.contains(&node.id)
                })
                && !copied
                    .iter()
                    .any(|it| volume_copies::holds_back(state, task, it))
        };
        let tasks = state.service_tasks(&service.id).filter(is_available);
        let served: BTreeSet<u32> = tasks.map(|task| task.slot).collect();
        let slots = slot::layout(state, service).into_keys();
        let (available, unavailable) = slots.partition(|slot| served.contains(slot));
        Some(Self {
            service,
            limit,
            available,
            unavailable,
        })
    }

    /// Checks whether this many more replicas may become unavailable.
    fn spend(&self, replicas: usize) -> Result<(), BudgetError> {
        let limit = self.limit;
        if replicas > limit {
            let service = self.service.to_string();
            return Err(BudgetError::TooSmall {
                service,
                replicas,
                limit,
            });
        }
        let unavailable: Vec<String> = (self.unavailable.iter())
            .map(|slot| self.service.container_name(*slot))
            .collect();
        if replicas > 0 && unavailable.len() + replicas > limit {
            return Err(BudgetError::Exhausted { unavailable, limit });
        }
        Ok(())
    }
}
