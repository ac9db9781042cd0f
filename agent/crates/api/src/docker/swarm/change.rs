//! `docker service create`, `update`, `rollback` and `rm`. Services are changed through the same
//! deployment path as `wharfie up`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use http::StatusCode;
use scheduler::control_plane::command::{ExpectedService, Volumes};
use scheduler::control_plane::{Command, CommandError, DeployOptions, history};
use scheduler::state::State;
use serde_json::Value;
use wharfie_api_types::docker::UpdateResponse;
use wharfie_api_types::docker::config::{HostConfig, LogConfig};
use wharfie_api_types::docker::service::ServiceCreated;
use wharfie_api_types::docker::service_spec::SwarmService;
use wharfie_image::{Credentials, ImageError};
use wharfie_model::cluster::Secret;
use wharfie_model::container::FileGrant;
use wharfie_model::content::ContentSpec;
use wharfie_model::image::registry_of;
use wharfie_model::pre_start;
use wharfie_model::service::{ServiceMode, ServiceSpec};
use wharfie_model::stack::Stack;
use wharfie_model::volume::VolumeSpec;
use wharfie_sys::go_json::Document;

use super::{describe, round_trip, services, spec, translate};
use crate::Context;
use crate::docker::create;
use crate::docker::lifecycle::wait_for_state;
use crate::docker::service_name::ServiceName;
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;
use crate::x::deploy::{deploy_stack, user_of};

/// Query parameters that dockerode repeats in the definition.
const PARAMETERS: [&str; 3] = ["RegistryAuthFrom", "Rollback", "Version"];

/// A new definition of a service, with everything that its deployment needs.
struct ServiceChange {
    name: ServiceName,
    spec: ServiceSpec,
    volumes: BTreeMap<String, VolumeSpec>,
    logins: BTreeMap<String, Secret>,
    expected: ExpectedService,
    /// The new replica count, if it changed. A rollback keeps this count.
    replicas: Option<u32>,
    /// As in [`DeployOptions::by`].
    by: String,
}

/// `POST /services/create`
pub(super) async fn create(context: &Arc<Context>, mut request: ApiRequest) -> ApiResult {
    let mut wanted = read(&mut request).await?;
    if wanted.name.is_empty() {
        wanted.name = format!("service_{}", hex::encode(rand::random::<[u8; 4]>()));
    }
    let name = ServiceName::parse(&wanted.name, &wanted.labels)?;
    let state = context.state();
    // A service in another stack has the same name in Docker.
    if services::has_name(&state, &wanted.name) {
        let service = wanted.name;
        return Err(CommandError::ServiceExists { service }.into());
    }
    let change = ServiceChange {
        spec: translate::service(&state, &name, &wanted, None)?,
        volumes: translate::volumes(&state, &name.stack, &wanted),
        logins: logins(&request, &wanted)?,
        expected: ExpectedService::Absent,
        replicas: None,
        by: user_of(context, &request),
        name: name.clone(),
    };
    let (revision, mut warnings) = deploy(context, &state, change).await?;
    warnings.extend(log_warnings(&wanted));
    let id = wait_for_state(context, |state| {
        let service = state.service_named(&name.stack, &name.service);
        (state.version >= revision).then(|| service.map(|service| service.id.to_string()))
    });
    let body = Sorted(ServiceCreated {
        id: id.await?,
        warnings: non_empty(warnings),
    });
    response::json_with_status(StatusCode::CREATED, &body)
}

