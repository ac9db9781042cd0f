//! Value syntaxes that several options share.

use std::collections::BTreeMap;
use std::path::PathBuf;

use wharfie_compose::dotenv::{self, Format};
use wharfie_model::notation::variable;

use super::ClientEnv;

/// Splits `KEY=VALUE` strings. A bare key has an empty value.
pub(super) fn to_map(texts: &[String]) -> BTreeMap<String, String> {
    texts
        .iter()
        .map(|text| variable::parse_label(text))
        .collect()
}

/// Returns the variables from `--env-file` and `--env`, in that order. A bare name takes its value
/// from the environment. If it is unset there, `--env NAME` removes the image's variable.
pub(in crate::commands::container) fn variables(
    files: &[PathBuf],
    texts: &[String],
    env: &ClientEnv<'_>,
) -> Result<Vec<String>, String> {
    let resolve = |texts: &[String]| {
        variable::resolve_all(texts, env.variable).map_err(|error| error.to_string())
    };
    let mut variables = resolve(&file_lines(files, env)?)?;
    variables.retain(|line| line.contains('='));
    variables.extend(resolve(texts)?);
    Ok(variables)
}

/// Returns the `KEY=VALUE` and `KEY` lines of the files, skipping comments. Values are taken
/// literally, including quotes.
pub(super) fn file_lines(files: &[PathBuf], env: &ClientEnv<'_>) -> Result<Vec<String>, String> {
    let mut lines = Vec::new();
    for path in files {
        let text =
            (env.read)(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        let values = dotenv::parse(&text, Format::Raw, &|_| None)
            .map_err(|error| format!("invalid file {}: {error}", path.display()))?;
        for (name, value) in values {
            lines.push(variable::join(&name, value.as_deref()));
        }
    }
    Ok(lines)
}

/// Splits a line of comma-separated values. A value in double quotes may contain commas, and `""` for a quote.
pub(super) fn comma_separated(text: &str) -> Result<Vec<String>, String> {
    let mut values = vec![String::new()];
    let mut is_quoted = false;
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        let value = values.last_mut().ok_or("no value")?;
        match character {
            '"' if is_quoted && characters.next_if_eq(&'"').is_some() => value.push('"'),
            '"' if is_quoted || value.is_empty() => is_quoted = !is_quoted,
            ',' if !is_quoted => values.push(String::new()),
            character => value.push(character),
        }
    }
    if is_quoted {
        return Err(format!("unclosed quote in `{text}`"));
    }
    Ok(values)
}
