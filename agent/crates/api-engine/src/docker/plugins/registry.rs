//! Installs or upgrades a plugin from its registry.

use std::path::Path;
use std::sync::Arc;

use http::HeaderValue;
use wharfie_api_types::docker::progress::ProgressMessage;
use wharfie_image::{Credentials, ImageError, Reference};
use wharfie_model::cluster::Secret;
use wharfie_model::plugin::{Plugin, PluginConfig, Privilege, full_name};
use wharfie_sys::go_json;

use super::{configured, nodes};
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::{Context, response};

/// The config becomes part of every assignment.
const MAX_CONFIG_BYTES: usize = 64 << 10;

/// Returns the plugin that the parameter `remote` names, disabled and without settings.
pub(super) async fn resolve(
    context: &Context,
    request: &ApiRequest,
) -> Result<Plugin, EngineError> {
    let remote = parse(request.params.get("remote").unwrap_or_default())?;
    context.puller.check_plugin(&remote)?;
    let login = request
        .header("x-registry-auth")
        .filter(|it| !it.is_empty());
    let credentials = login
        .map_or(Ok(Credentials::Anonymous), Credentials::from_header)
        .map_err(ImageError::from)?;
    let found = context.images.resolve_plugin(&remote, credentials).await?;
    let refuse = |reason: &str| {
        Err(bad_request(format!(
            "cannot install plugin {remote}: {reason}"
        )))
    };
    let config = match go_json::from_slice::<PluginConfig>(&found.config) {
        _ if found.config.len() > MAX_CONFIG_BYTES => return refuse("its config exceeds 64 KiB"),
        Err(error) => return refuse(&format!("its config is invalid: {error}")),
        Ok(it) if !it.has_capability("volumedriver") => {
            return refuse("only volume drivers are supported");
        }
        Ok(it)
            if Path::new(&it.interface.socket).file_name()
                != Some(it.interface.socket.as_ref()) =>
        {
            return refuse("its socket is not a file name");
        }
        Ok(config) => config,
    };
    Ok(Plugin {
        name: local_name(&remote),
        reference: remote.canonical(),
        digest: found.digest.to_string(),
        login: login.map(Secret::new),
        config,
        settings: Vec::new(),
        is_enabled: false,
        revision: String::new(),
    })
}

/// `POST /plugins/pull` and `POST /plugins/{name}/upgrade`
pub(super) async fn pull(
    context: &Arc<Context>,
    mut request: ApiRequest,
    old: Option<Arc<Plugin>>,
) -> ApiResult {
    let granted: Option<Vec<Privilege>> = request.json_exact().await?;
    let mut new = resolve(context, &request).await?;
    let is_granted = |needed: &Privilege| {
        granted
            .iter()
            .flatten()
            .any(|it| it.name == needed.name && it.value == needed.value)
    };
    if !new.config.privileges().iter().all(is_granted) {
        return Err(bad_request("incorrect privileges"));
    }
    if let Some(old) = &old {
        (new.name, new.settings) = (old.name.clone(), old.settings.clone());
        configured(&new)?;
    } else if let Some(alias) = request.params.get("name").filter(|it| !it.is_empty()) {
        new.name = local_name(&parse(alias)?);
    }
    let (name, status) = (new.name.clone(), format!("Digest: {}", new.digest));
    if old.is_none() && context.state().plugins.contains_key(&name) {
        return Err(EngineError::Conflict(format!(
            "plugin {name} already exists"
        )));
    }
    if name == full_name("local") {
        return Err(bad_request(
            "`local` is the built-in driver: choose another name with --alias",
        ));
    }
    nodes::change(context, &name, old.as_deref(), Some(new)).await?;
    let mut response = response::json(&ProgressMessage {
        status,
        ..ProgressMessage::default()
    })?;
    let name = HeaderValue::try_from(name).map_err(|error| EngineError::internal(&error))?;
    response.headers_mut().insert("Docker-Plugin-Name", name);
    Ok(response)
}

fn parse(name: &str) -> Result<Reference, ImageError> {
    Ok(name.parse()?)
}

fn local_name(reference: &Reference) -> String {
    format!(
        "{}:{}",
        reference.familiar_repository(),
        reference.tag().unwrap_or("latest")
    )
}
