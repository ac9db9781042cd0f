//! Lists names for shell completion: services from the Compose file, everything else from the node.
//! Never starts a node or fetches a file, and gives up after [`NODE_TIMEOUT`] because the user is
//! waiting.

use std::path::PathBuf;
use std::time::Duration;

use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_api_types::docker::image::ImageSummary;
use wharfie_api_types::docker::network::NetworkInspect;
use wharfie_api_types::docker::secret::SecretInspect;
use wharfie_api_types::docker::volume::VolumeList;
use wharfie_api_types::x::node::NodeView;
use wharfie_api_types::x::stack::StackSummary;
use wharfie_client::{Client, Endpoint};
use wharfie_compose::Remote;

use super::expected::NameKind;
use crate::docker::list_containers;
use crate::project::Context;

const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the sorted names of a kind, or an empty list if they cannot be determined.
pub(super) async fn list(context: &Context, kind: NameKind) -> Vec<String> {
    if kind == NameKind::Service
        && let Some(services) = services_of_file(context)
    {
        return services;
    }
    let client = match context.endpoint() {
        // ssh(1) may prompt for a password.
        Ok(Endpoint::Ssh(_)) | Err(_) => return Vec::new(),
        Ok(endpoint) => context.connect(endpoint),
    };
    let asked = async {
        match kind {
            NameKind::Service => services_of_project(&client, context).await,
            _ => names_of_node(&client, kind).await,
        }
    };
    let names = tokio::time::timeout(NODE_TIMEOUT, asked).await;
    let mut names = names.ok().flatten().unwrap_or_default();
    names.sort();
    names.dedup();
    names
}

/// Returns the services in the Compose file, or `None` if there is no local Compose file.
fn services_of_file(context: &Context) -> Option<Vec<String>> {
    let files = &context.global.files;
    let is_local = |file: &PathBuf| {
        let text = file.to_str();
        text != Some("-") && text.is_none_or(|text| matches!(Remote::parse(text), Ok(None)))
    };
    if !files.iter().all(is_local) || files.is_empty() && context.global.project_name.is_some() {
        return None;
    }
    let project = context.load_names().ok()?;
    let mut services = project.services();
    services.extend(project.disabled.into_keys());
    Some(services.into_iter().collect())
}

/// Returns the services that have containers in the project given by `-p`.
async fn services_of_project(client: &Client, context: &Context) -> Option<Vec<String>> {
    let project = context.global.project_name.as_deref()?;
    let containers = list_containers(client, project).await.ok()?;
    let services = containers.iter().map(ContainerSummary::service);
    Some(services.map(str::to_owned).collect())
}

async fn names_of_node(client: &Client, kind: NameKind) -> Option<Vec<String>> {
    let names = match kind {
        NameKind::Container => {
            let all: Vec<ContainerSummary> = client.get("/containers/json?all=1").await.ok()?;
            let names = all.iter().flat_map(|container| &container.names);
            // Container names begin with a slash.
            names
                .map(|name| name.trim_start_matches('/').to_owned())
                .collect()
        }
        NameKind::Image => {
            let all: Vec<ImageSummary> = client.get("/images/json").await.ok()?;
            all.into_iter().flat_map(|image| image.repo_tags).collect()
        }
        NameKind::Network => {
            let all: Vec<NetworkInspect> = client.get("/networks").await.ok()?;
            all.into_iter().map(|network| network.name).collect()
        }
        NameKind::Node => {
            let all: Vec<NodeView> = client.get("/x/nodes").await.ok()?;
            all.into_iter().map(|node| node.hostname).collect()
        }
        NameKind::Secret => {
            let all: Vec<SecretInspect> = client.get("/secrets").await.ok()?;
            all.into_iter().map(|secret| secret.spec.name).collect()
        }
        NameKind::Stack => {
            let all: Vec<StackSummary> = client.get("/x/stacks").await.ok()?;
            all.into_iter().map(|stack| stack.name).collect()
        }
        NameKind::Volume => {
            let all: VolumeList = client.get("/volumes").await.ok()?;
            all.volumes.into_iter().map(|volume| volume.name).collect()
        }
        NameKind::Service => return None,
    };
    Some(names)
}
