//! Errors from requests to other nodes. Each names a cause that the user can act on.

use std::error::Error as StdError;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustls::{AlertDescription, CertificateError};
use thiserror::Error;
use wharfie_model::id::NodeId;

use super::AdmissionError;

use super::PeerAddress;

/// An error from a request to another node, which may or may not have executed the request.
#[derive(Debug, Error)]
pub enum PeerError {
    #[error("this host is not part of a cluster")]
    NotJoined,
    #[error("cannot connect to {address}")]
    Unreachable {
        address: SocketAddr,
        source: io::Error,
    },
    #[error("{address} did not respond within {} s", .limit.as_secs())]
    TimedOut {
        address: SocketAddr,
        limit: Duration,
    },
    #[error("{address} does not speak the wharfie node protocol")]
    OtherProtocol { address: SocketAddr },
    #[error("the certificate of {address} was signed by another CA")]
    OtherCluster { address: SocketAddr },
    #[error("{address} now belongs to another node, not to {expected}")]
    OtherNode {
        address: SocketAddr,
        expected: NodeId,
    },
    #[error("{address} is not a manager")]
    NotManager { address: SocketAddr },
    #[error("the certificate of {address} is not valid yet: the clocks of the two hosts differ")]
    NotYetValid { address: SocketAddr },
    #[error("the certificate of {address} has expired, or the clocks of the two hosts differ")]
    Expired { address: SocketAddr },
    #[error("{address} does not accept this node's certificate: {reason}")]
    CertificateRefused {
        address: SocketAddr,
        reason: &'static str,
    },
    #[error("{address} refused: {message}")]
    Refused {
        address: SocketAddr,
        status: u16,
        message: String,
        hint: Option<String>,
    },
    #[error("the connection to {address} was interrupted")]
    Broken {
        address: SocketAddr,
        source: Box<dyn StdError + Send + Sync>,
    },
}

impl PeerError {
    /// Returns whether the peer responded that the cluster has removed this node.
    pub(crate) fn is_removal(&self) -> bool {
        matches!(self, Self::Refused { message, .. } if *message == AdmissionError::Removed.to_string())
    }
}

/// Converts a TLS handshake error.
pub(super) fn handshake_error(to: &PeerAddress, error: io::Error) -> PeerError {
    let address = to.address;
    match tls_error(&error) {
        Some(rustls::Error::InvalidCertificate(reason)) => match reason {
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                PeerError::Expired { address }
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                PeerError::NotYetValid { address }
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                PeerError::OtherNode {
                    address,
                    expected: to.node.clone(),
                }
            }
            CertificateError::ApplicationVerificationFailure => PeerError::NotManager { address },
            _ => PeerError::OtherCluster { address },
        },
        Some(rustls::Error::InvalidMessage(_) | rustls::Error::PeerIncompatible(_)) => {
            PeerError::OtherProtocol { address }
        }
        _ => connection_error(address, error),
    }
}

/// Converts an error that occurs after the handshake. In TLS 1.3, the server rejects a client's
/// certificate only at that point.
pub(super) fn connection_error(
    address: SocketAddr,
    error: impl StdError + Send + Sync + 'static,
) -> PeerError {
    let reason = match tls_error(&error) {
        Some(rustls::Error::AlertReceived(alert)) => match alert {
            AlertDescription::CertificateExpired => {
                Some("according to its clock, the certificate has expired or is not valid yet")
            }
            AlertDescription::UnknownCA | AlertDescription::DecryptError => {
                Some("it was signed by another CA")
            }
            AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::AccessDenied => Some("it is not a node certificate"),
            _ => None,
        },
        _ => None,
    };
    match reason {
        Some(reason) => PeerError::CertificateRefused { address, reason },
        None => PeerError::Broken {
            address,
            source: error.into(),
        },
    }
}

/// Finds the error of the TLS library among the causes of an error.
fn tls_error<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a rustls::Error> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(error) = error.downcast_ref::<rustls::Error>() {
            return Some(error);
        }
        // An `io::Error`'s source is not the error that it wraps, but the wrapped error's source.
        let wrapped = error
            .downcast_ref::<io::Error>()
            .and_then(io::Error::get_ref);
        next = match wrapped {
            Some(wrapped) => Some(wrapped),
            None => error.source(),
        };
    }
    None
}
