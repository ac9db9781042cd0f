//! Completes a project: selects the active services, and adds the default network, implied dependencies and
//! final names.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::dependency::Dependencies;
use wharfie_model::host_tie::PathKind;
use wharfie_syntax::diagnostic::Span;
use wharfie_syntax::value::parse_bool;

use super::context::LoadContext;
use super::document::{Entry, Map, Node, Value};
use super::environment;
use super::lint::Allowances;
use super::options::{LoadOptions, Resources};
use super::section::SECTIONS;
use crate::diagnostic::Problems;

/// The services excluded by profiles or by the names on the command line.
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// Services without an active profile, with their profiles.
    pub(super) disabled: BTreeMap<String, Vec<String>>,
    /// All profiles that services mention.
    pub(super) profiles: BTreeSet<String>,
    /// Services that another active service, selected or not, requires with
    /// `service_completed_successfully`.
    pub(super) run_to_completion: BTreeSet<String>,
    /// Active services that are neither named on the command line nor needed by a named one.
    pub(super) not_selected: BTreeSet<String>,
    /// Whether `--all-resources` selects networks or volumes, in which case the project needs no
    /// service.
    pub(super) has_resources: bool,
    /// As in [`Stack::written_paths`](wharfie_model::stack::Stack::written_paths).
    pub(super) written_paths: BTreeSet<String>,
    /// All services with `build`, each with its `image` if it has one.
    pub(super) built: BTreeMap<String, Option<String>>,
}

impl Selection {
    /// Returns the services that have been removed from the tree.
    pub(super) fn excluded_services(&self) -> impl Iterator<Item = &str> {
        let names = self.disabled.keys().chain(&self.not_selected);
        names.map(String::as_str)
    }

    /// Returns whether the command line selects a subset of the active services.
    pub(super) fn is_partial(&self) -> bool {
        !self.not_selected.is_empty()
    }
}

/// Removes disabled and unselected services from the tree.
pub(super) fn select(
    model: &mut Node,
    options: &LoadOptions,
    problems: &mut Problems,
) -> Selection {
    let is_declared = |section: &str| {
        let section = model.get(section);
        section.is_some_and(|section| section.entries().next().is_some())
    };
    let mut selection = Selection {
        has_resources: options.steps.resources == Resources::All
            && (is_declared("networks") || is_declared("volumes")),
        ..Selection::default()
    };
    let mut active: BTreeSet<String> = options.profiles.iter().cloned().collect();
    for name in &options.services {
        match model
            .get("services")
            .and_then(|services| services.get(name))
        {
            Some(service) => active.extend(profiles_of(service)),
            None => {
                let names = model
                    .get("services")
                    .into_iter()
                    .flat_map(Node::entries)
                    .map(|(name, _)| name);
                let similar = wharfie_syntax::suggest::nearest(name, names).map(str::to_owned);
                let diagnostic =
                    problems.error_without_location(format!("no such service: {name}"));
                if let Some(similar) = similar {
                    diagnostic.set_help(format!("did you mean `{similar}`?"));
                }
            }
        }
    }
    let Some(services) = model.get_mut("services").and_then(Node::as_map_mut) else {
        return selection;
    };
    selection.written_paths = written_paths(services);
    selection.built = (services.iter())
        .filter(|(_, entry)| entry.node.get("build").is_some())
        .map(|(name, entry)| {
            let image = entry.node.get_str("image").filter(|it| !it.is_empty());
            (name.to_string(), image.map(str::to_owned))
        })
        .collect();
    services.retain(|name, entry| {
        let profiles = profiles_of(&entry.node);
        let is_active = profiles.is_empty()
            || active.contains("*")
            || profiles.iter().any(|profile| active.contains(profile));
        selection.profiles.extend(profiles.iter().cloned());
        if !is_active {
            selection.disabled.insert(name.to_string(), profiles);
        }
        is_active
    });
    selection.run_to_completion = awaited_completions(services);
    if !options.services.is_empty() {
        let selected = select_services(services, options);
        services.retain(|name, _| {
            let is_selected = selected.contains(name.as_str());
            if !is_selected {
                selection.not_selected.insert(name.to_string());
            }
            is_selected
        });
        for entry in services.values_mut() {
            remove_disabled_dependencies(&mut entry.node, &selection);
        }
    }
    selection
}

