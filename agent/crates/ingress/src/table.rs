//! The ingress routing table, which maps a request to its service. Does no I/O.
//!
//! An exact domain takes precedence over `*.example.com`, and the longest path wins.

mod rules;

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::sign::CertifiedKey;
use wharfie_model::assignment::{AssignedRoute, HttpIngress, HttpsPolicy};
use wharfie_model::http_route::{BackendProtocol, wildcard};
use wharfie_model::route_rules::{RouteRules, TrustedProxies};
use wharfie_sys::error_chain::ErrorChain;

use super::backend::{Backends, Pool};
use super::certificate::{certified_key, challenge_key, preference};
use super::in_flight::{Flight, Gauge};
use super::meter::Meter;
use super::rules::Rules;
use super::split::{Canaries, stable_backends};

#[derive(Debug, Default)]
pub(super) struct RouteTable {
    /// Routes by host, longest path first.
    routes: HashMap<String, Vec<Arc<Route>>>,
    certificates: HashMap<String, Arc<CertifiedKey>>,
    challenges: BTreeMap<String, String>,
    /// Certificates that respond to a CA's challenge, keyed by host.
    challenge_certificates: HashMap<String, Arc<CertifiedKey>>,
    pub(super) trusted_proxies: TrustedProxies,
    /// These spare all other tables the work.
    pub(super) has_passthrough: bool,
    has_protected_paths: bool,
}

/// The containers for a domain and path.
#[derive(Debug)]
pub(super) struct Route {
    /// `stack_service`
    pub(super) service: String,
    stack: Option<String>,
    /// `app.example.com/api`
    pub(super) name: String,
    /// The containers, apart from canaries.
    pub(super) pool: Pool,
    pub(super) canaries: Option<Canaries>,
    /// Counts the requests of the pool, if the leader asks for them.
    pub(super) meter: Option<Meter>,
    pub(super) gauge: Option<Arc<Gauge>>,
    /// How long a request waits for a container, if the service may be asleep.
    pub(super) wake_timeout: Option<Duration>,
    /// As in [`AssignedRoute::queue_timeout`].
    pub(super) queue_timeout: Option<Duration>,
    pub(super) protocol: BackendProtocol,
    pub(super) rules: Option<Arc<Rules>>,
    path: String,
    https: HttpsPolicy,
}

impl RouteTable {
    /// Builds the table. Also returns the problems with invalid certificates, which are skipped.
    pub(super) fn new(http: &HttpIngress, backends: &mut Backends) -> (Self, Vec<String>) {
        Self::default().successor(http, backends)
    }

