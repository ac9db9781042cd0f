//! Issues certificates: both ends of `/peer/join` and `/peer/renew`, and the other requests of a node about its own
//! membership.
//!
//! | path | caller | result |
//! |---|---|---|
//! | `/peer/join` | a node with a token, or with a key that the cluster knows | its row, and a certificate |
//! | `/peer/key` | a node with a key that the cluster knows | [a new key](super::key_rotation), and its certificate |
//! | `/peer/renew` | any node, for itself | a new certificate, with the role in its row |
//! | `/peer/leave` | any node, for itself | its row is removed; a manager is demoted first |

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use hyper::body::Incoming;
use hyper::{Request as HttpRequest, Response, StatusCode};
use rcgen::KeyPair;
use scheduler::control_plane::command::{Command, Force};
use scheduler::control_plane::{CommandError, Reply, node_claims};
use scheduler::raft::raft_id;
use scheduler::state::State;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use wharfie_api_types::x::audit::{ANONYMOUS, Attempt};
use wharfie_model::cluster::{Cluster, Secret};
use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, NodeConflict, NodeDescription, Role};
use wharfie_sys::body::Body;
use wharfie_sys::error_chain::ErrorChain;

use super::advertise::AddressOptions;
use super::{ClusterError, Membership};
use crate::identity;
use crate::identity::{JoinToken, Pin, Request};
use crate::manager::ManagerHandle;
use crate::peer::{
    Caller, DEFAULT_PORT, ErrorBody, Handler, JoinClient, OpenHandler, PeerError, RequiredRole,
    Router, answer, parse_json, read_json, refuse, with_json,
};

/// Timeout for the leader's test connection to a new manager. The leader connects before accepting
/// it, since the other managers must be able to reach it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of redirects from a manager to the leader that it names.
const MAX_REDIRECTS: usize = 3;
const UNKNOWN_KEY: &str =
    "the cluster has no node with this key; run `wharfie leave --force`, and join with a token";

#[derive(Serialize, Deserialize)]
struct PeerJoinRequest {
    /// `None` if the cluster knows the key, and only the certificate has expired.
    secret: Option<Secret>,
    node: NodeId,
    description: NodeDescription,
    address: SocketAddr,
    #[serde(default)]
    availability: Availability,
    /// The certificate request: DER in hexadecimal.
    request: String,
}

#[derive(Serialize, Deserialize)]
struct RotateKeyRequest {
    node: NodeId,
    /// The certificate request of the new key: DER in hexadecimal.
    request: String,
    /// The [`handover`](identity::handover) of the old key: DER in hexadecimal.
    handover: String,
}

#[derive(Serialize, Deserialize)]
struct RenewRequest {
    /// The certificate request: DER in hexadecimal.
    request: String,
}

#[derive(Serialize, Deserialize)]
pub(super) struct LeaveRequest {
    pub(super) force: Force,
    /// The advertised address, which distinguishes a clone from the real node.
    #[serde(default)]
    pub(super) address: Option<SocketAddr>,
}

/// The response to `/peer/leave`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LeaveProgress {
    Removed,
    /// The node is still a voter, until the group has removed it.
    Demoted,
    /// It was the last node of the cluster, and keeps its containers as a standalone host.
    Standalone,
}

impl From<Reply> for LeaveProgress {
    fn from(reply: Reply) -> Self {
        match reply {
            Reply::NodeRemoved { .. } => Self::Removed,
            Reply::NodeDemoted => Self::Demoted,
            Reply::Deployed { .. }
            | Reply::RolledBack { .. }
            | Reply::ContainerCreated { .. }
            | Reply::NetworkCreated { .. }
            | Reply::JobRequested { .. }
            | Reply::Rebalancing(_)
            | Reply::OperationStarted { .. }
            | Reply::OperationsCanceled { .. }
            | Reply::Done => Self::Standalone,
        }
    }
}

