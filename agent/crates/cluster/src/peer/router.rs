//! Maps the paths between nodes to their handlers, and checks the caller's program and role.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use parking_lot::Mutex;
use wharfie_api_types::x::audit::{ANONYMOUS, Attempt};
use wharfie_model::id::NodeId;
use wharfie_sys::body::Body;

use super::exchange::{read_unauthenticated, refuse_caller_program};
use super::{AdmissionError, Caller, CallerRole, refuse};
use crate::audit::Recorder;

/// The refusal for a [`CallerRole::UnlistedManager`].
const UNLISTED_MANAGER: &str = "the worker refuses this manager, which is not among the managers that it last knew. If the cluster was restored from a former manager's backup, run `wharfie leave --force` on the worker, join it again, and keep its data with `wharfie volume adopt`";

/// The role that a caller needs for a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredRole {
    /// Any node of the cluster.
    Member,
    /// Any voter in the raft group.
    Voter,
    Manager,
}

impl RequiredRole {
    fn is_met_by(self, caller: CallerRole) -> bool {
        match caller {
            CallerRole::Worker | CallerRole::UnlistedManager => self == Self::Member,
            CallerRole::DemotedVoter => self != Self::Manager,
            CallerRole::UnconfirmedVoter => self == Self::Voter,
            CallerRole::Manager => true,
        }
    }
}

/// Handles a request of a node. Its future is dropped when the caller disconnects.
pub type Handler =
    Arc<dyn Fn(Caller, Request<Incoming>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// Handles a request without a certificate. It gets the whole body, which is small.
pub type OpenHandler = Arc<dyn Fn(Bytes) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// The routes. Each module registers its own.
#[derive(Clone, Default)]
pub struct Router {
    routes: Vec<Route>,
    open: Vec<(&'static str, OpenHandler)>,
    /// The unlisted managers whose refusal was logged. They retry every few seconds.
    refused_managers: Arc<Mutex<BTreeSet<NodeId>>>,
    recorder: Recorder,
}

#[derive(Clone)]
struct Route {
    path: &'static str,
    required: RequiredRole,
    handler: Handler,
}

impl Router {
    pub fn new() -> Self {
        Self::default()
    }

    /// Records each [`Attempt`] that a handler adds to the extensions of its response, and each request of a stranger.
    #[must_use]
    pub fn audited_by(mut self, recorder: Recorder) -> Self {
        self.recorder = recorder;
        self
    }

    /// Serves a path or, if it ends with a slash, everything under it. The longest matching path
    /// wins.
    #[must_use]
    pub fn route(mut self, path: &'static str, required: RequiredRole, handler: Handler) -> Self {
        self.routes.push(Route {
            path,
            required,
            handler,
        });
        self
    }

    /// Serves a path without requiring a certificate, since a joining node has none yet.
    #[must_use]
    pub fn open(mut self, path: &'static str, handler: OpenHandler) -> Self {
        self.open.push((path, handler));
        self
    }

    /// Routes a request. `caller` is `None` without a certificate.
    pub(super) async fn answer(
        &self,
        caller: Option<Caller>,
        request: Request<Incoming>,
    ) -> Response<Body> {
        if let Some(refusal) = refuse_caller_program(&request) {
            return refusal;
        }
        let path = request.uri().path();
        if let Some((_, handler)) = self.open.iter().find(|(open, _)| *open == path) {
            return match read_unauthenticated(request.into_body()).await {
                Ok(body) => handler(body).await,
                Err(response) => response,
            };
        }
        let Some(caller) = caller else {
            return refuse(
                StatusCode::UNAUTHORIZED,
                "this path requires a node certificate",
            );
        };
        let Some(route) = self.find(path) else {
            return refuse(StatusCode::NOT_FOUND, "unknown path");
        };
        if !route.required.is_met_by(caller.role) {
            return match caller.role {
                // A manager that is up to date may accept the request.
                CallerRole::UnconfirmedVoter => refuse(
                    StatusCode::SERVICE_UNAVAILABLE,
                    AdmissionError::OtherKey.to_string(),
                ),
                CallerRole::UnlistedManager => self.refuse_unlisted_manager(&caller.node),
                CallerRole::Worker | CallerRole::DemotedVoter | CallerRole::Manager => {
                    refuse(StatusCode::FORBIDDEN, "this path is for managers only")
                }
            };
        }
        (route.handler)(caller, request).await
    }

    /// Adds a member's request to the audit log, if its handler asks for that.
    pub(super) fn audit(&self, from: SocketAddr, response: &Response<Body>) {
        if let Some(attempt) = response.extensions().get::<Attempt>() {
            self.record(from, attempt.clone(), response);
        }
    }

    /// Like [`Self::audit`] for a caller without an accepted certificate, whose refusal is always recorded.
    pub(super) fn audit_stranger(&self, from: SocketAddr, response: &Response<Body>) {
        if response.status().is_success() || response.extensions().get::<Attempt>().is_some() {
            return self.audit(from, response);
        }
        let attempt = Attempt::new(ANONYMOUS, "", "node.connect");
        self.record(from, attempt, response);
    }

    fn record(&self, from: SocketAddr, mut attempt: Attempt, response: &Response<Body>) {
        attempt.origin = format!("cluster {}", from.ip().to_canonical());
        let status = response.status().as_u16();
        self.recorder.record(attempt.answered(status));
    }

    fn refuse_unlisted_manager(&self, manager: &NodeId) -> Response<Body> {
        if self.refused_managers.lock().insert(manager.clone()) {
            tracing::warn!(%manager, "{UNLISTED_MANAGER}");
        }
        refuse(StatusCode::FORBIDDEN, UNLISTED_MANAGER)
    }

    fn find(&self, path: &str) -> Option<&Route> {
        let matches = |route: &&Route| {
            path == route.path || route.path.ends_with('/') && path.starts_with(route.path)
        };
        self.routes
            .iter()
            .filter(matches)
            .max_by_key(|route| route.path.len())
    }
}
