//! Finds the files behind a directory of a container, so that different ways to mount them compare equal.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use wharfie_model::container::{ContainerSpec, Mount, MountSource, Sibling};
use wharfie_model::database;
use wharfie_model::id::ServiceId;
use wharfie_model::service::Service;

use crate::reconcile::data::sharing::MAX_SHARING_DEPTH;
use crate::reconcile::slot;
use crate::state::State;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Files {
    /// A directory in a volume that is on one node.
    Volume(String, PathBuf),
    /// A directory in a volume of a plugin, or on a server that every node mounts.
    Remote(Remote, PathBuf),
    /// The source of a bind mount, or the `device` of a volume.
    HostPath { path: PathBuf, is_shared: bool },
    /// Those that each container of a service has for itself.
    Anonymous(ServiceId),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Remote {
    Named(String),
    /// Volumes with different names may mount one export.
    Export {
        device: String,
        options: BTreeMap<String, String>,
    },
}

impl Files {
    /// Returns whether every node sees the same files.
    pub(super) fn is_shared(&self) -> bool {
        matches!(
            self,
            Self::Remote(..)
                | Self::HostPath {
                    is_shared: true,
                    ..
                }
        )
    }

    /// Returns whether they draw all their containers to one node.
    pub(super) fn is_volume(&self) -> bool {
        matches!(self, Self::Volume(name, _) if !name.contains(".Node."))
    }

    pub(super) fn is_anonymous(&self) -> bool {
        matches!(self, Self::Anonymous(_))
    }
}

impl fmt::Display for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(name, _) | Self::Remote(Remote::Named(name), _) => {
                write!(f, "volume {name}")
            }
            Self::Remote(Remote::Export { device, .. }, _) => f.write_str(device),
            Self::HostPath { path, .. } => path.display().fmt(f),
            Self::Anonymous(_) => f.write_str("an anonymous volume"),
        }
    }
}

/// Returns the files that a container can write to in the first of these directories that is mounted.
pub(super) fn of(
    state: &State,
    service: &Service,
    container: &ContainerSpec,
    directories: &[PathBuf],
) -> Option<Files> {
    // Such a name is new for each container, and is not known yet.
    let is_new = |text: &str| text.contains(".Task.ID") || text.contains(".Task.Name");
    let mut sources = service.spec.container.mounts.iter().map(|it| &it.source);
    if sources.any(|it| matches!(it, MountSource::Volume { name: text, .. } | MountSource::Bind { path: text, .. } if is_new(text))) {
        return None;
    }
    let mut mounted = directories.iter().filter_map(|directory| {
        Some((
            directory,
            find_mount(state, service, container, directory, MAX_SHARING_DEPTH)?,
        ))
    });
    let Some((directory, (owner, container, mount))) = mounted.next() else {
        let lender = lenders(state, service, container)
            .find(|it| database::usage(&it.spec.container).is_some());
        return Some(Files::Anonymous(lender.unwrap_or(service).id.clone()));
    };
    let below = directory.strip_prefix(&mount.target).ok()?;
    match &mount.source {
        _ if mount.read_only => None,
        MountSource::Volume { name, subpath, .. } => {
            let below = Path::new(subpath.as_deref().unwrap_or_default()).join(below);
            Some(in_volume(state, owner, name, &below))
        }
        MountSource::Bind { path, .. } => {
            Some(host_path(path, below, container.is_shared_bind(mount)))
        }
        MountSource::Anonymous { .. } => Some(Files::Anonymous(owner.id.clone())),
        MountSource::Image { .. } | MountSource::Tmpfs { .. } => None,
    }
}

/// Returns the innermost mount that has a directory, with the service and the definition that it belongs to.
fn find_mount<'a>(
    state: &'a State,
    service: &'a Service,
    container: &'a ContainerSpec,
    directory: &Path,
    depth: usize,
) -> Option<(&'a Service, &'a ContainerSpec, &'a Mount)> {
    let outer = container
        .mounts
        .iter()
        .filter(|it| directory.starts_with(&it.target));
    if let Some(mount) = outer.max_by_key(|it| it.target.len()) {
        return Some((service, container, mount));
    }
    let depth = depth.checked_sub(1)?;
    // Only one lender is followed further, which bounds the search.
    let mut all = lenders(state, service, container);
    let direct = all.find_map(|it| find_mount(state, it, &it.spec.container, directory, 0));
    direct.or_else(|| {
        let next = lenders(state, service, container)
            .find(|it| !it.spec.container.volumes_from.is_empty())?;
        find_mount(state, next, &next.spec.container, directory, depth)
    })
}

/// Returns the services whose volumes a container can write to through `volumes_from`.
fn lenders<'a>(
    state: &'a State,
    service: &'a Service,
    container: &'a ContainerSpec,
) -> impl Iterator<Item = &'a Service> {
    let writable = container.volumes_from.iter().filter(|it| !it.read_only);
    writable
        .filter_map(|from| match &from.container {
            Sibling::Service(name) => state.service_named(service.stack.as_deref()?, name),
            Sibling::Container(name) => state.service_of(slot::joined(state, name)?),
        })
        .map(AsRef::as_ref)
}

fn in_volume(state: &State, owner: &Service, name: &str, below: &Path) -> Files {
    let inside: PathBuf = below.components().collect();
    let Some(spec) = state.volumes.get(name).map(|it| &it.spec) else {
        // The volumes of a template are created with their containers.
        return match owner.spec.volume_templates.get(name) {
            Some(template) if template.is_shared() => {
                Files::Remote(Remote::Named(name.into()), inside)
            }
            Some(_) | None => Files::Volume(name.into(), inside),
        };
    };
    let options = spec.driver_opts.get("o");
    let is_bind = options.is_some_and(|it| it.split(',').any(|word| word.trim().ends_with("bind")));
    match spec
        .driver_opts
        .get("device")
        .filter(|_| spec.plugin().is_none())
    {
        Some(device) if is_bind => host_path(device, below, spec.is_shared()),
        Some(device) if spec.is_shared() => {
            let (device, options) = (device.clone(), spec.driver_opts.clone());
            Files::Remote(Remote::Export { device, options }, inside)
        }
        _ if spec.is_shared() => Files::Remote(Remote::Named(name.into()), inside),
        _ => Files::Volume(name.into(), inside),
    }
}

fn host_path(source: &str, below: &Path, is_shared: bool) -> Files {
    let path = Path::new(source).join(below).components().collect();
    Files::HostPath { path, is_shared }
}
