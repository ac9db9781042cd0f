//! Build contexts that are not a host directory: repositories, and archives or Dockerfiles from a
//! URL or a stream.
//!
//! ```text
//! https://example.com/app.git#v2:web ─► git ─────────────┐
//! https://example.com/app.tar.gz, standard input ─► tar? ─┼─► a temporary directory with a Dockerfile
//!                                                   text ─┘
//! ```
//!
//! Source: Docker's command line reference, `docker buildx build`, "Build context".

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use tempfile::TempDir;
#[cfg(target_os = "linux")]
use wharfie_archive::Root;
use wharfie_archive::decompress::decompress;
#[cfg(target_os = "linux")]
use wharfie_archive::path::ContainerPath;
use wharfie_archive::tarball::starts_with_header;
#[cfg(target_os = "linux")]
use wharfie_archive::unpack::{TarStream, UnpackOptions, unpack_with};
use wharfie_dockerfile::plan::{RemoteSource, parse_remote};
use wharfie_syntax::source_url::SourceUrl;
use wharfie_sys::tasks;

use crate::error::ReceiveError;
use crate::fetch::{self, SourceCredentials};

/// The files of a fetched or received context. They are removed on drop.
#[derive(Debug)]
pub struct TemporaryContext {
    files: PathBuf,
    _temporary: TempDir,
}

/// Options for fetching a context.
#[derive(Clone, Debug, Default)]
pub struct ContextOptions {
    pub credentials: SourceCredentials,
    pub keep_git_dir: bool,
}

impl ContextOptions {
    /// Returns whether the build arguments ask to keep the main context's `.git` directory.
    pub fn keeps_git_dir(args: &BTreeMap<String, String>) -> bool {
        let value = args.get("BUILDKIT_CONTEXT_KEEP_GIT_DIR");
        value.is_some_and(|value| matches!(value.to_lowercase().as_str(), "1" | "t" | "true"))
    }
}

impl TemporaryContext {
    /// Returns the directory to build.
    pub fn files(&self) -> &Path {
        &self.files
    }

    /// Parses a context URL. `github.com/OWNER/REPOSITORY` is Docker's shorthand for a Git URL.
    pub fn url(text: &str) -> SourceUrl {
        let Some(path) = text.strip_prefix("github.com/") else {
            return SourceUrl::new(text);
        };
        let (repository, rest) = path.split_at(path.find(['?', '#']).unwrap_or(path.len()));
        let repository = repository.trim_end_matches(".git");
        SourceUrl::new(&format!("https://github.com/{repository}.git{rest}"))
    }

    /// Fetches the context at a URL into an empty directory.
    ///
    /// # Errors
    ///
    /// Returns [`ReceiveError`] if the URL is not a context URL or cannot be fetched.
    pub async fn fetch(
        url: &SourceUrl,
        options: &ContextOptions,
        directory: TempDir,
    ) -> Result<Self, ReceiveError> {
        let remote = parse_remote(url.reveal());
        match remote.map_err(ReceiveError::GitQuery)? {
            Some(RemoteSource::Git(mut source)) => {
                source.keep_git_dir |= options.keep_git_dir;
                let files = fetch::clone(&source, &options.credentials, directory.path()).await?;
                Ok(Self {
                    files,
                    _temporary: directory,
                })
            }
            Some(RemoteSource::File(url)) => {
                let received = directory.path().join("received");
                std::fs::create_dir(&received).map_err(failed)?;
                let file = received.join("context");
                fetch::download(&url, None, &options.credentials, &file).await?;
                let content = File::open(file).map_err(failed)?;
                let context = Self::receive(content, directory).await;
                let _ = std::fs::remove_dir_all(received);
                context
            }
            None => Err(ReceiveError::Url(url.clone())),
        }
    }

    /// Unpacks an archive, compressed or not, into an empty directory. Any other content is treated
    /// as a Dockerfile.
    ///
    /// # Errors
    ///
    /// Returns [`ReceiveError`] if the archive is corrupt.
    pub async fn receive(
        content: impl Read + Send + 'static,
        directory: TempDir,
    ) -> Result<Self, ReceiveError> {
        let received = tasks::spawn_blocking(move || {
            let files = directory.path().join("files");
            std::fs::create_dir(&files).map_err(failed)?;
            unpack(content, &files)?;
            Ok(Self {
                files,
                _temporary: directory,
            })
        });
        received.await?
    }
}

fn unpack(content: impl Read + Send, files: &Path) -> Result<(), ReceiveError> {
    let content = decompress(content).map_err(failed)?;
    let mut content = wharfie_archive::reserve::Reader::new(content, files).map_err(failed)?;
    let mut start = Vec::new();
    let read = content.by_ref().take(512).read_to_end(&mut start);
    read.map_err(failed)?;
    let is_archive = starts_with_header(&start)
        || start.get(257..262) == Some(b"ustar")
        || start.first() == Some(&0);
    let mut content = io::Cursor::new(start).chain(content);
    if !is_archive {
        let path = files.join("Dockerfile");
        let written = File::create(path).and_then(|mut file| io::copy(&mut content, &mut file));
        return written.map(drop).map_err(failed);
    }
    unpack_files(content, files)
}

