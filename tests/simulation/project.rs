//! The user's Compose project: a stack whose services change a few attributes with each deployment.
//!
//! ```text
//! web ─► migrate-job ─► db ◄─ side, batch-job        each, each-job (global)        timed-job
//! ```
//!
//! Each seed uses only some of the services, attributes and commands. With all of them at once,
//! most deployments would be stuck for one reason or another. This is swarm testing (Groce et al.,
//! 2012).

mod attributes;
mod storage;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use wharfie_model::container::{ContainerSpec, NetworkAttachment, NetworkMode};
use wharfie_model::network::NetworkSpec;
use wharfie_model::service::{
    Dependency, DependencyCondition, RestartCondition, ServiceMode, ServiceSpec,
};
use wharfie_model::stack::Stack;

use self::storage::Storage;
use crate::random::Random;

pub(crate) const STACK: &str = "shop";
const DEFAULT_NETWORK: &str = "shop_default";
/// A network with a fixed subnet, which may be too small for virtual IPs.
const BACK_NETWORK: &str = "shop_back";
/// The services with replicas that serve clients.
pub(crate) const SERVERS: [&str; 3] = ["db", "web", "side"];
/// The services that no other service depends on. A deployment may leave them out.
const LEAVES: [&str; 5] = ["side", "each", "batch-job", "each-job", "timed-job"];

pub(crate) struct Project {
    pub(crate) choices: Choices,
    services: BTreeMap<&'static str, (ServiceSpec, Storage)>,
    back_prefix_len: u8,
    /// The choices about networks, which do not shift the sequence of the other choices.
    network_choices: Choices,
    /// The MTU of the default and of the back network. A change replaces the network.
    mtus: [u16; 2],
    /// Decides when global services read the database's volumes, or `None` if they never do.
    global_readers: Option<Random>,
}

/// Decides which features a seed uses, and when they change.
pub(crate) struct Choices {
    pub(crate) random: Random,
    features: BTreeMap<&'static str, bool>,
    /// The changes since the last command, for the trace.
    pub(crate) changes: Vec<String>,
}

impl Choices {
    /// Returns whether this seed uses a feature. The answer never changes.
    pub(crate) fn uses(&mut self, feature: &'static str) -> bool {
        *(self.features.entry(feature)).or_insert_with(|| self.random.happens(400))
    }

    /// Draws a new value for a field now and then, if this seed uses the feature.
    pub(crate) fn vary<T: Debug + PartialEq>(
        &mut self,
        feature: &'static str,
        field: &mut T,
        draw: impl FnOnce(&mut Random) -> T,
    ) {
        if self.uses(feature) && self.random.happens(300) {
            self.set(feature, field, draw);
        }
    }

    fn set<T: Debug + PartialEq>(
        &mut self,
        feature: &str,
        field: &mut T,
        draw: impl FnOnce(&mut Random) -> T,
    ) {
        let value = draw(&mut self.random);
        if value != *field {
            self.changes.push(format!("{feature}={value:?}"));
            *field = value;
        }
    }
}

