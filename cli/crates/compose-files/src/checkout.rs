//! Asks Git about the checkout that a project is in. Outside of a repository, no program is run.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

use wharfie_model::commit::Commit;

/// Returns whether a path is in a Git repository.
pub fn is_in_repository(path: &Path) -> bool {
    path.ancestors().any(|it| it.join(".git").exists())
}

/// Returns whether Git tracks a file.
///
/// # Errors
///
/// Fails if the file is in a repository that `git` cannot read.
pub fn is_tracked(file: &Path) -> io::Result<bool> {
    match (file.parent(), file.file_name()) {
        (Some(directory), Some(name)) if is_in_repository(directory) => {
            let list = ["ls-files", "--"].map(OsStr::new);
            Ok(!git(directory, list.into_iter().chain([name]))?.is_empty())
        }
        _ => Ok(false),
    }
}

/// Returns the commit that a Compose file is from, or `None` unless it has been committed.
///
/// # Errors
///
/// Same as [`is_tracked`].
pub fn commit_of(file: &Path) -> io::Result<Option<Commit>> {
    let Some(directory) = file.parent().filter(|_| file.is_absolute()) else {
        return Ok(None);
    };
    if !is_tracked(file)? {
        return Ok(None);
    }
    // A repository without commits has no `HEAD`.
    let newest = "rev-list -1 --timestamp --ignore-missing HEAD --".split(' ');
    let newest = git(directory, newest)?;
    let Some((time, id)) = newest.split_once(' ') else {
        return Ok(None);
    };
    Ok(Some(Commit {
        id: id.to_owned(),
        committed_at: time.parse().ok(),
        is_dirty: !git(directory, ["status", "--porcelain"])?.is_empty(),
    }))
}

/// Returns whether one commit is older than another. Without their ancestry, their dates decide.
pub fn is_older(directory: &Path, one: &Commit, other: &Commit) -> bool {
    let descends = |ancestor, commit| descends(directory, ancestor, commit);
    let times = one.committed_at.zip(other.committed_at);
    one.id != other.id
        && !descends(other, one)
        && (times.is_some_and(|(one, other)| one < other) || descends(one, other))
}

/// Returns whether a commit's history is complete, and does not have another commit.
pub fn lacks(directory: &Path, commit: &Commit, other: &Commit) -> bool {
    commit.id != other.id
        && is_in_repository(directory)
        && !descends(directory, other, commit)
        && git(directory, ["rev-parse", "--is-shallow-repository"]).is_ok_and(|it| it == "false")
}

fn descends(directory: &Path, ancestor: &Commit, commit: &Commit) -> bool {
    let question = [
        "merge-base",
        "--is-ancestor",
        "--",
        &ancestor.id,
        &commit.id,
    ];
    is_in_repository(directory) && git(directory, question).is_ok()
}

/// Returns the user's address in Git's configuration.
pub fn user_email(directory: &Path) -> Option<String> {
    let email = git(directory, ["config", "user.email"]).ok();
    email.filter(|it| !it.is_empty())
}

fn git(directory: &Path, arguments: impl IntoIterator<Item: AsRef<OsStr>>) -> io::Result<String> {
    let output = Command::new("git")
        .args(["--literal-pathspecs", "--no-optional-locks"])
        .args(["-c", "core.fsmonitor=false", "-C"])
        .arg(directory)
        .args(arguments)
        // In a hook, these describe the repository that runs it.
        .env_remove("GIT_DIR")
        .env_remove("GIT_INDEX_FILE")
        .env_remove("GIT_WORK_TREE")
        .stdin(Stdio::null())
        .output()
        .map_err(|error| io::Error::other(format!("cannot run `git`: {error}")))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(said.trim().to_owned()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
