//! Checks the invariants of the replicated state after every event.

use std::collections::{BTreeMap, BTreeSet};

use scheduler::assignment::spec_of;
use scheduler::control_plane::ControlPlane;
use scheduler::state::{RequestId, State};
use wharfie_model::id::{NodeId, ServiceId};
use wharfie_model::task::{DesiredState, Task, TaskState};
use wharfie_model::time::Timestamp;

use crate::project::is_static;
use crate::update_availability;

/// Everything observed so far, across all managers and all their processes.
#[derive(Default)]
pub(crate) struct InvariantChecker {
    /// The host that led in each term.
    leaders: BTreeMap<u64, usize>,
    /// Each version of the state, as it was first observed.
    versions: BTreeMap<u64, ObservedVersion>,
    /// The last observed state of each manager, by host.
    last_states: BTreeMap<usize, State>,
    /// Confirmed commands, with the number in the label of their container.
    confirmed: BTreeMap<RequestId, Option<u64>>,
    /// The last assignment that each node has accepted.
    accepted: BTreeMap<NodeId, (u64, u64)>,
    /// The first slot of each run of a scheduled service, by its time.
    runs: BTreeMap<(ServiceId, Timestamp), u32>,
}

struct ObservedVersion {
    summary: (u64, u64, usize, usize),
    /// Only some versions are compared completely: that takes longer than everything else.
    state: Option<State>,
}

const FULL_COMPARISON_INTERVAL: u64 = 8;

impl InvariantChecker {
    pub(crate) fn versions(&self) -> usize {
        self.versions.len()
    }

    /// Checks a manager after an input.
    pub(crate) fn check_manager(
        &mut self,
        host: usize,
        control_plane: &ControlPlane,
    ) -> Result<(), String> {
        if control_plane.is_leader() {
            let term = control_plane.term();
            let known = *self.leaders.entry(term).or_insert(host);
            if known != host {
                return Err(format!("hosts {known} and {host} both lead in term {term}"));
            }
        }
        let state = control_plane.state();
        let before = self.last_states.get(&host);
        if before.is_some_and(|before| before.version == state.version) {
            return Ok(());
        }
        if let Some(before) = before.filter(|before| before.version + 1 == state.version) {
            update_availability::check(before, state)?;
        }
        self.last_states.insert(host, state.clone());
        self.check_version(host, state)
    }

    /// Records that a recovered cluster continues from this version. The old cluster's leaders, and
    /// its later versions that no client has seen, no longer count.
    pub(crate) fn start_new_cluster(&mut self, version: u64) {
        self.leaders.clear();
        self.versions.retain(|known, _| *known < version);
        self.runs.clear();
        self.last_states.clear();
    }

    /// Records a manager restart. The manager may have an older state, since it must reapply its
    /// last entries.
    pub(crate) fn restart_manager(&mut self, host: usize) {
        self.last_states.remove(&host);
    }

    /// Checks that all managers have the same state at the same version.
    fn check_version(&mut self, host: usize, state: &State) -> Result<(), String> {
        let summary = (
            state.at.as_nanos(),
            state.tasks_created,
            state.tasks.len(),
            state.services.len(),
        );
        let version = state.version;
        if let Some(known) = self.versions.get(&version) {
            let is_same =
                known.summary == summary && known.state.as_ref().is_none_or(|known| known == state);
            if !is_same {
                return Err(format!(
                    "host {host} has another state in version {version}"
                ));
            }
            return Ok(());
        }
        let is_compared = version.is_multiple_of(FULL_COMPARISON_INTERVAL);
        let observed = ObservedVersion {
            summary,
            state: is_compared.then(|| state.clone()),
        };
        self.versions.insert(version, observed);
        for service in state.services.values() {
            for run in service.job.iter().flat_map(|job| &job.runs) {
                self.check_run(&service.id, run.due_at, run.first_slot)?;
            }
        }
        check_tasks(state)?;
        check_commands(state)
    }

    /// Checks that each scheduled time has exactly one run across all leaders.
    pub(crate) fn check_run(
        &mut self,
        service: &ServiceId,
        due_at: Timestamp,
        first_slot: u32,
    ) -> Result<(), String> {
        let time = (service.clone(), due_at);
        let known = *self.runs.entry(time).or_insert(first_slot);
        if known != first_slot {
            return Err(format!(
                "service {service} runs twice at {due_at:?}, in slots {known} and {first_slot}"
            ));
        }
        Ok(())
    }

