//! Copies the files that a stack mounts from the project directory into the deployment, for nodes
//! that do not have them.
//!
//! Each copy is a stack config that holds a tar archive with a single top-level entry, `root`. The
//! node that has the files mounts them directly. Only the other nodes unpack the copy.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::io;
use std::path::Path;
use std::sync::Arc;

use tar::{Builder, EntryType, Header};
use wharfie_client::{Client, Endpoint};
use wharfie_model::container::{BindCopy, MountSource};
use wharfie_model::content::{BIND_LABEL, ContentSpec};
use wharfie_model::sha256::Sha256;
use wharfie_model::stack::Stack;
use wharfie_output as output;

/// Size limit for one copy, because Raft replicates the copies.
const MAX_BYTES: u64 = 1 << 20;
/// Size limit for all of a stack's copies combined.
const MAX_TOTAL_BYTES: u64 = 8 << 20;
/// Overhead per entry: the header, and on average half a block of padding.
const ENTRY_BYTES: u64 = 768;

/// The copies of one deployment, by the source of their mounts.
#[derive(Default)]
pub(super) struct Copies {
    copies: BTreeMap<String, BindCopy>,
    configs: BTreeMap<String, ContentSpec>,
    total_bytes: u64,
}

impl Copies {
    /// Returns the copy of a path of this machine, for the mounts with this source.
    pub(super) fn add(&mut self, stack: &str, path: &str, source: &str) -> io::Result<BindCopy> {
        if let Some(copy) = self.copies.get(source) {
            return Ok(copy.clone());
        }
        let packed = pack(Path::new(path))?.filter(|packed| {
            self.total_bytes += packed.content.len() as u64;
            self.total_bytes <= MAX_TOTAL_BYTES
        });
        let copy = packed.map_or(BindCopy::TooLarge, |Packed { content, digest }| {
            let spec = config(stack, source, content);
            let config = spec.name.clone();
            self.configs.insert(config.clone(), spec);
            BindCopy::Content { config, digest }
        });
        self.copies.insert(source.to_owned(), copy.clone());
        Ok(copy)
    }

    pub(super) fn into_configs(self) -> BTreeMap<String, ContentSpec> {
        self.configs
    }
}

/// Adds copies of the mounted paths under the project directory. An unreadable path gets no copy,
/// and its node reports the error.
pub(super) fn attach(stack: &mut Stack) {
    let project = Path::new(&stack.working_dir);
    if stack.working_dir.is_empty() {
        return;
    }
    let mut copies = Copies::default();
    for service in stack.services.values_mut() {
        let mounts = service.container.mounts.iter();
        let paths = mounts.filter_map(|mount| match &mount.source {
            MountSource::Bind { path, .. } if !service.container.is_shared_bind(mount) => {
                Some(path.clone())
            }
            _ => None,
        });
        let paths: Vec<String> = paths
            .filter(|path| Path::new(path).starts_with(project))
            .collect();
        for path in paths {
            // The node creates an empty directory for data.
            if fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_none()) {
                continue;
            }
            if let Ok(copy) = copies.add(&stack.name, &path, &path) {
                let container = Arc::make_mut(&mut service.container);
                container.bind_copies.insert(path, copy);
            }
        }
    }
    stack.configs.extend(copies.into_configs());
}

/// Warns about mounts of the user's own files that a remote cluster does not get.
pub(super) fn warn_about_unsent(client: &Client, stack: &Stack, project: &Path) {
    if matches!(client.endpoint(), Endpoint::Unix(_)) {
        return;
    }
    let home = std::env::home_dir();
    let mounts = (stack.services.values()).flat_map(|service| {
        let mounts = service.container.mounts.iter();
        mounts.filter(|mount| !service.container.is_shared_bind(mount))
    });
    let paths = mounts.filter_map(|mount| match &mount.source {
        MountSource::Bind { path, .. } => Some(Path::new(path)),
        _ => None,
    });
    for path in BTreeSet::from_iter(paths) {
        if is_beside(path, project, home.as_deref()) && path.exists() {
            output::note(format!(
                "warning: {} is outside the project directory, so it is not sent: containers get that path of their node",
                path.display()
            ));
        }
    }
}

/// Returns whether a path is outside the project, but next to it or in the user's home. Other paths, such as
/// `/etc/localtime`, are meant to be the node's.
fn is_beside(path: &Path, project: &Path, home: Option<&Path>) -> bool {
    let mut places = (project.parent().into_iter().chain(home)).filter(|it| it.parent().is_some());
    !path.starts_with(project) && places.any(|place| path.starts_with(place))
}

/// Returns the digest that the copy of a path would have now, unless the path is missing or unreadable on this host.
pub(super) fn digest(path: &str) -> Option<String> {
    // A path that has grown too large differs from every copy.
    let packed = pack(Path::new(path)).ok()?;
    Some(packed.map_or_else(String::new, |packed| packed.digest))
}

