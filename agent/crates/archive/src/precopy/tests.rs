//! Compares a copy in passes with a single exact archive of the final tree.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use proptest::prelude::*;
use tempfile::TempDir;

use super::{Sender, receive};
use crate::Root;
use crate::edits::{Edit, let_settle, listing};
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

#[test]
fn a_file_that_several_threads_compare_is_copied_exactly() {
    let mut copy = Copy::new();
    let mut file = File::create(copy.source.path().join("large")).unwrap();
    file.write_all(&vec![1; 66 << 20]).unwrap();
    copy.pass();
    // These straddle the limits of a share, a window, and the former end.
    for mebibytes in [8, 32, 64, 66] {
        file.write_all_at(b"new", (mebibytes << 20) - 1).unwrap();
    }
    let bytes = copy.finish();
    assert!(bytes < 80 << 10, "{bytes}");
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
