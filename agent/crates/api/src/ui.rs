//! The web UI at `/ui`: its files, and browser access to the API.
//!
//! ```text
//! browser ══ HTTP or HTTPS ══► [`Gateway`] ─ checked ─► the API's unix socket ─► `/ui`, and what the page reads
//! ```
//!
//! Access to the socket is equivalent to root access, and the socket rejects browsers. A
//! [`Gateway`] is their only way in. The node runs one if the `ui` setting gives an address
//! ([`serve`]), and one behind its ingress if the cluster has a domain for it ([`serve_domain`]);
//! `wharfie ui` runs another for the user who starts it.
//!
//! | module | what it does |
//! |---|---|
//! | [`gateway`] | listens, logs users in, forwards requests |
//! | [`guard`] | defines the addresses of the web UI and the API requests it may make (pure) |
//! | [`session`] | signs and verifies sessions (pure) |
//! | `page/` | the page: plain HTML, CSS and JavaScript modules, without a build step |

mod gateway;
mod guard;
mod session;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use http::{HeaderMap, HeaderValue, Response, header};
use scheduler::control_plane::Command;
use scheduler::state::State;
use tokio::net::{TcpListener, UnixStream};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wharfie_compose::settings::UiSettings;
use wharfie_model::http_route::{INGRESS_PORTS, UI_BACKEND};
use wharfie_model::node::Role;
use wharfie_sys::body::Body;
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::host_network;
use wharfie_sys::tls_files::TlsFilesError;
use wharfie_sys::tls_files::server_config;

use super::Context;
use super::error::EngineError;
use super::response::{self, ApiResult};
use super::server_tls::ServerTls;

pub use self::gateway::{Connect, Connection, Gateway};
use self::gateway::{GatewayConfig, StackTokens, TokenUse};

/// Retry interval for opening the listener. The address may belong to an interface that comes up
/// later, and the certificate may not exist yet.
const OPEN_INTERVAL: Duration = Duration::from_secs(10);

/// Name and content of each file.
const FILES: [(&str, &str); 19] = [
    ("index.html", include_str!("ui/page/index.html")),
    ("style.css", include_str!("ui/page/style.css")),
    ("icon.svg", include_str!("ui/page/icon.svg")),
    ("app.js", include_str!("ui/page/app.js")),
    ("api.js", include_str!("ui/page/api.js")),
    ("audit.js", include_str!("ui/page/audit.js")),
    ("charts.js", include_str!("ui/page/charts.js")),
    ("confirm.js", include_str!("ui/page/confirm.js")),
    ("deployments.js", include_str!("ui/page/deployments.js")),
    ("dom.js", include_str!("ui/page/dom.js")),
    ("events.js", include_str!("ui/page/events.js")),
    ("format.js", include_str!("ui/page/format.js")),
    ("live.js", include_str!("ui/page/live.js")),
    ("login.js", include_str!("ui/page/login.js")),
    ("logs.js", include_str!("ui/page/logs.js")),
    ("nodes.js", include_str!("ui/page/nodes.js")),
    ("picture.js", include_str!("ui/page/picture.js")),
    ("service.js", include_str!("ui/page/service.js")),
    ("services.js", include_str!("ui/page/services.js")),
];

/// `GET /ui` and `GET /ui/{file}`
pub(super) fn file(context: &Context, name: &str) -> ApiResult {
    let (_, content) = (FILES.iter())
        .find(|(known, _)| *known == name)
        .ok_or(EngineError::NoRoute)?;
    let mut response = Response::new(Body::from(*content));
    response::set_content_type(&mut response, content_type(name));
    set_policy(response.headers_mut(), &context.state());
    Ok(response)
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    }
}

