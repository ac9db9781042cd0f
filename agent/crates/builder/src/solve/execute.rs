//! Executes one step, or takes its layer from the cache.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use wharfie_api_types::x::build::BuildEvent;
use wharfie_build_input::fetch;
use wharfie_dockerfile::plan::{Operation, Step, StepId};
use wharfie_image::{CachedStep, DeferredContents, Digest, Durability};
use wharfie_runtime::log::Stream;
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks::blocking;
use wharfie_sys::time_format;

use super::{Files, FilesKind, Inputs, Solver, is_independent, unread};
use crate::copy;
use crate::error::FileError;
use crate::key::{Keys, Read, reads};
use crate::large_context::Notice;
use crate::sandbox::Sandbox;
use crate::source::Source;
use crate::source_digest::SourceDigest;
use crate::step_output::StepOutput;
use crate::{BuildError, run, source_date_epoch, unchanged};

/// The result of a step that took at least this long is persisted immediately.
const WORTH_KEEPING: Duration = Duration::from_secs(1);

/// The files that a step reads, each with its source.
pub(super) type Reads<'a> = [(Read<'a>, &'a Source)];

/// A sandbox in which a step has run, and the contents that its files still lack.
pub(super) struct Changes(Sandbox, DeferredContents);

impl Solver<'_> {
    /// Returns the files of an operation that has no layer of its own, and whether they came from
    /// the cache. Returns `None` for all other operations.
    async fn source_files(
        &self,
        operation: &Operation,
    ) -> Result<Option<(Files, bool)>, BuildError> {
        let files = match operation {
            Operation::Image { id } => Files::layers(Keys::of(id), self.layers.of_image(id)),
            Operation::Context { name } => directory(self.context(name.as_deref())?),
            Operation::Fetch { url, checksum } => {
                let temporary = self.temporary_directory()?;
                let path = temporary.path().join(fetch::file_name(url)?);
                let (checksum, credentials) =
                    (checksum.as_deref(), self.request.source_credentials());
                let is_cached = if self.request.no_cache {
                    fetch::download(url, checksum, &credentials, &path).await?;
                    false
                } else {
                    let downloads = &self.builder.sandboxes.downloads;
                    downloads.fetch(url, checksum, &credentials, &path).await?
                };
                let path = temporary.path().to_owned();
                return Ok(Some((fetched(path, temporary), is_cached)));
            }
            Operation::Git(source) => {
                let (temporary, credentials) = (
                    self.temporary_directory()?,
                    self.request.source_credentials(),
                );
                let path = fetch::clone(source, &credentials, temporary.path()).await?;
                fetched(path, temporary)
            }
            Operation::Run(_) | Operation::Copy(_) | Operation::Workdir { .. } => return Ok(None),
        };
        Ok(Some((files, false)))
    }

    /// Executes a step. Returns its files and whether they came from the cache.
    pub(super) async fn execute(
        &self,
        id: StepId,
        step: &Step,
        inputs: Inputs,
        output: &mut StepOutput,
    ) -> Result<(Files, bool), BuildError> {
        let images = &self.builder.images;
        if let Some(source) = self.source_files(&step.operation).await? {
            return Ok(source);
        }
        let below = inputs.below()?;
        let mut sources = Vec::new();
        for files in &inputs.sources {
            sources.push(self.source(files).await?);
        }
        let reads: Vec<_> = (reads(&step.operation).into_iter())
            .filter_map(|read| Some((read, sources.get(read.source)?)))
            .collect();
        let is_independent = is_independent(&step.operation);
        let base = if is_independent { &[][..] } else { &below };
        let began = Instant::now();
        let copied = self.copy_first(id, step, base, (&sources, &reads)).await?;
        let digests = match &copied {
            Some(copied) => copied.digests.clone(),
            None => self.digests(&reads, &|| Some(self.notice())).await?,
        };
        if let Some(read_files) = &mut *self.read_files.lock() {
            let outside = (reads.iter().zip(&digests)).filter(|((_, it), _)| it.can_change());
            read_files.insert(id, outside.map(|(_, it)| it.content.clone()).collect());
        }
        let own_keys = self.keys(step, &inputs, &reads, &digests);
        let with_root = |own_keys: &Keys| match &inputs.root {
            Some(root) if is_independent => own_keys.on(&root.keys),
            _ => own_keys.clone(),
        };
        let reuse = |known: &CachedStep| {
            let diff_ids = stacked(&step.operation, known, &below)?;
            let own = if is_independent {
                known.diff_ids.clone()
            } else {
                diff_ids.clone()
            };
            let created = known.created.clone();
            self.finish(
                id,
                &own_keys,
                CachedStep {
                    diff_ids: own,
                    created,
                },
            );
            Some((Files::layers(with_root(&own_keys), diff_ids), true))
        };
        let cached = (!self.skips_cache(step))
            .then(|| self.find(&own_keys.content))
            .flatten();
        if let Some(files) = cached.as_ref().and_then(reuse) {
            return Ok(files);
        }
        // Identical steps of concurrent builds are executed only once.
        let running = self.builder.running_steps.get(&own_keys.content);
        let mut first = running.lock().await;
        if let Some(files) = first.as_ref().and_then(reuse) {
            return Ok(files);
        }
        let (result, is_shared) = match copied {
            Some(copied) => (copied.result, copied.is_shared),
            None => {
                let changes = self.change_files(id, step, base, &sources, output).await?;
                (result_on(base, self.make_layer(changes).await?), false)
            }
        };
        let own = result.diff_ids.last().copied();
        let own_keys = if let Some(path) = first_changed(&reads, &digests).await {
            let text = format!(
                "{path:?} changed during step {}, so the next build will run the step again",
                id.index() + 1
            );
            self.send(BuildEvent::Warning { text });
            let layer = Vec::from_iter(own.map(|own| own.to_string()));
            // No later build looks up this key or the keys of the steps above it.
            Keys {
                content: self.key(&step.operation, Some(&own_keys.content), &layer),
                definition: None,
            }
        } else {
            *first = Some(result.clone());
            own_keys
        };
        self.finish(id, &own_keys, result);
        if began.elapsed() > WORTH_KEEPING {
            // The node may be killed before the build ends.
            let finished = self.finished_steps().clone();
            images
                .cache_steps(finished, self.layers.records(), Durability::Now)
                .await?;
        }
        let diff_ids = below.into_iter().chain(own).collect();
        Ok((Files::layers(with_root(&own_keys), diff_ids), is_shared))
    }

    /// Runs a step in a sandbox on these layers.
    pub(super) async fn change_files(
        &self,
        id: StepId,
        step: &Step,
        below: &[Digest],
        sources: &[Source],
        output: &mut StepOutput,
    ) -> Result<Changes, BuildError> {
        self.used_sandboxes.remove();
        self.fetch_layers(below).await?;
        let (images, number) = (&self.builder.images, id.index() + 1);
        let (layers, _guard) = images.open_layers(below).await?;
        let sandbox = self.builder.sandboxes.create(layers)?;
        let mut deferred = DeferredContents::default();
        match &step.operation {
            Operation::Run(run) => {
                let mut output = |stream, bytes: &[u8]| {
                    if let Some(text) = output.add(bytes) {
                        let is_stderr = stream == Stream::Stderr;
                        self.send(BuildEvent::Output {
                            step: number,
                            text,
                            is_stderr,
                        });
                    }
                };
                let platform = &step.platform;
                run::run(
                    &sandbox,
                    (run, platform),
                    sources,
                    self.request,
                    &mut output,
                )
                .await?;
            }
            Operation::Copy(copy) => deferred = copy::copy(&sandbox, copy, sources).await?,
            Operation::Workdir { path, user } => copy::make_workdir(&sandbox, path, user).await?,
            _ => {}
        }
        Ok(Changes(sandbox, deferred))
    }

    /// Creates a layer from a step's changes.
    pub(super) async fn make_layer(&self, changes: Changes) -> Result<Digest, BuildError> {
        let (Changes(sandbox, deferred), images) = (changes, &self.builder.images);
        let (changes, lower) = (sandbox.changes(), sandbox.layers.clone());
        let epoch = source_date_epoch::of(self.request)?;
        let cleaned = blocking(move || {
            unchanged::remove_unchanged(changes.as_ref(), &lower)?;
            epoch.map_or(Ok(()), |epoch| {
                source_date_epoch::clamp_times(changes.as_ref(), epoch)
            })
        });
        cleaned.await.map_err(FileError::ReadChanges)?;
        let layer = images.add_layer(sandbox.changes(), deferred).await?;
        self.used_sandboxes.keep(sandbox);
        Ok(layer)
    }

    pub(super) async fn digests(
        &self,
        reads: &Reads<'_>,
        notice: &(dyn Fn() -> Option<Notice> + Sync),
    ) -> Result<Vec<SourceDigest>, BuildError> {
        let mut digests = Vec::new();
        for (read, source) in reads {
            digests.push(source.digest(*read, notice()));
        }
        try_join_all(digests).await
    }

    /// Passes the warning about a large context on to the client.
    pub(super) fn notice(&self) -> Notice {
        let events = self.events.clone();
        Box::new(move |text| events.send(BuildEvent::Warning { text }))
    }

    /// Returns a step's keys. For an independent step, they exclude the keys of the files below it.
    fn keys(
        &self,
        step: &Step,
        inputs: &Inputs,
        reads: &Reads<'_>,
        digests: &[SourceDigest],
    ) -> Keys {
        let contents = Vec::from_iter(digests.iter().map(|digest| digest.content.clone()));
        let below = inputs.root.as_ref().map(|root| &root.keys);
        let below = below.filter(|_| !is_independent(&step.operation));
        let unread = reads.iter().zip(&contents).map(|((read, _), content)| {
            let files = inputs.sources.get(read.source)?;
            match &files.kind {
                FilesKind::Directory(_) => Some(content.clone()),
                FilesKind::Layers(_) => Some(unread(files.keys.definition.as_ref()?, read.path)),
            }
        });
        let definition = match (unread.collect::<Option<Vec<String>>>(), below) {
            (Some(parts), None) => Some(self.key(&step.operation, None, &parts)),
            (Some(parts), Some(below)) => (below.definition.as_deref())
                .map(|below| self.key(&step.operation, Some(below), &parts)),
            (None, _) => None,
        };
        let below = below.map(|below| below.content.as_str());
        Keys {
            content: self.key(&step.operation, below, &contents),
            definition,
        }
    }

    async fn source(&self, files: &Files) -> Result<Source, BuildError> {
        match &files.kind {
            FilesKind::Layers(layers) => {
                self.fetch_layers(layers).await?;
                // `Images::keep_layers` protects them until the build ends.
                Ok(Source::Layers(
                    self.builder.images.open_layers(layers).await?.0,
                ))
            }
            FilesKind::Directory(source) => Ok(source.clone()),
        }
    }

    /// Fetches layers that only an imported cache has.
    pub(super) async fn fetch_layers(&self, diff_ids: &[Digest]) -> Result<(), BuildError> {
        if self.imports.fetch(&self.builder.images, diff_ids).await? {
            self.layers.add(&self.builder.images, diff_ids);
        }
        Ok(())
    }

    fn temporary_directory(&self) -> Result<tempfile::TempDir, BuildError> {
        let directory = self.builder.sandboxes.temporary_directory();
        directory.map_err(|error| FileError::CreateTemporaryDirectory(error).into())
    }
}

