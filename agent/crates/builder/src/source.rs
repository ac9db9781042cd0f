//! The files that a step reads: a directory of the host, or the layers of a stage or image.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use wharfie_archive::Root;
use wharfie_build_input::file_digests::FileDigests;
use wharfie_dockerfile::ignore::Patterns;
use wharfie_runtime::files::with_layers;
use wharfie_sys::tasks;

use super::BuildError;
use super::error::{ContextError, FileError};

/// The source of the files of a step.
#[derive(Clone, Debug)]
pub(super) enum Source {
    /// A directory of the host, without the ignored files.
    Directory {
        path: PathBuf,
        ignored: Arc<Patterns>,
        digests: Arc<FileDigests>,
        /// Removes the directory when the last clone is dropped.
        temporary: Option<Arc<tempfile::TempDir>>,
    },
    /// The files of a stage or image, as its layers, topmost first.
    Layers(Vec<PathBuf>),
}

impl Source {
    /// Runs `work` on the source's files, in another thread.
    pub(super) async fn with_root<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Root, &Patterns) -> T + Send + 'static,
    ) -> Result<T, BuildError> {
        match self {
            Self::Directory {
                path,
                ignored,
                temporary,
                ..
            } => {
                let (path, ignored) = (path.clone(), ignored.clone());
                let kept = temporary.clone();
                let done = tasks::spawn_blocking(move || {
                    let _kept = kept;
                    let root = Root::of_host(&path).map_err(|errno| ContextError::Open {
                        path: path.clone(),
                        errno,
                    })?;
                    Ok(work(&root, &ignored))
                });
                done.await?
            }
            Self::Layers(layers) => {
                let layers = layers.clone();
                Ok(with_layers(layers, move |root| work(root, &Patterns::default())).await?)
            }
        }
    }
}

pub(super) fn missing(path: &str, error: io::Error) -> BuildError {
    if error.kind() == io::ErrorKind::NotFound {
        let path = format!("/{}", path.trim_start_matches('/'));
        return FileError::NotFound(path).into();
    }
    if error.raw_os_error() == Some(libc::ENOLINK) {
        return FileError::DanglingLink(path.to_owned()).into();
    }
    FileError::Read {
        path: path.to_owned(),
        cause: error,
    }
    .into()
}
