//! Translates mounts to and from Docker's `Binds`, `Mounts`, `Tmpfs` and `Volumes`.

use wharfie_api_types::docker::config::{
    BindOptions, Config, HostConfig, ImageOptions, MountPoint, TmpfsOptions, VolumeOptions,
};
use wharfie_api_types::docker::container;
use wharfie_model::container::{Mount, MountSource};
use wharfie_model::notation::tmpfs;
use wharfie_model::notation::volume::{VolumeError, VolumeMapping, parse_target};

use crate::error::{EngineError, bad_request};

/// Parses all four fields. Refuses duplicate targets, except in `Volumes`, where they are ignored.
pub(super) fn parse(config: &Config, host: &HostConfig) -> Result<Vec<Mount>, EngineError> {
    let mut mounts = Vec::new();
    for text in host.binds.iter().flatten() {
        push(&mut mounts, bind(text)?)?;
    }
    for point in &host.mounts {
        push(&mut mounts, mount_point(point)?)?;
    }
    for (target, options) in &host.tmpfs {
        let mount = tmpfs::parse(&clean(target)?, options);
        let mount = mount.map_err(|error| bad_request(error.to_string()))?;
        push(&mut mounts, mount)?;
    }
    for target in config.volumes.iter().flat_map(|volumes| volumes.keys()) {
        let target = clean(target)?;
        if !mounts.iter().any(|mount| mount.target == target) {
            let source = MountSource::Anonymous { no_copy: false };
            mounts.push(Mount {
                target,
                read_only: false,
                source,
            });
        }
    }
    Ok(mounts)
}

fn push(mounts: &mut Vec<Mount>, mount: Mount) -> Result<(), EngineError> {
    if mounts.iter().any(|other| other.target == mount.target) {
        return Err(bad_request(format!(
            "Duplicate mount point: {}",
            mount.target
        )));
    }
    mounts.push(mount);
    Ok(())
}

/// Refuses two mounts with the same target.
pub fn check_targets(mounts: &[Mount]) -> Result<(), EngineError> {
    let mut checked = Vec::new();
    let mut mounts = mounts.iter().cloned();
    mounts.try_for_each(|mount| push(&mut checked, mount))
}

/// Checks and normalizes a target.
fn clean(target: &str) -> Result<String, EngineError> {
    match parse_target(target) {
        Err(_) => Err(bad_request(format!(
            "invalid volume specification: invalid mount path: '{target}' mount path must be absolute"
        ))),
        Ok(path) if path == "/" => Err(bad_request(
            "invalid volume specification: destination can't be '/'",
        )),
        Ok(path) => Ok(path),
    }
}

/// Parses `/src:/dst:ro`, `volume:/dst` or `/dst`.
fn bind(text: &str) -> Result<Mount, EngineError> {
    let invalid = |error: VolumeError| {
        bad_request(match error {
            VolumeError::UnknownOption(option) => format!("invalid mode: {option}"),
            error => format!("invalid volume specification: '{text}': {error}"),
        })
    };
    let mapping = VolumeMapping::parse(text).map_err(invalid)?;
    clean(mapping.target)?;
    // The node cannot resolve a relative path, so it is treated as an invalid volume name, as in
    // Docker.
    if let Some(name) = mapping.source.filter(|source| !source.starts_with('/')) {
        volume_name(name)?;
    }
    mapping.to_mount().map_err(invalid)
}

/// Validates a name against Docker's rule for volume names.
pub(super) fn volume_name(name: &str) -> Result<String, EngineError> {
    let mut chars = name.chars();
    let is_valid = chars.next().is_some_and(|c| c.is_ascii_alphanumeric())
        && chars.all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'));
    if is_valid && name.len() > 1 {
        return Ok(name.to_owned());
    }
    Err(bad_request(format!(
        "create {name}: \"{name}\" includes invalid characters for a local volume name, only \"[a-zA-Z0-9][a-zA-Z0-9_.-]\" are allowed. If you intended to pass a host directory, use absolute path"
    )))
}

pub fn mount_point(point: &MountPoint) -> Result<Mount, EngineError> {
    let source = match point.r#type.as_str() {
        "bind" => {
            let options = point.bind_options.clone().unwrap_or_default();
            if !point.source.starts_with('/') {
                return Err(bad_request(format!(
                    "invalid mount config for type \"bind\": invalid mount path: '{}' mount path must be absolute",
                    point.source
                )));
            }
            MountSource::Bind {
                path: point.source.clone(),
                create: options.create_mountpoint,
                propagation: Some(options.propagation).filter(|text| !text.is_empty()),
                recursive: !options.non_recursive,
                writable_below: options.read_only_non_recursive,
            }
        }
        "volume" => volume(point)?,
        "image" => MountSource::Image {
            image: point.source.clone(),
            subpath: point
                .image_options
                .as_ref()
                .map(|options| options.subpath.clone())
                .filter(|path| !path.is_empty()),
        },
        "tmpfs" => {
            let options = point.tmpfs_options.clone().unwrap_or_default();
            MountSource::Tmpfs {
                size: Some(options.size_bytes).filter(|size| *size > 0),
                mode: Some(options.mode).filter(|mode| *mode > 0),
                uid: None,
                gid: None,
                options: options
                    .options
                    .iter()
                    .map(|parts| parts.join("="))
                    .collect(),
            }
        }
        other => {
            return Err(bad_request(format!(
                "mount type \"{other}\" is not supported"
            )));
        }
    };
    Ok(Mount {
        target: clean(&point.target)?,
        read_only: point.read_only,
        source,
    })
}