/// A certificate, with the part of the cluster's state that a node needs.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct IssuedCertificate {
    /// PEM.
    pub(super) certificate: String,
    pub(super) trusted_cas: Vec<String>,
    /// Epoch and version of the state that the CAs are from.
    #[serde(default)]
    pub(super) state_version: (u64, u64),
    pub(super) managers: Vec<(NodeId, SocketAddr)>,
    /// The address of the node.
    pub(super) address: SocketAddr,
    /// The name of the node, if the manager has its row.
    #[serde(default)]
    pub(super) name: Option<String>,
}

/// Only the leader accepts nodes.
#[derive(Serialize, Deserialize)]
struct RedirectToLeader {
    leader: SocketAddr,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum PeerJoinResponse {
    Issued(IssuedCertificate),
    Redirect(RedirectToLeader),
}

/// The node that asks for a certificate.
pub(super) struct JoiningNode<'a> {
    pub(super) node: &'a NodeId,
    pub(super) description: &'a NodeDescription,
    pub(super) addresses: &'a AddressOptions,
    pub(super) key: &'a KeyPair,
    pub(super) availability: Availability,
}

/// Asks each manager in turn until one accepts or rejects this node.
pub(super) async fn request_join(
    token: &JoinToken,
    managers: &[SocketAddr],
    node: &JoiningNode<'_>,
) -> Result<IssuedCertificate, ClusterError> {
    let client = JoinClient::new(Pin::Digest(token.digest.clone()))?;
    send_join(&client, Some(&token.secret), managers, node).await
}

/// Gets a certificate for a node whose old one expired while it was offline. The cluster still
/// knows its key.
pub(super) async fn request_rejoin(
    membership: &Membership,
    node: &JoiningNode<'_>,
) -> Result<IssuedCertificate, ClusterError> {
    let (client, managers) = client_without_certificate(membership)?;
    send_join(&client, None, &managers, node).await
}

/// Replaces the node's key, and gets a certificate for the new one. The old certificate may be invalid already.
pub(super) async fn request_key_rotation(
    membership: &Membership,
    key: &KeyPair,
    next_key: &KeyPair,
) -> Result<IssuedCertificate, ClusterError> {
    let (client, managers) = client_without_certificate(membership)?;
    let request = RotateKeyRequest {
        node: membership.node.clone(),
        request: hex::encode(identity::request(next_key)?),
        handover: hex::encode(identity::handover(key, next_key)?),
    };
    call_leader(&client, &managers, "/peer/key", |_| &request).await
}

/// Returns a client for a member that proves its identity in the request, and the managers'
/// addresses.
fn client_without_certificate(
    membership: &Membership,
) -> Result<(JoinClient, Vec<SocketAddr>), ClusterError> {
    let identity = membership.identities().borrow().clone();
    let identity = identity.ok_or(ClusterError::NotMember)?;
    let client = JoinClient::new(Pin::TrustedCas(identity.trusted_cas()?))?;
    let managers = membership.managers().into_iter();
    Ok((client, managers.map(|manager| manager.address).collect()))
}

async fn send_join(
    client: &JoinClient,
    secret: Option<&Secret>,
    managers: &[SocketAddr],
    node: &JoiningNode<'_>,
) -> Result<IssuedCertificate, ClusterError> {
    let certificate_request = hex::encode(identity::request(node.key)?);
    let request = |local: SocketAddr| PeerJoinRequest {
        secret: secret.cloned(),
        node: node.node.clone(),
        description: node.description.clone(),
        // Explicitly given addresses were validated earlier.
        address: node.addresses.resolve_for_join(local.ip()).unwrap_or(local),
        availability: node.availability,
        request: certificate_request.clone(),
    };
    call_leader(client, managers, "/peer/join", request).await
}

