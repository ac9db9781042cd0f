//! Infers a domain's port when the file omits it, using the only TCP port in the image's `EXPOSE`.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::cluster::Secret;
use wharfie_model::http_route::HttpRoute;
use wharfie_model::image::ImagePin;
use wharfie_model::service::ServiceSpec;
use wharfie_model::stack::Stack;

use super::image_resolution::{Resolution, ask_registry};
use crate::Context;
use crate::error::EngineError;

/// Sets the missing ports of the selected services. `pins` holds their images, where known.
///
/// # Errors
///
/// Returns [`EngineError::Host`] if an image exposes no port or several ports, or if neither this
/// host nor a registry has it.
pub(super) async fn fill_in(
    context: &Context,
    stack: &mut Stack,
    selected: &BTreeSet<String>,
    pins: &BTreeMap<String, ImagePin>,
    logins: &BTreeMap<String, Secret>,
) -> Result<(), EngineError> {
    let state = context.state();
    for (name, service) in &mut stack.services {
        let mut routes = service.routes.iter();
        let open = routes.find(|route| route.needs_port()).cloned();
        let Some(open) = open.filter(|_| selected.contains(name)) else {
            continue;
        };
        let deployed = state.service_named(&stack.name, name);
        let port = match exposed_ports(context, service, pins.get(name), logins).await {
            Ok(ports) => only_port(&ports),
            // An unchanged service needs no registry.
            Err(reason) => deployed
                .and_then(|deployed| known_port(&deployed.spec.routes, &open))
                .ok_or(reason),
        };
        let port = port.map_err(|reason| EngineError::Host {
            message: format!("service `{name}`: the port for {} is unknown: {reason}", open.host),
            hint: format!(
                "Specify the port that the containers listen on: `ingress: [{{host: {}, port: 8000}}]`.",
                open.host
            ),
        })?;
        for route in service.routes.iter_mut().filter(|it| it.needs_port()) {
            route.port = Some(port);
        }
    }
    Ok(())
}

/// Returns the ports exposed by the service's image, such as `80/tcp`, or the reason why the image
/// cannot be inspected.
async fn exposed_ports(
    context: &Context,
    service: &ServiceSpec,
    pin: Option<&ImagePin>,
    logins: &BTreeMap<String, Secret>,
) -> Result<BTreeSet<String>, String> {
    let name = pin.map_or(&service.container.image, |pin| &pin.id);
    if let Ok(image) = context.images.resolve(name) {
        return Ok(image.config.defaults.exposed_ports.clone());
    }
    let resolution = Resolution::new(&service.container, logins);
    let image = ask_registry(context, &resolution).await?;
    Ok(image.exposed_ports)
}

fn only_port(exposed: &BTreeSet<String>) -> Result<u16, String> {
    let ports = exposed.iter();
    let ports: Vec<&str> = ports
        .filter_map(|port| match port.split_once('/') {
            Some((number, "tcp")) => Some(number),
            Some(_) => None,
            None => Some(port.as_str()),
        })
        .collect();
    match ports.as_slice() {
        [] => Err("its image exposes no port".to_owned()),
        [port] => port
            .parse()
            .map_err(|_| format!("its image exposes `{port}`")),
        ports => Err(format!("its image exposes {}", ports.join(", "))),
    }
}

/// Returns the port that the last deployment found for the same domain and path.
fn known_port(deployed: &[HttpRoute], open: &HttpRoute) -> Option<u16> {
    let same = |route: &&HttpRoute| route.host == open.host && route.path == open.path;
    deployed.iter().find(same)?.port
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_tcp_port_is_unambiguous() {
        let port = |exposed: &[&str]| only_port(&exposed.iter().map(ToString::to_string).collect());
        assert_eq!(port(&["80/tcp", "80/udp"]), Ok(80));
        assert_eq!(port(&["8000"]), Ok(8000));
        assert_eq!(port(&["53/udp"]), Err("its image exposes no port".into()));
        assert_eq!(
            port(&["443/tcp", "80/tcp"]),
            Err("its image exposes 443, 80".into())
        );
        assert!(port(&["70000/tcp"]).is_err());
    }
}
