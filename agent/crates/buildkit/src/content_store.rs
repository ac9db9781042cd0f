//! Copies build caches stored in the client's directories: `--cache-from type=local`,
//! `--cache-to type=local`.
//!
//! ```text
//! client's directory ─► manifest, config, layers that this node lacks ─► a directory on this node ─► build
//! client's directory ◄─ all blobs ◄───────────────────────────────────── a directory on this node ◄─┘
//! ```
//!
//! Source: containerd, `api/services/content/v1/content.proto`; moby/buildkit, `session/content`.

mod messages;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use bollard_buildkit_proto::moby::buildkit::v1::{CacheOptions, CacheOptionsEntry};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use wharfie_build_input::BuildRequest;
use wharfie_build_input::cache_option::{CacheStore, CacheTarget};
use wharfie_image::{Digest, Images};

use self::messages::{InfoRequest, ReadRequest, ReadResponse, WriteAction, WriteRequest};
use crate::grpc::{Channel, Status};

/// The header that selects one of the client's directories.
const STORE: &str = "buildkit-attachable-store-id";
const PIECE_BYTES: usize = 1 << 20;

/// A build's caches, with the types and attributes specified by the client.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientCaches {
    pub(crate) from: Vec<(String, BTreeMap<String, String>)>,
    pub(crate) to: Vec<(String, BTreeMap<String, String>)>,
    /// Unsupported cache types. The build proceeds without these caches.
    pub(crate) unsupported: BTreeSet<String>,
}

/// A cache to copy to a client directory after the build.
#[derive(Debug)]
pub(crate) struct PendingCache {
    /// The directory's path on the client.
    path: String,
    directory: PathBuf,
}

impl ClientCaches {
    pub(crate) fn new(options: &CacheOptions) -> Self {
        let entries = |entries: &[CacheOptionsEntry]| -> Vec<_> {
            let entries = entries.iter().cloned();
            entries
                .map(|entry| (entry.r#type, BTreeMap::from_iter(entry.attrs)))
                .collect()
        };
        let (mut from, mut to) = (entries(&options.imports), entries(&options.exports));
        let mut unsupported = BTreeSet::new();
        for caches in [&mut from, &mut to] {
            let others = caches.extract_if(.., |(kind, _)| {
                !matches!(kind.as_str(), "registry" | "local" | "inline")
            });
            unsupported.extend(others.map(|(kind, _)| kind));
        }
        Self {
            from,
            to,
            unsupported,
        }
    }

    /// Adds the caches to the request. Caches in client directories are copied to and from
    /// `temporary`.
    pub(crate) async fn add_to(
        &self,
        request: &mut BuildRequest,
        channel: &Channel,
        images: &Images,
        temporary: &Path,
    ) -> Result<Vec<PendingCache>, Status> {
        for (number, (kind, attributes)) in self.from.iter().enumerate() {
            let mut attributes = attributes.clone();
            if kind == "local" {
                let directory = temporary.join(format!("cache-from-{number}"));
                let own = directory.display().to_string();
                let path = attributes.insert("src".to_owned(), own).unwrap_or_default();
                let manifest = attributes
                    .get("digest")
                    .and_then(|digest| digest.parse().ok());
                if let Some(manifest) = manifest {
                    let store = ClientStore::new(channel, &path);
                    // The build reports missing caches and continues without them.
                    if let Err(error) = store.receive(manifest, images, &directory).await {
                        tracing::info!(path, %error, "cannot copy the build cache of a client");
                    }
                }
            }
            let store = CacheStore::new(kind, attributes, temporary);
            request.cache_from.push(store.map_err(Status::invalid)?);
        }
        let mut pending = Vec::new();
        for (number, (kind, attributes)) in self.to.iter().enumerate() {
            let mut attributes = attributes.clone();
            if kind == "local" {
                let directory = temporary.join(format!("cache-to-{number}"));
                let own = directory.display().to_string();
                let path = attributes
                    .insert("dest".to_owned(), own)
                    .unwrap_or_default();
                pending.push(PendingCache { path, directory });
            }
            let target = CacheTarget::new(kind, attributes, temporary);
            request.cache_to.push(target.map_err(Status::invalid)?);
        }
        Ok(pending)
    }
}

impl PendingCache {
    /// Copies the cache to the client. Returns the manifest descriptor, which the client uses to
    /// find the other blobs.
    pub(crate) async fn send(&self, channel: &Channel) -> Result<String, Status> {
        ClientStore::new(channel, &self.path)
            .send(&self.directory)
            .await?;
        let index = std::fs::read(self.directory.join("index.json")).map_err(local)?;
        let index: Value = serde_json::from_slice(&index).unwrap_or_default();
        Ok(index["manifests"][0].to_string())
    }
}

/// A client directory, identified by its path on the client.
struct ClientStore<'a> {
    channel: &'a Channel,
    id: String,
}

impl<'a> ClientStore<'a> {
    fn new(channel: &'a Channel, path: &str) -> Self {
        let id = format!("local:{path}");
        Self { channel, id }
    }

