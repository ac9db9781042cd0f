//! Stores the node's identity in `DATA/cluster`.
//!
//! | file | content |
//! |---|---|
//! | `identity` | key, certificate, trusted CAs, addresses; encrypted, replaced as a whole |
//! | `identity.copy` | a copy, used if `identity` is damaged or lost |
//! | `joining.key` | the key of a join attempt, so that the next attempt identifies as the same node; encrypted |
//! | `managers.json` | the last known managers |

use std::fs::{self, DirBuilder};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use rcgen::KeyPair;
use thiserror::Error;
use wharfie_model::id::NodeId;
use wharfie_sys::durable;
use wharfie_sys::encryption::{EncryptionError, Encryptor, NodeKey};

use super::{Credentials, Identity, IdentityError, new_key};

const IDENTITY_FILE: &str = "identity";
const IDENTITY_COPY_FILE: &str = "identity.copy";
const JOINING_KEY_FILE: &str = "joining.key";
const MANAGERS_FILE: &str = "managers.json";

/// An identity store error.
#[derive(Debug, Error)]
pub enum IdentityStoreError {
    #[error("cannot read or write {path}")]
    Io { path: PathBuf, source: io::Error },
    #[error("cannot encrypt or decrypt {path}")]
    Encryption {
        path: PathBuf,
        source: EncryptionError,
    },
    #[error("{path} is damaged")]
    Damaged {
        path: PathBuf,
        source: serde_json::Error,
    },
    #[error("the identity in {path} is invalid")]
    Identity {
        path: PathBuf,
        source: IdentityError,
    },
}

/// The files of the node's identity.
#[derive(Debug)]
pub struct Store {
    dir: PathBuf,
    encryptor: Encryptor,
}

impl Store {
    /// Opens the store without creating the directory, which a standalone host does not have.
    ///
    /// # Errors
    ///
    /// Returns [`IdentityStoreError::Encryption`] if the node's key is invalid.
    pub fn new(data_root: &Path, key: &NodeKey) -> Result<Self, IdentityStoreError> {
        let dir = data_root.join("cluster");
        match key.encryptor("identity") {
            Ok(encryptor) => Ok(Self { dir, encryptor }),
            Err(source) => Err(IdentityStoreError::Encryption { path: dir, source }),
        }
    }

    /// Returns the node's identity, or `None` on a standalone host.
    ///
    /// # Errors
    ///
    /// Returns [`IdentityStoreError`] if an identity exists but is invalid and there is no valid
    /// copy.
    pub fn identity(&self) -> Result<Option<Identity>, IdentityStoreError> {
        let original = self.read_identity(IDENTITY_FILE);
        if matches!(original, Ok(Some(_))) {
            return original;
        }
        let Ok(Some(copy)) = self.read_identity(IDENTITY_COPY_FILE) else {
            return original;
        };
        tracing::error!("the node's identity is damaged or missing: restoring it from its copy");
        // A full disk must not keep the node from starting.
        if let Err(error) = self.save(&copy.credentials) {
            tracing::warn!(%error, "cannot restore the node's identity");
        }
        Ok(Some(copy))
    }

    fn read_identity(&self, name: &str) -> Result<Option<Identity>, IdentityStoreError> {
        let path = self.dir.join(name);
        let Some(json) = self.read_encrypted(&path)? else {
            return Ok(None);
        };
        let credentials: Credentials =
            serde_json::from_slice(&json).map_err(|source| IdentityStoreError::Damaged {
                path: path.clone(),
                source,
            })?;
        let identity = Identity::new(credentials);
        identity
            .map(Some)
            .map_err(|source| IdentityStoreError::Identity { path, source })
    }

