//! The ingress access log: one line per request in Apache's combined format, followed by the
//! domain, the container, and the seconds until the response ended.
//!
//! ```text
//! 192.0.2.1 - - [20/Dec/2026:17:05:38 +0000] "GET / HTTP/1.1" 200 512 "-" "curl/8" app.example.com 10.1.0.2:80 0.004
//! ```
//!
//! The log consists of at most two files of [`MAX_FILE_BYTES`] each. Lines are written in batches,
//! [`WRITE_INTERVAL`] after the first one. A request never waits for the disk, so a slow disk drops
//! lines. [`RequestCounters`] count every request.
//!
//! Source: Apache HTTP Server, `mod_log_config`.

use std::error::Error;
use std::fmt::{self, Write as _};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header};
use hyper::body::{Body, Frame, SizeHint};
use jiff::Timestamp;
use parking_lot::{Condvar, Mutex, MutexGuard};
use wharfie_sys::listener::ConnectionPermit;

use super::body::SharedBody;
use super::grpc;
use super::in_flight::Flight;
use super::reply::{Reply, ReplyBody};
use super::requests::RequestCounters;
use super::table::Route;

const MAX_FILE_BYTES: u64 = 64 << 20;
/// Size limit for lines that have not been written to disk yet.
const MAX_PENDING_BYTES: usize = 4 << 20;
pub(super) const WRITE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Default)]
pub(super) struct AccessLog(Arc<Pending>);

#[derive(Default)]
struct Pending {
    lines: Mutex<Lines>,
    has_lines: Condvar,
    requests: Arc<RequestCounters>,
}

#[derive(Default)]
struct Lines {
    text: String,
    /// The most recent second, formatted as in the log lines.
    time: String,
    second: i64,
}

/// The parts of a line that are known before the response.
pub(super) struct AccessLine {
    client: IpAddr,
    method: Method,
    uri: Uri,
    version: Version,
    referer: Option<HeaderValue>,
    agent: Option<HeaderValue>,
    host: Option<HeaderValue>,
    route: Option<Arc<Route>>,
    started: Instant,
    /// The request is in flight until its line is written.
    _flight: Option<Flight>,
}

impl AccessLine {
    pub(super) fn new<B>(request: &Request<B>, client: IpAddr, route: Option<Arc<Route>>) -> Self {
        let header = |name| request.headers().get(name).cloned();
        Self {
            client: client.to_canonical(),
            method: request.method().clone(),
            uri: request.uri().clone(),
            version: request.version(),
            referer: header(header::REFERER),
            agent: header(header::USER_AGENT),
            host: header(header::HOST),
            _flight: route.as_deref().and_then(Route::enter),
            route,
            started: Instant::now(),
        }
    }
}

/// Client-supplied text, escaped so that it cannot end its quotes or its line.
struct Quoted<'a>(&'a [u8]);

impl<'a> Quoted<'a> {
    fn header(value: Option<&'a HeaderValue>) -> Self {
        Self(value.map_or(b"-", HeaderValue::as_bytes))
    }
}

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
        let text = String::from_utf8_lossy(self.0);
        if self.0.iter().all(is_plain) {
            return f.write_str(&text);
        }
        for letter in text.chars() {
            if letter == '"' || letter == '\\' || letter.is_control() {
                write!(f, "{}", letter.escape_default())?;
            } else {
                f.write_char(letter)?;
            }
        }
        Ok(())
    }
}

impl AccessLog {
    /// Opens `access.log` in the directory and writes to it on a dedicated thread.
    pub(super) fn open(directory: &Path, requests: Arc<RequestCounters>) -> io::Result<Self> {
        let path = directory.join("access.log");
        let file = File::options().create(true).append(true).open(&path)?;
        let pending = Arc::new(Pending {
            requests,
            ..Pending::default()
        });
        let log = Self(pending.clone());
        std::thread::Builder::new()
            .name("access-log".into())
            .spawn(move || pending.write_all(&path, file))?;
        Ok(log)
    }

    /// Writes the line once the response has been sent or aborted. The rest of the request and its
    /// permit are kept until then.
    pub(super) fn follow(
        &self,
        line: AccessLine,
        request: SharedBody,
        permit: Option<ConnectionPermit>,
        reply: Reply,
        backend: Option<SocketAddr>,
    ) -> Response<LoggedBody> {
        let status = reply.status();
        let is_call = grpc::is_call(reply.headers());
        let is_failed_call = grpc::is_server_error(reply.headers());
        reply.map(|body| LoggedBody {
            body,
            sent: 0,
            line,
            status,
            is_call,
            is_failed_call,
            backend,
            log: self.clone(),
            _request: request,
            _permit: permit,
        })
    }
}

