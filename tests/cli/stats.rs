//! `stats --since` against a fake node.

use insta::assert_snapshot;
use wharfie_api_types::x::history::{
    ContainerSeries, HistoryAnswer, NodeHistory, NodeSeries, Point,
};

use super::TestProject;
use super::fake_node::FakeNode;

#[test]
fn historical_stats_have_a_row_per_container_and_name_unresponsive_nodes() {
    let project = TestProject::with("name: shop\nservices: {web: {image: img}}\n");
    // Ten minutes ago, in steps of 25 seconds.
    let since = 1_766_278_390;
    let point = |step: u64, cpu: u64| Point(since + 25 * step, [cpu, 0, 0, 0, 0, 0].into());
    let series = |name: &str, total: [u64; 6], highest: u64, points: Vec<Point>| ContainerSeries {
        name: format!("shop-{name}-1"),
        stack: "shop".to_owned(),
        service: name.to_owned(),
        total: total.into(),
        highest_cpu_millis: highest,
        points,
    };
    let history = |containers: Vec<ContainerSeries>, silent_nodes: Vec<String>| {
        let points = Vec::new();
        let nodes = vec![NodeHistory {
            name: "here".to_owned(),
            cpu_millis: 4000,
            memory: 1,
            series: NodeSeries { points, containers },
        }];
        serde_json::to_string(&HistoryAnswer {
            step: 25,
            nodes,
            silent_nodes,
        })
        .unwrap()
    };
    let containers = vec![
        series("db", [0, 1 << 20, 0, 0, 0, 0], 0, vec![point(1, 0)]),
        series(
            "web",
            [250, 64 << 20, 1500, 20, 0, 4100],
            1500,
            vec![point(2, 10), point(5, 1000), point(6, 500)],
        ),
    ];
    let answer = history(containers, Vec::new());
    let alone = history(Vec::new(), vec!["there".to_owned()]);
    let node = FakeNode::start(
        &project.socket(),
        vec![("GET /x/history", vec![answer.clone(), answer, alone])],
    );
    let at = format!("--since {since}");
    assert_snapshot!(project.run(&format!("stats {at} web db")), @"
    NAME         CPU %     CPU MAX   MEM MAX   NET I/O       BLOCK I/O    CPU OVER TIME
    shop-db-1    0.00%     0.00%     1MiB      0B / 0B       0B / 0B      ▁
    shop-web-1   25.00%    150.00%   64MiB     1.5kB / 20B   0B / 4.1kB    ▁  █▄
    ");
    assert_snapshot!(
        project.run(&format!("stats {at} --format {{{{.Name}}}}:{{{{.CPUMax}}}}")),
        @"
    shop-db-1:0.00%
    shop-web-1:150.00%
    "
    );
    assert_snapshot!(project.run(&format!("stats {at}")), @r#"
    --- stderr
    warning: node there is not responding: the history of its containers is missing
    error: no container of project "shop" has usage history for that period
    hint: Nodes keep 24 hours of history and take a sample every 15 seconds. A container that has run for less time may have no samples.
    --- exit 1
    "#);
    let request = &node.requests()[0];
    assert!(request.contains("service=web&service=db"), "{request}");
}
