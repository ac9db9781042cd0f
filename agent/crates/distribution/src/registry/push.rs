//! Pushes: blob uploads, and the manifest that turns them into an image.
//!
//! ```text
//! POST uploads/ ─┬─ mount=, from= ──► taken from another repository
//!                ├─ digest= ────────► the whole blob in one request
//!                └─► PATCH … PATCH ─► PUT digest= ─► PUT manifests/TAG
//! ```
//!
//! Every byte is hashed as it arrives. An out-of-order chunk is rejected with the offset to resume
//! from.
//!
//! Source: OCI distribution specification, "Push".

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use http::header::{CONTENT_RANGE, CONTENT_TYPE, HOST, HeaderName, LOCATION, RANGE};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use hyper::body::Incoming;
use tokio::time::timeout;
use wharfie_image::hosted::{HostedRecord, PushError, UploadedBlob};
use wharfie_image::{Digest, PeerManifest, Reference, ThroughputGuard};
use wharfie_sys::body::{Body, collect};
use wharfie_sys::tasks;

use super::range::{arrived, piece_start};
use super::read::{CONTENT_DIGEST, empty, set};
use super::refusal::{Code, Refusal};
use super::uploads::ActiveUpload;
use super::{HostedRegistry, managers, parameter, route};

/// Blob size limit, far above real layers.
const MAX_BLOB_BYTES: u64 = 64 << 30;
/// A connection that sends no bytes for this long counts as broken.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of missing parts of one manifest to fetch from other managers.
const MAX_BROUGHT: usize = 500;
const OCI_SUBJECT: HeaderName = HeaderName::from_static("oci-subject");
const UPLOAD_ID: HeaderName = HeaderName::from_static("docker-upload-uuid");

impl HostedRegistry {
    /// `POST /v2/NAME/blobs/uploads/`
    pub(super) async fn begin_upload(
        &self,
        repository: &Reference,
        head: &Parts,
        body: Incoming,
    ) -> Result<Response<Body>, Refusal> {
        self.require_own_name(head, repository)?;
        if let (Some(blob), Some(from)) = (parameter(head, "mount"), parameter(head, "from")) {
            let (blob, from) = (route::digest(&blob)?, route::repository(&self.name, &from)?);
            if let Some(blob) = self.mount(&from, blob).await? {
                return Ok(self.completed(repository, blob));
            }
        }
        let digest = parameter(head, "digest").map(|digest| route::digest(&digest));
        let digest = digest.transpose()?;
        let id = self
            .uploads
            .begin(repository, self.images.begin_upload()?)?;
        let mut upload = self.uploads.activate(repository, &id)?;
        match digest {
            None => Ok(progress(repository, &upload, StatusCode::ACCEPTED)),
            Some(digest) => {
                let received = receive(&mut upload, Body::new(body)).await;
                let blob = finish(upload, digest);
                received?;
                Ok(self.completed(repository, Arc::new(blob?)))
            }
        }
    }

    async fn mount(
        &self,
        from: &Reference,
        blob: Digest,
    ) -> Result<Option<Arc<UploadedBlob>>, Refusal> {
        if let Some(uploaded) = self.uploads.find(from, blob) {
            return Ok(Some(uploaded));
        }
        Ok(self.images.mount_blob(from, blob).await?.map(Arc::new))
    }

    /// Handles the requests for an upload in progress.
    pub(super) async fn upload(
        &self,
        repository: &Reference,
        id: &str,
        head: &Parts,
        body: Incoming,
    ) -> Result<Response<Body>, Refusal> {
        let mut upload = self.uploads.activate(repository, id)?;
        match head.method {
            Method::GET => return Ok(progress(repository, &upload, StatusCode::NO_CONTENT)),
            Method::DELETE => {
                drop(upload.finish());
                return Ok(empty(StatusCode::NO_CONTENT));
            }
            Method::PATCH | Method::PUT => {}
            _ => {
                let message = "uploads support only GET, PATCH, PUT and DELETE";
                return Err(Refusal::new(Code::Unsupported, message));
            }
        }
        let piece = head.headers.get(CONTENT_RANGE);
        let start = piece.map(|piece| piece.to_str().ok().and_then(piece_start));
        if start.is_some_and(|start| start != Some(upload.length())) {
            let message = format!("the next chunk must begin at byte {}", upload.length());
            let mut response = Refusal::new(Code::OutOfOrder, message).into_response();
            let headers = response.headers_mut();
            set(headers, LOCATION, location(repository, upload.id()));
            set(headers, RANGE, arrived(upload.length()));
            return Ok(response);
        }
        if head.method == Method::PATCH {
            receive(&mut upload, Body::new(body)).await?;
            return Ok(progress(repository, &upload, StatusCode::ACCEPTED));
        }
        let digest = parameter(head, "digest").unwrap_or_default();
        let digest = route::digest(&digest)?;
        receive(&mut upload, Body::new(body)).await?;
        let blob = finish(upload, digest)?;
        Ok(self.completed(repository, Arc::new(blob)))
    }

