use wharfie_model::container::NetworkAttachment;
use wharfie_model::id::NodeId;
use wharfie_model::network::NetworkSpec;
use wharfie_model::node::Role;
use wharfie_model::task::{HealthStatus, TaskState, TaskStatus};

use super::builder::Subject;
use super::*;
use crate::control_plane::Command;
use crate::control_plane::command::{DeployOptions, Volumes};
use crate::control_plane::tests::world::{Fate, World};
use crate::state::{Batch, Change};

/// `name → addresses` on the stack's network, without container names, and `virtual IP = backends`.
fn names(world: &World) -> String {
    let networks = &world.assignment.networks;
    let network = networks
        .iter()
        .find(|network| network.name == "shop_default")
        .unwrap();
    let end = |address: &std::net::IpAddr| {
        let text = address.to_string();
        text.rsplit('.').next().unwrap_or_default().to_owned()
    };
    let last = |addresses: &[std::net::IpAddr]| {
        let ends: Vec<String> = addresses.iter().map(end).collect();
        ends.join(" ")
    };
    let mut lines: Vec<String> = network
        .names
        .iter()
        .filter(|(name, _)| ["web", "db", "tasks.web"].contains(&name.as_str()))
        .map(|(name, addresses)| format!("{name} → {}", last(addresses)))
        .collect();
    for shared in &network.virtual_addresses {
        let address = end(&shared.address);
        lines.push(format!("{address} = {}", last(&shared.backends)));
    }
    lines.join(", ")
}

#[test]
fn resolves_a_single_container_until_it_exits() {
    let mut world = World::new();
    world.up("db v1").unwrap();
    assert_eq!(names(&world), "db → 254, 254 = 2");
    world.settle();
    assert_eq!(names(&world), "db → 254, 254 = 2");
    world.crash("shop-db-1", 1);
    assert_eq!(names(&world), "254 = ");
}

#[test]
fn resolves_an_unhealthy_container_if_there_is_no_other() {
    let mut world = World::new();
    world.fate("db", Fate::Health(HealthStatus::Unhealthy));
    world.up("db v1").unwrap();
    world.settle();
    assert_eq!(names(&world), "db → 254, 254 = 2");
}

#[test]
fn balances_a_virtual_ip_over_healthy_containers() {
    let mut world = World::new();
    world.fate("web", Fate::Health(HealthStatus::Healthy));
    world.up("web v1 x2").unwrap();
    world.settle();
    assert_eq!(names(&world), "tasks.web → 2 3, web → 254, 254 = 2 3");
    let task = world.assignment.tasks[0].clone();
    let known = world.plane.state().tasks[&task.id].status.clone();
    let mut health = known.health.clone().unwrap();
    health.status = HealthStatus::Unhealthy;
    let status = TaskStatus {
        health: Some(health),
        ..known
    };
    world.say(&task, status);
    assert_eq!(names(&world), "tasks.web → 3, web → 254, 254 = 3");
}

#[test]
fn a_stopping_container_is_not_a_backend() {
    let mut world = World::new();
    world.up("web v1 x2").unwrap();
    world.settle();
    let container = world.container("shop-web-2");
    let request = wharfie_model::task::StopRequest::default();
    world
        .command(crate::control_plane::Command::StopContainer { container, request })
        .unwrap();
    assert_eq!(names(&world), "tasks.web → 2, web → 254, 254 = 2");
}

#[test]
fn containers_have_compose_labels() {
    let mut world = World::new();
    world.up("web v1 needs db:healthy\ndb v1").unwrap();
    world.fate("db", Fate::Health(HealthStatus::Healthy));
    world.settle();
    let state = world.plane.state();
    let mut tasks = state.tasks.values();
    let web = tasks.find(|task| task.name == "shop-web-1").unwrap();
    let service = state.service_of(web).unwrap();
    let labels = labels(state, service, spec_of(state, web).unwrap(), web);
    let label = |name: &str| labels[&format!("com.docker.compose.{name}")].as_str();
    assert_eq!(label("project"), "shop");
    assert_eq!(label("service"), "web");
    assert_eq!(label("container-number"), "1");
    assert_eq!(label("oneoff"), "False");
    assert_eq!(label("depends_on"), "db:service_healthy:false");
    assert_eq!(label("config-hash").len(), 64);
    let own = |name: &&String| name.starts_with("dev.wharfie.");
    assert_eq!(
        labels.keys().find(own),
        None,
        "wharfie adds no labels of its own"
    );
}

