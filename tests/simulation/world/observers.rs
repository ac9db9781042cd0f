//! Shows the committed state and the machines to the checks of data and addresses.

use std::sync::Arc;

use scheduler::control_plane::{Command, base_of};
use scheduler::reconcile::data::survey::{self, Listing, Survey};
use scheduler::reconcile::slot;
use scheduler::state::State;
use wharfie_model::id::NodeId;
use wharfie_model::operation::Goal;
use wharfie_model::pending_deployment::PendingDeployment;
use wharfie_model::service::Service;
use wharfie_model::task::{Task, TaskState};

use super::{CLIENT_INTERVAL, Event, World};
use crate::addresses::CurrentHost;
use crate::commands::node;
use crate::copies;

impl World {
    /// Takes over a manager's state if it is the newest one.
    pub(super) fn observe_commit(&mut self, host: usize) {
        let state = self.control_plane(host).map(|manager| manager.state());
        let Some(after) = state.filter(|state| state.version > self.committed.version) else {
            return;
        };
        let after = after.clone();
        let before = std::mem::replace(&mut self.committed, after.clone());
        self.log_changes(&before, &after);
        self.ledger.observe(&before, &after);
        self.clients.observe(&before, &after);
        self.data_rollbacks.observe(&before, &after);
        copies::observe(self, &before, &after);
        self.allow_new_placements(&before, &after);
    }

    /// Lets a container start again after it has lost its node together with its data, unless it is a
    /// job or a migration.
    fn allow_new_placements(&self, before: &State, after: &State) {
        let is_on_node = |task: &Task| task.status.state >= TaskState::Assigned;
        for task in after.tasks.values() {
            let was_placed = (before.tasks.get(&task.id)).is_some_and(|old| is_on_node(old));
            let may_repeat = |it: &Arc<Service>| !it.is_job() && !slot::is_one_shot(after, it);
            if was_placed && !is_on_node(task) && after.service_of(task).is_some_and(may_repeat) {
                for host in &self.hosts {
                    host.node.machine.forget_start(&task.id);
                }
            }
        }
    }

    /// Lets the clients of the services connect, and the copies of volumes proceed.
    pub(super) fn run_clients(&mut self) -> Result<(), String> {
        self.schedule(CLIENT_INTERVAL, Event::RunClients);
        copies::advance(self)?;
        let hosts = self.current_hosts();
        self.clients.check(&self.committed, &hosts)
    }

    /// Returns the hosts that have applied their assignment for the committed state.
    pub(crate) fn current_hosts(&self) -> Vec<CurrentHost> {
        let leader = self.leader().and_then(|it| self.hosts[it].manager.as_ref());
        let leader = leader.filter(|it| it.control_plane.state().version == self.committed.version);
        let current = |index: usize| {
            let machine = &self.hosts[index].node.machine;
            let (latest, applied) = (leader?.assignments.get(&node(index))?, machine.applied()?);
            (latest.number() == applied.number()).then(|| CurrentHost {
                index,
                applied,
                processes: machine.processes(),
            })
        };
        let present = (0..self.hosts.len()).filter(|host| !self.removed.contains(host));
        present.filter_map(current).collect()
    }

    /// Adds what the reachable hosts have at a deployment's paths, as the API on this host would.
    pub(super) fn add_survey(&self, host: usize, command: &mut Command) {
        let (Command::Deploy { stack, options }, Some(manager)) =
            (command, self.control_plane(host))
        else {
            return;
        };
        let paths = survey::paths_of(manager.state(), stack);
        let listing = |other: usize| -> Listing {
            let files = self.hosts[other].node.machine.files();
            let found = |path: &String| Some((path.clone(), files.survey(path)?));
            paths.iter().filter_map(found).collect()
        };
        let responsive = (0..self.hosts.len()).filter(|other| self.can_call(host, *other));
        options.host_paths = Some(Survey {
            origin: node(host),
            is_remote: false,
            revision: manager.state().version,
            found: (responsive.map(|other| (node(other), listing(other)))).collect(),
            paths,
        });
    }