/// `POST /services/{id}/update?version=&rollback=`
pub(super) async fn update(context: &Arc<Context>, mut request: ApiRequest, id: &str) -> ApiResult {
    let state = context.state();
    let (name, service) = services::find(&state, id)?;
    let version = request.params.number("version")?;
    let version = version.ok_or_else(|| bad_request("the request does not specify a `version`"))?;
    if u64::try_from(version) != Ok(services::version(service)) {
        let service = name.full();
        return Err(CommandError::ServiceChanged { service }.into());
    }
    match request.params.get("rollback") {
        None | Some("none") => {}
        Some("previous") => {
            let by = user_of(context, &request);
            return roll_back(context, name, by).await;
        }
        Some(other) => return Err(bad_request(format!("unrecognized rollback option {other}"))),
    }
    let mut wanted = read(&mut request).await?;
    let shown = describe::task_template(&state, name.namespace(), &service.spec);
    round_trip::restore(&mut wanted.task_template, &shown, request.version);
    if wanted.name != name.full() || ServiceName::parse(&wanted.name, &wanted.labels)? != name {
        return Err(EngineError::NotImplemented(
            "renaming services is not supported".into(),
        ));
    }
    let spec = translate::service(&state, &name, &wanted, Some(&service.spec))?;
    let replicas = match (service.spec.mode, spec.mode) {
        (ServiceMode::Replicated { replicas: old }, ServiceMode::Replicated { replicas: new }) => {
            Some(new).filter(|new| *new != old)
        }
        _ => None,
    };
    let change = ServiceChange {
        volumes: translate::volumes(&state, &name.stack, &wanted),
        name,
        spec,
        logins: logins(&request, &wanted)?,
        expected: ExpectedService::ChangedAt(service.updated_at),
        replicas,
        by: user_of(context, &request),
    };
    let (_, mut warnings) = deploy(context, &state, change).await?;
    warnings.extend(log_warnings(&wanted));
    response::json(&UpdateResponse {
        warnings: non_empty(warnings),
    })
}

async fn roll_back(context: &Context, name: ServiceName, by: String) -> ApiResult {
    let command = Command::RollBack {
        stack: name.stack,
        services: vec![name.service],
        to: None,
        by,
    };
    context.command(command).await?;
    response::json(&UpdateResponse { warnings: None })
}

/// `DELETE /services/{id}`
pub(super) async fn delete(context: &Context, id: &str) -> ApiResult {
    let state = context.state();
    let (name, _) = services::find(&state, id)?;
    let services = vec![name.service.clone()];
    let command = Command::RemoveStack {
        stack: name.stack.clone(),
        services,
        volumes: Volumes::DeleteAnonymous,
        grace_seconds: None,
    };
    context.command(command).await?;
    response::empty(StatusCode::OK)
}

/// Reads a service definition from the request.
///
/// # Errors
///
/// Returns [`EngineError::NotImplemented`] with the name of any field that wharfie does not
/// support.
async fn read(request: &mut ApiRequest) -> Result<SwarmService, EngineError> {
    let mut body: Value = request
        .json_with(Document::match_fields::<SwarmService>)
        .await?;
    if let Value::Object(fields) = &mut body {
        fields.retain(|name, _| !PARAMETERS.iter().any(|it| it.eq_ignore_ascii_case(name)));
    }
    let wanted: SwarmService = serde_json::from_value(body.clone())
        .map_err(|error| bad_request(format!("invalid service definition: {error}")))?;
    let understood =
        serde_json::to_value(&wanted).map_err(|error| EngineError::internal(&error))?;
    match spec::unsupported_field(&body, &understood) {
        Some(field) => Err(EngineError::NotImplemented(format!(
            "`{field}` is not supported by wharfie"
        ))),
        None => Ok(wanted),
    }
}

/// Returns the client's credentials for the image's registry.
fn logins(
    request: &ApiRequest,
    wanted: &SwarmService,
) -> Result<BTreeMap<String, Secret>, EngineError> {
    let Some(header) = request.header("x-registry-auth") else {
        return Ok(BTreeMap::new());
    };
    if Credentials::from_header(header).map_err(ImageError::from)? == Credentials::Anonymous {
        return Ok(BTreeMap::new());
    }
    let registry = registry_of(&wanted.task_template.container_spec.image);
    Ok(BTreeMap::from([(registry.to_owned(), Secret::new(header))]))
}

