//! Validates what a node claims about itself, before any of it reaches the replicated state or other nodes.
//!
//! | claim | arrives with | rule |
//! |---|---|---|
//! | id | join | 32 lower-case hex digits, and not the hostname of a node |
//! | address | join, session | an address that other nodes can send to; belongs to one node ([`address_holder`]) |
//! | description | join, session | printable and bounded; the WireGuard key belongs to one node ([`key_holder`]) |
//! | task status | session | bounded; [`observe`](crate::reconcile::observe) accepts statuses only for the node's own tasks |
//!
//! Engine labels and resources cannot be verified, and are taken as reported. The hostname only proposes the
//! node's [name](super::node_name).

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::Serialize;
use thiserror::Error;
use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, NodeDescription};
use wharfie_model::task::TaskStatus;
use wharfie_model::task_report::Report;

use crate::state::State;

const ID_DIGITS: usize = 32;
const WIREGUARD_KEY_DIGITS: usize = 64;
/// Limit on the length of a string. Hostnames have at most 253 characters, and the web UI's URL
/// contains one.
const MAX_TEXT_BYTES: usize = 512;
/// Leaves room for 50,000 routes.
const MAX_DESCRIPTION_BYTES: usize = 1 << 20;
/// A status with a full health log has about 20 KiB.
const MAX_STATUS_BYTES: usize = 256 << 10;
/// Leaves room for 10,000 volumes with their labels.
const MAX_VOLUMES_BYTES: usize = 4 << 20;
/// Far above any machine, and low enough that the sum over all nodes fits into 64 bits.
const MAX_CPU_MILLIS: u64 = 1 << 30;
const MAX_MEMORY_BYTES: u64 = 1 << 48;

/// A claim that the cluster does not accept.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ClaimError {
    #[error("the node id is invalid: it must be {ID_DIGITS} lower-case hexadecimal digits")]
    Id,
    #[error("the node id is the hostname of another node")]
    IdIsHostname,
    #[error("other nodes cannot reach a node at {address}: choose another `--advertise-addr`")]
    Address { address: SocketAddr },
    #[error("the node's {field} is invalid")]
    Description { field: &'static str },
    #[error("the node's description is larger than {MAX_DESCRIPTION_BYTES} bytes")]
    DescriptionTooLarge,
}

/// Checks the id of a joining node. It becomes part of a certificate, and commands prefer it to hostnames.
///
/// # Errors
///
/// Returns [`ClaimError::Id`] or [`ClaimError::IdIsHostname`].
pub fn check_id(state: &State, id: &NodeId) -> Result<(), ClaimError> {
    if !is_hex(id.as_str(), ID_DIGITS) {
        return Err(ClaimError::Id);
    }
    let mut others = state.nodes.values().filter(|node| node.id != *id);
    if others.any(|other| other.description.hostname == id.as_str()) {
        return Err(ClaimError::IdIsHostname);
    }
    Ok(())
}

/// Checks that an address can identify a single host. Loopback is valid only in a cluster that is
/// confined to one host.
///
/// # Errors
///
/// Returns [`ClaimError::Address`].
pub fn check_address(state: &State, address: SocketAddr) -> Result<(), ClaimError> {
    let ip = address.ip();
    let mut known = state.nodes.values().filter_map(|node| node.address);
    let is_invalid = address.port() == 0
        || ip.is_unspecified()
        || ip.is_multicast()
        || ip == IpAddr::from([255; 4])
        // An IPv4-mapped address would be a second spelling of another node's address.
        || ip != ip.to_canonical()
        || ip.is_loopback() && known.any(|known| !known.ip().is_loopback());
    if is_invalid {
        return Err(ClaimError::Address { address });
    }
    Ok(())
}

