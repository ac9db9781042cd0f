//! Applies the settings of a plugin, which have the form `NAME[.FIELD]=VALUE`.

use super::{Plugin, PluginConfig};
use crate::cluster::Secret;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error("setting \"{0}\" not found in the plugin configuration")]
    NotFound(String),
    #[error("\"{0}\" is not settable")]
    NotSettable(String),
}

impl Plugin {
    /// Returns the config with the user's settings.
    ///
    /// # Errors
    ///
    /// Fails if the config does not allow one of them.
    pub fn configured(&self) -> Result<PluginConfig, SettingError> {
        let mut config = self.config.clone();
        self.settings
            .iter()
            .try_for_each(|it| config.set(it.reveal()))?;
        Ok(config)
    }

    /// Adds a setting, and forgets its former value. [`Self::configured`] checks it.
    pub fn set(&mut self, setting: Secret) {
        self.settings
            .retain(|it| split(it.reveal()).0 != split(setting.reveal()).0);
        self.settings.push(setting);
    }
}

impl PluginConfig {
    fn set(&mut self, setting: &str) -> Result<(), SettingError> {
        let (key, value) = split(setting);
        let (name, field) = key.rsplit_once('.').unwrap_or((key, ""));
        let check = |settable: &[String], only: &str| {
            let is_allowed =
                settable.iter().any(|it| it == only) && (field.is_empty() || field == only);
            is_allowed
                .then_some(())
                .ok_or_else(|| SettingError::NotSettable(key.to_owned()))
        };
        if let Some(variable) = self.env.iter_mut().find(|it| it.name == name) {
            check(&variable.settable, "value")?;
            variable.value = Some(value.to_owned());
        } else if let Some(mount) = self.mounts.iter_mut().find(|it| it.name == name) {
            check(&mount.settable, "source")?;
            mount.source = Some(value.to_owned());
        } else if let Some(device) = self.linux.devices.iter_mut().find(|it| it.name == name) {
            check(&device.settable, "path")?;
            device.path = Some(value.to_owned());
        } else if self.args.name == name {
            check(&self.args.settable, "value")?;
            self.args.value = value.split_whitespace().map(str::to_owned).collect();
        } else {
            return Err(SettingError::NotFound(name.to_owned()));
        }
        Ok(())
    }
}

fn split(setting: &str) -> (&str, &str) {
    setting.split_once('=').unwrap_or((setting, ""))
}
