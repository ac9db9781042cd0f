//! References to remote Compose files, in `-f`, `include` and `extends`.
//!
//! | reference | source |
//! |---|---|
//! | `oci://HOST/NAME:TAG` | an OCI artifact in a registry |
//! | `https://….git`, `ssh://…`, `git://…`, `git@HOST:PATH`, `github.com/NAME` | a Git repository |
//!
//! `#REF:PATH` after a repository selects a branch, tag or commit, and a file or directory; both are
//! optional. This module only parses: [`Files::fetch`](super::Files::fetch) does the fetching.
//!
//! Source: Docker Compose 2.40, `pkg/remote`; BuildKit, `util/gitutil`.

use std::path::{Component, Path, PathBuf};

use thiserror::Error;

/// A remote Compose file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remote {
    /// An OCI artifact, identified by an image-style reference.
    Artifact(String),
    Git(Repository),
}

/// A revision of a Git repository, and a path in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repository {
    /// The URL for `git`.
    pub url: String,
    /// A branch, tag or commit; `None` means the default branch.
    pub revision: Option<String>,
    /// A file or directory, relative to the repository root; empty for the root.
    pub path: PathBuf,
}

/// A fetched Compose file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    pub file: PathBuf,
    /// The fetched directory; the file may only refer to files inside it.
    pub root: PathBuf,
}

/// An invalid reference to a remote file.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RemoteError {
    #[error("`{text}` is neither a Git repository nor a registry artifact")]
    Unsupported { text: String },
    #[error("`{revision}` is not the name of a branch, a tag or a commit")]
    Revision { revision: String },
    #[error("`{path}` is outside the repository")]
    Path { path: String },
}

/// A failure to fetch a remote file, with a hint on how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{message}")]
pub struct FetchError {
    pub message: String,
    pub hint: Option<String>,
}

impl From<RemoteError> for FetchError {
    fn from(error: RemoteError) -> Self {
        let hint = match error {
            RemoteError::Unsupported { .. } => Some(
                "write `https://….git`, `git@HOST:PATH` or `oci://HOST/NAME:TAG`, or the path of a file"
                    .to_owned(),
            ),
            RemoteError::Revision { .. } | RemoteError::Path { .. } => None,
        };
        Self {
            message: error.to_string(),
            hint,
        }
    }
}

impl Remote {
    /// Parses a reference; returns `None` for the path of a local file.
    ///
    /// # Errors
    ///
    /// Returns [`RemoteError`] for other kinds of URLs, and for revisions and paths that are unsafe to pass
    /// to `git`.
    pub fn parse(text: &str) -> Result<Option<Self>, RemoteError> {
        if let Some(reference) = text.strip_prefix("oci://") {
            return Ok(Some(Self::Artifact(reference.to_owned())));
        }
        let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
        let url = if let Some((scheme, rest)) = url.split_once("://") {
            if !is_git_url(scheme, rest) {
                let text = text.to_owned();
                return Err(RemoteError::Unsupported { text });
            }
            url.to_owned()
        } else if is_scp_url(url) {
            url.to_owned()
        } else if url.starts_with("github.com/") {
            format!("https://{url}")
        } else {
            return Ok(None);
        };
        let (revision, path) = fragment.split_once(':').unwrap_or((fragment, ""));
        Ok(Some(Self::Git(Repository {
            url,
            revision: parse_revision(revision)?,
            path: parse_path(path)?,
        })))
    }
}

/// Returns whether the string is the URL of a remote source (a repository or a file) rather than a
/// local path.
pub fn is_remote(text: &str) -> bool {
    text.contains("://") || text.starts_with("git@") || text.starts_with("github.com/")
}

fn is_git_url(scheme: &str, rest: &str) -> bool {
    match scheme {
        "git" | "ssh" => true,
        // Other URLs are web pages.
        "http" | "https" => {
            let path = rest.split('?').next().unwrap_or_default();
            path.ends_with(".git")
        }
        _ => false,
    }
}

/// Returns whether the URL uses ssh's `USER@HOST:PATH` notation.
fn is_scp_url(url: &str) -> bool {
    let Some((user, rest)) = url.split_once('@') else {
        return false;
    };
    let Some((host, path)) = rest.split_once(':') else {
        return false;
    };
    let has_only = |text: &str, punctuation: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || punctuation.contains(c);
        !text.is_empty() && text.chars().all(is_allowed) && !text.starts_with('-')
    };
    has_only(user, "-_") && has_only(host, "-.") && !path.is_empty()
}

/// Parses a revision, rejecting any that `git` could mistake for an option or a range.
fn parse_revision(text: &str) -> Result<Option<String>, RemoteError> {
    if text.is_empty() {
        return Ok(None);
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-/+@".contains(c);
    if text.starts_with('-') || text.contains("..") || !text.chars().all(is_allowed) {
        let revision = text.to_owned();
        return Err(RemoteError::Revision { revision });
    }
    Ok(Some(text.to_owned()))
}

fn parse_path(text: &str) -> Result<PathBuf, RemoteError> {
    let relative = Path::new(text.trim_start_matches('/'));
    let is_inside = relative
        .components()
        .all(|component| matches!(component, Component::Normal(_) | Component::CurDir));
    if !is_inside {
        let path = text.to_owned();
        return Err(RemoteError::Path { path });
    }
    Ok(relative.to_owned())
}

#[cfg(test)]
mod tests;
