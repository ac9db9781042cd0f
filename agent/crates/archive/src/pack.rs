//! Packs a file or directory from a container into a tar archive.
//!
//! Every name is opened relative to its parent's descriptor, without following links. A container
//! that replaces files concurrently can therefore only affect which of its own files are packed,
//! and can never reach host files. Devices and FIFOs are described, never opened.

mod journal;

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Seek as _, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, open, readlinkat};
use nix::sys::stat::{FileStat, Mode, SFlag, fstat, major, minor};
use nix::sys::statfs::fstatfs;
use tar::{EntryType, Header};
use wharfie_sys::proc::descriptor_path;
use wharfie_sys::xattrs::{CAPABILITY, belongs_to_volume, escape_name, if_supported};

pub(crate) use self::journal::settled_before;
pub use self::journal::{Appends, Journal};
use super::OwnerMap;
use super::Root;
use super::create::Child;
use super::path::{ContainerPath, Ending, file_type};
use super::sparse;
use super::walk::{self, HardLinks};

/// Maximum directory depth. One descriptor stays open per level.
pub(crate) const MAX_DEPTH: usize = 256;
/// Size of the name and link target fields in a plain header.
const HEADER_NAME_BYTES: usize = 100;
const BUFFER_BYTES: usize = 128 * 1024;
/// Size limit for a file of unknown size, because some pseudo-files (procfs, sysfs) never end.
const MAX_UNSIZED_BYTES: u64 = 1 << 30;

/// The form of the names in the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryNames {
    /// Names begin with the last component of the requested path, as Docker's clients expect for
    /// `cp`.
    Docker,
    /// Relative to the requested path.
    Relative,
}

/// How to treat the contents of directories that are mount points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountContents {
    Included,
    Excluded,
}

/// Which file attributes an archive includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attributes {
    /// The same attributes as in Docker's archives. The only extended attributes are file
    /// capabilities.
    Basic,
    /// Also extended attributes, holes, and sub-second timestamps.
    All,
}

struct Packer<'a, W: Write> {
    out: io::BufWriter<W>,
    mounts: MountContents,
    attributes: Attributes,
    /// PAX records for the next header.
    records: Vec<u8>,
    root_device: u64,
    /// See [`RootOptions::ids`](super::RootOptions::ids).
    ids: Option<OwnerMap>,
    hard_links: HardLinks,
    /// Present if programs may modify the files concurrently.
    journal: Option<&'a mut Journal>,
    /// Present if the entries of regular files have no content.
    send_content: Option<SendContent<'a>>,
}

/// Writes the entries that precede a regular file and stand in for its content. The file was opened with `O_PATH`.
pub(crate) type SendContent<'a> =
    &'a mut dyn FnMut(&OwnedFd, &FileStat, &mut dyn Write) -> io::Result<()>;

/// Two blocks of zeros end an archive.
pub const ARCHIVE_END: &[u8] = &[0; 1024];

pub fn pack(
    root: &Root,
    path: &ContainerPath,
    names: EntryNames,
    mounts: MountContents,
    mut output: impl Write,
) -> io::Result<()> {
    pack_entries(root, path, names, mounts, &mut output)?;
    output.write_all(ARCHIVE_END)?;
    output.flush()
}

/// Like [`pack`], but without [`ARCHIVE_END`], after which a reader would not notice an error.
pub fn pack_entries(
    root: &Root,
    path: &ContainerPath,
    names: EntryNames,
    mounts: MountContents,
    output: impl Write,
) -> io::Result<()> {
    let file = path.open(root)?;
    let name = match (names, path.ending, path.cleaned.file_name()) {
        (EntryNames::Relative, _, _) | (EntryNames::Docker, Ending::Dot, _) => b".".to_vec(),
        (EntryNames::Docker, _, Some(name)) => name.as_bytes().to_vec(),
        (EntryNames::Docker, _, None) => b"/".to_vec(),
    };
    let mut packer = Packer {
        out: io::BufWriter::with_capacity(BUFFER_BYTES, output),
        mounts,
        attributes: Attributes::Basic,
        records: Vec::new(),
        root_device: fstat(root.open("/".as_ref(), OFlag::O_PATH)?)?.st_dev,
        ids: root.options.ids,
        hard_links: HardLinks::default(),
        journal: None,
        send_content: None,
    };
    packer.pack_entry(&file, &name, 0)?;
    packer.out.flush()
}

