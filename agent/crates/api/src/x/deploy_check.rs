//! Checks a stack against this host before a deployment changes anything, and reports all problems at once.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use wharfie_host::is_docker_socket;
use wharfie_ingress::{check_certificate, is_for_other_hosts, is_ingress_process};
use wharfie_model::container::{MountSource, Protocol, PublishMode, PublishedPort};
use wharfie_model::content_template::is_template;
use wharfie_model::http_route::{HttpRoute, INGRESS_PORTS, RouteTls};
use wharfie_model::service::{ServiceMode, ServiceSpec};
use wharfie_model::stack::Stack;
use wharfie_network::{NetworkError, PortOwner};
use wharfie_runtime::cdi::{CdiRegistry, SPEC_DIRS};
use wharfie_runtime::{apparmor, device};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::host_network;

use crate::Context;
use crate::error::EngineError;

/// A reason why this host cannot run a service, with advice for the user.
struct Problem {
    text: String,
    hint: String,
}

/// Checks the selected services. In a cluster, another node may run them, and that node reports
/// what it lacks. `scale` overrides their replica counts.
///
/// # Errors
///
/// Returns [`EngineError::Host`] with one line per problem: a bind source that does not exist, a
/// published port that another process uses, a port that several containers would share, and so on.
pub(super) async fn check(
    context: &Context,
    stack: &Stack,
    selected: &BTreeSet<String>,
    scale: &BTreeMap<String, u32>,
) -> Result<(), EngineError> {
    let mut problems = Vec::new();
    let is_single_node = context.state().nodes.len() <= 1;
    if is_single_node && !wharfie_network::has_ipv6() {
        problems.extend(missing_ipv6(stack));
    }
    if host_network::is_rootless() {
        problems.extend(networks_with_parent(stack));
    }
    for (name, service) in &stack.services {
        if !selected.contains(name) {
            continue;
        }
        if is_single_node {
            problems.extend(missing_sources(name, service));
            problems.extend(missing_devices(name, service));
            problems.extend(missing_apparmor(name, service));
            problems.extend(unsupported_limits(name, service));
            let replicas = scale.get(name).copied().or(replicas(service)).unwrap_or(1);
            problems.extend(shared_port(name, service, replicas));
        }
        problems.extend(unusable_certificates(name, service, stack));
        // Check each port separately so that all conflicts are reported.
        let published_here = |port: &&PublishedPort| is_single_node || port.is_ingress();
        for port in service.container.ports.iter().filter(published_here) {
            problems.extend(port_in_use(context, name, port).await);
        }
        if is_single_node && !service.routes.is_empty() {
            problems.extend(ingress_port_in_use(context, name, service).await);
        }
    }
    let Some(first) = problems.first() else {
        return Ok(());
    };
    let texts: Vec<&str> = problems
        .iter()
        .map(|problem| problem.text.as_str())
        .collect();
    Err(EngineError::Host {
        message: texts.join("\n"),
        hint: first.hint.clone(),
    })
}

/// Finds IPv6 networks on a host without IPv6. In a cluster, another node may have it.
fn missing_ipv6(stack: &Stack) -> Vec<Problem> {
    stack
        .networks
        .iter()
        .filter(|(_, network)| network.enable_ipv6 && !network.external)
        .map(|(name, _)| Problem {
            text: format!("network `{name}`: IPv6 is not available on this host"),
            hint: format!(
                "Enable it (`sysctl net.ipv6.conf.all.disable_ipv6=0`), or remove `enable_ipv6` from `{name}`."
            ),
        })
        .collect()
}

/// Finds networks that attach containers to a host interface, which requires root.
fn networks_with_parent(stack: &Stack) -> impl Iterator<Item = Problem> {
    let networks = stack.networks.iter();
    networks
        .filter(|(_, network)| matches!(network.parent(), Ok(Some(_))))
        .map(|(name, _)| Problem {
            text: format!("network `{name}`: a rootless node cannot use the host's interfaces"),
            hint: format!("Remove `driver` from `{name}`, or run the node as root."),
        })
}

fn missing_sources(name: &str, service: &ServiceSpec) -> Vec<Problem> {
    service
        .container
        .mounts
        .iter()
        .filter_map(|mount| match &mount.source {
            MountSource::Bind {
                path,
                create: false,
                ..
            } if !service.container.is_shared_bind(mount) && !Path::new(path).exists()
                && !is_docker_socket(path)
                // Templates are expanded per container.
                && !is_template(path)
                && !service.container.bind_copies.contains_key(path) =>
            {
                Some(Problem {
                    text: format!("service `{name}`: bind source path does not exist: {path}"),
                    hint: "Create it, or correct the path in the file.".to_owned(),
                })
            }
            _ => None,
        })
        .collect()
}

