//! Asks Git which files it tracks.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::Error;

/// Returns the tracked files at or below a canonical path, and the directories that lead to them. Returns `None` if the path
/// is not in a repository.
pub(crate) fn tracked(path: &Path) -> Result<Option<BTreeSet<PathBuf>>, Error> {
    if !path.ancestors().any(|it| it.join(".git").exists()) {
        return Ok(None);
    }
    let (directory, pattern) = match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) if !path.is_dir() => (parent, name),
        _ => (path, OsStr::new(".")),
    };
    let failure = |reason: String| Error::Git {
        path: directory.to_owned(),
        reason,
    };
    let output = Command::new("git")
        .args(["--literal-pathspecs", "-c", "core.fsmonitor=false", "-C"])
        .arg(directory)
        .args(["ls-files", "-z", "--recurse-submodules", "--"])
        .arg(pattern)
        // In a hook, these describe the repository that runs it.
        .env_remove("GIT_DIR")
        .env_remove("GIT_INDEX_FILE")
        .env_remove("GIT_WORK_TREE")
        .stdin(Stdio::null())
        .output()
        .map_err(|error| failure(format!("cannot run `git`: {error}")))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(failure(said.trim().to_owned()));
    }
    let mut tracked = BTreeSet::new();
    let names = output.stdout.split(|byte| *byte == 0);
    for name in names.filter(|name| !name.is_empty()) {
        let file = directory.join(OsStr::from_bytes(name));
        let inside = file.ancestors().take_while(|it| it.starts_with(path));
        tracked.extend(inside.map(Path::to_owned));
    }
    Ok(Some(tracked))
}
