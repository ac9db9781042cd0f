//! A YAML file as a tree of nodes with spans.
//!
//! The parser leaves scalars as text; [`check`](mod@super::check) converts them by their schema.
//!
//! The parser is `serde-saphyr`, imported as `serde_yaml`, because the crate of that name is archived. The tree is
//! our own, because errors need a file, line and column.

mod map;
mod parse;
mod syntax_error;

use wharfie_syntax::diagnostic::Span;

pub(super) use map::Map;
pub(super) use parse::{Documents, parse};

/// A key or a scalar. Nearly all have at most 15 bytes, which [`ecow`] stores in the node itself: no
/// allocation, and a key lookup reads a single piece of memory.
pub(super) type Text = ecow::EcoString;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Node {
    pub(super) value: Value,
    pub(super) span: Span,
    pub(super) tag: Tag,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    Null,
    /// An unquoted scalar, which may mean a string, a number or a boolean.
    Plain(Text),
    /// A quoted scalar, or one that is known to be a string.
    Text(Text),
    // The parser never produces the next three variants; `check` does.
    Bool(bool),
    Int(i64),
    Float(f64),
    Seq(Vec<Node>),
    /// Boxed because most nodes are scalars, and a map is larger than all other variants.
    Map(Box<Map>),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) key: Span,
    pub(super) node: Node,
}

/// The merge tag of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tag {
    None,
    /// `!reset`: removes the value of earlier files.
    Reset,
    /// `!override`: replaces the value of earlier files instead of merging with it.
    Override,
}

impl Node {
    pub(super) fn new(value: Value, span: Span) -> Self {
        Self {
            value,
            span,
            tag: Tag::None,
        }
    }

    pub(super) fn text(text: impl Into<Text>, span: Span) -> Self {
        Self::new(Value::Text(text.into()), span)
    }

    pub(super) fn map(entries: impl IntoIterator<Item = (&'static str, Node)>, span: Span) -> Self {
        let entry = |(key, node): (&str, Node)| {
            let span = node.span;
            (Text::from(key), Entry { key: span, node })
        };
        let map = entries.into_iter().map(entry).collect();
        Self::new(Value::Map(Box::new(map)), span)
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    /// Returns the text of a scalar that has not been converted to a boolean or number yet.
    pub(super) fn as_str(&self) -> Option<&str> {
        match &self.value {
            Value::Plain(text) | Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Writes an unquoted `True` as `true`, as Docker Compose does for values of string maps. Numbers keep
    /// their notation.
    pub(super) fn lowercase_bool(&mut self) {
        if let Value::Plain(text) = &mut self.value
            && matches!(text.as_str(), "True" | "TRUE" | "False" | "FALSE")
        {
            *text = text.to_ascii_lowercase();
        }
    }

    pub(super) fn as_map(&self) -> Option<&Map> {
        match &self.value {
            Value::Map(map) => Some(map),
            _ => None,
        }
    }

    pub(super) fn as_map_mut(&mut self) -> Option<&mut Map> {
        match &mut self.value {
            Value::Map(map) => Some(map),
            _ => None,
        }
    }

    pub(super) fn items(&self) -> &[Node] {
        match &self.value {
            Value::Seq(items) => items,
            _ => &[],
        }
    }

    /// Returns the entries of a mapping, or an empty iterator for any other node.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&str, &Entry)> {
        self.as_map()
            .into_iter()
            .flatten()
            .map(|(key, entry)| (key.as_str(), entry))
    }

    /// Returns the value of a key, unless it is null.
    pub(super) fn get(&self, key: &str) -> Option<&Node> {
        let entry = self.as_map()?.get(key)?;
        (!entry.node.is_null()).then_some(&entry.node)
    }

    pub(super) fn get_mut(&mut self, key: &str) -> Option<&mut Node> {
        let entry = self.as_map_mut()?.get_mut(key)?;
        Some(&mut entry.node)
    }

    pub(super) fn get_str(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    pub(super) fn get_bool(&self, key: &str) -> Option<bool> {
        match self.get(key)?.value {
            Value::Bool(value) => Some(value),
            _ => None,
        }
    }

    pub(super) fn get_int(&self, key: &str) -> Option<i64> {
        match self.get(key)?.value {
            Value::Int(value) => Some(value),
            _ => None,
        }
    }

    pub(super) fn get_float(&self, key: &str) -> Option<f64> {
        match self.get(key)?.value {
            Value::Float(value) => Some(value),
            Value::Int(value) => Some(value as f64),
            _ => None,
        }
    }

    /// Sets the value of a key; has no effect on a node that is not a mapping.
    pub(super) fn set(&mut self, key: impl Into<Text>, node: Node) {
        if let Some(map) = self.as_map_mut() {
            map.insert(
                key.into(),
                Entry {
                    key: node.span,
                    node,
                },
            );
        }
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<Entry> {
        self.as_map_mut()?.remove(key)
    }

    /// Compares everything but the spans.
    pub(super) fn has_same_content(&self, other: &Self) -> bool {
        match (&self.value, &other.value) {
            (Value::Seq(a), Value::Seq(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.has_same_content(b))
            }
            (Value::Map(a), Value::Map(b)) => {
                let is_same = |(key, a): (&Text, &Entry)| {
                    b.get(key).is_some_and(|b| a.node.has_same_content(&b.node))
                };
                a.len() == b.len() && a.iter().all(is_same)
            }
            (a, b) => a == b,
        }
    }

    /// Returns the name of the value's type, for messages.
    pub(super) fn kind(&self) -> &'static str {
        match &self.value {
            Value::Null => "empty",
            Value::Plain(_) | Value::Text(_) => "a string",
            Value::Bool(_) => "a boolean",
            Value::Int(_) | Value::Float(_) => "a number",
            Value::Seq(_) => "a list",
            Value::Map(_) => "a mapping",
        }
    }

    fn size(&self) -> usize {
        match &self.value {
            Value::Seq(items) => 1 + items.iter().map(Node::size).sum::<usize>(),
            Value::Map(map) => 1 + map.values().map(|entry| entry.node.size()).sum::<usize>(),
            _ => 1,
        }
    }

    fn height(&self) -> usize {
        match &self.value {
            Value::Seq(items) => 1 + items.iter().map(Node::height).max().unwrap_or(0),
            Value::Map(map) => {
                let heights = map.values().map(|entry| entry.node.height());
                1 + heights.max().unwrap_or(0)
            }
            _ => 1,
        }
    }
}
