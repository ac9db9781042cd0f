//! Creates a build request from command-line options or from the `build` section of a Compose file.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use wharfie_build_input::BuildRequest;
use wharfie_build_input::ContextOptions;
use wharfie_build_input::TemporaryContext;
use wharfie_build_input::cache_option::{CacheStore, CacheTarget};
use wharfie_compose::{Dockerfile, ServiceBuild};
use wharfie_dockerfile::ignore::Patterns;
use wharfie_model::content::SecretBytes;
use wharfie_model::notation::variable::{self, VariableError};

use super::add_ssh;
use crate::error::CliError;

/// Returns the build request for a service's image. `fetched` holds the files of a remote context.
pub(crate) fn service_request(
    build: &ServiceBuild,
    fetched: Option<&TemporaryContext>,
) -> Result<BuildRequest, CliError> {
    let context = fetched.map_or(&*build.context, TemporaryContext::files);
    if !context.is_dir() {
        let path = context.display();
        return Err(CliError::new(format!(
            "unable to prepare context: path {path:?} not found",
            path = path.to_string()
        )));
    }
    let (dockerfile, text, ignore) = match &build.dockerfile {
        Dockerfile::Inline(text) => {
            let name = PathBuf::from("dockerfile_inline");
            let ignore = read_ignore(context, &name)?;
            (name, text.clone(), ignore)
        }
        Dockerfile::File(path) if fetched.is_some() => fetched_dockerfile(context, path)?,
        Dockerfile::File(path) => {
            let text = read_dockerfile(path)?;
            (path.clone(), text, read_ignore(context, path)?)
        }
    };
    let mut request = BuildRequest {
        ignore,
        context: context.to_owned(),
        dockerfile,
        text,
        tags: std::iter::once(&build.image)
            .chain(&build.tags)
            .cloned()
            .collect(),
        target: build.target.clone(),
        args: build.args.clone(),
        labels: build.labels.clone(),
        platforms: if build.platforms.is_empty() {
            build.platform.iter().cloned().collect()
        } else {
            build.platforms.clone()
        },
        contexts: build.contexts.clone(),
        secrets: build.secrets.clone(),
        shm_size: build.shm_size,
        ulimits: build.ulimits.clone(),
        network: build.network.clone(),
        allowed: build.entitlements.clone(),
        no_cache: build.no_cache,
        no_cache_filter: build.no_cache_filter.clone(),
        pull: build.pull,
        hosts: build.extra_hosts.clone(),
        ..BuildRequest::default()
    };
    add_caches(&mut request, &build.cache_from, &build.cache_to)?;
    for (kind, value) in [("provenance", &build.provenance), ("sbom", &build.sbom)] {
        if let Some(value) = value {
            request.attestations.set(kind, value)?;
        }
    }
    for ssh in &build.ssh {
        add_ssh(&mut request, ssh).map_err(CliError::new)?;
    }
    Ok(request)
}

/// Returns the path and contents of a fetched context's Dockerfile, and the contents of its
/// `.dockerignore`.
pub fn fetched_dockerfile(
    context: &Path,
    path: &Path,
) -> Result<(PathBuf, String, String), CliError> {
    let found = wharfie_build_input::read_dockerfile(context, &path.to_string_lossy())?;
    let (text, ignore) = found.ok_or_else(|| {
        let path = path.display();
        CliError::new(format!(
            "failed to read dockerfile: the context has no file {path}"
        ))
    })?;
    Ok((path.to_owned(), text, ignore))
}

/// Fetches the main context of a build from a URL, with the secrets and build arguments of its request.
pub async fn fetch_context(
    url: &str,
    request: &BuildRequest,
) -> Result<TemporaryContext, CliError> {
    let options = ContextOptions {
        credentials: request.source_credentials(),
        keep_git_dir: ContextOptions::keeps_git_dir(&request.args),
    };
    fetch_with(url, &options).await
}

/// Fetches any context from a URL.
pub(super) async fn fetch_with(
    url: &str,
    options: &ContextOptions,
) -> Result<TemporaryContext, CliError> {
    let url = TemporaryContext::url(url);
    let fetched = TemporaryContext::fetch(&url, options, temporary_directory()?).await;
    fetched.map_err(|error| CliError::new(error.to_string()))
}

/// Reads a context from standard input: either an archive or just a Dockerfile.
pub async fn receive_context() -> Result<TemporaryContext, CliError> {
    let received = TemporaryContext::receive(std::io::stdin(), temporary_directory()?).await;
    received.map_err(|error| CliError::new(error.to_string()))
}