/// Asks the managers for a certificate, and follows their redirects. `request` gets the local address of the connection.
async fn call_leader<R: Serialize>(
    client: &JoinClient,
    managers: &[SocketAddr],
    path: &str,
    request: impl Fn(SocketAddr) -> R,
) -> Result<IssuedCertificate, ClusterError> {
    let mut errors = Vec::new();
    // Use the list as a stack, with the next manager at the end.
    let mut remaining: Vec<SocketAddr> = managers.iter().rev().copied().collect();
    let mut redirects = 0;
    while let Some(manager) = remaining.pop() {
        match client.call(manager, path, &request).await {
            Ok(PeerJoinResponse::Issued(issued)) => return Ok(issued),
            Ok(PeerJoinResponse::Redirect(RedirectToLeader { leader })) => {
                redirects += 1;
                if redirects <= MAX_REDIRECTS {
                    remaining.push(leader);
                }
            }
            // The other managers would refuse as well.
            Err(error @ PeerError::Refused { status, .. }) if !is_unavailable(status) => {
                return Err(error.into());
            }
            Err(error) => errors.push(error),
        }
    }
    if errors.len() == 1
        && let Some(error) = errors.pop()
    {
        return Err(error.into());
    }
    Err(ClusterError::NoManagerAnswered { errors })
}

/// Gets a new certificate for the same key.
pub(super) async fn request_renewal(
    membership: &Membership,
    key: &KeyPair,
) -> Result<IssuedCertificate, ClusterError> {
    let request = RenewRequest {
        request: hex::encode(identity::request(key)?),
    };
    call_managers(membership, "/peer/renew", &request).await
}

/// Calls each manager in turn until one responds or rejects the request.
pub(super) async fn call_managers<T: DeserializeOwned>(
    membership: &Membership,
    path: &str,
    request: &impl Serialize,
) -> Result<T, ClusterError> {
    let mut errors = Vec::new();
    for manager in membership.managers() {
        match membership.peers().call(&manager, path, request).await {
            Ok(answer) => return Ok(answer),
            Err(error @ PeerError::Refused { status, .. }) if !is_unavailable(status) => {
                return Err(error.into());
            }
            Err(error) => errors.push(error),
        }
    }
    Err(ClusterError::NoManagerAnswered { errors })
}

/// Returns whether another manager may be able to respond, because this one is not the leader or
/// has no quorum.
fn is_unavailable(status: u16) -> bool {
    status == StatusCode::MISDIRECTED_REQUEST.as_u16()
        || status == StatusCode::SERVICE_UNAVAILABLE.as_u16()
}

/// Serves the requests of nodes about their membership.
#[must_use]
pub fn join_routes(router: Router, manager: &ManagerHandle) -> Router {
    router
        .open(
            "/peer/join",
            open_handler(manager, accept_node, describe_join),
        )
        .open(
            "/peer/key",
            open_handler(manager, rotate_key, describe_rotation),
        )
        .route(
            "/peer/renew",
            RequiredRole::Member,
            handler(manager, handle_renew),
        )
        .route(
            "/peer/leave",
            RequiredRole::Member,
            handler(manager, handle_leave),
        )
}

fn handler<F>(
    manager: &ManagerHandle,
    handle: impl Fn(ManagerHandle, Caller, HttpRequest<Incoming>) -> F + Send + Sync + 'static,
) -> Handler
where
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let manager = manager.clone();
    Arc::new(move |caller, request| Box::pin(handle(manager.clone(), caller, request)))
}

/// The reason a node's request was rejected.
enum Rejection {
    /// This manager is not the leader. Holds the leader's address.
    NotLeader(SocketAddr),
    Refused(StatusCode, ErrorBody),
}

impl Rejection {
    fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self::Refused(
            status,
            ErrorBody {
                message,
                hint: None,
            },
        )
    }

    fn into_response(self) -> Response<Body> {
        match self {
            Self::NotLeader(leader) => {
                let message = format!("this manager is not the leader; the leader is at {leader}");
                refuse(StatusCode::MISDIRECTED_REQUEST, message)
            }
            Self::Refused(status, body) => with_json(status, &body),
        }
    }
}

