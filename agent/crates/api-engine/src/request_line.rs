//! Escapes `"`, `<` and `>` in the first request line of a connection.
//!
//! Scripts call `curl -g '…/containers/json?filters={"status":["running"]}'`. RFC 3986 forbids `"` in a URL; dockerd
//! accepts it, and hyper refuses the request before any handler sees it. Clients that send several requests on one
//! connection are libraries, which escape their URLs.

use percent_encoding::percent_encode_byte;

/// Tracks progress through a connection's first line.
#[derive(Debug, Default)]
pub(super) struct RequestLine {
    has_ended: bool,
    /// Escaped bytes that the HTTP server has not read yet.
    unread: Vec<u8>,
}

impl RequestLine {
    /// Returns whether the input needs no further escaping.
    pub(super) fn is_over(&self) -> bool {
        self.has_ended && self.unread.is_empty()
    }

    pub(super) fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Adds bytes from the client.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.has_ended |= *byte == b'\n';
            match byte {
                b'"' | b'<' | b'>' if !self.has_ended => {
                    self.unread.extend(percent_encode_byte(*byte).bytes())
                }
                _ => self.unread.push(*byte),
            }
        }
    }

    /// Removes at most `limit` bytes for the HTTP server.
    pub(super) fn take(&mut self, limit: usize) -> Vec<u8> {
        let rest = self.unread.split_off(limit.min(self.unread.len()));
        std::mem::replace(&mut self.unread, rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_line_changes_however_it_is_split() {
        let request = b"GET /?a={\"b\":1} HTTP/1.1\r\nETag: \"c\"\r\n";
        for size in 1..request.len() {
            let (mut line, mut read) = (RequestLine::default(), Vec::new());
            for chunk in request.chunks(size) {
                line.push(chunk);
                while line.has_unread() {
                    read.extend(line.take(size));
                }
            }
            assert_eq!(read, b"GET /?a={%22b%22:1} HTTP/1.1\r\nETag: \"c\"\r\n");
            assert!(line.is_over());
        }
    }
}
