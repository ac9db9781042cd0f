//! The source and the destination of a copy, and the state of a path in a container.
//!
//! Source: docker/cli `cli/command/container/cp.go`, moby `pkg/archive/copy.go`.

use std::convert::Infallible;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use thiserror::Error;
use wharfie_api_types::docker::path_stat::PathStat;
use wharfie_client::{ApiError, Client, url};

use crate::error::CliError;

/// One end of a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::commands) enum CopyEndpoint {
    /// `web:/srv`, where `web` is a service or a container.
    Container { name: String, path: String },
    /// A local path, exactly as typed. A trailing `/.` selects the contents of the directory.
    Local(String),
    /// `-`
    Stdio,
}

impl FromStr for CopyEndpoint {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        if text == "-" {
            return Ok(Self::Stdio);
        }
        // A local path with a colon must begin with `/` or `.`, which no service name does.
        Ok(match text.split_once(':') {
            Some((name, path)) if !text.starts_with(['/', '.']) && !name.is_empty() => {
                Self::Container {
                    name: name.to_owned(),
                    path: path.to_owned(),
                }
            }
            _ => Self::Local(text.to_owned()),
        })
    }
}

impl fmt::Display for CopyEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Container { name, path } => write!(f, "{name}:{path}"),
            Self::Local(path) => f.write_str(path),
            Self::Stdio => f.write_str("-"),
        }
    }
}

/// Maximum number of symbolic links to follow before reporting a loop, as in the kernel
/// (path_resolution(7)).
const MAX_SYMLINKS: usize = 40;

/// A file that exists in a container.
#[derive(Clone, Debug)]
pub(super) struct ContainerFile {
    pub(super) path: String,
    pub(super) stat: PathStat,
}

impl ContainerFile {
    /// Returns `None` if the path does not exist.
    pub(super) async fn fetch(
        client: &Client,
        container: &str,
        path: &str,
    ) -> Result<Option<Self>, CliError> {
        let archive = format!("/containers/{container}/archive");
        let result = client
            .fetch(Method::HEAD, &url(&archive, &[("path", path)]))
            .await;
        let response = match result {
            Err(error) if error.status() == Some(404) => return Ok(None),
            other => other?,
        };
        let json = response
            .headers()
            .get("x-docker-container-path-stat")
            .and_then(|header| STANDARD.decode(header).ok())
            .unwrap_or_default();
        let stat = serde_json::from_slice(&json).map_err(|source| ApiError::Answer {
            path: archive,
            source,
        })?;
        Ok(Some(Self {
            path: path.to_owned(),
            stat,
        }))
    }

    /// Follows symbolic links from a path to the file or directory that they point to.
    pub(super) async fn follow(
        client: &Client,
        container: &str,
        path: &str,
    ) -> Result<Option<Self>, CliError> {
        let mut path = path.to_owned();
        for _ in 0..MAX_SYMLINKS {
            match Self::fetch(client, container, &path).await? {
                Some(file) if file.stat.is_symlink() => path = file.stat.link_target,
                other => return Ok(other),
            }
        }
        Err(CliError::new(format!(
            "too many levels of symbolic links at {path}"
        )))
    }
}

/// A source that cannot be copied to the destination.
#[derive(Debug, Error, PartialEq, Eq)]
pub(super) enum CopyTargetError {
    #[error("{0} has no file name to copy it under")]
    Nameless(String),
    #[error("cannot overwrite file {path} with directory {source}", source = .source_path)]
    DirectoryOverFile { path: String, source_path: String },
    #[error("{0} is not a directory")]
    NoDirectory(String),
    #[error("cannot overwrite device {0}")]
    Device(String),
}

/// Returns whether the path selects the contents of a directory rather than the directory itself.
pub(super) fn selects_content(path: &str) -> bool {
    path == "." || path.ends_with("/.")
}

