//! Checks out a Git repository with the host's `git`.
//!
//! ```text
//! ls-remote ─► init ─► fetch ─► checkout ─► submodules, recursively ─► remove `.git`, or make it reproducible
//! ```
//!
//! Credentials reach `git` through its environment, and apply only to the repository's own server. They are never written to
//! `.git`, which may become a part of the image.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use nix::sys::stat::Mode;
use url::Position;
use wharfie_dockerfile::plan::GitSource;
use wharfie_syntax::source_url::redact_urls;
use wharfie_sys::git::{Git, GitError, History};
use wharfie_sys::sandbox::{Access, Sandbox};

use super::{FetchError, SourceCredentials, parse_url, write_error};

/// Settings that make a checkout independent of the host's Git configuration.
const SETTINGS: [(&str, &str); 9] = [
    ("core.autocrlf", "false"),
    ("core.eol", "lf"),
    ("core.symlinks", "true"),
    ("core.attributesFile", "/dev/null"),
    ("core.hooksPath", "/dev/null"),
    ("init.templateDir", ""),
    // With several threads, the deltas of a pack differ from run to run.
    ("pack.threads", "1"),
    // Maintenance would keep running in the background.
    ("maintenance.auto", "false"),
    ("gc.auto", "0"),
];

/// Checks out a repository into an empty directory. Returns the subdirectory that the source selects.
pub async fn clone(
    source: &GitSource,
    credentials: &SourceCredentials,
    directory: &Path,
) -> Result<PathBuf, FetchError> {
    let (url, reference) = (&source.url, source.reference.as_deref().unwrap_or("HEAD"));
    if reference.starts_with('-') {
        let (url, reference) = (url.clone(), reference.to_owned());
        return Err(FetchError::InvalidReference { url, reference });
    }
    let (repository, origin) = Repository::new(source, credentials, directory)?;
    let reference = &repository.init(&origin, reference).await?;
    let commit = repository.fetch(source, reference).await?;
    if let Some(expected) = &source.checksum {
        repository.verify(source, &commit, expected).await?;
    }
    repository.git.check_out(&commit).await?;
    let mut work_trees = vec![directory.to_owned()];
    if source.submodules && directory.join(".gitmodules").exists() {
        let submodules = repository.check_out_submodules().await;
        work_trees.extend(submodules.map_err(|error| FetchError::Submodules {
            url: url.clone(),
            source: Box::new(error),
        })?);
    }
    let subdirectory = source
        .subdirectory
        .as_deref()
        .unwrap_or_default()
        .trim_matches('/');
    for work_tree in &work_trees {
        if source.keep_git_dir && matches!(subdirectory, "" | ".") {
            repository.make_reproducible(work_tree).await?;
        } else {
            remove(&work_tree.join(".git"))?;
        }
    }
    // A symlink in the repository must not resolve to files on this host.
    let found = directory
        .join(subdirectory)
        .canonicalize()
        .ok()
        .filter(|found| {
            let root = directory.canonicalize();
            found.is_dir() && root.is_ok_and(|root| found.starts_with(root))
        });
    found.ok_or_else(|| FetchError::NoDirectory {
        url: url.clone(),
        directory: subdirectory.to_owned(),
    })
}

/// The local repository of one checkout.
struct Repository<'a> {
    directory: &'a Path,
    git: Git,
}

