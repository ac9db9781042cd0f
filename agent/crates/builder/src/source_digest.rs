//! Identifies the files that a step reads: by content for its cache key, and by version while the
//! step runs.
//!
//! ```text
//! digest, version ─► key ─► not in the cache ─► the step reads the files again ─► the same version? ─► cached under the key
//! ```
//!
//! A context is read in place, so its user may change it between the two reads. The key would then
//! describe different contents than the layer has.

use std::convert::Infallible;
use std::fmt;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;
use std::time::SystemTime;

use nix::sys::stat::{FileStat, SFlag};
use tokio_util::sync::CancellationToken;
use wharfie_archive::Root;
use wharfie_archive::path::file_type;
use wharfie_archive::tarball::{TarEntry, TarKind};
use wharfie_build_input::file_digests::{FileDigests, FileVersion};
use wharfie_dockerfile::ignore::Patterns;
use wharfie_sys::xattrs::Xattrs;

use super::BuildError;
use super::entry::{Entries, SourceKind};
use super::key::{Read, ReadKind};
use super::large_context::{Notice, SizeWatch};
use super::selection::{Found, Selected, Selection};
use super::source::{Source, missing};

#[derive(Clone)]
pub(super) struct SourceDigest {
    /// Digest of the [entries](super::entry) that a copy writes and their contents. Timestamps are
    /// excluded.
    pub(super) content: String,
    /// As [`Source::version`] returns it.
    pub(super) version: Option<SourceVersion>,
}

/// A version that changes whenever the files change, even if the change is undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SourceVersion(blake3::Hash);

impl fmt::Display for SourceVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl Source {
    /// Computes the digest, reading only files whose digests are not cached. `notice` is called if
    /// there is a lot to read.
    pub(super) async fn digest(
        &self,
        read: Read<'_>,
        notice: Option<Notice>,
    ) -> Result<SourceDigest, BuildError> {
        let (digests, walk) = (self.file_digests(), SourceWalk::new(self, read, notice));
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        let is_mounted = read.kind == ReadKind::Mount;
        let kind = self.kind();
        let hashed = self.with_root(move |root, ignored| {
            let mut hasher = SourceHasher {
                hash: Encoder::default(),
                kind,
                entries: Entries::new(kind),
                is_mounted,
                digests: digests.as_deref(),
                cancel: &cancel,
            };
            let version = walk.run(root, ignored, &mut |selected, found| {
                hasher.add(selected, found)
            })?;
            let content = hasher.hash.0.finalize().to_string();
            Ok::<_, io::Error>(SourceDigest {
                content,
                version: digests.map(|_| version),
            })
        });
        hashed.await?.map_err(|error| missing(read.path, error))
    }

    /// Computes the version without reading any content. Returns `None` for layers and for missing
    /// files.
    pub(super) async fn version(
        &self,
        read: Read<'_>,
        notice: Option<Notice>,
    ) -> Option<SourceVersion> {
        if !self.can_change() {
            return None;
        }
        let walk = SourceWalk::new(self, read, notice);
        let version = self.with_root(|root, ignored| walk.run(root, ignored, &mut |_, _| Ok(())));
        version.await.ok()?.ok()
    }

    pub(super) fn can_change(&self) -> bool {
        matches!(self, Self::Directory { .. })
    }

    pub(super) fn kind(&self) -> SourceKind {
        match self {
            Self::Directory { .. } => SourceKind::Context,
            Self::Layers(_) => SourceKind::Layers,
        }
    }

    /// Returns the digest cache, or `None` for layers, whose files have different device numbers
    /// each time.
    pub(super) fn file_digests(&self) -> Option<Arc<FileDigests>> {
        match self {
            Self::Directory { digests, .. } => Some(digests.clone()),
            Self::Layers(_) => None,
        }
    }
}

/// A walk over all files that a step reads from a source.
struct SourceWalk {
    selection: Selection,
    size: SizeWatch,
    can_change: bool,
}

