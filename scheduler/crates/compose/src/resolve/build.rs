//! Resolves `build`: how service images are built.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use wharfie_model::container::{HostAddress, Ulimit};
use wharfie_model::content::SecretBytes;
use wharfie_model::stack::COMPOSE_VERSION;

use super::limits::ulimits;
use super::{Contents, Resolver, flag, size, text, text_map, texts};
use crate::document::Node;
use crate::remote::is_remote;
use crate::secret_command::SecretCommand;

/// The `build` section of a service. Paths are absolute.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServiceBuild {
    /// The name of the built image; `tags` holds additional names.
    pub image: String,
    pub tags: Vec<String>,
    /// True if the file names the image, so that a registry may have it.
    pub is_named: bool,
    /// `pull_policy: build`: the image is built even if it already exists.
    pub always: bool,
    /// The local build context. Empty for a remote context, in which case the Dockerfile path is
    /// relative to the remote context.
    pub context: PathBuf,
    /// The URL of a repository, an archive or a Dockerfile.
    pub remote_context: Option<String>,
    pub dockerfile: Dockerfile,
    pub args: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub target: Option<String>,
    /// The service's platform.
    pub platform: Option<String>,
    /// The platforms that `build` builds the image for.
    pub platforms: Vec<String>,
    pub network: Option<String>,
    /// Additional contexts: directories, and images prefixed with `docker-image://`.
    pub contexts: BTreeMap<String, String>,
    /// Services whose images must be built first.
    pub depends_on: BTreeSet<String>,
    /// Build secrets, keyed by the id that the Dockerfile uses.
    pub secrets: BTreeMap<String, SecretBytes>,
    /// The build secrets that come from commands, which run just before the build.
    pub secret_commands: BTreeMap<String, SecretCommand>,
    /// `default`, `ID=SOCKET`
    pub ssh: Vec<String>,
    pub extra_hosts: Vec<(String, HostAddress)>,
    pub shm_size: Option<u64>,
    pub ulimits: BTreeMap<String, Ulimit>,
    /// `network.host`, `security.insecure`
    pub entitlements: Vec<String>,
    pub no_cache: bool,
    /// Stages that are built without the cache.
    pub no_cache_filter: Vec<String>,
    pub pull: bool,
    /// Cache sources, in the format of the `docker buildx build` options.
    pub cache_from: Vec<String>,
    pub cache_to: Vec<String>,
    pub provenance: Option<String>,
    pub sbom: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Dockerfile {
    File(PathBuf),
    Inline(String),
}

impl Default for Dockerfile {
    fn default() -> Self {
        Self::File(PathBuf::from("Dockerfile"))
    }
}

impl Resolver<'_> {
    /// Resolves the builds of all services that have `build`.
    pub(super) fn builds(
        &mut self,
        secrets: &Contents,
        commands: &BTreeMap<String, SecretCommand>,
    ) -> BTreeMap<String, ServiceBuild> {
        let mut builds = BTreeMap::new();
        for (name, service) in self.section("services") {
            let Some(node) = service.get("build").filter(|build| !build.is_null()) else {
                continue;
            };
            if let Some(build) = self.build(name, service, node, secrets, commands) {
                builds.insert(name.to_owned(), build);
            }
        }
        builds
    }

    fn build(
        &mut self,
        name: &str,
        service: &Node,
        node: &Node,
        secrets: &Contents,
        commands: &BTreeMap<String, SecretCommand>,
    ) -> Option<ServiceBuild> {
        let context = text(node, "context")?;
        let remote_context = is_remote(&context).then(|| context.clone());
        let context = match remote_context {
            Some(_) => PathBuf::new(),
            None => PathBuf::from(context),
        };
        let dockerfile = match text(node, "dockerfile_inline") {
            Some(inline) => Dockerfile::Inline(inline),
            None => {
                let file = text(node, "dockerfile").unwrap_or_else(|| "Dockerfile".into());
                Dockerfile::File(context.join(file))
            }
        };
        let mut labels = text_map(node, "labels");
        for (key, value) in [
            ("project", self.context.name),
            ("service", name),
            ("version", COMPOSE_VERSION),
        ] {
            labels.insert(format!("com.docker.compose.{key}"), value.to_owned());
        }
        let contexts = text_map(node, "additional_contexts");
        let services = contexts
            .values()
            .filter_map(|context| context.strip_prefix("service:"));
        let mut entitlements = texts(node, "entitlements");
        if flag(node, "privileged") {
            entitlements.push("security.insecure".into());
        }
        let network = text(node, "network");
        if network.as_deref() == Some("host") {
            entitlements.push("network.host".into());
        }
        Some(ServiceBuild {
            image: self.image(name, service),
            tags: texts(node, "tags"),
            is_named: text(service, "image").is_some(),
            always: service.get_str("pull_policy") == Some("build"),
            context,
            remote_context,
            dockerfile,
            args: text_map(node, "args"),
            labels,
            target: text(node, "target"),
            platform: text(service, "platform"),
            platforms: texts(node, "platforms"),
            network,
            depends_on: services.map(str::to_owned).collect(),
            contexts,
            secrets: granted(node, |key| {
                secrets.get(key)?.content.clone().map(SecretBytes::new)
            }),
            secret_commands: granted(node, |key| commands.get(key).cloned()),
            ssh: texts(node, "ssh"),
            extra_hosts: self.extra_hosts(node),
            shm_size: size(node, "shm_size"),
            ulimits: ulimits(node),
            entitlements,
            no_cache: flag(node, "no_cache"),
            no_cache_filter: texts(node, "no_cache_filter"),
            pull: flag(node, "pull"),
            cache_from: texts(node, "cache_from"),
            cache_to: texts(node, "cache_to"),
            provenance: text(node, "provenance"),
            sbom: text(node, "sbom"),
        })
    }
}

/// Looks up the granted secrets, and returns them by the id that the Dockerfile uses. If a required
/// secret is missing, the build detects it.
fn granted<T>(node: &Node, look_up: impl Fn(&str) -> Option<T>) -> BTreeMap<String, T> {
    let grants = node.get("secrets").map(Node::items).unwrap_or_default();
    let entry = |grant: &Node| {
        let source = grant.get_str("source")?;
        let id = grant.get_str("target").unwrap_or(source);
        Some((id.to_owned(), look_up(source)?))
    };
    grants.iter().filter_map(entry).collect()
}
