//! Installs, changes and removes managed plugins.

use wharfie_model::plugin::{Plugin, full_name};
use wharfie_model::volume::VolumeSpec;

use super::{CommandError, Reply};
use crate::state::{Change, Draft, State};

pub(super) fn set(
    draft: &mut Draft<'_>,
    name: String,
    expected: Option<&String>,
    plugin: Option<Box<Plugin>>,
) -> Result<Reply, CommandError> {
    if draft.state().plugins.get(&name).map(|it| &it.revision) != expected {
        return Err(CommandError::DataProtection {
            problem: format!("another command has changed plugin {name}"),
            remedy: "Check `wharfie plugin ls`, and try again.".into(),
        });
    }
    draft.push(plugin.map_or(Change::RemovePlugin(name), |it| {
        Change::SetPlugin(it.into())
    }));
    Ok(Reply::Done)
}

/// Refuses to remove a volume whose plugin is disabled. It would be deleted unexpectedly later.
pub(super) fn check_removable(state: &State, volume: &VolumeSpec) -> Result<(), CommandError> {
    let plugin = volume
        .plugin()
        .and_then(|name| state.plugins.get(&full_name(name)));
    plugin.filter(|it| !it.is_enabled).map_or(Ok(()), |it| Err(CommandError::DataProtection {
        problem: format!("cannot remove volume {}: plugin {} is disabled", volume.name, it.name),
        remedy: "Enable the plugin. To forget the volume and keep its data, run `wharfie plugin rm --force` first.".into(),
    }))
}
