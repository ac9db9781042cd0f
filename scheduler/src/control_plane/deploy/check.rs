//! Validates a deployment before anything changes: dependency cycles, missing resources, conflicts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use wharfie_model::container::{
    ContainerSpec, NamespaceMode, NetworkMode, Protocol, PublishMode, PublishedPort, Sibling,
};
use wharfie_model::content_template::may_become;
use wharfie_model::dependency::{DependencyGraph, shared_with};
use wharfie_model::http_route::{HttpRoute, INGRESS_PORTS};
use wharfie_model::id::NodeId;
use wharfie_model::service::{Service, ServiceMode, ServiceSpec};
use wharfie_model::stack::Stack;
use wharfie_model::task::DesiredState;

use crate::control_plane::command::{DeployOptions, Orphans, Start};
use crate::control_plane::deploy::is_orphan;
use crate::control_plane::error::{CommandError, ExternalResource};
use crate::control_plane::resource::{self, ContentKind};
use crate::control_plane::services::is_up;
use crate::reconcile::slot;
use crate::state::State;

pub(super) fn check(
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
    options: &DeployOptions,
) -> Result<(), CommandError> {
    // The file's services replace existing services with the same name, and an orphan gives up
    // whatever another service needs: it may be the same service under its former name.
    let is_replaced = |service: &Service| {
        let is_removed =
            || options.orphans == Orphans::Remove && is_orphan(service, stack, options);
        service.stack.as_deref() == Some(stack.name.as_str())
            && !service.is_standalone()
            && (selected.contains(&service.spec.name) || is_removed())
    };
    cycles(state, stack, selected)?;
    external(state, stack, selected)?;
    ambiguous_names(state, stack)?;
    super::storage::check(state, stack, selected)?;
    joined(state, stack, selected)?;
    shared_services(state, stack, selected, options.start)?;
    names(state, stack, selected, &is_replaced)?;
    ports(state, stack, selected, &is_replaced)?;
    routes(state, services(stack, selected), &is_replaced)
}

/// Final names of the resources that the selected services use.
pub(in crate::control_plane) struct Used {
    pub(in crate::control_plane) networks: BTreeSet<String>,
    pub(in crate::control_plane) volumes: BTreeSet<String>,
    pub(in crate::control_plane) secrets: BTreeSet<String>,
    pub(in crate::control_plane) configs: BTreeSet<String>,
}

impl Used {
    pub(in crate::control_plane) fn by(stack: &Stack, selected: &BTreeSet<String>) -> Self {
        let mut used = Self {
            networks: BTreeSet::new(),
            volumes: BTreeSet::new(),
            secrets: BTreeSet::new(),
            configs: BTreeSet::new(),
        };
        for spec in services(stack, selected) {
            let container = &spec.container;
            used.networks.extend(networks(container));
            used.volumes
                .extend(container.named_volumes().map(str::to_owned));
            used.secrets
                .extend(container.secrets.iter().map(|grant| grant.source.clone()));
            let of_routes = spec.routes.iter().flat_map(HttpRoute::secrets);
            used.secrets.extend(of_routes.cloned());
            used.configs.extend(container.config_names().cloned());
        }
        used
    }

    /// Returns all of the stack's resources, whether or not a service uses them.
    pub(super) fn all(stack: &Stack) -> Self {
        Self {
            networks: stack
                .networks
                .values()
                .map(|spec| spec.name.clone())
                .collect(),
            volumes: stack
                .volumes
                .values()
                .map(|spec| spec.name.clone())
                .collect(),
            secrets: stack
                .secrets
                .values()
                .map(|spec| spec.name.clone())
                .collect(),
            configs: stack
                .configs
                .values()
                .map(|spec| spec.name.clone())
                .collect(),
        }
    }
}

fn services<'a>(
    stack: &'a Stack,
    selected: &'a BTreeSet<String>,
) -> impl Iterator<Item = &'a ServiceSpec> {
    let chosen = |(name, spec): (&String, &'a ServiceSpec)| selected.contains(name).then_some(spec);
    stack.services.iter().filter_map(chosen)
}