fn log_warnings(wanted: &SwarmService) -> Vec<String> {
    let driver = wanted.task_template.log_driver.clone().unwrap_or_default();
    create::warnings(&HostConfig {
        log_config: LogConfig {
            r#type: driver.name,
            config: driver.options,
        },
        ..HostConfig::default()
    })
}

/// Returns `None` for an empty list. Go clients treat `null` and an empty list the same, and
/// scripts print `null` as nothing.
fn non_empty(warnings: Vec<String>) -> Option<Vec<String>> {
    Some(warnings).filter(|warnings| !warnings.is_empty())
}

/// Returns a service's `pre_start` steps. Docker has no equivalent, so they are preserved as part
/// of the service.
fn steps<'a>(state: &'a State, name: &'a ServiceName) -> impl Iterator<Item = &'a ServiceSpec> {
    let services = state.stack_services(&name.stack);
    services
        .map(|service| &*service.spec)
        .filter(|spec| pre_start::is_step_of(spec, &name.service))
}

/// Declares the granted secrets or configs as external, except for the stack's own. The history
/// keeps their contents from the last deployment, for a rollback.
fn external(grants: &[FileGrant], is_own: impl Fn(&str) -> bool) -> BTreeMap<String, ContentSpec> {
    let declaration = |grant: &FileGrant| {
        let spec = ContentSpec {
            name: grant.source.clone(),
            external: true,
            ..ContentSpec::default()
        };
        (grant.source.clone(), spec)
    };
    let others = grants.iter().filter(|grant| !is_own(&grant.source));
    others.map(declaration).collect()
}

fn declares(contents: &BTreeMap<String, ContentSpec>, name: &str) -> bool {
    contents.values().any(|it| it.name == name && !it.external)
}

/// Deploys one service without touching the rest of its stack. Returns the first revision that
/// contains the change, and any warnings.
async fn deploy(
    context: &Arc<Context>,
    state: &State,
    change: ServiceChange,
) -> Result<(u64, Vec<String>), EngineError> {
    let ServiceChange { name, spec, .. } = change;
    let last = history::deployments(state, &name.stack).last();
    let file = last.map(|deployment| &deployment.definition);
    let record = state.stacks.get(&name.stack);
    let mut stack = Stack {
        name: name.stack.clone(),
        volumes: change.volumes,
        secrets: external(&spec.container.secrets, |name| {
            state.secrets.contains_key(name) && file.is_some_and(|it| declares(&it.secrets, name))
        }),
        configs: external(&spec.container.configs, |name| {
            state.configs.contains_key(name) && file.is_some_and(|it| declares(&it.configs, name))
        }),
        working_dir: record.map_or_else(String::new, |record| record.working_dir.clone()),
        config_files: record.map_or_else(Vec::new, |record| record.config_files.clone()),
        built_images: BTreeSet::new(),
        written_paths: record.map_or_else(BTreeSet::new, |record| record.written_paths.clone()),
        ..Stack::default()
    };
    for step in steps(state, &name) {
        let mut step = step.clone();
        if let Some(old) = state.service_named(&name.stack, &name.service) {
            pre_start::apply_change(&mut step, &old.spec, &spec);
        }
        stack.services.insert(step.name.clone(), step);
    }
    stack.services.insert(name.service.clone(), spec);
    stack.distribute_volume_templates();
    let others: BTreeSet<String> = (state.stack_services(&name.stack))
        .map(|service| service.spec.name.clone())
        .filter(|other| !stack.services.contains_key(other))
        .collect();
    let scale = change
        .replicas
        .map(|replicas| (name.service.clone(), replicas));
    let options = DeployOptions {
        services: vec![name.service.clone()],
        disabled: others,
        scale: scale.into_iter().collect(),
        expected: BTreeMap::from([(name.service, change.expected)]),
        by: change.by,
        ..DeployOptions::default()
    };
    let accepted = deploy_stack(context, stack, options, change.logins).await?;
    Ok((accepted.revision, accepted.warnings))
}
