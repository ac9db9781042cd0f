//! A client for one repository of a registry: manifests and blobs, with authentication, retries and resume.
//!
//! ```text
//! GET ─► 200                                   the content, verified by its digest
//!     ─► 206                                   the remainder, after a connection broke
//!     ─► 401 ─► token ─► GET                   once; a second 401 is an error
//!     ─► 307 ─► GET from another origin        without credentials, even if that origin requests them
//!     ─► 429, 5xx, broken, too slow ─► backoff ─► GET   up to five times
//! ```
//!
//! `oci-client` is not used here: it panics on tokens that are no header values, reads bodies of any
//! size into memory, and hides `Retry-After`.
//!
//! Sources: OCI distribution specification; "Token Authentication Specification" of
//! github.com/distribution/distribution.

use std::time::Duration;

use reqwest::header::{
    ACCEPT, AUTHORIZATION, CONTENT_RANGE, CONTENT_TYPE, HeaderValue, LOCATION, RANGE, RETRY_AFTER,
    WWW_AUTHENTICATE,
};
use reqwest::{Client, Response, StatusCode, Url};
use wharfie_sys::error_chain;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::http_client;

use super::credentials::Credentials;
use super::digest::Digest;
use super::error::registry::RegistryError;
use super::manifest::{self, Descriptor};
use super::reference::Reference;
use hosts::{Certificates, Transport};

mod auth;
#[cfg(target_os = "linux")]
mod download;
mod hosts;
mod throughput;
mod upload;

pub(super) use upload::Upload;

#[cfg(target_os = "linux")]
pub(crate) use download::DownloadEvent;
pub use hosts::RegistryHosts;
pub use throughput::ThroughputGuard;

const MAX_REDIRECTS: usize = 5;
/// Maximum number of bytes read from an error response.
const MAX_ERROR_BYTES: u64 = 64 * 1024;
const MAX_ATTEMPTS: u32 = 5;
/// Maximum retry delay, which also caps `Retry-After`.
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// A connection that delivers no bytes for this long counts as broken.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A client for one repository.
pub(crate) struct Registry {
    client: Client,
    /// `host[:port]`, as in the reference.
    name: String,
    base: Url,
    reference: Reference,
    credentials: Credentials,
    /// The `Authorization` header of the last successful authentication.
    authorization: tokio::sync::Mutex<Option<HeaderValue>>,
    /// Delay before the first retry. It doubles with each further attempt.
    retry_backoff: Duration,
}

/// A manifest or an index, and its digest.
pub(crate) struct FetchedManifest {
    pub(crate) body: Vec<u8>,
    pub(crate) digest: Digest,
    pub(crate) content_type: Option<String>,
}

/// Creates the HTTP client shared by all registries without their own certificates. It does not
/// follow redirects; [`Registry`] does that itself, to keep credentials from reaching other
/// origins.
pub fn client() -> Result<Client, RegistryError> {
    client_with(Certificates::default())
}

fn client_with(certificates: Certificates) -> Result<Client, RegistryError> {
    let mut client = http_client::builder()
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(STALL_TIMEOUT)
        .tls_certs_merge(certificates.authorities);
    if let Some(identity) = certificates.identity {
        client = client.identity(identity);
    }
    client.build().map_err(|error| RegistryError::Tls {
        reason: causes(&error),
    })
}

impl Registry {
    /// Creates a registry client that uses `client`, unless the registry has its own certificates.
    pub(crate) fn new(
        client: Client,
        hosts: &RegistryHosts,
        reference: &Reference,
        credentials: Credentials,
        retry_backoff: Duration,
    ) -> Result<Self, RegistryError> {
        let host = match reference.registry() {
            "docker.io" => "registry-1.docker.io",
            other => other,
        };
        let (scheme, client) = match hosts.transport(reference) {
            Transport::PlainHttp => ("http", client),
            Transport::Tls(None) => ("https", client),
            Transport::Tls(Some(own)) => ("https", client_with(Certificates::read(&own)?)?),
        };
        let name = reference.registry().to_owned();
        let base = Url::parse(&format!("{scheme}://{host}/v2/{}/", reference.path())).map_err(
            |error| RegistryError::Unreachable {
                registry: name.clone(),
                reason: error.to_string(),
            },
        )?;
        let authorization = tokio::sync::Mutex::new(None);
        Ok(Self {
            client,
            name,
            base,
            reference: reference.clone(),
            credentials,
            authorization,
            retry_backoff,
        })
    }

