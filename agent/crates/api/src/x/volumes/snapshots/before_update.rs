//! Takes local snapshots before an update, and restores them for `rollback --with-data`.

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::backups::before_update;
use scheduler::control_plane::command::{Command, DeployOptions};
use scheduler::reconcile::volume_copies;
use tracing::warn;
use wharfie_api_types::x::snapshot::{
    DataRollback, DataRollbackRequest, Destination, RestoredVolume, Source,
};
use wharfie_distribution::follow::Deployer;
use wharfie_model::backup::LocalSnapshot;
use wharfie_model::stack::Stack;

use super::fetch::Fetched;
use super::{node_name, refusal, take};
use crate::error::EngineError;
use crate::x::delivery::{deployment, rollback};
use crate::{Context, proxy};

/// Returns the way in which a followed image is deployed.
pub fn deployer(context: Arc<Context>) -> Deployer {
    Box::new(move |stack, mut options| {
        let context = context.clone();
        let deployed = async move {
            for warning in Box::pin(deployment::prefetch(&context, &stack, &options)).await? {
                warn!(stack = stack.name, "{warning}");
            }
            options.snapshots = take(&context, &stack, &options).await?;
            context.command(Command::Deploy { stack, options }).await
        };
        Box::pin(async { deployed.await.map(drop).map_err(|error| error.to_string()) })
    })
}

/// Takes the snapshots that a deployment needs.
pub(in crate::x) async fn take(
    context: &Arc<Context>,
    stack: &Stack,
    options: &DeployOptions,
) -> Result<BTreeMap<String, LocalSnapshot>, EngineError> {
    let (state, mut taken) = (context.state(), BTreeMap::new());
    let due = before_update::due(&state, stack, options)?;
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

/// `POST /x/stacks/{name}/restore`. The client stops the services first, so that the new version never
/// sees the old data.
pub(in crate::x) async fn restore(
    context: &Arc<Context>,
    stack: &str,
    request: DataRollbackRequest,
) -> Result<DataRollback, EngineError> {
    let state = context.state();
    let target = before_update::rollback_target(&state, stack, request.to)?;
    Box::pin(rollback::check_images(
        context,
        &state,
        stack,
        target.deployment,
    ))
    .await?;
    let (mut volumes, mut copies) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (name, LocalSnapshot { node, at }) in &target.undone.snapshots {
        proxy::volume_target(context, &state, node, name)?;
        copies
            .entry(node)
            .or_default()
            .push((name.clone(), Source::Local(*at)));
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
    if !request.preview {
        Box::pin(rollback::prefetch(
            context,
            &state,
            stack,
            target.deployment,
        ))
        .await?;
        let (names, mut fetched) = (
            Vec::from_iter(target.undone.snapshots.keys().cloned()),
            Vec::new(),
        );
        for (node, sources) in copies {
            fetched.push(Fetched::on(context, node, sources).await?);
        }
        for fetched in fetched {
            fetched.install(context, &names).await?;
        }
    }
    Ok(DataRollback {
        deployment: target.deployment,
        volumes,
        running: target.undone.found_running.clone(),
    })
}
