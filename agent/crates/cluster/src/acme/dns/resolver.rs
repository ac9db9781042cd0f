//! Asks recursive name servers where a record belongs: its aliases, its zone and the zone's servers.

use std::net::{IpAddr, SocketAddr};

use futures::future::join_all;
use hickory_proto::rr::{Name, RData, RecordType};
use wharfie_sys::if_exists;

use super::error::DnsError;
use super::{exchange, parse_name};

const RESOLV_CONF: &str = "/etc/resolv.conf";
const DNS_PORT: u16 = 53;
const MAX_ALIASES: usize = 8;
/// The root zone has 13.
const MAX_NAME_SERVERS: usize = 13;

pub(super) struct Resolver(Vec<SocketAddr>);

/// An authoritative server of a zone.
pub(super) struct NameServer {
    pub(super) name: Name,
    pub(super) addresses: Vec<SocketAddr>,
}

impl Resolver {
    /// Uses the given servers, or the host's if there are none.
    pub(super) fn new(servers: &[SocketAddr]) -> Result<Self, DnsError> {
        if !servers.is_empty() {
            return Ok(Self(servers.to_vec()));
        }
        let text = if_exists::text(RESOLV_CONF).map_err(|source| DnsError::Read {
            path: RESOLV_CONF.into(),
            source,
        })?;
        let lines = text.lines();
        let addresses = lines
            .filter_map(|line| line.trim_start().strip_prefix("nameserver"))
            .filter_map(|rest| rest.split_whitespace().next()?.parse::<IpAddr>().ok());
        Ok(Self(
            addresses.map(|ip| SocketAddr::new(ip, DNS_PORT)).collect(),
        ))
    }

    /// Returns `_acme-challenge.DOMAIN`, or the end of its chain of aliases.
    pub(super) async fn challenge_name(&self, domain: &str) -> Result<Name, DnsError> {
        let first = parse_name(&format!("_acme-challenge.{domain}"))?;
        let Some(mut name) = self.alias(&first).await? else {
            return Ok(first);
        };
        // An alias for `*.DOMAIN` delegates nothing, and stops matching once the record exists.
        let unused = parse_name(&format!("_wharfie-unused.{domain}"))?;
        if self.alias(&unused).await?.as_ref() == Some(&name) {
            return Ok(first);
        }
        for _ in 0..MAX_ALIASES {
            match self.alias(&name).await? {
                Some(target) => name = target,
                None => return Ok(name),
            }
        }
        Err(DnsError::AliasLoop {
            name: first.to_ascii(),
        })
    }

    /// Returns the zone that contains a name: the name itself, or one of its ancestors.
    pub(super) async fn zone_of(&self, name: &Name) -> Result<Name, DnsError> {
        let mut zone = name.clone();
        while !zone.is_root() {
            // The target of an alias may be in a zone that the resolver cannot look up.
            if self.alias(&zone).await?.is_none()
                && !self.query(&zone, RecordType::SOA).await?.is_empty()
            {
                return Ok(zone);
            }
            zone = zone.base_name();
        }
        Err(DnsError::NoZone {
            name: name.to_ascii(),
        })
    }

    /// Returns the servers of a zone. At least one has an address.
    pub(super) async fn name_servers(&self, zone: &Name) -> Result<Vec<NameServer>, DnsError> {
        let mut lookups = Vec::new();
        for data in self.query(zone, RecordType::NS).await? {
            if let RData::NS(name) = data {
                lookups.push(self.name_server(name.0));
            }
        }
        lookups.truncate(MAX_NAME_SERVERS);
        let servers = join_all(lookups).await;
        if servers.iter().all(|server| server.addresses.is_empty()) {
            return Err(DnsError::NoNameServer {
                zone: zone.to_ascii(),
            });
        }
        Ok(servers)
    }

    /// A server whose addresses cannot be looked up has none, and so counts as unreachable.
    async fn name_server(&self, name: Name) -> NameServer {
        let mut addresses = Vec::new();
        for kind in [RecordType::A, RecordType::AAAA] {
            let records = self.query(&name, kind).await.unwrap_or_default();
            let ips = records.iter().filter_map(RData::ip_addr);
            addresses.extend(ips.map(|ip| SocketAddr::new(ip, DNS_PORT)));
        }
        addresses.truncate(MAX_NAME_SERVERS);
        NameServer { name, addresses }
    }

    async fn alias(&self, name: &Name) -> Result<Option<Name>, DnsError> {
        match self.query(name, RecordType::CNAME).await?.pop() {
            Some(RData::CNAME(target)) => Ok(Some(target.0)),
            _ => Ok(None),
        }
    }

    /// Asks each server in turn, until one responds.
    async fn query(&self, name: &Name, kind: RecordType) -> Result<Vec<RData>, DnsError> {
        let mut error = DnsError::NoResolver;
        for server in &self.0 {
            match exchange::query(*server, name, kind).await {
                Ok(records) => return Ok(records),
                Err(source) => {
                    let name = name.to_ascii();
                    error = DnsError::Lookup { name, source };
                }
            }
        }
        Err(error)
    }
}