    /// # Errors
    ///
    /// Returns [`IdentityStoreError`] if it cannot be written.
    pub fn save(&self, credentials: &Credentials) -> Result<(), IdentityStoreError> {
        let path = self.dir.join(IDENTITY_FILE);
        let json =
            serde_json::to_vec(credentials).map_err(|source| IdentityStoreError::Damaged {
                path: path.clone(),
                source,
            })?;
        self.write_encrypted(&path, &json)?;
        // The node already has its new identity, so this is not a failure.
        if let Err(error) = self.write_encrypted(&self.dir.join(IDENTITY_COPY_FILE), &json) {
            tracing::warn!(%error, "cannot write the copy of the node's identity");
        }
        Ok(())
    }

    /// Returns the key to join with. A retry uses the same key.
    ///
    /// # Errors
    ///
    /// Returns [`IdentityStoreError`] if the key can neither be read nor written.
    pub(crate) fn joining_key(&self) -> Result<KeyPair, IdentityStoreError> {
        let path = self.dir.join(JOINING_KEY_FILE);
        let invalid = |source| IdentityStoreError::Identity {
            path: path.clone(),
            source,
        };
        if let Some(json) = self.read_encrypted(&path)? {
            let pem = String::from_utf8(json).map_err(|_| invalid(IdentityError::Key))?;
            return KeyPair::from_pem(&pem).map_err(|error| invalid(error.into()));
        }
        let key = new_key().map_err(invalid)?;
        self.write_encrypted(&path, key.serialize_pem().as_bytes())?;
        Ok(key)
    }

    /// Returns the last known managers, or an empty list if the file is missing or corrupt.
    pub fn managers(&self) -> Vec<(NodeId, SocketAddr)> {
        let bytes = fs::read(self.dir.join(MANAGERS_FILE)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// # Errors
    ///
    /// Returns [`IdentityStoreError`] if they cannot be written.
    pub(crate) fn save_managers(
        &self,
        managers: &[(NodeId, SocketAddr)],
    ) -> Result<(), IdentityStoreError> {
        let path = self.dir.join(MANAGERS_FILE);
        let json = serde_json::to_vec(managers).map_err(|source| IdentityStoreError::Damaged {
            path: path.clone(),
            source,
        })?;
        self.write(&path, &json)
    }

    /// Removes the identity. Other files in the directory stay, since their modules use them until the restart.
    ///
    /// # Errors
    ///
    /// Returns [`IdentityStoreError`] if a file cannot be removed.
    pub fn remove(&self) -> Result<(), IdentityStoreError> {
        // Remove the copy first, because after a crash in between it would restore the identity.
        for name in [
            IDENTITY_COPY_FILE,
            IDENTITY_FILE,
            JOINING_KEY_FILE,
            MANAGERS_FILE,
        ] {
            let path = self.dir.join(name);
            match fs::remove_file(&path) {
                Err(source) if source.kind() != io::ErrorKind::NotFound => {
                    return Err(IdentityStoreError::Io { path, source });
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn read_encrypted(&self, path: &Path) -> Result<Option<Vec<u8>>, IdentityStoreError> {
        let encrypted = match fs::read(path) {
            Ok(encrypted) => encrypted,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => {
                let path = path.to_owned();
                return Err(IdentityStoreError::Io { path, source });
            }
        };
        let opened = self.encryptor.decrypt(&encrypted);
        opened
            .map(Some)
            .map_err(|source| IdentityStoreError::Encryption {
                path: path.to_owned(),
                source,
            })
    }

    fn write_encrypted(&self, path: &Path, plaintext: &[u8]) -> Result<(), IdentityStoreError> {
        let encrypted = (self.encryptor.encrypt(plaintext)).map_err(|source| {
            IdentityStoreError::Encryption {
                path: path.to_owned(),
                source,
            }
        })?;
        self.write(path, &encrypted)
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> Result<(), IdentityStoreError> {
        let replace = || -> io::Result<()> {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&self.dir)?;
            durable::replace(path, bytes)
        };
        replace().map_err(|source| IdentityStoreError::Io {
            path: path.to_owned(),
            source,
        })
    }
}
