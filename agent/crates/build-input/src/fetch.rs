//! Fetches the sources that `ADD` and build contexts name by URL.
//!
//! | module | what it does |
//! |---|---|
//! | [`download`](mod@download) | downloads a file |
//! | [`git`] | checks out a repository |
//! | [`credentials`] | selects the build secrets that authenticate a request |
//!
//! No error contains the credentials of a URL: see [`SourceUrl`].

use std::io;
use std::path::PathBuf;

use thiserror::Error;
use wharfie_model::scope::Grant;
use wharfie_syntax::source_url::SourceUrl;

mod credentials;
mod download;
mod git;

pub use credentials::SourceCredentials;
pub use download::{Downloaded, download, file_name, receive, request, set_attributes};
pub use git::clone;

/// An error while fetching a source.
#[derive(Debug, Error)]
pub enum FetchError {
    #[error("invalid URL {url}")]
    InvalidUrl {
        url: SourceUrl,
        source: url::ParseError,
    },
    /// `reason` is redacted.
    #[error("cannot fetch {url}: {reason}")]
    Request { url: SourceUrl, reason: String },
    #[error("{url}: invalid response status {status}")]
    Status { url: SourceUrl, status: u16 },
    #[error("{url} redirects to a server that needs `--allow {grant}`")]
    Redirect { url: SourceUrl, grant: Grant },
    #[error("{url}: digest mismatch {actual}: {expected}")]
    Digest {
        url: SourceUrl,
        expected: String,
        actual: String,
    },
    #[error("cannot write {path}")]
    Write { path: PathBuf, source: io::Error },
    #[error("invalid git reference: {url}#{reference}")]
    InvalidReference { url: SourceUrl, reference: String },
    #[error("{url} has no branch, tag or commit {reference}")]
    UnknownReference { url: SourceUrl, reference: String },
    #[error("{url}: expected checksum to match {expected}, got {actual}")]
    Commit {
        url: SourceUrl,
        expected: String,
        actual: String,
    },
    #[error("{url} has no directory {directory:?}")]
    NoDirectory { url: SourceUrl, directory: String },
    #[error("cannot fetch the submodules of {url} (add ?submodules=false to skip them)")]
    Submodules {
        url: SourceUrl,
        source: Box<FetchError>,
    },
    #[error("cannot run git, which is required to fetch repositories")]
    GitNotRun(#[source] io::Error),
    #[error("git timed out after 10 minutes")]
    GitTimeout,
    /// `output` is redacted.
    #[error("git {action}: {output}")]
    Git { action: String, output: String },
}

fn parse_url(url: &SourceUrl) -> Result<url::Url, FetchError> {
    url::Url::parse(url.reveal()).map_err(|source| FetchError::InvalidUrl {
        url: url.clone(),
        source,
    })
}

fn write_error(path: &std::path::Path) -> impl Fn(io::Error) -> FetchError {
    move |source| FetchError::Write {
        path: path.to_owned(),
        source,
    }
}
