//! Chooses new nodes for the named volumes of a node.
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
use wharfie_model::volume::Volume;

use crate::control_plane::{CommandError, check_copy};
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
    let mut has_anonymous_volumes = false;
    for data in data::loss::on_node(state, &from.id) {
        match &data {
            _ if is_per_node(state, from, &data) => {}
            Data::Volume { name } if moves.iter().any(|it| it.volumes.contains(name)) => {}
            Data::Volume { name } => match best_move(state, from, name) {
                Ok(best) => moves.push(best),
                Err(reason) => immovable.push(format!("{data}: {reason}")),
            },
            Data::HostPath { .. } | Data::AnonymousVolumes { .. } => {
                has_anonymous_volumes |= matches!(data, Data::AnonymousVolumes { .. });
                immovable.push(format!("{data}: only named volumes can move"));
            }
        }
    }
    immovable.extend(has_anonymous_volumes.then(|| data::ANONYMOUS_VOLUMES_HINT.to_owned()));
    moves.sort_by_cached_key(|it| (start_rank(state, &it.volumes), it.waits));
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

fn best_move(state: &State, from: &Node, volume: &str) -> Result<VolumeMove, String> {
    let mut refusals: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let mut candidates = Vec::new();
    for node in state.nodes.values().filter(|node| node.id != from.id) {
        match move_to(state, volume, node) {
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

fn move_to(state: &State, volume: &str, node: &Arc<Node>) -> Result<VolumeMove, String> {
    let mut volumes = companions(state, volume);
    while let Some((container, data)) = volume_copies::left_behind(state, &volumes, &node.id) {
        let Data::Volume { name } = data else {
            return Err(format!("container {container} also uses {data}"));
        };
        volumes.push(name);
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
    let mut volume = Volume::clone(state.volumes.get(name)?);
    if volume.copies.is_unused_on(&node.id) {
        return Some(format!("it has different data in a volume named {name}"));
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

/// Returns the volumes that move with this one in any case. Once containers have been removed, it is
/// not known which of a stack's volumes they need together, so the unused ones stay together.
fn companions(state: &State, name: &str) -> Vec<String> {
    let is_unused = |it: &&Arc<Volume>| volume_copies::users(state, &it.spec.name).is_empty();
    let Some(own) = state.volumes.get(name).filter(is_unused) else {
        return vec![name.to_owned()];
    };
    (state.volumes.values())
        .filter(|it| it.stack == own.stack && it.node() == own.node())
        .filter(|it| !it.removing && !it.copies.is_global_only())
        .filter(is_unused)
        .map(|it| it.spec.name.clone())
        .collect()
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
