//! The `acme.dns` setting: how a manager publishes the records of `dns-01` challenges.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use wharfie_model::dns_challenge::{DnsProvider, DnsSettings, KeyAlgorithm, Rfc2136};
use wharfie_syntax::value::parse_duration;

use super::{Attribute, Node, ONE_OR_MORE, Reader, Schema, supported};

const DNS_PORT: u16 = 53;
const DEFAULT_COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const DEFAULT_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const MAX_TIMEOUT: Duration = Duration::from_secs(2 * 60 * 60);

pub(super) static DNS: Schema = Schema::Object(DNS_SETTINGS);

static DNS_SETTINGS: &[Attribute] = &[
    supported("command", &Schema::Path),
    supported("command-timeout", &Schema::Text),
    supported("propagation-timeout", &Schema::Text),
    supported("resolvers", &ONE_OR_MORE),
    supported(
        "rfc2136",
        &Schema::Object(&[
            supported(
                "algorithm",
                &Schema::OneOf {
                    values: &["hmac-sha256", "hmac-sha384", "hmac-sha512"],
                    unsupported: &["hmac-md5", "hmac-sha1", "hmac-sha224"],
                },
            ),
            supported("key-name", &Schema::Text),
            supported("secret-file", &Schema::Path),
            supported("server", &Schema::Text),
        ]),
    ),
];

impl Reader<'_> {
    pub(super) fn acme_dns(&mut self, file: &Node) -> Option<DnsSettings> {
        let acme = file.get("acme")?;
        let Some(dns) = acme.get("dns") else {
            if acme.get_str("challenge") == Some("dns-01") {
                self.problems
                    .error(acme.span, "`challenge: dns-01` needs a DNS provider")
                    .set_help("add `dns` with `rfc2136` or `command`");
            }
            return None;
        };
        let provider = self.dns_provider(dns);
        let resolvers = self.dns_resolvers(dns);
        let timeout = self.dns_timeout(dns, "propagation-timeout", DEFAULT_PROPAGATION_TIMEOUT);
        Some(DnsSettings {
            provider: provider?,
            resolvers,
            propagation_timeout: timeout?,
        })
    }

    fn dns_provider(&mut self, dns: &Node) -> Option<DnsProvider> {
        match (dns.get("rfc2136"), dns.get_str("command")) {
            (Some(node), None) => {
                if let Some(timeout) = dns.get("command-timeout") {
                    let title = "`command-timeout` applies only to `command`";
                    self.problems.error(timeout.span, title);
                }
                self.rfc2136(node).map(DnsProvider::Rfc2136)
            }
            (None, Some(program)) => Some(DnsProvider::Command {
                program: program.into(),
                timeout: self.dns_timeout(dns, "command-timeout", DEFAULT_COMMAND_TIMEOUT)?,
            }),
            (Some(_), Some(_)) | (None, None) => {
                let title = "`dns` needs exactly one of `rfc2136` and `command`";
                self.problems.error(dns.span, title);
                None
            }
        }
    }

    fn rfc2136(&mut self, node: &Node) -> Option<Rfc2136> {
        let [Some(server), Some(key_name), Some(secret_file)] =
            ["server", "key-name", "secret-file"].map(|name| node.get_str(name))
        else {
            let title = "`rfc2136` needs `server`, `key-name` and `secret-file`";
            self.problems.error(node.span, title);
            return None;
        };
        let Some(server) = with_port(server) else {
            self.problems
                .error(node.span, format!("`{server}` is not a name server"))
                .set_help("write `HOST` or `HOST:PORT`");
            return None;
        };
        Some(Rfc2136 {
            server,
            key_name: key_name.to_owned(),
            algorithm: match node.get_str("algorithm") {
                Some("hmac-sha384") => KeyAlgorithm::HmacSha384,
                Some("hmac-sha512") => KeyAlgorithm::HmacSha512,
                _ => KeyAlgorithm::HmacSha256,
            },
            secret_file: secret_file.into(),
        })
    }

    fn dns_resolvers(&mut self, dns: &Node) -> Vec<SocketAddr> {
        let mut resolvers = Vec::new();
        for item in dns.get("resolvers").map(Node::items).unwrap_or_default() {
            let text = item.as_str().unwrap_or_default();
            match socket_address(text) {
                Some(address) => resolvers.push(address),
                None => {
                    let title = format!("`{text}` is not an IP address, with or without a port");
                    self.problems.error(item.span, title);
                }
            }
        }
        resolvers
    }

    fn dns_timeout(&mut self, dns: &Node, name: &str, default: Duration) -> Option<Duration> {
        let Some(node) = dns.get(name) else {
            return Some(default);
        };
        let timeout = node.as_str().and_then(|text| parse_duration(text).ok());
        let timeout = timeout.filter(|timeout| !timeout.is_zero() && *timeout <= MAX_TIMEOUT);
        if timeout.is_none() {
            let title = format!("`{name}` must be a duration such as `2m`, at most `2h`");
            self.problems.error(node.span, title);
        }
        timeout
    }
}

