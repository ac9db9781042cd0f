//! The node's side: compares a stack directory with a listing, and receives an upload.
//!
//! ```text
//! upload ─► incoming/0, 1, … ─► all verified and on disk ─► compared again ─► renamed into place ─► sent.json
//! ```
//!
//! A file that is itself a writable mount is overwritten instead, so a crash or a full disk can leave it half written.
//!
//! An interrupted upload changes nothing. After a crash between two renames, the next upload finds that some files are
//! already the project's, and does the rest.

mod changes;
mod record;
mod tree;

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, Read, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use wharfie_api_types::x::build::FileName;
use wharfie_api_types::x::project_files::{
    Comparison, EntryContent, EntryRole, ProjectEntry, ProjectListing, SkippedFiles, UploadHeader,
};
use wharfie_archive::reserve;
use wharfie_build_input::context_delta::{Decoder, index_files};
use wharfie_model::stack_directory::is_valid_name;
use wharfie_sys::{durable, if_exists};

use self::changes::{Changes, Step};
use self::record::Record;
use self::tree::Tree;
use crate::{Error, hashed_content};

const INCOMING: &str = "incoming";
/// Enough for a million files.
const MAX_HEADER_BYTES: u64 = 256 << 20;
const BUFFER_BYTES: usize = 64 << 10;

/// Returns what an upload of a listing would do. Changes nothing.
///
/// # Errors
///
/// Returns [`Error`] if a name is invalid, or if the directory cannot be read.
pub fn compare(directory: &Path, listing: &ProjectListing) -> Result<Comparison, Error> {
    check_names(listing, &[])?;
    let (tree, record) = (Tree::open(directory)?, Record::read(directory)?);
    let changes = Changes::new(&tree, &record, listing)?;
    let files = changes.steps.iter().filter(|step| step.needs_content());
    let with_base = files.clone().filter(|step| step.replaces_file);
    let base_names = Vec::from_iter(with_base.map(|step| step.name.clone()));
    let bases = index_files(base_names.len() as u64, &tree.bases(base_names.clone()));
    Ok(Comparison {
        has_changes: !changes.steps.is_empty() || changes.record != record,
        needed: files.map(|step| step.name.clone()).collect(),
        base_names,
        bases: bases.map_err(Error::of("read the files in", directory))?,
        deleted: changes.deleted,
        new_paths: changes.new_paths,
        written: changes.record.written,
        skipped: changes.skipped,
    })
}

/// Reads an upload, and applies it once it is complete.
///
/// # Errors
///
/// Returns [`Error`] if the upload is incomplete or outdated, or if the directory cannot be written.
pub fn receive(directory: &Path, mut upload: impl BufRead) -> Result<SkippedFiles, Error> {
    let mut line = Vec::new();
    let mut start = upload.by_ref().take(MAX_HEADER_BYTES);
    (start.read_until(b'\n', &mut line)).map_err(Error::Transfer)?;
    let header: UploadHeader =
        serde_json::from_slice(&line).map_err(|error| Error::Transfer(error.into()))?;
    check_names(&header.listing, &header.base_names)?;
    let _lock = lock(directory).map_err(Error::of("create", directory))?;
    let incoming = directory.join(INCOMING);
    let clear = || {
        let removed = if_exists::found(fs::remove_dir_all(&incoming));
        removed.map_err(Error::of("delete", &incoming))
    };
    clear()?;
    fs::create_dir(&incoming).map_err(Error::of("create", &incoming))?;
    let tree = Tree::open(directory)?;
    let applied = stage(&tree, &header, upload, &incoming)
        .and_then(|staged| apply(directory, &tree, &header, &staged));
    let cleared = clear();
    let skipped = applied?;
    cleared.map(|_| skipped)
}

fn check_names(listing: &ProjectListing, others: &[FileName]) -> Result<(), Error> {
    let files = (listing.entries.keys().chain(others)).map(FileName::as_path);
    let mounted = (listing.digests.keys().chain(&listing.written)).map(Path::new);
    match files.chain(mounted).find(|name| !is_valid_name(name)) {
        Some(name) => Err(Error::InvalidName(name.to_owned())),
        None => Ok(()),
    }
}

/// Creates the directory, and waits for other uploads. It is private, since the files have the owners of another machine.
fn lock(directory: &Path) -> io::Result<File> {
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700).create(directory)?;
    let lock = File::open(directory)?;
    lock.lock()?;
    Ok(lock)
}

