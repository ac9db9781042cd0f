//! The project of a command: its Compose files, its variables, its name.
//!
//! ```text
//! -f │ COMPOSE_FILE │ discovery ─► files ─┐
//! environment over cluster over .env ─────┼─► wharfie_compose::load ─► Project
//! --profile │ COMPOSE_PROFILES ───────────┘
//! ```
//!
//! A command about existing containers (`ps`, `logs`, `down`) needs only the name, and with `-p NAME` reads
//! the files only for their context.

mod destination;
mod preflight;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use nix::unistd::{gethostname, getuid};
use scheduler::control_plane::command::Dependencies;
use wharfie_client::{ApiError, Client, Endpoint, node};
use wharfie_compose::{
    FetchError, FileContext, Files, Lints, LoadOptions, Project, Purpose, Remote, Resources,
    Source, Steps, discover, dotenv, render_warnings,
};
use wharfie_compose_files::disk::{self, Disk};
use wharfie_compose_files::read_once::ReadOnce;
use wharfie_compose_files::{checkout, remote};
use wharfie_output as output;
use wharfie_syntax::diagnostic::Color;
use wharfie_syntax::diagnostic::Diagnostic;
use wharfie_syntax::source_url::redact_urls;

use self::destination::Destination;
use self::preflight::Known;
pub use self::preflight::{Need, Used};
use crate::args::{Ansi, Global, ProgressMode};
use crate::docker_config;
use crate::error::CliError;
use crate::progress::Progress;
use crate::secret_commands::SecretCommands;
use crate::settings::{NodePaths, SOCKET};
use crate::systemd;
use crate::unclean_stops::StopReport;

/// The context of every command: the global options and the environment.
pub struct Context {
    pub global: Global,
    pub(crate) secret_commands: SecretCommands,
    pub stops: StopReport,
    environment: BTreeMap<String, String>,
    directory: PathBuf,
    /// Whether this program contains the node.
    pub can_start_node: bool,
    disk: Disk,
    /// The context that the Compose files name, once they have been loaded.
    file_context: OnceLock<FileContext>,
    destination: OnceLock<Destination>,
    /// What the cluster knows about the project, if the command has asked.
    known: OnceLock<Known>,
    author: OnceLock<String>,
    /// The Compose file from standard input, cached because a command may load its project twice
    /// but can read it only once.
    stdin: OnceLock<String>,
}

/// The services that a command loads from the Compose files; all if none is named.
#[derive(Clone, Copy, Debug)]
pub struct ServiceSelection<'a> {
    pub services: &'a [String],
    /// Whether to include the dependencies of these services.
    pub dependencies: Dependencies,
}

impl<'a> ServiceSelection<'a> {
    pub const ALL: Self = Self::with_dependencies(&[]);

    pub const fn new(services: &'a [String], dependencies: Dependencies) -> Self {
        Self {
            services,
            dependencies,
        }
    }

    pub const fn with_dependencies(services: &'a [String]) -> Self {
        Self::new(services, Dependencies::Include)
    }
}

/// Converts the value of `--no-deps`.
pub fn dependencies(no_deps: bool) -> Dependencies {
    if no_deps {
        Dependencies::Ignore
    } else {
        Dependencies::Include
    }
}

/// Whether to include orphans: services of the project that are not in its Compose files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrphanSelection {
    Include,
    Exclude,
}

impl OrphanSelection {
    /// Converts the value of `--remove-orphans`.
    pub fn from_flag(remove_orphans: bool) -> Self {
        if remove_orphans {
            Self::Include
        } else {
            Self::Exclude
        }
    }
}

/// The names in a project.
pub struct ProjectNames {
    pub name: String,
    /// The services in the Compose files; empty if no file was read.
    services: BTreeSet<String>,
    /// The services with inactive profiles.
    inactive: BTreeSet<String>,
    /// The final names of the volumes in the Compose files; `None` if no file was read.
    pub volumes: Option<BTreeSet<String>>,
    /// The final names of the networks in the Compose files; empty if no file was read.
    pub networks: BTreeSet<String>,
}

