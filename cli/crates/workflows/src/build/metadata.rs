//! `--metadata-file`: writes the machine-readable result of a build, using BuildKit's keys.
//!
//! Source: docs.docker.com, `docker buildx build`, "--metadata-file".

use std::path::Path;

use serde::Serialize;
use wharfie_api_types::x::build::ManifestDescriptor;
use wharfie_image::Reference;
use wharfie_model::sorted_json;

use super::Built;
use crate::error::CliError;

#[derive(Serialize)]
struct Metadata<'a> {
    #[serde(rename = "containerimage.config.digest")]
    config_digest: &'a str,
    #[serde(rename = "containerimage.descriptor")]
    descriptor: &'a ManifestDescriptor,
    #[serde(rename = "containerimage.digest")]
    digest: &'a str,
    #[serde(rename = "image.name", skip_serializing_if = "String::is_empty")]
    names: String,
}

/// Writes the file. `pushed` is the manifest in the registry, if the image was pushed.
pub fn write(
    path: &Path,
    built: &Built,
    pushed: Option<ManifestDescriptor>,
) -> Result<(), CliError> {
    let manifest = pushed.as_ref().unwrap_or(&built.manifest);
    let names = built.names.iter().filter_map(|name| name.parse().ok());
    let names: Vec<String> = names.map(|name: Reference| name.canonical()).collect();
    let metadata = sorted_json::to_value(&Metadata {
        config_digest: &built.id,
        descriptor: manifest,
        digest: &manifest.digest,
        names: names.join(","),
    });
    std::fs::write(path, format!("{metadata:#}\n"))
        .map_err(|error| CliError::new(format!("cannot write {}: {error}", path.display())))
}