impl Project {
    /// Creates a project that uses these features, and others by chance.
    pub(crate) fn new(random: Random, features: &[&'static str]) -> Self {
        let network_choices = Choices {
            random: Random::new(random.clone().number()),
            features: BTreeMap::new(),
            changes: Vec::new(),
        };
        let mut global_readers = Random::new(!random.clone().number());
        let mut choices = Choices {
            random,
            features: features.iter().map(|name| (*name, true)).collect(),
            changes: Vec::new(),
        };
        let mut names = vec!["db", "web"];
        let optional = LEAVES.into_iter().chain(["migrate-job"]);
        names.extend(optional.filter(|name| choices.uses(name)));
        let services = (names.into_iter())
            .map(|name| (name, (plain(name), Storage::draw(&mut choices, name))))
            .collect();
        Self {
            back_prefix_len: *choices.random.pick(&[24, 27]),
            choices,
            services,
            network_choices,
            mtus: [1500; 2],
            global_readers: global_readers.happens(400).then_some(global_readers),
        }
    }

    /// Edits the file, and returns its stack.
    pub(crate) fn edit(&mut self) -> Stack {
        for (name, (spec, storage)) in &mut self.services {
            if self.choices.random.happens(500) {
                self.choices.changes.push(format!("[{name}]"));
                attributes::vary(&mut self.choices, spec, storage);
            }
        }
        let choices = &mut self.network_choices;
        for (feature, mtu) in ["default MTU", "back MTU"].into_iter().zip(&mut self.mtus) {
            if choices.uses("replaced networks") {
                choices.vary(feature, mtu, |random| *random.pick(&[1400, 1500]));
            }
        }
        self.choices.changes.append(&mut choices.changes);
        let mut specs = Vec::new();
        for (name, (spec, _)) in &self.services {
            let may_omit = LEAVES.contains(name) && self.choices.uses("omitted services");
            if may_omit && self.choices.random.happens(200) {
                self.choices.changes.push(format!("[no {name}]"));
            } else {
                specs.push(spec.clone());
            }
        }
        for spec in specs.iter_mut().filter(|spec| is_global(&spec.name)) {
            if (self.global_readers.as_mut()).is_some_and(|random| random.happens(700)) {
                self.choices
                    .changes
                    .push(format!("[{} reads db's volumes]", spec.name));
                let mounts = &mut Arc::make_mut(&mut spec.container).mounts;
                mounts.extend(self.services["db"].1.mounts_for_readers());
            }
        }
        self.stack(specs)
    }

    /// Returns a stack that can run completely, wherever the data is by now. It keeps as much as
    /// possible of the data and the addresses in use.
    pub(crate) fn valid_stack(&self) -> Stack {
        let specs = self.services.iter().map(|(name, (edited, storage))| {
            let mut spec = ServiceSpec {
                mode: edited.mode,
                depends_on: edited.depends_on.clone(),
                update: edited.update.clone(),
                endpoint_mode: edited.endpoint_mode,
                schedule: edited.schedule.clone(),
                ..plain(name)
            };
            // A service that exits fails its update, unless another one waits for that.
            if *name == "web" && self.services.contains_key("migrate-job") {
                let migration = spec.depends_on.entry("migrate-job".to_owned());
                migration.or_insert(Dependency {
                    condition: DependencyCondition::ServiceCompletedSuccessfully,
                    restart: false,
                    required: true,
                });
            }
            let container = Arc::make_mut(&mut spec.container);
            container.image = "valid".to_owned();
            container.mounts = storage.valid_mounts();
            (container.healthcheck).clone_from(&edited.container.healthcheck);
            if let NetworkMode::Attached(networks) = &edited.container.network {
                let names = networks.iter().map(|request| request.network.as_str());
                container.network = attached(names);
            }
            spec
        });
        self.stack(specs.collect())
    }

    fn stack(&self, specs: Vec<ServiceSpec>) -> Stack {
        let [default_options, back_options] = (self.mtus)
            .map(|mtu| [("com.docker.network.driver.mtu".to_owned(), mtu.to_string())].into());
        let default = NetworkSpec {
            driver_opts: default_options,
            name: DEFAULT_NETWORK.to_owned(),
            ..NetworkSpec::default()
        };
        let back = NetworkSpec {
            name: BACK_NETWORK.to_owned(),
            driver_opts: back_options,
            subnet: format!("10.9.0.0/{}", self.back_prefix_len).parse().ok(),
            ..NetworkSpec::default()
        };
        let db = &self.services["db"].0;
        let mut stack = Stack {
            name: STACK.to_owned(),
            networks: [("default".to_owned(), default), ("back".to_owned(), back)].into(),
            volumes: specs.iter().flat_map(storage::volumes).collect(),
            services: (specs.into_iter())
                .map(|spec| (spec.name.clone(), consistent(spec, db)))
                .collect(),
            ..Stack::default()
        };
        stack.distribute_volume_templates();
        stack
    }
}

/// Returns whether a service's program exits when its work is done.
pub(crate) fn is_job(service: &str) -> bool {
    service.ends_with("job")
}

/// Returns whether a service has a container, and separate data, on each node.
pub(crate) fn is_global(service: &str) -> bool {
    service.starts_with("each")
}

/// Returns whether a named volume belongs to a [global](is_global) service.
pub(crate) fn is_global_volume(volume: &str) -> bool {
    (volume.split_once('_')).is_some_and(|(_, service)| is_global(service))
}

/// Returns whether a service may ask for this address.
pub(crate) fn is_static(address: IpAddr) -> bool {
    let mut all = SERVERS.into_iter().filter_map(static_address);
    all.any(|fixed| address == fixed)
}

/// Returns the static address that a service may ask for on the back network.
fn static_address(service: &str) -> Option<Ipv4Addr> {
    let index = SERVERS.iter().position(|name| *name == service)?;
    Some(Ipv4Addr::new(10, 9, 0, 28 + index as u8))
}

/// Returns a service before its first edit.
fn plain(name: &str) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: name.to_owned(),
        container: Arc::new(ContainerSpec {
            image: "v1".to_owned(),
            network: attached([DEFAULT_NETWORK]),
            ..ContainerSpec::default()
        }),
        ..ServiceSpec::default()
    };
    spec.mode = match name {
        "each" => ServiceMode::Global,
        "each-job" => ServiceMode::GlobalJob,
        "batch-job" | "timed-job" => ServiceMode::ReplicatedJob {
            completions: 1,
            concurrent: 0,
        },
        _ => ServiceMode::Replicated { replicas: 1 },
    };
    spec.schedule = (name == "timed-job").then(|| attributes::schedule(&mut Random::new(0)));
    spec.restart.condition = match name {
        "timed-job" => RestartCondition::Never,
        _ if is_job(name) => RestartCondition::OnFailure,
        _ => RestartCondition::Always,
    };
    spec
}

fn attached<'a>(networks: impl IntoIterator<Item = &'a str>) -> NetworkMode {
    let request = |name: &str| NetworkAttachment {
        network: name.to_owned(),
        ..NetworkAttachment::default()
    };
    NetworkMode::Attached(networks.into_iter().map(request).collect())
}

/// Resolves conflicts between attributes, for which the file would be rejected.
fn consistent(mut spec: ServiceSpec, db: &ServiceSpec) -> ServiceSpec {
    let mut networks = spec.container.requested_networks().iter();
    if spec.container_name.is_some()
        || networks.any(|request| request.has_fixed_address() || request.mac_address.is_some())
    {
        spec.mode = ServiceMode::Replicated { replicas: 1 };
    }
    if spec.container.requested_networks().is_empty() {
        Arc::make_mut(&mut spec.container).ports.clear();
    }
    if let Some(dependency) = spec.depends_on.get_mut("db")
        && db.container.healthcheck.is_none()
    {
        dependency.condition = DependencyCondition::ServiceStarted;
    }
    spec
}
