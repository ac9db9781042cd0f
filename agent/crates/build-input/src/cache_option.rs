//! The `--cache-from` and `--cache-to` options, in buildx syntax.
//!
//! ```text
//! registry.example.com/app:cache
//! type=registry,ref=registry.example.com/app:cache,mode=max
//! type=local,dest=DIRECTORY
//! type=inline
//! ```
//!
//! Source: docs.docker.com, "Cache storage backends".

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// Attributes that have no effect here, with the values that match the existing behavior.
const ACCEPTED: [(&str, &[&str]); 5] = [
    ("oci-mediatypes", &["true"]),
    ("compression", &["gzip"]),
    ("force-compression", &["true", "false"]),
    // A failure to write a cache is always just a warning.
    ("ignore-error", &["true", "false"]),
    ("registry.insecure", &["false"]),
];

/// A cache location outside the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CacheStore {
    /// An image name.
    Registry(String),
    Directory {
        path: PathBuf,
        /// The tag, or the digest, of the manifest.
        name: String,
    },
}

/// The value of `--cache-to`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CacheTarget {
    /// Where to store the cache. `None` stores it inline in the image's config.
    pub store: Option<CacheStore>,
    /// `mode=max`: also exports the steps of stages that contribute no layers to the image.
    pub has_all_steps: bool,
    /// `image-manifest=false`
    pub is_index: bool,
    /// The requested compression, unless that is gzip, which is always used.
    #[serde(default)]
    pub other_compression: Option<String>,
}

/// Why a value of `--cache-from` or `--cache-to` is refused.
#[derive(Debug, thiserror::Error)]
pub enum CacheOptionError {
    #[error("invalid value '{field}' in cache option '{option}'")]
    Syntax { field: String, option: String },
    #[error("type required for cache option '{0}'")]
    MissingType(String),
    #[error("caches of type {0} are not supported: use registry, local or inline")]
    UnsupportedType(String),
    #[error("a cache of type {kind} requires {name}=…")]
    MissingAttribute { kind: String, name: String },
    #[error("a cache of type {kind} does not support {name}={value}: remove the option")]
    UnsupportedAttribute {
        kind: String,
        name: String,
        value: String,
    },
    #[error("invalid cache mode '{0}': use min or max")]
    Mode(String),
    #[error("invalid value for image-manifest: {0}")]
    ImageManifest(String),
    #[error("invalid cache compression '{0}'")]
    Compression(String),
}

impl std::fmt::Display for CacheStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Registry(reference) => f.write_str(reference),
            Self::Directory { path, .. } => write!(f, "{}", path.display()),
        }
    }
}

impl CacheStore {
    /// Parses a value of `--cache-from`, which may list several names. Paths are relative to
    /// `directory`.
    ///
    /// # Errors
    ///
    /// Returns a user-facing error message.
    pub fn parse(text: &str, directory: &Path) -> Result<Vec<Self>, CacheOptionError> {
        let sources = entries(text)?.into_iter();
        sources
            .map(|(kind, attributes)| Self::new(&kind, attributes, directory))
            .collect()
    }

    /// Like `parse`, but takes attributes that are already parsed.
    ///
    /// # Errors
    ///
    /// Returns a user-facing error message.
    pub fn new(
        kind: &str,
        attributes: BTreeMap<String, String>,
        directory: &Path,
    ) -> Result<Self, CacheOptionError> {
        let mut attributes = Attributes(attributes);
        let store = attributes.store(kind, "src", directory)?;
        attributes.finish(kind)?;
        Ok(store)
    }
}

impl CacheTarget {
    /// Parses a value of `--cache-to`. Paths are relative to `directory`.
    ///
    /// # Errors
    ///
    /// Returns a user-facing error message.
    pub fn parse(text: &str, directory: &Path) -> Result<Vec<Self>, CacheOptionError> {
        let targets = entries(text)?.into_iter();
        targets
            .map(|(kind, attributes)| Self::new(&kind, attributes, directory))
            .collect()
    }

    /// Like `parse`, but takes attributes that are already parsed.
    ///
    /// # Errors
    ///
    /// Returns a user-facing error message.
    pub fn new(
        kind: &str,
        attributes: BTreeMap<String, String>,
        directory: &Path,
    ) -> Result<Self, CacheOptionError> {
        let mut attributes = Attributes(attributes);
        let has_all_steps = match attributes.take("mode").as_deref() {
            None | Some("min") => false,
            Some("max") => true,
            Some(other) => return Err(CacheOptionError::Mode(other.to_owned())),
        };
        let is_index = match attributes.take("image-manifest").as_deref() {
            None | Some("true") => false,
            Some("false") => true,
            Some(other) => return Err(CacheOptionError::ImageManifest(other.to_owned())),
        };
        let other_compression = match attributes.take("compression") {
            Some(name) if matches!(name.as_str(), "zstd" | "estargz" | "uncompressed") => {
                Some(name)
            }
            Some(name) if name != "gzip" => {
                return Err(CacheOptionError::Compression(name));
            }
            Some(_) | None => None,
        };
        if other_compression.is_some() {
            attributes.take("compression-level");
        }
        let store = match kind {
            "inline" => None,
            kind => Some(attributes.store(kind, "dest", directory)?),
        };
        attributes.finish(kind)?;
        Ok(Self {
            store,
            has_all_steps,
            is_index,
            other_compression,
        })
    }
}

