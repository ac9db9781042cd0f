//! `PUT /x/secrets` and `/x/configs`: replaces an external secret or config while it is in use.

use scheduler::control_plane::command::Command;
use wharfie_api_types::docker::secret::SecretSpec;
use wharfie_api_types::x::stack::ContentRollout;

use super::deploy::user_of;
use crate::Context;
use crate::docker::content_kind::ContentKind;
use crate::docker::lifecycle::wait_for_state;
use crate::docker::secrets::content_spec;
use crate::endpoint::body::Json;
use crate::response::ApiResult;
use crate::typed::JsonRequest;

pub(super) async fn replace(
    context: &Context,
    mut request: JsonRequest<SecretSpec>,
    kind: ContentKind,
) -> ApiResult<Json<Vec<ContentRollout>>> {
    let by = user_of(context, &request);
    let spec = content_spec(kind, request.json().await?)?;
    let command = match kind {
        ContentKind::Secret => Command::ReplaceSecret { spec, by },
        ContentKind::Config => Command::ReplaceConfig { spec, by },
    };
    let revision = context.command(command).await?.revision;
    let rollouts = wait_for_state(context, |state| {
        let own = (state.deployments.values()).filter(|it| it.revision == revision);
        let rollouts = own.map(|deployment| ContentRollout {
            stack: deployment.stack.clone(),
            revision,
            services: deployment.changed.clone(),
        });
        (state.version >= revision).then(|| rollouts.collect())
    });
    Ok(Json(rollouts.await?))
}
