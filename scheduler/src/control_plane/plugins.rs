//! Installs, changes and removes managed plugins.

use wharfie_model::plugin::Plugin;

use super::backups::check_releases;
use super::{CommandError, Reply};
use crate::state::{Change, Draft};

pub(super) fn set(
    draft: &mut Draft<'_>,
    name: String,
    expected: Option<&String>,
    plugin: Option<Box<Plugin>>,
) -> Result<Reply, CommandError> {
    check_releases(draft.state(), "managed plugins")?;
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
