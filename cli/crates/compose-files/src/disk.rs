//! Reads files for the Compose file loader: local files up to a size limit, and fetched files.
//!
//! The kernel confines the paths of a fetched project to its directory (`openat2`,
//! `RESOLVE_BENEATH`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

#[cfg(target_os = "linux")]
use nix::errno::Errno;
#[cfg(target_os = "linux")]
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use parking_lot::Mutex;
use wharfie_compose::{FetchError, Fetched, Files, Remote};
use wharfie_model::commit::COMMIT_VARIABLE;

use crate::{checkout, remote};

/// File size limit, far above what a Compose file needs. It guards against accidentally naming a
/// video or a device such as `/dev/zero`.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// Number of attempts to open a file. `RESOLVE_BENEATH` fails with `EAGAIN` if any file on the host
/// is renamed while it resolves `..`.
#[cfg(target_os = "linux")]
const OPEN_TRIES: usize = 32;

/// What a file is opened for.
#[derive(Clone, Copy)]
enum Access {
    Find,
    Read,
}

pub struct Disk {
    environment: BTreeMap<String, String>,
    insecure_registries: Vec<String>,
    /// Cached results of this command's fetches, so that a branch cannot change between them.
    fetched: Mutex<Vec<(Remote, Fetched)>>,
    not_checked_in: Mutex<BTreeSet<PathBuf>>,
    /// What has been read from pipes, which would be empty the second time.
    piped: Mutex<BTreeMap<PathBuf, Vec<u8>>>,
}

impl Disk {
    /// Returns the paths for which [`Files::is_checked_in`] has been false.
    pub fn not_checked_in(&self) -> BTreeSet<PathBuf> {
        self.not_checked_in.lock().clone()
    }

    /// Creates a reader. `environment` configures the cache directory and which remotes are
    /// allowed.
    pub fn new(environment: BTreeMap<String, String>, insecure_registries: Vec<String>) -> Self {
        Self {
            environment,
            insecure_registries,
            fetched: Mutex::default(),
            not_checked_in: Mutex::default(),
            piped: Mutex::default(),
        }
    }

    /// Fails if the path is in a fetched directory and escapes it. Fetched files never change, so
    /// the result also holds for files that a build opens later.
    pub fn check_confined(&self, path: &Path) -> io::Result<()> {
        match self.open_fetched(path, Access::Find) {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn open(&self, path: &Path) -> io::Result<File> {
        self.open_fetched(path, Access::Read)
            .unwrap_or_else(|| File::open(path))
    }

    /// Returns `None` for a path that is not in a fetched directory.
    fn open_fetched(&self, path: &Path, access: Access) -> Option<io::Result<File>> {
        let all_fetched = self.fetched.lock();
        all_fetched.iter().find_map(|(_, Fetched { root, .. })| {
            Some(open_beneath(root, path.strip_prefix(root).ok()?, access))
        })
    }
}

impl Files for Disk {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if let Some(content) = self.piped.lock().get(path) {
            return Ok(content.clone());
        }
        let file = self.open(path)?;
        let content = read(&file)?;
        if !file.metadata()?.is_file() {
            self.piped.lock().insert(path.to_owned(), content.clone());
        }
        Ok(content)
    }

    fn head(&self, path: &Path) -> Vec<u8> {
        // Pipes, devices and files in `/proc` have no length, and reading them may block.
        let length = path.metadata().map_or(0, |metadata| metadata.len());
        let mut head = Vec::new();
        if length > 0 {
            // An unreadable file yields an empty head.
            let _ = self
                .open(path)
                .and_then(|file| file.take(4096).read_to_end(&mut head));
        }
        head
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn is_file(&self, path: &Path) -> bool {
        path.is_file()
    }

    fn is_checked_in(&self, path: &Path) -> io::Result<bool> {
        let is_fetched = (self.fetched.lock().iter()).any(|(_, it)| path.starts_with(&it.root));
        // These have nothing but the files of one commit.
        let is_export = is_fetched
            || self.environment.contains_key(COMMIT_VARIABLE) && !checkout::is_in_repository(path);
        let is_checked_in = path.exists() && (is_export || checkout::is_tracked(path)?);
        if !is_checked_in {
            self.not_checked_in.lock().insert(path.to_owned());
        }
        Ok(is_checked_in)
    }

    fn fetch(&self, remote: &Remote) -> Result<Fetched, FetchError> {
        let mut all_fetched = self.fetched.lock();
        if let Some((_, fetched)) = all_fetched.iter().find(|(other, _)| other == remote) {
            return Ok(fetched.clone());
        }
        let fetched = remote::fetch(remote, &self.environment, &self.insecure_registries)?;
        all_fetched.push((remote.clone(), fetched.clone()));
        Ok(fetched)
    }
}

#[cfg(target_os = "linux")]
fn open_beneath(root: &Path, path: &Path, access: Access) -> io::Result<File> {
    let flags = match access {
        Access::Find => OFlag::O_PATH,
        Access::Read => OFlag::O_RDONLY,
    };
    let root = File::open(root)?;
    let path = Path::new(".").join(path);
    let how = OpenHow::new()
        .flags(flags | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    for _ in 0..OPEN_TRIES {
        match openat2(&root, &path, how) {
            Err(Errno::EAGAIN) => {}
            Err(Errno::EXDEV) => {
                let why = "it points outside the fetched project";
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
            }
            opened => return Ok(opened?.into()),
        }
    }
    Err(Errno::EAGAIN.into())
}

#[cfg(not(target_os = "linux"))]
fn open_beneath(root: &Path, path: &Path, _: Access) -> io::Result<File> {
    File::open(wharfie_sys::beneath::resolve(root, path)?)
}

/// Reads everything up to the size limit.
fn read(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        let why = format!("it is larger than {} MiB", MAX_FILE_BYTES >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
}

/// Reads UTF-8 text up to the size limit.
pub fn read_text(source: impl Read) -> io::Result<String> {
    let not_text = |_| io::Error::new(io::ErrorKind::InvalidData, "it is not valid UTF-8");
    String::from_utf8(read(source)?).map_err(not_text)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_path_escapes_a_fetched_directory() {
        let cache = tempfile::tempdir().unwrap();
        let (root, marker) = (cache.path().join("c0"), cache.path().join("marker"));
        fs::create_dir_all(root.join("sub")).unwrap();
        fs::write(root.join("own"), "own").unwrap();
        fs::write(&marker, "marker").unwrap();
        symlink("../own", root.join("sub/inside")).unwrap();
        symlink(&marker, root.join("absolute")).unwrap();
        symlink("..", root.join("up")).unwrap();
        let fetched = Fetched {
            file: root.join("own"),
            root: root.clone(),
        };
        let disk = Disk {
            fetched: Mutex::new(vec![(Remote::Artifact("app".to_owned()), fetched)]),
            ..Disk::new(BTreeMap::new(), Vec::new())
        };
        assert_eq!(disk.read(&root.join("sub/inside")).unwrap(), b"own");
        assert_eq!(disk.read(&marker).unwrap(), b"marker");
        assert!(disk.check_confined(&root).is_ok());
        assert!(disk.check_confined(&root.join("missing")).is_ok());
        for name in ["absolute", "up/marker", "../marker", "up/c0/absolute"] {
            let path = root.join(name);
            assert!(disk.read(&path).is_err(), "{name}");
            assert!(disk.head(&path).is_empty(), "{name}");
            assert!(disk.check_confined(&path).is_err(), "{name}");
        }
    }
}
