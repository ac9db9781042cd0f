//! Declares every endpoint of the API once: its method, its path and its [`Policy`].
//!
//! ```text
//! method, path ─► ApiPath ─► Endpoint ─┬─► policy ─► read consistency, forwarding, access rights
//!                                      └─► route ──► handler
//! ```
//!
//! The tables are in [`docker`] and [`x`]. A declaration does not compile until every part of its policy is decided, and
//! `route` in `wharfie-api` does not compile until the endpoint has a handler. The table of `/x/` also names the request and
//! response bodies. [`typed`](crate::typed) checks the handlers against them, and a test generates
//! `docs/reference/openapi.json` from them.
//!
//! The API socket, the gateway and the peer port all use this parser, so a request is always authorized as the same
//! endpoint that serves it. No other module looks at the path of an API request.

pub mod body;
mod declare;
mod docker;
#[cfg(test)]
mod openapi;
mod path;
pub mod permission;
mod policy;
mod router;
mod x;

pub use self::docker::{
    ContainerEndpoint, ExecEndpoint, ImageEndpoint, NetworkEndpoint, SwarmEndpoint, SystemEndpoint,
    VolumeEndpoint,
};
pub(crate) use self::docker::{ContentEndpoint, PluginEndpoint};
pub use self::path::ApiPath;
pub(crate) use self::policy::Policy;
pub use self::policy::{Access, ServedBy, SessionAccess, StateUse};
use self::router::Route;
pub use self::x::{
    ClusterEndpoint, DataEndpoint, HostEndpoint, StackEndpoint, UiEndpoint, ViewEndpoint,
};
use crate::error::Dialect;

declare::groups! {
    System(SystemEndpoint),
    Plugin(PluginEndpoint),
    Container(ContainerEndpoint),
    Exec(ExecEndpoint),
    Image(ImageEndpoint),
    Volume(VolumeEndpoint),
    Network(NetworkEndpoint),
    Content(ContentEndpoint),
    Swarm(SwarmEndpoint),
    Ui(UiEndpoint),
    Stack(StackEndpoint),
    Cluster(ClusterEndpoint),
    Data(DataEndpoint),
    View(ViewEndpoint),
    Host(HostEndpoint),
}

impl Endpoint {
    /// Returns the style of error messages that the endpoint's clients expect.
    pub(crate) fn dialect(&self) -> Dialect {
        if self.path().starts_with("/x/") {
            Dialect::Wharfie
        } else {
            Dialect::Docker
        }
    }
}

#[cfg(test)]
mod tests;
