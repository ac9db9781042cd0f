//! Describes `x-wharfie` and `agent.yaml` to editors, as JSON Schema (draft 7, which they all read).
//!
//! Keys and types come from the tables that the checks use, so a new setting appears by itself. Its description is a
//! line in `json_schema/compose.txt` or `agent.txt`, and a test fails until it has one.
//!
//! A schema must not flag a valid file. It is as lenient as the checks about quotes and empty values, and leaves rules
//! that involve several keys to them.

mod keywords;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use self::keywords::JsonSchema;
use self::keywords::{Others, Type};
use crate::lint::Allowances;
use crate::schema::extension::{PLACES, Step};
use crate::schema::{Attribute, Schema, ShortSyntax, Support};
use crate::settings;

const DRAFT: &str = "http://json-schema.org/draft-07/schema#";

// The strings that the parsers in `wharfie_syntax::value` accept. JSON Schema has no flag to ignore case.
const BOOLEAN: &str =
    "^([tT][rR][uU][eE]|[fF][aA][lL][sS][eE]|[yY]([eE][sS])?|[nN][oO]?|[oO]([nN]|[fF][fF]))$";
const INTEGER: &str = "^[+-]?[0-9][0-9a-fA-FxXoO_]*$";
const DURATION: &str = r"^\s*(0|([0-9.]+(ns|us|µs|μs|ms|s|m|h|d|w))+)\s*$";
const VARIABLE: &str = r"\$";

/// Returns the schema of `x-wharfie` in a Compose file. It allows all other keys, so that editors can combine it with the
/// schema of the Compose Specification.
pub fn compose() -> JsonSchema {
    let generator = Generator::new(Dialect::Extension);
    let mut root = document("x-wharfie in a Compose file");
    for place in PLACES {
        let owner = place
            .path
            .iter()
            .fold(&mut root, |parent, step| match step {
                Step::Key(key) => parent.properties.entry(*key).or_default(),
                Step::AnyKey => parent.pattern_properties.entry(".*").or_default(),
                Step::AnyItem => &mut **parent.items.get_or_insert_default(),
            });
        let settings = JsonSchema {
            description: generator.description(place.name),
            ..generator.object(place.settings, place.name)
        };
        owner.properties.insert(Allowances::KEY, settings);
    }
    root
}

/// Returns the schema of `agent.yaml`.
pub fn agent() -> JsonSchema {
    let JsonSchema { draft, title, .. } = document("wharfie node settings");
    JsonSchema {
        draft,
        title,
        ..Generator::new(Dialect::Settings).value(&settings::FILE, "")
    }
}

fn document(title: &'static str) -> JsonSchema {
    JsonSchema {
        draft: Some(DRAFT),
        title: Some(title),
        ..JsonSchema::default()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Dialect {
    /// Any scalar may be a variable.
    Extension,
    /// Any mapping may have keys that begin with `x-`.
    Settings,
}

struct Generator {
    dialect: Dialect,
    /// By the path of a key, such as `service.autoscale.min`. Lists add nothing to a path.
    descriptions: BTreeMap<&'static str, &'static str>,
}

impl Generator {
    fn new(dialect: Dialect) -> Self {
        let text = match dialect {
            Dialect::Extension => include_str!("json_schema/compose.txt"),
            Dialect::Settings => include_str!("json_schema/agent.txt"),
        };
        let lines = text.lines().filter_map(|line| line.split_once(": "));
        let descriptions =
            lines.flat_map(|(paths, text)| paths.split(", ").map(move |path| (path, text)));
        Self {
            dialect,
            descriptions: descriptions.collect(),
        }
    }

    fn description(&self, path: &str) -> Option<String> {
        self.descriptions.get(path).map(|text| (*text).to_owned())
    }

    fn value(&self, schema: &Schema, path: &str) -> JsonSchema {
        match schema {
            Schema::Any => JsonSchema::default(),
            Schema::Text
            | Schema::Path
            | Schema::Size
            | Schema::Mode
            | Schema::Float
            | Schema::Driver(_) => JsonSchema::scalar(),
            Schema::Bool => self.typed(Type::Boolean, BOOLEAN),
            Schema::Int { min } => JsonSchema {
                minimum: *min,
                ..self.typed(Type::Integer, INTEGER)
            },
            // Only zero needs no unit.
            Schema::Duration => JsonSchema {
                minimum: Some(0),
                maximum: Some(0),
                ..self.typed(Type::Integer, DURATION)
            },
            Schema::OneOf { values, .. } => self.one_of(values),
            Schema::List { item, .. } => JsonSchema::list(self.value(item, path)),
            Schema::Map(item) => JsonSchema::map(self.value(item, path)),
            Schema::KeyValues(_) => JsonSchema::any_of([
                JsonSchema::map(JsonSchema::scalar()),
                JsonSchema::list(JsonSchema::scalar()),
            ]),
            Schema::Object(attributes) => self.object(attributes, path),
            Schema::ShortSyntax(ShortSyntax { long, .. }) => {
                let short = match long {
                    Schema::List { item, .. } => self.value(item, path),
                    _ => JsonSchema::scalar(),
                };
                JsonSchema::any_of([short, self.value(long, path)])
            }
            Schema::Either(scalar, mapping) => {
                JsonSchema::any_of([self.value(scalar, path), self.value(mapping, path)])
            }
            Schema::CustomMerge(_, inner) => self.value(inner, path),
        }
    }

    /// Describes a value that may also be written as a string.
    fn typed(&self, native: Type, pattern: &str) -> JsonSchema {
        JsonSchema {
            pattern: Some(match self.dialect {
                Dialect::Extension => format!("{pattern}|{VARIABLE}"),
                Dialect::Settings => pattern.to_owned(),
            }),
            ..JsonSchema::of([native, Type::String])
        }
    }

    fn one_of(&self, values: &[&'static str]) -> JsonSchema {
        let words = JsonSchema {
            values: values.to_vec(),
            ..JsonSchema::default()
        };
        let others = match self.dialect {
            Dialect::Extension => VARIABLE,
            // The defaults in a `daemon.json` are empty strings.
            Dialect::Settings => "^$",
        };
        let mut others = JsonSchema {
            pattern: Some(others.to_owned()),
            ..JsonSchema::of([Type::String])
        };
        // A YAML 1.1 parser reads `off` as false.
        others
            .types
            .extend(values.contains(&"off").then_some(Type::Boolean));
        JsonSchema::any_of([words, others])
    }

    fn object(&self, attributes: &[Attribute], path: &str) -> JsonSchema {
        let properties = attributes
            .iter()
            .map(|it| (it.name, self.attribute(it, path)));
        let extensions =
            (self.dialect == Dialect::Settings).then(|| ("^x-", JsonSchema::default()));
        JsonSchema {
            properties: properties.collect(),
            pattern_properties: extensions.into_iter().collect(),
            additional_properties: Some(Others::Allowed(false)),
            ..JsonSchema::of([Type::Object])
        }
    }

    fn attribute(&self, attribute: &Attribute, parent: &str) -> JsonSchema {
        let path = format!("{parent}.{}", attribute.name);
        let path = path.trim_start_matches('.');
        let (value, description) = match attribute.support {
            Support::Full => (self.value(attribute.schema, path), self.description(path)),
            Support::Ignored(_, reason) => (
                self.value(attribute.schema, path),
                Some(format!("No effect: {reason}.")),
            ),
            Support::Unsupported(help) => {
                (JsonSchema::of([]), Some(format!("Not supported: {help}.")))
            }
        };
        JsonSchema {
            description,
            ..value
        }
    }
}
