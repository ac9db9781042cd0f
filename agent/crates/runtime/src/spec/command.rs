//! The command, environment and working directory, merged as in Docker.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use super::{SpecError, SpecInput};

/// Source: moby `oci/defaults.go`, `DefaultPathEnv`.
const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the entrypoint and command as one list.
///
/// An entrypoint in the spec also overrides the image's command. An empty list counts as absent. An
/// entrypoint consisting of one empty string removes the image's entrypoint.
///
/// Source: moby `daemon/commit.go`, `merge`.
pub(super) fn args(input: &SpecInput<'_>) -> Result<Vec<String>, SpecError> {
    let (container, image) = (input.container, input.image);
    let own_entrypoint = container.entrypoint.as_ref();
    let entrypoint = match own_entrypoint {
        Some(words) if words.len() == 1 && words[0].is_empty() => &[][..],
        Some(words) => words,
        None => &image.entrypoint,
    };
    let command = match &container.command {
        Some(words) if !words.is_empty() => words.as_slice(),
        _ if own_entrypoint.is_some_and(|words| !words.is_empty()) => &[],
        _ => &image.cmd,
    };
    let args: Vec<String> = entrypoint.iter().chain(command).cloned().collect();
    if args.first().is_none_or(String::is_empty) {
        return Err(SpecError::NoCommand);
    }
    // Arguments may contain line breaks (scripts), but no NUL, where execve(2) would truncate the
    // string.
    check_no_nul("the command", args.iter())?;
    Ok(args)
}

/// Returns the environment: the defaults, then the image's variables, then the spec's, then `HOME`
/// if it is not set.
///
/// A variable keeps the position of its first definition. Source: moby `container/env.go`.
pub(super) fn environment(input: &SpecInput<'_>) -> Result<Vec<String>, SpecError> {
    let container = input.container;
    let mut lines = vec![PATH.to_owned(), format!("HOSTNAME={}", input.hostname)];
    if container.tty {
        lines.push("TERM=xterm".to_owned());
    }
    let image = input
        .image
        .env
        .iter()
        .filter(|line| name(line).is_some())
        .cloned();
    let mut merged = Environment::default();
    lines
        .into_iter()
        .chain(image)
        .for_each(|line| merged.set(line));
    input
        .device_env
        .iter()
        .for_each(|line| merged.set(line.clone()));
    for (name, value) in &container.environment {
        if name.is_empty() || name.contains('=') {
            return Err(SpecError::EnvironmentName { name: name.clone() });
        }
        match value {
            Some(value) => merged.set(format!("{name}={value}")),
            None => merged.remove(name),
        }
    }
    if !has_own_home(input) {
        merged.set(format!("HOME={}", input.user.home));
    }
    let lines: Vec<String> = merged.lines.into_iter().flatten().collect();
    check_no_nul("the environment", lines.iter())?;
    Ok(lines)
}

/// Returns whether the container or its image sets `HOME`. As in runc, an empty value does not
/// count.
pub(super) fn has_own_home(input: &SpecInput<'_>) -> bool {
    own_value(input, "HOME").is_some_and(|value| !value.is_empty())
}

/// Returns whether `TERM` is set only because the container has a terminal.
pub(super) fn has_default_term(input: &SpecInput<'_>) -> bool {
    input.container.tty && own_value(input, "TERM").is_none()
}

/// Returns the value that the container, its devices or its image give to a variable.
fn own_value<'a>(input: &'a SpecInput<'_>, name: &str) -> Option<&'a str> {
    let mut lines = input.image.env.iter().chain(&input.device_env).rev();
    match input.container.environment.get(name) {
        Some(value) => value.as_deref(),
        None => lines.find_map(|line| line.strip_prefix(name)?.strip_prefix('=')),
    }
}

/// `KEY=VALUE` entries with unique keys.
#[derive(Default)]
struct Environment {
    lines: Vec<Option<String>>,
    positions: BTreeMap<String, usize>,
}

impl Environment {
    fn set(&mut self, line: String) {
        let key = name(&line).unwrap_or(&line).to_owned();
        match self.positions.get(&key) {
            Some(position) => self.lines[*position] = Some(line),
            None => {
                self.positions.insert(key, self.lines.len());
                self.lines.push(Some(line));
            }
        }
    }

    fn remove(&mut self, key: &str) {
        if let Some(position) = self.positions.remove(key) {
            self.lines[position] = None;
        }
    }
}

fn name(line: &str) -> Option<&str> {
    line.split_once('=')
        .map(|(name, _)| name)
        .filter(|name| !name.is_empty())
}

/// Returns the process's working directory.
///
/// It must not be inside `/proc`, because `/proc/self/fd/7` would be a host directory if the
/// runtime ever leaked its descriptor (CVE-2024-21626).
pub(super) fn working_dir(input: &SpecInput<'_>) -> Result<PathBuf, SpecError> {
    let path = match input.container.working_dir.as_deref() {
        Some(path) if !path.is_empty() => path,
        _ if !input.image.working_dir.is_empty() => &input.image.working_dir,
        _ => "/",
    };
    check_no_nul("the working directory", [path])?;
    if !path.starts_with('/') {
        return Err(SpecError::WorkingDirRelative {
            path: path.to_owned(),
        });
    }
    let clean = normalize_path(path);
    if clean.starts_with("/proc") && clean != Path::new("/proc") {
        return Err(SpecError::WorkingDirProc {
            path: path.to_owned(),
        });
    }
    Ok(clean)
}

/// Removes `.`, `..` and repeated slashes from a path, without looking at the file system.
pub fn normalize_path(path: &str) -> PathBuf {
    let mut clean = PathBuf::from("/");
    for component in Path::new(path).components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => {
                clean.pop();
            }
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    clean
}

/// Rejects strings that contain a NUL character, where C would truncate them.
pub(super) fn check_no_nul(
    what: &'static str,
    texts: impl IntoIterator<Item = impl AsRef<str>>,
) -> Result<(), SpecError> {
    if texts.into_iter().any(|text| text.as_ref().contains('\0')) {
        return Err(SpecError::ControlCharacter { what });
    }
    Ok(())
}
