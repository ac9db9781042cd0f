//! What the rules of a route need from the cluster, and why they cannot have it.

use std::sync::Arc;

use wharfie_model::assignment::AssignedRules;
use wharfie_model::cluster::Secret;
use wharfie_model::htpasswd;
use wharfie_model::http_route::HttpRoute;
use wharfie_model::service::Service;

use super::published::served_routes;
use crate::state::State;

pub(crate) fn assigned(
    state: &State,
    service: &Service,
    route: &HttpRoute,
) -> Option<Arc<AssignedRules>> {
    let rules = &route.rules;
    if rules.is_empty() {
        return None;
    }
    let secret = rules.basic_auth.as_ref();
    Some(Arc::new(AssignedRules {
        users: secret.and_then(|name| users(state, name).ok()),
        // The id is random, the same for all nodes, and unknown to the clients.
        cookie_key: Secret::new(service.id.as_str()),
        ..AssignedRules::new(rules.clone())
    }))
}

/// Returns why a route refuses all requests, as far as the state shows it.
pub fn rule_problem(state: &State, service: &Service, route: &HttpRoute) -> Option<String> {
    if let Some(name) = &route.rules.basic_auth {
        return users(state, name).err();
    }
    let auth = route.rules.forward_auth.as_ref()?;
    let (name, port) = (auth.service.as_ref()?, auth.url.port_or_default());
    let server = (service.stack.as_ref()).and_then(|stack| state.service_named(stack, name));
    let mut routes = server.map_or_else(Vec::new, |server| served_routes(state, server));
    routes.retain(|it| it.route.port == Some(port) && it.route.rules.forwards_requests());
    let reason = if server.is_none() {
        "is not deployed".to_owned()
    } else if routes.is_empty() {
        format!("has no route to port {port}")
    } else if routes.iter().all(|it| it.containers.is_empty()) {
        "has no healthy container".to_owned()
    } else {
        return None;
    };
    Some(format!("the `forward_auth` service `{name}` {reason}"))
}

fn users(state: &State, name: &str) -> Result<Secret, String> {
    let content = state.secrets.get(name);
    let content = content.and_then(|it| it.spec.content.as_deref());
    let content = content.ok_or_else(|| format!("the `basic_auth` secret `{name}` is missing"))?;
    match htpasswd::parse(content) {
        Ok(_) => Ok(Secret::new(String::from_utf8_lossy(content))),
        Err(error) => Err(format!(
            "the `basic_auth` secret `{name}` cannot be used: {error}"
        )),
    }
}
