//! A cache in a directory: an OCI layout, as BuildKit clients write it.
//!
//! ```text
//! index.json ─tag─► blobs/sha256/…  manifest ─► config and layers
//! ```
//!
//! The node writes on behalf of its user, so new files get the owner of the directory that contains
//! the cache. Blobs that only the previous cache used are removed, so that the directory does not
//! grow with each build.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value;
use tempfile::{NamedTempFile, TempPath};
use wharfie_model::sorted_json;
use wharfie_sys::if_exists;
use wharfie_sys::tasks::blocking;

use super::super::digest::Hashing;
use super::super::manifest::write::{Entry, OciIndex};
use super::super::store::{ContentStore, failed};
use super::{
    CacheError, Descriptor, Digest, ImageError, MAX_CONFIG_BYTES, MAX_MANIFEST_BYTES, RegistryError,
};

/// The annotation with the tag of a manifest.
const TAG: &str = "org.opencontainers.image.ref.name";

#[derive(Clone)]
pub(super) struct CacheDirectory(PathBuf);

impl CacheDirectory {
    pub(super) fn new(path: PathBuf) -> Self {
        Self(path)
    }

    fn blob_path(&self, digest: &Digest) -> PathBuf {
        self.0.join("blobs/sha256").join(digest.hex())
    }

    /// Reads the manifest with a tag or a digest.
    pub(super) async fn manifest(&self, name: &str) -> Result<Vec<u8>, CacheError> {
        let digest = match name.parse() {
            Ok(digest) => digest,
            Err(_) => {
                let entries = self.index()?;
                let found = entries.iter().find(|entry| tag(entry) == Some(name));
                let found = found.or(entries.first().filter(|_| entries.len() == 1));
                let digest = found.and_then(|entry| entry["digest"].as_str()?.parse().ok());
                digest.ok_or_else(|| {
                    CacheError::Directory(format!("{} has no cache {name}", self.0.display()))
                })?
            }
        };
        self.read(&digest, MAX_MANIFEST_BYTES).await
    }

    pub(super) async fn small_blob(&self, digest: &Digest) -> Result<Vec<u8>, CacheError> {
        self.read(digest, MAX_CONFIG_BYTES).await
    }

    async fn read(&self, digest: &Digest, limit: u64) -> Result<Vec<u8>, CacheError> {
        let (path, digest) = (self.blob_path(digest), *digest);
        let content = blocking::<_, ImageError>(move || {
            let mut content = Vec::new();
            let file = File::open(&path).map_err(|error| failed("read", &path, error))?;
            let read = file.take(limit + 1).read_to_end(&mut content);
            read.map_err(|error| failed("read", &path, error))?;
            verify(&path, digest, Digest::of(&content))?;
            Ok(content)
        });
        Ok(content.await?)
    }

    /// Copies the blob of a layer into the store.
    pub(super) async fn copy_blob(
        &self,
        blob: &Descriptor,
        store: &Arc<ContentStore>,
    ) -> Result<TempPath, ImageError> {
        let (path, digest, store) = (self.blob_path(&blob.digest), blob.digest, store.clone());
        blocking(move || {
            let mut copy = Hashing::new(store.temporary()?);
            let copied = File::open(&path).and_then(|mut file| io::copy(&mut file, &mut copy));
            copied.map_err(|error| failed("copy", &path, error))?;
            let (actual, _, file) = copy.finish();
            verify(&path, digest, actual)?;
            Ok(file.into_temp_path())
        })
        .await
    }

    /// Writes a cache under a tag: the files of its layers, which are named by their digests, its config and its manifest.
    pub(super) async fn write(
        &self,
        layers: Vec<PathBuf>,
        config: Vec<u8>,
        (media_type, manifest): (&'static str, Vec<u8>),
        name: &str,
    ) -> Result<(), CacheError> {
        let (directory, name) = (self.clone(), name.to_owned());
        let written = blocking::<_, ImageError>(move || {
            let owner = owner_of(&directory.0);
            let blobs = directory.0.join("blobs/sha256");
            create(&blobs, owner).map_err(|error| failed("create", &blobs, error))?;
            let put = |path: &Path, content: &mut dyn Read| {
                put(path, content, owner).map_err(|error| failed("write", path, error))
            };
            for layer in layers {
                let target = blobs.join(layer.file_name().unwrap_or_default());
                if !target.exists() {
                    let mut file =
                        File::open(&layer).map_err(|error| failed("read", &layer, error))?;
                    put(&target, &mut file)?;
                }
            }
            for content in [&config, &manifest] {
                put(
                    &directory.blob_path(&Digest::of(content)),
                    &mut content.as_slice(),
                )?;
            }
            let entry = Entry::new(Descriptor {
                media_type: media_type.to_owned(),
                digest: Digest::of(&manifest),
                size: manifest.len() as u64,
            });
            let mut entries = match directory.index() {
                Ok(entries) => entries,
                Err(CacheError::Store(error)) => return Err(error.into()),
                // A damaged index is replaced.
                Err(_) => Vec::new(),
            };
            let replaced = entries.iter().position(|entry| tag(entry) == Some(&name));
            let replaced = replaced.map(|at| entries.remove(at));
            entries.push(sorted_json::to_value(
                &entry.with_annotations([(TAG, &name)]),
            ));
            put(
                &directory.0.join("index.json"),
                &mut OciIndex::new(&entries).to_json().as_slice(),
            )?;
            let layout = br#"{"imageLayoutVersion":"1.0.0"}"#;
            put(&directory.0.join("oci-layout"), &mut layout.as_slice())?;
            if let Some(replaced) = replaced
                && let Err(error) = directory.remove_unused(&replaced, &entries)
            {
                let path = directory.0.display();
                tracing::warn!(%path, %error, "cannot read a cache manifest; keeping old blobs");
            }
            Ok(())
        });
        Ok(written.await?)
    }

    /// Returns the entries of `index.json`, or none if the file does not exist.
    fn index(&self) -> Result<Vec<Value>, CacheError> {
        let path = self.0.join("index.json");
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(failed("read", &path, error).into()),
        };
        let index: Value = super::parse("index.json", &text)?;
        Ok(index["manifests"].as_array().cloned().unwrap_or_default())
    }

