//! The files that a scope may give to its containers.

use wharfie_model::container::{
    BindCopy, ContainerSpec, FileGrant, Mount, MountSource, Sibling, VolumesFrom,
};
use wharfie_model::content::current_name;
use wharfie_model::content_template::is_template;
use wharfie_model::scope::GrantKind;
use wharfie_model::stack_directory::COPY_ROOT;

use super::resources;
use super::review::{Kind, Review};

pub(super) fn mount(review: &mut Review<'_>, container: &ContainerSpec, mount: &Mount) {
    let Mount {
        target,
        read_only,
        source,
    } = mount;
    review.plain_path(target);
    match source {
        MountSource::Volume {
            name,
            no_copy: _,
            subpath,
        } => {
            resources::used_volume(review, name);
            review.plain_path(subpath.as_deref().unwrap_or_default());
        }
        MountSource::Image { image: _, subpath } => {
            review.plain_path(subpath.as_deref().unwrap_or_default());
        }
        // The device filter also applies to a tmpfs with the option `dev`.
        MountSource::Anonymous { no_copy: _ }
        | MountSource::Tmpfs {
            size: _,
            mode: _,
            uid: _,
            gid: _,
            options: _,
        } => {}
        MountSource::Bind {
            path,
            create: _,
            propagation,
            recursive: _,
            writable_below,
        } => {
            review.plain_path(path);
            let mode = propagation.as_deref().unwrap_or("rprivate");
            let is_private = matches!(mode, "" | "private" | "rprivate");
            review.require_if(!is_private, "propagation", GrantKind::Privileged);
            let has_copy = matches!(
                container.bind_copies.get(path),
                Some(BindCopy::Content { .. })
            );
            if has_copy && *read_only && path.starts_with(COPY_ROOT) && !is_template(path) {
                return;
            }
            let (grant, what, advice) = if *read_only && !*writable_below {
                let advice = "it is missing, empty or larger than 1 MiB";
                (GrantKind::BindReadOnly.of(path), "path", advice)
            } else {
                let advice = "add `:ro`, or use a volume";
                (GrantKind::Bind.of(path), "writable path", advice)
            };
            if !review.is_in_project(path) {
                review.require(format!("the {what} {path} of the host"), grant);
            } else if !review.scope.allows(&grant) {
                // The grant would open a path of the host, and would not bring the project's files there.
                review.add(format!("the {what} {path} of the project: {advice}"), None);
            }
        }
    }
}

/// A node compares a copy with its own files at that path, and reports the result.
pub(super) fn copy(
    review: &mut Review<'_>,
    container: &ContainerSpec,
    path: &str,
    copy: &BindCopy,
) {
    review.plain_path(path);
    let is_source =
        |mount: &Mount| matches!(&mount.source, MountSource::Bind { path: own, .. } if own == path);
    // The path of a mount is reviewed with the mount.
    if !path.starts_with(COPY_ROOT) && !container.mounts.iter().any(is_source) {
        let grant = GrantKind::BindReadOnly.of(path);
        review.require(format!("the path {path} of the host"), grant);
    }
    match copy {
        BindCopy::Content { config, digest: _ } => review.uses(Kind::Config, config),
        BindCopy::Sent { digest: _ } | BindCopy::TooLarge => {}
    }
}

pub(super) fn volumes_from(review: &mut Review<'_>, from: &VolumesFrom) {
    let VolumesFrom {
        container,
        read_only: _,
    } = from;
    match container {
        // `sharing` reviews that service.
        Sibling::Service(_) => {}
        Sibling::Container(name) => review.forbid(format!("the volumes of container `{name}`")),
    }
}

pub(super) fn file(review: &mut Review<'_>, kind: Kind, grant: &FileGrant) {
    let FileGrant {
        source,
        target,
        uid: _,
        gid: _,
        mode: _,
        rendered: _,
    } = grant;
    // An earlier content of a granted secret has a name of its own.
    let current = current_name(source);
    if !review.scope.allows(&kind.grant(current)) {
        review.uses(kind, source);
    }
    review.plain_path(target);
}
