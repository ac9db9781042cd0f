//! Receives a directory from the client.
//!
//! ```text
//! client                               node
//!   ─── STAT: one per file, in order ──►  counts it; a STAT without a file ends the list
//!   ◄── REQ: the content of file N ─────
//!   ─── DATA: a chunk of file N ───────►  writes it; an empty chunk ends the file
//!   ◄── FIN ───────────────────────────
//! ```
//!
//! Every build receives all of its files. Clients list only sizes and modification times, which do
//! not identify a file's contents: Nix and npm give all files the same timestamp, and
//! `git checkout` writes many files within one clock tick.
//!
//! Source: tonistiigi/fsutil, `receive.go` and `types/wire.proto`.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read};
use std::path::Path;

use bytes::{Buf as _, Bytes};
use tokio::sync::mpsc;
use wharfie_archive::Root;
use wharfie_archive::path::ContainerPath;
use wharfie_archive::tarball::{TarEntry, TarKind};
use wharfie_archive::unpack::{Archive, UnpackError, UnpackOptions, unpack_with};
use wharfie_builder::large_context::{self, Notice};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;

use crate::grpc::{Channel, Status};
use crate::packet::{Packet, PacketType, Stat};

/// Maximum number of packets queued for writing before the client has to wait.
const QUEUE_LEN: usize = 64;
/// Limit on prefetched file contents, which are buffered in memory until they are written.
const MAX_REQUESTED_BYTES: u64 = 4 << 20;
const MAX_REQUESTED_FILES: usize = 256;

/// The files to receive from a directory.
#[derive(Default)]
pub(crate) struct Selection<'a> {
    /// If not empty, only these paths are received. A missing path is not an error.
    pub(crate) paths: &'a [String],
    /// As in `.dockerignore`.
    pub(crate) excludes: &'a [String],
    /// Receives a warning before a very large transfer.
    pub(crate) notice: Option<Notice>,
}

/// Copies the directory that the client offers as `name`. `to` must be empty.
pub(crate) async fn receive(
    session: &Channel,
    name: &str,
    selection: Selection<'_>,
    to: &Path,
) -> Result<(), Status> {
    let mut metadata = vec![("dir-name", name.to_owned())];
    add_list(
        &mut metadata,
        ["followpaths", "followpaths-encoded"],
        selection.paths,
    );
    let names = ["exclude-patterns", "exclude-patterns-encoded"];
    add_list(&mut metadata, names, selection.excludes);
    let metadata: Vec<_> = metadata
        .iter()
        .map(|(name, value)| (*name, value.as_str()))
        .collect();
    let method = "/moby.filesync.v1.FileSync/DiffCopy";
    let (output, mut messages) = session.stream(method, &metadata)?;
    let (packet_tx, packet_rx) = mpsc::channel(QUEUE_LEN);
    let (request_tx, mut request_rx) = mpsc::unbounded_channel();
    let directory = to.to_owned();
    let writing =
        tasks::spawn_blocking(move || write(&directory, packet_rx, request_tx, selection.notice));
    let reading = async move {
        while let Some(packet) = messages.next().await? {
            // The writer needs nothing more, or has failed.
            let _ = packet_tx.send(packet).await;
        }
        Ok(())
    };
    let requesting = async {
        while let Some(request) = request_rx.recv().await {
            // If the client closed the call, its message stream reports the reason.
            let _ = output.send(request).await;
        }
        let written = writing
            .await
            .map_err(|error| Status::new(error.to_string()))?;
        written.map_err(|error| {
            Status::new(format!("cannot receive the files: {}", ErrorChain(&error)))
        })?;
        let _ = output.send(Packet::new(PacketType::PacketFin)).await;
        Ok(())
    };
    tokio::try_join!(reading, requesting).map(drop)
}

