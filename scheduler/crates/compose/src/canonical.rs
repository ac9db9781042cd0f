//! The project as a single file that uses only long syntax. This is the output of `config`, and is
//! a valid Compose file.
//!
//! Key order and value notation match Docker Compose 5.5, with two intentional differences: JSON
//! also contains the `x-` keys, and numbers in `environment` keep their notation.

mod hash;
mod order;
mod publish;
mod tree;
mod yaml;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use wharfie_syntax::value;

use super::document::{Node, Value};
use super::options::Steps;
use super::schema::deploy::DEPLOY;
use super::schema::file::FILE;
use super::schema::resource::NETWORK;
use super::schema::service::SERVICE;
use super::schema::{Attribute, Schema, ShortSyntax};
use super::template::Variable;
pub(super) use hash::config_hash;
use order::natural;
pub use tree::{Mapping, Tree};

/// A project in canonical form.
#[derive(Clone, Debug, PartialEq)]
pub struct Canonical<'a> {
    tree: Mapping<'a>,
}

impl<'a> Canonical<'a> {
    pub(super) fn new(model: &'a Node, steps: Steps) -> Self {
        let dollars = if steps.interpolate {
            Dollars::Doubled
        } else {
            Dollars::AsWritten
        };
        let style = Style {
            dollars,
            extensions: Extensions::Kept,
        };
        let mut tree = match build(&FILE, model, style) {
            Tree::Map(map) => map,
            _ => Mapping::default(),
        };
        tree.retain(|_, section| !matches!(section, Tree::Map(map) if map.is_empty()));
        tree.complete("services", Tree::Map(Mapping::default()));
        tree.sort_by_rank(section_rank);
        Self { tree }
    }

    /// Describes variables instead of a project.
    pub(super) fn of_variables(variables: &'a BTreeSet<Variable>) -> Self {
        let text = |text: Option<&'a str>| Tree::Text(text.unwrap_or_default().into());
        let describe = |variable: &'a Variable| {
            let mut fields = Mapping::default();
            fields.push("name", text(Some(&variable.name)));
            fields.push("defaultvalue", text(variable.default.as_deref()));
            fields.push("presencevalue", text(variable.alternate.as_deref()));
            fields.push("required", Tree::Bool(variable.required));
            (variable.name.as_str(), Tree::Map(fields))
        };
        let by_name = BTreeMap::from_iter(variables.iter().map(describe));
        let tree = Mapping::of_names(by_name.into_iter());
        Self { tree }
    }

    /// Returns a section, in the order of the YAML output.
    pub fn section(&self, name: &str) -> Option<&Mapping<'a>> {
        match self.tree.get(name)? {
            Tree::Map(entries) => Some(entries),
            _ => None,
        }
    }

    /// Renders the project as YAML, with a trailing newline.
    pub fn to_yaml(&self) -> String {
        yaml::print(&self.tree)
    }

    /// Returns the tree for JSON output, with sorted top-level keys and with the keys that tools
    /// expect even if unset.
    pub fn json(&self) -> Tree<'a> {
        let mut tree = self.tree.clone();
        tree.sort_by_rank(str::to_owned);
        tree.sort_for_json();
        for service in entries(&mut tree, "services") {
            complete_service(service);
        }
        for network in entries(&mut tree, "networks") {
            network.complete("ipam", Tree::Map(Mapping::default()));
            network.sort_by_rank(|key| rank(&NETWORK, key));
        }
        Tree::Map(tree)
    }

    /// Replaces each service's image with the result of `image`.
    #[must_use]
    pub fn with_images(mut self, image: &dyn Fn(&str) -> String) -> Self {
        let replace = |container: &mut Mapping<'a>| {
            if let Some(Tree::Text(text)) = container.get_mut("image") {
                *text = Cow::Owned(image(text));
            }
        };
        for service in entries(&mut self.tree, "services") {
            replace(service);
            if let Some(Tree::List(steps)) = service.get_mut("pre_start") {
                for step in steps {
                    if let Tree::Map(step) = step {
                        replace(step);
                    }
                }
            }
        }
        self
    }

    /// Removes everything but the images of services; the result can be merged over the other files.
    #[must_use]
    pub fn only_images(mut self) -> Self {
        self.tree.retain(|key, _| key == "services");
        for service in entries(&mut self.tree, "services") {
            service.retain(|key, _| key == "image");
        }
        self
    }
}

