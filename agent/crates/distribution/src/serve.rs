//! Serves blobs of this node's images to the nodes that may pull them.
//!
//! ```text
//! GET /peer/blobs/IMAGE          the manifest of an image, as this node has it
//! GET /peer/blobs/IMAGE/BLOB     one of its blobs; `range: bytes=N-` resumes at byte N
//! GET /peer/blobs/IMAGE/LAYER?delta[&base=LAYER…][&chain]
//!                                a layer as a delta; with `chain`, 307 may name the node to follow
//! GET /peer/blobs/IMAGE/LAYER?relay    the delta that this node is receiving
//! ```
//!
//! Digests are written as their 64 hex digits. 404: this node does not have the image or the blob.
//! 503: too many uploads are in progress.
//!
//! A worker gets only the images of its tasks, because a compromised worker must neither read nor replace the
//! programs of other services.

use std::sync::Arc;

use futures::StreamExt as _;
use hyper::body::Incoming;
use hyper::header::RANGE;
use hyper::{Method, Request, Response, StatusCode};
use tokio::io::AsyncSeekExt as _;
use tokio_util::io::ReaderStream;
use wharfie_cluster::peer::{Caller, refuse};
use wharfie_image::{Digest, MAX_DELTA_BASES};
use wharfie_sys::body::Body;

use super::PeerImages;
use crate::relay::Turn;

pub(super) const BLOBS_PATH: &str = "/peer/blobs/";
/// The header with the ID of the node that relays a delta.
pub(super) const RELAY_HEADER: &str = "wharfie-relay";
/// Number of bytes read and sent at a time.
const CHUNK_BYTES: usize = 128 << 10;

pub(super) async fn serve_blob(
    peer_images: Arc<PeerImages>,
    caller: Caller,
    request: Request<Incoming>,
) -> Response<Body> {
    match respond(&peer_images, &caller, &request).await {
        Ok(response) => response,
        Err((status, reason)) => refuse(status, reason),
    }
}

type HttpError = (StatusCode, &'static str);

const NOT_FOUND: HttpError = (StatusCode::NOT_FOUND, "this node does not have it");
const BUSY: HttpError = (
    StatusCode::SERVICE_UNAVAILABLE,
    "too many uploads are in progress",
);
const INVALID_RANGE: HttpError = (StatusCode::BAD_REQUEST, "invalid range");

async fn respond(
    peer_images: &PeerImages,
    caller: &Caller,
    request: &Request<Incoming>,
) -> Result<Response<Body>, HttpError> {
    if request.method() != Method::GET {
        return Err((StatusCode::METHOD_NOT_ALLOWED, "blobs are read-only"));
    }
    let (image, blob) = parse_path(request.uri().path()).ok_or(NOT_FOUND)?;
    let images = &peer_images.images;
    let relayed = match blob {
        Some(layer) if has_option(request, "relay") => {
            Some(images.relay_delta(image, layer).ok_or(NOT_FOUND)?)
        }
        _ => None,
    };
    if relayed.is_none() && !images.contains(&image) {
        return Err(NOT_FOUND);
    }
    if !peer_images.allows(caller, &image.to_string()).await {
        let reason = "no task of your node needs this image";
        return Err((StatusCode::FORBIDDEN, reason));
    }
    let Some(blob) = blob else {
        let manifest = images.peer_manifest(&image).await.ok_or(NOT_FOUND)?;
        return Ok(Response::new(Body::from(manifest)));
    };
    if let Some(delta) = relayed {
        return Ok(Response::new(Body::from_stream(delta)));
    }
    if has_option(request, "delta") {
        return send_delta(peer_images, caller, request, image, blob).await;
    }
    let path = images.blob_path(&image, &blob).await.ok_or(NOT_FOUND)?;
    // A config is small, and a node needs it before it can join a chain.
    let permit = (blob != image).then(|| peer_images.uploads.clone().try_acquire_owned());
    let permit = permit.transpose().map_err(|_| BUSY)?;
    let unreadable = |error: std::io::Error| {
        tracing::warn!(path = %path.display(), %error, "cannot read a blob for another node");
        NOT_FOUND
    };
    let mut file = tokio::fs::File::open(&path).await.map_err(unreadable)?;
    let offset = range_start(request).ok_or(INVALID_RANGE)?;
    if offset > 0 {
        let sought = file.seek(std::io::SeekFrom::Start(offset)).await;
        sought.map_err(unreadable)?;
    }
    let chunks = ReaderStream::with_capacity(file, CHUNK_BYTES).map(move |chunk| {
        // The stream owns the permit, and returns it at its end or when the connection breaks.
        let _held = &permit;
        chunk
    });
    Ok(Response::new(Body::from_stream(chunks)))
}

async fn send_delta(
    peer_images: &PeerImages,
    caller: &Caller,
    request: &Request<Incoming>,
    image: Digest,
    layer: Digest,
) -> Result<Response<Body>, HttpError> {
    let offset = range_start(request).ok_or(INVALID_RANGE)?;
    let bases = options(request).filter_map(|it| it.strip_prefix("base=")?.parse().ok());
    let bases: Vec<Digest> = bases.take(MAX_DELTA_BASES).collect();
    let upload = peer_images
        .images
        .open_delta(&image, layer, &bases)
        .await
        .map_err(|error| {
            tracing::warn!(%layer, %error, "cannot read a layer for another node");
            NOT_FOUND
        });
    let upload = upload?.ok_or(NOT_FOUND)?;
    let delta =
        (offset == 0 && has_option(request, "chain")).then(|| (image, layer, upload.base()));
    match peer_images
        .chains
        .lock()
        .join(delta, &caller.node, &peer_images.uploads)
    {
        Turn::Busy => Err(BUSY),
        Turn::After(node) => Response::builder()
            .status(StatusCode::TEMPORARY_REDIRECT)
            .header(RELAY_HEADER, node.as_str())
            .body(Body::empty())
            .map_err(|_| BUSY),
        Turn::First(permit) => {
            let frames = upload.into_stream(offset).inspect(move |_| {
                let _held = &permit;
            });
            Ok(Response::new(Body::from_stream(frames)))
        }
    }
}

fn options(request: &Request<Incoming>) -> std::str::Split<'_, char> {
    request.uri().query().unwrap_or_default().split('&')
}

