//! Identifies the files that a step reads: by their content for its cache key, and by their version for the time of the step.
//!
//!     digest, version ─► key ─► not in the cache ─► the step reads the files again ─► the same version? ─► cached under the key
//!
//! A context is read in place, so its user may change it between the two readings. The key would then name other contents than
//! the layer has.

use std::convert::Infallible;
use std::fmt;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;
use std::time::SystemTime;

use nix::sys::stat::{FileStat, SFlag};
use scheduler::dockerfile::ignore::Patterns;
use scheduler::sha256::Sha256;
use tokio_util::sync::CancellationToken;

use super::BuildError;
use super::copy::{Source, missing};
use super::file_digests::{FileDigests, FileVersion};
use super::key::{Read, ReadKind};
use super::large_context::{Notice, SizeWatch};
use super::selection::{Found, Selected, Selection};
use crate::drivers::container::files::Root;
use crate::drivers::container::files::path::file_type;

#[derive(Clone)]
pub(super) struct SourceDigest {
    /// Of names, contents, modes and links. Times do not count, nor the owners of a directory of the host.
    pub(super) content: String,
    /// As [`Source::version`] returns it.
    pub(super) version: Option<SourceVersion>,
}

/// Changes with every change of the files, also with one that is undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SourceVersion(blake3::Hash);

impl fmt::Display for SourceVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl Source {
    /// Reads the files, as far as their digests are not known. `notice` is told if there is very much to read.
    pub(super) async fn digest(
        &self,
        read: Read<'_>,
        notice: Option<Notice>,
    ) -> Result<SourceDigest, BuildError> {
        let (digests, walk) = (self.file_digests(), SourceWalk::new(read, notice));
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        // A directory of a context is mounted as a copy, which does not have its mode.
        let shows_own_mode = read.kind == ReadKind::Mount && !self.can_change();
        let hashed = self.with_root(move |root, ignored| {
            let mut hash = Sha256::new();
            let version = walk.run(root, ignored, &mut |selected, found| {
                if found.path.as_os_str().is_empty() {
                    hash.update(selected.path.file_name().unwrap_or_default().as_bytes());
                    if shows_own_mode {
                        hash.update(found.stat.st_mode.to_le_bytes());
                    }
                }
                add_content(&mut hash, found, digests.as_deref(), &cancel)
            })?;
            Ok::<_, io::Error>(SourceDigest {
                content: hex::encode(hash.finalize()),
                version: digests.map(|_| version),
            })
        });
        hashed.await?.map_err(|error| missing(read.path, &error))
    }

    /// Reads no content. `None` for layers, and for files that are missing.
    pub(super) async fn version(
        &self,
        read: Read<'_>,
        notice: Option<Notice>,
    ) -> Option<SourceVersion> {
        if !self.can_change() {
            return None;
        }
        let walk = SourceWalk::new(read, notice);
        let version = self.with_root(|root, ignored| walk.run(root, ignored, &mut |_, _| Ok(())));
        version.await.ok()?.ok()
    }

    pub(super) fn can_change(&self) -> bool {
        matches!(self, Self::Directory { .. })
    }

    /// `None` for layers: their files have other device numbers each time.
    pub(super) fn file_digests(&self) -> Option<Arc<FileDigests>> {
        match self {
            Self::Directory { digests, .. } => Some(digests.clone()),
            Self::Layers(_) => None,
        }
    }
}

/// A visit to all files that a step reads of a source.
struct SourceWalk {
    selection: Selection,
    size: SizeWatch,
}

impl SourceWalk {
    fn new(read: Read<'_>, notice: Option<Notice>) -> Self {
        Self {
            selection: Selection::of(read),
            size: SizeWatch::new(notice),
        }
    }

