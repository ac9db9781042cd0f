//! The entries that a build adds to an image's history.

use super::step::StepId;
use crate::image::HistoryEntry;

/// A history entry whose layer has not been built yet.
#[derive(Clone, Debug)]
pub struct PlannedHistory {
    pub created_by: String,
    /// The step that produces the entry's layer; `None` for entries that only change settings.
    pub step: Option<StepId>,
}

impl PlannedHistory {
    /// Returns the history entry for the image config.
    pub fn entry(&self, created: Option<String>) -> HistoryEntry {
        HistoryEntry {
            created,
            created_by: self.created_by.clone(),
            comment: "buildkit.dockerfile.v0".into(),
            empty_layer: self.step.is_none(),
            ..HistoryEntry::default()
        }
    }
}
