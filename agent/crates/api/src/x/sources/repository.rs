//! Reads a source's repository with the host's `git`.
//!
//! Git gets the source's credentials and no others: it ignores the host's Git and SSH configuration, keys and agent, so a
//! submodule cannot borrow them. No credential is written to a disk, where the lock of a manager would not protect it.

use std::ffi::OsString;
use std::fs::{File, Permissions};
use std::io::{self, Seek as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::stat::Mode;
use thiserror::Error;
use tokio::time::timeout;
use url::Url;
use wharfie_model::commit::is_commit;
use wharfie_model::scope::{GrantKind, StackScope};
use wharfie_model::sha256::Sha256;
use wharfie_model::source::{SourceSecrets, SourceSpec};
use wharfie_syntax::source_url::redact_urls;
use wharfie_sys::git::{Git, GitError, History};
use wharfie_sys::sandbox::Sandbox;
use wharfie_sys::{tasks, tree};

/// The time limit for listing references. A server that hangs must not delay the next poll for long.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// The server writes part of Git's messages, and they are replicated.
const MAX_MESSAGE_CHARS: usize = 500;
const TAGS: &str = "refs/tags/";
/// Submodules can contain each other without end.
const MAX_REPOSITORIES: usize = 200;

#[derive(Debug, Error)]
pub(crate) enum RepositoryError {
    #[error("cannot prepare the credentials")]
    Credentials(#[source] io::Error),
    #[error("cannot prepare the checkout")]
    Directory(#[from] io::Error),
    #[error("cannot run `git`")]
    NoGit(#[source] io::Error),
    #[error("`git {action}` timed out")]
    Timeout { action: String },
    #[error("git {action}: {message}")]
    Git { action: String, message: String },
    #[error("the repository has no branch or tag `{0}`")]
    UnknownReference(String),
    #[error("no file in the commit matches the path `{0}`")]
    UnknownPath(String),
    #[error(
        "the submodule {0} is on another server, which needs `--allow fetch=HOST` and an HTTPS URL"
    )]
    ForeignSubmodule(String),
    #[error("the repository has too many submodules")]
    TooManySubmodules,
}

impl RepositoryError {
    pub(super) fn hint(&self) -> &'static str {
        match self {
            Self::Credentials(_) | Self::Directory(_) => {
                "Check the memory and the disk of the manager."
            }
            Self::NoGit(_) => "Install `git` on every manager.",
            Self::Timeout { .. } | Self::Git { .. } => {
                "Check that the managers can reach the URL. A private repository needs a --token-file or --ssh-key-file that the server accepts, and SSH needs the right host key."
            }
            Self::ForeignSubmodule(_) | Self::TooManySubmodules => {
                "Change `.gitmodules`, or omit --recurse-submodules."
            }
            Self::UnknownReference(_) => {
                "Pass a branch, a tag, a pattern for tags or a full commit ID to --ref."
            }
            Self::UnknownPath(_) => "Pass a path from the root of the repository to --path.",
        }
    }
}

impl From<GitError> for RepositoryError {
    fn from(error: GitError) -> Self {
        match error {
            GitError::NotRun(cause) => Self::NoGit(cause),
            GitError::Timeout { action } => Self::Timeout { action },
            GitError::Failed { action, stderr, .. } => {
                let message = printable(&stderr);
                Self::Git { action, message }
            }
        }
    }
}

/// What a source's reference points to.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) commit: String,
    /// The name to fetch, such as `refs/heads/main`.
    name: String,
}

/// The files of a commit.
pub(crate) struct Checkout {
    pub(crate) commit: String,
    /// Seconds since the Unix epoch, as Git prints them.
    pub(crate) committed_at: String,
    /// `None` if the source has no paths.
    pub(crate) paths_digest: Option<String>,
}

pub(crate) struct Repository {
    spec: SourceSpec,
    git: Git,
    ssh: Option<SshFiles>,
}

struct SshFiles {
    key: MemoryFile,
    known_hosts: MemoryFile,
}

impl Repository {
    pub(crate) fn open(
        spec: &SourceSpec,
        secrets: &SourceSecrets,
    ) -> Result<Self, RepositoryError> {
        let mut sandbox = Sandbox::default();
        let ssh = SshFiles::of(secrets, &mut sandbox).map_err(RepositoryError::Credentials)?;
        let ssh_command = match &ssh {
            Some(files) => files.command(secrets.known_hosts.is_some()),
            None => "false".to_owned(),
        };
        let fixed = [
            ("GIT_CONFIG_GLOBAL", "/dev/null"),
            ("GIT_CONFIG_NOSYSTEM", "1"),
            ("GIT_TERMINAL_PROMPT", "0"),
            ("GIT_ASKPASS", ""),
            ("GIT_SSH_COMMAND", ssh_command.as_str()),
            // curl would read `.netrc` there.
            ("HOME", "/nonexistent"),
            ("XDG_CONFIG_HOME", "/nonexistent"),
        ];
        let mut environment =
            Vec::from(fixed.map(|(name, value)| (name.to_owned(), OsString::from(value))));
        environment.extend(config_variables(settings(spec, secrets)));
        let git = Git {
            directory: Some(PathBuf::from("/")),
            environment,
            sandbox: Some(sandbox),
            // The user of the sandbox has to read the files, and images must not depend on the manager.
            umask: Some(Mode::from_bits_truncate(0o022)),
        };
        let spec = spec.clone();
        Ok(Self { spec, git, ssh })
    }

