//! Fetches what `ADD` names by URL: a file, or a git repository.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use scheduler::dockerfile::plan::GitSource;
use scheduler::sha256::Sha256;
use tokio::process::Command;

use super::BuildError;
use crate::drivers::image::http_client;
use crate::system::error_chain::ErrorChain;
use crate::system::host_network;

const MAX_REDIRECTS: usize = 10;
const GIT_TIMEOUT: Duration = Duration::from_secs(600);

/// The name of a file that `ADD` fetches: the last part of the URL's path.
pub(super) fn file_name(url: &str) -> Result<String, BuildError> {
    let address = url::Url::parse(url);
    let address =
        address.map_err(|error| BuildError::Other(format!("invalid URL {url}: {error}")))?;
    let name = address
        .path_segments()
        .and_then(|mut parts| parts.next_back());
    let is_name = |name: &&str| !matches!(*name, "" | "." | "..") && !name.contains('/');
    name.filter(is_name).map(str::to_owned).ok_or_else(|| {
        BuildError::Other(format!(
            "cannot determine the file name of {url}: its path ends with a slash"
        ))
    })
}

/// Fetches a file.
pub(super) async fn fetch(
    url: &str,
    checksum: Option<&str>,
    path: &Path,
) -> Result<(), BuildError> {
    let failed = |error: &dyn std::error::Error| {
        BuildError::Other(format!("cannot fetch {url}: {}", ErrorChain(error)))
    };
    let mut address = url::Url::parse(url).map_err(|error| failed(&error))?;
    let client = http_client().map_err(|error| failed(&error))?;
    let mut redirects = 0;
    let mut response = loop {
        let response = client.get(address.clone()).send().await;
        let response = response.map_err(|error| failed(&error))?;
        let location = response.headers().get(http::header::LOCATION);
        match location.and_then(|location| location.to_str().ok()) {
            Some(location) if response.status().is_redirection() && redirects < MAX_REDIRECTS => {
                address = address.join(location).map_err(|error| failed(&error))?;
                redirects += 1;
            }
            _ => break response,
        }
    };
    if !response.status().is_success() {
        let status = response.status().as_u16();
        return Err(BuildError::Other(format!(
            "{url}: invalid response status {status}"
        )));
    }
    let modified = response.headers().get(http::header::LAST_MODIFIED);
    let modified = modified
        .and_then(|time| httpdate::parse_http_date(time.to_str().ok()?).ok())
        .unwrap_or(SystemTime::UNIX_EPOCH);
    let written = |error: &std::io::Error| {
        BuildError::Other(format!("cannot write {}: {error}", path.display()))
    };
    let mut file = File::create(path).map_err(|error| written(&error))?;
    let mut hash = Sha256::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| failed(&error))? {
        hash.update(&chunk);
        file.write_all(&chunk).map_err(|error| written(&error))?;
    }
    let found = format!("sha256:{}", hex::encode(hash.finalize()));
    if let Some(expected) = checksum.filter(|expected| *expected != found) {
        return Err(BuildError::Other(format!(
            "{url}: digest mismatch {found}: {expected}"
        )));
    }
    let mode = fs::Permissions::from_mode(0o600);
    let finished = file
        .set_permissions(mode)
        .and_then(|()| file.set_modified(modified));
    finished.map_err(|error| written(&error))
}

/// Checks out a repository with the host's `git`. Returns the directory that is wanted of it.
pub(super) async fn clone(source: &GitSource, directory: &Path) -> Result<PathBuf, BuildError> {
    let reference = source.reference.as_deref().unwrap_or("HEAD");
    if [source.url.as_str(), reference]
        .iter()
        .any(|text| text.starts_with('-'))
    {
        return Err(BuildError::Other(format!(
            "invalid git reference: {}#{reference}",
            source.url
        )));
    }
    git(directory, &["init", "--quiet"]).await?;
    let url = source.url.as_str();
    let shallow = ["fetch", "--quiet", "--depth=1", "--", url, reference];
    // A plain web server gives only whole histories.
    let whole = ["fetch", "--quiet", "--", url, reference];
    let is_fetched = git(directory, &shallow).await.is_ok() || git(directory, &whole).await.is_ok();
    let commit = if is_fetched {
        "FETCH_HEAD"
    } else {
        // Some servers give a commit only as a part of its branch, and none knows an abbreviated one.
        let branches = "+refs/heads/*:refs/remotes/origin/*";
        git(
            directory,
            &["fetch", "--quiet", "--tags", "--", url, branches],
        )
        .await?;
        let commit = format!("{reference}^{{commit}}");
        let found = git(directory, &["rev-parse", "--quiet", "--verify", &commit]).await;
        found.map_err(|_| {
            BuildError::Other(format!("{url} has no branch, tag or commit {reference}"))
        })?;
        reference
    };
    git(directory, &["checkout", "--quiet", "--detach", commit]).await?;
    let commit = git(directory, &["rev-parse", "HEAD"]).await?;
    if let Some(expected) = &source.checksum
        && !commit.trim().starts_with(expected.as_str())
    {
        let (url, found) = (&source.url, commit.trim());
        return Err(BuildError::Other(format!(
            "{url}: expected checksum to match {expected}, got {found}"
        )));
    }
    if !source.keep_git_dir {
        let _ = fs::remove_dir_all(directory.join(".git"));
    }
    let wanted = directory.join(
        source
            .subdirectory
            .as_deref()
            .unwrap_or_default()
            .trim_matches('/'),
    );
    // A link in the repository must not lead to files of this host.
    let found = wanted.canonicalize().ok().filter(|found| {
        let root = directory.canonicalize();
        found.is_dir() && root.is_ok_and(|root| found.starts_with(root))
    });
    let subdirectory = source.subdirectory.as_deref().unwrap_or_default();
    found.ok_or_else(|| {
        BuildError::Other(format!("{} has no directory {subdirectory:?}", source.url))
    })
}

async fn git(directory: &Path, args: &[&str]) -> Result<String, BuildError> {
    let mut command = Command::new("git");
    command
        .args(args)
        .current_dir(directory)
        .env("GIT_TERMINAL_PROMPT", "0")
        .env("GIT_CONFIG_NOSYSTEM", "1")
        .env("GIT_ALLOW_PROTOCOL", "http:https:git:ssh")
        .env_remove("GIT_DIR")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = host_network::run(async move { command.output().await });
    let output = tokio::time::timeout(GIT_TIMEOUT, output).await;
    let output =
        output.map_err(|_| BuildError::Other("git takes longer than 10 minutes".into()))?;
    let output = output.map_err(|error| {
        BuildError::Other(format!("cannot run git, which repositories need: {error}"))
    })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let reason = String::from_utf8_lossy(&output.stderr);
    let action = args.first().copied().map_or(OsStr::new(""), OsStr::new);
    Err(BuildError::Other(format!(
        "git {}: {}",
        action.display(),
        reason.trim()
    )))
}
