//! Commands that create and remove networks, volumes, secrets and configs.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use wharfie_model::content::{ContentSpec, StoredContent, current_name};
use wharfie_model::http_route::HttpRoute;
use wharfie_model::id::NetworkId;
use wharfie_model::lease::Leases;
use wharfie_model::network::{Ipv6Subnet, Network, NetworkSpec};
use wharfie_model::service::{PROJECT_LABEL, STACK_LABEL, Service};
use wharfie_model::task::DesiredState;
use wharfie_model::volume::{Volume, VolumeSpec};

use super::command::Reply;
use crate::control_plane::error::CommandError;
use crate::control_plane::{former_content, network_replacement};
use crate::reconcile::allocate::subnet;
use crate::reconcile::{network_users, own_volumes, slot};
use crate::state::{Change, Draft, State, Table};

/// The default container network, named as in Docker.
pub(super) const BRIDGE: &str = "bridge";
/// Names that are network modes, not networks.
const MODES: [&str; 3] = ["host", "none", "default"];

/// The kind of a stored content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContentKind {
    Secret,
    Config,
}

impl ContentKind {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }

    pub(super) fn all(self, state: &State) -> &Table<String, StoredContent> {
        match self {
            Self::Secret => &state.secrets,
            Self::Config => &state.configs,
        }
    }

    fn get(self, state: &State, name: &str) -> Option<Arc<StoredContent>> {
        self.all(state).get(name).cloned()
    }

    pub(super) fn set(self, content: StoredContent) -> Change {
        match self {
            Self::Secret => Change::SetSecret(Arc::new(content)),
            Self::Config => Change::SetConfig(Arc::new(content)),
        }
    }

    pub(super) fn remove(self, name: String) -> Change {
        match self {
            Self::Secret => Change::RemoveSecret(name),
            Self::Config => Change::RemoveConfig(name),
        }
    }

    fn is_granted(self, service: &Service, name: &str) -> bool {
        let container = &service.spec.container;
        let names: Vec<&String> = match self {
            Self::Secret => container.secret_names().collect(),
            Self::Config => container.config_names().collect(),
        };
        let mut of_routes = service.spec.routes.iter().flat_map(HttpRoute::secrets);
        names.iter().any(|known| current_name(known) == name)
            || self == Self::Secret && of_routes.any(|secret| secret == name)
    }
}

/// Creates the default network with the first node.
pub(super) fn ensure_bridge(draft: &mut Draft<'_>) -> Result<(), CommandError> {
    if draft.state().network_named(BRIDGE).is_none() {
        let spec = NetworkSpec {
            name: BRIDGE.to_owned(),
            subnet: subnet::choose_for_bridge(draft.state()),
            ..NetworkSpec::default()
        };
        add_network(draft, None, spec)?;
    }
    Ok(())
}

/// Returns the service that has, or will have, a container with this name.
pub(super) fn name_holder<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Service>> {
    let fixed = state.services.values().find(|service| {
        service.removal.is_none()
            && service.spec.container_name.as_deref() == Some(name)
            && slot::has_containers(state, service)
    });
    fixed.or_else(|| {
        let tasks = state.tasks.values();
        tasks
            .filter(|task| task.name == name && task.desired != DesiredState::Remove)
            .filter_map(|task| state.service_of(task))
            .find(|service| service.removal.is_none())
    })
}

pub(super) fn create_network(
    draft: &mut Draft<'_>,
    spec: NetworkSpec,
) -> Result<Reply, CommandError> {
    let taken = draft.state().network_named(&spec.name).is_some();
    if taken || MODES.contains(&spec.name.as_str()) {
        return Err(CommandError::NetworkExists { network: spec.name });
    }
    // A network with one of these labels belongs to the project or stack, and is removed with it.
    let labels = &spec.labels;
    let stack = labels
        .get(PROJECT_LABEL)
        .or_else(|| labels.get(STACK_LABEL));
    let stack = stack.cloned();
    let network = add_network(draft, stack, spec)?;
    Ok(Reply::NetworkCreated {
        id: network.id.clone(),
    })
}

