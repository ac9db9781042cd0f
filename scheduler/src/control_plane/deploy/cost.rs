//! Limits the memory and the work that a stack costs the managers.
//!
//! Each container gets its own copy of its definition, with the templates expanded. A template has a budget that is
//! known in advance ([`content_template`]), so the sum for a stack holds whatever the templates do for a slot or a node.

use std::collections::BTreeMap;

use serde_json::Value;
use wharfie_model::content::ContentSpec;
use wharfie_model::content_template::{self, ContainerData, is_template};
use wharfie_model::service::{ServiceMode, ServiceSpec};
use wharfie_model::stack::Stack;

use super::size::containers;
use crate::assignment::template_inputs;
use crate::control_plane::error::CommandError;
use crate::state::State;

const MAX_MEBIBYTES: u64 = 64;

/// Checks the stack as it would be with these services and its contents, and tries their templates.
pub(super) fn check<'a>(
    state: &'a State,
    stack: &'a Stack,
    services: impl Iterator<Item = &'a ServiceSpec> + Clone,
) -> Result<(), CommandError> {
    let definitions = Definitions::new(state, stack, services.clone());
    definitions.check_total()?;
    services
        .into_iter()
        .try_for_each(|spec| definitions.try_templates(spec))
}

/// Checks the stack as it would be with all its services.
pub(super) fn check_without_trying(state: &State, stack: &Stack) -> Result<(), CommandError> {
    Definitions::new(state, stack, stack.services.values()).check_total()
}

/// Checks the stack as it would be with another number of containers for one service.
pub(super) fn check_scale(
    state: &State,
    stack: &str,
    spec: &ServiceSpec,
) -> Result<(), CommandError> {
    Definitions::new(state, &without_contents(stack), [spec]).check_total()
}

fn without_contents(name: &str) -> Stack {
    Stack {
        name: name.to_owned(),
        ..Stack::default()
    }
}

/// The services and contents that a stack will have.
struct Definitions<'a> {
    state: &'a State,
    stack: &'a str,
    services: BTreeMap<&'a str, &'a ServiceSpec>,
    new_secrets: BTreeMap<&'a str, &'a ContentSpec>,
    new_configs: BTreeMap<&'a str, &'a ContentSpec>,
}

