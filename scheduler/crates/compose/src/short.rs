//! Expands the short syntax of attributes into the long one.
//!
//! Each function takes a node as written and returns one for the attribute's long schema. Nodes that it
//! cannot expand are returned unchanged, so that the long schema reports them.

pub(super) mod build;
pub(super) mod command_line;
pub(super) mod device;
pub(super) mod port;
pub(super) mod volume;

use wharfie_model::notation::option::split_extra_host;
use wharfie_model::notation::port::unbracket;
use wharfie_syntax::diagnostic::Span;
use wharfie_syntax::value;

use super::checker::Checker;
use super::document::{Entry, Map, Node, Value};
use super::lint::Rule;

/// Turns a scalar into a list with one item, and an empty string into an empty list.
pub(super) fn one_or_more(_: &mut Checker<'_>, node: Node) -> Node {
    let Some(text) = node.as_str() else {
        return node;
    };
    // An empty string is often an unset variable.
    let items = if text.is_empty() {
        Vec::new()
    } else {
        vec![node.clone()]
    };
    Node::new(Value::Seq(items), node.span)
}

/// Turns a scalar, even an empty string, into a one-item list: `dns_search: ""` differs from an
/// empty list, which means the host's search domains.
pub(super) fn search_domains(_: &mut Checker<'_>, node: Node) -> Node {
    if node.as_str().is_none() {
        return node;
    }
    let span = node.span;
    Node::new(Value::Seq(vec![node]), span)
}

/// Rejects a name that YAML reads as a number or a boolean, as Docker Compose does.
pub(super) fn name(checker: &mut Checker<'_>, node: Node) -> Node {
    let Value::Plain(text) = &node.value else {
        return node;
    };
    let is_number = value::parse_int(text).is_some() || text.parse().is_ok_and(f64::is_finite);
    let actual = match text.to_ascii_lowercase().as_str() {
        _ if checker.problems.is_interpolated(node.span) => return node,
        "true" | "false" => "a boolean",
        _ if is_number => "a number",
        _ => return node,
    };
    let help = format!("write it in quotes: `\"{text}\"`");
    checker.type_error_with(node.span, "a string", actual, Some(help))
}

/// Like [`one_or_more`], but omits items that are empty because a variable is not set.
pub(super) fn addresses(checker: &mut Checker<'_>, node: Node) -> Node {
    let mut node = one_or_more(checker, node);
    if let Value::Seq(items) = &mut node.value {
        items.retain(|address| address.as_str() != Some(""));
    }
    node
}

/// Turns a list of names into a mapping with null values.
pub(super) fn keys(checker: &mut Checker<'_>, node: Node) -> Node {
    keys_with(checker, node, &|span| Node::new(Value::Null, span))
}

pub(super) fn depends_on(checker: &mut Checker<'_>, node: Node) -> Node {
    keys_with(checker, node, &|span| {
        let condition = Node::text("service_started", span);
        let required = Node::new(Value::Bool(true), span);
        Node::map([("condition", condition), ("required", required)], span)
    })
}

fn keys_with(checker: &mut Checker<'_>, node: Node, make: &dyn Fn(Span) -> Node) -> Node {
    if let Some(text) = node.as_str() {
        let help = format!("write a list: `[{text}]`");
        return checker.type_error_with(
            node.span,
            "a list of names or a mapping",
            "a string",
            Some(help),
        );
    }
    let Value::Seq(items) = &node.value else {
        return node;
    };
    let mut map = Map::default();
    for item in items {
        match item.as_str() {
            Some(key) => {
                map.insert(
                    key.into(),
                    Entry {
                        key: item.span,
                        node: make(item.span),
                    },
                );
            }
            None => {
                let actual = item.kind();
                checker.type_error(item.span, "a list of names", actual);
            }
        }
    }
    Node {
        value: Value::Map(Box::new(map)),
        ..node
    }
}

pub(super) fn include(_: &mut Checker<'_>, node: Node) -> Node {
    wrap(node, "path")
}

pub(super) fn extends(_: &mut Checker<'_>, node: Node) -> Node {
    wrap(node, "service")
}

/// Turns a scalar into a mapping with one key.
fn wrap(node: Node, key: &'static str) -> Node {
    if node.as_str().is_none() {
        return node;
    }
    let span = node.span;
    Node::map([(key, node)], span)
}

pub(super) fn env_file(checker: &mut Checker<'_>, node: Node) -> Node {
    let mut node = one_or_more(checker, node);
    if let Value::Seq(items) = &mut node.value {
        for item in items {
            let placeholder = Node::new(Value::Null, item.span);
            *item = wrap(std::mem::replace(item, placeholder), "path");
        }
    }
    node
}

/// Splits a command line into words like a shell, but without running one.
pub(super) fn command(checker: &mut Checker<'_>, node: Node) -> Node {
    let Some(text) = node.as_str() else {
        return node;
    };
    let Some(command_line) = command_line::split(text) else {
        let title = format!("{} has an unclosed quote", checker.describe());
        checker.problems.error(node.span, title);
        return Node::new(Value::Null, node.span);
    };
    if !command_line.ignored.is_empty() {
        let title = format!(
            "{}: `{}` is ignored, because the command is not run by a shell",
            checker.describe(),
            command_line.ignored
        );
        let help = "use a shell: `sh -c '…'`";
        checker
            .problems
            .warn(Rule::ShellOperator, node.span, title)
            .set_help(help);
    }
    let words = command_line.words.into_iter();
    let items = words.map(|word| Node::text(word, node.span)).collect();
    Node {
        value: Value::Seq(items),
        ..node
    }
}