impl ProjectNames {
    /// Fails if a named service is not in the Compose files. If no files were read, the service
    /// must exist.
    pub fn check(
        &self,
        services: &[String],
        exists: impl Fn(&str) -> bool,
    ) -> Result<(), CliError> {
        let is_known = |name: &&String| {
            self.services.contains(*name) || self.services.is_empty() && exists(name)
        };
        let unknown = services.iter().find(|name| !is_known(name));
        match unknown {
            Some(unknown) => Err(no_such_service(unknown, self.services.iter())),
            None => Ok(()),
        }
    }

    /// Selects the `existing` services that a command acts on: the named services, or all services
    /// in the Compose files with active profiles. Services from other Compose files with the same
    /// project name are orphans.
    ///
    /// An empty list means the whole project, and `None` means no service at all.
    pub fn select<'a>(
        &self,
        named: &[String],
        existing: impl Iterator<Item = &'a str>,
        orphans: OrphanSelection,
    ) -> Option<Vec<String>> {
        if !named.is_empty() {
            return Some(named.to_vec());
        }
        let is_selected = |name: &&str| {
            !self.inactive.contains(*name)
                && (orphans == OrphanSelection::Include || !self.is_orphan(name))
        };
        let (selected, others): (Vec<&str>, Vec<&str>) = existing.partition(is_selected);
        if others.is_empty() {
            return Some(Vec::new());
        }
        let selected: Vec<String> = selected.into_iter().map(str::to_owned).collect();
        (!selected.is_empty()).then_some(selected)
    }

    /// Returns whether Compose files were read and do not define the service.
    pub fn is_orphan(&self, service: &str) -> bool {
        !self.services.is_empty() && !self.services.contains(service)
    }
}

/// Returns the error for an unknown service. The hint suggests a similar name, or lists all names.
pub fn no_such_service<'a>(
    name: &str,
    known: impl Iterator<Item = &'a String> + Clone,
) -> CliError {
    let error = CliError::new(format!("no such service: {name}"));
    if let Some(similar) = wharfie_syntax::suggest::nearest(name, known.clone().map(String::as_str))
    {
        return error.hint(format!("Did you mean `{similar}`?"));
    }
    let names: Vec<_> = known.map(String::as_str).collect();
    if names.is_empty() {
        return error;
    }
    error.hint(format!("The services are: {}.", names.join(", ")))
}

/// How warnings about the Compose files are printed. A command that acts on existing containers
/// does not repeat the warnings from `up`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Warnings {
    Shown,
    Hidden,
    /// As JSON for editors, together with the errors.
    Json,
}

impl Context {
    pub fn new(global: Global) -> Result<Self, CliError> {
        // A Compose file is UTF-8 text, so it cannot use non-UTF-8 variables.
        let mut environment: BTreeMap<String, String> = std::env::vars_os()
            .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        let directory = std::env::current_dir().context("the working directory cannot be read")?;
        // Compose files use PWD, which may be missing if no shell has started this process.
        if let Some(here) = directory.to_str() {
            let variable = environment.entry("PWD".to_owned());
            variable.or_insert_with(|| here.to_owned());
        }
        let mut context = Self {
            global,
            secret_commands: SecretCommands::default(),
            stops: StopReport::default(),
            disk: Disk::new(BTreeMap::new(), Vec::new()),
            file_context: OnceLock::new(),
            destination: OnceLock::new(),
            known: OnceLock::new(),
            author: OnceLock::new(),
            environment,
            directory,
            can_start_node: true,
            stdin: OnceLock::new(),
        };
        let mut variables = context.environment.clone();
        variables.extend(context.options_of_dotenv());
        context.disk = Disk::new(variables, context.global.insecure_registries.clone());
        Ok(context)
    }

    /// Returns the `.env` variables that set option defaults (`COMPOSE_…`) and are not already in
    /// the environment. An unreadable file is reported when the project is loaded.
    pub fn options_of_dotenv(&self) -> BTreeMap<String, String> {
        let mut variables = self.with_dotenv(&self.base_directory()).unwrap_or_default();
        variables
            .retain(|name, _| name.starts_with("COMPOSE_") && !self.environment.contains_key(name));
        variables
    }

