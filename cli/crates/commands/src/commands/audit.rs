//! `audit`: prints who did what, from where, when, and with what result.

use std::process::ExitCode;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use wharfie_api_types::x::audit::{AuditEntry, AuditResult};
use wharfie_client::url;
use wharfie_output as output;
use wharfie_output::Table;

use super::CommandResult;
use super::resource::{Filter, ListFormat, filters_parameter};
use crate::deploy;
use crate::error::CliError;
use crate::log::parse_time;
use crate::project::Context;

const TITLES: [&str; 8] = [
    "TIME", "NODE", "USER", "FROM", "ACTION", "TARGET", "RESULT", "DETAILS",
];
/// The widths of the columns with `--follow`, which cannot wait for the widest cell.
const WIDTHS: [usize; 8] = [19, 10, 12, 18, 20, 20, 13, 0];

/// Show who changed what in the cluster, and who was refused
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Keep printing new entries
    #[arg(short, long, conflicts_with = "until")]
    follow: bool,
    /// Filter by user, origin, action, target, result or node, e.g. result=refused; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    filter: Vec<Filter>,
    /// Format the output; `json` prints one object per line
    #[arg(long, value_enum, default_value = "table")]
    format: ListFormat,
    /// Show entries since a timestamp, e.g. 2026-01-02T13:23:37Z or 42m
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show entries before a timestamp
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Number of entries to show from the end of the log
    #[arg(short = 'n', long, value_name = "N", default_value = "all")]
    tail: String,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let path = self.path()?;
        let mut entries = context.client().await?.watch::<AuditEntry>(&path).await?;
        let print = async {
            let mut table = Table::new(0, &TITLES);
            if self.format == ListFormat::Table && self.follow {
                output::stream_line(aligned(&TITLES.map(str::to_owned)));
            }
            while let Some(entry) = entries.next().await? {
                match self.format {
                    ListFormat::Json => output::stream_line(serde_json::to_string(&entry)?),
                    ListFormat::Table if self.follow => output::stream_line(aligned(&row(entry))),
                    ListFormat::Table => table.row(row(entry)),
                }
            }
            // A program that collects the entries must notice that it gets no more.
            if self.follow {
                return Err(CliError::new("the node has stopped sending the audit log"));
            }
            if self.format == ListFormat::Table {
                output::result(table.render());
            }
            Ok::<_, CliError>(ExitCode::SUCCESS)
        };
        deploy::cancellable(print).await
    }

    fn path(&self) -> Result<String, CliError> {
        let now = Timestamp::now();
        let mut query = vec![
            ("filters", filters_parameter(&self.filter)),
            ("follow", self.follow.to_string()),
            ("tail", self.tail.clone()),
        ];
        for (name, text) in [("since", &self.since), ("until", &self.until)] {
            if let Some(text) = text {
                let time = parse_time(text, now)?.max(Timestamp::UNIX_EPOCH);
                query.push((name, time.to_string()));
            }
        }
        let query: Vec<(&str, &str)> = (query.iter())
            .map(|(name, value)| (*name, value.as_str()))
            .collect();
        Ok(url("/x/audit", &query))
    }
}

fn row(entry: AuditEntry) -> Vec<String> {
    let attempt = entry.attempt;
    let time = Timestamp::from_nanosecond(i128::from(entry.time.as_nanos())).unwrap_or_default();
    let time = time.to_zoned(TimeZone::system());
    let result = match (attempt.result, attempt.status) {
        (AuditResult::Failed | AuditResult::Refused, Some(status @ 400..)) => {
            format!("{} ({status})", attempt.result.as_str())
        }
        _ => attempt.result.as_str().to_owned(),
    };
    let details: Vec<String> = (attempt.details.iter())
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    vec![
        time.strftime("%Y-%m-%d %H:%M:%S").to_string(),
        entry.node,
        attempt.user,
        attempt.origin,
        attempt.action,
        attempt.target,
        result,
        details.join(" "),
    ]
}

fn aligned(cells: &[String]) -> String {
    let cells = cells.iter().zip(WIDTHS);
    let padded: Vec<String> = cells
        .map(|(cell, width)| format!("{cell:width$}"))
        .collect();
    padded.join("   ").trim_end().to_owned()
}
