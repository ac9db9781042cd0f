//! `GET /x/images/{files,archive,transfer}`: exports images from the store to a client, for a
//! build's `--output` and for `image send`.

use std::sync::Arc;

use http::Response;
use tokio_util::io::{ReaderStream, SyncIoBridge};
use wharfie_builder::pack_files;
use wharfie_image::{Digest, Image, ImageError, Reference, SaveOptions};
use wharfie_sys::body::{Body, CHUNK_BYTES};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;

use crate::Context;
use crate::endpoint::body::{Archive, Json};
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response::{self, ApiResult};

/// Size of the buffer for a slow client.
const BUFFER_BYTES: usize = 256 << 10;

/// `GET /x/images/files?id=`: the files of an image as a tar archive.
pub(super) async fn files(context: &Context, request: &ApiRequest) -> ApiResult<Archive> {
    let id = request.params.get("id").unwrap_or_default();
    let (layers, guard) = context
        .images
        .open_layers(&context.images.resolve(id)?.config.diff_ids)
        .await?;
    let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
    let writer = SyncIoBridge::new(writer);
    tasks::spawn(async move {
        let _guard = guard;
        if let Err(error) = pack_files(layers, writer).await {
            tracing::warn!(error = %ErrorChain(&error), "cannot complete the files of an image");
        }
    });
    Ok(archive(reader))
}

/// `GET /x/images/archive?id=&name=`: exports several platforms' images as one image, under names
/// that need not exist in the store.
pub(super) fn save(context: Arc<Context>, request: &ApiRequest) -> ApiResult<Archive> {
    let images = request
        .params
        .all("id")
        .map(|id| context.images.resolve(id));
    let images: Vec<Arc<Image>> = images.collect::<Result<_, _>>()?;
    if images.is_empty() {
        return Err(bad_request("the request does not specify an image"));
    }
    let names = request.params.all("name").map(str::parse);
    let names: Vec<Reference> = names.collect::<Result<_, _>>().map_err(ImageError::from)?;
    let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
    tasks::spawn(async move {
        report(context.images.save_as(&images, names, writer).await);
    });
    Ok(archive(reader))
}

/// `GET /x/images/transfer/layers?image=`: the layers to ask the other node about before a
/// transfer.
pub(super) async fn layers(
    context: &Context,
    request: &ApiRequest,
) -> ApiResult<Json<Vec<String>>> {
    let image = request.params.get("image").unwrap_or_default();
    let layers = context.images.layers_to_send(image).await?;
    Ok(Json(layers.into_iter().map(String::from).collect()))
}

/// `GET /x/images/transfer/known?layer=`: which of the given layers the node has.
pub(super) fn known_layers(
    context: &Context,
    request: &ApiRequest,
) -> ApiResult<Json<Vec<String>>> {
    let known = context.images.known_layers(digests(request, "layer")?);
    Ok(Json(known.into_iter().map(String::from).collect()))
}

/// `GET /x/images/transfer?image=&known=`: an image with all its platforms, without the layers in `known`.
pub(super) fn transfer(context: Arc<Context>, request: &ApiRequest) -> ApiResult<Archive> {
    let image = request.params.get("image").unwrap_or_default().to_owned();
    context.images.resolve(&image)?;
    let options = SaveOptions {
        known: digests(request, "known")?.collect(),
        platform: None,
        is_for_node: true,
        bases: Some(digests(request, "base")?.collect()).filter(|_| request.params.flag("delta")),
    };
    let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
    tasks::spawn(async move {
        report(context.images.save(&[image], options, writer).await);
    });
    Ok(archive(reader))
}

fn digests(
    request: &ApiRequest,
    name: &str,
) -> Result<impl Iterator<Item = Digest> + use<>, EngineError> {
    let texts = request.params.all(name);
    let parsed: Result<Vec<Digest>, _> = texts.map(str::parse).collect();
    let parsed = parsed.map_err(|error| bad_request(format!("invalid `{name}`: {error}")))?;
    Ok(parsed.into_iter())
}

/// Reports an export error. The response has already started, so the client only sees it end.
fn report(saved: Result<(), ImageError>) {
    if let Err(error) = saved {
        tracing::warn!(error = %ErrorChain(&error), "cannot complete an archive of images");
    }
}

fn archive(reader: tokio::io::DuplexStream) -> Archive {
    let mut response = Response::new(Body::from_stream(ReaderStream::with_capacity(
        reader,
        CHUNK_BYTES,
    )));
    response::set_content_type(&mut response, "application/x-tar");
    Archive(response)
}