/// Checks a description, which terminals print and every manager stores.
///
/// # Errors
///
/// Returns [`ClaimError::Description`] or [`ClaimError::DescriptionTooLarge`].
pub fn check_description(description: &NodeDescription) -> Result<(), ClaimError> {
    if json_len(description) > MAX_DESCRIPTION_BYTES {
        return Err(ClaimError::DescriptionTooLarge);
    }
    let is_printable = |text: &String| !text.chars().any(char::is_control);
    let is_short = |text: &String| text.len() <= MAX_TEXT_BYTES && is_printable(text);
    let labels = description.engine_labels.iter();
    let mut labels = labels.flat_map(|(key, value)| [key, value]);
    let named = &description.named_resources;
    let mut resources = (description.generic_resources.keys())
        .chain(named.keys())
        .chain(named.values().flatten());
    let key = &description.wireguard_key;
    let fields = [
        ("hostname", is_short(&description.hostname)),
        ("architecture", is_short(&description.architecture)),
        ("operating system", is_short(&description.os)),
        ("version", is_short(&description.engine_version)),
        ("CA digest", is_short(&description.ca)),
        ("web UI URL", is_short(&description.ui_url)),
        ("list of labels", labels.all(is_printable)),
        ("list of generic resources", resources.all(is_short)),
        (
            "list of addresses",
            description.host_addresses.len() <= NodeDescription::MAX_HOST_ADDRESSES,
        ),
        ("CPU count", description.cpu_millis <= MAX_CPU_MILLIS),
        ("memory size", description.memory <= MAX_MEMORY_BYTES),
        (
            "WireGuard key",
            key.is_empty() || is_hex(key, WIREGUARD_KEY_DIGITS),
        ),
    ];
    match fields.into_iter().find(|(_, is_valid)| !is_valid) {
        Some((field, _)) => Err(ClaimError::Description { field }),
        None => Ok(()),
    }
}

/// Drops the details of statuses that are too large to replicate. The state and the exit code remain. An oversized
/// health report or list of volumes is ignored, and so is a volume with an unprintable name.
pub fn bound_report(report: &mut Report) {
    report
        .health
        .take_if(|health| json_len(&*health) > MAX_STATUS_BYTES);
    report
        .volumes
        .take_if(|volumes| json_len(&*volumes) > MAX_VOLUMES_BYTES);
    if let Some(volumes) = &mut report.volumes {
        volumes.retain(|volume| volume.name.bytes().all(|byte| byte.is_ascii_graphic()));
    }
    if json_len(&report.abandoned_volumes) > MAX_VOLUMES_BYTES {
        report.abandoned_volumes.clear();
    }
    (report.abandoned_volumes).retain(|name, _| name.bytes().all(|byte| byte.is_ascii_graphic()));
    if json_len(&report.former_paths) > MAX_VOLUMES_BYTES {
        report.former_paths.clear();
    }
    if json_len(&report.data_in_use) > MAX_VOLUMES_BYTES {
        report.data_in_use.clear();
    }
    for (_, status) in &mut report.tasks {
        if json_len(&*status) > MAX_STATUS_BYTES {
            let reason = "the node reported a status that is too large";
            *status = TaskStatus {
                exit_code: status.exit_code,
                ..TaskStatus::new(status.state, status.at, reason)
            };
        }
    }
}

/// Returns the other node with this IP address. Ports are ignored: tunnels and WireGuard peers are
/// keyed by IP address.
pub fn address_holder<'a>(
    state: &'a State,
    claimant: &NodeId,
    address: SocketAddr,
) -> Option<&'a Arc<Node>> {
    let has_address = |node: &Node| node.address.is_some_and(|own| own.ip() == address.ip());
    (state.nodes.values()).find(|node| node.id != *claimant && has_address(node))
}

/// Returns the other node with this WireGuard key. A second peer with the same key would replace the first on all nodes.
pub(super) fn key_holder<'a>(
    state: &'a State,
    claimant: &NodeId,
    key: &str,
) -> Option<&'a Arc<Node>> {
    if key.is_empty() {
        return None;
    }
    (state.nodes.values())
        .find(|node| node.id != *claimant && node.description.wireguard_key == key)
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits
        && text
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Returns the length of a value as JSON, or `usize::MAX` if it cannot be encoded.
fn json_len(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(usize::MAX, |json| json.len())
}

#[cfg(test)]
mod tests;
