use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Instant;

use regex::Regex;
use scheduler::state::{Batch, Change};

use super::*;
use crate::monitoring::host_usage::HostUsage;
use scheduler::state::testing::draw;
use wharfie_model::service::{Service, ServiceMode, ServiceSpec};
use wharfie_network::ContainerTraffic;
use wharfie_runtime::Usage;

/// Puts the drawn containers on node `a`, each into a service of the stack `shop` with two replicas.
fn state(shorthand: &str) -> State {
    let drawn = draw(shorthand);
    let node = |id: &str| {
        let row = serde_json::json!({
            "id": id, "role": "manager", "status": "ready", "labels": {}, "availability": "active",
            "description": { "hostname": format!("host-{id}") },
        });
        Change::SetNode(Arc::new(serde_json::from_value(row).unwrap()))
    };
    let services = drawn.services.values().map(|service| {
        let spec = ServiceSpec {
            mode: ServiceMode::Replicated { replicas: 2 },
            ..ServiceSpec::clone(&service.spec)
        };
        Change::SetService(Arc::new(Service {
            stack: Some("shop".to_owned()),
            spec: Arc::new(spec),
            ..Service::clone(service)
        }))
    });
    let tasks = drawn.tasks.values().map(|task| {
        Change::SetTask(Arc::new(Task {
            node: Some(NodeId::new("a")),
            restarts: 3,
            ..Task::clone(task)
        }))
    });
    let changes = [node("a"), node("b")].into_iter();
    let batch = Batch {
        changes: changes.chain(services).chain(tasks).collect(),
        ..Batch::default()
    };
    let mut state = State::default();
    state.apply(&batch).unwrap();
    scheduler::state::testing::with_slots(state)
}

/// Returns the leader's page with every possible metric.
fn page(shorthand: &str) -> String {
    let state = Arc::new(state(shorthand));
    let running = (state.tasks.values()).filter(|task| task.status.state == TaskState::Running);
    let samples = running.map(|task| {
        let sample = ContainerSample {
            task: task.clone(),
            service: state.service_of(task).unwrap().clone(),
            usage: Usage {
                cpu_nanos: 1_500_000_000,
                memory: 4096,
                ..Usage::default()
            },
            traffic: Some(ContainerTraffic {
                received: 10,
                sent: 20,
            }),
        };
        (task.container.clone(), sample)
    });
    let sample = Sample {
        at: Timestamp::EPOCH,
        taken: Instant::now(),
        host: HostUsage::default(),
        containers: samples.collect(),
    };
    let facts = Facts {
        node: &NodeId::new("a"),
        state,
        sample: Arc::new(sample),
        raft: Some(RaftFacts {
            status: Arc::new(RaftStatus {
                is_leader: true,
                ..RaftStatus::default()
            }),
            progress: RaftProgress {
                committed: 7,
                lag: BTreeMap::from([(raft_id(&NodeId::new("b")), 2)]),
            },
        }),
        queries: Some(Queries::default()),
        requests: vec![ServiceRequests::default()],
        images: ImageFacts { count: 1, bytes: 2 },
        volumes: BTreeMap::from([("data".to_owned(), 5)]),
        process: ProcessUsage::default(),
        process_started_at: Timestamp::EPOCH,
        disk: DiskUsage::default(),
    };
    write(&facts, TextFormat::Prometheus)
}

#[track_caller]
fn has_lines(page: &str, lines: &[&str]) {
    for line in lines {
        assert!(page.lines().any(|other| other == *line), "{line}\n{page}");
    }
}

#[test]
fn a_container_has_state_and_resource_usage_metrics() {
    let page = page("web running health=healthy\njob failed exit=1");
    let web = r#"{container="web",stack="shop",service="web"}"#;
    let job = r#"{container="job",stack="shop",service="job"}"#;
    has_lines(
        &page,
        &[
            &format!("wharfie_container_running{web} 1"),
            &format!("wharfie_container_healthy{web} 1"),
            &format!("wharfie_container_restarts_total{web} 3"),
            &format!("wharfie_container_cpu_seconds_total{web} 1.5"),
            &format!("wharfie_container_memory_bytes{web} 4096"),
            &format!("wharfie_container_network_sent_bytes_total{web} 20"),
            &format!("wharfie_container_running{job} 0"),
            r#"wharfie_service_replicas_wanted{stack="shop",service="web"} 2"#,
            r#"wharfie_service_replicas_running{stack="shop",service="web"} 1"#,
            r#"wharfie_service_replicas_running{stack="shop",service="job"} 0"#,
            r#"wharfie_raft_peer_lag_entries{node="host-b"} 2"#,
            r#"wharfie_node_down{node="host-a"} 0"#,
        ],
    );
    assert!(!page.contains(&format!("wharfie_container_healthy{job}")));
}

/// Prometheus refuses a page with two samples of one series.
#[test]
fn containers_with_the_same_name_are_one_series() {
    let page = page("old running name=web\nnew ready name=web\nlast failed name=web");
    let running = page.matches("wharfie_container_running{container=\"web\"");
    assert_eq!(running.count(), 1, "{page}");
    has_lines(
        &page,
        &[r#"wharfie_container_running{container="web",stack="shop",service="old"} 1"#],
    );
}

fn text_of(path: &str) -> String {
    let root = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."));
    std::fs::read_to_string(root.join(path)).unwrap()
}

/// Returns the types of all metrics, keyed by name.
fn served() -> BTreeMap<String, String> {
    let page = page("web running health=healthy");
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let pairs = types.map(|line| line.split_once(' ').unwrap());
    pairs
        .map(|(name, kind)| (name.to_owned(), kind.to_owned()))
        .collect()
}

#[test]
fn every_metric_is_documented() {
    let text = text_of("docs/how-to/monitoring.md");
    let rows = text.lines().filter_map(|line| line.strip_prefix("| `"));
    let documented: BTreeMap<String, String> = rows
        .filter_map(|row| {
            let (name, rest) = row.split_once('`')?;
            let is_metric = name.starts_with("wharfie_") || name.starts_with("process_");
            let kind = rest.split('|').nth(1)?.trim();
            is_metric.then(|| (name.to_owned(), kind.to_owned()))
        })
        .collect();
    assert_eq!(documented, served());
}

#[test]
fn the_example_uses_only_metrics_that_exist() {
    let served = served();
    let name = Regex::new(r"\b(wharfie|process)_[a-z_]+\b").unwrap();
    let mut used = BTreeSet::new();
    for file in ["alerts.yaml", "dashboard.json"] {
        let text = text_of(&format!("examples/monitoring/{file}"));
        used.extend(name.find_iter(&text).map(|found| found.as_str().to_owned()));
    }
    assert!(used.len() > 20, "{used:?}");
    let is_served = |name: &&String| {
        let of_histogram = ["_bucket", "_sum", "_count"]
            .into_iter()
            .filter_map(|suffix| name.strip_suffix(suffix))
            .any(|name| served.get(name).is_some_and(|kind| kind == "histogram"));
        served.contains_key(*name) || of_histogram
    };
    let unknown: Vec<&String> = used.iter().filter(|name| !is_served(name)).collect();
    assert_eq!(unknown, Vec::<&String>::new());
}
