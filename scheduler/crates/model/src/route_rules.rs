//! The rules of a route: what the ingress does with a request besides forwarding it.
//!
//! ```text
//! ingress: [{host: app.example.com, path: /admin, basic_auth: admins, source_ranges: 192.0.2.0/24}]
//! ```
//!
//! The rules of a service's current definition apply to all of its containers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use wharfie_syntax::value::format_duration;

use super::http_url::HttpUrl;
use super::sha256::Sha256;
use super::source_ranges::SourceRanges;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RouteRules {
    /// Whether the containers terminate TLS. The ingress reads only the name that a client asks for.
    pub passthrough: bool,
    /// The clients that may use the route.
    #[cfg_attr(feature = "schema", schemars(with = "Option<Vec<String>>"))]
    pub source_ranges: SourceRanges,
    pub rate_limit: Option<RateLimit>,
    pub maintenance: Option<Maintenance>,
    pub redirect: Option<Redirect>,
    /// In bytes.
    pub max_body_size: Option<u64>,
    /// The final name of a secret in htpasswd format.
    pub basic_auth: Option<String>,
    pub forward_auth: Option<ForwardAuth>,
    /// The start of the path that the containers do not get, without a trailing `/`.
    pub strip_prefix: Option<String>,
    /// The name of the cookie that keeps a client on one container.
    pub sticky: Option<String>,
    /// Response headers by their lowercase names. An empty value removes the header.
    pub headers: BTreeMap<String, String>,
    /// The value of `Strict-Transport-Security`.
    pub hsts: Option<String>,
    pub compress: bool,
}

/// How many requests one client may send to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RateLimit {
    pub requests: u32,
    pub period: Duration,
    /// How many requests may arrive at once.
    pub burst: u32,
}

/// The response that replaces those of the containers.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Maintenance {
    /// HTML. `None` selects the built-in page.
    pub page: Option<String>,
    /// The networks of the clients that still reach the containers.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub except: Vec<IpNet>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Redirect {
    /// Replaces the route's domain and path. The rest of the path and the query are kept.
    pub url: HttpUrl,
    pub status: u16,
}

/// A server that decides on each request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ForwardAuth {
    pub url: HttpUrl,
    /// The service of the same stack that the URL names, if it names one.
    pub service: Option<String>,
    /// The lowercase names of the server's response headers that the containers get.
    pub headers: Vec<String>,
}

/// A node's settings for the proxies and load balancers in front of its ingress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrustedProxies {
    /// The networks of the proxies on other machines.
    pub networks: Vec<IpNet>,
    /// The stack and the name of each service whose containers are proxies.
    pub services: Vec<(String, String)>,
    /// Whether their connections begin with a header of the PROXY protocol.
    pub proxy_protocol: bool,
    /// The addresses of those services' containers on the node. The node fills this in.
    pub containers: BTreeSet<IpAddr>,
    /// The parts of `networks` that containers can connect from. The node fills this in.
    pub excluded: Vec<IpNet>,
}

impl TrustedProxies {
    pub fn is_empty(&self) -> bool {
        self.networks.is_empty() && self.services.is_empty()
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        self.containers.contains(&address.to_canonical())
            || is_in(&self.networks, address) && !is_in(&self.excluded, address)
    }
}

/// Returns whether one of the networks has the address. An IPv4 client of an IPv6 socket counts as IPv4.
pub fn is_in(networks: &[IpNet], address: IpAddr) -> bool {
    let address = address.to_canonical();
    networks.iter().any(|network| network.contains(&address))
}

impl RouteRules {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether the rules keep some clients out.
    pub fn restricts_access(&self) -> bool {
        !self.source_ranges.is_unrestricted()
            || self.basic_auth.is_some()
            || self.forward_auth.is_some()
    }

    /// Returns whether a client has a reason to get around the rules.
    pub fn refuses_some_requests(&self) -> bool {
        self.restricts_access()
            || self.rate_limit.is_some()
            || self.max_body_size.is_some()
            || self.maintenance.is_some()
    }

    /// Returns whether the containers get HTTP requests through the route.
    pub fn forwards_requests(&self) -> bool {
        !self.passthrough && self.redirect.is_none()
    }

    /// Returns the names of the rules that are set.
    pub fn names(&self) -> Vec<String> {
        let rules = self.describe().into_iter();
        rules.map(|(name, _)| name.to_owned()).collect()
    }

    /// Returns the name and the value of each rule that is set, in the order in which they apply.
    pub fn describe(&self) -> Vec<(&'static str, String)> {
        let Self {
            passthrough,
            source_ranges,
            rate_limit,
            maintenance,
            redirect,
            max_body_size,
            basic_auth,
            forward_auth,
            strip_prefix,
            sticky,
            headers,
            hsts,
            compress,
        } = self;
        let flag = |is_set: bool| is_set.then(|| "true".to_owned());
        let rate = |limit: RateLimit| {
            let period = format_duration(limit.period);
            format!("{}/{period} (burst {})", limit.requests, limit.burst)
        };
        let target = |it: &Redirect| format!("{} ({})", it.url, it.status);
        let server = |it: &ForwardAuth| match list(&it.headers) {
            Some(headers) => format!("{} (headers {headers})", it.url),
            None => it.url.to_string(),
        };
        let headers = headers.iter().map(|(name, it)| format!("{name}={it}"));
        let rules = [
            ("passthrough", flag(*passthrough)),
            ("source_ranges", source_ranges.networks().and_then(list)),
            ("rate_limit", rate_limit.map(rate)),
            (
                "maintenance",
                maintenance.as_ref().map(Maintenance::summary),
            ),
            ("redirect", redirect.as_ref().map(target)),
            ("max_body_size", max_body_size.map(|it| it.to_string())),
            ("basic_auth", basic_auth.clone()),
            ("forward_auth", forward_auth.as_ref().map(server)),
            ("strip_prefix", strip_prefix.clone()),
            ("sticky", sticky.clone()),
            ("headers", list(&Vec::from_iter(headers))),
            ("hsts", hsts.clone()),
            ("compress", flag(*compress)),
        ];
        (rules.into_iter())
            .filter_map(|(name, value)| Some((name, value?)))
            .collect()
    }
}

impl Maintenance {
    /// Stands for the page with a digest, so that a plan shows that it has changed.
    fn summary(&self) -> String {
        let page = self.page.as_ref().map_or("true".to_owned(), |page| {
            let digest: [u8; 32] = Sha256::digest(page.as_bytes());
            format!("page {}", hex::encode(&digest[..4]))
        });
        match list(&self.except) {
            Some(networks) => format!("{page} (except {networks})"),
            None => page,
        }
    }
}

fn list<T: ToString>(items: &[T]) -> Option<String> {
    let texts: Vec<String> = items.iter().map(ToString::to_string).collect();
    (!texts.is_empty()).then(|| texts.join(" "))
}
