//! `GET /containers/json`, `GET /containers/{id}/json`, `POST /containers/create`.

use std::path::Path;

use http::StatusCode;
use scheduler::control_plane::command::{RunningContainers, Volumes};
use scheduler::control_plane::{Command, Reply};
use scheduler::reconcile::data::host_paths;
use scheduler::reconcile::slot;
use scheduler::state::State;
use wharfie_api_types::docker::config::CreateBody;
use wharfie_api_types::docker::container::{ContainerCreated, ContainerSummary};
use wharfie_api_types::docker::inspect::ContainerInspect;
use wharfie_api_types::x::container::ContainerDetails;
use wharfie_host::is_docker_socket;
use wharfie_image::{Image, Platform};
use wharfie_model::container::MountSource;
use wharfie_model::log_driver;
use wharfie_model::service::ServiceSpec;
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;

use super::container_details::{self, Sizes, phase_of};
use super::container_filters;
use super::create::{self, CreateEnv, service};
use super::data_checks;
use super::inspect::{self, View};
use super::lifecycle;
use super::lookup::{self, ContainerRef};
use super::phase::Phase;
use super::service_name::ServiceName;
use super::volumes;
use crate::Context;
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::rootless;
use crate::sorted::Sorted;
use crate::version;

/// `GET /containers/json`
pub async fn list(context: &Context, request: &ApiRequest) -> ApiResult {
    let filters = container_filters::read(context, request)?;
    let names = filters.names()?;
    let limit = request
        .params
        .number("limit")?
        .and_then(|limit| usize::try_from(limit).ok())
        .filter(|limit| *limit > 0);
    // These parameters include stopped containers, as in Docker.
    let all = request.params.flag("all") || filters.has("status") || limit.is_some();
    let state = context.state();
    let mut containers = lookup::containers(&state);
    if let Some(scope) = request.scope() {
        containers.retain(|container| container.service.stack.as_ref() == Some(&scope.stack));
    }
    // Only Docker Compose filters by this label. Given two containers for one replica, it might
    // keep the one without the data.
    if (filters.values("label").iter()).any(|label| label == "com.docker.compose.config-hash") {
        containers.retain(|container| !slot::is_unprepared_successor(&state, &container.task));
    }
    // A command for one project must not wait for the nodes of all others.
    containers.retain(|container| !container_filters::excludes_project(&filters, container));
    // Every `up` sends this filter. Reading a container's freezer state is much faster than reading
    // its details.
    if filters.values("status") == ["paused"] {
        containers.retain(|container| {
            let is_local = container.task.node.as_ref() == Some(&context.node);
            !is_local || !matches!(context.containers.is_paused(&container.id), Ok(false))
        });
    }
    let sizes = Sizes::requested(request);
    let details = container_details::of_all(context, &state, &containers, sizes).await;
    let no_details = ContainerDetails::default();
    let mut rows = Vec::new();
    for container in &containers {
        let name = &container.task.name;
        // Scripts find a service's containers by their Swarm name prefix.
        let in_swarm = ServiceName::of(&container.service)
            .map(|service| format!("{}.{}.", service.full(), container.task.slot));
        let is_wanted = |name: &str| names.matches(name) || names.matches(&format!("/{name}"));
        if !is_wanted(name) && !in_swarm.as_deref().is_some_and(is_wanted) {
            continue;
        }
        let details = details.get(&container.id).unwrap_or(&no_details);
        let view = container_view(&state, container, details);
        if !all && !view.phase.is_active() && view.phase != Phase::Held {
            continue;
        }
        if !container_filters::matches(context, &filters, &view) {
            continue;
        }
        let mut row = inspect::summary(&view);
        if sizes == Sizes::Counted {
            (row.size_rw, row.size_root_fs) = inspect::sizes(details);
        }
        rows.push(request.version.select(version::CONTAINER_ROW, row));
        if limit.is_some_and(|limit| rows.len() >= limit) {
            break;
        }
    }
    response::json(&rows)
}

