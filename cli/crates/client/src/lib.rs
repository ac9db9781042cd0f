//! Client for the node's API. A command starts the node if nothing is listening on the default
//! socket.
//!
//! ```text
//! command ─► Client ══ /run/wharfie/wharfie.sock ══► node
//!              └─ no listener: spawn `wharfie agent --detached`, then use the same socket
//! ```
//!
//! Every request uses its own connection. Opening a Unix socket takes microseconds, and this way a
//! stream (watch, logs, exec) never blocks another request.
//!
//! This crate never reads Compose files or parses the command line.
//!
//! # Example
//!
//! This example creates a client. It connects with its first request.
//!
//! ```
//! use wharfie_client::{Client, Endpoint};
//!
//! let endpoint: Endpoint = "ssh://ann@example.com".parse()?;
//! let client = Client::new(endpoint);
//!
//! assert_eq!(client.endpoint().to_string(), "ssh://ann@example.com");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used))]

use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Once;

use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Empty, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{
    AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST, HeaderValue, TE, UPGRADE, USER_AGENT,
};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use wharfie_api_types::docker::ErrorResponse;
use wharfie_api_types::header::CONFIRM_END_HEADER;
use wharfie_api_types::header::OWN_USER_AGENT;
use wharfie_api_types::header::{AUTHOR_HEADER, REMOTE_HEADER, SCOPE_HEADER, STALE_HEADER};
use wharfie_output as output;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tls_files::ClientProof;
use wharfie_sys::tls_files::TlsFiles;

use self::dry_run::{Change, JsonBody};

pub mod credentials;
mod demux;
mod dry_run;
mod lines;
pub mod node;
mod notice;
mod ssh;
mod tls;

pub use demux::{Demultiplexer, Framing, StdStream};
pub use lines::{ByteLines, JsonLines};
pub use notice::Notice;
pub use ssh::SshAddress;

/// A connection upgraded from HTTP to a raw bidirectional stream.
pub type Hijacked = TokioIo<hyper::upgrade::Upgraded>;

/// The streams of a process.
pub struct Attached {
    pub connection: Hijacked,
    /// Whether the node confirms complete output: see [`Demultiplexer::is_confirmed`]. It does not
    /// for a process with a TTY.
    pub confirms_end: bool,
}

pub type Body = BoxBody<Bytes, io::Error>;

/// The error for a request that got no usable response.
#[derive(Debug, Error)]
pub enum ApiError {
    #[error("cannot connect to the wharfie daemon at {endpoint} ({cause}). Is the daemon running?")]
    Unreachable {
        endpoint: Endpoint,
        cause: io::Error,
    },
    #[error("{message}")]
    Refused {
        status: u16,
        message: String,
        hint: Option<String>,
    },
    /// The request was described instead of sent. The command exits successfully at this point.
    #[error("this is a dry run")]
    DryRun,
    #[error("the connection to the node was lost")]
    Broken(#[from] hyper::Error),
    /// The stream that supplies the request body failed. hyper only lends out that error, so this has its text.
    #[error("{0}")]
    Input(String),
    #[error("{endpoint} does not respond to plain HTTP")]
    NotHttp { endpoint: Endpoint },
    #[error("invalid response from the node for {path}")]
    Answer {
        path: String,
        source: serde_json::Error,
    },
    #[error("the node did not upgrade the connection for {path}: it responded with {status}")]
    NotUpgraded { path: String, status: StatusCode },
    #[error("cannot make a request for {path}")]
    Request {
        path: String,
        source: hyper::http::Error,
    },
    #[error("cannot write the request for {path}")]
    Encode {
        path: String,
        source: serde_json::Error,
    },
}

impl ApiError {
    /// Returns the HTTP status, if the node responded with an error.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Returns the message for a list of failures, or `None` in a dry run, which continues with the
    /// next item.
    pub fn failure(&self) -> Option<String> {
        (!matches!(self, Self::DryRun)).then(|| self.to_string())
    }

