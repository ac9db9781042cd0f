//! Extracts a tar archive from a container to the path where `cp` would put it.
//!
//! Nothing is written outside the destination, regardless of the archive's contents:
//! [`tar::Entry::unpack_in`] rejects names that escape it and symbolic links along the path.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use tar::{Archive, EntryType};
use thiserror::Error;
use wharfie_output as output;

use super::endpoint::selects_content;
use super::pack::Ownership;

#[derive(Debug, Error)]
pub(super) enum UnpackError {
    #[error("the archive from the container ended early")]
    Archive(#[source] io::Error),
    #[error("cannot write {path}")]
    Write { path: PathBuf, source: io::Error },
    #[error("the archive entry {0} points outside of the destination")]
    OutsideDestination(PathBuf),
    #[error("{0} is not a directory")]
    NoDirectory(PathBuf),
    #[error("cannot overwrite file {0} with a directory")]
    DirectoryOverFile(PathBuf),
    #[error(
        "{0} is not a regular file or a directory; the destination `-` writes a tar archive to standard output"
    )]
    SpecialFile(PathBuf),
    #[error("{0} is a symbolic link: name its target, or remove it first")]
    Symlink(PathBuf),
    #[error("the archive is empty")]
    Empty,
}

/// Extracts the archive of `source`, the path in the container as it was typed.
pub(super) fn unpack(
    archive: impl Read,
    source: &str,
    destination: &str,
    ownership: Ownership,
) -> Result<(), UnpackError> {
    let to = PathBuf::from(destination);
    if to.is_dir() {
        return extract(archive, &to, ownership);
    }
    if fs::metadata(&to).is_ok_and(|metadata| !metadata.is_file()) {
        return Err(UnpackError::SpecialFile(to));
    }
    if selects_content(source) {
        if to.exists() {
            return Err(UnpackError::DirectoryOverFile(to));
        }
        fs::create_dir(&to).map_err(write(&to))?;
        return extract(archive, &to, ownership);
    }
    extract_renamed(archive, &to, destination.ends_with('/'), ownership)
}

/// Extracts to a staging directory next to the destination and then renames, so the copy is either
/// complete or absent.
fn extract_renamed(
    archive: impl Read,
    to: &Path,
    wants_directory: bool,
    ownership: Ownership,
) -> Result<(), UnpackError> {
    let parent = match to.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    let staging = parent.join(format!(".wharfie-cp-{}", std::process::id()));
    fs::create_dir(&staging).map_err(write(&staging))?;
    let moved = extract(archive, &staging, ownership).and_then(|()| {
        let mut entries = fs::read_dir(&staging).map_err(write(&staging))?;
        let entry = entries.next().ok_or(UnpackError::Empty)?;
        let copy = entry.map_err(write(&staging))?.path();
        let is_directory = copy.is_dir() && !copy.is_symlink();
        if is_directory && to.exists() {
            Err(UnpackError::DirectoryOverFile(to.to_owned()))
        } else if wants_directory && !is_directory {
            Err(UnpackError::NoDirectory(to.to_owned()))
        } else if to.is_symlink() && !copy.is_symlink() {
            // Do not follow the link, because an earlier copy from a container may have chosen its
            // target.
            Err(UnpackError::Symlink(to.to_owned()))
        } else {
            fs::rename(&copy, to).map_err(write(to))
        }
    });
    // The directory is empty on success.
    let _ = fs::remove_dir_all(&staging);
    moved
}

