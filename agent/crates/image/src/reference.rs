//! Image references, parsed as Docker does: `[registry[:port]/]path[:tag][@digest]`.
//!
//! ```text
//! busybox            ──► docker.io/library/busybox:latest
//! me/app:1           ──► docker.io/me/app:1
//! host:5000/a@sha256:… ► host:5000/a@sha256:…
//! ```
//!
//! A [`Reference`] is always complete; its `Display` is the short form that users write.
//! Pure: no registry is asked.
//!
//! Source: github.com/distribution/reference, `reference.go`, `normalize.go`, `regexp.go`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::digest::{Digest, DigestError};

const DEFAULT_REGISTRY: &str = "docker.io";
const DEFAULT_TAG: &str = "latest";
/// Maximum combined length of registry and path, in bytes.
const MAX_NAME_LEN: usize = 255;
const MAX_TAG_LEN: usize = 128;

/// A complete image reference: registry, path, and a tag, a digest, or both.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Reference {
    registry: String,
    path: String,
    tag: Option<String>,
    digest: Option<Digest>,
}

/// The reason a string is not a valid reference, with the error's position.
///
/// All messages start with Docker's wording, which its clients match on.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ReferenceError {
    #[error("invalid reference format: the name is empty")]
    Empty,
    #[error("invalid reference format: repository name ({name}) must be lowercase")]
    UpperCase { name: String },
    #[error(
        "invalid reference format: unexpected `{character}` at position {position} of `{text}`"
    )]
    Character {
        text: String,
        character: char,
        position: usize,
    },
    #[error("invalid reference format: `{text}` has an empty part at position {position}")]
    EmptyPart { text: String, position: usize },
    #[error(
        "invalid reference format: the registry `{registry}` is not a host name with an optional port"
    )]
    Registry { registry: String },
    #[error(
        "invalid reference format: the tag `{tag}` should be 1 to 128 letters, digits, `_`, `.` or `-`, not beginning with `.` or `-`"
    )]
    Tag { tag: String },
    #[error("invalid reference format: {0}")]
    Digest(#[from] DigestError),
    #[error("invalid reference format: the name has {length} bytes, at most 255 are allowed")]
    TooLong { length: usize },
    #[error("invalid repository name ({text}), cannot specify 64-byte hexadecimal strings")]
    LooksLikeId { text: String },
}

impl Reference {
    /// Returns the host and optional port, e.g. `docker.io` or `localhost:5000`.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    /// Returns the path within the registry, e.g. `library/busybox`.
    pub fn path(&self) -> &str {
        &self.path
    }

    pub fn tag(&self) -> Option<&str> {
        self.tag.as_deref()
    }

    /// Returns the tag if it selects the image. Next to a digest it is only a comment, and a pull must not move it.
    pub fn resolved_tag(&self) -> Option<&str> {
        self.tag().filter(|_| self.digest.is_none())
    }

    pub fn digest(&self) -> Option<&Digest> {
        self.digest.as_ref()
    }

    /// Returns the registry and path, e.g. `docker.io/library/busybox`.
    pub fn repository(&self) -> String {
        format!("{}/{}", self.registry, self.path)
    }

    /// Returns whether both names are in the same repository.
    pub fn is_beside(&self, other: &Self) -> bool {
        self.registry == other.registry && self.path == other.path
    }

    /// Returns the registry and path as users write them, e.g. `busybox`, `ghcr.io/me/app`.
    pub fn familiar_repository(&self) -> String {
        // Leave out only what parsing puts back: `a.b/c` names another registry, and `library/` is
        // added only to a single component.
        let path_has_registry = split_registry(&self.path).1 != self.path;
        if self.registry != DEFAULT_REGISTRY || path_has_registry {
            return self.repository();
        }
        let official = self.path.strip_prefix("library/");
        let official = official.filter(|name| !name.contains('/'));
        official.unwrap_or(&self.path).to_owned()
    }