    /// Returns the color setting for standard output.
    pub fn color(&self) -> Color {
        color(self.global.ansi, output::stdout_is_terminal())
    }

    /// Returns the color setting for standard error.
    pub fn error_color(&self) -> Color {
        color(self.global.ansi, output::stderr_is_terminal())
    }

    /// Creates the progress output in the selected mode. `title` is the first word of its header.
    pub fn progress(&self, title: &'static str) -> Progress {
        self.announce();
        Progress::new(self.global.progress, title, self.error_color())
    }

    /// Returns the maximum number of parallel pulls.
    pub fn parallel(&self) -> usize {
        match usize::try_from(self.global.parallel) {
            Ok(0) | Err(_) => usize::MAX,
            Ok(limit) => limit,
        }
    }

    /// Returns whether only results are printed.
    pub fn is_quiet(&self) -> bool {
        self.global.progress == ProgressMode::Quiet
    }

    /// Applies the TLS options to another node's address.
    pub fn secure(&self, endpoint: Endpoint) -> Endpoint {
        self.global.tls.secure(endpoint)
    }

    /// Reads a number of seconds from an environment variable.
    pub fn seconds(&self, variable: &str) -> Option<Duration> {
        let text = self.environment.get(variable)?;
        text.parse().ok().map(Duration::from_secs)
    }

    /// Returns the address of the local node. Only the local node is started on demand, and may be
    /// absent. A node named with `-H` or `WHARFIE_HOST` must be running.
    pub fn own_endpoint(&self) -> Endpoint {
        let moved = self.environment.get("WHARFIE_EXEC_ROOT");
        let exec_root = moved.map_or_else(|| NodePaths::for_commands().exec_root, PathBuf::from);
        Endpoint::Unix(exec_root.join(SOCKET))
    }

    /// Returns a client for a node. In a dry run, it sends no mutating requests.
    pub fn connect(&self, endpoint: Endpoint) -> Client {
        let client = Client::new(endpoint).with_options(self.global.dry_run, self.global.verbose);
        if !client.is_remote() {
            return client;
        }
        client.with_author(self.author.get_or_init(|| self.find_author()))
    }

    /// Returns whether the command goes to another machine.
    pub fn is_remote(&self) -> Result<bool, CliError> {
        Ok(!matches!(self.endpoint()?, Endpoint::Unix(_)))
    }

    /// Returns the user's address from Git, or else `USER@HOST` of this machine.
    fn find_author(&self) -> String {
        checkout::user_email(&self.base_directory()).unwrap_or_else(|| {
            let user = ["USER", "LOGNAME"]
                .iter()
                .find_map(|it| self.environment.get(*it));
            let user = user.cloned().unwrap_or_else(|| getuid().to_string());
            format!("{user}@{}", gethostname().unwrap_or_default().display())
        })
    }

    /// Ends a dry run before a change on this host, such as writing a file.
    pub fn unless_dry_run(&self, change: impl AsRef<str>) -> Result<(), CliError> {
        if self.global.dry_run {
            return Err(CliError::dry_run(change));
        }
        Ok(())
    }

    /// Connects to the node, starting the local node if it is not running. A dry run does not set
    /// up a node on a host that never had one.
    pub async fn node(&self) -> Result<Client, CliError> {
        let client = if self.global.dry_run {
            self.client().await?
        } else {
            self.started_node().await?
        };
        self.announce();
        Ok(client)
    }

    /// Like [`Self::node`], but starts the node even in a dry run.
    pub async fn started_node(&self) -> Result<Client, CliError> {
        match self.answering_node().await? {
            Some(client) => Ok(client),
            None => self.start_node().await,
        }
    }

    /// Connects to the node. Returns `None` if this host never had a node, and therefore has no
    /// containers. A node that has exited is restarted, since its containers may still be running.
    pub async fn existing_node(&self) -> Result<Option<Client>, CliError> {
        match self.answering_node().await? {
            None if self.has_containers_directory() => self.start_node().await.map(Some),
            client => Ok(client),
        }
    }

