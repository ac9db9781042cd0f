//! The URLs in the rules of a route: where a redirect leads, and which server decides on access.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// An absolute `http` or `https` URL without a user or a fragment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HttpUrl {
    pub is_https: bool,
    /// In lowercase. An IPv6 address has its brackets.
    pub host: String,
    pub port: Option<u16>,
    /// The path and the query. Begins with `/`.
    pub path: String,
}

/// The error for text that is not an [`HttpUrl`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidUrl;

impl HttpUrl {
    pub fn port_or_default(&self) -> u16 {
        self.port.unwrap_or(if self.is_https { 443 } else { 80 })
    }

    /// Returns the value of the `Host` header.
    pub fn authority(&self) -> String {
        match self.port {
            Some(port) => format!("{}:{port}", self.host),
            None => self.host.clone(),
        }
    }
}

impl FromStr for HttpUrl {
    type Err = InvalidUrl;

    fn from_str(text: &str) -> Result<Self, InvalidUrl> {
        let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"#\"<>\\^`{|}".contains(&byte);
        let (is_https, rest) = match text.split_once("://") {
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            _ => return Err(InvalidUrl),
        };
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let path = path.strip_prefix('/').unwrap_or(path);
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => {
                (host, Some(port.parse().map_err(|_| InvalidUrl)?))
            }
            _ => (authority, None),
        };
        if !is_host(host) || port == Some(0) || !path.bytes().all(is_allowed) {
            return Err(InvalidUrl);
        }
        Ok(Self {
            is_https,
            host: host.to_ascii_lowercase(),
            port,
            path: format!("/{path}"),
        })
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", self.authority(), self.path)
    }
}

fn is_host(host: &str) -> bool {
    let is_in_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(is_in_name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_absolute_urls_are_accepted() {
        let read = |text: &str| text.parse::<HttpUrl>().map(|url| url.to_string());
        assert_eq!(read("https://A.test"), Ok("https://a.test/".into()));
        for same in [
            "http://auth:9091/a?b=c",
            "http://[::1]/",
            "http://[::1]:81/",
        ] {
            assert_eq!(read(same), Ok(same.into()));
        }
        for invalid in [
            "a.test",
            "ftp://a.test",
            "http://",
            "http://ann@a.test",
            "http://a.test:0",
            "http://a.test/a b",
            "http://a.test/#a",
        ] {
            assert_eq!(read(invalid), Err(InvalidUrl), "{invalid}");
        }
    }
}
