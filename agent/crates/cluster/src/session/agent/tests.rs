//! A node and a manager of one process, as on a standalone host.

use std::path::Path;

use scheduler::control_plane::Command;
use wharfie_model::node::Role;
use wharfie_model::task::DesiredState;
use wharfie_node::plan::shorthand;

use super::*;
use crate::identity::tests::{ca, identity};
use crate::manager;
use crate::manager::{ManagerConfig, ManagerHandle, StartMode};

/// Longer than any step takes, even on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

fn node() -> NodeId {
    NodeId::new("n1")
}

async fn manager(dir: &Path) -> ManagerHandle {
    let manager = manager::start(ManagerConfig {
        dir: dir.to_owned(),
        node: node(),
        key: wharfie_sys::encryption::NodeKey::for_tests(),
        removed_stacks: Default::default(),
        start_mode: StartMode::NewCluster,
        transport: None,
    })
    .unwrap();
    let register = Command::RegisterNode {
        node: node(),
        description: NodeDescription::default(),
    };
    manager.command(register).await.unwrap();
    manager
}

fn dispatcher_of(manager: ManagerHandle) -> Dispatcher {
    Dispatcher::new(manager, Arc::default(), Peers::new(watch::channel(None).1))
}

fn hello(description: NodeDescription) -> Hello {
    Hello {
        node: node(),
        description,
        address: None,
        epoch: 0,
        generation: 0,
        process: 1,
        is_clone: false,
    }
}

/// The other ends of an agent's channels.
struct Ends {
    assignment_rx: watch::Receiver<Arc<Assignment>>,
    manager_link_rx: watch::Receiver<ManagerLink>,
    report_tx: mpsc::Sender<SessionReport>,
}

fn config(local_dispatcher: Option<Dispatcher>) -> (Ends, SessionConfig) {
    let (assignment_tx, assignment_rx) = watch::channel(Arc::default());
    let (manager_link_tx, manager_link_rx) = watch::channel(ManagerLink::Reconnecting);
    let (report_tx, report_rx) = mpsc::channel(8);
    let ends = Ends {
        assignment_rx,
        manager_link_rx,
        report_tx,
    };
    let config = SessionConfig {
        node: node(),
        description_rx: watch::channel(NodeDescription::default()).1,
        managers: Vec::new(),
        announced_managers_rx: watch::channel(Vec::new()).1,
        identities: watch::channel(None).1,
        peers: Peers::new(watch::channel(None).1),
        local_dispatcher,
        last_accepted: (0, 0),
        assignment_tx,
        manager_link_tx,
        balancers_applied_tx: watch::channel((0, 0)).0,
        report_rx,
    };
    (ends, config)
}

fn start(local_dispatcher: Option<Dispatcher>) -> Ends {
    let (ends, config) = config(local_dispatcher);
    tokio::spawn(run(config));
    ends
}

/// Returns an agent in its first session, with assignment 1.5 on disk.
fn connected_agent() -> (Ends, AgentSession) {
    let (ends, mut config) = config(None);
    config.last_accepted = (1, 5);
    let agent = AgentSession {
        search: LeaderSearch::default(),
        session: 1,
        process: 1,
        link_lost_at: Instant::now(),
        config,
    };
    (ends, agent)
}

/// Returns a session without heartbeats whose Hello had this description.
fn open_session(description: NodeDescription) -> (OpenSession, Connection<ToNode, FromNode>) {
    let (connection, other_end) = connection::in_process();
    let open = OpenSession {
        connection,
        welcome: Welcome {
            heartbeat_millis: 0,
            suspect_after_millis: 1000,
        },
        peer: None,
        description,
    };
    (open, other_end)
}

