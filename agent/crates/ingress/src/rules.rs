//! A route's rules in the form in which requests use them. [`admission`](super::admission) applies them.
//!
//! The routing table is rebuilt whenever a container comes or goes. [`Rules`] that have not changed
//! move to the next table, with their counts of requests and their verified passwords.

pub(super) mod auth_server;
pub(super) mod basic_auth;
pub(super) mod error;
mod rate_limit;
pub(super) mod sticky;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderName, HeaderValue};
use wharfie_model::assignment::AssignedRules;
use wharfie_model::route_rules::RouteRules;

use self::auth_server::AuthServer;
use self::basic_auth::Users;
use self::error::Defect;
use self::rate_limit::RateLimiter;
use self::sticky::Sticky;
use super::headers::MAX_HEADERS;

#[derive(Default)]
pub(super) struct Rules {
    assigned: Arc<AssignedRules>,
    /// Why the rules cannot be applied. The route then refuses every request.
    pub(super) defect: Option<Defect>,
    pub(super) limiter: Option<RateLimiter>,
    pub(super) users: Option<Users>,
    pub(super) auth_server: Option<AuthServer>,
    pub(super) sticky: Option<Sticky>,
    /// Response headers. An empty value removes the header.
    pub(super) headers: Vec<(HeaderName, HeaderValue)>,
    pub(super) hsts: Option<HeaderValue>,
}

impl Rules {
    /// Returns `earlier` if the rules have not changed.
    pub(super) fn new(assigned: &Arc<AssignedRules>, earlier: Option<&Arc<Self>>) -> Arc<Self> {
        if let Some(same) = earlier.filter(|it| it.assigned == *assigned) {
            return same.clone();
        }
        Arc::new(Self::prepare(assigned).unwrap_or_else(|defect| Self {
            assigned: assigned.clone(),
            defect: Some(defect),
            ..Self::default()
        }))
    }

    fn prepare(assigned: &Arc<AssignedRules>) -> Result<Self, Defect> {
        if let Some(name) = assigned.unknown_rule() {
            return Err(Defect::UnknownRule(name.to_owned()));
        }
        let rules = &assigned.rules;
        if rules.headers.len() > MAX_HEADERS {
            return Err(Defect::TooManyHeaders { limit: MAX_HEADERS });
        }
        let users = |secret: &String| {
            let users = assigned.users.as_ref().and_then(Users::parse);
            users.ok_or_else(|| Defect::UnusableSecret(secret.clone()))
        };
        let header = |(name, value): (&String, &String)| -> Result<_, Defect> {
            Ok((header_name(name)?, header_value(value)?))
        };
        let headers = rules.headers.iter().map(header);
        let server = rules.forward_auth.as_ref().map(AuthServer::new);
        Ok(Self {
            assigned: assigned.clone(),
            defect: None,
            limiter: rules.rate_limit.map(RateLimiter::new).transpose()?,
            users: rules.basic_auth.as_ref().map(users).transpose()?,
            auth_server: server.transpose()?,
            sticky: (rules.sticky.as_ref()).map(|name| Sticky::new(name, &assigned.cookie_key)),
            headers: headers.collect::<Result<_, _>>()?,
            hsts: rules.hsts.as_deref().map(header_value).transpose()?,
        })
    }

    pub(super) fn settings(&self) -> &RouteRules {
        &self.assigned.rules
    }

    pub(super) fn allows(&self, client: IpAddr) -> bool {
        self.settings().source_ranges.contains(client)
    }

    /// Returns why the route refuses all requests, or why it has refused the last one.
    pub(super) fn problem(&self) -> Option<String> {
        let defect = self.defect.as_ref().map(Defect::to_string);
        defect.or_else(|| self.auth_server.as_ref()?.failure())
    }
}

impl fmt::Debug for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.settings(), f)
    }
}

fn header_name(name: &str) -> Result<HeaderName, Defect> {
    HeaderName::try_from(name).map_err(|_| Defect::HeaderName(name.to_owned()))
}

fn header_value(value: &str) -> Result<HeaderValue, Defect> {
    HeaderValue::from_str(value).map_err(|_| Defect::HeaderValue(value.to_owned()))
}
