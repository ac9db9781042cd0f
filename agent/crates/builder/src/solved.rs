//! The outcome of a build's steps, from which the image, its attestations and the exported caches are
//! created.

use std::collections::BTreeMap;

use wharfie_dockerfile::plan::StepId;
use wharfie_image::{CachedSteps, Digest};

pub(super) type ReadFiles = BTreeMap<StepId, Vec<String>>;

/// The outcome of a build's steps.
pub(super) struct Solved {
    /// The result's layers, bottom layer first.
    pub(super) diff_ids: Vec<Digest>,
    /// The time at which each step ran (RFC 3339).
    pub(super) created: BTreeMap<StepId, String>,
    /// The steps for an exported cache.
    pub(super) exported: CachedSteps,
    /// The digests of the files that each step has read from outside of the build. `None` if steps were imported instead.
    pub(super) read_files: Option<ReadFiles>,
}
