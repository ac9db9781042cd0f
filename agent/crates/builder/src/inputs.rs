//! Identifies what an image was built from, whoever has built it and wherever.
//!
//! Two builds of the same files give different images if they share no cache, because steps record their times. Their inputs
//! are the same, so the second one need not replace any container. As in a cache key, secrets and the network do not count.

use petgraph::Direction;
use petgraph::visit::EdgeRef as _;
use serde_json::json;
use wharfie_dockerfile::plan::Operation;
use wharfie_image::Images;
use wharfie_model::sha256::Sha256;

use super::solved::Solved;
use super::{PlatformBuild, source_date_epoch};

/// Returns the digest of the inputs for all platforms, unless some files were never read.
pub(super) fn digest(
    images: &Images,
    builds: &[PlatformBuild],
    solved: &[Solved],
) -> Option<String> {
    let mut digest = Sha256::new();
    for (PlatformBuild { request, plan, .. }, solved) in builds.iter().zip(solved) {
        let read = solved.read_files.as_ref()?;
        for id in plan.graph.node_indices() {
            let operation = match &plan.graph[id].operation {
                Operation::Image { id } => json!(of_base(images, id).as_ref().unwrap_or(id)),
                operation => json!(operation),
            };
            let edges = plan.graph.edges_directed(id, Direction::Incoming);
            let uses = edges.map(|it| format!("{:?} {}", it.weight(), it.source().index()));
            digest.update(json!([operation, Vec::from_iter(uses), read.get(&id)]).to_string());
        }
        let image = &plan.image;
        let epoch = source_date_epoch::of(request)
            .ok()?
            .map(|it| it.to_string());
        let platform = [&image.os, &image.architecture, &image.variant];
        digest.update(json!([image.config, platform, request.run_settings(), epoch]).to_string());
    }
    Some(hex::encode(digest.finalize()))
}

/// A base image that was built for another service stands for its own inputs.
fn of_base(images: &Images, id: &str) -> Option<String> {
    images.build_record(&id.parse().ok()?)?.inputs
}
