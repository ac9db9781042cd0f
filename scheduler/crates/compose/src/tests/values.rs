//! Keeps `values.txt` equal to the boolean and enumerated values of the schema. The scenarios run
//! each value in that file: see `tests/scenarios/attributes/values.rs`.

use super::page::attributes;
use crate::schema::{Schema, ShortSyntax, Support};

/// Returns the values of a schema, including those that are refused. The result is empty if there
/// is no fixed set.
fn values(schema: &Schema) -> Vec<&'static str> {
    match schema {
        Schema::Bool => vec!["true", "false"],
        Schema::OneOf {
            values,
            unsupported,
        } => [*values, *unsupported].concat(),
        Schema::Driver(names) => [*names, &["some-plugin"]].concat(),
        Schema::List { item, .. } | Schema::Map(item) => values(item),
        Schema::ShortSyntax(ShortSyntax { long, .. }) | Schema::CustomMerge(_, long) => {
            values(long)
        }
        Schema::Either(scalar, mapping) => [values(scalar), values(mapping)].concat(),
        Schema::Any
        | Schema::Text
        | Schema::Int { .. }
        | Schema::Float
        | Schema::Size
        | Schema::Duration
        | Schema::Mode
        | Schema::Path
        | Schema::KeyValues(_)
        | Schema::Object(_) => Vec::new(),
    }
}

#[test]
fn the_list_has_each_value_of_the_schema() {
    let mut expected = String::new();
    for (path, attribute) in attributes() {
        let values = values(attribute.schema);
        if matches!(attribute.support, Support::Full) && !values.is_empty() {
            expected.push_str(&format!("{path}: {}\n", values.join(" ")));
        }
    }
    let is_current = include_str!("values.txt") == expected;
    assert!(is_current, "values.txt should be:\n{expected}");
}
