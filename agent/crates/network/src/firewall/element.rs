//! Encodes changes to a few set elements as netlink messages. Does no I/O.
//!
//! Starting or stopping a container changes only elements. Running `nft` for that takes 15 ms, half
//! of it CPU time, whereas the kernel needs 0.1 ms for the messages. Everything else is changed
//! through rule text: chains, intervals, and sets whose elements rarely change.
//!
//! ```text
//! "whv0123" . 02:42:0a:01:00:02 . 10.1.0.2
//! └─ 16 bytes ┴─ 6 bytes, 2 zero ┴ 4 bytes
//! ```
//!
//! Each part of a key or value starts at a multiple of 4 bytes, the size of a register.
//!
//! Source: `include/uapi/linux/netfilter/nf_tables.h`.

use std::net::IpAddr;

use wharfie_sys::nfnetlink::{BatchMessage, attribute, nested, zero_terminated};
use wharfie_sys::nft_batch::SUBSYSTEM;

use super::Firewall;
use super::set::Set;
use crate::address::parse_mac;

const NEW_ELEMENTS: u16 = SUBSYSTEM << 8 | 12;
const DELETE_ELEMENTS: u16 = SUBSYSTEM << 8 | 14;

/// Number of elements that fit into one attribute (64 KB) and into the socket buffer. Each element
/// is at most 100 bytes.
const MAX_ELEMENTS: usize = 500;

/// Length of an interface's name with its terminating zero.
const IFNAMSIZ: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ElementChange {
    Delete,
    Add,
}

impl ElementChange {
    /// Returns the `nft` command.
    pub(super) fn verb(self) -> &'static str {
        match self {
            Self::Delete => "delete",
            Self::Add => "add",
        }
    }
}

/// The type of a part of an element's key or value.
#[derive(Clone, Copy, Debug)]
enum Part {
    Interface,
    Mac,
    Address,
    Protocol,
    Port,
    /// A 128-bit number in hexadecimal.
    Number,
}

impl Firewall {
    /// Returns the messages that change these rules into `wanted`, or `None` if that requires rule
    /// text.
    pub(crate) fn element_messages(&self, wanted: &Self, table: &str) -> Option<Vec<BatchMessage>> {
        let changes = self.changed_elements(wanted);
        let count: usize = changes.iter().map(|(_, _, elements)| elements.len()).sum();
        if self.chains != wanted.chains || count > MAX_ELEMENTS {
            return None;
        }
        (changes.into_iter())
            .map(|(change, set, elements)| message(change, set, &elements, table))
            .collect()
    }
}

fn message(
    change: ElementChange,
    set: Set,
    elements: &[&String],
    table: &str,
) -> Option<BatchMessage> {
    let (key, value) = parts(set)?;
    let mut list = Vec::new();
    for element in elements {
        nested(&mut list, 1, &encode_element(key, value, element)?);
    }
    let mut attributes = Vec::new();
    attribute(&mut attributes, 1, &zero_terminated(table));
    attribute(&mut attributes, 2, &zero_terminated(&set.name()));
    nested(&mut attributes, 3, &list);
    let (kind, flags) = match change {
        ElementChange::Delete => (DELETE_ELEMENTS, 0),
        ElementChange::Add => (NEW_ELEMENTS, libc::NLM_F_CREATE),
    };
    let family = match set.family() {
        "inet" => libc::NFPROTO_INET,
        "bridge" => libc::NFPROTO_BRIDGE,
        _ => return None,
    };
    Some(BatchMessage {
        kind,
        flags,
        family: u8::try_from(family).ok()?,
        attributes,
    })
}

