//! Fetches a Compose project that was published to a registry (`docker compose publish`).
//!
//! Its Compose files become a single multi-document `compose.yaml`. The files that those Compose
//! files extend, and env files, are stored next to it.
//!
//! Source: Docker Compose 2.40, `pkg/remote/oci.go` and `internal/oci`.

use std::fs;
use std::path::Path;

use wharfie_compose::{FetchError, Fetched};
use wharfie_image::artifact;
use wharfie_image::artifact::{Artifact, Part};
use wharfie_image::{Credentials, Reference, RegistryHosts};

use super::{StagingDirectory, error, io_error};

pub const PROJECT: &str = "application/vnd.docker.compose.project";
/// Config media type of projects that were published before registries supported artifact types.
pub const EMPTY_CONFIG: &str = "application/vnd.docker.compose.config.empty.v1+json";
pub const COMPOSE_FILE: &str = "application/vnd.docker.compose.file+yaml";
pub const ENV_FILE: &str = "application/vnd.docker.compose.envfile";

/// The annotation with the name of a Compose file.
pub const FILE_KEY: &str = "com.docker.compose.file";
/// The annotation that marks a file that other files extend.
const EXTENDS_KEY: &str = "com.docker.compose.extends";
pub const ENV_FILE_KEY: &str = "com.docker.compose.envfile";

pub const FILE_NAME: &str = "compose.yaml";

pub(super) async fn fetch(
    text: &str,
    cache: &Path,
    insecure_registries: &[String],
) -> Result<Fetched, FetchError> {
    let reference: Reference = text
        .parse()
        .map_err(|cause: wharfie_image::ReferenceError| error(cause.to_string()))?;
    let credentials = Credentials::from_docker_config(reference.registry())
        .map_err(|cause| error(cause.to_string()))?;
    let supported = [PROJECT, EMPTY_CONFIG];
    let registry_hosts = RegistryHosts::of_system(insecure_registries.iter().cloned());
    let project = artifact::fetch(&reference, credentials, &registry_hosts, &supported)
        .await
        .map_err(|cause| error(cause.to_string()))?;
    if !supported.contains(&project.kind.as_str()) {
        let kind = &project.kind;
        return Err(error(format!("it is not a Compose project, but {kind}")));
    }
    let root = cache.join(project.digest.hex());
    if !root.is_dir() {
        unpack(&project, &root)?;
    }
    Ok(Fetched {
        file: root.join(FILE_NAME),
        root,
    })
}

fn unpack(artifact: &Artifact, root: &Path) -> Result<(), FetchError> {
    let staging =
        StagingDirectory::new(root.to_owned()).map_err(|cause| io_error("create", root, &cause))?;
    let write = |name: &str, content: &[u8]| {
        let path = staging.path().join(name);
        fs::write(&path, content).map_err(|cause| io_error("write", &path, &cause))
    };
    for part in &artifact.parts {
        match part.media_type.as_str() {
            COMPOSE_FILE if part.annotations.contains_key(EXTENDS_KEY) => {
                write(name_of(part, FILE_KEY)?, &part.content)?;
            }
            ENV_FILE => write(name_of(part, ENV_FILE_KEY)?, &part.content)?,
            // Compose files are joined below; unknown parts are ignored.
            _ => {}
        }
    }
    write(FILE_NAME, &documents(artifact))?;
    staging
        .publish()
        .map_err(|cause| io_error("create", root, &cause))
}

/// Joins the Compose files in their order: later ones override earlier ones.
fn documents(artifact: &Artifact) -> Vec<u8> {
    let texts: Vec<&[u8]> = artifact
        .parts
        .iter()
        .filter(|part| {
            part.media_type == COMPOSE_FILE && !part.annotations.contains_key(EXTENDS_KEY)
        })
        .map(|part| part.content.as_slice())
        .collect();
    texts.join(b"\n---\n".as_slice())
}

/// Returns the file name of a part. The publisher chose the name, so it must not escape the
/// directory.
fn name_of<'a>(part: &'a Part, key: &str) -> Result<&'a str, FetchError> {
    let name = part.annotations.get(key).map_or("", String::as_str);
    let is_plain = !name.is_empty() && !name.contains('/') && name != "." && name != "..";
    if !is_plain || name == FILE_NAME {
        return Err(error(format!("invalid file name `{name}` in the artifact")));
    }
    Ok(name)
}
