//! Passes files from the thread that finds them to the thread that writes them.
//!
//! ```text
//! source: visit, read small files ─► batches of entries ─► sandbox: create, write the content, set owner, mode and timestamp
//! ```
//!
//! The threads have different mounts, but open files work in both. Creating files is the slower
//! side, so the sender does as much of the work as it can.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _, Take, Write as _};
use std::iter::Flatten;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender, sync_channel};

use nix::sys::stat::FileStat;
use wharfie_archive::tarball::{TarEntry, TarKind};
use wharfie_archive::unpack::{Archive, UnpackError};
use wharfie_build_input::file_digests::FileDigests;
use wharfie_image::DeferredContents;

use super::chmod::changed_mode;
use super::entry::{Entries, SourceKind};
use super::selection::Found;
use super::source_digest::note_content;

/// Number of entries per batch. One thread wakes the other once per batch.
const BATCH_LEN: usize = 32;
/// Number of queued batches. Their files are open or in memory.
const QUEUE_LEN: usize = 2;
/// The sender reads files up to this size.
const SMALL_FILE_BYTES: u64 = 32 << 10;

/// The owner and mode that copied files get (`--chown`, `--chmod`).
#[derive(Clone)]
pub(super) struct Attributes {
    pub(super) owner: Option<(u32, u32)>,
    pub(super) mode: Option<String>,
}

type Batch = Vec<(TarEntry, Content)>;

enum Content {
    Bytes(Vec<u8>),
    Open(Take<File>),
    /// A hole of this size is a placeholder for the content.
    Deferred(u64),
    /// A directory that is sent only because something under it is.
    Parent,
}

impl Default for Content {
    fn default() -> Self {
        Self::Bytes(Vec::new())
    }
}

/// Creates a transfer channel. If `deferred` is set, large files are added to it, and their target
/// paths must not contain symlinks. `digests` receives the digests of small files.
pub(super) fn channel(
    source: SourceKind,
    attributes: Attributes,
    deferred: Option<DeferredContents>,
    digests: Option<Arc<FileDigests>>,
) -> (Sender, SentFiles) {
    let (batch_tx, batch_rx) = sync_channel(QUEUE_LEN);
    let sender = Sender {
        batch_tx,
        batch: Vec::new(),
        deferred,
        digests,
        attributes,
        entries: Entries::new(source),
    };
    let files = SentFiles {
        entries: batch_rx.into_iter().flatten(),
        content: Content::default(),
    };
    (sender, files)
}

pub(super) struct Sender {
    batch_tx: SyncSender<Batch>,
    batch: Batch,
    deferred: Option<DeferredContents>,
    digests: Option<Arc<FileDigests>>,
    attributes: Attributes,
    entries: Entries,
}

impl Sender {
    /// Sends a file to its path under `target`. The selected directory itself already exists there
    /// and keeps its owner and mode.
    pub(super) fn send(&mut self, found: &Found<'_>, target: &Path) -> io::Result<()> {
        let is_top = found.path.as_os_str().is_empty();
        let path = if is_top {
            target.to_owned()
        } else {
            target.join(found.path)
        };
        let name = path.into_os_string().into_vec();
        let Some(mut entry) = self.entries.describe(found, name)? else {
            return Ok(());
        };
        let is_directory = entry.kind == TarKind::Directory;
        entry.mode = changed_mode(entry.mode, self.attributes.mode.as_deref(), is_directory);
        if let Some((uid, gid)) = self.attributes.owner {
            (entry.uid, entry.gid) = (uid.into(), gid.into());
        }
        let content = match entry.kind {
            TarKind::Directory if is_top => return Ok(()),
            TarKind::CharDevice { major: 0, minor: 0 } => {
                let name = String::from_utf8_lossy(&entry.name);
                let reason =
                    format!("{name:?} is device 0:0, which marks a deleted file in a layer");
                return Err(io::Error::other(reason));
            }
            TarKind::File { size } => {
                let file;
                (file, entry.xattrs) = self.entries.open(found)?;
                self.content(file.take(size), &entry, &found.stat)?
            }
            _ if found.is_parent => Content::Parent,
            _ => Content::default(),
        };
        self.batch.push((entry, content));
        if self.batch.len() == BATCH_LEN {
            self.flush()?;
        }
        Ok(())
    }

    /// Sends the last entries, and returns what was deferred.
    pub(super) fn finish(mut self) -> io::Result<Option<DeferredContents>> {
        self.flush()?;
        Ok(self.deferred)
    }