/// Turns a string into a shell command, and checks the first word of a list.
pub(super) fn health_test(checker: &mut Checker<'_>, node: Node) -> Node {
    match &node.value {
        Value::Plain(text) | Value::Text(text) => {
            let words = vec![
                Node::text("CMD-SHELL", node.span),
                Node::text(text.clone(), node.span),
            ];
            Node::new(Value::Seq(words), node.span)
        }
        Value::Seq(items) => {
            let head = items.first().and_then(Node::as_str);
            if items.is_empty() || matches!(head, Some("NONE" | "CMD" | "CMD-SHELL")) {
                return node;
            }
            let span = items.first().map_or(node.span, |item| item.span);
            let title = format!(
                "{} must begin with `CMD`, `CMD-SHELL` or `NONE`",
                checker.describe()
            );
            let help =
                "`CMD` runs the words after it without a shell; a plain string is run by a shell";
            checker.problems.error(span, title).set_help(help);
            Node::new(Value::Null, node.span)
        }
        _ => node,
    }
}

/// Turns `HOST:ADDRESS`, `HOST=ADDRESS,ADDRESS` and mappings into a list of `HOST=ADDRESS`.
pub(super) fn extra_hosts(checker: &mut Checker<'_>, node: Node) -> Node {
    let mut lines = Vec::new();
    match &node.value {
        Value::Map(map) => {
            for (host, entry) in map.as_ref() {
                let addresses = match &entry.node.value {
                    Value::Seq(items) => items.as_slice(),
                    _ => std::slice::from_ref(&entry.node),
                };
                for address in addresses {
                    let text = address.as_str().unwrap_or_default();
                    lines.push(Node::text(
                        format!("{host}={}", unbracket(text)),
                        address.span,
                    ));
                }
            }
        }
        Value::Seq(items) => {
            for item in items {
                let Some(text) = item.as_str() else {
                    return node;
                };
                let Ok((host, address)) = split_extra_host(text) else {
                    let is_unnamed = text.starts_with(['=', ':']);
                    let missing = if is_unnamed { "host" } else { "address" };
                    let title = format!("{}: `{text}` has no {missing}", checker.describe());
                    let help = "write `HOST=ADDRESS`";
                    checker.problems.error(item.span, title).set_help(help);
                    continue;
                };
                let addresses = address.split(',').map(unbracket);
                let line = |address| Node::text(format!("{host}={address}"), item.span);
                lines.extend(addresses.map(line));
            }
        }
        _ => return node,
    }
    Node {
        value: Value::Seq(lines),
        ..node
    }
}

pub(super) fn secret_grant(_: &mut Checker<'_>, node: Node) -> Node {
    let mut node = wrap(node, "source");
    if node.get("target").is_none()
        && let Some(name) = node.get_str("source")
    {
        let target = Node::text(format!("/run/secrets/{name}"), node.span);
        node.set("target", target);
    }
    node
}

/// Normalizes a pull policy: `if_not_present` is an alias of `missing`.
pub(super) fn pull_policy(_: &mut Checker<'_>, node: Node) -> Node {
    match node.as_str() {
        Some("if_not_present") => Node::text("missing", node.span),
        _ => node,
    }
}

pub(super) fn config_grant(_: &mut Checker<'_>, node: Node) -> Node {
    wrap(node, "source")
}

/// Returns the deduplication key of a secret or config grant: two grants with the same target are
/// duplicates.
pub(super) fn grant_target(node: &Node) -> Option<String> {
    let text = node.get_str("target").or_else(|| node.get_str("source"))?;
    let name = text.strip_prefix("/run/secrets/").unwrap_or(text);
    Some(name.trim_start_matches('/').to_owned())
}

pub(super) fn target(node: &Node) -> Option<String> {
    node.get_str("target").map(str::to_owned)
}

pub(super) fn path(node: &Node) -> Option<String> {
    node.get_str("path").map(str::to_owned)
}

/// Turns the legacy `external: {name: NAME}` into `external: true` and `name: NAME`.
pub(super) fn external(checker: &mut Checker<'_>, mut node: Node) -> Node {
    let name = node
        .get("external")
        .and_then(|external| external.get("name"))
        .cloned();
    let Some(external) = node.get_mut("external") else {
        return node;
    };
    if external.as_map().is_some() {
        external.value = Value::Bool(true);
        if let Some(name) = name {
            if node
                .get_str("name")
                .is_some_and(|own| Some(own) != name.as_str())
            {
                let title = format!("{}: `name` and `external.name` differ", checker.describe());
                let help = "write `external: true` and only `name`";
                checker.problems.error(name.span, title).set_help(help);
            }
            node.set("name", name);
        }
    }
    node
}

/// Expands a top-level volume, and makes the `device` of a bind-mounted directory absolute.
pub(super) fn volume_definition(checker: &mut Checker<'_>, node: Node) -> Node {
    let mut node = external(checker, node);
    if matches!(node.get_str("driver"), None | Some("local"))
        && let Some(options) = node.get_mut("driver_opts")
        && let Some(flags) = options.get_str("o")
        && flags
            .split(',')
            .any(|flag| matches!(flag, "bind" | "rbind"))
        && let Some(device) = options.get_mut("device")
        && let Some(path) = device.as_str().filter(|path| !path.is_empty())
    {
        device.value = Value::Text(checker.absolute(path).into());
    }
    node
}

/// Turns a duration into a number of microseconds.
pub(super) fn microseconds(_: &mut Checker<'_>, node: Node) -> Node {
    let Some(text) = node.as_str() else {
        return node;
    };
    if value::parse_int(text).is_some() {
        return node;
    }
    match value::parse_duration(text) {
        Ok(duration) => Node {
            value: Value::Plain(duration.as_micros().to_string().into()),
            ..node
        },
        Err(_) => node,
    }
}
