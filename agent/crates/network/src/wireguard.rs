//! Encrypted networks, whose VXLAN tunnels run inside a single WireGuard interface per node.
//!
//! ```text
//! bridge ── whx… ── VXLAN, UDP 4790 between inner addresses ── whxg… ══ WireGuard, UDP 51830 ══ other nodes
//! ```
//!
//! A node's inner address is derived from its tunnel address, and only the node's own key may send
//! from it. The [`kernel`] provides the interface if it supports WireGuard. Otherwise a
//! [`userspace`] process serves it, and outlives the node's process.
//!
//! The design fails closed. Tunnels of unencrypted networks use a different port, and on every
//! other interface the firewall drops traffic to the inner port or to an inner address. A node
//! without a key, or without the interface, therefore exchanges no traffic.
//!
//! With one interface for all networks, each pair of nodes needs one tunnel and one key, even through NAT.

mod kernel;
pub mod userspace;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use boringtun::x25519::{PublicKey, StaticSecret};
use ipnet::Ipv6Net;
use serde::{Deserialize, Serialize};
use wharfie_model::id::NetworkId;
use wharfie_model::network::WireGuardKey;
use wharfie_model::sha256::Sha256;
use wharfie_sys::tasks;

use super::record::NetworkRecord;
use super::uplink::outer_mtu;
use super::{NetworkError, Networks, sysctl};

/// The UDP port between nodes. WireGuard's usual one, 51820, is left to the host's own VPN.
pub(super) const PORT: u16 = 51830;
/// The UDP port for VXLAN inside the interface.
pub(super) const INNER_PORT: u16 = 4790;
/// Keepalive interval that keeps a NAT mapping open from the side behind the NAT. wg(8) recommends
/// this value.
const KEEPALIVE_SECONDS: u16 = 25;
/// A unique local prefix (RFC 4193), the same in all clusters: it never leaves the interface.
const INNER_PREFIX: [u8; 8] = [0xfd, 0x77, 0x68, 0x61, 0x72, 0x66, 0, 0];
/// The minimum MTU that IPv6 accepts (RFC 8200, section 5).
const MIN_MTU: u32 = 1280;

/// A Curve25519 private or public key.
pub type Key = WireGuardKey;

pub fn public_key(private: &Key) -> Key {
    PublicKey::from(&StaticSecret::from(*private)).to_bytes()
}

/// Returns a node's address inside the interface.
pub(super) fn inner_address(node: IpAddr) -> Ipv6Addr {
    let digest: [u8; 32] = Sha256::digest(node.to_string());
    let mut octets = [0; 16];
    let (prefix, host) = octets.split_at_mut(INNER_PREFIX.len());
    prefix.copy_from_slice(&INNER_PREFIX);
    host.copy_from_slice(&digest[..8]);
    octets.into()
}

/// Returns the interface's MTU: the `outer` MTU minus the IP and UDP headers and WireGuard's header
/// and tag.
pub(super) fn mtu(outer: u32, node: IpAddr) -> u32 {
    let overhead = if node.is_ipv4() { 60 } else { 80 };
    outer.saturating_sub(overhead).max(MIN_MTU)
}

/// The whole configuration of the interface.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Config {
    private_key: Key,
    /// The tunnel address of this node.
    local: IpAddr,
    peers: Vec<Peer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Peer {
    public_key: Key,
    /// The peer's tunnel address. Packets go there until the peer sends from another address, as it
    /// does from behind a NAT.
    node: IpAddr,
}

impl Peer {
    fn endpoint(self) -> SocketAddr {
        SocketAddr::new(self.node, PORT)
    }
}

impl Config {
    /// Builds the configuration, or returns `None` if there is no encrypted network. If networks
    /// disagree, the last one takes precedence. `private_keys` has the newest key last. The node
    /// keeps using an older key for as long as that is the key the other nodes know.
    fn of(networks: &[&NetworkRecord], private_keys: &[Key]) -> Option<Self> {
        let mut own = None;
        let mut peers = BTreeMap::new();
        for overlay in networks
            .iter()
            .filter_map(|network| network.overlay.as_ref())
        {
            if let Some(keys) = &overlay.encryption {
                own = Some((overlay.local, parse_key(&keys.own)));
                peers.extend(&keys.peers);
            }
        }
        let (local, announced) = own?;
        let is_announced = |key: &&Key| Some(public_key(key)) == announced;
        let private_key = private_keys.iter().find(is_announced);
        let peer = |(node, key): (&IpAddr, &String)| {
            let (node, public_key) = (*node, parse_key(key)?);
            Some(Peer { public_key, node })
        };
        Some(Self {
            private_key: *private_key.or(private_keys.last())?,
            local,
            peers: peers.into_iter().filter_map(peer).collect(),
        })
    }
}

fn parse_key(text: &str) -> Option<Key> {
    hex::decode(text).ok()?.try_into().ok()
}

