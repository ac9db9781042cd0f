//! Compares the attributes of `docs/reference/compose.md` with the schema.

use std::collections::BTreeMap;

use crate::schema::file::FILE;
use crate::schema::{Attribute, Schema, ShortSyntax, Support};

const PAGE: &str = include_str!("../../../../../docs/reference/compose.md");

/// Returns the status of every attribute in the schema, by path.
fn schema_statuses() -> BTreeMap<String, &'static str> {
    let attributes = attributes().into_iter();
    attributes
        .map(|(path, attribute)| (path.clone(), status_of(&path, attribute)))
        .collect()
}

/// Returns every attribute that has a row, by path.
pub(super) fn attributes() -> BTreeMap<String, &'static Attribute> {
    let mut found = BTreeMap::new();
    walk(&FILE, "", &mut found);
    found
}

fn walk(schema: &'static Schema, path: &str, found: &mut BTreeMap<String, &'static Attribute>) {
    match schema {
        Schema::Object(attributes) => {
            for attribute in *attributes {
                let path = match path {
                    "" => attribute.name.to_owned(),
                    path => format!("{path}.{}", attribute.name),
                };
                found.insert(path.clone(), attribute);
                // Attributes below an unsupported one have no rows.
                if status_of(&path, attribute) == "yes" {
                    walk(attribute.schema, &path, found);
                }
            }
        }
        Schema::Map(item) => walk(item, &format!("{path}.*"), found),
        Schema::List { item, .. } => walk(item, path, found),
        Schema::ShortSyntax(ShortSyntax { long, .. }) | Schema::CustomMerge(_, long) => {
            walk(long, path, found);
        }
        Schema::Either(scalar, mapping) => {
            walk(scalar, path, found);
            walk(mapping, path, found);
        }
        _ => {}
    }
}

fn status_of(path: &str, attribute: &Attribute) -> &'static str {
    match attribute.support {
        // An error only if a service uses a model.
        Support::Full if path == "models" => "refused",
        Support::Full => "yes",
        Support::Unsupported(_) => "refused",
        Support::Ignored(..) => "no effect",
    }
}

/// Returns the rows of the page. A heading that contains a path prefixes the rows below it.
fn page_rows() -> BTreeMap<String, &'static str> {
    let mut prefix = String::new();
    let mut rows = BTreeMap::new();
    for line in PAGE.lines() {
        if line.starts_with("## ") {
            let path = line.split('`').nth(1);
            prefix = path.map_or_else(String::new, |path| format!("{path}."));
        }
        let row = line
            .strip_prefix("| `")
            .and_then(|row| row.split_once("` | "));
        if let Some((path, rest)) = row {
            let status = rest.split(" |").next().unwrap_or_default();
            rows.insert(format!("{prefix}{path}"), status);
        }
    }
    rows
}

#[test]
fn the_page_has_one_row_for_each_attribute() {
    let rows = page_rows();
    let mut differences = String::new();
    let attributes = schema_statuses();
    for (path, status) in &attributes {
        match rows.get(path) {
            Some(row) if row == status => {}
            Some(row) => differences.push_str(&format!("`{path}` is `{status}`, not `{row}`\n")),
            None => differences.push_str(&format!("missing: | `{path}` | {status} | |\n")),
        }
    }
    for path in rows.keys().filter(|path| !attributes.contains_key(*path)) {
        differences.push_str(&format!("no such attribute: `{path}`\n"));
    }
    assert!(
        differences.is_empty(),
        "docs/reference/compose.md:\n{differences}"
    );
}
