//! A small ext4 disk that can fill up and lose power.
//!
//! A power failure discards everything that the file system has not yet sent to the device,
//! including its journal. It does not tear or reorder the writes that the device has received, as a
//! real disk's cache may.

use std::fs::{File, OpenOptions};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use nix::libc;

use crate::support::{Host, eventually};

pub(super) struct Disk {
    pub(super) device: String,
    /// The loop device disappears with its last user, even if the test is killed.
    handle: File,
}

impl Disk {
    /// Creates a disk that is backed by a file on this host.
    pub(super) fn new(host: &Host, file: &Path) -> Self {
        let file = file.display();
        let create = format!(
            "truncate -s 256M {file} && mkfs.ext4 -q -b 4096 -m 0 {file} && losetup --find --show {file}"
        );
        let device = host.shell(&create).succeeds().stdout.trim().to_owned();
        let handle = File::open(&device).unwrap();
        host.run("losetup", &["--detach", &device]).succeeds();
        Self { device, handle }
    }

    /// Waits until the kernel has released the file system of a host that was turned off.
    pub(super) fn wait_until_unmounted(&self) {
        eventually("the disk is unmounted", || {
            let mut exclusive = OpenOptions::new();
            exclusive.read(true).custom_flags(libc::O_EXCL);
            exclusive.open(&self.device).map_err(|it| it.to_string())
        });
    }

    /// Stops the file system without writing anything (`EXT4_IOC_SHUTDOWN`).
    #[allow(unsafe_code, reason = "no crate wraps this ioctl")]
    pub(super) fn cut_power(&self, mount_point: &Path) {
        const NO_LOG_FLUSH: u32 = 2;
        let request = nix::request_code_read!(b'X', 125, size_of::<u32>());
        let directory = File::open(mount_point).unwrap();
        // If the disk were not mounted, this would stop a file system of the real machine.
        let device = self.handle.metadata().unwrap().rdev();
        assert_eq!(directory.metadata().unwrap().dev(), device);
        // SAFETY: the descriptor is open, and the kernel only reads the u32.
        let result = unsafe { libc::ioctl(directory.as_raw_fd(), request, &NO_LOG_FLUSH) };
        assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
    }
}
