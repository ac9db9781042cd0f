//! The values that only differ on several hosts.

use super::Look::Host as OnHost;
use super::Outcome::Shows;
use super::{Choice, PLAIN, run};
use crate::support::cluster::Cluster;

pub(super) const CHOICES: &[Choice] = &[
    Choice {
        attribute: "deploy.mode",
        // The program succeeds once. A job is then complete, and any other service is restarted.
        yaml: "deploy: {mode: VALUE, restart_policy: {condition: any, delay: 100ms}}\n\
               command: sh -c 'mkdir /ran 2>/dev/null || { echo again; exec sleep 1000000; }'",
        look: OnHost("wharfie ps -a --format '{{.State}}' NAME; wharfie logs --no-log-prefix NAME"),
        outcomes: &[
            ("replicated", Shows("running again")),
            ("global", Shows("running running again again")),
            ("replicated-job", Shows("exited")),
            ("global-job", Shows("exited exited")),
        ],
        ..PLAIN
    },
    Choice {
        attribute: "ports.mode",
        yaml: "command: nc -ll -p 80 -e echo hello\n\
               ports: [{target: 80, published: 'PORT', mode: VALUE}]\n\
               deploy: {placement: {constraints: [node.hostname == node1]}}",
        look: OnHost(
            "for it in 0 1; do
               socat -u TCP:10.77.0.$((it + 1)):PORT,connect-timeout=9 - 2>/dev/null | sed s/hello/node$it/
             done",
        ),
        outcomes: &[("ingress", Shows("node0 node1")), ("host", Shows("node1"))],
        ..PLAIN
    },
];

#[test]
fn each_value_takes_effect_on_two_hosts() {
    let cluster = Cluster::of(1, 1);
    run(cluster.host(0), CHOICES);
}
