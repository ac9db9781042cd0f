//! The values that decide where an image comes from.

use super::Look::Host as OnHost;
use super::Outcome::{Refused, Shows};
use super::{Choice, PLAIN, run};
use crate::registry::Registry;
use crate::support::Host;

/// Gives the name `127.0.0.1:5000/NAME` to one image in the registry, and to another on the node.
/// Only the one in the registry has `/remote/marker`.
const TWO_IMAGES: &str = "wharfie image tag remote:1 127.0.0.1:5000/NAME
wharfie image push 127.0.0.1:5000/NAME
wharfie image tag busybox:1.35 127.0.0.1:5000/NAME";

pub(super) const PULLS: &[Choice] = &[
    Choice {
        attribute: "pull_policy",
        yaml: "image: 127.0.0.1:5000/NAME\npull_policy: VALUE\n\
               command: sh -c 'cat /remote/marker 2>/dev/null || echo local'",
        before: TWO_IMAGES,
        outcomes: &[
            ("always", Shows("remote")),
            ("missing", Shows("local")),
            ("if_not_present", Shows("local")),
            ("never", Shows("local")),
        ],
        ..PLAIN
    },
    Choice {
        attribute: "build.pull",
        yaml: "image: NAME\nbuild: {dockerfile_inline: FROM 127.0.0.1:5000/NAME, pull: VALUE}\n\
               command: sh -c 'cat /remote/marker 2>/dev/null || echo local'",
        before: TWO_IMAGES,
        outcomes: &[("true", Shows("remote")), ("false", Shows("local"))],
        ..PLAIN
    },
];

pub(super) const BUILDS: &[Choice] = &[
    Choice {
        attribute: "build.no_cache",
        yaml: r#"image: NAME
build: {dockerfile_inline: "FROM busybox:1.35\nRUN echo NAME $$((6 * 7))", no_cache: VALUE}"#,
        look: OnHost(
            "wharfie build NAME >log 2>&1; grep -q 'NAME 42' log && echo rerun || echo cached",
        ),
        outcomes: &[("true", Shows("rerun")), ("false", Shows("cached"))],
        ..PLAIN
    },
    Choice {
        attribute: "build.privileged",
        yaml: r#"image: NAME
build: {dockerfile_inline: "FROM busybox:1.35\nRUN --security=insecure mount -t tmpfs none /tmp && echo allowed >/result", privileged: VALUE}
command: cat /result"#,
        outcomes: &[
            ("true", Shows("allowed")),
            ("false", Refused("security.insecure")),
        ],
        ..PLAIN
    },
];

#[test]
fn each_build_value_takes_effect() {
    let host = Host::new();
    run(&host, BUILDS);
    host.leaves_nothing();
}

#[test]
fn each_pull_value_takes_effect() {
    let host = Host::new();
    let _registry = Registry::serve(&host, "http://127.0.0.1:5000", "", "", "");
    host.import_with("remote:1", &[("remote/marker", "0:0 644", "remote")]);
    run(&host, PULLS);
    host.leaves_nothing();
}
