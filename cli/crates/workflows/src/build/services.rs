//! Builds service images in dependency order, base images first.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use futures::future::try_join_all;
use serde::de::IgnoredAny;
use wharfie_api_types::x::node::NodeView;
use wharfie_build_input::{BuildRequest, TemporaryContext};
use wharfie_client::{Client, escape};
use wharfie_compose::{Dockerfile, Project, ServiceBuild};
use wharfie_image::Platform;
use wharfie_model::container::Resources;

use super::order::built_bases;
use super::progress::BuildProgress;
use super::{Built, SentContexts, add_ssh, build, fetch_context, service_request};
use crate::args::ProgressMode;
use crate::deploy;
use crate::error::CliError;
use crate::image_pull;
use crate::project::Context;

/// Builds all of `builds`, applying `limits` to each step.
pub async fn build_services(
    context: &Context,
    client: &Client,
    builds: &BTreeMap<String, ServiceBuild>,
    limits: &Resources,
    progress: &BuildProgress,
) -> Result<BTreeMap<String, Built>, CliError> {
    let mut requests = BTreeMap::new();
    let mut fetched = Vec::new();
    let commit = context.known_commit();
    for (service, build) in builds {
        let failed = |error: CliError| error.context(format!("cannot build service {service}"));
        let build = with_secret_outputs(context, build).map_err(failed)?;
        let prepared = fetched_request(context, &build).await;
        let (mut request, files) = prepared.map_err(failed)?;
        request.limits = limits.clone();
        request.stack = context.known_stack().map(str::to_owned);
        request.origin.commit.clone_from(&commit);
        fetched.extend(files);
        requests.insert(service.as_str(), request);
    }
    let bases: BTreeMap<&str, _> = (requests.iter())
        .map(|(service, request)| (*service, built_bases(request, &requests)))
        .collect();
    for (request, bases) in requests.values_mut().zip(bases.values()) {
        request.fresh_bases = bases.iter().map(|(name, _)| name.clone()).collect();
    }
    let contexts = &SentContexts::default();
    let mut done: BTreeMap<String, Built> = BTreeMap::new();
    while done.len() < requests.len() {
        let is_ready = |service: &str| {
            let declared = (builds.get(service).into_iter())
                .flat_map(|build| build.depends_on.iter().map(String::as_str));
            let used = bases.get(service).into_iter().flatten();
            let mut needed = declared.chain(used.map(|(_, other)| *other));
            needed.all(|other| done.contains_key(other) || !requests.contains_key(other))
        };
        let ready: Vec<_> = requests
            .iter()
            .filter(|(service, _)| !done.contains_key(**service) && is_ready(service))
            .collect();
        if ready.is_empty() {
            let left: BTreeSet<&str> = requests
                .keys()
                .copied()
                .filter(|service| !done.contains_key(*service))
                .collect();
            let left = Vec::from_iter(left).join(", ");
            return Err(CliError::new(format!(
                "the images of {left} depend on each other"
            )));
        }
        let is_single = requests.len() == 1;
        let running = ready.into_iter().map(|(service, request)| async move {
            let name = if is_single { "" } else { *service };
            let built = build(client, name, request, contexts, progress).await;
            let built = built.map_err(|error| {
                if is_single {
                    error
                } else {
                    error.context(format!("service {service}"))
                }
            })?;
            Ok::<_, CliError>(((*service).to_owned(), built))
        });
        done.extend(try_join_all(running).await?);
    }
    progress.finish();
    Ok(done)
}

/// Returns the build request for a service's image, and the temporary context that must outlive the
/// build.
pub async fn fetched_request(
    context: &Context,
    build: &ServiceBuild,
) -> Result<(BuildRequest, Option<TemporaryContext>), CliError> {
    for path in local_inputs(build) {
        context.check_confined(&path)?;
    }
    let files = match &build.remote_context {
        Some(url) => {
            let mut options = BuildRequest {
                args: build.args.clone(),
                // One of them may be the token for the repository.
                secrets: with_secret_outputs(context, build)?.secrets,
                ..BuildRequest::default()
            };
            for ssh in &build.ssh {
                add_ssh(&mut options, ssh).map_err(CliError::new)?;
            }
            Some(fetch_context(url, &options).await?)
        }
        None => None,
    };
    let request = service_request(build, files.as_ref()).map_err(|error| {
        if files.is_none() && context.is_of_artifact(&build.context) {
            return not_published(&build.image);
        }
        error
    })?;
    Ok((request, files))
}

/// Returns the build with the secrets that come from commands.
fn with_secret_outputs(context: &Context, build: &ServiceBuild) -> Result<ServiceBuild, CliError> {
    let mut complete = build.clone();
    for (id, command) in &build.secret_commands {
        let output = context.secret_commands.output(command)?;
        complete.secrets.insert(id.clone(), output);
    }
    Ok(complete)
}

/// Returns the local paths that a build opens. A build does not follow symlinks inside a context.
fn local_inputs(build: &ServiceBuild) -> Vec<PathBuf> {
    let mut paths = vec![build.context.clone(), build.context.join(".dockerignore")];
    if let Dockerfile::File(path) = &build.dockerfile {
        paths.extend([path.clone(), path.with_added_extension("dockerignore")]);
    }
    paths.extend(build.contexts.values().map(PathBuf::from));
    paths
}

fn not_published(image: &str) -> CliError {
    CliError::new(format!(
        "{image} cannot be built: the project came from a registry, without the files to build it"
    ))
    .hint(format!(
        "The image itself is required, but is missing. Run `wharfie image pull {image}` to see why."
    ))
}

