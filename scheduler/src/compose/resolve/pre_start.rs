//! Resolves `pre_start`: containers that run to completion before a service starts.
//!
//!     web: {pre_start: [a, b]}    ═══►    web-pre-start-1 ──► web-pre-start-2 ──► web
//!
//! Each step becomes a job of the stack with the networks and mounts of its service, and the service depends
//! on the completion of the last one. The rules of jobs apply: a step is not run again while it is unchanged,
//! and a failed one is kept, so that the services that wait for it report why.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Resolver, flag, text, texts};
use crate::compose::document::Node;
use crate::model::container::{
    ContainerSpec, HealthTest, Healthcheck, NetworkAttachment, NetworkMode,
};
use crate::model::service::{
    Dependency, DependencyCondition, Placement, RestartPolicy, ServiceMode, ServiceSpec,
};
use crate::sha256::Sha256;

/// Label with the digest of the service after the step: if the service changes, the step runs again.
const DEFINITION: &str = "dev.wharfie.definition";

impl Resolver<'_> {
    /// Adds the `pre_start` steps of all services.
    pub(super) fn pre_start(&mut self, services: &mut BTreeMap<String, ServiceSpec>) {
        let model = self.model;
        let nodes = model.get("services").into_iter().flat_map(Node::entries);
        for (name, entry) in nodes {
            let Some(steps) = entry.node.get("pre_start") else {
                continue;
            };
            let Some(mut main) = services.get(name).cloned() else {
                continue;
            };
            // The completed steps so far are dependencies of the next one.
            let mut completed = main.depends_on.clone();
            for (index, step) in steps.items().iter().enumerate() {
                let job = step_name(name, index + 1);
                if services.contains_key(&job) {
                    let title = format!("`{job}` is the name of a `pre_start` step of `{name}`");
                    let diagnostic = self.problems.error(step.span, title);
                    diagnostic.set_help("rename the service of that name");
                    return;
                }
                let depends_on = completed.clone();
                completed.insert(job.clone(), COMPLETED);
                main.depends_on.insert(job.clone(), COMPLETED);
                let spec = self.step(job.clone(), &main, step, depends_on);
                services.insert(job, spec);
            }
            services.insert(name.to_owned(), main);
        }
    }

    fn step(
        &self,
        name: String,
        main: &ServiceSpec,
        step: &Node,
        depends_on: BTreeMap<String, Dependency>,
    ) -> ServiceSpec {
        let mode = match main.mode {
            ServiceMode::Global | ServiceMode::GlobalJob if flag(step, "per_replica") => {
                ServiceMode::GlobalJob
            }
            ServiceMode::Replicated { replicas } if flag(step, "per_replica") => job(replicas),
            ServiceMode::Replicated { .. }
            | ServiceMode::ReplicatedJob { .. }
            | ServiceMode::Standalone { .. }
            | ServiceMode::Global
            | ServiceMode::GlobalJob => job(1),
        };
        ServiceSpec {
            name,
            container: Arc::new(self.step_container(main, step)),
            mode,
            depends_on,
            restart: RestartPolicy::default(),
            placement: Placement {
                max_replicas_per_node: 0,
                ..main.placement.clone()
            },
            attach: main.attach,
            content_digest: main.content_digest.clone(),
            pre_start_of: Some(main.name.clone()),
            ..ServiceSpec::default()
        }
    }

    /// Returns the container of a step: that of the service without the settings that serve clients.
    fn step_container(&self, main: &ServiceSpec, step: &Node) -> ContainerSpec {
        let mut container = ContainerSpec::clone(&main.container);
        container.labels = BTreeMap::from([(DEFINITION.to_owned(), definition(main))]);
        container.ports.clear();
        container.expose.clear();
        container.post_start.clear();
        container.pre_stop.clear();
        container.healthcheck = Some(Healthcheck {
            test: Some(HealthTest::Disabled),
            ..Healthcheck::default()
        });
        if let NetworkMode::Attached(networks) = &mut container.network {
            for network in networks {
                *network = NetworkAttachment {
                    network: std::mem::take(&mut network.network),
                    priority: network.priority,
                    gateway_priority: network.gateway_priority,
                    ..NetworkAttachment::default()
                };
            }
        }
        // The user, directory and commands belong to the image of the service.
        if let Some(image) = text(step, "image") {
            container.image = image;
            container.user = None;
            container.working_dir = None;
            container.entrypoint = None;
            container.command = None;
        }
        if step.get("command").is_some() {
            container.entrypoint = Some(texts(step, "command"));
            container.command = None;
        }
        container.user = text(step, "user").or(container.user);
        container.working_dir = text(step, "working_dir").or(container.working_dir);
        container.privileged |= flag(step, "privileged");
        // As in Docker Compose, a variable without a value keeps the service's value.
        let variables = self.variables(step).into_iter();
        let variables = variables.filter(|(_, value)| value.is_some());
        container.environment.extend(variables);
        container
    }
}

/// The name of a service's `pre_start` step; the first one has number 1.
pub(in crate::compose) fn step_name(service: &str, number: usize) -> String {
    format!("{service}-pre-start-{number}")
}

const COMPLETED: Dependency = Dependency {
    condition: DependencyCondition::ServiceCompletedSuccessfully,
    restart: false,
    required: true,
};

fn job(completions: u32) -> ServiceMode {
    ServiceMode::ReplicatedJob {
        completions,
        concurrent: 0,
    }
}

fn definition(main: &ServiceSpec) -> String {
    let text = serde_json::to_vec(&main.container).unwrap_or_default();
    let digest = Sha256::digest(text);
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}
