//! Accepts attempts from the node's listeners, and holds them in memory until they are written.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use wharfie_api_types::x::audit::{ANONYMOUS, Attempt, AuditResult};
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;

use super::throttle::Throttle;

/// The queue grows only while the disk is full or stuck.
const MAX_QUEUED: usize = 10_000;
const MAX_TEXT_BYTES: usize = 256;
const MAX_DETAILS: usize = 12;

/// A handle for adding to this node's audit log. It never waits and never fails.
#[derive(Clone, Debug, Default)]
pub struct Recorder(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    attempts: Vec<(Timestamp, Attempt)>,
    /// The number of attempts for which there was no room.
    lost: u64,
    throttle: Throttle,
}

impl Recorder {
    /// Records an attempt that has just ended. The caller must leave out secrets.
    pub fn record(&self, mut attempt: Attempt) {
        sanitize(&mut attempt);
        // Strangers can fail as often as they like, so their failures are limited like refusals.
        if attempt.user == ANONYMOUS && attempt.result != AuditResult::Succeeded {
            attempt.result = AuditResult::Refused;
        }
        let now = Instant::now();
        let mut queue = self.0.queue.lock();
        if queue.throttle.has_ended(now) {
            queue.summarize();
        }
        let had_deadline = queue.throttle.summaries_due_at().is_some();
        if attempt.result != AuditResult::Refused || queue.throttle.admit(&attempt, now) {
            queue.push(attempt);
        } else if had_deadline {
            return;
        }
        self.0.changed.notify_one();
    }

    /// Records something about the log itself, which is never throttled.
    pub(super) fn record_notice(&self, notice: Attempt) {
        self.0.queue.lock().push(notice);
        self.0.changed.notify_one();
    }

    /// Returns when there may be something to take.
    pub(super) async fn changed(&self) {
        let due_at = self.0.queue.lock().throttle.summaries_due_at();
        let changed = self.0.changed.notified();
        match due_at {
            Some(due_at) => drop(timeout_at(due_at, changed).await),
            None => changed.await,
        }
    }

    /// Queues the summaries of omitted refusals before they are due.
    pub(super) fn summarize(&self) {
        self.0.queue.lock().summarize();
    }

    /// Empties the queue.
    pub(super) fn take(&self) -> Vec<(Timestamp, Attempt)> {
        let mut queue = self.0.queue.lock();
        if queue.throttle.has_ended(Instant::now()) {
            queue.summarize();
        }
        let mut attempts = std::mem::take(&mut queue.attempts);
        let lost = std::mem::take(&mut queue.lost);
        if lost > 0 {
            let notice = Attempt::new("wharfie", "agent", "audit.lost").with("count", lost);
            attempts.push((wall_time(), notice.ended(AuditResult::Failed)));
        }
        attempts
    }
}

impl Queue {
    fn push(&mut self, attempt: Attempt) {
        // Refusals must leave room for changes.
        let limit = match attempt.result {
            AuditResult::Refused => MAX_QUEUED / 2,
            _ => MAX_QUEUED,
        };
        if self.attempts.len() < limit {
            self.attempts.push((wall_time(), attempt));
        } else {
            self.lost += 1;
        }
    }

    fn summarize(&mut self) {
        for summary in self.throttle.end_period() {
            self.push(summary);
        }
    }
}

/// Limits the size of an attempt, and makes it safe to print. Clients and workers choose its texts.
pub(super) fn sanitize(attempt: &mut Attempt) {
    let texts = [
        &mut attempt.user,
        &mut attempt.origin,
        &mut attempt.action,
        &mut attempt.target,
    ];
    for text in texts {
        *text = printable(text);
    }
    let details = attempt.details.iter().take(MAX_DETAILS);
    attempt.details = details
        .map(|(key, value)| (printable(key), printable(value)))
        .collect();
}

/// Replaces whatever could begin a line, control a terminal or reverse the direction of text.
pub(super) fn printable(text: &str) -> String {
    const ELLIPSIS: char = '…';
    let mut result = String::new();
    for character in text.chars() {
        if result.len() >= MAX_TEXT_BYTES {
            result.push(ELLIPSIS);
            break;
        }
        let is_safe = matches!(character, ' '..='~' | ELLIPSIS) || character.is_alphanumeric();
        result.push(if is_safe { character } else { '?' });
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_forge_lines_or_fill_an_entry() {
        assert_eq!(printable("a\nb\x1b[2J\u{202e}ä"), "a?b?[2J?ä");
        let long = printable(&"x".repeat(9999));
        assert_eq!(long, "x".repeat(MAX_TEXT_BYTES) + "…");
        assert_eq!(printable(&long), long);
    }

    #[test]
    fn a_full_queue_reports_how_much_it_has_lost() {
        let recorder = Recorder::default();
        for _ in 0..MAX_QUEUED + 7 {
            recorder.record(Attempt::new("root", "socket", "stack.stop").answered(200));
        }
        let (_, last) = recorder.take().pop().unwrap();
        assert_eq!(
            (&*last.action, &*last.details["count"]),
            ("audit.lost", "7")
        );
        assert!(recorder.take().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn the_failures_of_strangers_are_summarized_without_a_further_request() {
        let recorder = Recorder::default();
        for _ in 0..100 {
            recorder.record(Attempt::new(ANONYMOUS, "web", "ui.login").answered(400));
        }
        recorder.changed().await;
        assert_eq!(recorder.take().len(), 5);
        recorder.changed().await;
        assert_eq!(recorder.take()[0].1.details["count"], "95");
    }
}
