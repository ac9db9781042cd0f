//! The data that a container keeps outside its named volumes and bind mounts, and so outside their snapshots.
//!
//! It is in an anonymous volume, which a Compose file does not show if it comes from an image's `VOLUME`, or in the
//! directory that a database server is told to use.

use std::path::{Path, PathBuf};

use wharfie_model::container::{ContainerSpec, Mount, MountSource};
use wharfie_model::database;
use wharfie_model::service::ServiceSpec;
use wharfie_model::stack::Stack;
use wharfie_model::volume::VolumeSpec;
use wharfie_syntax::path::clean;

use crate::state::State;

/// Returns the paths of the image's volumes that no mount replaces. They are unknown until the image is pinned.
pub fn image_volumes(container: &ContainerSpec) -> impl Iterator<Item = PathBuf> {
    let declared = container.pin.iter().flat_map(|pin| &pin.volumes);
    (declared.map(|it| absolute(it))).filter(|path| {
        container
            .mounts
            .iter()
            .all(|it| absolute(&it.target) != *path)
    })
}

/// Returns whether a deployment has to know the volumes of a service's image.
pub fn needs_image_volumes(stack: &Stack, spec: &ServiceSpec) -> bool {
    let mut declared = stack.volumes.values().chain(spec.volume_templates.values());
    spec.container.on_node_loss.is_some()
        || !spec.policy.bind_backups.is_empty()
        || declared.any(|it| {
            has_snapshots(it) && spec.container.named_volumes().any(|name| name == it.name)
        })
}

/// Returns the directory that a database server is told to use, if it is in no volume or bind mount.
pub fn unmounted_database(container: &ContainerSpec) -> Option<PathBuf> {
    let usage = database::usage(container).filter(|usage| usage.is_server && usage.is_explicit)?;
    let directory = usage.directories.into_iter().next()?;
    let is_unmounted = match innermost(container, &directory) {
        Some(mount) => matches!(mount.source, MountSource::Tmpfs { .. }),
        None => container.volumes_from.is_empty(),
    };
    is_unmounted.then_some(directory)
}

/// Returns a warning for each place outside the snapshots in which a service with snapshots keeps data.
pub fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let container = &spec.container;
    let saved = |mount: &Mount| match &mount.source {
        _ if mount.read_only => None,
        MountSource::Volume { name, .. } => {
            let volume = state.volumes.get(name).map(|it| &it.spec);
            has_snapshots(volume.or(spec.volume_templates.get(name))?)
                .then(|| format!("volume {name}"))
        }
        MountSource::Bind { path, .. } => spec.policy.bind_backups.get(path).map(|_| path.clone()),
        MountSource::Anonymous { .. } | MountSource::Image { .. } | MountSource::Tmpfs { .. } => {
            None
        }
    };
    let warning = |(path, cause): (PathBuf, &str)| {
        let outer = path
            .parent()
            .and_then(|parent| innermost(container, parent));
        let data = (outer.into_iter().chain(&container.mounts)).find_map(saved)?;
        Some(format!(
            "the snapshots of {data} lack the data in {0}, because {cause}: mount a volume at {0}, and copy the data there",
            path.display()
        ))
    };
    let declared = (container.mounts.iter())
        .filter(|it| matches!(it.source, MountSource::Anonymous { .. }))
        .map(|it| {
            (
                absolute(&it.target),
                "the service puts it in an anonymous volume",
            )
        });
    let of_image = image_volumes(container)
        .map(|path| (path, "the image's `VOLUME` puts it in an anonymous volume"));
    let anonymous = Vec::from_iter(of_image.chain(declared));
    let database = unmounted_database(container)
        .filter(|directory| {
            !anonymous
                .iter()
                .any(|(path, _)| directory.starts_with(path))
        })
        .map(|directory| (directory, "the database's directory is in no volume"));
    anonymous
        .into_iter()
        .chain(database)
        .filter_map(warning)
        .collect()
}

fn innermost<'a>(container: &'a ContainerSpec, path: &Path) -> Option<&'a Mount> {
    let outer = (container.mounts.iter()).filter(|mount| path.starts_with(&mount.target));
    outer.max_by_key(|mount| mount.target.len())
}

/// Returns the [`warnings`] of all services, each after the service's name.
pub fn all_warnings(state: &State) -> Vec<String> {
    let services = state
        .services
        .values()
        .filter(|it| it.removal.is_none() && !it.is_standalone());
    let of_services = services.flat_map(|service| {
        warnings(state, &service.spec)
            .into_iter()
            .map(move |text| format!("{service}: {text}"))
    });
    of_services.collect()
}

fn has_snapshots(volume: &VolumeSpec) -> bool {
    volume.backup.is_some() || volume.snapshot_before_update
}

/// `VOLUME data` means `/data`, as in Docker.
fn absolute(path: &str) -> PathBuf {
    clean(&Path::new("/").join(path))
}
