//! The archive format for a whole cluster.
//!
//! | entry | content |
//! |---|---|
//! | `backup.json` | the [`Manifest`] |
//! | `state.json` | the replicated state: stacks, secrets, configs, the certificate authority, settings |
//! | `images/NUMBER` | consecutive parts of an archive for `image load`, whose size is not known in advance |
//! | `volumes/NAME/…` | the files of a volume |
//! | `sha256` | the digest of all bytes before this entry, in hex. An archive without this entry is incomplete |

use std::error::Error;
use std::io::{self, Read};

use scheduler::state::State;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tar::Header;
use thiserror::Error;
#[cfg(target_os = "linux")]
use wharfie_archive::Root;
use wharfie_archive::decompress::decompress;
use wharfie_archive::tarball::{TarEntry, TarError, TarKind, Tarball};
#[cfg(target_os = "linux")]
use wharfie_archive::unpack::{Archive, UnpackError, unpack_exactly};
use wharfie_model::id::NodeId;
use wharfie_model::sha256::Sha256;
use wharfie_model::time::Timestamp;
use wharfie_sys::time_format;

pub const MANIFEST: &str = "backup.json";
pub const STATE: &str = "state.json";
const DIGEST: &str = "sha256";
const VOLUMES: &str = "volumes/";
pub const IMAGES: &str = "images/";
/// Format version, incremented by any change that older programs cannot read.
pub const VERSION: u32 = 2;
/// The version of the first release. Of an earlier backup, only the volumes can be read.
const FIRST_RELEASED: u32 = 2;
const BLOCK: usize = 512;
/// File size limit. Even a state with a million containers is smaller.
const MAX_FILE_BYTES: u64 = 4 << 30;
/// Manifest size limit, enough for the names of many thousands of volumes.
const MAX_MANIFEST_BYTES: u64 = 1 << 20;

/// The first entry of a backup, which describes it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Manifest {
    pub version: u32,
    /// RFC 3339.
    pub created: String,
    /// The version of the program that made it.
    pub program: String,
    /// The manager that made it: the restored host takes its place.
    pub node: NodeId,
    /// `None` for a host that is not in a cluster.
    pub cluster: Option<String>,
    pub stacks: Vec<String>,
    /// The volumes whose data is in the backup.
    pub volumes: Vec<String>,
}

/// An error reading a backup.
#[derive(Debug, Error)]
pub enum BackupError {
    #[error(
        "the backup has format version {version}, but this program supports only versions up to {VERSION}"
    )]
    Version { version: u32 },
    #[error(
        "a development build made this backup, and no release can read its state: deploy the stacks again, and restore only the volumes, with `wharfie volume restore`"
    )]
    OlderState,
    #[error("this is not a cluster backup: the entry `{name}` is missing")]
    Missing { name: &'static str },
    #[error("the backup has an invalid entry `{name}`")]
    Invalid {
        name: &'static str,
        source: serde_json::Error,
    },
    #[error("the backup has an unknown entry `{name}`")]
    Unknown { name: String },
    #[error("the cluster backup has no data for volume `{volume}`: it has {known}")]
    NoVolume { volume: String, known: String },
    #[error("the backup is empty")]
    Empty,
    #[error("the backup is incomplete: the file is truncated")]
    Incomplete,
    #[error("the backup is damaged: its content does not match its digest")]
    Digest,
    #[error("cannot read the backup")]
    Read(#[source] Box<dyn Error + Send + Sync>),
    #[error(transparent)]
    Unpack(Box<dyn Error + Send + Sync>),
}

impl From<TarError> for BackupError {
    fn from(error: TarError) -> Self {
        Self::Read(error.into())
    }
}

#[cfg(target_os = "linux")]
impl From<UnpackError> for BackupError {
    fn from(error: UnpackError) -> Self {
        Self::Unpack(error.into())
    }
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        Self::Read(error.into())
    }
}

