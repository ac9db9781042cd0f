//! Warns about changes that may leave clients without a container, whatever the update order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::node::NodeState;
use wharfie_model::service::{Service, ServiceMode, ServiceSpec, UpdateOrder};
use wharfie_model::task::{Task, TaskState};

use super::{Plan, loses_network};
use crate::assignment::assigned_rules;
use crate::reconcile::{rollout, slot};
use crate::state::State;
use crate::state::ingress::is_ingress_node;

/// `service` is the row after the command.
pub(super) fn of(before: &State, commanded: &State, service: &Service) -> Vec<String> {
    let mut warnings = handovers(before, commanded, service);
    warnings.extend(moved_names(before, commanded, service));
    warnings.extend(separated(before, commanded, service));
    warnings.extend(lost_address(before, commanded, service));
    warnings.extend(conflicting_labels(before, service));
    warnings.extend(silent_nodes(before, service));
    warnings.extend(outdated_rules(before, commanded, service));
    warnings.extend(scale_down(before, service));
    warnings.extend(no_node(before, commanded, service));
    warnings
}

/// Marks the replacements that interrupt clients whatever their order: a port or a domain moves to
/// another service, a service leaves a network, or a network is replaced.
pub(super) fn mark_interruptions(plan: &mut Plan, before: &State, commanded: &State) {
    for service in &mut plan.services {
        let row = commanded.service_named(&plan.stack, &service.name);
        if let (Some(how), Some(row)) = (&mut service.replacement, row) {
            let has_downtime = !handovers(before, commanded, row).is_empty()
                || separated(before, commanded, row).is_some()
                || lost_address(before, commanded, row).is_some()
                || conflicting_labels(before, row).is_some();
            how.interrupts |= has_downtime;
            how.clients_wait &= !has_downtime;
            if loses_network(before, commanded, row) {
                how.clients_wait = false;
                how.order = UpdateOrder::StopFirst;
                how.interrupts = true;
                how.reason = Some("its network is replaced".to_owned());
            }
            let refusal = || missing_queue(before).or_else(|| behind_traefik(row));
            if let Some(warning) = how.clients_wait.then(refusal).flatten() {
                how.clients_wait = false;
                service.warnings.push(warning);
            }
        }
    }
}

/// Warns if a node would refuse the connections that should wait.
fn missing_queue(state: &State) -> Option<String> {
    let mut ready = (state.nodes.values()).filter(|node| node.state() == NodeState::Ready);
    ready.find_map(|node| {
        let (name, error) = (node.name(), node.health.host.queue_error.as_ref()?);
        Some(format!(
            "{name} refuses new connections while the container is replaced: {error}; install the kernel modules \
             nfnetlink_queue and nft_queue there, and restart its agent"
        ))
    })
}

/// Traefik 3.7 drops a router as soon as none of its containers runs, so no connection reaches a queue.
fn behind_traefik(service: &Service) -> Option<String> {
    let warning = "Traefik answers 404 while no container runs; with `x-wharfie.ingress` instead of its labels, requests wait";
    (!traefik_objects(&service.spec).is_empty()).then(|| warning.to_owned())
}

/// Warns about the ports and domains that a service passes on to another one. Their updates do not
/// wait for each other.
fn handovers(before: &State, commanded: &State, service: &Service) -> Vec<String> {
    let (Some(old), Some(stack)) = (before.service(&service.id), &service.stack) else {
        return Vec::new();
    };
    let mut dropped = entrances(&old.spec);
    if service.removal.is_none() {
        dropped = &dropped - &entrances(&service.spec);
    }
    let serves = || (before.service_tasks(&old.id)).any(|task| slot::takes_requests(before, task));
    if dropped.is_empty() || !serves() {
        return Vec::new();
    }
    let mut warnings = Vec::new();
    for other in commanded.stack_services(stack) {
        let is_kept = (before.service(&other.id)).is_some_and(|old| old.version == other.version);
        if other.removal.is_none() && !is_kept {
            let name = &other.spec.name;
            warnings.extend(entrances(&other.spec).intersection(&dropped).map(|entrance| {
                format!("{entrance} moves to {name}, and may be unavailable until the new containers of {name} are healthy")
            }));
        }
    }
    warnings
}

