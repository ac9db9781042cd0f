//! Undoes the changes that a client makes to a service definition without being asked to.
//!
//! To change one field, a client parses the whole definition and sends it back. It drops the fields
//! that are newer than its API version, and the docker CLI sorts the mounts.
//!
//! Source: moby `api/docs/CHANGELOG.md`.

use wharfie_api_types::docker::config::MountPoint;
use wharfie_api_types::docker::service_spec::{TaskContainer, TaskTemplate};

use crate::version::ApiVersion;

/// Restores what a client of this version has lost of the template that it was `shown`.
pub(super) fn restore(wanted: &mut TaskTemplate, shown: &TaskTemplate, version: ApiVersion) {
    let client = Client(version);
    client.container(&mut wanted.container_spec, &shown.container_spec);
    client.keep(
        40,
        &mut wanted.placement.max_replicas,
        &shown.placement.max_replicas,
    );
    within(
        &mut wanted.resources,
        shown.resources.as_ref(),
        |wanted, shown| {
            within(
                &mut wanted.limits,
                shown.limits.as_ref(),
                |wanted, shown| {
                    client.keep(41, &mut wanted.pids, &shown.pids);
                },
            );
        },
    );
}

struct Client(ApiVersion);

impl Client {
    fn container(&self, wanted: &mut TaskContainer, shown: &TaskContainer) {
        self.keep(38, &mut wanted.init, &shown.init);
        self.keep(40, &mut wanted.sysctls, &shown.sysctls);
        self.keep(41, &mut wanted.capability_add, &shown.capability_add);
        self.keep(41, &mut wanted.capability_drop, &shown.capability_drop);
        self.keep(41, &mut wanted.ulimits, &shown.ulimits);
        self.keep(46, &mut wanted.oom_score_adj, &shown.oom_score_adj);
        within(
            &mut wanted.privileges,
            shown.privileges.as_ref(),
            |wanted, shown| {
                self.keep(44, &mut wanted.no_new_privileges, &shown.no_new_privileges);
            },
        );
        if let (Some(wanted), Some(shown)) = (&mut wanted.healthcheck, &shown.healthcheck) {
            self.keep(44, &mut wanted.start_interval, &shown.start_interval);
        }
        for mount in &mut wanted.mounts {
            if let Some(shown) = shown.mounts.iter().find(|it| is_same_mount(it, mount)) {
                self.mount(mount, shown);
            }
        }
        wanted.mounts.sort_by_key(|mount| {
            let position = shown.mounts.iter().position(|it| it.target == mount.target);
            position.unwrap_or(usize::MAX)
        });
    }

    fn mount(&self, wanted: &mut MountPoint, shown: &MountPoint) {
        within(
            &mut wanted.bind_options,
            shown.bind_options.as_ref(),
            |wanted, shown| {
                self.keep(40, &mut wanted.non_recursive, &shown.non_recursive);
                self.keep(42, &mut wanted.create_mountpoint, &shown.create_mountpoint);
                self.keep(
                    44,
                    &mut wanted.read_only_non_recursive,
                    &shown.read_only_non_recursive,
                );
            },
        );
        within(
            &mut wanted.volume_options,
            shown.volume_options.as_ref(),
            |wanted, shown| {
                self.keep(45, &mut wanted.subpath, &shown.subpath);
            },
        );
        within(
            &mut wanted.tmpfs_options,
            shown.tmpfs_options.as_ref(),
            |wanted, shown| {
                self.keep(46, &mut wanted.options, &shown.options);
            },
        );
        self.keep(48, &mut wanted.image_options, &shown.image_options);
    }

    /// Keeps a field that version `1.since` has added, if an older client leaves it out.
    fn keep<T: Clone + Default + PartialEq>(&self, since: u32, wanted: &mut T, shown: &T) {
        if self.0.is_before(since) && *wanted == T::default() {
            wanted.clone_from(shown);
        }
    }
}

/// Visits an optional group of fields, for which absent and empty mean the same.
fn within<T: Default>(wanted: &mut Option<T>, shown: Option<&T>, visit: impl FnOnce(&mut T, &T)) {
    if let Some(shown) = shown {
        visit(wanted.get_or_insert_default(), shown);
    }
}

fn is_same_mount(one: &MountPoint, other: &MountPoint) -> bool {
    one.r#type == other.r#type && one.source == other.source && one.target == other.target
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_client_that_knows_a_field_can_remove_it() {
        let template = |source: &str, subpath: &str| -> TaskTemplate {
            let mount = json!({"Type": "volume", "Source": source, "Target": "/data", "VolumeOptions": {"Subpath": subpath}});
            serde_json::from_value(json!({"ContainerSpec": {"Mounts": [mount]}})).unwrap()
        };
        for (version, source, sent, expected) in [
            ("v1.44", "data", "", "old"),
            ("v1.44", "data", "new", "new"),
            ("v1.44", "other", "", ""),
            ("v1.45", "data", "", ""),
            ("", "data", "", ""),
        ] {
            let mut wanted = template(source, sent);
            let parsed = ApiVersion::parse(version).unwrap().unwrap_or_default();
            restore(&mut wanted, &template("data", "old"), parsed);
            assert_eq!(wanted, template(source, expected), "{version}");
        }
    }
}