    /// Returns the hint for an unreachable node.
    pub fn hint(&self) -> Option<String> {
        if let Self::NotHttp { .. } = self {
            return Some("A node that listens on TCP requires certificates: add --tlsverify, or set DOCKER_TLS_VERIFY=1.".to_owned());
        }
        let Self::Unreachable { endpoint, cause } = self else {
            return None;
        };
        if cause.kind() == io::ErrorKind::PermissionDenied {
            return Some("Run wharfie as root, or join the group that owns the socket. `wharfie agent` starts a rootless node of your own.".to_owned());
        }
        Some(match endpoint {
            Endpoint::Unix(_) => {
                format!("Start it with `wharfie agent --host {endpoint}`, or select another node with --host or WHARFIE_HOST.")
            }
            Endpoint::Ssh(address) => {
                let error: &ssh::SshError = cause.get_ref()?.downcast_ref()?;
                error.hint(address)
            }
            Endpoint::Https { .. } => {
                "The cluster needs `cluster update --ui-domain`, or the manager its `ui` setting, and WHARFIE_TOKEN must be set. To trust a private certificate, pass its file or its CA's with --tlscacert.".to_owned()
            }
            Endpoint::Tls { .. } if cause.kind() == io::ErrorKind::InvalidInput => {
                "Specify the files with --tlscacert, --tlscert and --tlskey, or their directory in DOCKER_CERT_PATH.".to_owned()
            }
            Endpoint::Tcp(_) | Endpoint::Tls { .. } => {
                "Only a node on this host can be started from here; check the address in --host or WHARFIE_HOST.".to_owned()
            }
        })
    }
}

/// The address of a node's API: `unix:///run/wharfie/wharfie.sock`, `ssh://ann@host` or `tcp://127.0.0.1:2375`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    Unix(PathBuf),
    Ssh(SshAddress),
    /// `HOST` or `HOST:PORT`
    Tcp(String),
    /// `tcp://…` with `--tlsverify`.
    Tls {
        address: String,
        files: TlsFiles,
    },
    /// `https://HOST[:PORT]`: the address of a manager's web UI, which accepts a token.
    Https {
        address: String,
        /// The certificates to trust instead of the system's.
        ca: Option<PathBuf>,
    },
}

#[derive(Debug, Error)]
#[error(
    "invalid node address `{0}`: use unix:///PATH, ssh://USER@HOST, tcp://HOST[:PORT] or https://HOST[:PORT]"
)]
pub struct EndpointError(String);

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        if let Some(path) = text
            .strip_prefix("unix://")
            .filter(|path| path.starts_with('/'))
        {
            return Ok(Self::Unix(PathBuf::from(path)));
        }
        if let Some(address) = text.strip_prefix("ssh://").and_then(SshAddress::parse) {
            return Ok(Self::Ssh(address));
        }
        let https = (text.strip_prefix("https://")).map(|rest| rest.trim_end_matches('/'));
        if let Some(address) = https.filter(|it| !it.is_empty() && !it.contains(['/', '@'])) {
            let address = address.to_owned();
            return Ok(Self::Https { address, ca: None });
        }
        match text.strip_prefix("tcp://") {
            Some(address) if !address.is_empty() => Ok(Self::Tcp(address.to_owned())),
            _ => Err(EndpointError(text.to_owned())),
        }
    }
}

/// Default ports for an address that has none, as in Docker.
const PLAIN_PORT: u16 = 2375;
pub const TLS_PORT: u16 = 2376;
const HTTPS_PORT: u16 = 443;

/// Appends `port` to the address, unless it already has a port.
pub fn with_port(address: &str, port: u16) -> String {
    // The colons of `[::1]` are part of the host.
    let (_, after_host) = address.rsplit_once(']').unwrap_or(("", address));
    if after_host.contains(':') {
        address.to_owned()
    } else {
        format!("{address}:{port}")
    }
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Ssh(address) => write!(f, "ssh://{address}"),
            Self::Https { address, .. } => write!(f, "https://{address}"),
            Self::Tcp(address) | Self::Tls { address, .. } => write!(f, "tcp://{address}"),
        }
    }
}

pub trait Connection: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Connection for T {}

/// Sends requests to one node.
#[derive(Clone, Debug)]
pub struct Client {
    endpoint: Endpoint,
    is_dry_run: bool,
    is_verbose: bool,
    notice: Option<Notice>,
    author: Option<HeaderValue>,
}

