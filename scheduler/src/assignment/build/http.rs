//! The HTTP ingress of the nodes: host names with the containers behind them, certificates, and challenges.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::overlay::IngressService;
use crate::assignment::{AssignedCertificate, AssignedRoute, HttpIngress, HttpsPolicy};
use crate::model::cluster::Secret;
use crate::model::http_route::{ChallengeKind, HostCertificate, RouteTls};
use crate::model::id::NetworkId;
use crate::model::service::Service;
use crate::state::State;

pub(super) fn ingress<'a>(
    services: impl Iterator<Item = &'a IngressService>,
    issued: &[Arc<HostCertificate>],
) -> HttpIngress {
    let mut http = HttpIngress::default();
    for service in services {
        http.routes.extend(service.routes());
        http.certificates
            .extend(service.certificates().iter().cloned());
    }
    http.routes.sort();
    // A certificate that no route asks for is not renewed, and only kept for a later deployment.
    let has_route = |host: &str, https| {
        (http.routes.iter()).any(|route| route.host == host && route.https == https)
    };
    for certificate in issued {
        if !has_route(&certificate.host, HttpsPolicy::WhenCertified) {
            continue;
        }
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
            };
        }
    }
    http
}

/// The routes of a service to the serving containers with these addresses.
pub(super) fn routes(
    service: &Service,
    network: &NetworkId,
    serving: &[IpAddr],
) -> Vec<AssignedRoute> {
    // A container on a dual-stack network has two addresses: one is enough.
    let has_ipv4 = serving.iter().any(IpAddr::is_ipv4);
    let addresses = || {
        serving
            .iter()
            .filter(|address| address.is_ipv4() == has_ipv4)
    };
    let routes = service.spec.routes.iter();
    routes
        .map(|route| AssignedRoute {
            host: route.host.clone(),
            path: route.path.clone(),
            service: service.full_name(),
            stack: service.stack.clone(),
            network: network.clone(),
            protocol: route.protocol,
            https: match &route.tls {
                RouteTls::Off => HttpsPolicy::Never,
                RouteTls::Acme => HttpsPolicy::WhenCertified,
                RouteTls::Secrets { .. } => HttpsPolicy::Always,
            },
            backends: (route.port.into_iter())
                .flat_map(|port| addresses().map(move |address| SocketAddr::new(*address, port)))
                .collect(),
        })
        .collect()
}

/// The certificates of a service's routes that the stack's secrets contain. Missing secrets, and those that are no
/// text, are left out.
pub fn given_certificates(state: &State, service: &Service) -> Vec<AssignedCertificate> {
    if !service.has_routes() {
        return Vec::new();
    }
    let text = |name: &String| {
        let content = state.secrets.get(name)?.spec.content.clone()?;
        String::from_utf8(content).ok()
    };
    let routes = service.spec.routes.iter();
    routes
        .filter_map(|route| match &route.tls {
            RouteTls::Secrets { certificate, key } => Some(AssignedCertificate {
                host: route.host.clone(),
                chain: text(certificate)?,
                key: Secret::new(text(key)?),
            }),
            RouteTls::Off | RouteTls::Acme => None,
        })
        .collect()
}
