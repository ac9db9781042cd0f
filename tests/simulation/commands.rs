//! The commands of simulated clients: deployments and everything else that users do to a stack and
//! its nodes, containers that must be created once, and the commands that set up the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use scheduler::control_plane::Command;
use scheduler::control_plane::command::{
    ClusterUpdate, Dependencies, Dependents, DeployOptions, NodeUpdate, Orphans, Recreate, Start,
    Volumes,
};
use wharfie_model::cluster::{CertificateAuthority, Cluster, ClusterSettings, Secret};
use wharfie_model::container::ContainerSpec;
use wharfie_model::id::NodeId;
use wharfie_model::image::ImagePin;
use wharfie_model::node::{Availability, NodeDescription, Role};
use wharfie_model::operation::Goal;
use wharfie_model::service::{AnonymousVolumes, ServiceSpec};
use wharfie_model::time::Timestamp;

use crate::project::{Choices, Project, STACK};

pub(crate) struct ClientCommand {
    pub(crate) command: Command,
    /// The number in the label of the container that the command creates.
    pub(crate) label: Option<u64>,
}

impl From<Command> for ClientCommand {
    fn from(command: Command) -> Self {
        Self {
            command,
            label: None,
        }
    }
}

pub(crate) fn node(host: usize) -> NodeId {
    NodeId::new(format!("n{host}"))
}

/// Draws the command with this number.
pub(crate) fn draw(project: &mut Project, number: u64, hosts: usize) -> ClientCommand {
    let choices = &mut project.choices;
    let command = match choices.random.index(10) {
        0 | 1 => {
            return ClientCommand {
                command: create_container(number),
                label: Some(number),
            };
        }
        2..5 => stack_command(choices),
        5 | 6 => node_command(choices, hosts),
        _ => None,
    };
    ClientCommand::from(command.unwrap_or_else(|| Command::Deploy {
        stack: project.edit(),
        options: deploy_options(&mut project.choices),
    }))
}

/// Draws a command for the running stack. Returns `None` if this seed does not use that command.
fn stack_command(choices: &mut Choices) -> Option<Command> {
    let (stack, by, grace_seconds) = (STACK.to_owned(), String::new(), None);
    let service = vec![(*choices.random.pick(&["db", "web"])).to_owned()];
    let services = if choices.random.happens(500) {
        service.clone()
    } else {
        Vec::new()
    };
    let (replicas, volumes) = (
        choices.random.index(4) as u32,
        *(choices.random).pick(&[Volumes::Keep, Volumes::Keep, Volumes::Delete]),
    );
    #[rustfmt::skip]
    let (feature, command) = match choices.random.index(14) {
        0..3 => ("down", Command::RemoveStack { stack, services: Vec::new(), volumes, grace_seconds }),
        3 | 4 => ("scale", Command::ScaleServices { stack, services: service, replicas, by }),
        5 | 6 => ("rollback", Command::RollBack { stack, services, to: None, by }),
        7 => ("stop", Command::StopServices { stack, services, grace_seconds }),
        8 => ("stop", Command::StartServices { stack, services }),
        9 => ("restart", Command::RestartServices { stack, services, grace_seconds, dependents: Dependents::Restart }),
        10 => ("rollout", Command::PauseRollout { stack, services }),
        11 => ("rollout", Command::ResumeRollout { stack, services }),
        12 => ("rollout", Command::PromoteRollout { stack, services }),
        _ => ("rollout", Command::AbortRollout { stack, services, by }),
    };
    choices.uses(feature).then_some(command)
}

/// Draws a change to a node. Returns `None` if this seed does not use that change.
fn node_command(choices: &mut Choices, hosts: usize) -> Option<Command> {
    use Availability::{Active, Drain, Pause};
    let mut update = NodeUpdate::default();
    let feature = if choices.random.happens(600) {
        update.availability = Some(*choices.random.pick(&[Active, Active, Drain, Drain, Pause]));
        "availability"
    } else {
        let zone = (*choices.random.pick(&["a", "a", "b"])).to_owned();
        update.set_labels.insert("zone".to_owned(), zone);
        "constraints"
    };
    let host = choices.random.index(hosts);
    choices.uses(feature).then(|| update_node(host, update))
}

/// Returns `rebalance` or, now and then, the setting that makes it automatic.
pub(crate) fn rebalance(number: u64) -> Command {
    if !number.is_multiple_of(5) {
        let goal = Goal::Rebalance {
            targets: Vec::new(),
        };
        return Command::StartOperation { goal };
    }
    let update = ClusterUpdate {
        rebalance_after_millis: Some(2000),
        ..ClusterUpdate::default()
    };
    Command::UpdateCluster { update }
}

