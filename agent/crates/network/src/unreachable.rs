//! Ends the balanced connections to containers whose host does not respond.
//!
//! | the host is | a connection that is being opened | an established connection |
//! |---|---|---|
//! | suspect | goes to another container with its next SYN | waits |
//! | dead | the same | is reset |

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use wharfie_model::assignment::PeerState;
use wharfie_sys::tasks;

use super::conntrack::{self, Flow};
use super::error::kernel;
use super::{NetworkError, Networks, loopback_proxy, namespace_of};

/// What the clients of a load balancer connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Frontend {
    /// A virtual IP.
    Address(IpAddr),
    /// A published port.
    Port(u16),
}

/// The containers that this node cannot reach.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UnreachableBackends {
    pub states: BTreeMap<IpAddr, PeerState>,
    /// The containers that a frontend keeps, along with their connections, because it has no others.
    pub last_resorts: BTreeSet<(Frontend, IpAddr)>,
}

impl UnreachableBackends {
    fn state_of(&self, flow: &Flow) -> PeerState {
        let (frontend, backend) = (flow.destination, flow.reply_source.ip());
        let is_kept = |frontend| self.last_resorts.contains(&(frontend, backend));
        // A client that chose the container itself has no other one to go to.
        if frontend.ip() == backend
            || is_kept(Frontend::Address(frontend.ip()))
            || is_kept(Frontend::Port(frontend.port()))
        {
            return PeerState::Alive;
        }
        self.states.get(&backend).copied().unwrap_or_default()
    }

    /// Acts on the calling thread's network namespace.
    fn end_flows(&self) {
        if self.states.values().any(|state| *state == PeerState::Dead) {
            conntrack::delete_flows(|flow| self.state_of(flow) == PeerState::Dead);
        }
        if self.states.values().any(|it| *it == PeerState::Suspect) {
            conntrack::delete_unanswered_flows(|flow| self.state_of(flow) == PeerState::Suspect);
        }
    }
}

impl Networks {
    /// Ends the connections through published ports and the host's virtual IPs. The rules must
    /// already lead to other containers.
    pub async fn end_host_flows(&self, unreachable: Arc<UnreachableBackends>) {
        let mut dead = unreachable.states.clone();
        dead.retain(|_, state| *state == PeerState::Dead);
        for (frontend, backend) in &unreachable.last_resorts {
            if matches!(frontend, Frontend::Port(_)) {
                dead.remove(backend);
            }
        }
        loopback_proxy::set_dead_targets(dead.into_keys().collect());
        // A panic is logged where it happens.
        let _ = tasks::spawn_blocking(move || unreachable.end_flows()).await;
    }

    /// Like [`Self::end_host_flows`], for the virtual IPs in the namespace of a container's process.
    ///
    /// # Errors
    ///
    /// Fails if the process has exited.
    pub async fn end_container_flows(
        &self,
        pid: u32,
        unreachable: Arc<UnreachableBackends>,
    ) -> Result<(), NetworkError> {
        let end = move || {
            unreachable.end_flows();
            Ok(())
        };
        let ended = namespace_of(pid)?.run(end).await;
        ended.map_err(kernel("enter the container's network namespace"))
    }
}
