//! The client's side: lists the mounted files with their roles, and uploads those that the node needs.
//!
//! Data is only measured until the user agrees to copy it. It may be large, and may belong to a container's user.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use wharfie_api_types::x::build::FileName;
use wharfie_api_types::x::project_files::{
    Comparison, EntryContent, EntryRole, ProjectEntry, ProjectListing, UploadHeader,
};
use wharfie_build_input::context_delta::Encoder;
use wharfie_sys::if_exists;

use crate::{Error, comparable_mode, content_of, git, hashed_content};

/// Without Git, the files of a written path are configuration if they are smaller than this together.
const CONFIGURATION_BYTES: u64 = 1 << 20;
const BUFFER_BYTES: usize = 64 << 10;

/// The paths to send, by their names in the stack directory.
#[derive(Clone, Debug, Default)]
pub struct Mounts {
    /// Where each is on this machine.
    pub paths: BTreeMap<String, PathBuf>,
    /// Those to which a service can write.
    pub written: BTreeSet<String>,
}

/// The files at the mounted paths.
#[derive(Debug, Default)]
pub struct Scan {
    listing: ProjectListing,
    /// The canonical path of each mounted path that is not inside another one.
    roots: BTreeMap<PathBuf, PathBuf>,
    /// The data that the listing does not have, by the innermost written path around it.
    data: BTreeMap<String, Vec<Found>>,
    decided: BTreeSet<String>,
    /// The files of the listing that are data.
    copied: Vec<FileName>,
}

/// How much data a written path has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataSize {
    pub files: usize,
    pub bytes: u64,
    /// Whether there may be more in a directory that this user cannot read.
    pub is_partial: bool,
}

/// A file, a directory or a link.
#[derive(Debug)]
struct Found {
    name: PathBuf,
    path: PathBuf,
    metadata: Metadata,
    /// Why a directory's entries are unknown.
    unreadable: Option<io::Error>,
}

impl Scan {
    /// Reads the mounted paths. One that does not exist has no entries.
    ///
    /// # Errors
    ///
    /// Returns [`Error`] if a file other than data cannot be read, or if Git fails.
    pub fn new(mounts: &Mounts) -> Result<Self, Error> {
        let mut scan = Self::default();
        let mut found = Vec::new();
        // A directory sorts before its contents.
        for (name, path) in &mounts.paths {
            let canonical = if_exists::found(fs::canonicalize(path));
            let Some(canonical) = canonical.map_err(Error::of("read", path))? else {
                continue;
            };
            if !canonical.is_dir() && !canonical.is_file() {
                return Err(Error::Special(path.clone()));
            }
            match scan.path_of(name.as_ref()) {
                Some(expected) if expected == canonical => {}
                Some(_) => return Err(Error::Linked(path.clone())),
                None if scan.has_alias(mounts, name, &canonical) => {
                    return Err(Error::Linked(path.clone()));
                }
                None => {
                    walk(name.as_ref(), &canonical, &mut found)?;
                    scan.roots.insert(name.into(), canonical);
                }
            }
        }
        scan.classify(mounts, found)?;
        scan.listing.written.clone_from(&mounts.written);
        let digest = |name: &String| (name.clone(), digest(&scan.listing, name.as_ref()));
        scan.listing.digests = mounts.paths.keys().map(digest).collect();
        Ok(scan)
    }

    pub fn listing(&self) -> &ProjectListing {
        &self.listing
    }

    /// Returns the path on this machine of a name in the stack directory.
    pub fn path_of(&self, name: &Path) -> Option<PathBuf> {
        self.roots.iter().find_map(|(root, path)| {
            // `join` would add a slash to the path of a mounted file.
            let below = name.strip_prefix(root).ok()?;
            Some(path.iter().chain(below).collect())
        })
    }

    /// Returns the written paths with data about which nothing has been decided.
    pub fn data(&self) -> BTreeMap<String, DataSize> {
        let size = |found: &[Found]| DataSize {
            files: found.iter().filter(|it| !it.metadata.is_dir()).count(),
            bytes: found.iter().map(Found::bytes).sum(),
            is_partial: found.iter().any(|it| it.unreadable.is_some()),
        };
        let sizes = self.data.iter();
        sizes.map(|(name, it)| (name.clone(), size(it))).collect()
    }