    /// Checks that the reference can be read. Returns the keys of an SSH server, which are trusted on first use unless the
    /// source names them.
    pub(super) async fn probe(
        spec: &SourceSpec,
        secrets: &SourceSecrets,
    ) -> Result<Option<String>, RepositoryError> {
        let repository = Self::open(spec, secrets)?;
        repository.head().await?;
        let known_hosts = (repository.ssh.as_ref()).map(|ssh| ssh.known_hosts.read());
        known_hosts
            .transpose()
            .map_err(RepositoryError::Credentials)
    }

    /// Asks the server what the reference points to, without fetching anything.
    pub(crate) async fn head(&self) -> Result<Head, RepositoryError> {
        let reference = &self.spec.reference;
        let mut arguments = vec!["ls-remote"];
        let names = if self.spec.follows_tags() {
            arguments.push("--sort=-version:refname");
            candidates(&format!("{TAGS}{}", reference.trim_start_matches(TAGS)))
        } else {
            candidates(reference)
        };
        arguments.extend(["--", self.spec.url.as_str()]);
        arguments.extend(names.iter().map(String::as_str));
        let listing = timeout(LIST_TIMEOUT, self.git.run(&arguments)).await;
        let listing = listing.map_err(|_| RepositoryError::Timeout {
            action: "ls-remote".to_owned(),
        })??;
        let head = if self.spec.follows_tags() {
            first_tag(&listing, reference.contains("*-")).and_then(|tag| find(&listing, tag))
        } else {
            find(&listing, reference)
        };
        head.ok_or_else(|| RepositoryError::UnknownReference(reference.clone()))
    }

    /// Fills an empty directory with the files, without `.git`. Their commit is newer than `head` if a push came in
    /// between.
    pub(crate) async fn check_out(
        &self,
        head: &Head,
        directory: &Path,
    ) -> Result<Checkout, RepositoryError> {
        let git = self.git.owning(directory);
        git.init(&self.spec.url, &head.commit).await?;
        match git.fetch(&head.name, History::Shallow).await {
            Err(GitError::Failed { .. }) => git.fetch(&head.name, History::Complete).await?,
            fetched => fetched?,
        }
        let commit = git.run(&["rev-parse", "FETCH_HEAD^{commit}"]).await?;
        git.check_out(&commit).await?;
        if self.spec.has_submodules {
            self.check_out_submodules(directory).await?;
        }
        let committed_at = git.run(&["log", "-1", "--format=%ct"]).await?;
        let paths_digest = self.paths_digest(&git).await?;
        // It differs between two checkouts of a commit, so `COPY .` would never be cached.
        let metadata = directory.join(".git");
        tasks::blocking::<_, io::Error>(move || tree::remove(&metadata)).await?;
        Ok(Checkout {
            commit,
            committed_at,
            paths_digest,
        })
    }

    async fn paths_digest(&self, git: &Git) -> Result<Option<String>, RepositoryError> {
        let mut digest = Sha256::new();
        for path in &self.spec.paths {
            let files = git.run(&["ls-files", "--stage", "--", path]).await?;
            // A misspelled path would never change.
            if files.is_empty() {
                return Err(RepositoryError::UnknownPath(path.clone()));
            }
            digest.update(files);
        }
        Ok((!self.spec.paths.is_empty()).then(|| hex::encode(digest.finalize())))
    }

    /// Goes level by level, because each commit chooses servers, which the node contacts from the host's network.
    async fn check_out_submodules(&self, top: &Path) -> Result<(), RepositoryError> {
        let mut open = vec![top.to_owned()];
        for _ in 0..MAX_REPOSITORIES {
            let Some(directory) = open.pop() else {
                return Ok(());
            };
            let git = self.git.owning(top).in_directory(&directory);
            // This resolves relative URLs.
            git.run(&["submodule", "--quiet", "init"]).await?;
            let settings = git.run(&["config", "--local", "--list", "-z"]).await?;
            for (key, url) in settings.split('\0').filter_map(|it| it.split_once('\n')) {
                if key.starts_with("submodule.")
                    && key.ends_with(".url")
                    && !may_fetch(&self.spec, url)
                {
                    return Err(RepositoryError::ForeignSubmodule(printable(url)));
                }
            }
            let update =
                "-c http.followRedirects=false submodule --quiet update --no-recommend-shallow";
            git.run(&Vec::from_iter(update.split(' '))).await?;
            let print = r#"printf '%s\0' "$sm_path""#;
            let paths = git.run(&["submodule", "--quiet", "foreach", print]).await?;
            open.extend(
                paths
                    .split_terminator('\0')
                    .map(|path| directory.join(path)),
            );
        }
        Err(RepositoryError::TooManySubmodules)
    }
}