    /// Keeps a blob for its manifest.
    fn completed(&self, repository: &Reference, blob: Arc<UploadedBlob>) -> Response<Body> {
        let digest = blob.digest;
        self.uploads.complete(repository, blob);
        let mut response = empty(StatusCode::CREATED);
        let headers = response.headers_mut();
        let location = format!("/v2/{}/blobs/{digest}", repository.path());
        set(headers, LOCATION, location);
        set(headers, CONTENT_DIGEST, digest);
        response
    }

    /// `PUT /v2/NAME/manifests/TAG`
    pub(super) async fn put_manifest(
        self: &Arc<Self>,
        name: Reference,
        head: &Parts,
        body: Incoming,
    ) -> Result<Response<Body>, Refusal> {
        self.require_own_name(head, &name)?;
        let body = timeout(STALL_TIMEOUT, collect(body, PeerManifest::MAX_BYTES));
        let body = body.await.map_err(|_| stalled())?;
        let body = body.map_err(|error| {
            let message = format!("a manifest must not exceed 4 MiB: {error}");
            Refusal::new(Code::SizeInvalid, message)
        })?;
        let digest = Digest::of(&body);
        if name.digest().is_some_and(|named| *named != digest) {
            let message = format!("the manifest has the digest {digest}");
            return Err(Refusal::new(Code::DigestInvalid, message));
        }
        let media_type = head.headers.get(CONTENT_TYPE);
        let media_type = media_type.and_then(|kind| kind.to_str().ok().map(str::to_owned));
        let (registry, pushed) = (self.clone(), name.clone());
        // Finish even if the client does not wait for large layers, so that they are present when
        // it retries.
        let accepted = tasks::spawn(async move {
            let accepted = registry.accept(&pushed, body, media_type.as_deref());
            accepted.await
        });
        let record = accepted.await.map_err(|error| {
            Refusal::new(Code::Unknown, format!("the push was interrupted: {error}"))
        })??;
        tracing::info!(image = %name, %digest, "an image or artifact was pushed");
        let mut response = empty(StatusCode::CREATED);
        let headers = response.headers_mut();
        let location = format!("/v2/{}/manifests/{digest}", name.path());
        set(headers, LOCATION, location);
        set(headers, CONTENT_DIGEST, digest);
        if let Some(subject) = record.subject {
            set(headers, OCI_SUBJECT, subject);
        }
        Ok(response)
    }

