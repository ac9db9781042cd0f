//! Linux utilities for the node's other crates: files, clocks, namespaces, netlink, listeners and
//! errors.
//!
//! This crate never depends on another crate of the node. What the client uses also builds for macOS.
//!
//! # Example
//!
//! This example persists a record and restores it from its copy after the file is corrupted.
//!
//! ```
//! use wharfie_sys::durable;
//!
//! let directory = tempfile::tempdir()?;
//! let path = directory.path().join("ports.json");
//! durable::write(&path, &[80_u16, 443])?;
//!
//! std::fs::write(&path, "[80, 4")?;
//! assert_eq!(durable::restore::<Vec<u16>>(&path), Some(vec![80, 443]));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]
// The client on macOS needs only a part of this crate.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

pub mod beneath;
pub mod body;
pub mod certificate;
pub mod clock;
#[cfg(target_os = "linux")]
pub mod companion;
pub mod disk_usage;
pub mod durable;
pub mod encryption;
pub mod error_chain;
pub mod formats;
pub mod git;
pub mod go_json;
pub mod host_network;
pub mod host_paths;
pub mod http_client;
pub mod if_exists;
#[cfg(target_os = "linux")]
pub mod listener;
pub mod metadata;
pub mod namespace;
#[cfg(target_os = "linux")]
pub mod nfnetlink;
#[cfg(target_os = "linux")]
pub mod nft_batch;
#[cfg(target_os = "linux")]
pub mod packet;
pub mod proc;
pub mod rolling_log;
pub mod sandbox;
pub mod tasks;
#[cfg(target_os = "linux")]
pub mod tcp_diag;
pub mod tcp_relay;
pub mod time_format;
pub mod tls_files;
pub mod tree;
pub mod xattrs;
