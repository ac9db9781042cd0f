//! The top level of a Compose file.

use super::{
    Attribute, ListMerge, NAME, Schema, ShortSyntax, Support, resource, service, supported,
};
use crate::lint::Rule;
use crate::short;

/// A Compose file.
pub(crate) static FILE: Schema = Schema::Object(&[
    obsolete("version"),
    supported("name", &NAME),
    supported("include", &INCLUDES),
    supported("services", &Schema::Map(&service::SERVICE)),
    supported("networks", &Schema::Map(&resource::NETWORK)),
    supported("volumes", &Schema::Map(&resource::VOLUME)),
    supported("secrets", &Schema::Map(&resource::SECRET)),
    supported("configs", &Schema::Map(&resource::CONFIG)),
    // A model is an error only if a service uses it.
    supported("models", &Schema::Map(&resource::MODEL)),
]);

static INCLUDES: Schema = Schema::List {
    item: &Schema::ShortSyntax(ShortSyntax {
        expand: short::include,
        long: &Schema::Object(&[
            supported(
                "path",
                &Schema::ShortSyntax(ShortSyntax {
                    expand: short::one_or_more,
                    long: &PATHS,
                }),
            ),
            supported("project_directory", &Schema::Path),
            supported(
                "env_file",
                &Schema::ShortSyntax(ShortSyntax {
                    expand: short::one_or_more,
                    long: &PATHS,
                }),
            ),
        ]),
    }),
    merge: ListMerge::Append,
};

static PATHS: Schema = Schema::List {
    item: &Schema::Path,
    merge: ListMerge::Append,
};

const fn obsolete(name: &'static str) -> Attribute {
    Attribute {
        name,
        schema: &Schema::Text,
        support: Support::Ignored(Rule::ObsoleteVersion, "the attribute is obsolete"),
    }
}
