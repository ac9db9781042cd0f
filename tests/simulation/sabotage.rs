//! Deliberate bugs. Each one shows that a check can fail.

use std::collections::BTreeSet;
use std::sync::Arc;

use scheduler::control_plane::command::{Command, Volumes};
use wharfie_model::assignment::Assignment;
use wharfie_model::service::{UpdateConfig, UpdateOrder};
use wharfie_model::task_report::Report;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sabotage {
    /// The disk confirms writes before they are durable.
    ConfirmWritesEarly,
    /// A client retries a command with a different id.
    NewIdForEachAttempt,
    /// A node accepts assignments that are older than its own.
    AcceptOldAssignments,
    /// The leader claims that all load balancers have the latest assignment, without asking them.
    AssumeBalancers,
    /// The leader does not learn which containers have anonymous volumes.
    HideAnonymousVolumes,
    /// A host replaces a lost volume with an empty one.
    RecreateLostVolumes,
    /// A move misses the last write.
    CopyIncompletely,
    /// `rollback --with-data` leaves the data as it is.
    KeepDataInRollback,
    /// `down` always deletes the volumes.
    AlwaysDeleteVolumes,
    /// Updates start the new container first, even if both write to the same place.
    AlwaysStartFirst,
    /// The load balancers do not forward the former addresses of replicas.
    DropSpareAddresses,
    /// The load balancers mix up the containers of different services.
    MixUpBackends,
}

impl Sabotage {
    /// Returns the features of the [project](crate::project) without which the bug rarely shows.
    pub(crate) fn features(self) -> &'static [&'static str] {
        match self {
            Self::HideAnonymousVolumes => &["VOLUME", "availability"],
            Self::CopyIncompletely => &["copies"],
            Self::AlwaysDeleteVolumes => &["down"],
            _ => &[],
        }
    }

    /// Changes a command on its way to a manager.
    pub(crate) fn distort_command(self, command: &mut Command) {
        match (self, command) {
            (Self::AlwaysDeleteVolumes, Command::RemoveStack { volumes, .. }) => {
                *volumes = Volumes::Delete;
            }
            (Self::AlwaysStartFirst, Command::Deploy { stack, .. }) => {
                for spec in stack.services.values_mut() {
                    spec.update.get_or_insert_with(UpdateConfig::default).order =
                        UpdateOrder::StartFirst;
                }
            }
            _ => {}
        }
    }

    /// Changes a report on its way to the leader.
    pub(crate) fn distort_report(self, report: &mut Report) {
        if self == Self::HideAnonymousVolumes {
            for (_, status) in &mut report.tasks {
                status.anonymous_volumes = false;
            }
        }
    }

    /// Changes an assignment on its way to a node.
    pub(crate) fn distort_assignment(self, assignment: &mut Arc<Assignment>) {
        if !matches!(self, Self::DropSpareAddresses | Self::MixUpBackends) {
            return;
        }
        for network in &mut Arc::make_mut(assignment).networks {
            let forwarded = &mut network.virtual_addresses;
            if self == Self::DropSpareAddresses {
                let named: BTreeSet<_> = network.names.values().flatten().collect();
                forwarded.retain(|forwarded| named.contains(&forwarded.address));
            } else if let [first, .., last] = forwarded.as_mut_slice() {
                std::mem::swap(&mut first.backends, &mut last.backends);
            }
        }
    }
}
