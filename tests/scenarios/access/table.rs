//! A table of promises: one row for each action, and one column for each actor.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use crate::support::PATIENCE;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// `A` says how to act as an actor, and `P` how to try an action.
pub(super) struct Table<A, P> {
    /// The heading of the first column.
    pub(super) subject: &'static str,
    pub(super) actors: Vec<(&'static str, A)>,
    pub(super) rows: Vec<Row<P>>,
}

pub(super) struct Row<P> {
    pub(super) action: String,
    /// For each actor, whether the action is allowed.
    pub(super) promised: Vec<bool>,
    pub(super) probe: P,
}

/// The result of an attempt, with the evidence.
#[derive(Debug)]
pub(super) enum Outcome {
    Allowed(String),
    Refused(String),
    /// The attempt failed for another reason, which satisfies no promise.
    Unclear(String),
}

/// Creates a row. `promised` has a `yes` or `no` for each actor.
pub(super) fn row<P>(action: impl Into<String>, promised: &str, probe: P) -> Row<P> {
    let cell = |word| match word {
        "yes" => true,
        "no" => false,
        _ => panic!("`{word}` is neither `yes` nor `no`"),
    };
    Row {
        action: action.into(),
        promised: promised.split_whitespace().map(cell).collect(),
        probe,
    }
}

impl Outcome {
    pub(super) fn of(is_allowed: bool, evidence: impl ToString) -> Self {
        if is_allowed {
            Self::Allowed(evidence.to_string())
        } else {
            Self::Refused(evidence.to_string())
        }
    }

    /// Describes the fault if the outcome is not the promised one.
    pub(super) fn fault(&self, actor: &str, action: &str, is_allowed: bool) -> Option<String> {
        match (self, is_allowed) {
            (Self::Allowed(_), true) | (Self::Refused(_), false) => None,
            (Self::Allowed(evidence), false) => {
                Some(format!("{actor}: {action}: must be refused: {evidence}"))
            }
            (Self::Refused(evidence), true) => {
                Some(format!("{actor}: {action}: must be allowed: {evidence}"))
            }
            (Self::Unclear(evidence), _) => Some(format!("{actor}: {action}: unclear: {evidence}")),
        }
    }
}

impl<A, P> Table<A, P> {
    /// Prepares each actor once, for all rows.
    pub(super) fn with_actors<B>(self, mut prepare: impl FnMut(A) -> B) -> Table<B, P> {
        let actors = self.actors.into_iter();
        Table {
            subject: self.subject,
            actors: actors.map(|(name, actor)| (name, prepare(actor))).collect(),
            rows: self.rows,
        }
    }

    /// Tries every cell, and describes those that are false.
    ///
    /// What is allowed may need a while to work, so it is retried. What is refused must never work, and is tried after
    /// the allowed cells of its row have shown that the action is possible.
    pub(super) fn check(&self, mut attempt: impl FnMut(&A, &P) -> Outcome) -> Vec<String> {
        let mut faults = Vec::new();
        let mut patience = PATIENCE;
        for row in &self.rows {
            let mut cells: Vec<_> = self.actors.iter().zip(&row.promised).collect();
            cells.sort_by_key(|(_, is_allowed)| !**is_allowed);
            for ((name, actor), &is_allowed) in cells {
                faults.extend(loop {
                    let start = Instant::now();
                    let fault = attempt(actor, &row.probe).fault(name, &row.action, is_allowed);
                    if fault.is_none() || !is_allowed || patience.is_zero() {
                        break fault;
                    }
                    std::thread::sleep(RETRY_INTERVAL);
                    patience = patience.saturating_sub(start.elapsed());
                });
            }
        }
        faults
    }

    /// Like [`Self::check`], but tries all rows of an actor at once, and only once.
    pub(super) fn check_columns(
        &self,
        mut attempt: impl FnMut(&A, &[&P]) -> Vec<Outcome>,
    ) -> Vec<String> {
        let probes: Vec<&P> = self.rows.iter().map(|row| &row.probe).collect();
        let mut faults = Vec::new();
        for (column, (name, actor)) in self.actors.iter().enumerate() {
            let outcomes = attempt(actor, &probes);
            assert_eq!(outcomes.len(), self.rows.len());
            for (row, outcome) in self.rows.iter().zip(outcomes) {
                faults.extend(outcome.fault(name, &row.action, row.promised[column]));
            }
        }
        faults
    }

    pub(super) fn markdown(&self) -> String {
        let actors = self.actors.iter().map(|(name, _)| *name);
        let head: Vec<&str> = std::iter::once(self.subject).chain(actors).collect();
        let rows = self.rows.iter().map(|row| {
            assert_eq!(row.promised.len(), self.actors.len(), "{}", row.action);
            let cells = (row.promised.iter()).map(|&yes| if yes { "**yes**" } else { "no" });
            let cells = std::iter::once(row.action.as_str()).chain(cells);
            cells.map(str::to_owned).collect()
        });
        markdown(&head, rows)
    }
}

/// Formats a Markdown table.
pub(super) fn markdown(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut text = format!("| {} |\n|{}", head.join(" | "), "---|".repeat(head.len()));
    for row in rows {
        let _ = write!(text, "\n| {} |", row.join(" | "));
    }
    text
}
