use std::net::SocketAddr;

use wharfie_model::id::NodeId;
use wharfie_sys::encryption::NodeKey;

use super::*;

fn assignment(generation: u64) -> Assignment {
    let address: SocketAddr = "10.0.0.1:2377".parse().unwrap();
    Assignment {
        generation,
        managers: vec![(NodeId::new("n1"), address)],
        secrets: [("key".to_owned(), b"open sesame".to_vec())].into(),
        ..Assignment::default()
    }
}

fn store(directory: &Path) -> AssignmentStore {
    let encryptor = NodeKey::for_tests().encryptor("assignment").unwrap();
    AssignmentStore::open(directory, Arc::new(encryptor)).unwrap()
}

#[test]
fn reads_what_was_written_last() {
    let directory = tempfile::tempdir().unwrap();
    let first = store(directory.path());
    assert_eq!(first.read().unwrap(), LastKnown::default());
    first.write(&assignment(1)).unwrap();
    first.write(&assignment(2)).unwrap();
    let tally = RestartCount {
        restarts: 3,
        failures: 2,
    };
    let restarts = OfflineRestarts::from([(TaskId::new("t1"), tally)]);
    first.write_offline_restarts(&restarts).unwrap();
    let read = store(directory.path()).read().unwrap();
    assert_eq!(read.assignment, Some(Arc::new(assignment(2))));
    assert_eq!(read.offline_restarts, restarts);
}

#[test]
fn the_assignment_file_is_encrypted_and_readable_by_root_only() {
    use std::os::unix::fs::PermissionsExt as _;
    let directory = tempfile::tempdir().unwrap();
    store(directory.path()).write(&assignment(1)).unwrap();
    let path = directory.path().join(ASSIGNMENT_FILE);
    let bytes = fs::read(&path).unwrap();
    let text = String::from_utf8_lossy(&bytes).into_owned();
    assert!(!text.contains("sesame") && !text.contains("115,101,115"));
    assert_eq!(
        fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o600
    );
}

#[track_caller]
fn check_damage(change: impl Fn(&mut Vec<u8>), expected: &str) {
    let directory = tempfile::tempdir().unwrap();
    let store = store(directory.path());
    store.write(&assignment(1)).unwrap();
    let path = directory.path().join(ASSIGNMENT_FILE);
    let mut bytes = fs::read(&path).unwrap();
    change(&mut bytes);
    fs::write(&path, bytes).unwrap();
    let error = store.read().unwrap_err().to_string();
    assert!(error.ends_with(expected), "{error}");
}

#[test]
fn refuses_a_damaged_assignment() {
    check_damage(|bytes| bytes.truncate(10), "it is truncated");
    check_damage(
        |bytes| bytes.truncate(bytes.len() - 1),
        "its checksum is wrong",
    );
    check_damage(
        |bytes| *bytes.last_mut().unwrap() ^= 1,
        "its checksum is wrong",
    );
    check_damage(
        |bytes| bytes[11] = b'7',
        "it was written by another version of wharfie",
    );
}

#[tokio::test]
async fn forwards_an_assignment_once_it_is_stored() {
    let directory = tempfile::tempdir().unwrap();
    let store = store(directory.path());
    let (assignment_tx, assignment_rx) = watch::channel(Arc::default());
    let mut stored_rx = store_assignments(store.clone(), None, assignment_rx).from_manager_rx;
    assignment_tx.send_replace(Arc::new(assignment(7)));
    let stored = stored_rx.wait_for(|assignment| assignment.generation == 7);
    stored.await.unwrap();
    assert_eq!(store.read().unwrap().assignment.unwrap().generation, 7);

    // Without a cluster the manager's log is enough.
    let standalone = Assignment {
        managers: Vec::new(),
        ..assignment(8)
    };
    assignment_tx.send_replace(Arc::new(standalone));
    let stored = stored_rx.wait_for(|assignment| assignment.generation == 8);
    stored.await.unwrap();
    assert_eq!(store.read().unwrap().assignment.unwrap().generation, 7);
}

#[tokio::test]
async fn retries_a_failed_write_without_a_new_assignment() {
    let directory = tempfile::tempdir().unwrap();
    let store = store(directory.path());
    let obstacle = directory.path().join(ASSIGNMENT_FILE);
    fs::create_dir(&obstacle).unwrap();
    let (_assignment_tx, assignment_rx) = watch::channel(Arc::new(assignment(7)));
    let mut stored_rx = store_assignments(store.clone(), None, assignment_rx).from_manager_rx;
    stored_rx.changed().await.unwrap();
    assert!(store.read().is_err());

    fs::remove_dir(obstacle).unwrap();
    let stored = async {
        while store.read().unwrap().assignment.is_none() {
            tokio::time::sleep(RETRY_INTERVAL / 10).await;
        }
    };
    timeout(30 * RETRY_INTERVAL, stored).await.unwrap();
}
