//! The replicated state of the cluster, and how a batch of changes is applied to it.
//!
//! ```text
//! Command ─► decide ─► Batch ─► log ─► State::apply ─► State, one version later
//! ```
//!
//! Versions share their unchanged tables ([`SharedMap`]): cloning the state is cheap, a batch costs
//! in proportion to what it changes, and readers never block it. Applying a batch is deterministic
//! and makes no decisions. A batch for another version of the state is rejected as a whole, and a
//! terminal task never changes again.

pub mod change;
pub mod draft;
pub mod history;
pub mod ingress;
pub mod load;
pub mod reads;
pub(crate) mod rebalance_plan;
pub mod reply;
pub(crate) mod resource_usage;
pub mod shared_map;
pub mod specs;

mod digest;
mod index;
mod memo;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use wharfie_model::alert::AlertRecords;
use wharfie_model::backup::Repository;
use wharfie_model::cluster::Cluster;
use wharfie_model::content::StoredContent;
use wharfie_model::data::DataRecord;
use wharfie_model::deployment::Deployment;
use wharfie_model::http_route::{AcmeAccount, HostCertificate, LocalAuthority};
use wharfie_model::id::{ContainerId, NetworkId, NodeId, ServiceId, TaskId};
use wharfie_model::network::Network;
use wharfie_model::node::{Node, NodeState};
use wharfie_model::operation::{Operation, OperationId, Stage};
use wharfie_model::plugin::Plugin;
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::slot::{Hold, Slot};
use wharfie_model::source::Source;
use wharfie_model::stack::StackRecord;
use wharfie_model::task::{DesiredState, Task, TaskState, TaskStatus};
use wharfie_model::task_history::TaskHistory;
use wharfie_model::time::Timestamp;
use wharfie_model::ui_access::UiAccess;
use wharfie_model::unclean_stop::UncleanStop;
use wharfie_model::variables::StackVariables;
use wharfie_model::volume::Volume;

use self::index::Index;
use self::memo::Memo;
use self::reply::Reply;
use self::resource_usage::{Claim, Load};

pub use change::{Batch, Change};
pub use draft::Draft;
pub(crate) use draft::is_generated_container_name;
pub use shared_map::SharedMap;

/// Maximum number of cached replies. A retried command gets its cached reply instead of being
/// executed again.
const MAX_REMEMBERED_ANSWERS: usize = 512;

/// Maximum number of unclean stops. They only have to outlast the command that waits for them.
const MAX_UNCLEAN_STOPS: usize = 1000;

/// Maximum number of operations that have ended. They only have to outlast the command that waits for them.
const MAX_ENDED_OPERATIONS: usize = 64;

/// The id of one client request. A command that is sent twice with the same id is executed once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RequestId(pub Arc<str>);

/// Rows by key.
pub type Table<K, V> = SharedMap<K, Arc<V>>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// Incremented with each batch.
    pub version: u64,
    /// Time of the last decision.
    pub at: Timestamp,
    /// Timestamps since this time come from a single clock. Earlier ones came from another leader's
    /// clock, or predate a clock change, so durations that span this time are not reliable.
    pub steady_since: Timestamp,
    /// Number of tasks ever created. Task ids start with it, so that they sort in the order of creation.
    pub tasks_created: u64,
    /// `None` on a standalone host.
    pub cluster: Option<Arc<Cluster>>,
    pub nodes: Table<NodeId, Node>,
    /// Former nodes of the cluster. Their certificates may still be valid, but they are rejected,
    /// and their ids are never reused.
    pub removed_nodes: Arc<BTreeSet<NodeId>>,
    pub stacks: Table<String, StackRecord>,
    /// By name, which is also the name of the stack.
    #[serde(skip_serializing_if = "Table::is_empty")]
    pub sources: Table<String, Source>,
    /// By stack, which need not exist.
    #[serde(skip_serializing_if = "Table::is_empty")]
    pub variables: Table<String, StackVariables>,
    pub services: Table<ServiceId, Service>,
    /// By service and number.
    slots: SharedMap<ServiceId, Table<u32, Slot>>,
    pub tasks: Table<TaskId, Task>,
    /// Only for services that have former tasks.
    pub task_histories: Table<ServiceId, TaskHistory>,
    /// The latest ones, oldest first.
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    pub unclean_stops: Arc<VecDeque<Arc<UncleanStop>>>,
    pub networks: Table<NetworkId, Network>,
    pub address_cursors: Arc<BTreeMap<NetworkId, IpAddr>>,
    pub volumes: Table<String, Volume>,
    /// By [`Data::key`](wharfie_model::data::Data::key).
    pub data: Table<String, DataRecord>,
    /// The time of the last `cluster restore`.
    pub restored_at: Option<Timestamp>,
    /// The other nodes in the backup that was last restored.
    pub restored_nodes: Arc<BTreeSet<NodeId>>,
    pub secrets: Table<String, StoredContent>,
    pub configs: Table<String, StoredContent>,
    /// By [`Deployment::key`].
    pub deployments: Table<String, Deployment>,
    #[serde(skip_serializing_if = "AlertRecords::is_empty")]
    pub alerts: Arc<AlertRecords>,
    /// HTTP ingress certificates from authorities, by domain.
    pub certificates: Table<String, HostCertificate>,
    /// By URL of the authority's directory.
    pub acme_accounts: Table<String, AcmeAccount>,
    /// Created for the first domain that needs it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_authority: Option<Arc<LocalAuthority>>,
    pub ui_access: Arc<UiAccess>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repository: Option<Arc<Repository>>,
    /// By name.
    #[serde(skip_serializing_if = "Table::is_empty")]
    pub plugins: Table<String, Plugin>,
    /// In the order of their last change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub operations: Arc<Vec<Arc<Operation>>>,
    answers: Arc<VecDeque<(RequestId, Reply)>>,
    #[serde(skip)]
    index: Index,
    #[serde(skip)]
    memo: Memo,
}

