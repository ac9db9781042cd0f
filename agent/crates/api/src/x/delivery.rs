//! Puts images on the nodes that will need them, and removes them when nothing does.

pub(crate) mod copies;
pub(super) mod deployment;
pub(crate) mod gc;
pub(super) mod nodes;
pub(super) mod prefetch;
pub(super) mod rollback;
mod second_copies;

use wharfie_api_types::x::image::{Inventory, InventoryRequest};
use wharfie_image::Digest;

use crate::Context;
use crate::error::{EngineError, bad_request};

/// `POST /x/images/inventory`
pub(super) fn inventory(
    context: &Context,
    request: &InventoryRequest,
) -> Result<Inventory, EngineError> {
    let layers = digests(&request.layers)?;
    let texts = |layers: Vec<Digest>| layers.into_iter().map(String::from).collect();
    Ok(Inventory {
        // The name only ranks the bases, and may be an ID.
        bases: texts(
            context
                .images
                .delta_bases(request.name.parse().ok().as_ref(), &layers),
        ),
        known: texts(context.images.known_layers(layers.into_iter())),
    })
}

fn digests(texts: &[String]) -> Result<Vec<Digest>, EngineError> {
    let parsed: Result<Vec<Digest>, _> = texts.iter().map(|text| text.parse()).collect();
    parsed.map_err(|error| bad_request(format!("invalid layer: {error}")))
}