impl SourceWalk {
    fn new(source: &Source, read: Read<'_>, notice: Option<Notice>) -> Self {
        Self {
            selection: Selection::of(read),
            size: SizeWatch::new(notice),
            can_change: source.can_change(),
        }
    }

    fn run(
        mut self,
        root: &Root,
        ignored: &Patterns,
        work: &mut dyn FnMut(&Selected, &Found<'_>) -> io::Result<()>,
    ) -> io::Result<SourceVersion> {
        let mut version = Encoder::default();
        for selected in self.selection.select(root, ignored)? {
            version.bytes(selected.path.as_os_str().as_bytes());
            self.selection
                .visit(root, &selected, ignored, &mut |found| {
                    if self.size.is_large_now(found) {
                        self.size.warn(root, &selected, ignored, &self.selection)?;
                    }
                    if self.can_change {
                        FileVersion::of(&found.stat).wait_for_coarse_clock();
                    }
                    add_version(&mut version, found);
                    work(&selected, found)
                })?;
        }
        Ok(SourceVersion(version.0.finalize()))
    }
}

/// Adds a file to the version. Directory timestamps and sizes are excluded, because ignored files
/// change them too.
fn add_version(version: &mut Encoder, found: &Found<'_>) {
    let stat = &found.stat;
    version.bytes(found.path.as_os_str().as_bytes());
    version.number(stat.st_mode.into());
    if file_type(stat) != SFlag::S_IFDIR {
        version.number(stat.st_dev);
        version.number(stat.st_ino);
        FileVersion::of(stat).add_to(&mut version.0);
    }
}

/// Computes the digest of the files that a step reads from one source.
struct SourceHasher<'a> {
    hash: Encoder,
    kind: SourceKind,
    entries: Entries,
    /// Whether the step sees a selected directory's own metadata. A copy takes only its children.
    is_mounted: bool,
    digests: Option<&'a FileDigests>,
    cancel: &'a CancellationToken,
}

impl SourceHasher<'_> {
    fn add(&mut self, selected: &Selected, found: &Found<'_>) -> io::Result<()> {
        let name = found.path.as_os_str().as_bytes();
        if name.is_empty() {
            // Each selected path is copied separately, so no hard link refers to an earlier path.
            self.entries = Entries::new(self.kind);
            let own_name = selected.path.file_name().unwrap_or_default();
            self.hash.bytes(b"selected");
            self.hash.bytes(own_name.as_bytes());
            // The root of a context is always mounted with mode 755.
            let is_context = matches!(self.kind, SourceKind::Context) && selected.is_root();
            if selected.is_directory && (!self.is_mounted || is_context) {
                return Ok(());
            }
        }
        let Some(entry) = self.entries.describe(found, name.to_vec())? else {
            return Ok(());
        };
        self.hash.bytes(b"entry");
        self.hash.number(found.is_parent.into());
        self.hash.entry(&entry);
        if matches!(entry.kind, TarKind::File { .. }) {
            let read = || content_digest(&self.entries, found, self.cancel);
            let digest = match self.digests {
                Some(digests) => digests.get(&found.stat, SystemTime::now(), read)?,
                None => read()?,
            };
            self.hash.bytes(&digest);
        }
        Ok(())
    }
}

/// Hashes values so that different sequences never have the same bytes: numbers have a fixed width, and everything else is
/// preceded by its length or its kind.
#[derive(Default)]
struct Encoder(blake3::Hasher);

impl Encoder {
    fn number(&mut self, number: u64) {
        self.0.update(&number.to_le_bytes());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0.update(bytes);
    }

    fn xattrs(&mut self, xattrs: &Xattrs) {
        self.number(xattrs.len() as u64);
        for (name, value) in xattrs {
            self.bytes(name);
            self.bytes(value);
        }
    }

