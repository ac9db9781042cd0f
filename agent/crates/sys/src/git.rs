//! Checks out a repository with the host's `git` program.
//!
//! ```text
//! init ─► fetch ─► check_out ─► update_submodules
//! ```
//!
//! Settings, credentials and fallbacks are up to the caller: a build ignores the host's configuration, and the command
//! line honors the user's. No command reads input, or uses a transport that could run a program named in a URL or read
//! a local repository.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::stat::{Mode, umask};
use thiserror::Error;
use tokio::process::Command;

use super::host_network;
use super::sandbox::{Access, Sandbox};

/// The time limit for one command. It is enough for a large repository over a slow connection.
pub const TIMEOUT: Duration = Duration::from_secs(600);

/// The conditions under which `git` runs. It has no `Debug`, because the environment holds credentials.
#[derive(Clone, Default)]
pub struct Git {
    /// The work tree, or `None` for commands that need no repository.
    pub directory: Option<PathBuf>,
    /// Variables in addition to the inherited ones.
    pub environment: Vec<(String, OsString)>,
    /// Replaces the inherited umask, which determines the modes of the files.
    pub umask: Option<Mode>,
    /// What Git may access. A node always sets it, whereas the command line has only its user's privileges.
    pub sandbox: Option<Sandbox>,
}

/// How much history to fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    /// Only the requested commit. A plain web server does not support this.
    Shallow,
    Complete,
}

/// An error from one command. `action` is its subcommand, such as `fetch`.
#[derive(Debug, Error)]
pub enum GitError {
    #[error("cannot run `git`")]
    NotRun(#[source] io::Error),
    #[error("`git {action}` timed out after {} s", TIMEOUT.as_secs())]
    Timeout { action: String },
    /// The message omits `stderr`, which may contain the credentials of a URL.
    #[error("git exited with {status}")]
    Failed {
        action: String,
        status: ExitStatus,
        stderr: String,
    },
}

impl Git {
    /// Returns the same conditions for another work tree.
    #[must_use]
    pub fn in_directory(&self, directory: &Path) -> Self {
        Self {
            directory: Some(directory.to_owned()),
            ..self.clone()
        }
    }

    /// Like [`Self::in_directory`], and lets Git write to that directory, which must exist.
    #[must_use]
    pub fn owning(&self, directory: &Path) -> Self {
        let mut git = self.in_directory(directory);
        git.sandbox = (git.sandbox).map(|sandbox| sandbox.with(directory, Access::ReadWrite));
        git
    }

    /// Creates an empty repository whose remote `origin` has this URL. The ID of any commit of the remote determines the
    /// object format.
    pub async fn init(&self, url: &str, commit: &str) -> Result<(), GitError> {
        // Git before 2.29 has no such option.
        let format = (commit.len() == 64).then_some("--object-format=sha256");
        self.run(&[&["init", "--quiet"], format.as_slice()].concat())
            .await?;
        self.run(&["remote", "add", "--", "origin", url]).await?;
        Ok(())
    }

    /// Fetches a branch, tag or commit into `FETCH_HEAD`. The reference must not begin with `-`.
    pub async fn fetch(&self, reference: &str, history: History) -> Result<(), GitError> {
        let fetch = ["fetch", "--quiet", "--no-tags"];
        let arguments = [&fetch, history.options(), &["origin", reference]].concat();
        self.run(&arguments).await.map(drop)
    }

    /// Fills the work tree from a commit that has been fetched.
    pub async fn check_out(&self, commit: &str) -> Result<(), GitError> {
        let arguments = ["checkout", "--quiet", "--detach", commit];
        self.run(&arguments).await.map(drop)
    }

    /// Checks out the submodules at any depth, with additional options of `git submodule update`.
    pub async fn update_submodules(&self, options: &[&str]) -> Result<(), GitError> {
        let update = ["submodule", "--quiet", "update", "--init", "--recursive"];
        self.run(&[&update, options].concat()).await.map(drop)
    }

