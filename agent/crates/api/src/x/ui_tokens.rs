//! `/x/ui/tokens`: tokens that users log in to the web UI with and that programs use to read the
//! API or to deploy one stack.

use std::time::Duration;

use scheduler::control_plane::command::Command;
use wharfie_api_types::x::ui::{CreatedUiToken, NewUiToken, UiTokenView};
use wharfie_cluster::identity::new_secret;
use wharfie_model::sha256::Sha256;

use crate::Context;
use crate::endpoint::body::{Created, Empty, Json};
use crate::error::{EngineError, bad_request};
use crate::response::ApiResult;
use crate::typed::JsonRequest;

const MAX_NAME_BYTES: usize = 64;

pub(super) async fn create(
    context: &Context,
    mut request: JsonRequest<NewUiToken>,
) -> ApiResult<Created<CreatedUiToken>> {
    let NewUiToken {
        name,
        is_read_only,
        scope,
        lifetime_seconds,
    } = request.json().await?;
    check_name(&name)?;
    if let Some(scope) = &scope {
        (scope.check()).map_err(|error| bad_request(error.to_string()))?;
        if is_read_only {
            return Err(bad_request("a token for a stack cannot be read-only"));
        }
    }
    let token = new_secret().reveal().to_owned();
    let command = Command::CreateUiToken {
        name,
        digest: digest_of(&token),
        is_read_only,
        scope,
        lifetime: lifetime_seconds.map(Duration::from_secs),
        session_key: new_secret(),
    };
    context.command(command).await?;
    Ok(Created(CreatedUiToken { token }))
}

pub(super) fn list(context: &Context) -> ApiResult<Json<Vec<UiTokenView>>> {
    let access = context.state().ui_access.clone();
    let rows = access.tokens.iter().map(|(name, token)| UiTokenView {
        name: name.clone(),
        is_read_only: token.is_read_only,
        scope: token.scope.clone(),
        created_at: token.created_at,
        expires_at: token.expires_at,
    });
    Ok(Json(rows.collect::<Vec<_>>()))
}

pub(super) async fn remove(context: &Context, name: &str) -> ApiResult<Empty> {
    let name = name.to_owned();
    context.command(Command::RemoveUiToken { name }).await?;
    Ok(Empty)
}

/// Returns a token's digest, the form in which the cluster stores it.
pub(crate) fn digest_of(token: &str) -> String {
    let digest: [u8; 32] = Sha256::digest(token.as_bytes());
    hex::encode(digest)
}

/// Validates a name, which becomes part of cookies.
fn check_name(name: &str) -> Result<(), EngineError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"@._-".contains(&byte);
    if !name.is_empty() && name.len() <= MAX_NAME_BYTES && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(bad_request(format!(
        "`{name}` is not a valid token name: use up to {MAX_NAME_BYTES} letters, digits, `@`, `.`, `_` and `-`"
    )))
}