/// The batch was decided on another version of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("batch was decided on version {base}, but the state is at {version}")]
pub struct StaleBatch {
    pub base: u64,
    pub version: u64,
}

impl State {
    /// Applies a batch atomically.
    ///
    /// # Errors
    ///
    /// Returns [`StaleBatch`], and changes nothing, if the state has moved on since the decision.
    pub fn apply(&mut self, batch: &Batch) -> Result<(), StaleBatch> {
        if batch.base != self.version {
            return Err(StaleBatch {
                base: batch.base,
                version: self.version,
            });
        }
        for change in &batch.changes {
            self.apply_change(change);
        }
        self.complete(batch);
        Ok(())
    }

    /// Finishes a batch whose changes have been applied.
    pub fn complete(&mut self, batch: &Batch) {
        self.remember(&batch.answers);
        self.version += 1;
        self.at = self.at.max(batch.at);
    }

    /// Returns the reply to a command that has already been executed.
    pub fn answer(&self, request: &RequestId) -> Option<&Reply> {
        let mut answers = self.answers.iter().rev();
        let (_, reply) = answers.find(|(id, _)| id == request)?;
        Some(reply)
    }

    pub fn operation(&self, id: OperationId) -> Option<&Arc<Operation>> {
        self.operations.iter().find(|row| row.id == id)
    }

    pub fn service(&self, id: &ServiceId) -> Option<&Arc<Service>> {
        self.services.get(id)
    }

    /// Returns the stack's service with this name; never a standalone container.
    pub fn service_named(&self, stack: &str, name: &str) -> Option<&Arc<Service>> {
        let id = self.index.names(stack)?.get(name)?;
        self.services.get(id)
    }

    /// Returns whether [`State::stack_services`] is non-empty.
    pub fn has_stack_services(&self, stack: &str) -> bool {
        self.index.names(stack).is_some()
    }

    /// Returns a stack's services sorted by name, excluding standalone containers.
    pub fn stack_services(&self, stack: &str) -> impl Iterator<Item = &Arc<Service>> {
        let ids = self.index.names(stack);
        ids.into_iter()
            .flat_map(SharedMap::values)
            .filter_map(|id| self.services.get(id))
    }

    /// Returns the services that a decision may have to change. All others are settled: each slot
    /// has one placed container of the current version, which is desired to run.
    pub fn unsettled_services(&self) -> impl Iterator<Item = &Arc<Service>> {
        let ids = self.index.unsettled();
        ids.filter_map(|id| self.services.get(id))
    }

    /// Returns whether decisions can skip the service; see [`State::unsettled_services`].
    pub fn is_settled(&self, id: &ServiceId) -> bool {
        !self.index.is_restless(id)
    }

    /// Marks all services as unsettled, to check that the index is right.
    #[cfg(debug_assertions)]
    pub(crate) fn mark_all_unsettled(&mut self) {
        self.index.mark_all_unsettled();
    }

