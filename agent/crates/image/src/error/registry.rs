//! Errors of registry requests.

use std::path::PathBuf;

use thiserror::Error;

use super::store::StoreError;
use crate::digest::Digest;

/// An error from a registry request.
#[derive(Debug, Error)]
pub enum RegistryError {
    #[error(
        "pull access denied for {repository}, repository does not exist or may require 'docker login'"
    )]
    Denied { repository: String },
    #[error(
        "push access to {repository} denied: requested access to the resource is denied; log in with `docker login`"
    )]
    PushDenied { repository: String },
    #[error(
        "manifest for {reference} not found: image `{reference}` is not in registry {registry}"
    )]
    ManifestUnknown { reference: String, registry: String },
    #[error("repository {repository} not found in registry {registry}")]
    NameUnknown {
        repository: String,
        registry: String,
    },
    #[error("registry {registry} does not have blob {digest}")]
    BlobUnknown { registry: String, digest: Digest },
    #[error("registry {registry} refused the connection")]
    Refused { registry: String },
    #[error("cannot reach registry {registry}: {reason}")]
    Unreachable { registry: String, reason: String },
    #[error(
        "the certificate of registry {registry} is not trusted: {reason}; to trust it, put the certificate of its CA into /etc/wharfie/certs.d/{registry}/ca.crt"
    )]
    Untrusted { registry: String, reason: String },
    #[error(
        "registry {registry} requires TLS, but insecure and loopback registries are contacted over plain HTTP; to use TLS, put the certificate of its CA into /etc/wharfie/certs.d/{registry}/ca.crt"
    )]
    TlsRequired { registry: String },
    #[error("cannot use certificate {path}: {cause}")]
    Certificate {
        path: PathBuf,
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("registry {registry} answered {status}: {text}")]
    Status {
        registry: String,
        status: u16,
        text: String,
    },
    #[error("the connection to registry {registry} was interrupted: {reason}")]
    ConnectionBroken { registry: String, reason: String },
    #[error("registry {registry} redirected more than {limit} times")]
    Redirects { registry: String, limit: usize },
    #[error("registry {registry} redirects to {target}, which is not allowed: {why}")]
    Redirect {
        registry: String,
        target: String,
        why: &'static str,
    },
    #[error("registry {registry} asks to send credentials to {realm}, which is not allowed: {why}")]
    Realm {
        registry: String,
        realm: String,
        why: &'static str,
    },
    #[error(
        "registry {registry} requires an unsupported authentication scheme, only Basic and Bearer are supported"
    )]
    Challenge { registry: String },
    #[error("the token server of registry {registry} sent an invalid response")]
    Token { registry: String },
    #[error("{what} is larger than {limit} bytes")]
    TooLong { what: String, limit: u64 },
    #[error("{what} should have {expected} bytes but has {actual}")]
    Length {
        what: String,
        expected: u64,
        actual: u64,
    },
    #[error("digest mismatch: {what} has {actual}, expected {expected}")]
    Digest {
        what: String,
        expected: Digest,
        actual: Digest,
    },
    #[error("cannot set up TLS: {reason}")]
    Tls { reason: String },
    #[error(transparent)]
    Store(#[from] StoreError),
}
