//! Gives the errors of the cluster and of backups their statuses and hints.

use http::StatusCode;
use wharfie_backup::choice::ChoiceError;
use wharfie_backup::restic::ResticError;
use wharfie_cluster::ClusterError;
use wharfie_cluster::identity::IdentityError;
use wharfie_sys::error_chain::ErrorChain;

use crate::error::EngineError;

impl From<ClusterError> for EngineError {
    fn from(error: ClusterError) -> Self {
        if let ClusterError::Refused(command_error) = error {
            return Self::Refused(command_error);
        }
        let status = match &error {
            ClusterError::InvalidAddress { .. }
            | ClusterError::AmbiguousAddress { .. }
            | ClusterError::NoUsableAddress
            | ClusterError::NoManagerGiven
            | ClusterError::NoToken
            | ClusterError::IncompleteCa
            | ClusterError::Identity(IdentityError::Certificate { .. } | IdentityError::Key)
            | ClusterError::Token(_) => StatusCode::BAD_REQUEST,
            ClusterError::NotManager { .. }
            | ClusterError::NotMember
            | ClusterError::AlreadyMember { .. } => StatusCode::SERVICE_UNAVAILABLE,
            ClusterError::HasWorkloads { .. }
            | ClusterError::HasPlugin { .. }
            | ClusterError::HasSource { .. }
            | ClusterError::NotEmpty { .. }
            | ClusterError::NoKnownManager { .. }
            | ClusterError::Peer(_) => StatusCode::CONFLICT,
            // This status lets a client repeat any request on a new connection (RFC 9110, section 15.5.20).
            ClusterError::Restarting => StatusCode::MISDIRECTED_REQUEST,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let hint = error.hint();
        Self::Hinted {
            status,
            message: ErrorChain(&error).to_string(),
            hint,
        }
    }
}

impl From<ChoiceError> for EngineError {
    fn from(error: ChoiceError) -> Self {
        let hint = "List the snapshots with `wharfie volume snapshots`, and select one with `wharfie volume restore --at ID`.";
        Self::Hinted {
            status: StatusCode::CONFLICT,
            message: error.to_string(),
            hint: Some(hint.to_owned()),
        }
    }
}

impl From<ResticError> for EngineError {
    fn from(error: ResticError) -> Self {
        Self::Hinted {
            status: StatusCode::BAD_GATEWAY,
            message: error.to_string(),
            hint: None,
        }
    }
}
