//! Fills the pool, and then builds the tree from it.
//!
//! The sender chooses only numbers as names in the pool. The tree is unpacked like any other archive.

use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom};
use std::os::fd::OwnedFd;
use std::path::Path;

use nix::fcntl::{OFlag, renameat};
use nix::unistd::syncfs;

use super::instruction::Instruction;
use crate::Root;
use crate::create::Child;
use crate::tarball::{TarEntry, Tarball};
use crate::unpack::{Archive, UnpackError, unpack_exactly};

/// Unpacks the stream of a [`Sender`](super::Sender) into an empty root. `pool` is another empty
/// directory on the same file system, which the caller deletes afterward. `on_pass` is called when an
/// early pass is on disk.
///
/// # Errors
///
/// Fails if the stream ends before the sender has finished.
pub fn receive(
    root: &Root,
    pool: &Path,
    input: impl Read,
    on_pass: impl FnMut() -> io::Result<()>,
) -> Result<(), UnpackError> {
    let receiver = Receiver {
        archive: Tarball::new(input).keeping_reserve(),
        pool: File::open(pool).map_err(UnpackError::Store)?.into(),
        current: None,
        on_pass,
    };
    unpack_exactly(root, receiver)
}

struct Receiver<R, F> {
    archive: Tarball<R>,
    pool: OwnedFd,
    /// The selected file, with its name in the pool.
    current: Option<(String, File)>,
    on_pass: F,
}

impl<R: Read, F: FnMut() -> io::Result<()>> Receiver<R, F> {
    fn execute(&mut self, instruction: Instruction) -> io::Result<()> {
        match instruction {
            Instruction::File { id, size } => {
                let name = id.to_string();
                let flags = OFlag::O_WRONLY | OFlag::O_CREAT;
                let file = File::from(Child::new(&self.pool, name.as_bytes()).open(flags)?);
                if file.metadata()?.len() != size {
                    file.set_len(size)?;
                }
                self.current = Some((name, file));
            }
            Instruction::Data { offset } => {
                let (_, file) = self.current.as_mut().ok_or_else(nothing_selected)?;
                file.seek(SeekFrom::Start(offset))?;
                self.archive.copy_content(file)?;
            }
            Instruction::Sync => {
                syncfs(&self.pool)?;
                (self.on_pass)()?;
            }
        }
        Ok(())
    }
}

impl<R: Read, F: FnMut() -> io::Result<()>> Archive for Receiver<R, F> {
    fn next_entry(&mut self) -> Result<Option<TarEntry>, UnpackError> {
        while let Some(entry) = self.archive.next_entry()? {
            match Instruction::parse(&entry.name) {
                Some(instruction) => self.execute(instruction).map_err(UnpackError::Store)?,
                None => return Ok(Some(entry)),
            }
        }
        if !self.archive.has_end() {
            return Err(UnpackError::Read(io::ErrorKind::UnexpectedEof.into()));
        }
        self.archive.skip_rest()?;
        Ok(None)
    }

    fn copy_content(&mut self, _: &mut File) -> io::Result<u64> {
        Err(nothing_selected())
    }

    fn move_content(&mut self, to: Child<'_>) -> io::Result<Option<File>> {
        let (name, file) = self.current.take().ok_or_else(nothing_selected)?;
        renameat(&self.pool, name.as_str(), to.parent, to.name)?;
        Ok(Some(file))
    }
}

fn nothing_selected() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the sender has selected no file",
    )
}
