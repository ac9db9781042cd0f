//! The gateway for browsers and for programs with a token. It logs users in, checks each request,
//! and forwards it to the API socket.
//!
//! ```text
//! request with `Authorization` ─► token ─► read-only? ─────────────────► socket
//!                                   └─► of a stack: its name ──────────► socket     which applies its scope
//! request ─► Host, Origin ─┬─► `GET /ui…` ─────────────────────────────► socket     the files are not secret
//!                          ├─► `POST /ui/session` ─ token ─► cookie, page token
//!                          └─► cookie and page token ─► allowed? ──────► socket
//! ```
//!
//! A wrong token delays the next login by one second, so all clients combined get one guess per
//! second. Streaming responses, such as events and logs, end with the session that requested them.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header};
use hyper::body::{Body as _, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use wharfie_api_types::header::{STALE_HEADER, TOKEN_HEADER};
use wharfie_api_types::x::ui::SESSION_PATH;
use wharfie_api_types::x::ui::{LoggedIn, Login, SessionRights, Ticket};
use wharfie_cluster::audit::{Attempt, Recorder};
use wharfie_cluster::identity::new_secret;
use wharfie_model::ui_access::{UiAccess, UiToken};
use wharfie_sys::body::{self, Body};
use wharfie_sys::clock::wall_time;
use wharfie_sys::listener::{self, ConnectionPermits, Listener, PermitLimits};
use wharfie_sys::tasks;
use wharfie_sys::time_format::unix_seconds;

use super::guard;
use super::session::{self, PassKind};
use crate::audit;
use crate::caller::{Caller, ORIGIN_HEADER, USER_HEADER};
use crate::endpoint::SessionAccess;
use crate::error::{Dialect, EngineError, bad_request};
use crate::response::{self, ApiResult};
use crate::server_tls::ServerTls;
use crate::x::sources::webhook;
use crate::x::ui_tokens::digest_of;

/// A page has two or three connections.
const CONNECTION_LIMITS: PermitLimits = PermitLimits::shared(256);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a client to send a request head, including the next request on a connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a client to send a request body, which is a few hundred bytes.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BODY_BYTES: usize = 64 << 10;

/// Session lifetime: one working day.
const SESSION_SECONDS: u64 = 12 * 60 * 60;
/// Interval between session checks. The cluster state changes many times per second but its tokens
/// rarely do, so polling is cheaper than watching.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Ticket lifetime. The page requests a new ticket every minute.
const TICKET_SECONDS: u64 = 3 * 60;
const WRONG_TOKEN_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of queued logins. Further logins are rejected.
const MAX_WAITING_LOGINS: usize = 8;

const LOGIN_ACTION: &str = "ui.login";
const TICKET_PATH: &str = "/ui/ticket";
/// The header that carries the page's half of a session.
const PAGE_HEADER: &str = "wharfie-page";

/// A connection to the API's socket, on this host or on another.
pub trait Connection: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Connection for T {}

/// A function that opens a connection.
pub type Connect =
    Box<dyn Fn() -> BoxFuture<'static, io::Result<Box<dyn Connection>>> + Send + Sync>;

/// How many times a token can be used to log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenUse {
    Once,
    Often,
    /// No login; every request carries the token.
    Never,
}

/// Returns the name of a token that has a scope, even if it has expired.
pub(super) type StackTokens = Box<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// Ends all sessions of a user, on all managers.
pub(super) type EndSessions =
    Box<dyn Fn(String) -> BoxFuture<'static, Result<(), EngineError>> + Send + Sync>;

/// The name of the token for a stack that a request has presented, in its extensions.
#[derive(Clone)]
struct StackToken(String);

pub(super) struct GatewayConfig {
    pub(super) port: u16,
    /// Names that browsers may use, besides addresses and `localhost`.
    pub(super) hosts: Vec<String>,
    /// `None` for a loopback port.
    pub(super) tls: Option<ServerTls>,
    /// Whether the HTTP ingress terminates TLS, and names the client.
    pub(super) is_behind_ingress: bool,
    pub(super) token_use: TokenUse,
    /// Takes logins and refusals. `None` outside of a node's process.
    pub(super) recorder: Option<Recorder>,
    pub(super) stack_token: StackTokens,
    /// Returns the current tokens of users.
    pub(super) access: Box<dyn Fn() -> Arc<UiAccess> + Send + Sync>,
    pub(super) end_sessions: EndSessions,
    pub(super) connect: Connect,
}

