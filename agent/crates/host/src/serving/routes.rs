//! Finds the routes that have serving containers, and whose requests all fail at the gateway. Pure.
//!
//! Redirects and client errors prove nothing either way, because the ingress sends them too.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;
use wharfie_ingress::ServiceRequests;
use wharfie_model::assignment::AssignedRoute;

const MIN_FAILURES: u64 = 3;
const MIN_DURATION: Duration = Duration::from_secs(10);
/// Without requests, nothing else would show that a problem is over.
const MAX_SILENCE: Duration = Duration::from_mins(10);

/// The requests of a route so far, and its containers now.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts {
    backends: Vec<SocketAddr>,
    successes: u64,
    failures: u64,
}

/// By the name of the route.
#[derive(Debug, Default)]
pub(super) struct RouteFailures(BTreeMap<String, (Counts, Option<Streak>)>);

/// The failures since the last success.
#[derive(Clone, Copy, Debug)]
struct Streak {
    failures: u64,
    first: Instant,
    last: Instant,
}

/// Returns the counts of the routes that have containers, by name.
pub(super) fn counts(
    routes: &[AssignedRoute],
    requests: &[ServiceRequests],
) -> BTreeMap<String, Counts> {
    let mut counts: BTreeMap<String, Counts> = BTreeMap::new();
    for route in routes.iter().filter(|it| !it.backends.is_empty()) {
        let name = format!("{}{}", route.host, route.path.trim_end_matches('/'));
        let backends = &mut counts.entry(name).or_default().backends;
        backends.extend(&route.backends);
    }
    for requests in requests {
        if let Some(counts) = counts.get_mut(&requests.route) {
            let [upgrades, successes, ..] = requests.by_status;
            counts.successes = upgrades.saturating_add(successes);
            counts.failures = requests.gateway_errors;
        }
    }
    counts
}

impl RouteFailures {
    pub(super) fn observe(&mut self, counts: BTreeMap<String, Counts>, now: Instant) {
        let mut before = std::mem::take(&mut self.0);
        for (name, new) in counts {
            let streak = before.remove(&name).and_then(|(old, streak)| {
                if (&old.backends, old.successes) != (&new.backends, new.successes) {
                    return None;
                }
                let streak = streak.filter(|it| now - it.last < MAX_SILENCE);
                match new.failures.saturating_sub(old.failures) {
                    0 => streak,
                    added => Some(Streak {
                        failures: added.saturating_add(streak.map_or(0, |it| it.failures)),
                        first: streak.map_or(now, |it| it.first),
                        last: now,
                    }),
                }
            });
            self.0.insert(name, (new, streak));
        }
    }

    pub(super) fn lasting(&self) -> BTreeSet<String> {
        let lasts = |it: Streak| it.failures >= MIN_FAILURES && it.last - it.first >= MIN_DURATION;
        let failing = (self.0.iter()).filter(|(_, (_, streak))| streak.is_some_and(lasts));
        failing.map(|(name, _)| name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays one character every five seconds: `x` is a failure, `X` are ten, `o` is a success among
    /// failures, `u` is an update, and `z` is ten idle minutes. `!` is a report.
    #[track_caller]
    fn check(requests: &str, expected: &str) {
        let (mut failures, mut counts) = (RouteFailures::default(), Counts::default());
        let (mut now, mut reports) = (Instant::now(), String::new());
        for sign in requests.chars() {
            now += Duration::from_secs(if sign == 'z' { 600 } else { 5 });
            counts.successes += u64::from(sign == 'o');
            counts.failures += u64::from("xou".contains(sign)) + 10 * u64::from(sign == 'X');
            (counts.backends).extend((sign == 'u').then(|| SocketAddr::from(([10, 0, 0, 1], 80))));
            failures.observe([("a.test".to_owned(), counts.clone())].into(), now);
            reports.push(['.', '!'][failures.lasting().len()]);
        }
        assert_eq!(reports, expected, "{requests}");
    }

    #[test]
    fn a_route_fails_from_its_third_failure_in_ten_seconds_or_more_until_it_answers() {
        check(".xxx..o", "...!!!.");
        check(".x...x...x", ".........!");
        check(".XX....", ".......");
        check(".xxoxxoxx", ".........");
        check(".xxxux", "...!..");
        check(".xxxzx", "...!..");
    }
}
