//! The schemas of `develop` and of the container lifecycle hooks: `pre_start`, `post_start` and
//! `pre_stop`.

use super::{Attribute, COMMAND, ListMerge, Schema, ShortSyntax, VARIABLES, supported};
use crate::short;

pub(super) static DEVELOP: Schema = Schema::Object(&[supported(
    "watch",
    &Schema::List {
        item: &Schema::Object(WATCH),
        merge: ListMerge::Append,
    },
)]);

static WATCH: &[Attribute] = &[
    supported("path", &Schema::Path),
    supported(
        "action",
        &Schema::OneOf {
            values: &["rebuild", "sync", "restart", "sync+restart", "sync+exec"],
            unsupported: &[],
        },
    ),
    supported("target", &Schema::Text),
    supported("exec", &HOOK),
    supported("include", &PATTERNS),
    supported("ignore", &PATTERNS),
    supported("initial_sync", &Schema::Bool),
];

/// An ordered list of patterns: a later pattern may negate an earlier one.
static PATTERNS: Schema = Schema::ShortSyntax(ShortSyntax {
    expand: short::one_or_more,
    long: &super::TEXTS,
});

pub(super) static HOOKS: Schema = Schema::List {
    item: &HOOK,
    merge: ListMerge::Append,
};

static HOOK: Schema = Schema::Object(&[
    supported("command", &COMMAND),
    supported("user", &Schema::Text),
    supported("privileged", &Schema::Bool),
    supported("working_dir", &Schema::Text),
    supported("environment", &VARIABLES),
]);

pub(super) static INIT_CONTAINERS: Schema = Schema::List {
    item: &Schema::Object(&[
        supported("command", &COMMAND),
        supported("image", &Schema::Text),
        supported("user", &Schema::Text),
        supported("privileged", &Schema::Bool),
        supported("working_dir", &Schema::Text),
        supported("environment", &VARIABLES),
        supported("per_replica", &Schema::Bool),
    ]),
    merge: ListMerge::Append,
};
