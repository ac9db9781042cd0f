//! Clients that send requests to a web server in a loop, and count the requests that get no
//! complete response.
//!
//! A request is lost if its connection is refused, reset or silent for [`ANSWER_TIMEOUT`], or if
//! the response is incomplete. Clients alternate: one opens a connection for each request, and the
//! next keeps its connection alive for as long as the server does. A server may close a keep-alive
//! connection just as the next request is sent; such losses are also counted separately.
//!
//! ```ignore
//! let mut load = Load::new();
//! load.ask(&host, "127.0.0.1:8080", 8);
//! host.wharfie("-p app restart web").succeeds();
//! assert_eq!(load.stop().lost, Vec::<String>::new());
//! ```

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::Host;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between one client's requests, since the servers share the CPUs with the clients.
const PAUSE: Duration = Duration::from_millis(4);

/// A web server that shuts down gracefully: it completes its responses, and ends each connection
/// with a response that announces the close. Needs the image `python`.
pub(crate) const GRACEFUL_SERVER: &str = r#"
import http.server, signal, threading
stopping = threading.Event()
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version, wbufsize, disable_nagle_algorithm = 'HTTP/1.1', -1, True
    def do_GET(self):
        self.send_response(200)
        self.send_header('Content-Length', '1000')
        if stopping.is_set():
            self.send_header('Connection', 'close')
        self.end_headers()
        self.wfile.write(b'x' * 1000)
    def log_message(self, *words):
        pass
class Server(http.server.ThreadingHTTPServer):
    request_queue_size, daemon_threads = 128, False
def stop(*_):
    stopping.set()
    threading.Thread(target=server.shutdown).start()
server = Server(('', 80), Handler)
signal.signal(signal.SIGTERM, stop)
server.serve_forever(0.05)
server.server_close()
"#;

/// The results of the clients' requests.
#[derive(Debug, Default)]
pub(crate) struct LoadResult {
    pub(crate) requests: usize,
    pub(crate) lost: Vec<String>,
    /// The number of lost requests that got no response in time.
    pub(crate) hung: usize,
    /// The number of lost requests that raced with the server closing the connection.
    pub(crate) crossed: usize,
    /// The number of responses with a 5xx status. They are complete, and so not lost.
    pub(crate) server_errors: usize,
    pub(crate) slowest: Duration,
    /// The latencies of the complete responses.
    pub(crate) times: Vec<Duration>,
}

impl LoadResult {
    pub(crate) fn add(&mut self, other: Self) {
        self.requests += other.requests;
        self.lost.extend(other.lost);
        self.hung += other.hung;
        self.crossed += other.crossed;
        self.server_errors += other.server_errors;
        self.slowest = self.slowest.max(other.slowest);
        self.times.extend(other.times);
    }
}

/// A request without a complete response.
struct Failure {
    kind: FailureKind,
    text: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FailureKind {
    Broken,
    Hung,
    Crossed,
}

impl Failure {
    fn of(what: &str, error: &std::io::Error) -> Self {
        // A read timeout is reported as `WouldBlock`.
        let is_late = matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock);
        Self {
            kind: if is_late {
                FailureKind::Hung
            } else {
                FailureKind::Broken
            },
            text: format!("{what}: {error}"),
        }
    }
}

/// Clients that run until [`Load::stop`].
pub(crate) struct Load {
    started_at: Instant,
    is_over: Arc<AtomicBool>,
    result: Arc<Mutex<LoadResult>>,
    clients: Vec<JoinHandle<()>>,
}

impl Load {
    pub(crate) fn new() -> Self {
        Self {
            started_at: Instant::now(),
            is_over: Arc::default(),
            result: Arc::default(),
            clients: Vec::new(),
        }
    }

    /// Adds clients on a host.
    pub(crate) fn ask(&mut self, host: &Host, address: &str, clients: usize) {
        self.ask_from(host.anchor.id().into(), address, clients);
    }

