//! Where a command goes: its options, its Compose file and the user's contexts, resolved to one
//! node.
//!
//! A command loads its project before it connects, so that the file's context is known by then. If
//! a later load names another destination, the command fails.

use std::collections::BTreeMap;
use std::io;

use hyper::Method;
use hyper::header::SERVER;
use wharfie_client::{Client, Endpoint, Notice};
use wharfie_compose::{FileContext, Files, Source};
use wharfie_compose_files::read_once::ReadOnce;

use super::{Context, NoComposeFile, ServiceSelection, Warnings, name_steps};
use crate::args::{Global, ProgressMode};
use crate::contexts::managers::Managers;
use crate::contexts::selection::{Target, select};
use crate::contexts::{ContextStore, DEFAULT, failover};
use crate::error::CliError;

/// The node that a command has settled on.
pub(super) struct Destination {
    target: Target,
    endpoint: Endpoint,
    notice: Option<Notice>,
}

/// The environment, in which [`ContextStore`] finds its directories.
impl AsRef<BTreeMap<String, String>> for Context {
    fn as_ref(&self) -> &BTreeMap<String, String> {
        &self.environment
    }
}

impl Context {
    /// Returns the name of the selected context, unless it is `default` or an address was given.
    pub fn context_name(&self) -> Result<Option<String>, CliError> {
        Ok(match self.target()? {
            Target::Context(name) if name != DEFAULT => Some(name),
            Target::Context(_) | Target::Host(_) => None,
        })
    }

    /// Returns the address of the node's API without connecting. Of several managers, this is the
    /// first, until the command has chosen one.
    pub fn endpoint(&self) -> Result<Endpoint, CliError> {
        if let Some(destination) = self.destination.get() {
            return Ok(destination.endpoint.clone());
        }
        let first = self.endpoints_of(&self.target()?)?.into_iter().next();
        first.ok_or_else(|| CliError::new("the context has no host"))
    }

    /// Prints where the command's changes go, if it has connected and has not said so yet. The
    /// client does this before the first change; a command that takes over the terminal or asks a
    /// question does it earlier.
    pub fn announce(&self) {
        if let Some(notice) = self.destination.get().and_then(|it| it.notice.as_ref()) {
            notice.print();
        }
    }

    /// Prints where the command's changes would go, before it asks for confirmation.
    pub async fn announce_before_question(&self) -> Result<(), CliError> {
        self.selected_client().await?;
        self.announce();
        Ok(())
    }

    /// Returns the hosts that a long-running command can move to from `current`.
    pub fn managers(&self, current: Client) -> Result<Managers, CliError> {
        let hosts = self.endpoints_of(&self.target()?)?;
        let all = hosts.into_iter().map(|host| self.connect(host)).collect();
        Ok(Managers::new(self.context_name()?, all, current))
    }

    /// Fails if failover could decide which node a command such as `leave` acts on.
    pub fn require_one_host(&self, command: &str) -> Result<(), CliError> {
        let hosts = self.endpoints_of(&self.target()?)?;
        if hosts.len() <= 1 {
            return Ok(());
        }
        let hosts: Vec<String> = hosts.iter().map(Endpoint::to_string).collect();
        Err(CliError::new(format!(
            "`{command}` acts on one node, but the context has several"
        ))
        .hint(format!("Select one with --host: {}.", hosts.join(", "))))
    }

    /// Returns the context for serving a remote client, which wants this host's node whatever the
    /// current context of the account is.
    pub fn for_remote_client(&self) -> Result<Self, CliError> {
        let global = self.global.clone();
        let default = global.host.is_none().then(|| DEFAULT.to_owned());
        Self::new(Global {
            context: global.context.clone().or(default),
            progress: ProgressMode::Quiet,
            ..global
        })
    }

