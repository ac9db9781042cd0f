//! Anonymous volumes that move with their container.
//!
//! Only their data is copied. The node reports their names, and the next node gets them with the container's assignment.

use std::collections::BTreeMap;

use wharfie_model::id::ContainerId;
use wharfie_model::task::AnonymousMounts;
use wharfie_model::volume::is_generated_name;

use super::{AnonymousOwner, StoredVolume, VolumeError, Volumes, anonymous_of};

/// Returns the anonymous volumes that each container has, or would take back from its successor.
pub fn anonymous_mounts(
    all: &BTreeMap<String, Option<StoredVolume>>,
) -> BTreeMap<ContainerId, AnonymousMounts> {
    let mut found = BTreeMap::<ContainerId, BTreeMap<String, String>>::new();
    for stored in all.values().flatten() {
        let (Some(owner), name) = (&stored.anonymous, &stored.spec.name) else {
            continue;
        };
        let own = found.entry(owner.container.clone()).or_default();
        own.insert(owner.target.clone(), name.clone());
        for former in owner.former() {
            let own = found.entry(former.clone()).or_default();
            own.entry(owner.target.clone())
                .or_insert_with(|| name.clone());
        }
    }
    let found = found.into_iter();
    found.map(|(id, mounts)| (id, mounts.into())).collect()
}

impl Volumes {
    /// Gives a container those of these volumes that have arrived from another node. At a path where it or the
    /// container that it `replaces` has a volume already, nothing changes.
    pub async fn claim(
        &self,
        container: &ContainerId,
        replaces: Option<&ContainerId>,
        mounts: AnonymousMounts,
    ) -> Result<(), VolumeError> {
        let (container, replaces) = (container.clone(), replaces.cloned());
        self.change(move |volumes| {
            let all = volumes.read_all()?;
            for (target, name) in mounts.iter() {
                let mut parties = std::iter::once(&container).chain(&replaces);
                let has_one = parties.any(|party| anonymous_of(&all, party, target).is_some());
                let Some(Some(stored)) = all
                    .get(name)
                    .filter(|_| !has_one && is_generated_name(name))
                else {
                    continue;
                };
                let mut owner = AnonymousOwner::new(&container, target);
                if let Some(current) = &stored.anonymous {
                    owner = owner.after(current);
                }
                // The replaced container takes the volume back if its successor fails.
                owner.earlier.splice(..0, replaces.clone());
                volumes.write(&StoredVolume {
                    anonymous: Some(owner),
                    ..stored.clone()
                })?;
            }
            Ok(())
        })
        .await
    }
}