/// Returns whether a URL is on the source's own server, or on one that it is granted. Only the plainest form counts, in which
/// Git cannot find another host.
fn may_fetch(spec: &SourceSpec, url: &str) -> bool {
    let scope = StackScope {
        stack: String::new(),
        grants: spec.grants.clone(),
    };
    let is_granted = || {
        let server = (url.strip_prefix("https://"))
            .and_then(|rest| rest.split_once('/'))
            .map_or("", |it| it.0);
        let (host, port) = server.split_once(':').unwrap_or((server, "0"));
        let wanted = GrantKind::Fetch.of(host);
        wanted.is_valid() && port.parse::<u16>().is_ok() && scope.allows(&wanted)
    };
    server_of(&spec.url).is_some_and(|own| server_of(url) == Some(own)) || is_granted()
}

/// Returns `SCHEME://SERVER`, or the `USER@HOST` of `USER@HOST:PATH`.
fn server_of(url: &str) -> Option<&str> {
    match url.split_once("://") {
        Some((scheme, rest)) => url.get(..scheme.len() + "://".len() + rest.find('/')?),
        None => Some(url.split_once(':')?.0),
    }
}

/// Returns text that a server or a commit has chosen, in a form that can be replicated and shown.
fn printable(text: &str) -> String {
    let words = redact_urls(text);
    let words = words.split_whitespace().collect::<Vec<_>>().join(" ");
    let printable = words.chars().filter(|c| !c.is_control());
    printable.take(MAX_MESSAGE_CHARS).collect()
}

impl SshFiles {
    fn of(secrets: &SourceSecrets, sandbox: &mut Sandbox) -> io::Result<Option<Self>> {
        let Some(key) = &secrets.ssh_key else {
            return Ok(None);
        };
        Ok(Some(Self {
            // ssh(1) rejects a key without a final newline.
            key: MemoryFile::new(&format!("{}\n", key.reveal().trim_end()), sandbox)?,
            known_hosts: MemoryFile::new(
                secrets.known_hosts.as_deref().unwrap_or_default(),
                sandbox,
            )?,
        }))
    }

    fn command(&self, is_host_known: bool) -> String {
        let (key, known_hosts) = (self.key.path.display(), self.known_hosts.path.display());
        let checking = if is_host_known { "yes" } else { "accept-new" };
        format!(
            "ssh -F /dev/null -o BatchMode=yes -o LogLevel=ERROR -o IdentitiesOnly=yes -o IdentityAgent=none -i {key} \
             -o StrictHostKeyChecking={checking} -o UserKnownHostsFile={known_hosts} -o GlobalKnownHostsFile=/dev/null \
             -o UpdateHostKeys=no -o CheckHostIP=no -o ConnectTimeout=15 -o ServerAliveInterval=15"
        )
    }
}

/// A file in memory. It has a path in the sandbox, because ssh(1) closes the descriptors that it inherits.
struct MemoryFile {
    path: PathBuf,
    file: Arc<File>,
}

impl MemoryFile {
    fn new(content: &str, sandbox: &mut Sandbox) -> io::Result<Self> {
        let mut file = File::from(memfd_create("source", MFdFlags::MFD_CLOEXEC)?);
        file.set_permissions(Permissions::from_mode(0o600))?;
        file.write_all(content.as_bytes())?;
        let file = Arc::new(file);
        let path = sandbox.share(file.clone())?;
        Ok(Self { path, file })
    }

    fn read(&self) -> io::Result<String> {
        (&*self.file).rewind()?;
        io::read_to_string(&*self.file)
    }
}

fn settings(spec: &SourceSpec, secrets: &SourceSecrets) -> Vec<(String, String)> {
    // Maintenance would keep running in the background.
    let mut settings = vec![
        ("maintenance.auto".to_owned(), "false".to_owned()),
        ("gc.auto".to_owned(), "0".to_owned()),
        // `v2.0.0-rc1` comes before `v2.0.0`.
        ("versionsort.suffix".to_owned(), "-".to_owned()),
    ];
    if let (Some(token), Ok(url)) = (&secrets.token, Url::parse(&spec.url)) {
        let login = match token.reveal() {
            login if login.contains(':') => login.to_owned(),
            token => format!("x-access-token:{token}"),
        };
        let header = format!("Authorization: Basic {}", BASE64_STANDARD.encode(login));
        // The token is for this server only.
        let server = url.origin().ascii_serialization();
        settings.push((format!("http.{server}/.extraHeader"), header));
        settings.push((
            format!("http.{server}/.followRedirects"),
            "false".to_owned(),
        ));
    }
    settings
}

