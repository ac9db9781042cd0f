//! `POST /x/stacks/{name}/run`: creates a one-off container for a service of a stack.
//!
//! Deploys the service's dependencies first, as `up` does, then creates the container. The client
//! attaches to it and starts it through the Docker API.

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::control_plane::command::{Command, Dependencies, DeployOptions, Recreate, Reply};
use scheduler::model::cluster::Secret;
use scheduler::model::container::NetworkMode;
use scheduler::model::service::ServiceSpec;

use super::deploy::check_name;
use super::pull_override::FilePolicies;
use super::{RunCreated, RunRequest, deploy_check, image_resolution, login};
use crate::api::Context;
use crate::api::error::EngineError;
use crate::api::request::ApiRequest;
use crate::api::response;
use crate::api::response::ApiResult;

/// `POST /x/stacks/{name}/run`
pub(super) async fn run(context: &Context, mut request: ApiRequest, name: &str) -> ApiResult {
    let mut body: RunRequest = request.json_exact().await?;
    check_name(&body.stack, name)?;
    let logins = login::parse(body.registry_auth.as_deref())?;
    for (registry, login) in &logins {
        if let Some(credentials) = login::credentials(login) {
            context.puller.login(registry, credentials);
        }
    }
    let resolution = image_resolution::Resolution {
        spec: &body.spec.container,
        deployed: None,
        logins: &logins,
    };
    let pin = image_resolution::resolve(context, &resolution, &mut Vec::new()).await?;
    Arc::make_mut(&mut body.spec.container).pin = pin;
    set_aliases(&mut body);
    if body.no_deps {
        body.spec.depends_on.clear();
    }
    deploy_dependencies(context, &body, logins).await?;
    ensure_resources(context, &body).await?;
    let container_name = body
        .name
        .take()
        .unwrap_or_else(|| default_name(name, &body.spec));
    let command = Command::CreateContainer {
        name: Some(container_name),
        stack: Some(name.to_owned()),
        spec: body.spec,
        node: Some(context.node.clone()),
    };
    let answer = context.command(command).await?;
    let Reply::ContainerCreated { id, name } = answer.reply else {
        return Err(EngineError::Internal(
            "the container was created without an id".into(),
        ));
    };
    response::json(&RunCreated {
        id: id.to_string(),
        name,
        revision: answer.revision,
    })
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

async fn deploy_dependencies(
    context: &Context,
    body: &RunRequest,
    logins: BTreeMap<String, Secret>,
) -> Result<(), EngineError> {
    let services: Vec<String> = body.spec.depends_on.keys().cloned().collect();
    if services.is_empty() {
        return Ok(());
    }
    let selected = Dependencies::Include.select(&body.stack, &services);
    deploy_check::check(context, &body.stack, &selected, &BTreeMap::new()).await?;
    let mut stack = body.stack.clone();
    let file_policies = FilePolicies::replace(&mut stack, body.pull, &body.built);
    let mut images = image_resolution::resolve_all(context, &stack, &selected, &logins).await?;
    file_policies
        .pull(context, &stack, &selected, &logins, &mut images.pins)
        .await?;
    let options = DeployOptions {
        services,
        pins: images.pins,
        host_paths: Some(super::host_paths::survey(context, &body.stack).await),
        logins,
        // Running dependencies stay as they are, even if their definition has changed.
        recreate: Recreate::Never,
        ..DeployOptions::default()
    };
    let stack = body.stack.clone();
    context.command(Command::Deploy { stack, options }).await?;
    Ok(())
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

/// `shop-web-run-1f2e3d4c5b6a`, as in Docker Compose.
fn default_name(stack: &str, spec: &ServiceSpec) -> String {
    let suffix = hex::encode(rand::random::<[u8; 6]>());
    format!("{stack}-{}-run-{suffix}", spec.name)
}
