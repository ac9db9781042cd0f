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

#[tokio::test]
async fn a_token_displaces_only_its_own_entries_and_the_log_says_so() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    let by = |user: &str, status| Attempt::new(user, "web", "stack.deploy").answered(status);
    for user in ["root", "token other"] {
        log.recorder().record(by(user, 200).on(user));
    }
    for _ in 0..4 {
        let large = (0..12).fold(by("token ci", 200), |it, key| {
            it.with(&key.to_string(), "x".repeat(256))
        });
        (0..800).for_each(|_| log.recorder().record(large.clone()));
        log.flush().await.unwrap();
    }
    log.flush().await.unwrap();

    let log = open(directory.path());
    let targets = targets(&log).await;
    assert!(targets.contains(&"root".to_owned()) && targets.contains(&"token other".to_owned()));
    assert!(targets.len() < 1000, "{}", targets.len());
    let flooded = StreamId::of(&entry("own", 0, by("token ci", 200)));
    let last = log
        .read(&flooded, 0, u64::MAX)
        .await
        .unwrap()
        .pop()
        .unwrap();
    assert_eq!(last.attempt.action, "audit.dropped");
}

#[test]
fn a_worker_cannot_open_any_number_of_streams() {
    let directory = tempfile::tempdir().unwrap();
    let by = |n: u64| entry("worker", n, Attempt::new(format!("token {n}"), "web", "a"));
    let mut entries = Vec::from_iter((1..100).map(by));
    open(directory.path()).limit_shares(&NodeId::new("worker"), &mut entries);
    assert_eq!(entries.len(), MAX_SHARES_OF_WORKER);
}
