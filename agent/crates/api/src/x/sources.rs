//! `/x/sources`: Git repositories that the cluster deploys. The handlers only change the records, and
//! [`source_sync`](crate::source_sync) acts on them.
//!
//! | module | what it does |
//! |---|---|
//! | [`validate`] | checks a new source (pure) |
//! | [`repository`] | reads the repository with the source's credentials |
//! | [`webhook`] | verifies the signatures of GitHub, GitLab and Gitea (pure) |

pub(crate) mod repository;
mod validate;
pub(crate) mod webhook;

use http::StatusCode;
use scheduler::control_plane::command::Command;
use scheduler::control_plane::sources::{self, SourceCommand};
use scheduler::state::State;
use scheduler::state::ingress::ui_route;
use wharfie_api_types::x::source::{NewSource, SourceView};
use wharfie_model::source::{Source, SourceStatus};
use wharfie_sys::body;
use wharfie_sys::error_chain::ErrorChain;

use self::repository::Repository;
use super::variables;
use crate::Context;
use crate::endpoint::body::{Empty, Json};
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::typed::JsonRequest;

/// `POST /x/sources`: reads the repository first, so that a wrong URL, reference or key leaves nothing behind.
pub(super) async fn add(
    context: &Context,
    mut request: JsonRequest<NewSource>,
) -> ApiResult<Empty> {
    let mut new: NewSource = request.json().await?;
    validate::check(&new).map_err(|error| bad_request(error.to_string()))?;
    let known = context.state().sources.get(&new.name).cloned();
    match known {
        Some(_) if !new.replace => {
            return Err(EngineError::Hinted {
                status: StatusCode::CONFLICT,
                message: format!("source `{}` already exists", new.name),
                hint: Some("To change it, add --replace.".to_owned()),
            });
        }
        // Changing another option must not make the source trust a new host key.
        Some(known) if known.spec.url == new.spec.url && new.secrets.known_hosts.is_none() => {
            (new.secrets.known_hosts).clone_from(&known.secrets.known_hosts);
        }
        Some(_) | None => {}
    }
    if let Some(stored) = context
        .state()
        .variables
        .get(&new.name)
        .filter(|_| !new.replace)
    {
        let differs = |name: &&String| {
            let value = stored.values.get(*name);
            value.is_some() && value != new.variables.get(*name)
        };
        if let Some(name) = new.variables.keys().find(differs) {
            return Err(EngineError::Hinted {
                status: StatusCode::CONFLICT,
                message: format!("stack `{}` already has another value for {name}", new.name),
                hint: Some("Omit the variable, or add --replace to change it.".to_owned()),
            });
        }
    }
    let probed = Repository::probe(&new.spec, &new.secrets).await;
    new.secrets.known_hosts = probed.map_err(|error| EngineError::Hinted {
        status: StatusCode::BAD_REQUEST,
        message: format!("cannot read {}: {}", new.spec.url, ErrorChain(&error)),
        hint: Some(error.hint().to_owned()),
    })?;
    if !new.variables.is_empty() {
        let changes = new
            .variables
            .into_iter()
            .map(|(name, value)| (name, Some(value)));
        variables::change(context, &new.name, changes.collect()).await?;
    }
    let command = SourceCommand::Add {
        spec: Box::new(new.spec),
        secrets: Box::new(new.secrets),
        replace: new.replace,
    };
    change(context, &new.name, command).await
}

/// `GET /x/sources`
pub(super) fn list(context: &Context) -> ApiResult<Json<Vec<SourceView>>> {
    let state = context.state();
    let views = state.sources.values().map(|source| view(&state, source));
    Ok(Json(views.collect()))
}

/// `GET /x/sources/{name}`
pub(super) fn inspect(context: &Context, name: &str) -> ApiResult<Json<SourceView>> {
    let state = context.state();
    let unknown = || EngineError::NotFound(format!("there is no source `{name}`"));
    let source = state.sources.get(name).ok_or_else(unknown)?;
    Ok(Json(view(&state, source)))
}

/// Executes a command about a source.
pub(super) async fn change(
    context: &Context,
    name: &str,
    command: SourceCommand,
) -> ApiResult<Empty> {
    let name = name.to_owned();
    context.command(Command::Source { name, command }).await?;
    Ok(Empty)
}

/// `POST /x/sources/{name}/webhook`: makes the leader check the repository.
///
/// The payload is only verified, never read. A replayed request therefore cannot choose what is deployed.
pub(super) async fn receive_webhook(
    context: &Context,
    mut request: ApiRequest,
    name: &str,
) -> ApiResult<Empty> {
    let payload = body::collect(request.take_body(), webhook::MAX_BYTES).await;
    let payload =
        payload.map_err(|error| bad_request(format!("cannot read the request body: {error}")))?;
    let source = context.state().sources.get(name).cloned();
    let secret = source.as_ref().and_then(|it| it.secrets.webhook.as_ref());
    if !secret.is_some_and(|secret| webhook::is_authentic(secret, request.headers(), &payload)) {
        // The response does not tell a stranger which sources exist.
        return Err(EngineError::Hinted {
            status: StatusCode::UNAUTHORIZED,
            message: "the webhook is not signed with the secret of this source".to_owned(),
            hint: Some(
                "Use the secret from `wharfie source add --webhook-secret-file`.".to_owned(),
            ),
        });
    }
    change(context, name, SourceCommand::Check).await
}

/// Returns the source's name for the history and the commit that it is deploying, or `None` if the request is not from a
/// source.
///
/// # Errors
///
/// Returns [`EngineError::Conflict`] if the source has been paused since it made the request.
pub(super) fn deployer_and_commit(
    context: &Context,
    request: &ApiRequest,
) -> Result<Option<(String, String)>, EngineError> {
    let Some(caller) = request.caller() else {
        return Ok(None);
    };
    let state = context.state();
    let source = (caller.scope.as_ref()).and_then(|scope| state.sources.get(&scope.stack));
    let Some(source) = source.filter(|source| source.deployer() == caller.name) else {
        return Ok(None);
    };
    match &source.status.running {
        Some(running) => Ok(Some((source.deployer(), running.commit.clone()))),
        None => Err(EngineError::Conflict(format!(
            "source `{}` is no longer deploying",
            source.name
        ))),
    }
}

fn view(state: &State, source: &Source) -> SourceView {
    SourceView {
        name: source.name.clone(),
        spec: source.spec.clone(),
        is_paused: source.is_paused,
        has_webhook: source.secrets.webhook.is_some(),
        webhook_url: (ui_route(state).filter(|_| source.secrets.webhook.is_some()))
            .map(|route| format!("{}x/sources/{}/webhook", route.url(), source.name)),
        known_hosts: source.secrets.known_hosts.clone(),
        status: SourceStatus {
            deployed: sources::deployed_commit(state, source),
            ..source.status.clone()
        },
        drift: sources::drift(state, source),
    }
}