struct Attributes(BTreeMap<String, String>);

impl Attributes {
    fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    fn store(
        &mut self,
        kind: &str,
        path: &str,
        directory: &Path,
    ) -> Result<CacheStore, CacheOptionError> {
        let mut required = |name: &str| {
            let value = self.take(name).filter(|value| !value.is_empty());
            value.ok_or_else(|| CacheOptionError::MissingAttribute {
                kind: kind.to_owned(),
                name: name.to_owned(),
            })
        };
        match kind {
            "registry" => Ok(CacheStore::Registry(required("ref")?)),
            "local" => {
                let path = directory.join(required(path)?);
                let name = self.take("digest").or_else(|| self.take("tag"));
                let name = name.unwrap_or_else(|| "latest".to_owned());
                Ok(CacheStore::Directory { path, name })
            }
            other => Err(CacheOptionError::UnsupportedType(other.to_owned())),
        }
    }

    /// Refuses attributes that would have no effect.
    fn finish(self, kind: &str) -> Result<(), CacheOptionError> {
        let is_accepted = |name: &str, value: &str| {
            let mut accepted = ACCEPTED.iter();
            accepted.any(|(known, values)| *known == name && values.contains(&value))
        };
        let mut unknown = self
            .0
            .iter()
            .filter(|(name, value)| !is_accepted(name, value));
        match unknown.next() {
            None => Ok(()),
            Some((name, value)) => Err(CacheOptionError::UnsupportedAttribute {
                kind: kind.to_owned(),
                name: name.clone(),
                value: value.clone(),
            }),
        }
    }
}

type Entry = (String, BTreeMap<String, String>);

/// Splits a value into entries. If it contains no `=`, each part is an image name.
fn entries(text: &str) -> Result<Vec<Entry>, CacheOptionError> {
    let fields = text
        .split(',')
        .map(str::trim)
        .filter(|field| !field.is_empty());
    if !text.contains('=') {
        let reference = |name: &str| BTreeMap::from([("ref".to_owned(), name.to_owned())]);
        return Ok(fields
            .map(|name| ("registry".to_owned(), reference(name)))
            .collect());
    }
    let mut attributes = BTreeMap::new();
    for field in fields {
        let (name, value) = (field.split_once('=')).ok_or_else(|| CacheOptionError::Syntax {
            field: field.to_owned(),
            option: text.to_owned(),
        })?;
        attributes.insert(name.to_lowercase(), value.to_owned());
    }
    let kind = attributes.remove("type");
    let kind = kind.ok_or_else(|| CacheOptionError::MissingType(text.to_owned()))?;
    Ok(vec![(kind, attributes)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &str) {
        let shown = match CacheTarget::parse(text, Path::new("/here")) {
            Ok(targets) => format!("{targets:?}"),
            Err(error) => error.to_string(),
        };
        assert!(shown.contains(expected), "{text}: {shown}");
    }

    #[test]
    fn options_are_parsed_as_in_buildx() {
        check("a/b:c", r#"Registry("a/b:c")"#);
        check("a, b", r#"Registry("b")"#);
        check(
            "type=registry,ref=a,mode=max,compression=gzip",
            "has_all_steps: true",
        );
        check("type=registry,ref=a,image-manifest=false", "is_index: true");
        check("type=local,dest=x", r#"path: "/here/x", name: "latest""#);
        check("type=inline", "store: None");
        check("type=local,dest=x,compression=zstd", r#"Some("zstd")"#);
        check("type=local,dest=/x,tag=t", r#"path: "/x", name: "t""#);
    }

    #[test]
    fn unsupported_options_are_rejected() {
        check("type=gha", "caches of type gha are not supported");
        check("type=registry", "requires ref=…");
        check("ref=a", "type required");
        check("type=registry,ref=a,mode=most", "invalid cache mode 'most'");
        check(
            "type=registry,ref=a,registry.insecure=true",
            "does not support registry.insecure=true",
        );
        check("type=registry,x", "invalid value 'x'");
    }
}