fn config(stack: &str, path: &str, content: Vec<u8>) -> ContentSpec {
    let digest = hex(&Sha256::digest(path));
    ContentSpec {
        name: format!("{stack}_bind_{}", digest.get(..12).unwrap_or_default()),
        labels: BTreeMap::from([(BIND_LABEL.to_owned(), path.to_owned())]),
        content: Some(content),
        ..ContentSpec::default()
    }
}

struct Packed {
    content: Vec<u8>,
    /// Digest of names, contents and who may read them. Times and the owners of public files are excluded, so that
    /// another checkout is not a change.
    digest: String,
}

/// Packs a path, or returns `None` if it exceeds the size limit.
fn pack(path: &Path) -> io::Result<Option<Packed>> {
    let mut packer = Packer {
        archive: Builder::new(Vec::new()),
        digest: Sha256::new(),
        bytes: 0,
    };
    // The kernel follows a link when it mounts the path.
    packer.add(&fs::canonicalize(path)?, Path::new("root"))?;
    if packer.bytes > MAX_BYTES {
        return Ok(None);
    }
    Ok(Some(Packed {
        content: packer.archive.into_inner()?,
        digest: hex(&packer.digest.finalize()),
    }))
}

struct Packer {
    archive: Builder<Vec<u8>>,
    digest: Sha256,
    bytes: u64,
}

impl Packer {
    /// Adds a file, or a directory recursively. Stops early once the size limit is exceeded.
    fn add(&mut self, path: &Path, name: &Path) -> io::Result<()> {
        let metadata = fs::symlink_metadata(path)?;
        let kind = metadata.file_type();
        self.bytes += ENTRY_BYTES + if kind.is_file() { metadata.len() } else { 0 };
        if self.bytes > MAX_BYTES {
            return Ok(());
        }
        let mut header = Header::new_gnu();
        header.set_metadata(&metadata);
        if kind.is_dir() {
            self.note(name, &metadata, b"");
            self.archive.append_data(&mut header, name, io::empty())?;
            let entries = fs::read_dir(path)?;
            let mut names: Vec<OsString> = entries
                .map(|entry| Ok(entry?.file_name()))
                .collect::<io::Result<_>>()?;
            names.sort();
            for child in names {
                self.add(&path.join(&child), &name.join(&child))?;
                if self.bytes > MAX_BYTES {
                    break;
                }
            }
        } else if kind.is_symlink() {
            let target = fs::read_link(path)?;
            self.note(name, &metadata, target.as_os_str().as_encoded_bytes());
            header.set_entry_type(EntryType::Symlink);
            header.set_size(0);
            self.archive.append_link(&mut header, name, target)?;
        } else if kind.is_file() {
            let content = fs::read(path)?;
            self.note(name, &metadata, &content);
            // The file may have grown in the meantime.
            header.set_size(content.len() as u64);
            self.archive
                .append_data(&mut header, name, content.as_slice())?;
        }
        // Sockets, pipes and devices are only meaningful on their own host.
        Ok(())
    }

    fn note(&mut self, name: &Path, metadata: &Metadata, content: &[u8]) {
        use std::os::unix::fs::MetadataExt;

        let name = name.as_os_str().as_encoded_bytes();
        for part in [name, content] {
            self.digest.update((part.len() as u64).to_le_bytes());
            self.digest.update(part);
        }
        // Nobody can write to a copy, and the permissions of a link have no effect.
        let mode = metadata.mode() & !if metadata.is_symlink() { 0o777 } else { 0o222 };
        self.digest.update(mode.to_le_bytes());
        if mode & 0o777 != (mode & 0o007) * 0o111 {
            self.digest.update(metadata.uid().to_le_bytes());
            self.digest.update(metadata.gid().to_le_bytes());
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn digest_depends_on_content_and_not_on_time() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("conf");
        fs::create_dir(&path).unwrap();
        fs::write(path.join("a"), "one").unwrap();
        symlink("a", path.join("b")).unwrap();
        let digest = || pack(&path).unwrap().unwrap().digest;
        let first = digest();
        fs::write(path.join("a"), "one").unwrap();
        assert_eq!(digest(), first);
        fs::write(path.join("a"), "two").unwrap();
        assert_ne!(digest(), first);
    }

    #[test]
    fn only_paths_near_the_project_or_at_home_are_the_users_own() {
        let check = |path: &str, project: &str| {
            is_beside(path.as_ref(), project.as_ref(), Some("/home/ann".as_ref()))
        };
        assert!(check("/builds/shared", "/builds/app") && check("/home/ann/.aws", "/app"));
        assert!(!check("/builds/app/conf", "/builds/app") && !check("/etc/localtime", "/app"));
    }

    #[test]
    fn oversized_path_is_not_copied() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("a"), vec![0; 1 << 20]).unwrap();
        assert!(pack(directory.path()).unwrap().is_none());
        assert!(pack(&directory.path().join("missing")).is_err());
    }
}
