//! Reports task statuses to the leader during a session, and to this node's API.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::assignment::{AssignedTask, Assignment};
use wharfie_model::data::Data;
use wharfie_model::id::TaskId;
use wharfie_model::task::{DesiredState, TaskStatus};
use wharfie_model::task_report::{FormerPath, Report};
use wharfie_model::volume::{VolumeSpec, is_generated_name};

use super::{ManagerLink, NodeLoop, OwnBalancers, ReportScope, SessionReport};
use crate::host::{ContainerPhase, Host, ObjectRef, Observed};
use crate::plan::AssignmentSource;
use crate::task_status;
use crate::task_status::Activity;

/// Returns the host paths whose data an assignment expects on this node.
pub(super) fn paths_with_data(assignment: &Assignment) -> Vec<FormerPath> {
    let mounts = (assignment.tasks.iter())
        .flat_map(|task| task.existing_paths.iter().map(move |path| (task, path)));
    let former = mounts.filter_map(|(task, path)| {
        Some(FormerPath {
            stack: task.stack.clone()?,
            path: path.clone(),
            used_since: task.container_created_at,
        })
    });
    former.collect()
}

/// Returns the data of the containers that are running as an assignment demands.
pub(super) fn data_in_use(assignment: &Assignment, observed: &Observed) -> BTreeSet<Data> {
    let mut data = BTreeSet::new();
    for task in &assignment.tasks {
        let running = (observed.containers.get(&task.container))
            .filter(|current| current.phase.is_alive() && task.desired == DesiredState::Running);
        let Some(running) = running else {
            continue;
        };
        let volumes = task.spec.named_volumes();
        data.extend(volumes.map(|name| Data::Volume { name: name.into() }));
        if let Some(stack) = &task.stack {
            data.extend(task.existing_paths.iter().map(|path| Data::HostPath {
                stack: stack.clone(),
                path: path.clone(),
            }));
        }
        if running.anonymous_volumes {
            data.insert(Data::AnonymousVolumes {
                service: None,
                container: task.name.clone(),
            });
        }
    }
    data
}

impl<H: Host> NodeLoop<H> {
    /// Publishes every task's status to this node's API, if the API is watching.
    pub(super) fn publish_status(&self) {
        let Some(wanted) = self
            .wanted
            .as_ref()
            .filter(|_| self.status_tx.receiver_count() > 0)
        else {
            return;
        };
        let now = self.clock.date();
        self.status_tx.send_if_modified(|published| {
            let statuses: BTreeMap<TaskId, TaskStatus> = wanted
                .assignment
                .tasks
                .iter()
                .filter_map(|task| {
                    let before = published.get(&task.id);
                    let status =
                        task_status::status(task, &self.observed, self.activity(task), now);
                    let status = match (status, before) {
                        (Some(status), Some(before)) if task_status::same(&status, before) => {
                            before.clone()
                        }
                        (Some(status), _) => status,
                        (None, before) => before?.clone(),
                    };
                    Some((task.id.clone(), status))
                })
                .collect();
            let differs = **published != statuses;
            if differs {
                *published = Arc::new(statuses);
            }
            differs
        });
    }

    fn activity(&self, task: &AssignedTask) -> Activity {
        let operation = self
            .in_flight
            .get(&ObjectRef::Container(task.container.clone()));
        operation.map_or(Activity::Nothing, |operation| operation.activity)
    }

    /// Returns the next report for the leader, or `None` if there is no session or nothing has
    /// changed.
    pub(super) fn next_report(&mut self) -> Option<SessionReport> {
        let ManagerLink::Connected { session } = self.manager_link else {
            return None;
        };
        // After a boot, all containers have exited at the same time. If they were reported one by
        // one, the leader would restart the first while believing that its dependencies are still
        // running.
        if self.report_scope == ReportScope::Full && self.is_releasing() {
            return None;
        }
        let mut report = self.report();
        if let Some(wanted) = &self.wanted {
            report.stop_problems = self.stop_problems.take_unreported(&wanted.assignment);
            let OwnBalancers { applied, reported } = &mut self.own_balancers;
            if applied != reported {
                report.balancers_applied = Some(*applied);
                *reported = *applied;
            }
            report.volumes = self.changed_volumes();
            if report.volumes.is_some() {
                (report.abandoned_volumes).clone_from(&self.observed.abandoned_volumes);
                report.former_paths.clone_from(&self.former_paths);
            }
            report.inventory_epoch = self.new_inventory_epoch();
            if report.inventory_epoch.is_some() {
                report.data_in_use.clone_from(&self.data_in_use);
            }
            report.offline_restarts = self.offline_restarter.take_unreported();
            self.report_scope = ReportScope::Changes;
        }
        (!report.is_empty()).then_some(SessionReport { session, report })
    }