impl Networks {
    /// Sets this node's private keys, newest last. They take effect with the next change to an
    /// encrypted network.
    pub fn set_wireguard_keys(&self, private_keys: Vec<Key>) {
        self.state().wireguard_keys = private_keys;
    }

    /// Configures the interface for the encrypted networks, or deletes it if there are none. The
    /// network `changed` has the newest keys, and the network `removed` is about to be deleted.
    pub(super) async fn ensure_wireguard(
        &self,
        changed: Option<&NetworkId>,
        removed: Option<&NetworkId>,
    ) -> Result<(), NetworkError> {
        let _one = self.wireguard_lock.lock().await;
        let name = self.instance.wireguard();
        let config = {
            let state = self.state();
            let mut networks: Vec<&NetworkRecord> = state.networks.values().collect();
            networks.retain(|network| network.is_encrypted() && Some(&network.id) != removed);
            networks.sort_by_key(|network| Some(&network.id) == changed);
            (!networks.is_empty()).then(|| Config::of(&networks, &state.wireguard_keys))
        };
        match config {
            Some(Some(config)) => self.configure_wireguard(&name, config).await,
            // A starting node repairs its networks before it has read its keys.
            Some(None) => Ok(()),
            None => (self.netlink.delete(&name).await)
                .map_err(super::kernel("delete the WireGuard interface")),
        }
    }

    async fn configure_wireguard(&self, name: &str, config: Config) -> Result<(), NetworkError> {
        let mtu = mtu(outer_mtu(&self.netlink, config.local).await?, config.local);
        let address = Ipv6Net::new_assert(inner_address(config.local), 64).into();
        let configure = async {
            self.load_wireguard(name, config).await?;
            let link = self.netlink.link(name).await?;
            let link = link.ok_or(io::ErrorKind::NotFound)?;
            // Every change triggers a notification, which makes the repair call this function
            // again.
            if link.mtu != mtu || !link.is_up {
                let alias = "encrypted networks of wharfie".to_owned();
                (self.netlink.configure_link(link.index, alias, Some(mtu))).await?;
            }
            if !self.netlink.addresses(link.index).await?.contains(&address) {
                sysctl::set_ipv6(name, sysctl::Ipv6::Static)?;
                self.netlink.add_address(link.index, address).await?;
            }
            Ok(())
        };
        (configure.await).map_err(|source| NetworkError::WireGuard { port: PORT, source })
    }

    /// Creates the interface if it is missing, and gives it its keys and peers.
    async fn load_wireguard(&self, name: &str, config: Config) -> io::Result<()> {
        let in_kernel = async {
            if self.netlink.link(name).await?.is_none() {
                self.netlink.add_wireguard(name).await?;
            }
            let (name, config) = (name.to_owned(), config.clone());
            tasks::blocking(move || kernel::configure(&name, &config)).await
        };
        match in_kernel.await {
            // The kernel lacks WireGuard, or the interface is not a kernel WireGuard interface.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::ENOENT)) => {
                userspace::configure(&self.wireguard_socket, name, config).await
            }
            result => result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(own: &Key, peers: &[(&str, &str)]) -> NetworkRecord {
        let peers: BTreeMap<_, _> = peers.iter().copied().collect();
        let record = serde_json::json!({
            "id": "n", "name": "n", "bridge": "wh-n", "subnet": "10.1.0.0/24", "gateway": "10.1.0.1",
            "internal": false, "inter_container": true, "masquerade": true,
            "overlay": {
                "vni": 1, "local": "192.0.2.1", "remote": [],
                "encryption": {"own": hex::encode(public_key(own)), "peers": peers},
            },
        });
        serde_json::from_value(record).unwrap()
    }

    #[test]
    fn a_node_keeps_its_old_key_until_the_others_know_the_new_one() {
        let (old, new, lost) = ([1; 32], [2; 32], [3; 32]);
        for (announced, expected) in [(old, old), (new, new), (lost, new)] {
            let config = Config::of(&[&network(&announced, &[])], &[old, new]).unwrap();
            assert_eq!(config.private_key, expected);
        }
    }

    #[test]
    fn peers_are_collected_from_all_networks() {
        let (own, a, b) = ([1; 32], "aa".repeat(32), "bb".repeat(32));
        let first = network(&own, &[("192.0.2.2", &a), ("192.0.2.3", "no key")]);
        let last = network(&own, &[("192.0.2.2", &b), ("192.0.2.4", &a)]);
        let peers = Config::of(&[&first, &last], &[own]).unwrap().peers;
        let peers: Vec<String> = (peers.iter())
            .map(|peer| format!("{} {:x}", peer.endpoint(), peer.public_key[0]))
            .collect();
        assert_eq!(peers, ["192.0.2.2:51830 bb", "192.0.2.4:51830 aa"]);
    }
}
