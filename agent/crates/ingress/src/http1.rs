//! Requests to containers that speak HTTP/1.1.
//!
//! | request | connection |
//! |---|---|
//! | has no body and can be retried | a pooled connection, or a new connection that is kept for [`IDLE_TIMEOUT`] |
//! | any other | a dedicated connection: a pooled connection may close while the request is sent |
//!
//! A pooled connection has no task of its own. It is driven by the task that waits for the response
//! and then reads its body, because waking another task costs more than everything else the ingress
//! does for a small request.

use std::collections::HashMap;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, Response};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::client::conn::http1::{self, Builder, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::sleep;
use wharfie_sys::tasks;

use super::backend::Backend;
use super::body::SharedBody;
use super::connection::{ContainerStream, RequestError, connect};
use super::grpc;
use super::headers::MAX_HEADERS;
use super::meter::Measurement;

/// Idle timeout for pooled connections. Servers close idle connections themselves, some after two
/// seconds, and a request may race with that.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

type Driver = http1::Connection<TokioIo<ContainerStream>, SharedBody>;

/// A pool of connections that no request is currently using.
#[derive(Clone, Default)]
pub(super) struct Http1Client(Arc<Mutex<Idle>>);

#[derive(Default)]
struct Idle {
    /// Idle connections by container, only for containers that are still in the routes.
    connections: HashMap<SocketAddr, Vec<(Instant, Connection)>>,
    /// Whether a task is running that closes expired connections.
    is_swept: bool,
}

struct Connection {
    sender: SendRequest<SharedBody>,
    /// `None` once the connection has ended. Without the box, each response would be moved with it.
    driver: Option<Box<Driver>>,
}

async fn open(backend: &Arc<Backend>) -> Result<(SendRequest<SharedBody>, Driver), RequestError> {
    let stream = TokioIo::new(connect(backend).await?);
    let handshake = Builder::new().max_headers(MAX_HEADERS).handshake(stream);
    handshake.await.map_err(|_| RequestError::Connect)
}

impl Connection {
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
}

impl Http1Client {
    /// Sends a request without a body, which may be sent again if the connection ends.
    pub(super) async fn request(
        &self,
        backend: &Arc<Backend>,
        request: Request<SharedBody>,
    ) -> Result<Response<ContainerBody>, RequestError> {
        let mut connection = match self.idle_connection(backend.address).await {
            Some(connection) => connection,
            None => {
                let (sender, driver) = Box::pin(open(backend)).await?;
                let driver = Some(Box::new(driver));
                Connection { sender, driver }
            }
        };
        let mut answer = pin!(connection.sender.send_request(request));
        let answer = poll_fn(|context| {
            // The connection closing also completes the response future.
            connection.drive(context);
            answer.as_mut().poll(context)
        });
        let answer = answer.await.map_err(|_| RequestError::Request)?;
        Ok(answer.map(|body| ContainerBody {
            body,
            lease: Some(Lease {
                backend: backend.address,
                connection,
                client: self.clone(),
            }),
            measurement: None,
            is_grpc: false,
        }))
    }

    /// Closes idle connections to all other containers, and closes busy ones after their responses.
    pub(super) fn keep(&self, is_kept: impl Fn(&SocketAddr) -> bool) {
        let connections = &mut self.lock().connections;
        connections.retain(|backend, _| is_kept(backend));
    }

    fn lock(&self) -> MutexGuard<'_, Idle> {
        self.0.lock()
    }

    fn take(&self, backend: SocketAddr) -> Option<Connection> {
        let connections = &mut self.lock().connections;
        let (_, connection) = connections.entry(backend).or_default().pop()?;
        Some(connection)
    }

    async fn idle_connection(&self, backend: SocketAddr) -> Option<Connection> {
        loop {
            let mut connection = self.take(backend)?;
            // The container may have closed it.
            poll_fn(|context| {
                connection.drive(context);
                Poll::Ready(())
            })
            .await;
            if connection.is_idle() {
                return Some(connection);
            }
        }
    }

    fn put_back(&self, backend: SocketAddr, connection: Connection) {
        let mut idle = self.lock();
        let Some(connections) = idle.connections.get_mut(&backend) else {
            // The container has left the routes.
            return;
        };
        connections.push((Instant::now(), connection));
        if !idle.is_swept {
            idle.is_swept = true;
            tasks::spawn(self.clone().sweep());
        }
    }

    /// Closes idle connections until none are left.
    async fn sweep(self) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            let mut idle = self.lock();
            for connections in idle.connections.values_mut() {
                connections.retain(|(since, _)| since.elapsed() < IDLE_TIMEOUT);
            }
            if idle.connections.values().all(Vec::is_empty) {
                idle.is_swept = false;
                return;
            }
        }
    }
}

