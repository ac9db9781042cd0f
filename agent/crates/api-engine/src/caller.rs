//! Who has sent a request. The listener that accepts it finds out, and adds a [`Caller`] to its extensions.

use std::sync::Arc;

use http::HeaderMap;
use percent_encoding::percent_decode;
use wharfie_api_types::header::AUTHOR_HEADER;
use wharfie_api_types::x::audit::ANONYMOUS;
use wharfie_model::scope::StackScope;

/// Header with the web UI user's name, set on requests that the node's gateway forwards. Only users
/// with socket access can send it.
pub const USER_HEADER: &str = "wharfie-user";
/// Header with the [`Caller::origin`] of such a request.
pub const ORIGIN_HEADER: &str = "wharfie-origin";

/// Longer than any email address.
const MAX_AUTHOR_CHARS: usize = 254;

/// Returns the person that a remote client has named.
pub fn author(headers: &HeaderMap) -> Option<String> {
    let text = percent_decode(headers.get(AUTHOR_HEADER)?.as_bytes()).decode_utf8_lossy();
    let printable = text.chars().filter(|c| !c.is_control());
    Some(String::from_iter(printable.take(MAX_AUTHOR_CHARS))).filter(|it| !it.is_empty())
}

/// The sender of a request.
#[derive(Clone, Debug)]
pub struct Caller {
    /// `root`, `token ci` or `source shop`.
    pub name: String,
    /// The client's address, or the kind of connection if it has none.
    pub origin: String,
    /// `None` for an administrator.
    pub scope: Option<Arc<StackScope>>,
}

impl Caller {
    pub fn administrator(name: impl Into<String>, origin: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            origin: origin.into(),
            scope: None,
        }
    }

    /// Describes a client of the gateway, which has checked its rights. `token` is the name of its token.
    pub fn of_gateway(token: Option<&str>, origin: &str) -> Self {
        let name = token.map_or_else(|| ANONYMOUS.to_owned(), |name| format!("token {name}"));
        Self::administrator(name, origin)
    }

    /// Reads the headers of a request that this node's own gateway has forwarded. Anybody else could forge them.
    pub fn forwarded_by_gateway(headers: &HeaderMap) -> Self {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        Self::of_gateway(text(USER_HEADER), text(ORIGIN_HEADER).unwrap_or("web"))
    }
}
