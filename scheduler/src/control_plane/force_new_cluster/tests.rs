use std::sync::Arc;

use wharfie_model::cluster::{CertificateAuthority, Cluster, ClusterSettings, Secret};
use wharfie_model::node::NodeStatus;
use wharfie_model::volume::VolumeSpec;

use super::*;
use crate::control_plane::tests::world::World;
use crate::control_plane::{Command, ControlPlane, Input, Output};
use crate::state::Change;

fn cluster() -> Cluster {
    let secret = || Secret::new("x");
    Cluster {
        id: "c".into(),
        epoch: 3,
        certificate_authority: CertificateAuthority {
            certificate: String::new(),
            private_key: secret(),
            retiring: Vec::new(),
            id: String::new(),
            cross_certificates: Vec::new(),
        },
        worker_token: secret(),
        manager_token: secret(),
        settings: ClusterSettings::default(),
        created: Timestamp::EPOCH,
    }
}

#[test]
fn keeps_the_whole_log_with_a_single_voter() {
    let mut world = World::new();
    let spec = VolumeSpec {
        name: "data".into(),
        ..VolumeSpec::default()
    };
    world.command(Command::CreateVolume { spec }).unwrap();
    let node = crate::control_plane::tests::world::node();
    let mut state = State::default();
    state.cluster = Some(Arc::new(cluster()));
    // Two other voters are lost.
    let mut members = Members::single(raft::raft_id(&node));
    members.voters.extend([1, 2]);
    members.voters.sort_unstable();
    let last = world.log.last().unwrap().term;
    let restored = PersistedState {
        vote: HardState {
            term: last,
            ..HardState::default()
        },
        snapshot: SnapshotMeta {
            members,
            ..SnapshotMeta::default()
        },
        entries: world.log.clone(),
    };
    let (restored, state) = recover(&node, restored, state, world.now).unwrap();
    assert!(
        state.volumes.contains_key("data"),
        "uncommitted entries are kept"
    );
    assert_eq!(state.cluster.as_ref().map(|cluster| cluster.epoch), Some(4));
    let version = state.version;
    assert_eq!(version, world.plane.state().version + 1);
    let mut plane = ControlPlane::start(&node, [9; 32], restored, state).unwrap();
    let mut written = plane.handle(Input::TimerExpired, world.now);
    while let Some(Output::Write(write)) = written.pop() {
        let number = write.number;
        written = plane.handle(Input::Persisted { number }, world.now);
    }
    assert!(plane.is_leader(), "it is the only voter");
}

#[test]
fn turns_other_managers_into_workers() {
    let mut state = State::default();
    let own = NodeId::new("a");
    for name in ["a", "b", "c"] {
        let row = serde_json::json!({
            "id": name, "description": {}, "labels": {}, "availability": "active",
            "status": "ready", "role": if name == "c" { "worker" } else { "manager" },
        });
        let row = Change::SetNode(serde_json::from_value(row).unwrap());
        let batch = Batch {
            base: state.version,
            changes: vec![row],
            ..Batch::default()
        };
        state.apply(&batch).unwrap();
    }
    state.cluster = Some(Arc::new(cluster()));
    let stranger = NodeId::new("x");
    let refused = recover(
        &stranger,
        PersistedState::default(),
        state.clone(),
        Timestamp::EPOCH,
    );
    assert_eq!(
        refused.unwrap_err(),
        RecoverError::UnknownNode { node: stranger }
    );
    let (_, state) = recover(&own, PersistedState::default(), state, Timestamp::EPOCH).unwrap();
    let rows = state
        .nodes
        .values()
        .map(|row| (row.id.as_str(), row.role, row.status));
    let expected = [
        ("a", Role::Manager, NodeStatus::Ready),
        ("b", Role::Worker, NodeStatus::Down),
        ("c", Role::Worker, NodeStatus::Ready),
    ];
    assert_eq!(rows.collect::<Vec<_>>(), expected);
}

#[test]
fn refuses_to_recover_a_standalone_host() {
    let refused = recover(
        &NodeId::new("a"),
        PersistedState::default(),
        State::default(),
        Timestamp::EPOCH,
    );
    assert_eq!(refused.unwrap_err(), RecoverError::NoCluster);
}
