//! This node as a registry that other engines push images to and pull images from.
//!
//! ```text
//! docker push, docker pull ══ TLS ══► [`login`] ─► [`route`] ─┬─► [`push`]: uploads, then a manifest ─► image of this node
//!                                                             └─► [`managers`]: this node's images ([`read`]),
//!                                                                               and the other managers' images
//! ```
//!
//! A pushed image becomes an ordinary image and reaches the other nodes like any other. Disabled by
//! default.
//!
//! Source: OCI distribution specification 1.1.

mod audit;
mod bodies;
mod login;
pub(super) mod managers;
mod push;
mod range;
mod read;
mod refusal;
mod route;
mod tls;
mod uploads;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::FutureExt as _;
use http::header::{AUTHORIZATION, HOST, HeaderName, LINK, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde_json::Value;
use thiserror::Error;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, interval, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use wharfie_cluster::audit::Recorder;
use wharfie_cluster::manager::ManagerHandle;
use wharfie_compose::settings::RegistrySettings;
use wharfie_image::hosted::without_duplicates;
use wharfie_image::{Images, OciIndex};
use wharfie_sys::body::Body;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::host_network;
use wharfie_sys::listener::{self, ConnectionPermits, PermitLimits};

use self::login::{Access, Logins, UsersError};
use self::refusal::{Code, Refusal};
use self::route::Route;
use self::tls::{CertificateError, Certificates, Source};
use self::uploads::Uploads;
use super::PeerImages;

/// Engines open up to five connections for a push.
const CONNECTION_LIMITS: PermitLimits = PermitLimits {
    total: 512,
    per_address: 128,
};
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Idle timeout between requests on a connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Buffer size for a request head and for each part of an upload.
const BUFFER_BYTES: usize = 128 << 10;
const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);
const API_VERSION: HeaderName = HeaderName::from_static("docker-distribution-api-version");

