//! Turns a registry's challenge into an `Authorization` header.
//!
//! A password is sent only to the registry or to the token server that it names. Over TLS, the
//! registry is authenticated and may name any token server that uses TLS. Over plain HTTP, an
//! attacker may have responded in its place, so the token server must be in the same domain.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::Url;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use serde::Deserialize;

use super::super::credentials::Credentials;
use super::{FailedAttempt, Registry, forbidden};
use crate::error::registry::RegistryError;

/// Maximum number of bytes read from a token server's response.
const MAX_TOKEN_BYTES: u64 = 1 << 20;

/// An authentication scheme that a registry offers in `WWW-Authenticate`.
#[derive(Debug, PartialEq, Eq)]
enum Challenge {
    Basic,
    Bearer {
        realm: String,
        service: Option<String>,
        scope: Option<String>,
    },
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

impl Registry {
    /// Returns the header to try next.
    pub(super) async fn authorize(
        &self,
        challenges: &[String],
    ) -> Result<HeaderValue, FailedAttempt> {
        if let Credentials::RegistryToken(token) = &self.credentials {
            return Ok(self.header(&format!("Bearer {token}"))?);
        }
        let challenges: Vec<Challenge> = challenges.iter().filter_map(|text| parse(text)).collect();
        let bearer = challenges
            .iter()
            .find(|challenge| matches!(challenge, Challenge::Bearer { .. }));
        match (bearer.or(challenges.first()), &self.credentials) {
            (
                Some(Challenge::Bearer {
                    realm,
                    service,
                    scope,
                }),
                _,
            ) => {
                self.token(realm, service.as_deref(), scope.as_deref())
                    .await
            }
            (Some(Challenge::Basic), Credentials::Password { username, password }) => {
                Ok(self.header(&basic(username, password))?)
            }
            (Some(Challenge::Basic), _) => Err(RegistryError::Denied {
                repository: self.reference.familiar_repository(),
            }
            .into()),
            (None, _) => Err(RegistryError::Challenge {
                registry: self.name.clone(),
            }
            .into()),
        }
    }

    /// Gets a pull token from a token server.
    async fn token(
        &self,
        realm: &str,
        service: Option<&str>,
        scope: Option<&str>,
    ) -> Result<HeaderValue, FailedAttempt> {
        let mut url = self.realm(realm)?;
        let default_scope = format!("repository:{}:pull", self.reference.path());
        let scope = scope.unwrap_or(&default_scope);
        let request = match &self.credentials {
            Credentials::IdentityToken(token) => {
                let mut form = url.clone();
                form.set_query(None);
                form.query_pairs_mut()
                    .append_pair("grant_type", "refresh_token")
                    .append_pair("refresh_token", token)
                    .append_pair("service", service.unwrap_or_default())
                    .append_pair("client_id", "wharfie")
                    .append_pair("scope", scope);
                let body = form.query().unwrap_or_default().to_owned();
                self.client
                    .post(url)
                    .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                    .body(body)
            }
            credentials => {
                url.query_pairs_mut().append_pair("scope", scope);
                if let Some(service) = service {
                    url.query_pairs_mut().append_pair("service", service);
                }
                let request = self.client.get(url);
                match credentials {
                    Credentials::Password { username, password } => {
                        request.header(AUTHORIZATION, self.header(&basic(username, password))?)
                    }
                    _ => request,
                }
            }
        };
        let response = request
            .send()
            .await
            .map_err(|error| self.connection(&error))?;
        let status = response.status();
        if status.is_client_error() && status != reqwest::StatusCode::TOO_MANY_REQUESTS {
            return Err(RegistryError::Denied {
                repository: self.reference.familiar_repository(),
            }
            .into());
        }
        if !status.is_success() {
            let requested = super::RequestedContent::Manifest;
            return Err(self.response_error(response, requested).await);
        }
        let body = self.body(response, MAX_TOKEN_BYTES, "a token").await?;
        let token = serde_json::from_slice(&body)
            .ok()
            .and_then(|response: TokenResponse| response.token.or(response.access_token))
            .ok_or_else(|| RegistryError::Token {
                registry: self.name.clone(),
            })?;
        Ok(self.header(&format!("Bearer {token}"))?)
    }

    /// Returns the token server's URL, if credentials may be sent there.
    fn realm(&self, realm: &str) -> Result<Url, RegistryError> {
        let refused = |why| RegistryError::Realm {
            registry: self.name.clone(),
            realm: realm.chars().take(200).collect(),
            why,
        };
        let url = Url::parse(realm).map_err(|_| refused("it is not a URL"))?;
        if let Some(why) = forbidden(&self.base, &url) {
            return Err(refused(why));
        }
        let has_secret = self.credentials != Credentials::Anonymous;
        if has_secret && self.base.scheme() != "https" && !is_same_domain(&self.base, &url) {
            return Err(refused(
                "it belongs to another domain, and the connection to the registry is not encrypted",
            ));
        }
        Ok(url)
    }

