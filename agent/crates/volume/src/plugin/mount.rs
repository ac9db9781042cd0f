//! Mounts a plugin's volume once for all containers of this node, and binds it to the data directory.
//!
//! A mount ID is on disk before the plugin gets it, and stays until the plugin has confirmed `Unmount`.
//! These functions block, and their caller holds the volume's data lock.

use std::collections::BTreeMap;
use std::path::PathBuf;

use nix::mount::MsFlags;
use nix::sys::statfs::statfs;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use wharfie_model::volume::VolumeSpec;
use wharfie_sys::{durable, if_exists};

use super::protocol::Request;
use super::{Plugin, PluginError};
use crate::options::MountOptions;
use crate::{VolumeError, Volumes, io_error, mounts};

/// A plugin that has forgotten an ID in a restart refuses it forever, with an error like any other.
const MAX_REFUSALS: u32 = 120;

/// Exists once the plugin may know the volume.
#[derive(Serialize, Deserialize)]
struct Record {
    plugin: String,
    #[serde(default)]
    is_managed: bool,
    /// By mount ID: how often the plugin has refused to unmount it.
    mounts: BTreeMap<String, u32>,
}

/// A volume, and the connection to its plugin.
struct Session<'a> {
    volume: &'a str,
    plugin: Plugin,
    file: PathBuf,
    record: Record,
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
        let record = self.plugin_record(name)?.unwrap_or_else(|| Record {
            plugin: driver.to_owned(),
            is_managed: false,
            mounts: BTreeMap::new(),
        });
        let device =
            Handle::current().block_on(self.session(name, record)?.mount(&spec.driver_opts))?;
        let bind = MountOptions {
            kind: "none".into(),
            device,
            flags: MsFlags::MS_BIND,
            data: String::new(),
        };
        mounts::mount(&bind, &data)
    }

    /// Does nothing for a volume that no plugin has mounted.
    pub(crate) fn unmount_from_plugin(&self, name: &str) -> Result<(), VolumeError> {
        let Some(record) = self.plugin_record(name)?.filter(|it| !it.mounts.is_empty()) else {
            // A plugin that was removed by force has left its bind mount.
            let is_of_plugin = self.plugin_file(name).exists();
            return if is_of_plugin {
                mounts::detach_below(&self.directory(name))
            } else {
                Ok(())
            };
        };
        let refusal = Handle::current().block_on(self.session(name, record)?.unmount())?;
        refusal.map_or(Ok(()), |error| Err(error.into()))
    }

    pub(crate) fn remove_from_plugin(&self, name: &str) -> Result<(), VolumeError> {
        // The node that has created it in the plugin may be down.
        let unused = || {
            let plugin = self.read(name).ok()?.spec.plugin()?.to_owned();
            (super::names().contains(&plugin)
                || matches!(self.managed_plugin(&plugin), Ok(Some(_))))
            .then(|| Record {
                plugin,
                is_managed: false,
                mounts: BTreeMap::new(),
            })
        };
        match self.plugin_record(name)?.or_else(unused) {
            Some(record) => Handle::current().block_on(self.session(name, record)?.remove()),
            None => Ok(()),
        }
    }

    /// Returns whether neither the kernel nor a plugin has a mount of the volume.
    pub(crate) fn is_detached(&self, name: &str) -> Result<bool, VolumeError> {
        Ok(!mounts::is_mounted(&self.data_path(name))?
            && self
                .plugin_record(name)?
                .is_none_or(|it| it.mounts.is_empty()))
    }

    /// Also removes this node's bind mounts of the volume.
    fn session<'a>(&self, volume: &'a str, record: Record) -> Result<Session<'a>, VolumeError> {
        mounts::detach_below(&self.directory(volume))?;
        let plugin = Handle::current().block_on(self.plugin(&record.plugin))?;
        Ok(Session {
            record: Record {
                is_managed: plugin.managed.is_some(),
                ..record
            },
            volume,
            plugin,
            file: self.plugin_file(volume),
        })
    }

    /// The record of a managed plugin that was removed no longer counts: its mounts are gone, and nothing can be asked of it.
    fn plugin_record(&self, name: &str) -> Result<Option<Record>, VolumeError> {
        let path = self.plugin_file(name);
        let record = std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let is_removed =
            |it: &Record| it.is_managed && matches!(self.managed_plugin(&it.plugin), Ok(None));
        Ok(if_exists::found(record)
            .map_err(io_error("read", &path))?
            .filter(|it| !is_removed(it)))
    }

    pub(crate) fn plugin_file(&self, name: &str) -> PathBuf {
        self.directory(name).join("plugin.json")
    }
}

impl Session<'_> {
    /// Returns the mount point.
    async fn mount(&mut self, options: &BTreeMap<String, String>) -> Result<String, VolumeError> {
        self.unmount().await?;
        if !self.plugin.has(self.volume).await? {
            self.plugin
                .call(
                    "Create",
                    Request {
                        opts: Some(options),
                        ..Request::of(self.volume)
                    },
                )
                .await?;
        }
        let id = hex::encode(rand::random::<[u8; 32]>());
        self.record.mounts.insert(id.clone(), 0);
        self.save()?;
        let answer = self
            .plugin
            .call("Mount", Request::of_mount(self.volume, &id))
            .await;
        // Many plugins count mounts, so an `Unmount` would take away another host's mount.
        if let Err(PluginError::Refused { .. }) = answer {
            self.record.mounts.remove(&id);
            self.save()?;
        }
        Ok(self
            .plugin
            .host_path(answer?.mountpoint)?
            .display()
            .to_string())
    }

    /// Returns the plugin's last refusal, if any. That ID is kept for another attempt.
    async fn unmount(&mut self) -> Result<Option<PluginError>, VolumeError> {
        let mut refusal = None;
        for (id, refusals) in std::mem::take(&mut self.record.mounts) {
            match self
                .plugin
                .call("Unmount", Request::of_mount(self.volume, &id))
                .await
            {
                Err(error @ PluginError::Refused { .. }) => {
                    self.record
                        .mounts
                        .extend((refusals < MAX_REFUSALS).then_some((id, refusals + 1)));
                    refusal = Some(error);
                }
                result => drop(result?),
            }
        }
        self.save()?;
        Ok(refusal)
    }

    async fn remove(&mut self) -> Result<(), VolumeError> {
        self.unmount().await?;
        match self.plugin.call("Remove", Request::of(self.volume)).await {
            Err(error) if !self.plugin.lacks(self.volume).await => Err(error.into()),
            // Another node may have removed it.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    fn save(&self) -> Result<(), VolumeError> {
        let write = || durable::replace(&self.file, &serde_json::to_vec(&self.record)?);
        write().map_err(io_error("write", &self.file))
    }
}

impl From<PluginError> for VolumeError {
    fn from(error: PluginError) -> Self {
        Self::Unavailable {
            reason: error.to_string(),
        }
    }
}
