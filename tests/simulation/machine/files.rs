//! The volumes and directories on a machine's disk.
//!
//! The content of each is the number of the last write to it, or [`EMPTY`].

use std::collections::BTreeMap;

use wharfie_model::container::MountSource;
use wharfie_model::data::{Contents, is_path};
use wharfie_model::id::ContainerId;
use wharfie_model::task::AnonymousMounts;
use wharfie_model::volume::{VolumeSpec, is_generated_name};
use wharfie_node::host::Run;

use super::image;

pub(crate) const EMPTY: u64 = 0;

/// A volume or a directory on one machine.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Volume(String),
    Path(String),
    /// An anonymous volume, by its generated name.
    Anonymous(String),
}

impl Place {
    /// Returns the place that has this name in a move.
    pub(crate) fn of(name: &str) -> Self {
        match name.to_owned() {
            name if is_path(&name) => Self::Path(name),
            name if is_generated_name(&name) => Self::Anonymous(name),
            name => Self::Volume(name),
        }
    }
}

/// A place that a container has mounted.
#[derive(Clone, Debug)]
pub(crate) struct Mounted {
    pub(crate) place: Place,
    pub(crate) is_writable: bool,
    /// Whether the mount comes from `volumes_from`.
    pub(crate) is_borrowed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Files {
    contents: BTreeMap<Place, u64>,
    volumes: BTreeMap<String, VolumeSpec>,
    /// The containers that each anonymous volume has belonged to. The last one holds it.
    owners: BTreeMap<Place, Vec<ContainerId>>,
}

impl Files {
    /// Returns the content of a place, or `None` if the place does not exist.
    pub(crate) fn read(&self, place: &Place) -> Option<u64> {
        self.contents.get(place).copied()
    }

    pub(crate) fn write(&mut self, place: &Place, content: u64) {
        self.contents.insert(place.clone(), content);
    }

    /// Returns what a survey finds at a path.
    pub(crate) fn survey(&self, path: &str) -> Option<Contents> {
        Some(match self.read(&Place::Path(path.to_owned()))? {
            EMPTY => Contents::EmptyDirectory,
            _ => Contents::Files,
        })
    }

    pub(super) fn volumes(&self) -> impl Iterator<Item = VolumeSpec> {
        let anonymous = self.contents.keys().filter_map(|place| match place {
            Place::Anonymous(name) => Some(VolumeSpec {
                name: name.clone(),
                ..VolumeSpec::default()
            }),
            Place::Volume(_) | Place::Path(_) => None,
        });
        self.volumes.values().cloned().chain(anonymous)
    }

    pub(crate) fn ensure_volume(&mut self, spec: &VolumeSpec) {
        self.volumes.insert(spec.name.clone(), spec.clone());
        let place = Place::Volume(spec.name.clone());
        self.contents.entry(place).or_insert(EMPTY);
    }

    pub(crate) fn remove_volume(&mut self, name: &str) {
        self.volumes.remove(name);
        self.contents.remove(&Place::of(name));
        self.owners.remove(&Place::of(name));
    }

    /// Creates what a container mounts, by the rules of the real host.
    pub(super) fn prepare(&mut self, run: &Run) -> Result<Vec<Mounted>, String> {
        let task = &run.task;
        let mut places = Vec::new();
        let mut mounts_anonymous = task.spec.image == image::WITH_VOLUME;
        for mount in &task.spec.mounts {
            let place = match &mount.source {
                MountSource::Volume { name, .. } => self.prepare_volume(run, name)?,
                MountSource::Bind { path, .. } => self.prepare_path(run, path)?,
                MountSource::Anonymous { .. } => {
                    mounts_anonymous = true;
                    continue;
                }
                MountSource::Image { .. } | MountSource::Tmpfs { .. } => continue,
            };
            places.push((place, !mount.read_only));
        }
        // A container takes over the volume even if it does not mount it.
        let mut containers = std::iter::once(&task.container).chain(&task.replaces);
        let existing = containers.find_map(|container| self.anonymous_of(container));
        let existing = existing.or_else(|| self.claim(run));
        let name = || format!("{:0>64}", task.container.as_str());
        let new = || mounts_anonymous.then(|| Place::Anonymous(name()));
        if let Some(place) = existing.or_else(new) {
            self.contents.entry(place.clone()).or_insert(EMPTY);
            let owners = self.owners.entry(place.clone()).or_default();
            owners.push(task.container.clone());
            places.extend(mounts_anonymous.then_some((place, true)));
        }
        let mounted = places.into_iter().map(|(place, is_writable)| Mounted {
            place,
            is_writable,
            is_borrowed: false,
        });
        Ok(mounted.collect())
    }

    /// Returns the anonymous volume that a container has, or had before its successor.
    pub(super) fn anonymous_of(&self, container: &ContainerId) -> Option<Place> {
        let mut volumes = self.owners.iter();
        let (place, _) = volumes.find(|(_, owners)| owners.contains(container))?;
        Some(place.clone())
    }

    /// Returns what a node reports about [`Self::anonymous_of`].
    pub(super) fn anonymous_mounts(&self, container: &ContainerId) -> Option<AnonymousMounts> {
        let Place::Anonymous(name) = self.anonymous_of(container)? else {
            return None;
        };
        Some(AnonymousMounts::new([("/data".to_owned(), name)].into()))
    }

    /// Returns the anonymous volume that has moved here with a container.
    fn claim(&mut self, run: &Run) -> Option<Place> {
        let place = Place::of(run.task.anonymous_mounts.as_ref()?.values().next()?);
        self.read(&place)?;
        let owners = self.owners.entry(place.clone()).or_default();
        owners.extend(run.task.replaces.clone());
        Some(place)
    }

    /// Deletes a container's anonymous volume, unless a successor has taken it over.
    pub(super) fn remove_anonymous(&mut self, container: &ContainerId) {
        let place = self.anonymous_of(container);
        if let Some(place) = place.filter(|place| self.owners[place].last() == Some(container)) {
            self.owners.remove(&place);
            self.contents.remove(&place);
        }
    }

    fn prepare_volume(&mut self, run: &Run, name: &str) -> Result<Place, String> {
        if let Some(spec) = run.volumes.iter().find(|spec| spec.name == name) {
            self.ensure_volume(spec);
        }
        if !self.volumes.contains_key(name) {
            return Err(format!("volume {name} does not exist"));
        }
        Ok(Place::Volume(name.to_owned()))
    }

    fn prepare_path(&mut self, run: &Run, path: &str) -> Result<Place, String> {
        let place = Place::Path(path.to_owned());
        if run.task.existing_paths.contains(path) && self.read(&place).is_none() {
            return Err(format!("{path} no longer exists"));
        }
        self.contents.entry(place.clone()).or_insert(EMPTY);
        Ok(place)
    }
}