fn socket_address(text: &str) -> Option<SocketAddr> {
    match text.parse::<IpAddr>() {
        Ok(ip) => Some(SocketAddr::new(ip, DNS_PORT)),
        Err(_) => text.parse().ok(),
    }
}

/// Turns a host name or an address, with or without a port, into `HOST:PORT`.
fn with_port(server: &str) -> Option<String> {
    if let Some(address) = socket_address(server) {
        return Some(address.to_string());
    }
    let (host, port) = match server.split_once(':') {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (server, DNS_PORT),
    };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-".contains(&byte);
    (!host.is_empty() && host.bytes().all(is_allowed)).then(|| format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{check_errors, read_settings};
    use super::*;

    fn read(dns: &str) -> DnsSettings {
        let (settings, _) = read_settings(&format!("acme: {{dns: {{{dns}}}}}"));
        settings.acme_dns.unwrap()
    }

    #[test]
    fn ports_timeouts_and_the_algorithm_have_defaults() {
        let dns = read("rfc2136: {server: ns1.example.org, key-name: acme, secret-file: tsig}");
        let expected = Rfc2136 {
            server: "ns1.example.org:53".into(),
            key_name: "acme".into(),
            algorithm: KeyAlgorithm::HmacSha256,
            secret_file: "/etc/wharfie/tsig".into(),
        };
        assert_eq!(dns.provider, DnsProvider::Rfc2136(expected));
        let dns = read("command: hook, resolvers: ['::1', '192.0.2.1:54']");
        let expected = DnsProvider::Command {
            program: "/etc/wharfie/hook".into(),
            timeout: DEFAULT_COMMAND_TIMEOUT,
        };
        assert_eq!(dns.provider, expected);
        assert_eq!(format!("{:?}", dns.resolvers), "[[::1]:53, 192.0.2.1:54]");
    }

    #[test]
    fn a_provider_that_cannot_work_is_an_error() {
        check_errors(
            "acme: {challenge: dns-01}",
            &["`challenge: dns-01` needs a DNS provider"],
        );
        check_errors(
            "acme: {dns: {resolvers: [192.0.2.1]}}",
            &["`dns` needs exactly one of `rfc2136` and `command`"],
        );
        check_errors(
            "acme: {dns: {rfc2136: {server: ns1}}}",
            &["`rfc2136` needs `server`, `key-name` and `secret-file`"],
        );
        check_errors(
            "acme: {dns: {rfc2136: {server: 'ns1:x', key-name: a, secret-file: b}}}",
            &["`ns1:x` is not a name server"],
        );
        check_errors(
            "acme: {dns: {command: hook, command-timeout: 0s}}",
            &["`command-timeout` must be a duration such as `2m`, at most `2h`"],
        );
    }
}
