//! Serves this node's images: manifests, blob ranges, tags and referrers. Also deletes manifests.
//!
//! Clients and other managers get the same responses.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::header::{
    ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, HeaderName, LAST_MODIFIED, RANGE,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use serde::Serialize;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use tokio_util::io::ReaderStream;
use wharfie_image::hosted::HostedManifest;
use wharfie_image::{Digest, Images, Reference};
use wharfie_model::sorted_json;
use wharfie_sys::body::Body;

use super::bodies::{Catalog, Referrers, TagList};
use super::range::{Wanted, wanted};
use super::refusal::{Code, Refusal};
use super::route::Route;

pub(super) const CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
/// Number of bytes read and sent at a time.
const CHUNK_BYTES: usize = 128 << 10;

/// Handles `GET`, `HEAD` and `DELETE`.
///
/// # Errors
///
/// Returns a [`Refusal`] if this node does not have the requested object.
pub(super) async fn answer(
    images: &Arc<Images>,
    route: &Route,
    head: &Parts,
) -> Result<Response<Body>, Refusal> {
    match (&head.method, route) {
        (&Method::DELETE, Route::Manifest(name)) => {
            if !images.remove_hosted(name).await? {
                return Err(unknown_manifest(name));
            }
            Ok(empty(StatusCode::ACCEPTED))
        }
        (&Method::GET | &Method::HEAD, Route::Manifest(name)) => {
            let manifest = images.hosted_manifest(name).await?;
            let manifest = manifest.ok_or_else(|| unknown_manifest(name))?;
            Ok(send_manifest(manifest, &head.method))
        }
        (&Method::GET | &Method::HEAD, Route::Blob(repository, digest)) => {
            send_blob(images, repository, *digest, head).await
        }
        (&Method::GET, Route::Catalog(registry)) => {
            let repositories = Vec::from_iter(images.hosted_repositories(registry));
            Ok(send_json(&Catalog { repositories }))
        }
        (&Method::GET, Route::Tags(repository)) => {
            let tags = images.hosted_tags(repository);
            if tags.is_empty() {
                return Err(unknown_repository(repository));
            }
            Ok(send_json(&TagList {
                name: repository.path(),
                tags: Vec::from_iter(tags),
            }))
        }
        (&Method::GET, Route::Referrers(repository, subject)) => {
            let manifests = images.referrers(repository, *subject).await?;
            Ok(send_json(&Referrers { manifests }))
        }
        (&Method::DELETE, Route::Blob(..)) => {
            let message = "a blob is removed with the last manifest that references it";
            Err(Refusal::new(Code::Unsupported, message))
        }
        (method, _) => {
            let message = format!("{method} is not allowed here");
            Err(Refusal::new(Code::Unsupported, message))
        }
    }
}

pub(super) fn unknown_manifest(name: &Reference) -> Refusal {
    let message = format!("the registry does not have {name}");
    Refusal::new(Code::ManifestUnknown, message)
}

pub(super) fn unknown_repository(repository: &Reference) -> Refusal {
    let message = format!("the registry has no tags for {}", repository.repository());
    Refusal::new(Code::NameUnknown, message)
}

pub(super) fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

pub(super) fn send_json(body: &impl Serialize) -> Response<Body> {
    let mut response = Response::new(Body::from(sorted_json::to_vec(body)));
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    response
}

/// Sets a header. An invalid header value is skipped.
pub(super) fn set(headers: &mut HeaderMap, name: HeaderName, value: impl ToString) {
    if let Ok(value) = HeaderValue::try_from(value.to_string()) {
        headers.insert(name, value);
    }
}

/// Returns when a response's content was pushed, or `None` if it was not pushed.
pub(super) fn pushed_at(response: &Response<impl Sized>) -> Option<SystemTime> {
    let time = response.headers().get(LAST_MODIFIED)?.to_str().ok()?;
    httpdate::parse_http_date(time).ok()
}