    /// Returns the registry's `host[:port]`.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the repository's name within the registry.
    pub(crate) fn path(&self) -> &str {
        self.reference.path()
    }

    /// Creates a client for the same repository on a Docker Hub mirror.
    pub(crate) fn mirror(
        client: Client,
        hosts: &RegistryHosts,
        mirror: &Url,
        reference: &Reference,
        retry_backoff: Duration,
    ) -> Result<Self, RegistryError> {
        let host = mirror.host_str().unwrap_or_default();
        let name = match mirror.port() {
            Some(port) => format!("{host}:{port}"),
            None => host.to_owned(),
        };
        let client = match hosts.directory(&name) {
            Some(own) if mirror.scheme() == "https" => client_with(Certificates::read(&own)?)?,
            _ => client,
        };
        let mirror = mirror.as_str().trim_end_matches('/');
        let base = Url::parse(&format!("{mirror}/v2/{}/", reference.path())).map_err(|error| {
            RegistryError::Unreachable {
                registry: name.clone(),
                reason: error.to_string(),
            }
        })?;
        Ok(Self {
            client,
            name,
            base,
            reference: reference.clone(),
            // The login is for Docker Hub, and must not be sent to a mirror.
            credentials: Credentials::default(),
            authorization: tokio::sync::Mutex::new(None),
            retry_backoff,
        })
    }

    /// Fetches a manifest or an index by tag or digest, and verifies the digest.
    pub(crate) async fn manifest(&self, key: &str) -> Result<FetchedManifest, RegistryError> {
        let mut attempt = 1;
        loop {
            match self.manifest_once(key).await {
                Err(failed) if failed.should_retry(attempt) && !failed.is_connect => {
                    tokio::time::sleep(self.backoff(attempt, failed.retry_after)).await;
                    attempt += 1;
                }
                fetched => return fetched.map_err(|failed| failed.error),
            }
        }
    }

    async fn manifest_once(&self, key: &str) -> Result<FetchedManifest, FailedAttempt> {
        let response = self
            .get(
                &format!("manifests/{key}"),
                None,
                RequestedContent::Manifest,
            )
            .await?;
        let header = |name| {
            response
                .headers()
                .get(name)
                .and_then(|value| value.to_str().ok())
                .map(str::to_owned)
        };
        let content_type = header(CONTENT_TYPE.as_str());
        let claimed = header("docker-content-digest").and_then(|text| text.parse::<Digest>().ok());
        let what = format!("the manifest `{key}` of registry {}", self.name);
        let body = self
            .body(response, manifest::MAX_MANIFEST_BYTES, &what)
            .await?;
        let digest = Digest::of(&body);
        if let Some(expected) = key.parse().ok().or(claimed)
            && expected != digest
        {
            return Err(RegistryError::Digest {
                what,
                expected,
                actual: digest,
            }
            .into());
        }
        Ok(FetchedManifest {
            body,
            digest,
            content_type,
        })
    }

    /// Fetches the index of the manifests that refer to another manifest. Registries without this
    /// endpoint store it under a tag.
    ///
    /// Source: OCI distribution specification 1.1, "Listing Referrers".
    pub(crate) async fn referrers(&self, subject: &Digest) -> Result<Vec<u8>, RegistryError> {
        let path = format!("referrers/{subject}");
        let Ok(response) = self.get(&path, None, RequestedContent::Manifest).await else {
            return Ok(self
                .manifest(&format!("sha256-{}", subject.hex()))
                .await?
                .body);
        };
        let body = self
            .body(response, manifest::MAX_MANIFEST_BYTES, &path)
            .await;
        body.map_err(|failed| failed.error)
    }

