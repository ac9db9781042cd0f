//! Why the rules of a route cannot be applied, and why its `forward_auth` server gave no decision.

use std::io;
use std::net::SocketAddr;

use http::StatusCode;
use rustls::pki_types::InvalidDnsNameError;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Why a route refuses every request.
#[derive(Debug, Error)]
pub(crate) enum Defect {
    #[error("this node must be upgraded for the rule `{0}`")]
    UnknownRule(String),
    #[error("`headers` has more than {limit} entries")]
    TooManyHeaders { limit: usize },
    #[error("the `basic_auth` secret `{0}` cannot be used")]
    UnusableSecret(String),
    #[error("`{0}` is not the name of a header")]
    HeaderName(String),
    #[error("{0:?} is not the value of a header")]
    HeaderValue(String),
    #[error("`rate_limit` allows no requests")]
    NoRequests,
}

/// Why a request got no decision from the `forward_auth` server.
#[derive(Debug, Error)]
pub(crate) enum AuthError {
    #[error("the request cannot be written")]
    Unwritable,
    #[error("the URL's own route has `forward_auth`")]
    Loop,
    #[error("{stack}_{service} has no route to port {port}")]
    NoRoute {
        stack: String,
        service: String,
        port: u16,
    },
    #[error("no container of {stack}_{service} responds")]
    NoContainer { stack: String, service: String },
    #[error("its address is unknown")]
    NotLookedUp,
    #[error(transparent)]
    Lookup(#[from] LookupError),
    #[error("its name has no address")]
    NoAddress,
    #[error("{address}: {cause}")]
    Connect {
        address: SocketAddr,
        cause: io::Error,
    },
    #[error("{0} does not respond")]
    ConnectTimeout(SocketAddr),
    #[error(transparent)]
    ServerName(#[from] InvalidDnsNameError),
    #[error("TLS is unavailable")]
    NoTls,
    #[error(transparent)]
    Tls(io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("it does not respond")]
    Timeout,
    #[error("it responds with {0}")]
    Status(StatusCode),
    #[error("its response is incomplete")]
    Incomplete,
    #[error("its response is longer than 1 MiB")]
    TooLong,
    #[error("its response has an unknown transfer coding")]
    UnknownCoding,
}

/// Why the node has found no address for a server's name.
#[derive(Clone, Debug, Error, Serialize, Deserialize)]
pub(crate) enum LookupError {
    /// The C library's message.
    #[error("{0}")]
    Failed(String),
    #[error("the name server does not respond")]
    Timeout,
}