/// Encodes a complete tar entry with a short name.
pub fn entry(name: &str, content: &[u8], now: Timestamp) -> Vec<u8> {
    let mut header = Header::new_gnu();
    let field = &mut header.as_old_mut().name;
    let length = name.len().min(field.len());
    field[..length].copy_from_slice(&name.as_bytes()[..length]);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(time_format::unix_seconds(now));
    header.set_size(content.len() as u64);
    header.set_cksum();
    let mut bytes = [header.as_bytes(), content].concat();
    bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
    bytes
}

/// Encodes the end of an archive whose preceding bytes have this digest.
pub fn end(digest: [u8; 32], now: Timestamp) -> Vec<u8> {
    let text = format!("{}\n", hex::encode(digest));
    let mut bytes = entry(DIGEST, text.as_bytes(), now);
    bytes.resize(bytes.len() + 2 * BLOCK, 0);
    bytes
}

/// Returns the name of a volume's root in the archive.
pub fn volume_root(name: &str) -> String {
    format!("{VOLUMES}{name}")
}

/// Reads a whole backup, compressed or not, and checks that it is complete and intact.
///
/// # Errors
///
/// Returns a [`BackupError`] that describes the problem.
pub fn verify(input: impl Read + Send) -> Result<Manifest, BackupError> {
    let (manifest, _) = read(input, |_, _| Ok(()))?;
    Ok(manifest)
}

/// Unpacks the data of a volume into an empty root: from any complete tar archive, or from the backup of a cluster.
///
/// # Errors
///
/// Returns [`BackupError`]; the root may then have a part of the data.
#[cfg(target_os = "linux")]
pub fn unpack_volume(root: &Root, name: &str, input: impl Read + Send) -> Result<(), BackupError> {
    let mut input = decompress(input)?;
    let mut start = Vec::new();
    (&mut input)
        .take(MAX_MANIFEST_BYTES)
        .read_to_end(&mut start)?;
    let manifest = cluster_manifest(&start)?;
    let input = io::Cursor::new(start).chain(input);
    if let Some(manifest) = manifest {
        return unpack_from_cluster(root, name, &manifest, input);
    }
    let mut archive = Tarball::new(input).keeping_reserve();
    unpack_exactly(root, &mut archive)?;
    if !archive.has_begun() {
        return Err(BackupError::Empty);
    }
    // Corruption in a compressed file is detected at its end. In an uncompressed file, a zeroed
    // block looks like the end of the archive.
    if !archive.has_end() || archive.has_trailing_data()? {
        return Err(BackupError::Incomplete);
    }
    Ok(())
}

/// Returns the manifest if an archive that starts with these bytes is the backup of a cluster.
///
/// A backup with an unreadable manifest is an error: as a plain archive, it would put the cluster's
/// secrets and all other volumes into the volume.
fn cluster_manifest(start: &[u8]) -> Result<Option<Manifest>, BackupError> {
    let mut archive = Tarball::new(start);
    match json(&mut archive, MANIFEST) {
        Ok(manifest) => Ok(Some(manifest)),
        Err(BackupError::Invalid { name, source }) => {
            let is_state = |entry: TarEntry| entry.name == STATE.as_bytes();
            if source.is_syntax()
                || archive
                    .next_entry()
                    .is_ok_and(|next| next.is_some_and(is_state))
            {
                return Err(BackupError::Invalid { name, source });
            }
            Ok(None)
        }
        // Unpacking reports what is wrong with any other archive.
        Err(_) => Ok(None),
    }
}

#[cfg(target_os = "linux")]
fn unpack_from_cluster(
    root: &Root,
    name: &str,
    manifest: &Manifest,
    input: impl Read + Send,
) -> Result<(), BackupError> {
    if !manifest.volumes.iter().any(|known| known == name) {
        let known = match manifest.volumes.as_slice() {
            [] => "none".to_owned(),
            names => names.join(", "),
        };
        let volume = name.to_owned();
        return Err(BackupError::NoVolume { volume, known });
    }
    let (_, mut archive) = open(input)?;
    json::<serde::de::IgnoredAny>(&mut archive, STATE)?;
    read_data(archive, &mut io::sink(), |volume, files| {
        if volume == name {
            unpack_exactly(root, files)?;
        }
        Ok(())
    })
}

