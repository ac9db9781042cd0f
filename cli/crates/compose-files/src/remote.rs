//! Fetches Compose files from Git repositories and registries into the user's cache.
//!
//! ```text
//! https://….git#REF:DIR ─► git ─────┐
//!                                   ├─► ~/.cache/wharfie/{git/COMMIT,oci/DIGEST}/…
//! oci://HOST/NAME:TAG ──► registry ─┘
//! ```
//!
//! A cache directory is either complete or absent, and is immutable, so it is fetched only once. A
//! branch or tag is resolved every time. `COMPOSE_EXPERIMENTAL_GIT_REMOTE=0` and
//! `COMPOSE_EXPERIMENTAL_OCI_REMOTE=0` disable fetching.

pub mod artifact;
mod git;

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use wharfie_compose::{FetchError, Fetched, Remote};

const GIT_SWITCH: &str = "COMPOSE_EXPERIMENTAL_GIT_REMOTE";
const OCI_SWITCH: &str = "COMPOSE_EXPERIMENTAL_OCI_REMOTE";

/// Fetches the files of a remote unless the cache has them.
pub(crate) fn fetch(
    remote: &Remote,
    environment: &BTreeMap<String, String>,
    insecure_registries: &[String],
) -> Result<Fetched, FetchError> {
    let switch = match remote {
        Remote::Git(_) => GIT_SWITCH,
        Remote::Artifact(_) => OCI_SWITCH,
    };
    check_switch(switch, environment.get(switch).map(String::as_str))?;
    let Some(cache) = cache_directory(environment) else {
        return Err(error("there is no cache directory").with_hint("set HOME or XDG_CACHE_HOME"));
    };
    match remote {
        Remote::Git(repository) => block_on(git::fetch(repository, &cache.join("git"))),
        Remote::Artifact(reference) => block_on(artifact::fetch(
            reference,
            &cache.join("oci"),
            insecure_registries,
        )),
    }
}

/// Returns whether the directory belongs to a project from a registry, which contains only Compose
/// files and env files.
pub fn is_of_artifact(path: &Path, environment: &BTreeMap<String, String>) -> bool {
    let cache = cache_directory(environment);
    cache.is_some_and(|cache| path.starts_with(cache.join("oci")))
}

/// Returns the `wharfie` directory in the user's cache. Source: XDG Base Directory Specification.
fn cache_directory(environment: &BTreeMap<String, String>) -> Option<PathBuf> {
    let absolute = |name: &str| {
        let path = Path::new(environment.get(name)?);
        path.is_absolute().then(|| path.to_owned())
    };
    let base = absolute("XDG_CACHE_HOME").or_else(|| Some(absolute("HOME")?.join(".cache")))?;
    Some(base.join("wharfie"))
}

/// Checks the variable that enables a kind of remote. Remotes are enabled by default. Accepts the
/// same values as Docker Compose.
fn check_switch(name: &str, value: Option<&str>) -> Result<(), FetchError> {
    match value.unwrap_or_default() {
        "" | "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(()),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Err(error(format!("{name} disables it"))),
        other => Err(error(format!(
            "invalid value `{other}` for {name}: use true or false"
        ))),
    }
}

/// A directory that is filled under a temporary name, so that the target is complete or absent.
struct StagingDirectory {
    path: PathBuf,
    target: PathBuf,
}

impl StagingDirectory {
    fn new(target: PathBuf) -> io::Result<Self> {
        let mut name = target.as_os_str().to_owned();
        // Concurrent commands use different names.
        name.push(format!(".{}", std::process::id()));
        let path = PathBuf::from(name);
        // The files may be as sensitive as the repository.
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&path)?;
        Ok(Self { path, target })
    }

    fn path(&self) -> &Path {
        &self.path
    }

    fn publish(self) -> io::Result<()> {
        match wharfie_sys::durable::rename_tree(&self.path, &self.target) {
            // Another command has published the same content first.
            Err(_) if self.target.is_dir() => Ok(()),
            done => done,
        }
    }
}

impl Drop for StagingDirectory {
    fn drop(&mut self) {
        // The directory no longer exists on success.
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Runs a future on a dedicated thread, because the loader is synchronous but may be called from an
/// async context.
fn block_on<T: Send>(
    work: impl Future<Output = Result<T, FetchError>> + Send,
) -> Result<T, FetchError> {
    let run = || -> Result<T, FetchError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|cause| error(cause.to_string()))?;
        runtime.block_on(work)
    };
    std::thread::scope(|scope| {
        let thread = scope.spawn(run);
        thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn error(message: impl Into<String>) -> FetchError {
    FetchError {
        message: message.into(),
        hint: None,
    }
}

fn io_error(action: &str, path: &Path, cause: &io::Error) -> FetchError {
    error(format!("cannot {action} {}: {cause}", path.display()))
}

trait WithHint {
    fn with_hint(self, hint: &str) -> Self;
}

impl WithHint for FetchError {
    fn with_hint(mut self, hint: &str) -> Self {
        self.hint = Some(hint.to_owned());
        self
    }
}

#[cfg(test)]
mod tests;
