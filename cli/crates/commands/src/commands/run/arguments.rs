//! Interprets the options of `run` that correspond to attributes of a service.

use std::path::{Path, PathBuf};

use wharfie_compose::{Project, split_command};
use wharfie_model::container::{ContainerSpec, Mount, MountSource, NetworkMode, PublishedPort};
use wharfie_model::notation::port::parse_mapping;
use wharfie_model::notation::volume::VolumeMapping;
use wharfie_output as output;
use wharfie_syntax::path::clean;

use crate::error::CliError;

/// Splits an entrypoint into words.
pub(super) fn split(text: &str) -> Result<Vec<String>, CliError> {
    let line =
        split_command(text).ok_or_else(|| CliError::new(format!("unclosed quote in `{text}`")))?;
    if !line.ignored.is_empty() {
        let message = format!("the entrypoint cannot contain `{}`", line.ignored);
        return Err(CliError::new(message).hint("It is not run by a shell: use `sh -c '…'`."));
    }
    Ok(line.words)
}

/// Returns the ports that the `--publish` options publish. Refuses them for a container that uses
/// another container's network, and drops them with a warning if they can have no effect.
pub(super) fn published_ports(
    options: &[String],
    network: &NetworkMode,
) -> Result<Vec<PublishedPort>, CliError> {
    let mut published = Vec::new();
    for option in options {
        published.extend(ports(option)?);
    }
    match network {
        _ if published.is_empty() => Ok(published),
        NetworkMode::Service(owner) | NetworkMode::Container(owner) => Err(CliError::new(
            "cannot publish ports, because the service has no network of its own",
        )
        .hint(format!(
            "Publish them on `{owner}`, which owns the network."
        ))),
        NetworkMode::Host | NetworkMode::None => {
            output::note("warning: --publish has no effect with `network_mode: host` or `none`");
            Ok(Vec::new())
        }
        NetworkMode::Attached(_) => Ok(published),
    }
}

fn ports(text: &str) -> Result<Vec<PublishedPort>, CliError> {
    parse_mapping(text).map_err(|error| {
        CliError::new(format!("invalid port `{text}`: {error}"))
            .hint("Use [IP:][HOST:]CONTAINER[/tcp|udp].")
    })
}

/// Parses a volume. Its source is a project volume, any other volume, or a path relative to the
/// working directory.
pub(super) fn mount(text: &str, project: &Project) -> Result<Mount, CliError> {
    let mount = VolumeMapping::parse(text).and_then(|mapping| mapping.to_mount());
    let mut mount = mount.map_err(|error| {
        CliError::new(format!("invalid volume `{text}`: {error}")).hint("Use SOURCE:TARGET[:ro].")
    })?;
    match &mut mount.source {
        MountSource::Bind { path, .. } => *path = absolute(path, project)?,
        MountSource::Volume { name, .. } => {
            if let Some(volume) = project.stack.volumes.get(name.as_str()) {
                name.clone_from(&volume.name);
            }
        }
        MountSource::Anonymous { .. } | MountSource::Image { .. } | MountSource::Tmpfs { .. } => {}
    }
    Ok(mount)
}

/// Applies `--cap-add` and `--cap-drop`, each of which also cancels an opposite entry. Otherwise, a
/// capability in the service's `cap_add` could not be dropped.
pub(super) fn override_capabilities(
    container: &mut ContainerSpec,
    add: &[String],
    drop: &[String],
) {
    let bare = |name: &str| {
        let upper = name.to_ascii_uppercase();
        upper.trim_start_matches("CAP_").to_owned()
    };
    let is_in = |list: &[String], name: &str| list.iter().any(|other| bare(other) == bare(name));
    container.cap_add.extend_from_slice(add);
    container.cap_drop.retain(|name| !is_in(add, name));
    container.cap_drop.extend_from_slice(drop);
    container.cap_add.retain(|name| !is_in(drop, name));
}

fn absolute(text: &str, project: &Project) -> Result<String, CliError> {
    let path = Path::new(text);
    if path.is_absolute() {
        return Ok(text.to_owned());
    }
    let path = match (path.strip_prefix("~"), project.environment.get("HOME")) {
        (Ok(rest), Some(home)) => Path::new(home).join(rest),
        _ => PathBuf::from(text),
    };
    let path = clean(&std::path::absolute(path)?);
    Ok(path.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_split(text: &str, expected: &[&str]) {
        assert_eq!(split(text).ok().unwrap(), expected);
    }

    #[test]
    fn splits_an_entrypoint_as_a_compose_file_does() {
        check_split("", &[]);
        check_split("sh -c 'echo  hi'", &["sh", "-c", "echo  hi"]);
        check_split(r#"a "b \" c" d\ e ''"#, &["a", "b \" c", "d e", ""]);
        assert!(split("sh -c 'x").is_err());
        assert!(split("a && b").is_err());
    }
}
