//! `GET /x/ingress`: the domains of all services, with their containers and certificates.
//!
//! `up` and `rollback` derive their certificate warnings from the same status.

use std::collections::BTreeSet;

use scheduler::assignment::{ServedRoute, given_certificate, served_routes};
use scheduler::reachability;
use scheduler::reconcile::slot;
use scheduler::state::State;
use scheduler::state::ingress::{is_ingress_node, ui_route};
use wharfie_api_types::x::container::FreezerState;
use wharfie_api_types::x::ingress::{CertificateStatus, IngressStatus, RouteStatus};
use wharfie_ingress::{check_certificate, preference};
use wharfie_model::http_route::{HttpRoute, RouteTls, UI_SERVICE};
use wharfie_model::id::ContainerId;
use wharfie_model::node::{NodeState, Role};
use wharfie_model::stack::Stack;
use wharfie_model::time::Timestamp;
use wharfie_sys::certificate::validity;
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;

use super::route_problems::RouteProblems;
use crate::Context;
use crate::docker::container_details::{self, Sizes};
use crate::docker::lifecycle::wait_for_state;
use crate::docker::lookup;
use crate::endpoint::body::Json;
use crate::error::EngineError;
use crate::response::ApiResult;

pub(super) async fn status(context: &Context) -> ApiResult<Json<IngressStatus>> {
    let state = context.state();
    let paused = paused(context, &state).await;
    let problems = RouteProblems::read(context).await;
    let mut routes = Vec::new();
    for service in state.services.values() {
        for ServedRoute { route, containers } in served_routes(&state, service) {
            let tasks = containers.iter().map(|(backend, _)| backend.task);
            let tasks = tasks.filter(|task| !state.is_status_stale(task));
            let paused = tasks
                .clone()
                .filter(|task| paused.contains(&task.container))
                .count();
            routes.push(RouteStatus {
                host: route.host.clone(),
                path: route.path.clone(),
                service: service.full_name(),
                port: containers.first().map_or(route.port, |(_, own)| own.port),
                serving: tasks.count() - paused,
                paused,
                rules: route.rules.names(),
                problem: problems.of(&state, service, route),
                certificate: certificate(&state, route, wall_time()),
            });
        }
    }
    routes.extend(ui_route(&state).map(|route| {
        RouteStatus {
            certificate: certificate(&state, &route, wall_time()),
            host: route.host,
            path: route.path,
            service: UI_SERVICE.to_owned(),
            port: route.port,
            serving: (state.nodes.values())
                .filter(|node| node.role == Role::Manager && node.state() == NodeState::Ready)
                .filter(|node| is_ingress_node(&state, &node.id))
                .count(),
            paused: 0,
            rules: Vec::new(),
            problem: None,
        }
    }));
    routes.sort_by(|one, other| (&one.host, &one.path).cmp(&(&other.host, &other.path)));
    let mut problems = context.http_ingress.problems().await;
    problems.extend(reachability::blocked_ports(&state));
    Ok(Json(IngressStatus {
        routes,
        problems,
        local_root: (state.local_authority.as_ref()).map(|it| it.certificate.clone()),
    }))
}

/// Returns the paused containers of services with domains. Only a container's host knows whether it
/// is paused.
async fn paused(context: &Context, state: &State) -> BTreeSet<ContainerId> {
    let mut containers = lookup::containers(state);
    containers
        .retain(|container| container.service.has_routes() && slot::is_serving(&container.task));
    let details = container_details::of_all(context, state, &containers, Sizes::Skipped).await;
    let paused = details.into_iter();
    paused
        .filter(|(_, details)| details.freezer == FreezerState::Frozen)
        .map(|(id, _)| id)
        .collect()
}

/// Returns warnings about the firewalls that would keep clients from a stack's domains.
pub(super) async fn firewall_warnings(context: &Context, stack: &Stack) -> Vec<String> {
    context.networks.read_firewalls().await;
    let own = (&context.node, &context.networks.blocked_ports());
    reachability::firewall_warnings(&context.state(), stack, own)
}

/// Returns warnings about a stack's certificates that clients will not get or will not accept once
/// `revision` is applied.
pub(super) async fn certificate_warnings(
    context: &Context,
    stack: &str,
    revision: u64,
) -> Result<Vec<String>, EngineError> {
    wait_for_state(context, |state| {
        (state.version >= revision).then(|| warnings(state, stack, wall_time()))
    })
    .await
}

