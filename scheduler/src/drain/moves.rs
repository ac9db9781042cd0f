//! Chooses new nodes for the data of a node.
//!
//! Volumes move together if a container needs several of them. They go to the node with the lowest [`load`].

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wharfie_model::data::Data;
use wharfie_model::dependency::DependencyGraph;
use wharfie_model::node::Node;
use wharfie_model::task::{DesiredState, TaskState};

use crate::control_plane::{CommandError, check_copy};
use crate::operations::moves::place_of;
use crate::reconcile::data::{anonymous, directories, movable};
use crate::reconcile::disruption::{self, BudgetError};
use crate::reconcile::{data, place, slot, volume_copies};
use crate::state::State;

/// The arguments of one `volume move`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VolumeMove {
    pub volumes: Vec<String>,
    /// The ID of the destination.
    pub node: String,
    pub hostname: String,
    /// Whether the move has to wait for the disruption budget.
    pub waits: bool,
}

/// `data, wal to node2`
impl fmt::Display for VolumeMove {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.volumes.join(", "), self.hostname)
    }
}

/// Returns the moves, and a sentence for each piece of data that cannot move.
pub(crate) fn plan(state: &State, from: &Node) -> (Vec<VolumeMove>, Vec<String>) {
    let (mut moves, mut immovable) = (Vec::<VolumeMove>::new(), Vec::new());
    for data in data::loss::on_node(state, &from.id) {
        let is_planned = |planned: &VolumeMove| movable::includes(state, &planned.volumes, &data);
        if is_per_node(state, from, &data) || moves.iter().any(is_planned) {
            continue;
        }
        match best_move(state, from, &data) {
            Ok(best) => moves.push(best),
            Err(reason) => immovable.push(format!("{data}: {reason}")),
        }
    }
    moves.sort_by_cached_key(|planned| (start_rank(state, &planned.volumes), planned.waits));
    for planned in &mut moves {
        planned.volumes = movable::abbreviate(state, &planned.volumes);
    }
    (moves, immovable)
}

/// Returns a number that is greater for a dependent's volumes than for its dependency's. A dependent that
/// moved first would start just when its dependency is away.
fn start_rank(state: &State, volumes: &[String]) -> Option<usize> {
    let users = volumes
        .iter()
        .flat_map(|name| volume_copies::users(state, name));
    let ranks = users.filter_map(|task| {
        let service = state.service_of(&task)?;
        let edges = (state.stack_services(service.stack.as_ref()?)).map(|it| {
            (
                it.spec.name.as_str(),
                it.spec.depends_on.keys().map(String::as_str),
            )
        });
        Some(
            DependencyGraph::of_edges(edges)
                .with_dependencies([service.spec.name.as_str()])
                .len(),
        )
    });
    ranks.min()
}

/// Returns whether the data belongs to global services, which have their own on each node.
fn is_per_node(state: &State, node: &Node, data: &Data) -> bool {
    if let Data::Volume { name } = data {
        let volume = state.volumes.get(name);
        return volume
            .is_some_and(|it| it.copies.is_global_only() || it.copies.is_own_on(&node.id));
    }
    let mut holders = (state.node_tasks(&node.id))
        .filter(|task| data::held_by(state, task).contains(data))
        .peekable();
    holders.peek().is_some()
        && holders.all(|task| {
            state
                .service_of(task)
                .is_some_and(|it| it.is_on_each_node())
        })
}

fn best_move(state: &State, from: &Node, data: &Data) -> Result<VolumeMove, String> {
    let Some(first) = companions(state, from, data) else {
        return Err(
            "only data that `wharfie up` has deployed and its node has reported can move"
                .to_owned(),
        );
    };
    let mut refusals: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let mut candidates = Vec::new();
    for node in state.nodes.values().filter(|node| node.id != from.id) {
        match move_to(state, from, &first, node) {
            Ok(found) => candidates.push((load(state, &found.volumes, node), found)),
            Err(reason) => refusals.entry(reason).or_default().push(node.name()),
        }
    }
    if let Some((_, best)) = candidates.into_iter().min_by_key(|(load, _)| *load) {
        return Ok(best);
    }
    if refusals.is_empty() {
        return Err("there is no other node".to_owned());
    }
    let reasons = (refusals.iter())
        .map(|(reason, nodes)| format!("cannot move to {}: {reason}", nodes.join(", ")));
    Err(Vec::from_iter(reasons).join("; "))
}

/// Returns the names under which data moves, or `None` if the cluster does not know it to be on this node.
fn names(state: &State, from: &Node, data: &Data) -> Option<Vec<String>> {
    let names = match data {
        Data::Volume { name } => vec![name.clone()],
        Data::HostPath { path, .. } => {
            vec![directories::outermost(state, path, &from.id).to_owned()]
        }
        Data::AnonymousVolumes { .. } => Vec::from_iter(anonymous::names(state, data)?),
    };
    let is_here = |name: &String| movable::home(state, name) == Some(&from.id);
    names.iter().all(is_here).then_some(names)
}