    /// Returns the assignment's epoch once, as soon as the containers that are not in the
    /// assignment have been removed and their volumes are known.
    fn new_inventory_epoch(&mut self) -> Option<u64> {
        let wanted = self.wanted.as_ref()?;
        let epoch = wanted.assignment.epoch;
        // A host without a cluster has epoch 0.
        let is_due = epoch != 0
            && self.reported_epoch != Some(epoch)
            && wanted.source == AssignmentSource::Manager
            && (self.observed.containers.keys()).all(|id| wanted.task(id).is_some());
        is_due.then(|| *self.reported_epoch.insert(epoch))
    }

    /// Returns all named volumes, unless the leader already knows them.
    fn changed_volumes(&mut self) -> Option<Vec<VolumeSpec>> {
        let assigned = &self.wanted.as_ref()?.assignment.volumes;
        let is_assigned = |name: &String| assigned.iter().any(|volume| volume.spec.name == *name);
        let named = (self.observed.volumes.iter())
            .filter(|(name, _)| !is_generated_name(name) || is_assigned(name));
        let names = named.clone().map(|(name, _)| name);
        let is_known = match &self.reported_volumes {
            Some(reported) => names.clone().eq(reported),
            None => {
                assigned.is_empty()
                    && names.clone().next().is_none()
                    && self.observed.abandoned_volumes.is_empty()
                    && self.former_paths.is_empty()
            }
        };
        if is_known {
            return None;
        }
        self.reported_volumes = Some(names.cloned().collect());
        // A corrupt record does not mean that the data is gone.
        let spec = |(name, spec): (&String, &Option<VolumeSpec>)| VolumeSpec {
            name: name.clone(),
            ..spec.clone().unwrap_or_default()
        };
        Some(named.map(spec).collect())
    }

    /// Returns whether an assigned container has exited, and the first attempt to release its
    /// resources has not finished yet.
    fn is_releasing(&self) -> bool {
        let Some(wanted) = &self.wanted else {
            return false;
        };
        wanted.assignment.tasks.iter().any(|task| {
            let object = ObjectRef::Container(task.container.clone());
            let container = self.observed.containers.get(&task.container);
            container.is_some_and(|container| matches!(container.phase, ContainerPhase::Ended(_)))
                && !self.backoffs.contains_key(&object)
        })
    }

    /// Returns either the changes since the last report or everything, depending on the
    /// [`ReportScope`].
    fn report(&mut self) -> Report {
        let Some(wanted) = &self.wanted else {
            return Report::default();
        };
        let now = self.clock.date();
        let mut report = Report::default();
        let mut reported = BTreeMap::new();
        for task in &wanted.assignment.tasks {
            let object = ObjectRef::Container(task.container.clone());
            let activity = self.activity(task);
            let is_gone = !self.observed.containers.contains_key(&task.container)
                && !self.in_flight.contains_key(&object);
            if is_gone
                && task.desired == DesiredState::Remove
                && self.reported_removals.insert(task.container.to_string())
            {
                report.removed_containers.push(task.container.clone());
            }
            let previous = self.reported.remove(&task.id);
            let Some(mut status) = task_status::status(task, &self.observed, activity, now) else {
                reported.extend(previous.map(|status| (task.id.clone(), status)));
                continue;
            };
            match previous {
                Some(previous) if task_status::same(&previous, &status) => {
                    status = previous;
                    if self.report_scope == ReportScope::Full {
                        report.tasks.push((task.id.clone(), status.clone()));
                    }
                }
                previous => {
                    // A health check or a new reason does not change the state's timestamp.
                    if let Some(previous) =
                        previous.filter(|previous| previous.state == status.state)
                    {
                        status.at = previous.at;
                    }
                    report.tasks.push((task.id.clone(), status.clone()));
                }
            }
            reported.insert(task.id.clone(), status);
        }
        for volume in &wanted.assignment.volumes {
            let is_gone = volume.remove && !self.observed.volumes.contains_key(&volume.spec.name);
            if is_gone && self.reported_removals.insert(volume.spec.name.clone()) {
                report.removed_volumes.push(volume.spec.name.clone());
            }
        }
        self.reported = reported;
        report
    }
}
