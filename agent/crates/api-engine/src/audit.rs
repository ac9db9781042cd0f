//! Records the API's requests in the [audit log](wharfie_cluster::audit).
//!
//! ```text
//! request ─► [`PendingEntry`] ─► handler ─► response ─► entry, if [`action`] selects the endpoint, or if it was refused
//!                  └─ dropped, because the client has disconnected ─► entry with the result `interrupted`
//! ```
//!
//! A request is recorded by the node that the client has connected to, and not again where it is forwarded.
//! Error messages are never recorded, because they quote the request.

mod action;
mod body_copy;
mod details;
pub mod late_result;

use http::{Request, Response, StatusCode, header};
use hyper::body::Body as _;
use scheduler::scope::Refusal;
use scheduler::state::State;
use wharfie_api_types::x::audit::{Attempt, AuditResult};
use wharfie_cluster::audit::Recorder;
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_sys::body::Body;
use wharfie_sys::tasks;

use self::body_copy::BodyCopy;
use self::late_result::LateResult;
use crate::Context;
use crate::caller::{self, Caller};
use crate::endpoint::{ApiPath, Endpoint, StackEndpoint};
use crate::query::Params;

/// The entry of a request that is being served. It is recorded when it is dropped, so a client cannot avoid that.
pub struct PendingEntry {
    recorder: Recorder,
    attempt: Attempt,
    /// Whether the request is recorded even if it is not refused.
    is_audited: bool,
    params: Params,
    body: BodyCopy,
}

impl PendingEntry {
    /// Returns `None` for a request that another node has forwarded.
    pub fn begin(context: &Context, request: &mut Request<Body>) -> Option<Self> {
        let caller = request.extensions().get::<Caller>()?;
        let endpoint = endpoint_of(request);
        let mut attempt = describe(caller, endpoint.as_ref());
        if let Some(author) = caller::author(request.headers()).filter(|_| caller.scope.is_none()) {
            attempt.user = format!("{author} as {}", attempt.user);
        }
        let is_upgrade = request.headers().contains_key(header::UPGRADE);
        let is_change = is_upgrade || !request.method().is_safe();
        let is_audited = (endpoint.as_ref()).is_some_and(|it| action::is_audited(it, is_change));
        let mut body = BodyCopy::default();
        if is_audited {
            // Afterward, the object may be gone.
            if let Some(name) = name_of(&context.state(), &attempt.target) {
                attempt.target = name;
            }
            // A stack's definition and its files are large, and have none of the fields that an entry shows. A variable may be
            // named like one.
            if !matches!(
                endpoint,
                Some(Endpoint::Stack(
                    StackEndpoint::Deploy { .. }
                        | StackEndpoint::SendFiles { .. }
                        | StackEndpoint::ChangeVariables { .. }
                ))
            ) {
                body = BodyCopy::of(request.body_mut());
            }
        }
        // These take their options in the body. A parameter that they ignore must not appear to have had an effect.
        let params = match endpoint {
            Some(Endpoint::Stack(_)) => Params::default(),
            _ => Params::of(request.uri()),
        };
        Some(Self {
            recorder: context.audit.recorder().clone(),
            attempt,
            is_audited,
            params,
            body,
        })
    }

    /// Records the entry now or, if the response has a [`LateResult`], when that is known.
    pub fn finish(mut self, response: &Response<Body>) {
        // A token in the request stands for another caller than the connection does.
        if let Some(caller) = response.extensions().get::<Caller>() {
            self.attempt.user.clone_from(&caller.name);
        }
        self.attempt = self.attempt.clone().answered(response.status().as_u16());
        if let Some(refusal) = response.extensions().get::<Refusal>() {
            details::add_refusal(&mut self.attempt.details, refusal);
        }
        if let Some(late) = response.extensions().get::<LateResult>().cloned() {
            self.attempt.result = AuditResult::Interrupted;
            tasks::spawn(async move {
                let mut entry = self;
                entry.attempt.result = late.wait().await;
            });
        } else if is_stream(response) {
            self.attempt.result = AuditResult::Started;
        }
    }
}

impl Drop for PendingEntry {
    fn drop(&mut self) {
        if !self.is_audited && self.attempt.result != AuditResult::Refused {
            return;
        }
        let mut attempt = self.attempt.clone();
        (attempt.details).extend(details::of(&self.params, &self.body.take()));
        if attempt.target.is_empty() {
            attempt.target = details::take_target(&mut attempt.details);
        }
        self.recorder.record(attempt);
    }
}

/// Describes a request by its endpoint, for a listener that may refuse it before it reaches the API.
pub fn attempt_of<B>(caller: &Caller, request: &Request<B>) -> Attempt {
    describe(caller, endpoint_of(request).as_ref())
}

fn endpoint_of<B>(request: &Request<B>) -> Option<Endpoint> {
    ApiPath::parse(request.uri().path())?.endpoint(request.method())
}

/// The path of an unknown endpoint is left out, since nothing is known about what it contains.
fn describe(caller: &Caller, endpoint: Option<&Endpoint>) -> Attempt {
    let action = endpoint.map_or_else(|| "api.request".to_owned(), action::name);
    let target = endpoint.map(action::target).unwrap_or_default();
    Attempt::new(&caller.name, &caller.origin, action).on(details::without_credentials(&target))
}

/// Returns the name of the container, node or network with this ID.
fn name_of(state: &State, id: &str) -> Option<String> {
    if let Some(task) = state.container(&ContainerId::new(id)) {
        return Some(task.name.to_string());
    }
    if let Some(node) = state.nodes.get(&NodeId::new(id)) {
        return Some(node.name().to_owned());
    }
    let network = state.networks.values().find(|it| it.id.as_str() == id)?;
    Some(network.spec.name.clone())
}

fn is_stream(response: &Response<Body>) -> bool {
    response.status() == StatusCode::OK
        && response.body().size_hint().exact().is_none()
        && !response.headers().contains_key(header::CONTENT_LENGTH)
}
