//! Runs one Dockerfile build for a job: gathers its inputs from the client, calls the builder, and reports the progress.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::mpsc;
use wharfie_api_types::x::build::BuildEvent;
use wharfie_build_input::remote_names;
use wharfie_builder::BuildError;
use wharfie_sys::error_chain::ErrorChain;

use crate::grpc::Status;
use crate::job::{Job, SolveRequest};
use crate::target_input::TargetInputs;
use crate::{BuildKit, auth, local_build};

/// Step numbers for the steps that run before and after the Dockerfile's steps.
const CONTEXT_STEP: usize = usize::MAX - 1;
pub(crate) const EXPORT_STEP: usize = usize::MAX;

/// Builds an image, and returns its id.
pub(crate) async fn build(
    buildkit: &BuildKit,
    job: &Arc<Job>,
    solve: &SolveRequest,
    options: &BTreeMap<String, String>,
    inputs: TargetInputs,
) -> Result<String, Status> {
    let session = buildkit.sessions.get(&solve.session).await?;
    let received =
        local_build::build_request(&buildkit.backend.builder, &session, options, solve, &inputs);
    let (mut request, files) = received.await?;
    let (channel, temporary) = (&session.channel, files.temporary());
    let caches = &solve.caches;
    let pending = caches.add_to(&mut request, channel, &buildkit.backend.images, temporary);
    let pending = pending.await?;
    request.logins = auth::logins(&session, remote_names(&request)).await;
    job.report_definition(format!(
        "[internal] load build definition from {}",
        request.dockerfile.display()
    ));
    if let Some(policy) = files.policy() {
        let text = format!("{policy} is ignored: wharfie does not support source policies");
        job.report(BuildEvent::Warning { text });
    }
    for kind in &caches.unsupported {
        let text =
            format!("ignoring a cache of type {kind}: wharfie supports registry, local and inline");
        job.report(BuildEvent::Warning { text });
    }
    let paths = buildkit.backend.builder.context_paths(&mut request).await;
    let paths = paths.map_err(|error| failure(&error))?;
    if !paths.is_empty() {
        let reporting = job.clone();
        let notice = Box::new(move |line: String| reporting.log(CONTEXT_STEP, &line));
        let receiving = files.receive_context(&session, &paths, Some(notice));
        job.show(CONTEXT_STEP, "[internal] transfer build context", receiving)
            .await?;
    }
    let (event_tx, mut event_rx) = mpsc::unbounded_channel::<BuildEvent>();
    let reporting = async {
        while let Some(event) = event_rx.recv().await {
            job.report(event);
        }
    };
    let (built, ()) = tokio::join!(buildkit.backend.builder.build(request, event_tx), reporting);
    let built = built.map_err(|error| failure(&error))?;
    job.set_images(built.platforms);
    (buildkit.backend.image_created)(&built.image);
    for cache in pending {
        match cache.send(channel).await {
            Ok(manifest) => job.respond("cache.manifest", manifest),
            Err(error) => {
                let text = format!("cannot write the cache: {error}");
                job.report(BuildEvent::Warning { text });
            }
        }
    }
    Ok(built.image.id.to_string())
}

/// Converts a build error to a status. Clients show a failed step's output themselves, but not the
/// location of an error in the Dockerfile.
fn failure(error: &BuildError) -> Status {
    let message = ErrorChain(error).to_string();
    let place = match error {
        BuildError::Invalid(invalid) => invalid.detail(),
        BuildError::Step { excerpt, .. } => excerpt,
        _ => "",
    };
    Status::new(if place.is_empty() {
        message
    } else {
        format!("{message}\n{place}")
    })
}

pub(crate) fn only_dockerfiles() -> Status {
    Status::unimplemented("wharfie builds Dockerfiles only")
}

pub(crate) fn unknown_frontend(name: &str) -> Status {
    Status::unimplemented(format!(
        "frontend {name} is not supported: wharfie has only its built-in Dockerfile frontend"
    ))
}
