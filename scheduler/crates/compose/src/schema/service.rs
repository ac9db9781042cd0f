//! The attributes of a service.

use super::attach::{NETWORKS, PORTS};
use super::build::BUILD;
use super::deploy::DEPLOY;
use super::develop::{DEVELOP, HOOKS, INIT_CONTAINERS};
use super::device::{BLKIO, DEVICES, REQUESTS};
use super::mount::VOLUMES;
use super::{
    ANY_INT, Attribute, COMMAND, COUNT, HOSTS, LABELS, ListMerge, ONE_OR_MORE, Schema, ShortSyntax,
    TEXT_MAP, TEXT_SET, TEXTS, ULIMITS, VARIABLES, supported, unsupported, windows_only,
};
use crate::merge::merge_logging;
use crate::short;

pub(crate) static SERVICE: Schema = Schema::Object(ATTRIBUTES);

pub(crate) static ATTRIBUTES: &[Attribute] = &[
    supported("profiles", &TEXT_SET),
    supported("annotations", &LABELS),
    supported("attach", &Schema::Bool),
    // The consistency check reports `build`, because whether it is an error depends on `image`.
    supported("build", &BUILD),
    supported("develop", &DEVELOP),
    supported("blkio_config", &Schema::Object(BLKIO)),
    supported("cap_add", &TEXT_SET),
    supported("cap_drop", &TEXT_SET),
    supported("cgroup_parent", &Schema::Text),
    supported(
        "cgroup",
        &Schema::OneOf {
            values: &["host", "private"],
            unsupported: &[],
        },
    ),
    windows_only("cpu_count", &COUNT),
    windows_only("cpu_percent", &Schema::Float),
    supported("cpu_period", &MICROSECONDS),
    supported(
        "cpu_quota",
        &Schema::ShortSyntax(ShortSyntax {
            expand: short::microseconds,
            long: &ANY_INT,
        }),
    ),
    supported("cpu_rt_period", &MICROSECONDS),
    supported("cpu_rt_runtime", &MICROSECONDS),
    supported("cpus", &Schema::Float),
    supported("cpuset", &Schema::Text),
    supported("cpu_shares", &COUNT),
    supported("command", &COMMAND),
    supported(
        "configs",
        &Schema::List {
            item: &CONFIG_GRANT,
            merge: ListMerge::UniqueBy(short::grant_target),
        },
    ),
    supported("container_name", &Schema::Text),
    windows_only(
        "credential_spec",
        &Schema::Object(&[
            supported("config", &Schema::Text),
            supported("file", &Schema::Text),
            supported("registry", &Schema::Text),
        ]),
    ),
    supported(
        "depends_on",
        &Schema::ShortSyntax(ShortSyntax {
            expand: short::depends_on,
            long: &Schema::Map(&DEPENDENCY),
        }),
    ),
    supported("deploy", &DEPLOY),
    supported("device_cgroup_rules", &TEXT_SET),
    supported("devices", &DEVICES),
    supported(
        "dns",
        &Schema::ShortSyntax(ShortSyntax {
            expand: short::addresses,
            long: &TEXT_SET,
        }),
    ),
    supported("dns_opt", &ONE_OR_MORE),
    supported(
        "dns_search",
        &Schema::ShortSyntax(ShortSyntax {
            expand: short::search_domains,
            long: &TEXT_SET,
        }),
    ),
    supported("domainname", &Schema::Text),
    supported("entrypoint", &COMMAND),
    unsupported(
        "provider",
        &Schema::Object(&[
            supported("type", &Schema::Text),
            supported("options", &Schema::Map(&ONE_OR_MORE)),
        ]),
        "run the program before `up`, and pass its output with `environment`",
    ),
    supported("environment", &VARIABLES),
    supported(
        "env_file",
        &Schema::ShortSyntax(ShortSyntax {
            expand: short::env_file,
            long: &Schema::List {
                item: &ENV_FILE,
                merge: ListMerge::UniqueBy(short::path),
            },
        }),
    ),
    supported(
        "expose",
        &Schema::List {
            item: &Schema::Text,
            merge: ListMerge::Unique,
        },
    ),
    supported(
        "extends",
        &Schema::ShortSyntax(ShortSyntax {
            expand: short::extends,
            long: &Schema::Object(EXTENDS),
        }),
    ),
    unsupported(
        "external_links",
        &TEXT_SET,
        "connect both services to the same external network",
    ),
    supported("extra_hosts", &HOSTS),
    supported("group_add", &TEXTS),
    supported("gpus", &REQUESTS),
    supported("hostname", &Schema::Text),
    supported("healthcheck", &Schema::Object(HEALTHCHECK)),
    supported("image", &Schema::Text),
    supported("init", &Schema::Bool),
    supported("ipc", &Schema::Text),
    windows_only("isolation", &Schema::Text),
    supported("labels", &LABELS),
    supported(
        "label_file",
        &Schema::ShortSyntax(ShortSyntax {
            expand: short::one_or_more,
            long: &LABEL_FILES,
        }),
    ),
    supported("links", &TEXT_SET),
    supported(
        "logging",
        &Schema::CustomMerge(
            merge_logging,
            &Schema::Object(&[
                supported("driver", &Schema::Text),
                supported("options", &TEXT_MAP),
            ]),
        ),
    ),
    supported("mem_limit", &Schema::Size),
    supported("mem_reservation", &Schema::Size),
    supported("memswap_limit", &Schema::Size),
    supported("mem_swappiness", &Schema::Size),
    supported("mac_address", &Schema::Text),
    unsupported(
        "models",
        &Schema::ShortSyntax(ShortSyntax {
            expand: short::keys,
            long: &Schema::Map(&Schema::Object(&[
                supported("endpoint_var", &Schema::Text),
                supported("model_var", &Schema::Text),
            ])),
        }),
        "run the model as a separate service",
    ),
    supported("network_mode", &Schema::Text),
    supported("networks", &NETWORKS),
    supported("oom_kill_disable", &Schema::Bool),
    supported("oom_score_adj", &ANY_INT),
    supported("pid", &Schema::Text),
    supported("pids_limit", &ANY_INT),
    supported("platform", &Schema::Text),
    supported("ports", &PORTS),
    supported("privileged", &Schema::Bool),
    supported(
        "pull_policy",
        &Schema::ShortSyntax(ShortSyntax {
            expand: short::pull_policy,
            long: &Schema::Text,
        }),
    ),
    supported("pull_refresh_after", &Schema::Duration),
    supported("read_only", &Schema::Bool),
    supported("restart", &Schema::Text),
    // The resolver checks the name: it accepts some names as aliases of our own runtime.
    supported("runtime", &Schema::Text),
    supported("scale", &COUNT),
    supported(
        "secrets",
        &Schema::List {
            item: &SECRET_GRANT,
            merge: ListMerge::UniqueBy(short::grant_target),
        },
    ),
    supported("security_opt", &TEXT_SET),
    supported("shm_size", &Schema::Size),
    supported("stdin_open", &Schema::Bool),
    supported("stop_grace_period", &Schema::Duration),
    supported("stop_signal", &Schema::Text),
    unsupported(
        "storage_opt",
        &TEXT_MAP,
        "overlayfs cannot limit the size of a container's files; use volumes, or `tmpfs` with a size",
    ),
    supported("sysctls", &VARIABLES),
    supported("tmpfs", &super::TMPFS_MOUNTS),
    supported("tty", &Schema::Bool),
    supported("ulimits", &ULIMITS),
    supported("use_api_socket", &Schema::Bool),
    supported("user", &Schema::Text),
    supported(
        "userns_mode",
        &Schema::OneOf {
            values: &["host"],
            unsupported: &[],
        },
    ),
    supported(
        "uts",
        &Schema::OneOf {
            values: &["host"],
            unsupported: &[],
        },
    ),
    supported("volumes", &VOLUMES),
    supported("volumes_from", &TEXT_SET),
    supported("working_dir", &Schema::Text),
    supported("pre_start", &INIT_CONTAINERS),
    supported("post_start", &HOOKS),
    supported("pre_stop", &HOOKS),
];