/// Returns the directory in the container to extract the archive into, and the name of the copy
/// within it.
///
/// `existing` describes what currently exists at `path` in the container.
pub(super) fn resolve_target(
    source: &str,
    path: &str,
    existing: Option<&ContainerFile>,
) -> Result<(String, PathBuf), CopyTargetError> {
    let is_directory = Path::new(source).is_dir();
    match existing {
        Some(file) if file.stat.is_directory() && selects_content(source) => {
            Ok((file.path.clone(), PathBuf::from(".")))
        }
        Some(file) if file.stat.is_directory() => {
            let absolute = std::path::absolute(source).ok();
            let name = absolute.as_deref().and_then(Path::file_name);
            let name = name.ok_or_else(|| CopyTargetError::Nameless(source.to_owned()))?;
            Ok((file.path.clone(), PathBuf::from(name)))
        }
        Some(file) if file.stat.is_device() => Err(CopyTargetError::Device(path.to_owned())),
        Some(_) if is_directory => Err(CopyTargetError::DirectoryOverFile {
            path: path.to_owned(),
            source_path: source.to_owned(),
        }),
        None if path.ends_with('/') && !is_directory => {
            Err(CopyTargetError::NoDirectory(path.to_owned()))
        }
        other => {
            let path = other.map_or(path, |file| file.path.as_str());
            let nameless = || CopyTargetError::Nameless(path.to_owned());
            let name = Path::new(path).file_name().ok_or_else(nameless)?;
            let parent = Path::new(path).parent().unwrap_or(Path::new(""));
            Ok((
                format!("/{}", parent.display().to_string().trim_start_matches('/')),
                PathBuf::from(name),
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_endpoint(text: &str, expected: &str) {
        let endpoint = match text.parse::<CopyEndpoint>().unwrap() {
            CopyEndpoint::Container { name, path } => format!("{path} in {name}"),
            CopyEndpoint::Local(path) => format!("{path} here"),
            CopyEndpoint::Stdio => "stdio".to_owned(),
        };
        assert_eq!(endpoint, expected);
    }

    #[test]
    fn a_name_before_a_colon_is_a_service() {
        check_endpoint("web:/srv/a:b", "/srv/a:b in web");
        check_endpoint("./web:/srv", "./web:/srv here");
        check_endpoint("/a:b", "/a:b here");
        check_endpoint("file", "file here");
        check_endpoint("-", "stdio");
    }

    /// `existing` is `d` for a directory, `f` for a file, `-` for nothing.
    #[track_caller]
    fn check_target(source: &str, path: &str, existing: &str, expected: &str) {
        let mode = if existing == "d" {
            PathStat::DIRECTORY
        } else {
            0
        };
        let stat = PathStat {
            mode,
            ..PathStat::default()
        };
        let file = (existing != "-").then(|| ContainerFile {
            path: path.to_owned(),
            stat,
        });
        let target = match resolve_target(source, path, file.as_ref()) {
            Ok((directory, name)) => format!("{} in {directory}", name.display()),
            Err(error) => error.to_string(),
        };
        assert_eq!(target, expected);
    }

    #[test]
    fn a_copy_gets_the_path_that_cp_would_give_it() {
        check_target("/etc/hostname", "/srv", "d", "hostname in /srv");
        check_target("/etc/hostname", "/srv/x", "-", "x in /srv");
        check_target("/etc/hostname", "/srv/x", "f", "x in /srv");
        check_target("/etc/hostname", "x", "-", "x in /");
        check_target("/etc/hostname", "/srv/", "-", "/srv/ is not a directory");
        check_target("/etc", "/srv", "d", "etc in /srv");
        check_target("/etc/.", "/srv", "d", ". in /srv");
        check_target("/etc/.", "/srv/new", "-", "new in /srv");
        check_target(
            "/etc",
            "/srv/x",
            "f",
            "cannot overwrite file /srv/x with directory /etc",
        );
        check_target("/etc", "/", "d", "etc in /");
    }
}
