//! Errors in reading and writing the files of a step.

use std::io;
use std::path::PathBuf;

use nix::errno::Errno;
use thiserror::Error;
use wharfie_archive::unpack::UnpackError;
use wharfie_sys::error_chain::ErrorChain;

/// Why files cannot be copied, mounted or packed.
#[derive(Debug, Error)]
pub enum FileError {
    /// Uses BuildKit's wording, which users search for.
    #[error("failed to compute cache key: {0:?}: not found")]
    NotFound(String),
    #[error(
        "{0:?} matches a symbolic link whose target is missing or ignored: remove the link, or add it to .dockerignore"
    )]
    DanglingLink(String),
    #[error("cannot copy to {0}: too many levels of symbolic links")]
    LinkLoop(String),
    #[error("cannot read {path}: {cause}")]
    Read { path: String, cause: io::Error },
    #[error("cannot read {path} for the SBOM: {cause}")]
    PackageDatabase { path: String, cause: io::Error },
    #[error("cannot read the files to copy: {0}")]
    ReadSource(io::Error),
    #[error("cannot read the files of the step: {0}")]
    ReadChanges(io::Error),
    /// `--chown` names a user, and the image has no passwd file. Uses BuildKit's wording.
    #[error("invalid user index: -1")]
    NoAccounts,
    #[error("cannot copy to non-directory: {}", .0.display())]
    NotADirectory(PathBuf),
    #[error("cannot create {}: {}", .path.display(), .errno.desc())]
    CreateParent { path: PathBuf, errno: Errno },
    #[error("cannot create the working directory: {}", .0.desc())]
    CreateWorkingDirectory(Errno),
    #[error("cannot create a temporary directory: {0}")]
    CreateTemporaryDirectory(io::Error),
    #[error("cannot set the time of a directory: {}", .0.desc())]
    SetTime(Errno),
    #[error("cannot set the mode of a directory: {}", .0.desc())]
    SetMode(Errno),
    #[error("{0}")]
    Write(io::Error),
    #[error("{}", ErrorChain(.0))]
    Unpack(UnpackError),
    #[error("cannot pack the files: {0}")]
    Pack(io::Error),
}