/// Creates a network of a stack, or replaces it if its definition has changed. Returns the difference in
/// that case.
pub(super) fn ensure_network(
    draft: &mut Draft<'_>,
    stack: &str,
    spec: &NetworkSpec,
) -> Result<Option<&'static str>, CommandError> {
    let Some(network) = draft.state().network_named(&spec.name).cloned() else {
        add_network(draft, Some(stack.to_owned()), spec.clone())?;
        return Ok(None);
    };
    // A replacement may be in progress: its successor has the latest definition.
    let latest = network.successor.as_deref().unwrap_or(&network);
    if let Some(difference) = difference(latest, spec) {
        network_replacement::replace(draft, stack, &network, spec, difference)?;
        return Ok(Some(difference));
    }
    let mut changed = (*network).clone();
    match &mut changed.successor {
        Some(successor) => successor.spec = spec.clone(),
        None => {
            changed.removing = false;
            changed.spec = spec.clone();
        }
    }
    if changed != *network {
        draft.push(Change::SetNetwork(Arc::new(changed)));
    }
    Ok(None)
}

/// Returns the first difference that cannot be applied to a network in use.
fn difference(network: &Network, spec: &NetworkSpec) -> Option<&'static str> {
    let old = &network.spec;
    let differences = [
        (old.driver != spec.driver, "its driver"),
        (old.driver_opts != spec.driver_opts, "its options"),
        (old.internal != spec.internal, "whether it is internal"),
        (old.subnet != spec.subnet, "its subnet"),
        (old.gateway != spec.gateway, "its gateway"),
        (old.ip_range != spec.ip_range, "its IP range"),
        (
            old.enable_ipv6 != spec.enable_ipv6 || old.ipv6_only != spec.ipv6_only,
            "its IP versions",
        ),
        (old.ipv6 != spec.ipv6, "its IPv6 subnet"),
    ];
    differences
        .iter()
        .find(|(differs, _)| *differs)
        .map(|(_, what)| *what)
}

fn add_network(
    draft: &mut Draft<'_>,
    stack: Option<String>,
    spec: NetworkSpec,
) -> Result<Arc<Network>, CommandError> {
    let network = Arc::new(plan_network(draft, stack, spec, None)?);
    draft.push(Change::SetNetwork(network.clone()));
    Ok(network)
}

/// Builds the row of a new network. `instead_of` is the network that it replaces.
pub(super) fn plan_network(
    draft: &mut Draft<'_>,
    stack: Option<String>,
    spec: NetworkSpec,
    instead_of: Option<&NetworkId>,
) -> Result<Network, CommandError> {
    let id = draft.network_id();
    let state = draft.state();
    let no_subnet = || CommandError::NoSubnetLeft {
        network: spec.name.clone(),
    };
    let mut ipv6 = None;
    if spec.enable_ipv6 {
        let chosen = || subnet::choose_ipv6(state, &id, &spec.name);
        let subnet = spec.ipv6.subnet.or_else(chosen).ok_or_else(no_subnet)?;
        ipv6 = Some(reserve_subnet(
            state,
            &spec,
            subnet.into(),
            spec.ipv6.gateway.map(IpAddr::V6),
            instead_of,
        )?);
    }
    let main = match ipv6.take_if(|_| spec.ipv6_only) {
        Some(only) => only,
        None => {
            let subnet = spec
                .subnet
                .or_else(|| subnet::choose(state, &spec.name))
                .ok_or_else(no_subnet)?;
            let gateway = spec.gateway.map(IpAddr::V4);
            reserve_subnet(state, &spec, subnet.into(), gateway, instead_of)?
        }
    };
    let ipv6 = ipv6.and_then(|(subnet, gateway)| match (subnet, gateway) {
        (IpNet::V6(subnet), IpAddr::V6(gateway)) => Some(Ipv6Subnet { subnet, gateway }),
        _ => None,
    });
    let (subnet, gateway) = main;
    Ok(Network {
        id,
        spec,
        stack,
        subnet,
        gateway,
        ipv6,
        vni: 0,
        node_addresses: BTreeMap::new(),
        node_addresses_ipv6: BTreeMap::new(),
        leases: Leases::default(),
        removing: false,
        successor: None,
        created_at: draft.now,
    })
}

/// Checks that no other network overlaps the subnet. Returns it with its gateway, by default its first
/// address.
fn reserve_subnet(
    state: &State,
    spec: &NetworkSpec,
    subnet: IpNet,
    gateway: Option<IpAddr>,
    instead_of: Option<&NetworkId>,
) -> Result<(IpNet, IpAddr), CommandError> {
    let subnet = subnet.trunc();
    let stays = |other: &&Arc<Network>| Some(&other.id) != instead_of;
    for other in state.networks.values().filter(stays) {
        let overlapping = |reserved: &IpNet| subnet::overlap(reserved, &subnet);
        if let Some(other_subnet) = other.reserved_subnets().find(overlapping) {
            return Err(CommandError::SubnetTaken {
                network: spec.name.clone(),
                subnet,
                other: format!("network `{}`", other.spec.name),
                other_subnet,
            });
        }
    }
    let gateway = gateway.unwrap_or_else(|| subnet::first(subnet));
    if !subnet.contains(&gateway) {
        return Err(CommandError::AddressOutside {
            address: gateway,
            network: spec.name.clone(),
            subnet,
        });
    }
    Ok((subnet, gateway))
}