/// Warns about the DNS names that a service passes on to another one, which has another address.
fn moved_names(before: &State, commanded: &State, service: &Service) -> BTreeSet<String> {
    let (Some(old), Some(stack)) = (before.service(&service.id), &service.stack) else {
        return BTreeSet::new();
    };
    let mut dropped = dns_names(old);
    if service.removal.is_none() {
        dropped = &dropped - &dns_names(service);
    }
    if dropped.is_empty() || !before.service_tasks(&old.id).any(|it| slot::is_serving(it)) {
        return BTreeSet::new();
    }
    let mut warnings = BTreeSet::new();
    for other in (commanded.stack_services(stack)).filter(|other| other.removal.is_none()) {
        warnings.extend(dns_names(other).intersection(&dropped).map(|(_, name)| {
            format!(
                "the name {name} moves to {}, which has another address: restart the clients that resolve it only once, such as nginx",
                other.spec.name
            )
        }));
    }
    warnings
}

/// Returns a service's name and aliases, each after its network.
fn dns_names(service: &Service) -> BTreeSet<(&str, &str)> {
    let requests = service.spec.container.requested_networks().iter();
    requests
        .flat_map(|request| {
            let names = request.aliases.iter().chain([&service.spec.name]);
            names.map(|name| (request.network.as_str(), name.as_str()))
        })
        .collect()
}

/// Warns if a service moves to another network along with others. They are updated one after the
/// other, so old and new containers cannot reach each other in between.
fn separated(before: &State, commanded: &State, service: &Service) -> Option<String> {
    let old = serving(before, service).filter(|old| old.version != service.version)?;
    let is_cut_off = |peer: &Service| {
        serving(before, peer).is_some_and(|old_peer| {
            share_network(old, old_peer)
                && share_network(service, peer)
                && !share_network(service, old_peer)
        })
    };
    let peers: Vec<&str> = (commanded.stack_services(service.stack.as_deref()?))
        .filter(|peer| peer.id != service.id && is_cut_off(peer))
        .map(|peer| peer.spec.name.as_str())
        .collect();
    (!peers.is_empty()).then(|| {
        format!(
            "its new containers share no network with the old containers of {}; to avoid downtime, add the new network first, then remove the old one from the clients, and then from the servers",
            peers.join(", ")
        )
    })
}

/// Warns if a service leaves one of several networks that it shares with a possible client. That
/// client may have resolved its name to the address on this network.
fn lost_address(before: &State, commanded: &State, service: &Service) -> Option<String> {
    let left = &networks(serving(before, service)?) - &networks(service);
    if left.is_empty() {
        return None;
    }
    let may_hold_address = |peer: &Service| {
        !service.spec.depends_on.contains_key(&peer.spec.name)
            && serving(before, peer).is_some_and(|old_peer| {
                !networks(old_peer).is_disjoint(&left) && share_network(service, old_peer)
            })
    };
    let peers: Vec<&str> = (commanded.stack_services(service.stack.as_deref()?))
        .filter(|peer| peer.id != service.id && may_hold_address(peer))
        .map(|peer| peer.spec.name.as_str())
        .collect();
    (!peers.is_empty()).then(|| {
        format!(
            "it loses its address on {}, which {} may keep using until restarted; to avoid downtime, remove a network from the clients first",
            Vec::from_iter(left).join(", "),
            peers.join(", ")
        )
    })
}

/// Warns if old and new containers that run side by side define a Traefik router, service or middleware differently.
/// Traefik 3.7 then drops it for both.
fn conflicting_labels(before: &State, service: &Service) -> Option<String> {
    let old = serving(before, service).filter(|old| old.version != service.version)?;
    let is_alone = service.spec.mode == ServiceMode::Replicated { replicas: 1 }
        && rollout::update_order(service) == UpdateOrder::StopFirst;
    let (old, new) = (traefik_objects(&old.spec), traefik_objects(&service.spec));
    let (name, _) = (new.iter().filter(|_| !is_alone))
        .find(|(name, labels)| old.get(*name).is_some_and(|known| known != *labels))?;
    Some(format!(
        "its old and new containers define `{name}` differently, so Traefik drops that until the update has finished; to avoid downtime, give the changed one a new name"
    ))
}

/// Groups labels such as `traefik.http.routers.app.rule` by their first four parts.
fn traefik_objects(spec: &ServiceSpec) -> BTreeMap<&str, Vec<(&String, &String)>> {
    let mut objects: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (key, value) in &spec.container.labels {
        if key.starts_with("traefik.")
            && let Some((end, _)) = key.match_indices('.').nth(3)
        {
            let (name, _) = key.split_at(end);
            objects.entry(name).or_default().push((key, value));
        }
    }
    objects
}

