//! Reuses results from imported caches, which are known before anything runs.

use std::collections::HashMap;

use petgraph::Direction;
use petgraph::visit::EdgeRef as _;
use wharfie_api_types::x::build::BuildEvent;
use wharfie_dockerfile::plan::{Operation, Step, StepId, Use};
use wharfie_image::CachedStep;

use super::execute::stacked;
use super::{Files, Inputs, Solver, is_independent, unread};
use crate::BuildError;
use crate::key::{Keys, reads};
use crate::lookup::{self, Known, Origin};

/// A result that was found before anything ran, and its key.
#[derive(Clone, Debug)]
pub(super) struct KnownResult {
    pub(super) key: String,
    pub(super) step: CachedStep,
}

impl Solver<'_> {
    /// Selects the steps that lead to the result, and reports the others as known.
    pub(super) fn select(&self, known: &HashMap<StepId, KnownResult>) -> HashMap<StepId, Origin> {
        let graph = &self.plan.graph;
        let Some(result) = self.plan.result.filter(|_| !known.is_empty()) else {
            return graph.node_indices().map(|id| (id, Origin::Run)).collect();
        };
        let selected = lookup::select(graph, result, |id| match known.get(&id) {
            None => Known::Nothing,
            Some(_) if is_independent(&graph[id].operation) => Known::OwnLayer,
            Some(_) => Known::Whole,
        });
        for id in graph.node_indices().filter(|id| !selected.contains_key(id)) {
            let (step, title) = (id.index() + 1, graph[id].title.clone());
            self.send(BuildEvent::Started { step, title });
            self.send(BuildEvent::Done { step, cached: true });
        }
        selected
    }

    /// Looks for the results of all steps in this node's cache and the imported ones, by their definition.
    pub(super) async fn known_results(&self) -> HashMap<StepId, KnownResult> {
        let mut known = HashMap::new();
        if self.imports.is_empty() {
            return known;
        }
        let graph = &self.plan.graph;
        let mut definitions: HashMap<StepId, String> = HashMap::new();
        // Each step was added to the graph after all of its dependencies.
        for id in graph.node_indices() {
            let Some(key) = self.definition(id, &definitions).await else {
                continue;
            };
            if !matches!(graph[id].operation, Operation::Image { .. })
                && let Some(step) = self.find(&key)
            {
                self.export(&key, &step);
                let key = key.clone();
                known.insert(id, KnownResult { key, step });
            }
            definitions.insert(id, key);
        }
        known
    }

    /// Computes the key of a step's files from the keys of its inputs. Returns `None` if any of
    /// them is not known yet.
    async fn definition(
        &self,
        id: StepId,
        definitions: &HashMap<StepId, String>,
    ) -> Option<String> {
        let graph = &self.plan.graph;
        let step = &graph[id];
        match &step.operation {
            Operation::Image { id } => return Some(id.clone()),
            Operation::Context { .. } | Operation::Fetch { .. } | Operation::Git(_) => return None,
            Operation::Run(_) | Operation::Copy(_) | Operation::Workdir { .. } => {}
        }
        if self.skips_cache(step) {
            return None;
        }
        let edges = || graph.edges_directed(id, Direction::Incoming);
        let below = match edges().find(|edge| *edge.weight() == Use::Root) {
            Some(edge) => Some(definitions.get(&edge.source())?),
            None => None,
        };
        let mut parts = Vec::new();
        for read in reads(&step.operation) {
            let source = edges().find(|edge| *edge.weight() == Use::Source(read.source))?;
            parts.push(match &graph[source.source()].operation {
                Operation::Context { name } => {
                    let files = self.context(name.as_deref()).ok()?;
                    // A missing file is reported by the step itself.
                    files.digest(read, None).await.ok()?.content
                }
                _ => unread(definitions.get(&source.source())?, read.path),
            });
        }
        let is_independent = is_independent(&step.operation);
        let root = below.filter(|_| !is_independent).map(String::as_str);
        let own = self.key(&step.operation, root, &parts);
        Some(match below.filter(|_| is_independent) {
            // The files below it are a part of the result, but not of the step.
            Some(below) => Keys::of(&own).on(&Keys::of(below)).content,
            None => own,
        })
    }

    /// Looks up a result by its key, in this node's cache or an imported one.
    pub(super) fn find(&self, key: &str) -> Option<CachedStep> {
        // An independent layer's key follows the keys of the files below it.
        let own = key.rsplit('+').next().unwrap_or(key);
        let local = self.builder.images.cached_step(own);
        local.or_else(|| self.imports.step(own))
    }

    /// Reuses a result that was found before anything ran.
    pub(super) fn reuse(
        &self,
        id: StepId,
        step: &Step,
        inputs: &Inputs,
        keys: Keys,
        known: &CachedStep,
    ) -> Result<(Files, bool), BuildError> {
        let diff_ids = if is_independent(&step.operation) {
            let below = inputs.below()?;
            stacked(&step.operation, known, &below).unwrap_or(below)
        } else {
            known.diff_ids.clone()
        };
        let own = keys.content.rsplit('+').next().unwrap_or_default();
        self.finish(id, &Keys::of(own), known.clone());
        Ok((Files::layers(keys, diff_ids), true))
    }
}
