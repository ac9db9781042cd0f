//! Finds the nodes whose assignments have changed, without building the assignments.
//!
//! | change | nodes to check |
//! |---|---|
//! | tasks | their nodes |
//! | service rows, and containers that share something with other containers | the nodes of their tasks |
//! | DNS records, virtual IPs and endpoints of a network | the nodes on the network |
//! | ingress ports, domains, and the addresses of nodes | all |
//!
//! The cost is proportional to the changes, not to the number of tasks on a node. If a change
//! cannot be ruled out cheaply, the node gets a new assignment: resending an identical one is
//! harmless.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::id::{NetworkId, NodeId, ServiceId, TaskId};
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::task::Task;

use super::http::addresses_of;
use super::overlay::is_ingress_node;
use super::{AssignmentInputs, contents, epoch, is_drained, is_handed_over, login, spec_of};
use crate::assignment::ingress::ServiceParts;
use crate::state::is_on_node;

/// Compares the data of two revisions.
pub(super) struct Comparison<'a> {
    before: &'a AssignmentInputs,
    after: &'a AssignmentInputs,
    changed: BTreeSet<NodeId>,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(before: &'a AssignmentInputs, after: &'a AssignmentInputs) -> Self {
        Self {
            before,
            after,
            changed: BTreeSet::new(),
        }
    }

    /// Returns the nodes whose assignment changed.
    pub(super) fn into_changed(mut self) -> BTreeSet<NodeId> {
        let nodes = &self.after.state.nodes;
        self.changed.retain(|id| nodes.contains_key(id));
        self.changed
    }

    /// Compares the cluster data that all nodes receive, and the nodes' own data.
    pub(super) fn common(&mut self) {
        let all = self.after.state.nodes.keys();
        let (old, new) = (&self.before.shared, &self.after.shared);
        let (before, after) = (&self.before.state, &self.after.state);
        let is_same = epoch(before) == epoch(after)
            && before.cluster.is_some() == after.cluster.is_some()
            && (before.nodes.len() > 1) == (after.nodes.len() > 1)
            && old.spans_nodes == new.spans_nodes
            && before.plugins == after.plugins
            && old.managers == new.managers
            && old.trusted_cas == new.trusted_cas
            && old.certificates == new.certificates;
        if is_same {
            self.nodes(all);
        } else {
            self.changed.extend(all.cloned());
        }
    }

    /// Compares the nodes' own roles and volumes, and what templates can say about them.
    pub(super) fn nodes<'i>(&mut self, ids: impl IntoIterator<Item = &'i NodeId>) {
        let role =
            |inputs: &AssignmentInputs, id: &NodeId| inputs.state.nodes.get(id).map(|row| row.role);
        let template_data = |inputs: &AssignmentInputs, id: &NodeId| {
            let row = inputs.state.nodes.get(id)?;
            let platform = [&row.description.architecture, &row.description.os];
            Some((row.name().to_owned(), platform.map(String::clone)))
        };
        let data_in_use = |inputs: &'a AssignmentInputs, id: &NodeId| {
            Some(&inputs.state.nodes.get(id)?.health.data_in_use)
        };
        let (before, after) = (self.before, self.after);
        self.mark_changed(ids, |id| {
            role(before, id) != role(after, id)
                || template_data(before, id) != template_data(after, id)
                || is_ingress_node(&before.state, id) != is_ingress_node(&after.state, id)
                || data_in_use(before, id) != data_in_use(after, id)
                || is_handed_over(&before.state, id) != is_handed_over(&after.state, id)
                || is_drained(&before.state, id) != is_drained(&after.state, id)
                || before.shared.volumes.get(id) != after.shared.volumes.get(id)
        });
    }

    /// Compares the addresses of these nodes, which the HTTP ingress needs.
    pub(super) fn node_addresses(&mut self, ids: &BTreeSet<NodeId>) {
        let (before, after) = (&self.before.state, &self.after.state);
        let is_same = |id| match (before.nodes.get(id), after.nodes.get(id)) {
            (Some(old), Some(new)) => addresses_of(old).eq(addresses_of(new)),
            (old, new) => old.is_none() && new.is_none(),
        };
        let has_changed = before.nodes.len() != after.nodes.len() || !ids.iter().all(is_same);
        let mut services = self.after.shared.ingress_services.values();
        if has_changed && services.any(|service| !service.routes().is_empty()) {
            self.changed.extend(after.nodes.keys().cloned());
        }
    }

    fn mark_changed<'i>(
        &mut self,
        ids: impl IntoIterator<Item = &'i NodeId>,
        is_changed: impl Fn(&NodeId) -> bool,
    ) {
        for id in ids {
            if !self.changed.contains(id) && is_changed(id) {
                self.changed.insert(id.clone());
            }
        }
    }

    /// Compares tasks of unchanged services.
    pub(super) fn tasks(&mut self, ids: &[TaskId]) {
        let (before, after) = (self.before, self.after);
        for id in ids {
            self.mark_changed(nodes_of(before, after, id), |node| {
                match (before.run(node, id), after.run(node, id)) {
                    (None, None) => false,
                    (Some(old), Some(new)) if is_same(old, new) => {
                        login(&before.state, old) != login(&after.state, new)
                            || is_live(old) != is_live(new)
                                && grants(after, new)
                                && contents_differ(before, after, node)
                    }
                    (None | Some(_), None | Some(_)) => true,
                }
            });
        }
    }

    /// Compares services whose rows changed, and services that share something with other services.
    pub(super) fn services<'i>(&mut self, ids: impl Iterator<Item = &'i ServiceId>) {
        let (before, after) = (self.before, self.after);
        for id in ids {
            let old = before.state.services.get(id);
            let new = after.state.services.get(id);
            let has_contents = new.is_some_and(|row| specs(row).any(|spec| has_grants(spec)));
            let same_contents = !has_contents
                || before.state.secrets.is_same(&after.state.secrets)
                    && before.state.configs.is_same(&after.state.configs);
            let is_same = old
                .zip(new)
                .is_some_and(|(old, new)| self.is_same_service(old, new));
            if same_contents && is_same {
                continue;
            }
            let states = [&before.state, &after.state];
            let tasks = states.into_iter().flat_map(|state| state.service_tasks(id));
            for task in tasks {
                self.mark_changed(&task.node, |node| {
                    let old = before.run(node, &task.id);
                    let new = after.run(node, &task.id);
                    let own = |inputs: &AssignmentInputs, row: Option<&Arc<Task>>| {
                        let row = row?;
                        Some((inputs.assigned(row), login(&inputs.state, row)))
                    };
                    own(before, old) != own(after, new)
                        || !same_contents && contents_differ(before, after, node)
                });
            }
        }
    }

    /// Returns whether both rows yield the same assigned tasks.
    fn is_same_service(&self, old: &Arc<Service>, new: &Arc<Service>) -> bool {
        let stack = |inputs: &'a AssignmentInputs, row: &Service| {
            inputs.state.stacks.get(row.stack.as_ref()?)
        };
        let (before, after) = (stack(self.before, old), stack(self.after, new));
        let same_logins = before.map(|stack| &stack.logins) == after.map(|stack| &stack.logins);
        // In stopped slots, these decide whether an old container still drains.
        let progress = |row: &Service| (row.version, row.rollout.is_finished());
        same_logins
            && old.stopped_slots == new.stopped_slots
            && (new.stopped_slots.is_empty() || progress(old) == progress(new))
            && self.before.state.data.is_same(&self.after.state.data)
            && !specs(new).any(|spec| spec.container.shares_with_others())
            && old.stack == new.stack
            && old.all_virtual_addresses().eq(new.all_virtual_addresses())
            && Arc::ptr_eq(&old.spec, &new.spec)
            && old.versions.len() == new.versions.len()
            && (old.versions.iter().zip(&new.versions))
                .all(|((one, old), (other, new))| one == other && Arc::ptr_eq(old, new))
            && super::has_network_sidecars(&self.before.state, old)
                == super::has_network_sidecars(&self.after.state, new)
    }

    /// Compares the ingress ports and domains of these services.
    pub(super) fn ingress_services(&mut self, ids: &BTreeSet<ServiceId>) {
        let (before, after) = (self.before, self.after);
        let ports = |inputs: &AssignmentInputs, id: &ServiceId, node: &NodeId| {
            let service = inputs.shared.ingress_services.get(id);
            service
                .map(|service| service.ports(node))
                .unwrap_or_default()
        };
        let routes = |inputs: &AssignmentInputs, id: &ServiceId| {
            let service = inputs.shared.ingress_services.get(id);
            service.map(|service| {
                (
                    service.routes().to_vec(),
                    service.certificates().to_vec(),
                    service.networks().clone(),
                )
            })
        };
        let is_other = |id: &&ServiceId| {
            before.shared.ingress_services.get(*id) != after.shared.ingress_services.get(*id)
        };
        for id in ids.iter().filter(is_other) {
            let same_routes =
                routes(before, id).unwrap_or_default() == routes(after, id).unwrap_or_default();
            self.mark_changed(after.state.nodes.keys(), |node| {
                !same_routes || ports(before, id, node) != ports(after, id, node)
            });
        }
    }

    /// Compares the shared data of these networks.
    pub(super) fn networks(&mut self, parts: &ServiceParts, ids: &BTreeSet<NetworkId>) {
        let after = self.after;
        for id in ids {
            let mut services = after.shared.ingress_services.values();
            if services.any(|service| service.networks().contains(id)) {
                self.network(id, after.state.nodes.keys());
            } else {
                let tasks = parts.on(id).flat_map(|id| after.state.service_tasks(id));
                self.network(id, tasks.filter_map(|task| task.node.as_ref()));
            }
        }
    }

    fn network<'i>(&mut self, id: &NetworkId, nodes: impl Iterator<Item = &'i NodeId>) {
        let (before, after) = (self.before, self.after);
        let dns = |inputs: &'a AssignmentInputs| {
            let network = inputs.shared.networks.get(id);
            network.map(|network| &network.dns)
        };
        let same_dns = dns(before) == dns(after);
        self.mark_changed(nodes, |node| {
            let outline = |inputs: &AssignmentInputs| {
                let row = inputs.state.networks.get(id)?;
                Some(inputs.outline(node, row))
            };
            !same_dns || outline(before) != outline(after)
        });
    }
}

