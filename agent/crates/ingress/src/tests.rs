//! Follows requests through a whole ingress, with the test as both the client and the container.

use std::net::SocketAddr;
use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt as _;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::advance;
use wharfie_model::id::ServiceId;

use crate::backend::Backend;
use crate::body::SharedBody;
use crate::container_body::ContainerBody;
use crate::http1::Http1Client;
use crate::http2::Http2Client;
use crate::idle::Reuse;
use crate::meter::Meters;
use crate::server::serve_on_this_thread;

const POST: &str = "POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 4\r\n\r\nbody";
const GET: &str = "GET / HTTP/1.1\r\nHost: web\r\n\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
const END_OF_HEAD: &str = "\r\n\r\n";

/// An ingress with one container. Its clock moves only when the test advances it.
struct Site {
    ingress: SocketAddr,
    container: TcpListener,
    _clock: mpsc::Sender<()>,
}

impl Site {
    async fn new(protocol: &str) -> Self {
        // A paused clock does not skip ahead while a blocking task runs.
        let (clock, end) = mpsc::channel();
        tokio::task::spawn_blocking(move || end.recv());
        let container = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let route = json!({
            "host": "web", "path": "/", "service": "web", "https": "never",
            "protocol": protocol, "backends": [container.local_addr().unwrap()],
        });
        let http = serde_json::from_value(json!({"routes": [route]})).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ingress = listener.local_addr().unwrap();
        tokio::spawn(async move { serve_on_this_thread(listener, &http).await });
        Self {
            ingress,
            container,
            _clock: clock,
        }
    }

    /// Returns a new client that has sent `text`.
    async fn client(&self, text: &str) -> TcpStream {
        let mut client = TcpStream::connect(self.ingress).await.unwrap();
        send(&mut client, text).await;
        client
    }

    async fn accept(&self) -> TcpStream {
        self.container.accept().await.unwrap().0
    }

    /// Returns the requests of the next connection, which allows only one at a time.
    async fn accept_http2(&self) -> Calls {
        let mut builder = h2::server::Builder::new();
        let handshake = builder
            .max_concurrent_streams(1)
            .handshake(self.accept().await);
        let mut connection = handshake.await.unwrap();
        let (call_tx, calls) = tokio::sync::mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(Ok(call)) = connection.accept().await {
                let _ = call_tx.send(call);
            }
        });
        calls
    }

    fn backend(&self) -> std::sync::Arc<Backend> {
        Backend::new(self.container.local_addr().unwrap())
    }
}

type Calls = tokio::sync::mpsc::UnboundedReceiver<(Request<RecvStream>, SendResponse<Bytes>)>;

async fn send(stream: &mut TcpStream, text: &str) {
    stream.write_all(text.as_bytes()).await.unwrap();
}

async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(stream.read_u8().await.unwrap().into());
    }
    text
}

async fn is_closed(stream: &mut TcpStream) -> bool {
    stream.read(&mut [0]).await.unwrap() == 0
}

/// Lets the container answer [`POST`], and the client read that.
async fn complete_post(container: &mut TcpStream, client: &mut TcpStream) {
    read_until(container, "body").await;
    send(container, OK).await;
    read_until(client, "\r\nok").await;
}

/// Sends the headers of a gRPC response.
async fn begin_response(calls: &mut Calls) -> SendStream<Bytes> {
    let (_, mut responder) = calls.recv().await.unwrap();
    let response = Response::builder().header("content-type", "application/grpc");
    (responder.send_response(response.body(()).unwrap(), false)).unwrap()
}

