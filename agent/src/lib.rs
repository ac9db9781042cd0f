//! The wharfie node: runs the containers that the cluster assigns to it, and serves the Docker API.
//!
//!     client ──► [`api`] ──command──► [`cluster`]: manager, control plane, raft ──► other managers
//!                 │  ▲                    │        ▲
//!                 │  └──────state─────────┤        │ report
//!                 │                  assignment    │
//!                 │                       ▼        │
//!                 │                     [`node`]: observe, plan, execute, report
//!                 │                       │ operations
//!                 │                       ▼
//!                 └─logs, exec, files─► [`host`] ──► [`drivers`]: containers, images, networks, DNS, volumes, secrets
//!                                                        │ missing image
//!                                                        ▼
//!                                                     [`distribution`] ──► other nodes, registries
//!
//! | module | content |
//! |---|---|
//! | [`daemon`] | opens everything in order, and starts and ends the long-lived tasks |
//! | [`api`] | the HTTP server on the node's socket: Docker's API, and wharfie's own below `/x/` |
//! | [`cluster`] | membership and certificates, connections between nodes, sessions, the manager |
//! | [`node`] | the node loop, which brings this host to its assignment |
//! | [`host`] | the operations of the node loop; `host/linux.rs` implements them with the drivers |
//! | [`drivers`] | one module for each kind of resource; they do not import each other |
//! | [`monitoring`] | measures containers, serves metrics, and keeps a history |
//! | [`build`] | builds images from Dockerfiles, with the drivers |
//! | [`backup`] | the files of backups, and the schedule for them |
//! | [`distribution`] | pulls images from other nodes or a registry, and serves them to other nodes and engines |
//! | [`system`] | clock, encryption, durable files, namespaces, the host's network of a rootless node: helpers for all others |
//!
//! The decisions are in the `scheduler` crate, which has no clock and no I/O. Here, the pure parts are
//! [`node::plan`], [`node::task_status`] and most of [`cluster::session`].
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod daemon;
