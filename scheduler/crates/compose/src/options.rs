//! The options for loading a project: its files, its variables, and the steps to run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use wharfie_model::content::SecretBytes;
use wharfie_model::dependency::Dependencies;

/// Input of [`load`](crate::load), gathered by the cli.
#[derive(Clone, Debug, Default)]
pub struct LoadOptions {
    /// The selected files, in the order in which they are merged.
    pub files: Vec<Source>,
    /// Absolute; relative paths in `files` are resolved against it.
    pub project_directory: PathBuf,
    /// Directories of `files` that have been fetched: these files may only refer to paths inside them.
    pub fetched: Vec<PathBuf>,
    /// `-p` or `COMPOSE_PROJECT_NAME`.
    pub project_name: Option<String>,
    /// Directory that gives the project its default name; `None` stands for `project_directory`.
    pub name_directory: Option<PathBuf>,
    /// The process's environment, which takes precedence over `.env`.
    pub environment: BTreeMap<String, String>,
    /// The names in `environment` that the cluster stores. They also stand in for each `env_file` that is not checked in.
    pub stored_names: BTreeSet<String>,
    /// The outputs of the commands of secrets, by their key. See [`Project::pending_secrets`](crate::Project::pending_secrets).
    pub secret_outputs: BTreeMap<String, SecretBytes>,
    /// Active profiles; `*` enables all.
    pub profiles: Vec<String>,
    /// Services named on the command line: their profiles become active, and the project consists of them
    /// and their dependencies.
    pub services: Vec<String>,
    /// `--no-deps` excludes the dependencies of the named services.
    pub dependencies: Dependencies,
    pub steps: Steps,
}

/// A file to load.
#[derive(Clone, Debug)]
pub struct Source {
    /// Absolute, or `-` for standard input.
    pub path: PathBuf,
    /// The content, if it is not to be read from `path`.
    pub text: Option<String>,
}

/// The loading steps that `config` can skip, and the purpose of loading the project. A stack is
/// built only if no step is skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Steps {
    /// `--no-interpolate`: strings keep their `${…}`.
    pub interpolate: bool,
    /// `--no-path-resolution`.
    pub resolve_paths: bool,
    /// `--no-env-resolution`: `env_file` is not read, and variables without a value stay unset.
    pub resolve_environment: bool,
    /// `--no-normalize`: no implicit networks, dependencies and names.
    pub normalize: bool,
    /// `--no-consistency`.
    pub check_consistency: bool,
    pub purpose: Purpose,
    /// `--all-resources`.
    pub resources: Resources,
    /// Reports the lints of [`Lints::for_up`](crate::Lints::for_up): valid settings that keep a
    /// service from working.
    pub lint_for_up: bool,
}

/// Selects the networks, volumes, secrets, configs and models that stay in a project.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Resources {
    /// Only resources that an active service refers to.
    #[default]
    Used,
    All,
}

/// The purpose of loading a project; it decides which findings are errors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Purpose {
    /// To read the project's name and services: unsupported attributes are not errors.
    Name,
    /// To print the project: unsupported attributes are warnings, and the files of secrets and configs
    /// are not read.
    Show,
    /// To pull or push images: like `Show`, but unset variables in other services are not errors.
    Images,
    /// To validate the project: unsupported attributes are errors, and the files of secrets and configs
    /// are not read.
    Check,
    /// To deploy the project: unsupported attributes are errors.
    #[default]
    Run,
}

impl Default for Steps {
    fn default() -> Self {
        Self {
            interpolate: true,
            resolve_paths: true,
            resolve_environment: true,
            normalize: true,
            check_consistency: true,
            purpose: Purpose::Run,
            resources: Resources::Used,
            lint_for_up: false,
        }
    }
}