impl<'a> Repository<'a> {
    /// Sets up `git` for a repository. Also returns the repository's URL without credentials.
    fn new(
        source: &GitSource,
        credentials: &SourceCredentials,
        directory: &'a Path,
    ) -> Result<(Self, String), FetchError> {
        let mut origin = source.url.reveal().to_owned();
        let mut settings =
            Vec::from(SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())));
        // Git cannot ask whether the target is in the scope.
        if credentials.scope.is_some() {
            settings.push(("http.followRedirects".to_owned(), "false".to_owned()));
        }
        if origin.starts_with("http") {
            let url = parse_url(&source.url)?;
            let server = url.origin().ascii_serialization();
            origin = format!("{server}{}", url.path());
            if !url.username().is_empty() || url.password().is_some() {
                let key = format!("url.{}/.insteadOf", &url[..Position::BeforePath]);
                settings.push((key, format!("{server}/")));
            } else if let Some(value) = credentials.git_authorization(&url) {
                let key = format!("http.{server}/.extraHeader");
                settings.push((key, format!("Authorization: {value}")));
                // The credentials are for this server only.
                settings.push((
                    format!("http.{server}/.followRedirects"),
                    "false".to_owned(),
                ));
            }
        }
        let mut environment = config_variables(settings);
        let ssh_files = if origin.starts_with("http") || origin.starts_with("git://") {
            // For submodules.
            ".ssh/known_hosts"
        } else {
            ".ssh"
        };
        let mut sandbox = Sandbox::default().with_home(ssh_files);
        if let Some(socket) = &credentials.ssh_agent {
            sandbox = sandbox.with(socket, Access::ReadOnly);
            environment.push(("SSH_AUTH_SOCK".to_owned(), socket.into()));
        }
        environment.push(("GIT_TERMINAL_PROMPT".to_owned(), "0".into()));
        environment.push(("GIT_CONFIG_NOSYSTEM".to_owned(), "1".into()));
        let git = Git {
            directory: None,
            environment,
            sandbox: Some(sandbox),
            // The modes of the files must not depend on the caller.
            umask: Some(Mode::from_bits_truncate(0o022)),
        };
        let git = git.owning(directory);
        Ok((Self { directory, git }, origin))
    }

    /// Creates the repository with the object format of the remote. Returns the reference to fetch: the full name of the
    /// branch with this name, if there is one, because `git fetch` would prefer a tag with the same name.
    async fn init(&self, origin: &str, reference: &str) -> Result<String, FetchError> {
        let branch = format!("refs/heads/{reference}");
        let list = ["ls-remote", "--", origin, "HEAD", reference];
        let listed = self.git.run(&list).await?;
        let listed = Vec::from_iter(listed.lines().filter_map(|line| line.split_once('\t')));
        // If no name matches, the reference can only be a commit.
        let commit = listed.first().map_or(reference, |(commit, _)| commit);
        self.git.init(origin, commit).await?;
        let is_full_name = reference == "HEAD" || reference.starts_with("refs/");
        let is_branch = !is_full_name && listed.iter().any(|(_, name)| *name == branch);
        Ok(if is_branch {
            branch
        } else {
            reference.to_owned()
        })
    }

    /// Fetches a branch, tag or commit and returns its object ID. For an annotated tag, this is the
    /// tag object's ID.
    async fn fetch(&self, source: &GitSource, reference: &str) -> Result<String, FetchError> {
        let fetch = |history| self.git.fetch(reference, history);
        if fetch(History::Shallow).await.is_ok() || fetch(History::Complete).await.is_ok() {
            let object = self.git.run(&["rev-parse", "FETCH_HEAD"]).await?;
            self.keep_fetched_tag(reference, &object).await?;
            return Ok(object);
        }
        // Some servers serve a commit only as part of its branch, and none resolves an abbreviated
        // commit ID.
        self.git
            .run(&["fetch", "--quiet", "--tags", "origin"])
            .await?;
        let commit = format!("{reference}^{{commit}}");
        let found = self
            .git
            .run(&["rev-parse", "--quiet", "--verify", &commit])
            .await;
        found.map_err(|_| FetchError::UnknownReference {
            url: source.url.clone(),
            reference: reference.to_owned(),
        })
    }

    /// Creates the local tag, for `git describe`, if the fetched reference was a tag.
    async fn keep_fetched_tag(&self, reference: &str, object: &str) -> Result<(), FetchError> {
        let path = self.directory.join(".git/FETCH_HEAD");
        let fetched = fs::read(&path).map_err(write_error(&path))?;
        let name = reference
            .trim_start_matches("refs/")
            .trim_start_matches("tags/");
        // The line is `OBJECT<tab><tab>tag 'NAME' of URL`, in every locale.
        if String::from_utf8_lossy(&fetched).contains(&format!("\ttag '{name}' of ")) {
            self.git
                .run(&["update-ref", &format!("refs/tags/{name}"), object])
                .await?;
        }
        Ok(())
    }

    /// Checks that a checksum abbreviates the commit, or the annotated tag that points to it.
    async fn verify(
        &self,
        source: &GitSource,
        object: &str,
        expected: &str,
    ) -> Result<(), FetchError> {
        let commit = self
            .git
            .run(&["rev-parse", &format!("{object}^{{commit}}")])
            .await?;
        if commit.starts_with(expected) || object.starts_with(expected) {
            return Ok(());
        }
        Err(FetchError::Commit {
            url: source.url.clone(),
            expected: expected.to_owned(),
            actual: commit,
        })
    }

    /// Returns the work trees of all submodules, at any depth.
    async fn check_out_submodules(&self) -> Result<Vec<PathBuf>, FetchError> {
        let shallow = ["--no-recommend-shallow", "--depth=1"];
        if self.git.update_submodules(&shallow).await.is_err() {
            // Fall back as for the repository itself. Existing shallow clones would stay shallow.
            self.git
                .run(&["submodule", "--quiet", "deinit", "--force", "--all"])
                .await?;
            remove(&self.directory.join(".git/modules"))?;
            self.git
                .update_submodules(&["--no-recommend-shallow"])
                .await?;
        }
        let print = r#"printf '%s\0' "$displaypath""#;
        let paths = self
            .git
            .run(&["submodule", "--quiet", "foreach", "--recursive", print])
            .await?;
        Ok(paths
            .split_terminator('\0')
            .map(|path| self.directory.join(path))
            .collect())
    }

    /// Removes what differs between two clones of the same commit, so that the steps that use it are cached.
    async fn make_reproducible(&self, work_tree: &Path) -> Result<(), FetchError> {
        let git = self.git.in_directory(work_tree);
        let git_dir = git.run(&["rev-parse", "--absolute-git-dir"]).await?;
        for name in ["index", "logs", "FETCH_HEAD", "ORIG_HEAD"] {
            remove(&Path::new(&git_dir).join(name))?;
        }
        // This index has no inode numbers and times.
        git.run(&["read-tree", "HEAD"]).await?;
        // A server may send the same objects in different packs.
        git.run(&["repack", "-q", "-a", "-d", "-F", "-n"]).await?;
        Ok(())
    }
}