/// Returns the mappings in a section.
fn entries<'t, 'a>(
    tree: &'t mut Mapping<'a>,
    section: &str,
) -> impl Iterator<Item = &'t mut Mapping<'a>> {
    let section = match tree.get_mut(section) {
        Some(Tree::Map(map)) => Some(map),
        _ => None,
    };
    let entries = section.into_iter().flat_map(Mapping::values_mut);
    entries.filter_map(|entry| match entry {
        Tree::Map(map) => Some(map),
        _ => None,
    })
}

/// Adds the service keys that JSON output includes even if they are unset.
fn complete_service(service: &mut Mapping<'_>) {
    for key in ["command", "entrypoint"] {
        service.complete(key, Tree::Null);
    }
    service.sort_by_rank(|key| rank(&SERVICE, key));
    if let Some(Tree::Map(deploy)) = service.get_mut("deploy") {
        for key in ["resources", "placement"] {
            deploy.complete(key, Tree::Map(Mapping::default()));
        }
        deploy.sort_by_rank(|key| rank(&DEPLOY, key));
    }
}

/// The notation of values.
#[derive(Clone, Copy)]
struct Style {
    dollars: Dollars,
    extensions: Extensions,
}

/// How custom keys (`x-…`) are handled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extensions {
    Kept,
    Dropped,
}

/// `$` is written as `$$`, unless the strings still contain variables.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Dollars {
    Doubled,
    AsWritten,
}

fn section_rank(key: &str) -> (usize, String) {
    let order = [
        "name", "services", "networks", "volumes", "secrets", "configs", "models",
    ];
    (
        order
            .iter()
            .position(|section| *section == key)
            .unwrap_or(order.len()),
        key.to_owned(),
    )
}

/// Returns the position of a key in its table; custom keys come last.
fn rank(schema: &Schema, key: &str) -> (usize, String) {
    let attributes: &[Attribute] = match schema {
        Schema::Object(attributes) => attributes,
        Schema::ShortSyntax(ShortSyntax { long, .. }) => return rank(long, key),
        _ => &[],
    };
    match attributes
        .iter()
        .position(|attribute| attribute.name == key)
    {
        Some(position) => (position, String::new()),
        None => (attributes.len(), key.to_owned()),
    }
}

fn build<'a>(schema: &Schema, node: &'a Node, style: Style) -> Tree<'a> {
    match (schema, &node.value) {
        (_, Value::Null) => Tree::Null,
        (_, Value::Bool(value)) => Tree::Bool(*value),
        (_, Value::Int(value)) => Tree::Int(*value),
        (_, Value::Float(value)) => Tree::Float(*value),
        (Schema::Any, Value::Plain(text)) => plain(text),
        (_, Value::Plain(text) | Value::Text(text)) => Tree::Text(match style.dollars {
            Dollars::Doubled if text.contains('$') => Cow::Owned(str::replace(text, '$', "$$")),
            Dollars::Doubled | Dollars::AsWritten => Cow::Borrowed(text),
        }),
        (Schema::ShortSyntax(ShortSyntax { long, .. }) | Schema::CustomMerge(_, long), _) => {
            build(long, node, style)
        }
        (Schema::Either(_, object), Value::Map(_)) => build(object, node, style),
        (Schema::Object(attributes), Value::Map(_)) => object(attributes, node, style),
        (Schema::List { item, .. }, Value::Seq(items)) => {
            Tree::List(items.iter().map(|node| build(item, node, style)).collect())
        }
        (_, Value::Seq(items)) => {
            let values = items.iter().map(|node| build(&Schema::Any, node, style));
            Tree::List(values.collect())
        }
        (_, Value::Map(map)) => {
            let inner = match schema {
                Schema::Map(inner) => inner,
                Schema::KeyValues(_) => &Schema::Text,
                _ => &Schema::Any,
            };
            Tree::Map(Mapping::of_names(map.iter().map(|(key, entry)| {
                (key.as_str(), build(inner, &entry.node, style))
            })))
        }
    }
}

