//! Merges one file over another.
//!
//! Both trees are in canonical form, so there are few rules: mappings are merged key by key; lists are
//! concatenated, and the schema says which items are duplicates; everything else is replaced. `extends` is
//! merged before files are, so the tags `!reset` and `!override` stay in the tree until
//! [`remove_merge_tags`] removes them at the end.

use super::document::{Node, Tag, Value};
use super::schema::{Attribute, ListMerge, Schema, ShortSyntax, TEXT_MAP, extension};

const EXTENSION_KEY: &str = "x-wharfie";

/// How `x-wharfie` is merged: like any other extension, except that a secret's `command` is replaced. Two lists of
/// arguments would otherwise be joined into a command that nobody wrote.
static EXTENSION: Schema = Schema::Object(extension::SECRET);

/// Merges `over` over `base`.
pub(super) fn merge(schema: &Schema, base: Node, over: Node) -> Node {
    match over.tag {
        Tag::Reset | Tag::Override => return over,
        // `command:` without a value restores the image's command.
        Tag::None if over.is_null() && is_replaced(schema) => return over,
        Tag::None if over.is_null() => return base,
        Tag::None if base.is_null() => return over,
        Tag::None => {}
    }
    match schema {
        Schema::Object(attributes) => merge_maps(base, over, &|key| attribute(attributes, key)),
        Schema::Map(item) => merge_maps(base, over, &|_| item),
        Schema::KeyValues(_) => merge_key_values(base, over),
        Schema::List { merge, .. } => merge_lists(base, over, *merge),
        Schema::ShortSyntax(ShortSyntax { long, .. }) => merge(long, base, over),
        Schema::CustomMerge(merge, _) => merge(base, over),
        Schema::Any => merge_any(base, over),
        _ => over,
    }
}

fn is_replaced(schema: &Schema) -> bool {
    match schema {
        Schema::ShortSyntax(ShortSyntax { long, .. }) => is_replaced(long),
        Schema::List { merge, .. } => matches!(merge, ListMerge::Replace),
        _ => false,
    }
}

/// Removes the merge tags, and the values with `!reset`.
pub(super) fn remove_merge_tags(node: &mut Node) {
    node.tag = Tag::None;
    match &mut node.value {
        Value::Map(map) => {
            map.retain(|_, entry| entry.node.tag != Tag::Reset);
            for entry in map.values_mut() {
                remove_merge_tags(&mut entry.node);
            }
        }
        Value::Seq(items) => {
            items.retain(|item| item.tag != Tag::Reset);
            items.iter_mut().for_each(remove_merge_tags);
        }
        _ => {}
    }
}

fn attribute<'a>(attributes: &'a [Attribute], key: &str) -> &'a Schema {
    if key == EXTENSION_KEY {
        return &EXTENSION;
    }
    attributes
        .iter()
        .find(|attribute| attribute.name == key)
        .map_or(&Schema::Any, |attribute| attribute.schema)
}

fn merge_maps(base: Node, over: Node, schema: &dyn Fn(&str) -> &'static Schema) -> Node {
    let tag = base.tag;
    match (base.value, over.value) {
        (Value::Map(mut into), Value::Map(from)) => {
            for (key, mut entry) in *from {
                if let Some(earlier) = into.get_mut(&key) {
                    let base =
                        std::mem::replace(&mut earlier.node, Node::new(Value::Null, entry.key));
                    entry.node = merge(schema(&key), base, entry.node);
                    *earlier = entry;
                } else {
                    into.insert(key, entry);
                }
            }
            Node {
                value: Value::Map(into),
                span: over.span,
                tag,
            }
        }
        (_, value) => Node { value, ..over },
    }
}

/// Merges key-value mappings. A key without a value replaces an earlier value: it means "from the
/// environment".
fn merge_key_values(mut base: Node, over: Node) -> Node {
    if let (Value::Map(into), Value::Map(from)) = (&mut base.value, over.value) {
        into.extend(*from);
    }
    base
}

