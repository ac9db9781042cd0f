//! Manifests and indexes, parsed strictly: a body that could be either is refused (CVE-2021-41190).
//!
//! ```text
//! body ─► Document ─┬─ Index: one entry for each platform ─select─► digest of a manifest
//!                   └─ Image: the config and the layers, by digest and size
//! ```
//!
//! Sources: OCI image specification, `manifest.md`, `image-index.md`; Docker's "Image Manifest V2,
//! Schema 2".

pub(crate) mod write;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use thiserror::Error;
use wharfie_archive::decompress::Format;

use self::write::{Entry, OciManifest};
use super::digest::{Digest, DigestError};
use super::platform::Platform;

/// Manifest size limit, in bytes.
pub(crate) const MAX_MANIFEST_BYTES: u64 = 4 << 20;
pub(crate) const MAX_CONFIG_BYTES: u64 = 8 << 20;

pub(crate) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const DOCKER_LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
const DOCKER_LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar";
pub(crate) const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
pub(crate) const OCI_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

/// The media type of a layer that is not compressed.
pub(super) const PLAIN_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

/// The `Accept` header of requests for a manifest or an index.
pub(crate) const ACCEPT: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
     application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json";

/// Returns the media type of a layer with this compression.
pub(crate) fn layer_type(format: Format) -> String {
    let suffix = match format {
        Format::Plain => "",
        Format::Gzip => "+gzip",
        Format::Zstd => "+zstd",
    };
    format!("{OCI_LAYER}{suffix}")
}

/// A reference to a blob, as the OCI specification defines it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    pub media_type: String,
    pub digest: Digest,
    /// Bytes.
    pub size: u64,
}

impl Descriptor {
    pub(crate) fn plain_layer(digest: Digest, size: u64) -> Self {
        Self {
            media_type: PLAIN_LAYER.to_owned(),
            digest,
            size,
        }
    }

    /// Replaces Docker's media type of a layer with OCI's, for use in an OCI manifest.
    pub(crate) fn into_oci_layer(mut self) -> Self {
        if let Some(compression) = self.media_type.strip_prefix(DOCKER_LAYER) {
            self.media_type = format!("{OCI_LAYER}{}", compression.replace('.', "+"));
        }
        self
    }
}

/// The blobs of one image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    pub config: Descriptor,
    /// The layers, bottom layer first.
    pub layers: Vec<Descriptor>,
}

/// An entry of an index: the manifest for one platform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    pub content: Descriptor,
    pub platform: Option<Platform>,
    /// Image names in the annotations, which tools write into archives.
    pub(crate) names: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Document {
    Image(Manifest),
    Index(Vec<IndexEntry>),
}