    fn flush(&mut self) -> io::Result<()> {
        // If the receiver is gone, it reports its own error.
        let sent = self.batch_tx.send(std::mem::take(&mut self.batch));
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn content(
        &mut self,
        mut file: Take<File>,
        entry: &TarEntry,
        stat: &FileStat,
    ) -> io::Result<Content> {
        let size = file.limit();
        if size <= SMALL_FILE_BYTES {
            let mut bytes = Vec::with_capacity(size as usize);
            file.read_to_end(&mut bytes)?;
            if let Some(digests) = &self.digests {
                note_content(digests, stat, &entry.xattrs, &bytes);
            }
            return Ok(Content::Bytes(bytes));
        }
        let has_set_id = entry.mode & (libc::S_ISUID | libc::S_ISGID) != 0;
        let is_plain = stat.st_nlink == 1 && !has_set_id && entry.xattrs.is_empty();
        match &mut self.deferred {
            Some(deferred) if is_plain && deferred.has_room_for(size) => {
                let path = Path::new(OsStr::from_bytes(&entry.name));
                let name = path.strip_prefix("/").unwrap_or(path);
                deferred.insert(name.to_owned(), file.into_inner());
                Ok(Content::Deferred(size))
            }
            Some(_) | None => Ok(Content::Open(file)),
        }
    }
}

/// The files of a [`Sender`], to be written.
pub(super) struct SentFiles {
    entries: Flatten<mpsc::IntoIter<Batch>>,
    content: Content,
}

impl Archive for SentFiles {
    fn next_entry(&mut self) -> Result<Option<TarEntry>, UnpackError> {
        // The sender reports its own errors.
        let Some((entry, content)) = self.entries.next() else {
            return Ok(None);
        };
        self.content = content;
        Ok(Some(entry))
    }

    fn copy_content(&mut self, file: &mut File) -> io::Result<u64> {
        match std::mem::take(&mut self.content) {
            Content::Bytes(bytes) => file.write_all(&bytes).map(|()| bytes.len() as u64),
            Content::Open(mut source) => io::copy(&mut source, file),
            Content::Deferred(size) => file.set_len(size).map(|()| size),
            Content::Parent => Ok(0),
        }
    }

    fn is_parent(&self) -> bool {
        matches!(self.content, Content::Parent)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

    use nix::sys::stat::SFlag;
    use wharfie_dockerfile::ignore::Patterns;

    use super::super::selection::{Selected, Selection};
    use super::*;
    use wharfie_archive::Root;
    use wharfie_archive::path::ContainerPath;
    use wharfie_archive::unpack::{UnpackOptions, unpack_with};
    use wharfie_sys::xattrs::CAPABILITY;

    #[test]
    fn files_keep_links_capabilities_times_and_devices_and_get_owner_and_mode() {
        let (source, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let file = source.path().join("d/file");
        std::fs::create_dir(source.path().join("d")).unwrap();
        std::fs::write(&file, "text").unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o4711)).unwrap();
        std::fs::hard_link(&file, source.path().join("second")).unwrap();
        std::os::unix::fs::symlink("d/file", source.path().join("link")).unwrap();
        let null = nix::sys::stat::makedev(1, 3);
        let mode = nix::sys::stat::Mode::from_bits_truncate(0o600);
        nix::sys::stat::mknod(&source.path().join("null"), SFlag::S_IFCHR, mode, null).unwrap();
        // `cap_net_raw+ep`, revision 2: see capabilities(7).
        let capability = [1, 0, 0, 2, 0, 32, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        xattr::set(&file, CAPABILITY, &capability).unwrap();
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_millis(1_700_000_000_250);
        File::open(&file).unwrap().set_modified(time).unwrap();

        let (mut sender, files) = channel(
            SourceKind::Context,
            Attributes {
                owner: Some((5, 6)),
                mode: Some("g+w".into()),
            },
            None,
            None,
        );
        let root = Root::of_host(source.path()).unwrap();
        let sending = std::thread::spawn(move || {
            let none = Patterns::default();
            Selection::default().visit(&root, &Selected::root(), &none, &mut |found| {
                sender.send(found, Path::new("/into"))
            })?;
            sender.finish()
        });
        let root = Root::of_host(target.path()).unwrap();
        let options = UnpackOptions::default();
        unpack_with(&root, &ContainerPath::new("/"), files, options).unwrap();
        sending.join().unwrap().unwrap();

        let into = target.path().join("into");
        let copied = std::fs::metadata(into.join("d/file")).unwrap();
        assert_eq!(std::fs::read(into.join("link")).unwrap(), b"text");
        assert_eq!((copied.uid(), copied.gid(), copied.nlink()), (5, 6, 2));
        assert_eq!(copied.mode() & 0o7777, 0o4731);
        assert_eq!((copied.mtime(), copied.mtime_nsec()), (1_700_000_000, 0));
        let kept = xattr::get(into.join("second"), CAPABILITY).unwrap();
        assert_eq!(kept.as_deref(), Some(&capability[..]));
        let device = std::fs::metadata(into.join("null")).unwrap();
        assert_eq!((device.rdev(), device.uid()), (null, 5));
    }
}