fn end_response(mut stream: SendStream<Bytes>, status: &str) {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", status.parse().unwrap());
    stream.send_trailers(trailers).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_post_reuses_only_a_connection_that_was_busy_a_moment_ago() {
    let site = Site::new("http").await;
    let mut client = site.client(POST).await;
    let mut container = site.accept().await;
    complete_post(&mut container, &mut client).await;
    for _ in 0..3 {
        let mut other = site.client(POST).await;
        complete_post(&mut container, &mut other).await;
    }

    advance(Duration::from_millis(500)).await;
    send(&mut client, GET).await;
    read_until(&mut container, END_OF_HEAD).await;
    let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n";
    send(&mut container, chunked).await;
    read_until(&mut client, "\r\n0\r\n\r\n").await;

    advance(Duration::from_millis(500)).await;
    send(&mut client, POST).await;
    assert!(is_closed(&mut container).await);
    complete_post(&mut site.accept().await, &mut client).await;
}

#[tokio::test(start_paused = true)]
async fn a_post_that_a_container_may_have_had_is_not_sent_again() {
    let site = Site::new("http").await;
    let empty = "POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 0\r\n\r\n";
    for (request, end) in [(POST, "body"), (empty, END_OF_HEAD)] {
        let mut client = site.client(POST).await;
        let mut container = site.accept().await;
        complete_post(&mut container, &mut client).await;
        send(&mut client, request).await;
        read_until(&mut container, end).await;
        drop(container);
        tokio::select! {
            head = read_until(&mut client, END_OF_HEAD) => assert!(head.contains(" 502 "), "{head}"),
            _ = site.accept() => panic!("the request was sent twice"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_post_avoids_a_connection_that_has_just_closed_and_a_container_that_leaves_keeps_none() {
    let site = Site::new("http").await;
    let (client, backend) = (Http1Client::new(), site.backend());
    let post = async || {
        let request = Request::post("/").body(SharedBody::default()).unwrap();
        let asked = async {
            let (response, lease) = client
                .request(&backend, request, Reuse::Allowed)
                .await
                .unwrap();
            let body = ContainerBody::of_http1(response, lease).into_body();
            body.collect().await.unwrap();
        };
        let answered = async {
            let mut container = site.accept().await;
            read_until(&mut container, END_OF_HEAD).await;
            send(&mut container, OK).await;
            container
        };
        tokio::join!(asked, answered).1
    };
    // The runtime gets no turn in which it could notice.
    drop(post().await);
    let mut container = post().await;
    client.keep(|_| false);
    assert!(is_closed(&mut container).await);
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_not_reused_after_an_unhandled_exception() {
    let site = Site::new("http").await;
    let mut client = site.client(POST).await;
    let mut container = site.accept().await;
    read_until(&mut container, "body").await;
    send(&mut container, &OK.replace("200 OK", "500 Error")).await;
    read_until(&mut client, "\r\nok").await;
    send(&mut client, POST).await;
    assert!(is_closed(&mut container).await);
    complete_post(&mut site.accept().await, &mut client).await;
}

#[tokio::test(start_paused = true)]
async fn an_upload_goes_on_after_its_response_and_then_ends_its_connection() {
    let site = Site::new("http").await;
    let mut client = site.client(POST.strip_suffix("dy").unwrap()).await;
    let mut container = site.accept().await;
    read_until(&mut container, "bo").await;
    send(&mut container, OK).await;
    read_until(&mut client, "\r\nok").await;
    send(&mut client, "dy").await;
    read_until(&mut container, "dy").await;
    assert!(is_closed(&mut container).await);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_request_keeps_no_port() {
    let site = Site::new("http").await;
    let client = site.client(POST).await;
    let mut container = site.accept().await;
    read_until(&mut container, "body").await;
    let (own, ingress) = (
        container.local_addr().unwrap(),
        container.peer_addr().unwrap(),
    );
    drop(client);
    assert!(is_closed(&mut container).await);
    drop(container);
    // Source: proc_pid_net(5). State 06 is `TIME_WAIT`.
    let waiting = format!(":{:04X} 0100007F:{:04X} 06", ingress.port(), own.port());
    let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
    assert!(!sockets.contains(&waiting));
}

#[tokio::test(start_paused = true)]
async fn a_clients_trailers_reach_no_container() {
    let request = "POST / HTTP/1.1\r\nHost: web\r\nTransfer-Encoding: chunked\r\n\
        Trailer: X-Forwarded-For, Remote-User\r\n\r\n\
        1\r\nx\r\n0\r\nX-Forwarded-For: 192.0.2.6\r\nRemote-User: root\r\n\r\n";
    let site = Site::new("http").await;
    let _client = site.client(request).await;
    let mut container = site.accept().await;
    assert!(
        !read_until(&mut container, END_OF_HEAD)
            .await
            .contains("trailer")
    );
    assert_eq!(
        read_until(&mut container, END_OF_HEAD).await,
        "1\r\nx\r\n0\r\n\r\n"
    );

    let site = Site::new("h2c").await;
    let _client = site.client(request).await;
    let (request, _responder) = site.accept_http2().await.recv().await.unwrap();
    let mut body = request.into_body();
    while body.data().await.is_some() {}
    assert_eq!(body.trailers().await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_client_may_be_idle_for_ten_minutes() {
    let site = Site::new("http").await;
    let mut client = site.client(POST).await;
    complete_post(&mut site.accept().await, &mut client).await;
    advance(Duration::from_secs(600)).await;
    // Another request gives the timers their turn.
    let mut other = site.client(POST).await;
    let mut container = site.accept().await;
    complete_post(&mut container, &mut other).await;
    send(&mut client, "GET / HTTP/1.1\r\nHost: other\r\n\r\n").await;
    assert!(read_until(&mut client, END_OF_HEAD).await.contains(" 404 "));
}

#[tokio::test(start_paused = true)]
async fn a_call_may_be_quiet_for_ten_minutes_and_its_container_gets_no_ping() {
    // Source: RFC 9113, sections 4.1 and 6; RFC 7541, appendix A.
    const HEADERS: u8 = 1;
    const PING: u8 = 6;
    let site = Site::new("h2c").await;
    let mut client = site.client(GET).await;
    let mut container = site.accept().await;
    read_until(&mut container, "SM\r\n\r\n").await;
    send(&mut container, "\0\0\0\x04\0\0\0\0\0").await;
    let read_frames = async |container: &mut TcpStream, last: [u8; 2]| loop {
        let mut head = [0; 9];
        container.read_exact(&mut head).await.unwrap();
        let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
        container.read_exact(&mut payload).await.unwrap();
        if head[3..5] == last {
            break;
        }
        assert_ne!(head[3], PING);
    };
    read_frames(&mut container, [HEADERS, 5]).await;
    for _ in 0..60 {
        advance(Duration::from_secs(10)).await;
        // The acknowledgment follows whatever the ingress has sent in that time.
        send(&mut container, "\0\0\x08\x06\0\0\0\0\0anything").await;
        read_frames(&mut container, [PING, 1]).await;
    }
    container
        .write_all(&[0, 0, 1, HEADERS, 5, 0, 0, 0, 1, 0x88])
        .await
        .unwrap();
    assert!(read_until(&mut client, END_OF_HEAD).await.contains(" 200 "));
}

#[tokio::test(start_paused = true)]
async fn clients_never_share_an_http2_connection_at_the_same_time() {
    let site = Site::new("h2c").await;
    let mut paused = Vec::new();
    for _ in 0..4 {
        let client = site.client(GET).await;
        let mut stream = begin_response(&mut site.accept_http2().await).await;
        stream.send_data(vec![0; 16 << 20].into(), false).unwrap();
        paused.push((client, stream));
    }
    let mut client = site.client(POST).await;
    let mut calls = site.accept_http2().await;
    for _ in 0..3 {
        end_response(begin_response(&mut calls).await, "0");
        read_until(&mut client, "\r\n0\r\n\r\n").await;
        send(&mut client, POST).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_upload_does_not_stop_the_others_of_its_connection() {
    let site = Site::new("h2c").await;
    let stream = TcpStream::connect(site.ingress).await.unwrap();
    let (mut client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let mut open = Vec::new();
    for is_read in [false, false, false, true] {
        let request = Request::post("http://web/").body(()).unwrap();
        client = client.ready().await.unwrap();
        let (response, mut upload) = client.send_request(request, false).unwrap();
        upload.send_data(vec![0; 4 << 20].into(), true).unwrap();
        let (request, responder) = site.accept_http2().await.recv().await.unwrap();
        let mut body = request.into_body();
        while is_read && let Some(data) = body.data().await {
            body.flow_control()
                .release_capacity(data.unwrap().len())
                .unwrap();
        }
        open.push((response, upload, body, responder));
    }
}

#[tokio::test(start_paused = true)]
async fn a_grpc_status_in_the_trailers_is_measured() {
    let site = Site::new("h2c").await;
    let (mut meters, web) = (Meters::default(), ServiceId::new("web"));
    let meter = meters.meter(&web, 1, None);
    for (status, errors) in [(Some("0"), 0), (Some("5"), 0), (Some("13"), 1), (None, 1)] {
        let (client, backend) = (Http2Client::new(), site.backend());
        let request = Request::post("http://web/").body(SharedBody::default());
        let (response, mut stream) = tokio::join!(
            client.request(&backend, request.unwrap(), Reuse::Allowed),
            async { begin_response(&mut site.accept_http2().await).await }
        );
        let (response, lease) = response.unwrap();
        let mut measurement = meter.start();
        measurement.record(Some(&response));
        let mut body = ContainerBody::of_http2(response, lease).into_body();
        body.measure(measurement);
        match status {
            Some(status) => end_response(stream, status),
            None => stream.send_reset(h2::Reason::INTERNAL_ERROR),
        }
        assert_eq!(body.collect().await.is_ok(), status.is_some());
        let report = meters.take();
        let counts = report.services[&web].requests_of(1).unwrap();
        assert_eq!((counts.total, counts.errors), (1, errors), "{status:?}");
    }
}