fn networks(container: &ContainerSpec) -> Vec<String> {
    match &container.network {
        NetworkMode::Attached(list) => list.iter().map(|request| request.network.clone()).collect(),
        NetworkMode::Host
        | NetworkMode::None
        | NetworkMode::Container(_)
        | NetworkMode::Service(_) => Vec::new(),
    }
}

/// Checks for dependency cycles, including services that are not being deployed: a partial
/// deployment must not create a cycle.
fn cycles(state: &State, stack: &Stack, selected: &BTreeSet<String>) -> Result<(), CommandError> {
    let kept = state
        .stack_services(&stack.name)
        .map(|service| &*service.spec)
        .filter(|spec| !selected.contains(&spec.name));
    let graph = DependencyGraph::new(services(stack, selected).chain(kept));
    graph.start_order().map(drop).map_err(CommandError::Cycle)
}

/// Reports all missing external resources at once, since the user has to create each.
pub(super) fn external(
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
) -> Result<(), CommandError> {
    let used = Used::by(stack, selected);
    let mut missing = Vec::new();
    let mut expect = |kind: &'static str, name: &String, exists: bool| {
        if !exists {
            missing.push(ExternalResource {
                kind: kind.into(),
                name: name.clone(),
            });
        }
    };
    for spec in stack.networks.values().filter(|spec| spec.external) {
        if used.networks.contains(&spec.name) {
            let exists = state.network_named(&spec.name).is_some();
            expect("network", &spec.name, exists);
        }
    }
    for spec in stack.volumes.values().filter(|spec| spec.external) {
        if used.volumes.contains(&spec.name) {
            expect("volume", &spec.name, state.volumes.contains_key(&spec.name));
        }
    }
    let secrets = (&stack.secrets, &used.secrets, &state.secrets);
    let configs = (&stack.configs, &used.configs, &state.configs);
    for (kind, (specs, used, known)) in [
        (ContentKind::Secret, secrets),
        (ContentKind::Config, configs),
    ] {
        for spec in specs.values().filter(|spec| spec.external) {
            if used.contains(&spec.name) {
                expect(kind.as_str(), &spec.name, known.contains_key(&spec.name));
            }
        }
    }
    if missing.is_empty() {
        Ok(())
    } else {
        Err(CommandError::MissingExternal { missing })
    }
}

/// Checks that no other stack has taken a default name: `shop_db_data` is `data` of `shop_db`, and `db_data` of `shop`.
/// The two would share it by accident, or because a deployer with a scope has planned that.
fn ambiguous_names(state: &State, stack: &Stack) -> Result<(), CommandError> {
    let fits = |name: &str, stack: &str| {
        (name.strip_prefix(stack)).is_some_and(|rest| rest.starts_with('_'))
    };
    let templates = (stack.services.values()).flat_map(|it| it.volume_templates.values());
    let volumes = Vec::from_iter(stack.volumes.values().chain(templates));
    let has_volume = |name: &String| {
        (volumes.iter()).any(|it| !it.external && (it.name == *name || may_become(&it.name, name)))
    };
    let has_network =
        |name: &String| (stack.networks.values()).any(|it| !it.external && it.name == *name);
    let known_volumes = (state.volumes.values()).map(|it| (&it.spec.name, &it.stack));
    let known_networks = (state.networks.values()).map(|it| (&it.spec.name, &it.stack));
    let declared = (known_volumes.filter(|(name, _)| has_volume(name)))
        .chain(known_networks.filter(|(name, _)| has_network(name)));
    for (name, owner) in declared {
        if let Some(owner) = owner.as_ref().filter(|owner| **owner != stack.name)
            && fits(name, owner)
            && fits(name, &stack.name)
        {
            let (name, owner) = (name.clone(), owner.clone());
            return Err(CommandError::AmbiguousName { name, owner });
        }
    }
    Ok(())
}