    /// Runs any command in the host's network, and returns its output without the trailing newline. The process is
    /// killed if the future is dropped.
    pub async fn run(&self, arguments: &[&str]) -> Result<String, GitError> {
        let action = || arguments.first().copied().unwrap_or_default().to_owned();
        let (mut command, sandbox) = (self.command(arguments), self.sandbox.clone());
        let output = host_network::run(async move {
            let child = match sandbox {
                Some(sandbox) => sandbox.spawn(command)?,
                None => command.spawn()?,
            };
            child.wait_with_output().await
        });
        let output = tokio::time::timeout(TIMEOUT, output).await;
        let output = output.map_err(|_| GitError::Timeout { action: action() })?;
        let output = output.map_err(GitError::NotRun)?;
        if !output.status.success() {
            return Err(GitError::Failed {
                action: action(),
                status: output.status,
                stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            });
        }
        let text = String::from_utf8_lossy(&output.stdout);
        Ok(text.trim_end_matches('\n').to_owned())
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("git");
        command
            .args(arguments)
            .env("GIT_ALLOW_PROTOCOL", "git:http:https:ssh")
            // For the reflog, Git would look up the host's name, which takes long if no name server responds.
            .env("GIT_COMMITTER_NAME", "wharfie")
            .env("GIT_COMMITTER_EMAIL", "wharfie@localhost")
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        // The caller may run in a hook of another repository, which these variables point to.
        for name in ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"] {
            command.env_remove(name);
        }
        if let Some(directory) = &self.directory {
            command.current_dir(directory);
        }
        if let Some(mask) = self.umask {
            let set_umask = move || {
                umask(mask);
                Ok(())
            };
            // SAFETY: umask(2) is async-signal-safe, and the closure allocates nothing.
            #[allow(unsafe_code)]
            unsafe {
                command.pre_exec(set_umask);
            }
        }
        command
    }
}

impl History {
    fn options(self) -> &'static [&'static str] {
        match self {
            Self::Shallow => &["--depth=1"],
            Self::Complete => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[tokio::test]
    async fn checks_out_one_commit_over_an_allowed_transport_only() {
        let (origin, clone) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let author = Git::default().in_directory(origin.path());
        author.run(&["init"]).await.unwrap();
        for text in ["first", "second"] {
            fs::write(origin.path().join("file"), text).unwrap();
            author.run(&["add", "file"]).await.unwrap();
            let user = ["-c", "user.name=A", "-c", "user.email=a@example.com"];
            let commit = ["commit", "--no-gpg-sign", "--message", text];
            author.run(&[user, commit].concat()).await.unwrap();
        }
        let commit = author.run(&["rev-parse", "HEAD"]).await.unwrap();

        let mut git = Git::default().in_directory(clone.path());
        let url = format!("file://{}", origin.path().display());
        git.init(&url, &commit).await.unwrap();
        let refused = git.fetch("HEAD", History::Shallow).await;
        assert!(matches!(refused, Err(GitError::Failed { action, .. }) if action == "fetch"));

        git.environment = vec![("GIT_ALLOW_PROTOCOL".into(), "file".into())];
        git.umask = Some(Mode::from_bits_truncate(0o027));
        git.fetch("HEAD", History::Shallow).await.unwrap();
        git.check_out(&commit).await.unwrap();
        git.update_submodules(&["--depth=1"]).await.unwrap();
        let file = clone.path().join("file");
        assert_eq!(fs::read_to_string(&file).unwrap(), "second");
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o640);
        let count = git.run(&["rev-list", "--count", "HEAD"]).await.unwrap();
        assert_eq!(count, "1");
        // Without this identity, Git 2.47.3 asks DNS for the host's name, and waits 10 s for a silent server.
        // Source: git-commit(1), "Commit information".
        let reflog = fs::read_to_string(clone.path().join(".git/logs/HEAD")).unwrap();
        assert!(reflog.contains("<wharfie@localhost>"), "{reflog}");
    }

    #[tokio::test]
    async fn fetches_from_a_repository_with_either_object_format() {
        for format in ["--object-format=sha1", "--object-format=sha256"] {
            let (origin, clone) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
            let author = Git::default().in_directory(origin.path());
            author.run(&["init", format]).await.unwrap();
            let commit = "-c user.name=A -c user.email=a@example.com commit --no-gpg-sign --allow-empty -m first";
            author
                .run(&Vec::from_iter(commit.split(' ')))
                .await
                .unwrap();
            let commit = author.run(&["rev-parse", "HEAD"]).await.unwrap();

            let mut git = Git::default().in_directory(clone.path());
            git.environment = vec![("GIT_ALLOW_PROTOCOL".into(), "file".into())];
            let url = format!("file://{}", origin.path().display());
            git.init(&url, &commit).await.unwrap();
            git.fetch("HEAD", History::Shallow).await.unwrap();
            git.check_out(&commit).await.unwrap();
        }
    }
}
