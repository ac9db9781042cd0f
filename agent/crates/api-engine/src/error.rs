//! Handler errors, with Docker's status codes and messages.
//!
//! The messages are part of the API: the docker CLI derives its exit status (125, 126, 127) from
//! words in them, and scripts match whole sentences. Errors that exist in Docker 20.10 therefore
//! keep its wording.

mod conversions;

use http::{Response, StatusCode, header};
use scheduler::control_plane::CommandError;
use scheduler::reconcile::disruption::BudgetError;
use scheduler::scope::Refusal;
use thiserror::Error;
use wharfie_api_types::docker::ErrorResponse;
use wharfie_image::{ErrorKind, ImageError};
use wharfie_runtime::ContainerError;
use wharfie_sys::body::Body;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_volume::VolumeError;

/// An error that a handler responds with.
#[derive(Debug, Error)]
pub enum EngineError {
    #[error("page not found")]
    NoRoute,
    #[error("No such container: {0}")]
    NoSuchContainer(String),
    #[error("No such image: {0}")]
    NoSuchImage(String),
    #[error("network {0} not found")]
    NoSuchNetwork(String),
    #[error("get {0}: no such volume")]
    NoSuchVolume(String),
    #[error("No such exec instance: {0}")]
    NoSuchExec(String),
    #[error("plugin \"{0}\" not found")]
    NoSuchPlugin(String),
    /// The string is a prefix of several IDs.
    #[error("multiple IDs found with provided prefix: {0}")]
    Ambiguous(String),
    #[error("Container {0} is not running")]
    NotRunning(String),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    BadRequest(String),
    #[error("{0}")]
    Forbidden(String),
    #[error("{0}")]
    Conflict(String),
    /// This host cannot run a service as it is defined.
    #[error("{message}")]
    Host { message: String, hint: String },
    /// The object is already in the requested state. The response has no body.
    #[error("not modified")]
    NotModified,
    /// A Docker feature that wharfie does not support. The message suggests an alternative.
    #[error("{0}")]
    NotImplemented(String),
    #[error(
        "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again."
    )]
    NotSwarmManager,
    #[error(
        "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager."
    )]
    SwarmWorker,
    #[error("{0}")]
    Unavailable(String),
    #[error("{}", docker_message(.0))]
    Refused(#[from] CommandError),
    #[error("{message}")]
    Hinted {
        status: StatusCode,
        message: String,
        hint: Option<String>,
    },
    #[error("{0}")]
    Internal(String),
}

impl EngineError {
    /// Wraps an unexpected error, including its causes.
    pub fn internal(error: &dyn std::error::Error) -> Self {
        Self::Internal(ErrorChain(error).to_string())
    }

    pub fn status(&self) -> StatusCode {
        match self {
            Self::NoRoute
            | Self::NoSuchContainer(_)
            | Self::NoSuchImage(_)
            | Self::NoSuchNetwork(_)
            | Self::NoSuchVolume(_)
            | Self::NoSuchExec(_)
            | Self::NoSuchPlugin(_)
            | Self::NotFound(_) => StatusCode::NOT_FOUND,
            Self::Ambiguous(_) | Self::BadRequest(_) => StatusCode::BAD_REQUEST,
            Self::Forbidden(_) => StatusCode::FORBIDDEN,
            Self::NotRunning(_) | Self::Conflict(_) | Self::Host { .. } => StatusCode::CONFLICT,
            Self::NotModified => StatusCode::NOT_MODIFIED,
            Self::NotImplemented(_) => StatusCode::NOT_IMPLEMENTED,
            Self::NotSwarmManager | Self::SwarmWorker | Self::Unavailable(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::Refused(error) => command_error_status(error),
            Self::Hinted { status, .. } => *status,
            Self::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Returns advice for the user, if any.
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Refused(error) => error.hint(),
            Self::Host { hint, .. } => Some(hint.clone()),
            Self::Hinted { hint, .. } => hint.clone(),
            _ => None,
        }
    }

    /// Converts the error to a `{"message": …}` response. For `/x/`, the response has wharfie's own
    /// message and a hint.
    pub fn into_response(self, dialect: Dialect) -> Response<Body> {
        let status = self.status();
        let mut response = Response::new(Body::empty());
        *response.status_mut() = status;
        if status == StatusCode::NOT_MODIFIED {
            return response;
        }
        // For the audit log.
        if let Self::Refused(CommandError::OutOfScope(refusal)) = &self {
            response.extensions_mut().insert(refusal.clone());
        }
        let message = match (dialect, &self) {
            (Dialect::Wharfie, Self::Refused(error)) => error.to_string(),
            _ => self.to_string(),
        };
        let hint = self.hint().filter(|_| dialect == Dialect::Wharfie);
        let body = serde_json::to_string(&ErrorResponse { hint, message });
        let body = body.expect("a struct of strings always serializes");
        response.headers_mut().insert(
            header::CONTENT_TYPE,
            header::HeaderValue::from_static("application/json"),
        );
        *response.body_mut() = Body::from(body + "\n");
        response
    }
}

/// Which client's wording a response uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    Docker,
    Wharfie,
}

