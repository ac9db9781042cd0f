//! Intended differences in volumes and other mounts.

use super::{Scene, fact};
use crate::compose::observe::{Outcome, is_anonymous};
use crate::intended::intended;
use crate::probe::Difference;

impl Scene<'_> {
    pub(super) fn has_mounted_differently(&self, differences: &[Difference]) -> bool {
        let command = self.invocation.command();
        if differences.iter().any(|it| self.has_lost_tmpfs_mode(it)) {
            return intended("container-tmpfs-mode");
        }
        if self.mentions("volumes_from: ['db:ro']")
            && differences.iter().any(is_only_ours_read_only)
        {
            return intended("volumes-from-read-only");
        }
        if self.has_borrowed_content(differences) {
            return intended("secrets-in-memory");
        }
        if command == "run" && differences.iter().any(|it| self.is_volume_flag(it)) {
            return intended("run-volume-mode");
        }
        if (command == "run" || self.invocation.has("--no-deps"))
            && differences.iter().all(is_missing_resource)
        {
            return intended("unused-resources");
        }
        if command == "run" && differences.iter().all(has_kept_files) {
            return intended("anonymous-volumes-kept");
        }
        if differences.iter().any(|it| self.is_former_named_volume(it)) {
            return intended("anonymous-after-named");
        }
        if differences.iter().any(|it| self.is_formerly_borrowed(it)) {
            return intended("anonymous-after-borrowed");
        }
        if differences.iter().any(|it| self.is_filled_by_either(it)) {
            return intended("volume-fill-order");
        }
        false
    }

    /// Returns whether two independent services mount a new volume at different directories of their
    /// images, so that its owner depends on which of them was created first.
    fn is_filled_by_either(&self, difference: &Difference) -> bool {
        let Some((container, directory)) = difference.name.split_once(": owner ") else {
            return false;
        };
        let volumes = &self.theirs.volumes;
        let Some(volume) = volumes.get(&(container.into(), directory.into())) else {
            return false;
        };
        let depends = |one: &str, other: &str| {
            let label = format!("{one}: label com.docker.compose.service");
            fact(self.theirs, &label).is_none_or(|service| {
                let all = self.theirs.timeline.dependencies_of(service, &|_| true);
                self.is_of(other, service) || all.iter().any(|it| self.is_of(other, it))
            })
        };
        (self.earlier).is_none_or(|earlier| earlier.volumes.values().all(|it| it != volume))
            && volumes.iter().any(|((other, target), name)| {
                name == volume
                    && target != directory
                    && !depends(container, other)
                    && !depends(other, container)
            })
    }

    /// Returns whether only Docker Compose has passed on a secret or config through `volumes_from`.
    fn has_borrowed_content(&self, differences: &[Difference]) -> bool {
        let is_missing = |Difference { name, ours, .. }: &Difference| {
            ours.is_none() && (name.contains("/run/secrets") || name.ends_with("/settings"))
        };
        self.mentions("volumes_from") && differences.iter().all(is_missing)
    }

    /// Returns whether a restart has changed the mode of a tmpfs on dockerd, and with it who can
    /// read and write there.
    fn has_lost_tmpfs_mode(&self, Difference { name, theirs, ours }: &Difference) -> bool {
        let Some((container, directory)) = name.split_once(": owner ") else {
            return false;
        };
        let mode = match (directory, ours.as_deref()) {
            ("/scratch", Some("0:0 700")) => "mode=700",
            ("/cache", Some("0:0 1770")) => "mode: 0o1770",
            _ => return false,
        };
        let when = |event| fact(self.theirs, &format!("{container}: {event}"));
        theirs.as_deref() == Some("0:0 755")
            && when("started") != when("created")
            && self.mentions(mode)
    }

    /// Returns whether only Docker Compose has given a new container the named volume of its
    /// predecessor, in place of an anonymous one.
    fn is_former_named_volume(&self, difference: &Difference) -> bool {
        let Some((container, directory)) = difference.name.split_once(": files ") else {
            return false;
        };
        let volume = |outcome: &Outcome| {
            outcome
                .volumes
                .get(&(container.into(), directory.into()))
                .cloned()
        };
        volume(self.theirs).is_some_and(|it| !is_anonymous(&it))
            && self.earlier.and_then(volume) == volume(self.theirs)
            && volume(self.ours).is_some_and(|it| is_anonymous(&it))
    }

    /// Returns whether only Docker Compose still shares an anonymous volume between two containers,
    /// after `volumes_from` was removed from the file.
    fn is_formerly_borrowed(&self, difference: &Difference) -> bool {
        let Some((container, directory)) = difference.name.split_once(": files ") else {
            return false;
        };
        let is_shared = |outcome: &Outcome| {
            let own = outcome.volumes.get(&(container.into(), directory.into()));
            let mut all = outcome.volumes.iter();
            own.is_some_and(|own| {
                is_anonymous(own) && all.any(|((other, _), name)| other != container && name == own)
            })
        };
        is_shared(self.theirs) && !is_shared(self.ours) && self.has_lost("volumes_from")
    }

    /// Returns whether Docker Compose has ignored the `:ro` of `run -v`.
    fn is_volume_flag(&self, difference: &Difference) -> bool {
        let target = difference.name.split_once(": mount ").map(|it| it.1);
        let flag = target.map(|target| format!(":{target}:ro"));
        let mut words = self.invocation.words.iter();
        is_only_ours_read_only(difference)
            && flag.is_some_and(|flag| words.any(|it| it.ends_with(&flag)))
    }
}

/// Returns whether only Docker Compose has this network or volume.
fn is_missing_resource(Difference { name, ours, .. }: &Difference) -> bool {
    ours.is_none() && (name.starts_with("network ") || name.starts_with("volume "))
}

fn is_only_ours_read_only(Difference { name, theirs, ours }: &Difference) -> bool {
    name.contains(": mount /") && theirs.as_deref() == Some("rw") && ours.as_deref() == Some("ro")
}

/// Returns whether a directory has all the files that it has with Docker Compose, and more.
fn has_kept_files(Difference { name, theirs, ours }: &Difference) -> bool {
    let (Some(theirs), Some(ours)) = (theirs, ours) else {
        return false;
    };
    let mut files = theirs.split_whitespace();
    let is_in_service = name.contains(": files /") && !name.starts_with("output");
    is_in_service && files.all(|file| ours.contains(file))
}