impl Pending {
    fn lock(&self) -> MutexGuard<'_, Lines> {
        self.lines.lock()
    }

    /// Writes lines to the file as they come.
    fn write_all(&self, path: &PathBuf, mut file: File) {
        let mut len = file.metadata().map_or(0, |file| file.len());
        loop {
            self.has_lines
                .wait_while(&mut self.lock(), |lines| lines.text.is_empty());
            std::thread::sleep(WRITE_INTERVAL);
            let text = std::mem::take(&mut self.lock().text);
            if len + text.len() as u64 > MAX_FILE_BYTES {
                let _ = fs::rename(path, path.with_extension("log.1"));
                match File::options().create(true).append(true).open(path) {
                    Ok(next) => file = next,
                    Err(_) => continue,
                }
                len = 0;
            }
            if file.write_all(text.as_bytes()).is_ok() {
                len += text.len() as u64;
            }
        }
    }
}

impl Lines {
    fn add(&mut self, body: &LoggedBody, now: Timestamp, duration: Duration) {
        if self.text.len() > MAX_PENDING_BYTES {
            return;
        }
        if self.second != now.as_second() {
            self.second = now.as_second();
            self.time = now.strftime("%d/%b/%Y:%H:%M:%S +0000").to_string();
        }
        let (line, time, status, size) = (&body.line, &self.time, body.status.as_u16(), body.sent);
        let path = line.uri.path_and_query().map_or("/", |path| path.as_str());
        let path = Quoted(path.as_bytes());
        let (referer, agent) = (
            Quoted::header(line.referer.as_ref()),
            Quoted::header(line.agent.as_ref()),
        );
        let host = match line.uri.host() {
            Some(host) => Quoted(host.as_bytes()),
            None => Quoted::header(line.host.as_ref()),
        };
        let AccessLine {
            client,
            method,
            version,
            ..
        } = line;
        // Writing to a `String` cannot fail.
        let _ = write!(
            self.text,
            "{client} - - [{time}] \"{method} {path} {version:?}\" {status} {size} \"{referer}\" \"{agent}\" {host} "
        );
        let _ = match body.backend {
            Some(backend) => write!(self.text, "{backend}"),
            None => write!(self.text, "-"),
        };
        let (seconds, millis) = (duration.as_secs(), duration.subsec_millis());
        let _ = writeln!(self.text, " {seconds}.{millis:03}");
    }
}

/// A response body that counts the bytes sent to the client.
pub(super) struct LoggedBody {
    body: ReplyBody,
    sent: u64,
    line: AccessLine,
    status: StatusCode,
    /// Whether this is a gRPC call, and whether it has ended with a server error.
    is_call: bool,
    is_failed_call: bool,
    backend: Option<SocketAddr>,
    log: AccessLog,
    _request: SharedBody,
    _permit: Option<ConnectionPermit>,
}

impl Body for LoggedBody {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            self.sent += data.len() as u64;
        }
        self.is_failed_call |= self.is_call && frame.as_ref().is_some_and(grpc::fails);
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for LoggedBody {
    fn drop(&mut self) {
        let pending = &self.log.0;
        let (route, duration) = (self.line.route.as_deref(), self.line.started.elapsed());
        let status = if self.is_failed_call {
            StatusCode::INTERNAL_SERVER_ERROR
        } else {
            self.status
        };
        pending.requests.count(route, status, duration);
        let mut lines = pending.lock();
        let is_first = lines.text.is_empty();
        lines.add(self, Timestamp::now(), duration);
        drop(lines);
        if is_first {
            pending.has_lines.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{Either, Full};

    use super::*;

    #[test]
    fn a_client_cannot_forge_a_line() {
        assert_eq!(Quoted(b"a\" 200\nb").to_string(), r#"a\" 200\nb"#);
        assert_eq!(Quoted("plain/ä".as_bytes()).to_string(), "plain/ä");
    }

    #[test]
    fn a_line_has_the_combined_format() {
        let directory = tempfile::tempdir().unwrap();
        let log = AccessLog::open(directory.path(), Arc::default()).unwrap();
        let request = Request::get("/a?b=c")
            .header("host", "app.test")
            .header("user-agent", "curl/8")
            .body(())
            .unwrap();
        let line = AccessLine::new(&request, "::ffff:192.0.2.1".parse().unwrap(), None);
        let reply = Response::new(Either::Right(Full::from("page")));
        let backend = "10.0.0.1:80".parse().unwrap();
        let mut reply = log.follow(line, SharedBody::default(), None, reply, Some(backend));
        reply.body_mut().sent = 4;
        drop(reply);
        let path = directory.path().join("access.log");
        let text = (0..100).find_map(|_| {
            std::thread::sleep(WRITE_INTERVAL);
            fs::read_to_string(&path)
                .ok()
                .filter(|text| !text.is_empty())
        });
        let text = text.unwrap();
        let (start, end) = (text.split('[').next(), text.split(']').next_back());
        assert_eq!(start, Some("192.0.2.1 - - "));
        let expected = " \"GET /a?b=c HTTP/1.1\" 200 4 \"-\" \"curl/8\" app.test 10.0.0.1:80 0.0";
        assert!(end.unwrap().starts_with(expected), "{text}");
    }
}
