//! Reads files for the loader of Compose files: local ones of limited size, and fetched ones.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use scheduler::compose::{FetchError, Fetched, Files, Remote};

use crate::remote;

/// Far more than a Compose file needs: a device such as `/dev/zero` or a film may be named by mistake.
const MAX_FILE_BYTES: u64 = 16 << 20;

pub(crate) struct Disk {
    environment: BTreeMap<String, String>,
    insecure_registries: Vec<String>,
    /// The results of this command's fetches, so that a branch does not change in between.
    fetched: Mutex<Vec<(Remote, Fetched)>>,
}

impl Disk {
    /// The environment configures the cache directory, and which remotes are allowed.
    pub(crate) fn new(
        environment: BTreeMap<String, String>,
        insecure_registries: Vec<String>,
    ) -> Self {
        Self {
            environment,
            insecure_registries,
            fetched: Mutex::default(),
        }
    }
}

impl Files for Disk {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if !remote::is_readable(path, &self.environment) {
            let why = "it is a symbolic link that leads out of the fetched directory";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        read(File::open(path)?)
    }

    fn head(&self, path: &Path) -> Vec<u8> {
        // Pipes, devices and files of `/proc` have no length, and reading them may block.
        let length = path.metadata().map_or(0, |metadata| metadata.len());
        let mut head = Vec::new();
        if length > 0 && remote::is_readable(path, &self.environment) {
            // A file that cannot be read has no head.
            let _ = File::open(path).and_then(|file| file.take(4096).read_to_end(&mut head));
        }
        head
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn fetch(&self, remote: &Remote) -> Result<Fetched, FetchError> {
        let mut all_fetched = self.fetched.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, fetched)) = all_fetched.iter().find(|(other, _)| other == remote) {
            return Ok(fetched.clone());
        }
        let fetched = remote::fetch(remote, &self.environment, &self.insecure_registries)?;
        all_fetched.push((remote.clone(), fetched.clone()));
        Ok(fetched)
    }
}

/// Reads everything up to the size limit.
pub(crate) fn read(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        let why = format!("it is larger than {} MiB", MAX_FILE_BYTES >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
}

/// Reads UTF-8 text up to the size limit.
pub(crate) fn read_text(source: impl Read) -> io::Result<String> {
    let not_text = |_| io::Error::new(io::ErrorKind::InvalidData, "it is not UTF-8 text");
    String::from_utf8(read(source)?).map_err(not_text)
}