/// Adds a list's values to the metadata. If any value contains non-ASCII characters, the whole list
/// is encoded.
fn add_list(
    metadata: &mut Vec<(&'static str, String)>,
    [name, mark]: [&'static str; 2],
    values: &[String],
) {
    let is_plain = values.iter().all(|value| value.is_ascii());
    let encode = |value: &String| url::form_urlencoded::byte_serialize(value.as_bytes()).collect();
    for value in values {
        metadata.push((
            name,
            if is_plain {
                value.clone()
            } else {
                encode(value)
            },
        ));
    }
    if !is_plain {
        metadata.push((mark, "1".to_owned()));
    }
}

fn write(
    directory: &Path,
    packets: mpsc::Receiver<Packet>,
    requests: mpsc::UnboundedSender<Packet>,
    notice: Option<Notice>,
) -> Result<(), UnpackError> {
    let root = Root::of_host(directory).map_err(UnpackError::Destination)?;
    let mut files = SyncedFiles {
        packets,
        requests,
        waiting: VecDeque::new(),
        requested: VecDeque::new(),
        requested_bytes: 0,
        chunks: BTreeMap::new(),
        current: None,
    };
    files.list()?;
    let sizes = files
        .waiting
        .iter()
        .filter_map(|(_, entry)| match entry.kind {
            TarKind::File { size } => Some((entry.name.as_slice(), size)),
            _ => None,
        });
    if let Some((notice, warning)) = notice.zip(large_context::warning(sizes)) {
        notice(warning);
    }
    // File ownership on the client is meaningless on this node.
    let options = UnpackOptions {
        owner: Some((0, 0)),
        changes_directories: true,
        ..UnpackOptions::default()
    };
    unpack_with(&root, &ContainerPath::new("/"), files, options)
}

struct SyncedFiles {
    packets: mpsc::Receiver<Packet>,
    requests: mpsc::UnboundedSender<Packet>,
    /// Files whose contents have not been requested yet, with their numbers.
    waiting: VecDeque<(u32, TarEntry)>,
    requested: VecDeque<(u32, TarEntry)>,
    requested_bytes: u64,
    /// Received chunks, keyed by file number. An empty chunk marks the end of a file.
    chunks: BTreeMap<u32, VecDeque<Bytes>>,
    /// The number of the file that is being read.
    current: Option<u32>,
}

impl SyncedFiles {
    /// Receives the list of files.
    fn list(&mut self) -> Result<(), UnpackError> {
        for number in 0.. {
            let packet = self.receive()?;
            let (Some(PacketType::PacketStat), Some(stat)) = (packet.kind(), packet.stat) else {
                break;
            };
            let entry = entry(stat).map_err(UnpackError::Read)?;
            self.waiting.extend(entry.map(|entry| (number, entry)));
        }
        Ok(())
    }

    fn receive(&mut self) -> Result<Packet, UnpackError> {
        let ended = || UnpackError::Read(io::ErrorKind::UnexpectedEof.into());
        let packet = self.packets.blocking_recv().ok_or_else(ended)?;
        if packet.kind() == Some(PacketType::PacketErr) {
            return Err(UnpackError::Read(packet.error()));
        }
        Ok(packet)
    }

    /// Requests the contents of the next files, up to the prefetch limit.
    fn request(&mut self) {
        while self.requested_bytes < MAX_REQUESTED_BYTES
            && self.requested.len() < MAX_REQUESTED_FILES
            && let Some((number, entry)) = self.waiting.pop_front()
        {
            if let TarKind::File { size } = entry.kind {
                self.requested_bytes += size;
                let request = Packet {
                    id: number,
                    ..Packet::new(PacketType::PacketReq)
                };
                // If the receiver is gone, the error surfaces as a missing next packet.
                let _ = self.requests.send(request);
            }
            self.requested.push_back((number, entry));
        }
    }
}

impl Archive for SyncedFiles {
    fn next_entry(&mut self) -> Result<Option<TarEntry>, UnpackError> {
        io::copy(self, &mut io::sink()).map_err(UnpackError::Read)?;
        self.request();
        let Some((number, entry)) = self.requested.pop_front() else {
            return Ok(None);
        };
        if let TarKind::File { size } = entry.kind {
            self.requested_bytes = self.requested_bytes.saturating_sub(size);
            self.current = Some(number);
        }
        Ok(Some(entry))
    }

    fn copy_content(&mut self, file: &mut std::fs::File) -> io::Result<u64> {
        io::copy(self, &mut wharfie_archive::reserve::Writer(file))
    }
}

impl Read for SyncedFiles {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(current) = self.current else {
            return Ok(0);
        };
        loop {
            let chunks = self.chunks.entry(current).or_default();
            if let Some(chunk) = chunks.front_mut() {
                if chunk.is_empty() {
                    self.chunks.remove(&current);
                    self.current = None;
                    return Ok(0);
                }
                let length = chunk.len().min(buffer.len());
                chunk.copy_to_slice(&mut buffer[..length]);
                if chunk.is_empty() {
                    chunks.pop_front();
                }
                return Ok(length);
            }
            let packet = self.receive().map_err(io::Error::other)?;
            if packet.kind() == Some(PacketType::PacketData) {
                let chunk = Bytes::from(packet.data);
                self.chunks.entry(packet.id).or_default().push_back(chunk);
            }
        }
    }
}

/// `None` for sockets, which cannot be copied.
fn entry(stat: Stat) -> io::Result<Option<TarEntry>> {
    let (name, mode, target) = (stat.path, stat.mode, stat.linkname);
    let has = |bit: u32| mode & (1 << bit) != 0;
    let invalid = |what: &str, number: i64| {
        let message = format!(
            "{} has an invalid {what}: {number}",
            String::from_utf8_lossy(&name)
        );
        io::Error::new(io::ErrorKind::InvalidData, message)
    };
    // Source: Go's `io/fs`, `FileMode`.
    let kind = if has(31) {
        TarKind::Directory
    } else if has(27) {
        TarKind::Symlink { target }
    } else if has(26) {
        let number = |number| u32::try_from(number).map_err(|_| invalid("device number", number));
        let (major, minor) = (number(stat.devmajor)?, number(stat.devminor)?);
        if has(21) {
            TarKind::CharDevice { major, minor }
        } else {
            TarKind::BlockDevice { major, minor }
        }
    } else if has(25) {
        TarKind::Fifo
    } else if has(24) || has(19) {
        return Ok(None);
    } else if target.is_empty() {
        let size = u64::try_from(stat.size).map_err(|_| invalid("size", stat.size))?;
        TarKind::File { size }
    } else {
        TarKind::HardLink { target }
    };
    let special = [(23, 0o4000), (22, 0o2000), (20, 0o1000)];
    let special: u32 = (special.into_iter())
        .filter(|(bit, _)| has(*bit))
        .map(|(_, mode)| mode)
        .sum();
    let nanos = stat.mod_time;
    let xattrs = stat.xattrs.into_iter();
    Ok(Some(TarEntry {
        name,
        kind,
        mode: mode & 0o777 | special,
        uid: 0,
        gid: 0,
        modified: (
            nanos.div_euclid(1_000_000_000),
            // The remainder is between 0 and 999,999,999.
            nanos.rem_euclid(1_000_000_000) as u32,
        ),
        xattrs: xattrs.map(|xattr| (xattr.name, xattr.value)).collect(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_that_are_out_of_range_are_rejected() {
        let check = |mode, devmajor, size| {
            let path = b"file".to_vec();
            let stat = Stat {
                path,
                mode,
                devmajor,
                size,
                ..Stat::default()
            };
            entry(stat).err().map(|error| error.to_string())
        };
        let device = 1 << 26;
        assert_eq!(check(device, 8, 0), None);
        assert_eq!(
            check(device, 1 << 32, 0).unwrap(),
            "file has an invalid device number: 4294967296"
        );
        assert_eq!(check(0, 0, -1).unwrap(), "file has an invalid size: -1");
    }
}
