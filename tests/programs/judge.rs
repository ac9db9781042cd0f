//! Reads the client's journal, and judges it against a promise. Runs nothing.
//!
//! The client makes one request at a time, and appends a line for each: `ok SLOT ANSWER` or `failed
//! SLOT MESSAGE`. A request's key is its line number. The length of the journal serves as the
//! clock, so no judgment depends on the speed of the machine.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

use crate::plan::Requests;

pub(crate) struct Request {
    pub(crate) key: usize,
    pub(crate) is_ok: bool,
    /// The replica that the client addressed, or 1 if it addressed the service.
    pub(crate) slot: usize,
    pub(crate) answer: String,
}

/// Which of the acknowledged keys a store must have, and which it must not have.
#[derive(Default)]
pub(crate) struct Ledger {
    /// Indexes into the journal of keys that may or may not be there.
    uncertain: Vec<Range<usize>>,
    /// Indexes of keys that a restore has removed.
    undone: Range<usize>,
}

/// Parses the complete lines of a journal.
pub(crate) fn parse(journal: &str) -> Vec<Request> {
    let lines = (journal.split_inclusive('\n')).filter_map(|line| line.strip_suffix('\n'));
    let request = |(key, line): (usize, &str)| {
        let mut words = line.splitn(3, ' ');
        Request {
            key,
            is_ok: words.next() == Some("ok"),
            slot: words.next().unwrap().parse().unwrap(),
            answer: words.next().unwrap_or_default().trim().to_owned(),
        }
    };
    (1..).zip(lines).map(request).collect()
}

/// Judges the requests that were made during a step.
pub(crate) fn requests(promise: Requests, during: &[Request]) -> Result<(), String> {
    let failed: Vec<&Request> = during.iter().filter(|request| !request.is_ok).collect();
    let mut outages: Vec<usize> = failed.iter().map(|request| request.slot).collect();
    outages.dedup();
    // Each replica is replaced once, so one that fails before and after another overlapped with it.
    let overlap = outages.len() > BTreeSet::from_iter(&outages).len();
    let fault = match promise {
        Requests::NoneFails if !failed.is_empty() => "requests failed",
        Requests::OneReplicaAtATime if overlap => "two replicas were unavailable at once",
        _ => return Ok(()),
    };
    Err(format!("{fault}:\n{}", list(failed)))
}

/// Lists the last of these requests, one per line.
pub(crate) fn list<'a>(requests: impl IntoIterator<Item = &'a Request>) -> String {
    let lines: Vec<String> = requests.into_iter().map(Request::to_string).collect();
    lines[lines.len().saturating_sub(20)..].join("\n")
}

impl Ledger {
    /// Expects nothing of the first `count` requests.
    pub(crate) fn forget(&mut self, count: usize) {
        self.uncertain.push(0..count);
    }

    /// Notes a restore. Each range has the journal's length before and after the command.
    pub(crate) fn restore(&mut self, backup: Range<usize>, restore: Range<usize>) {
        // The request that follows a complete line may have been under way.
        self.undone = backup.end + 1..restore.start;
        self.uncertain.push(backup.start..restore.end + 1);
    }

    /// Compares the journal with the `stored` pairs of slot and key, which were read after it.
    pub(crate) fn check(
        &self,
        journal: &[Request],
        stored: &BTreeSet<(usize, usize)>,
    ) -> Result<(), String> {
        let (mut lost, mut revived) = (Vec::new(), Vec::new());
        for (index, request) in journal.iter().enumerate() {
            let is_stored = stored.contains(&(request.slot, request.key));
            let is_certain = !self.uncertain.iter().any(|range| range.contains(&index));
            if request.is_ok && is_certain && !is_stored {
                lost.push(request.key);
            }
            if is_stored && self.undone.contains(&index) {
                revived.push(request.key);
            }
        }
        if !lost.is_empty() {
            return Err(format!("acknowledged keys are lost: {lost:?}"));
        }
        if !revived.is_empty() {
            return Err(format!("keys from after the backup remain: {revived:?}"));
        }
        Ok(())
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = if self.is_ok { "ok" } else { "failed" };
        let (key, slot, answer) = (self.key, self.slot, &self.answer);
        write!(f, "  request {key} to slot {slot}: {outcome} {answer}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes a journal from a drawing: a dot succeeds, and a digit fails for that slot.
    fn journal(drawing: &str) -> Vec<Request> {
        let line = |mark| match mark {
            '.' => "ok 1\n".to_owned(),
            slot => format!("failed {slot} refused\n"),
        };
        parse(&drawing.chars().map(line).collect::<String>())
    }

    #[test]
    fn outages_may_follow_each_other_but_not_overlap() {
        let holds = |promise, drawing| requests(promise, &journal(drawing)).is_ok();
        assert!(holds(Requests::OneReplicaAtATime, ".1..1.2..23."));
        assert!(!holds(Requests::OneReplicaAtATime, ".1..12.1."));
        assert!(!holds(Requests::NoneFails, "..1."));
    }

    #[test]
    fn a_restore_keeps_the_keys_before_the_backup_and_removes_those_after_it() {
        let mut ledger = Ledger::default();
        ledger.restore(1..2, 4..5);
        let holds = |keys: &[usize]| {
            let stored = keys.iter().map(|key| (1, *key)).collect();
            ledger.check(&journal("......."), &stored).is_ok()
        };
        assert!(holds(&[1, 7]));
        assert!(holds(&[1, 2, 3, 5, 6, 7]));
        assert!(!holds(&[7]));
        assert!(!holds(&[1]));
        assert!(!holds(&[1, 4, 7]));
    }
}