/// Packs a whole root under `name`, with everything that
/// [`unpack_exactly`](super::unpack::unpack_exactly) restores. The caller may add other entries,
/// and terminates the archive.
pub fn pack_exactly(root: &Root, name: &str, output: impl Write) -> io::Result<()> {
    pack_root(root, name, None, None, output)
}

/// Like [`pack_exactly`], but while programs may be running. Fails if they change a file that is
/// already in the archive. The journal can repeat that check later.
pub fn pack_while_in_use(
    root: &Root,
    name: &str,
    appends: Appends,
    output: impl Write,
) -> io::Result<Journal> {
    let mut journal = Journal::new(name, appends)?;
    pack_root(root, name, Some(&mut journal), None, output)?;
    Ok(journal)
}

/// Like [`pack_while_in_use`], for the last pass of a [`precopy`](super::precopy).
pub(crate) fn pack_without_contents(
    root: &Root,
    send_content: SendContent<'_>,
    output: impl Write,
) -> io::Result<()> {
    let mut journal = Journal::new(".", Appends::Refused)?;
    pack_root(root, ".", Some(&mut journal), Some(send_content), output)
}

fn pack_root<'a>(
    root: &Root,
    name: &str,
    journal: Option<&'a mut Journal>,
    send_content: Option<SendContent<'a>>,
    output: impl Write,
) -> io::Result<()> {
    let directory = root.open(Path::new("/"), OFlag::O_PATH)?;
    let mut packer = Packer {
        out: io::BufWriter::with_capacity(BUFFER_BYTES, output),
        mounts: MountContents::Included,
        attributes: Attributes::All,
        records: Vec::new(),
        root_device: fstat(&directory)?.st_dev,
        ids: root.options.ids,
        hard_links: HardLinks::default(),
        journal,
        send_content,
    };
    packer.pack_entry(&directory, name.as_bytes(), 0)?;
    if let Some(journal) = &packer.journal {
        journal.verify(root)?;
    }
    packer.out.flush()
}

