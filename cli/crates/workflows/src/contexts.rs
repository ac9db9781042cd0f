//! Contexts: names for the clusters that commands can go to.
//!
//! | module | what it does |
//! |---|---|
//! | this one | stores wharfie's contexts in `$XDG_CONFIG_HOME/wharfie/contexts.json` |
//! | [`docker`] | reads Docker's contexts |
//! | [`selection`] | decides which context or address a command uses |
//! | [`failover`] | chooses one of a context's managers |
//!
//! Docker's current context and `DOCKER_CONTEXT` are never read. They usually name a dockerd, and
//! Docker Desktop changes the current context on its own.

mod docker;
pub(crate) mod failover;
pub mod managers;
pub mod selection;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use wharfie_client::Endpoint;
use wharfie_syntax::suggest::nearest;
use wharfie_sys::durable;

use crate::error::CliError;
use crate::tls::TlsArgs;

/// The name of the context of this host's node. It always exists, and cannot be changed.
pub const DEFAULT: &str = "default";

const FILE: &str = "contexts.json";
const MAX_NAME_LEN: usize = 128;

/// What a context's name stands for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Definition {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The addresses of managers of one cluster, as for `--host`.
    pub hosts: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsPaths>,
}

/// The TLS files of a context. A missing one has the same default as its global option.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TlsPaths {
    pub ca: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
}

impl Definition {
    /// Parses the addresses, and applies the TLS files to them.
    pub fn endpoints(&self) -> Result<Vec<Endpoint>, CliError> {
        if self.hosts.is_empty() {
            return Err(CliError::new("a context needs at least one host")
                .hint("Specify one with --host, such as `--host ssh://USER@HOST`."));
        }
        let tls = self.tls.clone().map(|paths| TlsArgs {
            tlsverify: true,
            tlscacert: paths.ca,
            tlscert: paths.cert,
            tlskey: paths.key,
        });
        let endpoint = |host: &String| -> Result<Endpoint, CliError> {
            let endpoint: Endpoint = host.parse()?;
            Ok(match &tls {
                Some(tls) => tls.secure(endpoint),
                None => endpoint,
            })
        };
        self.hosts.iter().map(endpoint).collect()
    }
}

/// A context, and the file that defines it.
#[derive(Clone, Debug)]
pub struct Entry {
    pub name: String,
    pub definition: Definition,
    pub path: PathBuf,
    /// Whether Docker has created it, in which case it may well lead to a dockerd.
    pub is_of_docker: bool,
    /// Why wharfie cannot use it.
    pub defect: Option<&'static str>,
}

/// The contents of [`FILE`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    contexts: BTreeMap<String, Definition>,
}

/// The user's contexts. wharfie's own contexts hide Docker contexts with the same name.
#[derive(Debug)]
pub struct ContextStore {
    /// `None` if the user has no home directory.
    directory: Option<PathBuf>,
    docker_directory: Option<PathBuf>,
    stored: Stored,
}

impl ContextStore {
    /// Reads the store in the directories that the environment names.
    pub fn open(environment: &impl AsRef<BTreeMap<String, String>>) -> Result<Self, CliError> {
        let variable = |name: &str| {
            let value = environment.as_ref().get(name);
            value.filter(|it| !it.is_empty()).map(PathBuf::from)
        };
        let in_home = |name: &str| variable("HOME").map(|home| home.join(name));
        let config = variable("XDG_CONFIG_HOME").filter(|path| path.is_absolute());
        let directory = (config.or_else(|| in_home(".config"))).map(|path| path.join("wharfie"));
        let stored = directory.as_deref().map(read).transpose()?;
        Ok(Self {
            stored: stored.unwrap_or_default(),
            docker_directory: variable("DOCKER_CONFIG").or_else(|| in_home(".docker")),
            directory,
        })
    }

    /// Returns the name that `context use` has set, unless it is [`DEFAULT`].
    pub fn current(&self) -> Option<&str> {
        self.stored.current.as_deref()
    }

    /// Returns whether the user has neither created nor selected a context.
    pub fn is_empty(&self) -> bool {
        self.stored.contexts.is_empty() && self.stored.current.is_none()
    }

    /// Returns one of wharfie's own contexts.
    pub fn own(&self, name: &str) -> Option<&Definition> {
        self.stored.contexts.get(name)
    }

    /// Returns the addresses of one of wharfie's own contexts.
    pub fn hosts(&self, name: &str) -> Option<Vec<Endpoint>> {
        // `read` has checked them.
        self.own(name)?.endpoints().ok()
    }

    /// Returns a context of wharfie or Docker, other than [`DEFAULT`].
    pub fn get(&self, name: &str) -> Result<Entry, CliError> {
        if let Some(definition) = self.own(name) {
            return Ok(self.entry(name, definition));
        }
        if let Some(directory) = &self.docker_directory
            && let Some(entry) = docker::find(directory, name)?
        {
            return Ok(entry);
        }
        let hint = match nearest(name, self.stored.contexts.keys().map(String::as_str)) {
            Some(similar) => format!("Did you mean `{similar}`?"),
            None => {
                format!("Create it with `wharfie context create {name} --host ssh://USER@HOST`.")
            }
        };
        Err(CliError::new(format!("context `{name}` does not exist")).hint(hint))
    }

    /// Returns all contexts other than [`DEFAULT`].
    pub fn list(&self) -> Result<Vec<Entry>, CliError> {
        let of_docker = self.docker_directory.as_deref().map(docker::list);
        let mut entries = of_docker.transpose()?.unwrap_or_default();
        entries.retain(|entry| self.own(&entry.name).is_none());
        let own = self.stored.contexts.iter();
        entries.extend(own.map(|(name, definition)| self.entry(name, definition)));
        Ok(entries)
    }

