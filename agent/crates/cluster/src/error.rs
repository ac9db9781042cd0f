//! Errors from joining, changing and leaving a cluster.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use scheduler::control_plane::CommandError;
use scheduler::control_plane::force_new_cluster::RecoverError;
use thiserror::Error;
use wharfie_model::quantity::plural;
use wharfie_volume::VolumeError;

use crate::identity::{IdentityError, IdentityStoreError, TokenError};
use crate::manager::ManagerError;
use crate::peer::{ListenError, PeerError};

/// An error from joining, changing or leaving a cluster.
#[derive(Debug, Error)]
pub enum ClusterError {
    #[error("this node is already part of cluster {cluster}")]
    AlreadyMember { cluster: String },
    #[error("a rootless node cannot be part of a cluster: other hosts cannot reach its networks")]
    Rootless,
    #[error("this node is not part of a cluster")]
    NotMember,
    #[error("this host still runs {}", workloads(.stacks, *.containers))]
    HasWorkloads {
        stacks: Vec<String>,
        containers: usize,
    },
    #[error("this host still has plugin {name}")]
    HasPlugin { name: String },
    #[error("this host still has source {name}")]
    HasSource { name: String },
    #[error("this host still has variables of stack {stack}")]
    HasVariables { stack: String },
    #[error("this host is not empty: it has {found}")]
    NotEmpty { found: String },
    #[error("cannot use the state of the backup")]
    Backup(#[from] RecoverError),
    #[error("cannot write the restored state")]
    Snapshot(#[from] ManagerError),
    #[error("cannot restore a volume")]
    Volume(#[from] VolumeError),
    #[error("invalid address `{text}`: {reason}")]
    InvalidAddress { text: String, reason: &'static str },
    #[error("no manager was specified")]
    NoManagerGiven,
    #[error("this node is not part of a cluster, and needs a token to join one")]
    NoToken,
    #[error("no manager of this node's cluster responds at {}", list(.addresses))]
    NoKnownManager { addresses: Vec<SocketAddr> },
    #[error("cannot resolve `{host}`")]
    Lookup { host: String, source: io::Error },
    #[error("this host has no address that other nodes can reach")]
    NoUsableAddress,
    #[error("this host has several addresses: {}", list(.candidates))]
    AmbiguousAddress { candidates: Vec<IpAddr> },
    #[error("a CA needs both a certificate and its private key")]
    IncompleteCa,
    #[error("the manager issued a certificate for a different node")]
    WrongCertificate,
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error(transparent)]
    Refused(#[from] CommandError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Store(#[from] IdentityStoreError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("no manager is responding: {}", list(.errors))]
    NoManagerAnswered { errors: Vec<PeerError> },
    #[error("cannot {action} {path}")]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("this node was demoted, but the other managers did not remove it as a voter in time")]
    DemotionPending,
    #[error("this node is restarting, because its role or address has changed")]
    Restarting,
    #[error("this node is a worker; run this command on a manager ({})", list(.managers))]
    NotManager { managers: Vec<SocketAddr> },
}

impl ClusterError {
    /// Returns a sentence that tells the user what they can do.
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::AlreadyMember { .. } => {
                Some("Leave that cluster first with `wharfie leave` (`--force` for a manager). If its managers have only moved, run `wharfie join ADDRESS` without a token instead.".into())
            }
            Self::NoToken => Some("Add the `--token` that `wharfie cluster join-token worker` prints on a manager.".into()),
            Self::NoKnownManager { .. } => Some("Name a running manager that this node has known before, and check that its port is open.".into()),
            Self::Rootless => Some("Run the nodes of a cluster as root. With `userns-remap`, their containers do not run as the host's root.".into()),
            Self::NotMember => Some(
                "Create a cluster with `wharfie cluster init`, or join one with `wharfie join`."
                    .into(),
            ),
            Self::HasWorkloads { .. } => Some(
                "Remove them first (`wharfie down`, `docker rm -f`) and start them again in the cluster: a node that joins runs only what the cluster assigns to it.".into(),
            ),
            Self::HasPlugin { .. } => Some(
                "Remove it with `wharfie plugin rm --force`, which keeps the data in its storage. Then install it in the cluster, and create its volumes again.".into(),
            ),
            Self::HasVariables { .. } => {
                Some("Remove them with `wharfie env rm`, and set them in the cluster.".into())
            }
            Self::HasSource { .. } => {
                Some("Remove it with `wharfie source rm`, and add it to the cluster.".into())
            }
            Self::NotEmpty { .. } => Some(
                "A backup replaces everything: restore it on a new host, or start a node with another `--data-root`.".into(),
            ),
            Self::AmbiguousAddress { .. } => {
                Some("Use `--advertise-addr` to choose the address that the other hosts can reach.".into())
            }
            Self::NoUsableAddress => Some("Specify an address with `--advertise-addr`.".into()),
            Self::DemotionPending => Some("Try again after the other managers have removed it as a voter.".into()),
            Self::Restarting => Some("Try again in a moment.".into()),
            Self::Refused(error) => error.hint(),
            Self::Listen(_) => Some("Choose another address with `--listen-addr`.".into()),
            Self::Peer(error) => peer_hint(error),
            Self::NoManagerAnswered { errors } => errors.iter().find_map(peer_hint),
            _ => None,
        }
    }
}

fn peer_hint(error: &PeerError) -> Option<String> {
    let hint = match error {
        PeerError::Refused { hint, .. } => return hint.clone(),
        PeerError::Unreachable { .. } | PeerError::TimedOut { .. } => {
            "Check that a manager of the cluster runs at this address, and that the firewall allows TCP connections to this port."
        }
        PeerError::OtherCluster { .. } => {
            "The token is for another cluster, or the cluster's CA has been rotated (`wharfie cluster ca --rotate`). \
             Get the current token with `wharfie cluster join-token` on a manager."
        }
        PeerError::NotYetValid { .. } | PeerError::Expired { .. } => {
            "Synchronize the clocks of both hosts."
        }
        PeerError::CertificateRefused { .. } => {
            "If the cluster has removed this node, run `wharfie leave --force`."
        }
        PeerError::NotManager { .. } => {
            "Specify the address of a manager: nodes cannot join through a worker."
        }
        _ => return None,
    };
    Some(hint.to_owned())
}

/// Formats workloads, e.g. `stacks shop, blog and 2 containers`.
fn workloads(stacks: &[String], containers: usize) -> String {
    let stacks = match stacks {
        [] => None,
        [stack] => Some(format!("stack {stack}")),
        stacks => Some(format!("stacks {}", stacks.join(", "))),
    };
    let containers = (containers > 0).then(|| plural(containers, "container"));
    let workloads: Vec<String> = stacks.into_iter().chain(containers).collect();
    workloads.join(" and ")
}

fn list(items: &[impl ToString]) -> String {
    let texts: Vec<String> = items.iter().map(ToString::to_string).collect();
    texts.join(", ")
}
