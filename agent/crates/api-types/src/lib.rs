//! The request and response bodies of the API, shared by the node, the command line and the tests.
//!
//! This crate only describes what is sent. It never performs I/O and depends on no part of the node.
//!
//! # Example
//!
//! This example deserializes the body of a Docker `POST /containers/create` request.
//!
//! ```
//! use wharfie_api_types::docker::config::CreateBody;
//!
//! let body: CreateBody = serde_json::from_str(
//!     r#"{"Image": "nginx:1.27", "Env": ["PORT=80"], "HostConfig": {"Memory": 67108864}}"#,
//! )?;
//!
//! assert_eq!(body.config.image, "nginx:1.27");
//! assert_eq!(body.config.env, Some(vec!["PORT=80".to_owned()]));
//! assert_eq!(body.host_config.memory, 64 * 1024 * 1024);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod detach;
pub mod docker;
pub mod header;
pub mod x;