    /// Returns the context or address that the user has chosen for this command.
    pub fn chosen_target(&self) -> Option<Target> {
        let variable = self.environment.get("WHARFIE_CONTEXT");
        let variable = variable.filter(|name| !name.is_empty()).cloned();
        let of_option = self.global.context.clone().map(Target::Context);
        of_option
            .or_else(|| self.global.host.clone().map(Target::Host))
            .or_else(|| variable.map(Target::Context))
    }

    /// Returns a client for the destination. The local node may not be running.
    pub(super) async fn selected_client(&self) -> Result<Client, CliError> {
        let destination = match self.destination.get() {
            Some(destination) => destination,
            None => {
                let settled = self.settle().await?;
                self.destination.get_or_init(|| settled)
            }
        };
        let client = self.connect(destination.endpoint.clone());
        Ok(client.with_notice(destination.notice.clone()))
    }

    /// Records the context that a loaded project names.
    pub(super) fn follow_file(&self, named: Option<&FileContext>) -> Result<(), CliError> {
        let Some(named) = named.filter(|_| !self.global.ignore_file_context) else {
            return Ok(());
        };
        let is_same = self.file_context.get_or_init(|| named.clone()) == named;
        let has_moved = match self.destination.get() {
            Some(destination) => destination.target != self.target()?,
            None => false,
        };
        if is_same && !has_moved {
            return Ok(());
        }
        Err(CliError::new(format!(
            "the Compose file is for context `{}`, but this command is connected to another one",
            named.name
        ))
        .hint("Run the command again."))
    }

    /// Records the context of the Compose files for a command that does not load them, or not yet.
    /// `up` would follow it, so `-p NAME down` must too.
    ///
    /// Such a command works with missing or broken files, unless they may name a context.
    pub(crate) fn look_for_file_context(&self) -> Result<(), CliError> {
        let options = match self.load_options(ServiceSelection::ALL, name_steps(), Warnings::Hidden)
        {
            Ok(options) => options,
            Err(error) if error.is::<NoComposeFile>() => return Ok(()),
            Err(_) => return self.require_chosen_target(),
        };
        let files = ReadOnce::new(&self.disk);
        let Ok(text) = concatenate(&options.files, &files) else {
            return self.require_chosen_target();
        };
        if !text.contains("x-") && !text.contains("include") {
            return Ok(());
        }
        let errors = match wharfie_compose::load(&options, &files) {
            Ok(project) => return self.follow_file(project.context.as_ref()),
            Err(failure) => failure.errors,
        };
        // The errors name the extension if it is misspelled.
        let titles = errors.into_iter().map(|error| error.title);
        let contents = files.into_contents();
        let contents = contents.map(|content| String::from_utf8_lossy(&content).into_owned());
        let mut texts = titles.chain(contents).chain([text]);
        if texts.any(|text| text.contains("x-wharfie")) {
            return self.require_chosen_target();
        }
        Ok(())
    }

    /// Fails unless the user has said where the command goes, since the files cannot.
    fn require_chosen_target(&self) -> Result<(), CliError> {
        if self.chosen_target().is_some() {
            return Ok(());
        }
        let error = CliError::new("the Compose file may name a context, but it has errors");
        Err(error.hint(
            "`wharfie config` shows them. Correct them, or choose the cluster with --context.",
        ))
    }

    fn target(&self) -> Result<Target, CliError> {
        let (chosen, file) = (self.chosen_target(), self.file_context.get());
        // An address works even if the store is damaged.
        if let (Some(target), None) = (&chosen, file) {
            return Ok(target.clone());
        }
        let store = ContextStore::open(self)?;
        let includes = |name: &str, host: &Endpoint| {
            let texts = [host.to_string(), self.secure(host.clone()).to_string()];
            let hosts = self.endpoints_of(&Target::Context(name.to_owned()));
            hosts.is_ok_and(|hosts| hosts.iter().any(|it| texts.contains(&it.to_string())))
        };
        select(chosen, file, store.current(), includes).map_err(|error| {
            let hint = error.hint();
            CliError::from(error).hint(hint)
        })
    }