/// Serves a request for a certificate from a caller that has none.
fn open_handler<R, F>(
    manager: &ManagerHandle,
    issue: impl Fn(ManagerHandle, R) -> F + Send + Sync + 'static,
    describe: fn(&State, &R) -> Attempt,
) -> OpenHandler
where
    R: DeserializeOwned + 'static,
    F: Future<Output = Result<IssuedCertificate, Rejection>> + Send + 'static,
{
    let manager = manager.clone();
    Arc::new(move |body| {
        let issuing = parse_json::<R>(&body).map(|request| {
            let attempt = describe(&manager.state(), &request);
            (attempt, issue(manager.clone(), request))
        });
        Box::pin(async move {
            let (mut attempt, issued) = match issuing {
                Ok((attempt, issuing)) => (attempt, issuing.await),
                Err(error) => return error.refusal(),
            };
            match issued {
                Ok(issued) => {
                    // Without a token, the caller has proved that it has a member's key.
                    if attempt.user == ANONYMOUS {
                        attempt.user = "node key".to_owned();
                    }
                    audited(answer(&PeerJoinResponse::Issued(issued)), attempt)
                }
                Err(Rejection::NotLeader(leader)) => {
                    answer(&PeerJoinResponse::Redirect(RedirectToLeader { leader }))
                }
                Err(rejection) => audited(rejection.into_response(), attempt),
            }
        })
    })
}

/// Asks the router to add the request to the audit log. It knows the origin.
fn audited(mut response: Response<Body>, attempt: Attempt) -> Response<Body> {
    response.extensions_mut().insert(attempt);
    response
}

fn describe_join(state: &State, join: &PeerJoinRequest) -> Attempt {
    let token = state.cluster.as_ref().zip(join.secret.as_ref());
    let role = token.and_then(|(cluster, secret)| cluster.role_of(secret));
    let user = role.map_or_else(|| ANONYMOUS.to_owned(), |role| format!("{role} token"));
    let attempt = Attempt::new(user, "", "node.join").on(&join.description.hostname);
    attempt.with("id", join.node.short())
}

fn describe_rotation(state: &State, rotation: &RotateKeyRequest) -> Attempt {
    Attempt::new(ANONYMOUS, "", "node.rotate_key").on(name_of(state, &rotation.node))
}

fn name_of(state: &State, node: &NodeId) -> String {
    let row = state.nodes.get(node);
    row.map_or(node.short(), |row| row.name()).to_owned()
}

async fn accept_node(
    manager: ManagerHandle,
    join: PeerJoinRequest,
) -> Result<IssuedCertificate, Rejection> {
    let state = manager.state();
    let Some(cluster) = &state.cluster else {
        let message = "this host is not part of a cluster";
        return Err(Rejection::new(StatusCode::CONFLICT, message));
    };
    let request = parse_certificate_request(&join.request)?;
    let public_key = request.public_key();
    let role = role_of(&state, cluster, &join, &public_key)?;
    node_claims::check_id(&state, &join.node)
        .and_then(|()| node_claims::check_address(&state, join.address))
        .and_then(|()| node_claims::check_description(&join.description))
        .map_err(|error| Rejection::new(StatusCode::BAD_REQUEST, error.to_string()))?;
    if role == Role::Manager {
        check_reachable(join.address).await?;
    }
    let (node, address) = (join.node.clone(), join.address);
    let command = Command::JoinNode {
        node: join.node,
        description: join.description,
        role,
        address,
        public_key,
        availability: join.availability,
    };
    execute(&manager, command).await?;
    // A follower may not have the row yet.
    let role = manager
        .state()
        .nodes
        .get(&node)
        .map_or(role, |row| row.role);
    // Use the state version from before the command, so that the node picks up later CA changes
    // from its assignments.
    let subject = CertificateSubject {
        node: &node,
        role,
        address,
    };
    issue_certificate(&manager, (cluster, state.version), request, subject)
}

