//! Uploads blobs and manifests.
//!
//! ```text
//! HEAD blob ─► 200: nothing to do
//!           ─► 404 ─► POST ─► PATCH a chunk ─► PATCH … ─► PUT digest
//!                                └ interrupted: query how much has arrived, and resume from there
//! ```
//!
//! Source: OCI distribution specification, "Push".

use std::path::Path;

use reqwest::header::{
    AUTHORIZATION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, LOCATION, RANGE,
};
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};

use super::{FailedAttempt, Registry, RequestedContent, forbidden};
use crate::digest::Digest;
use crate::error::registry::RegistryError;
use crate::error::store::failed;
use crate::manifest::Descriptor;

/// Chunk size, small enough for a slow connection (1 Mbit/s) to send within the response timeout.
const PIECE_BYTES: u64 = 3 << 20;

/// How a blob reached a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Upload {
    Sent,
    /// The registry mounted it from another repository.
    Mounted,
}

impl Registry {
    /// Returns whether the repository has the blob.
    pub(crate) async fn has_blob(&self, digest: Digest) -> Result<bool, RegistryError> {
        let url = self.url(&format!("blobs/{digest}"))?;
        let found = self.persist(&url, |client, url| client.head(url)).await?;
        Ok(found.status().is_success())
    }

    /// Uploads a blob in chunks. `sent` is called with the number of bytes that have arrived.
    /// Nothing is sent if the registry mounts the blob from the `mount_from` repository.
    pub(crate) async fn upload(
        &self,
        blob: &Descriptor,
        path: &Path,
        mount_from: Option<&str>,
        sent: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<Upload, RegistryError> {
        let read = |error| RegistryError::Store(failed("read", path, error));
        let mut file = tokio::fs::File::open(path).await.map_err(read)?;
        let start = self.url("blobs/uploads/")?;
        let begin = |client: &Client, url| client.post(url).header(CONTENT_LENGTH, 0);
        let mounted = match mount_from {
            Some(repository) => {
                let mut mount = start.clone();
                mount
                    .query_pairs_mut()
                    .append_pair("mount", &blob.digest.to_string())
                    .append_pair("from", repository);
                // The user may have no access to that repository.
                let answer = self.persist(&mount, begin).await.ok();
                answer.filter(|answer| answer.status().is_success())
            }
            None => None,
        };
        let begun = match mounted {
            Some(answer) if answer.status() == StatusCode::CREATED => return Ok(Upload::Mounted),
            // Continue as a regular upload.
            Some(answer) => answer,
            None => self.require(self.persist(&start, begin).await?).await?,
        };
        let mut session = self.location(&begun)?;
        let mut offset = 0;
        while offset < blob.size {
            file.seek(std::io::SeekFrom::Start(offset))
                .await
                .map_err(read)?;
            let length = PIECE_BYTES.min(blob.size - offset);
            let mut piece = Vec::new();
            (&mut file)
                .take(length)
                .read_to_end(&mut piece)
                .await
                .map_err(read)?;
            (session, offset) = self.send_piece(session, offset, piece).await?;
            sent(offset);
        }
        session
            .query_pairs_mut()
            .append_pair("digest", &blob.digest.to_string());
        let end = |client: &Client, url| client.put(url).header(CONTENT_LENGTH, 0);
        self.require(self.persist(&session, end).await?).await?;
        Ok(Upload::Sent)
    }

    /// Sends a chunk. Returns the URL and offset at which the upload continues.
    async fn send_piece(
        &self,
        mut session: Url,
        offset: u64,
        piece: Vec<u8>,
    ) -> Result<(Url, u64), RegistryError> {
        let end = offset + piece.len() as u64;
        let range = format!("{offset}-{}", end.saturating_sub(1));
        let mut attempt = 1;
        loop {
            let patch = |client: &Client, url| {
                client
                    .patch(url)
                    .header(CONTENT_TYPE, "application/octet-stream")
                    .header(CONTENT_RANGE, &range)
                    .body(piece.clone())
            };
            match self.succeed(&session, patch).await {
                Ok(response) => return Ok((self.location(&response)?, end)),
                Err(failed) if failed.should_retry(attempt) => {
                    tokio::time::sleep(self.backoff(attempt, failed.retry_after)).await;
                    attempt += 1;
                    let status = self.succeed(&session, |client, url| client.get(url)).await;
                    if let Ok(status) = status {
                        session = self.location(&status).unwrap_or(session);
                        let arrived = arrived(&status);
                        if arrived != offset {
                            return Ok((session, arrived));
                        }
                    }
                }
                Err(failed) => return Err(failed.error),
            }
        }
    }

    /// Gives the manifest its name in the registry.
    pub(crate) async fn put_manifest(
        &self,
        key: &str,
        media_type: &str,
        manifest: &[u8],
    ) -> Result<(), RegistryError> {
        let url = self.url(&format!("manifests/{key}"))?;
        let put = |client: &Client, url| {
            client
                .put(url)
                .header(CONTENT_TYPE, media_type)
                .body(manifest.to_vec())
        };
        self.require(self.persist(&url, put).await?).await.map(drop)
    }

    fn url(&self, path: &str) -> Result<Url, RegistryError> {
        self.base
            .join(path)
            .map_err(|error| self.unreachable(error.to_string()))
    }

    /// Returns the URL in a response at which the upload continues.
    fn location(&self, response: &Response) -> Result<Url, RegistryError> {
        let location = response
            .headers()
            .get(LOCATION)
            .and_then(|value| value.to_str().ok());
        let target = location.and_then(|location| response.url().join(location).ok());
        let target = target.ok_or_else(|| RegistryError::ConnectionBroken {
            registry: self.name.clone(),
            reason: "it did not return an upload location".to_owned(),
        })?;
        match forbidden(&self.base, &target) {
            None => Ok(target),
            Some(why) => Err(RegistryError::Redirect {
                registry: self.name.clone(),
                target: target.origin().ascii_serialization(),
                why,
            }),
        }
    }

    /// Fails for an unsuccessful response.
    async fn require(&self, response: Response) -> Result<Response, RegistryError> {
        if response.status().is_success() {
            return Ok(response);
        }
        Err(self
            .response_error(response, RequestedContent::Upload)
            .await
            .error)
    }

    /// Sends a request, retrying while that may help. A 404 is not treated as an error.
    async fn persist(
        &self,
        url: &Url,
        build: impl Fn(&Client, Url) -> RequestBuilder,
    ) -> Result<Response, RegistryError> {
        let mut attempt = 1;
        loop {
            match self.send(url, &build).await {
                Err(failed) if failed.should_retry(attempt) && !failed.is_connect => {
                    tokio::time::sleep(self.backoff(attempt, failed.retry_after)).await;
                    attempt += 1;
                }
                response => return response.map_err(|failed| failed.error),
            }
        }
    }

    /// Sends a request, and fails for any status but success.
    async fn succeed(
        &self,
        url: &Url,
        build: impl Fn(&Client, Url) -> RequestBuilder,
    ) -> Result<Response, FailedAttempt> {
        let response = self.send(url, build).await?;
        if response.status().is_success() {
            return Ok(response);
        }
        Err(self
            .response_error(response, RequestedContent::Upload)
            .await)
    }

    /// Sends a request, authenticating at most once. A 404 is not treated as an error.
    async fn send(
        &self,
        url: &Url,
        build: impl Fn(&Client, Url) -> RequestBuilder,
    ) -> Result<Response, FailedAttempt> {
        let mut round = 0;
        loop {
            let authorization = self.authorization.lock().await.clone();
            let mut request = build(&self.client, url.clone());
            // Credentials are for the registry, never for a storage backend that it names.
            let is_own = url.origin() == self.base.origin();
            if let Some(value) = authorization.as_ref().filter(|_| is_own) {
                request = request.header(AUTHORIZATION, value);
            }
            let response = request
                .send()
                .await
                .map_err(|error| self.connection(&error))?;
            match response.status() {
                status if status.is_success() || status == StatusCode::NOT_FOUND => {
                    return Ok(response);
                }
                StatusCode::UNAUTHORIZED if round == 0 && is_own => {
                    let authenticated = self.authenticate(&response, authorization).await;
                    authenticated.map_err(denied)?;
                    round += 1;
                }
                _ => {
                    return Err(self
                        .response_error(response, RequestedContent::Upload)
                        .await);
                }
            }
        }
    }
}

/// Turns an access-denied error into a push-denied error, since rejected credentials mean that
/// nothing can be pushed.
fn denied(failed: FailedAttempt) -> FailedAttempt {
    match failed.error {
        RegistryError::Denied { repository } => RegistryError::PushDenied { repository }.into(),
        error => FailedAttempt { error, ..failed },
    }
}

/// Returns the number of bytes that an upload has so far, from `Range: 0-1023`. An empty upload
/// reports `0-0` or nothing.
fn arrived(status: &Response) -> u64 {
    let range = status
        .headers()
        .get(RANGE)
        .and_then(|value| value.to_str().ok());
    let last = range.and_then(|range| range.rsplit('-').next()?.parse::<u64>().ok());
    last.filter(|last| *last > 0).map_or(0, |last| last + 1)
}