    /// Like [`Self::new`], but keeps the [`Rules`] that have not changed.
    pub(super) fn successor(
        &self,
        http: &HttpIngress,
        backends: &mut Backends,
    ) -> (Self, Vec<String>) {
        let mut table = Self {
            challenges: http.challenges.clone(),
            trusted_proxies: http.trusted_proxies.clone(),
            ..Self::default()
        };
        for route in &http.routes {
            let routes = table.routes.entry(route.host.clone()).or_default();
            let earlier = self.rules_of(&route.host, &route.path);
            let rules = route.rules.as_ref().map(|it| Rules::new(it, earlier));
            let route = Route::new(route, rules, backends);
            table.has_passthrough |= route.has(|it| it.passthrough);
            table.has_protected_paths |=
                route.path != "/" && route.has(RouteRules::refuses_some_requests);
            routes.push(Arc::new(route));
        }
        for routes in table.routes.values_mut() {
            routes.sort_by_key(|route| std::cmp::Reverse(route.path.len()));
        }
        let mut problems = Vec::new();
        let mut certificates = Vec::from_iter(&http.certificates);
        certificates.sort_by_cached_key(|each| preference(&each.chain, &each.host));
        for certificate in certificates {
            match certified_key(&certificate.chain, certificate.key.reveal()) {
                Ok(key) => {
                    (table.certificates).insert(certificate.host.clone(), Arc::new(key));
                }
                Err(error) => {
                    problems.push(format!(
                        "the certificate of {} cannot be used: {}",
                        certificate.host,
                        ErrorChain(&error)
                    ));
                }
            }
        }
        for (host, answer) in &http.tls_challenges {
            match challenge_key(host, answer) {
                Ok(key) => {
                    (table.challenge_certificates).insert(host.clone(), Arc::new(key));
                }
                Err(error) => problems.push(format!(
                    "the challenge for {host} cannot be answered: {}",
                    ErrorChain(&error)
                )),
            }
        }
        (table, problems)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    pub(super) fn has_backend(&self, backend: &SocketAddr) -> bool {
        let mut routes = self.routes.values().flatten();
        routes.any(|route| route.pools().any(|pool| pool.contains(backend)))
    }

    /// Returns whether the route with this name leads to the service of this stack.
    pub(super) fn has_route(&self, name: &str, service: (&str, &str)) -> bool {
        let mut routes = self.routes.values().flatten();
        routes.any(|route| route.name == name && route.names() == service)
    }

    /// Returns a request's route, unless the container could interpret the path as belonging to
    /// another route.
    pub(super) fn route_of(
        &self,
        host: &str,
        path: &str,
    ) -> Result<Option<&Arc<Route>>, AmbiguousPath> {
        let route = self.route(host, path);
        if self.evades_by_case(host, path, route) {
            return Err(AmbiguousPath);
        }
        if is_plain(path) || !self.has_paths(host) {
            return Ok(route);
        }
        let reading = plain_path(path)?;
        let other = self.route(host, &reading);
        if other.map(Arc::as_ptr) != route.map(Arc::as_ptr)
            || self.evades_by_case(host, &reading, route)
        {
            return Err(AmbiguousPath);
        }
        Ok(route)
    }

    /// Returns whether routing for this host depends on the path, or an auth server may decide by it.
    fn has_paths(&self, host: &str) -> bool {
        let has_paths = |host: &str| {
            let mut routes = self.routes.get(host).into_iter().flatten();
            routes.any(|route| route.path != "/" || route.has(|it| it.forward_auth.is_some()))
        };
        has_paths(host) || wildcard(host).is_some_and(|host| has_paths(&host))
    }

    /// Returns the route for a path, taken literally.
    pub(super) fn route(&self, host: &str, path: &str) -> Option<&Arc<Route>> {
        let matching = |host: &str| {
            let mut routes = self.routes.get(host)?.iter();
            routes.find(|route| route.contains(path))
        };
        matching(host).or_else(|| matching(&wildcard(host)?))
    }

    /// Returns the certificate for a domain, which may be a wildcard certificate for its parent
    /// domain.
    pub(super) fn certificate(&self, host: &str) -> Option<&Arc<CertifiedKey>> {
        (self.certificates.get(host)).or_else(|| self.certificates.get(&wildcard(host)?))
    }

    /// Returns whether plain HTTP is redirected to HTTPS.
    pub(super) fn redirects(&self, host: &str, route: &Route) -> bool {
        match route.https {
            HttpsPolicy::Never => route.has(|it| it.passthrough),
            // A browser must not be asked for a password while it would send it in plain text.
            HttpsPolicy::WhenCertified => {
                self.certificate(host).is_some() || route.has(|it| it.basic_auth.is_some())
            }
            HttpsPolicy::Always => true,
        }
    }

    /// Returns the certificate for a CA that validates a domain over TLS.
    pub(super) fn challenge_certificate(&self, host: &str) -> Option<&Arc<CertifiedKey>> {
        self.challenge_certificates.get(host)
    }

    /// Returns the response for a CA that validates a domain over HTTP.
    pub(super) fn challenge(&self, path: &str) -> Option<&String> {
        // Source: RFC 8555, section 8.3.
        let token = path.strip_prefix("/.well-known/acme-challenge/")?;
        self.challenges.get(token)
    }
}

impl Route {
    fn new(route: &AssignedRoute, rules: Option<Arc<Rules>>, backends: &mut Backends) -> Self {
        let max_latency = route.canary.as_ref().and_then(|it| it.max_latency);
        Self {
            service: route.service.clone(),
            stack: route.stack.clone(),
            name: format!("{}{}", route.host, route.path.trim_end_matches('/')),
            pool: backends.pool(&stable_backends(route)),
            canaries: Canaries::of(route, backends),
            meter: (route.measured.as_ref())
                .map(|it| backends.meters.meter(&it.service, it.version, max_latency)),
            gauge: (route.measured.as_ref()).map(|it| backends.gauges.gauge(&it.service)),
            wake_timeout: route.measured.as_ref().and_then(|it| it.wake_timeout),
            queue_timeout: route.queue_timeout,
            protocol: route.protocol,
            rules,
            path: route.path.clone(),
            https: route.https,
        }
    }

