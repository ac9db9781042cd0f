//! Hints for misplaced keys, and for scalars where a mapping is expected.

use crate::checker::{Checker, PathSegment};
use crate::document::Node;
use crate::schema::{self, Attribute, Schema, ShortSyntax};

/// Common incorrect attribute names, with their corrections.
const SYNONYMS: &[(&str, &str)] = &[
    ("cmd", "command"),
    ("cpu", "cpus"),
    ("env", "environment"),
    ("memory", "mem_limit"),
    ("mounts", "volumes"),
    ("name", "container_name"),
    ("workdir", "working_dir"),
];

/// How many levels of nested mappings are searched for a misplaced key.
const SEARCH_DEPTH: usize = 3;

impl Checker<'_> {
    /// Suggests the right name or place of an unknown key.
    pub(super) fn help_for_unknown_key(
        &self,
        key: &str,
        attributes: &[Attribute],
    ) -> Option<String> {
        let synonym = SYNONYMS.iter().find(|(wrong, _)| *wrong == key);
        if let Some((_, name)) = synonym
            && has_attribute(attributes, name)
        {
            return Some(format!("did you mean `{name}`?"));
        }
        if let Some(path) = find_below(key, attributes, SEARCH_DEPTH) {
            return Some(format!("`{key}` belongs under `{path}`"));
        }
        if !has_attribute(schema::service::ATTRIBUTES, key) {
            return None;
        }
        match self.path.as_slice() {
            [] => Some(format!(
                "`{key}` belongs in a service: `services: {{NAME: {{{key}: …}}}}`"
            )),
            [PathSegment::Key(section), _, _, ..] if section == "services" => Some(format!(
                "`{key}` belongs directly under the service: indent it less"
            )),
            _ => None,
        }
    }

    /// Suggests a mapping when a scalar was given instead.
    pub(super) fn help_for_scalar(&self, node: &Node) -> Option<String> {
        let text = node.as_str()?;
        if let Some((key, value)) = text.split_once(':')
            && !key.is_empty()
            && !value.is_empty()
            && key
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte == b'_')
        {
            return Some(format!("write a space after the `:`: `{key}: {value}`"));
        }
        match self.path.as_slice() {
            [PathSegment::Key(section), PathSegment::Key(name)] if section == "services" => {
                if has_attribute(schema::service::ATTRIBUTES, name) {
                    return Some(format!(
                        "`{name}` is an attribute of a service: indent it more than the service's name"
                    ));
                }
                Some(format!("write `{name}: {{image: {text}}}`"))
            }
            [.., PathSegment::Key(key)] if key == "healthcheck" => {
                Some(format!("write `healthcheck: {{test: {text}}}`"))
            }
            _ => None,
        }
    }
}

fn has_attribute(attributes: &[Attribute], name: &str) -> bool {
    attributes.iter().any(|attribute| attribute.name == name)
}

/// Returns the path of the nested mapping that has the key.
fn find_below(key: &str, attributes: &[Attribute], depth: usize) -> Option<String> {
    if depth == 0 {
        return None;
    }
    let mappings = || {
        attributes
            .iter()
            .filter_map(|attribute| Some((attribute.name, nested(attribute.schema)?)))
    };
    let direct = mappings().find(|(_, attributes)| has_attribute(attributes, key));
    if let Some((name, _)) = direct {
        return Some(name.to_owned());
    }
    mappings().find_map(|(name, attributes)| {
        let path = find_below(key, attributes, depth - 1)?;
        Some(format!("{name}.{path}"))
    })
}

/// Returns the attributes of a mapping schema.
fn nested(schema: &'static Schema) -> Option<&'static [Attribute]> {
    match schema {
        Schema::Object(attributes) => Some(attributes),
        Schema::ShortSyntax(ShortSyntax { long, .. }) | Schema::CustomMerge(_, long) => {
            nested(long)
        }
        _ => None,
    }
}
