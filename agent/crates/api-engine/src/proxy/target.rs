//! Decides which node must serve a request: the node that runs the container, unless the state is
//! sufficient.

use std::sync::Arc;

use scheduler::state::State;
use wharfie_cluster::peer::{PeerAddress, PeerError};
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::node::{Node, NodeStatus, Role};
use wharfie_runtime::spec::parse_signal;
use wharfie_sys::time_format;

use super::error::ProxyError;
use crate::Context;
use crate::docker::exec::id;
use crate::docker::lookup::{self, ContainerRef};
use crate::endpoint::ServedBy;
use crate::error::EngineError;
use crate::request::{ApiRequest, Origin};

/// Another node that a request is forwarded to.
#[derive(Clone, Debug)]
pub struct Target {
    pub(super) node: Arc<Node>,
    pub(super) peer: PeerAddress,
    /// What the request is for, in messages: `container web-1` or `volume data`.
    pub(super) subject: String,
}

impl Target {
    pub(super) fn no_response(&self, source: PeerError) -> ProxyError {
        ProxyError::NoResponse {
            node: self.node.description.hostname.clone(),
            subject: self.subject.clone(),
            source: Box::new(source),
        }
    }

    pub(super) fn invalid_response(
        &self,
        cause: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> ProxyError {
        ProxyError::InvalidResponse {
            node: self.node.description.hostname.clone(),
            cause: cause.into(),
        }
    }
}

/// Returns the node that has to serve a request, and the ID of the container or exec instance on that node. Returns
/// `None` if this node serves the request.
///
/// # Errors
///
/// Returns [`ProxyError`] if the other node is down.
pub fn remote_target(
    context: &Context,
    request: &ApiRequest,
    node: ServedBy<'_>,
) -> Result<Option<(Target, String)>, EngineError> {
    match node {
        ServedBy::Receiver | ServedBy::Manager => Ok(None),
        ServedBy::SignalHost(_) if !signals_process(request) => Ok(None),
        ServedBy::ContainerHost(id) | ServedBy::SignalHost(id) => {
            let found = container_target(context, request, id)?;
            Ok(found.map(|(target, id)| (target, id.to_string())))
        }
        ServedBy::ExecHost(id) => {
            let found = exec_target(context, request, id)?;
            Ok(found.map(|target| (target, id.to_owned())))
        }
    }
}

/// Returns the target for a request under `/containers/`, or `None` if this node can serve it.
///
/// # Errors
///
/// Returns [`ProxyError`] when the container's node is down.
fn container_target(
    context: &Context,
    request: &ApiRequest,
    id: &str,
) -> Result<Option<(Target, ContainerId)>, EngineError> {
    let state = context.state();
    // The handler repeats the lookup and reports a missing container with Docker's message for that
    // action.
    let Ok(container) = lookup::container(&state, id) else {
        return Ok(None);
    };
    let Some(target) = target_of(context, &state, &container)? else {
        return Ok(None);
    };
    match request.origin() {
        Origin::Socket => Ok(Some((target, container.id))),
        // The container has moved since the manager looked it up.
        Origin::Manager => Err(EngineError::NoSuchContainer(id.to_owned())),
    }
}

/// Returns the target for a request under `/exec/`. An exec ID contains its node's ID.
///
/// # Errors
///
/// Returns [`ProxyError`] when that node is down.
fn exec_target(
    context: &Context,
    request: &ApiRequest,
    id: &str,
) -> Result<Option<Target>, EngineError> {
    let Some(node) = id::node_of(id).filter(|node| *node != context.node) else {
        return Ok(None);
    };
    let state = context.state();
    match state.nodes.get(&node) {
        Some(node) if is_manager(context) && request.origin() == Origin::Socket => {
            Ok(Some(target(node, "this exec instance")?))
        }
        _ => Ok(None),
    }
}

/// Returns a container's node, or `None` if it is this node.
///
/// # Errors
///
/// Returns [`ProxyError`] when that node is down.
pub fn target_of(
    context: &Context,
    state: &State,
    container: &ContainerRef,
) -> Result<Option<Target>, ProxyError> {
    let Some(node) = container
        .task
        .node
        .as_ref()
        .filter(|node| **node != context.node)
    else {
        return Ok(None);
    };
    match state.nodes.get(node) {
        Some(node) if is_manager(context) => {
            target(node, &format!("container {}", container.task.name)).map(Some)
        }
        _ => Ok(None),
    }
}

/// Returns the node that holds a volume's data, or `None` if it is this node.
///
/// # Errors
///
/// Returns [`ProxyError`] when that node is down.
pub fn volume_target(
    context: &Context,
    state: &State,
    id: &NodeId,
    volume: &str,
) -> Result<Option<Target>, ProxyError> {
    if *id == context.node {
        return Ok(None);
    }
    let subject = format!("volume {volume}");
    match state.nodes.get(id) {
        Some(node) => target(node, &subject).map(Some),
        None => Err(ProxyError::NoAddress {
            node: id.to_string(),
            subject,
        }),
    }
}

/// Returns the target for a node, or `None` if it is this node or is unreachable.
pub fn node_target(context: &Context, state: &State, id: &NodeId) -> Option<Target> {
    let node = state.nodes.get(id).filter(|node| node.id != context.node)?;
    if !is_manager(context) {
        return None;
    }
    target(node, "the node's API").ok()
}

fn is_manager(context: &Context) -> bool {
    context.membership.role() == Some(Role::Manager)
}

fn target(node: &Arc<Node>, subject: &str) -> Result<Target, ProxyError> {
    if node.status == NodeStatus::Down {
        return Err(node_down(node, subject));
    }
    let address = node.address.ok_or_else(|| ProxyError::NoAddress {
        node: node.description.hostname.clone(),
        subject: subject.to_owned(),
    })?;
    Ok(Target {
        node: node.clone(),
        peer: PeerAddress::member(node.id.clone(), address),
        subject: subject.to_owned(),
    })
}

pub(crate) fn node_down(node: &Node, subject: &str) -> ProxyError {
    ProxyError::NodeDown {
        node: node.description.hostname.clone(),
        since: time_format::rfc3339_seconds(node.status_since),
        subject: subject.to_owned(),
    }
}

/// Reports whether a kill request sends a signal to the process. `SIGKILL` changes the desired state instead.
fn signals_process(request: &ApiRequest) -> bool {
    let signal = request.params.get("signal").unwrap_or("KILL");
    parse_signal(signal).is_ok_and(|signal| signal != nix::libc::SIGKILL)
}

#[cfg(test)]
mod tests;
