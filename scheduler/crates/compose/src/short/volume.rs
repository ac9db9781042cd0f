//! Expands the [volume mappings](wharfie_model::notation::volume) of a service.

use wharfie_model::notation::volume::{VolumeMapping, VolumeOption, parse_target};

use crate::checker::Checker;
use crate::document::{Node, Tag, Value};
use crate::lint::Rule;

pub(crate) fn volume(checker: &mut Checker<'_>, node: Node) -> Node {
    let span = node.span;
    let node = match node.as_str() {
        None => node,
        Some(text) => match VolumeMapping::parse(text) {
            Ok(mapping) => long(checker, &mapping, &node),
            Err(reason) => {
                let title = format!(
                    "{}: `{text}` is not a valid volume: {reason}",
                    checker.describe()
                );
                let help = "write `SOURCE:TARGET` or `SOURCE:TARGET:ro`";
                checker.problems.error(span, title).set_help(help);
                return Node::new(Value::Null, span);
            }
        },
    };
    finish(checker, node)
}

/// Returns a mount's deduplication key, which is its target.
pub(crate) fn identity(node: &Node) -> Option<String> {
    node.get_str("target").map(str::to_owned)
}

fn long(checker: &mut Checker<'_>, mapping: &VolumeMapping<'_>, item: &Node) -> Node {
    let span = item.span;
    let bind = mapping.is_bind();
    let kind = if bind { "bind" } else { "volume" };
    let mut node = Node::map(
        [
            ("type", Node::text(kind, span)),
            ("target", Node::text(mapping.target, span)),
        ],
        span,
    );
    if let Some(source) = mapping.source {
        node.set("source", Node::text(source, span));
    }
    let mut details = Node::map([], span);
    for option in &mapping.options {
        let yes = Node::new(Value::Bool(true), span);
        match *option {
            VolumeOption::ReadOnly => node.set("read_only", yes),
            // As in Docker Compose, the last of `ro` and `rw` wins.
            VolumeOption::ReadWrite => drop(node.remove("read_only")),
            VolumeOption::WithoutEffect => {}
            // Docker Compose keeps it under `volume` too, although nothing is ever copied into a bind.
            VolumeOption::NoCopy if bind => node.set("volume", Node::map([("nocopy", yes)], span)),
            VolumeOption::NoCopy => details.set("nocopy", yes),
            VolumeOption::Relabel(mode) if bind => details.set("selinux", Node::text(mode, span)),
            // Docker Compose keeps it under `bind` too.
            VolumeOption::Relabel(mode) => {
                let selinux = Node::text(mode, span);
                node.set("bind", Node::map([("selinux", selinux)], span));
            }
            VolumeOption::Propagation(mode) if bind => {
                details.set("propagation", Node::text(mode, span));
            }
            VolumeOption::Propagation(other) | VolumeOption::Unknown(other) => {
                let title = format!(
                    "{}: `{other}` has no effect on a {kind}",
                    checker.describe()
                );
                let diagnostic = checker.problems.warn(Rule::NoEffect, span, title);
                if matches!(other, "readonly" | "read-only" | "read_only") {
                    diagnostic.set_help("did you mean `ro`?");
                }
            }
        }
    }
    if bind {
        details.set("create_host_path", Node::new(Value::Bool(true), span));
    }
    node.set(kind, details);
    node
}

/// Normalizes the target, makes the source of a bind absolute, and adds defaults.
fn finish(checker: &mut Checker<'_>, mut node: Node) -> Node {
    let kind = node.get_str("type").unwrap_or("volume").to_owned();
    let span = node.span;
    if node.as_map().is_none() {
        return node;
    }
    // `!reset` removes the key later.
    if node.get("type").is_none_or(|kind| kind.tag == Tag::Reset) {
        let title = format!("{} has no `type`", checker.describe());
        let help = "write `type: volume`, `type: bind` or `type: tmpfs`";
        checker.problems.error(span, title).set_help(help);
    }
    match node
        .get("target")
        .and_then(|target| Some((target.as_str()?, target.span)))
    {
        None => {
            let title = format!("{} has no `target`", checker.describe());
            checker.problems.error(span, title);
        }
        Some((target, at)) => match parse_target(target) {
            Ok(target) => node.set("target", Node::text(target, at)),
            Err(_) if checker.is_template(target) => {}
            Err(error) => {
                let title = format!("{}: {error}", checker.describe());
                checker.problems.error(at, title);
            }
        },
    }
    let size = node.get("tmpfs").and_then(|tmpfs| tmpfs.get("size"));
    let is_negative = |size: &&Node| size.as_str().is_some_and(|text| text.starts_with('-'));
    if let Some(size) = size.filter(is_negative) {
        let title = format!("{}: the tmpfs has a negative size", checker.describe());
        let help = "remove `size` to limit it only by the container's memory";
        checker.problems.error(size.span, title).set_help(help);
    }
    if kind == "bind" {
        match node
            .get("source")
            .and_then(|source| Some((source.as_str()?, source.span)))
        {
            Some((source, at)) => {
                let is_relative = !source.starts_with(['/', '~']);
                let source = checker.absolute(source);
                if is_relative {
                    checker.relative_sources.insert(source.clone());
                }
                node.set("source", Node::text(source, at));
            }
            None => {
                let title = format!("{} has no `source`", checker.describe());
                checker.problems.error(span, title);
            }
        }
    }
    node
}