/// A global service has its own files on each node, and a shared mount has the same files on all nodes.
fn written_paths(services: &Map) -> BTreeSet<String> {
    let is_global = |service: &Node| {
        let mode = service.get("deploy").and_then(|it| it.get_str("mode"));
        matches!(mode, Some("global" | "global-job"))
    };
    let is_shared = |mount: &Node| {
        let shared = (mount.get(Allowances::KEY)).and_then(|it| it.get_str("shared"));
        shared.and_then(parse_bool) == Some(true)
    };
    (services.values().map(|entry| &entry.node))
        .filter(|service| !is_global(service))
        .flat_map(|service| service.get("volumes").map(Node::items).unwrap_or_default())
        .filter(|mount| mount.get_str("type") == Some("bind"))
        .filter(|mount| mount.get_bool("read_only") != Some(true) && !is_shared(mount))
        .filter_map(|mount| mount.get_str("source"))
        .filter(|path| path.starts_with('/') && PathKind::of(path) == PathKind::Data)
        .map(str::to_owned)
        .collect()
}

fn awaited_completions(services: &Map) -> BTreeSet<String> {
    let mut awaited = BTreeSet::new();
    for entry in services.values() {
        let dependencies = entry.node.get("depends_on").into_iter();
        for (name, dependency) in dependencies.flat_map(Node::entries) {
            let is_required = dependency.node.get_bool("required") != Some(false);
            if is_required
                && dependency.node.get_str("condition") == Some("service_completed_successfully")
            {
                awaited.insert(name.to_owned());
            }
        }
    }
    awaited
}

/// Returns the named services and, without `--no-deps`, their dependencies.
fn select_services(services: &Map, options: &LoadOptions) -> BTreeSet<String> {
    let mut selected = BTreeSet::new();
    let mut queue = options.services.clone();
    while let Some(name) = queue.pop() {
        let Some(entry) = services.get(&name) else {
            continue;
        };
        if selected.insert(name) && options.dependencies == Dependencies::Include {
            let depends_on = entry.node.get("depends_on").into_iter();
            let names = depends_on.flat_map(Node::entries).map(|(name, _)| name);
            queue.extend(names.map(str::to_owned));
            if options.steps.normalize {
                let implied = implied_dependencies(&entry.node).into_iter();
                queue.extend(implied.map(|dependency| dependency.name));
            }
        }
    }
    selected
}

/// Removes optional dependencies on disabled services. A required one stays, and is reported later.
///
/// Dependencies on services that are not selected stay too: `--no-deps` does not change a service's definition.
fn remove_disabled_dependencies(service: &mut Node, selection: &Selection) {
    if let Some(dependencies) = service.get_mut("depends_on").and_then(Node::as_map_mut) {
        dependencies.retain(|name, entry| {
            let is_optional = entry.node.get_bool("required") == Some(false);
            let is_disabled = selection.disabled.contains_key(name.as_str());
            !(is_optional && is_disabled)
        });
    }
}

fn profiles_of(service: &Node) -> Vec<String> {
    let list = service.get("profiles").map(Node::items).unwrap_or_default();
    list.iter()
        .filter_map(Node::as_str)
        .map(str::to_owned)
        .collect()
}

/// Adds defaults, implied settings and final names to the tree.
pub(super) fn normalize(model: &mut Node, context: &LoadContext<'_>, problems: &mut Problems) {
    let mut needs_default = None;
    if let Some(services) = model.get_mut("services").and_then(Node::as_map_mut) {
        services.sort_keys();
        for entry in services.values_mut() {
            let service = &mut entry.node;
            if context.steps.resolve_environment && context.steps.interpolate {
                environment::resolve_environment(service, context, problems);
                environment::resolve_labels(service, context.directory, context.files, problems);
            }
            complete_dependencies(service);
            complete_build(service, context);
            sort_hosts(service);
            if context.steps.check_consistency {
                copy_scale(service);
            }
            if context.steps.normalize {
                add_implied_dependencies(service);
                inherit_step_images(service);
                if let Some(span) = attach_default_network(service, entry.key) {
                    needs_default = Some(span);
                }
            }
        }
    }
    if let Some(span) = needs_default {
        declare_default_network(model, span);
    }
    for section in ["networks", "volumes", "secrets", "configs"] {
        let Some(resources) = model.get_mut(section).and_then(Node::as_map_mut) else {
            continue;
        };
        for (key, entry) in resources {
            if entry.node.is_null() {
                entry.node = Node::map([], entry.key);
            }
            if context.steps.normalize {
                name_resource(key, entry, context.name);
            }
        }
    }
    let span = model.get("name").map_or(model.span, |name| name.span);
    model.set("name", Node::text(context.name, span));
}

/// Gives the service's image to the `pre_start` steps that have none.
fn inherit_step_images(service: &mut Node) {
    let Some(image) = service.get("image").cloned() else {
        return;
    };
    if let Some(Value::Seq(steps)) = service.get_mut("pre_start").map(|node| &mut node.value) {
        for step in steps.iter_mut().filter(|step| step.get("image").is_none()) {
            step.set("image", image.clone());
        }
    }
}

