//! Packs local files into a tar archive.

use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use tar::{Builder, EntryType, Header, HeaderMode};
use thiserror::Error;
use wharfie_output as output;

/// The owner of the copied files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::commands) enum Ownership {
    Preserved,
    /// Owned by the user that extracts the archive, which is root in a container.
    Reset,
}

/// How to treat a source that is itself a symbolic link. Links inside it are always preserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::commands) enum Symlinks {
    Kept,
    Followed,
}

#[derive(Debug, Error)]
pub(in crate::commands) enum PackError {
    #[error("cannot read {path}")]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot send {path}")]
    Send { path: PathBuf, source: io::Error },
}

/// Writes `source` under `name`. Sockets are skipped, since no process would listen on the copy.
pub(super) fn pack(
    source: &Path,
    name: &Path,
    ownership: Ownership,
    symlinks: Symlinks,
    out: impl Write,
) -> Result<(), PackError> {
    let all = [(source.to_owned(), name.to_owned())];
    pack_all(&all, ownership, symlinks, out)
}

/// Writes each `(source, name)` pair.
pub(in crate::commands) fn pack_all(
    sources: &[(PathBuf, PathBuf)],
    ownership: Ownership,
    symlinks: Symlinks,
    out: impl Write,
) -> Result<(), PackError> {
    let mut builder = Builder::new(out);
    let stat = |(source, name): &(PathBuf, PathBuf)| {
        let metadata = match symlinks {
            Symlinks::Followed => fs::metadata(source),
            Symlinks::Kept => fs::symlink_metadata(source),
        };
        (source.clone(), name.clone(), metadata)
    };
    let mut pending: Vec<_> = sources.iter().map(stat).collect();
    while let Some((path, name, metadata)) = pending.pop() {
        let metadata = metadata.map_err(read(&path))?;
        if metadata.is_dir() {
            for entry in fs::read_dir(&path).map_err(read(&path))? {
                let entry = entry.map_err(read(&path))?;
                let inner = entry.path();
                let metadata = fs::symlink_metadata(&inner);
                pending.push((inner, name.join(entry.file_name()), metadata));
            }
        }
        add(&mut builder, &path, &name, &metadata, ownership)?;
    }
    let finished = builder.into_inner().and_then(|mut out| out.flush());
    let first = sources.first().map_or(Path::new(""), |(source, _)| source);
    finished.map_err(send(first))
}

fn add(
    builder: &mut Builder<impl Write>,
    path: &Path,
    name: &Path,
    metadata: &Metadata,
    ownership: Ownership,
) -> Result<(), PackError> {
    let mut header = Header::new_gnu();
    header.set_metadata_in_mode(metadata, HeaderMode::Complete);
    if ownership == Ownership::Reset {
        header.set_uid(0);
        header.set_gid(0);
    }
    let kind = metadata.file_type();
    if kind.is_dir() || kind.is_fifo() {
        header.set_size(0);
        return builder
            .append_data(&mut header, name, io::empty())
            .map_err(send(path));
    }
    if kind.is_symlink() {
        let target = fs::read_link(path).map_err(read(path))?;
        header.set_entry_type(EntryType::Symlink);
        header.set_size(0);
        return builder
            .append_link(&mut header, name, target)
            .map_err(send(path));
    }
    if kind.is_file() {
        use io::Read;

        let file = File::open(path).map_err(read(path))?;
        // Pad a file that shrinks while being read, or it would corrupt the archive. Truncate a
        // file that grows.
        let padded = file.chain(io::repeat(0)).take(metadata.len());
        header.set_size(metadata.len());
        return builder
            .append_data(&mut header, name, padded)
            .map_err(send(path));
    }
    if !kind.is_socket() {
        output::note(format!("warning: device {} was not copied", path.display()));
    }
    Ok(())
}

fn read(path: &Path) -> impl FnOnce(io::Error) -> PackError + use<> {
    let path = path.to_owned();
    move |source| PackError::Read { path, source }
}

fn send(path: &Path) -> impl FnOnce(io::Error) -> PackError + use<> {
    let path = path.to_owned();
    move |source| PackError::Send { path, source }
}
