//! Sends a build context to a remote node, transferring only the parts of files that changed since the last
//! build.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io::{self, Cursor, Read as _, Write};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use nix::libc::{dev_t, major, minor};
use tar::{Builder, EntryType, Header};
use tokio::sync::OnceCell;
use tokio_util::io::SyncIoBridge;
use wharfie_api_types::x::build::{
    ContextEntry, ContextListing, DeltaBases, FileName, MissingFiles,
};
use wharfie_build_input::BuildRequest;
use wharfie_build_input::context_delta::Encoder;
use wharfie_build_input::list_context;
use wharfie_client::{Client, JsonLines, body_of};
use wharfie_dockerfile::ignore::Patterns;
use wharfie_model::quantity::plural;
use wharfie_model::sha256::Sha256;
use wharfie_output as output;

use crate::error::CliError;

/// Size of the buffer for data waiting on a slow connection.
pub(super) const BUFFER_BYTES: usize = 256 << 10;
const TAR_BLOCK_BYTES: u64 = 512;

/// The node's copies of local directories. Builds of the same files share a copy, which stays
/// reserved until this value is dropped.
#[derive(Default)]
pub struct SentContexts {
    /// Copies, indexed by [`key`].
    copies: RefCell<BTreeMap<String, Rc<OnceCell<SentContext>>>>,
}

struct SentContext {
    /// Path on the node.
    directory: PathBuf,
    /// Keeps the response open, which prevents other builds from using the copy.
    _open: JsonLines<MissingFiles>,
}

impl SentContexts {
    /// Replaces the request's directories with copies on the node, if the node is remote.
    pub(super) async fn send(
        &self,
        client: &Client,
        mut request: BuildRequest,
    ) -> Result<BuildRequest, CliError> {
        if client.shares_files().await? {
            return Ok(request);
        }
        if let Some((_, socket)) = request.ssh.iter().next() {
            return Err(CliError::new(format!(
                "{} cannot be used by a node on another machine",
                socket.display()
            ))
            .hint("Build on that machine, or without --ssh."));
        }
        request.context = self
            .directory(client, &request.context, &request.ignore)
            .await?;
        for context in request.contexts.values_mut() {
            if !context.contains("://") {
                let sent = self.directory(client, Path::new(context), "").await?;
                *context = sent.display().to_string();
            }
        }
        Ok(request)
    }

    /// Returns the node's copy of a directory, excluding files that match `ignore` (the contents of
    /// a `.dockerignore`).
    async fn directory(
        &self,
        client: &Client,
        directory: &Path,
        ignore: &str,
    ) -> Result<PathBuf, CliError> {
        let key = key(directory, ignore);
        let copy = self
            .copies
            .borrow_mut()
            .entry(key.clone())
            .or_default()
            .clone();
        let sending = || send_directory(client, key, directory, ignore);
        Ok(copy.get_or_try_init(sending).await?.directory.clone())
    }
}

async fn send_directory(
    client: &Client,
    key: String,
    directory: &Path,
    ignore: &str,
) -> Result<SentContext, CliError> {
    let ignored = Patterns::parse(ignore)
        .map_err(|error| CliError::new(format!(".dockerignore, {error}")))?;
    let entries = list_context(directory, &ignored)
        .map_err(|error| CliError::new(format!("cannot read {}: {error}", directory.display())))?;
    let mut listing = ContextListing { key, entries };
    let headers = [("content-type", "application/json".to_owned())];
    let body = body_of(Cursor::new(serde_json::to_vec(&listing)?));
    let mut answer: JsonLines<MissingFiles> = client
        .post_lines("/x/build/contexts", &headers, Some(body))
        .await?;
    let missing = answer.next().await?;
    let missing =
        missing.ok_or_else(|| CliError::new("the node did not report which files it needs"))?;
    let sent = SentContext {
        directory: missing.directory,
        _open: answer,
    };
    if missing.paths.is_empty() {
        return Ok(sent);
    }
    let files: Vec<(FileName, ContextEntry)> = (missing.paths.iter())
        .filter_map(|path| listing.entries.remove_entry(path))
        .collect();
    let with_content = files.iter().filter(|(_, entry)| entry.hard_link.is_none());
    let bytes: u64 = with_content.map(|(_, entry)| entry.size).sum();
    let file_count = (files.iter().filter(|(_, entry)| !entry.is_directory())).count();
    let has_bases = (missing.bases.as_ref()).is_some_and(|bases| !bases.files.is_empty());
    if file_count > 0 {
        let how = if has_bases { " (as a delta)" } else { "" };
        output::note(format!(
            "transferring context: {}, {}{how}",
            plural(file_count, "file"),
            output::decimal_size(bytes)
        ));
    }
    match upload(client, &missing.id, directory, files.clone(), missing.bases).await {
        Err(_) if has_bases => {
            output::note("warning: the transfer of a delta has failed; sending whole files");
            upload(client, &missing.id, directory, files, None).await?;
        }
        uploaded => uploaded?,
    }
    Ok(sent)
}

