//! The disk space that is left to running containers.
//!
//! Whatever the node writes in bulk stops at the reserve: snapshots, restores, moves, images, builds and the backup repository.
//! Such work can be repeated, while a database that finds its disk full fails its clients.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

/// The reserve is a tenth of the disk, up to this size.
const MAX_RESERVED_BYTES: u64 = 2 << 30;
const WATCH_INTERVAL: Duration = Duration::from_millis(20);

/// Completes an error about a full disk, on which `df` still shows free space.
pub const EXPLANATION: &str =
    "a tenth of the disk, up to 2 GiB, is reserved for running containers";

/// A file whose writes stop at the reserve.
pub struct Writer<'a>(pub &'a File);

impl io::Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        check(self.0, bytes.len())?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// A stream that fails once the disk to which it is written has only the reserve left.
pub struct Reader<R> {
    stream: R,
    disk: File,
}

impl<R> Reader<R> {
    pub fn new(stream: R, directory: &Path) -> io::Result<Self> {
        let disk = File::open(directory)?;
        Ok(Self { stream, disk })
    }
}

impl<R: io::Read> io::Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.stream.read(buffer)?;
        check(&self.disk, read)?;
        Ok(read)
    }
}

/// Returns an error once the disk of a directory has only the reserve left. This is for the writes of other processes.
pub async fn reached(directory: &Path) -> io::Error {
    loop {
        if let Err(error) = File::open(directory).and_then(|disk| check(&disk, 1)) {
            return error;
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// Returns how many bytes may be written to the disk of a file or directory.
pub fn room(file: &File) -> io::Result<u64> {
    let disk = rustix::fs::fstatvfs(file)?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    Ok(room_of(bytes(disk.f_bavail), bytes(disk.f_blocks)))
}

/// Checks that so many bytes may be written to the disk of a file or directory.
///
/// # Errors
///
/// Fails with [`io::ErrorKind::StorageFull`] if they would take from the reserve.
pub fn check(file: &File, bytes: usize) -> io::Result<()> {
    if room(file)? < bytes as u64 {
        let message = format!("no space left on device: {EXPLANATION}");
        return Err(io::Error::new(io::ErrorKind::StorageFull, message));
    }
    Ok(())
}

fn room_of(free: u64, capacity: u64) -> u64 {
    match capacity {
        // ramfs and some FUSE file systems report no size.
        0 => u64::MAX,
        _ => free.saturating_sub((capacity / 10).min(MAX_RESERVED_BYTES)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_a_tenth_up_to_two_gibibytes() {
        assert_eq!(room_of(30, 100), 20);
        assert_eq!(room_of(5, 100), 0);
        assert_eq!(room_of(3 << 30, 1 << 40), 1 << 30);
        assert_eq!(room_of(0, 0), u64::MAX);
    }
}
