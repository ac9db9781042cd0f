//! The schema of Compose files, as tables.
//!
//! One table drives everything that depends on the attributes: checking, expanding short syntax,
//! merging, and the key order in the output of `config`, which matches Docker Compose.
//!
//! This file defines the notation of the tables and the schemas that several tables share.
//! [`file`](mod@file) has the top-level table.
//!
//! Source: `compose-spec.json` of the Compose specification.

mod attach;
mod build;
pub(super) mod deploy;
mod develop;
mod device;
pub(super) mod extension;
pub(super) mod file;
mod mount;
pub(super) mod resource;
pub(super) mod service;

use super::checker::Checker;
use super::document::{Node, Text, Value};
use super::lint::Rule;
use super::short;

/// The schema of a value: its type, its notations, and how files merge it.
pub(super) enum Schema {
    /// Kept as written.
    Any,
    Text,
    Bool,
    Int {
        min: Option<i64>,
    },
    /// A non-negative number.
    Float,
    /// A size; its canonical form is a string with the number of bytes.
    Size,
    /// A duration; its canonical form is Go's notation.
    Duration,
    /// A file mode; its canonical form has four octal digits.
    Mode,
    /// A path on the host; its canonical form is absolute.
    Path,
    OneOf {
        values: &'static [&'static str],
        /// Valid values that cannot be run yet.
        unsupported: &'static [&'static str],
    },
    /// One of these drivers. Any other name is a plugin, which is valid but cannot be run.
    Driver(&'static [&'static str]),
    List {
        item: &'static Schema,
        merge: ListMerge,
    },
    Map(&'static Schema),
    /// A mapping of strings that may be written as a list of `KEY=VALUE`.
    KeyValues(MissingValue),
    Object(&'static [Attribute]),
    ShortSyntax(ShortSyntax),
    /// A scalar or a mapping; files replace it as a whole.
    Either(&'static Schema, &'static Schema),
    /// A value with a custom merge function.
    CustomMerge(fn(Node, Node) -> Node, &'static Schema),
}

/// A value with a short and a long syntax.
pub(super) struct ShortSyntax {
    /// Expands the short syntax into the long one.
    pub(super) expand: fn(&mut Checker<'_>, Node) -> Node,
    pub(super) long: &'static Schema,
}

/// The rule for merging the lists of several files.
#[derive(Clone, Copy)]
pub(super) enum ListMerge {
    /// Appends the items that the earlier list does not have yet.
    Append,
    Replace,
    /// Appends, and removes equal items.
    Unique,
    /// Appends, and keeps the last of the items with equal keys.
    UniqueBy(fn(&Node) -> Option<String>),
}

/// The meaning of a `KEY` without a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MissingValue {
    /// Null, for example "take it from the environment".
    Null,
    EmptyString,
}

impl MissingValue {
    pub(super) fn fill(self, node: &mut Node) {
        if self == Self::EmptyString && node.is_null() && node.tag == super::document::Tag::None {
            node.value = Value::Text(Text::new());
        }
    }
}

pub(super) struct Attribute {
    pub(super) name: &'static str,
    pub(super) schema: &'static Schema,
    pub(super) support: Support,
}

pub(super) enum Support {
    Full,
    /// Valid and printed by `config`, but an error when the project is run. The string is a hint
    /// and may be empty.
    Unsupported(&'static str),
    /// Accepted but has no effect. The string is the reason given in the warning.
    Ignored(Rule, &'static str),
}

/// Creates a fully supported attribute.
pub(super) const fn supported(name: &'static str, schema: &'static Schema) -> Attribute {
    Attribute {
        name,
        schema,
        support: Support::Full,
    }
}

pub(super) const fn unsupported(
    name: &'static str,
    schema: &'static Schema,
    hint: &'static str,
) -> Attribute {
    Attribute {
        name,
        schema,
        support: Support::Unsupported(hint),
    }
}

pub(super) const fn ignored(
    name: &'static str,
    schema: &'static Schema,
    reason: &'static str,
) -> Attribute {
    Attribute {
        name,
        schema,
        support: Support::Ignored(Rule::NoEffect, reason),
    }
}

pub(super) const fn windows_only(name: &'static str, schema: &'static Schema) -> Attribute {
    Attribute {
        name,
        schema,
        support: Support::Ignored(Rule::WindowsOnly, "it applies to Windows only"),
    }
}

pub(super) static ANY_INT: Schema = Schema::Int { min: None };
pub(super) static COUNT: Schema = Schema::Int { min: Some(0) };
pub(super) static TEXTS: Schema = Schema::List {
    item: &Schema::Text,
    merge: ListMerge::Append,
};
pub(super) static TEXT_SET: Schema = Schema::List {
    item: &Schema::Text,
    merge: ListMerge::Unique,
};
/// A list of strings, or a single string.
pub(super) static ONE_OR_MORE: Schema = Schema::ShortSyntax(ShortSyntax {
    expand: short::one_or_more,
    long: &TEXT_SET,
});
/// Like [`ONE_OR_MORE`], but a later `PATH:OPTIONS` replaces an earlier one with the same path.
pub(super) static TMPFS_MOUNTS: Schema = Schema::ShortSyntax(ShortSyntax {
    expand: short::one_or_more,
    long: &Schema::List {
        item: &Schema::Text,
        merge: ListMerge::UniqueBy(|item| item.as_str()?.split(':').next().map(str::to_owned)),
    },
});
pub(super) static TEXT_MAP: Schema = Schema::Map(&Schema::Text);
pub(super) static LABELS: Schema = Schema::KeyValues(MissingValue::EmptyString);
pub(super) static VARIABLES: Schema = Schema::KeyValues(MissingValue::Null);

/// The name of a project or a resource.
static NAME: Schema = Schema::ShortSyntax(ShortSyntax {
    expand: short::name,
    long: &Schema::Text,
});

/// `HOST=ADDRESS` items.
pub(super) static HOSTS: Schema = Schema::ShortSyntax(ShortSyntax {
    expand: short::extra_hosts,
    long: &TEXT_SET,
});

/// A list of words, or a command line.
static COMMAND: Schema = Schema::ShortSyntax(ShortSyntax {
    expand: short::command,
    long: &Schema::List {
        item: &Schema::Text,
        merge: ListMerge::Replace,
    },
});

static ULIMITS: Schema = Schema::Map(&Schema::Either(&ANY_INT, &Schema::Object(ULIMIT)));

static ULIMIT: &[Attribute] = &[supported("soft", &ANY_INT), supported("hard", &ANY_INT)];