/// Finds device files, disks and CDI devices that this host does not have.
fn missing_devices(name: &str, service: &ServiceSpec) -> Vec<Problem> {
    let container = &service.container;
    let hint = format!("Correct the device of `{name}`, or run it on a host that has it.");
    let problem = |error: &dyn std::error::Error| Problem {
        text: format!("service `{name}`: {}", ErrorChain(error)),
        hint: hint.clone(),
    };
    let mut problems = Vec::new();
    let devices = container.devices.iter();
    for requested in devices.filter(|it| device::is_required(it, container)) {
        let resolved = device::resolve(requested);
        problems.extend(resolved.err().map(|error| problem(&error)));
    }
    for limit in &container.resources.block_devices {
        let disk = device::disk_number(Path::new(&limit.path));
        problems.extend(disk.err().map(|error| problem(&error)));
    }
    if !container.vendor_devices.is_empty() {
        let edits = CdiRegistry::of_host().edits(&container.vendor_devices);
        problems.extend(edits.err().map(|error| Problem {
            text: format!("service `{name}`: {error}"),
            hint: format!(
                "Devices are defined by CDI files in {}. For NVIDIA devices, run `nvidia-ctk cdi generate`.",
                SPEC_DIRS.join(" and ")
            ),
        }));
    }
    problems
}

fn missing_apparmor(name: &str, service: &ServiceSpec) -> Option<Problem> {
    let profile = service.container.security.apparmor.as_deref()?;
    if profile == "unconfined" || apparmor::is_enabled() {
        return None;
    }
    Some(Problem {
        text: format!(
            "service `{name}`: the profile `{profile}` requires AppArmor, which this host does not have"
        ),
        hint: format!("Remove `apparmor=…` from `security_opt:` of `{name}`."),
    })
}

/// Finds limits that this host's kernel or I/O scheduler does not support.
fn unsupported_limits(name: &str, service: &ServiceSpec) -> Vec<Problem> {
    let cpuset = wharfie_runtime::unavailable_cpuset(&service.container.resources);
    let limits = wharfie_runtime::unsupported_limits(&service.container);
    (cpuset.into_iter().chain(limits))
        .map(|reason| Problem {
            text: format!("service `{name}`: {reason}"),
            hint: format!("Remove the limit from `{name}`, or run it on a host that supports it."),
        })
        .collect()
}

fn replicas(service: &ServiceSpec) -> Option<u32> {
    match service.mode {
        ServiceMode::Replicated { replicas } => Some(replicas),
        ServiceMode::Global
        | ServiceMode::GlobalJob
        | ServiceMode::ReplicatedJob { .. }
        | ServiceMode::Standalone { .. } => None,
    }
}

/// Checks for more containers than host ports. This applies only to ports in host mode, since an
/// ingress port routes to all containers.
fn shared_port(name: &str, service: &ServiceSpec, replicas: u32) -> Option<Problem> {
    let (port, first, last) = service.container.ports.iter().find_map(|port| {
        let (first, last) = port.published.filter(|_| !port.is_ingress())?;
        let port_count = u32::from(last.saturating_sub(first)) + 1;
        (port_count < replicas).then_some((port, first, last))
    })?;
    let (target, protocol) = (port.target, port.protocol.as_str());
    let host_ports = if first == last {
        format!("port {first}/{protocol}")
    } else {
        format!("ports {first} to {last}/{protocol}")
    };
    let last_needed = u32::from(first).saturating_add(replicas.saturating_sub(1));
    let range = if last_needed <= u32::from(u16::MAX) {
        format!(" or a range (\"{first}-{last_needed}:{target}\")")
    } else {
        String::new()
    };
    Some(Problem {
        text: format!(
            "service `{name}`: {replicas} containers cannot all publish {target}/{protocol} on {host_ports}"
        ),
        hint: format!(
            "Publish any free port (\"{target}\"){range} in `ports:` of `{name}`, or run one container."
        ),
    })
}

/// Checks whether another process on this host uses the port.
async fn port_in_use(context: &Context, name: &str, port: &PublishedPort) -> Option<Problem> {
    let error = match context
        .networks
        .check_ports_free(std::slice::from_ref(port))
        .await
    {
        Ok(()) => return None,
        Err(error) => error,
    };
    let hint = match &error {
        // The control plane decides whether the container that has the port is replaced.
        NetworkError::PortInUse {
            owner: PortOwner::Container(_),
            ..
        } => return None,
        // The control plane also decides when the node holds the port for another service.
        NetworkError::PortInUse {
            owner: PortOwner::Process { pid, name },
            ..
        } if is_ingress_process(name) || *pid == std::process::id() => return None,
        // A port of the range may be free when the container starts.
        NetworkError::RangeInUse { .. } => return None,
        NetworkError::PortInUse { port, owner, .. } => {
            let change = format!(
                "Publish a port other than {port} (left of the colon in `ports:` of `{name}`)"
            );
            match owner {
                PortOwner::Process { pid, name } => {
                    format!("{change}, or stop `{name}` (pid {pid}).")
                }
                PortOwner::Container(_) | PortOwner::Unknown => format!("{change}."),
            }
        }
        NetworkError::PrivilegedPort { .. } => {
            format!("Publish port 1024 or higher (left of the colon in `ports:` of `{name}`).")
        }
        NetworkError::NotOurAddress { .. } => {
            format!("Change the address in `ports:` of `{name}`.")
        }
        // A failed check does not prevent the deployment.
        _ => {
            tracing::debug!(%error, "cannot check published port");
            return None;
        }
    };
    Some(Problem {
        text: format!("service `{name}`: {}", ErrorChain(&error)),
        hint,
    })
}

