//! Reads a file tree for comparison, without the code under test.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::unistd::{Whence, lseek};

const BLOCK_BYTES: usize = 512;

/// Files by their paths below the root.
pub(super) type Tree = BTreeMap<PathBuf, Node>;

#[derive(Debug, PartialEq)]
pub(super) struct Node {
    /// The type and the permissions.
    pub(super) mode: u32,
    pub(super) owner: (u32, u32),
    pub(super) modified: (i64, i64),
    pub(super) xattrs: BTreeMap<OsString, Vec<u8>>,
    links: u64,
    device: u64,
    /// The size of a regular file.
    pub(super) size: u64,
    /// The target of a symlink, or the parts of a file by their offsets.
    data: Vec<(i64, Vec<u8>)>,
}

/// Returns `None` if the tree is so deep that its paths are too long for the kernel.
pub(super) fn read(root: &Path) -> Option<Tree> {
    let mut tree = Tree::new();
    let mut open = vec![root.to_owned()];
    while let Some(path) = open.pop() {
        let file = path.symlink_metadata().ok()?;
        let mut data = Vec::new();
        if file.is_dir() {
            let entries = fs::read_dir(&path).unwrap();
            open.extend(entries.map(|entry| entry.unwrap().path()));
        } else if file.is_symlink() {
            data.push((0, fs::read_link(&path).unwrap().into_os_string().into_vec()));
        } else if file.is_file() {
            data = parts(&File::open(&path).unwrap());
        }
        let with_value = |name| {
            let value = xattr::get(&path, &name).unwrap().unwrap_or_default();
            (name, value)
        };
        let node = Node {
            mode: file.mode(),
            owner: (file.uid(), file.gid()),
            modified: (file.mtime(), file.mtime_nsec()),
            xattrs: xattr::list(&path).unwrap().map(with_value).collect(),
            links: file.nlink(),
            device: file.rdev(),
            size: if file.is_file() { file.len() } else { 0 },
            data,
        };
        tree.insert(path.strip_prefix(root).unwrap().to_owned(), node);
    }
    Some(tree)
}

/// Returns the blocks of a file that are not all zeros. A hole may be terabytes long, and a copy may
/// fill a small one.
fn parts(file: &File) -> Vec<(i64, Vec<u8>)> {
    let (mut parts, mut end) = (Vec::new(), 0);
    while let Ok(start @ 0..) = lseek(file, end, Whence::SeekData) {
        let Ok(hole @ 0..) = lseek(file, start, Whence::SeekHole) else {
            break;
        };
        end = hole;
        let mut part = vec![0; usize::try_from(end - start).unwrap()];
        file.read_exact_at(&mut part, start.cast_unsigned())
            .unwrap();
        let offsets = (start..).step_by(BLOCK_BYTES);
        let blocks = offsets.zip(part.chunks(BLOCK_BYTES).map(<[u8]>::to_vec));
        parts.extend(blocks.filter(|(_, block)| block.iter().any(|byte| *byte != 0)));
    }
    parts
}