pub struct Gateway {
    config: GatewayConfig,
    /// The cookie name. Cookies are shared across all ports of a host, so each gateway uses its own
    /// name.
    cookie: String,
    has_logged_in: AtomicBool,
    waiting_logins: Semaphore,
    login_turn: Arc<Mutex<()>>,
}

impl Gateway {
    pub(super) fn new(config: GatewayConfig) -> Arc<Self> {
        Arc::new(Self {
            cookie: format!("wharfie-{}", config.port),
            config,
            has_logged_in: AtomicBool::new(false),
            waiting_logins: Semaphore::new(MAX_WAITING_LOGINS),
            login_turn: Arc::default(),
        })
    }

    /// Creates a gateway on a loopback port for a single user, and returns it with that user's
    /// token.
    pub fn for_one_login(port: u16, connect: Connect) -> (Arc<Self>, String) {
        let token = new_secret().reveal().to_owned();
        let row = UiToken {
            digest: digest_of(&token),
            is_read_only: false,
            scope: None,
            created_at: wall_time(),
            expires_at: None,
            logouts: 0,
        };
        let access = Arc::new(UiAccess {
            session_key: new_secret(),
            tokens: [("browser".to_owned(), row)].into(),
        });
        let (access_tx, access_rx) = watch::channel(access);
        let gateway = Self::new(GatewayConfig {
            port,
            hosts: Vec::new(),
            tls: None,
            is_behind_ingress: false,
            token_use: TokenUse::Once,
            recorder: None,
            stack_token: Box::new(|_| None),
            access: Box::new(move || access_rx.borrow().clone()),
            end_sessions: Box::new(move |user| {
                access_tx.send_modify(|it| *it = Arc::new(it.without_sessions_of(&user)));
                std::future::ready(Ok(())).boxed()
            }),
            connect,
        });
        (gateway, token)
    }

