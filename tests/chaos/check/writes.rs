//! Checks that no acknowledged write is lost, whatever the faults.
//!
//! A store must have every write that was acknowledged before it was read, and nothing that no
//! client sent. Only a restore removes writes:
//!
//! ```text
//!  ─── kept ───┤ backup ├─── removed ───┤ restore ├─── kept ───
//!               (either)                  (either)
//! ```

use std::collections::BTreeSet;

use crate::history::{History, Reading, Request, Restore, Span};

pub(super) fn check(history: &History) -> Vec<String> {
    let readings = history.readings.iter();
    readings.flat_map(|it| check_reading(history, it)).collect()
}

fn check_reading(history: &History, reading: &Reading) -> Vec<String> {
    let Reading { service, span, .. } = *reading;
    let found: BTreeSet<u64> = reading.values.iter().copied().collect();
    let is_found = |write: &Request| write.write.is_some_and(|value| found.contains(&value));
    let restores: Vec<&Restore> = (history.restores.iter())
        .filter(|restore| restore.service == service && restore.span.start < span.end)
        .collect();
    let acknowledged = history.requests.iter().filter(|request| {
        let is_write = request.service == service && request.write.is_some();
        is_write && request.error.is_none() && request.span.end < span.start
    });
    let (mut lost, mut kept) = (Vec::new(), Vec::new());
    for write in acknowledged {
        if !is_found(write) && !restores.iter().any(|it| may_remove(it, write)) {
            lost.push(write);
        } else if is_found(write) && restores.iter().any(|it| must_remove(it, write)) {
            kept.push(write);
        }
    }
    let mut violations = Vec::new();
    for (writes, what) in [(lost, "lacks"), (kept, "was restored, but still has")] {
        if let (Some(first), Some(last)) = (writes.first(), writes.last()) {
            violations.push(format!(
                "at {:.2?}, {service} {what} {} writes acknowledged from {:.2?} to {:.2?}",
                span.start,
                writes.len(),
                first.span.end,
                last.span.end
            ));
        }
    }
    if found.len() != reading.values.len() {
        violations.push(format!(
            "at {:.2?}, {service} has a write twice",
            span.start
        ));
    }
    // A client sends ascending values, and records each before it sends the next.
    let requests = history.requests.iter().filter(|it| it.service == service);
    let in_flight = requests.filter_map(|it| it.write).max().unwrap_or(0) + 1;
    if let Some(value) = found.last().filter(|value| **value > in_flight) {
        violations.push(format!("{service} has {value}, which no client wrote"));
    }
    violations
}

fn may_remove(restore: &Restore, write: &Request) -> bool {
    write.span.overlaps(Span {
        start: restore.backup.start,
        end: restore.span.end,
    })
}

fn must_remove(restore: &Restore, write: &Request) -> bool {
    restore.is_acknowledged
        && restore.backup.end < write.span.start
        && write.span.end < restore.span.start
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{expect, failed, span};
    use crate::stack::Service::Named;

    /// The values 10, 20, … 50 are written at those seconds, and only the write of 30 fails.
    fn history(values: &[u64]) -> History {
        let write = |at| Request {
            write: Some(at),
            error: (at == 30).then(|| "reset".to_owned()),
            ..failed(Named, at)
        };
        History {
            requests: [10, 20, 30, 40, 50].map(write).into(),
            readings: vec![Reading {
                span: span(49, 52),
                service: Named,
                values: values.to_vec(),
            }],
            ..History::default()
        }
    }

    fn restored(values: &[u64], is_acknowledged: bool) -> Vec<String> {
        let mut history = history(values);
        history.restores.push(Restore {
            service: Named,
            backup: span(14, 16),
            span: span(34, 36),
            is_acknowledged,
        });
        check(&history)
    }

    #[test]
    fn failed_and_concurrent_writes_are_optional() {
        expect(&check(&history(&[10, 20, 40])), &[]);
        expect(&check(&history(&[10, 20, 30, 40, 50])), &[]);
    }

    #[test]
    fn finds_lost_repeated_and_invented_writes() {
        expect(&check(&history(&[40])), &["named lacks 2 writes"]);
        expect(&check(&history(&[10, 20, 20, 40])), &["a write twice"]);
        expect(&check(&history(&[10, 20, 40, 99])), &["no client wrote"]);
    }

    #[test]
    fn a_restore_removes_exactly_the_writes_since_the_backup() {
        expect(&restored(&[10, 40], true), &[]);
        expect(&restored(&[10, 20, 40], true), &["still has 1 writes"]);
        expect(&restored(&[40], true), &["lacks 1 writes"]);
        expect(&restored(&[10], true), &["lacks 1 writes"]);
    }

    #[test]
    fn a_failed_restore_may_have_taken_effect() {
        expect(&restored(&[10, 40], false), &[]);
        expect(&restored(&[10, 20, 40], false), &[]);
    }
}