    /// Adds the data of a written path to the upload.
    ///
    /// # Errors
    ///
    /// Returns [`Error`] if some of it cannot be read.
    pub fn copy_data(&mut self, written: &str) -> Result<(), Error> {
        self.decided.insert(written.to_owned());
        for found in self.data.remove(written).unwrap_or_default() {
            if found.metadata.is_file() {
                self.copied.push(found.name.clone().into());
            }
            self.list(found, EntryRole::Data)?;
        }
        Ok(())
    }

    /// Leaves the data of a written path out. A mounted file starts empty, since a node would mount a directory in its place.
    pub fn skip_data(&mut self, written: &str) {
        self.decided.insert(written.to_owned());
        let mut data = self.data.remove(written).into_iter().flatten();
        if let Some(file) = data.find(|it| it.name == Path::new(written) && it.metadata.is_file()) {
            let entry = file.entry(hashed_content(&blake3::Hasher::new()), EntryRole::Data);
            self.copied.push(file.name.clone().into());
            self.listing.entries.insert(file.name.into(), entry);
        }
    }

    /// Returns whether there is anything to upload.
    pub fn differs(&self, comparison: &Comparison) -> bool {
        comparison.has_changes || !self.decided.is_empty()
    }

    /// Returns the files whose contents an upload has, with their sizes in bytes.
    pub fn files_to_send(&self, comparison: &Comparison) -> Vec<(FileName, u64)> {
        let sized = |name: &FileName| match self.listing.entries.get(name)?.content {
            EntryContent::File { size, .. } => Some((name.clone(), size)),
            EntryContent::Directory | EntryContent::Link { .. } => None,
        };
        let names = comparison.needed.iter().chain(&self.copied);
        names.filter_map(sized).collect()
    }

    /// Writes the body of an upload.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Transfer`] if the output fails, and another [`Error`] if a file does.
    pub fn upload(&self, comparison: &Comparison, mut output: impl Write) -> Result<(), Error> {
        let files = self.files_to_send(comparison);
        let header = UploadHeader {
            listing: self.listing.clone(),
            decided: self.decided.clone(),
            files: files.iter().map(|(name, _)| name.clone()).collect(),
            base_names: comparison.base_names.clone(),
        };
        let mut line = serde_json::to_vec(&header).map_err(|it| Error::Transfer(it.into()))?;
        line.push(b'\n');
        output.write_all(&line).map_err(Error::Transfer)?;
        let mut delta = Encoder::new(output, &comparison.bases).map_err(Error::Transfer)?;
        for (name, size) in files.iter().filter(|(_, size)| *size > 0) {
            let path = self.path_of(name.as_path());
            let path = path.ok_or_else(|| Error::InvalidName(name.as_path().to_owned()))?;
            send(&path, *size, &mut delta)?;
        }
        (delta.finish().and_then(|mut output| output.flush())).map_err(Error::Transfer)
    }

    /// Returns whether a link gives the same written files a second name, under which the node would have a separate copy.
    fn has_alias(&self, mounts: &Mounts, name: &str, canonical: &Path) -> bool {
        let is_written = |name: &Path| {
            mounts
                .written
                .iter()
                .any(|it| Path::new(it).starts_with(name))
        };
        self.roots.iter().any(|(root, path)| {
            (path.starts_with(canonical) || canonical.starts_with(path))
                && (is_written(root) || is_written(name.as_ref()))
        })
    }

    fn classify(&mut self, mounts: &Mounts, found: Vec<Found>) -> Result<(), Error> {
        let mut configuration = BTreeMap::new();
        for written in &mounts.written {
            let inside = Vec::from_iter(found.iter().filter(|it| it.name.starts_with(written)));
            configuration.insert(written, configuration_among(&inside)?);
        }
        for found in found {
            let mut around = configuration.iter().rev();
            let Some((written, paths)) = around.find(|(it, _)| found.name.starts_with(it)) else {
                self.list(found, EntryRole::ReadOnly)?;
                continue;
            };
            let mut mounted = mounts.paths.keys().map(Path::new);
            let leads_to_mount =
                found.metadata.is_dir() && mounted.any(|it| it.starts_with(&found.name));
            if !paths.contains(&found.path) && !leads_to_mount {
                self.data.entry((*written).clone()).or_default().push(found);
            } else if found.unreadable.is_some() {
                let entry = found.entry(EntryContent::Directory, EntryRole::Configuration);
                (self.listing.entries).insert(found.name.clone().into(), entry);
                self.data.entry((*written).clone()).or_default().push(found);
            } else {
                self.list(found, EntryRole::Configuration)?;
            }
        }
        Ok(())
    }

