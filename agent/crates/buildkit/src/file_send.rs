//! Sends the files of an image to a directory on the client: the reverse of [`file_sync`](crate::file_sync).
//!
//! ```text
//! node                                 client
//!   ─── STAT: one per file, in order ──►  a STAT without a file ends the list
//!   ◄── REQ: the content of file N ─────
//!   ─── DATA: a chunk of file N ───────►  an empty chunk ends the file
//!   ◄── FIN ── FIN ───────────────────►
//! ```
//!
//! Source: tonistiigi/fsutil, `send.go`.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::sys::stat::{FileStat, SFlag, major, minor};
use tokio::sync::mpsc;
use wharfie_archive::Root;
use wharfie_archive::path::file_type;
use wharfie_archive::walk::HardLinks;
use wharfie_builder::visit_files;
use wharfie_runtime::files::with_layers;

use crate::grpc::{Messages, Output, Status};
use crate::packet::{Packet, PacketType, Stat};

/// Chunk size, the same as BuildKit's.
const PIECE_BYTES: usize = 32 << 10;
const QUEUE_LEN: usize = 64;

/// Sends the merged contents of an image's layers, which are given topmost first. If `directory` is
/// set, the files are placed inside it.
pub(crate) async fn send_files(
    (output, mut messages): (Output<Packet>, Messages<Packet>),
    layers: Vec<PathBuf>,
    directory: Option<String>,
) -> Result<(), Status> {
    let (packet_tx, mut packet_rx) = mpsc::channel(QUEUE_LEN);
    let (request_tx, request_rx) = mpsc::unbounded_channel();
    let serving = async {
        let served = with_layers(layers, move |root| {
            let mut sender = Sender {
                root,
                packets: packet_tx,
                files: Vec::new(),
                links: HardLinks::default(),
            };
            sender.serve(directory.as_deref(), request_rx)
        });
        let served = served
            .await
            .map_err(|error| Status::new(error.to_string()))?;
        served.map_err(|error| Status::new(format!("cannot send the files: {error}")))
    };
    let sending = async {
        while let Some(packet) = packet_rx.recv().await {
            // If the client closed the call, its message stream reports the reason.
            let _ = output.send(packet).await;
        }
        output.end();
        Ok(())
    };
    let receiving = async {
        while let Some(request) = messages.next().await? {
            // No more requests are served once the transfer has finished.
            let _ = request_tx.send(request);
        }
        drop(request_tx);
        Ok(())
    };
    tokio::try_join!(serving, sending, receiving).map(drop)
}

struct Sender<'a> {
    root: &'a Root,
    packets: mpsc::Sender<Packet>,
    /// Files indexed by number; `None` for entries without content.
    files: Vec<Option<PathBuf>>,
    links: HardLinks,
}

impl Sender<'_> {
    fn serve(
        &mut self,
        directory: Option<&str>,
        mut requests: mpsc::UnboundedReceiver<Packet>,
    ) -> io::Result<()> {
        let root = self.root;
        let prefix = Path::new(directory.unwrap_or_default());
        visit_files(root, &mut |found| {
            let (path, stat) = (found.path, &found.stat);
            // Clients reject names with a trailing slash.
            let name: PathBuf = prefix.iter().chain(path).collect();
            if name.as_os_str().is_empty() {
                return Ok(());
            }
            let target = match file_type(stat) {
                SFlag::S_IFLNK => found.link_target()?.as_os_str().as_bytes().to_vec(),
                _ => Vec::new(),
            };
            self.announce(name.as_os_str().as_bytes(), path, stat, target)
        })?;
        self.send(Packet::new(PacketType::PacketStat))?;
        while let Some(request) = requests.blocking_recv() {
            match request.kind() {
                Some(PacketType::PacketReq) => self.content(request.id)?,
                Some(PacketType::PacketFin) => {
                    return self.send(Packet::new(PacketType::PacketFin));
                }
                Some(PacketType::PacketErr) => return Err(request.error()),
                _ => {}
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    fn send(&self, packet: Packet) -> io::Result<()> {
        let sent = self.packets.blocking_send(packet);
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    /// Adds a file to the list that the client receives.
    fn announce(
        &mut self,
        name: &[u8],
        path: &Path,
        stat: &FileStat,
        mut target: Vec<u8>,
    ) -> io::Result<()> {
        let kind = file_type(stat);
        let Some(mode) = go_mode(stat) else {
            // A socket is useless without its process.
            return Ok(());
        };
        let is_file = kind == SFlag::S_IFREG;
        if is_file && let Some(first) = self.links.earlier_name(stat, name) {
            target = first;
        }
        let has_content = is_file && target.is_empty();
        self.files.push(has_content.then(|| path.to_owned()));
        let size = if has_content { stat.st_size } else { 0 };
        let mut entry = Stat {
            path: name.to_vec(),
            mode,
            uid: stat.st_uid,
            gid: stat.st_gid,
            size,
            mod_time: stat.st_mtime * 1_000_000_000 + stat.st_mtime_nsec,
            linkname: target,
            ..Stat::default()
        };
        if matches!(kind, SFlag::S_IFCHR | SFlag::S_IFBLK) {
            entry.devmajor = major(stat.st_rdev).cast_signed();
            entry.devminor = minor(stat.st_rdev).cast_signed();
        }
        self.send(Packet {
            stat: Some(entry),
            ..Packet::new(PacketType::PacketStat)
        })
    }

    fn content(&self, number: u32) -> io::Result<()> {
        let path = usize::try_from(number).ok();
        let path = path.and_then(|number| self.files.get(number)?.as_ref());
        let path = path.ok_or_else(|| io::Error::other(format!("there is no file {number}")))?;
        let flags = OFlag::O_RDONLY | OFlag::O_NOFOLLOW;
        let mut file = File::from(self.root.open(&Path::new("/").join(path), flags)?);
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            let length = file.read(&mut piece)?;
            self.send(Packet {
                id: number,
                data: piece[..length].to_vec(),
                ..Packet::new(PacketType::PacketData)
            })?;
            if length == 0 {
                return Ok(());
            }
        }
    }
}

/// Returns the mode in the format of Go's `io/fs`, or `None` for a socket.
fn go_mode(stat: &FileStat) -> Option<u32> {
    let kind = match file_type(stat) {
        SFlag::S_IFREG => 0,
        SFlag::S_IFDIR => 1 << 31,
        SFlag::S_IFLNK => 1 << 27,
        SFlag::S_IFIFO => 1 << 25,
        SFlag::S_IFBLK => 1 << 26,
        SFlag::S_IFCHR => 1 << 26 | 1 << 21,
        _ => return None,
    };
    let special = [(0o4000, 23), (0o2000, 22), (0o1000, 20)];
    let special = special
        .into_iter()
        .filter(|(bit, _)| stat.st_mode & bit != 0);
    let special: u32 = special.map(|(_, bit)| 1 << bit).sum();
    Some(kind | special | (stat.st_mode & 0o777))
}
