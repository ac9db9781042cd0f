//! `schema`: prints a JSON Schema for editors.

use std::process::ExitCode;

use clap::ValueEnum;
use wharfie_compose::json_schema;
use wharfie_output as output;

use super::CommandResult;

/// Print a JSON Schema for completion and validation in editors
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The file to describe
    #[arg(value_enum, default_value = "compose")]
    kind: Kind,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// `x-wharfie` in a Compose file
    Compose,
    /// The node settings in agent.yaml
    Agent,
}

impl Args {
    pub(crate) fn run(self) -> CommandResult {
        let schema = match self.kind {
            Kind::Compose => json_schema::compose(),
            Kind::Agent => json_schema::agent(),
        };
        output::line(serde_json::to_string_pretty(&schema)?);
        Ok(ExitCode::SUCCESS)
    }
}
