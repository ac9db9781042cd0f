//! Keeps a build to the inputs that its [`Confinement`](wharfie_build_input::Confinement) admits.
//!
//! The API reads the Dockerfile without its base images. Their variables and `ONBUILD` triggers can add inputs, which
//! only the real plan shows.

use wharfie_build_input::BuildRequest;
use wharfie_dockerfile::plan::{ImageRequest, Operation, Plan};

use crate::error::RequestError;

/// Returns the image that a base stands for in this build.
pub(super) fn base(
    request: &BuildRequest,
    wanted: &ImageRequest,
) -> Result<ImageRequest, RequestError> {
    let Some(confinement) = &request.confinement else {
        return Ok(wanted.clone());
    };
    let admitted = confinement.bases.get(&wanted.reference);
    let admitted = admitted.ok_or_else(|| RequestError::Unnamed(wanted.reference.clone()))?;
    Ok(ImageRequest {
        reference: admitted.clone(),
        ..wanted.clone()
    })
}

/// Checks what the node would fetch for the build.
pub(super) fn check_sources(request: &BuildRequest, plan: &Plan) -> Result<(), RequestError> {
    let Some(confinement) = &request.confinement else {
        return Ok(());
    };
    for step in plan.graph.node_weights() {
        let url = match &step.operation {
            // The repository would choose further servers.
            Operation::Git(source) if source.submodules => {
                return Err(RequestError::Submodules(source.url.to_string()));
            }
            Operation::Git(source) => &source.url,
            Operation::Fetch { url, .. } => url,
            _ => continue,
        };
        if !confinement.urls.contains(url.reveal()) {
            return Err(RequestError::Unnamed(url.to_string()));
        }
    }
    Ok(())
}
