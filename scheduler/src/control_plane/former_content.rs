//! Keeps earlier contents of secrets and configs for the containers that were deployed with them.
//!
//! ```text
//! shop_conf               the content of the last deployment
//! shop_conf@3f0a5c2e91d4  earlier content, which the earlier versions of services are granted instead
//! ```
//!
//! A restart or a rollback therefore gives a container the files of its own version. A deployment
//! removes contents that no version needs anymore.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::container::{BindCopy, ContainerSpec};
use wharfie_model::content::{ContentSpec, FORMER_MARK, StoredContent, current_name};
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::sha256::Sha256;
use wharfie_model::stack::Stack;

use super::resource::ContentKind;
use crate::state::{Change, Draft, State};

const KINDS: [ContentKind; 2] = [ContentKind::Secret, ContentKind::Config];

/// Preserves a content that is about to change, for the services that use it.
pub(super) fn set_aside(draft: &mut Draft<'_>, kind: ContentKind, content: &StoredContent) {
    let name = &content.spec.name;
    let mut text = content.spec.content.clone().unwrap_or_default();
    // The same text is a different content if it is a template.
    text.push(u8::from(content.spec.is_template));
    let digest = Sha256::digest(text);
    let short: String = digest
        .iter()
        .take(6)
        .map(|byte| format!("{byte:02x}"))
        .collect();
    let former = format!("{name}{FORMER_MARK}{short}");
    let uses =
        |spec: &Arc<ServiceSpec>| sources(&spec.container, kind).any(|source| source == name);
    let users: Vec<Arc<Service>> = (draft.state().services.values())
        .filter(|service| uses(&service.spec) || service.versions.values().any(uses))
        .cloned()
        .collect();
    if users.is_empty() {
        return;
    }
    for service in users {
        let mut service = (*service).clone();
        for spec in std::iter::once(&mut service.spec).chain(service.versions.values_mut()) {
            if uses(spec) {
                rename(&mut Arc::make_mut(spec).container, kind, name, &former);
            }
        }
        draft.push(Change::SetService(Arc::new(service)));
    }
    draft.push(kind.set(StoredContent {
        spec: ContentSpec {
            name: former,
            ..content.spec.clone()
        },
        ..content.clone()
    }));
}

/// Replaces each copy of project files by the stored one, if they differ only in times. Otherwise every fresh checkout
/// would be a deployment of its own, and `rollback` would return to an identical one.
pub(super) fn keep_unchanged_copies(state: &State, stack: &mut Stack) {
    let deployed = state.stack_services(&stack.name);
    let deployed = Vec::from_iter(deployed.flat_map(|it| it.spec.container.bind_copies.values()));
    let sent = (stack.services.values()).flat_map(|it| it.container.bind_copies.values());
    for copy in sent.filter(|copy| deployed.contains(copy)) {
        if let BindCopy::Content { config, .. } = copy
            && let Some(stored) = state.configs.get(config)
            && stored.stack.as_ref() == Some(&stack.name)
            && let Some(new) = stack.configs.get_mut(config)
        {
            new.content.clone_from(&stored.spec.content);
        }
    }
}

/// Removes the earlier contents that no service needs, if they are external or belong to this stack.
pub(super) fn remove_unused(draft: &mut Draft<'_>, stack: &str) {
    for kind in KINDS {
        let state = draft.state();
        let kept = kind.all(state).values();
        let former: Vec<String> = kept
            .filter(|content| content.stack.as_deref().is_none_or(|own| own == stack))
            .map(|content| content.spec.name.clone())
            .filter(|name| name.contains(FORMER_MARK))
            .collect();
        if former.is_empty() {
            continue;
        }
        let services = state.services.values();
        let specs = services
            .flat_map(|service| std::iter::once(&service.spec).chain(service.versions.values()));
        let used: BTreeSet<String> = specs
            .flat_map(|spec| sources(&spec.container, kind).cloned().collect::<Vec<_>>())
            .collect();
        for name in former.into_iter().filter(|name| !used.contains(name)) {
            draft.push(kind.remove(name));
        }
    }
}

/// Writes the contents that the services use into a definition. An earlier content takes the
/// regular name, unless another service uses the current content.
pub(super) fn restore(state: &State, stack: &mut Stack) {
    for kind in KINDS {
        let mut versions: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for spec in stack.services.values() {
            for source in sources(&spec.container, kind) {
                let name = current_name(source).to_owned();
                versions.entry(name).or_default().insert(source.clone());
            }
        }
        for (name, sources) in versions {
            let is_only = sources.len() == 1;
            for former in sources.iter().filter(|source| **source != name) {
                let Some(stored) = kind.all(state).get(former) else {
                    continue;
                };
                // An external content is no part of a definition.
                if stored.stack.is_none() {
                    for spec in stack.services.values_mut() {
                        rename(&mut spec.container, kind, former, &name);
                    }
                    continue;
                }
                let mut content = stored.spec.clone();
                let contents = match kind {
                    ContentKind::Secret => &mut stack.secrets,
                    ContentKind::Config => &mut stack.configs,
                };
                if !is_only {
                    contents.insert(former.clone(), content);
                    continue;
                }
                content.name.clone_from(&name);
                match contents.values_mut().find(|known| known.name == name) {
                    Some(known) => *known = content,
                    None => drop(contents.insert(name.clone(), content)),
                }
                for spec in stack.services.values_mut() {
                    rename(&mut spec.container, kind, former, &name);
                }
            }
        }
    }
}

/// Returns whether a container has an earlier content of this secret or config.
pub(super) fn has_former(container: &ContainerSpec, kind: ContentKind, name: &str) -> bool {
    sources(container, kind).any(|source| source != name && current_name(source) == name)
}

/// Returns whether a container has an external secret or config that was replaced since.
pub(super) fn has_replaced_external(state: &State, container: &ContainerSpec) -> bool {
    KINDS.into_iter().any(|kind| {
        let mut former = sources(container, kind).filter(|it| it.contains(FORMER_MARK));
        former.any(|source| (kind.all(state).get(source)).is_some_and(|it| it.stack.is_none()))
    })
}

/// Returns the secrets or configs that a container uses.
fn sources(container: &ContainerSpec, kind: ContentKind) -> impl Iterator<Item = &String> {
    let (secrets, configs) = match kind {
        ContentKind::Secret => (Some(container.secret_names()), None),
        ContentKind::Config => (None, Some(container.config_names())),
    };
    (secrets.into_iter().flatten()).chain(configs.into_iter().flatten())
}

fn rename(container: &mut Arc<ContainerSpec>, kind: ContentKind, from: &str, to: &str) {
    if sources(container, kind).all(|source| source != from) {
        return;
    }
    let container = Arc::make_mut(container);
    let grants = match kind {
        ContentKind::Secret => &mut container.secrets,
        ContentKind::Config => &mut container.configs,
    };
    for grant in grants.iter_mut().filter(|grant| grant.source == from) {
        to.clone_into(&mut grant.source);
    }
    for copy in container.bind_copies.values_mut() {
        if let BindCopy::Content { config, .. } = copy
            && kind == ContentKind::Config
            && config == from
        {
            to.clone_into(config);
        }
    }
}