    fn entry(&mut self, entry: &TarEntry) {
        // No `..`: a new field must not go unnoticed here.
        let TarEntry {
            name,
            kind,
            mode,
            uid,
            gid,
            modified: _,
            xattrs,
        } = entry;
        let device = |major: u32, minor: u32| (u64::from(major) << 32) | u64::from(minor);
        let (tag, number, target): (u8, u64, &[u8]) = match kind {
            TarKind::File { size } => (b'f', *size, &[]),
            TarKind::Directory => (b'd', 0, &[]),
            TarKind::Symlink { target } => (b'l', 0, target),
            TarKind::HardLink { target } => (b'h', 0, target),
            TarKind::Fifo => (b'p', 0, &[]),
            TarKind::CharDevice { major, minor } => (b'c', device(*major, *minor), &[]),
            TarKind::BlockDevice { major, minor } => (b'b', device(*major, *minor), &[]),
        };
        self.bytes(name);
        self.bytes(target);
        for number in [tag.into(), number, (*mode).into(), *uid, *gid] {
            self.number(number);
        }
        self.xattrs(xattrs);
    }
}

/// Records the digest of a file that was read for another purpose.
pub(super) fn note_content(
    digests: &FileDigests,
    stat: &FileStat,
    xattrs: &Xattrs,
    content: &[u8],
) {
    let digest = || {
        let mut hash = content_hasher(xattrs);
        Ok::<_, Infallible>(*hash.update(content).finalize().as_bytes())
    };
    let Ok(_) = digests.get(stat, SystemTime::now(), digest);
}

/// Returns a hasher for a regular file's digest, which covers its extended attributes and then its
/// content. SHA-256 is not used because it would take longer than the copy.
fn content_hasher(xattrs: &Xattrs) -> blake3::Hasher {
    let mut hash = Encoder::default();
    hash.xattrs(xattrs);
    hash.0
}

fn content_digest(
    entries: &Entries,
    found: &Found<'_>,
    cancel: &CancellationToken,
) -> io::Result<[u8; 32]> {
    /// Chunk size. A canceled build stops after the current chunk.
    const PIECE_BYTES: u64 = 16 << 20;
    let (file, xattrs) = entries.open(found)?;
    let mut content = content_hasher(&xattrs);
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
    async fn trees_that_are_copied_differently_have_different_digests() {
        let scripts = [
            "echo 1 >a; echo 1 >b",
            "echo 1 >a; ln a b",
            "echo 1 >a; echo 1 >b; chmod u+s b",
            "echo 1 >a; echo 1 >b; setcap cap_net_raw+ep b",
            "echo 1 >a; echo 1 >b; setcap cap_net_raw+p b",
            "echo 1 >a; mkfifo b",
            "echo 1 >a; mknod b c 1 3",
            "echo 1 >a; mknod b b 1 3",
            // Without lengths, a target and the next name would run into each other.
            "ln -s x a; ln -s z bc",
            "ln -s xb a; ln -s z c",
        ];
        let mut digests = std::collections::BTreeMap::new();
        for script in scripts {
            let directory = tempfile::tempdir().unwrap();
            let mut shell = std::process::Command::new("sh");
            let status = shell.args(["-ec", script]).current_dir(&directory).status();
            assert!(status.unwrap().success(), "{script}");
            let source = Source::Layers(vec![directory.path().to_owned()]);
            let all = Read {
                source: 0,
                path: ".",
                kind: ReadKind::Copy,
                excludes: &[],
            };
            let digest = source.digest(all, None).await.unwrap().content;
            assert_eq!(digests.insert(digest, script), None, "{script}");
        }
    }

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
        // The kernel's clock for file timestamps has ticks of up to 10 ms.
        std::thread::sleep(std::time::Duration::from_millis(20));
        write("file", "B");
        write("file", "A");
        assert_eq!(digest().await.content, first.content);
        assert_ne!(source.version(all, None).await, first.version);
    }
}
