//! `POST /x/stacks/{name}/run`: creates a one-off container for a service of a stack.
//!
//! Deploys the service's dependencies first, as `up` does, then creates the container: on this node, or on the one with
//! the service's data or with the containers that it joins. The client attaches to it and starts it through the
//! Docker API.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use scheduler::control_plane::CommandError;
use scheduler::control_plane::command::{Command, Dependencies, DeployOptions, Reply};
use scheduler::control_plane::host_binding::bind_ports;
use scheduler::reconcile::data::host_paths::{BindMount, copies, home, replica_mounts};
use scheduler::reconcile::data::survey::{Survey, check_one_off, paths_of};
use scheduler::reconcile::data::{devices, joined_by_one_off, one_off_node, stack_directories};
use scheduler::state::State;
use wharfie_api_types::x::stack::{Accepted, RunCreated, RunRequest};
use wharfie_model::cluster::Secret;
use wharfie_model::container::NetworkMode;
use wharfie_model::dependency::shared_with;
use wharfie_model::id::NodeId;
use wharfie_model::image::BuildOrigin;
use wharfie_model::service::ServiceSpec;
use wharfie_model::stack::Stack;
use wharfie_model::stack_directory;

use super::deploy::{Prepared, check_name, user_of};
use super::image_resolution::Resolution;
use super::pull_override::FilePolicies;
use super::restored_workers::wait_for_restored_workers;
use super::{host_paths, image_resolution, login, project_files, provenance, stack_builds};
use crate::Context;
use crate::docker::lifecycle::wait_for_state;
use crate::endpoint::body::Json;
use crate::error::EngineError;
use crate::response::ApiResult;
use crate::typed::JsonRequest;

/// Timeout for a dependency to get a node, which may have to wait for its own dependencies.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// `POST /x/stacks/{name}/run`
pub(super) async fn run(
    context: &Arc<Context>,
    mut request: JsonRequest<RunRequest>,
    name: &str,
) -> ApiResult<Json<RunCreated>> {
    let by = user_of(context, &request);
    let is_remote = host_paths::is_from_afar(&request);
    let mut body: RunRequest = request.json_exact().await?;
    super::durations::check(&(&body.stack.services, &body.stack.volumes, &body.spec))?;
    check_name(&body.stack, name)?;
    wait_for_restored_workers(context).await?;
    let logins = login::parse(body.registry_auth.as_deref())?;
    for (registry, login) in &logins {
        if let Some(credentials) = login::credentials(login) {
            context.puller.login(registry, credentials);
        }
    }
    provenance::check_commit(body.commit.as_ref())?;
    let (state, container) = (context.state(), &body.spec.container);
    let known = image_resolution::image_of_stack(&state, name, container);
    let is_built = stack_builds::is_built_by(&body.stack, &container.image);
    let resolution = Resolution::new(container, &logins).in_stack(name, known, is_built);
    let pin = image_resolution::resolve(context, &resolution, &mut Vec::new()).await?;
    let pins = pin.iter().map(|pin| (body.spec.name.clone(), pin.clone()));
    stack_builds::check_not_overtaken(&body.built_inputs, &pins.collect())?;
    if let Some(pin) = &pin {
        let (by, commit) = (provenance::author(&request), body.commit.clone());
        let deployer = (&BuildOrigin { by, commit }, body.built.as_slice());
        stack_builds::check_meant(context, &body.stack, deployer, &container.image, pin).await?;
    }
    Arc::make_mut(&mut body.spec.container).pin = pin;
    let limit = scheduler::reconcile::home::node_limit(&state, name);
    body.spec.node_limit =
        (limit.filter(|_| body.spec.own_constraints().next().is_none())).cloned();
    set_aliases(&mut body);
    if body.no_deps {
        check_shared_services(&context.state(), name, &body.spec)?;
        body.spec.depends_on.clear();
    }
    let stack = body.stack.clone();
    bind_ports(&context.state(), &mut body.stack);
    let survey = survey(context, &mut body, is_remote).await?;
    // Check first so that a rejection leaves nothing behind. The node is chosen again later,
    // because deploying dependencies may assign new data to a node.
    choose_node(context, &body, &survey)?;
    let accepted = deploy_dependencies(context, &body, stack, logins, by, is_remote).await?;
    ensure_resources(context, &body).await?;
    wait_for_joined(context, &body, accepted.revision).await;
    let node = choose_node(context, &body, &survey)?;
    drop_copies_of_own_files(context, &mut body, &survey, &node);
    let container_name = body
        .name
        .take()
        .unwrap_or_else(|| default_name(name, &body.spec));
    let command = Command::CreateContainer {
        name: Some(container_name),
        stack: Some(name.to_owned()),
        anonymous_volumes: [].into(),
        spec: body.spec,
        node: Some(node),
    };
    let answer = context.command(command).await?;
    let Reply::ContainerCreated { id, name } = answer.reply else {
        return Err(EngineError::Internal(
            "the container was created without an id".into(),
        ));
    };
    Ok(Json(RunCreated {
        id: id.to_string(),
        name,
        revision: answer.revision,
        warnings: accepted.warnings,
    }))
}

