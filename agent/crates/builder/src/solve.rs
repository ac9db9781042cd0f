//! Runs the steps of a plan. Each step starts as soon as its inputs are ready, and a failed step
//! ends the build.
//!
//! ```text
//! inputs ─► key ─► in the cache? ── yes ─► its layers
//!                        └ no ─► sandbox ─► execute ─► a new layer
//! ```
//!
//! A `COPY` that cannot be in the cache gets its key afterward ([`copy_first`]). With imported
//! caches, [`lookup`](super::lookup) selects the steps first, and stages that lead only to known
//! results do not run.

mod copy_first;
mod execute;
mod known;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use petgraph::Direction;
use petgraph::visit::EdgeRef as _;
use wharfie_api_types::x::build::{BuildEvent, ProgramExit};
use wharfie_archive::Root;
use wharfie_archive::reserve;
use wharfie_build_input::BuildRequest;
use wharfie_dockerfile::ignore::Patterns;
use wharfie_dockerfile::plan::{Operation, Plan, Step, StepId, Use};
use wharfie_dockerfile::{Dockerfile, excerpt};
use wharfie_image::{CachedStep, CachedSteps, Digest, Durability};

use self::known::KnownResult;
use super::error::{ContextError, RunError};
use super::key::{Keys, is_independent};
use super::lookup::Origin;
use super::remote_cache::Imports;
use super::reporter::Reporter;
use super::sandbox::UsedSandboxes;
use super::solved::ReadFiles;
use super::source::Source;
use super::step_output::StepOutput;
use super::used_layers::UsedLayers;
use super::{BuildError, Builder, PlatformBuild, key};

/// The files that a step produced.
#[derive(Clone, Debug)]
struct Files {
    /// Keys that identify what the files were produced from.
    keys: Keys,
    kind: FilesKind,
}

#[derive(Clone, Debug)]
enum FilesKind {
    /// Layers, bottom layer first.
    Layers(Vec<Digest>),
    /// A directory of the host.
    Directory(Source),
}

impl Files {
    fn layers(keys: Keys, diff_ids: Vec<Digest>) -> Self {
        Self {
            keys,
            kind: FilesKind::Layers(diff_ids),
        }
    }
}

pub(super) struct Solver<'a> {
    builder: &'a Builder,
    file: &'a Dockerfile,
    plan: &'a Plan,
    layers: &'a UsedLayers,
    used_sandboxes: &'a UsedSandboxes,
    request: &'a BuildRequest,
    imports: &'a Imports,
    events: &'a Reporter,
    finished: Mutex<CachedSteps>,
    /// The contents of an exported cache: the same results under all their keys, plus steps from
    /// imported caches.
    exported: Mutex<CachedSteps>,
    /// The times at which steps ran, perhaps in an earlier build.
    created: Mutex<BTreeMap<StepId, String>>,
    read_files: Mutex<Option<ReadFiles>>,
}

impl Drop for Solver<'_> {
    /// Saves a canceled build's finished steps for the next build.
    fn drop(&mut self) {
        let (images, finished) = (self.builder.images.clone(), self.finished());
        let layers = self.layers.records();
        if let Ok(runtime) = tokio::runtime::Handle::try_current()
            && !finished.is_empty()
        {
            runtime.spawn(
                async move {
                    if let Err(error) = images.cache_steps(finished, layers, Durability::Now).await
                    {
                        tracing::warn!(%error, "cannot keep the steps of a cancelled build");
                    }
                }
                .boxed(),
            );
        }
    }
}

/// The results of other steps that a step uses.
struct Inputs {
    root: Option<Files>,
    sources: Vec<Files>,
}

impl Inputs {
    /// Returns the layers that the step modifies.
    fn below(&self) -> Result<Vec<Digest>, BuildError> {
        match self.root.as_ref().map(|root| &root.kind) {
            Some(FilesKind::Layers(layers)) => Ok(layers.clone()),
            Some(FilesKind::Directory(_)) => Err(RunError::DirectoryAsRoot.into()),
            None => Ok(Vec::new()),
        }
    }
}

impl<'a> Solver<'a> {
    pub(super) fn new(
        builder: &'a Builder,
        file: &'a Dockerfile,
        build: &'a PlatformBuild,
        imports: &'a Imports,
    ) -> Self {
        Self {
            builder,
            file,
            plan: &build.plan,
            layers: &build.layers,
            used_sandboxes: &build.used_sandboxes,
            request: &build.request,
            imports,
            events: &build.events,
            finished: Mutex::default(),
            exported: Mutex::default(),
            created: Mutex::default(),
            read_files: Mutex::default(),
        }
    }

