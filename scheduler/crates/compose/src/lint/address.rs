//! Checks for URLs in variables that do not reach the intended service.
//!
//! Examines only complete URLs: `postgres://user:password@HOST:PORT/…`. `localhost` is the
//! container itself, and other services are reached on the port they listen on, not on the port
//! published on the host.

use std::collections::BTreeSet;

use wharfie_model::database;
use wharfie_syntax::diagnostic::Span;

use super::{Linter, Rule, Service};
use crate::document::Node;
use crate::short::port::exposed_tcp;

/// URL schemes of databases and message brokers, with their default ports. An `http` URL may be
/// meant for a browser on the host, but these URLs are always used by the container.
const BACKENDS: &[(&str, u16)] = &[
    ("postgres", 5432),
    ("postgresql", 5432),
    ("mysql", 3306),
    ("mariadb", 3306),
    ("mongodb", 27017),
    ("redis", 6379),
    ("rediss", 6379),
    ("amqp", 5672),
    ("amqps", 5671),
    ("nats", 4222),
    ("memcached", 11211),
    ("clickhouse", 9000),
];

/// A URL within a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Url<'a> {
    /// The scheme without the driver: `postgresql` for `postgresql+psycopg`.
    scheme: &'a str,
    pub(super) password: Option<&'a str>,
    host: &'a str,
    port: Option<u16>,
}

impl<'a> Url<'a> {
    pub(super) fn all(text: &'a str) -> impl Iterator<Item = Self> {
        text.match_indices("://")
            .filter_map(|(at, _)| Self::parse_at(text, at))
    }

    /// Parses the URL whose `://` is at `at`.
    fn parse_at(text: &'a str, at: usize) -> Option<Self> {
        let before = &text[..at];
        let is_scheme = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.');
        let scheme = &before[before.trim_end_matches(is_scheme).len()..];
        let rest = &text[at + 3..];
        let end = rest
            .find(|c: char| c.is_whitespace() || matches!(c, '/' | '?' | '#' | ',' | '"' | '\''))
            .unwrap_or(rest.len());
        let (login, address) = match rest[..end].rsplit_once('@') {
            Some((login, address)) => (Some(login), address),
            None => (None, &rest[..end]),
        };
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()),
            _ => (address, None),
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        (!scheme.is_empty() && !host.is_empty()).then_some(Self {
            scheme: scheme.split('+').next().unwrap_or(scheme),
            password: login.and_then(|login| Some(login.split_once(':')?.1)),
            host,
            port,
        })
    }

    fn is_localhost(self) -> bool {
        matches!(self.host, "localhost" | "127.0.0.1" | "::1")
    }
}

