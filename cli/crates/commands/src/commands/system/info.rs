//! `system info`: prints the node's response to `GET /info`.

use std::process::ExitCode;

use serde_json::Value;
use wharfie_output as output;
use wharfie_output::decimal_size;
use wharfie_output::template::{RowFormat, parse_inspect_format};

use crate::commands::CommandResult;
use crate::project::Context;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Format output with a template such as `{{.ServerVersion}}`, or as `json`
    #[arg(short, long, value_parser = parse_inspect_format)]
    format: Option<RowFormat>,
}

/// The title of each line, and the JSON pointer to its value.
const LINES: [(&str, &str); 19] = [
    ("Containers", "/Containers"),
    (" Running", "/ContainersRunning"),
    (" Stopped", "/ContainersStopped"),
    ("Images", "/Images"),
    ("Product", "/ProductLicense"),
    ("Server Version", "/ServerVersion"),
    ("Storage Driver", "/Driver"),
    ("Logging Driver", "/LoggingDriver"),
    ("Cgroup Version", "/CgroupVersion"),
    ("Swarm", "/Swarm/LocalNodeState"),
    ("Security Options", "/SecurityOptions"),
    ("Kernel Version", "/KernelVersion"),
    ("Operating System", "/OperatingSystem"),
    ("Architecture", "/Architecture"),
    ("CPUs", "/NCPU"),
    ("Name", "/Name"),
    ("ID", "/ID"),
    ("Data Root", "/DockerRootDir"),
    ("Labels", "/Labels"),
];

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let info: Value = context.client().await?.get("/info").await?;
        match &self.format {
            None | Some(RowFormat::Table) => print(&info),
            Some(RowFormat::Json) => output::line(info.to_string()),
            Some(RowFormat::Lines(template) | RowFormat::TableOf(template)) => {
                output::line(template.line(&info)?);
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn print(info: &Value) {
    for (title, pointer) in LINES {
        if let Some(value) = info
            .pointer(pointer)
            .map(text)
            .filter(|text| !text.is_empty())
        {
            output::line(format!("{title}: {value}"));
        }
    }
    if let Some(bytes) = info["MemTotal"].as_u64() {
        output::line(format!("Total Memory: {}", decimal_size(bytes)));
    }
    for warning in info["Warnings"].as_array().into_iter().flatten() {
        output::note(format!("warning: {}", text(warning)));
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}
