//! Encryption at rest, so that this node's files can only be read on this host.
//!
//! ```text
//! DATA/node.key ──HKDF(purpose)──► Encryptor ──► nonce │ ciphertext │ tag
//! ```
//!
//! The key file is created at the first start and never leaves the host. Without it, a copy of the
//! Raft log, a snapshot or the assignment is useless. Each purpose has its own key, so that one
//! file cannot be passed off as another. AES-256-GCM also authenticates, so a file with a flipped
//! bit is rejected.
//!
//! `DATA/node.key.copy` has the same bytes. At each start, either file is restored from the other
//! if necessary.
//!
//! On a manager of a locked cluster, both files are themselves encrypted with the unlock key, which
//! is not stored on any disk.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use thiserror::Error;

use super::{durable, if_exists};

/// The files of a data root that a new key would make unreadable.
const ENCRYPTED_FILES: [&str; 4] = [
    "manager/wal",
    "manager/snapshot",
    "manager.copy",
    "cluster/identity",
];

/// The first bytes of all encrypted data.
const MAGIC: &[u8; 8] = b"WHFSEAL1";
const KEY_FILES: [&str; 2] = ["node.key", "node.key.copy"];
const KEY_LEN: usize = 32;
/// Bytes that encryption adds.
const OVERHEAD: usize = MAGIC.len() + NONCE_LEN + MAX_TAG_LEN;

/// The salt from which one file's key is derived. It is stored in plaintext at the beginning of the
/// file.
pub type KeySalt = [u8; 32];

/// An encryption or decryption error.
#[derive(Debug, Error)]
pub enum EncryptionError {
    #[error("cannot write the node's key {path}")]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "node.key and node.key.copy in {root} are missing or damaged, and the node's state is encrypted with that key: put \
         node.key back, or move `manager`, `manager.copy` and `cluster` out of that directory to start without stacks, \
         then deploy them again, join the cluster again or use `wharfie cluster restore`"
    )]
    Lost { root: PathBuf },
    #[error("node.key and node.key.copy in {root} differ: move the damaged file elsewhere")]
    Ambiguous { root: PathBuf },
    #[error(
        "the node's key {path} can be read by other users (mode {mode:o}): it must have mode 600"
    )]
    Exposed { path: PathBuf, mode: u32 },
    #[error("the data was encrypted with another key, or has been modified")]
    WrongKey,
    #[error("the data is not encrypted")]
    NotEncrypted,
    #[error("the cipher failed")]
    Cipher,
}

/// The key of this host. Cheap to clone.
#[derive(Clone)]
pub struct NodeKey([u8; KEY_LEN]);

impl std::fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NodeKey(…)")
    }
}

impl NodeKey {
    /// Reads the key of the node with this data root. Creates a key only if nothing is encrypted
    /// yet. If the key and its copy differ, `decrypts_state` decides between them.
    ///
    /// # Errors
    ///
    /// Returns [`EncryptionError`] if the key is lost, cannot be created, or is readable by anyone
    /// other than its owner.
    pub fn open(
        data_root: &Path,
        decrypts_state: impl Fn(&Self) -> bool,
    ) -> Result<Self, EncryptionError> {
        let paths = KEY_FILES.map(|name| data_root.join(name));
        let found = [read_key(&paths[0])?, read_key(&paths[1])?];
        let has_state = ENCRYPTED_FILES
            .iter()
            .any(|name| data_root.join(name).exists());
        let root = data_root.to_owned();
        let key = match found {
            [Some(key), Some(copy)] if key != copy && has_state => [key, copy]
                .into_iter()
                .find(|key| decrypts_state(&Self::from_bytes(key)))
                .ok_or(EncryptionError::Ambiguous { root })?,
            [Some(key), _] | [None, Some(key)] => key,
            [None, None] if has_state => return Err(EncryptionError::Lost { root }),
            [None, None] => rand::random(),
        };
        if has_state && found[0] != Some(key) {
            tracing::warn!(path = %paths[0].display(), "the node's key is missing or damaged; restoring it from its copy");
        }
        let outdated = paths
            .into_iter()
            .zip(found)
            .filter(|(_, old)| *old != Some(key));
        for (path, _) in outdated {
            match durable::replace(&path, &key) {
                Ok(()) => {}
                // The other file has the key, so a full disk does not stop the node.
                Err(error) if found.contains(&Some(key)) => {
                    tracing::warn!(path = %path.display(), %error, "cannot write the node's key");
                }
                Err(source) => return Err(EncryptionError::Io { path, source }),
            }
        }
        Ok(Self::from_bytes(&key))
    }

