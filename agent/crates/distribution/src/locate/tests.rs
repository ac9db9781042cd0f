//! A cluster is drawn as `a:manager b:worker c:worker:down`, and what runs there as `b=web:1`.

use scheduler::state::{Batch, Change};
use serde_json::json;
use wharfie_model::container::ContainerSpec;
use wharfie_model::image::ImagePin;
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::task::{TaskState, TaskStatus};
use wharfie_model::time::Timestamp;

use super::*;

fn state(nodes: &str, tasks: &str) -> State {
    let mut changes = Vec::new();
    for (number, node) in nodes.split_whitespace().enumerate() {
        let mut words = node.split(':');
        let (id, role) = (words.next().unwrap(), words.next().unwrap());
        let row = json!({
            "id": id, "role": role, "description": {}, "labels": {}, "availability": "active",
            "status": words.next().unwrap_or("ready"), "address": format!("10.0.0.{number}:2377"),
        });
        changes.push(Change::SetNode(Arc::new(
            serde_json::from_value(row).unwrap(),
        )));
    }
    for (number, task) in tasks.split_whitespace().enumerate() {
        let (node, image) = task.split_once('=').unwrap();
        let spec = Arc::new(ServiceSpec {
            container: Arc::new(ContainerSpec {
                pin: Some(ImagePin::new(image.to_owned(), None)),
                ..ContainerSpec::default()
            }),
            ..ServiceSpec::default()
        });
        let row = json!({
            "id": format!("s{number}"), "stack": null, "spec": *spec, "version": 1,
            "versions": {"1": *spec}, "stop": {}, "removal": null,
            "anonymous_volumes": "take_over", "virtual_addresses": {},
            "created_at": 0, "updated_at": 0,
        });
        let service: Service = serde_json::from_value(row).unwrap();
        changes.push(Change::SetService(Arc::new(service)));
        let mut status = TaskStatus::new(TaskState::Running, Timestamp::EPOCH, "");
        status.image_id = Some(image.into());
        let row = json!({
            "id": format!("t{number}"), "service": format!("s{number}"), "version": 1, "slot": 1,
            "container": format!("c{number}"), "name": "x", "node": node, "desired": "running",
            "status": status,
            "attachments": [], "restarts": 0, "failures": 0, "start_after": 0, "created_at": 0,
            "container_created_at": 0,
        });
        let task = serde_json::from_value(row).unwrap();
        changes.push(Change::SetTask(Arc::new(task)));
    }
    let mut state = State::default();
    let batch = Batch {
        changes,
        ..Batch::default()
    };
    state.apply(&batch).unwrap();
    state
}

#[test]
fn providers_are_ordered_by_running_nodes_then_managers_then_workers() {
    let state = state(
        "a:manager b:worker c:worker d:worker:down e:manager f:worker",
        "c=x d=x f=y",
    );
    let listed = |requester: &str| {
        let providers = providers(&state, "x", &NodeId::new(requester)).unwrap();
        let nodes: Vec<&str> = providers.iter().map(|(node, _)| node.as_str()).collect();
        nodes.join(" ")
    };
    let orders: BTreeSet<String> = (0..64).map(|_| listed("b")).collect();
    let both = ["c a e f", "c e a f"].map(str::to_owned);
    assert_eq!(orders, BTreeSet::from(both));
}

#[test]
fn a_manager_that_has_not_caught_up_lists_no_providers() {
    for behind in [State::default(), state("a:manager", "a=x")] {
        assert_eq!(providers(&behind, "x", &NodeId::new("new")), None);
    }
}

#[test]
fn a_worker_may_pull_only_its_task_images_and_a_manager_any() {
    // `b` has the second copy of `x`.
    let state = state("a:manager b:worker c:worker", "b=x");
    let may = |node: &str, image: &str| may_pull(&state, &NodeId::new(node), image);
    assert!(may("a", "x") && may("a", "y"));
    assert!(may("b", "x"));
    assert!(!may("b", "y") && !may("c", "x") && !may("stranger", "x"));
}

#[test]
fn a_worker_may_pull_the_copies_that_it_keeps() {
    let state = state("a:manager b:worker c:worker", "a=x");
    let may = |node: &str| may_pull(&state, &NodeId::new(node), "x");
    assert!(may("b") && !may("c"));
}

#[test]
fn another_node_cannot_claim_a_digest_or_an_id_for_its_own_image() {
    let digest = |content: &str| wharfie_image::Digest::of(content.as_bytes()).to_string();
    let manifest = |config: &str| {
        let config = serde_json::json!({ "digest": digest(config), "size": 1 });
        serde_json::json!({ "schemaVersion": 2, "config": config, "layers": [] }).to_string()
    };
    let (own, other) = (digest(&manifest("own")), digest(&manifest("other")));
    // The digest of the accepted pin.
    let verify = |name: &str, claimed: &str| {
        let response = serde_json::json!({
            "pin": { "id": digest("own"), "digest": claimed },
            "updated": 1,
            "proof": [manifest("own"), manifest("other")],
        });
        let response: ResolveResponse = serde_json::from_value(response).unwrap();
        response.verify(name).map(|image| image.pin.digest)
    };
    assert_eq!(verify(&format!("app@{own}"), &own), Some(Some(own.clone())));
    assert_eq!(verify("app:1", &own), Some(Some(own.clone())));
    assert_eq!(verify("app:1", &other), Some(None));
    assert_eq!(verify(&format!("app@{other}"), &other), None);
    assert_eq!(verify(&format!("app:1@{other}"), &own), None);
    assert_eq!(verify(&digest("other"), &own), None);
    assert!(verify(&digest("own"), &own).is_some());
}

#[test]
fn the_latest_image_wins_regardless_of_response_order() {
    let image = |node: &str, id: &str, updated: u64| {
        let pin = ImagePin::new(id.to_owned(), None);
        (
            LocalImage {
                build: None,
                pin,
                updated,
                pushed: None,
                is_cached: false,
                exposed_ports: Default::default(),
                content: String::new(),
            },
            NodeId::new(node),
        )
    };
    let check = |mut images: Vec<(LocalImage, NodeId)>, expected: &str| {
        for _ in 0..2 {
            let latest = latest(images.clone());
            let shown = latest.map(|(image, node)| format!("{} of {node}", image.pin.id));
            assert_eq!(shown.as_deref().unwrap_or("none"), expected);
            images.reverse();
        }
    };
    check(vec![], "none");
    check(vec![image("b", "1", 5), image("a", "2", 7)], "2 of a");
    check(vec![image("b", "1", 7), image("a", "2", 7)], "2 of a");
}
