use wharfie_api_types::x::audit::Attempt;

use super::*;

fn open(root: &Path) -> Arc<AuditLog> {
    let recorder = Recorder::default();
    AuditLog::open(root, NodeId::new("own"), "own".to_owned(), recorder)
}

fn attempt(target: &str, status: u16) -> Attempt {
    let attempt = Attempt::new("root", "socket", "stack.deploy");
    attempt.on(target).answered(status)
}

fn entry(node: &str, sequence: u64, attempt: Attempt) -> AuditEntry {
    AuditEntry {
        time: Timestamp::EPOCH,
        node: node.to_owned(),
        node_id: NodeId::new(node),
        sequence,
        attempt,
    }
}

/// Returns the targets of all entries, stream by stream.
async fn targets(log: &Arc<AuditLog>) -> Vec<String> {
    let ends = log.ends().borrow().clone();
    let mut entries = Vec::new();
    for (stream, end) in ends.iter() {
        entries.extend(log.read(stream, 0, end).await.unwrap());
    }
    entries.into_iter().map(|it| it.attempt.target).collect()
}

#[tokio::test]
async fn entries_wait_for_the_disk_and_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("audit");
    let log = open(&root);
    fs::write(&root, "not a directory").unwrap();
    for target in ["a", "b"] {
        log.recorder().record(attempt(target, 200));
        assert!(log.flush().await.is_err());
    }
    fs::remove_file(&root).unwrap();
    log.flush().await.unwrap();

    let log = open(&root);
    log.recorder().record(attempt("c", 200));
    log.flush().await.unwrap();
    assert_eq!(targets(&log).await, ["a", "b", "c"]);
}

#[tokio::test]
async fn an_entry_that_arrives_twice_is_stored_once() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    let numbered = |n: u64| entry("../other", n, attempt(&n.to_string(), 200));
    log.merge(&[1, 2, 2].map(numbered)).unwrap();
    log.merge(&[1, 2, 3].map(numbered)).unwrap();
    assert_eq!(targets(&open(directory.path())).await, ["1", "2", "3"]);
}

#[tokio::test]
async fn refusals_are_bounded_and_displace_no_change() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    log.merge(&[entry("other", 1, attempt("change", 200))])
        .unwrap();
    let refusal = |n| entry("other", n, attempt(&"x".repeat(1000), 403));
    log.merge(&(2..5000).map(refusal).collect::<Vec<_>>())
        .unwrap();
    let targets = targets(&log).await;
    assert_eq!(targets[0], "change");
    assert!((1500..2500).contains(&targets.len()), "{}", targets.len());
}

#[tokio::test]
async fn only_the_latest_former_nodes_are_kept() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    for n in 1..=35 {
        let node = format!("{n:02}");
        log.merge(&[entry(&node, n, attempt(&node, 200))]).unwrap();
    }
    log.prune(|node| node.as_str() == "01").unwrap();
    assert_eq!(targets(&log).await[..2], ["01", "04"]);
    assert_eq!(targets(&open(directory.path())).await.len(), 33);
}
