//! Caches the digests of a context's files, so that the next build reads only what has changed.

use std::collections::HashMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::sys::stat::{FileStat, dev_t};
use parking_lot::Mutex;

/// Maximum number of cached digests, about 20 MB.
const MAX_FILES: usize = 200_000;
/// One tick of the kernel's clock. A file may change twice within a tick without its timestamps
/// showing it.
const CLOCK_TICK: Duration = Duration::from_millis(100);
/// The tick for file systems that store whole seconds. FAT has a resolution of two seconds.
const COARSE_TICK: Duration = Duration::from_millis(2100);

/// Cached digests, keyed by device and inode.
#[derive(Debug, Default)]
pub struct FileDigests(Mutex<HashMap<(dev_t, u64), Known>>);

#[derive(Debug)]
struct Known {
    version: FileVersion,
    digest: [u8; 32],
}

/// A file's size and its last-change timestamps, in nanoseconds. Any change to the content changes
/// at least one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileVersion {
    size: i64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl FileVersion {
    pub fn of(stat: &FileStat) -> Self {
        Self {
            size: stat.st_size,
            modified: (stat.st_mtime, stat.st_mtime_nsec),
            changed: (stat.st_ctime, stat.st_ctime_nsec),
        }
    }

    pub fn add_to(self, hash: &mut blake3::Hasher) {
        let (modified, changed) = (self.modified, self.changed);
        for number in [self.size, modified.0, modified.1, changed.0, changed.1] {
            hash.update(&number.to_le_bytes());
        }
    }

    /// Like [`wait_until_settled`](Self::wait_until_settled), but waits only on a file system that
    /// stores whole seconds.
    pub fn wait_for_coarse_clock(&self) {
        if self.is_coarse() {
            self.wait_until_settled();
        }
    }

    /// Blocks until a further change would give the file another version.
    pub(crate) fn wait_until_settled(&self) {
        if let Ok(left) = self.settles_at().duration_since(SystemTime::now())
            // Otherwise the file's timestamp is in the future.
            && left <= COARSE_TICK
        {
            std::thread::sleep(left);
        }
    }

    /// Returns whether any later change is guaranteed to have a different timestamp.
    fn is_settled(&self, now: SystemTime) -> bool {
        self.settles_at() < now
    }

    fn settles_at(&self) -> SystemTime {
        let (seconds, nanos) = self.changed;
        let since = Duration::new(
            u32::try_from(seconds.max(0)).unwrap_or(u32::MAX).into(),
            u32::try_from(nanos).unwrap_or_default(),
        );
        let tick = if self.is_coarse() {
            COARSE_TICK
        } else {
            CLOCK_TICK
        };
        UNIX_EPOCH + since + tick
    }

    /// Returns whether the file system stores whole seconds. No program can set the change time, so
    /// a missing fraction reveals the resolution.
    fn is_coarse(&self) -> bool {
        self.changed.1 == 0
    }
}

impl FileDigests {
    /// Returns the digest of a file's content, calling `read` to compute it if the file is new or
    /// has changed.
    pub fn get<E>(
        &self,
        stat: &FileStat,
        now: SystemTime,
        read: impl FnOnce() -> Result<[u8; 32], E>,
    ) -> Result<[u8; 32], E> {
        let (file, version) = ((stat.st_dev, stat.st_ino), FileVersion::of(stat));
        let known = self.0.lock();
        if let Some(known) = known.get(&file).filter(|known| known.version == version) {
            return Ok(known.digest);
        }
        drop(known);
        let digest = read()?;
        if version.is_settled(now) {
            let mut known = self.0.lock();
            if known.len() >= MAX_FILES {
                known.clear();
            }
            known.insert(file, Known { version, digest });
        }
        Ok(digest)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use nix::sys::stat::stat;

    use super::*;

    #[test]
    fn a_whole_second_timestamp_is_not_trusted_for_two_seconds() {
        let mut stat = stat("/").unwrap();
        (stat.st_ctime, stat.st_ctime_nsec) = (1000, 0);
        let digests = FileDigests::default();
        let get = |millis: u64, content: u8| {
            let now = UNIX_EPOCH + Duration::from_millis(millis);
            let read = || Ok::<_, ()>([content; 32]);
            digests.get(&stat, now, read).unwrap()[0]
        };
        assert_eq!(get(1_000_500, 1), 1);
        assert_eq!(get(1_001_900, 2), 2);
        assert_eq!(get(1_003_000, 3), 3);
        assert_eq!(get(1_004_000, 4), 3);
    }

    #[test]
    fn reads_a_file_again_only_after_a_change() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let digests = FileDigests::default();
        let mut reads = 0;
        let mut get = |later: Duration| {
            let now = SystemTime::now() + later;
            let read = || {
                reads += 1;
                Ok::<_, ()>([reads; 32])
            };
            digests.get(&stat(&path).unwrap(), now, read).unwrap()[0]
        };
        fs::write(&path, "one").unwrap();
        // Right after the change, another one could have the same time.
        assert_eq!(get(Duration::ZERO), 1);
        assert_eq!(get(CLOCK_TICK), 2);
        assert_eq!(get(CLOCK_TICK), 2);
        fs::write(&path, "two").unwrap();
        assert_eq!(get(CLOCK_TICK), 3);
        // A different file with the same name, size and modification time.
        let modified = fs::metadata(&path).unwrap().modified().unwrap();
        let other = directory.path().join("other");
        fs::write(&other, "six").unwrap();
        fs::File::options()
            .write(true)
            .open(&other)
            .unwrap()
            .set_modified(modified)
            .unwrap();
        fs::rename(&other, &path).unwrap();
        assert_eq!(get(CLOCK_TICK), 4);
    }
}