/// `GET /containers/{id}/json?size=`
pub async fn inspect(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let state = context.state();
    let container = lookup::container(&state, id)?;
    let sizes = Sizes::requested(request);
    let details = container_details::of_one(context, &state, &container, sizes).await;
    let mut body = inspect::inspect(&container_view(&state, &container, &details));
    if sizes == Sizes::Counted {
        (body.size_rw, body.size_root_fs) = inspect::sizes(&details);
    }
    if request.version.is_at_least(45) {
        remove_added_aliases(&mut body, container.id.short());
    }
    response::json(&request.version.select(version::CONTAINER, body))
}

/// Keeps only the aliases that the client requested. The added aliases start with the short ID and
/// also appear in `DNSNames`.
fn remove_added_aliases(body: &mut ContainerInspect, short_id: &str) {
    for network in body.network_settings.networks.values_mut() {
        if let Some(aliases) = &mut network.aliases
            && let Some(first) = aliases.iter().rposition(|alias| alias == short_id)
        {
            aliases.truncate(first);
        }
    }
}

/// Returns a container and its description, without sizes.
pub(super) async fn inspect_one(
    context: &Context,
    id: &str,
) -> Result<(lookup::ContainerRef, ContainerInspect), EngineError> {
    let state = context.state();
    let container = lookup::container(&state, id)?;
    let details = container_details::of_one(context, &state, &container, Sizes::Skipped).await;
    let body = inspect::inspect(&container_view(&state, &container, &details));
    Ok((container, body))
}

/// Returns this node's containers with their sizes, for `GET /system/df`.
pub(super) async fn disk_usage(context: &Context, state: &State) -> Vec<ContainerSummary> {
    let mut containers = lookup::containers(state);
    containers.retain(|container| container.task.node.as_ref() == Some(&context.node));
    let details = container_details::of_all(context, state, &containers, Sizes::Counted).await;
    let no_details = ContainerDetails::default();
    containers
        .iter()
        .map(|container| {
            let details = details.get(&container.id).unwrap_or(&no_details);
            let mut row = inspect::summary(&container_view(state, container, details));
            (row.size_rw, row.size_root_fs) = inspect::sizes(details);
            row
        })
        .collect()
}

fn container_view<'a>(
    state: &'a State,
    container: &'a ContainerRef,
    details: &'a ContainerDetails,
) -> View<'a> {
    View {
        state,
        container,
        details,
        labels: inspect::labels(state, container, details.image.as_ref()),
        phase: phase_of(state, container, details.shown_freezer()),
        now: wall_time(),
    }
}

