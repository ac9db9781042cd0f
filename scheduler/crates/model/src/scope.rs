//! What a deployer that is not an administrator may do: a CI token, or a Git source.
//!
//! A [`Grant`] is both what an administrator allows and what an attribute needs: `port=8000-8010`
//! [covers](StackScope::allows) `port=8080`. `scheduler::scope` finds the grants that a stack needs.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use wharfie_syntax::value::parse_bytes;

use crate::http_route::wildcard;
use crate::id::NO_STACK;
use crate::node_limit::{NodeLimit, matches_pattern};

/// The one stack that a deployer may build, deploy and read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StackScope {
    pub stack: String,
    /// What an administrator has allowed beyond the defaults.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub grants: BTreeSet<Grant>,
}

/// One `--allow`, as the user writes it, such as `domain=app.example.com` or `privileged`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct Grant {
    kind: GrantKind,
    /// Empty for a kind that takes no value.
    value: String,
}

/// The form of a grant's value, which also decides what the grant covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Syntax {
    None,
    /// A name, or the start of names followed by `*`.
    Pattern,
    /// A domain, or `*.` and a domain.
    Domain,
    /// `8080`, `8000-8010`, `53/udp`
    Ports,
    Subnet,
    /// Covers no path below it, which could be a symbolic link to any other.
    Path,
    Capability,
    Word,
    /// `512m`, `4g`
    Bytes,
    /// `2`, `0.5`
    Cpus,
    Count,
}

macro_rules! kinds {
    ($($kind:ident = $name:literal, $syntax:ident;)+) => {
        /// What a [`Grant`] is about. `docs/how-to/ci.md` explains each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub enum GrantKind {
            $($kind,)+
        }

        impl GrantKind {
            const ALL: &[Self] = &[$(Self::$kind),+];

            fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }

            fn syntax(self) -> Syntax {
                match self {
                    $(Self::$kind => Syntax::$syntax,)+
                }
            }
        }
    };
}

kinds! {
    Domain = "domain", Domain;
    Port = "port", Ports;
    RandomPorts = "random-ports", None;
    Image = "image", Pattern;
    Network = "network", Pattern;
    Volume = "volume", Pattern;
    Secret = "secret", Pattern;
    Config = "config", Pattern;
    ContainerName = "container-name", Pattern;
    Subnet = "subnet", Subnet;
    Backups = "backups", None;
    Fetch = "fetch", Domain;
    LogDriver = "log-driver", Word;
    Bind = "bind", Path;
    BindReadOnly = "bind-ro", Path;
    DriverOptions = "driver-opts", Pattern;
    Device = "device", Word;
    DeviceCgroupRules = "device-cgroup-rules", None;
    Capability = "cap", Capability;
    Privileged = "privileged", None;
    Seccomp = "seccomp", None;
    Apparmor = "apparmor", None;
    SystemPaths = "systempaths", None;
    HostNetwork = "host-network", None;
    HostPid = "host-pid", None;
    HostIpc = "host-ipc", None;
    HostUts = "host-uts", None;
    HostCgroup = "host-cgroup", None;
    HostUserns = "host-userns", None;
    CgroupParent = "cgroup-parent", None;
    Priority = "priority", None;
    Node = "node", Pattern;
    Memory = "memory", Bytes;
    Cpus = "cpus", Cpus;
    Replicas = "replicas", Count;
}

/// The error for text that is not a [`Grant`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum GrantError {
    #[error("unknown grant `{0}`: use one of {kinds}", kinds = kind_names())]
    UnknownKind(String),
    #[error("invalid grant `{text}`: `{kind}` takes {expected}")]
    Value {
        text: String,
        kind: &'static str,
        expected: &'static str,
    },
}

/// The error for a stack that no deployer can be limited to.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ScopeError {
    #[error(
        "invalid stack name `{0}`: use lowercase letters, digits, `-` and `_`, and begin with a letter or a digit"
    )]
    Name(String),
    #[error("the stack `{NO_STACK}` holds all services that have no stack: choose another name")]
    Shared,
}

impl StackScope {
    /// Checks the name of the stack.
    ///
    /// # Errors
    ///
    /// Returns [`ScopeError`] unless it is the name of a single Compose project.
    pub fn check(&self) -> Result<(), ScopeError> {
        let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        let is_allowed = |c: char| is_alphanumeric(c) || matches!(c, '-' | '_');
        if !self.stack.starts_with(is_alphanumeric) || !self.stack.chars().all(is_allowed) {
            return Err(ScopeError::Name(self.stack.clone()));
        }
        if self.stack == NO_STACK {
            return Err(ScopeError::Shared);
        }
        Ok(())
    }

    /// Returns whether one of the grants covers what is needed.
    pub fn allows(&self, needed: &Grant) -> bool {
        self.grants.iter().any(|grant| grant.covers(needed))
    }

