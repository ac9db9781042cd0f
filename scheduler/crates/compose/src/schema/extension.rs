//! The settings of `x-wharfie`, by the place where it is written.
//!
//! The checks accept only the keys that these tables list, and [`json_schema`](crate::json_schema) describes them to
//! editors. The values are parsed in [`resolve`](crate::resolve), because their rules depend on each other.

use super::{Attribute, COUNT, ListMerge, ONE_OR_MORE, Schema, ShortSyntax, TEXT_MAP, supported};
use crate::short;

/// A place in a Compose file that can have `x-wharfie`.
pub(crate) struct Place {
    /// The first part of the paths in `json_schema/compose.txt`.
    pub(crate) name: &'static str,
    pub(crate) path: &'static [Step],
    pub(crate) settings: &'static [Attribute],
}

/// A step on the way from the top of a file to a [`Place`].
#[derive(Clone, Copy)]
pub(crate) enum Step {
    Key(&'static str),
    AnyKey,
    AnyItem,
}

/// Every other mapping has only the [`COMMON`] settings.
pub(crate) static PLACES: &[Place] = {
    use Step::{AnyItem, AnyKey, Key};
    &[
        place("file", &[], FILE),
        place("service", &[Key("services"), AnyKey], SERVICE),
        place(
            "port",
            &[Key("services"), AnyKey, Key("ports"), AnyItem],
            PORT,
        ),
        place(
            "mount",
            &[Key("services"), AnyKey, Key("volumes"), AnyItem],
            MOUNT,
        ),
        place("volume", &[Key("volumes"), AnyKey], VOLUME),
        place("network", &[Key("networks"), AnyKey], COMMON),
        place("secret", &[Key("secrets"), AnyKey], SECRET),
        place("config", &[Key("configs"), AnyKey], COMMON),
    ]
};

const fn place(name: &'static str, path: &'static [Step], settings: &'static [Attribute]) -> Place {
    Place {
        name,
        path,
        settings,
    }
}

/// Returns the keys of a table.
pub(crate) fn names(settings: &[Attribute]) -> Vec<&'static str> {
    settings.iter().map(|setting| setting.name).collect()
}

/// Returns the key if the table lists it.
pub(crate) fn declared(settings: &[Attribute], key: &str) -> Option<&'static str> {
    let mut names = settings.iter().map(|setting| setting.name);
    names.find(|name| *name == key)
}

static POSITIVE: Schema = Schema::Int { min: Some(1) };

const fn one_of(values: &'static [&'static str]) -> Schema {
    Schema::OneOf {
        values,
        unsupported: &[],
    }
}

/// A shell command, or a list of arguments.
static COMMAND: Schema = Schema::ShortSyntax(ShortSyntax {
    expand: short::one_or_more,
    long: &Schema::List {
        item: &Schema::Text,
        merge: ListMerge::Replace,
    },
});

pub(crate) static COMMON: &[Attribute] = &[supported("allow", &ONE_OR_MORE)];

static FILE: &[Attribute] = &[
    supported("allow", &ONE_OR_MORE),
    supported("context", &Schema::Text),
];

pub(crate) static SERVICE: &[Attribute] = &[
    supported("allow", &ONE_OR_MORE),
    supported("autoscale", &Schema::Object(AUTOSCALE)),
    supported("backup", &Schema::Object(BACKUP_HOOKS)),
    supported("canary", &Schema::Either(&COUNT, &Schema::Object(CANARY))),
    supported("ingress", &ROUTES),
    supported("max_unavailable", &POSITIVE),
    supported("min_healthy", &Schema::Duration),
    supported("on_node_loss", &one_of(&["wait", "replace", "restore"])),
    supported("prefer_local", &Schema::Bool),
    supported("restart_unhealthy", &Schema::Bool),
    supported("source_ranges", &ONE_OR_MORE),
    supported("start_timeout", &Schema::Duration),
    supported("progress_deadline", &Schema::Duration),
    supported("drain_timeout", &Schema::Duration),
    supported("queue_timeout", &Schema::Duration),
    supported("follow", &Schema::Duration),
    supported("schedule", &Schema::Text),
    supported("timezone", &Schema::Text),
    supported("overlap", &one_of(&["skip", "queue", "replace"])),
    supported("missed", &one_of(&["run", "skip"])),
];

static PORT: &[Attribute] = &[
    supported("allow", &ONE_OR_MORE),
    supported("source_ranges", &ONE_OR_MORE),
];

static MOUNT: &[Attribute] = &[
    supported("allow", &ONE_OR_MORE),
    supported("backup", &Schema::Object(BACKUP)),
    supported("shared", &Schema::Bool),
];