impl Linter<'_> {
    pub(super) fn addresses(&mut self, service: &Service<'_>) {
        if service.node.get("network_mode").is_some() {
            return;
        }
        for (_, value, span) in service.variables() {
            for url in Url::all(value) {
                if url.is_localhost() {
                    self.localhost(service, url, span);
                } else if let Some(other) = self.services.get(url.host).copied()
                    && other.name != service.name
                    && other.node.get("network_mode").is_none()
                {
                    self.published_port(service, &other, url, span);
                    self.unreachable(service, &other, span);
                }
            }
        }
    }

    fn localhost(&mut self, service: &Service<'_>, url: Url<'_>, span: Span) {
        let backend = BACKENDS.iter().find(|(scheme, _)| *scheme == url.scheme);
        let Some((_, default_port)) = backend else {
            return;
        };
        let port = url.port.unwrap_or(*default_port);
        if listens(service, port) {
            return;
        }
        let target = self
            .services
            .values()
            .filter(|other| other.name != service.name)
            .find_map(|other| {
                let published = container_port(other, port);
                let is_target = published.is_some() || listens(other, port);
                is_target.then(|| (other.name, published.unwrap_or(port)))
            });
        let Some((name, target_port)) = target else {
            return;
        };
        let title = format!(
            "`{}` in a container of `{}` is that container itself, not service `{name}`",
            url.host, service.name
        );
        if let Some(warning) = self.warn(service, Rule::LocalhostAddress, span, title) {
            warning.set_help(format!(
                "write `{name}:{target_port}` instead of `{}:{port}`",
                url.host
            ));
        }
    }

    fn published_port(
        &mut self,
        service: &Service<'_>,
        other: &Service<'_>,
        url: Url<'_>,
        span: Span,
    ) {
        let Some(port) = url.port else { return };
        if listens(other, port) {
            return;
        }
        let Some(target_port) = container_port(other, port) else {
            return;
        };
        let name = other.name;
        let title =
            format!("{port} is the port of `{name}` on the host; other services use {target_port}");
        if let Some(warning) = self.warn(service, Rule::PublishedPortInside, span, title) {
            warning.set_help(format!("write `{name}:{target_port}`"));
        }
    }

    fn unreachable(&mut self, service: &Service<'_>, other: &Service<'_>, span: Span) {
        let own = networks(service);
        let others = networks(other);
        if !own.is_disjoint(&others) || self.is_alias(service, other.name) {
            return;
        }
        let names: Vec<_> = others.iter().map(|name| format!("`{name}`")).collect();
        let title = format!(
            "service `{}` cannot reach `{}`: they share no network",
            service.name, other.name
        );
        let help = format!("`{}` is on {}", other.name, names.join(", "));
        if let Some(warning) = self.warn(service, Rule::UnreachableService, span, title) {
            warning.set_help(help);
        }
    }

    /// Returns whether any service has the alias `name` on one of the networks of `service`.
    fn is_alias(&self, service: &Service<'_>, name: &str) -> bool {
        let own = networks(service);
        self.services.values().any(|other| {
            let attachments = other
                .node
                .get("networks")
                .into_iter()
                .flat_map(Node::entries);
            attachments
                .filter(|(network, _)| own.contains(network))
                .filter_map(|(_, entry)| entry.node.get("aliases"))
                .flat_map(Node::items)
                .any(|alias| alias.as_str() == Some(name))
        })
    }
}

/// Returns whether the service is known to listen on the port inside its container.
fn listens(service: &Service<'_>, port: u16) -> bool {
    let image = service.image().and_then(Node::as_str).unwrap_or_default();
    let is_target = |item: &Node| item.get_int("target") == Some(i64::from(port));
    let is_exposed = |item: &Node| {
        let ports = item.as_str().and_then(exposed_tcp);
        ports.is_some_and(|ports| ports.contains(&port))
    };
    database::of_image(image).is_some_and(|database| database.port == port)
        || service.items("ports").iter().any(is_target)
        || service.items("expose").iter().any(is_exposed)
}

/// Returns the container port that is published as `port` on the host.
fn container_port(service: &Service<'_>, port: u16) -> Option<u16> {
    let published = port.to_string();
    let mut ports = service.items("ports").iter();
    let item = ports.find(|item| item.get_str("published") == Some(published.as_str()))?;
    u16::try_from(item.get_int("target")?).ok()
}

fn networks<'a>(service: &Service<'a>) -> BTreeSet<&'a str> {
    let attachments = service.node.get("networks").into_iter();
    let names = attachments.flat_map(Node::entries).map(|(name, _)| name);
    let mut networks: BTreeSet<&str> = names.collect();
    if networks.is_empty() {
        networks.insert("default");
    }
    networks
}

#[cfg(test)]
mod tests {
    use super::Url;

    #[track_caller]
    fn check(text: &str, expected: &str) {
        let shown: Vec<_> = Url::all(text)
            .map(|url| {
                format!(
                    "{} {:?} {} {:?}",
                    url.scheme, url.password, url.host, url.port
                )
            })
            .collect();
        assert_eq!(shown.join("; "), expected);
    }

    #[test]
    fn finds_urls_in_text() {
        check(
            "postgres://u:p@db:5432/x",
            r#"postgres Some("p") db Some(5432)"#,
        );
        check("postgresql+psycopg://db", "postgresql None db None");
        check("jdbc:mysql://db:3306/a?b=c", "mysql None db Some(3306)");
        check("redis://[::1]:6379", "redis None ::1 Some(6379)");
        check("redis://[::1]", "redis None ::1 None");
        check(
            "http://a:1,http://b",
            "http None a Some(1); http None b None",
        );
        check("no url", "");
        check("://", "");
        check("ü://ö:ä", "");
    }
}