    /// Returns whether this is `sha256:…`, which is a valid name and tag but must be treated as an
    /// image ID.
    pub fn looks_like_id(&self) -> bool {
        self.registry == DEFAULT_REGISTRY && self.path == "library/sha256"
    }

    /// Returns the same repository with this digest and no tag.
    #[must_use]
    pub fn with_digest(&self, digest: Digest) -> Self {
        Self {
            tag: None,
            digest: Some(digest),
            ..self.clone()
        }
    }

    /// Returns the same repository with this tag and no digest.
    pub fn with_tag(&self, tag: &str) -> Result<Self, ReferenceError> {
        let tag = Some(parse_tag(tag)?);
        Ok(Self {
            tag,
            digest: None,
            ..self.clone()
        })
    }

    /// Returns the last segment of the manifest's URL: the digest, or otherwise the tag.
    pub(crate) fn manifest_key(&self) -> String {
        match (&self.digest, &self.tag) {
            (Some(digest), _) => digest.to_string(),
            (None, Some(tag)) => tag.clone(),
            (None, None) => DEFAULT_TAG.to_owned(),
        }
    }

    /// Returns the long form, e.g. `docker.io/library/busybox:latest`.
    pub fn canonical(&self) -> String {
        format!("{}{}", self.repository(), self.suffix())
    }

    fn suffix(&self) -> String {
        let tag = self
            .tag
            .as_ref()
            .map(|tag| format!(":{tag}"))
            .unwrap_or_default();
        let digest = self
            .digest
            .map(|digest| format!("@{digest}"))
            .unwrap_or_default();
        tag + &digest
    }

    /// Returns the registry without its port.
    pub fn registry_host(&self) -> &str {
        host_of(&self.registry)
    }

    /// Returns whether the registry is on this host. As in Docker, it is then accessed over plain
    /// HTTP.
    pub fn is_loopback(&self) -> bool {
        is_loopback(self.registry_host())
    }
}

/// Returns the host part of `host[:port]`, without brackets.
pub fn host_of(registry: &str) -> &str {
    if let Some(rest) = registry.strip_prefix('[') {
        return rest.split(']').next().unwrap_or(rest);
    }
    registry.split(':').next().unwrap_or(registry)
}

pub(crate) fn is_loopback(host: &str) -> bool {
    host == "localhost"
        || host
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

/// The short form: without the default registry and `library/`.
impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.familiar_repository(), self.suffix())
    }
}

impl From<Reference> for String {
    fn from(reference: Reference) -> Self {
        reference.canonical()
    }
}

impl TryFrom<String> for Reference {
    type Error = ReferenceError;

    fn try_from(text: String) -> Result<Self, ReferenceError> {
        text.parse()
    }
}

impl FromStr for Reference {
    type Err = ReferenceError;

    /// Parses and completes a reference. The tag is `latest` if there is neither a tag nor a digest.
    fn from_str(text: &str) -> Result<Self, ReferenceError> {
        if text.is_empty() {
            return Err(ReferenceError::Empty);
        }
        if text.len() == 64
            && text
                .bytes()
                .all(|b| b.is_ascii_hexdigit() && !b.is_ascii_uppercase())
        {
            return Err(ReferenceError::LooksLikeId {
                text: text.to_owned(),
            });
        }
        let (rest, digest) = match text.split_once('@') {
            Some((rest, digest)) => (rest, Some(digest.parse()?)),
            None => (text, None),
        };
        let (registry, remainder) = split_registry(rest);
        let (path, tag) = match remainder.split_once(':') {
            Some((path, tag)) => (path, Some(parse_tag(tag)?)),
            None => (remainder, None),
        };
        check_registry(registry)?;
        check_path(path, text)?;
        let is_official = registry == DEFAULT_REGISTRY && !path.contains('/');
        let path = format!("{}{path}", if is_official { "library/" } else { "" });
        let length = registry.len() + 1 + path.len();
        if length > MAX_NAME_LEN {
            return Err(ReferenceError::TooLong { length });
        }
        let tag = tag.or_else(|| digest.is_none().then(|| DEFAULT_TAG.to_owned()));
        Ok(Self {
            registry: registry.to_owned(),
            path,
            tag,
            digest,
        })
    }
}