static VOLUME: &[Attribute] = &[
    supported("allow", &ONE_OR_MORE),
    supported("backup", &Schema::Object(BACKUP)),
    supported("shared", &Schema::Bool),
    supported("snapshot", &one_of(&["before-update"])),
];

pub(crate) static SECRET: &[Attribute] = &[
    supported("allow", &ONE_OR_MORE),
    supported("command", &COMMAND),
];

pub(crate) static AUTOSCALE: &[Attribute] = &[
    supported("min", &COUNT),
    supported("max", &POSITIVE),
    supported("cpu", &Schema::Text),
    supported("requests", &POSITIVE),
    supported("scale_down_after", &Schema::Duration),
    supported("wake_timeout", &Schema::Duration),
];

pub(crate) static BACKUP_HOOKS: &[Attribute] =
    &[supported("before", &COMMAND), supported("after", &COMMAND)];

pub(crate) static BACKUP: &[Attribute] = &[
    supported("every", &Schema::Duration),
    supported("keep", &Schema::Object(RETENTION)),
    supported("verify", &Schema::Duration),
    supported("max_pause", &Schema::Duration),
];

pub(crate) static RETENTION: &[Attribute] = &[
    supported("last", &POSITIVE),
    supported("hourly", &POSITIVE),
    supported("daily", &POSITIVE),
    supported("weekly", &POSITIVE),
    supported("monthly", &POSITIVE),
    supported("yearly", &POSITIVE),
];

pub(crate) static CANARY: &[Attribute] = &[
    supported("replicas", &COUNT),
    supported("promote_after", &Schema::Duration),
    supported("traffic", &ONE_OR_MORE),
    supported("max_error_rate", &Schema::Text),
    supported("max_latency", &Schema::Duration),
    supported("header", &Schema::Text),
    supported("cookie", &Schema::Text),
];

static ROUTES: Schema = Schema::ShortSyntax(ShortSyntax {
    expand: short::one_or_more,
    long: &Schema::List {
        item: &Schema::Either(&Schema::Text, &Schema::Object(ROUTE)),
        merge: ListMerge::Append,
    },
});

pub(crate) static ROUTE: &[Attribute] = &[
    supported("host", &Schema::Text),
    supported("path", &Schema::Text),
    supported("port", &POSITIVE),
    supported("protocol", &one_of(&["http", "h2c", "grpc"])),
    supported(
        "tls",
        &Schema::Either(&TLS_MODE, &Schema::Object(TLS_SECRETS)),
    ),
    supported("basic_auth", &Schema::Text),
    supported("compress", &Schema::Bool),
    supported(
        "forward_auth",
        &Schema::Either(&Schema::Text, &Schema::Object(FORWARD_AUTH)),
    ),
    supported("headers", &TEXT_MAP),
    supported(
        "hsts",
        &Schema::Either(&Schema::Text, &Schema::Object(HSTS)),
    ),
    supported(
        "maintenance",
        &Schema::Either(&Schema::Bool, &Schema::Object(MAINTENANCE)),
    ),
    supported("max_body_size", &Schema::Size),
    supported(
        "rate_limit",
        &Schema::Either(&Schema::Text, &Schema::Object(RATE_LIMIT)),
    ),
    supported(
        "redirect",
        &Schema::Either(&Schema::Text, &Schema::Object(REDIRECT)),
    ),
    supported("source_ranges", &ONE_OR_MORE),
    supported(
        "sticky",
        &Schema::Either(&Schema::Bool, &Schema::Object(STICKY)),
    ),
    supported("strip_prefix", &Schema::Text),
];

static TLS_MODE: Schema = one_of(&["acme", "dns-01", "internal", "off", "passthrough"]);

static TLS_SECRETS: &[Attribute] = &[
    supported("certificate", &Schema::Text),
    supported("key", &Schema::Text),
];

// The first setting of each of these rules can also be written in place of the mapping.

pub(crate) static FORWARD_AUTH: &[Attribute] = &[
    supported("url", &Schema::Text),
    supported("headers", &ONE_OR_MORE),
];

pub(crate) static HSTS: &[Attribute] = &[
    supported("max_age", &Schema::Text),
    supported("include_subdomains", &Schema::Bool),
    supported("preload", &Schema::Bool),
];

pub(crate) static MAINTENANCE: &[Attribute] = &[
    supported("page", &Schema::Text),
    supported("except", &ONE_OR_MORE),
];

pub(crate) static RATE_LIMIT: &[Attribute] = &[
    supported("rate", &Schema::Text),
    supported("burst", &POSITIVE),
];

pub(crate) static REDIRECT: &[Attribute] = &[
    supported("url", &Schema::Text),
    supported("status", &POSITIVE),
];

pub(crate) static STICKY: &[Attribute] = &[supported("cookie", &Schema::Text)];
