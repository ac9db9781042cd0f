//! The shim's ends of the container's standard streams.
//!
//! Output goes to the log and to all attached clients. While an attached client is too far behind,
//! the shim stops reading. The pipe then fills and the container waits for its reader, as it would
//! in a shell. The log only delays the container for the duration of a disk write.
//!
//! ```text
//! quiet ──a read fills the buffer──► busy: a large buffer, a large pipe
//!   └◄──[`ContainerStreams::release_memory`], after a while without output──┘
//! ```

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::unistd::{read, write};
use wharfie_sys::clock::wall_time;

use super::would_block;
use crate::Stdin;
use crate::kernel;
use crate::log::{LogWriter, Stream};
use crate::protocol::StreamTag;
use crate::runtime_error::{ErrorContext, RuntimeError};

// Above this, the shim reads no more input from clients until the container has read some.
const MAX_PENDING_INPUT_BYTES: usize = 256 * 1024;

/// Read size while quiet, enough for a program that writes a few lines now and then, as most do.
const QUIET_READ_BYTES: usize = 4 * 1024;
/// Read size while busy. With larger reads, the data would leave the CPU cache before it reaches
/// the log.
const BUSY_READ_BYTES: usize = 128 * 1024;
/// Pipe size while busy. The program fills one half while the shim writes the other half to the
/// log.
const BUSY_PIPE_BYTES: i32 = 256 * 1024;

pub(super) struct ContainerStreams {
    sources: Vec<OutputSource>,
    /// The most recently read output.
    buffer: Vec<u8>,
    log: Option<LogWriter>,
    stdin: Stdin,
    input: Option<OwnedFd>,
    /// Input from clients that the container has not read yet.
    pending: Vec<u8>,
    /// Whether to close the input once `pending` is empty.
    closing: bool,
    terminal: bool,
}

struct OutputSource {
    fd: OwnedFd,
    stream: Stream,
}

/// The result of reading from an output.
pub(super) enum OutputRead<'a> {
    Data(StreamTag, &'a [u8]),
    WouldBlock,
    Eof,
}

impl ContainerStreams {
    pub(super) fn new(log: Option<LogWriter>, stdin: Stdin) -> Self {
        Self {
            sources: Vec::new(),
            buffer: vec![0; QUIET_READ_BYTES],
            log,
            stdin,
            input: None,
            pending: Vec::new(),
            closing: false,
            terminal: false,
        }
    }

    pub(super) fn add_source(&mut self, fd: OwnedFd, stream: Stream) -> Result<(), RuntimeError> {
        set_nonblocking(&fd)?;
        self.sources.push(OutputSource { fd, stream });
        Ok(())
    }

    pub(super) fn set_input(&mut self, fd: OwnedFd) -> Result<(), RuntimeError> {
        set_nonblocking(&fd)?;
        self.input = Some(fd);
        Ok(())
    }

    /// Sets the engine's end of the container's terminal, for output and input.
    pub(super) fn set_terminal(&mut self, master: OwnedFd) -> Result<(), RuntimeError> {
        let input = master.try_clone().context("duplicate terminal", "")?;
        self.set_input(input)?;
        self.terminal = true;
        self.add_source(master, Stream::Stdout)
    }

    pub(super) fn resize(&self, rows: u16, columns: u16) -> Result<(), RuntimeError> {
        match self.input.as_ref().filter(|_| self.terminal) {
            Some(terminal) => kernel::set_terminal_size(terminal, rows, columns)
                .context("resize the terminal", ""),
            None => Err(RuntimeError::new(
                "resize",
                "",
                "the container has no terminal",
            )),
        }
    }

    pub(super) fn sources(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.sources.iter().map(|source| source.fd.as_fd())
    }

