//! Directories that back `RUN --mount=type=cache`, and directories that hold clients' files. They
//! persist after a build for use by the next one.
//!
//! ```text
//! DATA/build/cache/KEY/files      the directory
//! DATA/build/cache/KEY/upper      what was written over its initial content (`from=`), as a layer
//! DATA/build/contexts/KEY/versions.json   the client's versions of the files that it has sent
//! ```
//!
//! The key covers the ID, the owner and mode, and the initial content.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use wharfie_dockerfile::plan::Sharing;
use wharfie_model::sha256::Sha256;
use wharfie_sys::disk_usage;

pub(super) struct CacheMounts {
    root: PathBuf,
    users: Arc<Users>,
}

#[derive(Default)]
struct Users {
    /// Number of steps using each directory.
    counts: Mutex<BTreeMap<PathBuf, usize>>,
    released: Notify,
}

/// A cache, as a Dockerfile describes it.
#[derive(Clone, Copy)]
pub(super) struct CacheRequest<'a> {
    pub(super) id: &'a str,
    pub(super) sharing: Sharing,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mode: u32,
    /// Identifies the initial content; empty if there is none.
    pub(super) content: &'a str,
}

/// A cache in use by a step or a build. It is released on drop.
pub struct CacheMount {
    pub(super) directory: PathBuf,
    users: Arc<Users>,
}

impl CacheMounts {
    pub(super) fn new(root: PathBuf) -> Self {
        Self {
            root,
            users: Arc::default(),
        }
    }

    /// Acquires a cache's directory. With `locked`, waits until no other step is using it.
    pub(super) async fn acquire(&self, request: CacheRequest<'_>) -> io::Result<CacheMount> {
        let CacheRequest {
            id,
            uid,
            gid,
            mode,
            content,
            ..
        } = request;
        let key = Sha256::digest(format!("{id}\0{uid}\0{gid}\0{mode}\0{content}"));
        let first = self.root.join(hex::encode(key));
        loop {
            let released = self.users.released.notified();
            if let Some(directory) = self.users.try_acquire(&first, request.sharing) {
                let cache = CacheMount {
                    directory,
                    users: self.users.clone(),
                };
                cache.make(request)?;
                return Ok(cache);
            }
            released.await;
        }
    }

    /// Acquires an additional reference to a cache that is in use.
    pub(super) fn share(&self, id: &str) -> Option<CacheMount> {
        let directory = self.root.join(id);
        *self.users.counts().get_mut(&directory)? += 1;
        Some(CacheMount {
            directory,
            users: self.users.clone(),
        })
    }

    /// Returns the ID of the cache that contains a path.
    pub(super) fn id_of(&self, path: &Path) -> Option<String> {
        let inside = path.strip_prefix(&self.root).ok()?;
        let id = inside.components().next()?.as_os_str();
        Some(id.to_string_lossy().into_owned())
    }

    /// Removes unused caches whose last use began at least `age` ago, oldest first, until `enough`
    /// bytes are freed. Returns the number of bytes freed.
    pub(super) fn expire(&self, age: Duration, enough: u64) -> u64 {
        let counts = self.users.counts();
        let mut caches: Vec<(Duration, PathBuf)> =
            (fs::read_dir(&self.root).into_iter().flatten().flatten())
                .map(|entry| {
                    let used = entry.metadata().and_then(|metadata| metadata.modified());
                    // A date in the future counts as now.
                    let unused =
                        used.map_or(Duration::MAX, |used| used.elapsed().unwrap_or_default());
                    (unused, entry.path())
                })
                .collect();
        caches.sort();
        let mut freed = 0;
        for (unused, path) in caches.into_iter().rev() {
            if !counts.contains_key(&path) && unused >= age && freed < enough {
                let size = disk_usage::tree(&path);
                if wharfie_sys::tree::remove(&path).is_ok() {
                    freed += size;
                }
            }
        }
        freed
    }

    /// Returns the size on disk, in bytes.
    pub(super) fn size(&self) -> u64 {
        disk_usage::tree(&self.root)
    }
}

impl Users {
    fn counts(&self) -> MutexGuard<'_, BTreeMap<PathBuf, usize>> {
        self.counts.lock()
    }

    /// Tries to acquire a directory. Returns `None` if the step must wait.
    fn try_acquire(&self, first: &Path, sharing: Sharing) -> Option<PathBuf> {
        let mut counts = self.counts();
        let path = match sharing {
            Sharing::Locked if counts.contains_key(first) => return None,
            Sharing::Shared | Sharing::Locked => first.to_owned(),
            Sharing::Private => (0..)
                .map(|copy| match copy {
                    0 => first.to_owned(),
                    copy => first.with_extension(copy.to_string()),
                })
                .find(|path| !counts.contains_key(path))?,
        };
        *counts.entry(path.clone()).or_default() += 1;
        Some(path)
    }
}

impl CacheMount {
    fn make(&self, request: CacheRequest<'_>) -> io::Result<()> {
        let files = self.files();
        if files.exists() {
            // Record the time of last use.
            return fs::File::open(&self.directory)?.set_modified(SystemTime::now());
        }
        // Finish setting up the directory before renaming it into place.
        let new = self.directory.join("new");
        let _ = fs::remove_dir(&new);
        fs::create_dir_all(&new)?;
        chown(&new, Some(request.uid), Some(request.gid))?;
        fs::set_permissions(&new, fs::Permissions::from_mode(request.mode))?;
        match fs::rename(&new, &files) {
            // Another step created it first.
            Err(_) if files.exists() => Ok(()),
            renamed => renamed,
        }
    }

    pub fn files(&self) -> PathBuf {
        self.directory.join("files")
    }

    /// Returns the path of the file that records the versions a client has sent.
    pub fn versions(&self) -> PathBuf {
        self.directory.join("versions.json")
    }

    /// Returns the path of the file that names the stack whose deployer has sent the files.
    pub fn owner(&self) -> PathBuf {
        self.directory.join("owner")
    }

    /// Returns the directory that keeps a client's outdated files until their successors have arrived.
    pub fn bases(&self) -> PathBuf {
        self.directory.join("bases")
    }

    /// Returns the name of the cache's directory.
    pub fn id(&self) -> String {
        let name = self.directory.file_name().unwrap_or_default();
        name.to_string_lossy().into_owned()
    }
}

impl Drop for CacheMount {
    fn drop(&mut self) {
        let mut counts = self.users.counts();
        if let Some(count) = counts.get_mut(&self.directory) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.directory);
            }
        }
        drop(counts);
        self.users.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn concurrent_builds_get_private_copies_until_the_last_user_finishes() {
        let root = tempfile::tempdir().unwrap();
        let caches = CacheMounts::new(root.path().join("contexts"));
        let request = CacheRequest {
            id: "context",
            sharing: Sharing::Private,
            uid: nix::unistd::geteuid().as_raw(),
            gid: nix::unistd::getegid().as_raw(),
            mode: 0o700,
            content: "",
        };
        let first = caches.acquire(request).await.unwrap();
        let second = caches.acquire(request).await.unwrap();
        assert_ne!(first.files(), second.files());
        let id = caches.id_of(&first.files().join("file")).unwrap();
        assert_eq!(id, first.id());
        assert_eq!(caches.id_of(root.path()), None);

        let shared = caches.share(&id).unwrap();
        let directory = first.files();
        drop((first, second));
        caches.expire(Duration::ZERO, u64::MAX);
        assert!(directory.exists(), "a build still uses it");
        drop(shared);
        assert!(caches.share(&id).is_none());
        caches.expire(Duration::ZERO, u64::MAX);
        assert!(!directory.exists());
    }
}
