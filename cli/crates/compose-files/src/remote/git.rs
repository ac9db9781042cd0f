//! Fetches a commit of a Git repository using the `git` program, which has access to the user's
//! keys, proxies and credential helpers.
//!
//! ```text
//! ls-remote URL REF ─► commit ─► in the cache? ─no─► init, fetch --depth 1, checkout, submodules
//! ```
//!
//! `git` never prompts, and uses no transport that could run a program named in the URL.

use std::path::{Path, PathBuf};

use wharfie_compose::{FetchError, Fetched, Repository, discover};
use wharfie_sys::git::{Git, GitError, History};

use super::{StagingDirectory, WithHint, error, io_error};

/// The exit code of `git ls-remote --exit-code` if no reference matches (git-ls-remote(1)).
const NO_SUCH_REF: i32 = 2;

pub(super) async fn fetch(repository: &Repository, cache: &Path) -> Result<Fetched, FetchError> {
    let commit = match &repository.revision {
        Some(text) if is_commit(text) => text.clone(),
        other => resolve(&repository.url, other.as_deref().unwrap_or("HEAD")).await?,
    };
    let root = cache.join(&commit);
    if !root.is_dir() {
        check_out(&repository.url, &commit, &root).await?;
    }
    let file = find_compose_file(&root, &repository.path)?;
    Ok(Fetched { file, root })
}

/// Resolves a branch or a tag to its current commit.
async fn resolve(url: &str, revision: &str) -> Result<String, FetchError> {
    let arguments = ["ls-remote", "--exit-code", "--", url, revision];
    let text = match user_git().run(&arguments).await {
        Err(GitError::Failed { status, .. }) if status.code() == Some(NO_SUCH_REF) => {
            return Err(error(format!(
                "the repository has no branch, tag or commit `{revision}`"
            )));
        }
        listed => listed.map_err(git_error)?,
    };
    choose_commit(&text, revision).ok_or_else(|| {
        error(format!(
            "unexpected output from git for `{revision}`: {text}"
        ))
    })
}

/// Chooses a reference's commit from `COMMIT<tab>REF` lines. For `v1`, git also lists references
/// that end in `/v1`, so the branch and the tag with exactly this name take precedence.
fn choose_commit(lines: &str, revision: &str) -> Option<String> {
    let candidates: Vec<(&str, &str)> = lines
        .lines()
        .filter_map(|line| line.split_once('\t'))
        .filter(|(commit, _)| is_commit(commit))
        .collect();
    let exact = [
        revision.to_owned(),
        format!("refs/heads/{revision}"),
        // The commit of an annotated tag.
        format!("refs/tags/{revision}^{{}}"),
        format!("refs/tags/{revision}"),
    ];
    let (commit, _) = exact
        .iter()
        .find_map(|name| candidates.iter().find(|(_, reference)| reference == name))
        .or(candidates.first())?;
    Some((*commit).to_owned())
}

fn is_commit(text: &str) -> bool {
    matches!(text.len(), 40 | 64)
        && text
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

async fn check_out(url: &str, commit: &str, root: &Path) -> Result<(), FetchError> {
    let staging =
        StagingDirectory::new(root.to_owned()).map_err(|cause| io_error("create", root, &cause))?;
    let git = user_git().in_directory(staging.path());
    git.init(url, commit).await.map_err(git_error)?;
    git.fetch(commit, History::Shallow)
        .await
        .map_err(git_error)?;
    git.check_out(commit).await.map_err(git_error)?;
    if staging.path().join(".gitmodules").exists() {
        git.update_submodules(&[]).await.map_err(git_error)?;
    }
    staging
        .publish()
        .map_err(|cause| io_error("create", root, &cause))
}

/// Returns a `git` that has the user's configuration, and does not prompt unless the user's variables ask for it.
fn user_git() -> Git {
    let mut variables = vec![
        ("GIT_HTTP_LOW_SPEED_LIMIT", "1"),
        ("GIT_HTTP_LOW_SPEED_TIME", "60"),
    ];
    let is_unset = |name: &str| std::env::var_os(name).is_none_or(|value| value.is_empty());
    if is_unset("GIT_TERMINAL_PROMPT") {
        variables.push(("GIT_TERMINAL_PROMPT", "0"));
    }
    if is_unset("GIT_SSH") && is_unset("GIT_SSH_COMMAND") {
        variables.push((
            "GIT_SSH_COMMAND",
            "ssh -o ControlMaster=no -o BatchMode=yes",
        ));
    }
    let owned = |(name, value): (&str, &str)| (name.to_owned(), value.into());
    Git {
        environment: variables.into_iter().map(owned).collect(),
        ..Git::default()
    }
}

fn git_error(failure: GitError) -> FetchError {
    match &failure {
        GitError::NotRun(cause) if cause.kind() == std::io::ErrorKind::NotFound => {
            error("`git` is not installed")
                .with_hint("install git, which is needed to fetch repositories")
        }
        GitError::NotRun(cause) => error(format!("{failure}: {cause}")),
        GitError::Failed { stderr, .. } if !stderr.is_empty() => {
            error(format!("git failed: {stderr}"))
        }
        GitError::Failed { .. } | GitError::Timeout { .. } => error(failure.to_string()),
    }
}

/// Returns the file at a path in the repository, or the Compose file in it if the path is a
/// directory.
fn find_compose_file(root: &Path, place: &Path) -> Result<PathBuf, FetchError> {
    let path = root.join(place);
    let missing = || error(format!("there is no {} in the repository", place.display()));
    let real = path.canonicalize().map_err(|_| missing())?;
    let top = root
        .canonicalize()
        .map_err(|cause| io_error("read", root, &cause))?;
    if !real.starts_with(top) {
        return Err(missing());
    }
    if !path.is_dir() {
        return Ok(path);
    }
    discover::FILE_NAMES
        .iter()
        .map(|name| path.join(name))
        .find(|path| path.is_file())
        .ok_or_else(|| {
            let directory = if place.as_os_str().is_empty() {
                Path::new("the root of the repository")
            } else {
                place
            };
            error(format!(
                "there is no Compose file in {}",
                directory.display()
            ))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exact_reference_takes_precedence() {
        let [a, b, c] = ["a", "b", "c"].map(|digit| digit.repeat(40));
        let lines = format!("{a}\trefs/heads/x/v1\n{b}\trefs/tags/v1\n{c}\trefs/tags/v1^{{}}\n");
        assert_eq!(choose_commit(&lines, "v1"), Some(c));
        assert_eq!(choose_commit(&lines, "x/v1"), Some(a.clone()));
        assert_eq!(choose_commit(&lines, "other"), Some(a));
        assert_eq!(choose_commit(&format!("{b}\tHEAD\n"), "HEAD"), Some(b));
        assert_eq!(choose_commit("warning: something\n", "v1"), None);
    }
}
