//! Nodes are drawn as `a:manager b c:down`, and a service as its image and the nodes of its containers.

use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_model::image::ImagePin;
use wharfie_model::node::{Availability, BUILDER_LABEL, Node, NodeStatus, Role};
use wharfie_model::service::ServiceMode;

use super::assigned;
use crate::state::testing::draw;
use crate::state::{Batch, Change};

fn node(drawing: &str) -> Change {
    let mut words = drawing.split(':');
    let mut node = Node::test(words.next().unwrap());
    for word in words {
        match word {
            "manager" => node.role = Role::Manager,
            "down" => node.status = NodeStatus::Down,
            "drain" => node.availability = Availability::Drain,
            "builder" => drop(node.labels.insert(BUILDER_LABEL.into(), "true".into())),
            "excluded" => drop(node.labels.insert("excluded".into(), "yes".into())),
            registry => node.description.registry = registry.to_owned(),
        }
    }
    Change::SetNode(Arc::new(node))
}

/// An image with a slash has a registry digest. `a=x+b` means that `a` keeps `x`, and the builds of `b`.
#[track_caller]
fn check(nodes: &str, image: &str, running_on: Option<&str>, expected: &str) {
    let mut state = draw("web running");
    let mut service = state.services.values().next().unwrap().clone();
    let spec = Arc::make_mut(&mut Arc::make_mut(&mut service).spec);
    spec.mode = ServiceMode::Global;
    spec.placement.constraints = vec!["node.labels.excluded != yes".into()];
    let container = Arc::make_mut(&mut spec.container);
    container.image = image.to_owned();
    let digest = image.contains('/').then(|| "digest".to_owned());
    container.pin = Some(ImagePin::new("x".into(), digest));
    let mut task = state.tasks.values().next().unwrap().clone();
    Arc::make_mut(&mut task).node = running_on.map(NodeId::new);
    let mut changes = Vec::from_iter(nodes.split(' ').map(node));
    changes.extend([Change::SetService(service), Change::SetTask(task)]);
    let batch = Batch {
        changes,
        base: state.version,
        ..Batch::default()
    };
    state.apply(&batch).unwrap();
    let shown = assigned(&state).into_iter().map(|(node, images)| {
        let copies = images.copies.into_iter().map(|copy| copy.id);
        let builders = images.builders.iter().map(|builder| format!("+{builder}"));
        format!("{node}={}", String::from_iter(copies.chain(builders)))
    });
    assert_eq!(Vec::from_iter(shown).join(" "), expected);
}

#[test]
fn managers_keep_an_image_that_no_registry_has() {
    check(
        "a:manager b:manager c:manager d",
        "app",
        Some("d"),
        "a=x+c b=x+a c=x+b",
    );
    check(
        "a:manager b:manager:down c:manager d",
        "app",
        Some("d"),
        "a=x+c c=x+a+b",
    );
    check("a:manager", "app", Some("a"), "");
}

#[test]
fn a_worker_keeps_a_copy_only_if_there_are_too_few_managers() {
    check("a:manager b c", "app", Some("c"), "a=x c=x");
    check("a:manager b c", "app", Some("a"), "a=x b=x");
    check("a:manager b:drain c:down d e", "app", Some("c"), "a=x d=x");
    check("a:manager b:excluded c", "app", Some("b"), "a=x c=x");
    check("a:manager b:drain", "app", None, "a=x");
}

#[test]
fn only_the_registry_of_a_manager_counts_as_the_cluster_itself() {
    check("a:manager b", "hub.test/app", None, "");
    check("a:manager b:hub.test", "hub.test/app", None, "");
    check("a:manager:hub.test b", "hub.test/app", None, "a=x b=x");
}

#[test]
fn a_manager_keeps_the_builds_of_a_worker_that_is_a_builder() {
    check("a:manager b:builder c", "hub.test/app", None, "a=+b");
}
