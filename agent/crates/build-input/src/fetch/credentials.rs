//! Selects the build secrets that authenticate requests for remote sources.
//!
//! | secret | `Authorization` header | used for |
//! |---|---|---|
//! | `GIT_AUTH_HEADER.HOST`, `GIT_AUTH_HEADER` | the secret | repositories |
//! | `GIT_AUTH_TOKEN.HOST`, `GIT_AUTH_TOKEN` | `Basic`, with the secret as the password | repositories |
//! | `HTTP_AUTH_HEADER_HOST` | the secret | files |
//! | `HTTP_AUTH_TOKEN_HOST` | `Bearer` and the secret | files |
//!
//! Source: docs.docker.com, "Build secrets".

use std::collections::BTreeMap;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use url::{Position, Url};
use wharfie_model::content::SecretBytes;
use wharfie_model::scope::{Grant, GrantKind, StackScope};
use wharfie_syntax::source_url::SourceUrl;

/// The secrets, the SSH agent and the rights with which a build fetches its sources.
#[derive(Clone, Debug, Default)]
pub struct SourceCredentials {
    pub secrets: BTreeMap<String, SecretBytes>,
    /// The socket of the SSH agent with the id [`Self::SSH_AGENT_ID`].
    pub ssh_agent: Option<PathBuf>,
    /// Set if a redirect may lead only to the servers that this scope may fetch from.
    pub scope: Option<StackScope>,
}

/// How a secret is turned into the header value.
#[derive(Clone, Copy)]
enum Scheme {
    Verbatim,
    Basic,
    Bearer,
}

impl SourceCredentials {
    pub const SSH_AGENT_ID: &str = "default";

    /// Returns the IDs of the secrets that may apply to a URL.
    pub fn secret_ids(url: &SourceUrl) -> Vec<String> {
        match Url::parse(url.reveal()) {
            Ok(url) if matches!(url.scheme(), "http" | "https") => {
                let all = git_secrets(&url).into_iter().chain(file_secrets(&url));
                all.map(|(id, _)| id).collect()
            }
            Ok(_) | Err(_) => Vec::new(),
        }
    }

    /// Returns the missing grant if a redirect to this URL is outside the scope.
    pub(super) fn missing_grant(&self, url: &Url) -> Option<Grant> {
        let grant = GrantKind::Fetch.of(url.host_str().unwrap_or_default());
        (!self.scope.as_ref()?.allows(&grant)).then_some(grant)
    }

    pub(super) fn git_authorization(&self, url: &Url) -> Option<String> {
        self.authorization(&git_secrets(url))
    }

    pub(super) fn file_authorization(&self, url: &Url) -> Option<String> {
        self.authorization(&file_secrets(url))
    }

    fn authorization(&self, candidates: &[(String, Scheme)]) -> Option<String> {
        candidates.iter().find_map(|(id, scheme)| {
            let secret = String::from_utf8_lossy(self.secrets.get(id)?.reveal());
            // A secret from a file usually ends with a newline.
            let secret = secret.trim();
            Some(match scheme {
                Scheme::Verbatim => secret.to_owned(),
                Scheme::Basic => format!(
                    "Basic {}",
                    STANDARD.encode(format!("x-access-token:{secret}"))
                ),
                Scheme::Bearer => format!("Bearer {secret}"),
            })
        })
    }
}

/// Returns the candidate secrets for a repository, in order of precedence. The host includes its
/// port.
fn git_secrets(url: &Url) -> [(String, Scheme); 4] {
    let host = &url[Position::BeforeHost..Position::AfterPort];
    [
        (format!("GIT_AUTH_HEADER.{host}"), Scheme::Verbatim),
        (format!("GIT_AUTH_TOKEN.{host}"), Scheme::Basic),
        ("GIT_AUTH_HEADER".to_owned(), Scheme::Verbatim),
        ("GIT_AUTH_TOKEN".to_owned(), Scheme::Basic),
    ]
}

/// Returns the candidate secrets for a file, in order of precedence. The host excludes its port.
fn file_secrets(url: &Url) -> [(String, Scheme); 2] {
    let host = url.host_str().unwrap_or_default();
    [
        (format!("HTTP_AUTH_HEADER_{host}"), Scheme::Verbatim),
        (format!("HTTP_AUTH_TOKEN_{host}"), Scheme::Bearer),
    ]
}