fn send_manifest(manifest: HostedManifest, method: &Method) -> Response<Body> {
    let length = manifest.body.len();
    let mut response = empty(StatusCode::OK);
    if method == Method::GET {
        *response.body_mut() = Body::from(manifest.body);
    }
    let headers = response.headers_mut();
    set(headers, CONTENT_TYPE, manifest.media_type);
    set(headers, CONTENT_LENGTH, length);
    set(headers, CONTENT_DIGEST, manifest.digest);
    if manifest.pushed > 0 {
        let time = UNIX_EPOCH + Duration::from_secs(manifest.pushed);
        set(headers, LAST_MODIFIED, httpdate::fmt_http_date(time));
    }
    response
}

async fn send_blob(
    images: &Arc<Images>,
    repository: &Reference,
    digest: Digest,
    head: &Parts,
) -> Result<Response<Body>, Refusal> {
    let unknown = || {
        let message = format!("{} has no blob {digest}", repository.repository());
        Refusal::new(Code::BlobUnknown, message)
    };
    let size = images.hosted_blob_size(repository, digest).await?;
    let size = size.ok_or_else(unknown)?;
    if head.method == Method::HEAD {
        return Ok(blob_head(digest, size));
    }
    let path = images.hosted_blob(digest, size).await?;
    send_file(&path, digest, size, head).await
}

pub(super) fn blob_head(digest: Digest, size: u64) -> Response<Body> {
    let mut response = empty(StatusCode::OK);
    let headers = response.headers_mut();
    set(headers, CONTENT_TYPE, "application/octet-stream");
    set(headers, CONTENT_LENGTH, size);
    set(headers, CONTENT_DIGEST, digest);
    set(headers, ACCEPT_RANGES, "bytes");
    response
}

/// Sends the part of a file that the client wants.
pub(super) async fn send_file(
    path: &Path,
    digest: Digest,
    size: u64,
    head: &Parts,
) -> Result<Response<Body>, Refusal> {
    if head.method == Method::HEAD {
        return Ok(blob_head(digest, size));
    }
    let failed = |error: std::io::Error| {
        tracing::warn!(path = %path.display(), %error, "the registry cannot read a blob");
        Refusal::new(Code::Unknown, format!("the blob cannot be read: {error}"))
    };
    let range = head.headers.get(RANGE);
    let range = range.and_then(|range| range.to_str().ok());
    let mut response = blob_head(digest, size);
    let part = match wanted(range, size) {
        Wanted::Whole => 0..size,
        Wanted::Part(part) => {
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
            let text = format!("bytes {}-{}/{size}", part.start, part.end - 1);
            set(response.headers_mut(), CONTENT_RANGE, text);
            part
        }
        Wanted::Outside => {
            let mut response = empty(StatusCode::RANGE_NOT_SATISFIABLE);
            set(
                response.headers_mut(),
                CONTENT_RANGE,
                format!("bytes */{size}"),
            );
            return Ok(response);
        }
    };
    let length = part.end - part.start;
    set(response.headers_mut(), CONTENT_LENGTH, length);
    let mut file = tokio::fs::File::open(path).await.map_err(failed)?;
    let start = std::io::SeekFrom::Start(part.start);
    file.seek(start).await.map_err(failed)?;
    let content = ReaderStream::with_capacity(file.take(length), CHUNK_BYTES);
    *response.body_mut() = Body::from_stream(content);
    Ok(response)
}

/// Returns one page of a list: at most `count` items after `last`. The second value indicates
/// whether there are more.
pub(super) fn page(
    items: BTreeSet<String>,
    last: Option<&str>,
    count: Option<usize>,
) -> (Vec<String>, bool) {
    let is_after = |item: &String| last.is_none_or(|last| item.as_str() > last);
    let mut items: Vec<String> = items.into_iter().filter(is_after).collect();
    let count = count.unwrap_or(usize::MAX);
    let has_more = items.len() > count && count > 0;
    items.truncate(count);
    (items, has_more)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_paginated() {
        let check = |last, count, expected: &str| {
            let items = ["a", "b", "c"].map(str::to_owned).into();
            let (items, has_more) = page(items, last, count);
            let more = if has_more { " …" } else { "" };
            assert_eq!(format!("{}{more}", items.join(" ")), expected);
        };
        check(None, None, "a b c");
        check(None, Some(2), "a b …");
        check(Some("b"), Some(2), "c");
        check(Some("a"), Some(1), "b …");
        check(Some("aa"), None, "b c");
        check(Some("c"), None, "");
        check(None, Some(0), "");
    }
}
