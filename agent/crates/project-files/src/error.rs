//! Why a project's files do not reach their node.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action} {}", path.display())]
    File {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("the upload of the project's files has stopped")]
    Transfer(#[source] io::Error),
    #[error("cannot ask Git which files it tracks in {}: {reason}", path.display())]
    Git { path: PathBuf, reason: String },
    #[error("cannot send {}, which is neither a file nor a directory", .0.display())]
    Special(PathBuf),
    #[error(
        "cannot send {}, which a symbolic link connects with another mounted path: mount the link's target instead",
        .0.display()
    )]
    Linked(PathBuf),
    #[error("`{}` is not a valid name for a file of the project", .0.display())]
    InvalidName(PathBuf),
    #[error("{} has changed during the upload: run the command again", .0.display())]
    Changed(PathBuf),
}

impl Error {
    pub(crate) fn of<E: Into<io::Error>>(
        action: &'static str,
        path: &Path,
    ) -> impl FnOnce(E) -> Self {
        move |source| Self::File {
            action,
            path: path.to_owned(),
            source: source.into(),
        }
    }
}