/// Policy for which images a command builds before it starts containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildPolicy {
    /// Images that exist neither on the node nor in their registry, and images with
    /// `pull_policy: build`.
    Missing,
    /// `--build`
    Always,
    /// `--no-build`
    Never,
}

impl BuildPolicy {
    pub fn of_flags(build: bool, no_build: bool) -> Self {
        match (build, no_build) {
            (true, _) => Self::Always,
            (false, true) => Self::Never,
            (false, false) => Self::Missing,
        }
    }
}

/// Returns the services whose images a command would build.
pub async fn unbuilt(
    context: &Context,
    client: Option<&Client>,
    project: &Project,
    policy: BuildPolicy,
) -> Result<Vec<String>, CliError> {
    let mut services = Vec::new();
    for (service, build) in &project.builds {
        let is_built = match policy {
            BuildPolicy::Never => false,
            BuildPolicy::Always => true,
            BuildPolicy::Missing if build.always => true,
            BuildPolicy::Missing if stack_has(context, build) => false,
            BuildPolicy::Missing => match client {
                Some(client) => !is_here(client, &build.image).await?,
                None => true,
            },
        };
        if is_built {
            services.push(service.clone());
        }
    }
    Ok(services)
}

/// Returns a build's `platforms` that a cluster with several architectures needs. Otherwise, as in Docker
/// Compose, the list is empty: the containers need the image for one platform only.
async fn platforms_of_nodes(
    client: &Client,
    build: &ServiceBuild,
) -> Result<Vec<String>, CliError> {
    if build.platforms.is_empty() || build.platform.is_some() {
        return Ok(Vec::new());
    }
    let nodes: Vec<NodeView> = client.get("/x/nodes").await?;
    let architectures = BTreeSet::from_iter(nodes.iter().map(|node| node.architecture.as_str()));
    let is_needed = |text: &&String| {
        let platform = text.parse::<Platform>();
        architectures.len() > 1
            && platform.is_ok_and(|it| architectures.contains(it.architecture.as_str()))
    };
    Ok(build.platforms.iter().filter(is_needed).cloned().collect())
}

/// What a command has built.
#[derive(Clone, Debug, Default)]
pub struct Builds {
    pub services: Vec<String>,
    /// As in [`Built::inputs`], by service.
    pub inputs: BTreeMap<String, String>,
    /// The end of the output.
    pub log: String,
}

/// Builds the images that a project needs before its containers start.
pub async fn build_for(
    context: &Context,
    client: &Client,
    project: &Project,
    policy: BuildPolicy,
    quiet: bool,
) -> Result<Builds, CliError> {
    let mut wanted: BTreeMap<String, ServiceBuild> = BTreeMap::new();
    let mut candidates: Vec<&String> = project.builds.keys().collect();
    while let Some(service) = candidates.pop() {
        let mut builds = [&project.builds, &project.base_builds].into_iter();
        let Some(build) = builds.find_map(|builds| builds.get(service)) else {
            continue;
        };
        let is_wanted = match policy {
            _ if wanted.contains_key(service) => false,
            BuildPolicy::Never => false,
            BuildPolicy::Always => true,
            BuildPolicy::Missing => {
                build.always || !stack_has(context, build) && !exists(client, build).await?
            }
        };
        if is_wanted {
            let depends_on = &build.depends_on;
            let build = ServiceBuild {
                platforms: platforms_of_nodes(client, build).await?,
                ..build.clone()
            };
            wanted.insert(service.clone(), build);
            candidates.extend(depends_on);
        }
    }
    if wanted.is_empty() {
        return Ok(Builds::default());
    }
    let mode = if quiet {
        ProgressMode::Quiet
    } else {
        context.global.progress
    };
    let progress = BuildProgress::new(mode, context.progress("Building"));
    let unlimited = Resources::default();
    let built = deploy::cancellable(build_services(
        context, client, &wanted, &unlimited, &progress,
    ))
    .await?;
    // If several builds share an image name, only the last build keeps it.
    let is_only = |service: &String| {
        let image = wanted.get(service).map(|it| &it.image);
        wanted
            .values()
            .filter(|it| Some(&it.image) == image)
            .count()
            == 1
    };
    let inputs = built.into_iter().filter(|(service, _)| is_only(service));
    Ok(Builds {
        inputs: (inputs.filter_map(|(service, it)| Some((service, it.inputs?)))).collect(),
        services: wanted.into_keys().collect(),
        log: progress.log(),
    })
}

/// Returns whether the stack has a build of this image, whoever has made it. Its key may also name a platform.
fn stack_has(context: &Context, build: &ServiceBuild) -> bool {
    let mut keys = context
        .preflight()
        .into_iter()
        .flat_map(|it| &it.built_images);
    keys.any(|key| key.split(' ').next() == Some(&build.image))
}

/// Returns whether the node has the image.
pub async fn is_here(client: &Client, image: &str) -> Result<bool, CliError> {
    let name: Vec<String> = image.split('/').map(escape).collect();
    let path = format!("/images/{}/json", name.join("/"));
    let image = client.get_optional::<IgnoredAny>(&path).await?;
    Ok(image.is_some())
}

/// Returns whether the node has the image or was able to pull it.
async fn exists(client: &Client, build: &ServiceBuild) -> Result<bool, CliError> {
    if is_here(client, &build.image).await? {
        return Ok(true);
    }
    // As in Docker Compose, a failed pull only means that the image must be built.
    Ok(build.is_named
        && image_pull::pull(client, &build.image, None, &|_| {})
            .await
            .is_ok())
}
