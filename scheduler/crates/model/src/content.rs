//! Secrets and configs: named bytes that are mounted into containers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// A secret or config in the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredContent {
    pub spec: ContentSpec,
    /// The stack that created it; `None` for one created by a user, which `external` refers to.
    pub stack: Option<String>,
    #[serde(default)]
    pub created_at: Timestamp,
}

/// Separator between the name of a secret or config and the digest of an earlier content. Users
/// cannot create such names.
pub const FORMER_MARK: char = '@';

/// Returns the name of a secret or config, regardless of which content it refers to.
pub fn current_name(name: &str) -> &str {
    name.split(FORMER_MARK).next().unwrap_or(name)
}

/// Label on a config that is a copy of a host path; its value is the path.
pub const BIND_LABEL: &str = "wharfie.bind";

/// A secret or a config: bytes with a name.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ContentSpec {
    /// Final name.
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// Not managed by this stack; `content` is `None`.
    pub external: bool,
    pub content: Option<Vec<u8>>,
    /// The content is a [template](crate::content_template).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_template: bool,
}

/// Omits the content, so that logs and panics never show a secret.
impl std::fmt::Debug for ContentSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ContentSpec")
            .field("name", &self.name)
            .field("external", &self.external)
            .field("bytes", &self.content.as_ref().map(Vec::len))
            .finish_non_exhaustive()
    }
}

/// The content of a secret: hidden in debug output.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct SecretBytes(Vec<u8>);

impl SecretBytes {
    pub fn new(content: Vec<u8>) -> Self {
        Self(content)
    }

    /// Returns the secret content.
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }
}

impl std::fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SecretBytes(…)")
    }
}
