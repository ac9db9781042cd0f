//! Checks a new source before any of its values reaches `git` or `up`. Pure.

use std::path::{Component, Path};

use thiserror::Error;
use url::Url;
use wharfie_api_types::x::source::NewSource;
use wharfie_compose::discover::check_project_name;
use wharfie_model::source::SourceSecrets;
use wharfie_model::variables::{self, VariableError};

/// The name is also part of file names and host names.
const MAX_NAME_BYTES: usize = 63;
/// Anyone who can reach the port may guess a webhook secret, at any rate.
const MIN_WEBHOOK_SECRET_BYTES: usize = 16;

#[derive(Debug, Error, PartialEq, Eq)]
pub(super) enum InvalidSource {
    #[error(
        "`{0}` is not a valid source name: use up to {MAX_NAME_BYTES} lowercase letters, digits, `-` and `_`, and begin with a letter or a digit"
    )]
    Name(String),
    /// The message omits the URL, which may contain a password.
    #[error(
        "invalid repository URL: use https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH, and select a branch with --ref"
    )]
    Url,
    #[error("the repository URL must not contain credentials: use --token-file")]
    CredentialsInUrl,
    #[error("`{0}` is not the name of a branch, tag or commit")]
    Reference(String),
    #[error("`{0}` is not a path within the repository")]
    File(String),
    #[error("--timeout must be at least one second")]
    Timeout,
    #[error("{option} needs {transport} URL")]
    Transport {
        option: &'static str,
        transport: &'static str,
    },
    #[error("an SSH URL needs a key: add --ssh-key-file")]
    NoKey,
    #[error("the SSH key is not a private key: use the file without `.pub`")]
    Key,
    #[error("the token must be a single line that is not empty")]
    Token,
    #[error(
        "the webhook secret must have at least {MIN_WEBHOOK_SECRET_BYTES} characters: create one with `openssl rand -hex 20`"
    )]
    WebhookSecret,
    #[error(transparent)]
    Variable(#[from] VariableError),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Transport {
    Http,
    Ssh,
    Git,
}

pub(super) fn check(source: &NewSource) -> Result<(), InvalidSource> {
    let NewSource { name, spec, .. } = source;
    if name.len() > MAX_NAME_BYTES || check_project_name(name).is_err() {
        return Err(InvalidSource::Name(name.clone()));
    }
    let transport = transport(&spec.url)?;
    if !is_reference(&spec.reference) {
        return Err(InvalidSource::Reference(spec.reference.clone()));
    }
    if let Some(file) = (spec.files.iter().chain(&spec.paths)).find(|it| !is_within(it)) {
        return Err(InvalidSource::File(file.clone()));
    }
    if spec.timeout_seconds == 0 {
        return Err(InvalidSource::Timeout);
    }
    check_credentials(&source.secrets, transport)?;
    let secret = source.secrets.webhook.as_ref();
    if secret.is_some_and(|secret| secret.reveal().len() < MIN_WEBHOOK_SECRET_BYTES) {
        return Err(InvalidSource::WebhookSecret);
    }
    for (name, value) in &source.variables {
        variables::check(name, value.reveal())?;
    }
    Ok(())
}

fn transport(text: &str) -> Result<Transport, InvalidSource> {
    let is_odd = |c: char| c.is_whitespace() || c.is_control() || "#?\\".contains(c);
    if text.starts_with('-') || text.contains(is_odd) {
        return Err(InvalidSource::Url);
    }
    let Some((scheme, _)) = text.split_once("://") else {
        // The syntax of scp(1). Git reads `NAME::ADDRESS` as a helper program, and a slash before the colon as a local path.
        let (host, path) = text.split_once(':').ok_or(InvalidSource::Url)?;
        let is_remote = !host.is_empty() && !host.contains('/') && !path.starts_with(':');
        return is_remote
            .then_some(Transport::Ssh)
            .ok_or(InvalidSource::Url);
    };
    let transport = match scheme {
        "http" | "https" => Transport::Http,
        "ssh" => Transport::Ssh,
        "git" => Transport::Git,
        _ => return Err(InvalidSource::Url),
    };
    let url = Url::parse(text).map_err(|_| InvalidSource::Url)?;
    // A token is often passed as the user.
    if url.password().is_some() || transport != Transport::Ssh && !url.username().is_empty() {
        return Err(InvalidSource::CredentialsInUrl);
    }
    Ok(transport)
}