impl From<GitError> for FetchError {
    fn from(error: GitError) -> Self {
        match error {
            GitError::NotRun(cause) => Self::GitNotRun(cause),
            GitError::Timeout { .. } => Self::GitTimeout,
            GitError::Failed { action, stderr, .. } => Self::Git {
                action,
                output: redact_urls(&stderr),
            },
        }
    }
}

/// Returns the variables that add settings to the ones already in the environment (git-config(1),
/// "Environment").
fn config_variables(settings: Vec<(String, String)>) -> Vec<(String, OsString)> {
    let inherited = std::env::var("GIT_CONFIG_COUNT").ok();
    let first: usize = inherited.and_then(|count| count.parse().ok()).unwrap_or(0);
    let count = (first + settings.len()).to_string();
    let mut variables = vec![("GIT_CONFIG_COUNT".to_owned(), count.into())];
    for (number, (key, value)) in (first..).zip(settings) {
        variables.push((format!("GIT_CONFIG_KEY_{number}"), key.into()));
        variables.push((format!("GIT_CONFIG_VALUE_{number}"), value.into()));
    }
    variables
}

/// Removes a file or a directory, if it exists.
fn remove(path: &Path) -> Result<(), FetchError> {
    let removed = match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    };
    removed.map_err(write_error(path))
}