    /// Fetches a small blob into memory.
    pub(crate) async fn small_blob(
        &self,
        blob: &Descriptor,
        limit: u64,
    ) -> Result<Vec<u8>, RegistryError> {
        let what = format!("blob {}", blob.digest);
        if blob.size > limit {
            return Err(RegistryError::TooLong { what, limit });
        }
        let mut attempt = 1;
        let body = loop {
            let path = format!("blobs/{}", blob.digest);
            let outcome = match self
                .get(&path, None, RequestedContent::Blob(blob.digest))
                .await
            {
                Ok(response) => self.body(response, limit, &what).await,
                Err(failed) => Err(failed),
            };
            match outcome {
                Err(failed) if failed.should_retry(attempt) => {
                    tokio::time::sleep(self.backoff(attempt, failed.retry_after)).await;
                    attempt += 1;
                }
                fetched => break fetched.map_err(|failed| failed.error)?,
            }
        };
        if body.len() as u64 != blob.size {
            return Err(RegistryError::Length {
                what,
                expected: blob.size,
                actual: body.len() as u64,
            });
        }
        let actual = Digest::of(&body);
        if actual != blob.digest {
            return Err(RegistryError::Digest {
                what,
                expected: blob.digest,
                actual,
            });
        }
        Ok(body)
    }

    /// Returns the delay after a failed attempt: the registry's `Retry-After`, or exponential
    /// backoff.
    fn backoff(&self, attempt: u32, retry_after: Option<Duration>) -> Duration {
        let doubled = self.retry_backoff * 2_u32.saturating_pow(attempt.saturating_sub(1)).min(64);
        // Add jitter so that clients that failed together do not retry together.
        let jitter = 0.75 + rand::random::<f64>() / 2.0;
        retry_after
            .unwrap_or_else(|| doubled.mul_f64(jitter))
            .min(MAX_RETRY_BACKOFF)
    }

    /// Fails if the registry does not accept the credentials.
    ///
    /// Source: OCI distribution specification, "Determining Support".
    pub(crate) async fn check_login(&self) -> Result<(), RegistryError> {
        let response = self.get("/v2/", None, RequestedContent::Manifest).await;
        response.map(drop).map_err(|failed| failed.error)
    }

    /// Sends a GET for a path below the repository. Follows redirects, and authenticates once.
    async fn get(
        &self,
        path: &str,
        from: Option<u64>,
        requested: RequestedContent,
    ) -> Result<Response, FailedAttempt> {
        let url = self
            .base
            .join(path)
            .map_err(|error| self.unreachable(error.to_string()))?;
        for round in 0..2 {
            let authorization = self.authorization.lock().await.clone();
            let response = self
                .follow(url.clone(), authorization.clone(), from)
                .await?;
            match response.status() {
                StatusCode::OK | StatusCode::PARTIAL_CONTENT => return Ok(response),
                // After a redirect the other origin may not ask for credentials (CVE-2020-15157).
                StatusCode::UNAUTHORIZED
                    if round == 0 && response.url().origin() == self.base.origin() =>
                {
                    self.authenticate(&response, authorization).await?
                }
                _ => return Err(self.response_error(response, requested).await),
            }
        }
        Err(RegistryError::Denied {
            repository: self.reference.familiar_repository(),
        }
        .into())
    }

    /// Replaces the `Authorization` header, unless a concurrent request has done so.
    async fn authenticate(
        &self,
        response: &Response,
        used: Option<HeaderValue>,
    ) -> Result<(), FailedAttempt> {
        let mut authorization = self.authorization.lock().await;
        if *authorization == used {
            let challenges: Vec<String> = response
                .headers()
                .get_all(WWW_AUTHENTICATE)
                .iter()
                .filter_map(|value| value.to_str().ok())
                .map(str::to_owned)
                .collect();
            *authorization = Some(self.authorize(&challenges).await?);
        }
        Ok(())
    }

    async fn follow(
        &self,
        mut url: Url,
        authorization: Option<HeaderValue>,
        from: Option<u64>,
    ) -> Result<Response, FailedAttempt> {
        for _ in 0..=MAX_REDIRECTS {
            let mut request = self
                .client
                .get(url.clone())
                .header(ACCEPT, manifest::ACCEPT);
            // Credentials are for the registry, never for the target of its redirect.
            if let Some(value) = authorization
                .as_ref()
                .filter(|_| url.origin() == self.base.origin())
            {
                request = request.header(AUTHORIZATION, value);
            }
            if let Some(from) = from {
                request = request.header(RANGE, format!("bytes={from}-"));
            }
            let response = request
                .send()
                .await
                .map_err(|error| self.connection(&error))?;
            if !response.status().is_redirection() {
                return Ok(response);
            }
            let target = response
                .headers()
                .get(LOCATION)
                .and_then(|value| value.to_str().ok())
                .and_then(|target| url.join(target).ok())
                .ok_or_else(|| self.broken("it redirects without a valid location".to_owned()))?;
            if let Some(why) = forbidden(&self.base, &target) {
                let target = target.origin().ascii_serialization();
                return Err(RegistryError::Redirect {
                    registry: self.name.clone(),
                    target,
                    why,
                }
                .into());
            }
            url = target;
        }
        Err(RegistryError::Redirects {
            registry: self.name.clone(),
            limit: MAX_REDIRECTS,
        }
        .into())
    }