#[test]
fn publishes_an_assignment_only_if_it_changes() {
    let mut world = World::new();
    world.up("web v1").unwrap();
    world.settle();
    let before = world.assignment.clone();
    // The node does not need to be sent the status that it reported.
    let task = world.assignment.tasks[0].clone();
    let mut status = world.plane.state().tasks[&task.id].status.clone();
    assert_eq!(status.state, TaskState::Running);
    status.pid = Some(7);
    world.say(&task, status);
    assert!(Arc::ptr_eq(&before, &world.assignment));
    assert!(before.generation < world.plane.state().version);
}

fn apply_all(state: &mut State, changes: Vec<Change>) {
    let batch = Batch {
        base: state.version,
        at: state.at,
        changes,
        answers: Vec::new(),
    };
    state.apply(&batch).unwrap();
}

/// Applies a change, and returns the nodes with a new assignment.
fn publish(publisher: &mut AssignmentPublisher, state: &mut State, change: Change) -> String {
    apply_all(state, vec![change]);

    let nodes = publisher.publish(state).into_iter();
    let nodes: Vec<String> = nodes.map(|node| node.to_string()).collect();
    nodes.join(" ")
}

/// Otherwise the leader would wait forever for the node's acknowledgment, and every drain in the
/// cluster would wait for its timeout.
#[test]
fn does_not_republish_a_version_that_a_node_already_has() {
    let mut world = World::new();
    world.up("web v1").unwrap();
    let (state, mut publisher) = (world.plane.state(), AssignmentPublisher::default());
    assert_eq!(publisher.publish(state).len(), 1);
    assert!(publisher.publish(state).is_empty());
    let number = publisher.assignments().number(&NodeId::new("n1"));
    assert_eq!(
        number.map(|(_, generation)| generation),
        Some(state.version)
    );
}

#[test]
fn updates_only_affected_nodes() {
    let mut world = World::new();
    world.up("web v1").unwrap();
    world.settle();
    let mut state = world.plane.state().clone();
    let mut publisher = AssignmentPublisher::default();
    assert_eq!(publisher.publish(&state).len(), 1);
    let mut other = (**state.nodes.values().next().unwrap()).clone();
    other.id = NodeId::new("n2");
    let changed = publish(
        &mut publisher,
        &mut state,
        Change::SetNode(other.clone().into()),
    );
    // Each manager keeps the builds of the other.
    assert_eq!(changed, "n1 n2");
    other.labels.insert("disk".to_owned(), "ssd".to_owned());
    let changed = publish(
        &mut publisher,
        &mut state,
        Change::SetNode(other.clone().into()),
    );
    assert_eq!(changed, "");
    other.role = Role::Worker;
    let changed = publish(&mut publisher, &mut state, Change::SetNode(other.into()));
    assert_eq!(changed, "n1 n2");
    let task = (**state.tasks.values().next().unwrap()).clone();
    let order = Change::Desire(task.id.clone(), DesiredState::Shutdown, None);
    assert_eq!(publish(&mut publisher, &mut state, order.clone()), "n1");
    assert_eq!(publish(&mut publisher, &mut state, order), "");
    let gone = Change::ForgetContainer(task.container);
    assert_eq!(publish(&mut publisher, &mut state, gone), "n1");
    let generation = publisher.assignments().number(&NodeId::new("n1"));
    assert_eq!(generation, Some((0, state.version)));
}