fn warnings(state: &State, stack: &str, now: Timestamp) -> Vec<String> {
    let services = state.stack_services(stack);
    let mut warnings = Vec::new();
    for service in services.filter(|service| service.removal.is_none()) {
        for route in &service.spec.routes {
            let (name, host) = (&service.spec.name, &route.host);
            match certificate(state, route, now) {
                CertificateStatus::Unusable(reason) => {
                    warnings.push(format!("{name}: the certificate of {host} is unusable: {reason}"));
                }
                CertificateStatus::Superseded { by } if route.tls.issuance().is_none() => warnings.push(format!(
                    "{name}: the certificate of {host} is not served: service {by} has another certificate for this domain, which takes precedence"
                )),
                _ => {}
            }
        }
    }
    warnings.dedup();
    warnings
}

/// Returns the certificate chain from secrets that the ingress serves for a domain, and its
/// service.
fn served(state: &State, host: &str) -> Option<(String, String)> {
    let mut given = Vec::new();
    for service in state.services.values() {
        let routes = served_routes(state, service)
            .into_iter()
            .map(|served| served.route);
        let routes = routes.filter(|route| route.host == host);
        for each in routes.filter_map(|route| given_certificate(state, route)) {
            if check_certificate(&each.chain, each.key.reveal()).is_ok() {
                given.push((each.chain, service.full_name()));
            }
        }
    }
    (given.into_iter())
        .max_by(|(one, _), (other, _)| preference(one, host).cmp(&preference(other, host)))
}

fn certificate(state: &State, route: &HttpRoute, now: Timestamp) -> CertificateStatus {
    match &route.tls {
        RouteTls::Off => CertificateStatus::Off,
        RouteTls::Secrets { certificate, key } => {
            given(state, &route.host, [certificate, key], now)
        }
        RouteTls::Acme | RouteTls::AcmeDns | RouteTls::Internal => match served(state, &route.host)
        {
            Some((_, by)) => CertificateStatus::Superseded { by },
            None => issued(state, &route.host),
        },
    }
}

/// Returns the status of a certificate stored in two secrets: the chain and its key.
fn given(state: &State, host: &str, secrets: [&String; 2], now: Timestamp) -> CertificateStatus {
    let text = |name: &String| {
        let content = state.secrets.get(name)?.spec.content.as_ref()?;
        std::str::from_utf8(content).ok()
    };
    let unusable = |reason: &str| CertificateStatus::Unusable(reason.to_owned());
    let (chain, key) = match secrets.map(|name| text(name).ok_or(name)) {
        [Ok(chain), Ok(key)] => (chain, key),
        [Err(name), _] | [_, Err(name)] => {
            return unusable(&format!("secret `{name}` is missing, or is not text"));
        }
    };
    if let Err(error) = check_certificate(chain, key) {
        return CertificateStatus::Unusable(ErrorChain(&error).to_string());
    }
    if let Some((_, by)) = served(state, host).filter(|(other, _)| other != chain) {
        return CertificateStatus::Superseded { by };
    }
    match validity(chain) {
        None => unusable("its validity period cannot be read"),
        Some((not_before, _)) if now < not_before => unusable("it is not valid yet"),
        Some((_, not_after)) if not_after < now => unusable("it has expired"),
        Some((_, not_after)) => CertificateStatus::Given { not_after },
    }
}

/// Returns the status of an issued certificate. A certificate stays valid while its renewal is
/// failing.
fn issued(state: &State, host: &str) -> CertificateStatus {
    let Some(known) = state.certificates.get(host) else {
        return CertificateStatus::Pending;
    };
    let not_after = known.not_after;
    let is_valid = !known.chain.is_empty() && not_after > state.at;
    match &known.failure {
        _ if is_valid && known.is_local => CertificateStatus::Local { not_after },
        _ if is_valid => CertificateStatus::Valid { not_after },
        Some(failure) => CertificateStatus::Failed {
            reason: failure.reason.clone(),
            retry_at: failure.retry_at,
        },
        None => CertificateStatus::Pending,
    }
}
