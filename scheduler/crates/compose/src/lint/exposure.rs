//! Checks for published databases, privileges and plain-text secrets.

use wharfie_model::database;

use super::address::Url;
use super::{Linter, Rule, Service};
use crate::document::{Node, Value};

/// Sockets of container engines, which give root access to the host.
const SOCKETS: &[&str] = &[
    "docker.sock",
    "containerd.sock",
    "podman.sock",
    "crio.sock",
    "wharfie.sock",
];

/// Name suffixes of variables that hold secrets.
const SECRETS: &[&str] = &[
    "PASSWORD",
    "PASSWD",
    "SECRET",
    "TOKEN",
    "API_KEY",
    "APIKEY",
    "SECRET_KEY",
    "SECRET_KEY_BASE",
    "ACCESS_KEY",
    "PRIVATE_KEY",
];

impl Linter<'_> {
    pub(super) fn exposure(&mut self, service: &Service<'_>) {
        self.published_database(service);
        self.privileges(service);
        self.plain_secrets(service);
    }

    fn published_database(&mut self, service: &Service<'_>) {
        let image = service.image().and_then(Node::as_str).unwrap_or_default();
        let Some(database) = database::of_image(image) else {
            return;
        };
        let port = database.port;
        for item in service.items("ports") {
            let host_ip = item.get_str("host_ip");
            let is_public = matches!(host_ip, None | Some("" | "0.0.0.0" | "::"));
            let is_published = item.get("published").is_some();
            if !is_public || !is_published || item.get_int("target") != Some(i64::from(port)) {
                continue;
            }
            let title = format!(
                "database `{}` is published on all addresses of the host",
                service.name
            );
            let host = item.get_str("published").unwrap_or_default();
            let help = format!(
                "write `127.0.0.1:{host}:{port}` for this host only; services on the same network \
                 need no published port"
            );
            if let Some(warning) = self.warn(service, Rule::PublishedDatabase, item.span, title) {
                warning.set_help(help);
            }
        }
    }

    fn privileges(&mut self, service: &Service<'_>) {
        if let Some(node) = service.node.get("privileged")
            && node.value == Value::Bool(true)
        {
            let title = format!(
                "service `{}` is privileged: its processes have root access to the host",
                service.name
            );
            if let Some(warning) = self.warn(service, Rule::Privileged, node.span, title) {
                warning.set_help("grant only what it needs, with `cap_add` and `devices`");
            }
        }
        for volume in service.items("volumes") {
            let Some(source) = volume.get("source") else {
                continue;
            };
            let path = source.as_str().unwrap_or_default();
            let name = path.rsplit('/').next().unwrap_or_default();
            if volume.get_str("type") != Some("bind") || !SOCKETS.contains(&name) {
                continue;
            }
            let title = format!(
                "service `{}` mounts {path}, which gives it root access to the host",
                service.name
            );
            if let Some(warning) = self.warn(service, Rule::EngineSocket, source.span, title) {
                warning.set_help(
                    "`:ro` does not prevent it; use a proxy that forwards only the requests that it needs",
                );
            }
        }
    }

    fn plain_secrets(&mut self, service: &Service<'_>) {
        for (name, value, span) in service.variables() {
            if self.problems.is_interpolated(span) {
                continue;
            }
            let has_password = |url: Url<'_>| url.password.is_some_and(is_secret_value);
            let title = if is_secret_name(name) && is_secret_value(value) {
                format!("the secret `{name}` is in the file as plain text")
            } else if Url::all(value).any(has_password) {
                format!("the URL in `{name}` contains a password as plain text")
            } else {
                continue;
            };
            let help = format!(
                "use a variable (`{name}: ${{{name}:?}}`), or `secrets:` with `{name}_FILE` if the \
                 image supports it"
            );
            if let Some(warning) = self.warn(service, Rule::PlainSecret, span, title) {
                warning.set_help(help);
            }
        }
    }
}

fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    SECRETS.iter().any(|secret| {
        name.strip_suffix(secret)
            .is_some_and(|rest| rest.is_empty() || rest.ends_with('_'))
    })
}

/// Returns whether a value looks like a secret, as opposed to a switch (`ALLOW_EMPTY_PASSWORD=yes`)
/// or a file path.
fn is_secret_value(value: &str) -> bool {
    let is_switch = matches!(
        value.to_ascii_lowercase().as_str(),
        "" | "0" | "1" | "yes" | "no" | "true" | "false" | "on" | "off" | "none"
    );
    !is_switch && !value.starts_with('/')
}

#[cfg(test)]
mod tests {
    use super::is_secret_name;

    #[test]
    fn recognizes_secrets_by_name_suffix() {
        for name in [
            "POSTGRES_PASSWORD",
            "token",
            "AWS_SECRET_ACCESS_KEY",
            "API_KEY",
        ] {
            assert!(is_secret_name(name), "{name}");
        }
        for name in [
            "PASSWORD_FILE",
            "TOKEN_TTL",
            "PASSWORD_MIN_LENGTH",
            "COMPASSWD",
            "KEY",
        ] {
            assert!(!is_secret_name(name), "{name}");
        }
    }
}
