//! Checks that commands report a removal that a node cannot finish, instead of waiting forever.

use super::data::SLEEP;
use crate::support::cluster::{Cluster, secs};

#[test]
fn a_failing_removal_is_reported_and_its_name_is_reused_only_afterwards() {
    let cluster = Cluster::of(1, 1);
    let (manager, worker) = (cluster.host(0), cluster.host(1));
    let file = format!(
        "services:
  db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data'], deploy: {{placement: {{constraints: [node.role==worker]}}}}}}
volumes: {{data: }}
"
    );
    manager.compose("app", &file, "up -d").succeeds();
    manager.exec("app", "db", "touch /data/stuck").succeeds();
    manager.wharfie("-p app down").succeeds();
    manager
        .wharfie("container run --name job --network none busybox:1.35 touch /stuck")
        .succeeds();
    let set_attribute = |change: &str| {
        for host in [manager, worker] {
            let data = host.path("data");
            host.shell(&format!(
                "chattr {change} $(find {} -name stuck)",
                data.display()
            ))
            .succeeds();
        }
    };

    set_attribute("+i");
    let create = "volume create --label age=new app_data";
    let outcomes =
        ["container rm job", "volume rm app_data", create].map(|line| manager.wharfie(line));
    set_attribute("-i");
    for outcome in outcomes {
        outcome.fails_with(1).says("Operation not permitted");
    }

    cluster.within(secs(90), "the removals have ended", || {
        let (created, left) = (manager.wharfie(create), manager.wharfie("container ls -aq"));
        (created.code == 0 && left.stdout.is_empty())
            .then_some(())
            .ok_or(created.stderr)
    });
    manager.wharfie("volume inspect app_data").says("\"new\"");
    manager.wharfie("volume rm app_data").succeeds();
}