/// Checks that each service whose namespaces or volumes the container shares has a container.
fn check_shared_services(
    state: &State,
    stack: &str,
    spec: &ServiceSpec,
) -> Result<(), CommandError> {
    let is_missing = |name: &str| {
        let owner = state.service_named(stack, name);
        owner.is_none_or(|owner| state.slots(&owner.id).is_empty())
    };
    match shared_with(spec)
        .into_iter()
        .find(|(_, owner)| is_missing(owner))
    {
        Some((kind, owner)) => Err(CommandError::SharedServiceMissing {
            service: spec.name.clone(),
            kind: kind.into(),
            owner: owner.to_owned(),
        }),
        None => Ok(()),
    }
}

/// Asks the nodes about the host paths of the container and of the stack, and keeps only the copies that a node may need.
async fn survey(
    context: &Context,
    body: &mut RunRequest,
    is_remote: bool,
) -> Result<Survey, EngineError> {
    let (state, service) = (context.state(), body.spec.name.clone());
    let mut paths = paths_of(&state, &body.stack);
    let mounts = replica_mounts(&body.stack.name, &body.spec, 1);
    paths.extend(mounts.into_iter().map(|mount| mount.path));
    let survey = host_paths::survey_of(context, paths).await;
    let survey = Survey {
        is_remote,
        ..survey
    };
    check_one_off(&state, &body.stack, &body.spec, &survey).map_err(CommandError::from)?;
    let mut selected = Dependencies::Include.select(&body.stack, &dependencies(body));
    selected.retain(|_| !body.spec.depends_on.is_empty());
    selected.insert(service.clone());
    host_paths::check_available(&state, &body.stack, &selected, &survey)?;
    host_paths::drop_needless_copies(&state, &mut body.stack, &survey);
    let needed = (body.stack.services.get(&service)).map(|spec| &spec.container.bind_copies);
    let copies = &mut Arc::make_mut(&mut body.spec.container).bind_copies;
    copies.retain(|path, _| needed.is_some_and(|needed| needed.contains_key(path)));
    Ok(survey)
}

/// Waits until the containers whose namespaces or volumes the container shares have a node, as of
/// this revision. If that takes too long, the scheduler refuses a container on the wrong node.
async fn wait_for_joined(context: &Context, body: &RunRequest, revision: u64) {
    if context.state().nodes.len() == 1 || !body.spec.container.shares_with_others() {
        return;
    }
    let are_placed = wait_for_state(context, |state| {
        let joined = joined_by_one_off(state, &body.stack.name, &body.spec);
        (state.version >= revision && joined.iter().all(|task| task.node.is_some())).then_some(())
    });
    let _ = tokio::time::timeout(PLACEMENT_TIMEOUT, are_placed).await;
}