/// Reads a backup. `take_volume` receives each volume's name and files, and may leave files unread.
/// None of the data may be used until this returns, because the digest is verified only then.
pub fn read<'a>(
    input: impl Read + Send + 'a,
    take_volume: impl FnMut(&str, &mut VolumeFiles<'_, 'a>) -> Result<(), BackupError>,
) -> Result<(Manifest, State), BackupError> {
    read_with_images(input, &mut io::sink(), take_volume)
}

/// Like [`read`], and writes the archive of the images, if there is one.
pub fn read_with_images<'a>(
    input: impl Read + Send + 'a,
    images: &mut dyn io::Write,
    take_volume: impl FnMut(&str, &mut VolumeFiles<'_, 'a>) -> Result<(), BackupError>,
) -> Result<(Manifest, State), BackupError> {
    let (manifest, mut archive) = open(input)?;
    if manifest.version < FIRST_RELEASED {
        return Err(BackupError::OlderState);
    }
    let state = json(&mut archive, STATE)?;
    read_data(archive, images, take_volume)?;
    Ok((manifest, state))
}

/// Reads the manifest, and returns the archive at the state.
fn open<'a>(input: impl Read + Send + 'a) -> Result<(Manifest, Tarball<Content<'a>>), BackupError> {
    let mut archive = Tarball::new(DigestReader::new(decompress(input)?)).keeping_reserve();
    let manifest: Manifest = json(&mut archive, MANIFEST)?;
    if manifest.version > VERSION {
        let version = manifest.version;
        return Err(BackupError::Version { version });
    }
    Ok((manifest, archive))
}

/// Reads everything after the state.
fn read_data<'a>(
    mut archive: Tarball<Content<'a>>,
    images: &mut dyn io::Write,
    mut take_volume: impl FnMut(&str, &mut VolumeFiles<'_, 'a>) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    let mut next = archive.next_entry()?;
    while let Some(entry) = next.take() {
        if entry.name == DIGEST.as_bytes() {
            return check_digest(archive);
        }
        if entry.name.starts_with(IMAGES.as_bytes()) {
            io::copy(&mut archive, images)?;
            next = archive.next_entry()?;
            continue;
        }
        let Some(name) = volume_of(&entry.name) else {
            let name = String::from_utf8_lossy(&entry.name).into_owned();
            return Err(BackupError::Unknown { name });
        };
        let mut files = VolumeFiles {
            archive: &mut archive,
            prefix: format!("{VOLUMES}{name}/").into_bytes(),
            next: Some(entry),
            is_over: false,
        };
        take_volume(&name, &mut files)?;
        while files
            .next_file()
            .map_err(|error| BackupError::Unpack(error.into()))?
            .is_some()
        {}
        next = files.next;
    }
    Err(BackupError::Incomplete)
}

/// Returns an entry's volume name, e.g. `shop_data` for `volumes/shop_data/file`.
fn volume_of(entry: &[u8]) -> Option<String> {
    let path = std::str::from_utf8(entry.strip_prefix(VOLUMES.as_bytes())?);
    let name = match path {
        Ok(path) => path.split_once('/')?.0,
        // File names may contain arbitrary bytes, but volume names may not.
        Err(error) => {
            let valid = entry.get(VOLUMES.len()..VOLUMES.len() + error.valid_up_to())?;
            std::str::from_utf8(valid).ok()?.split_once('/')?.0
        }
    };
    (!name.is_empty()).then(|| name.to_owned())
}

type Content<'a> = DigestReader<Box<dyn Read + Send + 'a>>;

