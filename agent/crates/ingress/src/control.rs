//! The messages between the node and the ingress process.

use serde::{Deserialize, Serialize};
use wharfie_model::assignment::HttpIngress;

use super::lookup::Lookups;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Applies new routes. If there are none, the process exits.
    Configure(Box<HttpIngress>),
    /// Sends the listening sockets, and exits once all connections have closed.
    HandOver,
    /// Answered with the [`ServiceRequests`](super::ServiceRequests) of all services.
    CountRequests,
    /// Answered with the [`LoadReport`](wharfie_model::load::LoadReport) since the last such request.
    TakeLoad,
    /// Answered with `null` as soon as a request waits for a sleeping service, and has not been taken.
    AwaitWaiting,
    /// Says where the auth servers outside the stacks are.
    Locate(Lookups),
    /// Answered with a list of [`RouteProblem`]s.
    ListRouteProblems,
    /// Gets no reply; the connection closes when the process exits.
    Watch,
}

/// The reply to [`Request::Configure`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Applied {
    /// The program that the process runs.
    pub(super) program: String,
    /// Sentences for the operator, such as a port that another program uses.
    pub(super) problems: Vec<String>,
    /// Whether a route waits for [`Request::Locate`].
    #[serde(default)]
    pub(super) needs_lookups: bool,
}

/// A route whose rules cannot be applied on this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RouteProblem {
    pub host: String,
    pub path: String,
    /// `stack_service`
    pub service: String,
    pub reason: String,
}
