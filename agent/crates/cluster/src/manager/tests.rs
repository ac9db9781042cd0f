use std::path::Path;

use bytes::Bytes;
use scheduler::control_plane::Reply;
use scheduler::control_plane::command::DeployOptions;
use wharfie_model::node::NodeDescription;
use wharfie_model::service::ServiceSpec;
use wharfie_model::stack::Stack;
use wharfie_model::task::{TaskState, TaskStatus};
use wharfie_model::volume::VolumeSpec;

use super::*;

fn config(dir: &Path) -> ManagerConfig {
    ManagerConfig {
        dir: dir.to_owned(),
        node: node(),
        key: NodeKey::for_tests(),
        removed_stacks: Default::default(),
        start_mode: StartMode::NewCluster,
        transport: None,
    }
}

/// Restarts the manager after waiting for the previous manager's lock, which is released shortly
/// after its last handle is dropped.
async fn restart(dir: &Path) -> ManagerHandle {
    // A minute.
    for _ in 0..30_000 {
        match start(config(dir)) {
            Err(ManagerError::Locked { .. }) => tokio::time::sleep(Duration::from_millis(2)).await,
            other => return other.unwrap(),
        }
    }
    panic!("the manager before is still running");
}

fn node() -> NodeId {
    NodeId::new("n1")
}

fn volume(name: String) -> Command {
    Command::CreateVolume {
        spec: VolumeSpec {
            name,
            ..VolumeSpec::default()
        },
    }
}

fn register() -> Command {
    Command::RegisterNode {
        node: node(),
        description: NodeDescription::default(),
    }
}

#[tokio::test]
async fn a_confirmed_command_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let manager = start(config(dir.path())).unwrap();
    manager.command(register()).await.unwrap();
    for number in 0..20 {
        let answer = manager.command(volume(format!("v{number}"))).await.unwrap();
        let state = manager.state();
        assert!(state.version >= answer.revision);
        assert!(
            state.volumes.contains_key(&format!("v{number}")),
            "a client reads its own writes"
        );
    }
    let before = manager.state();
    drop(manager);
    let manager = restart(dir.path()).await;
    manager.command(register()).await.unwrap();
    assert!(*manager.state() == *before, "the state is the same");
}

#[tokio::test]
async fn refuses_a_directory_that_another_manager_uses() {
    let dir = tempfile::tempdir().unwrap();
    let _manager = start(config(dir.path())).unwrap();
    assert!(matches!(
        start(config(dir.path())),
        Err(ManagerError::Locked { .. })
    ));
}

#[tokio::test]
async fn a_long_log_becomes_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let manager = start(config(dir.path())).unwrap();
    manager.command(register()).await.unwrap();
    // Each command is its own batch, because the next one is sent only after the reply.
    for number in 0..2100 {
        manager
            .command(volume(format!("v{}", number % 10)))
            .await
            .unwrap();
        let name = format!("v{}", number % 10);
        manager
            .command(Command::RemoveVolume { name })
            .await
            .unwrap();
    }
    let before = manager.state();
    drop(manager);
    let manager = restart(dir.path()).await;
    manager.command(register()).await.unwrap();
    assert!(*manager.state() == *before);
    assert!(dir.path().join("snapshot").exists());
    let log = std::fs::metadata(dir.path().join("wal")).unwrap().len();
    assert!(log < 2_000_000, "{log} bytes");
}

fn stack(services: u32) -> Stack {
    let mut stack = Stack {
        name: "shop".into(),
        ..Stack::default()
    };
    for number in 0..services {
        let name = format!("s{number}");
        let spec = ServiceSpec {
            name: name.clone(),
            ..ServiceSpec::default()
        };
        stack.services.insert(name, spec);
    }
    stack
}

/// Reports every assigned task as running, in one report each, all at once.
async fn report_all_running(manager: &ManagerHandle) -> usize {
    let assignments = manager.published_assignments().borrow().clone();
    let assignment = assignments.assignment(&node()).unwrap();
    for task in &assignment.tasks {
        let now = Timestamp::from_nanos(1);
        let status = TaskStatus {
            started_at: Some(now),
            ..TaskStatus::new(TaskState::Running, now, "")
        };
        let report = Report {
            tasks: vec![(task.id.clone(), status)],
            ..Report::default()
        };
        manager.report(node(), report).await;
    }
    assignment.tasks.len()
}

/// Runs on one thread, so that the number of batches does not depend on disk speed.
#[tokio::test]
async fn many_reports_become_few_batches() {
    let dir = tempfile::tempdir().unwrap();
    let manager = start(config(dir.path())).unwrap();
    manager.command(register()).await.unwrap();
    let deploy = Command::Deploy {
        stack: stack(200),
        options: DeployOptions::default(),
    };
    let answer = manager.command(deploy).await.unwrap();
    assert!(matches!(answer.reply, Reply::Deployed { changed, .. } if changed.len() == 200));
    assert_eq!(report_all_running(&manager).await, 200);
    let mut states = manager.states();
    let all = states.wait_for(|state| {
        state
            .tasks
            .values()
            .all(|task| task.status.state == TaskState::Running)
    });
    let state = all.await.unwrap().clone();
    assert!(
        state.version - answer.revision < 60,
        "{} batches",
        state.version - answer.revision
    );
}

