//! BuildKit's cache keys for the steps of a plan, so that wharfie and BuildKit can use each other's
//! caches.
//!
//! ```text
//! step ─► its operations in BuildKit ([`op`]) ─► a record for each ─► links: to earlier records, or to a [`checksum`]
//! ```
//!
//! These keys are used only with imported and exported caches. Any difference from BuildKit's keys
//! causes a miss, never a false hit. A step that cannot be described in full therefore has no key,
//! and neither do the steps that build on it. This applies to `ADD` from the network and to `COPY`
//! with `--parents` or `--exclude`.
//!
//! Source: BuildKit 0.32, `solver/llbsolver/ops`, `cache/contenthash`,
//! `frontend/dockerfile/dockerfile2llb`.

mod checksum;
mod go_json;
mod op;

use std::collections::HashMap;
use std::sync::Arc;

use petgraph::Direction;
use petgraph::visit::EdgeRef as _;
use wharfie_build_input::file_digests::FileDigests;
use wharfie_dockerfile::plan::{BuildGraph, Operation, StepId, Use};
use wharfie_image::{CachedStep, Digest, Link, Records};

use self::op::{Dependency, Input, Op};
use super::key::is_independent;
use super::source::Source;
use super::used_layers::UsedLayers;

/// The files of the build that keys depend on.
pub(super) struct Sources<'a> {
    pub(super) bases: &'a UsedLayers,
    /// The main context, or a named one.
    pub(super) context: &'a (dyn Fn(Option<&str>) -> Option<Source> + Sync),
    pub(super) digests: &'a Arc<FileDigests>,
}

#[derive(Default)]
pub(super) struct BuildKitKeys {
    records: Records,
    steps: HashMap<StepId, StepKey>,
    /// Maps the record for an image's layers to the record for its manifest. BuildKit looks up the
    /// manifest record first.
    manifests: HashMap<usize, usize>,
    /// Whether a base image was built, loaded or imported, so that its registry digest is unknown.
    lacks_manifest: bool,
}

#[derive(Clone, Copy)]
struct StepKey {
    /// The record of the step's files.
    whole: usize,
    /// Same as `whole`, except for `COPY --link`, where it is the record for that layer alone.
    own: usize,
    /// The number of layers in each record.
    whole_layers: usize,
    own_layers: usize,
}

impl BuildKitKeys {
    /// Reads the files that steps take from a context.
    pub(super) async fn of(graph: &BuildGraph, sources: &Sources<'_>) -> Self {
        let mut keys = Self::default();
        // Each step was added to the graph after all of its dependencies.
        for id in graph.node_indices() {
            if let Some(key) = keys.add_step(graph, id, sources).await {
                keys.steps.insert(id, key);
            }
        }
        keys
    }

    /// Returns the results found in a cache, in the format of this node's cache.
    ///
    /// A result that wharfie exported is found only by wharfie's own key. That key covers more than
    /// BuildKit's, and changes when earlier versions cannot be trusted.
    pub(super) fn results_in(&self, cache: &Records) -> HashMap<StepId, CachedStep> {
        let results = self.records.results_in(cache);
        // The history of an image counts one layer for each step.
        let with = |record: usize, layers| {
            results[record].filter(|step| step.diff_ids.len() == layers && !cache.has_own_key(step))
        };
        let result = |key: &StepKey| {
            let found =
                with(key.own, key.own_layers).or_else(|| with(key.whole, key.whole_layers))?;
            Some(CachedStep {
                diff_ids: found.diff_ids[found.diff_ids.len() - key.own_layers..].to_vec(),
                created: found.created.clone(),
            })
        };
        (self.steps.iter())
            .filter_map(|(id, key)| Some((*id, result(key)?)))
            .collect()
    }