    fn list(&mut self, mut found: Found, role: EntryRole) -> Result<(), Error> {
        let content = if let Some(error) = found.unreadable.take() {
            Err(error)
        } else if found.metadata.is_dir() {
            Ok(EntryContent::Directory)
        } else if found.metadata.is_symlink() {
            let target = fs::read_link(&found.path).map(FileName::from);
            target.map(|target| EntryContent::Link { target })
        } else {
            File::open(&found.path).and_then(content_of)
        };
        let entry = found.entry(content.map_err(Error::of("read", &found.path))?, role);
        self.listing.entries.insert(found.name.into(), entry);
        Ok(())
    }
}

impl DataSize {
    /// Returns whether there are only empty files and directories, which cannot be a database.
    pub fn is_empty(self) -> bool {
        self.bytes == 0 && !self.is_partial
    }
}

impl Found {
    fn bytes(&self) -> u64 {
        u64::from(self.metadata.is_file()) * self.metadata.len()
    }

    fn entry(&self, content: EntryContent, role: EntryRole) -> ProjectEntry {
        // The permissions of a link differ between systems, and have no effect.
        let mode = u32::from(!self.metadata.is_symlink()) * (self.metadata.mode() & 0o7777);
        ProjectEntry {
            content,
            role,
            mode,
            owner: (self.metadata.uid(), self.metadata.gid()),
            modified: self.metadata.mtime(),
        }
    }
}

/// Adds a file, or a directory followed by its contents.
fn walk(name: &Path, path: &Path, all: &mut Vec<Found>) -> Result<(), Error> {
    let metadata = fs::symlink_metadata(path).map_err(Error::of("read", path))?;
    let mut pending = vec![(name.to_owned(), path.to_owned(), metadata)];
    while let Some((name, path, metadata)) = pending.pop() {
        let mut add_children = || {
            for child in fs::read_dir(&path)? {
                let child = child?;
                // A running program may delete its files.
                if let Some(metadata) = if_exists::found(child.metadata())? {
                    pending.push((name.join(child.file_name()), child.path(), metadata));
                }
            }
            Ok(())
        };
        let unreadable = metadata.is_dir().then(|| add_children().err()).flatten();
        // Sockets, pipes and devices are only meaningful on their own host.
        if metadata.is_dir() || metadata.is_file() || metadata.is_symlink() {
            all.push(Found {
                name,
                path,
                metadata,
                unreadable,
            });
        }
    }
    Ok(())
}

/// Returns the paths of the configuration in a written path, which is the first of these files.
fn configuration_among(files: &[&Found]) -> Result<BTreeSet<PathBuf>, Error> {
    let Some(top) = files.first() else {
        return Ok(BTreeSet::new());
    };
    if let Some(tracked) = git::tracked(&top.path)? {
        return Ok(tracked);
    }
    let is_small = files.iter().all(|it| it.unreadable.is_none())
        && files.iter().map(|it| it.bytes()).sum::<u64>() < CONFIGURATION_BYTES;
    let paths = files.iter().filter(|_| is_small);
    Ok(paths.map(|it| it.path.clone()).collect())
}

/// Returns a digest that every checkout of a commit has, whatever its owner, times and empty directories.
fn digest(listing: &ProjectListing, mounted: &Path) -> String {
    let mut hasher = blake3::Hasher::new();
    for (name, entry) in &listing.entries {
        let content = match &entry.content {
            _ if !name.as_path().starts_with(mounted) => continue,
            EntryContent::Directory => continue,
            EntryContent::File { digest, .. } => digest.as_bytes(),
            EntryContent::Link { target } => target.as_path().as_os_str().as_encoded_bytes(),
        };
        for part in [name.as_path().as_os_str().as_encoded_bytes(), content] {
            hasher.update(part).update(&[0]);
        }
        hasher.update(&comparable_mode(entry.mode).to_le_bytes());
    }
    hasher.finalize().to_string()
}

/// Sends exactly the listed number of bytes. The node compares them with the listed digest.
fn send(path: &Path, size: u64, delta: &mut impl Write) -> Result<(), Error> {
    let mut file = (File::open(path).map_err(Error::of("read", path))?).take(size);
    let mut buffer = vec![0; BUFFER_BYTES];
    while file.limit() > 0 {
        let read = file.read(&mut buffer).map_err(Error::of("read", path))?;
        if read == 0 {
            return Err(Error::Changed(path.to_owned()));
        }
        delta.write_all(&buffer[..read]).map_err(Error::Transfer)?;
    }
    // A delta cuts its chunks here, as the node has cut the old files.
    delta.flush().map_err(Error::Transfer)
}