#[tokio::test]
async fn an_installed_snapshot_survives_a_restart_and_voids_the_log_before_it() {
    use super::disk::{Disk, DiskEvent};
    use scheduler::raft::{Entry, EntryKind, HardState, Members, SnapshotMeta, Write};

    let dir = tempfile::tempdir().unwrap();
    let config = ManagerConfig {
        start_mode: StartMode::Join,
        ..config(dir.path())
    };
    let (event_tx, mut event_rx) = mpsc::unbounded_channel();
    let (disk, persisted, _) = Disk::open(&config, event_tx).unwrap();
    assert!(
        persisted.snapshot.members.is_empty(),
        "the leader has not sent the members yet"
    );
    let entry = |index, term| Entry {
        index,
        term,
        kind: EntryKind::Batch,
        data: Bytes::from_static(b"x"),
    };
    let vote = HardState {
        term: 5,
        candidate: 0,
        commit: 40,
    };
    let meta = SnapshotMeta {
        index: 40,
        term: 4,
        members: Members {
            voters: vec![1, 2],
            learners: vec![7],
            ..Members::default()
        },
    };
    // Entries beyond the snapshot that were not committed.
    let write = |number, entries: Vec<Entry>| Write {
        number,
        vote: Some(vote),
        entries: entries.into(),
    };
    disk.write(write(1, vec![entry(41, 2), entry(42, 2)]));
    while !matches!(
        event_rx.recv().await,
        Some(DiskEvent::Written { number: 1 })
    ) {}
    let old_log = std::fs::read(dir.path().join("wal"));
    let mut state = State::default();
    state.version = 9;
    disk.install_snapshot(meta.clone(), Box::new(state));
    disk.write(write(2, vec![entry(41, 5)]));
    drop(disk);
    while !matches!(
        event_rx.recv().await,
        Some(DiskEvent::Written { number: 2 })
    ) {}
    while event_rx.recv().await.is_some() {}
    let (event_tx, mut event_rx) = mpsc::unbounded_channel();
    let (disk, persisted, state) = Disk::open(&config, event_tx).unwrap();
    assert_eq!((persisted.vote, &persisted.snapshot), (vote, &meta));
    assert_eq!(persisted.entries, [entry(41, 5)]);
    assert_eq!(state.version, 9);
    drop(disk);
    while event_rx.recv().await.is_some() {}

    // A power cut between the snapshot and the new log.
    std::fs::write(dir.path().join("wal"), old_log.unwrap()).unwrap();
    let (event_tx, _event_rx) = mpsc::unbounded_channel();
    let (_disk, persisted, _) = Disk::open(&config, event_tx).unwrap();
    assert_eq!(persisted.snapshot, meta);
    assert_eq!(persisted.entries, []);
}

#[tokio::test]
async fn a_standalone_host_with_another_id_finds_its_old_one_in_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let manager = start(config(dir.path())).unwrap();
    manager.command(register()).await.unwrap();
    drop(manager);
    let other = ManagerConfig {
        node: NodeId::new("another"),
        start_mode: StartMode::Standalone,
        ..config(dir.path())
    };
    let refused = loop {
        match start(other.clone()) {
            Err(ManagerError::Locked { .. }) => tokio::time::sleep(Duration::from_millis(2)).await,
            other => break other.map(drop),
        }
    };
    assert!(
        matches!(&refused, Err(ManagerError::OtherNode { node: owner }) if *owner == node()),
        "{refused:?}"
    );
}

#[tokio::test]
async fn a_lost_or_damaged_log_is_replaced_by_the_copy_of_the_state() {
    let data = tempfile::tempdir().unwrap();
    let config = ManagerConfig {
        dir: data.path().join("manager"),
        start_mode: StartMode::Standalone,
        ..config(data.path())
    };
    let start = async || {
        for _ in 0..30_000 {
            match start(config.clone()) {
                Err(ManagerError::Locked { .. }) => {
                    tokio::time::sleep(Duration::from_millis(2)).await
                }
                other => return other.unwrap(),
            }
        }
        panic!("the manager before is still running");
    };
    let manager = start().await;
    manager.command(register()).await.unwrap();
    manager.command(volume("v".into())).await.unwrap();
    drop(manager);
    let copy = data.path().join("manager.copy");
    let is_complete = || {
        let read = snapshot::read(&copy, &config.key).unwrap();
        read.is_some_and(|(_, state)| state.volumes.contains_key("v"))
    };
    while !is_complete() {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    for damage in ["wal", "snapshot", "all"] {
        match damage {
            "all" => std::fs::remove_dir_all(&config.dir).unwrap(),
            name => std::fs::write(config.dir.join(name), [7; 400]).unwrap(),
        }
        let manager = start().await;
        assert!(manager.state().volumes.contains_key("v"), "{damage}");
        // The manager accepts commands as before.
        manager.command(volume(damage.into())).await.unwrap();
        drop(manager);
        // The manager writes the copy once more on shutdown.
        let has_last = || {
            let read = snapshot::read(&copy, &config.key).unwrap();
            read.is_some_and(|(_, state)| state.volumes.contains_key(damage))
        };
        while !has_last() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}