/// Creates a directory that other users cannot access, since a context may contain secrets, setuid
/// programs and devices.
fn temporary_directory() -> Result<tempfile::TempDir, CliError> {
    let private = fs::Permissions::from_mode(0o700);
    let created = tempfile::Builder::new().permissions(private).tempdir();
    created.map_err(|error| {
        CliError::new(format!(
            "cannot create a directory for the context: {error}"
        ))
    })
}

pub fn read_dockerfile(path: &Path) -> Result<String, CliError> {
    match fs::read(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) => Err(CliError::new(format!(
            "failed to read dockerfile: open {}: {error}",
            path.display()
        ))),
    }
}

/// Reads `DOCKERFILE.dockerignore`, falling back to the context's `.dockerignore`.
///
/// # Errors
///
/// [`CliError`] for an unreadable file, and for a malformed pattern, with the file and the line.
pub fn read_ignore(context: &Path, dockerfile: &Path) -> Result<String, CliError> {
    let mut own = dockerfile.as_os_str().to_owned();
    own.push(".dockerignore");
    for path in [PathBuf::from(own), context.join(".dockerignore")] {
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if is_absent(&path, error.kind()) => continue,
            Err(error) => {
                let action = format!("cannot read {}", path.display());
                return Err(CliError::from(error).context(action));
            }
        };
        let text = String::from_utf8_lossy(&bytes).into_owned();
        return match Patterns::parse(&text) {
            Ok(_) => Ok(text),
            Err(error) => Err(CliError::new(format!("{}, {error}", path.display()))),
        };
    }
    Ok(String::new())
}

/// Returns whether a failed read means that there is no such file. A Dockerfile that is inline or on standard input
/// has its ignore file in the working directory, which the user may be unable to search.
fn is_absent(path: &Path, failure: ErrorKind) -> bool {
    matches!(failure, ErrorKind::NotFound | ErrorKind::NotADirectory)
        || (failure == ErrorKind::PermissionDenied && !path.exists())
}

/// Applies `--build-arg`. A bare name takes its value from `lookup`, and is omitted if it has none.
pub fn apply_arguments(
    arguments: &mut BTreeMap<String, String>,
    texts: &[String],
    lookup: &dyn Fn(&str) -> Option<String>,
) -> Result<(), VariableError> {
    for text in texts {
        let (name, value) = variable::resolve(text, lookup)?;
        arguments.extend(value.map(|value| (name, value)));
    }
    Ok(())
}

/// Adds the values of `--cache-from` and `--cache-to` to the request.
pub fn add_caches(
    request: &mut BuildRequest,
    from: &[String],
    to: &[String],
) -> Result<(), CliError> {
    if from.is_empty() && to.is_empty() {
        return Ok(());
    }
    let directory = std::env::current_dir()
        .map_err(|error| CliError::from(error).context("the working directory cannot be read"))?;
    for text in from {
        request
            .cache_from
            .extend(CacheStore::parse(text, &directory)?);
    }
    for text in to {
        request
            .cache_to
            .extend(CacheTarget::parse(text, &directory)?);
    }
    Ok(())
}

/// Adds a secret given as `id=NAME,src=FILE` or `id=NAME,env=VARIABLE`.
pub fn add_secret(request: &mut BuildRequest, text: &str) -> Result<(), String> {
    let (mut id, mut file, mut variable) = (None, None, None);
    for field in text.split(',') {
        match field.split_once('=') {
            Some(("id", value)) => id = Some(value.to_owned()),
            Some(("src" | "source", value)) => file = Some(value.to_owned()),
            Some(("env", value)) => variable = Some(value.to_owned()),
            Some(("type", "file" | "env")) => {}
            _ => {
                return Err(format!(
                    "invalid field '{field}' in secret: use id, src or env"
                ));
            }
        }
    }
    let id = id.ok_or_else(|| format!("secret {text:?} has no id"))?;
    let of_variable = |name: &str| std::env::var_os(name).map(|value| value.into_encoded_bytes());
    let content = match (file, variable) {
        (None, Some(variable)) => of_variable(&variable)
            .ok_or_else(|| format!("secret {id}: the variable {variable} is not set"))?,
        (None, None) if of_variable(&id).is_some() => of_variable(&id).unwrap_or_default(),
        (file, _) => {
            let path = file.unwrap_or_else(|| id.clone());
            fs::read(&path).map_err(|error| format!("secret {id}: cannot read {path}: {error}"))?
        }
    };
    request.secrets.insert(id, SecretBytes::new(content));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_ignore_file_is_not_an_empty_one() {
        let context = tempfile::tempdir().unwrap();
        let read = || read_ignore(context.path(), &context.path().join("Dockerfile"));
        assert_eq!(read().unwrap(), "");
        fs::create_dir(context.path().join(".dockerignore")).unwrap();
        assert!(read().is_err());
    }
}
