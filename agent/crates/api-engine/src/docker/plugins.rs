//! `/plugins`: managed plugins. A change applies to all nodes: see [`nodes`].

mod nodes;
mod registry;

use std::collections::BTreeMap;
use std::sync::Arc;

use http::StatusCode;
use wharfie_api_types::docker::plugin::{PluginInspect, PluginSettings};
use wharfie_model::cluster::Secret;
use wharfie_model::node::Role;
use wharfie_model::plugin::{Plugin, PluginConfig, full_name, id_of};

use crate::endpoint::PluginEndpoint;
use crate::error::{EngineError, bad_request};
use crate::filters::Filters;
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::{Context, response};

pub async fn route(
    context: Arc<Context>,
    mut request: ApiRequest,
    endpoint: PluginEndpoint,
) -> ApiResult {
    use PluginEndpoint as E;
    let (context, force) = (&context, request.params.flag("force"));
    match endpoint {
        E::List => list(context, &request).await,
        E::Inspect { name } => response::json(&describe(
            &*find(context, &name)?,
            &nodes::survey(context).await,
        )?),
        E::Privileges => response::json(
            &registry::resolve(context, &request)
                .await?
                .config
                .privileges(),
        ),
        E::Pull => registry::pull(context, request, None).await,
        E::Upgrade { name } => {
            registry::pull(context, request, Some(find_disabled(context, &name)?)).await
        }
        E::Enable { name } => switch(context, &name, true, force).await,
        E::Disable { name } => switch(context, &name, false, force).await,
        E::Set { name } => set(context, &name, request.json().await?).await,
        E::Delete { name } => remove(context, &name, force).await,
    }
}

async fn list(context: &Context, request: &ApiRequest) -> ApiResult {
    let filters = Filters::read(&request.params, &["capability", "enabled"])?;
    filters.check_values("enabled", &["true", "false"])?;
    let mut plugins = all(context);
    plugins.retain(|it| {
        filters.any("enabled", |value| value == it.is_enabled.to_string())
            && filters.any("capability", |name| it.config.has_capability(name))
    });
    let survey = if plugins.is_empty() {
        Vec::new()
    } else {
        nodes::survey(context).await
    };
    response::json(
        &plugins
            .iter()
            .map(|it| describe(it, &survey))
            .collect::<Result<Vec<_>, _>>()?,
    )
}

async fn switch(context: &Arc<Context>, name: &str, is_enabled: bool, force: bool) -> ApiResult {
    let old = find(context, name)?;
    if old.is_enabled == is_enabled {
        let state = if is_enabled { "enabled" } else { "disabled" };
        return Err(EngineError::Conflict(format!(
            "plugin {} is already {state}",
            old.name
        )));
    }
    if !is_enabled && !force {
        check_unused(context, &old)?;
    }
    let new = Plugin {
        is_enabled,
        ..Plugin::clone(&old)
    };
    nodes::change(context, &old.name, Some(&old), Some(new)).await?;
    response::empty(StatusCode::OK)
}

async fn set(context: &Arc<Context>, name: &str, settings: Vec<Secret>) -> ApiResult {
    let old = find_disabled(context, name)?;
    let mut new = Plugin::clone(&old);
    settings.into_iter().for_each(|it| new.set(it));
    configured(&new)?;
    nodes::change(context, &old.name, Some(&old), Some(new)).await?;
    response::empty(StatusCode::NO_CONTENT)
}

async fn remove(context: &Arc<Context>, name: &str, force: bool) -> ApiResult {
    let old = find(context, name)?;
    if !force {
        check_unused(context, &old)?;
        find_disabled(context, name)?;
    }
    nodes::change(context, &old.name, Some(&old), None).await?;
    response::empty(StatusCode::OK)
}

fn check_unused(context: &Context, plugin: &Plugin) -> Result<(), EngineError> {
    let state = context.state();
    let user = state.volumes.values().find(|it| {
        it.spec
            .plugin()
            .is_some_and(|name| full_name(name) == plugin.name)
    });
    user.map_or(Ok(()), |it| {
        Err(EngineError::Conflict(format!(
            "plugin {} is in use by volume {}",
            plugin.name, it.spec.name
        )))
    })
}

fn all(context: &Context) -> Vec<Arc<Plugin>> {
    match context.membership.role() {
        Some(Role::Worker) => context.plugins.assigned(),
        Some(Role::Manager) | None => context.state().plugins.values().cloned().collect(),
    }
}

/// Returns whether a volume plugin of either kind has this name.
pub(super) fn exists(context: &Context, name: &str) -> bool {
    wharfie_volume::plugin::names().contains(name)
        || all(context).iter().any(|it| it.name == full_name(name))
}

/// Finds a plugin by its name, or by a unique prefix of its ID.
fn find(context: &Context, name: &str) -> Result<Arc<Plugin>, EngineError> {
    let all = all(context);
    let by_id = Vec::from_iter(all.iter().filter(|it| id_of(&it.name).starts_with(name)));
    match (
        all.iter().find(|it| it.name == full_name(name)),
        by_id.as_slice(),
    ) {
        (Some(plugin), _) | (None, &[plugin]) => Ok(plugin.clone()),
        (None, _) => Err(EngineError::NoSuchPlugin(name.to_owned())),
    }
}

fn find_disabled(context: &Context, name: &str) -> Result<Arc<Plugin>, EngineError> {
    match find(context, name)? {
        plugin if plugin.is_enabled => Err(EngineError::Conflict(format!(
            "plugin {} is enabled: disable it first",
            plugin.name
        ))),
        plugin => Ok(plugin),
    }
}

fn configured(plugin: &Plugin) -> Result<PluginConfig, EngineError> {
    plugin
        .configured()
        .map_err(|error| bad_request(error.to_string()))
}

fn describe(plugin: &Plugin, survey: &[nodes::Answer]) -> Result<PluginInspect, EngineError> {
    let (id, config) = (id_of(&plugin.name), configured(plugin)?);
    let error = |it: &nodes::Answer| {
        Some((
            it.node.clone(),
            it.result(&id, Some(&plugin.revision))?.err()?,
        ))
    };
    Ok(PluginInspect {
        config: plugin.config.clone(),
        enabled: plugin.is_enabled,
        errors: BTreeMap::from_iter(survey.iter().filter_map(error)),
        id,
        name: plugin.name.clone(),
        plugin_reference: plugin.reference.clone(),
        settings: PluginSettings {
            env: config.environment(),
            args: config.args.value,
            devices: config.linux.devices,
            mounts: config.mounts,
        },
    })
}
