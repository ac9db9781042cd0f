//! Reads the user's registry credentials from Docker's `config.json`, and encodes them for the
//! node's API.
//!
//! The node runs as root and does not have the user's `~/.docker`. A request that needs an image
//! therefore includes credentials, but only for that image's registries.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use docker_credential::DockerCredential;
use serde_json::{Value, json};

/// Docker Hub's key in `config.json`.
pub const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// Returns the `X-Registry-Config` header: a Base64-encoded object that maps registries to
/// credentials. Returns `None` if there are no credentials for any of the images.
pub fn for_images<'a>(images: impl Iterator<Item = &'a str>) -> Option<String> {
    let registries: BTreeSet<&str> = images.map(registry).collect();
    let logins: BTreeMap<&str, Value> = registries
        .into_iter()
        .filter_map(|registry| Some((registry, login(registry)?)))
        .collect();
    (!logins.is_empty()).then(|| encode(&json!(logins)))
}

/// Returns the `X-Registry-Auth` header for one image, or `{}` if there are no credentials.
pub fn for_image(image: &str) -> String {
    encode(&login(registry(image)).unwrap_or_else(|| json!({})))
}

/// Returns the credentials for a registry, or `None` if there are none or a credential helper
/// fails. The registry then decides whether to allow an anonymous request.
fn login(registry: &str) -> Option<Value> {
    match docker_credential::get_credential(registry).ok()? {
        DockerCredential::IdentityToken(token) => {
            Some(json!({"identitytoken": token, "serveraddress": registry}))
        }
        DockerCredential::UsernamePassword(username, password) => {
            Some(json!({"username": username, "password": password, "serveraddress": registry}))
        }
    }
}

fn encode(value: &Value) -> String {
    URL_SAFE.encode(value.to_string())
}

/// Returns an image's registry: its first component if that looks like a host, otherwise Docker
/// Hub.
fn registry(image: &str) -> &str {
    match image.split_once('/') {
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => host,
        _ => DOCKER_HUB,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_part_is_a_registry_if_it_looks_like_a_host() {
        assert_eq!(registry("nginx:1.27"), DOCKER_HUB);
        assert_eq!(registry("library/nginx"), DOCKER_HUB);
        assert_eq!(registry("ghcr.io/a/b@sha256:00"), "ghcr.io");
        assert_eq!(registry("localhost/a"), "localhost");
        assert_eq!(registry("10.0.0.1:5000/a"), "10.0.0.1:5000");
    }
}
