//! Sends HTTP requests at a fixed rate, whatever has become of the earlier ones.
//!
//! Unlike the clients of [`load`](super::load), these do not slow down when a server hangs, so the
//! number of failed requests is what a site's visitors would see.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use super::in_network_of;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// One request and what became of it.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) sent_at: Instant,
    pub(crate) duration: Duration,
    /// The status and the body, as in `200 v1`, or the error.
    pub(crate) answer: String,
}

impl Outcome {
    pub(crate) fn is_success(&self) -> bool {
        self.answer.starts_with("200 ")
    }
}

/// Requests that are sent until this is stopped or dropped.
pub(crate) struct Requests {
    running: Sender<()>,
    outcomes: Receiver<Outcome>,
}

impl Requests {
    /// Starts to send requests for a domain from the network namespace of a process.
    pub(crate) fn start(pid: u64, address: &str, domain: &str, per_second: u32) -> Self {
        let (address, headers) = (address.parse().unwrap(), format!("Host: {domain}\r\n"));
        let ((running, stopped), (results, outcomes)) = (mpsc::channel(), mpsc::channel());
        let send = move || {
            let mut next = Instant::now();
            while stopped.recv_timeout(next.saturating_duration_since(Instant::now()))
                == Err(RecvTimeoutError::Timeout)
            {
                let (results, headers) = (results.clone(), headers.clone());
                thread::spawn(move || results.send(request(address, &headers)));
                next += Duration::from_secs(1) / per_second;
            }
        };
        // A thread inherits the namespace of the thread that spawns it.
        in_network_of(pid, move || drop(thread::spawn(send)));
        Self { running, outcomes }
    }

    /// Waits for the requests in flight, and returns all outcomes in the order of their requests.
    pub(crate) fn stop(self) -> Vec<Outcome> {
        drop(self.running);
        let mut outcomes = Vec::from_iter(self.outcomes);
        outcomes.sort_by_key(|it| it.sent_at);
        outcomes
    }
}

/// Sends one request on a new connection. Each of the `headers` ends with CRLF.
pub(crate) fn request(address: SocketAddr, headers: &str) -> Outcome {
    let sent_at = Instant::now();
    let exchange = || -> io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&address, ANSWER_TIMEOUT)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        stream.write_all(format!("GET / HTTP/1.0\r\n{headers}\r\n").as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response).map(|_| response)
    };
    let response = exchange().unwrap_or_else(|error| error.to_string());
    let answer = match (response.get(9..12), response.split_once("\r\n\r\n")) {
        (Some(status), Some((_, body))) => format!("{status} {}", body.trim_end()),
        _ => response,
    };
    Outcome {
        sent_at,
        duration: sent_at.elapsed(),
        answer,
    }
}
