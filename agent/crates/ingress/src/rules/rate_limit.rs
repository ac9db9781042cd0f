//! Limits the requests of each client of a route. Reads no clock.
//!
//! Source: ITU-T I.371, the generic cell rate algorithm: a token bucket that needs one time per client.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use wharfie_model::route_rules::RateLimit;

use super::error::Defect;

/// Bounds the memory of a route to a few megabytes. Further clients share one bucket.
const MAX_CLIENTS: usize = 100_000;
const MIN_SWEEP_INTERVAL: Duration = Duration::from_secs(1);
const OTHER_CLIENTS: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

pub(crate) struct RateLimiter {
    /// The time in which a client earns one request.
    interval: Duration,
    /// How far a client may be ahead of its rate.
    tolerance: Duration,
    buckets: Mutex<Buckets>,
}

#[derive(Default)]
struct Buckets {
    /// When each client's bucket will be full again.
    full_at: HashMap<IpAddr, Instant>,
    swept_at: Option<Instant>,
}

impl RateLimiter {
    pub(super) fn new(limit: RateLimit) -> Result<Self, Defect> {
        let interval = limit.period.checked_div(limit.requests);
        let interval = interval.ok_or(Defect::NoRequests)?;
        Ok(Self {
            interval,
            tolerance: interval.saturating_mul(limit.burst.saturating_sub(1)),
            buckets: Mutex::default(),
        })
    }

    /// Counts a request, or returns how long the client has to wait.
    pub(crate) fn admit(&self, client: IpAddr, now: Instant) -> Result<(), Duration> {
        let mut buckets = self.buckets.lock();
        let full_at = buckets.bucket(subscriber(client), now);
        let ahead = full_at.saturating_duration_since(now);
        if ahead > self.tolerance {
            return Err(ahead - self.tolerance);
        }
        let next = now.checked_add(ahead.saturating_add(self.interval));
        *full_at = next.ok_or(self.interval)?;
        Ok(())
    }
}

impl Buckets {
    fn bucket(&mut self, client: IpAddr, now: Instant) -> &mut Instant {
        let is_full = |it: &Self| it.full_at.len() >= MAX_CLIENTS;
        if is_full(self) && (self.swept_at).is_none_or(|at| at + MIN_SWEEP_INTERVAL <= now) {
            self.full_at.retain(|_, full_at| *full_at > now);
            self.swept_at = Some(now);
        }
        let has_room = !is_full(self) || self.full_at.contains_key(&client);
        let client = if has_room { client } else { OTHER_CLIENTS };
        self.full_at.entry(client).or_insert(now)
    }
}

/// An IPv6 client has a whole /64 to choose addresses from.
fn subscriber(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limiter(requests: u32, burst: u32) -> RateLimiter {
        let limit = RateLimit {
            requests,
            period: Duration::from_secs(1),
            burst,
        };
        RateLimiter::new(limit).unwrap()
    }

    #[test]
    fn a_client_gets_its_burst_and_then_its_rate() {
        let (limiter, start) = (limiter(10, 2), Instant::now());
        let wait = |client: &str, millis: u64| {
            let now = start + Duration::from_millis(millis);
            let wait = limiter.admit(client.parse().unwrap(), now).err();
            wait.unwrap_or_default().as_millis()
        };
        let waits = [0, 0, 0, 60, 100, 100, 900, 900, 900].map(|at| wait("192.0.2.1", at));
        assert_eq!(waits, [0, 0, 100, 40, 0, 100, 0, 0, 100]);
        assert_eq!(wait("::ffff:192.0.2.1", 900), 100);
        assert_eq!(wait("192.0.2.2", 900), 0);
        let waits = ["2001:db8::1", "2001:db8::2", "2001:db8::3"].map(|client| wait(client, 0));
        assert_eq!(waits, [0, 0, 100]);
    }

    #[test]
    fn many_clients_neither_exhaust_the_memory_nor_escape_the_limit() {
        let (limiter, now) = (limiter(1, 1), Instant::now());
        let admit = |number: u32, now| limiter.admit(number.to_be_bytes().into(), now).is_ok();
        let admitted = (0..MAX_CLIENTS as u32 + 50).filter(|number| admit(*number, now));
        assert_eq!(admitted.count(), MAX_CLIENTS + 1);
        assert!(admit(u32::MAX, now + Duration::from_secs(2)));
        assert_eq!(limiter.buckets.lock().full_at.len(), 1);
    }
}
