//! Picks the options of a request that its entry shows. Pure.
//!
//! The rule is a list of what is allowed: names, numbers and switches. Everything else may be a secret, including
//! environment variables, labels, build arguments, URLs and the arguments of a command.

use std::collections::{BTreeMap, BTreeSet};

use scheduler::scope::Refusal;
use serde_json::Value;

use super::body_copy::CopiedBody;
use crate::query::Params;

/// The query parameters and the fields of a body that are shown, and what the entry calls them.
const SHOWN: [(&str, &str); 27] = [
    ("autolock", "autolock"),
    ("availability", "availability"),
    ("container", "container"),
    ("force", "force"),
    ("fromImage", "image"),
    ("grants", "allow"),
    ("image", "image"),
    ("is_read_only", "read-only"),
    ("lifetime_seconds", "lifetime-seconds"),
    ("name", "name"),
    ("names", "name"),
    ("node", "node"),
    ("path", "path"),
    ("privileged", "privileged"),
    ("replicas", "replicas"),
    ("repo", "repository"),
    ("role", "role"),
    ("rotate", "rotate"),
    ("services", "services"),
    ("signal", "signal"),
    ("stack", "stack"),
    ("tag", "tag"),
    ("tags", "tag"),
    ("to", "to"),
    ("user", "user"),
    ("volume", "volume"),
    ("volumes", "volumes"),
];

const HIDDEN: &str = "(hidden)";

type Details = BTreeMap<String, String>;

pub(super) fn of(params: &Params, body: &CopiedBody) -> Details {
    let mut details = Details::new();
    for (name, key) in SHOWN {
        for value in params.all(name) {
            add(&mut details, key, value);
        }
    }
    match body {
        CopiedBody::Json(bytes) => {
            // The handler reports invalid JSON.
            if let Ok(body) = serde_json::from_slice(bytes) {
                add_fields(&mut details, &body);
            }
        }
        CopiedBody::TooLarge => add(&mut details, "body", "too large to describe"),
        CopiedBody::Other => {}
    }
    details
}

/// Names the grants that a refused request lacks. Without them, a harmless refusal would equal any other.
pub(super) fn add_refusal(details: &mut Details, refusal: &Refusal) {
    let grants = refusal.violations.iter().filter_map(|it| it.grant.as_ref());
    for grant in BTreeSet::from_iter(grants) {
        add(details, "needs", &grant.to_string());
    }
}

/// Removes and returns the detail that names the object, for a request whose path does not.
pub(super) fn take_target(details: &mut Details) -> String {
    let keys = ["name", "container", "volume", "image"];
    let target = keys.into_iter().find_map(|key| details.remove(key));
    target.unwrap_or_default()
}

/// Hides a URL or a `USER:PASSWORD@HOST` that was given in place of a name.
pub(super) fn without_credentials(text: &str) -> &str {
    let has_login = text.replace("@sha256:", "").contains('@');
    if has_login || text.contains("://") {
        HIDDEN
    } else {
        text
    }
}

/// Field names match regardless of case, as they do in Docker's endpoints.
fn add_fields(details: &mut Details, body: &Value) {
    for (field, value) in body.as_object().into_iter().flatten() {
        let is = |name: &str| field.eq_ignore_ascii_case(name);
        if let Some((_, key)) = SHOWN.iter().find(|(name, _)| is(name)) {
            for text in texts(value) {
                add(details, key, &text);
            }
        } else if is("Cmd") {
            if let Some(first) = texts(value).first() {
                add(details, "program", program(first));
            }
        } else if is("HostConfig") || is("scope") || is("spec") {
            add_fields(details, value);
        }
    }
}

/// Returns a value, or the items of a list, as text. Objects are left out.
fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::String(text) => vec![text.clone()],
        Value::Bool(_) | Value::Number(_) => vec![value.to_string()],
        Value::Array(items) => items.iter().flat_map(texts).collect(),
        Value::Null | Value::Object(_) => Vec::new(),
    }
}

/// Returns the first word of a command, unless it is more than a path: a whole command line, or `PASSWORD=…`.
fn program(word: &str) -> &str {
    let is_path = (word.chars()).all(|it| it.is_ascii_alphanumeric() || "/._+-".contains(it));
    if is_path && !word.starts_with('-') {
        word
    } else {
        HIDDEN
    }
}

/// Adds a value unless it is a default. A repeated key keeps all its values, so that a harmless one cannot hide another.
fn add(details: &mut Details, key: &str, value: &str) {
    let is_default = value.is_empty() || value == "false" && key != "autolock";
    if is_default {
        return;
    }
    let values = details.entry(key.to_owned()).or_default();
    if !values.is_empty() {
        values.push(',');
    }
    values.push_str(without_credentials(value));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(query: &str, body: &str, expected: &str) {
        let params = Params::of(&format!("/?{query}").parse().unwrap());
        let details = of(&params, &CopiedBody::Json(body.into()));
        let pairs: Vec<String> = (details.iter())
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        assert_eq!(pairs.join(" "), expected);
    }

    #[test]
    fn names_numbers_and_switches_are_shown() {
        check(
            "name=db",
            r#"{"Image": "a@sha256:1", "User": "", "HostConfig": {"Privileged": true}}"#,
            "image=a@sha256:1 name=db privileged=true",
        );
        check(
            "",
            r#"{"services": ["a", "b"], "replicas": 0, "volumes": false, "to": null}"#,
            "replicas=0 services=a,b",
        );
        check(
            "",
            r#"{"scope": {"stack": "a", "grants": ["privileged"]}, "lifetime_seconds": 9}"#,
            "allow=privileged lifetime-seconds=9 stack=a",
        );
        check("", r#"{"Cmd": ["ls"], "cmd": ["sh"]}"#, "program=ls,sh");
    }

    #[test]
    fn no_secret_is_shown() {
        check("buildargs=SECRET&remote=SECRET&token=SECRET", "", "");
        check("fromImage=ann:SECRET@example.com/a", "", "image=(hidden)");
        check("", r#"{"Name": "key", "Data": "SECRET"}"#, "name=key");
        check("", r#"{"stack": {"name": "SECRET"}}"#, "");
        check("", r#"["KEY=SECRET"]"#, "");
        check(
            "",
            r#"{"Cmd": ["mysql", "-pSECRET"], "Env": ["A=SECRET"]}"#,
            "program=mysql",
        );
        for command in [r#""mysql -pSECRET""#, r#"["A=SECRET"]"#, r#"["-pSECRET"]"#] {
            check("", &format!(r#"{{"Cmd": {command}}}"#), "program=(hidden)");
        }
    }
}