/// Returns the types of a set's keys and, for a map, of its values. Returns `None` for sets that
/// are changed through rule text.
fn parts(set: Set) -> Option<(&'static [Part], &'static [Part])> {
    use Part::{Address, Interface, Mac, Number, Port, Protocol};
    let parts: (&'static [Part], &'static [Part]) = match set {
        Set::Veths => (&[Interface], &[]),
        Set::Pinned(_) => (&[Interface, Mac, Address], &[]),
        Set::Advertisable => (&[Interface, Mac, Number], &[]),
        Set::OnTwoNetworks(_) => (&[Interface, Address], &[]),
        Set::InHostNetwork(_) => (&[Address], &[]),
        Set::Hairpin(_) => (&[Address, Address], &[]),
        Set::Published(_) | Set::IngressTargets(_) => (&[Address, Protocol, Port], &[]),
        Set::RelayedPorts => (&[Protocol, Port], &[]),
        Set::VirtualAddress(_) => (&[Address], &[Address]),
        Set::PortOfAnyAddress(..) => (&[Port], &[Address, Port]),
        Set::PortOfAddress(..) => (&[Address, Port], &[Address, Port]),
        Set::Bridges
        | Set::BridgesV6
        | Set::Internal
        | Set::SameBridge
        | Set::InterContainer
        | Set::ForwardBlocked(_)
        | Set::HostInterfaces
        | Set::SameHostInterface
        | Set::Masquerade(_)
        | Set::IngressPort(..)
        | Set::IngressPortOfAddress(..)
        | Set::Restricted(_)
        | Set::RestrictedOnAddress(_)
        | Set::SourceOnOverlay(_)
        | Set::Subnets(_)
        | Set::PreservingSource(_)
        | Set::EntryMark
        | Set::EntryZone
        | Set::Marks
        | Set::TunnelPorts
        | Set::EncryptedPorts
        | Set::TunnelPeers(_)
        | Set::Tunnels
        | Set::FromMembers
        | Set::FromIngressNodes
        | Set::NodeMacs
        | Set::TunnelMac
        | Set::TunnelGatewayMac
        | Set::EntryNodes
        | Set::SubnetsOfBridgeTable(_)
        | Set::MarksOfFamily(_)
        | Set::EntryAddress(_) => return None,
    };
    Some(parts)
}

/// Encodes an element as in rule text: `key`, or `key : value`.
fn encode_element(key: &[Part], value: &[Part], text: &str) -> Option<Vec<u8>> {
    let mut element = Vec::new();
    let mut add = |kind: u16, parts: &[Part], text: &str| {
        let mut data = Vec::new();
        attribute(&mut data, 1, &encode(parts, text)?);
        nested(&mut element, kind, &data);
        Some(())
    };
    if value.is_empty() {
        add(1, key, text)?;
    } else {
        let (key_text, value_text) = text.split_once(" : ")?;
        add(1, key, key_text)?;
        add(2, value, value_text)?;
    }
    Some(element)
}

fn encode(parts: &[Part], text: &str) -> Option<Vec<u8>> {
    let texts: Vec<&str> = text.split(" . ").collect();
    if texts.len() != parts.len() {
        return None;
    }
    let mut bytes = Vec::new();
    for (part, text) in parts.iter().zip(&texts) {
        bytes.extend(part.encode(text)?);
        if parts.len() > 1 {
            bytes.resize(bytes.len().next_multiple_of(4), 0);
        }
    }
    Some(bytes)
}

impl Part {
    /// Encodes a part in network byte order.
    fn encode(self, text: &str) -> Option<Vec<u8>> {
        Some(match self {
            Self::Interface => {
                let mut name = text
                    .strip_prefix('"')?
                    .strip_suffix('"')?
                    .as_bytes()
                    .to_vec();
                if name.len() >= IFNAMSIZ {
                    return None;
                }
                name.resize(IFNAMSIZ, 0);
                name
            }
            Self::Mac => parse_mac(text)?.to_vec(),
            Self::Address => match text.parse::<IpAddr>().ok()? {
                IpAddr::V4(address) => address.octets().to_vec(),
                IpAddr::V6(address) => address.octets().to_vec(),
            },
            Self::Protocol => match text {
                "tcp" => vec![6],
                "udp" => vec![17],
                _ => return None,
            },
            Self::Port => text.parse::<u16>().ok()?.to_be_bytes().to_vec(),
            Self::Number => {
                let digits = text.strip_prefix("0x")?;
                let number = u128::from_str_radix(digits, 16).ok()?;
                number.to_be_bytes().to_vec()
            }
        })
    }
}

#[cfg(test)]
mod tests;