#[test]
fn updates_the_nodes_that_depend_on_a_nodes_description() {
    let mut world = World::new();
    world.up("web v1").unwrap();
    world.settle();
    let mut state = world.plane.state().clone();
    let mut publisher = AssignmentPublisher::default();
    publisher.publish(&state);
    let mut network = state
        .network_named("shop_default")
        .unwrap()
        .as_ref()
        .clone();
    let mut apply = |change| publish(&mut publisher, &mut state, change);
    let mut first = (**world.plane.state().nodes.values().next().unwrap()).clone();
    first.address = "10.0.0.1:2377".parse().ok();
    let mut second = first.clone();
    (second.id, second.address) = (NodeId::new("n2"), "10.0.0.2:2377".parse().ok());
    network.vni = 4097;
    (network.node_addresses).insert(second.id.clone(), network.gateway);
    apply(Change::SetNode(first.clone().into()));
    apply(Change::SetNode(second.clone().into()));
    apply(Change::SetNetwork(network.into()));

    // The first node has a tunnel to the second one.
    second.description.preserves_client_ip ^= true;
    assert_eq!(apply(Change::SetNode(second.into())), "n1");
    // Templates can refer to a node's name.
    let mut web = (**world.plane.state().service_named("shop", "web").unwrap()).clone();
    let container = Arc::make_mut(&mut Arc::make_mut(&mut web.spec).container);
    container
        .environment
        .insert("NODE".into(), Some("{{.Node.Hostname}}".into()));
    web.versions.insert(web.version, web.spec.clone());
    assert_eq!(apply(Change::SetService(web.into())), "n1");
    first.description.hostname = "renamed".to_owned();
    assert_eq!(apply(Change::SetNode(first.into())), "n1");
}

/// Returns the states in the life of a stack, each also with a second node.
fn history() -> Vec<State> {
    let mut world = World::new();
    let mut states = Vec::new();
    for file in [
        "web v1 x2 port 80\ndb v1 volume data",
        "web v2 x2 port 81\ndb v1 volume data\nproxy v1 port 80",
    ] {
        world.up(file).unwrap();
        for _ in 0..2 {
            states.push(world.plane.state().clone());
            world.round();
        }
        world.finish_update();
        states.push(world.plane.state().clone());
    }
    world.down(Volumes::Delete);
    states.push(world.plane.state().clone());
    let clusters = Vec::from_iter(states.iter().map(with_second_node));
    [states, clusters].concat()
}

/// Connects a second node, and moves the last task there.
fn with_second_node(state: &State) -> State {
    let mut first = (**state.nodes.values().next().unwrap()).clone();
    first.address = "10.0.0.1:2377".parse().ok();
    let mut second = first.clone();
    (second.id, second.address) = (NodeId::new("n2"), "10.0.0.2:2377".parse().ok());
    let mut task = (**state.tasks.last().unwrap().1).clone();
    task.node = Some(second.id.clone());
    let mut network = (**state.network_named("shop_default").unwrap()).clone();
    network.vni = 4097;
    let changes = vec![
        Change::SetNode(first.into()),
        Change::SetNode(second.into()),
        Change::SetTask(task.into()),
        Change::SetNetwork(network.into()),
    ];
    let mut state = state.clone();
    apply_all(&mut state, changes);
    state
}

#[test]
fn any_change_of_the_state_gives_the_same_assignments_as_building_everything() {
    let states = history();
    let mut publisher = AssignmentPublisher::default();
    let mut received = BTreeMap::new();
    for state in states
        .iter()
        .flat_map(|from| states.iter().flat_map(move |to| [from, to]))
    {
        for node in publisher.publish(state) {
            received.insert(
                node.clone(),
                publisher.assignments().assignment(&node).unwrap(),
            );
        }
        let everything = AssignmentInputs::read(state);
        for node in state.nodes.keys() {
            let known = &received[node];
            assert_eq!(**known, everything.assignment(node, known.generation));
        }
    }
}

/// Returns the number of parts that are built for a change of the service `web`.
fn parts_built_beside(others: usize, change: impl Fn(&State) -> Change) -> usize {
    let mut world = World::new();
    let lines = (0..others).map(|number| format!("\nother{number} v1 port {}", 81 + number));
    world
        .up(&format!("web v1 x2{}", String::from_iter(lines)))
        .unwrap();
    world.settle();
    let (mut state, mut publisher) = (world.plane.state().clone(), AssignmentPublisher::default());
    publisher.publish(&state);
    let changes = vec![change(&state)];
    apply_all(&mut state, changes);
    let (_, built) = publisher.rebuild(&state);
    assert!(
        built
            .iter()
            .any(|subject| matches!(subject, Subject::Task(_)))
    );
    built.len()
}

