//! A client's build request and its options.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wharfie_dockerfile::Dockerfile;
use wharfie_dockerfile::ignore::Patterns;
use wharfie_dockerfile::plan::{BuildOptions, BuildPlatform, NamedContext, NetworkKind};
use wharfie_dockerfile::subrequest::{Answer, Subrequest, base_images, source_urls};
use wharfie_image::annotations::Annotations;
use wharfie_image::{Credentials, Image, Platform};
use wharfie_model::container::{HostAddress, Resources, Ulimit};
use wharfie_model::content::SecretBytes;
use wharfie_model::image::BuildOrigin;
use wharfie_model::scope::StackScope;
use wharfie_syntax::diagnostic::Color;
use wharfie_syntax::source_url::SourceUrl;

use crate::attestation::AttestationOptions;
use crate::cache_option::{CacheStore, CacheTarget};
use crate::error::InvalidRequest;
use crate::fetch::SourceCredentials;

/// A build of one image.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BuildRequest {
    /// A directory of this host.
    pub context: PathBuf,
    /// The path of the Dockerfile, for messages.
    pub dockerfile: PathBuf,
    /// Contents of the Dockerfile.
    pub text: String,
    /// Contents of the `.dockerignore` file.
    pub ignore: String,
    pub tags: Vec<String>,
    /// The stack for whose service the image is built.
    pub stack: Option<String>,
    pub origin: BuildOrigin,
    pub target: Option<String>,
    pub args: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// Target platforms as `os/architecture`; defaults to this host's. Several platforms produce an
    /// image index.
    pub platforms: Vec<String>,
    /// Directories (absolute), and images after `docker-image://`.
    pub contexts: BTreeMap<String, String>,
    pub secrets: BTreeMap<String, SecretBytes>,
    /// Sockets of SSH agents on this host, by id.
    pub ssh: BTreeMap<String, PathBuf>,
    /// Bytes.
    pub shm_size: Option<u64>,
    pub ulimits: BTreeMap<String, Ulimit>,
    /// Memory and CPU limits for each step.
    pub limits: Resources,
    /// The cgroup or systemd slice that the steps run in.
    pub cgroup_parent: Option<String>,
    /// `none` or `host` for all steps.
    pub network: Option<String>,
    /// `network.host`, `security.insecure`
    pub allowed: Vec<String>,
    pub no_cache: bool,
    /// Stages that are built without the cache.
    pub no_cache_filter: Vec<String>,
    /// Whether to check the registries for all base images.
    pub pull: bool,
    /// Base images that the client has just built, as the Dockerfile names them. `pull` does not apply to them.
    pub fresh_bases: BTreeSet<String>,
    /// Additional lines of `/etc/hosts`.
    pub hosts: Vec<(String, HostAddress)>,
    /// Caches to import the results of other builds from.
    pub cache_from: Vec<CacheStore>,
    /// Caches to export this build's results to.
    pub cache_to: Vec<CacheTarget>,
    /// Documents about the image, stored alongside it in its index.
    pub attestations: AttestationOptions,
    #[cfg_attr(
        feature = "schema",
        schemars(with = "BTreeMap<String, BTreeMap<String, String>>")
    )]
    pub annotations: Annotations,
    /// Results of other builds that substitute for base image names, with one image per platform.
    #[serde(skip)]
    pub built_bases: BTreeMap<String, Vec<Arc<Image>>>,
    /// The user's credentials, keyed by registry. They are sent with the request, but not in its
    /// body.
    #[serde(skip)]
    pub logins: BTreeMap<String, Credentials>,
    /// Set by the node if the client is limited to one stack.
    #[serde(skip)]
    pub confinement: Option<Confinement>,
}

/// A scope's build that a manager has admitted, for the node that runs it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DelegatedBuild {
    pub request: BuildRequest,
    pub confinement: Confinement,
    /// The base images to pull from the manager: for each name, the image IDs by platform.
    pub images: BTreeMap<String, BTreeMap<String, String>>,
    /// The client's `X-Registry-Config`.
    pub registry_auth: Option<String>,
}

/// What a build may use, if its client is not an administrator.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Confinement {
    /// Builds share cached steps and cache mounts only within its stack.
    pub scope: StackScope,
    /// The image that each base in the Dockerfile stands for.
    pub bases: BTreeMap<String, String>,
    /// The URLs that `ADD` may fetch, with their credentials.
    pub urls: BTreeSet<String>,
}

impl BuildRequest {
    /// Returns whether the user wants steps to run again although the cache has them.
    pub fn is_uncached(&self) -> bool {
        self.no_cache || !self.no_cache_filter.is_empty()
    }

    /// Returns the hostname for steps, if the user set one.
    pub fn hostname(&self) -> Option<&str> {
        self.args
            .get("BUILDKIT_SANDBOX_HOSTNAME")
            .map(String::as_str)
    }