    /// Runs the plan and returns the result's layers, bottom layer first.
    pub(super) async fn solve(&self) -> Result<Vec<Digest>, BuildError> {
        let graph = &self.plan.graph;
        let known = self.known_results().await;
        let selected = self.select(&known);
        *self.read_files.lock() = known.is_empty().then(ReadFiles::new);
        let mut done: HashMap<StepId, Files> = HashMap::new();
        let mut waiting: Vec<StepId> = graph.node_indices().collect();
        waiting.retain(|id| selected.contains_key(id));
        let mut running = FuturesUnordered::new();
        loop {
            waiting.retain(|id| match self.inputs(*id, &selected, &done) {
                Some(inputs) => {
                    running.push(self.step(*id, inputs, known.get(id)));
                    false
                }
                None => true,
            });
            // The first error ends the build: the other steps are dropped, and so are their sandboxes.
            match running.next().await {
                Some(finished) => {
                    let (id, files) = finished?;
                    done.insert(id, files);
                }
                None => break,
            }
        }
        match self.plan.result.and_then(|result| done.remove(&result)) {
            Some(Files {
                kind: FilesKind::Layers(layers),
                ..
            }) => {
                self.fetch_layers(&layers).await?;
                Ok(layers)
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Collects the inputs of a step; `None` until all of them are done.
    fn inputs(
        &self,
        id: StepId,
        selected: &HashMap<StepId, Origin>,
        done: &HashMap<StepId, Files>,
    ) -> Option<Inputs> {
        let is_known = selected.get(&id) == Some(&Origin::Known);
        let edges = self.plan.graph.edges_directed(id, Direction::Incoming);
        let edges = edges.filter(|edge| {
            !is_known || *edge.weight() == Use::Root && selected.contains_key(&edge.source())
        });
        let mut used: Vec<(Use, Files)> = edges
            .map(|edge| Some((*edge.weight(), done.get(&edge.source())?.clone())))
            .collect::<Option<_>>()?;
        used.sort_by_key(|(purpose, _)| *purpose);
        let mut inputs = Inputs {
            root: None,
            sources: Vec::new(),
        };
        for (purpose, files) in used {
            match purpose {
                Use::Root => inputs.root = Some(files),
                Use::Source(_) => inputs.sources.push(files),
            }
        }
        Some(inputs)
    }

    /// Returns the results that were produced or used, for the cache.
    pub(super) fn finished(&self) -> CachedSteps {
        let mut finished = std::mem::take(&mut *self.finished_steps());
        if !self.imports.is_empty() {
            // Layers that nothing needed were never fetched from their registry.
            let images = &self.builder.images;
            finished.retain(|_, step| step.diff_ids.iter().all(|layer| images.has_layer(layer)));
        }
        finished
    }

    /// Returns the steps for an exported cache.
    pub(super) fn exported(&self) -> CachedSteps {
        let mut exported = self.exported.lock().clone();
        let results: BTreeSet<Vec<Digest>> = exported
            .values()
            .map(|step| step.diff_ids.clone())
            .collect();
        // An imported cache may have the same results under their other keys.
        let imported = self.imports.steps();
        let same = imported.filter(|(_, step)| results.contains(&step.diff_ids));
        exported.extend(same.map(|(key, step)| (key.clone(), step.clone())));
        exported
    }

    /// Returns the time at which each step ran (RFC 3339).
    pub(super) fn created(&self) -> BTreeMap<StepId, String> {
        self.created.lock().clone()
    }

    pub(super) fn read_files(&self) -> Option<ReadFiles> {
        self.read_files.lock().clone()
    }

    /// Keeps the result of a step for the cache and for the history.
    fn finish(&self, id: StepId, keys: &Keys, result: CachedStep) {
        self.layers.add(&self.builder.images, &result.diff_ids);
        self.created.lock().insert(id, result.created.clone());
        for key in std::iter::once(&keys.content).chain(&keys.definition) {
            self.export(key, &result);
        }
        self.finished_steps().insert(keys.content.clone(), result);
    }

    fn exports_cache(&self) -> bool {
        !self.request.cache_to.is_empty() || self.request.has_inline_cache()
    }

    fn export(&self, key: &str, result: &CachedStep) {
        if self.exports_cache() {
            let own = key.rsplit('+').next().unwrap_or(key);
            self.exported.lock().insert(own.to_owned(), result.clone());
        }
    }

    fn finished_steps(&self) -> MutexGuard<'_, CachedSteps> {
        self.finished.lock()
    }

    fn send(&self, event: BuildEvent) {
        self.events.send(event);
    }

    async fn step(
        &self,
        id: StepId,
        inputs: Inputs,
        known: Option<&KnownResult>,
    ) -> Result<(StepId, Files), BuildError> {
        let step = &self.plan.graph[id];
        let number = id.index() + 1;
        let title = step.title.clone();
        self.send(BuildEvent::Started {
            step: number,
            title,
        });
        let mut output = StepOutput::default();
        let executed = match known {
            Some(known) => self.reuse(id, step, &inputs, Keys::of(&known.key), &known.step),
            None => tokio::select! {
                executed = self.execute(id, step, inputs, &mut output) => executed,
                error = reserve::reached(&self.builder.sandboxes.temporary) => Err(BuildError::Disk(Arc::new(error))),
            },
        };
        match executed {
            Ok((files, cached)) => {
                self.send(BuildEvent::Done {
                    step: number,
                    cached,
                });
                Ok((id, files))
            }
            // The build starts over without that cache.
            Err(error @ BuildError::BrokenCache { .. }) => Err(error),
            Err(error) => {
                let error = self.explain(step, error, &output);
                let reason = error.to_string();
                self.send(BuildEvent::Failed {
                    step: number,
                    reason,
                });
                Err(error)
            }
        }
    }

    fn key(&self, operation: &Operation, below: Option<&str>, parts: &[String]) -> String {
        let mut parts = parts.to_vec();
        if matches!(operation, Operation::Run(_)) {
            parts.extend(self.request.run_settings());
        }
        if let Ok(Some(epoch)) = super::source_date_epoch::of(self.request) {
            parts.push(format!("epoch {epoch}"));
        }
        // A step's result depends on more than its key, such as on secrets and on the network.
        if let Some(confinement) = &self.request.confinement {
            parts.push(format!("namespace {}", confinement.scope.stack));
        }
        key::of(operation, below, &parts)
    }

    fn skips_cache(&self, step: &Step) -> bool {
        self.request.no_cache || self.request.no_cache_filter.contains(&step.stage)
    }

    fn context(&self, name: Option<&str>) -> Result<Source, BuildError> {
        let (path, ignore) = match name {
            None => (self.request.context.clone(), self.request.ignore.clone()),
            Some(name) => {
                let path = self.request.contexts.get(name).map(PathBuf::from);
                let path = path.ok_or_else(|| ContextError::Unknown(name.to_string()))?;
                let ignore = read_ignore(&path).map_err(|cause| ContextError::ReadIgnoreFile {
                    name: name.to_string(),
                    cause,
                })?;
                (path, ignore)
            }
        };
        let ignored = Patterns::parse(&ignore).map_err(|cause| {
            let file = path.join(".dockerignore");
            ContextError::IgnorePattern { file, cause }
        })?;
        Ok(Source::Directory {
            path,
            ignored: Arc::new(ignored),
            digests: self.builder.digests.clone(),
            temporary: None,
        })
    }

    /// Adds the step's last output and its lines in the Dockerfile.
    fn explain(&self, step: &Step, error: BuildError, output: &StepOutput) -> BuildError {
        let exit = match (&error, &step.operation) {
            (BuildError::Exit(code), Operation::Run(run)) => Some(ProgramExit {
                command: run.args.join(" "),
                code: *code,
            }),
            _ => None,
        };
        let message = match &exit {
            Some(ProgramExit { command, code }) => {
                format!("process \"{command}\" did not complete successfully: exit code: {code}")
            }
            None => wharfie_sys::error_chain::ErrorChain(&error).to_string(),
        };
        BuildError::Step {
            message,
            output: format!("------\n > {}:\n{}------", step.title, output.tail()),
            excerpt: step
                .lines
                .map(|lines| excerpt(self.file, lines))
                .unwrap_or_default(),
            exit,
        }
    }
}

/// Reads a named context's `.dockerignore`, or returns an empty string if it has none. A symlink is
/// followed only within the context.
fn read_ignore(context: &Path) -> io::Result<String> {
    let name = Path::new(".dockerignore");
    match context.join(name).symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
        found => found?,
    };
    let text = Root::of_host(context)?.read(name)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Returns the part of a key that represents a stage's files when they have not been read.
fn unread(definition: &str, path: &str) -> String {
    format!("{definition} {path}")
}
