//! The routes that refuse requests because their rules cannot be applied.
//!
//! The state shows a missing secret, or an auth service without containers. Whether an auth server
//! responds is known only to each node's ingress, and this node speaks for its own.

use std::time::Duration;

use scheduler::assignment::rule_problem;
use scheduler::state::State;
use wharfie_ingress::RouteProblem;
use wharfie_model::http_route::HttpRoute;
use wharfie_model::service::Service;

use crate::Context;

const INGRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// The problems that this node's ingress has seen.
pub(super) struct RouteProblems(Vec<RouteProblem>);

impl RouteProblems {
    pub(super) async fn read(context: &Context) -> Self {
        Self(context.http_ingress.route_problems(INGRESS_TIMEOUT).await)
    }

    pub(super) fn of(&self, state: &State, service: &Service, route: &HttpRoute) -> Option<String> {
        rule_problem(state, service, route).or_else(|| self.seen(service, route))
    }

    /// Returns the warnings that `why` cannot derive from the state.
    pub(super) fn warnings(&self, state: &State, service: &Service) -> Vec<String> {
        let routes = service.spec.routes.iter();
        routes
            .filter(|route| rule_problem(state, service, route).is_none())
            .filter_map(|route| Some(route.refusal(&self.seen(service, route)?)))
            .collect()
    }

    fn seen(&self, service: &Service, route: &HttpRoute) -> Option<String> {
        let mut all = self.0.iter();
        let found = all.find(|it| {
            it.host == route.host && it.path == route.path && it.service == service.full_name()
        })?;
        Some(format!("on this host, {}", found.reason))
    }
}