#[test]
fn a_change_of_one_service_builds_no_parts_of_the_others() {
    let web = |state: &State| (**state.service_named("shop", "web").unwrap()).clone();
    let stop = |state: &State| {
        let task = state.service_tasks(&web(state).id).next().unwrap();
        Change::Desire(task.id.clone(), DesiredState::Shutdown, None)
    };
    let revise = |state: &State| {
        Change::SetService(Arc::new(Service {
            revision: 99,
            ..web(state)
        }))
    };
    assert_eq!(parts_built_beside(1, stop), parts_built_beside(8, stop));
    assert_eq!(parts_built_beside(1, revise), parts_built_beside(8, revise));
}

#[test]
fn assigns_credentials_only_until_the_image_is_pulled() {
    let mut world = World::new();
    let login = |registry: &str, text: &str| (registry.to_owned(), Secret::new(text));
    let options = DeployOptions {
        logins: [login("ghcr.io", "one"), login("quay.io", "another")].into(),
        ..DeployOptions::default()
    };
    let shorthand = "web ghcr.io/web:1\ndb postgres:15";
    world.up_with(shorthand, options).unwrap();
    let logins = |world: &World| {
        let logins = world.assignment.logins.values();
        logins
            .map(|login| login.reveal().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(logins(&world), ["one"]);
    world.settle();
    assert!(logins(&world).is_empty());
    // The login is stored for future containers.
    world.up("web ghcr.io/web:2\ndb postgres:15").unwrap();
    assert_eq!(logins(&world), ["one"]);
}

/// Connects a container to networks with the given gateway priorities (`NETWORK=PRIORITY`; networks
/// whose names end in 6 are dual-stack), and checks which networks carry its IPv4 and IPv6 default
/// routes.
#[track_caller]
fn check_default_routes(text: &str, expected: &str) {
    let mut world = World::new();
    let mut requests = Vec::new();
    for word in text.split_whitespace() {
        let (name, priority) = word.split_once('=').unwrap();
        let spec = NetworkSpec {
            name: name.into(),
            enable_ipv6: name.ends_with('6'),
            ..NetworkSpec::default()
        };
        world.command(Command::CreateNetwork { spec }).unwrap();
        requests.push(NetworkAttachment {
            network: name.into(),
            gateway_priority: priority.parse().unwrap(),
            ..NetworkAttachment::default()
        });
    }
    let state = world.plane.state();
    let attachment = |request: &NetworkAttachment| {
        let network = state.network_named(&request.network).unwrap();
        Attachment {
            network: network.id.clone(),
            address: network.gateway,
            ipv6: network.ipv6.map(|ipv6| ipv6.gateway),
            mac: String::new(),
        }
    };
    let attachments: Vec<Attachment> = requests.iter().map(attachment).collect();
    let spec = ContainerSpec {
        network: NetworkMode::Attached(requests),
        ..ContainerSpec::default()
    };
    let interfaces = interfaces(state, &spec, &attachments);
    let name = |interface: &AssignedInterface| state.networks[&interface.network].spec.name.clone();
    let ipv4 = interfaces
        .iter()
        .filter(|own| own.default_gateway.is_some());
    let ipv6 = (interfaces.iter())
        .filter(|own| own.ipv6.is_some_and(|ipv6| ipv6.default_gateway.is_some()));
    let shown: Vec<String> = ipv4.chain(ipv6).map(name).collect();
    assert_eq!(shown.join(" "), expected, "{text}");
}

#[test]
fn each_address_family_has_its_own_default_route() {
    check_default_routes("a=0 b=0", "a");
    check_default_routes("a=0 b=1", "b");
    check_default_routes("a=1 b6=0", "a b6");
    check_default_routes("a=0 b6=0", "b6 b6");
    check_default_routes("a6=0 b6=0", "a6 a6");
}