    fn endpoints_of(&self, target: &Target) -> Result<Vec<Endpoint>, CliError> {
        let name = match target {
            Target::Host(host) => return Ok(vec![self.secure(host.clone())]),
            Target::Context(name) if name == DEFAULT => return Ok(vec![self.own_endpoint()]),
            Target::Context(name) => name,
        };
        let entry = ContextStore::open(self)?.get(name)?;
        let endpoints = match entry.defect {
            Some(defect) => Err(CliError::new(defect)),
            None => entry.definition.endpoints(),
        };
        let endpoints =
            endpoints.map_err(|it| it.context(format!("cannot use context `{name}`")))?;
        if entry.definition.tls.is_some() {
            return Ok(endpoints);
        }
        Ok(endpoints.into_iter().map(|it| self.secure(it)).collect())
    }

    async fn settle(&self) -> Result<Destination, CliError> {
        let target = self.target()?;
        let endpoint = match &target {
            Target::Context(name) if name != DEFAULT => {
                self.choose_host(name, self.endpoints_of(&target)?).await?
            }
            Target::Context(_) | Target::Host(_) => self.endpoint()?,
        };
        Ok(Destination {
            notice: self.notice(&target, &endpoint).map(Notice::new),
            target,
            endpoint,
        })
    }

    async fn choose_host(
        &self,
        name: &str,
        mut hosts: Vec<Endpoint>,
    ) -> Result<Endpoint, CliError> {
        let store = ContextStore::open(self)?;
        if let [host] = hosts.as_slice() {
            if store.get(name)?.is_of_docker && *host != self.own_endpoint() {
                check_is_wharfie(name, &self.connect(host.clone())).await?;
            }
            return Ok(host.clone());
        }
        let last = store.last_host(name);
        hosts.sort_by_key(|host| last != Some(host.to_string()));
        let candidates = hosts.iter().map(|host| self.connect(host.clone()));
        let chosen = failover::choose(name, candidates.collect()).await?;
        if hosts.first() != Some(chosen.endpoint()) && !self.global.dry_run {
            store.remember_host(name, chosen.endpoint());
        }
        Ok(chosen.endpoint().clone())
    }

    /// Returns the line that names the destination, or `None` if nobody can be in doubt about it.
    fn notice(&self, target: &Target, endpoint: &Endpoint) -> Option<String> {
        let is_for_programs = matches!(
            self.global.progress,
            ProgressMode::Quiet | ProgressMode::Json | ProgressMode::RawJson
        );
        let has_no_contexts = || ContextStore::open(self).is_ok_and(|store| store.is_empty());
        match target {
            _ if is_for_programs => None,
            Target::Host(Endpoint::Unix(_)) => None,
            Target::Host(_) => Some(format!("Using {endpoint}")),
            Target::Context(name) if name == DEFAULT && has_no_contexts() => None,
            Target::Context(name) => Some(format!("Using context {name} ({endpoint})")),
        }
    }
}

/// Fails if one of Docker's contexts leads to another engine. Commands such as `container rm` and
/// `system prune` would work there.
async fn check_is_wharfie(name: &str, client: &Client) -> Result<(), CliError> {
    let response = client.fetch(Method::GET, "/_ping").await?;
    let server = response.headers().get(SERVER);
    if server.is_some_and(|server| server.as_bytes().starts_with(b"wharfie/")) {
        return Ok(());
    }
    Err(CliError::new(format!(
        "Docker's context `{name}` leads to {}, which is not a wharfie node",
        client.endpoint()
    ))
    .hint("Select another one with --context or `wharfie context use`."))
}

/// Returns the text of all Compose files that exist.
pub(super) fn concatenate(sources: &[Source], files: &dyn Files) -> io::Result<String> {
    let mut all = String::new();
    for source in sources {
        match &source.text {
            Some(text) => all.push_str(text),
            None if !files.exists(&source.path) => {}
            None => all.push_str(&String::from_utf8_lossy(&files.read(&source.path)?)),
        }
    }
    Ok(all)
}
