//! Secrets and configs, created by a user or a stack; `external: true` refers to them by name. A
//! secret's contents are never returned.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use scheduler::control_plane::Command;
use wharfie_api_types::docker::secret::{SecretCreated, SecretInspect, SecretSpec, TemplateDriver};
use wharfie_api_types::docker::swarm::ObjectVersion;
use wharfie_model::content::{ContentSpec, StoredContent};
use wharfie_model::content_template;
use wharfie_model::service::Service;
use wharfie_sys::time_format;

use super::content_kind::ContentKind;
use super::object_version::{out_of_sequence, version_of};
use super::service_removal::wait_for_removed_services;
use super::swarm_labels::labels_with_stack;
use crate::Context;
use crate::endpoint::ContentEndpoint;
use crate::error::{EngineError, bad_request};
use crate::filters::Filters;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;

/// Swarm's limits.
const MAX_SECRET_BYTES: usize = 500 << 10;
const MAX_CONFIG_BYTES: usize = 1000 << 10;

/// Routes requests under `/secrets` and `/configs`.
pub async fn route(context: &Context, request: ApiRequest, endpoint: ContentEndpoint) -> ApiResult {
    use ContentEndpoint as E;
    use ContentKind::{Config, Secret};
    match &endpoint {
        E::ListSecrets => list(context, &request, Secret),
        E::CreateSecret => create(context, request, Secret).await,
        E::InspectSecret { name } => inspect(context, Secret, name),
        E::DeleteSecret { name } => delete(context, Secret, name).await,
        E::UpdateSecret { name } => update(context, request, Secret, name).await,
        E::ListConfigs => list(context, &request, Config),
        E::CreateConfig => create(context, request, Config).await,
        E::InspectConfig { name } => inspect(context, Config, name),
        E::DeleteConfig { name } => delete(context, Config, name).await,
        E::UpdateConfig { name } => update(context, request, Config, name).await,
    }
}

fn describe(kind: ContentKind, content: &StoredContent) -> SecretInspect {
    let spec = &content.spec;
    let created_at = time_format::rfc3339(content.created_at);
    let data = spec
        .content
        .as_ref()
        .filter(|_| kind == ContentKind::Config);
    SecretInspect {
        id: kind.id(&spec.name),
        version: ObjectVersion {
            index: version_of(&spec.labels),
        },
        updated_at: created_at.clone(),
        created_at,
        spec: SecretSpec {
            name: spec.name.clone(),
            labels: labels(content),
            data: data.map(|bytes| STANDARD.encode(bytes)),
            driver: None,
            templating: spec.is_template.then(|| TemplateDriver {
                name: content_template::DRIVER.to_owned(),
            }),
        },
    }
}

/// Returns the labels, including the stack label that `docker stack` uses to find its resources.
fn labels(content: &StoredContent) -> BTreeMap<String, String> {
    labels_with_stack(&content.spec.labels, content.stack.as_ref())
}

fn list(context: &Context, request: &ApiRequest, kind: ContentKind) -> ApiResult {
    let filters = Filters::read(&request.params, &["id", "label", "name", "names"])?;
    let names = filters.names()?;
    let rows: Vec<SecretInspect> = kind
        .all(&context.state())
        .filter(|content| {
            let spec = &content.spec;
            names.matches(&spec.name)
                && filters.match_labels(&labels(content))
                && filters.any("id", |id| kind.id(&spec.name).starts_with(id))
                && filters.any("names", |name| spec.name == name)
        })
        .map(|content| describe(kind, content))
        .collect();
    response::json(&Sorted(rows))
}

fn inspect(context: &Context, kind: ContentKind, name: &str) -> ApiResult {
    let content = kind.find(&context.state(), name)?;
    response::json(&Sorted(describe(kind, &content)))
}

async fn create(context: &Context, mut request: ApiRequest, kind: ContentKind) -> ApiResult {
    let spec = content_spec(kind, request.json().await?)?;
    let id = kind.id(&spec.name);
    let command = match kind {
        ContentKind::Secret => Command::CreateSecret { spec },
        ContentKind::Config => Command::CreateConfig { spec },
    };
    context.command(command).await?;
    response::json_with_status(StatusCode::CREATED, &SecretCreated { id })
}