/// Chooses the node that has the service's data, provided it also has the files that the container
/// would see on this host.
fn choose_node(
    context: &Context,
    body: &RunRequest,
    survey: &Survey,
) -> Result<NodeId, EngineError> {
    let (state, stack) = (context.state(), &body.stack.name);
    let node = one_off_node(&state, stack, &body.spec, &context.node);
    let mut node = devices::one_off_node(&state, &body.stack, &body.spec, survey, node);
    // Before the first `up`, only the survey knows where the client has sent its files.
    if stack_directories::is_mounted_by(stack, &body.spec) {
        node = project_files::node(&state, &body.stack, survey)?;
    }
    let is_only_here = |mount: &BindMount| {
        let is_data = home(&state, stack, &mount.path) == Some(&node);
        let is_here = survey.has_files(&context.node, &mount.path);
        !is_data && is_here && !mount.has_copy && !survey.has_files(&node, &mount.path)
    };
    // Results that a container writes to a new directory would end up on a host where nobody looks for them.
    let is_new_output = |mount: &BindMount| {
        node != context.node
            && mount.is_writable
            && copies(&state, stack, &mount.path).is_none()
            && !survey.has_files(&node, &mount.path)
    };
    let mounts = replica_mounts(stack, &body.spec, 1).into_iter();
    let mut mounts = mounts.filter(|mount| !stack_directory::contains(stack, &mount.path));
    let Some(mount) = mounts.find(|mount| is_only_here(mount) || is_new_output(mount)) else {
        return Ok(node);
    };
    let name = state
        .nodes
        .get(&node)
        .map_or(node.as_str(), |row| row.name());
    Err(EngineError::Hinted {
        status: StatusCode::CONFLICT,
        message: format!(
            "service {} runs on node {name}, which has no files at {}",
            body.spec.name, mount.path
        ),
        hint: Some(format!(
            "Run this command on {name}, or copy the files there."
        )),
    })
}

/// Drops the copies of files that the node already has. The node's files are the right ones if it
/// is the user's host or holds their data; any other files must match the copies.
fn drop_copies_of_own_files(
    context: &Context,
    body: &mut RunRequest,
    survey: &Survey,
    node: &NodeId,
) {
    let state = context.state();
    let copies = &mut Arc::make_mut(&mut body.spec.container).bind_copies;
    copies.retain(|path, _| {
        let is_own =
            survey.is_users_host(node) || home(&state, &body.stack.name, path) == Some(node);
        !(is_own && survey.has_files(node, path))
    });
}

fn dependencies(body: &RunRequest) -> Vec<String> {
    body.spec.depends_on.keys().cloned().collect()
}

/// Removes the service's aliases from the container, or with `--use-aliases` adds the service's name.
fn set_aliases(body: &mut RunRequest) {
    let container = Arc::make_mut(&mut body.spec.container);
    let NetworkMode::Attached(attachments) = &mut container.network else {
        return;
    };
    for attachment in attachments {
        if body.use_aliases {
            attachment.aliases.push(body.spec.name.clone());
        } else {
            attachment.aliases.clear();
        }
    }
}

/// Deploys the dependencies, like `up -d` with their names. Dependencies that have changed are
/// replaced.
async fn deploy_dependencies(
    context: &Arc<Context>,
    body: &RunRequest,
    mut stack: Stack,
    logins: BTreeMap<String, Secret>,
    by: String,
    is_remote: bool,
) -> Result<Accepted, EngineError> {
    let services = dependencies(body);
    if services.is_empty() {
        return Ok(Accepted::default());
    }
    // The request contains only part of the project, so the other services are not orphans.
    let disabled = (context.state().services.values())
        .filter(|service| service.stack.as_ref() == Some(&stack.name))
        .map(|service| service.spec.name.clone())
        .filter(|name| !stack.services.contains_key(name))
        .collect();
    let options = DeployOptions {
        services,
        disabled,
        by,
        commit: body.commit.clone(),
        ..DeployOptions::default()
    };
    let file_policies = FilePolicies::replace(&mut stack, body.pull, &body.built);
    let base = super::deploy::begin(context, &stack.name).await?;
    let mut prepared = Prepared::new(context, stack, options, logins, is_remote).await?;
    prepared.file_policies = file_policies;
    prepared.built_inputs.clone_from(&body.built_inputs);
    prepared.deploy(context, base).await
}

/// Creates missing networks, volumes, secrets and configs: users run migrations before the first `up`.
async fn ensure_resources(context: &Context, body: &RunRequest) -> Result<(), EngineError> {
    let mut stack = body.stack.clone();
    let service = body.spec.name.clone();
    // Includes the resources that only the command line names.
    stack.services.insert(service.clone(), body.spec.clone());
    let command = Command::EnsureResources { stack, service };
    context.command(command).await?;
    Ok(())
}

/// Generates a name like `shop-web-run-1f2e3d4c5b6a`, as Docker Compose does.
fn default_name(stack: &str, spec: &ServiceSpec) -> String {
    let suffix = hex::encode(rand::random::<[u8; 6]>());
    format!("{stack}-{}-run-{suffix}", spec.name)
}