    /// Hands a manifest to the image store, with everything that was uploaded for it.
    ///
    /// Clients do not send what the registry already has. Anything that only another manager has is
    /// fetched to this node.
    fn accept<'a>(
        &'a self,
        name: &'a Reference,
        body: Bytes,
        media_type: Option<&'a str>,
    ) -> BoxFuture<'a, Result<HostedRecord, Refusal>> {
        async move {
            let mut brought = BTreeSet::new();
            loop {
                let (content, uploaded) = (body.to_vec(), self.uploads.blobs(name));
                let accepted = self
                    .images
                    .accept_manifest(name, content, media_type, uploaded);
                let error = match accepted.await {
                    Ok(record) => {
                        self.uploads
                            .forget(name, |blob| record.blobs.contains(blob));
                        return Ok(record);
                    }
                    Err(error) => error,
                };
                let PushError::Missing { digest } = error else {
                    return Err(error.into());
                };
                let is_new = brought.len() < MAX_BROUGHT && brought.insert(digest);
                if !is_new || !self.bring(name, digest).await? {
                    return Err(error.into());
                }
            }
        }
        .boxed()
    }

    /// Fetches a blob, or a manifest and everything it references, from another manager. Returns
    /// `false` if no manager has it.
    async fn bring(&self, repository: &Reference, digest: Digest) -> Result<bool, Refusal> {
        let path = format!("/v2/{}", repository.path());
        let manifest = format!("{path}/manifests/{digest}");
        let manifest = managers::get(&self.peer_images, &self.name, &manifest);
        if let Some(manifest) = manifest.await {
            let (head, body) = manifest.into_parts();
            let body = collect(body, PeerManifest::MAX_BYTES).await;
            let Some(body) = body.ok().filter(|body| Digest::of(body) == digest) else {
                return Ok(false);
            };
            let media_type = head.headers.get(CONTENT_TYPE);
            let media_type = media_type.and_then(|kind| kind.to_str().ok());
            let name = repository.with_digest(digest);
            self.accept(&name, body, media_type).await?;
            return Ok(true);
        }
        let blob = format!("{path}/blobs/{digest}");
        let Some(blob) = managers::get(&self.peer_images, &self.name, &blob).await else {
            return Ok(false);
        };
        let id = self
            .uploads
            .begin(repository, self.images.begin_upload()?)?;
        let mut upload = self.uploads.activate(repository, &id)?;
        let received = receive(&mut upload, blob.into_body()).await;
        let blob = finish(upload, digest);
        received?;
        self.uploads.complete(repository, Arc::new(blob?));
        Ok(true)
    }

    /// Checks that the client uses the registry's own name. The address that a client pushes to is
    /// the prefix of the image's name, and nodes would not find the image under any other.
    fn require_own_name(&self, head: &Parts, repository: &Reference) -> Result<(), Refusal> {
        let host = head.headers.get(HOST).and_then(|host| host.to_str().ok());
        let without_default = |name: &str| name.trim_end_matches(":443").to_ascii_lowercase();
        if host.is_none_or(|host| without_default(host) == without_default(&self.name)) {
            return Ok(());
        }
        let message = format!(
            "this registry has a different name: push to {}",
            repository.repository()
        );
        Err(Refusal::new(Code::NameInvalid, message))
    }
}

fn location(repository: &Reference, id: &str) -> String {
    format!("/v2/{}/blobs/uploads/{id}", repository.path())
}

/// Tells the client where to continue an upload, and from which byte.
fn progress(
    repository: &Reference,
    upload: &ActiveUpload<'_>,
    status: StatusCode,
) -> Response<Body> {
    let mut response = empty(status);
    let headers = response.headers_mut();
    set(headers, LOCATION, location(repository, upload.id()));
    set(headers, RANGE, arrived(upload.length()));
    set(headers, UPLOAD_ID, upload.id());
    response
}

/// Appends a request body to the upload. Data that has arrived is kept if the connection breaks.
async fn receive(upload: &mut ActiveUpload<'_>, body: Body) -> Result<(), Refusal> {
    let mut chunks = body.into_data_stream();
    let mut throughput = ThroughputGuard::start();
    loop {
        let chunk = timeout(STALL_TIMEOUT, chunks.next()).await;
        let Some(chunk) = chunk.map_err(|_| stalled())? else {
            return Ok(());
        };
        let chunk = chunk.map_err(|error| {
            let message = format!("the connection was interrupted: {error}");
            Refusal::new(Code::BlobUploadInvalid, message)
        })?;
        if !throughput.is_sufficient(chunk.len()) {
            return Err(stalled());
        }
        if upload.length() + chunk.len() as u64 > MAX_BLOB_BYTES {
            let message = "a blob must not exceed 64 GiB";
            return Err(Refusal::new(Code::SizeInvalid, message));
        }
        upload.append(&chunk).map_err(|error| {
            tracing::warn!(%error, "the registry cannot store an upload");
            Refusal::new(Code::Unknown, format!("the node cannot store it: {error}"))
        })?;
    }
}

fn stalled() -> Refusal {
    let message = "the transfer was slower than 1 KiB/s: resume the upload from its current offset";
    Refusal::new(Code::BlobUploadInvalid, message)
}

/// Finishes an upload. It is deleted if its content does not match the expected digest.
fn finish(upload: ActiveUpload<'_>, expected: Digest) -> Result<UploadedBlob, Refusal> {
    let blob = upload.finish().ok_or_else(|| {
        let message = "the upload has already ended";
        Refusal::new(Code::BlobUploadUnknown, message)
    })?;
    if blob.digest == expected {
        return Ok(blob);
    }
    let message = format!("the blob has the digest {}", blob.digest);
    Err(Refusal::new(Code::DigestInvalid, message))
}