/// Checks and decodes a secret or a config.
///
/// # Errors
///
/// Returns a 400 error if its name, its data or its template is invalid.
pub fn content_spec(kind: ContentKind, body: SecretSpec) -> Result<ContentSpec, EngineError> {
    let kind_name = kind.as_str();
    if body.driver.is_some() {
        let text = format!("{kind_name} drivers are not supported");
        return Err(EngineError::NotImplemented(text));
    }
    check_name(kind_name, &body.name)?;
    let data = body.data.as_deref().unwrap_or("");
    let content = STANDARD.decode(data).map_err(|error| {
        bad_request(format!(
            "invalid data of {kind_name} {}: {error}",
            body.name
        ))
    })?;
    let max_bytes = match kind {
        ContentKind::Secret => MAX_SECRET_BYTES,
        ContentKind::Config => MAX_CONFIG_BYTES,
    };
    if content.len() > max_bytes {
        return Err(bad_request(format!(
            "{kind_name} {} is larger than {max_bytes} bytes",
            body.name
        )));
    }
    let is_template = match &body.templating {
        None => false,
        Some(driver) if driver.name == content_template::DRIVER => true,
        Some(driver) => {
            let name = &driver.name;
            return Err(bad_request(format!(
                "unknown template driver `{name}`: use `golang`"
            )));
        }
    };
    if is_template && let Err(reason) = content_template::check(&content) {
        return Err(bad_request(format!(
            "the template {} is invalid: {reason}",
            body.name
        )));
    }
    Ok(ContentSpec {
        is_template,
        name: body.name,
        labels: body.labels,
        external: false,
        content: Some(content),
    })
}

/// Source: swarmkit `manager/controlapi/secret.go`, `validateSecretSpec`.
fn check_name(kind_name: &str, name: &str) -> Result<(), EngineError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_alphanumeric = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = name.as_bytes();
    let is_valid = bytes.len() <= 64
        && bytes.iter().copied().all(is_allowed)
        && is_alphanumeric(bytes.first())
        && is_alphanumeric(bytes.last());
    if is_valid {
        return Ok(());
    }
    Err(bad_request(format!(
        "invalid {kind_name} name `{name}`: use at most 64 letters, digits and -_. and begin and end with a letter or digit"
    )))
}

/// `POST /secrets/{id}/update`: changes the labels. `docker stack deploy` sends this for every
/// existing secret and config, along with the file's contents.
async fn update(
    context: &Context,
    mut request: ApiRequest,
    kind: ContentKind,
    name: &str,
) -> ApiResult {
    let version = request.params.number("version")?;
    let body: SecretSpec = request.json().await?;
    let known = kind.find(&context.state(), name)?;
    let current = version_of(&known.spec.labels);
    if version.and_then(|version| u64::try_from(version).ok()) != Some(current) {
        return Err(out_of_sequence());
    }
    let data = body.data.as_deref().unwrap_or("");
    let is_same = |content: &Vec<u8>| {
        let sent = STANDARD.decode(data);
        data.is_empty() || sent.is_ok_and(|sent| sent == *content)
    };
    if body.name != known.spec.name || !known.spec.content.as_ref().is_none_or(is_same) {
        return Err(bad_request(format!(
            "only updates to Labels are allowed: give the {} with the new content another name",
            kind.as_str()
        )));
    }
    let (name, labels) = (body.name, body.labels);
    let command = match kind {
        ContentKind::Secret => Command::LabelSecret { name, labels },
        ContentKind::Config => Command::LabelConfig { name, labels },
    };
    context.command(command).await?;
    response::empty(StatusCode::OK)
}

async fn delete(context: &Context, kind: ContentKind, name: &str) -> ApiResult {
    let name = kind.find(&context.state(), name)?.spec.name.clone();
    let uses = |service: &Service| {
        let container = &service.spec.container;
        let grants = match kind {
            ContentKind::Secret => &container.secrets,
            ContentKind::Config => &container.configs,
        };
        grants.iter().any(|grant| grant.source == name)
    };
    wait_for_removed_services(context, uses).await?;
    let command = match kind {
        ContentKind::Secret => Command::RemoveSecret { name },
        ContentKind::Config => Command::RemoveConfig { name },
    };
    context.command(command).await?;
    response::empty(StatusCode::NO_CONTENT)
}
