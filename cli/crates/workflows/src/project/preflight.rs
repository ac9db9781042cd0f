//! What the cluster knows about a project before its files are loaded: its variables, its builds and its commit.
//!
//! ```text
//! files ─► the project's name and context ─► ask the cluster ─► files, with the stored variables ─► Project
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use wharfie_api_types::x::stack::Preflight;
use wharfie_client::{ApiError, Client, escape};
use wharfie_compose::{LoadOptions, Steps};
use wharfie_compose_files::checkout;
use wharfie_model::commit::{COMMIT_TIME_VARIABLE, COMMIT_VARIABLE, Commit, is_commit};
use wharfie_model::variables::Mask;
use wharfie_output as output;

use super::destination::concatenate;
use super::{Context, ServiceSelection, Warnings, name_steps};
use crate::error::CliError;

/// How much a command depends on the stored variables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// It deploys or builds, and fails if it cannot ask.
    Required,
    /// It prints or checks the definition, also without a node.
    ToShow,
    /// It changes existing containers, which profiles select, and compares them with the files.
    ToSelect,
    /// It needs only the names of services, and asks only if these may depend on variables.
    ForNames,
}

/// The part of a project that a command sends to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Used {
    Builds,
    Project,
}

pub(super) struct Known {
    stack: String,
    preflight: Preflight,
    /// The value of [`COMMIT_VARIABLE`], if the files may use it.
    commit: Option<String>,
    first_file: Option<PathBuf>,
}

impl Context {
    /// Asks the cluster about the project. Files that have no name or no context are left to the command, which reports why.
    pub async fn ask_cluster(&self, need: Need) -> Result<(), CliError> {
        let reads_files = matches!(need, Need::Required | Need::ToShow)
            || self.global.project_name.is_none()
            || !self.global.files.is_empty();
        let options = self.load_options(ServiceSelection::ALL, name_steps(), Warnings::Hidden);
        let Some(options) = options.ok().filter(|_| reads_files) else {
            return Ok(());
        };
        let text = concatenate(&options.files, &self.disk).unwrap_or_default();
        let has_any = |words: &[&str]| words.iter().any(|word| text.contains(word));
        let is_worthwhile = match need {
            Need::Required | Need::ToShow | Need::ToSelect => true,
            Need::ForNames => {
                has_any(&["profiles"])
                    || has_any(&["$", "include", "extends"])
                        && wharfie_compose::load(&options, &self.disk).is_err()
            }
        };
        let stack = is_worthwhile.then(|| wharfie_compose::project_name(&options, &self.disk));
        let Some(stack) = stack.flatten() else {
            return Ok(());
        };
        if self.look_for_file_context().is_err() {
            return Ok(());
        }
        let preflight = match self.fetch_preflight(&stack, need).await {
            Ok(preflight) => preflight,
            Err(error) if need == Need::Required => return Err(error),
            Err(error) => {
                if need == Need::ToShow && self.is_remote().unwrap_or(false) {
                    output::note(format!(
                        "warning: the cluster's variables are left out: {}",
                        error.reason()
                    ));
                }
                Preflight::default()
            }
        };
        // What the files spell out is no secret, and may well be part of a name.
        let values = (preflight.variables.iter()).map(|(name, it)| (name.as_str(), it.reveal()));
        let explicit = if self.global.env_files.is_empty() {
            &self.environment
        } else {
            &options.environment
        };
        let overriding = (preflight.variables.keys())
            .filter_map(|name| Some((name.as_str(), explicit.get(name)?.as_str())));
        let hidden = values
            .chain(overriding)
            .filter(|(_, value)| !text.contains(value) && !stack.contains(value));
        output::hide_in_messages(Mask::new(hidden));
        let first = options.files.first().map(|source| source.path.as_path());
        let commit = first.filter(|_| has_any(&[COMMIT_VARIABLE, "include", "extends"]));
        let commit = commit.and_then(|file| checkout::commit_of(file).ok()?);
        self.known.get_or_init(|| Known {
            stack,
            preflight,
            commit: commit.map(|it| it.id),
            first_file: first.map(Path::to_owned),
        });
        Ok(())
    }

    async fn fetch_preflight(&self, stack: &str, need: Need) -> Result<Preflight, CliError> {
        let client = match need {
            Need::ToShow => self.answering_node().await?,
            Need::Required | Need::ToSelect | Need::ForNames => self.existing_node().await?,
        };
        match client {
            Some(client) => Self::preflight_of(&client, stack).await,
            None => Ok(Preflight::default()),
        }
    }

    /// Asks a node about a stack. One from before this request has no variables.
    pub async fn preflight_of(client: &Client, stack: &str) -> Result<Preflight, CliError> {
        let path = format!("/x/stacks/{}/preflight", escape(stack));
        match client.get(&path).await {
            // A proxy's 404 says nothing about the variables.
            Err(ApiError::Refused {
                status: 404,
                message,
                ..
            }) if message == "page not found" => Ok(Preflight::default()),
            answer => Ok(answer?),
        }
    }

    /// Returns the answer of [`Self::ask_cluster`].
    pub fn preflight(&self) -> Option<&Preflight> {
        self.known.get().map(|known| &known.preflight)
    }