pub fn bad_request(text: impl Into<String>) -> EngineError {
    EngineError::BadRequest(text.into())
}

impl From<Refusal> for EngineError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<ImageError> for EngineError {
    fn from(error: ImageError) -> Self {
        let text = ErrorChain(&error).to_string();
        match error.kind() {
            ErrorKind::Invalid => Self::BadRequest(text),
            // Docker also responds with 404 if access to an image is denied.
            ErrorKind::Denied | ErrorKind::NotFound => Self::NotFound(text),
            ErrorKind::Conflict => Self::Conflict(text),
            ErrorKind::Registry | ErrorKind::Host => Self::Internal(text),
        }
    }
}

impl From<ContainerError> for EngineError {
    fn from(error: ContainerError) -> Self {
        match &error {
            ContainerError::Unknown { id } => Self::NoSuchContainer(id.to_string()),
            ContainerError::NotRunning { id } => Self::NotRunning(id.to_string()),
            ContainerError::AlreadyRunning { .. } => Self::NotModified,
            ContainerError::FilesBusy { .. } | ContainerError::StartedDuringCopy { .. } => {
                Self::Conflict(error.to_string())
            }
            ContainerError::Start { .. } => Self::BadRequest(ErrorChain(&error).to_string()),
            _ => Self::Internal(ErrorChain(&error).to_string()),
        }
    }
}

impl From<VolumeError> for EngineError {
    fn from(error: VolumeError) -> Self {
        match &error {
            VolumeError::NotFound { name } => Self::NoSuchVolume(name.clone()),
            VolumeError::Immovable { .. } => Self::Conflict(error.to_string()),
            _ => Self::Internal(ErrorChain(&error).to_string()),
        }
    }
}