fn extract(archive: impl Read, to: &Path, ownership: Ownership) -> Result<(), UnpackError> {
    let mut archive = Archive::new(archive);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(ownership == Ownership::Preserved);
    for entry in archive.entries().map_err(UnpackError::Archive)? {
        let mut entry = entry.map_err(UnpackError::Archive)?;
        let name = entry.path().map_err(UnpackError::Archive)?.into_owned();
        let path = to.join(name.strip_prefix("/").unwrap_or(&name));
        if !entry.unpack_in(to).map_err(write(&path))? {
            return Err(UnpackError::OutsideDestination(name));
        }
        // The library created an empty regular file for these entry types.
        match entry.header().entry_type() {
            _ if name.file_name().is_none() => {}
            EntryType::Fifo => replace_with_fifo(&path).map_err(write(&path))?,
            EntryType::Char | EntryType::Block => {
                fs::remove_file(&path).map_err(write(&path))?;
                output::note(format!("warning: device {} was not copied", name.display()));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Replaces the file with a FIFO, preserving its owner and permissions.
fn replace_with_fifo(path: &Path) -> io::Result<()> {
    let file = fs::symlink_metadata(path)?;
    fs::remove_file(path)?;
    mkfifo(path, Mode::empty())?;
    lchown(path, Some(file.uid()), Some(file.gid()))?;
    fs::set_permissions(path, file.permissions())
}

fn write(path: &Path) -> impl FnOnce(io::Error) -> UnpackError + use<> {
    let path = path.to_owned();
    move |source| UnpackError::Write { path, source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::cp::pack::{Symlinks, pack};

    /// Packs `source` as a container would send it, and extracts it at `destination`.
    #[track_caller]
    fn check(source: &str, destination: &str, expected: Result<&str, &str>) {
        let directory = tempfile::tempdir().unwrap();
        let at = |path: &str| directory.path().join(path);
        fs::create_dir_all(at("from/tree")).unwrap();
        fs::write(at("from/tree/leaf"), "green").unwrap();
        fs::write(at("from/file"), "text").unwrap();
        fs::create_dir(at("there")).unwrap();
        fs::write(at("taken"), "old").unwrap();
        mkfifo(&at("fifo"), Mode::S_IRWXU).unwrap();
        for (link, target) in [("link", "taken"), ("dangling", "none"), ("to-fifo", "fifo")] {
            std::os::unix::fs::symlink(target, at(link)).unwrap();
        }
        let name = if selects_content(source) {
            Path::new(".")
        } else {
            Path::new(source.rsplit('/').next().unwrap())
        };
        let mut bytes = Vec::new();
        pack(
            &at("from").join(source),
            name,
            Ownership::Reset,
            Symlinks::Kept,
            &mut bytes,
        )
        .unwrap();
        let to = format!("{}/{destination}", directory.path().display());
        let unpacked = unpack(bytes.as_slice(), source, &to, Ownership::Reset);
        match (unpacked, expected) {
            (Ok(()), Ok(path)) => assert!(at(path).is_file(), "{path} is not there"),
            (Err(error), Err(text)) => assert!(error.to_string().contains(text), "{error}"),
            (Ok(()), Err(text)) => panic!("no error, expected: {text}"),
            (Err(error), Ok(_)) => panic!("{error}"),
        }
        let staging_directories = fs::read_dir(directory.path()).unwrap().filter(|entry| {
            let name = entry.as_ref().unwrap().file_name();
            name.to_string_lossy().starts_with(".wharfie")
        });
        assert_eq!(staging_directories.count(), 0);
    }

    #[test]
    fn a_copy_gets_the_path_that_cp_would_give_it() {
        check("file", "there", Ok("there/file"));
        check("file", "new", Ok("new"));
        check("file", "taken", Ok("taken"));
        check("tree", "there", Ok("there/tree/leaf"));
        check("tree", "new", Ok("new/leaf"));
        check("tree/.", "there", Ok("there/leaf"));
        check("tree/.", "new", Ok("new/leaf"));
    }

    #[test]
    fn rejects_an_incompatible_destination() {
        check("tree", "taken", Err("cannot overwrite file"));
        check("tree/.", "taken", Err("cannot overwrite file"));
        check("file", "new/", Err("not a directory"));
        check("file", "no/such", Err("cannot write"));
        check("file", "fifo", Err("not a regular file"));
        check("file", "to-fifo", Err("not a regular file"));
        check("file", "link", Err("is a symbolic link"));
        check("tree", "dangling", Err("is a symbolic link"));
    }

    #[test]
    fn fifo_is_preserved_and_device_is_skipped() {
        let directory = tempfile::tempdir().unwrap();
        let mut builder = tar::Builder::new(Vec::new());
        for (name, kind) in [("fifo", EntryType::Fifo), ("device", EntryType::Char)] {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(kind);
            header.set_size(0);
            header.set_mode(0o640);
            builder.append_data(&mut header, name, io::empty()).unwrap();
        }
        let bytes = builder.into_inner().unwrap();
        extract(bytes.as_slice(), directory.path(), Ownership::Reset).unwrap();
        let fifo = fs::metadata(directory.path().join("fifo")).unwrap();
        assert_eq!(fifo.mode(), nix::libc::S_IFIFO | 0o640);
        assert!(!directory.path().join("device").exists());
    }

    #[test]
    fn rejects_an_archive_entry_that_escapes_the_destination() {
        let directory = tempfile::tempdir().unwrap();
        let mut builder = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(1);
        header.set_mode(0o644);
        header.as_gnu_mut().unwrap().name[..6].copy_from_slice(b"../out");
        header.set_cksum();
        builder.append(&header, &b"x"[..]).unwrap();
        let bytes = builder.into_inner().unwrap();
        let inner = directory.path().join("inner");
        fs::create_dir(&inner).unwrap();
        let unpacked = unpack(
            bytes.as_slice(),
            "x",
            inner.to_str().unwrap(),
            Ownership::Reset,
        );
        assert!(matches!(unpacked, Err(UnpackError::OutsideDestination(_))));
        assert!(!directory.path().join("out").exists());
    }
}
