//! `image history`: lists the steps that produced an image.

use std::process::ExitCode;

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::docker::image::HistoryEntry;
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::template::RowFormat;
use wharfie_output::{age, decimal_size, ellipsis, timestamp};

use super::{image_path, parse_platform};
use crate::commands::CommandResult;
use crate::commands::resource::short_id;
use crate::project::Context;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Don't truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Only show image IDs
    #[arg(short, long)]
    quiet: bool,
    /// Print sizes and dates in human readable format
    #[arg(short = 'H', long, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", value_name = "BOOL")]
    human: bool,
    /// Format output as `table`, `json`, or with a template such as `{{.CreatedBy}}`
    #[arg(long, default_value = "table")]
    format: RowFormat,
    /// Show history for a specific platform of a multi-platform image
    #[arg(long, value_name = "OS/ARCH", value_parser = parse_platform)]
    platform: Option<String>,
    image: String,
}

const TITLES: [(&str, &str); 2] = [("ID", "IMAGE"), ("CreatedSince", "CREATED")];
const FIELDS: [&str; 5] = ["ID", "CreatedSince", "CreatedBy", "Size", "Comment"];
/// Maximum number of characters shown for a step.
const STEP_WIDTH: usize = 45;

/// The fields of a step that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct StepFields<'a> {
    comment: &'a str,
    created_at: String,
    created_by: String,
    created_since: String,
    #[serde(rename = "ID")]
    id: &'a str,
    size: String,
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let path = image_path(&self.image, "history", self.platform.as_deref());
        let steps: Vec<HistoryEntry> = context.client().await?.get(&path).await?;
        let now = Timestamp::now();
        let rows = steps.iter().map(|step| self.row(step, now));
        if self.quiet {
            rows.for_each(|row| output::line(row["ID"].as_str().unwrap_or_default()));
        } else {
            output::result(self.format.list(&TITLES, &FIELDS, rows.collect())?);
        }
        Ok(ExitCode::SUCCESS)
    }

    fn row(&self, step: &HistoryEntry, now: Timestamp) -> Value {
        let created_by = step.created_by.replace('\t', " ");
        let (id, created_by) = if self.no_trunc {
            (step.id.as_str(), created_by)
        } else {
            (short_id(&step.id), ellipsis(&created_by, STEP_WIDTH))
        };
        let (since, size) = if self.human {
            (
                format!("{} ago", age(step.created, now)),
                decimal_size(step.size),
            )
        } else {
            (timestamp(step.created), step.size.to_string())
        };
        sorted_json::to_value(&StepFields {
            comment: &step.comment,
            created_at: timestamp(step.created),
            created_by,
            created_since: since,
            id,
            size,
        })
    }
}
