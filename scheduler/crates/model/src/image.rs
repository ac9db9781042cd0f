//! The image that a service's image name was resolved to, and the registry of an image name.
//!
//! A pin records the image's platforms at deployment, and placement checks them: the scheduler performs no I/O, and
//! a node would find out only after the pull.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::commit::Commit;
use super::time::Timestamp;

/// The platforms for which an image exists, as `os/architecture[/variant]`, each with the ID of its image. The
/// ID is absent where only the registry knows it.
pub type Variants = BTreeMap<String, Option<String>>;

/// The exact image that all containers of one version of a service run, on every node and even if the
/// tag moves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ImagePin {
    /// The image's id, `sha256:…`: the digest of its configuration, which lists the digests of its
    /// layers. The same on every host of the platform for which the name was resolved.
    pub id: String,
    /// `sha256:…`, the registry's digest for all platforms. Absent if the image came from no registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The platforms for which the image exists. Empty if they are unknown.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variants: Variants,
    /// The paths of its `VOLUME` instructions.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes: BTreeSet<String>,
    /// As in [`BuildRecord::inputs`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inputs: Option<String>,
    /// The name under which nodes store the build of a token or a source. It must not take its name from anybody else's image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_as: Option<String>,
}

/// What a node knows about an image that was built for a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildRecord {
    pub stack: String,
    pub origin: BuildOrigin,
    /// A digest of the base images, the instructions and the files. Unlike the image's ID, it is the same whoever builds it, and
    /// wherever. `None` if an imported cache has spared the build from reading them.
    pub inputs: Option<String>,
    pub built_at: Timestamp,
    /// When these inputs were last built again without the cache, which a user does to get another result.
    pub renewed_at: Option<Timestamp>,
}

/// Who has built an image or wants to deploy one, and from which checkout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BuildOrigin {
    /// The person at a remote client, a token or a source. `None` on a node's own host. The node sets it.
    pub by: Option<String>,
    pub commit: Option<Commit>,
}

/// `by token ci from commit 3f0a5c2e91d4`
impl fmt::Display for BuildOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.by {
            Some(by) => write!(f, "by {by}")?,
            None => f.write_str("on a node")?,
        }
        (self.commit.iter()).try_for_each(|commit| write!(f, " from commit {commit}"))
    }
}

impl BuildRecord {
    /// Creates the record of a build that has just ended. `former` is the image that had its name before, with whether that is the
    /// same image.
    pub fn new(
        stack: String,
        origin: BuildOrigin,
        inputs: Option<String>,
        is_uncached: bool,
        former: Option<(&Self, bool)>,
        now: Timestamp,
    ) -> Self {
        let renewed_at = match former.filter(|(former, _)| former.inputs == inputs) {
            _ if is_uncached => Some(now),
            Some((former, true)) => former.renewed_at,
            // The cache was pruned.
            Some((_, false)) => Some(now),
            None => None,
        };
        Self {
            stack,
            origin,
            inputs,
            built_at: now,
            renewed_at,
        }
    }
}

/// The image that a name was last resolved to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolvedImage {
    pub pin: ImagePin,
    /// The time of the first deployment with this result. A node's own image takes precedence only if it is newer.
    pub since: Timestamp,
}

/// An image that has left its stack's history, in which a later image of its repository remains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetiredImage {
    /// The name by which it was deployed.
    pub name: String,
    pub id: String,
    pub at: Timestamp,
}

/// Returns the registry of an image name: the first component if it cannot be part of a path (it
/// contains a dot, a port or uppercase letters, or is `localhost`), otherwise Docker Hub,
/// `docker.io`.
pub fn registry_of(image: &str) -> &str {
    const HUB: &str = "docker.io";
    let is_registry = |first: &str| {
        first.contains(['.', ':']) || first == "localhost" || first.chars().any(char::is_uppercase)
    };
    match image.split_once('/') {
        Some(("index.docker.io", _)) => HUB,
        Some((first, _)) if is_registry(first) => first,
        Some(_) | None => HUB,
    }
}

/// Returns the key of a mounted image in a deployment's pins, where a service's own image is keyed
/// by the service name. Service names contain no slash.
pub fn mount_pin_key(service: &str, image: &str) -> String {
    format!("{service}/{image}")
}

impl ImagePin {
    /// Creates a pin for an image whose platforms are unknown.
    pub fn new(id: String, digest: Option<String>) -> Self {
        let variants = Variants::new();
        Self {
            id,
            digest,
            variants,
            volumes: BTreeSet::new(),
            inputs: None,
            stored_as: None,
        }
    }

    /// Returns the name under which nodes store the image, given its name in the definition.
    pub fn stored_name<'a>(&'a self, name: &'a str) -> &'a str {
        self.stored_as.as_deref().unwrap_or(name)
    }