static LABEL_FILES: Schema = Schema::List {
    item: &Schema::Path,
    merge: ListMerge::Unique,
};

static DEPENDENCY: Schema = Schema::Object(&[
    supported(
        "condition",
        &Schema::OneOf {
            values: &[
                "service_started",
                "service_healthy",
                "service_completed_successfully",
            ],
            unsupported: &[],
        },
    ),
    supported("restart", &Schema::Bool),
    supported("required", &Schema::Bool),
]);

static ENV_FILE: Schema = Schema::Object(&[
    supported("path", &Schema::Path),
    supported("required", &Schema::Bool),
    supported(
        "format",
        &Schema::OneOf {
            values: &["raw"],
            unsupported: &[],
        },
    ),
]);

static EXTENDS: &[Attribute] = &[
    supported("file", &Schema::Path),
    supported("service", &Schema::Text),
];

static HEALTHCHECK: &[Attribute] = &[
    supported(
        "test",
        &Schema::ShortSyntax(ShortSyntax {
            expand: short::health_test,
            long: &Schema::List {
                item: &Schema::Text,
                merge: ListMerge::Replace,
            },
        }),
    ),
    supported("timeout", &Schema::Duration),
    supported("interval", &Schema::Duration),
    supported("retries", &COUNT),
    supported("start_period", &Schema::Duration),
    supported("start_interval", &Schema::Duration),
    supported("disable", &Schema::Bool),
];

static GRANT: &[Attribute] = &[
    supported("source", &Schema::Text),
    supported("target", &Schema::Text),
    supported("uid", &Schema::Text),
    supported("gid", &Schema::Text),
    supported("mode", &Schema::Mode),
];

static SECRET_GRANT: Schema = Schema::ShortSyntax(ShortSyntax {
    expand: short::secret_grant,
    long: &Schema::Object(GRANT),
});
static CONFIG_GRANT: Schema = Schema::ShortSyntax(ShortSyntax {
    expand: short::config_grant,
    long: &Schema::Object(GRANT),
});

/// A number of microseconds, or a duration.
static MICROSECONDS: Schema = Schema::ShortSyntax(ShortSyntax {
    expand: short::microseconds,
    long: &COUNT,
});
