//! Splits a streamed response into lines.

use std::marker::PhantomData;

use http_body_util::BodyExt;
use hyper::body::{Buf, Bytes, Incoming};
use serde::de::DeserializeOwned;

use super::ApiError;

/// Splits chunks into lines. Only a line that is split over several chunks is copied.
#[derive(Debug, Default)]
pub struct ByteLines {
    /// The beginning of a line whose newline has not arrived yet.
    pending: Vec<u8>,
}

impl ByteLines {
    /// Takes the next line from the front of a chunk, without its newline. Returns `None` once the
    /// chunk is exhausted, and keeps any partial line for the next chunk.
    pub fn next_line(&mut self, chunk: &mut Bytes) -> Option<Bytes> {
        let Some(end) = memchr::memchr(b'\n', chunk) else {
            self.pending.extend_from_slice(chunk);
            chunk.clear();
            return None;
        };
        let mut line = chunk.split_to(end);
        chunk.advance(1);
        if !self.pending.is_empty() {
            self.pending.extend_from_slice(&line);
            line = Bytes::from(std::mem::take(&mut self.pending));
        }
        if line.ends_with(b"\r") {
            line.truncate(line.len() - 1);
        }
        Some(line)
    }

    /// Returns the last line if it has no trailing newline.
    pub fn finish(&mut self) -> Option<Bytes> {
        let line = std::mem::take(&mut self.pending);
        (!line.is_empty()).then(|| Bytes::from(line))
    }
}

/// A stream of JSON values, one per line.
pub struct JsonLines<T> {
    path: String,
    body: Incoming,
    lines: ByteLines,
    /// The unread remainder of the most recently received chunk.
    chunk: Bytes,
    kind: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> JsonLines<T> {
    pub(super) fn new(path: &str, body: Incoming) -> Self {
        Self {
            path: path.to_owned(),
            body,
            lines: ByteLines::default(),
            chunk: Bytes::new(),
            kind: PhantomData,
        }
    }

    /// Returns the next value, or `None` at the end of the response. Cancel-safe: no value is lost.
    pub async fn next(&mut self) -> Result<Option<T>, ApiError> {
        loop {
            if let Some(line) = self.lines.next_line(&mut self.chunk) {
                if !line.trim_ascii().is_empty() {
                    return self.parse(&line).map(Some);
                }
                continue;
            }
            match self.body.frame().await.transpose()? {
                Some(frame) => self.chunk = frame.into_data().unwrap_or_default(),
                None => {
                    let last = self.lines.finish();
                    let last = last.filter(|line| !line.trim_ascii().is_empty());
                    return last.map(|line| self.parse(&line)).transpose();
                }
            }
        }
    }

    fn parse(&self, line: &[u8]) -> Result<T, ApiError> {
        serde_json::from_slice(line).map_err(|source| ApiError::Answer {
            path: self.path.clone(),
            source,
        })
    }
}
