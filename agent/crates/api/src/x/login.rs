//! The user's registry credentials, taken from a request.
//!
//! They become part of the cluster state, which is encrypted on every disk and sent only between
//! nodes. A node has them only while it needs them to pull an image.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use serde_json::Value;
use wharfie_image::Credentials;
use wharfie_model::cluster::Secret;

use crate::error::EngineError;
use crate::request::ApiRequest;

/// Parses Docker's `X-Registry-Config`. Returns an `X-Registry-Auth` header for each registry, under the
/// registry's name in image references.
///
/// # Errors
///
/// [`EngineError::BadRequest`] for anything but base64 of a JSON object from registry to credentials.
pub(super) fn parse(header: Option<&str>) -> Result<BTreeMap<String, Secret>, EngineError> {
    let Some(text) = header.filter(|text| !text.is_empty()) else {
        return Ok(BTreeMap::new());
    };
    let invalid = || {
        EngineError::BadRequest(
            "the registry credentials of the request are not base64-encoded JSON".into(),
        )
    };
    let json = URL_SAFE
        .decode(text)
        .or_else(|_| STANDARD.decode(text))
        .map_err(|_| invalid())?;
    // Docker's client sends `null` for a user without credentials.
    let logins: Option<BTreeMap<String, Value>> =
        serde_json::from_slice(&json).map_err(|_| invalid())?;
    logins
        .unwrap_or_default()
        .into_iter()
        .map(|(registry, login)| {
            let header = URL_SAFE.encode(login.to_string());
            Credentials::from_header(&header).map_err(|_| invalid())?;
            Ok((registry_name(&registry).to_owned(), Secret::new(header)))
        })
        .collect()
}

/// Returns the credentials sent with a build request.
pub(crate) fn of_request(
    request: &ApiRequest,
) -> Result<BTreeMap<String, Credentials>, EngineError> {
    of_header(request.header("x-registry-config"))
}

/// Like [`of_request`], from the value of `X-Registry-Config`.
pub(super) fn of_header(
    header: Option<&str>,
) -> Result<BTreeMap<String, Credentials>, EngineError> {
    let logins = parse(header)?.into_iter();
    Ok(logins
        .filter_map(|(registry, login)| Some((registry, credentials(&login)?)))
        .collect())
}

/// Decodes the credentials of a login returned by [`parse`].
pub(super) fn credentials(login: &Secret) -> Option<Credentials> {
    Credentials::from_header(login.reveal()).ok()
}

/// Maps a key to its registry name. Docker's configuration stores Docker Hub credentials under a
/// legacy URL.
fn registry_name(key: &str) -> &str {
    let bare = key
        .trim_start_matches("https://")
        .trim_start_matches("http://");
    match bare.split('/').next().unwrap_or(bare) {
        "index.docker.io" | "registry-1.docker.io" => "docker.io",
        host => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_names_match_image_references() {
        assert_eq!(registry_name("https://index.docker.io/v1/"), "docker.io");
        assert_eq!(registry_name("https://ghcr.io"), "ghcr.io");
        assert_eq!(registry_name("127.0.0.1:5000"), "127.0.0.1:5000");
    }

    #[test]
    fn field_names_match_in_any_case() {
        let header = URL_SAFE.encode(r#"{"a": {"IdentityToken": "b", "email": null}}"#);
        let logins = parse(Some(&header)).unwrap();
        let expected = Credentials::IdentityToken("b".into());
        assert_eq!(credentials(&logins["a"]), Some(expected));
    }

    #[test]
    fn invalid_logins_are_refused_and_valid_ones_are_not_printed() {
        let header = |json: &str| URL_SAFE.encode(json);
        assert!(parse(None).unwrap().is_empty());
        assert!(parse(Some("")).unwrap().is_empty());
        assert!(parse(Some(&header("null"))).unwrap().is_empty());
        for wrong in ["%", "[1]", r#"{"a": [1]}"#] {
            assert!(parse(Some(&header(wrong))).is_err(), "{wrong}");
        }
        let one = header(r#"{"a:1": {"username": "anna", "password": "hunter2"}}"#);
        let logins = parse(Some(&one)).unwrap();
        assert!(!format!("{logins:?}").contains("hunter2"));
        let expected = Credentials::Password {
            username: "anna".into(),
            password: "hunter2".into(),
        };
        assert_eq!(credentials(&logins["a:1"]), Some(expected));
    }
}
