//! The anonymous volumes that a container gets from its image's `VOLUME` instructions.
//!
//! A Compose file does not show them. One that lies below a mount takes that part of the data out of the mount, and
//! out of its snapshots.

use std::path::{Component, Path, PathBuf};

use wharfie_model::container::{ContainerSpec, MountSource};
use wharfie_model::service::ServiceSpec;
use wharfie_model::stack::Stack;
use wharfie_model::volume::VolumeSpec;

use crate::state::State;

/// Returns the paths of the image's volumes that no mount replaces. They are unknown until the image is pinned.
pub(crate) fn unmounted(container: &ContainerSpec) -> impl Iterator<Item = PathBuf> {
    let declared = container.pin.iter().flat_map(|pin| &pin.volumes);
    (declared.map(|it| absolute(it))).filter(|path| {
        container
            .mounts
            .iter()
            .all(|it| absolute(&it.target) != *path)
    })
}

/// Returns whether a deployment has to know the volumes of a service's image.
pub fn are_relevant(stack: &Stack, spec: &ServiceSpec) -> bool {
    let mut declared = stack.volumes.values().chain(spec.volume_templates.values());
    spec.container.on_node_loss.is_some()
        || !spec.policy.bind_backups.is_empty()
        || declared.any(|it| {
            has_snapshots(it) && spec.container.named_volumes().any(|name| name == it.name)
        })
}

/// Returns a warning for each anonymous volume, the image's or the service's, that hides part of a mount with snapshots.
pub(crate) fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let container = &spec.container;
    let warning = |(path, owner): (PathBuf, &str)| {
        let outer = container
            .mounts
            .iter()
            .filter(|it| path.starts_with(&it.target) && absolute(&it.target) != path);
        let data = match &outer
            .max_by_key(|it| it.target.len())
            .filter(|it| !it.read_only)?
            .source
        {
            MountSource::Volume { name, .. } => {
                let volume = state.volumes.get(name).map(|it| &it.spec);
                has_snapshots(volume.or(spec.volume_templates.get(name))?)
                    .then(|| format!("volume {name}"))?
            }
            MountSource::Bind { path, .. } => {
                spec.policy.bind_backups.get(path).map(|_| path.clone())?
            }
            MountSource::Anonymous { .. }
            | MountSource::Image { .. }
            | MountSource::Tmpfs { .. } => return None,
        };
        Some(format!(
            "the snapshots of {data} lack the data in {0}, because {owner} puts it in an anonymous volume: mount a volume at {0}, and copy the data there",
            path.display()
        ))
    };
    let declared = (container.mounts.iter())
        .filter(|it| matches!(it.source, MountSource::Anonymous { .. }))
        .map(|it| (absolute(&it.target), "the service"));
    let of_image = unmounted(container).map(|path| (path, "the image's `VOLUME`"));
    of_image.chain(declared).filter_map(warning).collect()
}

/// Returns the [`warnings`] of all services, each after the service's name.
pub(crate) fn all_warnings(state: &State) -> Vec<String> {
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
    let mut clean = PathBuf::from("/");
    for part in Path::new(path).components() {
        match part {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => {
                clean.pop();
            }
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    clean
}