    /// Removes the blobs that only a replaced manifest referenced.
    fn remove_unused(&self, replaced: &Value, entries: &[Value]) -> io::Result<()> {
        let mut used = BTreeSet::new();
        for entry in entries {
            used.extend(self.blobs_of(entry)?);
        }
        let old = self.blobs_of(replaced)?.into_iter();
        for digest in old.filter(|digest| !used.contains(digest)) {
            // Leftover blobs are harmless.
            let _ = fs::remove_file(self.blob_path(&digest));
        }
        Ok(())
    }

    /// Returns a manifest and everything that it references. A missing manifest references nothing, but a corrupt
    /// one is an error, because its references are unknown.
    fn blobs_of(&self, entry: &Value) -> io::Result<Vec<Digest>> {
        let digest = |value: &Value| value["digest"].as_str()?.parse::<Digest>().ok();
        let corrupt = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
        let own =
            digest(entry).ok_or_else(|| corrupt("index.json has an invalid digest".into()))?;
        let Some(manifest) = if_exists::found(fs::read(self.blob_path(&own)))? else {
            return Ok(Vec::new());
        };
        if Digest::of(&manifest) != own {
            return Err(corrupt(format!("manifest {own} is corrupt")));
        }
        let manifest: Value = serde_json::from_slice(&manifest)?;
        let lists = ["layers", "manifests"].map(|list| manifest[list].as_array());
        let parts = lists
            .into_iter()
            .flatten()
            .flatten()
            .chain([&manifest["config"]]);
        Ok(parts.filter_map(digest).chain([own]).collect())
    }
}

fn tag(entry: &Value) -> Option<&str> {
    entry["annotations"][TAG].as_str()
}

fn verify(path: &Path, expected: Digest, actual: Digest) -> Result<(), ImageError> {
    if actual == expected {
        return Ok(());
    }
    let what = path.display().to_string();
    Err(RegistryError::Digest {
        what,
        expected,
        actual,
    }
    .into())
}

/// Returns the owner of the nearest existing ancestor directory.
fn owner_of(path: &Path) -> Option<(u32, u32)> {
    let found = path.ancestors().find_map(|path| fs::metadata(path).ok())?;
    Some((found.uid(), found.gid()))
}

/// Creates a directory and its parents.
fn create(path: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        create(parent, owner)?;
    }
    fs::create_dir(path)?;
    give(path, owner)
}

/// Writes a file atomically.
fn put(path: &Path, content: &mut dyn Read, owner: Option<(u32, u32)>) -> io::Result<()> {
    let mut file = NamedTempFile::new_in(path.parent().unwrap_or(Path::new("/")))?;
    io::copy(content, &mut file)?;
    file.flush()?;
    file.as_file()
        .set_permissions(Permissions::from_mode(0o644))?;
    give(file.path(), owner)?;
    file.persist(path).map(drop).map_err(|error| error.error)
}

fn give(path: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    match owner {
        Some((uid, gid)) => chown(path, Some(uid), Some(gid)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::manifest::OCI_INDEX;

    /// Writes a cache whose manifest names the config, and returns the manifest's digest.
    async fn write(
        cache: &CacheDirectory,
        name: &str,
        config: &[u8],
    ) -> Result<Digest, CacheError> {
        let manifest = sorted_json::to_vec(
            &json!({ "name": name, "config": { "digest": Digest::of(config) } }),
        );
        let digest = Digest::of(&manifest);
        cache
            .write(Vec::new(), config.to_vec(), (OCI_INDEX, manifest), name)
            .await?;
        Ok(digest)
    }

    /// Replaces a file with a link to itself, which not even root can read.
    fn make_unreadable(path: &Path) {
        fs::remove_file(path).unwrap();
        std::os::unix::fs::symlink(path, path).unwrap();
    }

    #[tokio::test]
    async fn replaces_a_damaged_index_but_not_an_unreadable_one() {
        let scratch = tempfile::tempdir().unwrap();
        let cache = CacheDirectory::new(scratch.path().to_owned());
        let index = scratch.path().join("index.json");
        fs::write(&index, "{").unwrap();
        write(&cache, "a", b"1").await.unwrap();
        make_unreadable(&index);
        assert!(write(&cache, "b", b"2").await.is_err());
    }

    #[tokio::test]
    async fn keeps_blobs_that_an_unreadable_or_corrupt_manifest_may_name() {
        let damages: [fn(&Path); 3] = [
            make_unreadable,
            |path| fs::write(path, "{").unwrap(),
            |path| fs::write(path, "{}").unwrap(),
        ];
        for damage in damages {
            let scratch = tempfile::tempdir().unwrap();
            let cache = CacheDirectory::new(scratch.path().to_owned());
            write(&cache, "a", b"shared").await.unwrap();
            let other = write(&cache, "b", b"shared").await.unwrap();
            damage(&cache.blob_path(&other));
            write(&cache, "a", b"new").await.unwrap();
            assert!(cache.blob_path(&Digest::of(b"shared")).exists());
        }
    }
}
