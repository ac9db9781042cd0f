//! Loads Compose files into a [`Stack`], or reports all of their errors.
//!
//! ```text
//! text ─document─► nodes ─interpolate─► ─check─► canonical nodes ─assemble─► one tree
//!      (spans, aliases)   (${…})         (schema)                 (include, extends, merge)
//! one tree ─normalize─► (profiles, defaults, names) ─consistency─► ─resolve─► Stack
//!                                                   └─canonical─► output of `config`
//! ```
//!
//! Every value keeps its source span until the end, so each step can report errors with a location;
//! no step stops at the first error. This module does no I/O of its own: files are read through
//! [`Files`], and the environment and all options come from [`LoadOptions`].
//!
//! # Example
//!
//! This example loads a project from a string and interpolates a variable with a default value.
//!
//! ```
//! use std::{io, path::Path};
//! use wharfie_compose::{Files, LoadOptions, Source, load};
//!
//! struct NoFiles;
//! impl Files for NoFiles {
//!     fn read(&self, _: &Path) -> io::Result<Vec<u8>> { Err(io::ErrorKind::NotFound.into()) }
//!     fn exists(&self, _: &Path) -> bool { false }
//! }
//!
//! let yaml = "name: shop\nservices:\n  web:\n    image: nginx:${TAG:-1.27}\n";
//! let options = LoadOptions {
//!     files: vec![Source { path: "/shop/compose.yaml".into(), text: Some(yaml.to_owned()) }],
//!     project_directory: "/shop".into(),
//!     ..LoadOptions::default()
//! };
//! let project = load(&options, &NoFiles)?;
//! assert_eq!(project.name, "shop");
//! assert_eq!(project.stack.services["web"].container.image, "nginx:1.27");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod assemble;
mod base;
mod canonical;
mod check;
mod checker;
mod consistency;
mod context;
mod cron;
mod develop;
mod diagnostic;
pub mod discover;
mod document;
pub mod dotenv;
mod environment;
mod files;
mod interpolate;
pub mod json_schema;
mod lint;
mod log_options;
mod merge;
mod normalize;
mod options;
mod project;
mod reach;
mod remote;
mod resolve;
mod schema;
mod secret_command;
mod section;
pub mod settings;
mod short;
mod template;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use wharfie_model::stack::Stack;
use wharfie_syntax::diagnostic::{Diagnostic, Severity};

pub use canonical::{Canonical, Mapping, Tree};
pub use develop::{WatchAction, WatchTrigger};
pub use diagnostic::{LoadError, render_warnings};
pub use files::Files;
pub use lint::{Group, Lints, Rule, UnknownRule};
pub use options::{LoadOptions, Purpose, Resources, Source, Steps};
pub use project::{FileContext, Project};
pub use remote::{FetchError, Fetched, Remote, RemoteError, Repository, is_remote};
pub use resolve::{Dockerfile, MAX_CONTENT_BYTES, ServiceBuild};
pub use secret_command::SecretCommand;
pub use short::command_line::{CommandLine, split as split_command};
pub use template::{TemplateError, Variable};

use assemble::{Assembler, Scope};
use context::LoadContext;
use diagnostic::{Owner, Problems};
use document::Node;

/// Loads a project.
///
/// # Errors
///
/// Returns [`LoadError`] with every error of the files.
pub fn load(options: &LoadOptions, files: &dyn Files) -> Result<Project, LoadError> {
    let mut problems = Problems::new(options.steps.purpose);
    let (merged_tree, lints) = if options.steps.lint_for_up {
        (MergedTree::Keep, Lints::for_up())
    } else {
        (MergedTree::Discard, Lints::default())
    };
    let loaded = load_into(options, files, merged_tree, &mut problems);
    if let Some(Loaded { project, merged }) = &loaded {
        let only_name = options.steps.purpose == Purpose::Name;
        problems.retain_owners(&|owner: &Owner| !only_name && owner.is_in(&project.model));
        let active = &project.stack.services;
        let is_selected = |name: &str| {
            active.contains_key(name)
                && (options.services.is_empty()
                    || options.services.iter().any(|selected| selected == name))
        };
        if let Some(merged) = merged {
            lint::lint_for_up(merged, &is_selected, files, &mut problems);
        }
    }
    let (errors, warnings): (Vec<_>, Vec<_>) = problems
        .finish(&lints)
        .into_iter()
        .partition(|diagnostic| diagnostic.severity() == Severity::Error);
    match loaded {
        Some(Loaded { mut project, .. }) if errors.is_empty() => {
            project.warnings = warnings;
            Ok(project)
        }
        _ => Err(LoadError { errors, warnings }),
    }
}

