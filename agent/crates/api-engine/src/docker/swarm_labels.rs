//! The labels by which Swarm's clients find a stack's resources and a service's containers.

use std::collections::BTreeMap;

use wharfie_model::service::{STACK_LABEL, Service};
use wharfie_model::task::Task;

use super::service_name::ServiceName;

/// Returns a resource's labels plus its stack label, which `docker stack rm` uses to find it.
pub fn labels_with_stack(
    labels: &BTreeMap<String, String>,
    stack: Option<&String>,
) -> BTreeMap<String, String> {
    let mut labels = labels.clone();
    if let Some(stack) = stack {
        let label = labels.entry(STACK_LABEL.to_owned());
        label.or_insert_with(|| stack.clone());
    }
    labels
}

/// Returns Swarm's labels for a task's container. A standalone container gets none.
pub(super) fn task_labels(service: &Service, task: &Task) -> Vec<(String, String)> {
    let Some(name) = ServiceName::of(service).map(|name| name.full()) else {
        return Vec::new();
    };
    // A worker does not know the ids of services: it uses `STACK/SERVICE` in their place.
    let service_id = Some(service.id.to_string()).filter(|id| !id.contains('/'));
    let labels = [
        (
            "task.name",
            Some(format!("{name}.{}.{}", task.slot, task.id)),
        ),
        ("task.id", Some(task.id.to_string())),
        ("service.name", Some(name)),
        ("service.id", service_id),
        ("node.id", task.node.as_ref().map(ToString::to_string)),
    ];
    labels
        .into_iter()
        .filter_map(|(key, value)| Some((format!("com.docker.swarm.{key}"), value?)))
        .collect()
}
