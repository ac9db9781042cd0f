//! Sends HTTP requests as one of the actors, with one curl(1) process for a whole batch.

use std::fmt::{self, Write as _};
use std::fs;

use crate::support::{Host, PATIENCE};

/// Follows the body of each response.
const TRAILER: &str = "\n@@@ ";
/// curl's exit code when `max-time` has passed.
const TIMED_OUT: u32 = 28;

#[derive(Clone)]
pub(super) struct Request {
    pub(super) method: String,
    pub(super) path: String,
    /// Sent unless the method is `GET` or `HEAD`.
    pub(super) body: String,
}

pub(super) struct Response {
    /// 0 if there was no response.
    pub(super) status: u32,
    /// curl's exit code.
    pub(super) code: u32,
    /// Whether the API itself responded, as opposed to something in front of it.
    pub(super) is_from_api: bool,
    pub(super) body: String,
}

/// An address, and the credentials to present there.
#[derive(Clone)]
pub(super) struct Client<'a> {
    host: &'a Host,
    url: String,
    /// Lines of curl's configuration file.
    options: String,
}

impl Request {
    /// Creates a request from a line such as `GET /info`. Its body is malformed, so that it changes nothing.
    pub(super) fn new(line: &str) -> Self {
        let (method, path) = line.split_once(' ').unwrap();
        Self {
            method: method.to_owned(),
            path: path.to_owned(),
            body: "[".to_owned(),
        }
    }

    pub(super) fn with_body(self, body: impl ToString) -> Self {
        let body = body.to_string();
        Self { body, ..self }
    }
}

impl Response {
    /// Returns whether the server ended the TLS handshake, or the connection right after it.
    pub(super) fn is_refused_by_tls(&self) -> bool {
        self.status == 0 && matches!(self.code, 35 | 52 | 55 | 56)
    }

    pub(super) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self}"))
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (status, code, body) = (self.status, self.code, self.body.trim());
        write!(f, "status {status}, curl's exit code {code}, {body:.200}")
    }
}

impl<'a> Client<'a> {
    /// Creates a client that runs on `host`, and has no credentials.
    pub(super) fn new(host: &'a Host, url: impl Into<String>) -> Self {
        let (url, options) = (url.into(), String::new());
        Self { host, url, options }
    }

    /// Creates a client of a Unix socket, whose path is relative to the host's directory.
    pub(super) fn of_socket(host: &'a Host, path: &str) -> Self {
        Self::new(host, "http://node").with("unix-socket", host.path(path).display())
    }

    /// Adds one of curl's long options.
    pub(super) fn with(mut self, option: &str, value: impl ToString) -> Self {
        let _ = writeln!(self.options, "{option} = {:?}", value.to_string());
        self
    }

    pub(super) fn bearer(self, token: &str) -> Self {
        self.with("header", format!("Authorization: Bearer {token}"))
    }

    /// Puts `prefix` before every path.
    pub(super) fn below(mut self, prefix: &str) -> Self {
        self.url.push_str(prefix);
        self
    }

    pub(super) fn send(&self, request: &Request) -> Response {
        self.send_all(std::slice::from_ref(request)).remove(0)
    }

    pub(super) fn send_all(&self, requests: &[Request]) -> Vec<Response> {
        self.send_within(requests, PATIENCE.as_secs())
    }

    /// Sends requests whose responses may be endless. Each is cut off after a second, and repeated with more time if
    /// its response had not begun.
    pub(super) fn sample_all(&self, requests: &[Request]) -> Vec<Response> {
        let mut responses = self.send_within(requests, 1);
        for (request, response) in requests.iter().zip(&mut responses) {
            for seconds in [4, 16, PATIENCE.as_secs()] {
                if response.status == 0 && response.code == TIMED_OUT {
                    *response =
                        (self.send_within(std::slice::from_ref(request), seconds)).remove(0);
                }
            }
        }
        responses
    }

    fn send_within(&self, requests: &[Request], seconds: u64) -> Vec<Response> {
        let describe = |Request { method, path, body }: &Request| {
            let method = match method.as_str() {
                "GET" => String::new(),
                "HEAD" => "head\n".to_owned(),
                _ => format!("request = {method}\ndata-raw = {body:?}\n"),
            };
            let url = format!("{}{path}", self.url);
            let trailer = format!("{TRAILER}%{{http_code}} %{{exitcode}} %header{{api-version}}\n");
            format!(
                "url = {url:?}\n{method}{}insecure\ngloboff\nmax-time = {seconds}\nwrite-out = {trailer:?}\n",
                self.options
            )
        };
        let config: Vec<String> = requests.iter().map(describe).collect();
        let file = self.host.path("curl.conf");
        fs::write(&file, config.join("next\n")).unwrap();
        let ran = (self.host).run("curl", &["--silent", "--config", &file.to_string_lossy()]);
        let responses = parse(&ran.stdout);
        assert_eq!(responses.len(), requests.len(), "{ran}");
        responses
    }
}

fn parse(mut output: &str) -> Vec<Response> {
    let mut responses = Vec::new();
    while let Some((body, rest)) = output.split_once(TRAILER) {
        let (trailer, rest) = rest.split_once('\n').unwrap();
        let fields: Vec<&str> = trailer.split_whitespace().collect();
        responses.push(Response {
            status: fields[0].parse().unwrap(),
            code: fields[1].parse().unwrap(),
            is_from_api: fields.len() > 2,
            body: body.to_owned(),
        });
        output = rest;
    }
    responses
}