fn command_error_status(error: &CommandError) -> StatusCode {
    match error {
        // As in Kubernetes' eviction API: the client may try again.
        CommandError::OverBudget(BudgetError::Exhausted { .. }) => StatusCode::TOO_MANY_REQUESTS,
        CommandError::UnknownStack { .. }
        | CommandError::UnknownService { .. }
        | CommandError::UnknownContainer { .. }
        | CommandError::UnknownNetwork { .. }
        | CommandError::UnknownVolume { .. }
        | CommandError::MissingExternal { .. }
        | CommandError::UnknownContent { .. }
        | CommandError::UnknownNode { .. }
        | CommandError::UnknownDeployment { .. } => StatusCode::NOT_FOUND,
        CommandError::NetworkPredefined { .. } | CommandError::NetworkInUse { .. } => {
            StatusCode::FORBIDDEN
        }
        CommandError::OutOfScope(_) | CommandError::SharedWithScope(_) => StatusCode::FORBIDDEN,
        CommandError::Panicked => StatusCode::INTERNAL_SERVER_ERROR,
        CommandError::NotLeader { .. }
        | CommandError::NoQuorum
        | CommandError::NotAManager { .. }
        | CommandError::CommitTimeout
        | CommandError::DiskFull { .. }
        | CommandError::Stopped { .. } => StatusCode::SERVICE_UNAVAILABLE,
        CommandError::PortTaken { .. }
        | CommandError::RollbackConflict(_)
        | CommandError::NameTaken { .. }
        | CommandError::AmbiguousName { .. }
        | CommandError::SubnetTaken { .. }
        | CommandError::AddressTaken { .. }
        | CommandError::CannotConnect { .. }
        | CommandError::NetworkExists { .. }
        | CommandError::NetworkChanged { .. }
        | CommandError::VolumeChanged { .. }
        | CommandError::VolumeInUse { .. }
        | CommandError::VolumeNotCopied { .. }
        | CommandError::VolumeNotMoved { .. }
        | CommandError::OperationInProgress { .. }
        | CommandError::OverBudget(BudgetError::TooSmall { .. })
        | CommandError::NodeHasData { .. }
        | CommandError::HostPath(_)
        | CommandError::DataNotLost { .. }
        | CommandError::DataNotAdopted { .. }
        | CommandError::DataProtection { .. }
        | CommandError::VolumesNotTakenOver { .. }
        | CommandError::UnfinishedReplacement { .. }
        | CommandError::DataOnDrainedNode { .. }
        | CommandError::VolumesOnOtherNode { .. }
        | CommandError::VolumesPending { .. }
        | CommandError::VolumeNotPassedOn { .. }
        | CommandError::ReplicaNotAdded { .. }
        | CommandError::CopyExpired { .. }
        | CommandError::ContentExists { .. }
        | CommandError::SyncOvertaken { .. }
        | CommandError::ServiceExists { .. }
        | CommandError::ContainerRunning { .. }
        | CommandError::JoinsStoppedContainer { .. }
        | CommandError::NoSubnetLeft { .. }
        | CommandError::ClusterExists
        | CommandError::NodeBusy { .. }
        | CommandError::NodeExists { .. }
        | CommandError::NodeRemoved { .. }
        | CommandError::QuorumLost { .. }
        | CommandError::NoCluster
        | CommandError::NoRollout { .. }
        | CommandError::PlanOutdated { .. }
        | CommandError::Overtaken { .. }
        | CommandError::CaChanged
        | CommandError::RotationNeedsManager { .. }
        | CommandError::Stale => StatusCode::CONFLICT,
        // As in Docker, where the error has no kind.
        CommandError::ServiceChanged { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::BAD_REQUEST,
    }
}

/// Returns Docker's message if clients depend on it, otherwise wharfie's.
fn docker_message(error: &CommandError) -> String {
    match error {
        CommandError::UnknownContainer { container } => format!("No such container: {container}"),
        CommandError::UnknownNetwork { network } => format!("network {network} not found"),
        CommandError::UnknownVolume { volume } => format!("get {volume}: no such volume"),
        CommandError::UnknownNode { node } => format!("node {node} not found"),
        CommandError::ServiceExists { service } => format!(
            "rpc error: code = AlreadyExists desc = name conflicts with an existing object: service {service} already exists"
        ),
        // Tools that retry match on this wording.
        CommandError::ServiceChanged { .. } => {
            "rpc error: code = Unknown desc = update out of sequence".to_owned()
        }
        CommandError::InvalidName { name } => {
            format!("Invalid container name ({name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed")
        }
        CommandError::NameTaken { name, holder } => format!(
            "Conflict. The container name \"/{name}\" is already in use by {holder}. You have to remove (or rename) that container to be able to reuse that name."
        ),
        CommandError::NetworkExists { network } => {
            format!("network with name {network} already exists")
        }
        CommandError::NetworkPredefined { network } => {
            format!("{network} is a pre-defined network and cannot be removed")
        }
        CommandError::NetworkInUse { network, .. } => {
            format!("error while removing network: network {network} has active endpoints")
        }
        CommandError::VolumeInUse { volume, users } => {
            format!("remove {volume}: volume is in use - [{}]", users.join(", "))
        }
        CommandError::ContainerRunning { name } => format!(
            "You cannot remove a running container {name}. Stop the container before attempting removal or force remove"
        ),
        CommandError::NotAManager { managers } => format!(
            "{error}, and only managers create or change containers, networks and volumes: run this command on a \
             manager{}, or promote this node by running `docker node promote` on a manager",
            managers
                .first()
                .map(|address| format!(" ({address})"))
                .unwrap_or_default()
        ),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests;