    /// Turns a deployment into its operation, as the API on this host would.
    pub(super) fn as_operation(&self, host: usize, command: Command) -> Command {
        match (command, self.control_plane(host)) {
            (Command::Deploy { stack, options }, Some(manager)) => Command::StartOperation {
                goal: Goal::deploy(PendingDeployment {
                    base: base_of(manager.state(), &stack.name, self.clock_of(host)),
                    definition: stack,
                    options,
                    scope: None,
                }),
            },
            (command, _) => command,
        }
    }

    /// Returns whether a request from one host to another gets a response.
    pub(crate) fn can_call(&self, from: usize, to: usize) -> bool {
        let host = &self.hosts[to];
        let is_connected = !self.blocked[from][to] && !self.blocked[to][from];
        is_connected && host.is_up && !host.is_paused && !self.removed.contains(&to)
    }

    /// Returns the host of a node, if the leader can call it.
    pub(crate) fn reachable_host(&self, id: &NodeId) -> Option<usize> {
        let (leader, host) = (self.leader()?, self.host_with(id)?);
        self.can_call(leader, host).then_some(host)
    }

    pub(crate) fn host_with(&self, id: &NodeId) -> Option<usize> {
        (0..self.hosts.len()).find(|host| node(*host) == *id)
    }

    fn log_changes(&mut self, before: &State, after: &State) {
        for row in after.nodes.values() {
            if (before.nodes.get(&row.id)).is_some_and(|old| old.state() != row.state()) {
                self.log(format!("  {} is {:?}", row.id, row.state()));
            }
        }
        for service in after.services.values().filter(|it| !it.is_standalone()) {
            let (version, rollout) = (service.version, &service.rollout);
            let old = before.service(&service.id);
            if old.is_none_or(|old| (old.version, old.rollout.phase) != (version, rollout.phase)) {
                let (name, phase, reason) = (&service.spec.name, rollout.phase, &rollout.reason);
                self.log(format!("  {name} v{version} is {phase:?} {reason}"));
            }
            let addresses = |service: &Service| {
                let spare = service
                    .all_spare_attachments()
                    .map(|(slot, spare)| (slot, spare.address));
                let virtual_ips = Vec::from_iter(service.virtual_addresses.values());
                format!(
                    "virtual IPs {virtual_ips:?}, spare {:?}",
                    Vec::from_iter(spare)
                )
            };
            if old.is_none_or(|old| {
                (&old.virtual_addresses, &old.spare_attachments)
                    != (&service.virtual_addresses, &service.spare_attachments)
            }) {
                self.log(format!(
                    "  {} has {}",
                    service.spec.name,
                    addresses(service)
                ));
            }
        }
        for row in after.operations.iter() {
            if before
                .operation(row.id)
                .is_none_or(|old| old.stage != row.stage)
            {
                self.log(format!("  {} is {:?}", row.goal, row.stage));
            }
        }
        for (name, volume) in after.volumes.iter() {
            if before.volumes.get(name).map(|old| &old.copies) != Some(&volume.copies) {
                self.log(format!("  volume {name}: {:?}", volume.copies));
            }
        }
        // The runs of a scheduled service would push everything else out of the trace.
        let services = after.services.values().filter(|it| !it.is_scheduled());
        for task in services.flat_map(|service| after.service_tasks(&service.id)) {
            let now = (task.desired, task.status.state, &task.node);
            let old = before.tasks.get(&task.id);
            if old.is_none_or(|old| (old.desired, old.status.state, &old.node) != now) {
                let (name, container, version) = (&task.name, task.container.short(), task.version);
                let node = task.node.as_ref().map_or("no node", NodeId::as_str);
                let addresses: Vec<_> = task.attachments.iter().map(|it| it.address).collect();
                self.log(format!(
                    "    {name} {container:.4} v{version} on {node} {addresses:?}: {:?}/{:?} {}",
                    task.desired, task.status.state, task.status.reason
                ));
            }
        }
    }
}