/// `POST /containers/create`
pub async fn create(context: &Context, mut request: ApiRequest) -> ApiResult {
    let name = request
        .params
        .get("name")
        .map(|name| name.trim_start_matches('/').to_owned());
    let body: CreateBody = request.json_with(create::match_create_fields).await?;
    if body.config.image.is_empty() && body.config.cmd.is_none() {
        return Err(bad_request(
            "Config cannot be empty in order to create a container",
        ));
    }
    let image = context.images.resolve(&body.config.image)?;
    if let Some(text) = request
        .params
        .get("platform")
        .filter(|text| !text.is_empty())
    {
        let wanted = text
            .parse::<Platform>()
            .map_err(|error| bad_request(error.to_string()))?;
        check_platform(&image, &wanted)?;
    }
    let spec = {
        let state = context.state();
        let image_ports: Vec<_> = image
            .config
            .defaults
            .exposed_ports
            .iter()
            .cloned()
            .collect();
        let env = CreateEnv {
            has_plugin: &|name| super::plugins::exists(context, name),
            network: &|text| {
                let network = lookup::network(&state, text).ok()?;
                Some(network.spec.name.clone())
            },
            container: &|text| {
                let container = lookup::container(&state, text).ok()?;
                Some(container.task.name.clone())
            },
            volume_source: &|text| {
                let container = lookup::container(&state, text).ok()?;
                Some(if container.service.is_standalone() {
                    container.id.to_string()
                } else {
                    container.task.name.clone()
                })
            },
            image_ports: &image_ports,
        };
        service(name.as_deref(), &body, &env)?
    };
    check_binds(&spec)?;
    check_cpus(&spec)?;
    let anonymous_volumes = data_checks::anonymous_mounts(context, &spec).await?;
    data_checks::check_replacement(context, name.as_deref(), &spec, &image).await?;
    data_checks::check_project_paths(context, &spec)?;
    for name in spec.container.named_volumes() {
        volumes::wait_for_removal(context, name).await?;
    }
    create_described_volumes(context, &body).await?;
    let mut warnings = create::warnings(&body.host_config);
    warnings.extend(log_receiver_warning(context, &spec).await);
    warnings.extend(rootless::warnings(&spec.container));
    warnings.extend(host_paths::elsewhere(
        &context.state(),
        &spec.container,
        &context.node,
    ));
    let command = Command::CreateContainer {
        name,
        stack: None,
        spec,
        node: Some(context.node.clone()),
        anonymous_volumes,
    };
    let answer = context.command(command).await?;
    let Reply::ContainerCreated { id, .. } = answer.reply else {
        return Err(EngineError::Internal(
            "the container was created without an id".into(),
        ));
    };
    if let Err(error) = lifecycle::wait_until_ready(context, &id, answer.revision).await {
        // A failed request must not leave a container behind.
        lifecycle::remove(context, &id, RunningContainers::Kill, Volumes::Delete).await?;
        return Err(error);
    }
    let body = ContainerCreated {
        id: id.to_string(),
        warnings,
    };
    response::json_with_status(StatusCode::CREATED, &Sorted(body))
}

/// Probes the log receiver at creation time, because the start response cannot carry warnings.
async fn log_receiver_warning(context: &Context, spec: &ServiceSpec) -> Option<String> {
    let logging = context.defaults.logging.complete(&spec.container.logging);
    let destination = log_driver::destination(logging.driver_name(), &logging.options).ok()??;
    tasks::spawn_blocking(move || wharfie_runtime::log::probe_receiver(&destination))
        .await
        .ok()?
}

/// Creates missing `--mount type=volume` volumes that have labels or options. Other volumes are
/// created with the container.
async fn create_described_volumes(context: &Context, body: &CreateBody) -> Result<(), EngineError> {
    for mount in &body.host_config.mounts {
        let options = mount.volume_options.clone().unwrap_or_default();
        let driver = options.driver_config.unwrap_or_default();
        let is_described = !driver.is_default() || !options.labels.is_empty();
        if mount.r#type == "volume" && !mount.source.is_empty() && is_described {
            volumes::ensure(context, &mount.source, driver, options.labels).await?;
        }
    }
    Ok(())
}

pub(super) fn check_platform(image: &Image, wanted: &Platform) -> Result<(), EngineError> {
    let actual = &image.config.platform;
    if wanted.suitability(actual).is_some() {
        return Ok(());
    }
    Err(EngineError::NotFound(format!(
        "image with reference {} was found but does not match the specified platform: wanted {wanted}, actual: {actual}",
        image.id
    )))
}

fn check_cpus(spec: &ServiceSpec) -> Result<(), EngineError> {
    let resources = &spec.container.resources;
    let problem = wharfie_runtime::too_many_cpus(resources)
        .or_else(|| wharfie_runtime::unavailable_cpuset(resources));
    problem.map_or(Ok(()), |problem| Err(bad_request(problem)))
}

/// Checks that the sources of `--mount type=bind` exist.
fn check_binds(spec: &ServiceSpec) -> Result<(), EngineError> {
    for mount in &spec.container.mounts {
        if let MountSource::Bind {
            path,
            create: false,
            ..
        } = &mount.source
            && !Path::new(path).exists()
            && !is_docker_socket(path)
        {
            return Err(bad_request(format!(
                "invalid mount config for type \"bind\": bind source path does not exist: {path}"
            )));
        }
    }
    Ok(())
}