/// Unpacks a tar archive into a directory.
///
/// # Errors
///
/// [`ReceiveError`] if the archive is damaged.
#[cfg(target_os = "linux")]
pub fn unpack_files(content: impl Read, directory: &Path) -> Result<(), ReceiveError> {
    let root = Root::of_host(directory).map_err(failed)?;
    // Users can only create files that they own, and ownership is irrelevant here.
    let user = (nix::unistd::geteuid(), nix::unistd::getegid());
    let options = UnpackOptions {
        owner: Some((user.0.as_raw(), user.1.as_raw())),
        changes_directories: false,
        sets_own_time: true,
        ..UnpackOptions::default()
    };
    let unpacked = unpack_with(
        &root,
        &ContainerPath::new("/"),
        TarStream::new(content),
        options,
    );
    unpacked.map_err(failed)
}

/// Unpacks a tar archive into a directory. The `tar` crate writes nothing outside of it.
#[cfg(not(target_os = "linux"))]
pub fn unpack_files(content: impl Read, directory: &Path) -> Result<(), ReceiveError> {
    let mut archive = tar::Archive::new(content);
    archive.unpack(directory).map_err(failed)?;
    // The checksum of a compressed stream comes after the archive's end marker.
    let rest = io::copy(&mut archive.into_inner(), &mut io::sink());
    rest.map(drop).map_err(failed)
}

fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ReceiveError {
    ReceiveError::Files(error.into())
}

/// A file in a build context exists but cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {name}: {cause}")]
pub struct ContextFileError {
    name: String,
    cause: io::Error,
}

/// Reads a text file in a context, or returns `None` if it does not exist. Symlinks cannot escape the context.
///
/// # Errors
///
/// Returns [`ContextFileError`] if the file cannot be read, or is not a regular file.
pub fn read_context_file(context: &Path, name: &str) -> Result<Option<String>, ContextFileError> {
    read_text(context, Path::new(name)).map_err(|cause| ContextFileError {
        name: name.to_owned(),
        cause,
    })
}

#[cfg(target_os = "linux")]
fn read_text(context: &Path, path: &Path) -> io::Result<Option<String>> {
    Root::of_host(context)?.read_text(path)
}

#[cfg(not(target_os = "linux"))]
fn read_text(context: &Path, path: &Path) -> io::Result<Option<String>> {
    use io::ErrorKind::{NotADirectory, NotFound};

    let context = context.canonicalize()?;
    let file = match wharfie_sys::beneath::resolve(&context, path.strip_prefix("/").unwrap_or(path))
    {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => return Ok(None),
        resolved => resolved?,
    };
    if !file.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    Ok(Some(
        String::from_utf8_lossy(&std::fs::read(file)?).into_owned(),
    ))
}

/// Returns the contents of a Dockerfile and its `.dockerignore`, or `None` if the Dockerfile does not exist.
///
/// # Errors
///
/// Returns [`ContextFileError`] if either file cannot be read. Without its patterns, the build would copy files that
/// the user has excluded.
pub fn read_dockerfile(
    context: &Path,
    name: &str,
) -> Result<Option<(String, String)>, ContextFileError> {
    let Some(text) = read_context_file(context, name)? else {
        return Ok(None);
    };
    let ignore = match read_context_file(context, &format!("{name}.dockerignore"))? {
        Some(ignore) => ignore,
        None => read_context_file(context, ".dockerignore")?.unwrap_or_default(),
    };
    Ok(Some((text, ignore)))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn receive(content: Vec<u8>) -> Result<Option<(String, String)>, ReceiveError> {
        let directory = tempfile::tempdir().unwrap();
        let context = TemporaryContext::receive(io::Cursor::new(content), directory).await?;
        Ok(read_dockerfile(context.files(), "Dockerfile").unwrap())
    }

    #[test]
    fn an_unreadable_ignore_file_is_not_an_empty_one() {
        let context = tempfile::tempdir().unwrap();
        let read = || read_dockerfile(context.path(), "Dockerfile");
        assert_eq!(read().unwrap(), None);
        std::fs::write(context.path().join("Dockerfile"), "FROM a").unwrap();
        std::fs::create_dir(context.path().join(".dockerignore")).unwrap();
        assert_eq!(
            read().unwrap_err().to_string(),
            "cannot read .dockerignore: it is not a regular file"
        );
    }

    #[tokio::test]
    async fn a_stream_is_an_archive_or_a_dockerfile() {
        let mut archive = tar::Builder::new(Vec::new());
        for (name, text) in [("Dockerfile", "FROM a"), (".dockerignore", "x")] {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o644);
            archive
                .append_data(&mut header, name, text.as_bytes())
                .unwrap();
        }
        let archive = archive.into_inner().unwrap();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        io::Write::write_all(&mut gzip, &archive).unwrap();
        let both = Some(("FROM a".to_owned(), "x".to_owned()));
        assert_eq!(receive(gzip.finish().unwrap()).await.unwrap(), both);
        assert_eq!(receive(archive.clone()).await.unwrap(), both);
        let text = Some(("FROM b\n".to_owned(), String::new()));
        assert_eq!(receive(b"FROM b\n".to_vec()).await.unwrap(), text);
        let damaged = receive(archive[..515].to_vec()).await.unwrap_err();
        assert!(
            damaged.to_string().contains("cannot read the files"),
            "{damaged}"
        );
    }
}
