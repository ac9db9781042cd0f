//! Converts between file trees and tar archives, and trusts neither.
//!
//! An archive may come from anyone, and a container may replace any name with a symlink at any time. So this crate never
//! joins an untrusted name to a host path: the kernel resolves each name below a [`Root`]. It never runs a helper
//! program, never mounts anything, and does not know about containers or images: the caller opens the root.
//!
//! | module | purpose |
//! |---|---|
//! | [`root_dir`] | path resolution that cannot escape a directory |
//! | [`path`] | cleans, opens and describes a path in a container, as Docker does |
//! | [`pack`] | file tree → tar |
//! | [`unpack`] | tar → file tree |
//! | [`precopy`] | copies a file tree while it is in use, and then only what has changed |
//! | [`reserve`] | the disk space that is left to running containers |
//! | [`walk`] | directory listings and hard links, for every reader of a file tree |
//! | [`create`] | creates files and sets their properties, for every writer of a file tree |
//! | [`tarball`] | a tar reader that rejects ambiguous archives |
//! | [`decompress`] | gzip, zstd, xz and bzip2 |
//!
//! # Example
//!
//! Copy a file from one directory to another:
//!
//! ```
//! use std::path::Path;
//!
//! use wharfie_archive::Root;
//! use wharfie_archive::pack::{EntryNames, MountContents, pack};
//! use wharfie_archive::path::ContainerPath;
//! use wharfie_archive::unpack::unpack;
//!
//! let (from, to) = (tempfile::tempdir()?, tempfile::tempdir()?);
//! std::fs::write(from.path().join("motd"), "hello")?;
//! let (source, target) = (Root::of_host(from.path())?, Root::of_host(to.path())?);
//!
//! // `..` stops at the root.
//! let (file, mut archive) = (ContainerPath::new("../../motd"), Vec::new());
//! pack(&source, &file, EntryNames::Docker, MountContents::Excluded, &mut archive)?;
//! unpack(&target, &ContainerPath::new("/"), archive.as_slice())?;
//!
//! assert_eq!(target.read(Path::new("/motd"))?, b"hello");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]
// The client on macOS needs only a part of this crate.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

pub mod decompress;
mod parallel;
pub mod reserve;
pub mod tarball;

#[cfg(test)]
mod edits;
mod owner_map;
mod sparse;

#[cfg(target_os = "linux")]
pub mod create;
#[cfg(target_os = "linux")]
pub mod mirror;
#[cfg(target_os = "linux")]
pub mod pack;
#[cfg(target_os = "linux")]
pub mod path;
#[cfg(target_os = "linux")]
pub mod precopy;
#[cfg(target_os = "linux")]
mod root;
#[cfg(target_os = "linux")]
pub mod root_dir;
#[cfg(target_os = "linux")]
pub mod unpack;
#[cfg(target_os = "linux")]
pub mod walk;
#[cfg(target_os = "linux")]
mod writeback;

pub use owner_map::{IdRange, OwnerMap};
pub use sparse::copy_with_holes;

#[cfg(target_os = "linux")]
pub use self::root::{Root, RootOptions};

#[cfg(test)]
mod tests;