fn json<T: DeserializeOwned>(
    archive: &mut Tarball<impl Read>,
    name: &'static str,
) -> Result<T, BackupError> {
    let entry = archive.next_entry()?;
    if entry.is_none_or(|entry| entry.name != name.as_bytes()) {
        return Err(BackupError::Missing { name });
    }
    let mut bytes = Vec::new();
    archive.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    serde_json::from_slice(&bytes).map_err(|source| BackupError::Invalid { name, source })
}

/// Verifies the digest against the bytes that precede its entry, and reads the rest of the archive.
fn check_digest(mut archive: Tarball<Content<'_>>) -> Result<(), BackupError> {
    let found = hex::encode(archive.get_ref().digest());
    let mut named = String::new();
    (&mut archive)
        .take(BLOCK as u64)
        .read_to_string(&mut named)?;
    if named.trim() != found {
        return Err(BackupError::Digest);
    }
    // Corruption in a compressed file is detected at its end.
    archive.drain()?;
    Ok(())
}

/// The entries of one volume, with names relative to its root.
pub struct VolumeFiles<'a, 'b> {
    archive: &'a mut Tarball<Content<'b>>,
    prefix: Vec<u8>,
    /// A lookahead entry: initially the volume's first entry, and finally the entry after its last.
    next: Option<TarEntry>,
    is_over: bool,
}

impl VolumeFiles<'_, '_> {
    fn next_file(&mut self) -> Result<Option<TarEntry>, TarError> {
        if self.is_over {
            return Ok(None);
        }
        let entry = match self.next.take() {
            Some(entry) => Some(entry),
            None => self.archive.next_entry()?,
        };
        let Some(mut entry) = entry else {
            self.is_over = true;
            return Ok(None);
        };
        let Some(name) = entry.name.strip_prefix(self.prefix.as_slice()) else {
            self.is_over = true;
            self.next = Some(entry);
            return Ok(None);
        };
        entry.name = name.to_vec();
        if let TarKind::HardLink { target } = &mut entry.kind
            && let Some(relative) = target.strip_prefix(self.prefix.as_slice())
        {
            *target = relative.to_vec();
        }
        Ok(Some(entry))
    }
}

#[cfg(target_os = "linux")]
impl Archive for VolumeFiles<'_, '_> {
    fn next_entry(&mut self) -> Result<Option<TarEntry>, UnpackError> {
        Ok(self.next_file()?)
    }

    fn copy_content(&mut self, file: &mut std::fs::File) -> io::Result<u64> {
        self.archive.copy_content(file)
    }
}

/// Hashes what is read, except for the last block: the header of the entry that has just been found.
struct DigestReader<R> {
    reader: R,
    hash: Sha256,
    last: Vec<u8>,
}

impl<R: Read> DigestReader<R> {
    fn new(reader: R) -> Self {
        Self {
            reader,
            hash: Sha256::new(),
            last: Vec::new(),
        }
    }

    fn digest(&self) -> [u8; 32] {
        self.hash.clone().finalize()
    }
}