/// Splits off the registry. The first component is a registry only if it has a dot, a port or an
/// uppercase letter, or is `localhost`; otherwise it belongs to the path.
fn split_registry(name: &str) -> (&str, &str) {
    match name.split_once('/') {
        Some(("index.docker.io", rest)) => (DEFAULT_REGISTRY, rest),
        Some((first, rest))
            if first.contains(['.', ':'])
                || first == "localhost"
                || first.chars().any(char::is_uppercase) =>
        {
            (first, rest)
        }
        Some(_) | None => (DEFAULT_REGISTRY, name),
    }
}

fn check_registry(registry: &str) -> Result<(), ReferenceError> {
    let invalid = || ReferenceError::Registry {
        registry: registry.to_owned(),
    };
    let (host, port) = match registry.strip_prefix('[') {
        Some(rest) => {
            let (address, port) = rest.split_once(']').ok_or_else(invalid)?;
            address
                .parse::<std::net::Ipv6Addr>()
                .map_err(|_| invalid())?;
            ("", port)
        }
        None => registry.split_at(registry.find(':').unwrap_or(registry.len())),
    };
    let is_label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-')
    };
    if !registry.starts_with('[') && !host.split('.').all(is_label) {
        return Err(invalid());
    }
    match port.strip_prefix(':') {
        Some(digits)
            if digits.bytes().all(|b| b.is_ascii_digit()) && digits.parse::<u16>().is_ok() =>
        {
            Ok(())
        }
        None if port.is_empty() => Ok(()),
        Some(_) | None => Err(invalid()),
    }
}

/// Accepts parts of lower-case letters and digits, joined by `.`, `_`, `__` or any number of `-`.
fn check_path(path: &str, text: &str) -> Result<(), ReferenceError> {
    if path.chars().any(char::is_uppercase) {
        return Err(ReferenceError::UpperCase {
            name: path.to_owned(),
        });
    }
    // Positions count from 1 and refer to the text that the user wrote.
    let start = text.find(path).unwrap_or(0) + 1;
    let mut offset = 0;
    for part in path.split('/') {
        if part.is_empty() {
            return Err(ReferenceError::EmptyPart {
                text: text.to_owned(),
                position: start + offset,
            });
        }
        if let Some((index, character)) = first_invalid_char(part) {
            return Err(ReferenceError::Character {
                text: text.to_owned(),
                character,
                position: start + offset + index,
            });
        }
        offset += part.len() + 1;
    }
    Ok(())
}

/// Returns the first character that is invalid at its position in a path component.
fn first_invalid_char(part: &str) -> Option<(usize, char)> {
    let mut separator = String::new();
    let mut has_word = false;
    for (index, c) in part.char_indices() {
        match c {
            'a'..='z' | '0'..='9' => {
                separator.clear();
                has_word = true;
            }
            '.' | '_' | '-' if has_word => {
                separator.push(c);
                let is_valid = matches!(separator.as_str(), "." | "_" | "__")
                    || separator.bytes().all(|b| b == b'-');
                if !is_valid {
                    return Some((index, c));
                }
            }
            _ => return Some((index, c)),
        }
    }
    // A part may not end in a separator.
    part.char_indices().last().filter(|_| !separator.is_empty())
}

fn parse_tag(tag: &str) -> Result<String, ReferenceError> {
    let is_word = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    let is_valid = (1..=MAX_TAG_LEN).contains(&tag.len())
        && tag.bytes().next().is_some_and(is_word)
        && tag.bytes().all(|b| is_word(b) || b == b'.' || b == b'-');
    if !is_valid {
        return Err(ReferenceError::Tag {
            tag: tag.to_owned(),
        });
    }
    Ok(tag.to_owned())
}

#[cfg(test)]
mod tests;
