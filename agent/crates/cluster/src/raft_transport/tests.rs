//! A manager that receives a raft stream over loopback.

use std::net::SocketAddr;

use scheduler::control_plane::Command;
use tokio_util::sync::CancellationToken;
use wharfie_model::cluster::{Cluster, ClusterSettings};
use wharfie_model::node::{NodeDescription, Role};
use wharfie_model::time::Timestamp;

use super::*;
use crate::identity::tests::{ca, identity};
use crate::identity::{Identity, new_secret};
use crate::manager::{self, ManagerConfig, StartMode};
use crate::peer::{Admission, PeerService, Peers, bind, serve};

/// Starts manager `n1` with a state that has manager `n2` at this address.
async fn manager_that_knows(
    peer: &Identity,
    address: SocketAddr,
    dir: &std::path::Path,
) -> ManagerHandle {
    let node = NodeId::new("n1");
    let manager = manager::start(ManagerConfig {
        dir: dir.to_owned(),
        node: node.clone(),
        key: wharfie_sys::encryption::NodeKey::for_tests(),
        removed_stacks: Default::default(),
        start_mode: StartMode::NewCluster,
        transport: None,
    })
    .unwrap();
    let register = Command::RegisterNode {
        node: node.clone(),
        description: NodeDescription::default(),
    };
    let init = Command::InitCluster {
        cluster: Box::new(Cluster {
            id: "c1".into(),
            epoch: 0,
            certificate_authority: ca(),
            worker_token: new_secret(),
            manager_token: new_secret(),
            settings: ClusterSettings::default(),
            created: Timestamp::EPOCH,
        }),
        node,
        address: SocketAddr::from(([127, 0, 0, 1], 1)),
        public_key: String::new(),
    };
    let join = Command::JoinNode {
        node: peer.node().clone(),
        description: NodeDescription::default(),
        role: Role::Manager,
        address,
        public_key: peer.certificate.public_key.clone(),
        availability: Default::default(),
    };
    for command in [register, init, join] {
        manager.command(command).await.unwrap();
    }
    manager
}

/// A manager that was killed may start with a state from before its leader moved. It gets a newer
/// state only after it has responded to the leader.
#[tokio::test]
async fn a_stream_tells_the_receiver_where_its_sender_is_now() {
    let [old, new] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 9], port)));
    let ca = ca();
    let mut credentials = identity(&ca, "n2", Role::Manager).credentials;
    credentials.advertise = new;
    let sender = Identity::new(credentials).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let manager = manager_that_knows(&sender, old, dir.path()).await;

    let address_book = Arc::new(AddressBook::default());
    let own = Arc::new(identity(&ca, "n1", Role::Manager));
    let listener = bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
    let receiver = PeerAddress::manager(own.node().clone(), listener.local_addr().unwrap());
    let service = PeerService {
        router: raft_routes(Router::new(), own.node(), &manager, &address_book),
        identities: watch::channel(Some(own)).1,
        admission: Admission::Manager {
            state_rx: manager.states(),
            raft_status_rx: manager.raft_status(),
        },
    };
    let shutdown = CancellationToken::new();
    tasks::spawn(serve(listener, service, shutdown.clone()));

    let row = manager.state().nodes.get(sender.node()).cloned().unwrap();
    assert_eq!(address_book.address_of(&row), Some(old));
    let peers = Peers::new(watch::channel(Some(Arc::new(sender))).1);
    peers.upgrade(&receiver, "/peer/raft").await.unwrap();
    assert_eq!(address_book.address_of(&row), Some(new));
    shutdown.cancel();
}
