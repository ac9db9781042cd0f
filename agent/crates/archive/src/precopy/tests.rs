//! Compares a copy in passes with a single exact archive of the final tree.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::fcntl::{FallocateFlags, fallocate};
use proptest::prelude::*;
use proptest::sample::select;
use tempfile::TempDir;

use super::{Sender, receive};
use crate::Root;
use crate::pack::{pack_exactly, settled_before};
use crate::tarball::{TarEntry, Tarball};
use crate::unpack::UnpackError;

struct Copy {
    source: TempDir,
    root: Root,
    sender: Sender,
    stream: Vec<u8>,
}

impl Copy {
    fn new() -> Self {
        Self::below(&std::env::temp_dir())
    }

    fn below(parent: &Path) -> Self {
        let source = tempfile::tempdir_in(parent).unwrap();
        let root = Root::of_host(source.path()).unwrap();
        let sender = Sender::new(&root).unwrap();
        Self {
            source,
            root,
            sender,
            stream: Vec::new(),
        }
    }

    fn pass(&mut self) {
        self.sender.pass(&self.root, &mut self.stream).unwrap();
    }

    /// Checks the copy, and returns the bytes of the last pass.
    #[track_caller]
    fn finish(mut self) -> usize {
        let early = self.stream.len();
        self.sender.finish(&self.root, &mut self.stream).unwrap();
        let (found, expected) = (
            listing(received(&self.stream).unwrap().path()),
            listing(self.source.path()),
        );
        assert_eq!(found, expected);
        self.stream.len() - early
    }
}

fn received(stream: &[u8]) -> Result<TempDir, UnpackError> {
    let [target, pool] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    receive(
        &Root::of_host(target.path()).unwrap(),
        pool.path(),
        stream,
        || Ok(()),
    )?;
    Ok(target)
}

fn listing(directory: &Path) -> Vec<(TarEntry, blake3::Hash)> {
    let mut bytes = Vec::new();
    pack_exactly(&Root::of_host(directory).unwrap(), ".", &mut bytes).unwrap();
    let (mut archive, mut entries) = (Tarball::new(bytes.as_slice()), Vec::new());
    while let Some(entry) = archive.next_entry().unwrap() {
        entries.push((
            entry,
            blake3::Hasher::new()
                .update_reader(&mut archive)
                .unwrap()
                .finalize(),
        ));
    }
    entries
}

/// Waits until a pass trusts the file's change time.
fn let_settle(file: &File) {
    while file.metadata().unwrap().ctime() >= settled_before().unwrap() {
        std::thread::sleep(Duration::from_millis(100));
    }
}

type Name = &'static str;

#[derive(Clone, Copy, Debug)]
enum Edit {
    Write(Name, u64, u64, u8),
    Resize(Name, u64),
    PunchHole(Name, u64, u64),
    Rename(Name, Name),
    Link(Name, Name),
    Symlink(Name),
    Directory(Name),
    Remove(Name),
    Attributes(Name, u8),
}

impl Edit {
    fn any() -> impl Strategy<Value = Self> {
        let name = || select(vec!["a", "b", "@sync", "a/x"]);
        let bytes = || select(vec![0, 1, 4096, 8191, 8192, 8193, 40_000, 300_000]);
        prop_oneof![
            6 => (name(), bytes(), bytes(), 0..3u8).prop_map(|(a, b, c, d)| Self::Write(a, b, c, d)),
            3 => (name(), bytes()).prop_map(|(a, b)| Self::Resize(a, b)),
            2 => (name(), bytes(), bytes()).prop_map(|(a, b, c)| Self::PunchHole(a, b, c)),
            2 => (name(), name()).prop_map(|(a, b)| Self::Rename(a, b)),
            1 => (name(), name()).prop_map(|(a, b)| Self::Link(a, b)),
            1 => name().prop_map(Self::Symlink),
            1 => name().prop_map(Self::Directory),
            2 => name().prop_map(Self::Remove),
            1 => (name(), any::<u8>()).prop_map(|(a, b)| Self::Attributes(a, b)),
        ]
    }

