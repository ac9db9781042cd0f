//! Sends the passes of a copy. A file is read again unless it [has settled](crate::writeback).

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::{FileStat, SFlag, fstat};

use super::blocks::{Blocks, Scanner};
use super::instruction::Instruction;
use crate::Root;
use crate::create::Child;
use crate::pack::{self, ARCHIVE_END, MAX_DEPTH, children, reopen};
use crate::path::file_type;
use crate::writeback::Writeback;

const BUFFER_BYTES: usize = 128 << 10;

/// The sending end of a copy. After an error, the copy cannot continue.
pub struct Sender {
    scanner: Scanner,
    /// The files in the receiver's pool, by device and inode.
    files: HashMap<(u64, u64), PooledFile>,
    next_id: u64,
    pass: u64,
}

#[derive(Default)]
struct PooledFile {
    id: u64,
    blocks: Blocks,
    /// Set if the copy is exact for as long as the file has this version.
    version: Option<Version>,
    /// The last pass that has found the file.
    pass: u64,
}

/// The size of a file, and its change time in seconds and nanoseconds.
type Version = (i64, i64, i64);

impl Sender {
    /// Measures the tree, to choose the size of its blocks.
    pub fn new(root: &Root) -> io::Result<Self> {
        let mut bytes = 0_u64;
        each_file(&top(root)?, 0, &mut |_, stat| {
            bytes = bytes.saturating_add(stat.st_blocks.unsigned_abs().saturating_mul(512));
            Ok(())
        })?;
        Ok(Self {
            scanner: Scanner::new(bytes),
            files: HashMap::new(),
            next_id: 0,
            pass: 0,
        })
    }

    /// Sends what has changed since the previous pass. Programs may change anything meanwhile.
    pub fn pass(&mut self, root: &Root, output: impl Write) -> io::Result<()> {
        let output = &mut BufWriter::with_capacity(BUFFER_BYTES, output);
        let top = top(root)?;
        let writeback = Writeback::run(&top)?;
        self.pass += 1;
        each_file(&top, 0, &mut |file, stat| {
            let is_settled = writeback.has_settled(stat);
            self.send(file, stat, output)?.version = is_settled.then(|| version(stat));
            Ok(())
        })?;
        // Deleted files would fill the receiver's disk.
        for (_, gone) in self.files.extract_if(|_, file| file.pass != self.pass) {
            Instruction::File {
                id: gone.id,
                size: 0,
            }
            .write(&[], output)?;
        }
        Instruction::Sync.write(&[], output)?;
        output.flush()
    }

    /// Sends the last changes and the tree itself, and ends the archive.
    ///
    /// # Errors
    ///
    /// Fails without ending the archive if the tree changes meanwhile.
    pub fn finish(mut self, root: &Root, mut output: impl Write) -> io::Result<()> {
        let mut send = |file: &OwnedFd, stat: &FileStat, output: &mut dyn Write| {
            self.send(file, stat, output)?;
            // The file leaves the pool now, and a bind mount may show it once more.
            self.files.remove(&(stat.st_dev, stat.st_ino));
            Ok(())
        };
        pack::pack_without_contents(root, &mut send, &mut output)?;
        output.write_all(ARCHIVE_END)?;
        output.flush()
    }

    /// Selects a file's copy in the pool, and brings it up to date.
    fn send(
        &mut self,
        file: &OwnedFd,
        stat: &FileStat,
        output: &mut dyn Write,
    ) -> io::Result<&mut PooledFile> {
        let pooled = self
            .files
            .entry((stat.st_dev, stat.st_ino))
            .or_insert_with(|| {
                self.next_id += 1;
                PooledFile {
                    id: self.next_id,
                    ..PooledFile::default()
                }
            });
        pooled.pass = self.pass;
        let size = stat.st_size.unsigned_abs();
        Instruction::File {
            id: pooled.id,
            size,
        }
        .write(&[], output)?;
        if pooled.version != Some(version(stat)) {
            let content = File::from(reopen(file, OFlag::O_RDONLY)?);
            pooled.blocks = self.scanner.send(&content, size, &pooled.blocks, output)?;
        }
        Ok(pooled)
    }
}

fn version(stat: &FileStat) -> Version {
    (stat.st_size, stat.st_ctime, stat.st_ctime_nsec)
}

fn top(root: &Root) -> nix::Result<OwnedFd> {
    root.open(Path::new("/"), OFlag::O_RDONLY | OFlag::O_DIRECTORY)
}

/// Visits the regular files below a directory, each opened with `O_PATH`. Skips those that vanish.
fn each_file(
    directory: &OwnedFd,
    depth: usize,
    visit: &mut dyn FnMut(&OwnedFd, &FileStat) -> io::Result<()>,
) -> io::Result<()> {
    if depth >= MAX_DEPTH {
        return Err(io::Error::other(format!(
            "a directory is nested more than {MAX_DEPTH} levels deep"
        )));
    }
    let names = match children(directory) {
        Err(Errno::ENOENT) => return Ok(()),
        names => names?,
    };
    for name in names {
        let file = match Child::new(directory, name.as_bytes()).open(OFlag::O_PATH) {
            Err(Errno::ENOENT) => continue,
            opened => opened?,
        };
        let stat = fstat(&file)?;
        match file_type(&stat) {
            SFlag::S_IFDIR => each_file(&file, depth + 1, visit)?,
            SFlag::S_IFREG => visit(&file, &stat)?,
            _ => {}
        }
    }
    Ok(())
}