/// Finds a network by name, id, or unambiguous id prefix.
pub(super) fn find_network<'a>(
    state: &'a State,
    wanted: &str,
) -> Result<&'a Arc<Network>, CommandError> {
    if let Some(network) = state.network_named(wanted) {
        return Ok(network);
    }
    let mut matches = state
        .networks
        .values()
        .filter(|network| network.id.as_str().starts_with(wanted));
    match (matches.next(), matches.next()) {
        (Some(network), None) if !wanted.is_empty() => Ok(network),
        _ => Err(CommandError::UnknownNetwork {
            network: wanted.to_owned(),
        }),
    }
}

pub(super) fn remove_network(draft: &mut Draft<'_>, wanted: &str) -> Result<Reply, CommandError> {
    let network = find_network(draft.state(), wanted)?;
    let name = network.spec.name.clone();
    if name == BRIDGE {
        return Err(CommandError::NetworkPredefined { network: name });
    }
    let id = network.id.clone();
    let users: Vec<String> = (network_users::of(draft.state(), network))
        .map(|service| service.to_string())
        .collect();
    if !users.is_empty() {
        return Err(CommandError::NetworkInUse {
            network: name,
            users,
        });
    }
    draft.push(Change::RemoveNetwork(id));
    Ok(Reply::Done)
}

/// Returns descriptions of the matching services.
fn users(state: &State, uses: impl Fn(&Service) -> bool) -> Vec<String> {
    let services = state.services.values().filter(|service| uses(service));
    services.map(|service| service.to_string()).collect()
}

/// Creates a volume. As in Docker, an existing volume with the same definition is not an error. A
/// volume with a project label belongs to that project.
pub(super) fn create_volume(
    draft: &mut Draft<'_>,
    spec: VolumeSpec,
) -> Result<Reply, CommandError> {
    let stack = spec.labels.get(PROJECT_LABEL).cloned();
    add_volume(draft, stack.as_deref(), &spec)?;
    Ok(Reply::Done)
}

pub(super) fn ensure_volume(
    draft: &mut Draft<'_>,
    stack: &str,
    spec: &VolumeSpec,
) -> Result<(), CommandError> {
    add_volume(draft, Some(stack), spec)?;
    // As with Docker Compose 5.5.1, `down -v` also removes a declared volume that existed before the project.
    let known = draft.state().volumes.get(&spec.name);
    if let Some(known) = known.filter(|known| known.stack.is_none()) {
        let mut volume = Volume::clone(known);
        volume.stack = Some(stack.to_owned());
        draft.push(Change::SetVolume(Arc::new(volume)));
    }
    // Docker Compose recreates a volume when its labels change. Here they are updated in place, and
    // the data is kept.
    let known = draft.state().volumes.get(&spec.name);
    if let Some(known) = known.filter(|known| known.stack.as_deref() == Some(stack)) {
        let mut labels = known.spec.labels.clone();
        labels.retain(|key, _| key.starts_with("com.docker."));
        labels.extend(spec.labels.clone());
        if labels != known.spec.labels {
            let mut volume = Volume::clone(known);
            volume.spec.labels = labels;
            draft.push(Change::SetVolume(Arc::new(volume)));
        }
    }
    Ok(())
}

/// Ends a stack's ownership of a volume that it now declares as external, so that `down -v` keeps
/// the volume even without the file.
pub(super) fn release_volume(draft: &mut Draft<'_>, stack: &str, name: &str) {
    let known = draft.state().volumes.get(name);
    if let Some(known) = known.filter(|known| known.stack.as_deref() == Some(stack)) {
        let mut volume = Volume::clone(known);
        volume.stack = None;
        draft.push(Change::SetVolume(Arc::new(volume)));
    }
}

fn add_volume(
    draft: &mut Draft<'_>,
    stack: Option<&str>,
    spec: &VolumeSpec,
) -> Result<(), CommandError> {
    if let Some(known) = draft.state().volumes.get(&spec.name) {
        if !known.spec.has_same_storage(spec) {
            let volume = spec.name.clone();
            return Err(CommandError::VolumeChanged { volume });
        }
        return Ok(());
    }
    let volume = Volume::new(spec.clone(), stack.map(str::to_owned), draft.now);
    draft.push(Change::SetVolume(Arc::new(volume)));
    Ok(())
}