/// Stores and verifies the files of an upload. Returns the path of each.
fn stage<'a>(
    tree: &Tree,
    header: &'a UploadHeader,
    upload: impl Read,
    incoming: &Path,
) -> Result<BTreeMap<&'a FileName, PathBuf>, Error> {
    let bases = tree.bases(header.base_names.clone());
    let mut delta = Decoder::of_files(upload, bases).map_err(Error::Transfer)?;
    let mut staged = BTreeMap::new();
    for (number, name) in header.files.iter().enumerate() {
        let listed = header.listing.entries.get(name).map(|entry| &entry.content);
        let Some(listed @ EntryContent::File { size, .. }) = listed else {
            return Err(Error::InvalidName(name.as_path().to_owned()));
        };
        let path = incoming.join(number.to_string());
        if store(&mut delta, *size, &path)? != *listed {
            return Err(Error::Changed(name.as_path().to_owned()));
        }
        staged.insert(name, path);
    }
    io::copy(&mut delta, &mut io::sink()).map_err(Error::Transfer)?;
    Ok(staged)
}

fn store(delta: &mut impl Read, size: u64, path: &Path) -> Result<EntryContent, Error> {
    let file = File::create_new(path).map_err(Error::of("create", path))?;
    let (mut hasher, mut buffer) = (blake3::Hasher::new(), vec![0; BUFFER_BYTES]);
    while hasher.count() < size {
        let part = &mut buffer[..(size - hasher.count()).min(BUFFER_BYTES as u64) as usize];
        delta.read_exact(part).map_err(Error::Transfer)?;
        hasher.update(part);
        (reserve::Writer(&file).write_all(part)).map_err(Error::of("write", path))?;
    }
    Ok(hashed_content(&hasher))
}

fn apply(
    directory: &Path,
    tree: &Tree,
    header: &UploadHeader,
    staged: &BTreeMap<&FileName, PathBuf>,
) -> Result<SkippedFiles, Error> {
    let incoming = directory.join(INCOMING);
    let sync = || durable::sync_trees(std::slice::from_ref(&incoming));
    // This may take long, and so precedes the look at files that a program can change.
    sync().map_err(Error::of("write", &incoming))?;
    let mut record = Record::read(directory)?;
    let mut changes = Changes::new(tree, &record, &header.listing)?;
    check_current(header, &changes, staged)?;
    if !header.decided.is_empty() {
        record.unfinished.extend(header.decided.iter().cloned());
        record.write(directory)?;
    }
    for step in &changes.steps {
        let link = || incoming.join("link");
        let prepared = staged.get(step.name).cloned().unwrap_or_else(link);
        // A container that mounts the file itself would go on writing to the replaced one, and lose that.
        let is_mounted = |path: &String| Path::new(path) == step.name.as_path();
        if step.replaces_file
            && step.needs_content()
            && header.listing.written.iter().any(is_mounted)
        {
            tree.overwrite(step.name.as_path(), step.entry, &prepared, step.inherits)?;
            continue;
        }
        tree.put(step.name.as_path(), step.entry, &prepared, step.inherits)?;
    }
    for name in &changes.deleted {
        tree.delete(name.as_path())?;
    }
    let names = changes.steps.iter().map(|step| step.name);
    tree.sync_parents(names.chain(&changes.deleted))?;
    changes.record.finish(&header.decided);
    changes.record.write(directory)?;
    Ok(changes.skipped)
}

/// Checks that the upload was made for the files as they are now.
fn check_current(
    header: &UploadHeader,
    changes: &Changes<'_>,
    staged: &BTreeMap<&FileName, PathBuf>,
) -> Result<(), Error> {
    if let Some(filled) = header.decided.difference(&changes.new_paths).next() {
        return Err(Error::Changed(filled.into()));
    }
    let is_undecided = |(name, entry): &(&FileName, &ProjectEntry)| {
        entry.role == EntryRole::Data
            && !(header.decided.iter()).any(|path| name.as_path().starts_with(path))
    };
    if let Some((name, _)) = header.listing.entries.iter().find(is_undecided) {
        return Err(Error::InvalidName(name.as_path().to_owned()));
    }
    let is_absent = |step: &&Step<'_>| step.needs_content() && !staged.contains_key(step.name);
    match changes.steps.iter().find(is_absent) {
        Some(step) => Err(Error::Changed(step.name.as_path().to_owned())),
        None => Ok(()),
    }
}