    /// Returns the name under which the command has asked.
    pub(crate) fn known_stack(&self) -> Option<&str> {
        self.known.get().map(|known| known.stack.as_str())
    }

    /// Returns the project's name even if its files need variables that are not set yet.
    pub fn name_despite_errors(&self) -> Result<String, CliError> {
        let options = self.load_options(ServiceSelection::ALL, name_steps(), Warnings::Hidden);
        match options
            .ok()
            .and_then(|it| wharfie_compose::project_name(&it, &self.disk))
        {
            Some(name) => self.look_for_file_context().map(|()| name),
            None => self.project_name(),
        }
    }

    /// Returns the commit of the project about which the command has asked. A deployment reports why there is none.
    pub(crate) fn known_commit(&self) -> Option<Commit> {
        self.commit_of(self.known.get()?.first_file.as_ref()?)
            .ok()?
    }

    /// Returns the commit that a Compose file is from. Outside of a repository, the environment may name it.
    pub(crate) fn commit_of(&self, file: &Path) -> io::Result<Option<Commit>> {
        if checkout::is_in_repository(file) {
            return checkout::commit_of(file);
        }
        let id = self
            .environment
            .get(COMMIT_VARIABLE)
            .filter(|it| is_commit(it));
        let time = self.environment.get(COMMIT_TIME_VARIABLE);
        Ok(id.map(|id| Commit {
            id: id.clone(),
            committed_at: time.and_then(|it| it.parse().ok()),
            is_dirty: false,
        }))
    }

    /// Returns the stored variables to which the environment or `--env-file` gives another value that changes what is `used`.
    pub(crate) fn overridden(
        &self,
        selection: ServiceSelection<'_>,
        used: Used,
    ) -> Result<Vec<String>, CliError> {
        let stored = self.preflight().into_iter().flat_map(|it| &it.variables);
        let options = self.load_options(selection, Steps::default(), Warnings::Hidden)?;
        let mut differing = stored
            .filter(|(name, value)| {
                options.environment.get(*name).map(String::as_str) != Some(value.reveal())
            })
            .peekable();
        let outcome = |options: &LoadOptions| {
            let project = wharfie_compose::load(options, &self.disk).ok()?;
            let args = Vec::from_iter(project.builds.into_values().map(|it| (it.args, it.secrets)));
            Some(((used == Used::Project).then_some(project.stack), args))
        };
        let actual = differing.peek().map(|_| outcome(&options));
        let matters = differing.filter(|(name, value)| {
            let mut options = options.clone();
            (options.environment).insert((*name).clone(), value.reveal().to_owned());
            // The profiles are taken from the variables before the files are loaded.
            options.profiles = self.profiles(&options.environment);
            Some(outcome(&options)) != actual
        });
        Ok(matters.map(|(name, _)| name.clone()).collect())
    }

    /// Returns the untracked files with variables that the cluster lacks, if it has others. No other deployer knows them.
    pub(crate) fn local_variables(&self, directory: &Path) -> BTreeMap<PathBuf, Vec<String>> {
        let stored = self.stored_names();
        let dotenv = self
            .dotenv_files(directory)
            .into_iter()
            .filter(|(file, presence)| {
                *presence == super::Presence::Optional
                    && !stored.is_empty()
                    && !checkout::is_tracked(file).unwrap_or(true)
            });
        let files = dotenv.map(|(file, _)| file).chain(self.stood_in_for());
        let with_names = files.map(|file| {
            // The load has reported a file that cannot be read.
            let all = self
                .variables_of(&file, &self.environment)
                .unwrap_or_default();
            let names = all.into_iter().map(|(name, _)| name);
            let names =
                names.filter(|name| !stored.contains(name) && !name.starts_with("COMPOSE_"));
            (file, Vec::from_iter(names))
        });
        with_names.filter(|(_, names)| !names.is_empty()).collect()
    }

    /// Returns the `env_file` paths for which the stored variables have stood in.
    pub(crate) fn stood_in_for(&self) -> BTreeSet<PathBuf> {
        self.disk.not_checked_in()
    }

    pub(super) fn stored_names(&self) -> BTreeSet<String> {
        let names = self
            .preflight()
            .into_iter()
            .flat_map(|it| it.variables.keys());
        names
            .filter(|it| !it.starts_with("COMPOSE_"))
            .cloned()
            .collect()
    }

    pub(super) fn stored_values(&self) -> BTreeMap<String, String> {
        let Some(known) = self.known.get() else {
            return BTreeMap::new();
        };
        let stored = known.preflight.variables.iter();
        let stored = stored.map(|(name, value)| (name.clone(), value.reveal().to_owned()));
        let commit = (known.commit.clone()).map(|id| (COMMIT_VARIABLE.to_owned(), id));
        stored.chain(commit).collect()
    }

    /// Fails if the stored variables have renamed the project, which would then run with another one's values.
    pub(super) fn check_known_name(&self, name: &str) -> Result<(), CliError> {
        match self.known_stack() {
            Some(stack) if stack != name => Err(CliError::new(format!(
                "the variables of project `{stack}` change its name to `{name}`"
            ))
            .hint("Name the project with -p, or without a stored variable.")),
            Some(_) | None => Ok(()),
        }
    }
}