    /// Reads from the source with this index, and writes the data to the log.
    pub(super) fn read(&mut self, index: usize) -> OutputRead<'_> {
        let Some(source) = self.sources.get(index) else {
            return OutputRead::WouldBlock;
        };
        let mut length = match read(&source.fd, &mut self.buffer) {
            Ok(length) if length > 0 => length,
            Err(errno) if would_block(errno) => return OutputRead::WouldBlock,
            // EOF. A terminal returns EIO once no process has it open.
            Ok(_) | Err(_) => {
                self.sources.remove(index);
                return OutputRead::Eof;
            }
        };
        if length == self.buffer.len() && !self.is_busy() {
            self.buffer.resize(BUSY_READ_BYTES, 0);
            // This fails for a terminal, which has no pipe, and the kernel may refuse it. Output is
            // then merely slower.
            let _ = fcntl(&source.fd, FcntlArg::F_SETPIPE_SZ(BUSY_PIPE_BYTES));
            // Write everything that is pending to the log in one call.
            length += read(&source.fd, &mut self.buffer[length..]).unwrap_or(0);
        }
        let (stream, data) = (source.stream, &self.buffer[..length]);
        if let Some(log) = &mut self.log {
            // If the disk is full, log lines are lost, but the container keeps running.
            let _ = log.write(stream, data, wall_time());
        }
        let tag = match stream {
            Stream::Stdout => StreamTag::Stdout,
            Stream::Stderr => StreamTag::Stderr,
        };
        OutputRead::Data(tag, data)
    }

    /// Returns whether the buffers are sized for heavy output.
    pub(super) fn is_busy(&self) -> bool {
        self.buffer.len() > QUIET_READ_BYTES
    }

    /// Frees the memory that a burst of output needed.
    pub(super) fn release_memory(&mut self) {
        self.buffer = vec![0; QUIET_READ_BYTES];
        if let Some(log) = &mut self.log {
            log.release_memory();
        }
        kernel::release_memory();
    }

    /// Adds a line to the container's log, because the shim has no log of its own.
    pub(super) fn log_warning(&mut self, warning: &str) {
        if let Some(log) = &mut self.log {
            let line = format!("wharfie: {warning}\n");
            let _ = log.write(Stream::Stderr, line.as_bytes(), wall_time());
        }
    }

    pub(super) fn finish_log(&mut self) {
        if let Some(log) = &mut self.log {
            let _ = log.finish(wall_time());
        }
    }

    /// Returns the input's descriptor while input is waiting to be written.
    pub(super) fn blocked_input(&self) -> Option<BorrowedFd<'_>> {
        self.input
            .as_ref()
            .filter(|_| !self.pending.is_empty())
            .map(AsFd::as_fd)
    }

    /// Returns whether the shim reads more input from clients.
    pub(super) fn accepts_input(&self) -> bool {
        self.pending.len() < MAX_PENDING_INPUT_BYTES
    }

    pub(super) fn write_input(&mut self, bytes: &[u8]) {
        // Without an open standard input, the clients' input is discarded.
        if self.stdin == Stdin::Closed || self.input.is_none() || self.closing {
            return;
        }
        self.pending.extend_from_slice(bytes);
        self.flush_input();
    }

    /// Writes pending input to the container until its pipe is full.
    pub(super) fn flush_input(&mut self) {
        let Some(input) = &self.input else {
            return;
        };
        while !self.pending.is_empty() {
            match write(input, &self.pending) {
                Ok(length) => drop(self.pending.drain(..length)),
                Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => return,
                // The container has closed its standard input.
                Err(_) => self.pending.clear(),
            }
        }
        if self.closing {
            self.input = None;
        }
    }

    /// Handles an attached client disconnecting or ending its input. A terminal stays open for the
    /// next client, because users detach from it and come back.
    pub(super) fn input_client_done(&mut self) {
        if self.stdin == Stdin::OpenOnce && !self.terminal {
            self.closing = true;
            self.flush_input();
        }
    }
}

fn set_nonblocking(fd: &OwnedFd) -> Result<(), RuntimeError> {
    fcntl(fd, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))
        .map(drop)
        .context("configure stream", "")
}

#[cfg(test)]
mod tests {
    use nix::unistd::pipe2;

    use super::*;

    #[test]
    fn heavy_output_is_read_in_bulk_until_it_is_quiet_again() {
        let (output, program) = pipe2(OFlag::O_CLOEXEC).unwrap();
        let mut streams = ContainerStreams::new(None, Stdin::Closed);
        streams.add_source(output, Stream::Stdout).unwrap();
        let mut check = |written: usize, is_busy: bool| {
            let text: Vec<u8> = (0..written).map(|at| (at % 251) as u8).collect();
            write(&program, &text).unwrap();
            let OutputRead::Data(tag, data) = streams.read(0) else {
                panic!("no output");
            };
            assert!(tag == StreamTag::Stdout && data == text, "{written}");
            assert_eq!(streams.is_busy(), is_busy);
            if written > QUIET_READ_BYTES {
                streams.release_memory();
            }
        };
        check(10, false);
        check(60_000, true);
        check(10, false);
        check(QUIET_READ_BYTES - 1, false);
    }
}
