//! Changes of the state: the only data that is replicated.
//!
//! A change carries the complete new row. Applying it needs no decision, no clock and no random numbers:
//! the same log gives the same state everywhere.

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wharfie_model::alert::AlertRecords;
use wharfie_model::backup::Repository;
use wharfie_model::cluster::Cluster;
use wharfie_model::content::StoredContent;
use wharfie_model::data::DataRecord;
use wharfie_model::deployment::{Deployment, DeploymentOutcome};
use wharfie_model::http_route::{AcmeAccount, HostCertificate, LocalAuthority};
use wharfie_model::id::{ContainerId, NetworkId, NodeId, ServiceId, TaskId};
use wharfie_model::network::Network;
use wharfie_model::node::Node;
use wharfie_model::operation::Operation;
use wharfie_model::plugin::Plugin;
use wharfie_model::service::Service;
use wharfie_model::slot::Slot;
use wharfie_model::source::Source;
use wharfie_model::stack::StackRecord;
use wharfie_model::task::{DesiredState, StopRequest, Task, TaskStatus};
use wharfie_model::time::Timestamp;
use wharfie_model::ui_access::UiAccess;
use wharfie_model::unclean_stop::UncleanStop;
use wharfie_model::variables::StackVariables;
use wharfie_model::volume::Volume;

use super::RequestId;
use crate::state::reply::Reply;

/// One log entry. It is applied atomically, or not at all if it was decided against another state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    /// The version of the state that the batch was decided against.
    pub base: u64,
    pub at: Timestamp,
    pub changes: Vec<Change>,
    /// The executed commands with their replies, so that none is executed twice.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub answers: Vec<(RequestId, Reply)>,
}

impl Batch {
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Timestamps from now on come from another clock.
    SteadySince(Timestamp),
    SetCluster(Arc<Cluster>),
    /// The last node becomes a standalone host.
    RemoveCluster,
    SetNode(Arc<Node>),
    RemoveNode(NodeId),
    SetStack(Arc<StackRecord>),
    RemoveStack(String),
    SetSource(Arc<Source>),
    RemoveSource(String),
    SetVariables(Arc<StackVariables>),
    /// By stack.
    RemoveVariables(String),
    SetService(Arc<Service>),
    /// Also removes its slots.
    RemoveService(ServiceId),
    SetSlot(Arc<Slot>),
    RemoveSlot(ServiceId, u32),
    SetNetwork(Arc<Network>),
    RemoveNetwork(NetworkId),
    /// The last automatically allocated address of the network.
    SetAddressCursor(NetworkId, IpAddr),
    SetVolume(Arc<Volume>),
    RemoveVolume(String),
    SetData(Arc<DataRecord>),
    /// By [`Data::key`](wharfie_model::data::Data::key).
    RemoveData(String),
    SetSecret(Arc<StoredContent>),
    RemoveSecret(String),
    SetConfig(Arc<StoredContent>),
    RemoveConfig(String),
    SetDeployment(Arc<Deployment>),
    /// By [`Deployment::key`].
    SetDeploymentOutcome(String, DeploymentOutcome),
    /// Sets an entry of [`Deployment::waits`], by [`Deployment::key`] and service.
    SetDeploymentWait(String, String, std::time::Duration),
    /// By [`Deployment::key`].
    RemoveDeployment(String),
    SetAlerts(Arc<AlertRecords>),
    SetCertificate(Arc<HostCertificate>),
    /// Removes a certificate, by domain.
    RemoveCertificate(String),
    SetAcmeAccount(Arc<AcmeAccount>),
    SetLocalAuthority(Arc<LocalAuthority>),
    SetUiAccess(Arc<UiAccess>),
    SetRepository(Option<Arc<Repository>>),
    SetPlugin(Arc<Plugin>),
    RemovePlugin(String),
    /// Also drops the oldest ended operations beyond the limit.
    SetOperation(Arc<Operation>),

    SetTask(Arc<Task>),
    RemoveTask(TaskId),
    /// A new status, reported by the task's node, or set by the scheduler before it has one.
    Observe(TaskId, Box<TaskStatus>),
    Desire(TaskId, DesiredState, Option<StopRequest>),
    /// Removes the container with all its tasks.
    ForgetContainer(ContainerId),
    /// Also drops the oldest one beyond the limit.
    AddUncleanStop(Arc<UncleanStop>),
}
