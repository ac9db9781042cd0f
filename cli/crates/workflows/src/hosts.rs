//! Sets up and upgrades hosts over ssh, for `cluster init USER@HOST`, `node add` and
//! `cluster upgrade`.
//!
//! ```text
//! inspect ─► check ─► install ─► probe the ports ─► init or join
//! (reads)    (pure)   └───── undone by any failure ─────┘
//! ```
//!
//! | module | what it does |
//! |---|---|
//! | [`shell`], [`host`] | runs the functions of `host.sh` on a host |
//! | [`facts`] | what a host is like, and whether it is suitable |
//! | [`release`] | finds the program for an architecture |
//! | [`steps`], [`setup`] | decides what a host lacks; installs that, or takes it back |
//! | [`ports`], [`probe`] | checks the ports between hosts; the hosts' side of that check |
//!
//! The shell only puts a node in place. Everything about the cluster goes through the API, and
//! nothing about a host is stored on the client.
//!
//! The client runs `ssh`, and a node's ssh address is one of its labels. The user's ssh configuration therefore
//! applies, no node holds a key to another, and no node can be told to replace its own program.

mod facts;
mod host;
pub mod ports;
pub mod probe;
mod release;
mod setup;
mod shell;
mod steps;

use hyper::Method;
use scheduler::control_plane::command::NodeUpdate;
use thiserror::Error;
use wharfie_api_types::x::node::NodeView;
use wharfie_client::{ApiError, Client, SshAddress, escape};

pub use self::host::Host;
pub use self::release::{Programs, ReleaseArgs};
pub use self::setup::{Setup, undo_on_failure};

/// The node label that holds its ssh address. It is in the cluster, so that any administrator can
/// upgrade the node.
const SSH_LABEL: &str = "wharfie.ssh";

#[derive(Debug, Error)]
#[error("expected [USER@]HOST[:PORT], or the name of a host in your ssh configuration")]
pub struct AddressError;

/// Parses `USER@HOST:PORT`, with or without `ssh://`.
pub fn parse_address(text: &str) -> Result<SshAddress, AddressError> {
    let text = text.strip_prefix("ssh://").unwrap_or(text);
    // Addresses also come from labels, and a `ProxyCommand` passes them to a local shell.
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "@.:-_/".contains(c);
    let address = SshAddress::parse(text).filter(|_| text.chars().all(is_plain));
    address.ok_or(AddressError)
}

/// Returns the ssh address of a node, if it has a valid one.
pub fn address_of(node: &NodeView) -> Option<SshAddress> {
    parse_address(node.labels.get(SSH_LABEL)?).ok()
}

/// Stores the ssh address of a node in the cluster.
pub async fn record_address(
    manager: &Client,
    node: &str,
    address: &SshAddress,
) -> Result<(), ApiError> {
    let update = NodeUpdate {
        set_labels: [(SSH_LABEL.to_owned(), address.to_string())].into(),
        ..NodeUpdate::default()
    };
    let path = format!("/x/nodes/{}", escape(node));
    manager.send(Method::POST, &path, &update).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_cannot_carry_options_or_commands() {
        for valid in ["web1", "root@203.0.113.1", "ssh://ann@example.com:2222"] {
            assert!(parse_address(valid).is_ok(), "{valid}");
        }
        for invalid in ["", "-oProxyCommand=id", "a@`id`", "$(id)@a", "a;b", "a/b"] {
            assert!(parse_address(invalid).is_err(), "{invalid}");
        }
    }
}
