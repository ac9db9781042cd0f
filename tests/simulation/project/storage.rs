//! The places where a service keeps its data.
//!
//! A service has the same storage for a whole run, so that its later containers have something to
//! find. Its versions mount that storage writable, read-only, or not at all.

use wharfie_model::container::{Mount, MountSource};
use wharfie_model::service::ServiceSpec;
use wharfie_model::volume::VolumeSpec;

use super::{Choices, STACK, is_global};
use crate::random::Random;

pub(super) struct Storage(Vec<MountSource>);

impl Storage {
    pub(super) fn draw(choices: &mut Choices, service: &str) -> Self {
        let count = 1 + usize::from(choices.uses("several mounts") && choices.random.happens(500));
        let mut sources: Vec<MountSource> = (0..count)
            .filter_map(|_| source(choices, service))
            .collect();
        sources.dedup();
        (choices.changes).push(format!("[{service} has {sources:?}]"));
        Self(sources)
    }

    /// Returns the mounts of the next version.
    pub(super) fn mounts(&self, random: &mut Random) -> Vec<Mount> {
        let mounts = self.0.iter().enumerate().filter_map(|(index, source)| {
            let read_only = random.happens(100);
            random.happens(850).then(|| mount(index, source, read_only))
        });
        mounts.collect()
    }

    /// Returns read-only mounts of the named volumes, for another service.
    pub(super) fn mounts_for_readers(&self) -> impl Iterator<Item = Mount> {
        let is_named = |source: &&MountSource| matches!(source, MountSource::Volume { name, .. } if !name.contains("{{"));
        // A service has at most two mounts of its own.
        (self.0.iter().filter(is_named).zip(2..)).map(|(source, index)| mount(index, source, true))
    }

    /// Returns mounts that one node can provide. Anonymous volumes may have tied a container to
    /// another node than its other data, so these are all that is safe to keep.
    pub(super) fn valid_mounts(&self) -> Vec<Mount> {
        let sources = self.0.iter().enumerate();
        sources
            .filter(|(_, source)| self.0.len() == 1 || is_anonymous(source))
            .map(|(index, source)| mount(index, source, false))
            .collect()
    }

    /// Returns whether an image with a `VOLUME` leaves [`Self::valid_mounts`] satisfiable.
    pub(super) fn allows_image_volume(&self) -> bool {
        self.0.len() != 1 || self.0.iter().all(is_anonymous)
    }
}

/// Returns the definitions of the volumes that a service mounts, by their keys.
pub(super) fn volumes(spec: &ServiceSpec) -> impl Iterator<Item = (String, VolumeSpec)> {
    spec.container.named_volumes().map(|name| {
        let volume = VolumeSpec {
            name: name.to_owned(),
            ..VolumeSpec::default()
        };
        (name.to_owned(), volume)
    })
}

fn source(choices: &mut Choices, service: &str) -> Option<MountSource> {
    let is_shared = choices.uses("shared data") && choices.random.happens(600);
    let name = match choices.random.index(3) {
        _ if is_global(service) => service.to_owned(),
        _ if is_shared => "shared".to_owned(),
        0 if service != "timed-job" => format!("{service}-{{{{.Task.Slot}}}}"),
        _ => service.to_owned(),
    };
    match choices.random.index(if service == "db" { 4 } else { 7 }) {
        0 | 1 => Some(MountSource::Volume {
            name: format!("{STACK}_{name}"),
            no_copy: false,
            subpath: None,
        }),
        2 => Some(MountSource::Bind {
            path: format!("/srv/{name}"),
            create: true,
            propagation: None,
            recursive: true,
            writable_below: false,
        }),
        3 => Some(MountSource::Anonymous { no_copy: false }),
        _ => None,
    }
}

fn mount(index: usize, source: &MountSource, read_only: bool) -> Mount {
    Mount {
        target: format!("/data{index}"),
        read_only: read_only && !is_anonymous(source),
        source: source.clone(),
    }
}

fn is_anonymous(source: &MountSource) -> bool {
    matches!(source, MountSource::Anonymous { .. })
}