    /// Like [`Self::existing_node`], but without a node the first request fails with the reason.
    pub async fn client(&self) -> Result<Client, CliError> {
        match self.existing_node().await? {
            Some(client) => Ok(client),
            None => self.selected_client().await,
        }
    }

    /// Connects to the node, or returns `None` if the local node is not running. Any other node
    /// must respond.
    async fn answering_node(&self) -> Result<Option<Client>, CliError> {
        let client = self.selected_client().await?;
        match client.probe().await {
            Ok(()) => Ok(Some(client)),
            Err(ApiError::Unreachable { cause, .. })
                if node::is_not_listening(&cause) && *client.endpoint() == self.own_endpoint() =>
            {
                // An empty list of containers would hide that no cluster was asked.
                self.can_start_node
                    .then_some(None)
                    .ok_or_else(CliError::client_only)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Starts the local node, through systemd if it is installed as a service.
    async fn start_node(&self) -> Result<Client, CliError> {
        let client = self.selected_client().await?;
        // The service uses the default directories.
        let is_moved = ["WHARFIE_DATA_ROOT", "WHARFIE_EXEC_ROOT"]
            .iter()
            .any(|name| self.environment.contains_key(*name));
        if !is_moved && !NodePaths::for_commands().is_rootless && systemd::is_installed() {
            systemd::start()?;
            client.probe().await?;
            return Ok(client);
        }
        Ok(node::ensure_running(client, &self.data_root()).await?)
    }

    /// Returns whether a node has ever run here. Every node creates this directory before it
    /// responds.
    fn has_containers_directory(&self) -> bool {
        // Assume that a directory exists if it cannot be inspected.
        self.data_root()
            .join("containers")
            .try_exists()
            .unwrap_or(true)
    }

    fn data_root(&self) -> PathBuf {
        let moved = self.environment.get("WHARFIE_DATA_ROOT");
        moved.map_or_else(
            || NodePaths::for_commands().configured_data_root(),
            PathBuf::from,
        )
    }

    /// Loads the project. Services that are named on the command line activate their profiles.
    pub fn load(
        &self,
        selection: ServiceSelection<'_>,
        steps: Steps,
        warnings: Warnings,
    ) -> Result<Project, CliError> {
        self.load_with(
            &self.load_options(selection, steps, warnings)?,
            &self.disk,
            warnings,
        )
    }

    /// Loads the project with the services of all profiles.
    pub fn load_all_profiles(&self, steps: Steps, warnings: Warnings) -> Result<Project, CliError> {
        let options = LoadOptions {
            profiles: vec!["*".to_owned()],
            ..self.load_options(ServiceSelection::ALL, steps, warnings)?
        };
        self.load_with(&options, &self.disk, warnings)
    }

    /// Loads the project with the contents of its secrets, which may come from commands.
    fn load_with_secrets(
        &self,
        selection: ServiceSelection<'_>,
        steps: Steps,
    ) -> Result<Project, CliError> {
        let mut options = self.load_options(selection, steps, Warnings::Shown)?;
        let files = ReadOnce::new(&self.disk);
        let mut project = self.load_with(&options, &files, Warnings::Shown)?;
        for command in project.pending_secrets() {
            let output = self.secret_commands.output(command)?;
            options
                .secret_outputs
                .insert(command.secret.clone(), output);
        }
        if !options.secret_outputs.is_empty() {
            project = self.load_with(&options, &files, Warnings::Hidden)?;
        }
        let proxies = docker_config::settings().proxy_variables(&self.endpoint()?);
        for service in project.stack.services.values_mut() {
            for (name, value) in &proxies {
                let environment = &mut Arc::make_mut(&mut service.container).environment;
                (environment.entry(name.clone())).or_insert_with(|| Some(value.clone()));
            }
        }
        Ok(project)
    }

    fn load_with(
        &self,
        options: &LoadOptions,
        files: &dyn Files,
        warnings: Warnings,
    ) -> Result<Project, CliError> {
        let color = self.error_color();
        let project = wharfie_compose::load(options, files).map_err(|failure| {
            if warnings == Warnings::Json {
                output::note(as_json(&[failure.warnings, failure.errors].concat()));
                return CliError::silent(1);
            }
            if !failure.warnings.is_empty() && warnings == Warnings::Shown {
                output::note(render_warnings(&failure.warnings, color));
            }
            output::note(failure.render(color));
            CliError::silent(1)
        })?;
        self.follow_file(project.context.as_ref())?;
        self.check_known_name(&project.name)?;
        if !project.warnings.is_empty() && !self.is_quiet() {
            match warnings {
                Warnings::Shown => output::note(render_warnings(&project.warnings, color)),
                Warnings::Json => output::note(as_json(&project.warnings)),
                Warnings::Hidden => {}
            }
        }
        Ok(project)
    }

    /// Reports the errors in the Compose files, and the findings of the lints.
    pub fn check(&self, lints: &Lints) -> Result<Vec<Diagnostic>, CliError> {
        let steps = Steps {
            purpose: Purpose::Check,
            ..Steps::default()
        };
        let options = self.load_options(ServiceSelection::ALL, steps, Warnings::Shown)?;
        Ok(wharfie_compose::check(&options, &self.disk, lints))
    }

    /// Loads the project for `up`, and warns about likely mistakes, because users run `up` rather
    /// than `check`.
    pub fn load_for_up(&self, selection: ServiceSelection<'_>) -> Result<Project, CliError> {
        self.load_with_secrets(selection, self.steps_for_up())
    }

    /// Like [`Self::load_for_up`], but runs no command of a secret: each build runs its own.
    pub fn load_to_build(&self, selection: ServiceSelection<'_>) -> Result<Project, CliError> {
        self.load(selection, self.steps_for_up(), Warnings::Shown)
    }

    fn steps_for_up(&self) -> Steps {
        // The load below reports the errors in the files, and connecting reports the others.
        let endpoint = self.look_for_file_context().and_then(|()| self.endpoint());
        let is_local = matches!(endpoint, Ok(Endpoint::Unix(_)));
        Steps {
            // Only the node's own host can tell which files exist.
            lint_for_up: is_local,
            ..Steps::default()
        }
    }

    /// Loads the project for a command that creates containers.
    pub fn load_to_run(&self, selection: ServiceSelection<'_>) -> Result<Project, CliError> {
        self.load_with_secrets(selection, Steps::default())
    }

    /// Loads the names in the project. Errors that would keep services from running are ignored.
    pub fn load_names(&self) -> Result<Project, CliError> {
        self.load_names_of(ServiceSelection::ALL)
    }

    /// Like [`Self::load_names`], but loads the selected services even if their profiles are not
    /// active.
    pub fn load_names_of(&self, selection: ServiceSelection<'_>) -> Result<Project, CliError> {
        self.load(selection, name_steps(), Warnings::Hidden)
    }

    /// Loads the project to compare it with the deployed one. There is nothing to compare if it cannot be read: a running
    /// project does not need its files any more. The commands of secrets are not run for this either.
    pub(crate) fn load_to_compare(
        &self,
        names: &ProjectNames,
    ) -> Result<Option<Project>, CliError> {
        // With `-p` alone, no Compose file is read.
        if names.services.is_empty() {
            return Ok(None);
        }
        let options =
            self.load_options(ServiceSelection::ALL, Steps::default(), Warnings::Hidden)?;
        Ok(wharfie_compose::load(&options, &self.disk).ok())
    }

    /// Fails if a path in a fetched project escapes that project.
    pub(crate) fn check_confined(&self, path: &Path) -> Result<(), CliError> {
        let checked = self.disk.check_confined(path);
        Ok(checked.with_context(|| format!("{} cannot be read", path.display()))?)
    }

    /// Returns whether a project directory comes from a registry, in which case nothing can be
    /// built from it.
    pub(crate) fn is_of_artifact(&self, directory: &Path) -> bool {
        remote::is_of_artifact(directory, &self.environment)
    }

    /// Returns the names in the project. With `-p` and without `-f`, only the project's
    /// name is known.
    pub fn project_names(&self) -> Result<ProjectNames, CliError> {
        let environment = self.with_dotenv(&self.base_directory())?;
        if let Some(name) = self.explicit_name(&environment)
            && self.global.files.is_empty()
        {
            discover::check_project_name(&name)?;
            self.look_for_file_context()?;
            return Ok(ProjectNames {
                name,
                services: BTreeSet::new(),
                inactive: BTreeSet::new(),
                volumes: None,
                networks: BTreeSet::new(),
            });
        }
        let project = self.load_names()?;
        let mut services = project.services();
        let volumes = Some(project.own_resources("volumes"));
        let networks = project.own_resources("networks");
        let inactive: BTreeSet<String> = project.disabled.into_keys().collect();
        services.extend(inactive.iter().cloned());
        Ok(ProjectNames {
            name: project.name,
            services,
            inactive,
            volumes,
            networks,
        })
    }

    /// Returns the project's name.
    pub fn project_name(&self) -> Result<String, CliError> {
        Ok(self.project_names()?.name)
    }

    /// Returns the loader's options, based on the global options, the environment and the `.env`
    /// files.
    pub(crate) fn load_options(
        &self,
        selection: ServiceSelection<'_>,
        mut steps: Steps,
        warnings: Warnings,
    ) -> Result<LoadOptions, CliError> {
        if self.global.all_resources {
            steps.resources = Resources::All;
        }
        let base = self.base_directory();
        let mut environment = self.with_dotenv(&base)?;
        let ComposeFiles { files, fetched } = self.files(&base, &environment, warnings)?;
        let is_fetched = |path: &PathBuf| fetched.iter().any(|root| path.starts_with(root));
        let parent = |path: Option<&PathBuf>| path?.parent().map(wharfie_syntax::path::clean);
        let local_file = files
            .first()
            .filter(|path| path.as_os_str() != "-" && !is_fetched(path));
        let named_directory = self
            .global
            .project_directory
            .as_ref()
            .map(|path| wharfie_syntax::path::clean(&self.directory.join(path)));
        let local_directory = named_directory
            .clone()
            .or_else(|| parent(local_file))
            .unwrap_or_else(|| self.directory.clone());
        if local_directory != base {
            for (key, value) in self.with_dotenv(&local_directory)? {
                environment.entry(key).or_insert(value);
            }
        }
        // A fetched project has its own directory, but takes its name and variables from the local
        // directory.
        let fetched_directory = parent(files.iter().find(|path| is_fetched(path)))
            .filter(|_| named_directory.is_none());
        let sources = files.into_iter().map(|path| self.source(path));
        Ok(LoadOptions {
            files: sources.collect::<Result<_, _>>()?,
            fetched,
            project_directory: fetched_directory.unwrap_or_else(|| local_directory.clone()),
            project_name: self.explicit_name(&environment),
            name_directory: Some(local_directory),
            profiles: self.profiles(&environment),
            environment,
            services: selection.services.to_vec(),
            dependencies: selection.dependencies,
            stored_names: self.stored_names(),
            secret_outputs: BTreeMap::new(),
            steps,
        })
    }

    /// Returns the source of a Compose file, including its contents if it comes from standard
    /// input.
    fn source(&self, path: PathBuf) -> Result<Source, CliError> {
        if path.as_os_str() != "-" {
            return Ok(Source { path, text: None });
        }
        let text = match self.stdin.get() {
            Some(text) => text.clone(),
            None => {
                let text = disk::read_text(io::stdin())
                    .context("cannot read the Compose file from standard input")?;
                self.stdin.get_or_init(|| text).clone()
            }
        };
        Ok(Source {
            path,
            text: Some(text),
        })
    }

    /// Returns the directory where the search for Compose files and the first `.env` starts: the
    /// named directory, or the directory of the first named file.
    fn base_directory(&self) -> PathBuf {
        let is_local = |path: &&PathBuf| {
            let is_remote = path
                .to_str()
                .is_some_and(|text| !matches!(Remote::parse(text), Ok(None)));
            path.as_os_str() != "-" && !is_remote
        };
        let named = self.global.project_directory.as_deref();
        let first = self.global.files.first().filter(is_local);
        let directory = named.or_else(|| first?.parent());
        wharfie_syntax::path::clean(&self.directory.join(directory.unwrap_or(Path::new(""))))
    }

    fn explicit_name(&self, environment: &BTreeMap<String, String>) -> Option<String> {
        self.global.project_name.clone().or_else(|| {
            environment
                .get("COMPOSE_PROJECT_NAME")
                .filter(|name| !name.is_empty())
                .cloned()
        })
    }

    fn profiles(&self, environment: &BTreeMap<String, String>) -> Vec<String> {
        if !self.global.profiles.is_empty() {
            return self.global.profiles.clone();
        }
        let list = environment
            .get("COMPOSE_PROFILES")
            .map_or("", String::as_str);
        list.split(',')
            .map(str::trim)
            .filter(|profile| !profile.is_empty())
            .map(str::to_owned)
            .collect()
    }

    fn files(
        &self,
        base: &Path,
        environment: &BTreeMap<String, String>,
        warnings: Warnings,
    ) -> Result<ComposeFiles, CliError> {
        if !self.global.files.is_empty() {
            return self.resolve_files(self.global.files.iter().cloned());
        }
        if let Some(list) = environment
            .get("COMPOSE_FILE")
            .filter(|list| !list.is_empty())
        {
            let separator = environment
                .get("COMPOSE_PATH_SEPARATOR")
                .map(String::as_str);
            return self.resolve_files(discover::split_compose_file(list, separator).into_iter());
        }
        let Some(found) = discover::find(base, &|path| path.is_file()) else {
            return Err(CliError::from(NoComposeFile(base.to_owned()))
            .hint("Create a compose.yaml, or specify a file with -f. `wharfie container run` does not need one."));
        };
        if warnings == Warnings::Shown
            && !found.ignored.is_empty()
            && let Some(used) = found.files.first()
        {
            let ignored: Vec<_> = found
                .ignored
                .iter()
                .map(|path| path.display().to_string())
                .collect();
            output::note(format!(
                "warning: using {}, ignoring {}",
                used.display(),
                ignored.join(", ")
            ));
        }
        Ok(ComposeFiles {
            files: found.files,
            fetched: Vec::new(),
        })
    }

    /// Makes the paths absolute, and fetches remote files.
    fn resolve_files(
        &self,
        names: impl Iterator<Item = PathBuf>,
    ) -> Result<ComposeFiles, CliError> {
        let mut resolved = ComposeFiles::default();
        for name in names {
            let remote = match name.to_str().map(Remote::parse) {
                Some(Ok(remote)) => remote,
                Some(Err(error)) => return Err(fetch_error(&name, error.into())),
                None => None,
            };
            resolved.files.push(match remote {
                Some(remote) => {
                    let fetched = self
                        .disk
                        .fetch(&remote)
                        .map_err(|error| fetch_error(&name, error))?;
                    resolved.fetched.push(fetched.root);
                    fetched.file
                }
                None if name.as_os_str() == "-" => name,
                None => self.directory.join(name),
            });
        }
        Ok(resolved)
    }

    /// Returns the variables, in order of precedence: the environment, `--env-file`, the cluster, and `.env` in the directory.
    fn with_dotenv(&self, directory: &Path) -> Result<BTreeMap<String, String>, CliError> {
        let stored = self.stored_values();
        let mut variables = stored.clone();
        for (path, presence) in self.dotenv_files(directory) {
            let text = match File::open(&path).and_then(disk::read_text) {
                Ok(text) => text,
                Err(error)
                    if error.kind() == io::ErrorKind::NotFound
                        && presence == Presence::Optional =>
                {
                    continue;
                }
                Err(error) => {
                    return Err(anyhow::Error::new(error)
                        .context(format!("cannot read env file {}", path.display()))
                        .into());
                }
            };
            // Only `.env` is optional.
            let prevailing =
                |name: &str| stored.get(name).filter(|_| presence == Presence::Optional);
            let lookup = |name: &str| self.environment.get(name).or(prevailing(name)).cloned();
            let earlier = |name: &str| variables.get(name).cloned();
            let parsed = dotenv::parse_after(&earlier, &text, dotenv::Format::Compose, &lookup)
                .with_context(|| path.display().to_string())?;
            variables.extend(
                parsed
                    .into_iter()
                    .filter(|(key, _)| prevailing(key).is_none())
                    .filter_map(|(key, value)| Some((key, value?))),
            );
        }
        variables.extend(self.environment.clone());
        Ok(variables)
    }

    /// Returns the project's variables. The environment takes precedence over the `.env` files.
    pub fn project_environment(&self) -> Result<BTreeMap<String, String>, CliError> {
        let environment = self.with_dotenv(&self.base_directory())?;
        if self.explicit_name(&environment).is_some() && self.global.files.is_empty() {
            return Ok(environment);
        }
        Ok(self.load_names()?.environment)
    }

    /// Reads an env file, whose values may refer to the variables in `environment`.
    pub fn variables_of(
        &self,
        path: &Path,
        environment: &BTreeMap<String, String>,
    ) -> Result<dotenv::Variables, CliError> {
        let path = self.directory.join(path);
        let text = File::open(&path)
            .and_then(disk::read_text)
            .with_context(|| format!("cannot read env file {}", path.display()))?;
        let lookup = |name: &str| environment.get(name).cloned();
        let parsed = dotenv::parse(&text, dotenv::Format::Compose, &lookup)
            .with_context(|| path.display().to_string())?;
        Ok(parsed)
    }

    fn dotenv_files(&self, directory: &Path) -> Vec<(PathBuf, Presence)> {
        let required = |path: PathBuf| (path, Presence::Required);
        if !self.global.env_files.is_empty() {
            return self
                .global
                .env_files
                .iter()
                .map(|path| required(self.directory.join(path)))
                .collect();
        }
        if let Some(list) = self
            .environment
            .get("COMPOSE_ENV_FILES")
            .filter(|list| !list.is_empty())
        {
            return list
                .split(',')
                .map(|path| required(self.directory.join(path)))
                .collect();
        }
        let disabled = self
            .environment
            .get("COMPOSE_DISABLE_ENV_FILE")
            .map_or("", String::as_str);
        match disabled {
            "1" | "true" | "TRUE" | "True" => Vec::new(),
            _ => vec![(directory.join(".env"), Presence::Optional)],
        }
    }
}

/// The search for Compose files, starting in this directory, has found none.
#[derive(Debug, thiserror::Error)]
#[error("no Compose file found in {0} or any parent directory")]
struct NoComposeFile(PathBuf);

/// The Compose files of a project.
#[derive(Default)]
struct ComposeFiles {
    /// Absolute paths, or `-`.
    files: Vec<PathBuf>,
    /// The directories of fetched files.
    fetched: Vec<PathBuf>,
}

/// Returns the steps that suffice to load the names in a project.
fn name_steps() -> Steps {
    Steps {
        purpose: Purpose::Name,
        resolve_environment: false,
        check_consistency: false,
        ..Steps::default()
    }
}

fn fetch_error(name: &Path, error: FetchError) -> CliError {
    let message = format!("`{}` cannot be fetched: {}", name.display(), error.message);
    let failure = CliError::new(redact_urls(&message));
    match error.hint {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Required,
    Optional,
}

/// Formats diagnostics as JSON for editors, without a trailing newline.
fn as_json(diagnostics: &[Diagnostic]) -> String {
    let json =
        wharfie_syntax::diagnostic::to_json(diagnostics).unwrap_or_else(|error| error.to_string());
    json.trim_end().to_owned()
}

/// Returns the color setting for an output. `auto` enables color on a terminal unless `NO_COLOR` is
/// set.
pub fn color(ansi: Ansi, is_terminal: bool) -> Color {
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    match ansi {
        Ansi::Always => Color::Ansi,
        Ansi::Auto if is_terminal && !no_color => Color::Ansi,
        Ansi::Auto | Ansi::Never => Color::Plain,
    }
}

#[cfg(test)]
mod tests;
