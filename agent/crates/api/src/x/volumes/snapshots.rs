//! Snapshots: copies of volumes at one point in time, in the backup repository or on their own node.
//!
//! | module | runs on | what it does |
//! |---|---|---|
//! | [`capture`] | the volume's node | takes a snapshot |
//! | [`store`] | the volume's node | names and deletes its local copies |
//! | [`fetch`] | the node that gets the data | downloads and installs a snapshot |
//! | [`take`], [`restore`] | a manager | direct those nodes |
//! | [`before_update`] | a manager | does the same for updates and rollbacks |
//! | [`predecessors`] | a manager | finds earlier data with the name of a new volume |

pub(crate) mod before_update;
pub(in crate::x) mod capture;
mod download;
pub(in crate::x) mod fetch;
pub(in crate::x) mod predecessors;
pub(in crate::x) mod restore;
mod source;
pub(in crate::x) mod store;
pub(in crate::x) mod take;

use std::sync::Arc;

use http::StatusCode;
use scheduler::state::State;
use wharfie_backup::restic::Restic;
use wharfie_model::backup::{Repository, RepositoryAccess};
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeState;

use crate::Context;
use crate::error::EngineError;
use crate::node_repository::gateway;

/// The directory in the data root: see [`store`].
const DIRECTORY: &str = "snapshots";

/// Returns the repository, with the current address of its node if it has one.
pub(in crate::x) fn repository(state: &State) -> Result<Arc<Repository>, EngineError> {
    let missing = || {
        refusal(
            "there is no backup repository".into(),
            "Set one with `wharfie repository set LOCATION`.",
        )
    };
    let mut repository = state.repository.clone().ok_or_else(missing)?;
    if let Some(node) = &mut Arc::make_mut(&mut repository).access.node {
        node.address = state.nodes.get(&node.id).and_then(|it| it.address);
    }
    Ok(repository)
}

pub(in crate::x) fn restic(
    context: &Context,
    access: &RepositoryAccess,
) -> Result<Restic, EngineError> {
    let restic = Restic::new(
        access.clone(),
        Some(context.data_root.join(DIRECTORY).join("cache")),
    );
    let Some(node) = &access.node else {
        return Ok(restic);
    };
    let problem = match context.state().nodes.get(&node.id) {
        Some(known) if known.state() != NodeState::Ready => "is down",
        None if node.address.is_none() => "has left the cluster",
        Some(_) | None => {
            return Ok(restic.through(gateway::open(context, node).map_err(internal)?));
        }
    };
    let message = format!(
        "the node of the backup repository {} {problem}",
        access.public_location()
    );
    Err(refusal(
        message,
        "Start it if it is down. Otherwise, run `wharfie repository set` again.",
    ))
}

pub(in crate::x) fn refusal(message: String, hint: &str) -> EngineError {
    EngineError::Hinted {
        status: StatusCode::CONFLICT,
        message,
        hint: Some(hint.to_owned()),
    }
}

pub(in crate::x) fn node_name(state: &State, id: &NodeId) -> String {
    state
        .nodes
        .get(id)
        .map_or(id.as_str(), |node| node.name())
        .to_owned()
}

fn internal(error: impl std::error::Error + 'static) -> EngineError {
    EngineError::internal(&error)
}
