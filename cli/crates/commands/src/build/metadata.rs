//! `--metadata-file`: writes the machine-readable result of a build, using BuildKit's keys.
//!
//! Source: docs.docker.com, `docker buildx build`, "--metadata-file".

use std::path::Path;

use serde_json::json;
use wharfie_api_types::x::build::ManifestDescriptor;
use wharfie_image::Reference;

use super::Built;
use crate::error::CliError;

/// Writes the file. `pushed` is the manifest in the registry, if the image was pushed.
pub(crate) fn write(
    path: &Path,
    built: &Built,
    pushed: Option<ManifestDescriptor>,
) -> Result<(), CliError> {
    let manifest = pushed.as_ref().unwrap_or(&built.manifest);
    let mut metadata = json!({
        "containerimage.config.digest": built.id,
        "containerimage.descriptor": manifest,
        "containerimage.digest": manifest.digest,
    });
    let names = built.names.iter().filter_map(|name| name.parse().ok());
    let names: Vec<String> = names.map(|name: Reference| name.canonical()).collect();
    if !names.is_empty() {
        metadata["image.name"] = json!(names.join(","));
    }
    std::fs::write(path, format!("{metadata:#}\n"))
        .map_err(|error| CliError::new(format!("cannot write {}: {error}", path.display())))
}