    /// Marks the header as sensitive, which keeps it out of logs. A token with line breaks is an error.
    fn header(&self, text: &str) -> Result<HeaderValue, RegistryError> {
        let mut value = HeaderValue::from_str(text).map_err(|_| RegistryError::Token {
            registry: self.name.clone(),
        })?;
        value.set_sensitive(true);
        Ok(value)
    }
}

fn basic(username: &str, password: &str) -> String {
    format!(
        "Basic {}",
        STANDARD.encode(format!("{username}:{password}"))
    )
}

/// Returns whether the hosts are the same or share their last two labels, like
/// `registry-1.docker.io` and `auth.docker.io`.
fn is_same_domain(a: &Url, b: &Url) -> bool {
    let (Some(url::Host::Domain(left)), Some(url::Host::Domain(right))) = (a.host(), b.host())
    else {
        return a.host() == b.host();
    };
    let domain = |host: &str| {
        let mut parts: Vec<String> = host.rsplit('.').take(2).map(str::to_owned).collect();
        parts.reverse();
        parts
    };
    left == right || (domain(left) == domain(right) && domain(left).len() == 2)
}

/// Parses `Bearer realm="…",service="…",scope="…"`.
fn parse(text: &str) -> Option<Challenge> {
    let (scheme, mut rest) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
    let (mut realm, mut service, mut scope) = (None, None, None);
    while let Some((key, after)) = rest.trim_start_matches([' ', ',']).split_once('=') {
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => after.split_once(',').unwrap_or((after, "")),
        };
        rest = after;
        match key.trim().to_ascii_lowercase().as_str() {
            "realm" => realm = Some(value.to_owned()),
            "service" => service = Some(value.to_owned()),
            "scope" => scope = Some(value.to_owned()),
            _ => {}
        }
    }
    match scheme.to_ascii_lowercase().as_str() {
        "basic" => Some(Challenge::Basic),
        "bearer" => Some(Challenge::Bearer {
            realm: realm?,
            service,
            scope,
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::RegistryHosts;
    use super::*;

    #[test]
    fn challenges_are_parsed_in_all_spellings() {
        let bearer = |text: &str| match parse(text) {
            Some(Challenge::Bearer {
                realm,
                service,
                scope,
            }) => format!("{realm} {service:?} {scope:?}"),
            other => format!("{other:?}"),
        };
        assert_eq!(
            bearer(r#"Bearer realm="https://a/t",service="r, s",scope="repository:x:pull,push""#),
            r#"https://a/t Some("r, s") Some("repository:x:pull,push")"#
        );
        assert_eq!(bearer("bearer realm=https://a/t"), "https://a/t None None");
        assert_eq!(bearer(r#"Basic realm="x""#), "Some(Basic)");
        for nonsense in [
            "",
            "Bearer",
            "Bearer realm=\"x",
            "Negotiate abc",
            "Bearer service=\"x\"",
        ] {
            assert_eq!(bearer(nonsense), "None", "{nonsense}");
        }
    }

    #[test]
    fn only_a_registry_with_tls_may_name_a_token_server_of_another_domain() {
        let check = |insecure: &[&str], realm: &str, expected: bool| {
            let hosts = RegistryHosts::of_system(insecure.iter().map(|name| (*name).to_owned()));
            let secret = Credentials::Password {
                username: "me".into(),
                password: "hunter2".into(),
            };
            let name = "registry.example.org/app:1".parse().unwrap();
            let client = super::super::client().unwrap();
            let registry = Registry::new(client, &hosts, &name, secret, Duration::ZERO).unwrap();
            assert_eq!(registry.realm(realm).is_ok(), expected, "{realm}");
        };
        check(&[], "https://login.example.com/token", true);
        check(&[], "http://login.example.com/token", false);
        check(&[], "https://169.254.169.254/token", false);
        let insecure = ["registry.example.org"];
        check(&insecure, "https://login.example.com/token", false);
        check(&insecure, "https://login.example.org/token", true);
    }

    #[test]
    fn passwords_stay_in_the_registrys_domain() {
        let same = |a: &str, b: &str| {
            is_same_domain(
                &Url::parse(&format!("https://{a}/")).unwrap(),
                &Url::parse(&format!("https://{b}/")).unwrap(),
            )
        };
        assert!(same("registry-1.docker.io", "auth.docker.io"));
        assert!(same("registry.gitlab.com", "gitlab.com"));
        assert!(same("ghcr.io", "ghcr.io"));
        assert!(same("127.0.0.1:5000", "127.0.0.1:5001"));
        assert!(!same("ghcr.io", "evil.io"));
        assert!(!same("10.0.0.1", "10.0.0.2"));
        assert!(!same("a", "b"));
    }
}
