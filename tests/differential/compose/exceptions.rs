//! The differences from Docker Compose that are accepted, each under narrow conditions.
//!
//! The differences in [`facts`] concern a single fact. After the others, the two sides are in
//! different states, and the rest of the case cannot be compared.

mod down;
mod facts;
mod failures;
mod lifecycle;
mod migrations;
mod replacement;
mod volumes;

use super::case::{Files, Invocation};
use super::observe::Outcome;
use crate::probe::Difference;

/// One command, with its outcome on both sides.
pub(super) struct Scene<'a> {
    /// Every command so far with its files, since a container may be from an earlier one.
    pub(super) history: &'a [(Files, &'a Invocation)],
    pub(super) invocation: &'a Invocation,
    /// Docker Compose's outcome of the previous command.
    pub(super) earlier: Option<&'a Outcome>,
    /// wharfie's outcome of the previous command.
    pub(super) our_earlier: Option<&'a Outcome>,
    pub(super) theirs: &'a Outcome,
    pub(super) ours: &'a Outcome,
}

impl Scene<'_> {
    /// Returns whether an intended difference has led to these, and will affect later commands.
    pub(super) fn has_diverged(&self, differences: &[Difference]) -> bool {
        self.has_removed_differently(differences)
            || self.has_mounted_differently(differences)
            || self.has_replaced_differently(differences)
            || self.has_handled_migration_differently(differences)
            || self.has_started_or_stopped_differently(differences)
            || self.has_failed_differently(differences)
    }

    fn has_container(&self, service: &str) -> bool {
        self.theirs.definitions.keys().any(|name| {
            let one_off = fact(
                self.theirs,
                &format!("{name}: label com.docker.compose.oneoff"),
            );
            self.is_of(name, service) && one_off != Some("True")
        })
    }

    /// Returns whether a container, or the `output` of the command, belongs to the service.
    fn is_of(&self, container: &str, service: &str) -> bool {
        let label = format!("{container}: label com.docker.compose.service");
        let found = fact(self.theirs, &label).or_else(|| fact(self.ours, &label));
        found.map_or(self.invocation.has(service), |found| found == service)
    }

    /// Returns how often the files contain the text, for each pair of consecutive commands.
    fn counts(&self, text: &str) -> impl Iterator<Item = (usize, usize)> {
        let count = move |(files, _): &(Files, &Invocation)| -> usize {
            let rendered = files.render().into_values();
            rendered.map(|file| file.matches(text).count()).sum()
        };
        (self.history.windows(2)).map(move |pair| (count(&pair[0]), count(&pair[1])))
    }

    /// Returns whether an edit has removed the text from a file.
    fn has_lost(&self, text: &str) -> bool {
        self.counts(text).any(|(old, new)| new < old)
    }

    fn mentions(&self, text: &str) -> bool {
        self.history.iter().any(|(files, _)| files.mention(text))
    }

    fn they_said(&self, text: &str) -> bool {
        self.theirs.ran.stderr.contains(text)
    }

    fn we_said(&self, text: &str) -> bool {
        self.ours.ran.stderr.contains(text)
    }
}

fn fact<'a>(outcome: &'a Outcome, name: &str) -> Option<&'a str> {
    outcome.facts.0.get(name).map(String::as_str)
}
