//! The images that other services' images are based on (`additional_contexts: {NAME: service:OTHER}`).
//!
//! ```text
//! the selected services ─► [`resolve`] ─► builds ─► their bases are not selected? ─► loaded alone ─┐
//!                                            ▲                                                     │
//!                                            └──────────── which may have their own bases ◄────────┘
//! ```
//!
//! A base is built before the images that need it, but its containers do not start.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::dependency::Dependencies;

use super::consistency;
use super::context::LoadContext;
use super::diagnostic::Problems;
use super::document::Node;
use super::normalize;
use super::options::LoadOptions;
use super::resolve::{self, ServiceBuild};

type Builds = BTreeMap<String, ServiceBuild>;

/// Loads the unselected services whose images `builds` are based on. `all` is the tree before
/// selection.
pub(super) fn load_bases(
    builds: &Builds,
    all: &Node,
    options: &LoadOptions,
    context: &LoadContext<'_>,
    problems: &mut Problems,
) -> Builds {
    let mut bases = Builds::new();
    loop {
        let known = |name: &String| builds.contains_key(name) || bases.contains_key(name);
        // An unknown service name has already been reported where it is used.
        let exists = |name: &str| {
            all.get("services")
                .is_some_and(|all| all.get(name).is_some())
        };
        let missing: BTreeSet<&String> = builds
            .values()
            .chain(bases.values())
            .flat_map(|build| &build.depends_on)
            .filter(|name| !known(name) && exists(name))
            .collect();
        if missing.is_empty() {
            return bases;
        }
        let options = LoadOptions {
            services: missing.into_iter().cloned().collect(),
            dependencies: Dependencies::Ignore,
            ..options.clone()
        };
        let loaded = load_alone(all.clone(), &options, context, problems);
        for name in &options.services {
            problems.inherit_unset_errors(name);
            if !loaded.contains_key(name) {
                report_missing_build(name, all, problems);
            }
        }
        if loaded.len() < options.services.len() {
            return bases;
        }
        bases.extend(loaded);
    }
}

fn report_missing_build(name: &str, all: &Node, problems: &mut Problems) {
    let service = all.get("services").and_then(Node::as_map);
    // Other errors in the service's `build` have already been reported.
    if let Some(service) = service.and_then(|services| services.get(name))
        && service.node.get("build").is_none()
    {
        let title =
            format!("service `{name}` has no `build`, and the image of another service needs it");
        problems.error(service.key, title);
    }
}

/// Returns whether any image is based on another service's image.
pub(super) fn has_bases(model: &Node) -> bool {
    let mut services = model.get("services").into_iter().flat_map(Node::entries);
    services.any(|(_, service)| {
        let contexts = service
            .node
            .get("build")
            .and_then(|build| build.get("additional_contexts"));
        let mut contexts = contexts.into_iter().flat_map(Node::entries);
        contexts.any(|(_, entry)| {
            entry
                .node
                .as_str()
                .is_some_and(|text| text.starts_with("service:"))
        })
    })
}

fn load_alone(
    mut model: Node,
    options: &LoadOptions,
    context: &LoadContext<'_>,
    problems: &mut Problems,
) -> Builds {
    let selection = normalize::select(&mut model, options, problems);
    normalize::normalize(&mut model, context, problems);
    consistency::check(&model, &selection, problems);
    normalize::drop_unused(&mut model);
    resolve::stack(&model, context, &selection, problems).1
}

/// Replaces `service:OTHER` in the contexts with the other service's image.
pub(super) fn name_images(builds: &mut Builds, bases: &mut Builds) {
    let of_build = |(name, build): (&String, &ServiceBuild)| (name.clone(), build.image.clone());
    let images: BTreeMap<_, _> = builds.iter().chain(bases.iter()).map(of_build).collect();
    let all = builds.values_mut().chain(bases.values_mut());
    for context in all.flat_map(|build| build.contexts.values_mut()) {
        let service = context.strip_prefix("service:");
        if let Some(image) = service.and_then(|service| images.get(service)) {
            *context = format!("docker-image://{image}");
        }
    }
}
