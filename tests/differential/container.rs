//! Checks that the same settings produce the same container, by whichever route they arrive.
//!
//! ```text
//!                           ┌─ docker run on wharfie's socket
//! docker run on dockerd  ══ ┼─ wharfie container run
//!                           └─ wharfie up
//! ```
//!
//! Containers are compared from the inside, as their program and an `exec` see them, and from the
//! outside, by the addresses on which their ports can be reached.

mod generate;
mod judge;
mod lab;
mod ports;

use self::generate::Case;
use self::lab::{Lab, Route};
use crate::support::soak;

const ROUTES: [Route; 3] = [Route::Api, Route::CommandLine, Route::File];
const SHRINK_ATTEMPTS: u64 = 40;

#[test]
fn is_the_same_by_every_route() {
    let lab = Lab::start();
    soak::run("container", 0..6, |seed| {
        let case = Case::new(seed);
        let theirs = lab.observe(&case, Route::Dockerd);
        for route in ROUTES {
            let faults = judge::faults(&case, &theirs, &lab.observe(&case, route));
            if !faults.is_empty() {
                return Err(shrink_and_describe(&lab, &case, route, faults));
            }
        }
        Ok(())
    });
}

fn shrink_and_describe(lab: &Lab, case: &Case, route: Route, mut faults: Vec<String>) -> String {
    let settings = soak::shrink(case.settings.clone(), SHRINK_ATTEMPTS, |settings| {
        let smaller = Case {
            settings: settings.to_vec(),
            ..*case
        };
        let [theirs, ours] = [Route::Dockerd, route].map(|route| lab.observe(&smaller, route));
        let found = judge::faults(&smaller, &theirs, &ours);
        let still_fails = !found.is_empty();
        if still_fails {
            faults = found;
        }
        still_fails
    });
    let case = Case { settings, ..*case };
    format!(
        "docker run {}\n{}\n--- route: {route:?}\n{}",
        case.arguments("@").join(" "),
        case.compose_file("app", "@"),
        faults.join("\n")
    )
}
