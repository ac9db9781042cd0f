//! The JSON bodies that the registry sends.
//!
//! Source: OCI distribution specification 1.1; Docker's "Token Authentication Specification".

use serde::Serialize;
use serde_json::Value;

/// The response of `GET /v2/`.
#[derive(Serialize)]
pub(super) struct Root {}

/// A bearer token under both of the names that clients look for, and its lifetime in seconds.
#[derive(Serialize)]
pub(super) struct Token<'a> {
    pub(super) token: &'a str,
    pub(super) access_token: &'a str,
    pub(super) expires_in: u64,
}

#[derive(Serialize)]
pub(super) struct Catalog {
    pub(super) repositories: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct TagList<'a> {
    pub(super) name: &'a str,
    pub(super) tags: Vec<String>,
}

/// One node's referrers of a manifest, for the manager that merges them.
#[derive(Serialize)]
pub(super) struct Referrers {
    pub(super) manifests: Vec<Value>,
}

#[derive(Serialize)]
pub(super) struct ErrorList<'a> {
    pub(super) errors: Vec<ErrorInfo<'a>>,
}

#[derive(Serialize)]
pub(super) struct ErrorInfo<'a> {
    pub(super) code: &'a str,
    pub(super) message: &'a str,
}
