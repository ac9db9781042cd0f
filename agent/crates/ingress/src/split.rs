//! Splits the requests of a route between its canaries and its other containers.
//!
//! The share is exact: at 10%, the canaries get one request in each block of ten. Its position in
//! the block is random, or a client that repeats ten paths would always send them the same one.

use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use http::{HeaderMap, header};
use wharfie_model::assignment::AssignedRoute;
use wharfie_model::canary::{CanaryRoute, Share};

use super::backend::{Backends, Pool};
use super::meter::Meter;

/// The canaries of a route. They are a pool of their own, so that ejection cannot shift their
/// requests to the other version and hide their errors.
#[derive(Debug)]
pub(super) struct Canaries {
    pub(super) pool: Pool,
    /// `None` while they have no share.
    pub(super) meter: Option<Meter>,
    rules: CanaryRoute,
    requests: AtomicU64,
    random: RandomState,
}

/// The containers that get a request first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Stable,
    Canary,
    /// The canaries, because the client has asked for them. The request is not counted: the client
    /// could otherwise choose the verdict by choosing what to request.
    Preview,
}

/// Returns the backends of a route that are not canaries.
pub(super) fn stable_backends(route: &AssignedRoute) -> Vec<SocketAddr> {
    let mut backends = route.backends.clone();
    if let Some(canary) = &route.canary {
        backends.retain(|backend| !canary.backends.contains(backend));
    }
    backends
}

impl Canaries {
    /// Returns `None` if the route has no canary that this node can reach.
    pub(super) fn of(route: &AssignedRoute, backends: &mut Backends) -> Option<Self> {
        let mut rules = route.canary.clone()?;
        rules.backends.retain(|it| route.backends.contains(it));
        if rules.backends.is_empty() {
            return None;
        }
        let measured = route
            .measured
            .as_ref()
            .filter(|_| rules.share != Share::NONE);
        let meters = &mut backends.meters;
        let meter = measured.map(|it| meters.meter(&it.service, rules.version, rules.max_latency));
        Some(Self {
            pool: backends.pool(&rules.backends),
            meter,
            rules,
            requests: AtomicU64::new(0),
            random: RandomState::new(),
        })
    }

    /// Assigns the next request.
    pub(super) fn target(&self, headers: &HeaderMap) -> Target {
        if self.is_requested(headers) {
            return Target::Preview;
        }
        let (share, all) = (u128::from(self.rules.share.0), u128::from(Share::ALL.0));
        if share == 0 {
            return Target::Stable;
        }
        let number = u128::from(self.requests.fetch_add(1, Ordering::Relaxed));
        let block = number * share / all;
        let [start, end] = [block, block + 1].map(|block| (block * all).div_ceil(share));
        // The block contains `number`, so it is not empty.
        if number - start == u128::from(self.random.hash_one(block)) % (end - start) {
            Target::Canary
        } else {
            Target::Stable
        }
    }

    pub(super) fn has_share(&self) -> bool {
        self.rules.share != Share::NONE
    }

    pub(super) fn is_requested(&self, headers: &HeaderMap) -> bool {
        let has_header = |(name, value): &(String, String)| {
            let mut values = headers.get_all(name.as_str()).iter();
            values.any(|it| it.as_bytes() == value.as_bytes())
        };
        let has_cookie = |(name, value): &(String, String)| {
            let lines = headers.get_all(header::COOKIE).iter();
            let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
            pairs.any(|pair| {
                let rest = pair.trim_ascii().strip_prefix(name.as_bytes());
                rest.and_then(|rest| rest.strip_prefix(b"=")) == Some(value.as_bytes())
            })
        };
        self.rules.header.as_ref().is_some_and(has_header)
            || self.rules.cookie.as_ref().is_some_and(has_cookie)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn canaries(share: u16) -> Canaries {
        Canaries {
            pool: Pool::default(),
            meter: None,
            rules: CanaryRoute {
                share: Share(share),
                header: Some(("x-canary".into(), "yes".into())),
                cookie: Some(("canary".into(), "yes".into())),
                ..CanaryRoute::default()
            },
            requests: AtomicU64::new(0),
            random: RandomState::new(),
        }
    }

    /// Returns the numbers of the requests that go to the canaries, out of 10,000.
    fn chosen(share: u16) -> Vec<usize> {
        let (canaries, headers) = (canaries(share), HeaderMap::new());
        let numbers = (0..10_000).filter(|_| canaries.target(&headers) == Target::Canary);
        numbers.collect()
    }

    #[test]
    fn the_share_is_exact_and_has_no_pattern() {
        for share in [0, 1, 250, 1000, 3333, 5000, 9999] {
            assert_eq!(chosen(share).len(), usize::from(share));
        }
        let tenth = chosen(1000);
        assert!(tenth.iter().map(|number| number / 10).eq(0..1000));
        let positions: BTreeSet<usize> = tenth.iter().map(|number| number % 10).collect();
        assert_eq!(positions.len(), 10);
    }

    #[test]
    fn a_header_or_a_cookie_selects_the_canaries() {
        for (name, value, expected) in [
            ("x-canary", "yes", Target::Preview),
            ("x-canary", "no", Target::Stable),
            ("cookie", "a=b; canary=yes; c=d", Target::Preview),
            ("cookie", "no-canary=yes; canary=yes2", Target::Stable),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(name, value.parse().unwrap());
            assert_eq!(canaries(0).target(&headers), expected, "{name}: {value}");
        }
    }
}