/// Returns the variables for Git settings (git-config(1), "Environment"). Unlike arguments, other users cannot read them.
fn config_variables(settings: Vec<(String, String)>) -> Vec<(String, OsString)> {
    let count = OsString::from(settings.len().to_string());
    let mut variables = vec![("GIT_CONFIG_COUNT".to_owned(), count)];
    for (number, (key, value)) in settings.into_iter().enumerate() {
        variables.push((format!("GIT_CONFIG_KEY_{number}"), key.into()));
        variables.push((format!("GIT_CONFIG_VALUE_{number}"), value.into()));
    }
    variables
}

/// Returns the names that a reference may stand for, best first. `^{}` is the commit of an annotated tag.
fn candidates(reference: &str) -> Vec<String> {
    if reference == "HEAD" || reference.starts_with("refs/") {
        return vec![format!("{reference}^{{}}"), reference.to_owned()];
    }
    vec![
        format!("refs/heads/{reference}"),
        format!("refs/tags/{reference}^{{}}"),
        format!("refs/tags/{reference}"),
    ]
}

/// Looks a reference up in the output of `git ls-remote`.
fn find(listing: &str, reference: &str) -> Option<Head> {
    // A branch that is named like a commit must not take its place.
    if is_commit(reference) {
        let commit = reference.to_ascii_lowercase();
        let name = commit.clone();
        return Some(Head { commit, name });
    }
    candidates(reference).iter().find_map(|wanted| {
        let mut rows = listing.lines().filter_map(|line| line.split_once('\t'));
        let (commit, name) =
            rows.find(|(commit, name)| *name == wanted.as_str() && is_commit(commit))?;
        Some(Head {
            commit: commit.to_owned(),
            name: name.trim_end_matches("^{}").to_owned(),
        })
    })
}

/// Returns the name of the first tag in the output of `git ls-remote`. A tag such as `v2.0-rc1` is a pre-release.
fn first_tag(listing: &str, with_prereleases: bool) -> Option<&str> {
    let is_suffix =
        |it: &[u8]| matches!(it, [b'0'..=b'9', b'-', next] if next.is_ascii_alphabetic());
    let is_wanted = |name: &str| with_prereleases || !name.as_bytes().windows(3).any(is_suffix);
    let mut names = listing
        .lines()
        .filter_map(|line| Some(line.split_once('\t')?.1));
    names.find(|name| name.starts_with(TAGS) && !name.ends_with("^{}") && is_wanted(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_submodule_comes_from_the_same_server_or_a_granted_one() {
        let check = |own: &str, url: &str| {
            let spec = SourceSpec {
                url: own.to_owned(),
                grants: ["fetch=example.org".parse().unwrap()].into(),
                ..SourceSpec::default()
            };
            may_fetch(&spec, url)
        };
        let (web, ssh) = ("https://example.com/a.git", "git@example.com:a.git");
        assert!(check(web, "https://example.com/b.git") && check(ssh, "git@example.com:b/c"));
        assert!(check(ssh, "https://example.org:8443/b"));
        for url in [
            "git://127.0.0.1/b",
            "http://example.org/b",
            "https://example.com.test/b",
            "https://example.org:1@a.test/b",
            "/srv/b",
        ] {
            assert!(!check(web, url) && !check(ssh, url), "{url}");
        }
    }

    #[test]
    fn a_branch_is_preferred_and_a_tag_stands_for_its_commit() {
        let rows = [
            "1 HEAD",
            "2 refs/heads/both",
            "3 refs/heads/old/refs/heads/gone",
            "4 refs/tags/both",
            "5 refs/tags/v1",
            "6 refs/tags/v1^{}",
        ];
        let listing = rows.map(|row| format!("{}\t{}\n", row[..1].repeat(40), &row[2..]));
        let found = |reference: &str| {
            let head = find(&listing.concat(), reference);
            head.map_or(String::new(), |it| {
                format!("{} {}", &it.commit[..1], it.name)
            })
        };
        assert_eq!(found("HEAD"), "1 HEAD");
        assert_eq!(found("both"), "2 refs/heads/both");
        assert_eq!(found("refs/tags/both"), "4 refs/tags/both");
        assert_eq!(found("v1"), "6 refs/tags/v1");
        assert_eq!(found("gone"), "");
        assert_eq!(found(&"A".repeat(40)), format!("a {}", "a".repeat(40)));
    }
}