fn has_option(request: &Request<Incoming>, name: &str) -> bool {
    options(request).any(|it| it == name)
}

/// Parses the image from a path, and one of its blobs if the path names one.
fn parse_path(path: &str) -> Option<(Digest, Option<Digest>)> {
    let digest = |hex: &str| format!("sha256:{hex}").parse::<Digest>().ok();
    let rest = path.strip_prefix(BLOBS_PATH)?;
    match rest.split_once('/') {
        None => Some((digest(rest)?, None)),
        Some((image, blob)) => Some((digest(image)?, Some(digest(blob)?))),
    }
}

/// Returns the first requested byte, or `None` if the range is not of the form `bytes=N-`.
fn range_start(request: &Request<Incoming>) -> Option<u64> {
    let Some(range) = request.headers().get(RANGE) else {
        return Some(0);
    };
    let range = range.to_str().ok()?;
    range
        .strip_prefix("bytes=")?
        .strip_suffix('-')?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(path: &str, expected: &str) {
        let parsed = parse_path(path).map(|(image, blob)| match blob {
            None => format!("manifest of {}", image.short()),
            Some(blob) => format!("{} of {}", blob.short(), image.short()),
        });
        assert_eq!(parsed.unwrap_or_default(), expected);
    }

    #[test]
    fn a_path_names_an_image_or_one_of_its_blobs_and_nothing_else() {
        let (a, b) = ("a".repeat(64), "b".repeat(64));
        check(&format!("/peer/blobs/{a}"), "manifest of aaaaaaaaaaaa");
        check(
            &format!("/peer/blobs/{a}/{b}"),
            "bbbbbbbbbbbb of aaaaaaaaaaaa",
        );
        check(&format!("/peer/blobs/{a}/"), "");
        check(&format!("/peer/blobs/{a}/{b}/{b}"), "");
        check(&format!("/peer/blobs/{a}/../../node.key"), "");
        check("/peer/blobs/abc", "");
        check("/peer/blobs/", "");
    }
}