    /// Returns the options that change what each `RUN` sees, for its cache key. The addresses that
    /// hostnames map to are not included.
    pub fn run_settings(&self) -> Vec<String> {
        let hosts = self.hosts.iter().map(|(name, _)| format!("host {name}"));
        let ulimits = (self.ulimits.iter())
            .map(|(name, limit)| format!("ulimit {name} {} {}", limit.soft, limit.hard));
        (hosts.chain(ulimits))
            .chain(self.hostname().map(|name| format!("hostname {name}")))
            .chain(self.shm_size.map(|bytes| format!("shm {bytes}")))
            .collect()
    }

    /// Returns the credentials for `ADD` and context URLs.
    pub fn source_credentials(&self) -> SourceCredentials {
        SourceCredentials {
            secrets: self.secrets.clone(),
            ssh_agent: self.ssh.get(SourceCredentials::SSH_AGENT_ID).cloned(),
            scope: self.confinement.as_ref().map(|it| it.scope.clone()),
        }
    }

    /// Returns the URLs that `ADD` will fetch.
    pub fn source_urls(&self) -> Vec<SourceUrl> {
        let file = Dockerfile::parse(self.dockerfile.clone(), &self.text);
        // The build reports invalid options.
        source_urls(&file, &self.options().unwrap_or_default())
    }

    /// Returns whether the build requests `type=inline`, either directly or through the legacy
    /// build argument.
    pub fn has_inline_cache(&self) -> bool {
        let argument = self.args.get("BUILDKIT_INLINE_CACHE");
        self.cache_to.iter().any(|target| target.store.is_none())
            || argument.is_some_and(|value| matches!(value.as_str(), "1" | "true"))
    }

    /// Returns the options for planning the Dockerfile, for the first platform.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidRequest`] if the platform, the network or an ignore pattern is invalid.
    pub fn options(&self) -> Result<BuildOptions, InvalidRequest> {
        let short = |platform: &Platform| {
            let platform = platform.short();
            BuildPlatform {
                os: platform.os,
                architecture: platform.architecture,
                variant: platform.variant.unwrap_or_default(),
            }
        };
        let own = short(&Platform::host());
        let context = |(name, value): (&String, &String)| {
            let context = match value.strip_prefix("docker-image://") {
                Some(image) => NamedContext::Image(image.to_owned()),
                None => NamedContext::Directory,
            };
            (name.clone(), context)
        };
        Ok(BuildOptions {
            target: self.target.clone(),
            args: self.args.clone(),
            platform: match self.platforms.first().map(String::as_str) {
                None | Some("" | "local") => own.clone(),
                Some(platform) => {
                    let platform = platform.parse::<Platform>();
                    short(&platform.map_err(InvalidRequest::Platform)?)
                }
            },
            build_platform: own,
            labels: self.labels.clone(),
            ignored: Patterns::parse(&self.ignore).map_err(InvalidRequest::IgnorePattern)?,
            contexts: self.contexts.iter().map(context).collect(),
            network: match self.network.as_deref() {
                None | Some("" | "default" | "bridge") => NetworkKind::Default,
                Some("none") => NetworkKind::None,
                Some("host") => NetworkKind::Host,
                Some(other) => {
                    return Err(InvalidRequest::Network(other.to_owned()));
                }
            },
        })
    }

    /// Splits the request into one request per platform.
    pub fn by_platform(&self) -> Vec<Self> {
        if self.platforms.len() < 2 {
            return vec![self.clone()];
        }
        let of_platform = |platform: &String| Self {
            platforms: vec![platform.clone()],
            ..self.clone()
        };
        self.platforms.iter().map(of_platform).collect()
    }
}

/// Answers a question about the Dockerfile of a build, without building it.
///
/// # Errors
///
/// [`InvalidRequest`] if the Dockerfile or an option is invalid.
pub fn answer(
    request: &BuildRequest,
    question: Subrequest,
    color: Color,
) -> Result<Answer, InvalidRequest> {
    let file = Dockerfile::parse(request.dockerfile.clone(), &request.text);
    let answered = question.answer(&file, &request.options()?, color);
    answered.map_err(|problems| InvalidRequest::dockerfile(&file, &problems))
}

/// Returns the images that a build takes files from, as named in the Dockerfile or in a named
/// context.
pub fn base_names(request: &BuildRequest) -> BTreeSet<String> {
    let file = Dockerfile::parse(request.dockerfile.clone(), &request.text);
    // The build reports an invalid option.
    base_images(&file, &request.options().unwrap_or_default())
}

/// Returns the images and caches that a build may request from registries.
pub fn remote_names(request: &BuildRequest) -> BTreeSet<String> {
    let targets = request
        .cache_to
        .iter()
        .filter_map(|target| target.store.as_ref());
    let caches = request.cache_from.iter().chain(targets);
    let caches = caches.filter_map(|store| match store {
        CacheStore::Registry(name) => Some(name.clone()),
        CacheStore::Directory { .. } => None,
    });
    caches.chain(base_names(request)).collect()
}