/// Draws the options of `up`. As with the attributes of a service, a new option must be listed here.
fn deploy_options(choices: &mut Choices) -> DeployOptions {
    let mut options = DeployOptions::default();
    #[rustfmt::skip]
    let DeployOptions {
            // The API takes them.
            snapshots: _,
        services, dependencies, recreate, orphans, start, anonymous_volumes, grace_seconds,
        // The manager that receives the command adds the survey.
        host_paths: _,
        // These have the same effect as another option, or as a change to the file.
        rerun: _, recreate_dependencies: _, scale: _, disabled: _, pins: _,
        // Neither placement nor updates depend on these.
        all_resources: _, logins: _, by: _, commit: _, base: _, planned_base: _, expected: _,
        is_from_source: _, build_log: _,
        // The leader sets it for a scope, and no deployer here has one.
        node_limit: _,
    } = &mut options;
    choices.vary("up SERVICE", services, |random| {
        vec![(*random.pick(&["db", "web"])).to_owned()]
    });
    choices.vary("--no-deps", dependencies, |_| Dependencies::Ignore);
    choices.vary("--force-recreate", recreate, |random| {
        *random.pick(&[Recreate::Always, Recreate::Never])
    });
    choices.vary("--remove-orphans", orphans, |_| Orphans::Remove);
    choices.vary("--no-start", start, |random| {
        *random.pick(&[Start::Now, Start::Later])
    });
    choices.vary("--renew-anon-volumes", anonymous_volumes, |random| {
        *random.pick(&[AnonymousVolumes::TakeOver, AnonymousVolumes::Renew])
    });
    choices.vary("--timeout", grace_seconds, |random| {
        Some(random.index(3) as i64)
    });
    options
}

/// Returns a command that creates a container. The manager chooses the container's name, so a
/// retried command creates a second container unless the manager recognizes its id.
pub(crate) fn create_container(number: u64) -> Command {
    let labels = [("command".to_owned(), number.to_string())].into();
    Command::CreateContainer {
        name: None,
        stack: None,
        anonymous_volumes: [].into(),
        spec: ServiceSpec {
            container: Arc::new(ContainerSpec {
                image: "busybox".to_owned(),
                labels,
                ..ContainerSpec::default()
            }),
            ..ServiceSpec::default()
        },
        node: None,
    }
}

/// Lets the names in a deployment stand for one of a few images.
pub(crate) fn pin_images(command: &mut Command, number: u64) {
    if let Command::Deploy { stack, options } = command {
        let pin = ImagePin::new(format!("sha256:{:064}", number % 3), None);
        let services = stack.services.keys();
        options.pins = services.map(|name| (name.clone(), pin.clone())).collect();
    }
}

/// Deploys a stack that can run completely.
pub(crate) fn deploy_valid_stack(project: &Project) -> Command {
    Command::Deploy {
        stack: project.valid_stack(),
        options: DeployOptions::default(),
    }
}

pub(crate) fn register(host: usize) -> Command {
    Command::RegisterNode {
        node: node(host),
        description: description(host),
    }
}

pub(crate) fn init_cluster() -> Command {
    let secret = || Secret::new("secret");
    let cluster = Cluster {
        id: "cluster".to_owned(),
        epoch: 0,
        certificate_authority: CertificateAuthority {
            certificate: String::new(),
            private_key: secret(),
            retiring: Vec::new(),
            id: String::new(),
            cross_certificates: Vec::new(),
        },
        worker_token: secret(),
        manager_token: secret(),
        settings: ClusterSettings::default(),
        created: Timestamp::EPOCH,
    };
    Command::InitCluster {
        cluster: Box::new(cluster),
        node: node(0),
        address: ([10, 0, 0, 1], 2377).into(),
        public_key: "key".to_owned(),
    }
}

pub(crate) fn join(host: usize, role: Role) -> Command {
    Command::JoinNode {
        node: node(host),
        description: description(host),
        role,
        address: ([10, 0, 0, host as u8 + 1], 2377).into(),
        public_key: "key".to_owned(),
        availability: Availability::Active,
    }
}

pub(crate) fn set_role(host: usize, role: Role) -> Command {
    let update = NodeUpdate {
        role: Some(role),
        ..NodeUpdate::default()
    };
    update_node(host, update)
}

pub(crate) fn activate(host: usize) -> Command {
    let update = NodeUpdate {
        availability: Some(Availability::Active),
        ..NodeUpdate::default()
    };
    update_node(host, update)
}

fn update_node(host: usize, update: NodeUpdate) -> Command {
    let node = node(host).to_string();
    Command::UpdateNode { node, update }
}

fn description(host: usize) -> NodeDescription {
    let gpus: BTreeSet<String> = (0..4).map(|number| format!("gpu{number}")).collect();
    NodeDescription {
        hostname: format!("host{host}"),
        architecture: ["amd64", "amd64", "arm64"][host % 3].to_owned(),
        os: "linux".to_owned(),
        cpu_millis: 4000,
        memory: 4 << 30,
        named_resources: [("gpu".to_owned(), gpus)].into(),
        ..NodeDescription::default()
    }
}
