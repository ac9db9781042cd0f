//! `system info`: prints the node's response to `GET /info`.

use std::process::ExitCode;

use serde::Deserialize as _;
use serde_json::Value;
use wharfie_api_types::docker::drop_nulls;
use wharfie_api_types::docker::system::SystemInfo;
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

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let mut info: Value = context.client().await?.get("/info").await?;
        match &self.format {
            None | Some(RowFormat::Table) => {
                drop_nulls(&mut info);
                print(SystemInfo::deserialize(&info)?);
            }
            Some(RowFormat::Json) => output::line(info.to_string()),
            Some(RowFormat::Lines(template) | RowFormat::TableOf(template)) => {
                output::line(template.line(&info)?);
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn print(info: SystemInfo) {
    let lines = [
        ("Containers", info.containers.to_string()),
        (" Running", info.containers_running.to_string()),
        (" Stopped", info.containers_stopped.to_string()),
        ("Images", info.images.to_string()),
        ("Product", info.product_license),
        ("Server Version", info.server_version),
        ("Storage Driver", info.driver),
        ("Logging Driver", info.logging_driver),
        ("Cgroup Version", info.cgroup_version),
        ("Swarm", info.swarm.local_node_state),
        ("Security Options", info.security_options.join(", ")),
        ("Kernel Version", info.kernel_version),
        ("Operating System", info.operating_system),
        ("Architecture", info.architecture),
        ("CPUs", info.cpus.to_string()),
        ("Name", info.name),
        ("ID", info.id),
        ("Data Root", info.docker_root_dir),
        ("Labels", info.labels.join(", ")),
        ("Total Memory", decimal_size(info.mem_total)),
    ];
    for (title, value) in lines {
        if !value.is_empty() {
            output::line(format!("{title}: {value}"));
        }
    }
    for warning in info.warnings.into_iter().flatten() {
        output::note(format!("warning: {warning}"));
    }
}
