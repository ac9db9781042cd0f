//! The schema of `build`.

use super::{
    Attribute, HOSTS, LABELS, ListMerge, Schema, ShortSyntax, TEXT_SET, ULIMITS, VARIABLES,
    ignored, supported, windows_only,
};
use crate::short;
use crate::short::build as short_build;

pub(super) static BUILD: Schema = Schema::ShortSyntax(ShortSyntax {
    expand: short_build::build,
    long: &Schema::Object(ATTRIBUTES),
});

const SECRET_FILE: &str = "the mount options in the Dockerfile take precedence";

static ATTRIBUTES: &[Attribute] = &[
    supported("context", &Schema::Text),
    supported("dockerfile", &Schema::Text),
    supported("dockerfile_inline", &Schema::Text),
    supported("entitlements", &TEXT_SET),
    supported("args", &VARIABLES),
    supported("provenance", &Schema::Text),
    supported("sbom", &Schema::Text),
    supported(
        "ssh",
        &Schema::ShortSyntax(ShortSyntax {
            expand: short_build::ssh,
            long: &TEXT_SET,
        }),
    ),
    supported("labels", &LABELS),
    supported("cache_from", &TEXT_SET),
    supported("cache_to", &TEXT_SET),
    supported("no_cache", &Schema::Bool),
    supported("no_cache_filter", &super::ONE_OR_MORE),
    supported(
        "additional_contexts",
        &Schema::ShortSyntax(ShortSyntax {
            expand: short_build::contexts,
            long: &LABELS,
        }),
    ),
    supported("pull", &Schema::Bool),
    supported("extra_hosts", &HOSTS),
    windows_only("isolation", &Schema::Text),
    supported("network", &Schema::Text),
    supported("target", &Schema::Text),
    supported("secrets", &BUILD_SECRETS),
    supported("shm_size", &Schema::Size),
    supported("tags", &TEXT_SET),
    supported("ulimits", &ULIMITS),
    supported("platforms", &TEXT_SET),
    supported("privileged", &Schema::Bool),
];

/// Like a service's secret grant, but without a default target: the Dockerfile chooses it.
static BUILD_SECRET_GRANT: Schema = Schema::ShortSyntax(ShortSyntax {
    expand: short::config_grant,
    long: &Schema::Object(&[
        supported("source", &Schema::Text),
        supported("target", &Schema::Text),
        ignored("uid", &Schema::Text, SECRET_FILE),
        ignored("gid", &Schema::Text, SECRET_FILE),
        ignored("mode", &Schema::Mode, SECRET_FILE),
    ]),
});

static BUILD_SECRETS: Schema = Schema::List {
    item: &BUILD_SECRET_GRANT,
    merge: ListMerge::UniqueBy(short::grant_target),
};
