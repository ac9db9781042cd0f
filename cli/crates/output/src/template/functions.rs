//! The functions that Docker adds to Go templates, and functions that treat `null` as an empty list
//! or map, as Go does.
//!
//! Source: docker/cli `templates/templates.go`.

use std::sync::Arc;

use gotmpl::{FuncMap, TemplateError, Value};
use wharfie_model::go_template;

use super::printing;

type Outcome = Result<Value, TemplateError>;

/// Returns the functions for the rows of a list.
pub(super) fn of_rows() -> FuncMap {
    map([
        ("json", |args| Ok(text(to_json(arg(args, 0)).to_string()))),
        ("split", |args| {
            let (whole, separator) = (arg(args, 0).to_string(), arg(args, 1).to_string());
            let parts = whole.split(&separator).map(|part| text(part.to_owned()));
            Ok(Value::List(parts.collect()))
        }),
        ("join", |args| {
            let parts: Vec<String> = match arg(args, 0) {
                Value::List(parts) => parts.iter().map(Value::to_string).collect(),
                Value::Nil => Vec::new(),
                _ => return Err(TemplateError::Exec("join needs a list".to_owned())),
            };
            Ok(text(parts.join(&arg(args, 1).to_string())))
        }),
        // An empty list or map is often `null` in the API.
        ("len", |args| match arg(args, 0) {
            Value::Nil => Ok(Value::Int(0)),
            value => {
                let length = value.len().and_then(|length| i64::try_from(length).ok());
                let error = || TemplateError::Exec(format!("len of {}", value.type_name()));
                length.map(Value::Int).ok_or_else(error)
            }
        }),
        ("index", |args| {
            // Port maps have lists as values, while most other maps have strings.
            let is_port = |key: &Value| {
                let key = key.to_string();
                ["/tcp", "/udp", "/sctp"]
                    .iter()
                    .any(|end| key.ends_with(end))
            };
            let empty = if args.last().is_some_and(is_port) {
                Value::List(Vec::new().into())
            } else {
                text(String::new())
            };
            go_template::index(args, &empty)
        }),
        (printing::FUNCTION, printing::field),
        ("title", |args| Ok(text(title(&arg(args, 0).to_string())))),
        ("lower", |args| {
            Ok(text(arg(args, 0).to_string().to_lowercase()))
        }),
        ("upper", |args| {
            Ok(text(arg(args, 0).to_string().to_uppercase()))
        }),
        ("pad", |args| {
            let spaces = |value: &Value| " ".repeat(length(value).min(MAX_PADDING));
            let (before, after) = (spaces(arg(args, 1)), spaces(arg(args, 2)));
            Ok(text(format!("{before}{}{after}", arg(args, 0))))
        }),
        ("truncate", |args| {
            let whole = arg(args, 0).to_string();
            Ok(text(whole.chars().take(length(arg(args, 1))).collect()))
        }),
        ("label", |args| {
            let labels = arg(args, 0).field("Labels").cloned().unwrap_or(Value::Nil);
            Ok(text(label(&labels, &arg(args, 1).to_string())))
        }),
    ])
}

/// Returns functions of the same names for column titles, which they leave unchanged.
pub(super) fn of_header() -> FuncMap {
    let same = |args: &[Value]| -> Outcome { Ok(arg(args, 0).clone()) };
    map([
        ("json", same),
        ("split", same),
        ("join", same),
        ("title", same),
        ("lower", same),
        ("upper", same),
        ("pad", same),
        ("truncate", same),
        (printing::FUNCTION, printing::field),
        ("label", |args| {
            let name = arg(args, 1).to_string();
            let last = name.rsplit('.').next().unwrap_or_default();
            Ok(text(last.replace(['-', '_'], " ")))
        }),
    ])
}

/// Rewrites the only method on Docker's rows as a function: `{{.Label "a.b"}}` becomes
/// `{{label . "a.b"}}`.
pub(super) fn replace_label_method(template: &str) -> String {
    let mut parts = template.split("{{");
    let mut replaced = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (action, rest) = part.split_once("}}").unwrap_or((part, ""));
        replaced += "{{";
        replaced += &action.replace(".Label \"", "label . \"");
        if action.len() < part.len() {
            replaced += "}}";
        }
        replaced += rest;
    }
    replaced
}

/// Maximum padding, which is wider than any terminal.
const MAX_PADDING: usize = 1000;

type Function = fn(&[Value]) -> Outcome;

fn map<const N: usize>(functions: [(&str, Function); N]) -> FuncMap {
    let entries = functions.into_iter();
    entries
        .map(|(name, function)| (name.to_owned(), Arc::new(function) as gotmpl::ValueFunc))
        .collect()
}

fn arg(args: &[Value], number: usize) -> &Value {
    args.get(number).unwrap_or(&Value::Nil)
}

fn text(text: String) -> Value {
    Value::String(text.into())
}

fn length(value: &Value) -> usize {
    let number = value.as_int().unwrap_or_default();
    usize::try_from(number).unwrap_or_default()
}

fn title(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().map(char::to_uppercase);
    first.into_iter().flatten().chain(letters).collect()
}

/// Returns the value of a label from an object, or from a string such as `a=1,b=2`.
fn label(labels: &Value, name: &str) -> String {
    if let Value::Map(labels) = labels {
        return labels.get(name).map(Value::to_string).unwrap_or_default();
    }
    let (labels, prefix) = (labels.to_string(), format!("{name}="));
    let mut parts = labels
        .split(',')
        .skip_while(|part| !part.starts_with(&prefix));
    let first = parts.next().and_then(|part| part.strip_prefix(&prefix));
    // The value itself may have commas.
    let rest = parts.take_while(|part| !part.contains('='));
    let value: Vec<&str> = first.into_iter().chain(rest).collect();
    value.join(",")
}

fn to_json(value: &Value) -> serde_json::Value {
    match value {
        Value::Nil | Value::Function(_) => serde_json::Value::Null,
        Value::Bool(value) => (*value).into(),
        Value::Int(value) => (*value).into(),
        Value::Uint(value) => (*value).into(),
        Value::Float(value) => (*value).into(),
        Value::String(value) => value.as_ref().into(),
        Value::List(values) => values.iter().map(to_json).collect(),
        Value::Map(fields) => {
            let fields = fields.iter();
            let fields = fields.map(|(name, value)| (name.to_string(), to_json(value)));
            serde_json::Value::Object(fields.collect())
        }
    }
}