/// An error opening the registry.
#[derive(Debug, Error)]
pub enum RegistryServerError {
    #[error("the registry cannot use its users file")]
    Users(#[from] UsersError),
    #[error("the registry cannot use its certificate")]
    Certificate(#[from] CertificateError),
    #[error("the registry cannot listen on {address}")]
    Listen {
        address: SocketAddr,
        source: std::io::Error,
    },
}

/// Checks the files of the settings.
///
/// # Errors
///
/// Returns [`RegistryServerError`] for a file that cannot be used.
pub fn check(settings: &RegistrySettings) -> Result<(), RegistryServerError> {
    if let Some(htpasswd) = &settings.htpasswd {
        login::check(htpasswd)?;
    }
    if let Some((certificate, key)) = &settings.tls {
        tls::check(certificate, key)?;
    }
    Ok(())
}

/// The registry of this node.
pub struct HostedRegistry {
    /// `HOST[:PORT]`
    name: String,
    anonymous_pull: bool,
    images: Arc<Images>,
    peer_images: Arc<PeerImages>,
    logins: Logins,
    uploads: Uploads,
    certificates: Certificates,
    recorder: Recorder,
}

impl HostedRegistry {
    /// Opens the port. [`Self::serve`] accepts the connections.
    ///
    /// # Errors
    ///
    /// As [`check`], and if the port cannot be opened.
    pub async fn open(
        settings: &RegistrySettings,
        peer_images: &Arc<PeerImages>,
        manager: &ManagerHandle,
        recorder: Recorder,
    ) -> Result<(Arc<Self>, TcpListener), RegistryServerError> {
        check(settings)?;
        let address = settings.listen;
        let listener = host_network::run(TcpListener::bind(address)).await;
        let listener =
            listener.map_err(|source| RegistryServerError::Listen { address, source })?;
        let source = match settings.tls.clone() {
            Some((certificate, key)) => Source::Files { certificate, key },
            None => Source::Cluster {
                registry: settings.name.clone(),
                manager: manager.clone(),
                membership: peer_images.membership.clone(),
            },
        };
        let registry = Self {
            name: settings.name.clone(),
            anonymous_pull: settings.anonymous_pull,
            images: peer_images.images.clone(),
            peer_images: peer_images.clone(),
            logins: Logins::new(settings.htpasswd.clone(), settings.anonymous_pull),
            uploads: Uploads::default(),
            certificates: Certificates::new(source),
            recorder,
        };
        Ok((Arc::new(registry), listener))
    }

    /// Serves until `shutdown`.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, shutdown: CancellationToken) {
        let permits = ConnectionPermits::new(CONNECTION_LIMITS);
        listener::configure(&listener);
        let serving = listener::serve(&listener, &permits, |stream, from, permit| {
            let connection = self.clone().serve_connection(stream, from);
            let shutdown = shutdown.clone();
            async move {
                let _permit = permit;
                shutdown.run_until_cancelled(connection).await;
            }
            .boxed()
        });
        tokio::select! {
            () = serving => {}
            () = self.remove_idle_uploads() => {}
            () = shutdown.cancelled() => {}
        }
    }

    async fn remove_idle_uploads(&self) {
        let mut cleanup = interval(CLEANUP_INTERVAL);
        loop {
            cleanup.tick().await;
            self.uploads.remove_idle(Instant::now());
        }
    }

    async fn serve_connection(self: Arc<Self>, stream: TcpStream, from: SocketAddr) {
        let tls = match self.certificates.config() {
            Ok(tls) => tls,
            Err(error) => {
                let error = ErrorChain(&error);
                tracing::warn!(%from, %error, "the registry has refused a connection");
                return;
            }
        };
        let handshake = timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(tls).accept(stream));
        let stream = match handshake.await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                return tracing::debug!(%from, %error, "a TLS handshake with the registry failed");
            }
            Err(_) => return,
        };
        let service = service_fn(move |request| {
            let registry = self.clone();
            async move { Ok::<_, Infallible>(registry.answer(request, from).await) }
        });
        // Clients can disconnect at any time.
        let _ = listener::http1(IDLE_TIMEOUT)
            .max_buf_size(BUFFER_BYTES)
            .serve_connection(TokioIo::new(stream), service)
            .await;
    }

    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
        from: SocketAddr,
    ) -> Response<Body> {
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        let login = request.headers().get(AUTHORIZATION);
        let user = login.and_then(|login| login::claimed_user(login.to_str().ok()?));
        let answered = self.respond(request).await;
        let mut response = answered.unwrap_or_else(Refusal::into_response);
        let version = HeaderValue::from_static("registry/2.0");
        response.headers_mut().insert(API_VERSION, version);
        let status = response.status().as_u16();
        if let Ok(route) = Route::parse(&path, &self.name)
            && let Some(attempt) = audit::attempt(&method, &route, user, from.ip(), status)
        {
            self.recorder.record(attempt);
        }
        tracing::debug!(%method, path, status, "the registry responded to a request");
        response
    }

    async fn respond(
        self: &Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Refusal> {
        let (head, body) = request.into_parts();
        let login = head.headers.get(AUTHORIZATION);
        let login = login.and_then(|login| login.to_str().ok());
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.map_or(0, |since| since.as_secs());
        let access = self.logins.access(login, now).await;
        let route = Route::parse(head.uri.path(), &self.name)?;
        if access < needed_access(&route, &head.method, login.is_some()) {
            return Ok(self.ask_for_login(&route, &head));
        }
        let (peer_images, name) = (&self.peer_images, self.name.as_str());
        let is_read = matches!(head.method, Method::GET | Method::HEAD);
        match &route {
            Route::Root
            | Route::Token
            | Route::Catalog(_)
            | Route::Tags(_)
            | Route::Referrers(..)
                if !is_read =>
            {
                let message = "this resource is read-only";
                Err(Refusal::new(Code::Unsupported, message))
            }
            Route::Root => Ok(read::send_json(&bodies::Root {})),
            Route::Token => {
                let Some((token, life)) = self.logins.token(login, now).await else {
                    return Ok(self.ask_for_login(&route, &head));
                };
                let body = bodies::Token {
                    token: &token,
                    access_token: &token,
                    expires_in: life,
                };
                Ok(read::send_json(&body))
            }
            Route::Catalog(_) => {
                let own = self.images.hosted_repositories(name);
                let all = self.with_others(own, &head, "repositories").await;
                send_page(&head, all, |repositories| bodies::Catalog { repositories })
            }
            Route::Tags(repository) => {
                let own = self.images.hosted_tags(repository);
                let all = self.with_others(own, &head, "tags").await;
                if all.is_empty() {
                    return Err(read::unknown_repository(repository));
                }
                let name = repository.path();
                send_page(&head, all, |tags| bodies::TagList { name, tags })
            }
            Route::Referrers(repository, subject) => {
                let mut found = self.images.referrers(repository, *subject).await?;
                found.extend(managers::lists(peer_images, name, &head, "manifests").await);
                Ok(send_referrers(found, &head))
            }
            Route::Blob(repository, digest) if is_read => {
                match self.uploads.find(repository, *digest) {
                    Some(blob) => read::send_file(&blob.path, blob.digest, blob.size, &head).await,
                    None => managers::answer(peer_images, name, &route, &head).await,
                }
            }
            Route::Manifest(pushed) if head.method == Method::PUT => {
                self.put_manifest(pushed.clone(), &head, body).await
            }
            Route::Manifest(_) if head.method == Method::DELETE => {
                managers::delete(peer_images, name, &route, &head).await
            }
            Route::Manifest(_) | Route::Blob(..) => {
                managers::answer(peer_images, name, &route, &head).await
            }
            Route::Uploads(repository) if head.method == Method::POST => {
                self.begin_upload(repository, &head, body).await
            }
            Route::Uploads(_) => {
                let message = "an upload begins with POST";
                Err(Refusal::new(Code::Unsupported, message))
            }
            Route::Upload(repository, id) => self.upload(repository, id, &head, body).await,
        }
    }

    /// Adds the other managers' items to a list.
    async fn with_others(
        &self,
        mut items: BTreeSet<String>,
        head: &Parts,
        field: &str,
    ) -> BTreeSet<String> {
        let others = managers::lists(&self.peer_images, &self.name, head, field).await;
        items.extend(others.iter().filter_map(Value::as_str).map(str::to_owned));
        items
    }

    /// Tells the client how to log in.
    fn ask_for_login(&self, route: &Route, head: &Parts) -> Response<Body> {
        let message = format!("login required: `docker login {}`", self.name);
        let mut response = Refusal::new(Code::Unauthorized, message).into_response();
        let is_host = |host: &&str| {
            let mut characters = host.chars();
            characters.all(|c| c.is_ascii_alphanumeric() || "-.:[]".contains(c))
        };
        let host = head.headers.get(HOST).and_then(|host| host.to_str().ok());
        let host = host.filter(is_host).unwrap_or(&self.name);
        let challenge = if self.anonymous_pull && *route != Route::Token {
            let service = &self.name;
            format!("Bearer realm=\"https://{host}/token\",service=\"{service}\"")
        } else {
            format!("Basic realm=\"{}\"", self.name)
        };
        read::set(response.headers_mut(), WWW_AUTHENTICATE, challenge);
        response
    }
}

