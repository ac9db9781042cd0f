//! Executes a `COPY` before its key is known, if it cannot be in the cache. The files are then read
//! once instead of twice.
//!
//! ```text
//! usually:  digests ─► key ─► not in the cache ─► copy ─► layer
//! here:     versions ─► copy, which saves the digests of small files ─┬─► layer
//!                                                                     └─► the other digests ─► key
//! ```
//!
//! The context is read in place, and large new files are written while the layer is hashed. A step whose files
//! change meanwhile is not cached.

use futures::future::{join_all, try_join};
use wharfie_dockerfile::plan::{Operation, Step, StepId};
use wharfie_image::{CachedStep, Digest};

use super::Solver;
use super::execute::{Reads, result_on};
use crate::BuildError;
use crate::source::Source;
use crate::source_digest::{SourceDigest, SourceVersion};
use crate::step_output::StepOutput;

/// A `COPY` that was executed before its key was known.
pub(super) struct Copied {
    /// The source digests, with the versions from before the copy.
    pub(super) digests: Vec<SourceDigest>,
    pub(super) result: CachedStep,
    /// Whether another build executed the step.
    pub(super) is_shared: bool,
}

impl Solver<'_> {
    /// Executes the copy early. Returns `None` unless the step is a `COPY` from contexts that is
    /// certain to be executed on the `base` layers.
    pub(super) async fn copy_first(
        &self,
        id: StepId,
        step: &Step,
        base: &[Digest],
        (sources, reads): (&[Source], &Reads<'_>),
    ) -> Result<Option<Copied>, BuildError> {
        let may_be_cached = || !self.imports.is_empty() || self.builder.images.has_step_on(base);
        let is_copy = matches!(step.operation, Operation::Copy(_));
        let is_from_contexts = reads.iter().all(|(_, source)| source.can_change());
        if !is_copy || !is_from_contexts || !self.skips_cache(step) && may_be_cached() {
            return Ok(None);
        }
        let versions =
            (reads.iter()).map(|(read, source)| source.version(*read, Some(self.notice())));
        let versions: Option<Vec<SourceVersion>> = join_all(versions).await.into_iter().collect();
        // The regular code path reports missing files.
        let Some(versions) = versions else {
            return Ok(None);
        };
        // The same version implies the same content, so identical steps of concurrent builds get
        // the same key here.
        let layers = base.iter().map(ToString::to_string);
        let parts = Vec::from_iter(layers.chain(versions.iter().map(ToString::to_string)));
        let key = self.key(&step.operation, Some("versions"), &parts);
        let running = self.builder.running_steps.get(&key);
        let mut first = running.lock().await;
        let is_shared = first.is_some();
        let digests = self.digests(reads, &|| None);
        let (mut digests, result) = match first.clone() {
            Some(result) => (digests.await?, result),
            None => {
                let mut output = StepOutput::default();
                let changes = self
                    .change_files(id, step, base, sources, &mut output)
                    .await?;
                let (digests, own) = try_join(digests, self.make_layer(changes)).await?;
                (digests, first.insert(result_on(base, own)).clone())
            }
        };
        for (digest, version) in digests.iter_mut().zip(versions) {
            digest.version = Some(version);
        }
        Ok(Some(Copied {
            digests,
            result,
            is_shared,
        }))
    }
}
