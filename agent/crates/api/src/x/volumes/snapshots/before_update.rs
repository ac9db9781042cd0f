//! Takes local snapshots before an update, and restores them for `rollback --with-data`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use scheduler::backups::before_update::{self, RollbackTarget};
use scheduler::control_plane::command::DeployOptions;
use scheduler::reconcile::volume_copies;
use wharfie_api_types::x::snapshot::{
    DataRollback, DataRollbackRequest, Destination, RestoredVolume,
};
use wharfie_model::backup::LocalSnapshot;
use wharfie_model::operation::Goal;
use wharfie_model::stack::Stack;

use super::{node_name, refusal, take};
use crate::error::EngineError;
use crate::typed::JsonRequest;
use crate::x::delivery::rollback;
use crate::x::deploy::user_of;
use crate::x::operations;
use crate::{Context, proxy};

/// Takes the snapshots that a deployment needs.
pub(in crate::x) async fn take(
    context: &Arc<Context>,
    stack: &Stack,
    options: &DeployOptions,
) -> Result<BTreeMap<String, LocalSnapshot>, EngineError> {
    operations::wait_for_stack(context, &stack.name).await?;
    let due = before_update::due(&context.state(), stack, options)?;
    if !due.is_empty() {
        operations::cancel_rollback(context, &stack.name).await?;
    }
    let (state, mut taken) = (context.state(), BTreeMap::new());
    for names in volume_copies::consistency_groups(&state, &due) {
        let keep = names
            .iter()
            .flat_map(|name| before_update::kept(&state, &stack.name, name))
            .collect();
        let snapshot = take::run(context, &state, &names, Destination::Local { keep }).await.map_err(|error| {
            let message = format!("cannot take a snapshot of {} before the update: {error}", names.join(" and "));
            refusal(message, "Nothing was changed. To update without a snapshot, remove `snapshot: before-update`.")
        })?;
        for name in names {
            let node = take::node(&state, &name)?.clone();
            taken.insert(
                name,
                LocalSnapshot {
                    node,
                    at: snapshot.at,
                },
            );
        }
    }
    Ok(taken)
}

/// `POST /x/stacks/{name}/restore`
pub(in crate::x) async fn restore(
    context: &Arc<Context>,
    stack: &str,
    mut request: JsonRequest<DataRollbackRequest>,
) -> Result<DataRollback, EngineError> {
    let by = user_of(context, &request);
    let request: DataRollbackRequest = request.json().await?;
    operations::wait_for_transfer(context, stack).await?;
    let state = context.state();
    let RollbackTarget { deployment, undone } =
        before_update::rollback_target(&state, stack, request.to)?;
    Box::pin(rollback::check_images(context, &state, stack, deployment)).await?;
    let mut volumes = Vec::new();
    for (name, LocalSnapshot { node, at }) in &undone.snapshots {
        proxy::volume_target(context, &state, node, name)?;
        volumes.push(RestoredVolume {
            volume: name.clone(),
            node: node_name(&state, node),
            snapshot: None,
            at: *at,
            overwrites: true,
            left_out: Vec::new(),
            warnings: Vec::new(),
        });
    }
    let (mut revision, mut services) = (state.version, BTreeSet::new());
    if !request.preview {
        let goal = Goal::Rollback {
            stack: stack.to_owned(),
            deployment,
            snapshots: undone.snapshots.clone(),
            by,
        };
        let (operation, ended) = operations::run(context, goal).await?;
        (revision, services) = (ended, operation.services.clone());
    }
    Ok(DataRollback {
        deployment,
        volumes,
        services,
        revision,
    })
}