    fn from_bytes(bytes: &[u8; KEY_LEN]) -> Self {
        Self(*bytes)
    }

    /// Returns whether this data root's key needs an unlock key: see [`Self::unlock`].
    pub fn is_locked(data_root: &Path) -> bool {
        let contents = KEY_FILES.map(|name| fs::read(data_root.join(name)).unwrap_or_default());
        let has_plain_key = contents.iter().any(|content| content.len() == KEY_LEN);
        !has_plain_key && contents.iter().any(|content| is_encrypted(content))
    }

    /// Reads the key of a locked data root. Returns `None` if the unlock key is wrong.
    pub fn unlock(data_root: &Path, unlock_key: &str) -> Option<Self> {
        let read = |name: &&str| Self::unwrapped(&fs::read(data_root.join(name)).ok()?, unlock_key);
        KEY_FILES.iter().find_map(read)
    }

    /// Writes both key files, either encrypted with an unlock key or in plaintext, unless they are
    /// already in that form.
    ///
    /// # Errors
    ///
    /// Returns [`EncryptionError::Io`] if a file cannot be written. Each file is complete at all
    /// times.
    pub fn store(&self, data_root: &Path, unlock_key: Option<&str>) -> Result<(), EncryptionError> {
        for path in KEY_FILES.map(|name| data_root.join(name)) {
            let old = fs::read(&path).unwrap_or_default();
            let new = match unlock_key {
                Some(key) if Self::unwrapped(&old, key).is_some() => continue,
                Some(key) => wrapping(key)?.encrypt(&self.0)?,
                None if old == self.0 => continue,
                None => self.0.to_vec(),
            };
            let old_file = fs::File::options().write(true).open(&path);
            if let Err(source) = durable::replace(&path, &new) {
                return Err(EncryptionError::Io { path, source });
            }
            // Most file systems overwrite in place, so no free block retains the plaintext key.
            let wiped = old_file.and_then(|mut file| {
                file.write_all(&vec![0; old.len()])?;
                file.sync_data()
            });
            if let Err(error) = if_exists::found(wiped) {
                tracing::warn!(path = %path.display(), %error, "cannot overwrite the old file of the node's key");
            }
        }
        Ok(())
    }

    fn unwrapped(content: &[u8], unlock_key: &str) -> Option<Self> {
        let bytes = wrapping(unlock_key).ok()?.decrypt(content).ok()?;
        bytes.try_into().ok().map(Self)
    }

    /// Returns a fixed key for tests.
    #[cfg(any(test, feature = "testing"))]
    pub fn for_tests() -> Self {
        Self::from_bytes(&[7; KEY_LEN])
    }

    /// Returns the encryptor for one purpose, for example `assignment`.
    ///
    /// # Errors
    ///
    /// Returns [`EncryptionError::Cipher`] if the key cannot be derived, which has no known cause.
    pub fn encryptor(&self, purpose: &'static str) -> Result<Encryptor, EncryptionError> {
        self.derive(&[purpose.as_bytes()])
    }

    /// Returns the encryptor for one of many files with the same purpose. Each salt yields a
    /// different key, so that no key is overused.
    ///
    /// # Errors
    ///
    /// Same as [`Self::encryptor`].
    pub fn encryptor_with_salt(
        &self,
        purpose: &'static str,
        salt: &KeySalt,
    ) -> Result<Encryptor, EncryptionError> {
        self.derive(&[purpose.as_bytes(), salt])
    }

