//! Wharfie's own API: stacks, and the cluster ([`cluster`]). Bodies are JSON; errors are Docker's
//! `{"message": "…"}` with an optional `hint`.
//!
//! The endpoints are declared in [`endpoint`](crate::endpoint), and their bodies are in [`wharfie_api_types::x`].

mod alerts;
mod audit;
pub(crate) mod backups;
pub(crate) mod build;
pub(crate) mod cluster;
pub(crate) mod cluster_backup;
mod content;
pub(crate) mod delivery;
pub(crate) mod deploy;
mod deploy_check;
mod dns_provider;
mod durations;
mod exposed_port;
mod former;
mod history;
mod host_paths;
mod image_resolution;
mod images;
mod ingress;
mod jobs;
mod linked_paths;
pub(crate) mod login;
pub(crate) mod operations;
mod overview;
mod plan;
mod port_forward;
mod preflight;
mod project_files;
mod provenance;
mod pull_override;
mod restored_workers;
pub(crate) mod route;
mod route_problems;
mod route_requests;
mod run;
mod scoped;
mod shared_storage;
pub(crate) mod sources;
mod stack_actions;
mod stack_builds;
pub(crate) mod ui_tokens;
mod unclean_stops;
pub(crate) mod variables;
pub(crate) mod volumes;
mod watch;

use std::collections::BTreeMap;

use scheduler::why::Why;
use wharfie_api_types::x::container::FreezerState;
use wharfie_api_types::x::stack::StackSummary;

use super::Context;
use super::docker::lookup;
use super::docker::phase::Phase;
use super::error::EngineError;
use crate::endpoint::body::Json;
use crate::response::ApiResult;

/// `POST /x/host/shutdown`
async fn shut_down_host(context: &Context) -> ApiResult<Json<Vec<String>>> {
    context.host_shutdown.requested.cancel();
    context.host_shutdown.stopped.cancelled().await;
    Ok(Json(context.host_shutdown.problem_tx.borrow().clone()))
}

/// `GET /x/stacks/{name}/why/{service}`
async fn why(context: &Context, stack: &str, service: &str) -> ApiResult<Json<Why>> {
    let state = context.state();
    match scheduler::why::of(&state, stack, service) {
        Some(mut why) => {
            if let Some(service) = state.service_named(stack, service)
                && service.has_routes()
            {
                let problems = route_problems::RouteProblems::read(context).await;
                why.warnings.extend(problems.warnings(&state, service));
            }
            Ok(Json(why))
        }
        None => Err(EngineError::NotFound(format!(
            "stack {stack} has no service {service}"
        ))),
    }
}

/// `GET /x/stacks`
fn list(context: &Context) -> ApiResult<Json<Vec<StackSummary>>> {
    let state = context.state();
    let mut stacks: BTreeMap<String, StackSummary> = BTreeMap::new();
    for container in lookup::containers(&state) {
        let Some(name) = &container.service.stack else {
            continue;
        };
        let summary = stacks.entry(name.clone()).or_insert_with(|| StackSummary {
            name: name.clone(),
            config_files: match state.stacks.get(name) {
                Some(record) => record.config_files.clone(),
                // Docker Compose has created the project.
                None => config_files_of(&container),
            },
            containers: BTreeMap::new(),
        });
        let phase = match Phase::of(&state, &container.id, FreezerState::Thawed) {
            phase if phase.is_active() && state.is_status_stale(&container.task) => "unknown",
            Phase::Held => "held",
            phase => phase.as_str(),
        };
        *summary.containers.entry(phase.to_owned()).or_default() += 1;
    }
    let asleep = state.services.values().filter(|it| it.is_asleep());
    for name in asleep.filter_map(|service| service.stack.as_ref()) {
        let summary = stacks.entry(name.clone()).or_default();
        summary.name.clone_from(name);
        if let Some(record) = state.stacks.get(name) {
            summary.config_files.clone_from(&record.config_files);
        }
        *summary.containers.entry("asleep".to_owned()).or_default() += 1;
    }
    Ok(Json(stacks.into_values().collect::<Vec<_>>()))
}

fn config_files_of(container: &lookup::ContainerRef) -> Vec<String> {
    let labels = &container.spec().container.labels;
    let files = labels.get("com.docker.compose.project.config_files");
    let files = files.into_iter().flat_map(|files| files.split(','));
    files.map(str::to_owned).collect()
}
