//! Frames that multiplex stdout and stderr onto one stream, for containers without a terminal: one
//! byte for the stream type, three zeros, the length (four bytes, big-endian), then the payload.
//!
//! Logs use one frame per line because many clients depend on that: docker-py returns frames as
//! lines, and Portainer strips eight bytes from each line. Clients that only copy the payload get
//! many lines per frame ([`Grouping`]).
//!
//! Source: Docker Engine API, "Attach to a container", stream format.

use bytes::Bytes;

/// Clients that copy frame payloads verbatim, regardless of what a frame contains.
const COPYING_CLIENTS: [&str; 2] = ["Docker-Client/", "wharfie/"];

/// The stream that the payload of a frame belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamType {
    Stdout = 1,
    Stderr = 2,
    /// An error of the engine itself.
    System = 3,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Unframed: the container has a terminal.
    Raw,
    Framed,
}

impl Encoding {
    pub fn of_tty(tty: bool) -> Self {
        if tty { Self::Raw } else { Self::Framed }
    }

    pub fn content_type(self) -> &'static str {
        match self {
            Self::Raw => "application/vnd.docker.raw-stream",
            Self::Framed => "application/vnd.docker.multiplexed-stream",
        }
    }

    /// Encodes the bytes of one read. The limit is 4 GiB, which no read reaches.
    pub fn encode(self, stream_type: StreamType, payload: &[u8]) -> Bytes {
        let mut writer = FrameWriter::new(self, Grouping::Line, HEADER_LEN + payload.len());
        writer.frame(stream_type).extend_from_slice(payload);
        writer.finish()
    }
}

const HEADER_LEN: usize = 8;

/// Maximum size of a multi-line frame. The Docker CLI has a 32 KiB frame buffer and moves the whole
/// buffer after each frame.
const MAX_GROUP_BYTES: usize = 31 * 1024;

/// How many log lines go into one frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grouping {
    Line,
    /// Consecutive lines of the same stream.
    ManyLines,
}

impl Grouping {
    pub fn for_client(user_agent: Option<&str>) -> Self {
        let user_agent = user_agent.unwrap_or_default();
        if COPYING_CLIENTS
            .iter()
            .any(|name| user_agent.starts_with(name))
        {
            Self::ManyLines
        } else {
            Self::Line
        }
    }
}

/// Writes consecutive frames.
#[derive(Debug)]
pub(crate) struct FrameWriter {
    encoding: Encoding,
    grouping: Grouping,
    frames: Vec<u8>,
    /// The stream and payload offset of the last frame, whose length has not been written yet.
    open: Option<(StreamType, usize)>,
}

impl FrameWriter {
    pub(crate) fn new(encoding: Encoding, grouping: Grouping, capacity: usize) -> Self {
        Self {
            encoding,
            grouping,
            frames: Vec::with_capacity(capacity),
            open: None,
        }
    }

    /// Returns the buffer to which the caller must append one line of this stream and nothing else.
    pub(crate) fn frame(&mut self, stream_type: StreamType) -> &mut Vec<u8> {
        let has_room = self.open.is_some_and(|(open, start)| {
            self.grouping == Grouping::ManyLines
                && open == stream_type
                && self.frames.len() - start < MAX_GROUP_BYTES
        });
        if self.encoding == Encoding::Framed && !has_room {
            self.close();
            let header = [stream_type as u8, 0, 0, 0, 0, 0, 0, 0];
            self.frames.extend_from_slice(&header);
            self.open = Some((stream_type, self.frames.len()));
        }
        &mut self.frames
    }

    pub(crate) fn finish(mut self) -> Bytes {
        self.close();
        Bytes::from(self.frames)
    }

    /// Writes the length of the last frame into its header.
    fn close(&mut self) {
        let Some((_, start)) = self.open.take() else {
            return;
        };
        let length = u32::try_from(self.frames.len() - start).unwrap_or(u32::MAX);
        if let Some(field) = self.frames.get_mut(start - 4..start) {
            field.copy_from_slice(&length.to_be_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use wharfie_api_types::header::OWN_USER_AGENT;

    use super::*;

    #[test]
    fn encodes_frames_as_docker_does() {
        assert_eq!(
            Encoding::Framed
                .encode(StreamType::Stdout, b"hi\n")
                .as_ref(),
            b"\x01\0\0\0\0\0\0\x03hi\n"
        );
        assert_eq!(
            Encoding::Framed.encode(StreamType::Stderr, b"").as_ref(),
            b"\x02\0\0\0\0\0\0\0"
        );
        assert_eq!(
            Encoding::Raw.encode(StreamType::Stdout, b"hi").as_ref(),
            b"hi"
        );
    }

    #[test]
    fn groups_lines_of_a_stream_for_clients_that_copy_them() {
        let frames = |user_agent| {
            let grouping = Grouping::for_client(user_agent);
            let mut writer = FrameWriter::new(Encoding::Framed, grouping, 0);
            for (stream_type, line) in [
                (StreamType::Stdout, "a\n"),
                (StreamType::Stdout, "b\n"),
                (StreamType::Stderr, "c\n"),
            ] {
                writer.frame(stream_type).extend_from_slice(line.as_bytes());
            }
            writer.finish()
        };
        let many = b"\x01\0\0\0\0\0\0\x04a\nb\n\x02\0\0\0\0\0\0\x02c\n";
        assert_eq!(frames(Some("Docker-Client/28.2.2 (linux)")), &many[..]);
        assert_eq!(frames(Some(OWN_USER_AGENT)), &many[..]);
        let single = b"\x01\0\0\0\0\0\0\x02a\n\x01\0\0\0\0\0\0\x02b\n\x02\0\0\0\0\0\0\x02c\n";
        assert_eq!(frames(Some("docker-sdk-python/7.1.0")), &single[..]);
        assert_eq!(frames(None), &single[..]);
    }

    #[test]
    fn a_frame_of_many_lines_fits_into_the_buffer_of_the_docker_cli() {
        let mut writer = FrameWriter::new(Encoding::Framed, Grouping::ManyLines, 0);
        for _ in 0..1000 {
            writer
                .frame(StreamType::Stdout)
                .extend_from_slice(&[b'x'; 100]);
        }
        let frames = writer.finish();
        let (mut rest, mut payload) = (&frames[..], 0);
        while let Some((header, behind)) = rest.split_first_chunk::<HEADER_LEN>() {
            let [.., a, b, c, d] = *header;
            let length = u32::from_be_bytes([a, b, c, d]) as usize;
            assert!((1..=32 * 1024).contains(&length));
            (rest, payload) = (&behind[length..], payload + length);
        }
        assert_eq!(payload, 100_000);
    }
}
