//! Expands the templates in a container's definition, and renders its secrets and configs.
//!
//! Templates such as `{{.Task.Slot}}` are allowed in `hostname`, in the values of `environment`,
//! and in the sources, targets and subpaths of mounts: see [`content_template`].
//!
//! Source: "Create services using templates" in the reference of `docker service create`.

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::container::{ContainerSpec, FileGrant, RenderedContent};
use wharfie_model::content::{ContentSpec, SecretBytes, StoredContent};
use wharfie_model::content_template::{self, ContainerData, TemplateInputs, is_template};
use wharfie_model::service::ServiceSpec;
use wharfie_model::task::Task;

pub use crate::reconcile::placeholders::filled_container;
use crate::reconcile::placeholders::{Filled, fill_for_task, is_filled_in};
pub(crate) use crate::reconcile::placeholders::{container_data, filled_for_slot};
use crate::state::{State, Table};

/// Returns the hostname of a task's container.
pub(super) fn hostname(state: &State, spec: &ServiceSpec, task: &Task) -> Option<String> {
    let hostname = spec.container.hostname.as_deref()?;
    if !is_filled_in(&spec.container) || !is_template(hostname) {
        return Some(hostname.to_owned());
    }
    let data = container_data(state, spec, task);
    Some(content_template::fill(hostname, &data).into_owned())
}

/// Like [`filled_container`], but also renders templated secrets and configs.
pub(super) fn with_contents(state: &State, spec: &ServiceSpec, task: &Task) -> Filled {
    let mut filled = fill_for_task(state, spec, task);
    if has_content_templates(&filled.container, state) {
        let inputs = template_inputs(
            &filled.container,
            container_data(state, spec, task),
            |name| Some(&state.secrets.get(name)?.spec),
            |name| Some(&state.configs.get(name)?.spec),
        );
        let container = Arc::make_mut(&mut filled.container);
        render_grants(&mut container.secrets, &state.secrets, &inputs);
        render_grants(&mut container.configs, &state.configs, &inputs);
    }
    filled
}

/// Returns what the templates among a container's secrets and configs can read.
pub(crate) fn template_inputs<'a>(
    container: &ContainerSpec,
    data: ContainerData,
    secret: impl Fn(&str) -> Option<&'a ContentSpec>,
    config: impl Fn(&str) -> Option<&'a ContentSpec>,
) -> TemplateInputs {
    TemplateInputs {
        container: data,
        environment: (container.environment.iter())
            .filter_map(|(name, value)| Some((name.clone(), value.clone()?)))
            .collect(),
        secrets: granted_files(&container.secrets, secret),
        configs: granted_files(&container.configs, config),
    }
}

fn has_content_templates(container: &ContainerSpec, state: &State) -> bool {
    let is_template = |table: &Table<String, StoredContent>, grants: &[FileGrant]| {
        let mut contents = grants.iter().filter_map(|grant| table.get(&grant.source));
        contents.any(|content| content.spec.is_template)
    };
    is_template(&state.secrets, &container.secrets)
        || is_template(&state.configs, &container.configs)
}

fn render_grants(
    grants: &mut [FileGrant],
    table: &Table<String, StoredContent>,
    inputs: &TemplateInputs,
) {
    for grant in grants {
        let stored = table.get(&grant.source);
        let Some(stored) = stored.filter(|stored| stored.spec.is_template) else {
            continue;
        };
        let content = stored.spec.content.as_deref().unwrap_or_default();
        grant.rendered = Some(match content_template::render(content, inputs) {
            Ok(content) => RenderedContent::Content(SecretBytes::new(content)),
            Err(error) => RenderedContent::Failed(error.to_string()),
        });
    }
}

/// Returns the contents of a container's files, keyed by the names that the service gives them:
/// both relative to the default directory, as in Swarm, and as full paths.
fn granted_files<'a>(
    grants: &[FileGrant],
    find: impl Fn(&str) -> Option<&'a ContentSpec>,
) -> BTreeMap<String, Arc<[u8]>> {
    let mut files = BTreeMap::new();
    for grant in grants {
        let Some(content) = find(&grant.source).and_then(|spec| spec.content.as_deref()) else {
            continue;
        };
        let content: Arc<[u8]> = content.into();
        let target = grant.target.as_str();
        let short = target.strip_prefix("/run/secrets/");
        let short = short.or_else(|| target.strip_prefix('/')).unwrap_or(target);
        files.insert(short.to_owned(), content.clone());
        files.insert(target.to_owned(), content);
    }
    files
}

#[cfg(test)]
mod tests {
    use wharfie_model::container::Mount;
    use wharfie_model::container::MountSource;

    use crate::control_plane::tests::world::World;

    use super::*;

    #[test]
    fn expands_templates_unless_the_engine_api_created_the_container() {
        let mut world = World::new();
        world.up("web v1 x2").unwrap();
        world.settle();
        let state = world.plane.state();
        let service = state.service_named("shop", "web").unwrap();
        let task = state.slots(&service.id).values().next_back().unwrap();
        let mut spec = ServiceSpec::clone(&service.spec);
        let container = Arc::make_mut(&mut spec.container);
        container.hostname = Some("web-{{.Task.Slot}}".to_owned());
        let value = "{{.Service.Name}} {{.Task.Name}} {{.Node.Hostname}}";
        container.environment = BTreeMap::from([
            ("WHO".to_owned(), Some(value.to_owned())),
            ("A".into(), None),
        ]);
        container.mounts = vec![Mount {
            target: "/data-{{.Task.Slot}}".to_owned(),
            read_only: false,
            source: MountSource::Volume {
                name: "data-{{.Task.Slot}}".to_owned(),
                no_copy: false,
                subpath: None,
            },
        }];

        let filled = filled_container(state, &spec, task);
        let node = state.nodes[task.node.as_ref().unwrap()].name();
        assert_eq!(filled.hostname.as_deref(), Some("web-2"));
        assert_eq!(hostname(state, &spec, task), filled.hostname);
        assert_eq!(
            filled.environment["WHO"],
            Some(format!("shop_web shop-web-2 {node}"))
        );
        assert_eq!(filled.mounts[0].target, "/data-2");
        assert!(
            matches!(&filled.mounts[0].source, MountSource::Volume { name, .. } if name == "data-2")
        );

        Arc::make_mut(&mut spec.container).requested = Some("{}".into());
        assert_eq!(filled_container(state, &spec, task), spec.container);
    }
}