/// Checks that containers outside the file whose namespaces or volumes are shared exist.
fn joined(state: &State, stack: &Stack, selected: &BTreeSet<String>) -> Result<(), CommandError> {
    for spec in services(stack, selected) {
        let container = &spec.container;
        let network = match &container.network {
            NetworkMode::Container(name) => Some(name),
            NetworkMode::Attached(_)
            | NetworkMode::Host
            | NetworkMode::None
            | NetworkMode::Service(_) => None,
        };
        let modes = [
            &container.pid,
            &container.ipc,
            &container.uts,
            &container.cgroup,
        ];
        let namespaces = modes.into_iter().filter_map(|mode| match mode {
            NamespaceMode::Container(name) => Some(name),
            _ => None,
        });
        let volumes = container
            .volumes_from
            .iter()
            .filter_map(|from| match &from.container {
                Sibling::Container(name) => Some(name),
                Sibling::Service(_) => None,
            });
        for name in network.into_iter().chain(namespaces).chain(volumes) {
            let is_of_file =
                services(stack, selected).any(|other| other.container_name.as_ref() == Some(name));
            if !is_of_file && slot::joined(state, name).is_none() {
                let container = name.clone();
                return Err(CommandError::UnknownContainer { container });
            }
        }
    }
    Ok(())
}

/// Checks that a service whose namespaces or volumes are shared has a container, unless it is being
/// deployed. To share a namespace, the container must be running.
fn shared_services(
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
    start: Start,
) -> Result<(), CommandError> {
    let has_container = |name: &str| {
        let owner = state.service_named(&stack.name, name);
        owner.is_some_and(|owner| {
            let mut tasks = state.slots(&owner.id).values();
            owner.removal.is_none() && tasks.any(|task| task.desired != DesiredState::Remove)
        })
    };
    let runs = |name: &str| {
        let owner = state.service_named(&stack.name, name);
        owner.is_some_and(|owner| state.service_tasks(&owner.id).any(|task| is_up(task)))
    };
    for spec in services(stack, selected) {
        for (kind, owner) in shared_with(spec) {
            if !selected.contains(owner) && !has_container(owner) {
                return Err(CommandError::SharedServiceMissing {
                    service: spec.name.clone(),
                    kind: kind.into(),
                    owner: owner.to_owned(),
                });
            }
            if start == Start::Now && kind != "volumes" && !selected.contains(owner) && !runs(owner)
            {
                return Err(CommandError::SharedServiceStopped {
                    service: spec.name.clone(),
                    kind: kind.into(),
                    owner: owner.to_owned(),
                });
            }
        }
    }
    Ok(())
}

/// Checks that each fixed container name is unique in the file and not used by another container.
fn names(
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
    is_replaced: &dyn Fn(&Service) -> bool,
) -> Result<(), CommandError> {
    let mut names: BTreeMap<&str, &str> = BTreeMap::new();
    for spec in services(stack, selected) {
        let Some(name) = &spec.container_name else {
            check_generated_names(state, &stack.name, spec)?;
            continue;
        };
        if let Some(other) = names.insert(name, &spec.name) {
            return Err(CommandError::NameTaken {
                name: name.clone(),
                holder: format!("service `{other}`"),
            });
        }
        // Another service of the file may keep its containers.
        let is_successor = |holder: &Service| {
            let former = &holder.spec.name;
            is_replaced(holder) && (*former == spec.name || !stack.services.contains_key(former))
        };
        let holder = resource::name_holder(state, name);
        if let Some(holder) = holder.filter(|holder| !is_successor(holder)) {
            return Err(CommandError::NameTaken {
                name: name.clone(),
                holder: holder.to_string(),
            });
        }
    }
    Ok(())
}