    /// Fails if the edit makes no sense for the current files.
    fn apply(self, directory: &Path) -> io::Result<()> {
        let path = |name| directory.join(name);
        let open = |name| {
            File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .open(path(name))
        };
        match self {
            Self::Write(name, offset, length, byte) => {
                open(name)?.write_all_at(&vec![byte; length as usize], offset)
            }
            Self::Resize(name, size) => open(name)?.set_len(size),
            Self::PunchHole(name, offset, length) => {
                let flags =
                    FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
                Ok(fallocate(open(name)?, flags, offset as i64, length as i64)?)
            }
            Self::Rename(from, to) => fs::rename(path(from), path(to)),
            Self::Link(from, to) => fs::hard_link(path(from), path(to)),
            Self::Symlink(name) => symlink("b", path(name)),
            Self::Directory(name) => fs::create_dir(path(name)),
            Self::Remove(name) => {
                fs::remove_file(path(name)).or_else(|_| fs::remove_dir_all(path(name)))
            }
            Self::Attributes(name, value) => {
                fs::set_permissions(
                    path(name),
                    fs::Permissions::from_mode(0o4700 | u32::from(value)),
                )?;
                xattr::set(path(name), "user.value", &[value])
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn a_copy_in_passes_equals_the_final_tree(
        rounds in proptest::collection::vec(proptest::collection::vec(Edit::any(), 0..12), 1..5),
        is_concurrent: bool,
    ) {
        let mut copy = Copy::new();
        let directory = copy.source.path().to_owned();
        for (number, edits) in rounds.iter().enumerate() {
            let apply = || edits.iter().for_each(|edit| drop(edit.apply(&directory)));
            let is_editing = AtomicBool::new(is_concurrent);
            std::thread::scope(|scope| {
                scope.spawn(|| (0..200).take_while(|_| is_editing.load(Ordering::Relaxed)).for_each(|_| apply()));
                if number > 0 {
                    copy.pass();
                }
                is_editing.store(false, Ordering::Relaxed);
            });
            apply();
        }
        copy.finish();
    }
}

#[test]
fn the_last_pass_has_only_the_changed_blocks() {
    let mut copy = Copy::new();
    let directory = copy.source.path().to_owned();
    let files = ["same", "renamed", "edited"].map(|name| {
        let mut file = File::create(directory.join(name)).unwrap();
        file.write_all(&vec![1; 1 << 20]).unwrap();
        file
    });
    let edited = &files[2];
    let_settle(edited);
    copy.pass();
    let modified = edited.metadata().unwrap().modified().unwrap();
    edited.write_all_at(b"new", 500_000).unwrap();
    edited.set_modified(modified).unwrap();
    fs::rename(directory.join("renamed"), directory.join("other")).unwrap();
    let bytes = copy.finish();
    assert!(bytes < 20 << 10, "{bytes}");
}

/// A write to a page that is already dirty changes no time, and on tmpfs a page never becomes clean.
#[test]
#[allow(unsafe_code)]
fn a_write_through_mmap_is_not_missed() {
    use nix::libc::{MAP_FAILED, MAP_SHARED, PROT_WRITE, mmap};
    use std::os::fd::AsRawFd as _;

    for mut copy in [Copy::new(), Copy::below(Path::new("/dev/shm"))] {
        let file = File::create_new(copy.source.path().join("mapped")).unwrap();
        file.set_len(1).unwrap();
        // SAFETY: The kernel chooses an unused address.
        let page = unsafe {
            mmap(
                std::ptr::null_mut(),
                1,
                PROT_WRITE,
                MAP_SHARED,
                file.as_raw_fd(),
                0,
            )
        };
        assert_ne!(page, MAP_FAILED);
        // SAFETY: The byte stays mapped, and nothing else refers to it.
        let write = |byte: u8| unsafe { page.cast::<u8>().write_volatile(byte) };
        write(1);
        let_settle(&file);
        copy.pass();
        write(2);
        copy.finish();
    }
}

#[test]
fn holes_stay_holes() {
    let mut copy = Copy::new();
    Edit::Write("sparse", 1 << 30, 1, 1)
        .apply(copy.source.path())
        .unwrap();
    copy.pass();
    copy.sender.finish(&copy.root, &mut copy.stream).unwrap();
    let file = fs::metadata(received(&copy.stream).unwrap().path().join("sparse")).unwrap();
    assert!(file.len() > 1 << 30 && file.blocks() < 1000, "{file:?}");
}

#[test]
fn a_stream_that_ends_early_is_refused() {
    let mut copy = Copy::new();
    Edit::Write("a", 0, 2000, 1)
        .apply(copy.source.path())
        .unwrap();
    copy.pass();
    copy.sender.finish(&copy.root, &mut copy.stream).unwrap();
    for length in (0..=copy.stream.len() - 1024).step_by(512) {
        assert!(received(&copy.stream[..length]).is_err(), "{length}");
    }
}

#[test]
fn a_write_during_the_last_pass_fails_the_copy() {
    struct Writer(File);
    impl Write for Writer {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.write_all_at(b"late", 0).map(|()| bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let copy = Copy::new();
    let mut file = File::create(copy.source.path().join("a")).unwrap();
    file.write_all(&vec![1; 1 << 20]).unwrap();
    let_settle(&file);
    let error = copy.sender.finish(&copy.root, Writer(file)).unwrap_err();
    assert!(error.to_string().contains("/a changed"), "{error}");
}