    /// Returns the nodes that the grants name, or else the workers.
    pub fn node_limit(&self) -> NodeLimit {
        NodeLimit::named(self.values(GrantKind::Node)).unwrap_or_else(NodeLimit::workers)
    }

    /// Returns the largest granted amount: bytes, thousandths of a CPU, or containers. Without a grant, there is no limit.
    pub fn quota(&self, kind: GrantKind) -> Option<u64> {
        let amounts = self.values(kind).filter_map(|it| kind.syntax().amount(it));
        amounts.max()
    }

    fn values(&self, kind: GrantKind) -> impl Iterator<Item = &str> {
        let grants = self.grants.iter().filter(move |grant| grant.kind == kind);
        grants.map(|grant| grant.value.as_str())
    }
}

impl GrantKind {
    /// Returns the grant for a kind that takes no value.
    pub fn alone(self) -> Grant {
        self.of("")
    }

    /// Returns the grant for exactly this value. No grant covers a value that is malformed for its kind.
    pub fn of(self, value: impl Into<String>) -> Grant {
        let mut value = value.into();
        if self.syntax() == Syntax::Capability {
            let name = value.to_ascii_uppercase();
            value = name.strip_prefix("CAP_").unwrap_or(&name).to_owned();
        }
        Grant { kind: self, value }
    }
}

impl Grant {
    fn covers(&self, needed: &Self) -> bool {
        let includes_reading =
            (self.kind, needed.kind) == (GrantKind::Bind, GrantKind::BindReadOnly);
        if self.kind != needed.kind && !includes_reading {
            return false;
        }
        let (own, wanted) = (self.value.as_str(), needed.value.as_str());
        match self.kind.syntax() {
            Syntax::None | Syntax::Path | Syntax::Capability | Syntax::Word => own == wanted,
            Syntax::Pattern => matches_pattern(own, wanted),
            syntax @ (Syntax::Bytes | Syntax::Cpus | Syntax::Count) => {
                (syntax.amount(wanted)).is_some_and(|wanted| syntax.amount(own) >= Some(wanted))
            }
            Syntax::Domain => {
                own == wanted || is_domain(wanted) && wildcard(wanted).as_deref() == Some(own)
            }
            Syntax::Ports => ports(own).zip(ports(wanted)).is_some_and(|(own, wanted)| {
                own.1 == wanted.1
                    && own.0.contains(wanted.0.start())
                    && own.0.contains(wanted.0.end())
            }),
            Syntax::Subnet => match (own.parse::<IpNet>(), wanted.parse::<IpNet>()) {
                (Ok(own), Ok(wanted)) => own.contains(&wanted),
                _ => false,
            },
        }
    }

    /// Returns whether an administrator could write this grant.
    pub fn is_valid(&self) -> bool {
        self.kind.syntax().accepts(&self.value)
    }
}

impl Syntax {
    fn accepts(self, value: &str) -> bool {
        let is_made_of = |text: &str, signs: &str| {
            (text.chars()).all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
        };
        match self {
            Self::None => value.is_empty(),
            _ if value.is_empty() => false,
            Self::Pattern => is_made_of(value.strip_suffix('*').unwrap_or(value), "_.-:/@"),
            Self::Domain => is_domain(value.strip_prefix("*.").unwrap_or(value)),
            Self::Ports => ports(value).is_some(),
            Self::Subnet => value.parse::<IpNet>().is_ok(),
            Self::Path => {
                let is_name = |part: &str| !matches!(part, "" | "." | "..");
                let is_normal = |rest: &str| rest.is_empty() || rest.split('/').all(is_name);
                value.strip_prefix('/').is_some_and(is_normal)
                    && !value.contains('*')
                    && !value.contains("{{")
            }
            Self::Capability => is_made_of(value, "_"),
            Self::Word => is_made_of(value, "_.-:/="),
            Self::Bytes | Self::Cpus | Self::Count => self.amount(value).is_some(),
        }
    }

    fn amount(self, value: &str) -> Option<u64> {
        let amount = match self {
            Self::Bytes => parse_bytes(value).ok()?,
            Self::Cpus => {
                let cpus = value.parse::<f64>().ok().filter(|it| it.is_finite())?;
                (cpus * 1000.0).round() as u64
            }
            _ => value.parse().ok()?,
        };
        (amount > 0).then_some(amount)
    }

    fn expected(self) -> &'static str {
        match self {
            Self::None => "no value",
            Self::Pattern => "a name, which may end with `*`",
            Self::Domain => "a lowercase domain, which may begin with `*.`",
            Self::Ports => "a port or a range, such as `8080`, `8000-8010` or `53/udp`",
            Self::Subnet => "a subnet, such as `203.0.113.0/24`",
            Self::Path => "an absolute path without `..`, wildcards or a trailing `/`",
            Self::Capability => "a capability, such as `NET_ADMIN`",
            Self::Word => "one name",
            Self::Bytes => "a size, such as `512m` or `4g`",
            Self::Cpus => "a number of CPUs, such as `2` or `0.5`",
            Self::Count => "a number above zero",
        }
    }
}