    fn derive(&self, info: &[&[u8]]) -> Result<Encryptor, EncryptionError> {
        derive(b"wharfie node key", &self.0, info)
    }
}

/// Returns the encryptor that wraps the node's key. An unlock key is random, so it needs no slow
/// hash.
fn wrapping(unlock_key: &str) -> Result<Encryptor, EncryptionError> {
    derive(b"wharfie unlock key", unlock_key.as_bytes(), &[])
}

fn derive(salt: &[u8], secret: &[u8], info: &[&[u8]]) -> Result<Encryptor, EncryptionError> {
    let extracted = Salt::new(HKDF_SHA256, salt).extract(secret);
    let material = extracted.expand(info, &AES_256_GCM);
    let key = UnboundKey::from(material.map_err(|_| EncryptionError::Cipher)?);
    Ok(Encryptor(LessSafeKey::new(key)))
}

/// Reads a key file. Returns `None` if it is missing, unreadable or has the wrong length.
fn read_key(path: &Path) -> Result<Option<[u8; KEY_LEN]>, EncryptionError> {
    let bytes = if_exists::found(fs::read(path)).unwrap_or_else(|error| {
        tracing::warn!(path = %path.display(), %error, "cannot read the node's key");
        None
    });
    let key = bytes.and_then(|bytes| <[u8; KEY_LEN]>::try_from(bytes).ok());
    let mode = fs::metadata(path).map_or(0, |metadata| metadata.permissions().mode() & 0o777);
    if key.is_some() && mode & 0o077 != 0 {
        return Err(EncryptionError::Exposed {
            path: path.to_owned(),
            mode,
        });
    }
    Ok(key)
}

/// Encrypts and decrypts for one purpose.
pub struct Encryptor(LessSafeKey);

impl std::fmt::Debug for Encryptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Encryptor(…)")
    }
}

impl Encryptor {
    /// Encrypts and authenticates.
    ///
    /// # Errors
    ///
    /// Returns [`EncryptionError::Cipher`] for more than 64 GiB in one piece.
    pub fn encrypt(&self, plain: &[u8]) -> Result<Vec<u8>, EncryptionError> {
        // With random 96-bit nonces, a key is safe for 2^32 messages (NIST SP 800-38D, 8.3).
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut encrypted = Vec::with_capacity(plain.len() + OVERHEAD);
        encrypted.extend(MAGIC);
        encrypted.extend(nonce);
        let mut body = plain.to_vec();
        let nonce = Nonce::assume_unique_for_key(nonce);
        self.0
            .seal_in_place_append_tag(nonce, Aad::from(MAGIC), &mut body)
            .map_err(|_| EncryptionError::Cipher)?;
        encrypted.extend(body);
        Ok(encrypted)
    }

    /// Decrypts data that was encrypted for the same purpose on the same host.
    ///
    /// # Errors
    ///
    /// Returns [`EncryptionError::NotEncrypted`] for unencrypted data, and [`EncryptionError::WrongKey`] for
    /// data that was encrypted with another key or changed afterwards.
    pub fn decrypt(&self, encrypted: &[u8]) -> Result<Vec<u8>, EncryptionError> {
        let rest = encrypted
            .strip_prefix(MAGIC)
            .ok_or(EncryptionError::NotEncrypted)?;
        let (nonce, body) = rest
            .split_first_chunk::<NONCE_LEN>()
            .ok_or(EncryptionError::WrongKey)?;
        let mut body = body.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = self
            .0
            .open_in_place(nonce, Aad::from(MAGIC), &mut body)
            .map_err(|_| EncryptionError::WrongKey)?
            .len();
        body.truncate(length);
        Ok(body)
    }
}

/// Returns whether the data begins like encrypted data.
pub fn is_encrypted(bytes: &[u8]) -> bool {
    bytes.starts_with(MAGIC)
}

#[cfg(test)]
mod tests;
