//! Plans a build: the stages that the target needs, as a graph of steps, and the image config.
//!
//! ```text
//! target ─► its instructions, first to last ─► steps, each on the result of the previous step
//!               │ FROM stage, COPY --from, --mount=from: that stage first
//!               └ FROM image: needs the image's config ([`Planned::NeedsImages`]); the caller fetches it, and
//!                 plans again
//! ```
//!
//! Unneeded stages are skipped. Independent stages are unordered: the graph determines which steps
//! must wait.

mod base;
mod base_image;
mod change;
mod checks;
mod copy;
mod history;
mod mount;
mod options;
mod parameter;
mod platform;
mod record_parameters;
mod remote;
mod stage;
mod state;
mod step;
mod variables;

use std::collections::{BTreeMap, BTreeSet};

use super::image::{ImageDocument, RootFs};
use super::problem::{Check, Problem};
use super::{Dockerfile, Stage};
pub use base_image::{BaseImage, ImageRequest};
pub use change::{ChangeError, change_settings};
pub use history::PlannedHistory;
pub use options::{BuildOptions, NamedContext};
pub use parameter::{Parameter, ParameterKind};
pub use platform::BuildPlatform;
pub use remote::{InvalidGitQuery, RemoteSource, parse_remote};
use stage::Stages;
use state::StageState;
pub use step::{
    BuildGraph, CopyItem, CopyStep, GitSource, Mount, MountKind, NetworkKind, Operation, RunStep,
    Sharing, Step, StepId, Use, entitlements,
};

#[derive(Debug)]
pub enum Planned {
    /// The configs of these images are missing.
    NeedsImages(BTreeSet<ImageRequest>),
    Ready(Box<Plan>),
}

/// A planned build, before any step has run.
#[derive(Debug)]
pub struct Plan {
    pub graph: BuildGraph,
    /// The step that produces the image's files; `None` for an empty image.
    pub result: Option<StepId>,
    /// The image's config, without layers and timestamps.
    pub image: ImageDocument,
    /// New history entries, which follow the base image's entries.
    pub history: Vec<PlannedHistory>,
    /// The base image, whose layers come first.
    pub base: Option<BaseImage>,
    pub findings: Vec<Problem>,
    /// The number of the stage that is built.
    pub target: usize,
    /// The parameters of the stages, in the order in which they were planned.
    pub parameters: Vec<Parameter>,
}

/// Plans a build.
///
/// # Errors
///
/// Returns all errors in the stages that the target needs.
pub fn plan(
    file: &Dockerfile,
    options: &BuildOptions,
    images: &BTreeMap<ImageRequest, BaseImage>,
) -> Result<Planned, Vec<Problem>> {
    if file.has_errors() {
        let errors = file
            .problems
            .iter()
            .filter(|problem| problem.check.is_none());
        return Err(with_other_errors(
            errors.cloned().collect(),
            file,
            options,
            images,
        ));
    }
    let mut stages = Stages::new(file, options, images);
    let target = match target(file, options) {
        Ok(target) => target,
        Err(problem) => return Err(vec![problem]),
    };
    let state = stages.build(target);
    if !stages.errors.is_empty() {
        return Err(with_other_errors(stages.errors, file, options, images));
    }
    if !stages.missing.is_empty() {
        return Ok(Planned::NeedsImages(stages.missing));
    }
    let Some(state) = state else {
        return Err(vec![Problem::error(
            0..0,
            "no build stage in current context",
        )]);
    };
    let mut findings = file.problems.clone();
    findings.extend(duplicate_names(&file.stages));
    findings.extend(checks::missing_defaults(file, options));
    findings.append(&mut stages.findings);
    let mut plan = finish(stages.graph, state, options);
    plan.findings = findings;
    plan.parameters = stages.parameters;
    plan.target = target;
    Ok(Planned::Ready(Box::new(plan)))
}

/// Adds the errors that would otherwise appear only after these are fixed and the base images are
/// fetched. Words with variables are ignored, since a broken instruction or an image may set them.
fn with_other_errors(
    mut errors: Vec<Problem>,
    file: &Dockerfile,
    options: &BuildOptions,
    images: &BTreeMap<ImageRequest, BaseImage>,
) -> Vec<Problem> {
    let (Ok(target), false) = (target(file, options), file.lacks_stage) else {
        return errors;
    };
    let mut images = images.clone();
    let others = loop {
        let mut stages = Stages::new(file, options, &images);
        stages.build(target);
        let Stages {
            missing, errors, ..
        } = stages;
        if missing.is_empty() {
            break errors;
        }
        images.extend(missing.into_iter().map(blank_image));
    };
    for error in others {
        let text = file.text.get(error.range.clone());
        if text.is_some_and(|text| !text.contains('$')) && !errors.contains(&error) {
            errors.push(error);
        }
    }
    errors.sort_by_key(|error| error.range.start);
    errors
}

/// Returns a blank placeholder for an image that has not been fetched.
pub(super) fn blank_image(request: ImageRequest) -> (ImageRequest, BaseImage) {
    let document = ImageDocument {
        os: "linux".into(),
        rootfs: RootFs {
            kind: "layers".into(),
            diff_ids: vec![String::new()],
        },
        ..ImageDocument::default()
    };
    let id = request.reference.clone();
    (request, BaseImage { id, document })
}

fn finish(graph: BuildGraph, state: StageState, options: &BuildOptions) -> Plan {
    let mut image = state.image;
    image.config.labels.extend(options.labels.clone());
    image
        .architecture
        .clone_from(&options.platform.architecture);
    image.os.clone_from(&options.platform.os);
    image.variant.clone_from(&options.platform.variant);
    Plan {
        graph,
        result: state.root,
        image,
        history: state.history,
        base: state.base,
        findings: Vec::new(),
        target: 0,
        parameters: Vec::new(),
    }
}

/// Returns the number of the stage to build.
fn target(file: &Dockerfile, options: &BuildOptions) -> Result<usize, Problem> {
    let last = file.stages.len().saturating_sub(1);
    let Some(wanted) = options
        .target
        .as_deref()
        .filter(|wanted| !wanted.is_empty())
    else {
        return Ok(last);
    };
    let named = |stage: &Stage| {
        let name = stage.from.name.as_ref();
        name.is_some_and(|name| name.text == wanted.to_lowercase())
    };
    let by_number = wanted.parse().ok().filter(|number| *number <= last);
    file.stages
        .iter()
        .rposition(named)
        .or(by_number)
        .ok_or_else(|| {
            let title = format!("target stage {wanted:?} could not be found");
            let names = file
                .stages
                .iter()
                .filter_map(|stage| stage.from.name.as_ref());
            Problem::error(0..0, title).suggest(wanted, names.map(|name| name.text.as_str()))
        })
}

fn duplicate_names(stages: &[Stage]) -> Vec<Problem> {
    let mut known = BTreeSet::new();
    let names = stages.iter().filter_map(|stage| stage.from.name.as_ref());
    names
        .filter(|name| !known.insert(&name.text))
        .map(|name| {
            let title = format!(
                "Duplicate stage name {:?}, stage names should be unique",
                name.text
            );
            Problem::finding(Check::DuplicateStageName, name.range.clone(), title)
        })
        .collect()
}
