//! OCI artifacts that are not images, such as the files of a Compose project.
//!
//! They are small and kept in memory. Every byte is verified, as with images.
//!
//! Source: OCI image specification 1.1, "Guidelines for Artifact Usage".

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::Duration;

use serde::Deserialize;
use thiserror::Error;

use super::manifest::write::{Entry, OciManifest};
use super::manifest::{Descriptor, OCI_MANIFEST};
use super::registry::{self, Registry};
use super::{Credentials, Digest, Reference, RegistryError, RegistryHosts};

/// Size limit for all parts combined. These are handwritten files.
const MAX_BYTES: u64 = 16 << 20;
const MAX_PARTS: usize = 1000;
/// The config media type for an artifact without a config.
const EMPTY_TYPE: &str = "application/vnd.oci.empty.v1+json";
/// Delay before the first retry of a request.
const INITIAL_RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// An artifact in memory.
#[derive(Clone, Debug)]
pub struct Artifact {
    /// The digest of its manifest.
    pub digest: Digest,
    /// The manifest's `artifactType`, or else the media type of its config.
    pub kind: String,
    pub parts: Vec<Part>,
}

/// The type of an artifact that is pushed.
#[derive(Clone, Copy, Debug)]
pub struct ArtifactType<'a> {
    pub artifact: &'a str,
    /// The config's media type. Version 1.0 has no other type field.
    pub config: &'a str,
}

/// A version of the OCI image specification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OciVersion {
    V1_0,
    V1_1,
}

/// One file of an artifact.
#[derive(Clone, Debug)]
pub struct Part {
    pub media_type: String,
    pub annotations: BTreeMap<String, String>,
    pub content: Vec<u8>,
}

/// An error while pulling an artifact.
#[derive(Debug, Error)]
pub enum ArtifactError {
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error("the manifest of {reference} is invalid")]
    Manifest {
        reference: String,
        source: serde_json::Error,
    },
    #[error("{reference} has more than {MAX_PARTS} parts")]
    Parts { reference: String },
    #[error("cannot prepare the files")]
    Prepare(#[source] std::io::Error),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    #[serde(default)]
    artifact_type: String,
    config: Descriptor,
    #[serde(default)]
    layers: Vec<Layer>,
}

#[derive(Deserialize)]
struct Layer {
    #[serde(flatten)]
    content: Descriptor,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

/// Pulls an artifact. If its kind is not in `accepted`, only the manifest is read.
///
/// # Errors
///
/// Returns [`ArtifactError`] if a request fails, a digest does not match, or the artifact exceeds
/// 16 MiB or 1,000 parts.
pub async fn fetch(
    reference: &Reference,
    credentials: Credentials,
    registry_hosts: &RegistryHosts,
    accepted: &[&str],
) -> Result<Artifact, ArtifactError> {
    let registry = open(reference, credentials, registry_hosts)?;
    let fetched = registry.manifest(&reference.manifest_key()).await?;
    let manifest: Manifest =
        serde_json::from_slice(&fetched.body).map_err(|source| ArtifactError::Manifest {
            reference: reference.canonical(),
            source,
        })?;
    if manifest.layers.len() > MAX_PARTS {
        let reference = reference.canonical();
        return Err(ArtifactError::Parts { reference });
    }
    let kind = if manifest.artifact_type.is_empty() {
        manifest.config.media_type
    } else {
        manifest.artifact_type
    };
    let mut parts = Vec::new();
    if accepted.contains(&kind.as_str()) {
        let mut remaining_bytes = MAX_BYTES;
        for layer in manifest.layers {
            let content = registry.small_blob(&layer.content, remaining_bytes).await?;
            remaining_bytes -= content.len() as u64;
            parts.push(Part {
                media_type: layer.content.media_type,
                annotations: layer.annotations,
                content,
            });
        }
    }
    Ok(Artifact {
        digest: fetched.digest,
        kind,
        parts,
    })
}

/// Returns the manifests in a repository that refer to another manifest, such as its signatures.
///
/// # Errors
///
/// Returns [`ArtifactError`] if a request fails or its response is not JSON.
pub async fn referrers(
    repository: &Reference,
    subject: &Digest,
    credentials: Credentials,
    registry_hosts: &RegistryHosts,
) -> Result<Vec<Digest>, ArtifactError> {
    let registry = open(repository, credentials, registry_hosts)?;
    let body = match registry.referrers(subject).await {
        Err(RegistryError::ManifestUnknown { .. }) => return Ok(Vec::new()),
        body => body?,
    };
    let index: serde_json::Value =
        serde_json::from_slice(&body).map_err(|source| ArtifactError::Manifest {
            reference: repository.canonical(),
            source,
        })?;
    let entries = index["manifests"].as_array().into_iter().flatten();
    Ok(entries
        .filter_map(|entry| entry["digest"].as_str()?.parse().ok())
        .collect())
}

fn open(
    reference: &Reference,
    credentials: Credentials,
    registry_hosts: &RegistryHosts,
) -> Result<Registry, RegistryError> {
    let (client, backoff) = (registry::client()?, INITIAL_RETRY_BACKOFF);
    Registry::new(client, registry_hosts, reference, credentials, backoff)
}

/// Pushes files as an artifact and returns the digest of its manifest. If no version is given,
/// falls back to the older version when the registry rejects the newer one.
///
/// # Errors
///
/// Returns [`ArtifactError`] if a request fails or a file cannot be prepared.
pub async fn push(
    reference: &Reference,
    credentials: Credentials,
    registry_hosts: &RegistryHosts,
    kind: ArtifactType<'_>,
    version: Option<OciVersion>,
    parts: &[Part],
) -> Result<Digest, ArtifactError> {
    let registry = open(reference, credentials, registry_hosts)?;
    let mut layers = Vec::new();
    for part in parts {
        let blob = push_file(&registry, &part.media_type, &part.content).await?;
        layers.push(Entry::new(blob).with_annotations(&part.annotations));
    }
    let key = reference.manifest_key();
    if version != Some(OciVersion::V1_0) {
        let pushed = push_manifest(&registry, &key, Some(kind.artifact), EMPTY_TYPE, &layers).await;
        let is_refused = matches!(
            pushed,
            Err(ArtifactError::Registry(RegistryError::Status {
                status: 400..500,
                ..
            }))
        );
        if version.is_some() || !is_refused {
            return pushed;
        }
    }
    push_manifest(&registry, &key, None, kind.config, &layers).await
}

async fn push_manifest(
    registry: &Registry,
    key: &str,
    artifact_type: Option<&str>,
    config_type: &str,
    layers: &[Entry],
) -> Result<Digest, ArtifactError> {
    let config = push_file(registry, config_type, b"{}").await?;
    let mut manifest = OciManifest::new(&config, layers);
    manifest.artifact_type = artifact_type;
    let body = manifest.to_json();
    registry.put_manifest(key, OCI_MANIFEST, &body).await?;
    Ok(Digest::of(&body))
}

async fn push_file(
    registry: &Registry,
    media_type: &str,
    content: &[u8],
) -> Result<Descriptor, ArtifactError> {
    let blob = Descriptor {
        media_type: media_type.to_owned(),
        digest: Digest::of(content),
        size: content.len() as u64,
    };
    if !registry.has_blob(blob.digest).await? {
        let mut file = tempfile::NamedTempFile::new().map_err(ArtifactError::Prepare)?;
        file.write_all(content).map_err(ArtifactError::Prepare)?;
        registry.upload(&blob, file.path(), None, &|_| {}).await?;
    }
    Ok(blob)
}
