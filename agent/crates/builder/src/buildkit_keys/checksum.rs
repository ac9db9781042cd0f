//! BuildKit's checksum of files in a context.
//!
//! | checksum of | covers |
//! |---|---|
//! | a file | the fields of its tar header except name and time, its extended attributes, its content |
//! | a directory | its own header, and the name and checksum of each child |
//! | a wildcard | the path and header of everything that it matches, and of everything below the matches |

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use nix::sys::stat::SFlag;
use tokio_util::sync::CancellationToken;
use wharfie_archive::Root;
use wharfie_archive::path::file_type;
use wharfie_build_input::file_digests::FileDigests;
use wharfie_dockerfile::ignore::{Patterns, has_wildcards};
use wharfie_image::Digest;
use wharfie_model::sha256::Sha256;
use xattr::FileExt as _;

use crate::selection::{Found, Selection};
use crate::source::Source;

/// The checksum of each file and of each directory's header, keyed by path from the root. The flag
/// is `true` for a directory. Paths are ordered by component, so a directory's children follow it.
type Listing = BTreeMap<PathBuf, (String, bool)>;

/// Computes the checksum of the given paths. Returns `None` if a path cannot be read; the step
/// itself reports that error.
pub(super) async fn of(
    source: &Source,
    paths: Vec<String>,
    digests: &Arc<FileDigests>,
) -> Option<Digest> {
    let (digests, cancel) = (digests.clone(), CancellationToken::new());
    let _cancel_on_drop = cancel.clone().drop_guard();
    let checksums = source.with_root(move |root, ignored| {
        let reader = Reader {
            root,
            ignored,
            digests: &digests,
            cancel: &cancel,
        };
        paths
            .iter()
            .map(|path| reader.checksum(path))
            .collect::<io::Result<Vec<String>>>()
    });
    Some(Digest::of(
        checksums.await.ok()?.ok()?.join("\0").as_bytes(),
    ))
}

struct Reader<'a> {
    root: &'a Root,
    ignored: &'a Patterns,
    digests: &'a FileDigests,
    cancel: &'a CancellationToken,
}

impl Reader<'_> {
    fn checksum(&self, path: &str) -> io::Result<String> {
        let listing = self.list(path)?;
        let fixed = path.split('/').take_while(|part| !has_wildcards(part));
        let fixed: PathBuf = fixed.collect();
        if !has_wildcards(path) {
            return Ok(tree(&listing, &fixed));
        }
        // `packages/*/package.json` with one match counts as that file.
        if let Some((only, (checksum, _))) =
            listing.first_key_value().filter(|_| listing.len() == 1)
            && only.file_name() == Path::new(path).file_name()
        {
            return Ok(checksum.clone());
        }
        let mut hash = Sha256::new();
        for (path, (checksum, _)) in &listing {
            for part in path.strip_prefix(&fixed).unwrap_or(path) {
                hash.update([b"\0", part.as_bytes()].concat());
            }
            hash.update(checksum);
        }
        Ok(text(hash.finalize()))
    }

    fn list(&self, path: &str) -> io::Result<Listing> {
        let mut listing = Listing::new();
        let selection = Selection::of_path(path);
        for selected in selection.select(self.root, self.ignored)? {
            selection.visit(self.root, &selected, self.ignored, &mut |found| {
                let path: PathBuf = selected.path.iter().chain(found.path).collect();
                listing.insert(path.clone(), self.entry(found, &path)?);
                Ok(())
            })?;
        }
        Ok(listing)
    }

    fn entry(&self, found: &Found<'_>, path: &Path) -> io::Result<(String, bool)> {
        let mode = found.stat.st_mode & 0o7777;
        let checksum = match file_type(&found.stat) {
            // The context's own directory is never sent to BuildKit, and has no header.
            SFlag::S_IFDIR if path.as_os_str().is_empty() => Sha256::new().finalize(),
            SFlag::S_IFDIR => {
                with_attributes(header(mode, 0, '5', b""), &found.open()?)?.finalize()
            }
            SFlag::S_IFLNK => {
                header(0o777, 0, '2', found.link_target()?.as_os_str().as_bytes()).finalize()
            }
            SFlag::S_IFREG => self
                .digests
                .get(&found.stat, SystemTime::now(), || self.file(found, mode))?,
            _ => return Err(io::ErrorKind::Unsupported.into()),
        };
        Ok((text(checksum), file_type(&found.stat) == SFlag::S_IFDIR))
    }

    fn file(&self, found: &Found<'_>, mode: u32) -> io::Result<[u8; 32]> {
        let mut file = found.open()?;
        let mut hash = with_attributes(header(mode, found.stat.st_size, '0', b""), &file)?;
        let mut buffer = [0; 32 << 10];
        while !self.cancel.is_cancelled() {
            match file.read(&mut buffer)? {
                0 => return Ok(hash.finalize()),
                length => hash.update(&buffer[..length]),
            }
        }
        Err(io::Error::other("the build was cancelled"))
    }
}

/// Hashes a header. Files in a context are owned by root.
fn header(mode: u32, size: i64, kind: char, link: &[u8]) -> Sha256 {
    let mut hash = Sha256::new();
    hash.update(format!(
        "namemode{mode}uid0gid0size{size}typeflag{kind}linkname"
    ));
    hash.update(link);
    hash.update("unamegnamedevmajor0devminor0");
    hash
}

fn with_attributes(mut hash: Sha256, file: &std::fs::File) -> io::Result<Sha256> {
    let counts = |name: &[u8]| {
        name == b"security.capability"
            || !name.starts_with(b"security.") && !name.starts_with(b"system.")
    };
    let mut names: Vec<_> = file
        .list_xattr()
        .into_iter()
        .flatten()
        .filter(|name| counts(name.as_bytes()))
        .collect();
    names.sort();
    for name in names {
        hash.update(name.as_bytes());
        hash.update(file.get_xattr(&name)?.unwrap_or_default());
    }
    Ok(hash)
}

/// Returns the checksum of a listed file or directory.
fn tree(listing: &Listing, top: &Path) -> String {
    // Iterating in reverse ensures that a directory's children are complete by the time it is
    // reached.
    let mut children: BTreeMap<&Path, Vec<Vec<u8>>> = BTreeMap::new();
    for (path, (own, is_directory)) in listing.iter().rev() {
        let checksum = if *is_directory {
            let mut hash = Sha256::new();
            hash.update(format!("\0{own}"));
            (children.remove(path.as_path()).into_iter().flatten().rev())
                .for_each(|child| hash.update(child));
            text(hash.finalize())
        } else {
            own.clone()
        };
        match (path.parent(), path.file_name()) {
            (Some(parent), Some(name)) if path != top => {
                let child = [b"\0", name.as_bytes(), checksum.as_bytes()].concat();
                children.entry(parent).or_default().push(child);
            }
            _ => return checksum,
        }
    }
    String::new()
}

fn text(digest: [u8; 32]) -> String {
    format!("sha256:{}", hex::encode(digest))
}
