//! The clients, which run on the switch and record every request.
//!
//! Each service has one client. It opens a connection for each request, to each host in turn.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use crate::history::Request;
use crate::observe;
use crate::stack::Service;
use crate::world::World;

/// The kernel accepts connections even on a busy machine. This allows for two lost packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const PING_INTERVAL: Duration = Duration::from_millis(300);
/// Where no check looks at the responses, a client sends only one in this many requests, to save CPU
/// time. The number is prime, so that every host still gets its turn.
const UNJUDGED_STRIDE: usize = 7;
/// The time without a response that counts as a stall. The leader suspects a node after 2.5 seconds
/// without a heartbeat, part of which is the normal interval.
const STALL: Duration = Duration::from_millis(1500);

/// A successful response.
pub(crate) struct Response {
    pub(crate) version: usize,
    pub(crate) body: String,
}

/// Sends requests to a service until `is_over` is set.
pub(crate) fn use_service(world: &World, service: Service, is_over: &AtomicBool) {
    let pause = Duration::from_millis(if service.is_store() { 400 } else { 120 });
    for number in (1..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        sleep(pause);
        let is_judged = service.is_store() || world.is_planned.load(Ordering::Relaxed);
        if !is_judged && number % UNJUDGED_STRIDE != 0 {
            continue;
        }
        let hosts: Vec<usize> = world.entry_points.lock().iter().copied().collect();
        let host = hosts[number % hosts.len()];
        let write = service.is_store().then_some(number as u64);
        let query = write.map_or(String::new(), |value| format!("write={value}"));
        let start = world.now();
        let error = request(service, host, &query).err();
        let span = world.since(start);
        world.history.lock().requests.push(Request {
            span,
            service,
            host,
            write,
            error,
        });
    }
}

/// Pings a node until `is_over` is set, and records when it stalls.
pub(crate) fn watch_node(world: &World, host: usize, is_over: &AtomicBool) {
    let socket = (world.testbed.read().cluster.host(host)).path("run/wharfie.sock");
    let ping = || -> std::io::Result<()> {
        let mut stream = UnixStream::connect(&socket)?;
        stream.set_read_timeout(Some(STALL))?;
        stream.write_all(b"GET /_ping HTTP/1.0\r\n\r\n")?;
        stream.read_exact(&mut [0])
    };
    let mut last = world.now();
    while !is_over.load(Ordering::Relaxed) {
        let has_responded = ping().is_ok();
        let (silence, is_faulty) = (world.since(last), world.faulty.lock().contains(&host));
        if !is_faulty && silence.end - silence.start > STALL && is_in_use(world, host) {
            let stalls = &mut world.history.lock().stalls;
            stalls.retain(|(other, span)| (*other, span.start) != (host, last));
            stalls.push((host, silence));
        }
        if has_responded || is_faulty {
            last = silence.end;
        }
        sleep(PING_INTERVAL);
    }
}

/// Returns whether a host matters to the clients. A node restarts when it joins or leaves, but it
/// does not matter then.
fn is_in_use(world: &World, host: usize) -> bool {
    let is_entry_point = world.entry_points.lock().contains(&host);
    is_entry_point || observe::containers(world).iter().any(|it| it.host == host)
}

/// Sends a request to `app.sh`. The calling thread must be in the switch's network namespace.
pub(crate) fn request(service: Service, host: usize, query: &str) -> Result<Response, String> {
    let last_byte = u8::try_from(host + 1).unwrap();
    let address = SocketAddr::from(([10, 77, 0, last_byte], service.port()));
    let mut stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)
        .map_err(|error| format!("cannot connect: {error}"))?;
    let mut text = String::new();
    let request = format!("GET /cgi-bin/app?{query} HTTP/1.0\r\n\r\n");
    (stream.set_read_timeout(Some(RESPONSE_TIMEOUT)))
        .and_then(|()| stream.write_all(request.as_bytes()))
        .and_then(|()| stream.read_to_string(&mut text))
        .map_err(|error| format!("no response: {error}"))?;
    let body = text.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    let response = || {
        let (body, version) = body.rsplit_once(&format!("\nok {service} "))?;
        Some(Response {
            version: version.trim_end().parse().ok()?,
            body: body.to_owned(),
        })
    };
    response().ok_or_else(|| format!("bad response {body:.200?}"))
}