/// Checks that no other stack and no standalone container has a name that the service will generate,
/// as the containers of a project started by Docker Compose do.
pub(super) fn check_generated_names(
    state: &State,
    stack: &str,
    spec: &ServiceSpec,
) -> Result<(), CommandError> {
    let prefix = format!("{stack}-{}-", spec.name);
    let is_foreign = |other: &&Arc<Service>| {
        other.removal.is_none() && other.stack.as_ref().is_some_and(|it| it != stack)
    };
    // Any number counts, because the autoscaler does not ask.
    for other in state.services.values().filter(is_foreign) {
        let name = other.container_name(1);
        let number = name.strip_prefix(&prefix);
        if spec.container_name.is_none() && number.is_some_and(|it| it.parse::<u32>().is_ok()) {
            let holder = other.to_string();
            return Err(CommandError::NameTaken { name, holder });
        }
    }
    let slots = match spec.mode {
        // Each run gets the next number.
        _ if spec.schedule.is_some() => u32::MAX,
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { completions, .. } => completions,
        ServiceMode::Global | ServiceMode::GlobalJob | ServiceMode::Standalone { .. } => u32::MAX,
    };
    let mut standalone = (state.services.values())
        .filter(|service| service.is_standalone() && service.removal.is_none())
        .filter_map(|service| Some((service, service.spec.container_name.as_ref()?)));
    let taken = standalone.find(|(_, name)| {
        let number = name.strip_prefix(&prefix);
        number.is_some_and(|number| number.parse().is_ok_and(|slot: u32| slot <= slots))
    });
    match taken {
        Some((holder, name)) => Err(CommandError::NameTaken {
            name: name.clone(),
            holder: if holder.is_from_docker_compose() {
                format!(
                    "{holder}, which was created by Docker Compose: take it over with `wharfie up`"
                )
            } else {
                holder.to_string()
            },
        }),
        None => Ok(()),
    }
}

/// Checks that each fixed host port is unique in the file and not used by another running service.
/// Placement keeps containers with the same host-mode port on different nodes.
fn ports(
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
    is_replaced: &dyn Fn(&Service) -> bool,
) -> Result<(), CommandError> {
    let mut wanted: Vec<(&PublishedPort, &str)> = Vec::new();
    for spec in services(stack, selected) {
        let me = format!("service `{}`", spec.name);
        for port in &spec.container.ports {
            for (other, holder) in &wanted {
                if *holder != spec.name && collide(port, other) && !fit_apart(state, port, other) {
                    return Err(taken(port, format!("service `{holder}`"), me));
                }
            }
        }
        port_holders(state, &spec.container.ports, None, is_replaced)
            .map_or(Ok(()), |(port, holder)| {
                Err(taken(&port, holder.to_string(), me))
            })?;
        wanted.extend(
            spec.container
                .ports
                .iter()
                .map(|port| (port, spec.name.as_str())),
        );
    }
    Ok(())
}

/// Checks that each domain and path routes to only one service, and that the ports of the HTTP
/// ingress are not published.
fn routes<'a>(
    state: &State,
    wanted: impl IntoIterator<Item = &'a ServiceSpec>,
    is_replaced: &dyn Fn(&Service) -> bool,
) -> Result<(), CommandError> {
    let others = state.services.values().filter(|service| {
        service.removal.is_none() && !service.is_standalone() && !is_replaced(service)
    });
    let others: Vec<(&ServiceSpec, String)> = others
        .map(|service| (&*service.spec, service.to_string()))
        .collect();
    let mut known: BTreeMap<(&str, &str), &str> = BTreeMap::new();
    for (spec, name) in &others {
        let routes = spec.routes.iter();
        known.extend(
            routes.map(|route| ((route.host.as_str(), route.path.as_str()), name.as_str())),
        );
    }
    let wanted: Vec<(&ServiceSpec, String)> = (wanted.into_iter())
        .map(|spec| (spec, format!("service `{}`", spec.name)))
        .collect();
    for (spec, name) in &wanted {
        for route in &spec.routes {
            if let Some(holder) = known.insert((&route.host, &route.path), name) {
                return Err(CommandError::RouteTaken {
                    host: route.host.clone(),
                    path: route.path.clone(),
                    holder: holder.to_owned(),
                    wanted_by: name.clone(),
                });
            }
        }
    }
    check_passthrough(&wanted, &others)?;
    if let Some(of_ui) = crate::state::ingress::ui_route(state) {
        for (spec, name) in &wanted {
            leaves_room_for_ui(&of_ui.host, spec, name, true)?;
        }
    }
    let publishes_ingress_port = |(spec, name): &(&ServiceSpec, String)| {
        let mut ports = spec.container.ports.iter();
        let port = ports.find_map(ingress_port_of)?;
        Some((port, name.clone()))
    };
    let routed = |list: &[(&ServiceSpec, String)]| {
        let mut services = list.iter();
        let found = services.find(|(spec, _)| !spec.routes.is_empty());
        found.map(|(_, name)| format!("the HTTP ingress for {name}"))
    };
    let published = wanted.iter().find_map(publishes_ingress_port);
    if let Some((port, wanted_by)) = published
        && let Some(holder) = routed(&wanted).or_else(|| routed(&others))
    {
        return Err(CommandError::PortTaken {
            port,
            protocol: Protocol::Tcp.as_str().into(),
            holder,
            wanted_by,
        });
    }
    if let Some(wanted_by) = routed(&wanted) {
        let active = state.services.values().filter(|service| {
            service.removal.is_none()
                && !is_replaced(service)
                && !slot::active(state, service).is_empty()
        });
        for service in active {
            let mut ports = service.spec.container.ports.iter();
            if let Some(port) = ports.find_map(ingress_port_of) {
                return Err(CommandError::PortTaken {
                    port,
                    protocol: Protocol::Tcp.as_str().into(),
                    holder: service.to_string(),
                    wanted_by,
                });
            }
        }
    }
    Ok(())
}