/// Returns the access level that a request needs. Clients request the root first, and log in only
/// if they are told to.
fn needed_access(route: &Route, method: &Method, has_login: bool) -> Access {
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    match route {
        Route::Root if !has_login => Access::Push,
        Route::Catalog(_) | Route::Uploads(_) | Route::Upload(..) => Access::Push,
        _ if is_read => Access::Pull,
        _ => Access::Push,
    }
}

/// Sends the page of a list that the `n` and `last` parameters select, with a link to the next
/// page.
fn send_page<B: Serialize>(
    head: &Parts,
    items: BTreeSet<String>,
    body: impl FnOnce(Vec<String>) -> B,
) -> Result<Response<Body>, Refusal> {
    let count = parameter(head, "n").map(|count| count.parse::<usize>());
    let count = count.transpose().map_err(|_| {
        let message = "`n` must be a number of items";
        Refusal::new(Code::Unsupported, message)
    })?;
    let last = parameter(head, "last");
    let (items, has_more) = read::page(items, last.as_deref(), count);
    let next = items.last().filter(|_| has_more).cloned();
    let mut response = read::send_json(&body(items));
    if let (Some(next), Some(count)) = (next, count) {
        let path = head.uri.path();
        let link = format!("<{path}?n={count}&last={next}>; rel=\"next\"");
        read::set(response.headers_mut(), LINK, link);
    }
    Ok(response)
}

fn send_referrers(found: Vec<Value>, head: &Parts) -> Response<Body> {
    let kind = parameter(head, "artifactType");
    let mut found = without_duplicates(found);
    if let Some(kind) = &kind {
        found.retain(|descriptor| descriptor["artifactType"] == kind.as_str());
    }
    let media_type = "application/vnd.oci.image.index.v1+json";
    let mut response = read::send_json(&OciIndex::new(&found));
    let headers = response.headers_mut();
    read::set(headers, header::CONTENT_TYPE, media_type);
    if kind.is_some() {
        let filters = HeaderName::from_static("oci-filters-applied");
        read::set(headers, filters, "artifactType");
    }
    response
}

/// Returns a query parameter. An empty value counts as absent.
fn parameter(head: &Parts, name: &str) -> Option<String> {
    let query = head.uri.query().unwrap_or_default();
    let mut pairs = url::form_urlencoded::parse(query.as_bytes());
    let (_, value) = pairs.find(|(key, value)| key == name && !value.is_empty())?;
    Some(value.into_owned())
}
