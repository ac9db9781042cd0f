//! Backup files: archives that `tar` can read, compressed, and encrypted if there is a passphrase.
//!
//! ```text
//! tar archive ─► gzip ─► [`encryption`] ─► file
//! ```
//!
//! | module | content |
//! |---|---|
//! | [`choice`] | selects a snapshot in the backup repository |
//! | [`encryption`] | the encrypted file format |
//! | [`format`](mod@format) | the archive format for a whole cluster |
//! | [`restic`] | runs restic for the backup repository |
//! | [`saved_state`] | reads and authenticates a cluster's state there |
//!
//! This crate only reads and writes the files. The API creates the archives and schedules regular
//! backups.
//!
//! # Example
//!
//! This example stores data with compression and encryption, and reads the data back.
//!
//! ```
//! use std::io::Read;
//!
//! let mut stored = Vec::new();
//! wharfie_backup::store(&b"a tar archive"[..], &mut stored, Some("passphrase"))?;
//! assert!(stored.starts_with(b"age-encryption.org/v1\n"));
//!
//! // `open` only decrypts: the data is still compressed with gzip.
//! let compressed = wharfie_backup::open(stored.as_slice(), || Ok("passphrase".to_owned()))?;
//! let mut content = String::new();
//! flate2::read::GzDecoder::new(compressed).read_to_string(&mut content)?;
//! assert_eq!(content, "a tar archive");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]
// The client on macOS needs only a part of this crate.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

pub mod choice;
pub(crate) mod encryption;
pub mod format;
pub mod restic;
pub mod saved_state;

use std::io::{self, Read, Write};
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
#[cfg(target_os = "linux")]
use wharfie_archive::Root;
#[cfg(target_os = "linux")]
use wharfie_archive::pack::pack_exactly;
use wharfie_sys::durable::{self, Durability};

use self::encryption::{ARMOR_MAGIC, DecryptionError, MAGIC, decrypt, encrypt};
pub use self::format::{BackupError, Manifest, verify};

/// Writes an archive in the backup format.
///
/// # Errors
///
/// Returns the first read or write error, in which case the output is incomplete.
pub fn store(input: impl Read, output: impl Write, passphrase: Option<&str>) -> io::Result<()> {
    let mut output = match passphrase {
        None => return compress(input, output)?.flush(),
        Some(passphrase) => compress(input, encrypt(output, passphrase)?)?.finish()?,
    };
    output.flush()
}

/// Like [`store`], but writes to a file that appears only once it is complete.
///
/// # Errors
///
/// Same as [`store`]. Also fails if another backup is being written to this file. The file is left
/// unchanged on error.
pub fn store_file(input: impl Read, path: &Path, passphrase: Option<&str>) -> io::Result<()> {
    let _lock = durable::lock_replacement(path)?;
    durable::replace_with(path, Durability::Synced, |file| {
        store(input, file, passphrase)
    })
}

/// Like [`store`], for the backup repository. The key derivation costs what restic's does for the same
/// passphrase, and takes 32 MiB.
///
/// # Errors
///
/// Fails if the archive cannot be encrypted.
pub fn seal(archive: &[u8], passphrase: &str) -> io::Result<Vec<u8>> {
    const WORK_FACTOR: u8 = 15;
    let output = encryption::encrypt_with(Vec::new(), passphrase, WORK_FACTOR)?;
    Ok(compress(archive, output)?.finish()?.into_inner()?)
}

fn compress<W: Write>(mut input: impl Read, output: W) -> io::Result<W> {
    let mut encoder = GzEncoder::new(output, Compression::fast());
    io::copy(&mut input, &mut encoder)?;
    encoder.finish()
}

/// Opens a backup, or any other archive. What is read may still be compressed. `passphrase` is asked for an encrypted one.
///
/// # Errors
///
/// Fails if the input cannot be read, if `passphrase` fails or returns the wrong one, or if the file is encrypted in a
/// format that is not supported.
pub fn open<'a>(
    mut input: impl Read + Send + 'a,
    passphrase: impl FnOnce() -> io::Result<String>,
) -> io::Result<Box<dyn Read + Send + 'a>> {
    let mut magic = Vec::new();
    (&mut input)
        .take(MAGIC.len() as u64)
        .read_to_end(&mut magic)?;
    if magic == ARMOR_MAGIC {
        return Err(DecryptionError::Armored.into());
    }
    let is_encrypted = magic == MAGIC;
    let input = io::Cursor::new(magic).chain(input);
    if is_encrypted {
        Ok(Box::new(decrypt(input, passphrase)?))
    } else {
        Ok(Box::new(input))
    }
}

/// Packs a directory as the archive of a volume, with owners, attributes and holes.
///
/// # Errors
///
/// Returns the first error of reading or writing.
#[cfg(target_os = "linux")]
pub fn pack_directory(directory: &Path, mut output: impl Write) -> io::Result<()> {
    let root = Root::of_host(directory)?;
    pack_exactly(&root, ".", &mut output)?;
    output.write_all(&[0; 1024])
}

/// Fails, because Docker keeps its volumes in a virtual machine on this system.
#[cfg(not(target_os = "linux"))]
pub fn pack_directory(_: &Path, _: impl Write) -> io::Result<()> {
    let why = "the files of a volume can only be read on the Linux host that has them";
    Err(io::Error::new(io::ErrorKind::Unsupported, why))
}

/// Reads the backup passphrase from the first line of a file.
///
/// # Errors
///
/// Returns an error that names the file if it is unreadable or empty.
pub fn read_passphrase(path: &Path) -> io::Result<String> {
    let file = format!("the passphrase file {}", path.display());
    let text = std::fs::read_to_string(path)
        .map_err(|error| io::Error::new(error.kind(), format!("cannot read {file}: {error}")))?;
    match text.lines().next() {
        Some(line) if !line.is_empty() => Ok(line.to_owned()),
        _ => Err(io::Error::other(format!(
            "the first line of {file} is empty"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reader that starts a second backup to the same file on its first read.
    struct Overlapping<'a>(&'a Path);

    impl Read for Overlapping<'_> {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            let refused = store_file(&b"second"[..], self.0, None).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::ResourceBusy);
            Ok(0)
        }
    }

    #[test]
    fn a_second_backup_to_the_same_file_is_refused_and_does_not_damage_the_first() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        let input = b"fi".chain(Overlapping(&path)).chain(&b"rst"[..]);
        store_file(input, &path, None).unwrap();
        let stored = flate2::read::GzDecoder::new(std::fs::File::open(&path).unwrap());
        assert_eq!(io::read_to_string(stored).unwrap(), "first");
    }
}