    /// Returns whether both pins refer to the same image, possibly for different platforms.
    pub fn is_same(&self, other: &Self) -> bool {
        let is_rebuilt = |(platform, id): (&str, &str)| matches!(other.variants.get(platform), Some(Some(other)) if other != id);
        self.digest.is_some() && self.digest == other.digest
            || self.id == other.id && !self.known_variants().any(is_rebuilt)
    }

    /// Returns whether this pin can stand in for another: it is the same image, for at least the same platforms
    /// and volumes.
    pub fn covers(&self, other: &Self) -> bool {
        let has = |platform| self.variants.contains_key(platform);
        self.is_same(other)
            && other.variants.keys().all(has)
            && other.volumes.is_subset(&self.volumes)
    }

    /// Returns the image's IDs for all platforms, as far as they are known. An ID may appear twice.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        let others = self.known_variants().map(|(_, id)| id);
        others.chain([self.id.as_str()])
    }

    /// Returns each platform whose image ID is known, with that ID.
    pub fn known_variants(&self) -> impl Iterator<Item = (&str, &str)> {
        (self.variants.iter())
            .filter_map(|(platform, id)| Some((platform.as_str(), id.as_deref()?)))
    }

    /// Returns whether a Linux node with this architecture can run the image. An unknown image may run anywhere.
    pub fn runs_on(&self, architecture: &str) -> bool {
        self.variants.is_empty() || self.variant_for(architecture).is_some()
    }

    /// Returns the ID of the image that a node with this architecture uses, or `None` if only the registry knows it.
    pub fn id_for(&self, architecture: &str) -> Option<&str> {
        match self.variant_for(architecture) {
            Some((_, id)) => id,
            None => Some(&self.id),
        }
    }

    /// Returns the platform of the image that runs on an architecture, and its ID if that is known.
    pub fn variant_for(&self, architecture: &str) -> Option<(&str, Option<&str>)> {
        // Not every 64-bit processor runs 32-bit programs, so they are only tried if there is no other image.
        let older = match architecture {
            "amd64" if self.variants.len() == 1 => "386",
            "arm64" if self.variants.len() == 1 => "arm",
            _ => architecture,
        };
        let runs = |platform: &str| {
            let mut parts = platform.split('/');
            parts.next() == Some("linux")
                && parts
                    .next()
                    .is_some_and(|it| it == architecture || it == older)
        };
        let variants = self
            .variants
            .iter()
            .map(|(platform, id)| (platform.as_str(), id.as_deref()));
        variants
            .filter(|(platform, _)| runs(platform))
            .min_by_key(|(_, id)| id.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `amd64=a arm64`: the architectures of an image with their IDs. The first one is the pin's own.
    fn pin(text: &str) -> ImagePin {
        let variant = |word: &str| match word.split_once('=') {
            Some((architecture, id)) => (format!("linux/{architecture}"), Some(id.to_owned())),
            None => (format!("linux/{word}"), None),
        };
        let variants: Vec<_> = text.split(' ').map(variant).collect();
        ImagePin {
            variants: variants.iter().cloned().collect(),
            ..ImagePin::new(variants[0].1.clone().unwrap(), None)
        }
    }

    #[test]
    fn each_architecture_gets_its_own_image() {
        let image = pin("amd64=a arm64=b s390x arm/v7");
        assert_eq!(image.id_for("amd64"), Some("a"));
        assert_eq!(image.id_for("arm64"), Some("b"));
        assert_eq!(image.id_for("s390x"), None);
        assert!(image.runs_on("s390x") && !image.runs_on("riscv64"));
        assert!(ImagePin::new("a".into(), None).runs_on("riscv64"));
    }

    #[test]
    fn a_32_bit_image_is_only_tried_if_there_is_no_other() {
        assert!(pin("386=a").runs_on("amd64") && pin("arm/v7=a").runs_on("arm64"));
        assert!(!pin("amd64=a arm/v7").runs_on("arm64"));
    }

    #[test]
    fn an_image_differs_if_one_of_its_platforms_was_rebuilt() {
        let both = pin("amd64=a arm64=b");
        assert!(!both.is_same(&pin("amd64=a arm64=c")));
        assert!(both.covers(&pin("amd64=a")));
        assert!(pin("amd64=a").is_same(&both) && !pin("amd64=a").covers(&both));
    }

    #[test]
    fn the_first_part_is_a_registry_when_it_cannot_be_a_path() {
        let check = |image: &str, expected: &str| assert_eq!(registry_of(image), expected);
        check("nginx:1.27", "docker.io");
        check("library/nginx", "docker.io");
        check("index.docker.io/library/nginx", "docker.io");
        check("ghcr.io/a/b@sha256:00", "ghcr.io");
        check("localhost/a", "localhost");
        check("10.0.0.1:5000/a", "10.0.0.1:5000");
    }
}