/// Returns a service as it was before the command, if it was serving and is not being removed.
fn serving<'a>(before: &'a State, new: &Service) -> Option<&'a Service> {
    let old: &Service = before.service(&new.id)?;
    let mut tasks = before.service_tasks(&new.id);
    (new.removal.is_none() && tasks.any(|task| slot::is_serving(task))).then_some(old)
}

/// Warns about the nodes that do not learn of an update. Without its daemon, or behind a partition,
/// a node keeps forwarding requests by its last rules.
fn silent_nodes(before: &State, service: &Service) -> Option<String> {
    let old = before.service(&service.id)?;
    let is_replaced = |task: &Arc<Task>| {
        slot::takes_requests(before, task)
            && (old.version != service.version
                || old.spec.mode != service.spec.mode
                    && !slot::is_wanted(before, service, task.slot))
    };
    before
        .service_tasks(&old.id)
        .find(|task| is_replaced(task))?;
    let is_client = |task: &Arc<Task>| {
        task.status.state == TaskState::Running
            && (before.service_of(task)).is_some_and(|it| it.id != old.id && share_network(it, old))
    };
    let is_published = !entrances(&old.spec).is_empty();
    let names: Vec<&str> = (before.nodes.values())
        .filter(|node| node.state() != NodeState::Ready)
        .filter(|node| is_published || before.node_tasks(&node.id).any(is_client))
        .map(|node| node.name())
        .collect();
    (!names.is_empty()).then(|| {
        format!(
            "requests through unresponsive nodes ({}) still go to the old containers, and may fail until those nodes return",
            names.join(", ")
        )
    })
}

/// Warns about the ingress nodes that do not learn of a changed route, rule or password.
fn outdated_rules(before: &State, commanded: &State, service: &Service) -> Option<String> {
    let silent = (before.nodes.values())
        .filter(|node| node.state() != NodeState::Ready && is_ingress_node(before, &node.id));
    let names = Vec::from_iter(silent.map(|node| node.name()));
    let old = before.service(&service.id).filter(|_| !names.is_empty())?;
    let is_changed = |route| {
        !service.spec.routes.contains(route)
            || assigned_rules(before, old, route) != assigned_rules(commanded, service, route)
    };
    let is_extended = service.spec.routes.len() > old.spec.routes.len();
    (is_extended || old.spec.routes.iter().any(is_changed)).then(|| {
        format!(
            "unresponsive nodes ({}) keep the previous routes, rules and passwords until they return",
            names.join(", ")
        )
    })
}

fn share_network(one: &Service, other: &Service) -> bool {
    !networks(one).is_disjoint(&networks(other))
}

fn networks(service: &Service) -> BTreeSet<&str> {
    let requests = service.spec.container.requested_networks().iter();
    requests.map(|request| request.network.as_str()).collect()
}

/// Names the host ports and the domains of a definition.
fn entrances(spec: &ServiceSpec) -> BTreeSet<String> {
    let ports = (spec.container.ports.iter()).filter_map(|port| {
        Some(format!(
            "port {}/{}",
            port.ingress_port()?,
            port.protocol.as_str()
        ))
    });
    let routes = (spec.routes.iter()).map(|route| format!("{}{}", route.host, route.path));
    ports.chain(routes).collect()
}

fn no_node(before: &State, commanded: &State, service: &Service) -> Option<String> {
    let old = before.service(&service.id)?;
    let loses_all = service.spec.mode == ServiceMode::Global
        && !service.is_scheduled()
        && slot::layout(commanded, service).is_empty()
        && !slot::layout(before, old).is_empty();
    loses_all.then(|| "no node is eligible, so all of its containers are removed".to_owned())
}

fn scale_down(before: &State, service: &Service) -> Option<String> {
    let ServiceMode::Replicated {
        replicas: replicas @ 1..,
    } = service.spec.mode
    else {
        return None;
    };
    before
        .service(&service.id)
        .filter(|old| !old.is_scheduled() && !service.is_scheduled())?;
    let serving =
        (before.service_tasks(&service.id)).filter(|task| slot::takes_requests(before, task));
    let first = serving.map(|task| task.slot).min()?;
    (first > replicas).then(|| {
        "the scale-down removes all of its serving containers: the replicas with the lowest numbers remain, and none of them is serving now".to_owned()
    })
}