    /// Returns the records for an exported cache. Returns none if a base image's manifest is
    /// unknown, because BuildKit has failed builds whose cache identifies an image only by its
    /// layers.
    pub(super) fn with_results(&self, results: &HashMap<StepId, CachedStep>) -> Records {
        if self.lacks_manifest {
            return Records::default();
        }
        let mut records = self.records.clone();
        for (id, result) in results {
            if let Some(key) = self.steps.get(id) {
                records.0[key.own].result = Some(result.clone());
            }
        }
        records
    }

    async fn add_step(
        &mut self,
        graph: &BuildGraph,
        id: StepId,
        sources: &Sources<'_>,
    ) -> Option<StepKey> {
        let used = |purpose: Use| {
            let mut edges = graph.edges_directed(id, Direction::Incoming);
            Some(edges.find(|edge| *edge.weight() == purpose)?.source())
        };
        let root = match used(Use::Root) {
            Some(root) => Some(*self.steps.get(&root)?),
            None => None,
        };
        let step = &graph[id];
        let below = root.filter(|_| !is_independent(&step.operation));
        let below_input = below.map(|key| Input::Record(key.whole));
        let mut own_layers = below.map_or(0, |key| key.whole_layers) + 1;
        let source = |number| {
            let source = used(Use::Source(number))?;
            match &graph[source].operation {
                Operation::Context { name } => Some(Input::Context(name.clone())),
                _ => Some(Input::Record(self.steps.get(&source)?.whole)),
            }
        };
        let op = match &step.operation {
            Operation::Image { id } => {
                let layers = sources.bases.of_image(id);
                own_layers = layers.len();
                self.lacks_manifest |= !sources.bases.manifests.contains_key(id);
                op::image(&layers)?
            }
            Operation::Run(run) => op::run(run, &step.platform, below_input, &source)?,
            Operation::Copy(copy) => op::copy(copy, below_input, &source)?,
            Operation::Workdir { path, user } => op::workdir(path, user, below_input),
            Operation::Context { .. } | Operation::Fetch { .. } | Operation::Git(_) => return None,
        };
        let own = self.add_op(op, sources).await?;
        if let Operation::Image { id } = &step.operation
            && let Some(manifest) = sources.bases.manifests.get(id)
        {
            let manifest = self
                .add_op(op::manifest(manifest, &step.platform), sources)
                .await?;
            self.manifests.insert(own, manifest);
        }
        let (whole, whole_layers) = match root.filter(|_| below.is_none()) {
            Some(root) => (
                self.add_op(op::merge(root.whole, own), sources).await?,
                root.whole_layers + 1,
            ),
            None => (own, own_layers),
        };
        Some(StepKey {
            whole,
            own,
            whole_layers,
            own_layers,
        })
    }

    async fn add_op(&mut self, op: Op, sources: &Sources<'_>) -> Option<usize> {
        let mut inputs = Vec::new();
        for Dependency {
            input,
            selector,
            paths,
        } in op.dependencies
        {
            let (selector, record) = match input {
                Input::Record(record) => (selector, record),
                Input::Made(digest) => (selector, self.records.add(output(&digest, 0), Vec::new())),
                // BuildKit identifies a context by its content alone.
                Input::Context(name) => {
                    let files = (sources.context)(name.as_deref())?;
                    let checksum = checksum::of(&files, paths?, sources.digests).await?;
                    (
                        String::new(),
                        self.records.add(output(&checksum, -1), Vec::new()),
                    )
                }
            };
            let records = [record]
                .into_iter()
                .chain(self.manifests.get(&record).copied());
            let link = |record| Link {
                selector: selector.clone(),
                record,
            };
            inputs.push(records.map(link).collect());
        }
        Some(self.records.add(output(&op.digest, 0), inputs))
    }
}

/// Returns a record's digest, formed from an operation's digest and its output index. A checksum
/// has index -1.
fn output(digest: &Digest, number: i32) -> String {
    Digest::of(format!("{digest}@{number}").as_bytes()).to_string()
}
