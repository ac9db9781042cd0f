//! What the ingress knows about a route's `forward_auth` server: where it is, and whether it works.

use std::net::SocketAddr;
use std::sync::Arc;

use http::HeaderName;
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::sync::watch;
use wharfie_model::route_rules::ForwardAuth;

use super::error::{AuthError, Defect, LookupError};
use super::header_name;

pub(crate) struct AuthServer {
    pub(crate) settings: ForwardAuth,
    /// The response headers that the containers get.
    pub(crate) headers: Vec<HeaderName>,
    /// Only for a server outside the stack. `None` until the node has looked up its name.
    location: watch::Sender<Option<Location>>,
    /// Why the last request got no decision.
    failure: Mutex<Option<AuthError>>,
}

#[derive(Clone)]
pub(crate) struct Location {
    /// The addresses, or why the name has none.
    pub(crate) addresses: Result<Vec<SocketAddr>, LookupError>,
    pub(crate) tls: Option<Arc<ClientConfig>>,
}

impl AuthServer {
    pub(super) fn new(settings: &ForwardAuth) -> Result<Self, Defect> {
        let headers = settings.headers.iter().map(|name| header_name(name));
        Ok(Self {
            settings: settings.clone(),
            headers: headers.collect::<Result<_, _>>()?,
            location: watch::Sender::new(None),
            failure: Mutex::default(),
        })
    }

    pub(crate) fn needs_location(&self) -> bool {
        self.settings.service.is_none() && self.location.borrow().is_none()
    }

    /// A failed lookup does not replace an earlier result.
    pub(crate) fn set_location(&self, location: Location) {
        if location.addresses.is_ok() || self.needs_location() {
            self.location.send_replace(Some(location));
        }
    }

    /// Waits for the first lookup.
    pub(crate) async fn location(&self) -> Option<Location> {
        let mut location = self.location.subscribe();
        let known = location.wait_for(Option::is_some).await.ok()?;
        Option::clone(&known)
    }

    pub(crate) fn set_failure(&self, reason: Option<AuthError>) {
        *self.failure.lock() = reason;
    }

    pub(super) fn failure(&self) -> Option<String> {
        let reason = self.failure.lock().as_ref()?.to_string();
        let url = &self.settings.url;
        Some(format!("`forward_auth` to {url} has failed: {reason}"))
    }
}
