//! `diff`: the files that a container has changed compared with its image.
//!
//! All changes are in the writable layer. A name there is new unless the image has it. An overlayfs
//! whiteout (a 0:0 character device) marks the removal of a file that the image has. An opaque
//! directory has replaced the image's directory, whose files are removed without a whiteout.
//!
//! The container's programs may modify the layer concurrently. Every name is resolved beneath the
//! layer's own descriptor, so a link in it can never reach host files.

use std::io;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::{SFlag, fstat};
use wharfie_archive::Root;
use wharfie_archive::path::file_type;
use wharfie_archive::walk;
use wharfie_model::id::ContainerId;
use wharfie_sys::proc::descriptor_path;

use super::with_layers;
use crate::driver::{Containers, INIT_LAYER, damaged_record};
use crate::record::{self, BundleRecord};
use crate::user::layers::is_opaque;
use crate::{ContainerError, runtime_error::ErrorContext as _};

/// The kind of change, numbered as in Docker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    Modified = 0,
    Added = 1,
    Deleted = 2,
}

/// A path in the container, and how it has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileChange {
    pub path: PathBuf,
    pub kind: ChangeKind,
}

impl Containers {
    /// Returns a container's changed files, listing each directory before its contents.
    ///
    /// # Errors
    ///
    /// Returns [`ContainerError`] if the container is unknown or its files cannot be read.
    pub async fn changes(&self, id: &ContainerId) -> Result<Vec<FileChange>, ContainerError> {
        self.require_exists(id)?;
        let directory = self.directory(id);
        let bundle: BundleRecord = record::read(&directory, record::BUNDLE)?
            .ok_or_else(|| damaged_record(id, directory.join(record::BUNDLE)))?;
        let upper = self.writable_layer(id);
        let init_layer = self.root_path().join(INIT_LAYER);
        let layers = std::iter::once(init_layer).chain(bundle.layers).collect();
        with_layers(layers, move |image| match Root::of_host(&upper) {
            Ok(layer) => changes(&layer, image).context("read", &upper),
            // The container has never run.
            Err(Errno::ENOENT) => Ok(Vec::new()),
            Err(error) => Err(error).context("open", &upper),
        })
        .await?
        .map_err(ContainerError::from)
    }
}

fn changes(layer: &Root, image: &Root) -> io::Result<Vec<FileChange>> {
    let mut changes = Vec::new();
    // Directories may be deeply nested, so use a work list instead of recursion.
    let mut pending = vec![(PathBuf::from("/"), false)];
    while let Some((directory, hides_image)) = pending.pop() {
        let paths = entries(layer, &directory)?;
        if hides_image {
            let mut hidden = entries(image, &directory)?;
            hidden.retain(|path| paths.binary_search(path).is_err());
            let kind = ChangeKind::Deleted;
            changes.extend(hidden.into_iter().map(|path| FileChange { path, kind }));
        }
        for path in paths {
            let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW;
            let opened = match layer.open(&path, flags) {
                // It was removed in the meantime.
                Err(Errno::ENOENT) => continue,
                opened => opened?,
            };
            let file = fstat(&opened)?;
            let kind = if file_type(&file) == SFlag::S_IFCHR && file.st_rdev == 0 {
                ChangeKind::Deleted
            } else if image.open(&path, flags).is_ok() {
                ChangeKind::Modified
            } else {
                ChangeKind::Added
            };
            if file_type(&file) == SFlag::S_IFDIR {
                let hides_image = hides_image || is_opaque(&descriptor_path(&opened).join("."))?;
                pending.push((path.clone(), hides_image));
            }
            changes.push(FileChange { path, kind });
        }
    }
    changes.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(changes)
}

/// Returns the sorted paths of the files in a directory, or none if it is missing or another kind of
/// file.
fn entries(layer: &Root, directory: &Path) -> nix::Result<Vec<PathBuf>> {
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
    let opened = match layer.open(directory, flags) {
        Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP) => return Ok(Vec::new()),
        opened => opened?,
    };
    let names = walk::names(opened)?;
    Ok(names.iter().map(|name| directory.join(name)).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use nix::sys::stat::{Mode, mknod};

    use super::*;

    #[test]
    fn the_files_of_a_replaced_directory_are_removed() {
        let (image, layer) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir_all(image.path().join("d/again/deep")).unwrap();
        fs::write(image.path().join("d/gone"), "").unwrap();
        fs::create_dir_all(layer.path().join("d/again")).unwrap();
        xattr::set(layer.path().join("d"), "trusted.overlay.opaque", b"y").unwrap();
        let [layer, image] = [&layer, &image].map(|it| Root::of_host(it.path()).unwrap());
        let found = changes(&layer, &image).unwrap().into_iter();
        let lines = found.map(|change| format!("{:?} {}", change.kind, change.path.display()));
        assert_eq!(
            Vec::from_iter(lines).join(", "),
            "Modified /d, Modified /d/again, Deleted /d/again/deep, Deleted /d/gone"
        );
    }

    #[test]
    fn distinguishes_new_changed_and_removed_files() {
        let directory = tempfile::tempdir().unwrap();
        let (image, layer) = (
            directory.path().join("image"),
            directory.path().join("layer"),
        );
        for path in ["etc/old", "etc/same", "gone"] {
            fs::create_dir_all(image.join("etc")).unwrap();
            fs::write(image.join(path), "1").unwrap();
        }
        fs::create_dir_all(layer.join("etc/new")).unwrap();
        fs::write(layer.join("etc/old"), "2").unwrap();
        fs::write(layer.join("etc/new/leaf"), "3").unwrap();
        // A link to a host directory is a file like any other.
        symlink("/", layer.join("host")).unwrap();
        mknod(&layer.join("gone"), SFlag::S_IFCHR, Mode::empty(), 0).unwrap();
        let root = |path: &Path| Root::of_host(path).unwrap();
        let found = changes(&root(&layer), &root(&image)).unwrap();
        let lines: Vec<String> = (found.iter())
            .map(|change| format!("{:?} {}", change.kind, change.path.display()))
            .collect();
        assert_eq!(
            lines,
            [
                "Modified /etc",
                "Added /etc/new",
                "Added /etc/new/leaf",
                "Modified /etc/old",
                "Deleted /gone",
                "Added /host",
            ]
        );
    }
}