fn move_to(
    state: &State,
    from: &Node,
    first: &[String],
    node: &Arc<Node>,
) -> Result<VolumeMove, String> {
    let mut volumes = movable::resolve(state, first, &node.id);
    while let Some((container, data)) = volume_copies::left_behind(state, &volumes, &node.id) {
        let Some(more) = names(state, from, &data) else {
            return Err(format!("container {container} also uses {data}"));
        };
        volumes = movable::resolve(state, &[volumes, more].concat(), &node.id);
    }
    if let Some(reason) = volumes.iter().find_map(|name| obstacle(state, name, node)) {
        return Err(reason);
    }
    let mut tasks = volume_copies::moving_replicas(state, &volumes, &node.id);
    // The past runs of a job need no room.
    tasks.retain(|task| !matches!(task.status.state, TaskState::Complete | TaskState::Failed));
    if let Some(reason) = place::refusal_of_group(state, &tasks, node) {
        return Err(reason);
    }
    let waits = match disruption::check(state, &tasks) {
        Ok(()) => false,
        Err(BudgetError::Exhausted { .. }) => true,
        Err(error @ BudgetError::TooSmall { .. }) => return Err(error.to_string()),
    };
    Ok(VolumeMove {
        volumes,
        node: node.id.to_string(),
        hostname: node.name().to_owned(),
        waits,
    })
}

fn obstacle(state: &State, name: &str, node: &Node) -> Option<String> {
    let mut volume = Arc::unwrap_or_clone(movable::row(state, name)?);
    if volume.copies.is_unused_on(&node.id) {
        return Some(format!("it has different data in {}", place_of(name)));
    }
    if let Some(task) = volume_copies::stranded(state, name, &node.id) {
        return Some(format!("container {} is standalone", task.name));
    }
    if let Some(task) = volume_copies::cut_off_borrower(state, name, &node.id) {
        return Some(format!(
            "container {} would lose its `volumes_from`",
            task.name
        ));
    }
    // A move waits until the node has deleted its old copy.
    if volume.copies.is_obsolete_on(&node.id) {
        volume.copies.forget(&node.id);
    }
    Some(match check_copy(state, &volume, Some(&node.id)).err()? {
        CommandError::VolumeNotCopied { reason, .. } => reason.into_owned(),
        error => error.to_string(),
    })
}

/// Returns the names that move with this data in any case. Once containers have been removed, it is
/// not known which of a stack's volumes and directories they need together, so the unused ones stay together.
fn companions(state: &State, from: &Node, data: &Data) -> Option<Vec<String>> {
    let stack_of = |data: &Data| match data {
        Data::Volume { name } => state.volumes.get(name)?.stack.clone(),
        Data::HostPath { stack, .. } => Some(stack.clone()),
        Data::AnonymousVolumes { .. } => None,
    };
    let is_unused = |names: &Vec<String>| {
        (names.iter()).all(|name| volume_copies::users(state, name).is_empty())
    };
    let own = names(state, from, data)?;
    if !is_unused(&own) {
        return Some(own);
    }
    let all = data::loss::on_node(state, &from.id);
    let of_stack = (all.iter())
        .filter(|other| stack_of(other) == stack_of(data) && !is_per_node(state, from, other));
    let unused = of_stack.filter_map(|other| names(state, from, other).filter(is_unused));
    Some(unused.flatten().collect())
}

/// Counts what a node has: replicas of the services that would move, volumes of the same stack, and
/// containers. The volumes stand in for replicas that have been removed, and may return.
fn load(state: &State, volumes: &[String], node: &Node) -> [usize; 4] {
    let moving = volume_copies::moving_replicas(state, volumes, &node.id);
    let present = || {
        state
            .node_tasks(&node.id)
            .filter(|task| task.desired != DesiredState::Remove && slot::is_latest_run(state, task))
    };
    let replicas = present().filter(|task| moving.iter().any(|it| it.service == task.service));
    let own = volumes.first().and_then(|name| state.volumes.get(name));
    let of_stack = (state.volumes.values())
        .filter(|it| own.is_some_and(|own| own.stack == it.stack) && it.node() == Some(&node.id));
    let joins_its_backups = crate::backups::repository_node(state) == Some(&node.id)
        && volumes
            .iter()
            .filter_map(|name| state.volumes.get(name))
            .any(|it| it.spec.backup.is_some());
    [
        replicas.count(),
        joins_its_backups.into(),
        of_stack.count(),
        present().count(),
    ]
}
