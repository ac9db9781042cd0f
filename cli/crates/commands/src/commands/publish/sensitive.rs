//! Finds data that a project's author may not want to publish. Findings report locations, never
//! values.

use serde_json::Value;
use wharfie_syntax::credential::is_credential_name;

/// The prefix, minimum length and kind of well-known tokens.
const TOKEN_FORMATS: [(&str, usize, &str); 6] = [
    ("AKIA", 20, "an AWS access key"),
    ("ghp_", 40, "a GitHub token"),
    ("github_pat_", 40, "a GitHub token"),
    ("glpat-", 26, "a GitLab token"),
    ("xoxb-", 30, "a Slack token"),
    ("sk_live_", 32, "a Stripe key"),
];

/// Finds env files, literal values under sensitive names, and inline configs. `written` is the
/// project before interpolation.
pub(super) fn declarations(written: &Value) -> Vec<String> {
    let mut findings = Vec::new();
    for (name, service) in written["services"].as_object().into_iter().flatten() {
        if service.get("env_file").is_some() {
            findings.push(format!(
                "service {name}: env_file (the files are published only with --with-env)"
            ));
        }
        for (key, value) in variables(&service["environment"]) {
            if is_credential_name(key) && has_literal(&value) {
                findings.push(format!("service {name}: the value of {key}"));
            }
        }
    }
    for (name, config) in written["configs"].as_object().into_iter().flatten() {
        if config["content"].as_str().is_some_and(has_literal) {
            findings.push(format!("config {name}: its content"));
        }
    }
    findings
}

/// Finds the lines of a file that contain credentials in a recognizable format.
pub(super) fn credentials(file: &str, text: &str) -> Vec<String> {
    let lines = text.lines().zip(1..);
    lines
        .filter_map(|(line, number): (&str, u64)| {
            Some(format!("{file}, line {number}: {}", credential_in(line)?))
        })
        .collect()
}

fn credential_in(line: &str) -> Option<&'static str> {
    if line.contains("-----BEGIN") && line.contains("PRIVATE KEY") {
        return Some("a private key");
    }
    let has_password = |after_scheme: &str| {
        let authority = after_scheme.split(['/', ' ']).next().unwrap_or_default();
        let login = authority
            .rsplit_once('@')
            .and_then(|(login, _)| login.split_once(':'));
        login.is_some_and(|(_, password)| has_literal(password))
    };
    if line.split("://").skip(1).any(has_password) {
        return Some("a URL with a password");
    }
    let mut words =
        line.split(|letter: char| !letter.is_ascii_alphanumeric() && !"_-".contains(letter));
    words.find_map(|word| {
        let mut formats = TOKEN_FORMATS.iter();
        let format =
            formats.find(|(prefix, length, _)| word.starts_with(prefix) && word.len() >= *length);
        format.map(|(_, _, kind)| *kind)
    })
}

/// Returns the variables of `environment` that have a value, in either syntax.
fn variables(environment: &Value) -> Vec<(&str, String)> {
    let of_map = environment.as_object().into_iter().flatten();
    let of_map = of_map
        .filter(|(_, value)| !value.is_null())
        .map(|(key, value)| {
            (
                key.as_str(),
                value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned),
            )
        });
    let of_list = environment.as_array().into_iter().flatten();
    let of_list = of_list.filter_map(|item| item.as_str()?.split_once('='));
    of_map
        .chain(of_list.map(|(key, value)| (key, value.to_owned())))
        .collect()
}

/// Returns whether the value contains a literal. An empty value, or a variable without a default,
/// does not.
fn has_literal(value: &str) -> bool {
    let value = value.replace("$$", "_");
    let has_default = value.contains(":-") && !value.contains(":-}");
    !value.is_empty() && (!value.contains('$') || has_default)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_literal_values_under_sensitive_names_are_findings() {
        let written = json!({"services": {
            "a": {"environment": {"LEVEL": "info", "TOKEN": "${TOKEN}", "DB_PASSWORD_FILE": "/run/p", "SECRET": null}},
            "b": {"environment": ["api_key=x", "PASSWORD=${P:-default}", "SECRET="]},
        }});
        assert_eq!(
            declarations(&written),
            [
                "service b: the value of api_key",
                "service b: the value of PASSWORD"
            ]
        );
    }

    #[test]
    fn recognizes_credentials_under_any_name() {
        let text = format!(
            "A=postgres://u:p@db/x\nB=postgres://u:${{P}}@db\nC=http://db:80/a@b\nD=ghp_{}\n",
            "x".repeat(36)
        );
        assert_eq!(
            credentials("f", &text),
            [
                "f, line 1: a URL with a password",
                "f, line 4: a GitHub token"
            ]
        );
    }
}
