//! Reads the user's registry credentials from Docker's `config.json`, and encodes them for the
//! node's API.
//!
//! The node runs as root and does not have the user's `~/.docker`. A request that needs an image
//! therefore includes credentials, but only for that image's registries.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use docker_credential::DockerCredential;
use serde::Serialize;
use wharfie_api_types::docker::system::AuthConfig;
use wharfie_model::sorted_json;

/// Docker Hub's key in `config.json`.
pub const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// Returns the `X-Registry-Config` header: a Base64-encoded object that maps registries to
/// credentials. Returns `None` if there are no credentials for any of the images.
pub fn for_images<'a>(images: impl Iterator<Item = &'a str>) -> Option<String> {
    let registries: BTreeSet<&str> = images.map(registry).collect();
    let logins: BTreeMap<&str, AuthConfig> = registries
        .into_iter()
        .filter_map(|registry| Some((registry, login(registry)?)))
        .collect();
    (!logins.is_empty()).then(|| encode(&logins))
}

/// Returns the `X-Registry-Auth` header for one image, or `{}` if there are no credentials.
pub fn for_image(image: &str) -> String {
    encode(&login(registry(image)).unwrap_or_default())
}

/// Returns the credentials for a registry, or `None` if there are none or a credential helper
/// fails. The registry then decides whether to allow an anonymous request.
fn login(registry: &str) -> Option<AuthConfig> {
    let mut login = AuthConfig {
        server_address: registry.to_owned(),
        ..AuthConfig::default()
    };
    match docker_credential::get_credential(registry).ok()? {
        DockerCredential::IdentityToken(token) => login.identity_token = token,
        DockerCredential::UsernamePassword(username, password) => {
            (login.username, login.password) = (username, password);
        }
    }
    Some(login)
}

fn encode(header: &impl Serialize) -> String {
    URL_SAFE.encode(sorted_json::to_vec(header))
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