fn check_credentials(secrets: &SourceSecrets, transport: Transport) -> Result<(), InvalidSource> {
    let needs = |option, transport| Err(InvalidSource::Transport { option, transport });
    let token = secrets.token.as_ref().map(|token| token.reveal());
    match (transport, token, &secrets.ssh_key) {
        (Transport::Ssh | Transport::Git, Some(_), _) => needs("--token-file", "an HTTP or HTTPS"),
        (Transport::Http | Transport::Git, _, Some(_)) => needs("--ssh-key-file", "an SSH"),
        (Transport::Http | Transport::Git, ..) if secrets.known_hosts.is_some() => {
            needs("--known-hosts-file", "an SSH")
        }
        (Transport::Ssh, None, None) => Err(InvalidSource::NoKey),
        (_, _, Some(key)) if !key.reveal().contains("PRIVATE KEY") => Err(InvalidSource::Key),
        (_, Some(token), _) if token.is_empty() || token.contains(char::is_control) => {
            Err(InvalidSource::Token)
        }
        _ => Ok(()),
    }
}

/// Rejects what Git would read as an option or a refspec (git-check-ref-format(1)).
fn is_reference(text: &str) -> bool {
    let is_special = |c: char| c.is_whitespace() || c.is_control() || "~^:\\".contains(c);
    !text.is_empty() && !text.starts_with(['-', '+']) && !text.contains(is_special)
}

fn is_within(file: &str) -> bool {
    let is_plain = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    !file.is_empty() && !file.contains('\0') && Path::new(file).components().all(is_plain)
}

#[cfg(test)]
mod tests {
    use wharfie_model::cluster::Secret;
    use wharfie_model::source::SourceSpec;

    use super::*;

    fn check_with(change: impl FnOnce(&mut NewSource)) -> Result<(), InvalidSource> {
        let mut source = NewSource {
            name: "shop".to_owned(),
            spec: SourceSpec {
                url: "https://example.com/shop.git".to_owned(),
                reference: "HEAD".to_owned(),
                timeout_seconds: 1,
                ..SourceSpec::default()
            },
            secrets: SourceSecrets::default(),
            variables: [].into(),
            replace: false,
        };
        change(&mut source);
        check(&source)
    }

    #[test]
    fn a_url_names_a_server_and_has_no_credentials() {
        use InvalidSource as E;
        for (url, expected) in [
            ("https://example.com/a.git", Ok(())),
            ("git://example.com/a.git", Ok(())),
            ("git@example.com:a.git", Err(E::NoKey)),
            ("ssh://git@example.com:2222/a.git", Err(E::NoKey)),
            ("https://token@example.com/a", Err(E::CredentialsInUrl)),
            ("ssh://git:hush@example.com/a", Err(E::CredentialsInUrl)),
            ("https://example.com/a.git#main", Err(E::Url)),
            ("file:///srv/a.git", Err(E::Url)),
            ("/srv/a:b.git", Err(E::Url)),
            ("ext::sh", Err(E::Url)),
            ("--upload-pack=x:y", Err(E::Url)),
        ] {
            assert_eq!(check_with(|it| it.spec.url = url.into()), expected, "{url}");
        }
    }

    #[test]
    fn no_value_is_an_option_or_leaves_the_repository() {
        assert!(check_with(|it| it.spec.reference = "feature/a-1".into()).is_ok());
        for reference in ["", "--all", "+main", "a:b", "a b"] {
            assert!(check_with(|it| it.spec.reference = reference.into()).is_err());
        }
        assert!(check_with(|it| it.spec.files = vec!["./deploy/prod.yaml".into()]).is_ok());
        for file in ["", "/etc/compose.yaml", "a/../../b.yaml"] {
            assert!(check_with(|it| it.spec.files = vec![file.into()]).is_err());
        }
        for name in ["", "../a", "Shop", "-a"] {
            assert!(check_with(|it| it.name = name.into()).is_err());
        }
    }

    #[test]
    fn useless_or_weak_secrets_are_refused() {
        let secret = |text: &str| Some(Secret::new(text));
        assert!(check_with(|it| it.secrets.token = secret("ann:hush")).is_ok());
        assert!(check_with(|it| it.secrets.token = secret("")).is_err());
        assert!(check_with(|it| it.secrets.ssh_key = secret("PRIVATE KEY")).is_err());
        assert!(check_with(|it| it.secrets.webhook = secret("short")).is_err());
        let host = ("WHARFIE_HOST".to_owned(), Secret::default());
        assert!(check_with(|it| it.variables = [host].into()).is_err());
    }
}
