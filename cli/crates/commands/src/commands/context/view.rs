//! `context ls` and `context inspect`, with the columns and fields of the Docker CLI.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Serialize;
use serde_json::Value;
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::Table;
use wharfie_output::template::RowFormat;

use crate::commands::CommandResult;
use crate::commands::resource::print_inspected;
use crate::contexts::{ContextStore, DEFAULT, Definition, Entry};
use crate::error::CliError;
use crate::project::Context;

/// The fields of `ls --format`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    name: String,
    description: String,
    docker_endpoint: String,
    current: bool,
    error: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Inspected<'a> {
    name: &'a str,
    metadata: Metadata<'a>,
    endpoints: BTreeMap<&'static str, Engine<'a>>,
    #[serde(rename = "TLSMaterial")]
    tls_material: BTreeMap<&'static str, Vec<String>>,
    storage: Storage,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Metadata<'a> {
    description: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Engine<'a> {
    host: Option<&'a String>,
    /// All managers. Docker lacks this field.
    hosts: &'a [String],
    #[serde(rename = "SkipTLSVerify")]
    skips_verification: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Storage {
    metadata_path: String,
}

/// Returns any context, including [`DEFAULT`].
pub(super) fn entry(
    context: &Context,
    store: &ContextStore,
    name: &str,
) -> Result<Entry, CliError> {
    if name != DEFAULT {
        return store.get(name);
    }
    Ok(Entry {
        name: DEFAULT.to_owned(),
        definition: Definition {
            description: "The node on this host".to_owned(),
            hosts: vec![context.own_endpoint().to_string()],
            tls: None,
        },
        path: PathBuf::from("<IN MEMORY>"),
        is_of_docker: false,
        defect: None,
    })
}

pub(super) fn list(
    context: &Context,
    store: &ContextStore,
    selected: &str,
    quiet: bool,
    format: &RowFormat,
) -> Result<(), CliError> {
    let mut entries = store.list()?;
    entries.push(entry(context, store, DEFAULT)?);
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    if !entries.iter().any(|entry| entry.name == selected) {
        output::note(format!(
            "warning: the current context `{selected}` does not exist"
        ));
    }
    if context.global.context.is_none() && context.global.host.is_some() {
        output::note("warning: --host or WHARFIE_HOST overrides the current context");
    }
    let rows = entries.into_iter().map(|entry| Row {
        current: entry.name == selected,
        name: entry.name,
        docker_endpoint: entry.definition.hosts.join(","),
        description: entry.definition.description,
        error: entry.defect.unwrap_or_default(),
    });
    let rows: Vec<Row> = rows.collect();
    if quiet {
        rows.iter().map(|row| &row.name).for_each(output::line);
        return Ok(());
    }
    let values = || rows.iter().map(sorted_json::to_value).collect();
    output::result(format.text(values, || table(&rows))?);
    Ok(())
}

fn table(rows: &[Row]) -> String {
    let mut table = Table::new(10, &["NAME", "DESCRIPTION", "DOCKER ENDPOINT", "ERROR"]);
    for row in rows {
        let mark = if row.current { " *" } else { "" };
        table.row(vec![
            format!("{}{mark}", row.name),
            row.description.clone(),
            row.docker_endpoint.clone(),
            row.error.to_owned(),
        ]);
    }
    table.render()
}

pub(super) fn inspect(
    context: &Context,
    store: &ContextStore,
    names: &[String],
    format: Option<&RowFormat>,
) -> CommandResult {
    let mut objects = Vec::new();
    for name in names {
        objects.push(inspected(&entry(context, store, name)?));
    }
    print_inspected(objects, format, Vec::new())
}

fn inspected(entry: &Entry) -> Value {
    let definition = &entry.definition;
    let engine = Engine {
        host: definition.hosts.first(),
        hosts: &definition.hosts,
        skips_verification: entry.defect.is_some(),
    };
    let material = definition.tls.iter().map(|tls| {
        let paths = [&tls.ca, &tls.cert, &tls.key].into_iter().flatten();
        ("docker", paths.map(|it| it.display().to_string()).collect())
    });
    sorted_json::to_value(&Inspected {
        name: &entry.name,
        metadata: Metadata {
            description: &definition.description,
        },
        endpoints: BTreeMap::from([("docker", engine)]),
        tls_material: material.collect(),
        storage: Storage {
            metadata_path: entry.path.display().to_string(),
        },
    })
}
