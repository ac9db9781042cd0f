//! Short syntaxes within `build`.

use crate::checker::Checker;
use crate::document::{Entry, Map, Node, Tag, Text, Value};
use crate::remote::is_remote;

/// Turns a string into the `context`, and makes a local context absolute.
pub(crate) fn build(checker: &mut Checker<'_>, node: Node) -> Node {
    let mut node = super::wrap(node, "context");
    // A null `ssh` looks like `--ssh` without a value, but would grant nothing.
    if let Some(ssh) = node.as_map().and_then(|map| map.get("ssh"))
        && ssh.node.is_null()
        && ssh.node.tag == Tag::None
    {
        let title = format!("{}: `ssh` is empty", checker.describe());
        let help = "write `ssh: [default]` to use your SSH agent";
        checker.problems.error(ssh.key, title).set_help(help);
    }
    if let Some((text, span)) = node
        .get("context")
        .and_then(|context| Some((context.as_str()?.to_owned(), context.span)))
        && !is_remote(&text)
    {
        let tag = node.get("context").map(|context| context.tag);
        let mut context = Node::text(checker.absolute(&text), span);
        context.tag = tag.unwrap_or(context.tag);
        node.set("context", context);
    }
    node
}

/// Turns a list of `NAME=CONTEXT` into a mapping, and makes local contexts absolute.
pub(crate) fn contexts(checker: &mut Checker<'_>, mut node: Node) -> Node {
    match &mut node.value {
        Value::Map(map) => {
            for entry in map.values_mut() {
                let text = entry.node.as_str().map(|text| context(checker, text));
                if let Some(text) = text {
                    entry.node.value = Value::Text(text.into());
                }
            }
        }
        Value::Seq(items) => {
            let mut map = Map::default();
            for item in items.iter() {
                let pair = item.as_str().and_then(|text| text.split_once('='));
                let Some((name, text)) = pair else {
                    return node;
                };
                let node = Node::text(context(checker, text), item.span);
                let key = item.span;
                map.insert(name.into(), Entry { key, node });
            }
            node.value = Value::Map(Box::new(map));
        }
        _ => {}
    }
    for (name, entry) in node.as_map().iter().flat_map(|map| map.iter()) {
        let is_empty = entry.node.is_null() || entry.node.as_str() == Some("");
        if is_empty && entry.node.tag == Tag::None {
            let title = format!("{}: the context `{name}` is empty", checker.describe());
            let help = "write `.` for the project directory";
            checker.problems.error(entry.key, title).set_help(help);
        }
    }
    node
}

fn context(checker: &Checker<'_>, text: &str) -> String {
    if text.is_empty()
        || is_remote(text)
        || text.starts_with("service:")
        || text.starts_with("target:")
    {
        text.to_owned()
    } else {
        checker.absolute(text)
    }
}

/// Turns a mapping into a list of `default` and `ID=PATH`, and makes the paths absolute.
pub(crate) fn ssh(checker: &mut Checker<'_>, node: Node) -> Node {
    let mut items: Vec<Node> = match &node.value {
        Value::Seq(items) => {
            let has_no_path = |item: &&Node| {
                let text = item.as_str().unwrap_or("default");
                text != "default" && !text.contains('=') && !checker.is_template(text)
            };
            if let Some(item) = items.iter().find(has_no_path) {
                let id = item.as_str().unwrap_or_default();
                let title = format!("{}: the key `{id}` has no path", checker.describe());
                let help = format!("write `{id}=PATH`; only `default` needs no path");
                checker.problems.error(item.span, title).set_help(help);
            }
            items.clone()
        }
        Value::Map(map) => map
            .iter()
            .map(|(id, entry)| {
                let text = match entry.node.as_str() {
                    Some(path) if !path.is_empty() => Text::from(format!("{id}={path}")),
                    _ => id.clone(),
                };
                Node::text(text, entry.key)
            })
            .collect(),
        _ => return node,
    };
    for item in &mut items {
        if let Some((id, paths)) = item.as_str().and_then(|text| text.split_once('='))
            && !paths.is_empty()
        {
            let paths = Vec::from_iter(paths.split(',').map(|path| checker.absolute(path)));
            item.value = Value::Text(format!("{id}={}", paths.join(",")).into());
        }
    }
    Node {
        value: Value::Seq(items),
        ..node
    }
}
