//! Restores volumes from the backup repository: in place, into another volume, or on another node.
//!
//! Everything is downloaded before anything changes. See [`failover`] for the data of a lost node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use scheduler::backups::failover;
use scheduler::control_plane::{Command, check_copy};
use scheduler::operations::claiming;
use scheduler::reconcile::data::bind_backups;
use scheduler::state::State;
use wharfie_api_types::x::snapshot::{RestoreRequest, RestoredVolume};
use wharfie_backup::choice::{At, VolumeSnapshots};
use wharfie_model::backup::{Snapshot, SnapshotList, SnapshotMark};
use wharfie_model::id::NodeId;
use wharfie_model::operation::{Goal, VolumeRestore};
use wharfie_sys::clock::wall_time;

use super::super::{check_single_copy, wait_for_cleanup};
use super::{node_name, refusal, repository, restic};
use crate::Context;
use crate::docker::volumes::check_name;
use crate::error::{EngineError, bad_request};
use crate::x::operations;
use crate::x::restored_workers::wait_for_restored_workers;

/// `POST /x/snapshots/restore`
pub(in crate::x) async fn run(
    context: &Arc<Context>,
    request: RestoreRequest,
) -> Result<Vec<RestoredVolume>, EngineError> {
    let sources = sources(&request)?;
    wait_for_restored_workers(context).await?;
    // The list has every snapshot that this state records, but may lack those of a later one.
    let recorded = context.state();
    let repository = repository(&recorded)?;
    let snapshots = restic(context, &repository.access)?.snapshots().await?;
    let (state, targets) = (context.state(), Vec::from_iter(sources.keys().cloned()));
    let (mut plan, mut volumes) = (Vec::new(), BTreeMap::new());
    for (volume, name) in sources {
        let (snapshot, warnings) = choose(&recorded, &snapshots, &name, request.at.as_deref())?;
        if request.at.is_none() {
            failover::check_age(&state, &name, snapshot.at)?;
        }
        let (node, overwrites) = place(&state, &context.node, &volume, &targets, &request)?;
        let others = snapshot
            .contents
            .keys()
            .filter(|it| request.into.is_none() && !targets.contains(it));
        plan.push(RestoredVolume {
            volume: volume.clone(),
            node: node_name(&state, &node),
            snapshot: Some(snapshot.id.clone()),
            at: snapshot.at,
            overwrites,
            left_out: others.cloned().collect(),
            warnings,
        });
        let restore = VolumeRestore {
            snapshot: SnapshotMark {
                id: snapshot.id.clone(),
                at: snapshot.at,
            },
            source: name,
            node,
            former_node: state
                .volumes
                .get(&volume)
                .and_then(|row| row.node().cloned()),
            overwrites,
        };
        volumes.insert(volume, restore);
    }
    if request.preview {
        return Ok(plan);
    }
    let unavailable = volumes
        .values()
        .filter(|restore| request.fence && !restore.overwrites);
    for node in BTreeSet::from_iter(unavailable.filter_map(|restore| restore.former_node.clone())) {
        let node = node.to_string();
        context.command(Command::FenceNode { node }).await?;
    }
    for (name, restore) in &volumes {
        wait_for_cleanup(context, name, &restore.node).await;
    }
    let repository = repository.id.clone();
    operations::run(
        context,
        Goal::Restore {
            repository,
            volumes,
        },
    )
    .await?;
    Ok(plan)
}

/// Returns the name in the repository for each volume that gets data.
fn sources(request: &RestoreRequest) -> Result<BTreeMap<String, String>, EngineError> {
    request
        .volumes
        .iter()
        .chain(&request.into)
        .try_for_each(|name| check_name(name))?;
    match (request.volumes.as_slice(), &request.into) {
        ([], _) => Err(bad_request("no volume was specified")),
        (all, None) => Ok(all
            .iter()
            .map(|name| (name.clone(), name.clone()))
            .collect()),
        ([name], Some(into)) => Ok([(into.clone(), name.clone())].into()),
        (_, Some(_)) => Err(bad_request("only one volume can be restored into another")),
    }
}

/// Selects a snapshot, and warns about others that the user may have meant.
fn choose<'a>(
    state: &State,
    list: &'a SnapshotList,
    name: &str,
    at: Option<&str>,
) -> Result<(&'a Snapshot, Vec<String>), EngineError> {
    let volume = state.volumes.get(name);
    let status = volume.map(|it| it.backup_status());
    let snapshots = VolumeSnapshots {
        list,
        name,
        status: status.as_ref(),
    };
    let is_lost = volume.is_some_and(|it| failover::is_unavailable(state, it));
    let at = at.map(|text| At::parse(text, wall_time())).transpose()?;
    let chosen = match &at {
        None => snapshots.replacement()?,
        Some(At::Latest) if is_lost && snapshots.has_own() => snapshots.replacement()?,
        Some(at) => snapshots.select(at)?,
    };
    Ok((
        chosen,
        snapshots.alternatives(chosen, &at.unwrap_or(At::Latest)),
    ))
}

/// Returns the node that gets a volume's data, and whether that replaces data there.
fn place(
    state: &State,
    own: &NodeId,
    name: &str,
    all: &[String],
    request: &RestoreRequest,
) -> Result<(NodeId, bool), EngineError> {
    check_single_copy(state, name)?;
    let volume = state.volumes.get(name);
    if volume.map_or_else(|| bind_backups::is_name(name), |it| !it.spec.is_plain()) {
        return Err(refusal(
            format!(
                "volume {name} is a host directory, or has a `driver` or `driver_opts`, so its data cannot be replaced"
            ),
            "Restore it with `--into NAME`, and copy the files.",
        ));
    }
    if let Some(node) = volume
        .filter(|it| !failover::is_unavailable(state, it))
        .and_then(|it| it.node())
    {
        if request.fence || !request.overwrite && !request.preview {
            return Err(refusal(
                format!(
                    "volume {name} is available on node {}",
                    node_name(state, node)
                ),
                "To replace its data anyway, restore it without `--fence`.",
            ));
        }
        // The leader decides whether an earlier operation gives way.
        if claiming(state, &[name.to_owned()]).is_empty() {
            volume
                .map(|it| check_copy(state, it, Some(node)))
                .transpose()?;
        }
        return Ok((node.clone(), true));
    }
    let group = failover::group(state, name);
    if let Some(steps) = failover::manual_steps(state, group.iter()) {
        return Err(refusal(
            format!("the containers of volume {name} also need a bind mount, whose node is down"),
            &format!("{steps}."),
        ));
    }
    let is_on_node = |name: &String| {
        state
            .volumes
            .get(name)
            .is_some_and(|it| it.node().is_some())
    };
    if let Some(other) = group.iter().find(|it| !all.contains(it) && is_on_node(it)) {
        let hint = "Restore both together. If it has no snapshot, remove its node with `wharfie node rm --force`, and run `wharfie volume discard`.";
        return Err(refusal(
            format!("the containers of volume {name} also need volume {other}, whose node is down"),
            hint,
        ));
    }
    if !request.fence {
        failover::check_fenced(state, &group)?;
    }
    Ok((
        failover::target(state, &group, (request.at.is_some()).then_some(own))?,
        false,
    ))
}