/// Checks that a service uses neither the domain of the web UI nor the ports of the ingress. `is_new` says which of the two
/// comes second.
pub(in crate::control_plane) fn leaves_room_for_ui(
    domain: &str,
    spec: &ServiceSpec,
    name: &str,
    is_new: bool,
) -> Result<(), CommandError> {
    let (service, ui) = (name.to_owned(), "the web UI".to_owned());
    let (holder, wanted_by) = if is_new { (ui, service) } else { (service, ui) };
    if spec.routes.iter().any(|route| route.host == domain) {
        return Err(CommandError::RouteTaken {
            host: domain.to_owned(),
            path: "/".to_owned(),
            holder,
            wanted_by,
        });
    }
    match spec.container.ports.iter().find_map(ingress_port_of) {
        Some(port) => Err(CommandError::PortTaken {
            port,
            protocol: Protocol::Tcp.as_str().into(),
            holder,
            wanted_by,
        }),
        None => Ok(()),
    }
}

/// Checks that no other service has a path in a domain whose TLS is passed through.
fn check_passthrough(
    wanted: &[(&ServiceSpec, String)],
    others: &[(&ServiceSpec, String)],
) -> Result<(), CommandError> {
    let mut holders: BTreeMap<&str, (&HttpRoute, &String)> = BTreeMap::new();
    for (index, (spec, name)) in others.iter().chain(wanted).enumerate() {
        for route in &spec.routes {
            let (first, holder) = *holders.entry(&route.host).or_insert((route, name));
            if index >= others.len() && first.rules.passthrough != route.rules.passthrough {
                return Err(CommandError::RouteTaken {
                    host: first.host.clone(),
                    path: first.path.clone(),
                    holder: holder.clone(),
                    wanted_by: name.clone(),
                });
            }
        }
    }
    Ok(())
}

/// Returns the port if the HTTP ingress needs it for itself.
fn ingress_port_of(port: &PublishedPort) -> Option<u16> {
    let (first, last) = port.published?;
    let is_taken =
        first == last && port.protocol == Protocol::Tcp && INGRESS_PORTS.contains(&first);
    is_taken.then_some(first)
}

fn taken(port: &PublishedPort, holder: String, wanted_by: String) -> CommandError {
    CommandError::PortTaken {
        port: port.published.map_or(0, |(first, _)| first),
        protocol: port.protocol.as_str().into(),
        holder,
        wanted_by,
    }
}

