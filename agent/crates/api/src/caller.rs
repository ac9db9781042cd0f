//! Who has sent a request. The listener that accepts it finds out, and adds a [`Caller`] to its extensions.

use std::sync::Arc;

use wharfie_model::scope::StackScope;

/// The sender of a request.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// `root`, `token ci` or `source shop`.
    pub(crate) name: String,
    /// The client's address, or the kind of connection if it has none.
    pub(crate) origin: String,
    /// `None` for an administrator.
    pub(crate) scope: Option<Arc<StackScope>>,
}