impl<R: Read> Read for DigestReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(buffer)?;
        self.last.extend_from_slice(&buffer[..read]);
        let done = self.last.len().saturating_sub(BLOCK);
        self.hash.update(&self.last[..done]);
        self.last.drain(..done);
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wharfie_sys::error_chain::ErrorChain;

    const NOW: Timestamp = Timestamp::from_nanos(7_000_000_000);

    fn archive(version: u32) -> Vec<u8> {
        let manifest = Manifest {
            version,
            created: String::new(),
            program: String::new(),
            node: NodeId::new("n1"),
            cluster: None,
            stacks: Vec::new(),
            volumes: vec!["a".to_owned(), "b".to_owned()],
        };
        let manifest = serde_json::to_vec(&manifest).unwrap();
        let state = serde_json::to_vec(&State::default()).unwrap();
        let mut bytes = [
            entry(MANIFEST, &manifest, NOW),
            entry(STATE, &state, NOW),
            entry("volumes/a/one", b"1", NOW),
            entry("volumes/a/two", &[2; 700], NOW),
            entry("volumes/b/one", b"3", NOW),
        ]
        .concat();
        bytes.extend(end(Sha256::digest(&bytes), NOW));
        bytes
    }

    #[test]
    fn returns_the_files_of_each_volume() {
        let archive = archive(VERSION);
        let mut found = Vec::new();
        let (manifest, state) = read(archive.as_slice(), |volume, files| {
            while let Some(entry) = Archive::next_entry(files)? {
                let length = files.copy_content(&mut tempfile::tempfile()?)?;
                let name = String::from_utf8(entry.name).unwrap();
                found.push(format!("{volume} {name} {length}"));
            }
            Ok(())
        })
        .unwrap();
        assert_eq!(found, ["a one 1", "a two 700", "b one 1"]);
        assert_eq!(manifest.node.as_str(), "n1");
        assert_eq!(state, State::default());
    }

    /// Returns the files unpacked into a volume, or the error.
    fn unpacked(name: &str, archive: &[u8]) -> String {
        let target = tempfile::tempdir().unwrap();
        let root = Root::of_host(target.path()).unwrap();
        if let Err(error) = unpack_volume(&root, name, archive) {
            return ErrorChain(&error).to_string();
        }
        let files = std::fs::read_dir(target.path()).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.collect();
        names.sort();
        names.join(" ")
    }

    #[test]
    fn a_volume_comes_from_a_complete_archive_or_from_the_backup_of_a_cluster() {
        let files = [entry("one", b"1", NOW), entry("backup.json", b"{}", NOW)].concat();
        let complete = [files.clone(), vec![0; 2 * BLOCK]].concat();
        assert_eq!(unpacked("a", &complete), "backup.json one");
        assert!(unpacked("a", &files).contains("incomplete"));
        assert!(unpacked("a", b"").contains("empty"));
        assert_eq!(unpacked("a", b"garbage"), "this is not a tar archive");
        let cluster = archive(VERSION);
        assert_eq!(unpacked("a", &cluster), "one two");
        assert!(unpacked("c", &cluster).ends_with("it has a, b"));
    }

    #[test]
    fn only_the_volumes_of_a_development_build_are_restored() {
        let old = archive(FIRST_RELEASED - 1);
        assert!(matches!(
            verify(old.as_slice()),
            Err(BackupError::OlderState)
        ));
        assert_eq!(unpacked("a", &old), "one two");
    }

    #[test]
    fn a_backup_with_a_damaged_manifest_is_not_a_plain_archive() {
        // The first byte is the brace, and the third is part of a key.
        for at in [BLOCK, BLOCK + 2] {
            let mut damaged = archive(VERSION);
            damaged[at] ^= 1;
            assert!(unpacked("a", &damaged).contains("invalid entry `backup.json`"));
        }
        let plain = [entry(MANIFEST, b"{}", NOW), vec![0; 2 * BLOCK]].concat();
        assert_eq!(unpacked("a", &plain), "backup.json");
    }

    #[test]
    fn rejects_a_truncated_modified_or_newer_backup() {
        let whole = archive(VERSION);
        verify(whole.as_slice()).unwrap();
        let text_of = |bytes: &[u8]| verify(bytes).unwrap_err().to_string();
        // Exactly between two entries.
        let end = whole.len() - 4 * BLOCK;
        assert!(text_of(&whole[..end]).contains("incomplete"));
        let mut changed = whole.clone();
        let at = end - BLOCK;
        changed[at] ^= 1;
        assert!(text_of(&changed).contains("damaged"), "byte {at}");
        assert!(text_of(&archive(VERSION + 1)).contains("version 3"));
        assert!(text_of(&entry("other", b"", NOW)).contains("not a cluster backup"));
    }
}
