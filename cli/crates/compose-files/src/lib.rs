//! Gives the Compose loader its files: from the disk, from Git repositories and from registries.
//!
//! | module | what it does |
//! |---|---|
//! | [`checkout`] | asks Git about the user's files |
//! | [`disk`] | reads local and fetched files |
//! | [`read_once`] | keeps files the same between two loads |
//! | [`remote`] | fetches files into the user's cache |
//!
//! This crate never parses a Compose file, and never lets a fetched project read outside its directory.
//!
//! # Example
//!
//! This example shows the size limit, which stops the read of an endless file.
//!
//! ```
//! use std::io;
//!
//! let error = wharfie_compose_files::disk::read_text(io::repeat(b' ')).unwrap_err();
//!
//! assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod checkout;
pub mod disk;
pub mod read_once;
pub mod remote;