/// Returns the first path whose files have changed since the digests were computed.
async fn first_changed<'a>(reads: &Reads<'a>, digests: &[SourceDigest]) -> Option<&'a str> {
    for ((read, source), digest) in reads.iter().zip(digests) {
        if source.version(*read, None).await != digest.version {
            return Some(read.path);
        }
    }
    None
}

/// Returns the result of a step that has just created a layer on top of `base`.
pub(super) fn result_on(base: &[Digest], own: Digest) -> CachedStep {
    CachedStep {
        diff_ids: base.iter().copied().chain([own]).collect(),
        created: time_format::rfc3339(wall_time()),
    }
}

fn fetched(path: PathBuf, temporary: tempfile::TempDir) -> Files {
    directory(Source::Directory {
        path,
        ignored: Arc::default(),
        digests: Arc::default(),
        temporary: Some(Arc::new(temporary)),
    })
}

/// Wraps a directory source. Only the files that a step reads from it affect the key.
fn directory(source: Source) -> Files {
    Files {
        keys: Keys::default(),
        kind: FilesKind::Directory(source),
    }
}

/// Returns the layers of a known result stacked on `below`. Returns `None` if the result was built
/// on different files, such as when a lower step ran again.
pub(super) fn stacked(
    operation: &Operation,
    known: &CachedStep,
    below: &[Digest],
) -> Option<Vec<Digest>> {
    let (own, lower) = known.diff_ids.split_last()?;
    let layers = || below.iter().chain([own]).copied().collect();
    (is_independent(operation) || lower == below).then(layers)
}
