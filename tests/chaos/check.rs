//! Judges a history. Each check is a pure function that returns one sentence for each violation.

mod commands;
pub(crate) mod convergence;
mod plan;
mod planned;
pub(crate) mod status;
mod writes;

use crate::history::History;

/// One fault tends to cause many violations of a check.
const MAX_VIOLATIONS: usize = 8;

type Check = fn(&History) -> Vec<String>;

const CHECKS: [(&str, Check); 7] = [
    ("writes", writes::check),
    ("planned", planned::check),
    ("plan", plan::check),
    ("commands", commands::check),
    ("status", status::check),
    ("convergence", convergence::check),
    ("leaks", leaks),
];

/// Returns the violations, each with the name of its check.
pub(crate) fn violations(history: &History) -> Vec<String> {
    let named = |(name, check): (&'static str, Check)| {
        let found = check(history).into_iter().take(MAX_VIOLATIONS);
        found.map(move |violation| format!("{name}: {violation}"))
    };
    CHECKS.into_iter().flat_map(named).collect()
}

/// Checks that the hosts keep their own mounts, and that `down` leaves nothing behind.
fn leaks(history: &History) -> Vec<String> {
    let leaks = history.leaks.iter();
    (leaks.map(|(host, leak)| format!("node{host}: {leak}"))).collect()
}

/// Builds histories by hand.
#[cfg(test)]
mod testing {
    use std::time::Duration;

    use crate::history::{Container, Request, Span};
    use crate::stack::Service;

    pub(super) fn span(start: u64, end: u64) -> Span {
        Span {
            start: Duration::from_secs(start),
            end: Duration::from_secs(end),
        }
    }

    /// Returns a request that starts at this second, and fails a second later.
    pub(super) fn failed(service: Service, at: u64) -> Request {
        Request {
            span: span(at, at + 1),
            service,
            host: 0,
            write: None,
            error: Some("refused".to_owned()),
        }
    }

    pub(super) fn container(service: Service, host: usize, id: &str) -> Container {
        Container {
            service,
            host,
            version: 1,
            id: id.to_owned(),
            pid: 1,
        }
    }

    /// Asserts that there is one violation for each expected text, and that it contains the text.
    #[track_caller]
    pub(super) fn expect(violations: &[String], expected: &[&str]) {
        let mut pairs = violations.iter().zip(expected);
        assert!(
            violations.len() == expected.len() && pairs.all(|(found, text)| found.contains(text)),
            "expected {expected:?}, found {violations:#?}"
        );
    }
}

#[test]
fn a_leak_is_a_violation() {
    let mut history = History::default();
    testing::expect(&violations(&history), &[]);
    history.leaks.push((2, "mount /a is gone".to_owned()));
    testing::expect(&violations(&history), &["leaks: node2: mount /a is gone"]);
}
