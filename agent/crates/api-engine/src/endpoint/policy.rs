//! The decisions that every endpoint declares.

/// How a request is served, and who may send it. Clients of the API socket may send every request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy<'a> {
    /// Enforced by `read_consistency` in `wharfie-api`.
    pub state: StateUse,
    /// Enforced by `route` in `wharfie-api`.
    pub node: ServedBy<'a>,
    /// For programs with a bearer token, enforced by the gateway. Allow only endpoints that change nothing and reveal no
    /// secrets, configs, join tokens, backups, or files of containers, images and volumes.
    pub token: Access,
    /// For browsers, enforced by the gateway. Allow only endpoints that the web UI uses.
    pub session: SessionAccess,
    /// For managers that connect to the peer port, enforced by `ProxyServer` in `wharfie-api`.
    pub peer: Access,
}

/// How a response depends on the cluster state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateUse {
    /// Not at all: the request concerns only this node, or the response reports its own freshness.
    None,
    /// The handler looks something up and then acts; its changes are committed by the leader anyway.
    Lookup,
    /// The response shows the state.
    Response,
}

/// The node that runs the handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy<'a> {
    /// The node that receives the request. On a worker, the handler fails if it has to change the cluster state.
    Receiver,
    /// The node that receives the request, unless it is a worker. Workers reject the request.
    Manager,
    /// The node that runs this container.
    ContainerHost(&'a str),
    /// The node that runs this container, unless the signal is `SIGKILL`, which changes the desired state instead.
    SignalHost(&'a str),
    /// The node that created this exec instance.
    ExecHost(&'a str),
}

/// Whether a kind of client may use an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Allow,
    Deny,
}

/// What a browser needs in order to use an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionAccess {
    /// No login.
    Public,
    /// Any session.
    Read,
    /// A session whose token is not read-only.
    Change,
    /// Browsers may never use the endpoint.
    Deny,
}