/// Finds domain certificates that do not match their keys. Other stacks' secrets are not checked.
fn unusable_certificates(name: &str, service: &ServiceSpec, stack: &Stack) -> Vec<Problem> {
    let text = |name: &str| secret_text(stack, name);
    let unusable = |route: &HttpRoute| {
        let RouteTls::Secrets { certificate, key } = &route.tls else {
            return None;
        };
        let error = check_certificate(&text(certificate)?, &text(key)?).err()?;
        let reason = ErrorChain(&error);
        let host = &route.host;
        Some(Problem {
            text: format!("service `{name}`: the certificate of {host} cannot be used: {reason}"),
            hint: "Both must be in PEM format. The domain's own certificate must come first, and the key must not have a password.".to_owned(),
        })
    };
    service.routes.iter().filter_map(unusable).collect()
}

/// Returns warnings about certificates that do not cover their domains. A proxy in front of the
/// ingress may not check the name.
pub(super) fn misnamed_certificates(stack: &Stack, selected: &BTreeSet<String>) -> Vec<String> {
    let warning = |name: &str, route: &HttpRoute| {
        let (host, RouteTls::Secrets { certificate, .. }) = (&route.host, &route.tls) else {
            return None;
        };
        is_for_other_hosts(&secret_text(stack, certificate)?, host).then(|| {
            format!("{name}: the subject alternative names of the certificate do not include {host}, so clients will reject it")
        })
    };
    (stack.services.iter())
        .filter(|(name, _)| selected.contains(*name))
        .flat_map(|(name, service)| {
            (service.routes.iter()).filter_map(|route| warning(name, route))
        })
        .collect()
}

fn secret_text(stack: &Stack, name: &str) -> Option<String> {
    let secret = stack.secrets.values().find(|secret| secret.name == name)?;
    Some(String::from_utf8_lossy(secret.content.as_ref()?).into_owned())
}

/// Checks whether another program on this host uses an HTTP ingress port. Conflicts with a
/// container are left to the control plane.
async fn ingress_port_in_use(
    context: &Context,
    name: &str,
    service: &ServiceSpec,
) -> Option<Problem> {
    let [http, https] = INGRESS_PORTS;
    let uses_tls = service
        .routes
        .iter()
        .any(|route| route.tls != RouteTls::Off || route.rules.passthrough);
    for number in [Some(http), uses_tls.then_some(https)]
        .into_iter()
        .flatten()
    {
        let port = PublishedPort {
            host_ip: None,
            published: Some((number, number)),
            target: number,
            protocol: Protocol::Tcp,
            mode: PublishMode::Host,
            source_ranges: Default::default(),
        };
        let free = context.networks.check_ports_free(&[port]).await;
        if let Err(error @ NetworkError::PrivilegedPort { .. }) = free {
            return Some(Problem {
                text: format!("service `{name}`: its domains need port {number}: {error}"),
                hint: format!(
                    "Ask an administrator to allow the port, or remove `ingress` from `{name}`."
                ),
            });
        }
        if let Err(NetworkError::PortInUse {
            owner: PortOwner::Process { pid, name: program },
            ..
        }) = free
            && !is_ingress_process(&program)
            // This node itself holds the ports of services, and the control plane knows which
            // service owns each.
            && pid != std::process::id()
        {
            return Some(Problem {
                text: format!(
                    "service `{name}`: its domains need port {number}, which is in use by `{program}` (pid {pid})"
                ),
                hint: format!("Stop `{program}`, or remove `ingress` from `{name}`."),
            });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[track_caller]
    fn check(published: Option<(u16, u16)>, replicas: u32, expected: &str) {
        let port = PublishedPort {
            host_ip: None,
            published,
            target: 80,
            protocol: wharfie_model::container::Protocol::Tcp,
            mode: wharfie_model::container::PublishMode::Host,
            source_ranges: Default::default(),
        };
        let mut service = ServiceSpec::default();
        Arc::make_mut(&mut service.container).ports.push(port);
        let problem = shared_port("web", &service, replicas);
        let text = problem.map_or_else(String::new, |problem| {
            format!("{}\n{}", problem.text, problem.hint)
        });
        assert_eq!(text, expected);
    }

    #[test]
    fn needs_one_host_port_for_each_container() {
        check(Some((8080, 8080)), 1, "");
        check(Some((8080, 8082)), 3, "");
        check(None, 3, "");
        check(
            Some((8080, 8080)),
            2,
            "service `web`: 2 containers cannot all publish 80/tcp on port 8080/tcp\n\
             Publish any free port (\"80\") or a range (\"8080-8081:80\") in `ports:` of `web`, or run one container.",
        );
        check(
            Some((65535, 65535)),
            2,
            "service `web`: 2 containers cannot all publish 80/tcp on port 65535/tcp\n\
             Publish any free port (\"80\") in `ports:` of `web`, or run one container.",
        );
    }
}