impl AssignmentInputs {
    /// Returns a task's row if the task is the latest run of a container on this node.
    fn run(&self, node: &NodeId, id: &TaskId) -> Option<&Arc<Task>> {
        let row = self.state.tasks.get(id)?;
        let is_on = |row: &Task| row.node.as_ref() == Some(node) && is_on_node(row);
        if !is_on(row) {
            return None;
        }
        self.state.service_of(row)?;
        let mut runs = self.state.container_tasks(&row.container).rev();
        let last = runs.find(|run| is_on(run))?;
        (last.id == *id).then_some(row)
    }
}

/// Returns a task's previous and current node.
fn nodes_of<'a>(
    before: &'a AssignmentInputs,
    after: &'a AssignmentInputs,
    id: &TaskId,
) -> impl Iterator<Item = &'a NodeId> {
    let rows = [before.state.tasks.get(id), after.state.tasks.get(id)];
    rows.into_iter()
        .flatten()
        .filter_map(|row| row.node.as_ref())
}

/// Returns whether both rows of a task yield the same assignment.
fn is_same(old: &Task, new: &Task) -> bool {
    old.desired == new.desired
        && old.stop == new.stop
        && old.autonomy == new.autonomy
        && old.name == new.name
        && old.slot == new.slot
        && old.version == new.version
        && old.container == new.container
        && old.attachments == new.attachments
        && old.resources == new.resources
        && old.replaces == new.replaces
        && old.former_ports == new.former_ports
        && old.restarts == new.restarts
        && old.failures == new.failures
        && old.start_after == new.start_after
        && old.created_at == new.created_at
        && old.container_created_at == new.container_created_at
}

fn is_live(task: &Task) -> bool {
    !task.status.state.is_terminal()
}

fn specs(service: &Service) -> impl Iterator<Item = &Arc<ServiceSpec>> {
    service.versions.values().chain([&service.spec])
}

fn has_grants(spec: &ServiceSpec) -> bool {
    let container = &spec.container;
    container.secret_names().next().is_some() || container.config_names().next().is_some()
}

fn grants(source: &AssignmentInputs, task: &Task) -> bool {
    spec_of(&source.state, task).is_some_and(|spec| has_grants(spec))
}

/// Returns whether a node's secrets and configs have changed.
fn contents_differ(before: &AssignmentInputs, after: &AssignmentInputs, node: &NodeId) -> bool {
    let granted = |inputs: &AssignmentInputs| {
        let live = inputs.runs(node).into_iter().filter(|row| is_live(row));
        let specs: Vec<_> = live.filter_map(|row| spec_of(&inputs.state, row)).collect();
        (
            contents(&inputs.state.secrets, &specs, |spec| {
                spec.secret_names().collect()
            }),
            contents(&inputs.state.configs, &specs, |spec| {
                spec.config_names().collect()
            }),
        )
    };
    granted(before) != granted(after)
}