    /// Returns the services for which new connections wait.
    pub(crate) fn interrupted_services(&self) -> impl Iterator<Item = &Arc<Service>> {
        let ids = self.index.interrupted();
        ids.filter_map(|id| self.services.get(id))
    }

    /// Returns the services with placement constraints, or with a tie to their host.
    pub(crate) fn constrained_services(&self) -> impl Iterator<Item = &Arc<Service>> {
        let ids = self.index.constrained();
        ids.filter_map(|id| self.services.get(id))
    }

    /// Returns the services with an update that is in progress or paused.
    pub fn unfinished_services(&self) -> impl Iterator<Item = &Arc<Service>> {
        let ids = self.index.unfinished();
        ids.filter_map(|id| self.services.get(id))
    }

    /// Returns the nodes that are down or drained, and removed nodes that still have tasks.
    pub fn unavailable_nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.index.unavailable()
    }

    /// Returns a service's tasks, oldest first.
    pub fn service_tasks(&self, id: &ServiceId) -> impl DoubleEndedIterator<Item = &Arc<Task>> {
        self.tasks_of(id).values()
    }

    /// Returns whether the task's node is down or not responding, which makes its reported status
    /// stale.
    pub fn is_status_stale(&self, task: &Task) -> bool {
        let node = task.node.as_ref().and_then(|id| self.nodes.get(id));
        !task.status.state.is_terminal()
            && node.is_some_and(|node| node.state() != NodeState::Ready)
    }

    /// Returns the finished tasks that preceded a service's current ones, with the specs that they
    /// ran.
    pub fn former_tasks(
        &self,
        id: &ServiceId,
    ) -> impl DoubleEndedIterator<Item = (&Arc<Task>, &Arc<ServiceSpec>)> {
        let history = self.task_histories.get(id);
        history.into_iter().flat_map(|history| history.tasks())
    }

    /// Returns a service's tasks as a table.
    pub(crate) fn tasks_of(&self, id: &ServiceId) -> &Table<TaskId, Task> {
        &self.index.service(id).tasks
    }

    /// Returns a node's tasks, oldest first.
    pub fn node_tasks(&self, id: &NodeId) -> impl DoubleEndedIterator<Item = &Arc<Task>> {
        let node = self.index.node(id);
        node.into_iter().flat_map(|node| node.tasks.values())
    }

    /// Returns the resources in use on a node.
    pub(crate) fn load(&self, id: &NodeId) -> Option<&Load> {
        self.index.node(id).map(|node| &node.load)
    }

    /// Returns the resources that a task uses.
    pub(crate) fn claim(&self, task: &Task) -> Claim {
        index::claim(self.service_of(task).map(AsRef::as_ref), task)
    }

    /// Returns a container's runs, oldest first.
    pub fn container_tasks(&self, id: &ContainerId) -> impl DoubleEndedIterator<Item = &Arc<Task>> {
        let runs = self.index.runs(id);
        runs.filter_map(|id| self.tasks.get(id))
    }

    /// Returns a container's latest run.
    pub fn container(&self, id: &ContainerId) -> Option<&Arc<Task>> {
        self.container_tasks(id).next_back()
    }

    /// Returns the service that a task belongs to.
    pub fn service_of(&self, task: &Task) -> Option<&Arc<Service>> {
        self.services.get(&task.service)
    }

    /// Returns the network with this final name.
    pub fn network_named(&self, name: &str) -> Option<&Arc<Network>> {
        self.networks.get(self.index.network_named(name)?)
    }

    /// Returns whether another service joins this one's network namespace.
    pub fn has_network_sidecars(&self, service: &Service) -> bool {
        let stack = service.stack.as_deref();
        stack.is_some_and(|stack| self.index.has_network_sidecars(stack, &service.spec.name))
    }

    pub fn slot(&self, service: &ServiceId, number: u32) -> Option<&Arc<Slot>> {
        self.slots.get(service)?.get(&number)
    }

    /// Returns a service's slots, in the order of their numbers.
    pub fn slots_of(&self, service: &ServiceId) -> impl Iterator<Item = &Arc<Slot>> {
        let slots = self.slots.get(service);
        slots.into_iter().flat_map(|slots| slots.values())
    }

    /// Returns whether a user has stopped a slot.
    pub fn is_stopped(&self, service: &ServiceId, number: u32) -> bool {
        let slot = self.slot(service, number);
        slot.is_some_and(|slot| slot.holds.contains(&Hold::Stopped))
    }

    /// Returns whether a user has stopped any of a service's slots.
    pub fn has_stopped_slots(&self, service: &ServiceId) -> bool {
        !self.held_slots(service, &Hold::Stopped).is_empty()
    }

    /// Returns the numbers of a service's slots that have this hold.
    pub fn held_slots(&self, service: &ServiceId, hold: &Hold) -> BTreeSet<u32> {
        let slots = self
            .slots_of(service)
            .filter(|slot| slot.holds.contains(hold));
        slots.map(|slot| slot.number).collect()
    }

    /// Returns the last task of each of a service's slots. A slot whose containers are all being
    /// removed still has its last task.
    pub fn slots(&self, id: &ServiceId) -> &Table<u32, Task> {
        &self.index.service(id).slots
    }

    /// Rebuilds the index after the state was read from a snapshot.
    #[must_use]
    pub fn indexed(mut self) -> Self {
        self.index = Index::default();
        for node in self.nodes.values() {
            self.index.set_node(&node.id, Some(node));
        }
        for network in self.networks.values() {
            self.index.set_network(None, Some(network));
        }
        let services = std::mem::take(&mut self.services);
        for service in services.values() {
            self.set_service(service);
        }
        for slot in self.slots.values().flat_map(|slots| slots.values()) {
            self.index.set_slot(&slot.service, None, Some(slot));
        }
        let created = self.tasks_created;
        let mut tasks = std::mem::take(&mut self.tasks);
        let ids: Vec<TaskId> = tasks.keys().cloned().collect();
        for mut task in ids.iter().filter_map(|id| tasks.remove(id)) {
            self.intern(&mut task);
            self.set_task(&task);
        }
        self.tasks_created = created;
        self
    }

    /// Like [`State::indexed`], for a worker's view of its own tasks. An assignment has no roles, so the newest container
    /// of each slot counts as its owner.
    #[must_use]
    pub fn with_newest_owners(mut self) -> Self {
        for task in self
            .tasks
            .values()
            .filter(|task| task.desired != DesiredState::Remove)
        {
            let row = Slot {
                owner: Some(task.container.clone()),
                ..Slot::new(task.service.clone(), task.slot)
            };
            self.slots
                .get_or_default(&task.service)
                .insert(task.slot, Arc::new(row));
        }
        self.indexed()
    }

    /// Shares ids between parsed rows and the tables, to save memory.
    pub fn intern_ids(&self, batch: &mut Batch) {
        for change in &mut batch.changes {
            if let Change::SetTask(row) = change {
                self.intern(row);
            }
        }
    }

    fn intern(&self, row: &mut Arc<Task>) {
        // A row with other references is already shared.
        let Some(row) = Arc::get_mut(row) else {
            return;
        };
        if let Some(service) = self.services.get(&row.service) {
            row.service = service.id.clone();
        }
        if let Some(node) = row.node.as_ref().and_then(|node| self.nodes.get(node)) {
            row.node = Some(node.id.clone());
        }
        self.intern_image(&row.service, &mut row.status);
        for attachment in &mut row.attachments {
            if let Some(network) = self.networks.get(&attachment.network) {
                attachment.network = network.id.clone();
            }
        }
    }

    /// Shares the image id with the other containers of the service: they differ during updates only.
    fn intern_image(&self, service: &ServiceId, status: &mut TaskStatus) {
        if status.image_id.is_none() {
            return;
        }
        let mut slots = self.index.service(service).slots.values();
        let others = [slots.next(), slots.next_back()].into_iter().flatten();
        let mut images = others.map(|other| &other.status.image_id);
        if let Some(same) = images.find(|image| **image == status.image_id) {
            status.image_id.clone_from(same);
        }
    }

    fn apply_change(&mut self, change: &Change) {
        self.memo.clear();
        match change {
            Change::SteadySince(at) => self.steady_since = *at,
            Change::SetCluster(row) => self.cluster = Some(row.clone()),
            Change::RemoveCluster => self.cluster = None,
            Change::SetNode(row) => {
                set(&mut self.nodes, row.id.clone(), row);
                self.index.set_node(&row.id, Some(row));
            }
            Change::RemoveNode(id) => {
                self.nodes.remove(id);
                self.index.set_node(id, None);
                Arc::make_mut(&mut self.removed_nodes).insert(id.clone());
            }
            Change::SetStack(row) => set(&mut self.stacks, row.name.clone(), row),
            Change::RemoveStack(name) => drop(self.stacks.remove(name)),
            Change::SetSource(row) => set(&mut self.sources, row.name.clone(), row),
            Change::RemoveSource(name) => drop(self.sources.remove(name)),
            Change::SetVariables(row) => set(&mut self.variables, row.stack.clone(), row),
            Change::RemoveVariables(stack) => drop(self.variables.remove(stack)),
            Change::SetService(row) => self.set_service(row),
            Change::RemoveService(id) => self.remove_service(id),
            Change::SetNetwork(row) => {
                let before = self.networks.insert(row.id.clone(), row.clone());
                self.index.set_network(before.as_deref(), Some(row));
            }
            Change::SetSlot(row) => {
                let slots = self.slots.get_or_default(&row.service);
                let before = slots.insert(row.number, row.clone());
                self.index
                    .set_slot(&row.service, before.as_deref(), Some(row));
            }
            Change::RemoveSlot(service, number) => {
                let slots = self.slots.get_mut(service);
                let before = slots.and_then(|slots| slots.remove(number));
                self.index.set_slot(service, before.as_deref(), None);
            }
            Change::RemoveNetwork(id) => {
                let before = self.networks.remove(id);
                self.index.set_network(before.as_deref(), None);
                Arc::make_mut(&mut self.address_cursors).remove(id);
            }
            Change::SetAddressCursor(id, address) => {
                Arc::make_mut(&mut self.address_cursors).insert(id.clone(), *address);
            }
            Change::SetVolume(row) => set(&mut self.volumes, row.spec.name.clone(), row),
            Change::RemoveVolume(name) => drop(self.volumes.remove(name)),
            Change::SetData(row) => set(&mut self.data, row.data.key(), row),
            Change::RemoveData(key) => drop(self.data.remove(key)),
            Change::SetSecret(row) => set(&mut self.secrets, row.spec.name.clone(), row),
            Change::RemoveSecret(name) => drop(self.secrets.remove(name)),
            Change::SetConfig(row) => set(&mut self.configs, row.spec.name.clone(), row),
            Change::RemoveConfig(name) => drop(self.configs.remove(name)),
            Change::SetDeployment(row) => {
                let key = Deployment::key(&row.stack, row.number);
                set(&mut self.deployments, key, row);
            }
            Change::SetDeploymentOutcome(key, outcome) => {
                if let Some(row) = self.deployments.get_mut(key) {
                    Arc::make_mut(row).outcome = outcome.clone();
                }
            }
            Change::SetDeploymentWait(key, service, time) => {
                if let Some(row) = self.deployments.get_mut(key) {
                    Arc::make_mut(row).waits.insert(service.clone(), *time);
                }
            }
            Change::RemoveDeployment(key) => drop(self.deployments.remove(key)),
            Change::SetAlerts(row) => self.alerts = row.clone(),
            Change::SetCertificate(row) => set(&mut self.certificates, row.host.clone(), row),
            Change::RemoveCertificate(host) => drop(self.certificates.remove(host)),
            Change::SetAcmeAccount(row) => {
                set(&mut self.acme_accounts, row.directory.clone(), row);
            }
            Change::SetLocalAuthority(row) => self.local_authority = Some(row.clone()),
            Change::SetUiAccess(row) => self.ui_access = row.clone(),
            Change::SetRepository(row) => self.repository.clone_from(row),
            Change::SetPlugin(row) => {
                set(&mut self.plugins, row.name.clone(), row);
            }
            Change::RemovePlugin(name) => drop(self.plugins.remove(name)),
            Change::SetOperation(row) => self.set_operation(row),
            Change::SetTask(row) => self.set_task(row),
            Change::RemoveTask(id) => self.remove_task(id),
            Change::Observe(id, status) => {
                let mut status = (**status).clone();
                if let Some(row) = self.tasks.get(id) {
                    self.intern_image(&row.service, &mut status);
                }
                self.update_task(id, |task| {
                    if !task.status.state.is_terminal() && status.state >= task.status.state {
                        task.status = task.status.followed_by(status);
                    }
                });
            }
            Change::Desire(id, desired, stop) => self.update_task(id, |task| {
                task.desired = task.desired.max(*desired);
                if stop.is_some() {
                    task.stop = stop.clone().map(Box::new);
                }
            }),
            Change::AddUncleanStop(row) => {
                let stops = Arc::make_mut(&mut self.unclean_stops);
                stops.push_back(row.clone());
                stops.drain(..stops.len().saturating_sub(MAX_UNCLEAN_STOPS));
            }
            Change::ForgetContainer(id) => {
                let runs: Vec<TaskId> = self.index.runs(id).cloned().collect();
                for run in runs {
                    self.remove_task(&run);
                }
            }
        }
    }

    fn set_operation(&mut self, row: &Arc<Operation>) {
        let rows = Arc::make_mut(&mut self.operations);
        rows.retain(|other| other.id != row.id);
        rows.push(row.clone());
        // Each kind has its own limit, so that scheduled backups do not displace the results of commands.
        let kind = std::mem::discriminant(&row.goal);
        // The highest number stays, because the next one follows from it.
        let last = rows.iter().map(|other| other.id).max();
        let is_spare = |other: &Arc<Operation>| {
            matches!(other.stage, Stage::Ended(_))
                && Some(other.id) != last
                && std::mem::discriminant(&other.goal) == kind
        };
        if rows.iter().filter(|other| is_spare(other)).count() > MAX_ENDED_OPERATIONS
            && let Some(oldest) = rows.iter().position(is_spare)
        {
            rows.remove(oldest);
        }
    }

    fn remember(&mut self, answers: &[(RequestId, Reply)]) {
        if answers.is_empty() {
            return;
        }
        let known = Arc::make_mut(&mut self.answers);
        known.extend(answers.iter().cloned());
        while known.len() > MAX_REMEMBERED_ANSWERS {
            known.pop_front();
        }
    }

    /// Shares the spec between the service and its table of versions, since JSON contains it twice.
    fn set_service(&mut self, row: &Arc<Service>) {
        let mut service = row.clone();
        if let Some(version) = service.versions.get(&service.version)
            && !Arc::ptr_eq(version, &service.spec)
            && **version == *service.spec
        {
            let service = Arc::make_mut(&mut service);
            let spec = service.spec.clone();
            service.versions.insert(service.version, spec);
        }
        self.index.set_service(&service);
        set(&mut self.services, service.id.clone(), &service);
    }

    fn remove_service(&mut self, id: &ServiceId) {
        if let Some(service) = self.services.remove(id) {
            self.index.remove_service(&service);
        }
        self.slots.remove(id);
        self.task_histories.remove(id);
    }

    fn set_task(&mut self, row: &Arc<Task>) {
        let before = self.tasks.insert(row.id.clone(), row.clone());
        if before.is_none() {
            self.tasks_created += 1;
        }
        self.index.set_task(before.as_ref(), row, &self.nodes);
    }

    fn remove_task(&mut self, id: &TaskId) {
        if let Some(task) = self.tasks.remove(id) {
            self.index.remove_task(&task, &self.nodes);
            self.add_to_history(&task);
        }
    }

    /// Keeps a removed task that has ended, for as long as its service has its slot.
    fn add_to_history(&mut self, task: &Task) {
        let Some(service) = self.services.get(&task.service) else {
            return;
        };
        if service.is_standalone() || service.removal.is_some() {
            return;
        }
        let is_cancelled_restart = task.restarts > 0
            && task.status.state == TaskState::Shutdown
            && task.status.started_at.is_none();
        let known = self.task_histories.get(&service.id);
        let mut history = known.map_or_else(TaskHistory::default, |known| (**known).clone());
        if !self.slots(&service.id).contains_key(&task.slot) {
            history.remove_slot(task.slot);
        } else if let Some(spec) = service.versions.get(&task.version)
            && task.status.state.is_terminal()
            && !is_cancelled_restart
        {
            history.push(task, spec);
        }
        if history == TaskHistory::default() {
            self.task_histories.remove(&service.id);
        } else {
            self.task_histories
                .insert(service.id.clone(), Arc::new(history));
        }
    }

    fn update_task(&mut self, id: &TaskId, update: impl FnOnce(&mut Task)) {
        if let Some(task) = self.tasks.get(id) {
            let mut task = (**task).clone();
            update(&mut task);
            self.set_task(&Arc::new(task));
        }
    }
}

/// Returns whether the task's node has, or may have, any part of its container.
pub fn is_on_node(task: &Task) -> bool {
    task.node.is_some() && task.status.state >= TaskState::Assigned
}

fn set<K: Ord + Hash + Clone, V>(table: &mut Table<K, V>, key: K, row: &Arc<V>) {
    table.insert(key, row.clone());
}

#[cfg(test)]
mod tests;
