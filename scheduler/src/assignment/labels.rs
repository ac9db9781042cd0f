//! Docker Compose's container labels.
//!
//! Many tools find containers by these labels, so their names and formats match Compose exactly.

use std::collections::BTreeMap;

use wharfie_model::id::NO_STACK;
use wharfie_model::service::{
    Dependency, DependencyCondition, PROJECT_LABEL, STACK_LABEL, Service, ServiceSpec,
};
use wharfie_model::sha256::Sha256;
use wharfie_model::stack::COMPOSE_VERSION;
use wharfie_model::task::Task;

use crate::state::State;

/// Returns a container's labels, including the Compose labels. wharfie adds none of its own, since
/// exporters and file generators copy all labels. The labels appear only in the API, not in
/// assignments.
pub fn labels(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    task: &Task,
) -> BTreeMap<String, String> {
    let mut labels = spec.container.labels.clone();
    if service.is_from_docker_compose() {
        return labels;
    }
    let Some(stack) = &service.stack else {
        return labels;
    };
    if !service.is_standalone() && stack != NO_STACK {
        labels.insert(STACK_LABEL.to_owned(), stack.clone());
    }
    let one_off = if service.is_one_off() {
        "True"
    } else {
        "False"
    };
    let mut compose = |name: &str, value: String| {
        labels.insert(format!("com.docker.compose.{name}"), value);
    };
    compose("project", stack.clone());
    compose("service", spec.name.clone());
    compose("oneoff", one_off.to_owned());
    compose("config-hash", config_hash(spec));
    compose("depends_on", depends_on(&spec.depends_on));
    compose("version", COMPOSE_VERSION.to_owned());
    if !service.is_one_off() {
        compose("container-number", task.slot.to_string());
    }
    if let Some(record) = state.stacks.get(stack) {
        compose("project.working_dir", record.working_dir.clone());
        compose("project.config_files", record.config_files.join(","));
    }
    labels
}

/// Returns the project in a container's [`labels`], without computing the others.
pub fn project_label<'a>(service: &'a Service, spec: &'a ServiceSpec) -> Option<&'a String> {
    let is_labeled_here = !service.is_from_docker_compose();
    let stack = service.stack.as_ref().filter(|_| is_labeled_here);
    stack.or_else(|| spec.container.labels.get(PROJECT_LABEL))
}

/// Returns the configuration hash, which changes if and only if the containers must be recreated.
fn config_hash(spec: &ServiceSpec) -> String {
    let container = spec.container.recreate_spec();
    let config = (&container, &spec.container_name, &spec.content_digest);
    // Serialization cannot fail: the spec only contains maps with string keys and plain values.
    let json = serde_json::to_vec(&config).unwrap_or_default();
    use std::fmt::Write;
    Sha256::digest(json)
        .iter()
        .fold(String::new(), |mut text, byte| {
            let _ = write!(text, "{byte:02x}");
            text
        })
}

/// `db:service_healthy:false,migrate:service_completed_successfully:true`
fn depends_on(dependencies: &BTreeMap<String, Dependency>) -> String {
    let one = |(name, dependency): (&String, &Dependency)| {
        let condition = match dependency.condition {
            DependencyCondition::ServiceStarted => "service_started",
            DependencyCondition::ServiceHealthy => "service_healthy",
            DependencyCondition::ServiceCompletedSuccessfully => "service_completed_successfully",
        };
        format!("{name}:{condition}:{}", dependency.restart)
    };
    dependencies.iter().map(one).collect::<Vec<_>>().join(",")
}