/// Marks a volume for removal: its row is removed when its node has deleted the data.
pub(super) fn remove_volume(draft: &mut Draft<'_>, name: &str) -> Result<Reply, CommandError> {
    let volume = name.to_owned();
    let Some(known) = draft.state().volumes.get(name).cloned() else {
        return Err(CommandError::UnknownVolume { volume });
    };
    let users = users(draft.state(), |service| {
        own_volumes::is_used_by(draft.state(), service, name)
            && slot::has_containers(draft.state(), service)
    });
    if !users.is_empty() {
        return Err(CommandError::VolumeInUse { volume, users });
    }
    if known.is_for_move {
        return Err(CommandError::DataProtection {
            problem: format!("volume {name} is being moved"),
            remedy: "Wait until the move has ended, and its former node has deleted its copy."
                .into(),
        });
    }
    super::plugins::check_removable(draft.state(), &known.spec)?;
    if known.spec.set_aside_from.is_some() {
        return Err(CommandError::DataProtection {
            problem: format!("volume {name} is on a node that has not returned"),
            remedy: "Wait for the node, or remove it with `wharfie node rm --force`.".into(),
        });
    }
    if !known.removing {
        let mut known = (*known).clone();
        known.removing = true;
        draft.push(Change::SetVolume(Arc::new(known)));
    }
    Ok(Reply::Done)
}

pub(super) fn create_content(
    draft: &mut Draft<'_>,
    kind: ContentKind,
    spec: ContentSpec,
) -> Result<Reply, CommandError> {
    if kind.get(draft.state(), &spec.name).is_some() {
        return Err(CommandError::ContentExists {
            kind: kind.as_str().into(),
            name: spec.name,
        });
    }
    let stack = spec.labels.get(STACK_LABEL).cloned();
    draft.push(kind.set(StoredContent {
        spec,
        stack,
        created_at: draft.now,
    }));
    Ok(Reply::Done)
}

pub(super) fn label_content(
    draft: &mut Draft<'_>,
    kind: ContentKind,
    name: String,
    labels: BTreeMap<String, String>,
) -> Result<Reply, CommandError> {
    let Some(known) = kind.get(draft.state(), &name) else {
        return Err(CommandError::UnknownContent {
            kind: kind.as_str().into(),
            name,
        });
    };
    if known.spec.labels != labels {
        let mut content = (*known).clone();
        content.spec.labels = labels;
        draft.push(kind.set(content));
    }
    Ok(Reply::Done)
}

/// Writes a stack's secret or config. Never overwrites one that has another owner.
pub(super) fn ensure_content(
    draft: &mut Draft<'_>,
    kind: ContentKind,
    stack: &str,
    spec: &ContentSpec,
) -> Result<(), CommandError> {
    let known = kind.get(draft.state(), &spec.name);
    let own = known
        .as_ref()
        .filter(|content| content.stack.as_deref() == Some(stack));
    if known.is_some() && own.is_none() {
        return Err(CommandError::ContentExists {
            kind: kind.as_str().into(),
            name: spec.name.clone(),
        });
    }
    if own.is_some_and(|own| own.spec == *spec) {
        return Ok(());
    }
    let is_same = |own: &&Arc<StoredContent>| {
        own.spec.content == spec.content && own.spec.is_template == spec.is_template
    };
    if let Some(own) = own.filter(|own| !is_same(own)) {
        former_content::set_aside(draft, kind, own);
    }
    draft.push(kind.set(StoredContent {
        spec: spec.clone(),
        stack: Some(stack.to_owned()),
        created_at: draft.now,
    }));
    Ok(())
}

pub(super) fn remove_content(
    draft: &mut Draft<'_>,
    kind: ContentKind,
    name: &str,
) -> Result<Reply, CommandError> {
    let (word, owned) = (kind.as_str(), name.to_owned());
    if kind.get(draft.state(), name).is_none() {
        return Err(CommandError::UnknownContent {
            kind: word.into(),
            name: owned,
        });
    }
    let users = users(draft.state(), |service| kind.is_granted(service, name));
    if !users.is_empty() {
        return Err(CommandError::ContentInUse {
            kind: word.into(),
            name: owned,
            users,
        });
    }
    draft.push(kind.remove(owned));
    Ok(Reply::Done)
}