/// An error in a manifest.
#[derive(Debug, Error)]
pub enum ManifestError {
    #[error("the manifest is invalid JSON")]
    Json(#[from] serde_json::Error),
    #[error("the manifest has schema version {actual}, only 2 is supported")]
    Version { actual: i64 },
    #[error("the manifest is ambiguous: {what}")]
    Ambiguous { what: String },
    #[error("the manifest has an invalid digest")]
    Digest(#[from] DigestError),
    #[error("this is not a container image: its {part} is of type `{media_type}`")]
    NotAnImage {
        part: &'static str,
        media_type: String,
    },
    #[error("this is not a plugin: its config is of type `{media_type}`")]
    NotAPlugin { media_type: String },
    #[error("indexes are nested too deeply")]
    Nested,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Wire {
    schema_version: i64,
    media_type: Option<String>,
    config: Option<WireDescriptor>,
    layers: Option<Vec<WireDescriptor>>,
    manifests: Option<Vec<WireDescriptor>>,
    /// A field of schema 1, which is refused.
    fs_layers: Option<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WireDescriptor {
    #[serde(default)]
    media_type: String,
    digest: String,
    size: u64,
    platform: Option<WirePlatform>,
    #[serde(default)]
    annotations: Option<std::collections::BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct WirePlatform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

impl Document {
    /// Parses a body. `content_type` is the header that it was sent with, if any.
    pub fn parse(body: &[u8], content_type: Option<&str>) -> Result<Self, ManifestError> {
        let wire: Wire = serde_json::from_slice(body)?;
        if wire.schema_version != 2 {
            return Err(ManifestError::Version {
                actual: wire.schema_version,
            });
        }
        let header_type = content_type
            .map(|text| text.split(';').next().unwrap_or(text).trim())
            .filter(|text| is_known(text));
        if let (Some(body_type), Some(header_type)) = (&wire.media_type, header_type)
            && body_type != header_type
        {
            let what = format!("its mediaType is `{body_type}`, its Content-Type `{header_type}`");
            return Err(ManifestError::Ambiguous { what });
        }
        let media_type = wire.media_type.as_deref().or(header_type);
        match (wire.config, wire.layers, wire.manifests, wire.fs_layers) {
            (Some(config), Some(layers), None, None) if !media_type.is_some_and(is_index) => {
                Ok(Self::Image(Manifest::new(config, layers)?))
            }
            (None, None, Some(manifests), None) if media_type.is_none_or(is_index) => {
                let entries = manifests
                    .into_iter()
                    .filter(|entry| entry.media_type.is_empty() || is_known(&entry.media_type))
                    .map(IndexEntry::new);
                Ok(Self::Index(entries.collect::<Result<_, _>>()?))
            }
            _ => Err(ManifestError::Ambiguous {
                what: "its fields match neither an image nor an index".to_owned(),
            }),
        }
    }
}

impl Manifest {
    fn new(config: WireDescriptor, layers: Vec<WireDescriptor>) -> Result<Self, ManifestError> {
        let config_types = [OCI_CONFIG, "application/vnd.docker.container.image.v1+json"];
        if !config.media_type.is_empty() && !config_types.contains(&config.media_type.as_str()) {
            return Err(ManifestError::NotAnImage {
                part: "config",
                media_type: config.media_type,
            });
        }
        let is_layer = |kind: &str| {
            kind.is_empty()
                || kind.starts_with("application/vnd.oci.image.layer.")
                || kind.starts_with("application/vnd.docker.image.rootfs.")
        };
        // Their `urls` are ignored (CVE-2020-15157): layers come from the image's registry only.
        if let Some(wrong) = layers.iter().find(|layer| !is_layer(&layer.media_type)) {
            return Err(ManifestError::NotAnImage {
                part: "layer",
                media_type: wrong.media_type.clone(),
            });
        }
        let layers = layers
            .into_iter()
            .map(WireDescriptor::parse)
            .collect::<Result<_, _>>()?;
        Ok(Self {
            config: config.parse()?,
            layers,
        })
    }

    /// Serializes an OCI manifest, for images that came without one.
    pub fn to_json(&self) -> Vec<u8> {
        let layers: Vec<Entry> = self.layers.iter().cloned().map(Entry::new).collect();
        OciManifest::new(&self.config, &layers).to_json()
    }
}

impl IndexEntry {
    /// Returns whether this entry is a document about another entry. Such documents have no
    /// platform, which is encoded this way.
    pub(crate) fn is_attestation(&self) -> bool {
        let platform = self.platform.as_ref();
        platform.is_some_and(|platform| platform.os == "unknown")
    }

    fn new(wire: WireDescriptor) -> Result<Self, ManifestError> {
        let platform = wire
            .platform
            .as_ref()
            .map(|p| Platform::new(&p.os, &p.architecture, p.variant.as_deref()));
        let annotations = wire.annotations.clone().unwrap_or_default();
        let name_keys = [
            "io.containerd.image.name",
            "org.opencontainers.image.ref.name",
        ];
        let names = name_keys
            .iter()
            .filter_map(|key| annotations.get(*key).cloned())
            .collect();
        Ok(Self {
            content: wire.parse()?,
            platform,
            names,
        })
    }
}

impl WireDescriptor {
    fn parse(self) -> Result<Descriptor, ManifestError> {
        Ok(Descriptor {
            digest: self.digest.parse()?,
            media_type: self.media_type,
            size: self.size,
        })
    }
}

/// Creates the manifest of an image from its config and its layers.
pub(super) fn oci_manifest(config: &[u8], layers: Vec<Descriptor>) -> Manifest {
    let config = Descriptor {
        media_type: OCI_CONFIG.to_owned(),
        digest: Digest::of(config),
        size: config.len() as u64,
    };
    Manifest { config, layers }
}

/// Returns the media type that a manifest declares, or the type implied by its fields.
pub(super) fn manifest_type(body: &[u8]) -> String {
    let manifest: Option<Value> = serde_json::from_slice(body).ok();
    let named = manifest
        .as_ref()
        .and_then(|manifest| manifest.get("mediaType")?.as_str());
    let is_index = (manifest.as_ref()).is_some_and(|manifest| manifest.get("manifests").is_some());
    let default = if is_index { OCI_INDEX } else { OCI_MANIFEST };
    named.unwrap_or(default).to_owned()
}

/// Returns the blob digests in a manifest field, which holds either a list or a single blob.
///
/// # Errors
///
/// Returns an error if the manifest is not JSON, or if a blob has no valid digest.
pub(super) fn digests(manifest: &[u8], field: &str) -> Result<Vec<Digest>, ManifestError> {
    let manifest: Value = serde_json::from_slice(manifest)?;
    let blobs = match &manifest[field] {
        Value::Null => &[],
        Value::Array(blobs) => blobs.as_slice(),
        blob => std::slice::from_ref(blob),
    };
    let digest = |blob: &Value| Ok(String::deserialize(&blob["digest"])?.parse()?);
    blobs.iter().map(digest).collect()
}

fn is_index(media_type: &str) -> bool {
    media_type == OCI_INDEX || media_type == DOCKER_LIST
}

fn is_known(media_type: &str) -> bool {
    is_index(media_type) || media_type == OCI_MANIFEST || media_type == DOCKER_MANIFEST
}

/// Selects the manifest that best suits a platform, taking the first in case of a tie.
///
/// A single manifest without a platform is selected for every platform.
pub fn select<'a>(index: &'a [IndexEntry], wanted: &Platform) -> Option<&'a IndexEntry> {
    let suitability = |entry: &&IndexEntry| {
        entry
            .platform
            .as_ref()
            .and_then(|offered| wanted.suitability(offered))
    };
    let best = index
        .iter()
        .filter(|entry| suitability(entry).is_some())
        .rev()
        .max_by_key(suitability);
    match index {
        [only] if only.platform.is_none() => Some(only),
        _ => best,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn descriptor(kind: &str, more: &str) -> String {
        format!(
            r#"{{"mediaType":"{kind}","digest":"{}","size":1{more}}}"#,
            Digest::of(b"x")
        )
    }

    #[track_caller]
    fn check(body: &str, content_type: Option<&str>, expected: &str) {
        let outcome = match Document::parse(body.as_bytes(), content_type) {
            Ok(Document::Image(image)) => format!("image of {}", image.layers.len()),
            Ok(Document::Index(index)) => format!("index of {}", index.len()),
            Err(error) => error.to_string(),
        };
        assert_eq!(outcome, expected);
    }

    #[test]
    fn ambiguous_manifests_are_refused() {
        let config = descriptor(OCI_CONFIG, "");
        let layer = descriptor("application/vnd.oci.image.layer.v1.tar+gzip", "");
        let entry = descriptor(OCI_MANIFEST, "");
        let image = format!(r#""config":{config},"layers":[{layer}]"#);
        check(
            &format!(r#"{{"schemaVersion":2,{image}}}"#),
            None,
            "image of 1",
        );
        check(
            &format!(r#"{{"schemaVersion":2,"manifests":[{entry}]}}"#),
            Some(OCI_INDEX),
            "index of 1",
        );
        let neither = "the manifest is ambiguous: its fields match neither an image nor an index";
        check(
            &format!(r#"{{"schemaVersion":2,{image},"manifests":[]}}"#),
            None,
            neither,
        );
        check(
            &format!(r#"{{"schemaVersion":2,"mediaType":"{OCI_INDEX}",{image}}}"#),
            None,
            neither,
        );
        check(
            &format!(r#"{{"schemaVersion":2,{image}}}"#),
            Some(OCI_INDEX),
            neither,
        );
        check(
            &format!(r#"{{"schemaVersion":2,"mediaType":"{OCI_MANIFEST}",{image}}}"#),
            Some(DOCKER_MANIFEST),
            &format!(
                "the manifest is ambiguous: its mediaType is `{OCI_MANIFEST}`, its Content-Type `{DOCKER_MANIFEST}`"
            ),
        );
        check(
            r#"{"schemaVersion":1,"fsLayers":[]}"#,
            None,
            "the manifest has schema version 1, only 2 is supported",
        );
        let json = "the manifest is invalid JSON";
        for body in [
            "",
            "[]",
            "{}",
            &format!(r#"{{"schemaVersion":2,{image},"layers":[]}}"#),
            &image.replace(":1}", ":-1}"),
        ] {
            check(body, None, json);
        }
        let short = format!(
            r#"{{"schemaVersion":2,{}}}"#,
            image.replace(&Digest::of(b"x").hex(), "ab")
        );
        check(&short, None, "the manifest has an invalid digest");
        let chart = format!(
            r#"{{"schemaVersion":2,"config":{},"layers":[]}}"#,
            descriptor("application/vnd.cncf.helm.config.v1+json", "")
        );
        check(
            &chart,
            None,
            "this is not a container image: its config is of type `application/vnd.cncf.helm.config.v1+json`",
        );
    }

    #[test]
    fn a_damaged_manifest_does_not_count_as_having_no_blobs() {
        assert_eq!(digests(b"{}", "layers").unwrap(), []);
        assert!(digests(br#"{"layers": ["#, "layers").is_err());
        assert!(digests(br#"{"layers": [{"digest": "sha256:"}]}"#, "layers").is_err());
        assert!(digests(br#"{"config": {}}"#, "config").is_err());
    }

    #[test]
    fn attestations_are_not_selected() {
        let of = |os: &str, architecture: &str| IndexEntry {
            content: Descriptor {
                media_type: OCI_MANIFEST.into(),
                digest: Digest::of(architecture.as_bytes()),
                size: 1,
            },
            platform: Some(Platform::new(os, architecture, None)),
            names: Vec::new(),
        };
        let index = [
            of("unknown", "unknown"),
            of("linux", "arm64"),
            of("linux", "amd64"),
        ];
        let amd64 = Platform::new("linux", "amd64", None);
        assert_eq!(select(&index, &amd64), Some(&index[2]));
        assert_eq!(select(&index[..2], &amd64), None);
    }
}
