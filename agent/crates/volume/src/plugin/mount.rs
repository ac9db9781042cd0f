//! Mounts a plugin's volume once for all containers of this node, and binds it to the data directory.
//!
//! The mount ID is on disk before the plugin gets it, and stays until the plugin has answered `Unmount`.
//! These functions block, and their caller holds the volume's data lock.

use std::path::{Path, PathBuf};

use nix::mount::MsFlags;
use nix::sys::statfs::statfs;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::runtime::Handle;
use wharfie_model::volume::VolumeSpec;
use wharfie_sys::{durable, if_exists};

use super::{Plugin, PluginError};
use crate::options::MountOptions;
use crate::{VolumeError, Volumes, io_error, mounts};

/// Exists once the plugin may know the volume.
#[derive(Serialize, Deserialize)]
struct Record {
    plugin: String,
    mount_id: Option<String>,
}

impl Volumes {
    pub(crate) fn mount_with_plugin(
        &self,
        spec: &VolumeSpec,
        driver: &str,
    ) -> Result<(), VolumeError> {
        let (name, data) = (&spec.name, self.data_path(&spec.name));
        // The mounts of a FUSE plugin die with it.
        if mounts::is_mounted(&data)? && statfs(&data).is_ok() {
            return Ok(());
        }
        self.unmount_from_plugin(name)?;
        let id = hex::encode(rand::random::<[u8; 32]>());
        let device = Handle::current().block_on(async {
            let plugin = Plugin::activate(driver).await?;
            self.store(name, driver, None)?;
            if !plugin.has(name).await? {
                plugin
                    .call("Create", json!({"Name": name, "Opts": spec.driver_opts}))
                    .await?;
            }
            self.store(name, driver, Some(id.clone()))?;
            let answer = plugin
                .call("Mount", json!({"Name": name, "ID": id}))
                .await?;
            let path = answer["Mountpoint"]
                .as_str()
                .filter(|it| Path::new(it).is_absolute());
            let path =
                path.ok_or_else(|| plugin.refusal("it has returned no mount point".into()))?;
            Ok::<_, VolumeError>(path.to_owned())
        })?;
        let bind = MountOptions {
            kind: "none".into(),
            device,
            flags: MsFlags::MS_BIND,
            data: String::new(),
        };
        mounts::mount(&bind, &data)
    }

    /// Does nothing for a volume without a recorded mount.
    pub(crate) fn unmount_from_plugin(&self, name: &str) -> Result<(), VolumeError> {
        let Some(Record {
            plugin,
            mount_id: Some(id),
        }) = self.load(name)?
        else {
            return Ok(());
        };
        mounts::detach_below(&self.directory(name))?;
        let runtime = Handle::current();
        let client = runtime.block_on(Plugin::activate(&plugin))?;
        match runtime.block_on(client.call("Unmount", json!({"Name": name, "ID": id}))) {
            // The mount has failed, or the plugin has forgotten it in a restart.
            Err(error @ PluginError::Refused { .. }) => {
                tracing::warn!(%error, volume = name, "a plugin has refused to unmount a volume")
            }
            result => drop(result?),
        }
        self.store(name, &plugin, None)
    }

    pub(crate) fn remove_from_plugin(&self, name: &str) -> Result<(), VolumeError> {
        self.unmount_from_plugin(name)?;
        let Some(record) = self.load(name)? else {
            return Ok(());
        };
        Handle::current().block_on(async {
            let plugin = Plugin::activate(&record.plugin).await?;
            // Another node may have removed it.
            if let Err(error) = plugin.call("Remove", json!({"Name": name})).await
                && plugin.has(name).await?
            {
                return Err(error.into());
            }
            Ok(())
        })
    }

    fn load(&self, name: &str) -> Result<Option<Record>, VolumeError> {
        let path = self.plugin_record(name);
        let record = std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        if_exists::found(record).map_err(io_error("read", &path))
    }

    fn store(&self, name: &str, plugin: &str, mount_id: Option<String>) -> Result<(), VolumeError> {
        let (path, record) = (
            self.plugin_record(name),
            Record {
                plugin: plugin.to_owned(),
                mount_id,
            },
        );
        let write = || durable::replace(&path, &serde_json::to_vec(&record)?);
        write().map_err(io_error("write", &path))
    }

    fn plugin_record(&self, name: &str) -> PathBuf {
        self.directory(name).join("plugin.json")
    }
}

impl From<PluginError> for VolumeError {
    fn from(error: PluginError) -> Self {
        Self::Unavailable {
            reason: error.to_string(),
        }
    }
}