impl<W: Write> Packer<'_, W> {
    /// Packs a file, or a directory with its contents. `file` was opened with `O_PATH`.
    fn pack_entry(&mut self, file: &OwnedFd, name: &[u8], depth: usize) -> io::Result<()> {
        let stat = fstat(file)?;
        self.records = match self.attributes {
            Attributes::Basic => capabilities(file, &stat)?,
            Attributes::All => extended_attributes(file, &stat)?,
        };
        if !matches!(file_type(&stat), SFlag::S_IFDIR | SFlag::S_IFSOCK)
            && let Some(first) = self.hard_links.earlier_name(&stat, name)
        {
            self.note(name, &stat, None);
            return self.header(&stat, name, EntryType::Link, 0, &first);
        }
        match file_type(&stat) {
            SFlag::S_IFDIR => self.directory(file, &stat, name, depth),
            SFlag::S_IFREG => self.file(file, &stat, name),
            SFlag::S_IFLNK => {
                let target = readlinkat(file.as_fd(), "")?.into_vec();
                self.note(name, &stat, None);
                self.header(&stat, name, EntryType::Symlink, 0, &target)
            }
            SFlag::S_IFCHR => self.header(&stat, name, EntryType::Char, 0, b""),
            SFlag::S_IFBLK => self.header(&stat, name, EntryType::Block, 0, b""),
            SFlag::S_IFIFO => self.header(&stat, name, EntryType::Fifo, 0, b""),
            // A socket is useless without its process.
            _ => Ok(()),
        }
    }

    fn directory(
        &mut self,
        file: &OwnedFd,
        stat: &FileStat,
        name: &[u8],
        depth: usize,
    ) -> io::Result<()> {
        let slash: &[u8] = if name.ends_with(b"/") { b"" } else { b"/" };
        let directory_name = [name, slash].concat();
        self.header(stat, &directory_name, EntryType::Directory, 0, b"")?;
        let is_mount = stat.st_dev != self.root_device;
        if is_mount && (self.mounts == MountContents::Excluded || is_pseudo_file_system(file)) {
            return Ok(());
        }
        if depth >= MAX_DEPTH {
            let display_name = String::from_utf8_lossy(name).into_owned();
            return Err(io::Error::other(format!(
                "{display_name} is nested too deeply"
            )));
        }
        let children = children(file)?;
        self.note(name, stat, Some(journal::names_checksum(&children)));
        for child in children {
            let child_file = match Child::new(file, child.as_bytes()).open(OFlag::O_PATH) {
                // The file was removed in the meantime. `cp` can skip it, but a backup would be
                // incomplete.
                Err(Errno::ENOENT) if self.attributes == Attributes::All => {
                    return Err(changed(&[&directory_name, child.as_bytes()].concat()));
                }
                Err(Errno::ENOENT) => continue,
                opened => opened?,
            };
            let child_name = match name {
                b"." if self.mounts == MountContents::Excluded => child.as_bytes().to_vec(),
                _ => [&directory_name, child.as_bytes()].concat(),
            };
            self.pack_entry(&child_file, &child_name, depth + 1)?;
        }
        Ok(())
    }

    fn file(&mut self, file: &OwnedFd, stat: &FileStat, name: &[u8]) -> io::Result<()> {
        if let Some(send_content) = &mut self.send_content {
            send_content(file, stat, &mut self.out)?;
            if let Some(journal) = &mut self.journal {
                journal.note_unread(name, stat);
            }
            return self.header(stat, name, EntryType::Regular, 0, b"");
        }
        if self.attributes == Attributes::All {
            return self.file_with_holes(file, stat, name);
        }
        // Some pseudo-files would block at EOF until more data arrives.
        let content = File::from(reopen(file, OFlag::O_RDONLY | OFlag::O_NONBLOCK)?);
        let reported_size = u64::try_from(stat.st_size).unwrap_or(0);
        let (mut content, size) = with_size(content, reported_size)?;
        self.header(stat, name, EntryType::Regular, size, b"")?;
        let copied = io::copy(&mut (&mut content).take(size), &mut self.out)?;
        if copied < size {
            let display_name = String::from_utf8_lossy(name).into_owned();
            return Err(io::Error::other(format!(
                "{display_name} was truncated while it was read"
            )));
        }
        self.pad(size)
    }

    /// Packs a file without its holes. A file that grows concurrently keeps the length given in its
    /// header.
    fn file_with_holes(&mut self, file: &OwnedFd, stat: &FileStat, name: &[u8]) -> io::Result<()> {
        let mut content = File::from(reopen(file, OFlag::O_RDONLY | OFlag::O_NONBLOCK)?);
        let size = u64::try_from(stat.st_size).unwrap_or(0);
        let parts = sparse::data(&content, size)?;
        let mut stored: u64 = parts.iter().map(|part| part.length).sum();
        let map = if stored < size {
            sparse::map(&parts, size)
        } else {
            Vec::new()
        };
        if !map.is_empty() {
            add_record(&mut self.records, b"GNU.sparse.major", b"1");
            add_record(&mut self.records, b"GNU.sparse.minor", b"0");
            add_record(&mut self.records, b"GNU.sparse.name", name);
            let size = size.to_string();
            add_record(&mut self.records, b"GNU.sparse.realsize", size.as_bytes());
            stored += map.len() as u64;
        }
        self.header(stat, name, EntryType::Regular, stored, b"")?;
        self.out.write_all(&map)?;
        let checksum = journal::copy_parts(&mut content, &parts, &mut self.out)?;
        self.note(name, stat, Some(checksum.ok_or_else(|| changed(name))?));
        self.pad(stored)
    }

    fn note(&mut self, name: &[u8], stat: &FileStat, checksum: Option<u32>) {
        if let Some(journal) = &mut self.journal {
            journal.note(name, stat, checksum);
        }
    }

    /// Pads the last block of an entry's content.
    fn pad(&mut self, size: u64) -> io::Result<()> {
        let padding = usize::try_from(size.next_multiple_of(512) - size).unwrap_or(0);
        self.out.write_all(&[0; 512][..padding])
    }

    fn header(
        &mut self,
        stat: &FileStat,
        name: &[u8],
        kind: EntryType,
        size: u64,
        link: &[u8],
    ) -> io::Result<()> {
        // GNU tar only finds a sparse file's map after a POSIX header. In its own older format, the
        // map is elsewhere.
        let mut header = if self.attributes == Attributes::All || !self.records.is_empty() {
            self.extended_header(stat, name, link)?;
            Header::new_ustar()
        } else {
            self.long_names(name, link)?;
            Header::new_gnu()
        };
        fill(&mut header.as_old_mut().name, name);
        fill(&mut header.as_old_mut().linkname, link);
        header.set_entry_type(kind);
        header.set_mode(stat.st_mode & 0o7777);
        let owner = (stat.st_uid, stat.st_gid);
        let (uid, gid) = self.ids.map_or(owner, |ids| {
            (
                ids.users.to_container(owner.0),
                ids.groups.to_container(owner.1),
            )
        });
        header.set_uid(uid.into());
        header.set_gid(gid.into());
        header.set_mtime(u64::try_from(stat.st_mtime).unwrap_or(0));
        header.set_size(size);
        if matches!(kind, EntryType::Char | EntryType::Block) {
            header.set_device_major(u32::try_from(major(stat.st_rdev)).unwrap_or(0))?;
            header.set_device_minor(u32::try_from(minor(stat.st_rdev)).unwrap_or(0))?;
        }
        header.set_cksum();
        self.out.write_all(header.as_bytes())
    }

    /// Writes GNU's long name extension: an entry before the file, with the name as its content.
    fn long_names(&mut self, name: &[u8], link: &[u8]) -> io::Result<()> {
        for (text, kind) in [
            (name, EntryType::GNULongName),
            (link, EntryType::GNULongLink),
        ] {
            if text.len() > HEADER_NAME_BYTES {
                self.extension(b"././@LongLink", kind, &[text, b"\0"].concat())?;
            }
        }
        Ok(())
    }

    /// Writes an entry's PAX records, which hold whatever does not fit in its header.
    fn extended_header(&mut self, stat: &FileStat, name: &[u8], link: &[u8]) -> io::Result<()> {
        let mut records = std::mem::take(&mut self.records);
        for (key, text) in [("path", name), ("linkpath", link)] {
            if text.len() > HEADER_NAME_BYTES {
                add_record(&mut records, key.as_bytes(), text);
            }
        }
        if stat.st_mtime < 0 || stat.st_mtime_nsec != 0 {
            let time = pax_time(stat.st_mtime, stat.st_mtime_nsec);
            add_record(&mut records, b"mtime", time.as_bytes());
        }
        if records.is_empty() {
            return Ok(());
        }
        self.extension(b"././@PaxHeader", EntryType::XHeader, &records)
    }

    /// Writes an extension entry, which describes the next entry.
    fn extension(&mut self, name: &[u8], kind: EntryType, content: &[u8]) -> io::Result<()> {
        let mut header = if kind == EntryType::XHeader {
            Header::new_ustar()
        } else {
            Header::new_gnu()
        };
        fill(&mut header.as_old_mut().name, name);
        header.set_entry_type(kind);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        let size = content.len() as u64;
        header.set_size(size);
        header.set_cksum();
        self.out.write_all(header.as_bytes())?;
        self.out.write_all(content)?;
        self.pad(size)
    }
}

