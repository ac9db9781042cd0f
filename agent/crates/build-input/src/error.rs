//! Why the inputs of a build cannot be used.
//!
//! Each message includes its cause, because clients receive a single line.

use std::error::Error;

use thiserror::Error;
use tokio::task::JoinError;
use wharfie_dockerfile::ignore::PatternError;
use wharfie_dockerfile::plan::InvalidGitQuery;
use wharfie_dockerfile::problem::Problem;
use wharfie_dockerfile::{Dockerfile, diagnostics};
use wharfie_image::platform::PlatformError;
use wharfie_syntax::diagnostic::{Color, render_all};
use wharfie_syntax::source_url::SourceUrl;
use wharfie_sys::error_chain::ErrorChain;

use crate::fetch::FetchError;

/// An error in the Dockerfile or the options of a build request.
#[derive(Debug, Error)]
pub enum InvalidRequest {
    #[error("{message}")]
    Dockerfile { message: String, detail: String },
    #[error(".dockerignore, {0}")]
    IgnorePattern(PatternError),
    #[error("{0}")]
    Platform(PlatformError),
    #[error("a build cannot join the network {0:?}: use default, none or host")]
    Network(String),
}

impl InvalidRequest {
    /// Builds the error for an invalid Dockerfile. The message is BuildKit's line for the first
    /// problem, and the detail shows all problems.
    pub fn dockerfile(file: &Dockerfile, problems: &[Problem]) -> Self {
        let first = problems.iter().min_by_key(|problem| problem.range.start);
        let message = first.map_or_else(String::new, |problem| {
            let (line, _) = file.lines(&problem.range);
            format!(
                "dockerfile parse error on line {line}: {}",
                problem.message()
            )
        });
        let detail = render_all(&diagnostics(file, problems), Color::Plain);
        Self::Dockerfile { message, detail }
    }

    /// Returns the Dockerfile's problems with their source lines, or nothing for another error.
    pub fn detail(&self) -> &str {
        match self {
            Self::Dockerfile { detail, .. } => detail,
            Self::IgnorePattern(_) | Self::Platform(_) | Self::Network(_) => "",
        }
    }
}

/// An error while fetching or unpacking a build context.
#[derive(Debug, Error)]
pub enum ReceiveError {
    #[error("{0}")]
    GitQuery(InvalidGitQuery),
    #[error("{0} is neither a git repository nor an http or https URL")]
    Url(SourceUrl),
    #[error("{}", ErrorChain(.0))]
    Fetch(FetchError),
    #[error("cannot read the files: {}", ErrorChain(.0.as_ref()))]
    Files(Box<dyn Error + Send + Sync>),
    /// A blocking task panicked, or the process is shutting down.
    #[error(transparent)]
    Task(#[from] JoinError),
}

impl From<FetchError> for ReceiveError {
    fn from(error: FetchError) -> Self {
        Self::Fetch(error)
    }
}
