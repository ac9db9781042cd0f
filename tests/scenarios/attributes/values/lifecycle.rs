//! The values that decide when containers start, restart and are replaced.

use super::Look::{Host as OnHost, Inspect};
use super::Outcome::{Refused, Shows};
use super::{Choice, Look, Outcome, PLAIN, run};
use crate::support::Host;

const DIARY: Look = OnHost("cat diary/NAME");

/// A hook's command that records whether it has `CAP_SYS_ADMIN`, which is bit 21.
macro_rules! record_privilege {
    () => {
        "[sh, -c, 'echo $$((0x$$(grep CapEff /proc/self/status | cut -f2) >> 21 & 1)) >/diary/NAME']"
    };
}

const PRIVILEGED: &[(&str, Outcome)] = &[("true", Shows("1")), ("false", Shows("0"))];

pub(super) const STARTS: &[Choice] = &[
    Choice {
        attribute: "depends_on.*.condition",
        yaml: "depends_on: {NAME-other: {condition: VALUE}}\n\
               command: sh -c 'tail -n1 /diary/NAME; touch /diary/NAME-seen'",
        // The dependency stays in the awaited stage until the service has seen it.
        declares: &[(
            "services",
            "command: [sh, -c, 'stage() { echo $$1 >>/diary/NAME; while [ $$1 = VALUE -a ! -e /diary/NAME-seen ]; \
             do sleep 0.2; done; }; stage service_started; sleep 1; stage service_healthy; sleep 1; \
             echo service_completed_successfully >>/diary/NAME']\n\
             healthcheck: {test: grep healthy /diary/NAME, interval: 500ms, start_period: 10m, start_interval: 500ms}",
        )],
        before: "echo service_started >diary/NAME",
        outcomes: &[
            ("service_started", Shows("service_started")),
            ("service_healthy", Shows("service_healthy")),
            (
                "service_completed_successfully",
                Shows("service_completed_successfully"),
            ),
        ],
        ..PLAIN
    },
    Choice {
        attribute: "depends_on.*.required",
        yaml: "depends_on: {NAME-other: {condition: service_completed_successfully, required: VALUE}}\n\
               command: echo runs",
        declares: &[("services", "command: sh -c 'exit 3'")],
        outcomes: &[
            ("true", Refused("exited with code 3")),
            ("false", Shows("runs")),
        ],
        ..PLAIN
    },
    Choice {
        attribute: "healthcheck.disable",
        yaml: "healthcheck: {test: 'true', interval: 1s, disable: VALUE}",
        look: Inspect("/State/Health/Status"),
        outcomes: &[("false", Shows("healthy")), ("true", Shows("nothing"))],
        ..PLAIN
    },
    Choice {
        attribute: "pre_start.per_replica",
        yaml: "scale: 2\npre_start: [{per_replica: VALUE, command: [sh, -c, 'echo ran >>/diary/NAME']}]",
        look: DIARY,
        outcomes: &[("true", Shows("ran ran")), ("false", Shows("ran"))],
        ..PLAIN
    },
    Choice {
        attribute: "pre_start.privileged",
        yaml: concat!(
            "pre_start: [{privileged: VALUE, command: ",
            record_privilege!(),
            "}]"
        ),
        look: DIARY,
        outcomes: PRIVILEGED,
        ..PLAIN
    },
    Choice {
        attribute: "post_start.privileged",
        yaml: concat!(
            "post_start: [{privileged: VALUE, command: ",
            record_privilege!(),
            "}]"
        ),
        look: DIARY,
        outcomes: PRIVILEGED,
        ..PLAIN
    },
];

/// A program whose first run fails once it is told to, whose second run succeeds, and whose third
/// run lasts.
macro_rules! fail_then_succeed {
    () => {
        "command: [sh, -c, 'mkdir /1 && { read _ </diary/NAME; exit 1; }; mkdir /2 || exec sleep 1000000']"
    };
}

const RESTARTS: Choice = Choice {
    before: "mkfifo diary/NAME",
    after: "echo >diary/NAME",
    look: OnHost("wharfie container inspect -f '{{.State.Status}} {{.RestartCount}}' attr-NAME-1"),
    ..PLAIN
};

pub(super) const ENDS: &[Choice] = &[
    Choice {
        attribute: "deploy.restart_policy.condition",
        yaml: concat!(
            "deploy: {restart_policy: {condition: 'VALUE', delay: 100ms}}\n",
            fail_then_succeed!()
        ),
        outcomes: &[
            ("any", Shows("running 2")),
            ("always", Shows("running 2")),
            ("unless-stopped", Shows("running 2")),
            ("on-failure", Shows("exited 1")),
            ("none", Shows("exited 0")),
            ("no", Shows("exited 0")),
        ],
        ..RESTARTS
    },
    Choice {
        attribute: "restart",
        yaml: concat!("restart: 'VALUE'\n", fail_then_succeed!()),
        outcomes: &[
            ("always", Shows("running 2")),
            ("unless-stopped", Shows("running 2")),
            ("on-failure", Shows("exited 1")),
            ("no", Shows("exited 0")),
        ],
        ..RESTARTS
    },
    Choice {
        attribute: "depends_on.*.restart",
        yaml: "depends_on: {NAME-other: {condition: service_started, restart: VALUE}}\n\
               init: true\ncommand: sh -c 'echo start >>/diary/NAME; exec sleep 1000000'",
        declares: &[("services", "")],
        after: "until [ -s diary/NAME ]; do sleep 0.1; done; wharfie restart NAME-other",
        look: DIARY,
        outcomes: &[("true", Shows("start start")), ("false", Shows("start"))],
        ..PLAIN
    },
    Choice {
        attribute: "pre_stop.privileged",
        yaml: concat!(
            "stop_grace_period: 1m\npre_stop: [{privileged: VALUE, command: ",
            record_privilege!(),
            "}]"
        ),
        after: "wharfie stop NAME",
        look: DIARY,
        outcomes: PRIVILEGED,
        ..PLAIN
    },
];