async fn rotate_key(
    manager: ManagerHandle,
    rotation: RotateKeyRequest,
) -> Result<IssuedCertificate, Rejection> {
    let request = parse_certificate_request(&rotation.request)?;
    let handover = parse_certificate_request(&rotation.handover)?;
    let (replaces, public_key) = (handover.public_key(), request.public_key());
    // Unknown callers must not trigger control plane decisions.
    let row = manager.state().nodes.get(&rotation.node).cloned();
    let is_known = row.is_some_and(|row| [&replaces, &public_key].contains(&&row.public_key));
    if !is_known || !handover.hands_over_to(&request) {
        return Err(Rejection::new(StatusCode::FORBIDDEN, UNKNOWN_KEY));
    }
    let command = Command::RotateNodeKey {
        node: rotation.node.clone(),
        replaces,
        public_key,
    };
    execute(&manager, command).await?;
    issue_for_member(&manager, &manager.state(), &rotation.node, request)
}

/// Returns the role that the token grants or, without a token, the known node's role.
fn role_of(
    state: &State,
    cluster: &Cluster,
    join: &PeerJoinRequest,
    public_key: &str,
) -> Result<Role, Rejection> {
    let (role, message) = match &join.secret {
        Some(secret) => (
            cluster.role_of(secret),
            "the join token is not valid; it may have been rotated",
        ),
        None => {
            let row = state.nodes.get(&join.node);
            let known = row.filter(|row| row.public_key == public_key);
            (known.map(|row| row.role), UNKNOWN_KEY)
        }
    };
    role.ok_or_else(|| Rejection::new(StatusCode::FORBIDDEN, message))
}

async fn check_reachable(address: SocketAddr) -> Result<(), Rejection> {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    if matches!(connected, Ok(Ok(_))) {
        return Ok(());
    }
    let message = format!("cannot reach the new manager at {address} from here");
    Err(Rejection::new(StatusCode::BAD_REQUEST, message))
}

async fn handle_renew(
    manager: ManagerHandle,
    caller: Caller,
    request: HttpRequest<Incoming>,
) -> Response<Body> {
    match renew(&manager, &caller, request).await {
        Ok(issued) => answer(&issued),
        Err(rejection) => rejection.into_response(),
    }
}

async fn renew(
    manager: &ManagerHandle,
    caller: &Caller,
    request: HttpRequest<Incoming>,
) -> Result<IssuedCertificate, Rejection> {
    let renew: RenewRequest = read_json(request.into_body())
        .await
        .map_err(|error| Rejection::new(StatusCode::BAD_REQUEST, ErrorChain(&error).to_string()))?;
    let request = parse_certificate_request(&renew.request)?;
    let state = manager.state();
    if let Some(row) = state.nodes.get(&caller.node)
        && !row.public_key.is_empty()
        && row.public_key != request.public_key()
    {
        let message = "this node is registered in the cluster with another key";
        return Err(Rejection::new(StatusCode::FORBIDDEN, message));
    }
    issue_for_member(manager, &state, &caller.node, request)
}

/// Issues a certificate with the role in the node's row. The caller has checked the key.
fn issue_for_member(
    manager: &ManagerHandle,
    state: &State,
    node: &NodeId,
    request: Request,
) -> Result<IssuedCertificate, Rejection> {
    let (Some(cluster), Some(row)) = (&state.cluster, state.nodes.get(node)) else {
        let message = "this manager does not know the node yet";
        return Err(Rejection::new(StatusCode::SERVICE_UNAVAILABLE, message));
    };
    let members = manager.raft_status().borrow().members.clone();
    if row.role == Role::Worker && members.contains(raft_id(node)) {
        let message = "the node was demoted, but is still a voter";
        return Err(Rejection::new(StatusCode::SERVICE_UNAVAILABLE, message));
    }
    let unspecified = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), DEFAULT_PORT);
    let subject = CertificateSubject {
        node,
        role: row.role,
        address: row.address.unwrap_or(unspecified),
    };
    issue_certificate(manager, (cluster, state.version), request, subject)
}

