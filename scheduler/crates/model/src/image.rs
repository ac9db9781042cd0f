//! The image that a service's image name was resolved to, and the registry of an image name.

use serde::{Deserialize, Serialize};

use super::time::Timestamp;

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
}

/// The image that a name was last resolved to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolvedImage {
    pub pin: ImagePin,
    /// The time of the first deployment with this result. A node's own image takes precedence only if it is newer.
    pub since: Timestamp,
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
    /// Returns whether both pins refer to the same image, possibly for different platforms.
    pub fn is_same(&self, other: &Self) -> bool {
        self.id == other.id || self.digest.is_some() && self.digest == other.digest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