/// Sends any request on a dedicated connection, which may also be upgraded.
pub(super) async fn request_once(
    backend: &Arc<Backend>,
    request: Request<SharedBody>,
) -> Result<Response<ContainerBody>, RequestError> {
    let (mut sender, driver) = open(backend).await?;
    tasks::spawn(async move {
        // The request reports when the connection ends.
        let _ = driver.with_upgrades().await;
    });
    let answer = sender.send_request(request).await;
    let answer = answer.map_err(|_| RequestError::Request)?;
    Ok(answer.map(ContainerBody::from))
}

/// The body of a container's response.
pub(super) struct ContainerBody {
    body: Incoming,
    /// The connection, if it has no task of its own.
    lease: Option<Lease>,
    measurement: Option<Measurement>,
    /// Whether this is a gRPC call that has not reported a broken connection.
    is_grpc: bool,
}

struct Lease {
    backend: SocketAddr,
    connection: Connection,
    client: Http1Client,
}

impl From<Incoming> for ContainerBody {
    fn from(body: Incoming) -> Self {
        Self {
            body,
            lease: None,
            measurement: None,
            is_grpc: false,
        }
    }
}

impl ContainerBody {
    /// Wraps the body of an HTTP/2 response.
    pub(super) fn of_http2(response: Response<Incoming>) -> Response<Self> {
        let is_grpc = grpc::is_call(response.headers());
        let mut response = response.map(Self::from);
        response.body_mut().is_grpc = is_grpc;
        response
    }

    /// Continues a measurement until a body of known length has ended. A stream may never end.
    pub(super) fn measure(&mut self, measurement: Measurement) {
        let has_length = self.size_hint().exact().is_some_and(|len| len > 0);
        self.measurement = has_length.then_some(measurement);
    }
}

impl Body for ContainerBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        if let Some(lease) = &mut self.lease {
            lease.connection.drive(context);
        }
        let read = Pin::new(&mut self.body).poll_frame(context);
        if let Some(measurement) = &mut self.measurement {
            measurement.record_read(&read);
        }
        if let Poll::Ready(Some(Err(error))) = &read
            && std::mem::take(&mut self.is_grpc)
            && let Some(trailers) = grpc::trailers_after(error)
        {
            return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
        }
        read
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Returns the connection to the pool, unless the response was aborted.
impl Drop for ContainerBody {
    fn drop(&mut self) {
        if let Some(lease) = self.lease.take()
            && lease.connection.is_idle()
        {
            lease.client.put_back(lease.backend, lease.connection);
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Reads a request and responds to it.
    async fn answer(container: &mut TcpStream, text: &str) {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(container.read_u8().await.unwrap());
        }
        container.write_all(text.as_bytes()).await.unwrap();
    }

    async fn ask(client: &Http1Client, backend: &Arc<Backend>) -> String {
        let request = Request::new(SharedBody::default());
        let answer = client.request(backend, request).await.unwrap();
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        String::from_utf8(body.to_vec()).unwrap()
    }

    #[tokio::test]
    async fn a_connection_is_reused_until_either_side_closes_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend = Backend::new(listener.local_addr().unwrap());
        let client = Http1Client::default();
        let container = async {
            let (mut first, _) = listener.accept().await.unwrap();
            answer(
                &mut first,
                "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\none",
            )
            .await;
            let chunked =
                "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\ntwo\r\n0\r\n\r\n";
            answer(&mut first, chunked).await;
            let closing = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nthree";
            answer(&mut first, closing).await;
            drop(first);
            let (mut second, _) = listener.accept().await.unwrap();
            answer(
                &mut second,
                "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nfour",
            )
            .await;
            second
        };
        let asked = async {
            for expected in ["one", "two", "three", "four"] {
                assert_eq!(ask(&client, &backend).await, expected);
            }
        };
        let (mut second, ()) = tokio::join!(container, asked);
        // The container leaves the routes.
        client.keep(|_| false);
        assert_eq!(second.read(&mut [0]).await.unwrap(), 0);
    }
}
