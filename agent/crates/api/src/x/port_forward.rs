//! Connects a client to a TCP port of a container, from inside the container's network namespace.
//!
//! The connection crosses no network and no firewall. It therefore reaches internal networks and servers that listen
//! only on localhost, and needs no program in the image.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use tokio::net::TcpStream;
use wharfie_model::id::TaskId;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::namespace::NetworkNamespace;
use wharfie_sys::{tasks, tcp_relay};

use crate::Context;
use crate::docker::lookup::{self, ContainerRef};
use crate::endpoint::body::Relayed;
use crate::error::{EngineError, bad_request};
use crate::frame::Encoding;
use crate::hijack;
use crate::request::ApiRequest;
use crate::response::ApiResult;

/// A local connection takes this long only if the server's backlog is full, or a firewall drops it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client has to read the rest after the container has exited. An open socket keeps the container's network
/// namespace alive.
const EXIT_GRACE: Duration = Duration::from_secs(5);

/// `POST /x/containers/{id}/forward?port=`
pub(super) async fn forward(
    context: Arc<Context>,
    mut request: ApiRequest,
    id: &str,
) -> ApiResult<Relayed> {
    let container = lookup::container(&context.state(), id)?;
    let port: Option<NonZeroU16> = request.params.get("port").and_then(|it| it.parse().ok());
    let port = port.ok_or_else(|| bad_request("`port` must be a number from 1 to 65535"))?;
    if request.header("upgrade").is_none() {
        return Err(bad_request("the request has no Upgrade header"));
    }
    let connection = connect(&context, &container, port.get()).await?;
    let (pending, response) = hijack::hijack(&mut request, Encoding::Raw);
    tasks::spawn(async move {
        let Some(client) = pending.open().await else {
            return;
        };
        tokio::select! {
            relayed = tcp_relay::relay(connection, client.input, client.output) => {
                if let Err(error) = relayed {
                    tracing::debug!(error = %ErrorChain(&error), "a forwarded connection was reset");
                }
            }
            () = exited(&context, &container.task.id) => {}
        }
    });
    Ok(Relayed(response))
}

async fn connect(
    context: &Context,
    container: &ContainerRef,
    port: u16,
) -> Result<TcpStream, EngineError> {
    let namespace = namespace_of(context, container).await?;
    let attachments = container.task.attachments.iter();
    let own = Vec::from_iter(attachments.flat_map(|attachment| attachment.addresses()));
    let connecting = namespace.run(move || {
        let connection = connect_to_any(&own, port)?;
        connection.set_nonblocking(true)?;
        TcpStream::from_std(connection)
    });
    connecting.await.map_err(|error| EngineError::Hinted {
        status: StatusCode::BAD_GATEWAY,
        message: format!("cannot connect to port {port} of container {}: {error}", container.task.name),
        hint: Some("Check that the server has started, and that it listens on this TCP port inside the container.".to_owned()),
    })
}

async fn namespace_of(
    context: &Context,
    container: &ContainerRef,
) -> Result<NetworkNamespace, EngineError> {
    let not_running = || EngineError::NotRunning(container.task.name.clone());
    let status = &container.task.status;
    let pid = status
        .pid
        .filter(|_| !status.state.is_terminal())
        .ok_or_else(not_running)?;
    let namespace = match NetworkNamespace::of(pid) {
        Ok(namespace) => namespace,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(not_running()),
        Err(error) => return Err(EngineError::internal(&error)),
    };
    // The state may be behind, and the PID may belong to another process by now.
    let is_own = context.containers.pids(&container.id).await?.contains(&pid);
    is_own.then_some(namespace).ok_or_else(not_running)
}

/// Tries localhost, and then the container's own addresses. Returns the error of the first attempt, because the others
/// may only say that there is no IPv6.
fn connect_to_any(own: &[IpAddr], port: u16) -> io::Result<std::net::TcpStream> {
    let connect = |host: IpAddr| {
        std::net::TcpStream::connect_timeout(&SocketAddr::new(host, port), CONNECT_TIMEOUT)
    };
    connect(Ipv4Addr::LOCALHOST.into()).or_else(|error| {
        let mut others =
            std::iter::once(IpAddr::from(Ipv6Addr::LOCALHOST)).chain(own.iter().copied());
        others.find_map(|host| connect(host).ok()).ok_or(error)
    })
}

/// Returns [`EXIT_GRACE`] after a run of a container has ended.
async fn exited(context: &Context, task: &TaskId) {
    let mut states = context.watch();
    let has_exited = states.wait_for(|state| {
        let task = state.tasks.get(task);
        task.is_none_or(|task| task.status.state.is_terminal())
    });
    // An error means that the node is shutting down.
    drop(has_exited.await);
    tokio::time::sleep(EXIT_GRACE).await;
}
