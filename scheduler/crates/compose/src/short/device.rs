//! `HOST[:CONTAINER[:PERMISSIONS]]` for devices, and `all` for GPUs.

use wharfie_model::notation::device::{self, ALL_PERMISSIONS, DeviceError};

use crate::checker::Checker;
use crate::document::{Node, Value};

/// The help for invalid permissions.
pub(crate) const PERMISSIONS_HELP: &str = "combine `r` (read), `w` (write) and `m` (mknod)";

pub(crate) fn device(checker: &mut Checker<'_>, node: Node) -> Node {
    let span = node.span;
    let mut node = match node.as_str() {
        None => node,
        Some(text) => match device::parse(text) {
            Ok(device) => {
                let texts = [
                    ("source", device.source),
                    ("target", device.target),
                    ("permissions", device.permissions),
                ];
                Node::map(texts.map(|(key, text)| (key, Node::text(text, span))), span)
            }
            Err(error @ DeviceError::Permissions(_)) => {
                let diagnostic = checker.problems.error(span, error.to_string());
                diagnostic.set_help(PERMISSIONS_HELP);
                return Node::new(Value::Null, span);
            }
            Err(error) => {
                let title = format!("{}: {error}", checker.describe());
                checker.problems.error(span, title);
                return Node::new(Value::Null, span);
            }
        },
    };
    if node.get("target").is_none()
        && let Some(source) = node.get("source").cloned()
    {
        node.set("target", source);
    }
    if node.as_map().is_some() && node.get("permissions").is_none() {
        node.set("permissions", Node::text(ALL_PERMISSIONS, span));
    }
    node
}

/// Expands `gpus: all`.
pub(crate) fn all(_: &mut Checker<'_>, node: Node) -> Node {
    if node.as_str() != Some("all") {
        return node;
    }
    let span = node.span;
    let request = Node::map([("count", Node::new(Value::Int(ALL_DEVICES), span))], span);
    Node {
        value: Value::Seq(vec![request]),
        ..node
    }
}

/// Requests all devices if neither `count` nor `device_ids` is set.
pub(crate) fn all_by_default(_: &mut Checker<'_>, mut node: Node) -> Node {
    if node.get("count").is_none() && node.get("device_ids").is_none() {
        node.set("count", Node::new(Value::Int(ALL_DEVICES), node.span));
    }
    node
}

/// Expands `count: all`.
pub(crate) fn count(_: &mut Checker<'_>, node: Node) -> Node {
    match node.as_str() {
        Some("all") => Node {
            value: Value::Int(ALL_DEVICES),
            ..node
        },
        _ => node,
    }
}

/// The `count` of a request for all devices, as in Docker's API.
const ALL_DEVICES: i64 = -1;
