//! Judges the paths between hosts by what their probes have observed. Pure.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;

use crate::hosts::probe::{Listening, Observation, TUNNEL_PORT};

/// A host that is about to join, or a node of the cluster.
pub(super) struct Party {
    pub(super) name: String,
    pub(super) address: SocketAddr,
    pub(super) is_new: bool,
    /// `None` for a node that runs no probe.
    pub(super) listening: Option<Listening>,
    pub(super) observed: BTreeSet<Observation>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Open,
    Blocked,
    /// One of the ends cannot take part.
    Unknown,
}

#[derive(Clone, Copy)]
enum Protocol {
    Tcp,
    Udp,
}

/// One direction between two hosts.
pub(super) struct Path<'a> {
    from: &'a Party,
    to: &'a Party,
    protocol: Protocol,
}

/// Returns the paths to and from new hosts that have this verdict.
pub(super) fn paths(parties: &[Party], verdict: Verdict) -> Vec<Path<'_>> {
    let mut paths = Vec::new();
    for from in parties {
        for to in parties.iter().filter(|to| are_peers(from, to)) {
            let both = [Protocol::Tcp, Protocol::Udp].map(|protocol| Path { from, to, protocol });
            paths.extend(both.into_iter().filter(|path| path.verdict() == verdict));
        }
    }
    paths
}

/// Returns whether the paths between two hosts are checked.
pub(super) fn are_peers(one: &Party, other: &Party) -> bool {
    one.address != other.address && (one.is_new || other.is_new)
}

impl Path<'_> {
    fn verdict(&self) -> Verdict {
        let Self { from, to, protocol } = self;
        let Some(sender) = from.listening else {
            return Verdict::Unknown;
        };
        let (source, target) = (from.address.ip(), to.address.ip());
        let is_open = match protocol {
            Protocol::Tcp => from.observed.contains(&Observation::ConnectedTo(target)),
            Protocol::Udp => {
                // A node with overlay networks reserves the port for its tunnels, in both directions.
                let is_reserved = sender.is_tunnel_port_taken
                    && from.observed.contains(&Observation::CannotSendTo(target));
                if is_reserved || to.listening.is_none_or(|it| it.is_tunnel_port_taken) {
                    return Verdict::Unknown;
                }
                to.observed.contains(&Observation::ReceivedFrom(source))
            }
        };
        if is_open {
            Verdict::Open
        } else {
            Verdict::Blocked
        }
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, protocol } = self;
        match protocol {
            Protocol::Tcp => write!(f, "TCP {}", to.address.port())?,
            Protocol::Udp => write!(f, "UDP {TUNNEL_PORT}")?,
        }
        let (source, target) = (from.address.ip(), to.address.ip());
        write!(
            f,
            " from {source} ({}) to {target} ({})",
            from.name, to.name
        )
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::Observation::{CannotSendTo, ConnectedTo, ReceivedFrom};
    use super::*;

    fn ip(number: u8) -> IpAddr {
        IpAddr::from([203, 0, 113, number])
    }

    /// `kind` is `new`, `node`, `busy` for a node with overlay networks, or `unprobed`.
    fn party(number: u8, kind: &str, observed: &[Observation]) -> Party {
        Party {
            name: kind.to_owned(),
            address: SocketAddr::new(ip(number), 2377),
            is_new: kind == "new",
            listening: (kind != "unprobed").then_some(Listening {
                source: None,
                is_cluster_port_taken: kind != "new",
                is_tunnel_port_taken: kind == "busy",
            }),
            observed: observed.iter().copied().collect(),
        }
    }

    fn blocked(parties: &[Party]) -> String {
        let paths = paths(parties, Verdict::Blocked);
        let texts: Vec<String> = paths.iter().map(ToString::to_string).collect();
        texts.join(", ").replace("203.0.113.", "")
    }

    #[test]
    fn names_each_direction_that_nothing_got_through() {
        let new = || party(2, "new", &[ConnectedTo(ip(1)), ReceivedFrom(ip(1))]);
        let node = |observed: &[Observation]| party(1, "node", observed);
        let all = [ConnectedTo(ip(2)), ReceivedFrom(ip(2))];
        assert_eq!(blocked(&[node(&all), new()]), "");
        assert_eq!(
            blocked(&[node(&[]), new()]),
            "TCP 2377 from 1 (node) to 2 (new), UDP 4789 from 2 (new) to 1 (node)"
        );
        assert_eq!(blocked(&[node(&[]), party(3, "node", &[])]), "");
    }

    #[test]
    fn a_path_that_cannot_be_probed_is_not_blocked() {
        let new = || party(2, "new", &[ConnectedTo(ip(1))]);
        assert_eq!(blocked(&[party(1, "unprobed", &[]), new()]), "");
        let observed = [ConnectedTo(ip(2)), CannotSendTo(ip(2))];
        let parties = [party(1, "busy", &observed), new()];
        assert_eq!(blocked(&parties), "");
        assert_eq!(paths(&parties, Verdict::Unknown).len(), 2);
    }
}
