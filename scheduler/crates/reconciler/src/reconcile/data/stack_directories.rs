//! Which node has a stack's [directory](wharfie_model::stack_directory).
//!
//! A client on another machine sends its files there before it deploys, and lists the directory among the stack's written
//! paths. From then on it is an ordinary [host path](super::host_paths): containers follow it, and it moves as a whole.

use std::collections::BTreeSet;

use wharfie_model::copies::{Copies, Location};
use wharfie_model::id::NodeId;
use wharfie_model::service::ServiceSpec;
use wharfie_model::stack::Stack;
use wharfie_model::stack_directory;
use wharfie_model::survey::Survey;

use super::host_paths::{self, bind_mounts, recorded};
use super::{Access, mounted, records};
use crate::reconcile::{home, place};
use crate::state::{Draft, State};

/// Why no node can take a project's files.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoNode {
    #[error("the project's files in {directory} were lost with node {node}")]
    Lost { directory: String, node: String },
    #[error("several nodes have files in {directory}: {}", nodes.join(", "))]
    Several {
        directory: String,
        nodes: Vec<String>,
    },
    #[error(
        "the project's files are kept on one node, but no available node meets the placement constraints of {}",
        services.join(" and ")
    )]
    Unsuitable { services: Vec<String> },
}

impl NoNode {
    /// Returns advice for the user.
    pub fn hint(&self) -> String {
        match self {
            Self::Lost { directory, .. } => format!(
                "Restore the directory on a node and run `wharfie volume adopt {directory} NODE`. To start without its data, run `wharfie volume discard {directory}`."
            ),
            Self::Several { .. } => "Delete or rename all but the one to use.".to_owned(),
            Self::Unsuitable { .. } => {
                "To keep data on different nodes, use volumes or absolute paths.".to_owned()
            }
        }
    }
}

/// Returns whether a service mounts something in its stack's directory.
pub fn is_mounted_by(stack: &str, spec: &ServiceSpec) -> bool {
    bind_mounts(&spec.container).any(|mount| stack_directory::contains(stack, &mount.path))
}

/// Returns the names in a stack's directory that containers have used.
pub fn used_names(state: &State, stack: &str) -> BTreeSet<String> {
    let name = |(_, path, copies): (&str, &str, &Copies)| {
        let (owner, name) = stack_directory::split(path)?;
        (owner == stack && !name.is_empty() && copies.is_bound()).then(|| name.to_owned())
    };
    recorded(state).filter_map(name).collect()
}

/// Returns the node that has a stack's directory, or should get it: preferably the one with the other data of the services
/// that mount it, and then the home node.
///
/// # Errors
///
/// Returns [`NoNode`] if the directory is lost or ambiguous, or if no node can run all of these services.
pub fn node(state: &State, stack: &Stack, survey: &Survey) -> Result<NodeId, NoNode> {
    let directory = stack_directory::of(&stack.name);
    match host_paths::copies(state, &stack.name, &directory).and_then(Copies::location) {
        Some(Location::Node(node)) => return Ok(node),
        Some(Location::Lost(node)) => return Err(NoNode::Lost { directory, node }),
        Some(Location::AnyOf(_)) | None => {}
    }
    let mut holders = survey.holders(&directory);
    if holders.len() > 1 {
        let rows = holders.iter().filter_map(|id| state.nodes.get(id));
        let nodes = rows.map(|node| node.name().to_owned()).collect();
        return Err(NoNode::Several { directory, nodes });
    }
    if let Some(holder) = holders.pop_first() {
        return Ok(holder);
    }
    let users =
        Vec::from_iter((stack.services.values()).filter(|it| is_mounted_by(&stack.name, it)));
    let with_data = (users.iter())
        .flat_map(|spec| mounted(&stack.name, &spec.container, Access::Any))
        .filter_map(|data| records::copies(state, &data)?.primary());
    let mut candidates = with_data
        .chain(home::of(state, &stack.name))
        .chain([&survey.origin])
        .chain(survey.found.keys())
        .filter_map(|id| state.nodes.get(id))
        .filter(|node| home::is_within_limit(state, &stack.name, node));
    let suitable = candidates.find(|node| users.iter().all(|spec| place::suits(spec, node)));
    suitable.map(|node| node.id.clone()).ok_or_else(|| {
        let constrained = users.iter().filter(|it| it.constraints().next().is_some());
        let mut services = Vec::from_iter(constrained.map(|spec| spec.name.clone()));
        if services.is_empty() {
            services.extend(users.iter().map(|spec| spec.name.clone()));
        }
        NoNode::Unsuitable { services }
    })
}

/// Records the node to which a client has sent the first files.
pub(super) fn record(draft: &mut Draft<'_>, stack: &Stack, survey: &Survey) {
    let directory = stack_directory::of(&stack.name);
    let is_bound =
        host_paths::copies(draft.state(), &stack.name, &directory).is_some_and(Copies::is_bound);
    if is_bound || !stack.written_paths.contains(&directory) {
        return;
    }
    let holders = Vec::from_iter(survey.holders(&directory));
    if let [holder] = holders.as_slice() {
        let data = host_paths::data(&stack.name, &directory);
        records::change(draft, data, |copies| copies.adopt(holder));
    }
}
