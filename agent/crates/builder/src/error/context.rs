//! Errors in opening a build context.

use std::io;
use std::path::PathBuf;

use nix::errno::Errno;
use thiserror::Error;
use wharfie_dockerfile::ignore::PatternError;

/// Why a build context cannot be used.
#[derive(Debug, Error)]
pub enum ContextError {
    #[error("the connection that sent the context is closed")]
    Abandoned,
    #[error("no context {0:?}")]
    Unknown(String),
    #[error("cannot open the context {}: {}", .path.display(), .errno.desc())]
    Open { path: PathBuf, errno: Errno },
    #[error("cannot read .dockerignore of {name:?}: {cause}")]
    ReadIgnoreFile { name: String, cause: io::Error },
    #[error("{}, {cause}", .file.display())]
    IgnorePattern { file: PathBuf, cause: PatternError },
}
