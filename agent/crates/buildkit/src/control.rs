//! The `Control` service calls that start a build and follow its progress.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bollard_buildkit_proto::moby::buildkit::v1::{
    self, SolveResponse, StatusRequest, StatusResponse,
};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};

use crate::BuildKit;
use crate::build::{EXPORT_STEP, build, only_dockerfiles, unknown_frontend};
use crate::content_store::ClientCaches;
use crate::export::send_outputs;
use crate::grpc::Status;
use crate::job::{Job, SolveRequest};
use crate::output::Output;
use crate::target_input::TargetInputs;

/// `Control/Solve`
pub(crate) async fn solve(
    buildkit: &BuildKit,
    request: v1::SolveRequest,
) -> Result<SolveResponse, Status> {
    let job = buildkit.jobs.get(&request.r#ref);
    let _running = Running(job.clone());
    let Some(image) = solve_job(buildkit, &job, request).await? else {
        return Ok(SolveResponse::default());
    };
    let solve = job.request().await?;
    let session = buildkit.sessions.get(&solve.session).await?;
    let names = solve.stored_names();
    let exporting = async {
        job.log(EXPORT_STEP, &format!("writing image {image}"));
        for name in &names {
            job.log(EXPORT_STEP, &format!("naming to {name}"));
        }
        for name in solve.outputs.iter().flat_map(Output::pushed_names) {
            job.log(EXPORT_STEP, &format!("pushing {name}"));
        }
        send_outputs(buildkit, &session, &solve.outputs, &job.images()).await
    };
    let pushed = job
        .show(EXPORT_STEP, "exporting to image", exporting)
        .await?;
    // Docker's image store identifies images by their config digest.
    job.respond(
        "containerimage.digest",
        pushed.map_or_else(|| image.clone(), |pushed| pushed.digest.to_string()),
    );
    if let Ok(mut manifest) = buildkit
        .backend
        .images
        .manifest_of(names.first().unwrap_or(&image))
        .await
    {
        if let Some(pushed) = pushed {
            // The registry's manifest references compressed layers.
            (manifest.digest, manifest.size) = (pushed.digest, pushed.size);
        }
        let descriptor = serde_json::to_vec(&manifest).unwrap_or_default();
        job.respond("containerimage.descriptor", STANDARD.encode(descriptor));
    }
    job.respond("containerimage.config.digest", image);
    if !names.is_empty() {
        job.respond("image.name", names.join(","));
    }
    let exporter_response = job.response().into_iter().collect();
    Ok(SolveResponse { exporter_response })
}

/// `Control/Status`: the progress of a build from its first message, until it ends.
pub(crate) fn status(
    buildkit: &BuildKit,
    request: &StatusRequest,
) -> BoxStream<'static, StatusResponse> {
    let job = buildkit.jobs.get(&request.r#ref);
    let batches = stream::unfold((job, 0), |(job, sent)| async move {
        let messages = job.messages(sent).await;
        let sent = sent + messages.len();
        (!messages.is_empty()).then_some((messages, (job, sent)))
    });
    batches
        .flat_map(stream::iter)
        .map(Arc::unwrap_or_clone)
        .boxed()
}

/// Guard that closes a build's progress stream, even if the client cancels.
struct Running(Arc<Job>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.finish();
    }
}

async fn solve_job(
    buildkit: &BuildKit,
    job: &Arc<Job>,
    request: v1::SolveRequest,
) -> Result<Option<String>, Status> {
    let solve = job.begin(parse_solve(&request))?;
    if request.frontend.is_empty() {
        return job.returned().await;
    }
    let options = BTreeMap::from_iter(request.frontend_attrs);
    let image = build(buildkit, job, &solve, &options, TargetInputs::new()).await?;
    Ok(Some(image))
}

/// Parses a `Solve` request and rejects unsupported builds.
fn parse_solve(request: &v1::SolveRequest) -> Result<SolveRequest, Status> {
    if request
        .definition
        .as_ref()
        .is_some_and(|graph| !graph.def.is_empty())
    {
        return Err(only_dockerfiles());
    }
    if !matches!(request.frontend.as_str(), "" | "dockerfile.v0") {
        return Err(unknown_frontend(&request.frontend));
    }
    let mut outputs = Vec::new();
    for exporter in &request.exporters {
        let attributes = BTreeMap::from_iter(exporter.attrs.clone());
        outputs.push(Output::new(&exporter.r#type, &attributes)?);
    }
    if outputs.is_empty() && !request.exporter_deprecated.is_empty() {
        let attributes = BTreeMap::from_iter(request.exporter_attrs_deprecated.clone());
        outputs.push(Output::new(&request.exporter_deprecated, &attributes)?);
    }
    Ok(SolveRequest {
        session: request.session.clone(),
        entitlements: request.entitlements.clone(),
        outputs,
        caches: request
            .cache
            .as_ref()
            .map(ClientCaches::new)
            .unwrap_or_default(),
    })
}