/// Refuses to start a container if a running one publishes the same ports.
pub(in crate::control_plane) fn ports_are_free(
    state: &State,
    me: &Service,
) -> Result<(), CommandError> {
    let is_own = |service: &Service| service.id == me.id;
    // A standalone container cannot move to another node.
    let last = state.service_tasks(&me.id).next_back();
    let node = last.and_then(|task| task.node.as_ref());
    let node = node.filter(|_| me.is_standalone());
    match port_holders(state, &me.spec.container.ports, node, is_own) {
        None => Ok(()),
        Some((port, holder)) => {
            let holder = holder.to_string();
            Err(taken(&port, holder, me.to_string()))
        }
    }
}

/// Rejects a restored definition that forms a dependency cycle with the other services, or whose
/// ports, routes or container name another service has since taken.
pub(in crate::control_plane) fn rollback_is_possible(
    state: &State,
    me: &Service,
) -> Result<(), CommandError> {
    let services = me
        .stack
        .iter()
        .flat_map(|stack| state.stack_services(stack));
    let graph = DependencyGraph::new(services.map(|service| &*service.spec));
    graph.start_order().map_err(CommandError::Cycle)?;
    super::check_container_name_replicas(&me.spec)?;
    if let (Some(stack), None) = (&me.stack, &me.spec.container_name) {
        check_generated_names(state, stack, &me.spec)?;
    }
    if !slot::active(state, me).is_empty() {
        ports_are_free(state, me)?;
    }
    if let Some(name) = &me.spec.container_name {
        let has_name = |other: &&Arc<Service>| {
            other.id != me.id
                && other.removal.is_none()
                && other.spec.container_name.as_ref() == Some(name)
        };
        if let Some(holder) = state.services.values().find(has_name) {
            let (name, holder) = (name.clone(), holder.to_string());
            return Err(CommandError::NameTaken { name, holder });
        }
    }
    routes(state, [&*me.spec], &|service| service.id == me.id)
}

/// Returns the first service, other than `is_own`, that uses one of the ports. `node` is set if the
/// ports are needed on that node.
fn port_holders<'a>(
    state: &'a State,
    ports: &[PublishedPort],
    node: Option<&NodeId>,
    is_own: impl Fn(&Service) -> bool,
) -> Option<(PublishedPort, &'a Service)> {
    if ports.is_empty() {
        return None;
    }
    let others = state.services.values().filter(|service| {
        !is_own(service) && service.removal.is_none() && !slot::active(state, service).is_empty()
    });
    for service in others {
        let is_on_node = || {
            let mut tasks = state.service_tasks(&service.id);
            node.is_some() && tasks.any(|task| slot::is_live(task) && task.node.as_ref() == node)
        };
        for other in &service.spec.container.ports {
            let conflicts = |port: &&PublishedPort| {
                collide(port, other) && (!fit_apart(state, port, other) || is_on_node())
            };
            if let Some(port) = ports.iter().find(conflicts) {
                // A service whose containers have all exited uses no ports.
                let mut tasks = state.service_tasks(&service.id).peekable();
                if tasks.peek().is_none() || tasks.any(|task| !task.status.state.is_terminal()) {
                    return Some((port.clone(), service));
                }
            }
        }
    }
    None
}

/// Returns whether the ports can coexist: each is bound only on its container's node, and there is
/// more than one node.
fn fit_apart(state: &State, one: &PublishedPort, other: &PublishedPort) -> bool {
    one.mode == PublishMode::Host && other.mode == PublishMode::Host && state.nodes.len() > 1
}

/// Returns whether both publish the same single port. A range leaves other ports to choose from.
fn collide(one: &PublishedPort, other: &PublishedPort) -> bool {
    let single = |port: &PublishedPort| port.published.filter(|(first, last)| first == last);
    let (Some(first), Some(second)) = (single(one), single(other)) else {
        return false;
    };
    let everywhere = |ip: &Option<IpAddr>| ip.is_none_or(|ip| ip.is_unspecified());
    first == second
        && one.protocol == other.protocol
        && (everywhere(&one.host_ip) || everywhere(&other.host_ip) || one.host_ip == other.host_ip)
}