    fn run(
        mut self,
        root: &Root,
        ignored: &Patterns,
        work: &mut dyn FnMut(&Selected, &Found<'_>) -> io::Result<()>,
    ) -> io::Result<SourceVersion> {
        let mut version = blake3::Hasher::new();
        for selected in self.selection.select(root, ignored)? {
            version.update(selected.path.as_os_str().as_bytes());
            self.selection
                .visit(root, &selected, ignored, &mut |found| {
                    if self.size.is_large_now(found) {
                        self.size.warn(root, &selected, ignored, &self.selection)?;
                    }
                    add_version(&mut version, found);
                    work(&selected, found)
                })?;
        }
        Ok(SourceVersion(version.finalize()))
    }
}

/// The times and sizes of directories do not count: files that the context ignores change them too.
fn add_version(version: &mut blake3::Hasher, found: &Found<'_>) {
    let stat = &found.stat;
    version.update(found.path.as_os_str().as_bytes());
    version.update(&[0]).update(&stat.st_mode.to_le_bytes());
    if file_type(stat) != SFlag::S_IFDIR {
        version.update(&stat.st_dev.to_le_bytes());
        version.update(&stat.st_ino.to_le_bytes());
        FileVersion::of(stat).add_to(version);
    }
}

/// Adds a file to a digest. The owners count in layers, of which no digests are known.
fn add_content(
    hash: &mut Sha256,
    found: &Found<'_>,
    digests: Option<&FileDigests>,
    cancel: &CancellationToken,
) -> io::Result<()> {
    let kind = file_type(&found.stat);
    hash.update(found.path.as_os_str().as_bytes());
    hash.update([0]);
    // The mode of the copied directory itself is not copied.
    if !(found.path.as_os_str().is_empty() && kind == SFlag::S_IFDIR) {
        hash.update(found.stat.st_mode.to_le_bytes());
    }
    if digests.is_none() {
        hash.update(found.stat.st_uid.to_le_bytes());
        hash.update(found.stat.st_gid.to_le_bytes());
    }
    match kind {
        SFlag::S_IFREG => {
            let read = || content_digest(found, cancel);
            hash.update(match digests {
                Some(digests) => digests.get(&found.stat, SystemTime::now(), read)?,
                None => read()?,
            });
        }
        SFlag::S_IFLNK => hash.update(found.link_target()?.as_os_str().as_bytes()),
        SFlag::S_IFCHR | SFlag::S_IFBLK => hash.update(found.stat.st_rdev.to_le_bytes()),
        _ => {}
    }
    Ok(())
}

/// Notes the digest of a file that was read for another purpose.
pub(super) fn note_content(digests: &FileDigests, stat: &FileStat, content: &[u8]) {
    let digest = || Ok::<_, Infallible>(*blake3::hash(content).as_bytes());
    let Ok(_) = digests.get(stat, SystemTime::now(), digest);
}

/// Not SHA-256, which would take longer than the copy. The digest never leaves the host.
fn content_digest(found: &Found<'_>, cancel: &CancellationToken) -> io::Result<[u8; 32]> {
    /// A cancelled build ends after one such piece.
    const PIECE_BYTES: u64 = 16 << 20;
    let (file, mut content) = (found.open()?, blake3::Hasher::new());
    while !cancel.is_cancelled() {
        let mut piece = (&file).take(PIECE_BYTES);
        content.update_reader(&mut piece)?;
        if piece.limit() > 0 {
            return Ok(*content.finalize().as_bytes());
        }
    }
    Err(io::Error::other("the build was cancelled"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn the_version_shows_an_undone_change_but_no_ignored_file() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
        let source = Source::Directory {
            path: directory.path().to_owned(),
            ignored: Arc::new(Patterns::new(["*.log"])),
            digests: Arc::default(),
            temporary: None,
        };
        let all = Read {
            source: 0,
            path: ".",
            kind: ReadKind::Copy,
            excludes: &[],
        };
        let digest = async || source.digest(all, None).await.unwrap();
        write("file", "A");
        let first = digest().await;
        write("build.log", "text");
        assert!(first.version.is_some());
        assert_eq!(source.version(all, None).await, first.version);
        // The kernel's clock for files has ticks of up to 10 ms.
        std::thread::sleep(std::time::Duration::from_millis(20));
        write("file", "B");
        write("file", "A");
        assert_eq!(digest().await.content, first.content);
        assert_ne!(source.version(all, None).await, first.version);
    }
}
