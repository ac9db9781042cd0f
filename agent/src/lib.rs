//! The process of a wharfie node: [`daemon`] opens the crates below `agent/crates` in order, and runs their long-lived tasks.
//!
//! ```text
//! client ──► api ──command──► cluster: manager, control plane, raft ──► other managers
//!             │  ▲                │        ▲
//!             │  └─────state──────┤        │ report
//!             │              assignment    │
//!             │                   ▼        │
//!             │                 node: observe, plan, execute, report
//!             │                   │ operations
//!             │                   ▼
//!             └─logs, exec──► host ──► runtime, image, network, dns, ingress, volume
//!                                         │ missing image
//!                                         ▼
//!                                      distribution ──► other nodes, registries
//! ```
//!
//! This crate never serves a request itself, and stops containers only while no node loop runs. The decisions are in the
//! `scheduler` crate, which has no clock and no I/O.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod daemon;
