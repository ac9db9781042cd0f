//! Makes reads linearizable: before a manager answers, it confirms with the leader that its state is
//! current (ReadIndex).
//!
//! ```text
//! request ─► [`StateUse`] ─► None ──────────────────────────────────────► handler
//!                ├─► Lookup ─► read index, if there is a quorum ────────► handler
//!                └─► Response ─► read index ── confirmed ───────────────► handler
//!                                   └── no quorum ─► stale read accepted? ── yes ─► handler, [`STALE_HEADER`]
//!                                                                         └─ no ──► 503
//! ```
//!
//! So any manager can answer, also one that lags behind, or that was the leader a moment ago; and what
//! one manager has answered, every other one answers from then on. Concurrent requests share one read
//! index.
//!
//! Without a quorum the current state is unknown. Docker's clients have no way to learn that a response
//! is stale, so they get an error. Wharfie's own client sends [`STALE_HEADER`], gets the last state that this
//! manager knows, and prints the warning. Requests that need only this host (logs, exec, files) are
//! served as usual.

use std::time::Instant;

use http::{HeaderName, HeaderValue, Response, StatusCode};
use wharfie_api_types::header::STALE_HEADER;
use wharfie_sys::body::Body;

use super::Context;
use super::error::EngineError;
use crate::endpoint::StateUse;
use crate::request::{ApiRequest, Origin};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    Current,
    Stale,
}

/// Brings this node's state up to date before a request is handled.
///
/// # Errors
///
/// Returns [`EngineError::Hinted`] if there is no quorum and the client does not accept a stale read.
pub(super) async fn ensure(
    context: &Context,
    request: &ApiRequest,
    state_use: StateUse,
) -> Result<Freshness, EngineError> {
    // A manager has already confirmed its state before it forwards a request.
    if state_use == StateUse::None || request.origin() == Origin::Manager {
        return Ok(Freshness::Current);
    }
    let backoff = &context.quorum_backoff;
    let confirmed = tokio::time::timeout(backoff.timeout(), context.manager.read_index()).await;
    if matches!(confirmed, Ok(Ok(()))) {
        backoff.record(None);
        return Ok(Freshness::Current);
    }
    backoff.record(Some(Instant::now()));
    match state_use {
        StateUse::None | StateUse::Lookup => Ok(Freshness::Current),
        StateUse::Response if request.header(STALE_HEADER).is_some() => Ok(Freshness::Stale),
        StateUse::Response => Err(EngineError::Hinted {
            status: StatusCode::SERVICE_UNAVAILABLE,
            message: "the cluster has no quorum: its current state is unknown".to_owned(),
            hint: Some(
                "The `wharfie` command shows the last state that this manager knows.".to_owned(),
            ),
        }),
    }
}

/// Adds the warning to a stale response.
pub(super) fn mark(context: &Context, freshness: Freshness, response: &mut Response<Body>) {
    if freshness == Freshness::Current {
        return;
    }
    let state = context.state();
    let name = state
        .nodes
        .get(&context.node)
        .map_or(context.node.as_str(), |node| node.name());
    let warning = format!(
        "the cluster has no quorum: this is the last state that {name} knows, and may be out of date"
    );
    // Omit the hostname if it contains characters that are invalid in a header.
    let value = HeaderValue::from_str(&warning).unwrap_or(HeaderValue::from_static(
        "the cluster has no quorum: this is the last known state, and may be out of date",
    ));
    response
        .headers_mut()
        .insert(HeaderName::from_static(STALE_HEADER), value);
}