fn volume(point: &MountPoint) -> Result<MountSource, EngineError> {
    let options = point.volume_options.clone().unwrap_or_default();
    let no_copy = options.no_copy;
    let is_default = options
        .driver_config
        .is_none_or(|driver| driver.is_default());
    if point.source.is_empty() && !is_default {
        return Err(bad_request(
            "invalid mount config for type \"volume\": only a named volume can have a driver or options",
        ));
    }
    Ok(match point.source.as_str() {
        "" => MountSource::Anonymous { no_copy },
        name => MountSource::Volume {
            name: volume_name(name)?,
            no_copy,
            subpath: Some(options.subpath).filter(|path| !path.is_empty()),
        },
    })
}

/// Returns the `Binds` and `Mounts` fields that would create the same mounts. `Binds` holds the
/// mounts that its short form can express.
pub(super) fn to_docker(mounts: &[Mount]) -> (Vec<String>, Vec<MountPoint>) {
    let mut binds = Vec::new();
    let mut points = Vec::new();
    for mount in mounts {
        let suffix = if mount.read_only { ":ro" } else { "" };
        match &mount.source {
            MountSource::Bind {
                path: from,
                create: true,
                propagation: None,
                recursive: true,
                writable_below: false,
            }
            | MountSource::Volume {
                name: from,
                no_copy: false,
                subpath: None,
            } => {
                binds.push(format!("{from}:{}{suffix}", mount.target));
            }
            _ => points.push(point(mount)),
        }
    }
    (binds, points)
}

/// Returns the long form of a mount.
pub fn point(mount: &Mount) -> MountPoint {
    let mut point = MountPoint {
        target: mount.target.clone(),
        read_only: mount.read_only,
        ..MountPoint::default()
    };
    match &mount.source {
        MountSource::Bind {
            path,
            create,
            propagation,
            recursive,
            writable_below,
        } => {
            point.r#type = "bind".into();
            point.source.clone_from(path);
            point.bind_options = Some(BindOptions {
                propagation: propagation.clone().unwrap_or_default(),
                non_recursive: !recursive,
                read_only_non_recursive: *writable_below,
                create_mountpoint: *create,
            });
        }
        MountSource::Volume {
            name,
            no_copy,
            subpath,
        } => {
            point.r#type = "volume".into();
            point.source.clone_from(name);
            let subpath = subpath.clone().unwrap_or_default();
            point.volume_options = Some(VolumeOptions {
                no_copy: *no_copy,
                subpath,
                ..VolumeOptions::default()
            });
        }
        MountSource::Anonymous { no_copy } => {
            point.r#type = "volume".into();
            point.volume_options = Some(VolumeOptions {
                no_copy: *no_copy,
                ..VolumeOptions::default()
            });
        }
        MountSource::Image { image, subpath } => {
            point.r#type = "image".into();
            point.source.clone_from(image);
            point.image_options = subpath.clone().map(|subpath| ImageOptions { subpath });
        }
        MountSource::Tmpfs {
            size,
            mode,
            options,
            ..
        } => {
            point.r#type = "tmpfs".into();
            point.tmpfs_options = Some(TmpfsOptions {
                size_bytes: size.unwrap_or_default(),
                mode: mode.unwrap_or_default(),
                options: options
                    .iter()
                    .map(|option| option.splitn(2, '=').map(str::to_owned).collect())
                    .collect(),
            });
        }
    }
    point
}

/// Returns a `Mounts` row for `inspect`, or `None` for a mount without a host path.
pub(super) fn row(mount: &Mount, volume_path: &dyn Fn(&str) -> String) -> Option<container::Mount> {
    let row = container::Mount {
        destination: mount.target.clone(),
        is_writable: !mount.read_only,
        ..container::Mount::default()
    };
    match &mount.source {
        MountSource::Bind {
            path, propagation, ..
        } => Some(container::Mount {
            kind: "bind".into(),
            source: path.clone(),
            mode: if mount.read_only { "ro" } else { "" }.into(),
            propagation: propagation.as_deref().unwrap_or("rprivate").into(),
            ..row
        }),
        MountSource::Volume { name, .. } => Some(container::Mount {
            kind: "volume".into(),
            name: name.clone(),
            source: volume_path(name),
            driver: "local".into(),
            mode: "z".into(),
            ..row
        }),
        MountSource::Image { image, .. } => Some(container::Mount {
            kind: "image".into(),
            source: image.clone(),
            is_writable: false,
            ..row
        }),
        MountSource::Anonymous { .. } | MountSource::Tmpfs { .. } => None,
    }
}