    /// Reads a whole body of bounded size.
    async fn body(
        &self,
        mut response: Response,
        limit: u64,
        what: &str,
    ) -> Result<Vec<u8>, FailedAttempt> {
        let (mut body, mut throughput) = (Vec::new(), ThroughputGuard::start());
        while let Some(chunk) = response
            .chunk()
            .await
            .map_err(|error| self.broken(causes(&error)))?
        {
            self.check_throughput(&mut throughput, chunk.len())?;
            if (body.len() + chunk.len()) as u64 > limit {
                return Err(RegistryError::TooLong {
                    what: what.to_owned(),
                    limit,
                }
                .into());
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }

    /// Fails if the registry sends so slowly that it only occupies a download slot.
    fn check_throughput(
        &self,
        throughput: &mut ThroughputGuard,
        received: usize,
    ) -> Result<(), FailedAttempt> {
        if throughput.is_sufficient(received) {
            Ok(())
        } else {
            Err(self.broken("the transfer is slower than 1 KiB/s".to_owned()))
        }
    }

    /// Turns a response other than success into an error.
    async fn response_error(
        &self,
        response: Response,
        requested: RequestedContent,
    ) -> FailedAttempt {
        let status = response.status();
        let retry_after = response
            .headers()
            .get(RETRY_AFTER)
            .and_then(|value| value.to_str().ok()?.parse().ok());
        let body = self
            .body(response, MAX_ERROR_BYTES, "an error response")
            .await
            .unwrap_or_default();
        let (code, text) = error_code(&body);
        let registry = self.name.clone();
        let repository = self.reference.familiar_repository();
        let error = match (status, requested) {
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, RequestedContent::Upload) => {
                RegistryError::PushDenied { repository }
            }
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => {
                RegistryError::Denied { repository }
            }
            (StatusCode::NOT_FOUND, _) if code == "NAME_UNKNOWN" => RegistryError::NameUnknown {
                repository,
                registry,
            },
            (StatusCode::NOT_FOUND, RequestedContent::Manifest) => RegistryError::ManifestUnknown {
                reference: self.reference.to_string(),
                registry,
            },
            (StatusCode::NOT_FOUND, RequestedContent::Blob(digest)) => {
                RegistryError::BlobUnknown { registry, digest }
            }
            // Go's server and nginx both name the protocol that they expected.
            (StatusCode::BAD_REQUEST, _)
                if self.base.scheme() == "http"
                    && String::from_utf8_lossy(&body).contains("HTTPS") =>
            {
                RegistryError::TlsRequired { registry }
            }
            _ => RegistryError::Status {
                registry,
                status: status.as_u16(),
                text,
            },
        };
        FailedAttempt {
            error,
            is_transient: status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error(),
            is_connect: false,
            retry_after: retry_after.map(Duration::from_secs),
        }
    }

    fn connection(&self, error: &reqwest::Error) -> FailedAttempt {
        let reason = causes(error);
        let registry = self.name.clone();
        if is_untrusted(error) {
            return RegistryError::Untrusted { registry, reason }.into();
        }
        let is_connect = error.is_connect();
        let error = if !is_connect {
            RegistryError::ConnectionBroken { registry, reason }
        } else if is_refused(error) {
            RegistryError::Refused { registry }
        } else {
            let reason = plain_reason(&root_cause(error));
            RegistryError::Unreachable { registry, reason }
        };
        FailedAttempt {
            error,
            is_transient: true,
            is_connect,
            retry_after: None,
        }
    }

    fn broken(&self, reason: String) -> FailedAttempt {
        let error = RegistryError::ConnectionBroken {
            registry: self.name.clone(),
            reason,
        };
        FailedAttempt {
            error,
            is_transient: true,
            is_connect: false,
            retry_after: None,
        }
    }

    fn unreachable(&self, reason: String) -> RegistryError {
        RegistryError::Unreachable {
            registry: self.name.clone(),
            reason,
        }
    }
}

/// The content that a request is for, named in a 404 error.
#[derive(Clone, Copy)]
enum RequestedContent {
    Upload,
    Manifest,
    Blob(Digest),
}

/// An error, and whether a retry makes sense.
struct FailedAttempt {
    error: RegistryError,
    /// Whether a retry may succeed.
    is_transient: bool,
    /// Whether the connection could not be opened.
    is_connect: bool,
    retry_after: Option<Duration>,
}

impl FailedAttempt {
    fn should_retry(&self, attempt: u32) -> bool {
        self.is_transient && attempt < MAX_ATTEMPTS
    }
}

impl From<RegistryError> for FailedAttempt {
    fn from(error: RegistryError) -> Self {
        Self {
            error,
            is_transient: false,
            is_connect: false,
            retry_after: None,
        }
    }
}

/// Returns why a registry at `origin` may not redirect to `target`; `None` if it may.
///
/// A remote registry must not make this node send requests to its own services, or unencrypted ones.
fn forbidden(origin: &Url, target: &Url) -> Option<&'static str> {
    let is_local = |url: &Url| match url.host() {
        Some(url::Host::Domain(name)) => name == "localhost" || name.ends_with(".localhost"),
        Some(url::Host::Ipv4(ip)) => ip.is_loopback() || ip.is_link_local() || ip.is_unspecified(),
        Some(url::Host::Ipv6(ip)) => {
            let mapped = ip
                .to_ipv4_mapped()
                .is_some_and(|ip| ip.is_loopback() || ip.is_link_local());
            ip.is_loopback() || ip.is_unicast_link_local() || ip.is_unspecified() || mapped
        }
        None => true,
    };
    match target.scheme() {
        "https" => {}
        "http" if origin.scheme() == "http" => {}
        "http" => return Some("it is not encrypted"),
        _ => return Some("it is not HTTP"),
    }
    (is_local(target) && !is_local(origin)).then_some("it is an address of this host")
}

