//! Rejects new containers that would start without their data, in cases that only this host can
//! detect.
//!
//! Checks that need only the cluster state are in [`replacement`].

use std::collections::BTreeSet;

use scheduler::control_plane::{CommandError, replacement};
use scheduler::reconcile::data::standalone;
use wharfie_image::Image;
use wharfie_model::container::MountSource;
use wharfie_model::service::{PROJECT_LABEL, ServiceSpec};
use wharfie_model::volume::is_generated_name;
use wharfie_runtime::spec::normalize_path;
use wharfie_sys::host_paths::has_files;
use wharfie_volume::VolumeError;

use crate::Context;
use crate::error::EngineError;

/// Returns the anonymous volumes on this host that a container mounts by name.
///
/// # Errors
///
/// In a cluster, returns a conflict for a generated name that does not exist on this host, since
/// the volume is probably on another host.
pub(super) async fn anonymous_mounts(
    context: &Context,
    spec: &ServiceSpec,
) -> Result<BTreeSet<String>, EngineError> {
    let state = context.state();
    let mut names = BTreeSet::new();
    for name in spec
        .container
        .named_volumes()
        .filter(|name| is_generated_name(name))
    {
        match context.volumes.inspect(name).await {
            Ok(stored) => names.extend(stored.anonymous.map(|_| name.to_owned())),
            Err(VolumeError::NotFound { .. }) => {
                if state.cluster.is_some() && !state.volumes.contains_key(name) {
                    return Err(EngineError::Conflict(format!(
                        "anonymous volume {name} is not on this node: update its service with `wharfie up`, which keeps the container with its data"
                    )));
                }
            }
            // The node writes a new record, and keeps the data.
            Err(VolumeError::Damaged { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(names)
}

/// Checks that the replacement for a container created by `up` does not get a new anonymous volume
/// where the original has one.
///
/// Docker Compose always considers such a container out of date, and its `run` and `scale` commands
/// recreate it without its volumes.
pub(super) async fn check_replacement(
    context: &Context,
    name: Option<&str>,
    spec: &ServiceSpec,
    image: &Image,
) -> Result<(), EngineError> {
    let state = context.state();
    let original = name.and_then(|name| replacement::original(&state, name));
    let service = original.and_then(|original| state.service_of(original));
    let Some((original, service)) = original.zip(service) else {
        return Ok(());
    };
    // This applies to all originals: if the volumes cannot be listed, `inspect` reported none.
    let volumes = context.volumes.list().await?;
    if service.is_standalone() || service.is_job() {
        return Ok(());
    }
    let mut holders = (volumes.values().flatten()).flat_map(|volume| volume.holders());
    let lost = holders.find(|(holder, target)| {
        **holder == original.container && gets_new_volume(spec, image, target)
    });
    match lost {
        Some((_, target)) => Err(EngineError::Refused(CommandError::VolumeNotPassedOn {
            container: original.name.clone(),
            target: target.to_owned(),
        })),
        None => Ok(()),
    }
}

/// Returns whether the definition or the image requests an anonymous volume at this path.
fn gets_new_volume(spec: &ServiceSpec, image: &Image, target: &str) -> bool {
    let is_here = |path: &String| normalize_path(path) == normalize_path(target);
    match (spec.container.mounts.iter()).find(|mount| is_here(&mount.target)) {
        Some(mount) => matches!(mount.source, MountSource::Anonymous { .. }),
        None => image.config.defaults.volumes.iter().any(is_here),
    }
}

/// Checks the project's paths. Docker Compose can run against any manager, but the project's files
/// exist on only one.
pub(super) fn check_project_paths(
    context: &Context,
    spec: &ServiceSpec,
) -> Result<(), EngineError> {
    let (state, container) = (context.state(), &spec.container);
    let refusal = container.labels.get(PROJECT_LABEL).and_then(|project| {
        standalone::refusal(&state, project, container, &context.node, |path| {
            has_files(path)
        })
    });
    refusal.map_or(Ok(()), |reason| Err(EngineError::Conflict(reason)))
}