/// Converts a mapping with a table: attributes in the order of the table, then custom keys.
fn object<'a>(attributes: &[Attribute], node: &'a Node, style: Style) -> Tree<'a> {
    let mut known: Vec<_> = node
        .entries()
        .filter(|(_, entry)| !entry.node.is_null())
        .filter_map(|(key, entry)| {
            let position = attributes
                .iter()
                .position(|attribute| attribute.name == key)?;
            Some((position, &attributes[position], &entry.node))
        })
        .collect();
    known.sort_unstable_by_key(|(position, ..)| *position);
    let mut entries = Mapping::of_attributes(known.len());
    for (_, attribute, value) in known {
        let tree = build(attribute.schema, value, style);
        if is_printed(attribute.name, &tree) {
            entries.push(attribute.name, tree);
        }
    }
    let mut custom: Vec<_> = node
        .entries()
        .filter(|(key, _)| key.starts_with("x-") && style.extensions == Extensions::Kept)
        .collect();
    custom.sort_by(|(a, _), (b, _)| natural(a, b));
    for (key, entry) in custom {
        entries.push(key, build(&Schema::Any, &entry.node, style));
    }
    Tree::Map(entries)
}

/// Docker Compose omits values that are empty, zero or false, unless that differs from an unset value.
fn is_printed(name: &str, tree: &Tree<'_>) -> bool {
    match tree {
        Tree::Null => false,
        Tree::List(items) => !items.is_empty() || matches!(name, "command" | "entrypoint"),
        Tree::Map(map) => !map.is_empty() || PRINTED_WHEN_EMPTY.contains(&name),
        Tree::Bool(value) if name == "create_host_path" => !value,
        Tree::Bool(value) => {
            let default_is_true = ["attach", "enable_ipv4", "required"];
            *value || default_is_true.contains(&name) || matches!(name, "init" | "enable_ipv6")
        }
        Tree::Int(0) => matches!(
            name,
            "count"
                | "replicas"
                | "scale"
                | "retries"
                | "soft"
                | "hard"
                | "parallelism"
                | "max_attempts"
        ),
        Tree::Float(value) => *value != 0.0,
        Tree::Text(text) if text == "0s" => name != "delay" && name != "monitor",
        // Empty content is valid.
        Tree::Text(_) if name == "content" => true,
        Tree::Text(text) => !(text.is_empty() || text == "0" && is_size(name)),
        Tree::Int(_) => true,
    }
}

/// Mappings whose presence is significant even if they are empty.
const PRINTED_WHEN_EMPTY: [&str; 5] = ["volume", "tmpfs", "bind", "deploy", "healthcheck"];

fn is_size(name: &str) -> bool {
    matches!(
        name,
        "mem_limit" | "mem_reservation" | "memswap_limit" | "shm_size" | "memory" | "size"
    )
}

/// Converts an unquoted scalar under a custom key, as YAML 1.2 reads it.
fn plain(text: &str) -> Tree<'_> {
    match text {
        "true" | "True" | "TRUE" => return Tree::Bool(true),
        "false" | "False" | "FALSE" => return Tree::Bool(false),
        _ => {}
    }
    if let Some(number) = value::parse_int(text) {
        return Tree::Int(number);
    }
    let numeric = text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '-' | '+' | '.'));
    match text.parse::<f64>() {
        Ok(number) if numeric && number.is_finite() => Tree::Float(number),
        _ => Tree::Text(Cow::Borrowed(text)),
    }
}
