//! Collects samples, and prints their medians as the rows of a Markdown table.

use std::collections::BTreeMap;
use std::time::Instant;

/// The samples of each row, by contender.
#[derive(Default)]
pub(crate) struct Results(BTreeMap<String, BTreeMap<&'static str, Vec<f64>>>);

impl Results {
    pub(crate) fn add(&mut self, row: &str, contender: &'static str, value: f64) {
        let row = self.0.entry(row.to_owned()).or_default();
        row.entry(contender).or_default().push(value);
    }

    /// Prints and forgets the rows so far.
    pub(crate) fn print(&mut self) {
        for (row, contenders) in std::mem::take(&mut self.0) {
            let cells = Vec::from_iter(contenders.into_iter().map(|(name, mut values)| {
                values.sort_by(f64::total_cmp);
                let (low, high) = (values[0], values[values.len() - 1]);
                format!(
                    "{name} {:.2} ({low:.2} to {high:.2})",
                    values[values.len() / 2]
                )
            }));
            println!("| {row} | {} |", cells.join(" | "));
        }
    }
}

/// Returns the seconds that an action takes.
pub(crate) fn time<T>(action: impl FnOnce() -> T) -> f64 {
    let start = Instant::now();
    action();
    start.elapsed().as_secs_f64()
}
