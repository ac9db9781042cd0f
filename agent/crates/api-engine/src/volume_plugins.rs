//! Asks a volume plugin for its scope, which decides whether its volumes are shared.

use wharfie_model::plugin::full_name;
use wharfie_model::stack::Stack;
use wharfie_model::volume::VolumeSpec;
use wharfie_volume::plugin::PluginError;

use crate::Context;
use crate::error::{EngineError, bad_request};

pub async fn resolve_scopes(context: &Context, stack: &mut Stack) -> Result<(), EngineError> {
    let mut specs = Vec::from_iter(stack.volumes.values_mut());
    for service in stack.services.values_mut() {
        specs.extend(service.volume_templates.values_mut());
    }
    for spec in specs {
        resolve_scope(context, spec).await?;
    }
    Ok(())
}

/// An existing volume keeps its scope, so a plugin that is down does not prevent an update.
pub(crate) async fn resolve_scope(
    context: &Context,
    spec: &mut VolumeSpec,
) -> Result<(), EngineError> {
    // `rclone` and `rclone:latest` are the same plugin.
    if let Some(known) = context.state().volumes.get(&spec.name)
        && full_name(&known.spec.driver) == full_name(&spec.driver)
    {
        spec.driver.clone_from(&known.spec.driver);
    }
    let (Some(driver), name) = (spec.plugin().filter(|_| !spec.external), &spec.name) else {
        return Ok(());
    };
    let is_global = match context
        .state()
        .volumes
        .get(name)
        .filter(|it| it.spec.has_same_storage(spec))
    {
        Some(known) => Ok(known.spec.shared),
        None => async { context.volumes.plugin(driver).await?.is_global().await }.await,
    };
    spec.shared |= is_global.map_err(|error| {
        let text = format!("create {name}: error looking up volume plugin {driver}: {error}");
        match error {
            PluginError::NotFound(_) | PluginError::Disabled(_) => EngineError::NotFound(text),
            PluginError::Unreachable { .. } | PluginError::Refused { .. } => {
                EngineError::Unavailable(text)
            }
        }
    })?;
    if spec.shared && spec.backup.is_some() {
        return Err(bad_request(format!(
            "volume {name} is shared, so `backup` does not apply: use the snapshots of the storage system"
        )));
    }
    Ok(())
}