/// Returns the name that [`load`] would give the project, even if the rest of the files has errors.
pub fn project_name(options: &LoadOptions, files: &dyn Files) -> Option<String> {
    let mut problems = Problems::new(Purpose::Name);
    let mut assembler = Assembler::new(options, files, &mut problems);
    let documents = assembler.parse(&options.files);
    assembler.project_name(options, &documents)
}

/// Returns all errors and lint findings of a project, in the order of the files.
pub fn check(options: &LoadOptions, files: &dyn Files, lints: &Lints) -> Vec<Diagnostic> {
    let mut problems = Problems::new(options.steps.purpose);
    let loaded = load_into(options, files, MergedTree::Keep, &mut problems);
    if let Some(merged) = loaded.and_then(|loaded| loaded.merged) {
        lint::lint(&merged, files, &mut problems);
    }
    problems.finish(lints)
}

struct Loaded {
    project: Project,
    /// The merged tree before profiles and defaults change it, if it is kept.
    merged: Option<Node>,
}

/// Whether to keep the merged tree, which the lints need. Copying a tree of a thousand services
/// takes as long as merging it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MergedTree {
    Discard,
    Keep,
}

/// Returns `None` only after reporting an error.
fn load_into(
    options: &LoadOptions,
    files: &dyn Files,
    merged_tree: MergedTree,
    problems: &mut Problems,
) -> Option<Loaded> {
    if options.files.is_empty() {
        problems.error_without_location("no Compose file was given");
        return None;
    }
    let mut assembler = Assembler::new(options, files, problems);
    let documents = assembler.parse(&options.files);
    assembler.check_not_empty(&documents);
    let name = assembler.project_name(options, &documents)?;
    let mut environment = options.environment.clone();
    environment.insert("COMPOSE_PROJECT_NAME".to_owned(), name.clone());
    let scope = Scope {
        directory: options.project_directory.clone(),
        environment: environment.clone(),
    };
    let mut model = assembler.assemble(documents, &scope);
    let variables = std::mem::take(&mut assembler.interpolation.variables);
    let included_environments = std::mem::take(&mut assembler.included_environments);
    let relative_sources = std::mem::take(&mut assembler.relative_sources);
    let fetched = assembler.fetched_directories.clone();
    if assembler.is_incomplete {
        return None;
    }
    if assembler.has_merge_tags {
        merge::remove_merge_tags(&mut model);
    }
    let file_context = assembler.file_context(&model);
    let merged = (merged_tree == MergedTree::Keep).then(|| model.clone());
    let written_name = model.get_str("name").map(str::to_owned);

    let all = base::has_bases(&model).then(|| model.clone());
    let selection = normalize::select(&mut model, options, problems);
    let context = LoadContext {
        name: &name,
        directory: &options.project_directory,
        environment: &environment,
        stored_names: &options.stored_names,
        included_environments: &included_environments,
        fetched: &fetched,
        secret_outputs: &options.secret_outputs,
        files,
        steps: options.steps,
    };
    normalize::normalize(&mut model, &context, problems);
    if options.steps.check_consistency {
        consistency::check(&model, &selection, problems);
    }
    if options.steps.resources == Resources::Used {
        normalize::drop_unused(&mut model);
    }
    let is_complete = options.steps
        == Steps {
            purpose: options.steps.purpose,
            resources: options.steps.resources,
            lint_for_up: options.steps.lint_for_up,
            ..Steps::default()
        };
    // Runs even after errors, because it may find more.
    let (stack, builds, base_builds) = if is_complete {
        let (stack, mut builds) = resolve::stack(&model, &context, &selection, problems);
        let mut base_builds = match &all {
            Some(all) => base::load_bases(&builds, all, options, &context, problems),
            None => BTreeMap::new(),
        };
        base::name_images(&mut builds, &mut base_builds);
        let stack = Stack {
            working_dir: options.project_directory.to_string_lossy().into_owned(),
            config_files: options
                .files
                .iter()
                .map(|source| source.path.to_string_lossy().into_owned())
                .collect(),
            ..stack
        };
        (stack, builds, base_builds)
    } else {
        Default::default()
    };
    let secret_commands = secret_command::find_all(&model, &context, problems);
    let project = Project {
        name,
        written_name,
        context: file_context,
        stack,
        builds,
        base_builds,
        secret_commands,
        warnings: Vec::new(),
        excluded_services: selection.excluded_services().map(str::to_owned).collect(),
        disabled: selection.disabled,
        run_to_completion: selection.run_to_completion,
        relative_sources,
        profiles: selection.profiles,
        variables,
        environment,
        model,
        steps: options.steps,
    };
    Some(Loaded { project, merged })
}
