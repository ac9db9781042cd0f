//! Finds the Compose files in a directory, and derives the default project name.
//!
//! Does no I/O: the caller reports whether a file exists.

use std::path::{Path, PathBuf};

/// The names of a Compose file; the first one that exists is used.
pub const FILE_NAMES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];

/// The names of an override file, which is merged over the Compose file.
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// The Compose files of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComposeFiles {
    /// The Compose file, followed by its override file if there is one.
    pub files: Vec<PathBuf>,
    /// Other files with candidate names; the caller warns about them.
    pub ignored: Vec<PathBuf>,
}

/// Finds the Compose files in `directory`, or in its nearest ancestor that has any.
pub fn find(directory: &Path, exists: &dyn Fn(&Path) -> bool) -> Option<ComposeFiles> {
    directory
        .ancestors()
        .find_map(|ancestor| find_in(ancestor, exists))
}

fn find_in(directory: &Path, exists: &dyn Fn(&Path) -> bool) -> Option<ComposeFiles> {
    let present = |names: [&str; 4]| -> Vec<PathBuf> {
        names
            .iter()
            .map(|name| directory.join(name))
            .filter(|path| exists(path))
            .collect()
    };
    let mut candidates = present(FILE_NAMES).into_iter();
    let mut files = vec![candidates.next()?];
    let mut ignored: Vec<_> = candidates.collect();
    let mut overrides = present(OVERRIDE_NAMES).into_iter();
    files.extend(overrides.next());
    ignored.extend(overrides);
    Some(ComposeFiles { files, ignored })
}

/// Splits the value of `COMPOSE_FILE` at `COMPOSE_PATH_SEPARATOR`, by default a colon.
pub fn split_compose_file(value: &str, separator: Option<&str>) -> Vec<PathBuf> {
    let separator = separator.filter(|text| !text.is_empty()).unwrap_or(":");
    value
        .split(separator)
        .filter(|path| !path.is_empty())
        .map(PathBuf::from)
        .collect()
}

/// An invalid project name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid project name `{name}`: it must consist only of lowercase alphanumeric characters, hyphens, \
     and underscores as well as start with a letter or number"
)]
pub struct ProjectNameError {
    pub name: String,
}

/// Checks a project name given by the user.
///
/// # Errors
///
/// Returns [`ProjectNameError`] if [`normalize_project_name`] would change the name.
pub fn check_project_name(name: &str) -> Result<(), ProjectNameError> {
    if !name.is_empty() && normalize_project_name(name) == name {
        return Ok(());
    }
    Err(ProjectNameError {
        name: name.to_owned(),
    })
}

/// Removes all characters that a project name cannot have; the result may be empty.
pub(crate) fn normalize_project_name(name: &str) -> String {
    let is_allowed = |c: &char| matches!(c, 'a'..='z' | '0'..='9' | '_' | '-');
    let name: String = name.to_lowercase().chars().filter(is_allowed).collect();
    name.trim_start_matches(['_', '-']).to_owned()
}

/// Returns the project name derived from a directory name.
pub(crate) fn default_project_name(directory: &Path) -> String {
    let name = directory.file_name().unwrap_or_default();
    normalize_project_name(&name.to_string_lossy())
}
