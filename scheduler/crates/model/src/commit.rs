//! The Git commit that a deployment comes from.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The variable with the commit's ID, for Compose files. Outside of a repository, it tells `up` which commit the files are from.
pub const COMMIT_VARIABLE: &str = "WHARFIE_COMMIT";
/// The variable with [`Commit::committed_at`], for files outside of a repository.
pub const COMMIT_TIME_VARIABLE: &str = "WHARFIE_COMMIT_TIME";

/// The number of digits with which a commit is shown.
const SHORT_LEN: usize = 12;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Commit {
    /// The full object ID.
    pub id: String,
    /// The committer's date, in seconds since the Unix epoch. It orders commits whose ancestry a checkout does not have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub committed_at: Option<i64>,
    /// Whether the checkout had changes that were not committed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_dirty: bool,
}

/// `3f0a5c2e91d4`, or `3f0a5c2e91d4 with uncommitted changes`
impl fmt::Display for Commit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(short_commit(&self.id))?;
        if self.is_dirty {
            f.write_str(" with uncommitted changes")?;
        }
        Ok(())
    }
}

/// Abbreviates a commit ID.
pub fn short_commit(id: &str) -> &str {
    id.get(..SHORT_LEN).unwrap_or(id)
}

/// Returns whether this is a complete SHA-1 or SHA-256 object ID.
pub fn is_commit(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
