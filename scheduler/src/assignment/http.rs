//! The nodes' HTTP ingress: domains with their backend containers, certificates, and challenges.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use wharfie_model::assignment::{AssignedCertificate, AssignedRoute, HttpIngress, HttpsPolicy};
use wharfie_model::cluster::Secret;
use wharfie_model::http_route::{ChallengeKind, HttpRoute, RouteTls, UI_BACKEND, UI_SERVICE};
use wharfie_model::node::Node;
use wharfie_model::service::Service;

use super::published::IngressService;
use crate::state::State;
use crate::state::ingress::ui_route;

pub(super) fn ingress<'a>(
    state: &State,
    services: impl Iterator<Item = &'a IngressService>,
) -> HttpIngress {
    let mut http = HttpIngress::default();
    let mut issued_hosts: BTreeSet<&String> = BTreeSet::new();
    for service in services {
        issued_hosts.extend(service.issued_hosts());
        http.routes.extend_from_slice(service.routes());
        http.certificates
            .extend(service.certificates().iter().cloned());
    }
    let of_ui = ui_route(state);
    if let Some(route) = &of_ui {
        issued_hosts.insert(&route.host);
        http.routes.push(to_ui(route));
    }
    // A route that moves between services stays with the service that has containers for it.
    (http.routes).sort_by_cached_key(|route| {
        (
            route.host.clone(),
            route.path.clone(),
            route.backends.is_empty(),
            route.service.clone(),
        )
    });
    (http.routes).dedup_by(|one, other| one.host == other.host && one.path == other.path);
    if !http.routes.is_empty() {
        let nodes = state.nodes.values();
        http.node_addresses = nodes.flat_map(|node| addresses_of(node)).collect();
    }
    // A certificate that no route uses is not renewed; it is only kept for a later deployment.
    for certificate in issued_hosts
        .into_iter()
        .filter_map(|host| state.certificates.get(host))
    {
        let is_given = (http.certificates.iter()).any(|given| given.host == certificate.host);
        if !certificate.chain.is_empty() && !is_given {
            http.certificates.push(AssignedCertificate {
                host: certificate.host.clone(),
                chain: certificate.chain.clone(),
                key: certificate.key.clone(),
            });
        }
        if let Some(challenge) = &certificate.challenge {
            let answer = challenge.key_authorization.clone();
            match challenge.kind {
                ChallengeKind::Http => http.challenges.insert(challenge.token.clone(), answer),
                ChallengeKind::TlsAlpn => {
                    http.tls_challenges.insert(certificate.host.clone(), answer)
                }
                ChallengeKind::Dns => None,
            };
        }
    }
    http
}

/// Tokens and sessions must never travel over plain HTTP, so the route fails closed until it has its certificate.
fn to_ui(route: &HttpRoute) -> AssignedRoute {
    AssignedRoute {
        host: route.host.clone(),
        path: route.path.clone(),
        service: UI_SERVICE.to_owned(),
        stack: None,
        protocol: route.protocol,
        https: HttpsPolicy::Always,
        rules: None,
        backends: vec![UI_BACKEND],
        measured: None,
        queue_timeout: None,
        canary: None,
    }
}

/// Returns a worker's part of the ingress. With the key of the web UI's domain, it could read the tokens of administrators.
pub(super) fn without_ui(mut http: HttpIngress) -> HttpIngress {
    if let Some(index) = http.routes.iter().position(|it| it.service == UI_SERVICE) {
        let route = http.routes.remove(index);
        http.certificates.retain(|it| it.host != route.host);
    }
    http
}

/// Returns the addresses from which a node's containers reach other machines.
fn addresses_of(node: &Node) -> impl Iterator<Item = IpAddr> {
    let advertised = node.address.map(|address| address.ip());
    (node.description.host_addresses.iter().copied()).chain(advertised)
}

/// Builds a service's route with the given backends.
pub(super) fn route(
    service: &Service,
    route: &HttpRoute,
    mut backends: Vec<SocketAddr>,
) -> AssignedRoute {
    // A container on a dual-stack network has two addresses: one is enough.
    let has_ipv4 = backends.iter().any(SocketAddr::is_ipv4);
    backends.retain(|address| address.is_ipv4() == has_ipv4);
    backends.sort();
    AssignedRoute {
        host: route.host.clone(),
        path: route.path.clone(),
        service: service.full_name(),
        stack: service.stack.clone(),
        protocol: route.protocol,
        https: match &route.tls {
            RouteTls::Off => HttpsPolicy::Never,
            RouteTls::Acme => HttpsPolicy::WhenCertified,
            RouteTls::AcmeDns | RouteTls::Internal | RouteTls::Secrets { .. } => {
                HttpsPolicy::Always
            }
        },
        rules: None,
        backends,
        measured: None,
        queue_timeout: (service.interruption.is_some()).then(|| service.queue_timeout()),
        canary: None,
    }
}

/// Returns a route's certificate from the stack's secrets, or `None` if it has none, or a secret is
/// missing or is not text.
pub fn given_certificate(state: &State, route: &HttpRoute) -> Option<AssignedCertificate> {
    let RouteTls::Secrets { certificate, key } = &route.tls else {
        return None;
    };
    let text = |name: &String| {
        let content = state.secrets.get(name)?.spec.content.clone()?;
        String::from_utf8(content).ok()
    };
    Some(AssignedCertificate {
        host: route.host.clone(),
        chain: text(certificate)?,
        key: Secret::new(text(key)?),
    })
}
