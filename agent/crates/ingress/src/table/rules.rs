//! The questions to the routing table that only routes with rules raise.

use std::sync::Arc;

use wharfie_model::http_route::wildcard;
use wharfie_model::route_rules::RouteRules;

use super::{Route, RouteTable};
use crate::control::RouteProblem;
use crate::rules::Rules;
use crate::rules::auth_server::AuthServer;

impl RouteTable {
    /// Returns the rules of the route with exactly this domain and path.
    pub(super) fn rules_of(&self, host: &str, path: &str) -> Option<&Arc<Rules>> {
        let mut routes = self.routes.get(host)?.iter();
        routes.find(|route| route.path == path)?.rules.as_ref()
    }

    /// Returns whether a server that ignores case would find the path in a protected route other than
    /// `own`, as `/ADMIN` in `/admin`.
    pub(super) fn evades_by_case(&self, host: &str, path: &str, own: Option<&Arc<Route>>) -> bool {
        if !self.has_protected_paths {
            return false;
        }
        let own_len = own.map_or(0, |route| route.path.len());
        let is_evaded = |route: &Arc<Route>| {
            let len = route.path.len();
            let start = path.get(..len);
            len > own_len
                && route.has(RouteRules::refuses_some_requests)
                && start.is_some_and(|start| start.eq_ignore_ascii_case(&route.path))
                && matches!(path.as_bytes().get(len), None | Some(b'/'))
        };
        let in_domain = |host: &str| self.routes.get(host).into_iter().flatten().any(is_evaded);
        // The routes of a wildcard matter only if no route of the domain itself has matched.
        let mut exact = self.routes.get(host).into_iter().flatten();
        let is_exact = own.is_some_and(|own| exact.any(|route| Arc::ptr_eq(route, own)));
        in_domain(host) || !is_exact && wildcard(host).is_some_and(|host| in_domain(&host))
    }

    /// Returns the route of a domain whose containers terminate TLS.
    pub(crate) fn passthrough(&self, host: &str) -> Option<&Arc<Route>> {
        let routes = (self.routes.get(host)).or_else(|| self.routes.get(&wildcard(host)?))?;
        routes.iter().find(|route| route.has(|it| it.passthrough))
    }

    /// Returns a route to a service's port, with its domain. A route without containers may turn out to be one.
    pub(crate) fn route_to(&self, stack: &str, service: &str, port: u16) -> Option<(&str, &Route)> {
        let mut routes = self.all();
        routes
            .retain(|(_, it)| it.leads_to(stack, service) && !it.has(|it| !it.forwards_requests()));
        let has_port = |route: &Route| {
            let mut backends = route.pools().flat_map(|pool| &pool.backends);
            backends.all(|it| it.address.port() == port)
        };
        (routes.into_iter())
            .filter(|(_, route)| has_port(route))
            .max_by_key(|(_, route)| route.pool.backends.len())
    }

    pub(crate) fn auth_servers(&self) -> impl Iterator<Item = &AuthServer> {
        let routes = self.routes.values().flatten();
        routes.filter_map(|route| route.rules.as_ref()?.auth_server.as_ref())
    }

    pub(crate) fn route_problems(&self) -> Vec<RouteProblem> {
        let problem = |(host, route): (&str, &Route)| {
            Some(RouteProblem {
                reason: route.rules.as_ref()?.problem()?,
                host: host.to_owned(),
                path: route.path.clone(),
                service: route.service.clone(),
            })
        };
        self.all().into_iter().filter_map(problem).collect()
    }

    fn all(&self) -> Vec<(&str, &Route)> {
        let mut all = Vec::new();
        for (host, routes) in &self.routes {
            all.extend(routes.iter().map(|route| (host.as_str(), &**route)));
        }
        all
    }
}

impl Route {
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Returns whether the route has rules, and they meet the condition.
    pub(super) fn has(&self, condition: fn(&RouteRules) -> bool) -> bool {
        (self.rules.as_ref()).is_some_and(|rules| condition(rules.settings()))
    }
}