/// A dependency implied by an attribute other than `depends_on`.
struct ImpliedDependency {
    name: String,
    span: Span,
    /// True if this service is restarted together with the other one.
    restart: bool,
}

/// Returns the dependencies implied by `links`, `volumes_from` and shared namespaces, which need
/// the other service to start first.
fn implied_dependencies(service: &Node) -> Vec<ImpliedDependency> {
    let mut implied = Vec::new();
    let mut add = |name: &str, span, restart| {
        let name = name.to_owned();
        implied.push(ImpliedDependency {
            name,
            span,
            restart,
        });
    };
    for link in service.get("links").map(Node::items).unwrap_or_default() {
        if let Some(text) = link.as_str() {
            let name = text.split(':').next().unwrap_or(text);
            add(name, link.span, true);
        }
    }
    for key in ["network_mode", "ipc", "pid", "uts", "cgroup"] {
        if let Some(node) = service.get(key)
            && let Some(name) = node.as_str().and_then(|text| text.strip_prefix("service:"))
        {
            add(name, node.span, true);
        }
    }
    let sources = service.get("volumes_from").map(Node::items);
    for source in sources.unwrap_or_default() {
        let text = source.as_str();
        if let Some(text) = text.filter(|text| !text.starts_with("container:")) {
            let name = text.split(':').next().unwrap_or(text);
            add(name, source.span, false);
        }
    }
    implied
}

/// Adds the implied dependencies to `depends_on`.
fn add_implied_dependencies(service: &mut Node) {
    for dependency in implied_dependencies(service) {
        let ImpliedDependency {
            name,
            span,
            restart,
        } = dependency;
        if service.get("depends_on").is_none() {
            service.set("depends_on", Node::map([], span));
        }
        let Some(dependencies) = service.get_mut("depends_on").and_then(Node::as_map_mut) else {
            continue;
        };
        dependencies.get_or_insert_with(name.into(), || {
            let condition = Node::text("service_started", span);
            let restart = Node::new(Value::Bool(restart), span);
            let required = Node::new(Value::Bool(true), span);
            let node = Node::map(
                [
                    ("condition", condition),
                    ("restart", restart),
                    ("required", required),
                ],
                span,
            );
            Entry { key: span, node }
        });
    }
}

/// Adds the defaults of `depends_on`.
fn complete_dependencies(service: &mut Node) {
    let Some(dependencies) = service.get_mut("depends_on").and_then(Node::as_map_mut) else {
        return;
    };
    for entry in dependencies.values_mut() {
        let node = &mut entry.node;
        if node.is_null() {
            *node = Node::map([], entry.key);
        }
        if node.get("condition").is_none() {
            node.set("condition", Node::text("service_started", entry.key));
        }
        if node.get("required").is_none() {
            node.set("required", Node::new(Value::Bool(true), entry.key));
        }
    }
}

/// Connects a service without `networks` to the default network. Returns a span if the service uses
/// that network, which must then be declared.
fn attach_default_network(service: &mut Node, key: Span) -> Option<Span> {
    if let Some(mode) = service.get("network_mode") {
        return is_bridge(service).then_some(mode.span);
    }
    // The provider runs the service, so it needs no network.
    if service.get("provider").is_some() {
        return None;
    }
    let has_no_network = service
        .get("networks")
        .is_none_or(|networks| networks.entries().next().is_none());
    if has_no_network {
        service.set(
            "networks",
            Node::map([("default", Node::new(Value::Null, key))], key),
        );
    }
    let networks = service.get("networks").and_then(Node::as_map)?;
    networks.get("default").map(|entry| entry.key)
}

/// Returns whether the service has `network_mode: bridge`. In Docker, all projects share that
/// bridge; here the project's default network takes its place.
pub(super) fn is_bridge(service: &Node) -> bool {
    matches!(service.get_str("network_mode"), Some("bridge" | "default"))
}

/// Copies the legacy `scale` attribute to `deploy.replicas`.
fn copy_scale(service: &mut Node) {
    let Some(scale) = service.get("scale").cloned() else {
        return;
    };
    if let Some(deploy) = service.get_mut("deploy")
        && deploy.get("replicas").is_none()
        && !deploy.is_null()
    {
        deploy.set("replicas", scale);
    }
}

