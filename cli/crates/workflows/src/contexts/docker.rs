//! Reads the contexts of the Docker CLI, and never changes them.
//!
//! ```text
//! ~/.docker/contexts/meta/ID/meta.json                   ID is the SHA-256 of the name
//! ~/.docker/contexts/tls/ID/docker/{ca,cert,key}.pem
//! ```
//!
//! Source: docker/cli `cli/context/store`.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use serde::Deserialize;
use wharfie_model::sha256::Sha256;

use super::{Definition, Entry, TlsPaths, is_absent};
use crate::error::CliError;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Meta {
    name: String,
    metadata: Option<Metadata>,
    endpoints: Option<Endpoints>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Metadata {
    description: Option<String>,
}

#[derive(Deserialize)]
struct Endpoints {
    docker: Option<Engine>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Engine {
    #[serde(rename = "Host")]
    host: Option<String>,
    #[serde(rename = "SkipTLSVerify")]
    skips_verification: bool,
}

/// Returns the context with this name in Docker's configuration directory.
pub(super) fn find(config: &Path, name: &str) -> Result<Option<Entry>, CliError> {
    let digest = Sha256::digest(name);
    let id: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    read(config, Path::new(&id))
}

/// Returns all contexts in Docker's configuration directory.
pub(super) fn list(config: &Path) -> Result<Vec<Entry>, CliError> {
    let directory = config.join("contexts/meta");
    let failed = || format!("cannot read {}", directory.display());
    let children = match fs::read_dir(&directory) {
        Err(error) if is_absent(&directory, &error) => return Ok(Vec::new()),
        children => children.with_context(failed)?,
    };
    let mut entries = Vec::new();
    for child in children {
        let id = child.with_context(failed)?.file_name();
        entries.extend(read(config, Path::new(&id))?);
    }
    Ok(entries)
}

fn read(config: &Path, id: &Path) -> Result<Option<Entry>, CliError> {
    let path = config.join("contexts/meta").join(id).join("meta.json");
    let failed = || format!("cannot read the Docker context in {}", path.display());
    let bytes = match fs::read(&path) {
        Err(error) if is_absent(&path, &error) => return Ok(None),
        bytes => bytes.with_context(failed)?,
    };
    let meta: Meta = serde_json::from_slice(&bytes).with_context(failed)?;
    let engine = meta.endpoints.and_then(|it| it.docker).unwrap_or_default();
    let material = std::path::absolute(config.join("contexts/tls").join(id).join("docker"))?;
    // All three are named, so that none comes from `~/.docker`, which belongs to another host.
    let tls = material.is_dir().then(|| TlsPaths {
        ca: Some(material.join("ca.pem")),
        cert: Some(material.join("cert.pem")),
        key: Some(material.join("key.pem")),
    });
    let description = meta.metadata.and_then(|it| it.description);
    Ok(Some(Entry {
        name: meta.name,
        definition: Definition {
            description: description.unwrap_or_default(),
            hosts: engine.host.into_iter().collect(),
            tls,
        },
        path,
        is_of_docker: true,
        defect: (engine.skips_verification).then_some("wharfie does not support skip-tls-verify"),
    }))
}
