//! A temporary file that any number of readers follow while it is written, each at its own pace.

use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _};
use tempfile::NamedTempFile;
use tokio::sync::watch;

const CHUNK_BYTES: u64 = 256 << 10;

pub(crate) struct Spool {
    file: NamedTempFile,
    length: watch::Receiver<u64>,
}

/// The readers reach their end once this is dropped.
pub(crate) struct SpoolWriter {
    pub(crate) spool: Arc<Spool>,
    length: watch::Sender<u64>,
}

impl SpoolWriter {
    pub(crate) fn new(file: NamedTempFile) -> Self {
        let (length, length_rx) = watch::channel(0);
        Self {
            spool: Arc::new(Spool {
                file,
                length: length_rx,
            }),
            length,
        }
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        wharfie_archive::reserve::Writer(self.spool.file.as_file()).write_all(bytes)?;
        self.length
            .send_modify(|length| *length += bytes.len() as u64);
        Ok(())
    }
}

impl Spool {
    pub(crate) fn follow(self: Arc<Self>) -> BoxStream<'static, io::Result<Bytes>> {
        let next = |(spool, offset): (Arc<Self>, u64)| async move {
            let mut length = spool.length.clone();
            let Ok(length) = length
                .wait_for(|length| *length > offset)
                .await
                .map(|length| *length)
            else {
                return Ok(None);
            };
            let size = (length - offset).min(CHUNK_BYTES);
            let mut chunk = vec![0; size as usize];
            spool.file.as_file().read_exact_at(&mut chunk, offset)?;
            Ok(Some((Bytes::from(chunk), (spool, offset + size))))
        };
        stream::try_unfold((self, 0), next).fuse().boxed()
    }
}