fn kind_names() -> String {
    Vec::from_iter(GrantKind::ALL.iter().map(|kind| kind.name())).join(", ")
}

/// Returns whether the text is a lowercase domain without a wildcard.
pub fn is_domain(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    (text.split('.')).all(|label| !label.is_empty() && label.chars().all(is_allowed))
}

/// Returns the range and the protocol.
fn ports(text: &str) -> Option<(RangeInclusive<u16>, &str)> {
    let (range, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let (first, last): (u16, u16) = (first.parse().ok()?, last.parse().ok()?);
    let is_valid = 0 < first && first <= last && matches!(protocol, "tcp" | "udp");
    is_valid.then_some((first..=last, protocol))
}

impl FromStr for Grant {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Self, GrantError> {
        let (name, value) = text.split_once('=').unwrap_or((text, ""));
        let kind = GrantKind::ALL.iter().find(|kind| kind.name() == name);
        let kind = *kind.ok_or_else(|| GrantError::UnknownKind(name.to_owned()))?;
        let grant = kind.of(value);
        if grant.is_valid() {
            return Ok(grant);
        }
        Err(GrantError::Value {
            text: text.to_owned(),
            kind: kind.name(),
            expected: kind.syntax().expected(),
        })
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind.syntax() {
            Syntax::None => f.write_str(self.kind.name()),
            _ => write!(f, "{}={}", self.kind.name(), self.value),
        }
    }
}

impl TryFrom<String> for Grant {
    type Error = GrantError;

    fn try_from(text: String) -> Result<Self, GrantError> {
        text.parse()
    }
}

impl From<Grant> for String {
    fn from(grant: Grant) -> Self {
        grant.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(grant: &str, kind: GrantKind, covered: &[&str], others: &[&str]) {
        let grant: Grant = grant.parse().unwrap();
        assert_eq!(grant.to_string().parse::<Grant>().as_ref(), Ok(&grant));
        for value in covered {
            assert!(grant.covers(&kind.of(*value)), "{grant} must cover {value}");
        }
        for value in others {
            assert!(!grant.covers(&kind.of(*value)), "{grant} covers {value}");
        }
    }

    #[test]
    #[rustfmt::skip]
    fn a_grant_covers_one_thing() {
        use GrantKind::*;
        check("domain=example.com", Domain, &["example.com"], &["a.example.com", "*.example.com"]);
        check("domain=*.example.com", Domain, &["a.example.com", "*.example.com"],
            &["example.com", "a.b.example.com", "*.b.example.com", "A.example.com", ".example.com", "aexample.com"]);
        check("domain=example.com", Fetch, &[], &["example.com"]);
        check("port=8000-8010", Port, &["8000", "8005-8010/tcp"], &["7999", "8010-8011", "8000/udp", "8005-8001"]);
        check("port=53/udp", Port, &["53/udp"], &["53"]);
        check("volume=data-*", Volume, &["data-1", "data-{{.Task.Slot}}"], &["data", "{{.Task.Slot}}"]);
        check("volume=data", Volume, &["data"], &["data2"]);
        check("bind=/srv/shop", BindReadOnly, &["/srv/shop"], &["/srv/shop/link", "/srv/shop/..", "/srv"]);
        check("bind-ro=/srv/shop", Bind, &[], &["/srv/shop"]);
        check("cap=net_admin", Capability, &["CAP_NET_ADMIN", "net_admin"], &["ALL", "SYS_ADMIN"]);
        check("subnet=203.0.113.0/24", Subnet, &["203.0.113.128/25"], &["203.0.112.0/23"]);
        check("privileged", HostNetwork, &[], &[""]);
    }

    #[test]
    fn malformed_grants_are_refused() {
        let all = "root privileged=yes port port=0 port=2-1 port=80/sctp domain=* domain=A.com \
                   bind=srv bind=/srv/ bind=/srv/../etc bind=/srv/* volume=a*b subnet=10.0.0.1 cap= \
                   memory=0 memory=a cpus=-1 cpus=inf replicas=1.5";
        for text in all.split_whitespace() {
            assert!(text.parse::<Grant>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_scope_is_one_project() {
        let is_valid = |stack: &str| {
            let (stack, grants) = (stack.to_owned(), BTreeSet::new());
            StackScope { stack, grants }.check().is_ok()
        };
        assert!(is_valid("shop_2"));
        for stack in ["", "Shop", "-shop", "a/b", "shop*", NO_STACK] {
            assert!(!is_valid(stack), "{stack}");
        }
    }
}
