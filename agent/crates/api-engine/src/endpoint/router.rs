//! Finds the endpoint for a method and a path. A literal segment takes precedence over a parameter.
//!
//! Image names contain slashes, so Docker has wildcards in the middle of a path: `/images/{*name}/json`. `matchit` only
//! supports a wildcard at the end. Such routes share the entry `/images/{*name}`, and their suffixes tell them apart.

use std::collections::HashMap;
use std::sync::LazyLock;

use http::Method;
use matchit::{Params, Router};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use super::Endpoint;

/// `matchit` takes the path as one string, so a slash within a segment has to be escaped again.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'/').add(b'%');

static ROUTERS: LazyLock<HashMap<&Method, Router<Vec<&Route>>>> = LazyLock::new(routers);

/// The method and path of a declared endpoint.
pub(super) struct Route {
    pub(super) method: Method,
    pub(super) path: &'static str,
    /// Returns `None` if a parameter was not captured.
    pub(super) build: fn(&Captures<'_>) -> Option<Endpoint>,
}

impl Route {
    /// Splits the path after its wildcard. The suffix is empty if there is no wildcard.
    fn pattern_and_suffix(&self) -> (&'static str, &'static str) {
        let wildcard = self.path.find("{*");
        let end = wildcard.and_then(|start| Some(start + self.path[start..].find('/')?));
        self.path.split_at(end.unwrap_or(self.path.len()))
    }
}

/// The parameters that a route has captured from a path.
pub(super) struct Captures<'a> {
    params: &'a Params<'a, 'a>,
    /// The part of the route after its wildcard. A route with a wildcard has no other parameter.
    suffix: &'a str,
}

impl Captures<'_> {
    /// Returns the decoded value of a parameter, or `None` if the path does not end with the route's suffix.
    pub(super) fn get(&self, name: &str) -> Option<String> {
        let escaped = self.params.get(name)?.strip_suffix(self.suffix)?;
        Some(percent_decode_str(escaped).decode_utf8().ok()?.into_owned())
    }
}

/// Finds the endpoint for decoded, non-empty path segments.
pub(super) fn find(method: &Method, segments: &[String]) -> Option<Endpoint> {
    let mut path = String::new();
    for segment in segments {
        path.push('/');
        path.extend(utf8_percent_encode(segment, ESCAPED));
    }
    let matched = ROUTERS.get(method)?.at(&path).ok()?;
    matched.value.iter().find_map(|route| {
        let (params, (_, suffix)) = (&matched.params, route.pattern_and_suffix());
        (route.build)(&Captures { params, suffix })
    })
}

fn routers() -> HashMap<&'static Method, Router<Vec<&'static Route>>> {
    let mut entries: HashMap<_, Vec<_>> = HashMap::new();
    for route in Endpoint::routes() {
        let (pattern, _) = route.pattern_and_suffix();
        let key = (&route.method, pattern);
        entries.entry(key).or_default().push(route);
    }
    let mut routers: HashMap<_, Router<_>> = HashMap::new();
    for ((method, pattern), routes) in entries {
        let inserted = routers.entry(method).or_default().insert(pattern, routes);
        inserted.expect("the routes are constants, and a test resolves each of them");
    }
    routers
}
