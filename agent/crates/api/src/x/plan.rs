//! Plans for a deployment or for the loss of a node, and the deployment history.

use std::collections::BTreeMap;

use scheduler::control_plane::command::Command;
use scheduler::control_plane::{find_node, history};
use scheduler::plan;
use wharfie_api_types::x::stack::{DeployRequest, DeploymentSummary, PlanAnswer};
use wharfie_model::container::{HealthTest, PullPolicy};
use wharfie_model::deployment::Deployment;
use wharfie_model::image::ImagePin;
use wharfie_model::stack::Stack;
use wharfie_sys::clock::wall_time;

use super::deploy::{Prepared, Purpose};
use super::{delivery, image_resolution, shared_storage};
use crate::Context;
use crate::endpoint::body::Json;
use crate::error::EngineError;
use crate::response::ApiResult;
use crate::typed::JsonRequest;

/// `POST /x/stacks/{name}/plan`: pulls nothing and changes nothing.
pub(super) async fn plan(
    context: &Context,
    mut request: JsonRequest<DeployRequest>,
    name: &str,
) -> ApiResult<Json<PlanAnswer>> {
    let mut prepared = Prepared::read(context, &mut request, name, Purpose::Plan).await?;
    // A new image is looked up in the registry instead of being pulled.
    let policies = prepared.replace_pull_policies(PullPolicy::Missing);
    let mut images = prepared.resolve_images(context).await?;
    let asked: Vec<String> = (policies.into_iter())
        .chain(missing_images(context, &prepared, &images.pins))
        .filter(|name| !prepared.unbuilt.contains(name))
        .collect();
    let answers =
        image_resolution::resolve_remotely(context, &prepared.stack, &asked, &prepared.logins);
    for (name, answer) in answers.await {
        match answer {
            Ok(pin) => {
                images.pins.insert(name, pin);
            }
            Err(reason) => images.warnings.push(format!(
                "{name}: its image cannot be pulled right now: {reason}"
            )),
        }
    }
    if let Err(error) = prepared.fill_in_ports(context, &images.pins).await {
        images.warnings.push(error.to_string());
    }
    images.warnings.append(&mut prepared.warnings);
    prepared.file_policies.restore(&mut prepared.stack);
    prepared.options.pins = images.pins.clone();
    let state = context.state();
    if let Some(scope) = &prepared.scope {
        let (stack, options) = (prepared.stack.clone(), prepared.options.clone());
        let command = Command::Deploy { stack, options }.within(Some(scope));
        plan::command(&state, name, command, state.at)?;
    }
    let plan = plan::deployment(&state, prepared.stack.clone(), prepared.options, state.at)
        .map_err(EngineError::from)?;
    Ok(Json(PlanAnswer {
        transfers: delivery::deployment::transfers(
            context,
            &plan,
            &prepared.stack,
            &images.pins,
            &prepared.logins,
        )
        .await,
        unknown_readiness: unknown_readiness(context, &plan, &prepared.stack, &images.pins),
        plan,
        pins: images.pins,
        warnings: images.warnings,
    }))
}

/// Returns the services that would be updated without an interruption, but have no health check and no port.
fn unknown_readiness(
    context: &Context,
    plan: &plan::Plan,
    stack: &Stack,
    pins: &BTreeMap<String, ImagePin>,
) -> Vec<String> {
    let is_unknown = |name: &String| {
        let (service, image) = (
            stack.services.get(name)?,
            context.images.resolve(&pins.get(name)?.id).ok()?,
        );
        let (container, defaults) = (&service.container, &image.config.defaults);
        let test = container
            .healthcheck
            .iter()
            .chain(&defaults.healthcheck)
            .find_map(|check| check.test.as_ref());
        Some(
            test.is_none_or(|test| *test == HealthTest::Disabled)
                && service.routes.is_empty()
                && container.tcp_ports(&defaults.exposed_ports).is_empty(),
        )
    };
    let rolling = plan.services.iter().filter(|it| {
        it.one_shot.is_none() && it.replacement.as_ref().is_some_and(|how| !how.interrupts)
    });
    rolling
        .map(|it| it.name.clone())
        .filter(|name| is_unknown(name) == Some(true))
        .collect()
}

/// Returns the services whose images this host neither has nor builds. In a cluster, the other
/// nodes have already been queried.
fn missing_images(
    context: &Context,
    prepared: &Prepared,
    known: &BTreeMap<String, ImagePin>,
) -> Vec<String> {
    if context.state().nodes.len() > 1 {
        return Vec::new();
    }
    let options = &prepared.options;
    let selected = (options.dependencies).select(&prepared.stack, &options.services);
    let is_missing = |name: &String| {
        let service = prepared.stack.services.get(name);
        !known.contains_key(name)
            && !prepared.unbuilt.contains(name)
            && service.is_some_and(|service| {
                let image = &service.container.image;
                context.images.resolve(image).is_err()
            })
    };
    selected.into_iter().filter(is_missing).collect()
}

/// `GET /x/stacks/{name}/without/{node}`
pub(super) async fn without_node(
    context: &Context,
    name: &str,
    node: &str,
) -> ApiResult<Json<PlanAnswer>> {
    let state = context.state();
    let lost = find_node(&state, node).map_err(EngineError::from)?;
    let mut plan = plan::without_node(&state, name, node, wall_time().max(state.at))
        .map_err(EngineError::from)?;
    let problems =
        shared_storage::problems(context, &plan::shared_storage::paths(&state, &plan)).await;
    plan::shared_storage::correct(&state, &mut plan, &lost.id, &problems);
    Ok(Json(PlanAnswer {
        plan,
        ..PlanAnswer::default()
    }))
}

/// `GET /x/stacks/{name}/deployments`: oldest first.
pub(super) fn deployments(
    context: &Context,
    name: &str,
) -> ApiResult<Json<Vec<DeploymentSummary>>> {
    let state = context.state();
    let summary = |row: &std::sync::Arc<Deployment>| DeploymentSummary {
        number: row.number,
        at: row.at,
        by: row.by.clone(),
        cause: row.cause,
        commit: row.commit.as_ref().map(|it| it.id.clone()),
        is_dirty: row.commit.as_ref().is_some_and(|it| it.is_dirty),
        build_log: row.build_log.clone(),
        changed: row.affected().cloned().collect(),
        outcome: row.outcome.clone(),
        restores: row.restores.clone(),
        promotions: row.promotions.clone(),
        waits: row.waits.clone(),
    };
    let rows: Vec<_> = history::deployments(&state, name).map(summary).collect();
    Ok(Json(rows))
}