    /// Creates a context, or replaces its hosts.
    pub fn set(&mut self, name: &str, hosts: Vec<Endpoint>) -> Result<(), CliError> {
        let mut definition = self.own(name).cloned().unwrap_or_default();
        definition.hosts.clear();
        for host in hosts {
            definition.hosts.push(host.to_string());
            // The text of an address lacks its files.
            if let Endpoint::Tls { files, .. } = host {
                definition.tls = Some(TlsPaths {
                    ca: Some(std::path::absolute(files.ca)?),
                    cert: Some(std::path::absolute(files.certificate)?),
                    key: Some(std::path::absolute(files.key)?),
                });
            }
        }
        self.define(name, definition)
    }

    /// Creates or replaces a context.
    pub fn define(&mut self, name: &str, definition: Definition) -> Result<(), CliError> {
        check_name(name)?;
        definition.endpoints()?;
        self.change(|stored| {
            stored.contexts.insert(name.to_owned(), definition);
        })
    }

    /// Makes later commands use a context.
    pub fn make_current(&mut self, name: &str) -> Result<(), CliError> {
        let current = match name {
            DEFAULT => None,
            _ => Some(self.get(name)?.name),
        };
        self.change(|stored| stored.current = current)
    }

    /// Renames one of wharfie's own contexts. If it is the current one, it stays so.
    pub fn rename(&mut self, old: &str, new: &str) -> Result<(), CliError> {
        check_name(new)?;
        self.change(|stored| {
            let definition = stored.contexts.remove(old);
            (stored.contexts).extend(definition.map(|it| (new.to_owned(), it)));
            if stored.current.as_deref() == Some(old) {
                stored.current = Some(new.to_owned());
            }
        })?;
        self.remove(old)
    }

    /// Removes one of wharfie's own contexts. If it was the current one, [`DEFAULT`] takes its place.
    pub fn remove(&mut self, name: &str) -> Result<(), CliError> {
        self.change(|stored| {
            stored.contexts.remove(name);
            stored.current.take_if(|current| current.as_str() == name);
        })?;
        if let Some(path) = self.last_host_path(name) {
            // Most contexts have none, and a leftover is harmless.
            let _ = fs::remove_file(path);
        }
        Ok(())
    }

    /// Returns the address that responded the last time that the context's first choice did not.
    pub(crate) fn last_host(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.last_host_path(name)?).ok()
    }

    /// Spares the next command the wait for a host that is down.
    pub(crate) fn remember_host(&self, name: &str, host: &Endpoint) {
        if let Some(path) = self.last_host_path(name) {
            // Without the file, the next command is only slower.
            let _ = fs::write(path, host.to_string());
        }
    }

    fn last_host_path(&self, name: &str) -> Option<PathBuf> {
        check_name(name).ok()?;
        Some(self.directory.as_ref()?.join(format!("{name}.last-host")))
    }

    fn entry(&self, name: &str, definition: &Definition) -> Entry {
        Entry {
            name: name.to_owned(),
            definition: definition.clone(),
            path: self.directory.clone().unwrap_or_default().join(FILE),
            is_of_docker: false,
            defect: None,
        }
    }

    /// Applies a change to the file as it is now, since another command may have changed it.
    fn change(&mut self, apply: impl FnOnce(&mut Stored)) -> Result<(), CliError> {
        let Some(directory) = &self.directory else {
            return Err(CliError::new(
                "cannot store contexts: neither XDG_CONFIG_HOME nor HOME is set",
            ));
        };
        let path = directory.join(FILE);
        let failed = || format!("cannot write {}", path.display());
        fs::create_dir_all(directory).with_context(failed)?;
        let lock = File::create(directory.join("contexts.lock")).with_context(failed)?;
        lock.lock().with_context(failed)?;
        let mut stored = read(directory)?;
        apply(&mut stored);
        let text = serde_json::to_string_pretty(&stored)? + "\n";
        durable::replace(&path, text.as_bytes()).with_context(failed)?;
        self.stored = stored;
        Ok(())
    }
}

/// Fails unless a new context can have this name. The rule is Docker's.
pub fn check_name(name: &str) -> Result<(), CliError> {
    if name == DEFAULT {
        return Err(
            CliError::new(format!("`{DEFAULT}` is a reserved context name"))
                .hint("It always stands for the node on this host."),
        );
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.+-".contains(c);
    if !name.starts_with(|c: char| c.is_ascii_alphanumeric())
        || !name.chars().all(is_allowed)
        || name.len() > MAX_NAME_LEN
    {
        return Err(
            CliError::new(format!("invalid context name `{name}`")).hint(
                "Use letters, digits, `_`, `.`, `+` and `-`, and begin with a letter or a digit.",
            ),
        );
    }
    Ok(())
}

fn read(directory: &Path) -> Result<Stored, CliError> {
    let path = directory.join(FILE);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if is_absent(&path, &error) => return Ok(Stored::default()),
        Err(error) => {
            return Err(CliError::from(error).context(format!("cannot read {}", path.display())));
        }
    };
    let damaged = |error: CliError| {
        let error = error.context(format!("{} is damaged", path.display()));
        error.hint("Correct the file, or remove it and create the contexts again.")
    };
    let stored: Stored = serde_json::from_slice(&bytes).map_err(|error| damaged(error.into()))?;
    for definition in stored.contexts.values() {
        definition.endpoints().map_err(damaged)?;
    }
    Ok(stored)
}

/// Returns whether a read has failed because this user has no such file. After `su`, `HOME` may be
/// a directory that the user cannot even enter.
fn is_absent(path: &Path, error: &io::Error) -> bool {
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => true,
        io::ErrorKind::PermissionDenied => fs::symlink_metadata(path).is_err(),
        _ => false,
    }
}