    /// Adds clients in the network namespace of a process.
    pub(crate) fn ask_from(&mut self, pid: u64, address: &str, clients: usize) {
        let address: SocketAddr = address.parse().unwrap();
        let (started_at, is_over, result) =
            (self.started_at, self.is_over.clone(), self.result.clone());
        // Threads inherit the namespace of the thread that spawned them.
        let started = super::in_network_of(pid, move || {
            let start = |number: usize| {
                let (is_over, result) = (is_over.clone(), result.clone());
                std::thread::spawn(move || {
                    let keeps_connection = number % 2 == 1;
                    let mut client = Client {
                        address,
                        keeps_connection,
                        connection: None,
                    };
                    while !is_over.load(Ordering::Relaxed) {
                        let asked_at = Instant::now();
                        let answer = client.ask();
                        let after = asked_at.elapsed();
                        let mut result = result.lock().unwrap();
                        result.requests += 1;
                        result.slowest = result.slowest.max(after);
                        match answer {
                            Ok(status) => {
                                result.server_errors += usize::from(status >= 500);
                                result.times.push(after);
                            }
                            Err(Failure { kind, text }) => {
                                result.hung += usize::from(kind == FailureKind::Hung);
                                result.crossed += usize::from(kind == FailureKind::Crossed);
                                let kind = if keeps_connection { "kept" } else { "new" };
                                let at = asked_at - started_at;
                                result.lost.push(format!(
                                    "{at:.3?}: {address}, {kind} connection: {text} after {after:.3?}"
                                ));
                            }
                        }
                        drop(result);
                        std::thread::sleep(PAUSE);
                    }
                })
            };
            (0..clients).map(start).collect::<Vec<_>>()
        });
        self.clients.extend(started);
    }

    pub(crate) fn has_clients(&self) -> bool {
        !self.clients.is_empty()
    }

    /// Returns the number of requests since the last call to [`Self::take`].
    pub(crate) fn requests(&self) -> usize {
        self.result.lock().unwrap().requests
    }

    /// Returns what the clients have seen since the last call.
    pub(crate) fn take(&self) -> LoadResult {
        std::mem::take(&mut self.result.lock().unwrap())
    }

    pub(crate) fn stop(self) -> LoadResult {
        self.is_over.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.join().unwrap();
        }
        let result = &mut self.result.lock().unwrap();
        std::mem::take(result)
    }
}

struct Client {
    address: SocketAddr,
    keeps_connection: bool,
    connection: Option<BufReader<TcpStream>>,
}

impl Client {
    /// Returns the status of the response.
    fn ask(&mut self) -> Result<u16, Failure> {
        let (connection, is_reused) = match self.connection.take() {
            Some(connection) => (connection, true),
            None => {
                let connected = connect(self.address);
                let connected = connected.map_err(|error| Failure::of("cannot connect", &error))?;
                (connected, false)
            }
        };
        let (status, connection) = answer(connection, self.keeps_connection, is_reused)?;
        self.connection = connection;
        Ok(status)
    }
}

fn connect(address: SocketAddr) -> std::io::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect_timeout(&address, ANSWER_TIMEOUT)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(BufReader::new(stream))
}

/// Sends a request and reads the complete response. Returns its status, and the connection if the
/// server keeps it open.
fn answer(
    mut connection: BufReader<TcpStream>,
    keeps_connection: bool,
    is_reused: bool,
) -> Result<(u16, Option<BufReader<TcpStream>>), Failure> {
    let request = if keeps_connection {
        "GET / HTTP/1.1\r\nHost: web\r\n\r\n"
    } else {
        "GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n"
    };
    (connection.get_mut().write_all(request.as_bytes()))
        .map_err(|error| Failure::of("cannot send", &error))?;
    let (mut status, mut length, mut is_open) = (0, 0, keeps_connection);
    let mut may_cross = is_reused;
    loop {
        let mut line = String::new();
        let read = connection.read_line(&mut line);
        match (read, line.trim_end()) {
            (Err(error), _) => return Err(Failure::of("no answer", &error)),
            (Ok(0), _) => {
                return Err(Failure {
                    kind: if may_cross {
                        FailureKind::Crossed
                    } else {
                        FailureKind::Broken
                    },
                    text: "no answer: the connection was closed".to_owned(),
                });
            }
            (Ok(_), "") => break,
            (Ok(_), line) => {
                may_cross = false;
                let line = line.to_ascii_lowercase();
                if let Some(code) = line
                    .strip_prefix("http/")
                    .and_then(|rest| rest.split(' ').nth(1))
                {
                    status = code.parse().expect("the server writes a number");
                }
                if let Some(value) = line.strip_prefix("content-length:") {
                    length = value.trim().parse().expect("the server writes a number");
                }
                is_open &= line != "connection: close";
            }
        }
    }
    let mut body = vec![0; length];
    (connection.read_exact(&mut body)).map_err(|error| Failure::of("half an answer", &error))?;
    Ok((status, Some(connection).filter(|_| is_open)))
}