/// Formats a time as a decimal number. Before 1970, its fraction counts backward, whereas the
/// kernel's nanoseconds always count forward.
fn pax_time(seconds: i64, nanos: i64) -> String {
    match (seconds, nanos) {
        (_, 0) => seconds.to_string(),
        (0.., _) => format!("{seconds}.{nanos:09}"),
        _ => format!("-{}.{:09}", -(seconds + 1), 1_000_000_000 - nanos),
    }
}

/// Returns the sorted names in a directory.
pub(crate) fn children(directory: &OwnedFd) -> nix::Result<Vec<OsString>> {
    walk::names(reopen(directory, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?)
}

fn changed(name: &[u8]) -> io::Error {
    journal::changed(Path::new(OsStr::from_bytes(name)))
}

/// Returns the extended attributes of any file except a symlink, as PAX records.
fn extended_attributes(file: &OwnedFd, stat: &FileStat) -> io::Result<Vec<u8>> {
    let mut records = Vec::new();
    if matches!(file_type(stat), SFlag::S_IFLNK | SFlag::S_IFSOCK) {
        return Ok(records);
    }
    // Attributes cannot be read through an O_PATH descriptor directly.
    let path = descriptor_path(file);
    let names = if_supported(xattr::list_deref(&path))?
        .into_iter()
        .flatten();
    for name in names.filter(|name| belongs_to_volume(name.as_bytes())) {
        if let Some(value) = xattr::get_deref(&path, &name)? {
            let key = [&b"SCHILY.xattr."[..], &escape_name(name.as_bytes())].concat();
            add_record(&mut records, &key, &value);
        }
    }
    Ok(records)
}

/// Returns the capabilities of a regular file, as a PAX record.
fn capabilities(file: &OwnedFd, stat: &FileStat) -> io::Result<Vec<u8>> {
    let mut records = Vec::new();
    if file_type(stat) != SFlag::S_IFREG {
        return Ok(records);
    }
    let path = descriptor_path(file);
    if let Some(mut value) = if_supported(xattr::get_deref(path, CAPABILITY))?.flatten() {
        // Revision 3 ends with the root ID of a user namespace, which is meaningless elsewhere: see
        // capabilities(7).
        if value.len() == 24 && value[3] == 3 {
            value.truncate(20);
            value[3] = 2;
        }
        let key = format!("SCHILY.xattr.{CAPABILITY}");
        add_record(&mut records, key.as_bytes(), &value);
    }
    Ok(records)
}

/// Adds a `LENGTH KEY=VALUE` record. The length includes its own digits.
fn add_record(records: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    let rest = key.len() + value.len() + 3;
    let mut length = rest;
    while rest + length.to_string().len() != length {
        length = rest + length.to_string().len();
    }
    records.extend(length.to_string().into_bytes());
    records.push(b' ');
    records.extend(key);
    records.push(b'=');
    records.extend(value);
    records.push(b'\n');
}

/// Returns a file's content and its real size. Files in `/proc` and `/sys` report 0 or one page,
/// regardless of their content. A short file is therefore read into memory, and a longer file with
/// a wrong size is copied to a temporary file.
fn with_size(file: File, reported_size: u64) -> io::Result<(Box<dyn Read>, u64)> {
    let mut start = Vec::new();
    read_to_end(&mut (&file).take(BUFFER_BYTES as u64), &mut start)?;
    let read = start.len() as u64;
    if read < BUFFER_BYTES as u64 {
        return Ok((Box::new(io::Cursor::new(start)), read));
    }
    if reported_size > read {
        return Ok((Box::new(io::Cursor::new(start).chain(file)), reported_size));
    }
    let mut copy = tempfile::tempfile()?;
    copy.write_all(&start)?;
    let size = read + read_to_end(&mut (&file).take(MAX_UNSIZED_BYTES), &mut copy)?;
    copy.rewind()?;
    Ok((Box::new(copy), size))
}

/// Copies until EOF, or until reading would block.
fn read_to_end(from: &mut impl Read, to: &mut impl Write) -> io::Result<u64> {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut copied = 0;
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(copied),
            Ok(read) => {
                to.write_all(buffer.get(..read).unwrap_or_default())?;
                copied += read as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(copied),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

fn fill(field: &mut [u8; HEADER_NAME_BYTES], text: &[u8]) {
    let length = text.len().min(HEADER_NAME_BYTES);
    field[..length].copy_from_slice(&text[..length]);
}

/// Reopens an `O_PATH` file or directory for reading.
pub(crate) fn reopen(file: &OwnedFd, flags: OFlag) -> nix::Result<OwnedFd> {
    open(
        &descriptor_path(file),
        flags | OFlag::O_CLOEXEC,
        Mode::empty(),
    )
}

/// Returns whether the directory is on a pseudo file system, whose contents are not packed.
pub fn is_pseudo_directory(file: &OwnedFd) -> bool {
    fstat(file).is_ok_and(|stat| file_type(&stat) == SFlag::S_IFDIR) && is_pseudo_file_system(file)
}

/// Returns whether the file system is `/proc`, `/sys` or similar, which contain none of the
/// container's files.
fn is_pseudo_file_system(directory: &OwnedFd) -> bool {
    use nix::sys::statfs::{
        CGROUP_SUPER_MAGIC, CGROUP2_SUPER_MAGIC, DEVPTS_SUPER_MAGIC, PROC_SUPER_MAGIC, SYSFS_MAGIC,
    };
    let types = [
        PROC_SUPER_MAGIC,
        SYSFS_MAGIC,
        CGROUP_SUPER_MAGIC,
        CGROUP2_SUPER_MAGIC,
        DEVPTS_SUPER_MAGIC,
    ];
    fstatfs(directory).is_ok_and(|stat| types.contains(&stat.filesystem_type()))
}