impl Client {
    /// Creates a client that ignores the global options. See [`Self::with_options`].
    pub fn new(endpoint: Endpoint) -> Self {
        Self {
            endpoint,
            is_dry_run: false,
            is_verbose: false,
            notice: None,
            author: None,
        }
    }

    /// Applies `--dry-run` and `--verbose`.
    pub fn with_options(self, is_dry_run: bool, is_verbose: bool) -> Self {
        Self {
            is_dry_run,
            is_verbose,
            ..self
        }
    }

    /// Prints the notice before the first request that changes anything.
    pub fn with_notice(self, notice: Option<Notice>) -> Self {
        Self { notice, ..self }
    }

    /// Tells the node who is at this client, for the history and the audit log.
    pub fn with_author(self, author: &str) -> Self {
        let author = HeaderValue::from_str(&escape(author)).ok();
        Self { author, ..self }
    }

    /// Returns whether the node is on another machine, as far as the address tells.
    pub fn is_remote(&self) -> bool {
        !matches!(self.endpoint, Endpoint::Unix(_))
    }

    pub fn is_dry_run(&self) -> bool {
        self.is_dry_run
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Checks whether a node is listening.
    pub async fn probe(&self) -> Result<(), ApiError> {
        self.open().await.map(drop)
    }

    /// Returns whether the node reads files at this client's paths. It does not for a client that is limited to a stack.
    pub async fn shares_files(&self) -> Result<bool, ApiError> {
        let Endpoint::Unix(_) = &self.endpoint else {
            return Ok(false);
        };
        Ok(!self.has_scope().await?)
    }

    /// Returns whether the caller is limited to one stack, like the holder of a token.
    pub async fn has_scope(&self) -> Result<bool, ApiError> {
        let response = self.fetch(Method::GET, "/_ping").await?;
        Ok(response.headers().contains_key(SCOPE_HEADER))
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        let response = self
            .exchange(build_request(Method::GET, path, None)?)
            .await?;
        decode(path, response).await
    }

    /// Sends a request with the credentials for an image's registry, and decodes the JSON response.
    /// With a body, it is a `POST`.
    pub async fn with_login<T: DeserializeOwned>(
        &self,
        image: &str,
        path: &str,
        body: Option<&impl Serialize>,
    ) -> Result<T, ApiError> {
        let mut request = match body {
            Some(body) => build_request(Method::POST, path, Some(encode(path, body)?))?,
            None => build_request(Method::GET, path, None)?,
        };
        let login = hyper::header::HeaderValue::try_from(credentials::for_image(image));
        let login = login.map_err(|source| ApiError::Request {
            path: path.to_owned(),
            source: source.into(),
        })?;
        request.headers_mut().insert("X-Registry-Auth", login);
        decode(path, self.exchange(request).await?).await
    }

    /// Like [`Self::get`], but returns `None` for status 404.
    pub async fn get_optional<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<Option<T>, ApiError> {
        match self.get(path).await {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.status() == Some(404) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Sends a JSON body, and decodes the JSON response.
    pub async fn send_json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ApiError> {
        let response = self
            .exchange(build_request(method, path, Some(encode(path, body)?))?)
            .await?;
        decode(path, response).await
    }

    /// Sends a request without a body, and returns the raw response.
    pub async fn fetch(&self, method: Method, path: &str) -> Result<Response<Incoming>, ApiError> {
        self.exchange(build_request(method, path, None)?).await
    }

    /// Opens an archive. The node may report an error in the [`wharfie_api_types::header::ERROR_TRAILER`]
    /// trailer.
    pub async fn download(&self, path: &str) -> Result<Response<Incoming>, ApiError> {
        let mut request = build_request(Method::GET, path, None)?;
        let trailers = HeaderValue::from_static("trailers");
        request.headers_mut().insert(TE, trailers);
        self.exchange(request).await
    }

    /// Sends a stream as the body, and ignores the response body.
    pub async fn upload(&self, path: &str, body: Body) -> Result<(), ApiError> {
        let mut request = build_request(Method::PUT, path, None)?;
        *request.body_mut() = body;
        self.exchange(request).await?.into_body().collect().await?;
        Ok(())
    }

    /// Sends a stream as the body, and decodes the JSON response.
    pub async fn upload_json<T: DeserializeOwned>(
        &self,
        path: &str,
        body: Body,
    ) -> Result<T, ApiError> {
        let mut request = build_request(Method::PUT, path, None)?;
        *request.body_mut() = body;
        decode(path, self.exchange(request).await?).await
    }

    /// Sends a request without a body, and ignores the response body.
    pub async fn call(&self, method: Method, path: &str) -> Result<(), ApiError> {
        let response = self.exchange(build_request(method, path, None)?).await?;
        response.into_body().collect().await?;
        Ok(())
    }

    /// Sends a JSON body, and ignores the response body.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<(), ApiError> {
        let response = self
            .exchange(build_request(method, path, Some(encode(path, body)?))?)
            .await?;
        response.into_body().collect().await?;
        Ok(())
    }

    /// Sends a request without a body, and decodes the JSON response.
    pub async fn call_json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
    ) -> Result<T, ApiError> {
        let response = self.exchange(build_request(method, path, None)?).await?;
        decode(path, response).await
    }

    /// Opens a log stream, and reports whether it multiplexes standard output and standard error.
    pub async fn open_logs(&self, path: &str) -> Result<(Incoming, Framing), ApiError> {
        let response = self
            .exchange(build_request(Method::GET, path, None)?)
            .await?;
        let content_type = response.headers().get(CONTENT_TYPE);
        let is_raw = content_type.is_some_and(|value| value == "application/vnd.docker.raw-stream");
        let framing = if is_raw {
            Framing::Raw
        } else {
            Framing::Multiplexed
        };
        Ok((response.into_body(), framing))
    }

    /// Opens a stream of JSON values, one per line.
    pub async fn watch<T: DeserializeOwned>(&self, path: &str) -> Result<JsonLines<T>, ApiError> {
        let response = self
            .exchange(build_request(Method::GET, path, None)?)
            .await?;
        Ok(JsonLines::new(path, response.into_body()))
    }

    /// Sends an optional stream as the body, and opens a stream of JSON values, one per line.
    pub async fn post_lines<T: DeserializeOwned>(
        &self,
        path: &str,
        headers: &[(&'static str, String)],
        body: Option<Body>,
    ) -> Result<JsonLines<T>, ApiError> {
        let mut builder = Request::builder().method(Method::POST).uri(path);
        for (name, value) in headers {
            builder = builder.header(*name, value);
        }
        let request = builder
            .header(HOST, "wharfie")
            .header(USER_AGENT, OWN_USER_AGENT)
            .body(body.unwrap_or_else(empty_body))
            .map_err(|source| ApiError::Request {
                path: path.to_owned(),
                source,
            })?;
        Ok(JsonLines::new(
            path,
            self.exchange(request).await?.into_body(),
        ))
    }

    /// Upgrades the connection to a raw stream to and from a process (Docker calls this hijacking).
    pub async fn hijack(&self, path: &str, body: &impl Serialize) -> Result<Hijacked, ApiError> {
        let request = build_request(Method::POST, path, Some(encode(path, body)?))?;
        Ok(self.upgrade(path, request).await?.connection)
    }

    /// Like [`Self::hijack`], for a request without a body.
    pub async fn open_stream(&self, path: &str) -> Result<Hijacked, ApiError> {
        let request = build_request(Method::POST, path, None)?;
        Ok(self.upgrade(path, request).await?.connection)
    }

    /// Like [`Self::hijack`], and asks the node to confirm the end of the output.
    pub async fn attach(&self, path: &str, body: &impl Serialize) -> Result<Attached, ApiError> {
        let mut request = build_request(Method::POST, path, Some(encode(path, body)?))?;
        let headers = request.headers_mut();
        headers.insert(CONFIRM_END_HEADER, HeaderValue::from_static("1"));
        self.upgrade(path, request).await
    }

    async fn upgrade(&self, path: &str, mut request: Request<Body>) -> Result<Attached, ApiError> {
        let headers = request.headers_mut();
        headers.insert(
            CONNECTION,
            hyper::header::HeaderValue::from_static("Upgrade"),
        );
        headers.insert(UPGRADE, hyper::header::HeaderValue::from_static("tcp"));
        let response = self.exchange(request).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let status = response.status();
            return Err(ApiError::NotUpgraded {
                path: path.to_owned(),
                status,
            });
        }
        let confirms_end = response.headers().contains_key(CONFIRM_END_HEADER);
        Ok(Attached {
            connection: TokioIo::new(hyper::upgrade::on(response).await?),
            confirms_end,
        })
    }

    pub async fn open(&self) -> Result<Box<dyn Connection>, ApiError> {
        let opened: io::Result<Box<dyn Connection>> = match &self.endpoint {
            Endpoint::Unix(path) => UnixStream::connect(path)
                .await
                .map(|stream| Box::new(stream) as _),
            Endpoint::Ssh(address) => ssh::Session::open(address)
                .await
                .map(|stream| Box::new(stream) as _)
                .map_err(io::Error::other),
            Endpoint::Tcp(address) => TcpStream::connect(with_port(address, PLAIN_PORT))
                .await
                .map(|stream| Box::new(stream) as _),
            Endpoint::Https { .. } if token().is_none() => {
                Err(io::Error::other("WHARFIE_TOKEN is not set"))
            }
            Endpoint::Https { address, ca } => {
                let address = with_port(address, HTTPS_PORT);
                let connected = tls::connect_with_token(ca.as_deref(), &address).await;
                connected.map(|stream| Box::new(stream) as _)
            }
            Endpoint::Tls { address, files } => {
                let proof = token().map_or(ClientProof::Certificate, |_| ClientProof::Token);
                let connected = tls::connect(files, address, proof).await;
                connected.map(|stream| Box::new(stream) as _)
            }
        };
        opened.map_err(|cause| ApiError::Unreachable {
            endpoint: self.endpoint.clone(),
            cause,
        })
    }

    /// Sends a request on a new connection. An error status becomes an [`ApiError::Refused`].
    async fn exchange(&self, request: Request<Body>) -> Result<Response<Incoming>, ApiError> {
        if self.is_dry_run || self.notice.is_some() {
            let (target, body) = (request.uri().to_string(), request.extensions().get());
            if let Some(change) = Change::of(request.method(), &target, body) {
                if let Some(notice) = &self.notice {
                    notice.print();
                }
                if self.is_dry_run {
                    return Err(change.report(self).await);
                }
            }
        }
        self.transmit(request).await
    }

    /// Like [`Self::get`], for the checks of a dry run.
    async fn look_up<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        let request = build_request(Method::GET, path, None)?;
        decode(path, self.transmit(request).await?).await
    }

    async fn transmit(&self, mut request: Request<Body>) -> Result<Response<Incoming>, ApiError> {
        if self.is_verbose {
            output::note(format!(
                "debug: {} {}",
                request.method(),
                request.uri().path()
            ));
        }
        if let Some(author) = self.author.clone() {
            request.headers_mut().insert(AUTHOR_HEADER, author);
        }
        if self.is_remote() {
            let yes = HeaderValue::from_static("1");
            request.headers_mut().insert(REMOTE_HEADER, yes);
        }
        // An ingress routes by the name.
        if let Endpoint::Https { address, .. } = &self.endpoint
            && let Ok(host) = HeaderValue::from_str(address)
        {
            request.headers_mut().insert(HOST, host);
        }
        if let Some(token) = token() {
            request.headers_mut().insert(AUTHORIZATION, token);
        }
        let io = TokioIo::new(self.open().await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await?;
        // The task ends with the response body, or with the data of a hijacked connection.
        tokio::spawn(connection.with_upgrades());
        let response = sender.send_request(request).await;
        let response = response.map_err(|error| match &self.endpoint {
            // A TLS server responds with an alert.
            endpoint @ Endpoint::Tcp(_) if error.is_parse() => ApiError::NotHttp {
                endpoint: endpoint.clone(),
            },
            _ => match std::error::Error::source(&error) {
                Some(cause) if error.is_user() => ApiError::Input(ErrorChain(cause).to_string()),
                _ => ApiError::Broken(error),
            },
        })?;
        warn_if_stale(&response);
        let status = response.status();
        if status.is_client_error() || status.is_server_error() {
            return Err(refused(
                status,
                &response.into_body().collect().await?.to_bytes(),
            ));
        }
        Ok(response)
    }
}

/// Returns the header for an address that takes a token, if `WHARFIE_TOKEN` is set.
fn token() -> Option<HeaderValue> {
    let token = std::env::var("WHARFIE_TOKEN")
        .ok()
        .filter(|token| !token.is_empty())?;
    HeaderValue::from_str(&format!("Bearer {}", token.trim())).ok()
}

/// Warns once if the response is a stale read. Without a quorum, a manager responds from its local
/// state.
fn warn_if_stale(response: &Response<Incoming>) {
    static WARNED: Once = Once::new();
    let warning = response.headers().get(STALE_HEADER);
    if let Some(text) = warning.and_then(|value| value.to_str().ok()) {
        WARNED.call_once(|| output::note(format!("warning: {text}")));
    }
}

fn empty_body() -> Body {
    Empty::new().map_err(|never| match never {}).boxed()
}

fn encode(path: &str, body: &impl Serialize) -> Result<Bytes, ApiError> {
    let encoded = serde_json::to_vec(body);
    encoded.map(Bytes::from).map_err(|source| ApiError::Encode {
        path: path.to_owned(),
        source,
    })
}

fn build_request(
    method: Method,
    path: &str,
    json: Option<Bytes>,
) -> Result<Request<Body>, ApiError> {
    let mut builder = Request::builder()
        .method(method)
        .uri(path)
        .header(HOST, "wharfie")
        .header(USER_AGENT, OWN_USER_AGENT)
        // Stale reads are accepted, since they are printed with a warning.
        .header(STALE_HEADER, "accept");
    if let Some(bytes) = &json {
        builder = builder
            .header(CONTENT_TYPE, "application/json")
            .extension(JsonBody(bytes.clone()));
    }
    let body = match json {
        Some(bytes) => Full::new(bytes).map_err(|never| match never {}).boxed(),
        None => empty_body(),
    };
    builder.body(body).map_err(|source| ApiError::Request {
        path: path.to_owned(),
        source,
    })
}

async fn decode<T: DeserializeOwned>(
    path: &str,
    response: Response<Incoming>,
) -> Result<T, ApiError> {
    let bytes = response.into_body().collect().await?.to_bytes();
    serde_json::from_slice(&bytes).map_err(|source| ApiError::Answer {
        path: path.to_owned(),
        source,
    })
}

/// Parses Docker's `{"message": "…"}` with wharfie's optional `hint`.
fn refused(status: StatusCode, body: &[u8]) -> ApiError {
    let error = serde_json::from_slice(body).unwrap_or_else(|_| ErrorResponse {
        message: match std::str::from_utf8(body).map(str::trim) {
            Ok(text) if !text.is_empty() => text.to_owned(),
            _ => format!("the node responded with {status}"),
        },
        hint: None,
    });
    ApiError::Refused {
        status: status.as_u16(),
        message: error.message,
        hint: error.hint,
    }
}

/// Builds a path with a query string, percent-encoding the values.
pub fn url(path: &str, query: &[(&str, &str)]) -> String {
    let mut text = path.to_owned();
    for (index, (key, value)) in query.iter().enumerate() {
        text.push(if index == 0 { '?' } else { '&' });
        text.push_str(key);
        text.push('=');
        text.push_str(&escape(value));
    }
    text
}

/// Percent-encodes everything that is not unreserved in a URL (RFC 3986, section 2.3).
pub fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Streams a file or another reader as the body of a request.
pub fn body_of(reader: impl AsyncRead + Send + Sync + 'static) -> Body {
    use futures::StreamExt;

    // Each chunk costs several context switches, both here and in the node.
    let chunks = tokio_util::io::ReaderStream::with_capacity(reader, 256 << 10);
    let frames = chunks.map(|chunk| chunk.map(hyper::body::Frame::data));
    BodyExt::boxed(http_body_util::StreamBody::new(frames))
}

/// Returns the log file path for a node that was started by a command.
pub fn log_path(data_root: &Path) -> PathBuf {
    data_root.join("agent.log")
}

#[cfg(test)]
mod tests;
