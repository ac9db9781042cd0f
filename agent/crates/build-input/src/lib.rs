//! The inputs of an image build: its request and its context. Clients prepare them, and the builder
//! reads them.
//!
//! | module | what it does |
//! |---|---|
//! | [`request`] | the build request, and what can be derived from it without building |
//! | [`attestation`], [`cache_option`], [`limits`] | parse buildx's options |
//! | [`context`], [`fetch`] | fetch contexts and sources that are not directories on the host |
//! | [`sent_context`] | compares a client's context with the node's copy |
//! | [`context_delta`] | sends only the changed parts of a context's files |
//! | [`file_digests`] | detects changed files, and caches the digests of unchanged files |
//!
//! This crate never runs a build step, and needs neither root nor a node.
//!
//! # Example
//!
//! This example lists the images that a build takes files from.
//!
//! ```
//! use wharfie_build_input::{BuildRequest, base_names};
//!
//! let request = BuildRequest {
//!     text: "ARG TAG=1.27\nFROM nginx:$TAG\n".to_owned(),
//!     args: [("TAG".to_owned(), "1.28".to_owned())].into(),
//!     ..BuildRequest::default()
//! };
//!
//! assert_eq!(base_names(&request), ["nginx:1.28".to_owned()].into());
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

mod attestation;
pub mod cache_option;
mod context;
pub mod context_delta;
mod error;
pub mod fetch;
pub mod file_digests;
mod limits;
mod request;
mod sent_context;

pub use attestation::{AttestationOptionError, AttestationOptions, ProvenanceMode};
pub use context::{
    ContextFileError, ContextOptions, TemporaryContext, read_context_file, read_dockerfile,
    unpack_files,
};
pub use error::{InvalidRequest, ReceiveError};
pub use limits::{LimitError, requested_limits, set_limit};
pub use request::{BuildRequest, Confinement, DelegatedBuild, answer, base_names, remote_names};
pub use sent_context::{compare as compare_context, list_context};
