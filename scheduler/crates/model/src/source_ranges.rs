//! The client addresses that may connect to a published port, or use a route.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// A set of client addresses. The default is all addresses.
///
/// A list applies to both families: one with only IPv4 networks contains no IPv6 address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SourceRanges(Option<Vec<IpNet>>);

impl SourceRanges {
    /// Returns the addresses in these networks, in a form that does not depend on their order.
    pub fn only(networks: impl IntoIterator<Item = IpNet>) -> Self {
        let mut networks: Vec<IpNet> = networks.into_iter().collect();
        networks.sort();
        networks.dedup();
        Self(Some(networks))
    }

    pub fn is_unrestricted(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the networks, or `None` for all addresses.
    pub fn networks(&self) -> Option<&[IpNet]> {
        self.0.as_deref()
    }

    pub fn contains(&self, client: IpAddr) -> bool {
        let client = client.to_canonical();
        self.networks()
            .is_none_or(|networks| networks.iter().any(|network| network.contains(&client)))
    }

    /// Returns the addresses that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        match (self.networks(), other.networks()) {
            (None, _) => other.clone(),
            (Some(own), Some(others)) if own != others => {
                // Two networks are disjoint, or one contains the other.
                let is_in =
                    |network: &IpNet, all: &[IpNet]| all.iter().any(|it| it.contains(network));
                let of_own = own.iter().filter(|network| is_in(network, others));
                let of_others = others.iter().filter(|network| is_in(network, own));
                Self::only(of_own.chain(of_others).copied())
            }
            (Some(_), _) => self.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(text: &str) -> SourceRanges {
        match text {
            "all" => SourceRanges::default(),
            _ => SourceRanges::only(text.split_whitespace().map(|it| it.parse().unwrap())),
        }
    }

    #[test]
    fn a_list_excludes_every_other_address_of_both_families() {
        let contains = |text, client: &str| ranges(text).contains(client.parse().unwrap());
        assert!(contains("all", "2001:db8::1"));
        assert!(contains("192.0.2.0/24", "192.0.2.9"));
        assert!(contains("192.0.2.0/24", "::ffff:192.0.2.9"));
        assert!(!contains("192.0.2.0/24", "192.0.3.9"));
        assert!(!contains("0.0.0.0/0", "2001:db8::1"));
        assert!(!contains("", "192.0.2.9"));
    }

    #[test]
    fn an_intersection_has_the_narrower_networks() {
        #[track_caller]
        fn check(one: &str, other: &str, expected: &str) {
            assert_eq!(ranges(one).intersection(&ranges(other)), ranges(expected));
            assert_eq!(ranges(other).intersection(&ranges(one)), ranges(expected));
        }
        check("all", "all", "all");
        check("all", "10.0.0.0/8", "10.0.0.0/8");
        check("10.0.0.0/8 ::/0", "10.1.0.0/16 192.0.2.0/24", "10.1.0.0/16");
        check("10.0.0.0/8", "192.0.2.0/24", "");
    }

    #[test]
    fn an_empty_set_is_not_stored_as_all_addresses() {
        let stored = serde_json::to_string(&ranges("")).unwrap();
        assert_eq!(
            serde_json::from_str::<SourceRanges>(&stored).unwrap(),
            ranges("")
        );
    }
}
