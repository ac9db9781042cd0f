//! Downloads Docker's managed plugins. They are not images, so the store does not keep them.

use std::fs::{self, File};
use std::path::Path;
use std::sync::atomic::AtomicBool;

use serde::Deserialize;
use wharfie_sys::tasks::blocking;

use super::manifest::{Descriptor, Document, MAX_CONFIG_BYTES, ManifestError};
use super::registry::Registry;
use super::store::failed;
use super::{
    Credentials, Digest, ImageError, Images, Platform, PullOptions, Reference, layer, pull,
};

const CONFIG_TYPE: &str = "application/vnd.docker.plugin.v1+json";

/// A plugin in its registry.
pub struct RemotePlugin {
    /// The digest of its manifest, or of its index if it has several platforms.
    pub digest: Digest,
    /// JSON.
    pub config: Vec<u8>,
    layers: Vec<Descriptor>,
    registry: Registry,
}

#[derive(Deserialize)]
struct Manifest {
    config: Descriptor,
    layers: Vec<Descriptor>,
}

impl Images {
    /// Reads the manifest and the config of a plugin for this host's platform.
    pub async fn resolve_plugin(
        &self,
        reference: &Reference,
        credentials: Credentials,
    ) -> Result<RemotePlugin, ImageError> {
        let registry = self.registry(
            reference,
            &PullOptions {
                credentials,
                platform: None,
                expected: None,
            },
        )?;
        let mut fetched = registry.manifest(&reference.manifest_key()).await?;
        let digest = fetched.digest;
        if let Ok(Document::Index(index)) =
            Document::parse(&fetched.body, fetched.content_type.as_deref())
        {
            let selected = pull::select(&index, &Platform::host(), reference)?;
            fetched = registry.manifest(&selected.to_string()).await?;
        }
        let Manifest { config, layers } =
            serde_json::from_slice(&fetched.body).map_err(ManifestError::Json)?;
        if config.media_type != CONFIG_TYPE {
            return Err(ManifestError::NotAPlugin {
                media_type: config.media_type,
            }
            .into());
        }
        let config = registry.small_blob(&config, MAX_CONFIG_BYTES).await?;
        Ok(RemotePlugin {
            digest,
            config,
            layers,
            registry,
        })
    }

    /// Unpacks the layers as `parent/0`, `parent/1` and so on, uppermost first.
    pub async fn unpack_plugin(
        &self,
        plugin: &RemotePlugin,
        parent: &Path,
    ) -> Result<(), ImageError> {
        let _no_gc = self.gc_lock.read().await;
        for (index, blob) in plugin.layers.iter().rev().enumerate() {
            let file = plugin.registry.download(blob, &self.store, drop).await?;
            let (directory, limits, digest) =
                (parent.join(index.to_string()), self.limits, blob.digest);
            blocking::<_, ImageError>(move || {
                fs::create_dir_all(&directory)
                    .map_err(|error| failed("create", &directory, error))?;
                let input = File::open(&file).map_err(|error| failed("read", &file, error))?;
                layer::unpack(input, &directory, limits, &AtomicBool::new(false)).map_err(
                    |source| crate::StoreError::Layer {
                        layer: digest,
                        source,
                    },
                )?;
                Ok(())
            })
            .await?;
        }
        Ok(())
    }
}