/// A program that records the start and the end of its version. It is healthy once it has recorded
/// its start. Version 0 fails instead.
macro_rules! versioned {
    ($deploy:literal) => {
        concat!(
            "deploy: ", $deploy, "\nstop_grace_period: 1m\n",
            "healthcheck: {test: test -e /up, interval: 1m, start_period: 10m, start_interval: 200ms}\n",
            "command: [sh, -c, 'trap \"echo down-$$0 >>/diary/NAME; exit\" TERM; echo up-$$0 >>/diary/NAME; ",
            "[ $$0 != 0 ] || exit 7; touch /up; sleep 1000000 & wait', '${VERSION:-1}']"
        )
    };
}

pub(super) const UPDATES: &[Choice] = &[
    Choice {
        attribute: "deploy.update_config.order",
        yaml: versioned!("{update_config: {order: VALUE, monitor: 0s}}"),
        after: "wharfie up -d --wait NAME; VERSION=2 wharfie up -d --wait NAME",
        look: DIARY,
        outcomes: &[
            ("stop-first", Shows("up-1 down-1 up-2")),
            ("start-first", Shows("up-1 up-2 down-1")),
        ],
        ..PLAIN
    },
    Choice {
        attribute: "deploy.rollback_config.order",
        yaml: versioned!(
            "{update_config: {order: stop-first, monitor: 0s}, rollback_config: {order: VALUE, monitor: 0s}}"
        ),
        after: "wharfie up -d --wait NAME; VERSION=2 wharfie up -d --wait NAME; wharfie rollback NAME",
        look: OnHost("tail -n +4 diary/NAME"),
        outcomes: &[
            ("stop-first", Shows("down-2 up-1")),
            ("start-first", Shows("up-1 down-2")),
        ],
        ..PLAIN
    },
    Choice {
        attribute: "deploy.update_config.failure_action",
        yaml: versioned!(
            "{replicas: 2, update_config: {failure_action: VALUE, order: stop-first, parallelism: 1, monitor: 0s}}"
        ),
        after: "wharfie up -d --wait NAME; VERSION=0 wharfie up -d --wait NAME || true",
        look: OnHost("tail -n +3 diary/NAME"),
        outcomes: &[
            ("continue", Shows("down-1 up-0 down-1 up-0")),
            ("rollback", Shows("down-1 up-0 up-1")),
            ("pause", Shows("down-1 up-0")),
        ],
        ..PLAIN
    },
];

/// Runs `watch` until the hook has run for a new file.
const WATCH_ONE_CHANGE: &str = "wharfie watch --no-up NAME 2>NAME.log &
until grep -qs 'Watch enabled' NAME.log; do kill -0 $!; sleep 0.1; done
touch NAME/new
until [ -s diary/NAME ]; do kill -0 $!; sleep 0.1; done
kill $!; wait";

pub(super) const WATCH: &[Choice] = &[
    Choice {
        attribute: "develop.watch.exec.privileged",
        yaml: concat!(
            "develop: {watch: [{path: ./NAME, action: sync+exec, target: /app, exec: {privileged: VALUE, command: ",
            record_privilege!(),
            "}}]}"
        ),
        before: "mkdir NAME",
        after: WATCH_ONE_CHANGE,
        look: DIARY,
        outcomes: PRIVILEGED,
        ..PLAIN
    },
    Choice {
        attribute: "develop.watch.initial_sync",
        yaml: "develop: {watch: [{path: ./NAME, action: sync+exec, target: /app, initial_sync: VALUE, \
               exec: {command: [sh, -c, 'test ! -e /app/new || ls /app >/diary/NAME']}}]}",
        before: "mkdir NAME; touch NAME/old",
        after: WATCH_ONE_CHANGE,
        look: DIARY,
        outcomes: &[("true", Shows("new old")), ("false", Shows("new"))],
        ..PLAIN
    },
];

pub(super) const ATTACH: &[Choice] = &[Choice {
    attribute: "attach",
    yaml: "attach: VALUE\ncommand: echo NAME speaks",
    look: OnHost(
        "wharfie up --force-recreate >log 2>&1; grep -q 'NAME speaks' log && echo shown || echo hidden",
    ),
    outcomes: &[("true", Shows("shown")), ("false", Shows("hidden"))],
    ..PLAIN
}];

#[test]
fn each_start_value_takes_effect() {
    let host = Host::new();
    run(&host, STARTS);
    run(&host, ATTACH);
    host.leaves_nothing();
}

#[test]
fn each_restart_value_takes_effect() {
    let host = Host::new();
    run(&host, ENDS);
    host.leaves_nothing();
}

#[test]
fn each_update_value_takes_effect() {
    let host = Host::new();
    run(&host, UPDATES);
    host.leaves_nothing();
}

#[test]
fn each_watch_value_takes_effect() {
    let host = Host::new();
    run(&host, WATCH);
    host.leaves_nothing();
}
