//! Tests the descriptions. `tests/scenarios/schema.rs` compares the schemas with the checks.

use std::collections::BTreeSet;

use super::*;

/// Adds the path of each supported key below a value.
fn add_paths(schema: &Schema, path: &str, paths: &mut BTreeSet<String>) {
    match schema {
        Schema::Object(attributes) => {
            for attribute in attributes
                .iter()
                .filter(|it| matches!(it.support, Support::Full))
            {
                let path = format!("{path}.{}", attribute.name);
                add_paths(attribute.schema, &path, paths);
                paths.insert(path.trim_start_matches('.').to_owned());
            }
        }
        Schema::List { item: inner, .. }
        | Schema::Map(inner)
        | Schema::Either(_, inner)
        | Schema::CustomMerge(_, inner)
        | Schema::ShortSyntax(ShortSyntax { long: inner, .. }) => add_paths(inner, path, paths),
        _ => {}
    }
}

#[track_caller]
fn check(dialect: Dialect, keys: &BTreeSet<String>) {
    let described = Generator::new(dialect).descriptions.into_keys();
    let described = BTreeSet::from_iter(described.map(str::to_owned));
    let (missing, stale) = (keys - &described, &described - keys);
    assert!(
        missing.is_empty() && stale.is_empty(),
        "the file in json_schema/ lacks {missing:?}, and the tables lack {stale:?}"
    );
}

#[test]
fn every_setting_of_x_wharfie_has_a_description() {
    let mut paths = BTreeSet::new();
    for place in PLACES {
        paths.insert(place.name.to_owned());
        add_paths(&Schema::Object(place.settings), place.name, &mut paths);
    }
    check(Dialect::Extension, &paths);
}

#[test]
fn every_node_setting_has_a_description() {
    let mut paths = BTreeSet::new();
    add_paths(&settings::FILE, "", &mut paths);
    check(Dialect::Settings, &paths);
}
