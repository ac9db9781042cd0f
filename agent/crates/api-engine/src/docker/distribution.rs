//! `GET /distribution/{name}/json`: an image's digest in its registry. Clients request it before
//! creating a service so that all nodes run the same image.
//!
//! The digest is empty for an image that exists in the cluster but not in a registry; wharfie
//! itself resolves a name once for all nodes.

use std::time::Duration;

use tokio::time::timeout;
use wharfie_api_types::docker::image::{Descriptor, DistributionInspect, OciPlatform};
use wharfie_distribution::puller::ImageRequest;
use wharfie_image::{Credentials, ImageError, Platform};
use wharfie_model::container::PullPolicy;

use crate::Context;
use crate::error::EngineError;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;

/// Registry timeout. Docker clients wait for the response before they create the service.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

/// `GET /distribution/{name}/json`
pub async fn inspect(context: &Context, request: &ApiRequest, name: &str) -> ApiResult {
    let login = match request.header("x-registry-auth") {
        Some(header) => Credentials::from_header(header).map_err(ImageError::from)?,
        None => Credentials::Anonymous,
    };
    let peer_images = context.puller.peer_images();
    let is_known = context.images.resolve(name).is_ok()
        || peer_images.is_in_cluster() && peer_images.resolve_on_managers(name).await.is_some();
    let image = ImageRequest {
        image: name,
        platform: None,
        policy: PullPolicy::Always,
        pin: None,
        login: Some(&login).filter(|login| **login != Credentials::Anonymous),
    };
    let resolved = timeout(REGISTRY_TIMEOUT, context.puller.resolve_remote(image));
    let (digest, document, platforms) = match resolved.await {
        Ok(Ok(image)) => (image.digest.to_string(), image.document, image.platforms),
        _ if is_known => (String::new(), None, Vec::new()),
        Ok(Err(error)) => return Err(error.into()),
        Err(_) => {
            let text = format!("the registry of {name} did not respond in time");
            return Err(EngineError::Unavailable(text));
        }
    };
    let platforms: Vec<_> = platforms.iter().map(platform).collect();
    let (media_type, size) = document.unwrap_or_default();
    let descriptor = Descriptor {
        media_type,
        digest,
        size,
    };
    response::json(&Sorted(DistributionInspect {
        descriptor,
        platforms,
    }))
}

/// Formats a platform as in the OCI image specification, which omits an absent variant.
fn platform(platform: &Platform) -> OciPlatform {
    OciPlatform {
        architecture: platform.architecture.clone(),
        os: platform.os.clone(),
        variant: platform.variant.clone(),
    }
}