/// Sets the content security policy. Scripts and styles come only from the page's own files, and
/// data never becomes HTML. Connections may go to this manager, or to other managers when this one
/// is gone.
fn set_policy(headers: &mut HeaderMap, state: &State) {
    let mut policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'; \
         connect-src 'self'"
        .to_owned();
    // A worker must not add to the policy.
    let managers = (state.nodes.values()).filter(|node| node.role == Role::Manager);
    let urls = managers.map(|node| &node.description.ui_url);
    for url in urls.filter(|url| !url.is_empty()) {
        policy.push(' ');
        policy.push_str(url);
    }
    // Nodes validate their URLs when they read their settings. Serving a page without a policy
    // would be worse than this fallback.
    let policy = HeaderValue::from_str(&policy)
        .unwrap_or(HeaderValue::from_static("default-src 'none'; sandbox"));
    headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    let others = [
        (header::CACHE_CONTROL, "no-cache"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    for (name, value) in others {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

/// Checks that the files in the setting are usable, for `agent --validate`.
///
/// # Errors
///
/// Returns [`TlsFilesError`] if a file cannot be read, or if the key belongs to another
/// certificate.
pub fn check_files(settings: &UiSettings) -> Result<(), TlsFilesError> {
    let tls = settings.tls.as_ref();
    tls.map_or(Ok(()), |tls| {
        server_config(&tls.certificate, &tls.key).map(drop)
    })
}

/// Serves browsers on the address in the `ui` setting, if any, until shutdown.
pub(super) async fn serve(context: Arc<Context>, socket: PathBuf, shutdown: CancellationToken) {
    let Some(settings) = context.ui.clone() else {
        return;
    };
    let mut has_warned = false;
    let (listener, tls) = loop {
        match open(&settings).await {
            Ok(opened) => break opened,
            Err(error) if !has_warned => {
                let address = settings.address;
                tracing::warn!(%address, %error, "cannot serve the web UI; retrying");
                has_warned = true;
            }
            Err(_) => {}
        }
        tokio::select! {
            () = sleep(OPEN_INTERVAL) => {}
            () = shutdown.cancelled() => return,
        }
    };
    let mut hosts = settings.hosts;
    hosts.push(context.description.hostname.clone());
    let gateway = Gateway::new(GatewayConfig {
        port: settings.address.port(),
        hosts,
        tls,
        token_use: TokenUse::Often,
        stack_token: stack_tokens(&context),
        ..gateway_config(&context, socket)
    });
    gateway.serve(listener, shutdown).await;
}

/// Serves this node's ingress while the cluster has a domain for the web UI, until shutdown.
pub(super) async fn serve_domain(
    context: Arc<Context>,
    socket: PathBuf,
    shutdown: CancellationToken,
) {
    let domain_of = |state: &State| state.cluster.as_ref()?.settings.ui_domain.clone();
    let mut states = context.watch();
    while context.membership.role() != Some(Role::Worker) {
        let domain = domain_of(&states.borrow_and_update());
        let end = shutdown.child_token();
        let serving = async {
            let Some(domain) = domain.clone() else {
                return end.cancelled().await;
            };
            let gateway = Gateway::new(GatewayConfig {
                port: INGRESS_PORTS[1],
                hosts: vec![domain],
                token_use: TokenUse::Often,
                stack_token: stack_tokens(&context),
                is_behind_ingress: true,
                ..gateway_config(&context, socket.clone())
            });
            gateway.serve(bind_backend().await, end.clone()).await;
        };
        let changed = states.wait_for(|state| domain_of(state) != domain);
        let has_changed = tokio::select! {
            () = serving => false,
            () = shutdown.cancelled() => false,
            has_changed = changed.map(|it| it.is_ok()) => has_changed,
        };
        end.cancel();
        if !has_changed {
            return;
        }
    }
}

async fn bind_backend() -> TcpListener {
    loop {
        match host_network::run(TcpListener::bind(UI_BACKEND)).await {
            Ok(listener) => return listener,
            Err(error) => {
                tracing::warn!(address = %UI_BACKEND, %error, "cannot serve the web UI; retrying")
            }
        }
        sleep(OPEN_INTERVAL).await;
    }
}

/// Serves token-authenticated programs on the socket in the `read-only-socket` setting, if any,
/// until shutdown.
pub(super) async fn serve_readers(
    context: Arc<Context>,
    socket: PathBuf,
    shutdown: CancellationToken,
) {
    let Some(path) = &context.read_only_socket else {
        return;
    };
    match super::listen::listen_for_all(path).await {
        Ok(listener) => {
            let gateway = Gateway::new(gateway_config(&context, socket));
            gateway.serve_local(listener, shutdown).await;
        }
        Err(error) => {
            tracing::warn!(error = %ErrorChain(&error), "cannot open the read-only socket")
        }
    }
}

/// Returns the configuration for a gateway to the API socket that accepts the cluster's tokens but
/// no browsers.
fn gateway_config(context: &Context, socket: PathBuf) -> GatewayConfig {
    let (states, manager) = (context.watch(), context.manager.clone());
    GatewayConfig {
        port: 0,
        hosts: Vec::new(),
        tls: None,
        is_behind_ingress: false,
        token_use: TokenUse::Never,
        recorder: Some(context.audit.recorder().clone()),
        stack_token: Box::new(|_| None),
        access: Box::new(move || Arc::new(states.borrow().ui_access.of_users(wall_time()))),
        end_sessions: Box::new(move |name| {
            let manager = manager.clone();
            let end = async move {
                manager.command(Command::EndUiSessions { name }).await?;
                Ok(())
            };
            end.boxed()
        }),
        connect: Box::new(move || {
            let socket = socket.clone();
            let connect = async move {
                let stream = UnixStream::connect(socket).await?;
                Ok(Box::new(stream) as Box<dyn Connection>)
            };
            connect.boxed()
        }),
    }
}

fn stack_tokens(context: &Context) -> StackTokens {
    let states = context.watch();
    Box::new(move |token| {
        let access = states.borrow().ui_access.clone();
        let name = session::user_of_token(&access, token)?;
        let has_scope = access.tokens.get(name)?.scope.is_some();
        has_scope.then(|| name.to_owned())
    })
}

async fn open(settings: &UiSettings) -> Result<(TcpListener, Option<ServerTls>), String> {
    let tls = settings.tls.clone().map(|tls| {
        let read = move || server_config(&tls.certificate, &tls.key);
        ServerTls::open(Box::new(read))
    });
    let tls = tls
        .transpose()
        .map_err(|error| ErrorChain(&error).to_string())?;
    let listener = host_network::run(TcpListener::bind(settings.address)).await;
    Ok((listener.map_err(|error| error.to_string())?, tls))
}
