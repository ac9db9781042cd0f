//! Resolves `environment`, `env_file` and `label_file` of a service.

use std::collections::BTreeMap;
use std::path::Path;

use wharfie_syntax::diagnostic::Span;

use super::context::LoadContext;
use super::document::{Entry, Map, Node, Tag, Value};
use super::dotenv::{self, DotenvError, Format, Variables};
use super::files::Files;
use crate::diagnostic::Problems;

/// Merges `env_file` into `environment`, and fills names without a value from the project's
/// variables. Names that the project does not define either stay null, which removes them from the
/// container.
pub(super) fn resolve_environment(
    service: &mut Node,
    context: &LoadContext<'_>,
    problems: &mut Problems,
) {
    let files = context.files;
    let mut from_files: BTreeMap<String, (String, Span)> = BTreeMap::new();
    if let Some(entry) = service.remove("env_file") {
        for item in entry.node.items() {
            let Some((path, span)) = item
                .get("path")
                .and_then(|path| Some((path.as_str()?, path.span)))
            else {
                continue;
            };
            let path = context.directory.join(path);
            let variables = context.variables_at(span);
            let stored = stand_in(&path, span, context, problems);
            let is_optional = item.get_bool("required") == Some(false) || !stored.is_empty();
            let format = if item.get_str("format").is_some() {
                Format::Raw
            } else {
                Format::Compose
            };
            let lookup = |name: &str| {
                let own = || service.get("environment")?.get_str(name).map(str::to_owned);
                variables.get(name).cloned().or_else(own)
            };
            let earlier = |name: &str| from_files.get(name).map(|(value, _)| value.clone());
            let parse = |text: &str| dotenv::parse_after(&earlier, text, format, &lookup);
            let written = if is_optional && !files.exists(&path) {
                Vec::new()
            } else {
                read(&path, span, &parse, files, problems)
            };
            for (name, value) in written.into_iter().chain(stored) {
                // A name without a value takes the project's value, and is omitted if there is
                // none.
                if let Some(value) = value.or_else(|| variables.get(&name).cloned()) {
                    from_files.insert(name, (value, span));
                }
            }
        }
    }
    let span = service.span;
    let own = service.remove("environment");
    let mut own = match own.map(|entry| entry.node.value) {
        Some(Value::Map(map)) => map,
        _ => Box::default(),
    };
    for (name, (value, span)) in from_files {
        if !own.contains_key(&name) {
            let node = Node::text(value, span);
            own.insert(name.into(), Entry { key: span, node });
        }
    }
    fill_missing_values(&mut own, context.environment);
    if !own.is_empty() {
        service.set("environment", Node::new(Value::Map(own), span));
    }
}

/// Returns the cluster's variables if an `env_file` is not checked in. Every deployer has another such file, or none.
fn stand_in(
    path: &Path,
    span: Span,
    context: &LoadContext<'_>,
    problems: &mut Problems,
) -> Vec<(String, Option<String>)> {
    if context.stored_names.is_empty() {
        return Vec::new();
    }
    let is_checked_in = context.files.is_checked_in(path).unwrap_or_else(|error| {
        let path = path.display();
        let title = format!("cannot tell whether {path} is checked in: {error}");
        problems.error(span, title);
        true
    });
    let names = context.stored_names.iter().filter(|_| !is_checked_in);
    (names.map(|name| (name.clone(), context.environment.get(name).cloned()))).collect()
}

/// Fills in the services of an included project from that project's variables.
pub(super) fn fill_from_project(model: &mut Node, variables: &BTreeMap<String, String>) {
    let services = model.get_mut("services").and_then(Node::as_map_mut);
    for service in services.into_iter().flat_map(Map::values_mut) {
        if let Some(own) = service
            .node
            .get_mut("environment")
            .and_then(Node::as_map_mut)
        {
            fill_missing_values(own, variables);
        }
    }
}

/// Fills names without a value from the project's variables.
pub(super) fn fill_missing_values(own: &mut Map, variables: &BTreeMap<String, String>) {
    for (name, entry) in own {
        if entry.node.is_null()
            && entry.node.tag == Tag::None
            && let Some(value) = variables.get(name.as_str())
        {
            entry.node.value = Value::Text(value.into());
        }
    }
}

/// Merges `label_file` into `labels`; labels in the Compose file take precedence.
pub(super) fn resolve_labels(
    service: &mut Node,
    directory: &Path,
    files: &dyn Files,
    problems: &mut Problems,
) {
    let Some(entry) = service.remove("label_file") else {
        return;
    };
    let mut labels = Map::default();
    for item in entry.node.items() {
        let Some(path) = item.as_str() else { continue };
        let path = directory.join(path);
        // Unlike in env files, a label of an earlier file takes precedence over the file's own.
        let earlier = |name: &str| Some(labels.get(name)?.node.as_str()?.to_owned());
        let parse = |text: &str| dotenv::parse(text, Format::Compose, &earlier);
        for (name, value) in read(&path, item.span, &parse, files, problems) {
            let Some(value) = value else { continue };
            let node = Node::text(value, item.span);
            labels.insert(
                name.into(),
                Entry {
                    key: item.span,
                    node,
                },
            );
        }
    }
    if let Some(own) = service.remove("labels")
        && let Value::Map(own) = own.node.value
    {
        labels.extend(*own);
    }
    let span = service.span;
    service.set("labels", Node::new(Value::Map(Box::new(labels)), span));
}

fn read(
    path: &Path,
    span: Span,
    parse: &dyn Fn(&str) -> Result<Variables, DotenvError>,
    files: &dyn Files,
    problems: &mut Problems,
) -> Vec<(String, Option<String>)> {
    let text = match files.read(path).map(String::from_utf8) {
        Ok(Ok(text)) => text,
        Ok(Err(_)) => {
            problems.error(span, format!("{} is not valid UTF-8", path.display()));
            return Vec::new();
        }
        Err(error) => {
            let diagnostic =
                problems.error(span, format!("{} cannot be read: {error}", path.display()));
            if error.kind() == std::io::ErrorKind::NotFound {
                diagnostic
                    .set_help("to make the file optional, write `{path: …, required: false}`; to keep an `env_file` in the cluster, use `wharfie env import`");
            }
            return Vec::new();
        }
    };
    match parse(&text) {
        Ok(values) => values.into_iter().collect(),
        Err(error) => {
            problems.error(span, format!("{}: {error}", path.display()));
            Vec::new()
        }
    }
}
