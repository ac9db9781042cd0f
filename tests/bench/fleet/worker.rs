//! Simulated workers. Each joins with a token, and has the real session and node loop; only its host does nothing.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use futures::StreamExt as _;
use futures::future::BoxFuture;
use hyper::Response;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use wharfie_api::proxy;
use wharfie_api_types::x::cluster::JoinRequest;
use wharfie_cluster::peer::{Admission, RequiredRole, Router};
use wharfie_cluster::session::{self, SessionConfig};
use wharfie_cluster::{Membership, MembershipConfig, manager};
use wharfie_model::assignment::Assignment;
use wharfie_model::id::{ContainerId, NodeId, TaskId};
use wharfie_model::node::{Availability, Node, NodeDescription, NodeStatus, Role};
use wharfie_model::run::Exit;
use wharfie_node::assignment_store::LastKnown;
use wharfie_node::host::{Done, Hooks, Host, HostEvent, Observed, Op, OpError};
use wharfie_node::{ManagerLink, NodeChannels};
use wharfie_sys::body::Body;
use wharfie_sys::clock::{Clock, wall_time};
use wharfie_sys::encryption::NodeKey;

use crate::support::cluster::Cluster;

/// The workers' addresses: the switch, which is the managers' gateway, has them all.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 78, 0, 1);
/// A manager allows only a few unauthenticated connections per address.
const PARALLEL_JOINS: usize = 4;

pub(crate) struct Fleet {
    /// The runtime, whose threads are in the switch's network namespace.
    runtime: Runtime,
    directory: TempDir,
    request: JoinRequest,
    workers: usize,
    /// The total number of sessions ever opened.
    sessions: Arc<AtomicUsize>,
}

impl Fleet {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let switch = cluster.switch();
        switch
            .shell("ip route add local 10.78.0.0/16 dev lo")
            .succeeds();
        let token = cluster
            .host(0)
            .wharfie("cluster join-token -q worker")
            .succeeds()
            .stdout;
        Self {
            runtime: switch.inside(|| Runtime::new().unwrap()),
            // The workers' disks are not what is being measured.
            directory: tempfile::tempdir_in("/dev/shm").unwrap(),
            request: JoinRequest {
                token: token.trim().to_owned(),
                managers: vec![cluster.address(0)],
                ..JoinRequest::default()
            },
            workers: 0,
            sessions: Arc::default(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.workers
    }

    pub(crate) fn lost_sessions(&self) -> usize {
        self.sessions.load(Ordering::Relaxed) - self.workers
    }

    /// Returns when each new worker has a session.
    pub(crate) fn grow_to(&mut self, workers: usize) {
        let starts = (self.workers..workers).map(|number| {
            let data_root = self.directory.path().join(number.to_string());
            let start = start(
                number,
                data_root,
                self.request.clone(),
                self.sessions.clone(),
            );
            self.runtime.spawn(start)
        });
        let all = futures::stream::iter(starts).buffer_unordered(PARALLEL_JOINS);
        self.runtime
            .block_on(all.for_each(async |started| started.unwrap()));
        self.workers = workers;
    }
}

async fn start(
    number: usize,
    data_root: PathBuf,
    request: JoinRequest,
    sessions: Arc<AtomicUsize>,
) {
    let description = NodeDescription {
        hostname: format!("worker{number}"),
        architecture: std::env::consts::ARCH.to_owned(),
        os: "linux".to_owned(),
        cpu_millis: 8_000,
        memory: 32 << 30,
        ..NodeDescription::default()
    };
    let membership = join(number, data_root, request, &description).await;
    let (assignment_tx, assignment_rx) = watch::channel(Arc::default());
    let router = Router::new().route(
        proxy::PREFIX,
        RequiredRole::Manager,
        Arc::new(|_, request| respond(request.uri().path())),
    );
    (membership
        .serve(Admission::Worker(assignment_rx.clone()), router)
        .await)
        .unwrap();
    let (manager_link_tx, manager_link_rx) = watch::channel(ManagerLink::Reconnecting);
    let (balancers_applied_tx, balancers_applied_rx) = watch::channel((0, 0));
    let (report_tx, report_rx) = mpsc::channel(64);
    let (description_tx, description_rx) = watch::channel(description);
    tokio::spawn(session::agent::run(SessionConfig {
        node: membership.node().clone(),
        description_rx,
        managers: membership.managers(),
        announced_managers_rx: membership.announced_managers(),
        identities: membership.identities(),
        peers: membership.peers().clone(),
        local_dispatcher: None,
        last_accepted: (0, 0),
        assignment_tx,
        manager_link_tx,
        balancers_applied_tx,
        report_rx,
    }));
    let (host, host_event_rx) = IdleHost::new();
    let channels = NodeChannels {
        assignment_rx,
        manager_link_rx: manager_link_rx.clone(),
        balancers_applied_rx,
        host_event_rx,
        report_tx,
        offline_restart_tx: watch::Sender::default(),
        status_tx: watch::Sender::default(),
        operation_error_tx: watch::Sender::default(),
        host_shutdown: Default::default(),
        shutdown: CancellationToken::new(),
    };
    tokio::spawn(wharfie_node::run(
        host,
        Clock::start(),
        LastKnown::default(),
        channels,
    ));
    let is_connected = |link: &ManagerLink| matches!(link, ManagerLink::Connected { .. });
    let mut link_rx = manager_link_rx;
    link_rx.wait_for(is_connected).await.unwrap();
    sessions.fetch_add(1, Ordering::Relaxed);
    tokio::spawn(async move {
        let _held = (membership, description_tx);
        while link_rx.changed().await.is_ok() {
            sessions.fetch_add(
                is_connected(&link_rx.borrow_and_update()).into(),
                Ordering::Relaxed,
            );
        }
    });
}

/// Has every image at once, and no activity. While `up` waits, its manager asks the stack's nodes for their pulls and errors,
/// and that response stays open.
fn respond(path: &str) -> BoxFuture<'static, Response<Body>> {
    let body = match path.trim_start_matches(proxy::PREFIX) {
        "x/host/images/prefetch" => Body::from("null"),
        "x/host/containers" => Body::from("{}"),
        "x/host/images/pulls" => Body::from("[]"),
        path if path.starts_with("x/host/stacks/") => {
            let line = futures::stream::iter([Ok::<_, std::io::Error>("{}\n")]);
            Body::from_stream(line.chain(futures::stream::pending()))
        }
        path => panic!("a simulated worker cannot answer {path}"),
    };
    Box::pin(async { Response::new(body) })
}