/// Sends files to the copy `id`: as a delta if there are `bases`, otherwise as a plain archive.
async fn upload(
    client: &Client,
    id: &str,
    directory: &Path,
    files: Vec<(FileName, ContextEntry)>,
    bases: Option<DeltaBases>,
) -> Result<(), CliError> {
    let query = if bases.is_some() { "?delta=1" } else { "" };
    let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
    let root = directory.to_owned();
    let packing = tokio::task::spawn_blocking(move || {
        let writer = SyncIoBridge::new(writer);
        match bases {
            Some(bases) => pack(&root, &files, Encoder::new(writer, &bases)?)?.finish()?,
            None => pack(&root, &files, writer)?,
        }
        .flush()
    });
    let path = format!("/x/build/contexts/{id}{query}");
    // An unreadable file truncates the archive. Report that root cause rather than the node's
    // response.
    let uploaded = client.upload(&path, body_of(reader)).await;
    let packed = packing
        .await
        .map_err(|error| CliError::new(error.to_string()))?;
    packed.map_err(|error| CliError::new(format!("cannot send the context: {error}")))?;
    Ok(uploaded?)
}

/// Returns a key that is stable across builds of these files from this machine. Services that use
/// different `.dockerignore` files for the same directory get separate copies. Otherwise each build
/// would remove files that the other needs.
fn key(directory: &Path, ignore: &str) -> String {
    use std::os::unix::ffi::OsStrExt as _;

    let host = nix::unistd::gethostname().unwrap_or_default();
    let parts = [
        host.as_bytes(),
        directory.as_os_str().as_bytes(),
        ignore.as_bytes(),
    ];
    let digest = Sha256::digest(parts.join(&0));
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn pack<W: Write>(root: &Path, files: &[(FileName, ContextEntry)], writer: W) -> io::Result<W> {
    let mut archive = Builder::new(writer);
    for (name, entry) in files {
        let path = root.join(name.as_path());
        let name = match name.as_path() {
            name if name.as_os_str().is_empty() => Path::new("."),
            name => name,
        };
        let metadata = fs::symlink_metadata(&path)?;
        let mut header = header(&metadata)?;
        if let Some(first) = &entry.hard_link {
            header.set_entry_type(EntryType::Link);
            header.set_size(0);
            archive.append_link(&mut header, name, first.as_path())?;
        } else if metadata.is_symlink() {
            let target = fs::read_link(&path)?;
            // The header alone would lose repeated slashes and inner dots.
            let exact = target.as_os_str().as_encoded_bytes();
            archive.append_pax_extensions([("linkpath", exact)])?;
            archive.append_link(&mut header, name, target)?;
        } else if !metadata.is_file() {
            archive.append_data(&mut header, name, io::empty())?;
        } else {
            // The node compares this time with the next listing.
            let modified = modified(entry);
            let capability = entry.capability.as_deref();
            let capability = capability.map(|value| ("SCHILY.xattr.security.capability", value));
            let records = [("mtime", modified.as_bytes())];
            archive.append_pax_extensions(records.into_iter().chain(capability))?;
            let content = fs::File::open(&path)?;
            let size = content.metadata()?.len();
            header.set_size(size);
            archive.append_data(&mut header, name, io::empty())?;
            let writer = archive.get_mut();
            // A delta cuts its chunks here, as the node has cut the old files.
            writer.flush()?;
            if io::copy(&mut content.take(size), writer)? < size {
                let reason = format!("{} has shrunk while it was read", path.display());
                return Err(io::Error::other(reason));
            }
            writer.flush()?;
            let padding = size.next_multiple_of(TAR_BLOCK_BYTES) - size;
            io::copy(&mut io::repeat(0).take(padding), writer)?;
        }
    }
    archive.into_inner()
}

fn header(metadata: &Metadata) -> io::Result<Header> {
    let mut header = Header::new_gnu();
    header.set_metadata(metadata);
    header.set_uid(0);
    header.set_gid(0);
    if !metadata.is_file() {
        header.set_size(0);
    }
    let kind = metadata.file_type();
    if kind.is_dir() {
        header.set_entry_type(EntryType::Directory);
    } else if kind.is_symlink() {
        header.set_entry_type(EntryType::Symlink);
    } else if kind.is_fifo() {
        header.set_entry_type(EntryType::Fifo);
    } else if kind.is_char_device() || kind.is_block_device() {
        header.set_entry_type(if kind.is_char_device() {
            EntryType::Char
        } else {
            EntryType::Block
        });
        // The types of device numbers differ between Linux and macOS.
        let device = metadata.rdev() as dev_t;
        header.set_device_major(major(device) as _)?;
        header.set_device_minor(minor(device) as _)?;
    }
    Ok(header)
}

/// Returns the modification time in decimal seconds.
fn modified(entry: &ContextEntry) -> String {
    match entry.modified {
        (seconds @ ..0, nanos @ 1..) => format!("-{}.{:09}", -(seconds + 1), 1_000_000_000 - nanos),
        (seconds, nanos) => format!("{seconds}.{nanos:09}"),
    }
}