fn merge_lists(base: Node, over: Node, merge: ListMerge) -> Node {
    let tag = base.tag;
    let (Value::Seq(mut into), Value::Seq(mut from)) = (base.value, over.value.clone()) else {
        return over;
    };
    match merge {
        ListMerge::Replace => return over,
        ListMerge::Append => {
            from.retain(|item| !into.iter().any(|earlier| earlier.has_same_content(item)));
        }
        ListMerge::Unique | ListMerge::UniqueBy(_) => {}
    }
    into.extend(from);
    let items = deduplicate(into, merge);
    Node {
        value: Value::Seq(items),
        span: over.span,
        tag,
    }
}

/// Merges two lists item by item, matching items by key. Unmatched items are appended.
pub(super) fn merge_items(
    schema: &Schema,
    key: fn(&Node) -> Option<String>,
    base: Node,
    over: Node,
) -> Node {
    let (Value::Seq(mut into), Value::Seq(from)) = (base.value, over.value.clone()) else {
        return over;
    };
    for item in from {
        let same_key = key(&item).and_then(|name| {
            let mut items = into.iter_mut();
            items.find(|earlier| key(earlier).as_ref() == Some(&name))
        });
        match same_key {
            Some(earlier) => {
                let base = std::mem::replace(earlier, Node::new(Value::Null, item.span));
                *earlier = merge(schema, base, item);
            }
            None => into.push(item),
        }
    }
    Node {
        value: Value::Seq(into),
        span: over.span,
        tag: base.tag,
    }
}

/// Removes duplicates: a later item takes the position of an earlier one with the same key.
pub(super) fn deduplicate(items: Vec<Node>, merge: ListMerge) -> Vec<Node> {
    if items.len() < 2 {
        return items;
    }
    let key: fn(&Node) -> Option<String> = match merge {
        ListMerge::Append | ListMerge::Replace => return items,
        ListMerge::Unique => |item| item.as_str().map(str::to_owned),
        ListMerge::UniqueBy(key) => key,
    };
    let mut kept: indexmap::IndexMap<String, Node> = indexmap::IndexMap::new();
    for (at, mut item) in items.into_iter().enumerate() {
        // An item without a key has no duplicates.
        let key = key(&item).unwrap_or_else(|| format!("\0{at}"));
        if let Some(earlier) = kept.get(&key) {
            keep_source_ranges(earlier, &mut item);
        }
        kept.insert(key, item);
    }
    kept.into_values().collect()
}

/// Keeps a port restricted when it is listed again, for example by an override file.
fn keep_source_ranges(earlier: &Node, later: &mut Node) {
    const SETTING: &str = "source_ranges";
    let Some(ranges) = earlier.get(EXTENSION_KEY).and_then(|it| it.get(SETTING)) else {
        return;
    };
    if later.get(EXTENSION_KEY).is_none_or(Node::is_null) {
        later.set(EXTENSION_KEY, Node::map([], ranges.span));
    }
    if let Some(settings) = later.get_mut(EXTENSION_KEY)
        && settings.get(SETTING).is_none()
    {
        settings.set(SETTING, ranges.clone());
    }
}

fn merge_any(base: Node, over: Node) -> Node {
    match (&base.value, &over.value) {
        (Value::Map(_), Value::Map(_)) => merge_maps(base, over, &|_| &Schema::Any),
        (Value::Seq(_), Value::Seq(_)) => merge_lists(base, over, ListMerge::Append),
        _ => over,
    }
}

/// Merges `logging`: the options are merged only if both files use the same driver.
pub(super) fn merge_logging(base: Node, over: Node) -> Node {
    match (base.get_str("driver"), over.get_str("driver")) {
        (Some(base_driver), Some(driver)) if base_driver != driver => over,
        _ => merge_maps(base, over, &|_| &TEXT_MAP),
    }
}

/// Replaces the earlier value as a whole.
pub(super) fn replace(_base: Node, over: Node) -> Node {
    over
}