/// Returns the membership as the node's process has it after its restart.
async fn join(
    number: usize,
    data_root: PathBuf,
    request: JoinRequest,
    description: &NodeDescription,
) -> Arc<Membership> {
    std::fs::create_dir(&data_root).unwrap();
    let key = NodeKey::open(&data_root, |_| true).unwrap();
    let id = NodeId::new(format!("{number:032x}"));
    let config = MembershipConfig {
        data_root,
        ..MembershipConfig::default()
    };
    let open = || Membership::open(&config, id.clone(), description.clone(), &key).unwrap();
    let row = Node {
        id: id.clone(),
        description: description.clone(),
        labels: Default::default(),
        availability: Availability::Active,
        role: Role::Worker,
        status: NodeStatus::Ready,
        status_reason: String::new(),
        status_since: wall_time(),
        created_at: wall_time(),
        address: None,
        public_key: Default::default(),
        conflict: None,
        down_after_millis: None,
        unreachable_peers: Default::default(),
        health: Default::default(),
    };
    let without_containers = manager::worker::start(
        row,
        watch::channel(Arc::default()).1,
        watch::channel(Arc::default()).1,
    );
    let address = Ipv4Addr::from(FIRST_ADDRESS.to_bits() + number as u32).to_string();
    let request = JoinRequest {
        listen: Some(address.clone()),
        advertise: Some(address),
        ..request
    };
    open().join(&without_containers, &request).await.unwrap();
    open()
}

/// A host on which every operation succeeds immediately, and a container exits on its first signal.
struct IdleHost {
    running: Mutex<HashMap<ContainerId, TaskId>>,
    event_tx: mpsc::Sender<HostEvent>,
}

impl IdleHost {
    fn new() -> (Arc<Self>, mpsc::Receiver<HostEvent>) {
        let (event_tx, event_rx) = mpsc::channel(1024);
        let host = Self {
            running: Mutex::default(),
            event_tx,
        };
        (Arc::new(host), event_rx)
    }

    async fn end(&self, container: &ContainerId) {
        let Some(task) = self.running.lock().unwrap().remove(container) else {
            return;
        };
        let exit = Exit {
            code: 0,
            oom_killed: false,
            started_at: Some(wall_time()),
            finished_at: wall_time(),
            error: None,
            error_code: None,
        };
        let container = container.clone();
        let _ = self
            .event_tx
            .send(HostEvent::Ended {
                container,
                task,
                exit,
            })
            .await;
    }
}

impl Host for IdleHost {
    async fn observe(&self) -> Result<Observed, OpError> {
        Ok(Observed::default())
    }

    async fn execute(&self, op: &Op) -> Result<Done, OpError> {
        Ok(match op {
            Op::Prepare(run) => Done::Prepared {
                image_id: run.task.spec.image.clone(),
                anonymous_volumes: false,
                anonymous_mounts: None,
                borrowed_volumes: None,
            },
            Op::Start(run) => {
                let (container, task) = (run.task.container.clone(), run.task.id.clone());
                self.running.lock().unwrap().insert(container, task);
                let interfaces = run.task.interfaces.iter();
                Done::Started {
                    pid: 1,
                    started_at: wall_time(),
                    ports: Default::default(),
                    health: None,
                    hooks: Hooks::Idle,
                    namespaces: Default::default(),
                    networks: interfaces
                        .map(|interface| interface.network.clone())
                        .collect(),
                    borrowed_volumes: None,
                    warnings: Vec::new(),
                }
            }
            Op::Signal { container, .. } | Op::Kill(container) => {
                self.end(container).await;
                Done::Ok
            }
            _ => Done::Ok,
        })
    }

    async fn announce(&self, assignment: &Arc<Assignment>) {
        let number = assignment.number();
        let _ = self
            .event_tx
            .try_send(HostEvent::BalancersApplied { number });
    }
}