    /// Records that a client received the confirmation of a command.
    pub(crate) fn confirm(&mut self, id: RequestId, label: Option<u64>) {
        self.confirmed.insert(id, label);
    }

    /// Records that a node has accepted an assignment.
    pub(crate) fn accept(&mut self, node: &NodeId, number: (u64, u64)) -> Result<(), String> {
        let before = self.accepted.insert(node.clone(), number);
        match before {
            Some(before) if before > number => Err(format!(
                "node {node} went back from {before:?} to {number:?}"
            )),
            _ => Ok(()),
        }
    }

    /// Checks that the state has all confirmed commands. Containers may be missing if a node was removed.
    pub(crate) fn check_durability(&self, state: &State) -> Result<(), String> {
        let labels = labels(state);
        let has_all_nodes = state.removed_nodes.is_empty();
        for (id, label) in &self.confirmed {
            let has_command = state.answer(id).is_some();
            let has_container = label.is_none_or(|label| labels.contains(&label.to_string()));
            if !has_command || has_all_nodes && !has_container {
                return Err(format!("command {id:?} was confirmed, and is lost"));
            }
        }
        Ok(())
    }
}

fn labels(state: &State) -> BTreeSet<String> {
    let services = state.services.values();
    services
        .filter_map(|service| service.spec.container.labels.get("command").cloned())
        .collect()
}

/// Checks that no two containers have the label of the same command.
fn check_commands(state: &State) -> Result<(), String> {
    let mut labels = BTreeSet::new();
    for service in state.services.values() {
        if let Some(label) = service.spec.container.labels.get("command")
            && !labels.insert(label)
        {
            return Err(format!("command {label} was executed twice"));
        }
    }
    Ok(())
}

/// Checks that a placed container is on the networks that its own version asks for.
fn check_networks(state: &State, task: &Task) -> Result<(), String> {
    let requested = spec_of(state, task)
        .into_iter()
        .flat_map(|spec| spec.container.requested_networks());
    let attached = task
        .attachments
        .iter()
        .filter_map(|it| state.networks.get(&it.network));
    if requested
        .map(|it| &it.network)
        .eq(attached.map(|it| &it.spec.name))
    {
        return Ok(());
    }
    Err(format!("{} is on the wrong networks", task.name))
}

/// Checks that no address or name is assigned twice, and that a slot has at most a container and its replacement.
fn check_tasks(state: &State) -> Result<(), String> {
    let (mut owners, mut names) = (BTreeMap::new(), BTreeMap::new());
    let mut slots: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for task in state.tasks.values() {
        for attachment in &task.attachments {
            let owner = (&task.service, task.slot, &task.container);
            let known = owners
                .entry((&attachment.network, attachment.address))
                .or_insert(owner);
            // A successor is prepared with its static address, and starts after the old container.
            let is_successor = (known.0, known.1) == (owner.0, owner.1);
            if *known != owner && !(is_successor && is_static(attachment.address)) {
                let (address, other) = (attachment.address, state.container(known.2));
                return Err(format!(
                    "address {address} is assigned twice: to {task:?}, and to {other:?}"
                ));
            }
        }
        let is_live = task.desired <= DesiredState::Running && !task.status.state.is_terminal();
        // `up --no-start` creates a container while the others wait for their dependents to stop.
        let is_only_created = task.desired == DesiredState::Ready
            && (state.service_of(task)).is_some_and(|it| state.is_stopped(&it.id, task.slot));
        if is_live && !is_only_created && task.status.state >= TaskState::Assigned {
            if *names.entry(&task.name).or_insert(task.slot) != task.slot {
                return Err(format!("two replicas are named {}", task.name));
            }
            check_networks(state, task)?;
            let slot = slots.entry((&task.service, task.slot)).or_default();
            slot.insert(&task.container);
            if slot.len() > 2 {
                return Err(format!(
                    "the slot of {} has {} containers",
                    task.name,
                    slot.len()
                ));
            }
        }
    }
    Ok(())
}