impl<'a> Definitions<'a> {
    fn new(
        state: &'a State,
        stack: &'a Stack,
        new: impl IntoIterator<Item = &'a ServiceSpec>,
    ) -> Self {
        let deployed = state.stack_services(&stack.name).map(|it| &*it.spec);
        let by_name = |contents: &'a BTreeMap<String, ContentSpec>| {
            let own = contents.values().filter(|it| !it.external);
            own.map(|it| (it.name.as_str(), it)).collect()
        };
        Self {
            state,
            stack: &stack.name,
            services: (deployed.chain(new).map(|it| (it.name.as_str(), it))).collect(),
            new_secrets: by_name(&stack.secrets),
            new_configs: by_name(&stack.configs),
        }
    }

    /// A stack that is over the limit already may still shrink.
    fn check_total(&self) -> Result<(), CommandError> {
        let (total, largest) = self.total();
        let before = || {
            Definitions::new(self.state, &without_contents(self.stack), [])
                .total()
                .0
        };
        if total <= MAX_MEBIBYTES << 20 || total <= before() {
            return Ok(());
        }
        Err(CommandError::StackTooLarge {
            stack: self.stack.to_owned(),
            mebibytes: total.div_ceil(1 << 20),
            limit: MAX_MEBIBYTES,
            largest,
        })
    }

    /// Returns the cost in bytes, and the service with the largest part of it.
    fn total(&self) -> (u64, String) {
        let of_service = |spec: &&'a ServiceSpec| {
            // A failed update brings an earlier version back.
            let deployed = self.state.service_named(self.stack, &spec.name);
            let earlier = deployed.into_iter().flat_map(|it| it.versions.values());
            let earlier = earlier.map(|it| &**it).filter(|it| it != spec);
            let earlier = Vec::from_iter(earlier.map(|it| self.per_container(it)));
            let each = earlier
                .iter()
                .copied()
                .fold(self.per_container(spec), u64::max);
            let count = match spec.mode {
                ServiceMode::Global | ServiceMode::GlobalJob => self.state.nodes.len() as u64,
                _ => containers(spec),
            };
            let cost =
                (earlier.into_iter()).fold(each.saturating_mul(count.max(1)), u64::saturating_add);
            (cost, spec.name.clone())
        };
        let costs = Vec::from_iter(self.services.values().map(of_service));
        let total = costs.iter().map(|it| it.0).fold(0, u64::saturating_add);
        (
            total,
            costs.into_iter().max().map_or_else(String::new, |it| it.1),
        )
    }

    fn per_container(&self, spec: &ServiceSpec) -> u64 {
        let labels = content_template::bytes_of(self.labels(spec));
        let (bytes, templates) = size_and_templates(spec);
        let budget = |text: &String| content_template::string_budget(text, labels);
        let definition = bytes + templates.iter().map(budget).sum::<usize>();
        let files = Vec::from_iter(self.granted(spec));
        let inputs = files.iter().map(|it| content(it).len()).sum::<usize>();
        let inputs = inputs + labels + definition;
        let rendered = files.iter().filter(|it| it.is_template);
        let budgets = rendered.map(|it| content_template::file_budget(content(it), inputs));
        budgets.fold(definition, usize::saturating_add) as u64
    }

    /// Expands the templates for a made-up container. Other errors than a limit are reported for each container.
    fn try_templates(&self, spec: &ServiceSpec) -> Result<(), CommandError> {
        let refuse = |place: String, reason: String| CommandError::TemplateOverBudget {
            service: spec.name.clone(),
            place,
            reason,
        };
        let data = ContainerData::sample(self.labels(spec).clone());
        for text in size_and_templates(spec).1 {
            content_template::try_fill(&text, &data).map_err(|limit| {
                let start: String = text.chars().take(40).collect();
                refuse(
                    format!("the value that begins with {start:?}"),
                    limit.to_string(),
                )
            })?;
        }
        let mut rendered = self.granted(spec).filter(|it| it.is_template).peekable();
        if rendered.peek().is_none() {
            return Ok(());
        }
        let (secret, config) = (|it: &str| self.secret(it), |it: &str| self.config(it));
        let inputs = template_inputs(&spec.container, data, secret, config);
        for file in rendered {
            let error = content_template::render(content(file), &inputs).err();
            if let Some(limit) = error.and_then(|it| it.over_budget()) {
                return Err(refuse(format!("`{}`", file.name), limit.to_string()));
            }
        }
        Ok(())
    }

    /// The templates of a `pre_start` step read the labels of its service.
    fn labels<'s>(&'s self, spec: &'s ServiceSpec) -> &'s BTreeMap<String, String> {
        let main = (spec.pre_start_of.as_deref()).and_then(|name| self.services.get(name));
        main.map_or(&spec.labels, |main| &main.labels)
    }

    fn granted<'s>(&'s self, spec: &'s ServiceSpec) -> impl Iterator<Item = &'s ContentSpec> {
        let (secrets, configs) = (spec.container.secrets.iter(), spec.container.configs.iter());
        let secrets = secrets.filter_map(|grant| self.secret(&grant.source));
        secrets.chain(configs.filter_map(|grant| self.config(&grant.source)))
    }

    fn secret(&self, name: &str) -> Option<&ContentSpec> {
        let stored = || Some(&self.state.secrets.get(name)?.spec);
        self.new_secrets.get(name).copied().or_else(stored)
    }

    fn config(&self, name: &str) -> Option<&ContentSpec> {
        let stored = || Some(&self.state.configs.get(name)?.spec);
        self.new_configs.get(name).copied().or_else(stored)
    }
}

fn content(spec: &ContentSpec) -> &[u8] {
    spec.content.as_deref().unwrap_or_default()
}

/// Returns the size of a definition in bytes, and its [`templates`].
fn size_and_templates(spec: &ServiceSpec) -> (usize, Vec<String>) {
    // Every `up` measures every service, and building the tree of values takes most of that time.
    match serde_json::to_string(spec) {
        Ok(text) if !text.contains("{{") => (text.len(), Vec::new()),
        Ok(_) | Err(_) => search(spec),
    }
}

fn search(spec: &ServiceSpec) -> (usize, Vec<String>) {
    let json = wharfie_model::sorted_json::to_value(spec);
    let templates = templates(&json).into_iter().map(str::to_owned);
    (json.to_string().len(), templates.collect())
}

/// Returns the templates in all attributes, so that one that is expanded in the future cannot be forgotten here.
fn templates(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) if is_template(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(templates).collect(),
        Value::Object(fields) => fields.values().flat_map(templates).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipping_the_search_changes_no_result() {
        for (value, count) in [
            ("plain", 0),
            ("{ {\"escaped\n", 0),
            ("{{ for another program }}", 0),
            ("{{.Task.Slot}}", 1),
            ("a\"{{.Node.Hostname}}", 1),
        ] {
            let spec = ServiceSpec {
                labels: [("key".to_owned(), value.to_owned())].into(),
                ..ServiceSpec::default()
            };
            let found = size_and_templates(&spec);
            assert_eq!(found, search(&spec), "{value}");
            assert_eq!(found.1.len(), count, "{value}");
        }
    }
}
