//! Splits Docker's multiplexed stream into the standard output and standard error of a process.
//!
//! ```text
//! 1 = stdout │ 2 = stderr │ 3 = system error    0 0 0    length (be32)    payload
//! ```

use wharfie_output as output;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StdStream {
    Stdout,
    Stderr,
    /// An error from the node rather than output from the process.
    System,
}

/// The encoding of a process's output on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// Unframed, since a process with a TTY has only one output stream.
    Raw,
    Multiplexed,
}

/// Decodes frames from chunks of any size.
#[derive(Debug, Default)]
pub struct Demultiplexer {
    header: Vec<u8>,
    /// The current frame's stream and number of remaining bytes.
    current: Option<(StdStream, usize)>,
    is_confirmed: bool,
}

const HEADER_LEN: usize = 8;

impl Demultiplexer {
    /// Takes the next payload from the front of a chunk, or returns `None` once the chunk is
    /// exhausted. The payload of a frame that spans several chunks is returned in several parts.
    pub fn next_part<'a>(&mut self, chunk: &mut &'a [u8]) -> Option<(StdStream, &'a [u8])> {
        while !chunk.is_empty() {
            if let Some((stream, missing)) = self.current {
                let part = take_front(chunk, missing);
                let missing = missing - part.len();
                self.current = (missing > 0).then_some((stream, missing));
                return Some((stream, part));
            }
            let part = take_front(chunk, HEADER_LEN - self.header.len());
            self.header.extend_from_slice(part);
            self.parse_header();
        }
        None
    }

    /// Prints the payload of a chunk to standard output and standard error.
    pub fn print(&mut self, mut chunk: &[u8]) {
        while let Some((stream, part)) = self.next_part(&mut chunk) {
            match stream {
                StdStream::Stdout => output::raw_stdout(part),
                StdStream::Stderr | StdStream::System => output::raw_stderr(part),
            }
        }
    }

    /// Returns whether a frame has started but is not yet complete.
    pub fn is_within_frame(&self) -> bool {
        self.current.is_some() || !self.header.is_empty()
    }

    /// Returns whether the last frame was the node's confirmation that the output is complete.
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    fn parse_header(&mut self) {
        let &[stream, _, _, _, a, b, c, d] = self.header.as_slice() else {
            return;
        };
        self.header.clear();
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        let stream = match stream {
            1 => StdStream::Stdout,
            2 => StdStream::Stderr,
            _ => StdStream::System,
        };
        self.is_confirmed = stream == StdStream::System && length == 0;
        self.current = (length > 0).then_some((stream, length));
    }
}

/// Takes `length` bytes from the front, or all if there are fewer.
fn take_front<'a>(bytes: &mut &'a [u8], length: usize) -> &'a [u8] {
    let (front, rest) = bytes.split_at(length.min(bytes.len()));
    *bytes = rest;
    front
}
