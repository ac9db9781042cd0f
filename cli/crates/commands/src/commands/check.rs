//! `check`: reports errors and likely mistakes in the Compose files. Does not require a node.

use std::process::ExitCode;

use clap::ValueEnum;
use wharfie_compose::{Group, Lints, Rule, UnknownRule};
use wharfie_output as output;
use wharfie_output::Table;
use wharfie_syntax::diagnostic::Diagnostic;
use wharfie_syntax::diagnostic::Severity;

use super::CommandResult;
use crate::error::CliError;
use crate::project::Context;

/// Validate the Compose file and warn about likely mistakes
///
/// Exits with status 1 if there are errors. To silence a warning, pass `--allow RULE`, add a
/// `# wharfie:allow RULE` comment on or above its line, or set `x-wharfie: {allow: [RULE]}` on the
/// service, or at the top level for the whole file.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Format the output; JSON is a single array with 1-based positions
    #[arg(long, value_enum, default_value = "text")]
    format: CheckFormat,
    /// Silence a rule; may be repeated
    #[arg(long, value_name = "RULE")]
    allow: Vec<String>,
    /// Enable a rule, or `pedantic` for all rules that are off by default; may be repeated
    #[arg(long, value_name = "RULE")]
    warn: Vec<String>,
    /// Treat a rule's findings as errors, or `warnings` for all enabled rules; may be repeated
    #[arg(long, value_name = "RULE")]
    deny: Vec<String>,
    /// Explain a rule or a Compose file attribute; list the rules if no name is given
    #[arg(
        long,
        value_name = "NAME",
        num_args = 0..=1,
        default_missing_value = "",
        exclusive = true
    )]
    explain: Option<String>,
}

/// The support status of each attribute. A test compares it with the tables of the loader.
const ATTRIBUTES: &str = include_str!("../../../../../docs/reference/compose.md");

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum CheckFormat {
    Text,
    Json,
}

impl Args {
    pub(crate) fn run(self, context: &Context) -> CommandResult {
        if let Some(name) = &self.explain {
            output::result(explain(name)?);
            return Ok(ExitCode::SUCCESS);
        }
        let findings = context.check(&self.lints()?)?;
        match self.format {
            CheckFormat::Json => output::result(wharfie_syntax::diagnostic::to_json(&findings)?),
            CheckFormat::Text if findings.is_empty() => output::note("no problems found"),
            CheckFormat::Text => {
                output::line(wharfie_syntax::diagnostic::render_all(
                    &findings,
                    context.color(),
                ));
                output::note(format!("\n{}", summary(&findings)));
            }
        }
        if findings
            .iter()
            .any(|finding| finding.severity() == Severity::Error)
        {
            Ok(ExitCode::FAILURE)
        } else {
            Ok(ExitCode::SUCCESS)
        }
    }

    /// Returns the lint configuration. Rules that are allowed by name stay silent, even if a group
    /// that contains them is enabled.
    fn lints(&self) -> Result<Lints, CliError> {
        let mut lints = Lints::for_check();
        for name in &self.warn {
            lints.warn(name).map_err(unknown)?;
        }
        for name in &self.deny {
            lints.deny(name).map_err(unknown)?;
        }
        for name in &self.allow {
            lints.allow(name).map_err(unknown)?;
        }
        Ok(lints)
    }
}

fn unknown(error: UnknownRule) -> CliError {
    let hint = match error.suggestion {
        Some(meant) => format!("Did you mean `{}`?", meant.name()),
        None => "`wharfie check --explain` lists the rules.".to_owned(),
    };
    CliError::from(error).hint(hint)
}

fn explain(name: &str) -> Result<String, CliError> {
    if name.is_empty() {
        return Ok(list());
    }
    if let Some(rule) = Rule::from_name(name) {
        return Ok(rule.page().to_owned());
    }
    let rows = attribute(name);
    if rows.is_empty() {
        let hint = match Rule::nearest(name) {
            Some(meant) => format!("Did you mean `{}`?", meant.name()),
            None => "`wharfie check --explain` lists the rules.".to_owned(),
        };
        Err(CliError::new(format!("there is no rule or attribute `{name}`")).hint(hint))
    } else {
        Ok(rows)
    }
}

/// Returns the table rows for an attribute, wherever it may occur, and for its nested attributes.
fn attribute(name: &str) -> String {
    let mut prefix = "";
    let mut rows = String::new();
    for line in ATTRIBUTES.lines() {
        if line.starts_with("## ") {
            prefix = line.split('`').nth(1).unwrap_or_default();
        }
        let row = line
            .strip_prefix("| `")
            .and_then(|cells| cells.split_once("` | "));
        let Some((path, rest)) = row else { continue };
        let path = match prefix {
            "" => path.to_owned(),
            prefix => format!("{prefix}.{path}"),
        };
        let is_match = path == name
            || path.ends_with(&format!(".{name}"))
            || path.contains(&format!(".{name}."))
            || path.starts_with(&format!("{name}."));
        if is_match {
            let (status, note) = rest.split_once(" |").unwrap_or((rest, ""));
            let note = note.trim_end_matches('|').trim();
            let colon = if note.is_empty() { "" } else { ": " };
            rows.push_str(&format!("{path}: {status}{colon}{note}\n"));
        }
    }
    rows
}

fn list() -> String {
    let mut table = Table::new(10, &["RULE", "ON", "ABOUT"]);
    for rule in Rule::ALL {
        let on = match rule.group() {
            Group::Loading => "always",
            Group::Check => "check",
            Group::Pedantic => "pedantic",
        };
        table.row(vec![
            rule.name().to_owned(),
            on.to_owned(),
            rule.summary().to_owned(),
        ]);
    }
    table.render()
}

/// Returns a summary such as `2 errors, 1 warning`.
fn summary(findings: &[Diagnostic]) -> String {
    let count = |severity: Severity, word: &str| match findings
        .iter()
        .filter(|finding| finding.severity() == severity)
        .count()
    {
        0 => None,
        1 => Some(format!("1 {word}")),
        count => Some(format!("{count} {word}s")),
    };
    let parts = [
        count(Severity::Error, "error"),
        count(Severity::Warning, "warning"),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}