    /// Serves browsers until shutdown.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, shutdown: CancellationToken) {
        listener::configure(&listener);
        self.serve_all(listener, shutdown).await;
    }

    /// Serves the users of this host until shutdown.
    pub(super) async fn serve_local(
        self: Arc<Self>,
        listener: UnixListener,
        shutdown: CancellationToken,
    ) {
        self.serve_all(listener, shutdown).await;
    }

    async fn serve_all<L>(self: Arc<Self>, listener: L, shutdown: CancellationToken)
    where
        L: Listener,
        L::Stream: Connection + 'static,
    {
        let permits = ConnectionPermits::new(CONNECTION_LIMITS);
        let serving = listener::serve(&listener, &permits, |stream, client, permit| {
            let connection = self.clone().serve_stream(Box::new(stream), client.ip());
            let shutdown = shutdown.clone();
            async move {
                let _permit = permit;
                shutdown.run_until_cancelled(connection).await;
            }
            .boxed()
        });
        shutdown.run_until_cancelled(serving).await;
    }

    async fn serve_stream(self: Arc<Self>, stream: Box<dyn Connection>, client: IpAddr) {
        let stream: Box<dyn Connection> = match &self.config.tls {
            None => stream,
            Some(tls) => {
                let acceptor = TlsAcceptor::from(tls.config());
                match timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
                    Ok(Ok(stream)) => Box::new(stream),
                    // Browsers abort the handshake when they do not recognize the certificate.
                    Ok(Err(_)) | Err(_) => return,
                }
            }
        };
        let service = service_fn(move |request: Request<Incoming>| {
            let gateway = self.clone();
            async move { Ok::<_, Infallible>(gateway.handle(client, request).await) }.boxed()
        });
        // Errors come from clients that disconnect.
        let _ = listener::http1(HEAD_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service)
            .await;
    }

    /// Responds to one request; errors become responses, too.
    async fn handle(
        self: &Arc<Self>,
        client: IpAddr,
        mut request: Request<Incoming>,
    ) -> Response<Body> {
        let forwarded = header_text(
            request.headers(),
            &HeaderName::from_static("x-forwarded-for"),
        )
        .filter(|_| self.config.is_behind_ingress)
        .and_then(|list| list.rsplit(',').next()?.trim().parse().ok());
        let client = forwarded.unwrap_or(client);
        request.extensions_mut().insert(client);
        let refusal = self.describe_refusal(client, &request);
        let mut response = match self.respond(client, request).await {
            Ok(response) => response,
            Err(error) => {
                if let Some(refusal) = refusal {
                    self.record(refusal.answered(error.status().as_u16()));
                }
                error.into_response(Dialect::Wharfie)
            }
        };
        let headers = response.headers_mut();
        let no_store = HeaderValue::from_static("no-store");
        headers.entry(header::CACHE_CONTROL).or_insert(no_store);
        let no_sniff = HeaderValue::from_static("nosniff");
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, no_sniff);
        response
    }

    /// Returns the audit entry for a request, in case it does not reach the API. Returns `None` for a read without
    /// credentials, since that is how the page finds out that it has to ask for a login.
    fn describe_refusal(&self, client: IpAddr, request: &Request<Incoming>) -> Option<Attempt> {
        let (headers, is_read) = (request.headers(), request.method().is_safe());
        let user = self.user_of(headers).ok();
        if is_read && user.is_none() && bearer_token(headers).is_none() {
            return None;
        }
        let caller = Caller::of_gateway(user.as_deref(), &self.origin(client));
        if request.method() == http::Method::POST && request.uri().path() == SESSION_PATH {
            return Some(Attempt::new(caller.name, caller.origin, LOGIN_ACTION));
        }
        Some(audit::attempt_of(&caller, request))
    }

    fn origin(&self, client: IpAddr) -> String {
        match self.config.token_use {
            TokenUse::Never => "read-only socket".to_owned(),
            TokenUse::Once | TokenUse::Often => format!("web {}", client.to_canonical()),
        }
    }

    fn record(&self, attempt: Attempt) {
        if let Some(recorder) = &self.config.recorder {
            recorder.record(attempt);
        }
    }

    async fn respond(self: &Arc<Self>, client: IpAddr, request: Request<Incoming>) -> ApiResult {
        let (mut parts, body) = request.into_parts();
        if let Some(name) = bearer_token(&parts.headers).and_then(&self.config.stack_token) {
            parts.extensions.insert(StackToken(name));
            return self.pass_on(&parts, Body::new(body), None).await;
        }
        if (parts.method.as_str(), parts.uri.path()) == ("GET", SESSION_PATH) {
            return self.describe_session(&parts);
        }
        if self.is_of_program(&parts.headers) {
            return self.read_for_program(parts).await;
        }
        self.check_source(&parts)?;
        let path = parts.uri.path();
        let access = guard::session_access(&parts.method, path);
        match (parts.method.as_str(), path) {
            ("GET", "/" | "/ui/") => redirect("/ui"),
            ("POST", SESSION_PATH) => self.log_in(client, read(body).await?).await,
            ("DELETE", SESSION_PATH) => self.log_out(client, &parts.headers).await,
            ("POST", TICKET_PATH) => self.ticket(&self.user_of(&parts.headers)?),
            // A webhook. Its handler verifies the signature.
            ("POST", _) if access == SessionAccess::Public => {
                let payload = read_at_most(body, webhook::MAX_BYTES).await?;
                self.pass_on(&parts, payload, None).await
            }
            _ if access == SessionAccess::Public => self.pass_on(&parts, Bytes::new(), None).await,
            _ => {
                let user = self.user_of(&parts.headers)?;
                self.authorize(&user, access)?;
                let body = read(body).await?;
                let response = self.pass_on(&parts, body, Some(&user)).await?;
                Ok(self.end_with_session(parts.headers, response))
            }
        }
    }

    /// Checks that the session of a user has the access that an endpoint requires.
    fn authorize(&self, user: &str, required: SessionAccess) -> Result<(), EngineError> {
        match required {
            SessionAccess::Deny => Err(EngineError::Forbidden(
                "the web UI cannot access this part of the API".to_owned(),
            )),
            SessionAccess::Change if self.is_read_only(user) => Err(EngineError::Forbidden(
                format!("the token for {user} is read-only"),
            )),
            SessionAccess::Public | SessionAccess::Read | SessionAccess::Change => Ok(()),
        }
    }

    /// Returns whether a request comes from a program. A proxy in front of the web UI may have its
    /// own login, whose header browsers also send.
    fn is_of_program(&self, headers: &HeaderMap) -> bool {
        match self.config.token_use {
            TokenUse::Once => false,
            TokenUse::Often => bearer_token(headers).is_some() && self.session(headers).is_none(),
            TokenUse::Never => true,
        }
    }

    /// Serves a program's read request. No page can make a browser send the token, so hostnames and
    /// origins do not matter. Tokens have 128 random bits.
    async fn read_for_program(self: &Arc<Self>, parts: Parts) -> ApiResult {
        let user = self.user_of(&parts.headers)?;
        if !guard::is_readable(&parts.method, parts.uri.path()) {
            let (method, path) = (&parts.method, parts.uri.path());
            return Err(EngineError::Forbidden(format!(
                "`{method} {path}` is refused: a token cannot make changes, or read secrets or files"
            )));
        }
        let response = self.pass_on(&parts, Bytes::new(), Some(&user)).await?;
        Ok(self.end_with_session(parts.headers, response))
    }

    /// Tells a client whether to offer changes. Programs cannot change anything, regardless of
    /// their token.
    fn describe_session(&self, parts: &Parts) -> ApiResult {
        let is_of_program = self.is_of_program(&parts.headers);
        if !is_of_program {
            self.check_source(parts)?;
        }
        let user = self.user_of(&parts.headers)?;
        let is_read_only = is_of_program || self.is_read_only(&user);
        response::json(&SessionRights { is_read_only })
    }

    fn is_read_only(&self, user: &str) -> bool {
        let access = (self.config.access)();
        access
            .tokens
            .get(user)
            .is_none_or(|token| token.is_read_only)
    }

    /// Rejects requests for an unknown hostname and requests from other origins.
    fn check_source(&self, parts: &Parts) -> Result<(), EngineError> {
        let text = |name| header_text(&parts.headers, &name).unwrap_or_default();
        let host = text(header::HOST);
        if !guard::is_known_host(host, &self.config.hosts) {
            return Err(EngineError::Hinted {
                status: StatusCode::MISDIRECTED_REQUEST,
                message: format!("the web UI is not served at `{host}`"),
                hint: Some(
                    "Use the node's address, or add the name to `hosts` in the `ui` setting."
                        .to_owned(),
                ),
            });
        }
        let is_foreign = parts.headers.contains_key(header::ORIGIN)
            && !guard::is_own_origin(text(header::ORIGIN), host);
        if is_foreign {
            let message = "requests from other web pages are refused";
            return Err(EngineError::Forbidden(message.to_owned()));
        }
        Ok(())
    }

    async fn log_in(&self, client: IpAddr, body: Bytes) -> ApiResult {
        let Login { token } = serde_json::from_slice(&body)
            .map_err(|error| bad_request(format!("invalid JSON in the request body: {error}")))?;
        let Ok(_place) = self.waiting_logins.try_acquire() else {
            return Err(EngineError::Hinted {
                status: StatusCode::TOO_MANY_REQUESTS,
                message: "too many concurrent logins".to_owned(),
                hint: Some("Try again in a few seconds.".to_owned()),
            });
        };
        let turn = self.login_turn.clone().lock_owned().await;
        let access = (self.config.access)();
        let now = unix_seconds(wall_time());
        let of_ticket = || session::user_of_pass(&access, PassKind::Ticket, &token, now);
        let Some(user) = session::user_of_token(&access, &token).or_else(of_ticket) else {
            tracing::warn!(%client, "rejected a web UI login with an invalid token");
            // Delay the next login even if this client does not wait.
            tasks::spawn(async move {
                sleep(WRONG_TOKEN_DELAY).await;
                drop(turn);
            });
            let hint = "Create a token with `wharfie token create NAME`.";
            return Err(unauthorized("this token is not valid", hint));
        };
        if self.config.token_use == TokenUse::Once
            && self.has_logged_in.swap(true, Ordering::AcqRel)
        {
            let hint = "Run `wharfie ui` again.";
            return Err(unauthorized("this link has already been used", hint));
        }
        let expires = now + SESSION_SECONDS;
        let Some(session) = session::sign(&access, PassKind::Session, user, expires) else {
            return Err(EngineError::Internal(
                "the user no longer exists".to_owned(),
            ));
        };
        let caller = Caller::of_gateway(Some(user), &self.origin(client));
        self.record(Attempt::new(caller.name, caller.origin, LOGIN_ACTION).answered(200));
        let page_token = session::page_token(&access, &session);
        let mut response = response::json(&LoggedIn { page_token })?;
        self.set_cookie(&mut response, &session)?;
        Ok(response)
    }

    /// A copy of the session may have obtained other sessions, so all sessions of the user end.
    async fn log_out(&self, client: IpAddr, headers: &HeaderMap) -> ApiResult {
        // Otherwise the session has ended already.
        if let Ok(user) = self.user_of(headers) {
            let caller = Caller::of_gateway(Some(&user), &self.origin(client));
            (self.config.end_sessions)(user).await?;
            self.record(Attempt::new(caller.name, caller.origin, "ui.logout").answered(204));
        }
        let mut response = response::empty(StatusCode::NO_CONTENT)?;
        self.set_cookie(&mut response, "; Max-Age=0")?;
        Ok(response)
    }

    fn set_cookie(&self, response: &mut Response<Body>, value: &str) -> Result<(), EngineError> {
        let secure = if self.config.tls.is_some() || self.config.is_behind_ingress {
            "; Secure"
        } else {
            ""
        };
        let cookie = format!(
            "{}={value}; Path=/; HttpOnly; SameSite=Strict{secure}",
            self.cookie
        );
        let cookie =
            HeaderValue::from_str(&cookie).map_err(|error| EngineError::internal(&error))?;
        response.headers_mut().insert(header::SET_COOKIE, cookie);
        Ok(())
    }

    /// Returns the user identified by the request's token or by both halves of its session.
    fn user_of(&self, headers: &HeaderMap) -> Result<String, EngineError> {
        let access = (self.config.access)();
        if self.is_of_program(headers) {
            let user =
                bearer_token(headers).and_then(|token| session::user_of_token(&access, token));
            return user.map(str::to_owned).ok_or_else(|| {
                let hint = "Create a token with `wharfie token create NAME`, and pass it in WHARFIE_TOKEN or as \
                 `Authorization: Bearer`. Only managers can verify tokens.";
                unauthorized("a valid token is required", hint)
            });
        }
        let now = unix_seconds(wall_time());
        let page_token = header_text(headers, &HeaderName::from_static(PAGE_HEADER));
        let session = self.session(headers);
        let user = session.zip(page_token).and_then(|(session, page_token)| {
            session::has_page_token(&access, session, page_token)
                .then(|| session::user_of_pass(&access, PassKind::Session, session, now))?
        });
        user.map(str::to_owned).ok_or_else(|| {
            let hint = "Use a token from `wharfie token create`, or a link from `wharfie ui`.";
            unauthorized("login required", hint)
        })
    }

    /// Ends a response of unknown length when the request's session ends, either because its token
    /// was removed or because it expired. `headers` are the request headers.
    fn end_with_session(
        self: &Arc<Self>,
        headers: HeaderMap,
        response: Response<Body>,
    ) -> Response<Body> {
        if response.body().size_hint().exact().is_some() {
            return response;
        }
        let gateway = self.clone();
        let session_end = async move {
            while gateway.user_of(&headers).is_ok() {
                sleep(SESSION_CHECK_INTERVAL).await;
            }
        };
        response.map(|body| {
            let pieces = body.into_data_stream();
            Body::from_stream(pieces.take_until(session_end.boxed()))
        })
    }

    fn session<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        let cookies = headers.get_all(header::COOKIE).into_iter();
        let mut pairs = cookies
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split("; "))
            .filter_map(|cookie| cookie.split_once('='));
        let (_, session) = pairs.find(|(name, _)| *name == self.cookie)?;
        Some(session)
    }

    /// Issues a ticket that lets the page continue on another manager, which has the same tokens.
    /// `wharfie ui` has its own tokens.
    fn ticket(&self, user: &str) -> ApiResult {
        if self.config.token_use == TokenUse::Once {
            return Err(EngineError::NoRoute);
        }
        let access = (self.config.access)();
        let expires = unix_seconds(wall_time()) + TICKET_SECONDS;
        let ticket = session::sign(&access, PassKind::Ticket, user, expires);
        response::json(&Ticket { ticket })
    }

    /// Forwards a request to the API without the browser's headers, which the API would reject.
    async fn pass_on(&self, parts: &Parts, body: impl Into<Body>, user: Option<&str>) -> ApiResult {
        let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
        let mut request = Request::builder()
            .method(parts.method.clone())
            .uri(path)
            .header(header::HOST, "wharfie")
            // The page shows the warning.
            .header(STALE_HEADER, "accept");
        if let Some(agent) = parts.headers.get(header::USER_AGENT) {
            request = request.header(header::USER_AGENT, agent);
        }
        if let Some(client) = parts.extensions.get::<IpAddr>() {
            request = request.header(ORIGIN_HEADER, self.origin(*client));
        }
        for name in webhook::HEADERS {
            if let Some(signature) = parts.headers.get(name) {
                request = request.header(name, signature);
            }
        }
        if let Some(StackToken(name)) = parts.extensions.get() {
            request = request.header(TOKEN_HEADER, name);
            if let Some(logins) = parts.headers.get("x-registry-config") {
                request = request.header("x-registry-config", logins);
            }
        }
        // With `wharfie ui`, the socket knows the user.
        if let Some(user) = user.filter(|_| self.config.token_use != TokenUse::Once) {
            request = request.header(USER_HEADER, user);
        }
        let request = request
            .body(Into::<Body>::into(body))
            .map_err(|error| EngineError::internal(&error))?;
        let unavailable = |error: &dyn std::error::Error| {
            EngineError::Unavailable(format!("the node is not responding: {error}"))
        };
        let stream = (self.config.connect)().await;
        let stream = TokioIo::new(stream.map_err(|error| unavailable(&error))?);
        let connected = hyper::client::conn::http1::handshake(stream).await;
        let (mut sender, connection) = connected.map_err(|error| unavailable(&error))?;
        // The connection task ends with the response body.
        tasks::spawn(connection);
        let response = sender.send_request(request).await;
        let mut response = response.map_err(|error| unavailable(&error))?;
        for name in [header::CONNECTION, header::TRANSFER_ENCODING] {
            response.headers_mut().remove(name);
        }
        Ok(response.map(Body::new))
    }
}

async fn read(body: Incoming) -> Result<Bytes, EngineError> {
    read_at_most(body, MAX_BODY_BYTES).await
}

async fn read_at_most(body: Incoming, max_bytes: usize) -> Result<Bytes, EngineError> {
    match timeout(BODY_TIMEOUT, body::collect(body, max_bytes)).await {
        Ok(Ok(bytes)) => Ok(bytes),
        Ok(Err(error)) => Err(bad_request(format!(
            "cannot read the request body: {error}"
        ))),
        Err(_) => Err(bad_request("timed out reading the request body")),
    }
}

fn header_text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// Source: RFC 6750, section 2.1.
fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    header_text(headers, &header::AUTHORIZATION)?.strip_prefix("Bearer ")
}

fn redirect(path: &'static str) -> ApiResult {
    let mut response = response::empty(StatusCode::SEE_OTHER)?;
    let location = HeaderValue::from_static(path);
    response.headers_mut().insert(header::LOCATION, location);
    Ok(response)
}

fn unauthorized(message: &str, hint: &str) -> EngineError {
    EngineError::Hinted {
        status: StatusCode::UNAUTHORIZED,
        message: message.to_owned(),
        hint: Some(hint.to_owned()),
    }
}
