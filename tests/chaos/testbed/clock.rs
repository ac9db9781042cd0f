//! A wall clock for one host. Time namespaces cannot shift the wall clock, so the host's
//! `/etc/ld.so.preload` loads `clock.c` instead.
//!
//! The node, its helper processes and the commands on the host see a jump. The monotonic clock, the
//! kernel's timestamps (files, timers, connection tracking) and the containers do not. A statically
//! linked wharfie would not see it either, which [`Testbed`](super::Testbed) checks.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, symlink};
use std::path::{Path, PathBuf};

use crate::support::Host;

pub(crate) struct Clock {
    offset: File,
    /// The files that are added to the host's `/etc`.
    etc: PathBuf,
}

impl Clock {
    /// Compiles the library, and returns its path.
    pub(super) fn library(host: &Host) -> PathBuf {
        let (source, library) = (host.path("clock.c"), host.path("clock.so"));
        fs::write(&source, include_str!("clock.c")).unwrap();
        let (from, to) = (source.display(), library.display());
        (host.shell(&format!("gcc -shared -fPIC -o {to} {from}"))).succeeds();
        library
    }

    pub(super) fn new(host: &Host, library: &Path) -> Self {
        let (etc, offset) = (host.path("etc"), host.path("clock-offset"));
        fs::create_dir(&etc).unwrap();
        let preload = format!("{}\n", library.display());
        fs::write(etc.join("ld.so.preload"), preload).unwrap();
        // The layers of an overlay must not change while it is mounted.
        symlink(&offset, etc.join("clock-offset")).unwrap();
        let offset = File::create(offset).unwrap();
        let clock = Self { offset, etc };
        clock.set(0);
        clock
    }

    /// Returns the shell command that puts the clock into effect on a host that has just booted.
    pub(super) fn mount_command(&self) -> String {
        let etc = self.etc.display();
        format!("mount -t overlay -o lowerdir={etc}:/etc etc /etc")
    }

    /// Sets the clock this many seconds ahead of the real time.
    pub(crate) fn set(&self, seconds: i64) {
        self.offset.write_all_at(&seconds.to_ne_bytes(), 0).unwrap();
    }
}