/// Parses `{"errors":[{"code":"NAME_UNKNOWN","message":"…"}]}`, and shortens the message to one line.
fn error_code(body: &[u8]) -> (String, String) {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let field = |name: &str| {
        json["errors"][0][name]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    let text = match field("message") {
        message if message.is_empty() => {
            String::from_utf8_lossy(&body[..body.len().min(200)]).into_owned()
        }
        message => message,
    };
    let text: String = text
        .replace(char::is_control, " ")
        .trim()
        .chars()
        .take(200)
        .collect();
    (
        field("code"),
        if text.is_empty() {
            "no reason given".to_owned()
        } else {
            text
        },
    )
}

/// Returns whether the registry's certificate could not be verified.
fn is_untrusted(error: &(dyn std::error::Error + 'static)) -> bool {
    error_chain::causes(error).any(|cause| {
        matches!(
            cause.downcast_ref(),
            Some(rustls::Error::InvalidCertificate(_))
        )
    })
}

fn is_refused(error: &reqwest::Error) -> bool {
    let mut causes =
        error_chain::causes(error).filter_map(|cause| cause.downcast_ref::<std::io::Error>());
    causes.any(|cause| cause.kind() == std::io::ErrorKind::ConnectionRefused)
}

/// Returns the innermost cause, which is the system's own message.
fn root_cause(error: &reqwest::Error) -> String {
    let mut cause = std::error::Error::source(error);
    let mut text = causes(error);
    while let Some(error) = cause {
        text = error.to_string();
        cause = error.source();
    }
    text
}

/// Turns `Network is unreachable (os error 101)` into `network is unreachable`. A failed name
/// lookup has no dedicated error type, and its message differs in each C library.
fn plain_reason(cause: &str) -> String {
    if cause.contains("lookup address") {
        return "its name could not be resolved; is this host connected to the network?".to_owned();
    }
    let (text, _) = cause.split_once(" (os error").unwrap_or((cause, ""));
    let mut letters = text.chars();
    let first = letters.next().map(|first| first.to_ascii_lowercase());
    first.into_iter().chain(letters).collect()
}

/// Returns an error's causes without its own message, whose URL may carry a signature.
fn causes(error: &reqwest::Error) -> String {
    if error.is_timeout() {
        return "it did not respond in time".to_owned();
    }
    std::error::Error::source(error).map_or_else(
        || "the connection was interrupted".to_owned(),
        |cause| ErrorChain(cause).to_string(),
    )
}

#[cfg(test)]
mod tests;
