//! Confines a thread, so that an escape that a target finds cannot harm the machine. Needs root.
//!
//! The thread and the threads that it starts get their own network, and a small tmpfs as their root:
//!
//! ```text
//! /outside/file    bait for an archive that escapes
//! /work/NAME       the directories of the current input
//! /proc/self/fd    the only part of /proc, whose other links lead back to the real root
//! /shared          libFuzzer's corpus
//! ```

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

const NONE: Option<&str> = None;

thread_local!(static IS_CONFINED: Cell<bool> = const { Cell::new(false) });

/// Confines the calling thread for good. `shared` becomes its working directory.
pub(crate) fn enter(shared: Option<&Path>) {
    unshare(CloneFlags::CLONE_FS | CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET)
        .expect("this target needs root");
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE).unwrap();
    let loopback = Command::new("ip")
        .args(["link", "set", "lo", "up"])
        .status();
    assert!(loopback.unwrap().success());

    let root = std::env::temp_dir();
    let (kind, options) = (Some("tmpfs"), Some("size=256m,nr_inodes=100k"));
    mount(kind, &root, kind, MsFlags::MS_NODEV, options).unwrap();
    for directory in ["outside", "work", "proc/self/fd", "shared"] {
        fs::create_dir_all(root.join(directory)).unwrap();
    }
    fs::write(root.join("outside/file"), "bait").unwrap();
    let bind =
        |from: &Path, to: &str| mount(Some(from), &root.join(to), NONE, MsFlags::MS_BIND, NONE);
    bind(Path::new("/proc/self/fd"), "proc/self/fd").unwrap();
    if let Some(shared) = shared {
        bind(shared, "shared").unwrap();
    }
    nix::unistd::chroot(&root).unwrap();
    std::env::set_current_dir("/shared").unwrap();
    IS_CONFINED.set(true);
}

/// Returns an empty directory. Removes whatever an earlier input left under this name.
pub(crate) fn directory(name: &str) -> PathBuf {
    assert!(IS_CONFINED.get(), "the target must set `needs_sandbox`");
    let path = Path::new("/work").join(name);
    if path.exists() {
        fs::remove_dir_all(&path).unwrap();
    }
    fs::create_dir(&path).unwrap();
    path
}

/// Runs `action`, and asserts that it changes nothing outside `destination`.
pub(crate) fn writing_only_to<T>(destination: &Path, action: impl FnOnce() -> T) -> T {
    let before = surroundings(destination);
    let result = action();
    assert_eq!(surroundings(destination), before, "a write has escaped");
    result
}

/// Describes every file that an escape reaches first. Any change to a file changes its `ctime`.
fn surroundings(destination: &Path) -> Vec<(PathBuf, [i64; 4])> {
    let entries = ["/", "/outside", "/work"].map(|path| fs::read_dir(path).unwrap());
    let paths = entries.into_iter().flatten().map(|it| it.unwrap().path());
    paths
        .filter(|path| path != destination && path != Path::new("/shared"))
        .map(|path| {
            let file = path.symlink_metadata().unwrap();
            let links = file.nlink().cast_signed();
            let state = [file.ctime(), file.ctime_nsec(), file.mode().into(), links];
            (path, state)
        })
        .collect()
}
