//! Requests to containers that speak HTTP/1.1.
//!
//! A server may close an idle connection while a request is on its way, and nobody can tell whether
//! it has had the request. A request that cannot be repeated avoids that race as far as possible:
//!
//! | request | connection |
//! |---|---|
//! | is idempotent, and has no body | any idle connection |
//! | any other | one that was busy within [`RECENT`], and that the kernel still knows as open |
//! | asks for an upgrade | a dedicated connection |
//!
//! A pooled connection has no task of its own. It is driven by the task that waits for the response
//! and then reads its body, because waking another task costs more than everything else the ingress
//! does for a small request.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, RawFd};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Response, StatusCode};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1::{self, Builder, SendRequest};
use hyper_util::rt::TokioIo;
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};
use wharfie_sys::tasks;

use super::backend::Backend;
use super::body::SharedBody;
use super::connection::{ContainerStream, RequestError, connect};
use super::headers::MAX_HEADERS;
use super::idle::{IdleConnections, Reuse};

/// Idle timeout for pooled connections. Servers close idle connections themselves, some after two
/// seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// No usual idle timeout of a server is near this.
const RECENT: Duration = Duration::from_millis(250);

type Driver = http1::Connection<TokioIo<ContainerStream>, SharedBody>;

pub(super) struct Http1Client(IdleConnections<Connection>);

/// The connection of a response.
pub(super) struct Lease {
    backend: SocketAddr,
    connection: Connection,
    /// `None` if the connection must not be used again.
    idle: Option<IdleConnections<Connection>>,
}

struct Connection {
    sender: SendRequest<SharedBody>,
    /// `None` once the connection has ended. Without the box, each response would be moved with it.
    driver: Option<Box<Driver>>,
    /// Belongs to the driver.
    socket: RawFd,
}

impl Http1Client {
    pub(super) fn new() -> Self {
        Self(IdleConnections::new(IDLE_TIMEOUT))
    }

    /// Returns the response, and its connection unless that has a task of its own.
    pub(super) async fn request(
        &self,
        backend: &Arc<Backend>,
        request: Request<SharedBody>,
        reuse: Reuse,
    ) -> Result<(Response<Incoming>, Option<Lease>), RequestError> {
        let is_safe = request.method().is_idempotent() && request.body().is_empty();
        let (upload, length) = (request.body().again(), request.body().size_hint().exact());
        let idle = poll_fn(|context| Poll::Ready(self.take(backend, reuse, is_safe, context)));
        let mut connection = match idle.await {
            Some(connection) => connection,
            None => Box::pin(Connection::open(backend)).await?,
        };
        let mut answer = pin!(connection.sender.try_send_request(request));
        let answer = poll_fn(|context| {
            // The connection closing also completes the response future.
            connection.drive(context);
            answer.as_mut().poll(context)
        });
        let answer = answer.await.map_err(|error| match error.message() {
            Some(_) => RequestError::Unprocessed,
            None => RequestError::Request,
        })?;
        if !upload.is_complete() && length != Some(upload.received_bytes()) {
            // The upload must go on while nobody reads the response. The container may also never read
            // it, and would take the rest for another request.
            if let Some(driver) = connection.driver {
                tasks::spawn(driver);
            }
            return Ok((answer, None));
        }
        // After an unhandled exception, some servers close the connection without having announced it.
        let has_crashed = answer.status() == StatusCode::INTERNAL_SERVER_ERROR;
        let lease = Lease {
            backend: backend.address,
            connection,
            idle: (!has_crashed).then(|| self.0.clone()),
        };
        Ok((answer, Some(lease)))
    }

    /// Closes idle connections to all other containers, and closes busy ones after their responses.
    pub(super) fn keep(&self, is_kept: impl Fn(&SocketAddr) -> bool) {
        self.0.keep(is_kept);
    }

    fn take(
        &self,
        backend: &Backend,
        reuse: Reuse,
        is_safe: bool,
        context: &mut Context<'_>,
    ) -> Option<Connection> {
        loop {
            let (since, mut connection) = self.0.take(backend.address, reuse)?;
            // The container may have closed it.
            connection.drive(context);
            if connection.is_idle()
                && (is_safe || since.elapsed() < RECENT && connection.is_silent())
            {
                return Some(connection);
            }
        }
    }
}

/// Sends a request on a dedicated connection, which may be upgraded.
pub(super) async fn request_upgrade(
    backend: &Arc<Backend>,
    request: Request<SharedBody>,
) -> Result<Response<Incoming>, RequestError> {
    let (mut sender, driver) = handshake(connect(backend).await?.into_relay()).await?;
    // The request reports when the connection ends.
    tasks::spawn(driver.with_upgrades());
    let answer = sender.send_request(request).await;
    answer.map_err(|_| RequestError::Request)
}

async fn handshake(
    stream: ContainerStream,
) -> Result<(SendRequest<SharedBody>, Driver), RequestError> {
    let handshake = Builder::new()
        .max_headers(MAX_HEADERS)
        .handshake(TokioIo::new(stream));
    handshake.await.map_err(|_| RequestError::Connect)
}

impl Lease {
    /// Receives as much of the response as currently possible.
    pub(super) fn drive(&mut self, context: &mut Context<'_>) {
        self.connection.drive(context);
    }

    /// Returns the connection to the pool, if the response is complete.
    pub(super) fn release(self) {
        if let Some(idle) = self.idle.filter(|_| self.connection.is_idle()) {
            idle.put_back(self.backend, self.connection);
        }
    }
}

impl Connection {
    async fn open(backend: &Arc<Backend>) -> Result<Self, RequestError> {
        let stream = connect(backend).await?;
        let socket = stream.as_raw_fd();
        let (sender, driver) = handshake(stream).await?;
        Ok(Self {
            sender,
            driver: Some(Box::new(driver)),
            socket,
        })
    }

    /// Sends and receives as much as currently possible.
    fn drive(&mut self, context: &mut Context<'_>) {
        if let Some(driver) = &mut self.driver
            && Pin::new(driver).poll(context).is_ready()
        {
            self.driver = None;
        }
    }

    /// Returns whether the connection can accept a request.
    fn is_idle(&self) -> bool {
        self.driver.is_some() && self.sender.is_ready()
    }

    /// Returns whether nothing has arrived, not even the end. The runtime knows only what it has seen
    /// before its current batch of tasks.
    fn is_silent(&self) -> bool {
        let flags = MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT;
        self.driver.is_some() && recv(self.socket, &mut [0], flags) == Err(Errno::EAGAIN)
    }
}