impl Ends {
    async fn wait_for_link(&mut self, expected: ManagerLink) {
        let reached = self.manager_link_rx.wait_for(|link| *link == expected);
        timeout(TIMEOUT, reached).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_standalone_node_has_a_session_with_its_own_manager() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let mut ends = start(Some(dispatcher_of(manager.clone())));
    ends.wait_for_link(ManagerLink::Connected { session: 1 })
        .await;
    let assigned = (ends.assignment_rx).wait_for(|assignment| assignment.generation > 0);
    timeout(TIMEOUT, assigned).await.unwrap().unwrap();

    // The first report is for another session and is dropped; the second one is sent.
    let version = manager.state().version;
    for session in [7, 1] {
        let report = Report::default();
        let report = SessionReport { session, report };
        ends.report_tx.send(report).await.unwrap();
    }
    assert!(manager.state().version >= version);
}

#[tokio::test]
async fn the_link_is_lost_after_a_while_without_any_manager() {
    let mut ends = start(None);
    assert_eq!(*ends.manager_link_rx.borrow(), ManagerLink::Reconnecting);
    ends.wait_for_link(ManagerLink::Lost).await;
}

#[tokio::test]
async fn a_new_session_closes_the_previous_one() {
    let dir = tempfile::tempdir().unwrap();
    let dispatcher = dispatcher_of(manager(dir.path()).await);
    let connect = async |node: NodeId| {
        let (connection, other_end) = connection::in_process();
        tokio::spawn(dispatcher.clone().serve(node, other_end));
        handshake(connection, hello(NodeDescription::default()), None).await
    };
    let HandshakeResult::Welcome(mut first) = connect(node()).await else {
        panic!("no session");
    };
    let HandshakeResult::Welcome(_second) = connect(node()).await else {
        panic!("no session");
    };
    let closed = async { while first.connection.frame_rx.recv().await.is_some() {} };
    timeout(TIMEOUT, closed).await.unwrap();

    let refused = connect(NodeId::new("n2")).await;
    assert!(matches!(refused, HandshakeResult::Refused(_)));
}

#[tokio::test]
async fn a_session_restores_its_description_after_a_late_command_of_an_older_one() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let described = |cpu_millis: u64| NodeDescription {
        cpu_millis,
        ..NodeDescription::default()
    };
    let (connection, other_end) = connection::in_process();
    let dispatcher = dispatcher_of(manager.clone());
    tokio::spawn(dispatcher.serve(node(), other_end));
    let HandshakeResult::Welcome(_open) = handshake(connection, hello(described(8)), None).await
    else {
        panic!("no session");
    };
    let mut states = manager.states();
    let mut is_restored = async || {
        let restored = states.wait_for(|state| state.nodes[&node()].description == described(8));
        timeout(TIMEOUT, restored).await.unwrap().unwrap();
    };
    is_restored().await;
    let late = Command::RegisterNode {
        node: node(),
        description: described(4),
    };
    manager.command(late).await.unwrap();
    is_restored().await;
}

#[tokio::test]
async fn a_session_ends_if_the_certificate_was_renewed_during_the_handshake() {
    let ca = ca();
    let identity = Arc::new(identity(&ca, "n1", Role::Worker));
    for (announced, ends) in [("", true), (identity.ca.as_str(), false)] {
        let (_ends, mut agent) = connected_agent();
        agent.config.identities = watch::channel(Some(identity.clone())).1;
        let (open, _other_end) = open_session(NodeDescription {
            ca: announced.to_owned(),
            ..NodeDescription::default()
        });
        let session = timeout(Duration::from_millis(500), agent.run_session(open)).await;
        assert_eq!(session.is_ok(), ends, "announced `{announced}`");
    }
}

#[tokio::test]
async fn accepts_only_newer_assignments() {
    let (ends, mut agent) = connected_agent();
    let mut assign = |epoch, generation| {
        let task = shorthand::task("web:1", DesiredState::Running);
        agent.accept(Arc::new(Assignment {
            epoch,
            generation,
            tasks: vec![Arc::new(task)],
            ..Assignment::default()
        }));
        ends.assignment_rx.borrow().number()
    };
    assert_eq!(assign(1, 4), (0, 0));
    assert_eq!(assign(0, 9), (0, 0));
    // The assignment on disk is confirmed.
    assert_eq!(assign(1, 5), (1, 5));
    assert_eq!(assign(1, 7), (1, 7));
    assert_eq!(assign(1, 6), (1, 7));
    assert_eq!(assign(2, 1), (2, 1));
}

#[tokio::test]
async fn a_session_ends_when_the_description_of_the_node_changes() {
    let (_ends, mut agent) = connected_agent();
    let (description_tx, description_rx) = watch::channel(NodeDescription::default());
    agent.config.description_rx = description_rx;
    let (open, _other_end) = open_session(NodeDescription::default());
    // A VPN has come up.
    let routes = vec!["172.16.0.0/12".parse().unwrap()];
    let changed = async {
        tokio::task::yield_now().await;
        description_tx.send_modify(|description| description.host_routes = routes);
        std::future::pending::<()>().await
    };
    let session = async {
        tokio::select! {
            () = agent.run_session(open) => {}
            () = changed => {}
        }
    };
    timeout(TIMEOUT, session).await.unwrap();
}
