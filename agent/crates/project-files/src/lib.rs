//! Brings the files that a stack mounts from a client's machine to its [directory](wharfie_model::stack_directory) on a node.
//!
//! ```text
//! client: [`Scan`] ─ listing ─► node: [`compare`] ─ what it needs ─► [`Scan::upload`] ─ delta ─► [`receive`]
//! ```
//!
//! | file | reaches the node | is deleted there |
//! |---|---|---|
//! | no service can or could ever write to it | whenever it changes | with the project's file |
//! | configuration: Git tracks it, or there is no Git and its written path has less than 1 MiB | whenever it changes, unless the node's file has changed too | never |
//! | data: any other file | once, if the user agrees | never |
//!
//! The node remembers what it was sent, and the client remembers nothing, so any checkout can continue another's work.
#![cfg_attr(test, allow(clippy::unwrap_used))]

#[cfg(target_os = "linux")]
mod decide;
#[cfg(target_os = "linux")]
mod directory;
mod error;
mod git;
mod scan;
#[cfg(all(test, target_os = "linux"))]
mod tests;

use std::fs::File;
use std::io;

use wharfie_api_types::x::project_files::EntryContent;

#[cfg(target_os = "linux")]
pub use directory::{compare, receive};
pub use error::Error;
pub use scan::{DataSize, Mounts, Scan};

fn content_of(file: File) -> io::Result<EntryContent> {
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(file)?;
    Ok(hashed_content(&hasher))
}

fn hashed_content(hasher: &blake3::Hasher) -> EntryContent {
    EntryContent::File {
        size: hasher.count(),
        digest: hasher.finalize().to_string(),
    }
}

/// Returns the permissions without the group's right to write, in which checkouts differ by their owners' umask.
fn comparable_mode(mode: u32) -> u32 {
    mode & 0o7757
}
