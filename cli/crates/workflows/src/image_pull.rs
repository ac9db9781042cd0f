//! Pulls one image through the node, for `pull`, `up`, `run` and builds.

use std::collections::BTreeMap;

use wharfie_api_types::docker::progress::ProgressMessage;
use wharfie_client::{ApiError, Client, credentials, url};
use wharfie_output as output;

use crate::progress::{EventStatus, ProgressEvent};

/// The error of a pull.
#[derive(Debug, thiserror::Error)]
pub enum PullError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("{0}")]
    Refused(String),
}

/// Pulls one image, and reports the progress.
pub async fn pull(
    client: &Client,
    image: &str,
    platform: Option<&str>,
    report: &dyn Fn(ProgressEvent),
) -> Result<(), PullError> {
    report(event(image, "Pulling", EventStatus::Working, String::new()));
    let (repository, tag) = match image.split_once('@') {
        Some((repository, digest)) => (repository.to_owned(), digest.to_owned()),
        None => repository_and_tag(image),
    };
    let mut query = vec![("fromImage", repository.as_str()), ("tag", tag.as_str())];
    query.extend(platform.map(|platform| ("platform", platform)));
    let path = url("/images/create", &query);
    let headers = [("X-Registry-Auth", credentials::for_image(image))];
    let mut lines = client
        .post_lines::<ProgressMessage>(&path, &headers, None)
        .await?;
    let mut layers: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    while let Some(line) = lines.next().await? {
        if !line.error.is_empty() {
            return Err(PullError::Refused(line.error));
        }
        if line.status == "Downloading" && line.total_bytes() > 0 {
            let progress = (line.current_bytes(), line.total_bytes());
            layers.insert(line.id, progress);
        }
        let (current, total) = layers
            .values()
            .fold((0, 0), |sum, layer| (sum.0 + layer.0, sum.1 + layer.1));
        if total > 0 {
            let details = format!(
                "{} / {}",
                output::decimal_size(current),
                output::decimal_size(total)
            );
            report(ProgressEvent {
                bytes: Some((current, total)),
                ..event(image, "Pulling", EventStatus::Working, details)
            });
        }
    }
    Ok(())
}

pub fn event(
    image: &str,
    text: &'static str,
    status: EventStatus,
    details: String,
) -> ProgressEvent {
    ProgressEvent {
        id: format!("Image {image}"),
        text,
        status,
        details,
        bytes: None,
    }
}

/// Splits `nginx:1.27` into `nginx` and `1.27`; the default tag is `latest`.
pub fn repository_and_tag(reference: &str) -> (String, String) {
    let name = reference
        .split_once('@')
        .map_or(reference, |(name, _)| name);
    match name.rsplit_once(':') {
        // If a slash follows, the colon introduced a registry's port rather than a tag.
        Some((repository, tag)) if !tag.contains('/') => (repository.to_owned(), tag.to_owned()),
        _ => (name.to_owned(), "latest".to_owned()),
    }
}