/// Adds the defaults of `build`, and fills its arguments from the project's variables.
fn complete_build(service: &mut Node, context: &LoadContext<'_>) {
    let Some(build) = service.get_mut("build").filter(|build| !build.is_null()) else {
        return;
    };
    let span = build.span;
    if build.get("context").is_none() {
        let directory = if context.steps.resolve_paths {
            context.directory.to_string_lossy().into_owned()
        } else {
            ".".to_owned()
        };
        build.set("context", Node::text(directory, span));
    }
    if context.steps.normalize
        && build.get("dockerfile").is_none()
        && build.get("dockerfile_inline").is_none()
    {
        build.set("dockerfile", Node::text("Dockerfile", span));
    }
    if context.steps.interpolate
        && context.steps.normalize
        && let Some(arguments) = build.get_mut("args").and_then(Node::as_map_mut)
    {
        environment::fill_missing_values(arguments, context.environment);
        arguments.retain(|_, entry| !entry.node.is_null());
    }
}

fn sort_hosts(service: &mut Node) {
    let hosts = service.get_mut("extra_hosts").map(|hosts| &mut hosts.value);
    if let Some(Value::Seq(items)) = hosts {
        items.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
    }
}

fn declare_default_network(model: &mut Node, span: Span) {
    if model.get("networks").is_none() {
        model.set("networks", Node::map([], span));
    }
    let Some(networks) = model.get_mut("networks").and_then(Node::as_map_mut) else {
        return;
    };
    networks.get_or_insert_with("default".into(), || Entry {
        key: span,
        node: Node::map([], span),
    });
}

/// Gives a resource its final name: the name specified in the file, otherwise `PROJECT_KEY`, or
/// just the key for an external resource.
fn name_resource(key: &str, entry: &mut Entry, project: &str) {
    let node = &mut entry.node;
    // An empty name is often an unset variable.
    if node.get_str("name").is_none_or(str::is_empty) {
        let external = node.get_bool("external") == Some(true);
        let name = if external {
            key.to_owned()
        } else {
            format!("{project}_{key}")
        };
        node.set("name", Node::text(name, entry.key));
    }
    if node.get_bool("external") == Some(false) {
        node.remove("external");
    }
}

/// Removes networks, volumes, secrets, configs and models that no service uses.
pub(super) fn drop_unused(model: &mut Node) {
    for section in SECTIONS {
        let used = used_entries(model, section);
        let Some(resources) = model.get_mut(section).and_then(Node::as_map_mut) else {
            continue;
        };
        resources.retain(|key, _| used.contains(key.as_str()));
        if resources.is_empty() {
            model.remove(section);
        }
    }
}

/// Returns the entries of a section that services use.
pub(super) fn used_entries(model: &Node, section: &str) -> BTreeSet<String> {
    let mut used = BTreeSet::new();
    for (_, service) in model.get("services").into_iter().flat_map(Node::entries) {
        if section == "networks" && is_bridge(&service.node) {
            used.insert("default".to_owned());
        }
        used.extend(references(&service.node, section).map(|(name, _)| name.to_owned()));
    }
    used
}

/// Returns the entries of a section that a service refers to, with the spans of the references.
pub(super) fn references<'a>(
    service: &'a Node,
    section: &'a str,
) -> impl Iterator<Item = (&'a str, Span)> {
    let node = service.get(section);
    let build = service.get("build").filter(|_| section == "secrets");
    let of_build = build.and_then(|build| build.get(section));
    let keys = node
        .into_iter()
        .flat_map(Node::entries)
        .map(|(key, entry)| (key, entry.key));
    let items = [node, of_build]
        .into_iter()
        .flatten()
        .flat_map(Node::items)
        .filter_map(move |item| {
            if section == "volumes" && item.get_str("type") != Some("volume") {
                return None;
            }
            let source = item.get("source")?;
            Some((source.as_str()?, source.span))
        });
    let of_routes = (section == "secrets").then(|| route_secrets(service));
    keys.chain(items).chain(of_routes.into_iter().flatten())
}

/// Returns the secrets that hold the certificates and the users of a service's domains (`ingress`
/// in `x-wharfie`).
fn route_secrets(service: &Node) -> impl Iterator<Item = (&str, Span)> {
    let settings = service.get(Allowances::KEY);
    let ingress = settings.and_then(|settings| settings.get("ingress"));
    let entries = ingress.map_or(&[][..], |ingress| match ingress.items() {
        [] => std::slice::from_ref(ingress),
        entries => entries,
    });
    let tls = entries.iter().filter_map(|entry| entry.get("tls"));
    let names = tls.flat_map(|tls| [tls.get("certificate"), tls.get("key")]);
    names
        .chain(entries.iter().map(|entry| entry.get("basic_auth")))
        .flatten()
        .filter_map(|name| Some((name.as_str()?, name.span)))
}