async fn handle_leave(
    manager: ManagerHandle,
    caller: Caller,
    request: HttpRequest<Incoming>,
) -> Response<Body> {
    let LeaveRequest { force, address } = match read_json(request.into_body()).await {
        Ok(request) => request,
        Err(error) => return error.refusal(),
    };
    let node = caller.node;
    if let Some(row) = manager.state().nodes.get(&node)
        && let Some(NodeConflict::Clone { kept, refused }) = row.conflict
        && address == Some(refused)
    {
        if kept == refused {
            let message = "two hosts have this node's identity and address: stop one of them first";
            return refuse(StatusCode::CONFLICT, message);
        }
        // The clone discards its copy of the identity, and the real node stays in the cluster.
        return answer(&LeaveProgress::Removed);
    }
    let name = name_of(&manager.state(), &node);
    let attempt = Attempt::new("node key", "", "node.leave").on(name);
    match execute(&manager, Command::LeaveCluster { node, force }).await {
        // The node asks again until it is removed.
        Ok(Reply::NodeDemoted) => answer(&LeaveProgress::Demoted),
        Ok(reply) => audited(answer(&LeaveProgress::from(reply)), attempt),
        Err(rejection) => rejection.into_response(),
    }
}

fn parse_certificate_request(request: &str) -> Result<Request, Rejection> {
    hex::decode(request)
        .ok()
        .and_then(|der| Request::parse(&der).ok())
        .ok_or_else(|| {
            let message = "the certificate request is invalid";
            Rejection::new(StatusCode::BAD_REQUEST, message)
        })
}

async fn execute(manager: &ManagerHandle, command: Command) -> Result<Reply, Rejection> {
    let error = match manager.command(command).await {
        Ok(answer) => return Ok(answer.reply),
        Err(error) => error,
    };
    if let CommandError::NotLeader {
        leader: Some(leader),
    } = &error
        && let Some(address) = (manager.state().nodes.get(leader)).and_then(|row| row.address)
    {
        return Err(Rejection::NotLeader(address));
    }
    let status = match error {
        CommandError::NotLeader { .. }
        | CommandError::NoQuorum
        | CommandError::Stale
        | CommandError::CommitTimeout
        | CommandError::DiskFull { .. }
        | CommandError::Stopped { .. } => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::CONFLICT,
    };
    let (message, hint) = (error.to_string(), error.hint());
    Err(Rejection::Refused(status, ErrorBody { message, hint }))
}

struct CertificateSubject<'a> {
    node: &'a NodeId,
    role: Role,
    address: SocketAddr,
}

fn issue_certificate(
    manager: &ManagerHandle,
    (cluster, version): (&Cluster, u64),
    request: Request,
    subject: CertificateSubject<'_>,
) -> Result<IssuedCertificate, Rejection> {
    let validity = (SystemTime::now(), cluster.settings.certificate_validity());
    let ca = &cluster.certificate_authority;
    let CertificateSubject {
        node,
        role,
        address,
    } = subject;
    let certificate =
        identity::sign(ca, request, node, role, &cluster.id, validity).map_err(|error| {
            tracing::error!(%node, %error, "cannot sign certificate");
            let message = "the manager could not sign the certificate";
            Rejection::new(StatusCode::INTERNAL_SERVER_ERROR, message)
        })?;
    Ok(IssuedCertificate {
        name: (manager.state().nodes.get(subject.node)).map(|row| row.name().to_owned()),
        certificate,
        trusted_cas: ca.trusted(),
        state_version: (cluster.epoch, version),
        managers: managers(&manager.state()),
        address,
    })
}

/// Returns the managers that have an address, ordered by ID.
pub(super) fn managers(state: &State) -> Vec<(NodeId, SocketAddr)> {
    state
        .nodes
        .values()
        .filter(|node| node.role == Role::Manager)
        .filter_map(|node| Some((node.id.clone(), node.address?)))
        .collect()
}
