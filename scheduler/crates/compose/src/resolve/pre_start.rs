//! Resolves `pre_start`: containers that run to completion before a service starts.
//!
//! ```text
//! web: {pre_start: [a, b]}    ═══►    web-pre-start-1 ──► web-pre-start-2 ──► web
//! ```
//!
//! Each step becomes a job of the stack with the networks and mounts of its service, and the service depends
//! on the completion of the last one. The rules of jobs apply: a step is not run again while it is unchanged,
//! and a failed one is kept, so that the services that wait for it report why.

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::container::{ContainerSpec, HealthTest, Healthcheck};
use wharfie_model::pre_start;
use wharfie_model::service::{Dependency, DependencyCondition, RestartPolicy, ServiceSpec};
use wharfie_model::sha256::Sha256;

use super::{Resolver, flag, text, texts};
use crate::document::Node;

/// Label that holds the digest of the step's service, so that the step runs again when the service
/// changes.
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
            // Each step depends on the completion of the previous steps.
            let mut completed = main.depends_on.clone();
            for (index, step) in steps.items().iter().enumerate() {
                let job = step_name(name, index + 1);
                if services.contains_key(&job) {
                    let title = format!("`{job}` is the name of a `pre_start` step of `{name}`");
                    let diagnostic = self.problems.error(step.span, title);
                    diagnostic.set_help("rename the service that has this name");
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
        let per_replica = flag(step, "per_replica");
        let mut spec = ServiceSpec {
            name,
            container: Arc::new(self.step_container(main, step)),
            depends_on,
            restart: RestartPolicy::default(),
            attach: main.attach,
            pre_start_of: Some(main.name.clone()),
            per_replica,
            ..ServiceSpec::default()
        };
        pre_start::inherit(&mut spec, main);
        spec
    }

    /// Returns the attributes that a step can set. It inherits its service's image and variables by default.
    fn step_container(&self, main: &ServiceSpec, step: &Node) -> ContainerSpec {
        let service = ContainerSpec::clone(&main.container);
        let mut environment = service.environment;
        // A variable without a value keeps the service's value.
        let variables = self.variables(step).into_iter();
        environment.extend(variables.filter(|(_, value)| value.is_some()));
        ContainerSpec {
            image: text(step, "image").unwrap_or(service.image),
            command: Some(texts(step, "command")).filter(|words| !words.is_empty()),
            user: text(step, "user"),
            working_dir: text(step, "working_dir"),
            privileged: flag(step, "privileged"),
            environment,
            labels: BTreeMap::from([(DEFINITION.to_owned(), definition(main))]),
            healthcheck: Some(Healthcheck {
                test: Some(HealthTest::Disabled),
                ..Healthcheck::default()
            }),
            ..ContainerSpec::default()
        }
    }
}

/// Returns the name of a service's `pre_start` step; steps are numbered from 1.
pub(crate) fn step_name(service: &str, number: usize) -> String {
    format!("{service}-pre-start-{number}")
}

const COMPLETED: Dependency = Dependency {
    condition: DependencyCondition::ServiceCompletedSuccessfully,
    restart: false,
    required: true,
};

fn definition(main: &ServiceSpec) -> String {
    let text = serde_json::to_vec(&main.container).unwrap_or_default();
    let digest = Sha256::digest(text);
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}