    /// Counts a request as in flight, if the service is measured.
    pub(super) fn enter(&self) -> Option<Flight> {
        self.gauge.as_ref().map(Gauge::enter)
    }

    /// Returns the pools in the order in which a request that has failed tries them.
    pub(super) fn pools(&self) -> impl Iterator<Item = &Pool> {
        std::iter::once(&self.pool).chain(self.canaries.iter().map(|it| &it.pool))
    }

    /// Returns the route's stack and service names.
    pub(super) fn names(&self) -> (&str, &str) {
        let stack = self.stack.as_deref().unwrap_or_default();
        let after_stack = self.service.strip_prefix(stack);
        let service = after_stack.and_then(|rest| rest.strip_prefix('_'));
        (stack, service.unwrap_or(&self.service))
    }

    /// Returns whether the route leads to this service. Joined names would not do: `shop` and `db_api`
    /// are not `shop_db` and `api`.
    pub(super) fn leads_to(&self, stack: &str, service: &str) -> bool {
        self.stack.is_some() && self.names() == (stack, service)
    }

    fn contains(&self, path: &str) -> bool {
        let rest = path.strip_prefix(self.path.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// The error for a path that matches one route literally and another route as servers interpret it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AmbiguousPath;

/// Returns whether all servers interpret the path literally.
fn is_plain(path: &str) -> bool {
    let is_special = |byte: &u8| matches!(byte, b'%' | b'\\' | b';');
    let mut pairs = path.as_bytes().windows(2);
    path.starts_with('/')
        && !path.as_bytes().iter().any(is_special)
        && !pairs.any(|pair| matches!(pair, b"//" | b"/."))
}

/// Normalizes a path the way the most lenient server would: decoded, with `\\` treated as `/`, and
/// without parameters (`;…`), empty segments and `.`.
///
/// A `..` is rejected, because servers differ in what they consider a segment, and therefore in
/// what it removes. So is a leading `//`, after which some programs expect a host.
///
/// Source: RFC 3986, sections 3.3 and 5.2.4.
fn plain_path(path: &str) -> Result<String, AmbiguousPath> {
    let mut decoded = path.as_bytes().to_vec();
    // Some servers decode twice.
    for _ in 0..3 {
        decoded = decode(&decoded);
    }
    let text = String::from_utf8_lossy(&decoded).replace('\\', "/");
    if text.starts_with("//") || text.split(['/', ';', '\0']).any(|part| part == "..") {
        return Err(AmbiguousPath);
    }
    // For some servers the path ends there.
    let text = text.split('\0').next().unwrap_or_default();
    let mut segments: Vec<&str> = Vec::new();
    for segment in text.split('/') {
        match segment.split(';').next().unwrap_or_default() {
            "" | "." => {}
            segment => segments.push(segment),
        }
    }
    Ok(format!("/{}", segments.join("/")))
}

/// Replaces `%41` by `A`.
///
/// Unlike the `percent-encoding` crate, this also decodes `%+0`, as servers that use strtol(3) do.
fn decode(text: &[u8]) -> Vec<u8> {
    let mut decoded = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((first, after)) = rest.split_first() {
        let digits = after.get(..2).filter(|_| *first == b'%');
        let digits = digits.and_then(|digits| std::str::from_utf8(digits).ok());
        match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                decoded.push(byte);
                rest = &after[2..];
            }
            None => {
                decoded.push(*first);
                rest = after;
            }
        }
    }
    decoded
}

/// Returns the domain from an authority or a `Host` header: lowercase, without the port or trailing
/// dot.
pub(super) fn host_name(authority: &str) -> String {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    host.trim_end_matches('.').to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `HOST/PATH SERVICE`
    fn table(routes: &[&str]) -> RouteTable {
        let routes = routes.iter().map(|line| {
            let (target, service) = line.split_once(' ').unwrap();
            let (host, path) = target.split_once('/').unwrap();
            AssignedRoute {
                host: host.into(),
                path: format!("/{path}"),
                service: service.into(),
                stack: service.split_once('_').map(|(stack, _)| stack.into()),
                protocol: BackendProtocol::Http,
                https: HttpsPolicy::Never,
                rules: None,
                backends: vec![
                    "10.0.0.1:80".parse().unwrap(),
                    "10.0.0.2:80".parse().unwrap(),
                ],
                measured: None,
                queue_timeout: None,
                canary: None,
            }
        });
        let http = HttpIngress {
            routes: routes.collect(),
            ..HttpIngress::default()
        };
        RouteTable::new(&http, &mut Backends::default()).0
    }

    #[test]
    fn the_exact_name_and_the_longest_path_win() {
        let table = table(&[
            "app.example.com/ web",
            "app.example.com/api api",
            "*.example.com/ other",
        ]);
        let service = |host: &str, path: &str| {
            let route = table.route(&host_name(host), path);
            route
                .map_or("none", |route| route.service.as_str())
                .to_owned()
        };
        assert_eq!(service("app.example.com", "/"), "web");
        assert_eq!(service("App.Example.com.:8080", "/index"), "web");
        assert_eq!(service("app.example.com", "/api"), "api");
        assert_eq!(service("app.example.com", "/api/users"), "api");
        assert_eq!(service("app.example.com", "/apiary"), "web");
        assert_eq!(service("shop.example.com", "/api"), "other");
        assert_eq!(service("a.b.example.com", "/"), "none");
        assert_eq!(service("example.com", "/"), "none");
    }

    #[test]
    fn a_route_has_the_names_of_its_stack_and_service() {
        let table = table(&["a.test/ shop_web_app", "b.test/ lone"]);
        let names = |host: &str| table.route(host, "/").unwrap().names();
        assert_eq!(names("a.test"), ("shop", "web_app"));
        assert_eq!(names("b.test"), ("", "lone"));
        assert!(table.has_route("b.test", ("", "lone")));
        assert!(!table.has_route("a.test", ("", "lone")));
    }

    #[test]
    fn an_ambiguous_path_is_not_routed() {
        let table = table(&["a.test/ web", "a.test/admin admin"]);
        let service = |path: &str| {
            table
                .route_of("a.test", path)
                .map(|route| route.unwrap().service.clone())
        };
        assert_eq!(service("/shop/a%20b//c"), Ok("web".into()));
        assert_eq!(service("/admin/users"), Ok("admin".into()));
        let ambiguous = [
            "//admin",
            "/%61dmin",
            "/x/../admin",
            "/admin/../index",
            "/x/%2e%2e/admin",
            "/x/..%2fadmin",
            "/x/..;/admin",
            "/x/%252e%252e/admin",
            "//a.test/admin",
            "///h/admin",
            "/\\h/admin",
            "/\\/h\\admin",
            "/%2fh/admin",
            "/%5Ch/admin",
            "/admin%00",
            "/admin%+0",
            "//admin/users",
            "/admin/a%2fb/../../index",
            "/admin/%00/../../index",
        ];
        for path in ambiguous {
            assert_eq!(service(path), Err(AmbiguousPath), "{path}");
        }
    }

    #[test]
    fn a_parent_segment_is_allowed_only_if_routing_ignores_the_path() {
        let table = table(&["a.test/pub web", "*.b.test/pub web", "c.test/ web"]);
        let is_refused = |host: &str| table.route_of(host, "/pub/a%2fb/../../x").is_err();
        assert!(is_refused("a.test") && is_refused("www.b.test"));
        assert!(!is_refused("c.test"));
    }
}
