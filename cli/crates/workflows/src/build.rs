//! Builds images on the node, and shows the progress.
//!
//! ```text
//! `image build PATH`, `build SERVICE…`, `up --build` ─► BuildRequest ─► node ─► BuildEvents ─► [`progress`]
//! ```

pub mod bake;
pub mod call;
mod context;
pub mod destination;
pub mod metadata;
mod named_context;
mod order;
pub mod progress;
mod request;
pub mod services;
mod ssh;

use wharfie_api_types::x::build::{BuildEvent, ManifestDescriptor};
use wharfie_build_input::BuildRequest;
use wharfie_client::{Body, Client, JsonLines, body_of, credentials};
use wharfie_output as output;

use crate::docker_config;
use crate::error::CliError;
pub use context::SentContexts;
use progress::BuildProgress;
pub(crate) use request::service_request;
pub use request::{
    add_caches, add_secret, apply_arguments, fetch_context, fetched_dockerfile, read_dockerfile,
    read_ignore, receive_context,
};
pub use ssh::add_ssh;

/// As in buildx, this variable is implicitly passed as a build argument.
const SOURCE_DATE_EPOCH: &str = "SOURCE_DATE_EPOCH";

/// An image that was built.
#[derive(Clone, Debug)]
pub struct Built {
    /// `sha256:…`
    pub id: String,
    pub names: Vec<String>,
    pub manifest: ManifestDescriptor,
    /// Image IDs for all platforms.
    pub images: Vec<String>,
    /// For the image of a service: a digest of all that it was built from.
    pub inputs: Option<String>,
}

/// Builds one image. `name` identifies it in the progress output of multiple builds, and is empty
/// for a single build.
pub async fn build(
    client: &Client,
    name: &str,
    request: &BuildRequest,
    contexts: &SentContexts,
    progress: &BuildProgress,
) -> Result<Built, CliError> {
    let mut request = request.clone();
    let _fetched = named_context::resolve(client, &mut request).await?;
    let request = &mut contexts.send(client, request).await?;
    if let Ok(epoch) = std::env::var(SOURCE_DATE_EPOCH) {
        request
            .args
            .entry(SOURCE_DATE_EPOCH.to_owned())
            .or_insert(epoch);
    }
    for (name, value) in docker_config::settings().proxy_variables(client.endpoint()) {
        request.args.entry(name).or_insert(value);
    }
    let text = serde_json::to_vec(request)
        .map_err(|error| CliError::new(format!("cannot encode the request: {error}")))?;
    let mut headers = vec![("content-type", "application/json".to_owned())];
    let names = wharfie_build_input::remote_names(request);
    let logins = credentials::for_images(names.iter().map(String::as_str));
    headers.extend(logins.map(|logins| ("x-registry-config", logins)));
    let body: Body = body_of(std::io::Cursor::new(text));
    let mut events: JsonLines<BuildEvent> =
        client.post_lines("/x/build", &headers, Some(body)).await?;
    let mut built = None;
    while let Some(event) = events.next().await? {
        match event {
            BuildEvent::Built {
                id,
                names,
                manifest,
                images,
                inputs,
            } => {
                progress.built(name, &id, &names);
                built = Some(Built {
                    id,
                    names,
                    manifest,
                    images,
                    inputs,
                });
            }
            BuildEvent::Error {
                message, detail, ..
            } => {
                progress.finish();
                if !detail.is_empty() {
                    output::note(detail);
                }
                return Err(CliError::new(format!("failed to solve: {message}")));
            }
            event => progress.show(name, event),
        }
    }
    built.ok_or_else(|| CliError::new("the node ended the build without a result"))
}
