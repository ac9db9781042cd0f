//! Converts a build's named contexts into the forms that a node accepts: directories and images.
//!
//! ```text
//! URL of a git repository or an archive  ─► a temporary directory
//! oci-layout://PATH[:TAG|@DIGEST]        ─► an image without a name in the node's store
//! ```

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tokio_util::io::SyncIoBridge;
use wharfie_api_types::docker::progress::ProgressMessage;
use wharfie_build_input::BuildRequest;
use wharfie_build_input::ContextOptions;
use wharfie_build_input::TemporaryContext;
use wharfie_client::{Client, body_of};
use wharfie_compose::is_remote;

use super::context::BUFFER_BYTES;
use super::request::fetch_with;
use crate::error::CliError;

const IMAGE: &str = "docker-image://";

/// Resolves URLs and OCI layouts. The returned value must outlive the build.
pub(super) async fn resolve(
    client: &Client,
    request: &mut BuildRequest,
) -> Result<Vec<TemporaryContext>, CliError> {
    let mut fetched = Vec::new();
    let options = ContextOptions {
        credentials: request.source_credentials(),
        keep_git_dir: false,
    };
    for (name, context) in &mut request.contexts {
        let failed = |error: CliError| error.context(format!("failed to get build context {name}"));
        if let Some(reference) = context.strip_prefix("oci-layout://") {
            let id = load_layout(client, reference).await.map_err(failed)?;
            *context = format!("{IMAGE}{id}");
        } else if is_remote(context) && !context.starts_with(IMAGE) {
            let files = fetch_with(context, &options).await.map_err(failed)?;
            *context = files.files().display().to_string();
            fetched.push(files);
        }
    }
    Ok(fetched)
}

/// Loads one image of a layout, and returns its id.
async fn load_layout(client: &Client, reference: &str) -> Result<String, CliError> {
    let (directory, wanted) = split_reference(reference);
    let path = directory.join("index.json");
    let unreadable = |error: io::Error| CliError::new(format!("{}: {error}", path.display()));
    let text = std::fs::read(&path).map_err(unreadable)?;
    let index: Value = serde_json::from_slice(&text).map_err(|error| unreadable(error.into()))?;
    let descriptor = select(&index, wanted).ok_or_else(|| {
        let wanted = wanted.unwrap_or("latest");
        CliError::new(format!("{} has no image {wanted}", directory.display()))
    })?;
    let index = json!({"schemaVersion": 2, "manifests": [descriptor]}).to_string();
    let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
    let packing =
        tokio::task::spawn_blocking(move || pack(&directory, &index, SyncIoBridge::new(writer)));
    let headers = [("Content-Type", "application/x-tar".to_owned())];
    let loading = client.post_lines("/images/load?quiet=1", &headers, Some(body_of(reader)));
    let mut lines = loading.await?;
    while let Some(ProgressMessage { stream, error, .. }) = lines.next().await? {
        if let Some(id) = stream.strip_prefix("Loaded image ID: ") {
            return Ok(id.trim().to_owned());
        }
        if !error.is_empty() {
            // An unreadable file truncates the archive, so report that as the cause.
            let cause = packing.await.ok().and_then(Result::err);
            let cause = cause.filter(|cause| cause.kind() != io::ErrorKind::BrokenPipe);
            return Err(CliError::new(
                cause.map_or(error, |cause| cause.to_string()),
            ));
        }
    }
    Err(CliError::new("the node did not load an image"))
}

/// Splits a reference into the directory and the tag or digest that follows it.
fn split_reference(reference: &str) -> (PathBuf, Option<&str>) {
    let name_at = reference.rfind('/').unwrap_or(0);
    let (parent, name) = reference.split_at(name_at);
    let (name, wanted) = match (name.split_once('@'), name.split_once(':')) {
        (Some((tagged, digest)), _) => (tagged.split(':').next().unwrap_or(tagged), Some(digest)),
        (None, Some((name, tag))) => (name, Some(tag)),
        (None, None) => (name, None),
    };
    (format!("{parent}{name}").into(), wanted)
}

/// Returns an image's descriptor, without its name. If no tag is given, selects the only image, or
/// else `latest`.
fn select(index: &Value, wanted: Option<&str>) -> Option<Value> {
    let all = index["manifests"].as_array()?;
    let mut descriptor = match (wanted, all.as_slice()) {
        (None, [only]) => only.clone(),
        _ => {
            let wanted = wanted.unwrap_or("latest");
            let is_wanted = |descriptor: &&Value| {
                let tag = &descriptor["annotations"]["org.opencontainers.image.ref.name"];
                descriptor["digest"] == wanted || tag == wanted
            };
            all.iter().find(is_wanted)?.clone()
        }
    };
    descriptor.as_object_mut()?.remove("annotations");
    Some(descriptor)
}

fn pack(directory: &Path, index: &str, writer: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(writer);
    let mut header = tar::Header::new_gnu();
    header.set_size(index.len() as u64);
    archive.append_data(&mut header, "index.json", index.as_bytes())?;
    archive.append_dir_all("blobs", directory.join("blobs"))?;
    archive.into_inner()?.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_reference_takes_a_tag_or_a_digest() {
        for (reference, directory, wanted) in [
            ("base", "base", None),
            ("./a:b/base:1", "./a:b/base", Some("1")),
            ("/base@sha256:ab", "/base", Some("sha256:ab")),
            ("base:1@sha256:ab", "base", Some("sha256:ab")),
        ] {
            assert_eq!(split_reference(reference), (directory.into(), wanted));
        }
    }
}