    /// Copies a cache into an empty directory, skipping layers that this node already has.
    async fn receive(&self, manifest: Digest, images: &Images, to: &Path) -> Result<(), Status> {
        let blobs = to.join("blobs/sha256");
        std::fs::create_dir_all(&blobs).map_err(local)?;
        let path = blobs.join(manifest.hex());
        self.read(&manifest, &path).await?;
        let text = std::fs::read(&path).map_err(local)?;
        let text: Value = serde_json::from_slice(&text)
            .map_err(|error| Status::new(format!("the cache has an invalid manifest: {error}")))?;
        let lists = ["layers", "manifests"].map(|list| text[list].as_array());
        for part in lists
            .into_iter()
            .flatten()
            .flatten()
            .chain([&text["config"]])
        {
            let digest = |value: &Value| value.as_str()?.parse::<Digest>().ok();
            let layer = digest(&part["annotations"]["containerd.io/uncompressed"]);
            if let Some(blob) = digest(&part["digest"])
                && !layer.is_some_and(|layer| images.has_layer(&layer))
            {
                self.read(&blob, &blobs.join(blob.hex())).await?;
            }
        }
        Ok(())
    }

    /// Sends all blobs of a directory.
    async fn send(&self, from: &Path) -> Result<(), Status> {
        let blobs = std::fs::read_dir(from.join("blobs/sha256")).map_err(local)?;
        let blobs: Vec<PathBuf> = blobs
            .map(|entry| Ok(entry?.path()))
            .collect::<std::io::Result<_>>()
            .map_err(local)?;
        for blob in blobs {
            self.write(&blob).await?;
        }
        Ok(())
    }

    /// Copies a blob from the client to a file.
    async fn read(&self, blob: &Digest, to: &Path) -> Result<(), Status> {
        let method = "/containerd.services.content.v1.Content/Read";
        let (output, mut pieces) = self.channel.stream(method, &[(STORE, &self.id)])?;
        let digest = blob.to_string();
        output.send(ReadRequest { digest }).await?;
        output.end();
        let mut file = tokio::fs::File::create(to).await.map_err(local)?;
        while let Some(ReadResponse { data }) = pieces.next().await? {
            file.write_all(&data).await.map_err(local)?;
        }
        file.flush().await.map_err(local)
    }

    /// Copies a blob to the client, unless the client already has it.
    async fn write(&self, blob: &Path) -> Result<(), Status> {
        let name = blob.file_name().unwrap_or_default().to_string_lossy();
        let digest = format!("sha256:{name}");
        let info = "/containerd.services.content.v1.Content/Info";
        let wanted = InfoRequest {
            digest: digest.clone(),
        };
        let metadata = [(STORE, self.id.as_str())];
        let known = self.channel.call::<_, ()>(info, &metadata, wanted);
        if known.await.is_ok() {
            return Ok(());
        }
        let mut file = tokio::fs::File::open(blob).await.map_err(local)?;
        let total = file.metadata().await.map_err(local)?.len();
        let method = "/containerd.services.content.v1.Content/Write";
        let (output, mut answers) = self.channel.stream::<_, ()>(method, &metadata)?;
        let mut offset = 0;
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            let length = file.read(&mut piece).await.map_err(local)?;
            let action = match length {
                0 => WriteAction::Commit,
                _ => WriteAction::Write,
            };
            let request = WriteRequest {
                action: action.into(),
                r#ref: digest.clone(),
                total: total.cast_signed(),
                expected: digest.clone(),
                offset,
                data: piece[..length].to_vec(),
            };
            output.send(request).await?;
            // Every request gets a response.
            answers.next().await?;
            if length == 0 {
                break;
            }
            offset += length as i64;
        }
        output.end();
        while answers.next().await?.is_some() {}
        Ok(())
    }
}

fn local(error: std::io::Error) -> Status {
    Status::new(format!("cannot store the cache: {error}"))
}
