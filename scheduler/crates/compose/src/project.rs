//! A loaded project, and the queries that commands run on it.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::stack::Stack;
use wharfie_syntax::diagnostic::Diagnostic;

use crate::canonical::{self, Canonical};
use crate::document::Node;
use crate::options::Steps;
use crate::resolve::{self, ServiceBuild};
use crate::secret_command::SecretCommand;
use crate::template::Variable;

/// The cluster that a project is meant for: `context` in the top-level `x-wharfie`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileContext {
    pub name: String,
    /// Whether a file from a Git repository or a registry names it, rather than the user's own.
    pub is_fetched: bool,
}

/// A loaded project.
#[derive(Clone, Debug)]
pub struct Project {
    pub name: String,
    /// The `name:` specified in the files.
    pub written_name: Option<String>,
    pub context: Option<FileContext>,
    /// The selected active services; empty if a required step was skipped.
    pub stack: Stack,
    /// The `build` sections of the selected services, by service.
    pub builds: BTreeMap<String, ServiceBuild>,
    /// The builds of other services that provide base images for `builds`.
    pub base_builds: BTreeMap<String, ServiceBuild>,
    /// The commands of secrets, by the secret's key.
    pub secret_commands: BTreeMap<String, SecretCommand>,
    pub warnings: Vec<Diagnostic>,
    /// Services without an active profile, with their profiles.
    pub disabled: BTreeMap<String, Vec<String>>,
    /// Services in the files that are excluded from this run, by profile or by selection. Their
    /// containers are not orphans.
    pub excluded_services: BTreeSet<String>,
    /// Services that another active service awaits with `service_completed_successfully`.
    pub run_to_completion: BTreeSet<String>,
    /// The sources of the bind mounts that any of the files writes as a relative path, made absolute.
    pub relative_sources: BTreeSet<String>,
    /// All profiles that the files mention.
    pub profiles: BTreeSet<String>,
    /// The variables that the files use.
    pub variables: BTreeSet<Variable>,
    /// The environment that was used, with `COMPOSE_PROJECT_NAME`.
    pub environment: BTreeMap<String, String>,
    pub(super) model: Node,
    pub(super) steps: Steps,
}

impl Project {
    /// Returns the canonical form that `config` prints.
    pub fn canonical(&self) -> Canonical<'_> {
        Canonical::new(&self.model, self.steps)
    }

    /// Returns the variables as a YAML mapping, with the same keys as in Docker Compose.
    pub fn variables_as_yaml(&self) -> String {
        if self.variables.is_empty() {
            return "{}\n".to_owned();
        }
        Canonical::of_variables(&self.variables).to_yaml()
    }

    /// Returns the commands whose output the stack lacks. It cannot be deployed until there are none.
    pub fn pending_secrets(&self) -> Vec<&SecretCommand> {
        let is_pending = |command: &&SecretCommand| {
            let secret = self.stack.secrets.get(&command.secret);
            secret.is_some_and(|secret| secret.content.is_none())
        };
        self.secret_commands.values().filter(is_pending).collect()
    }

    /// Returns the names of all services, including the jobs generated from their `pre_start`
    /// steps.
    pub fn services(&self) -> BTreeSet<String> {
        let services = self.model.get("services").into_iter();
        services
            .flat_map(Node::entries)
            .flat_map(|(name, entry)| {
                let pre_start = entry.node.get("pre_start").map(Node::items);
                let count = pre_start.unwrap_or_default().len();
                let jobs = (1..=count).map(move |number| resolve::step_name(name, number));
                jobs.chain([name.to_owned()])
            })
            .collect()
    }

    /// Returns the final names of the project's own `networks` or `volumes`, excluding external
    /// ones.
    pub fn own_resources(&self, section: &str) -> BTreeSet<String> {
        let resources = self.model.get(section).into_iter();
        resources
            .flat_map(Node::entries)
            .filter(|(_, entry)| entry.node.get_bool("external") != Some(true))
            .filter_map(|(_, entry)| entry.node.get_str("name").map(str::to_owned))
            .collect()
    }

    /// Returns the final names of the project's own volumes that any of these services mounts.
    pub fn own_volumes_of(&self, services: &[String]) -> BTreeSet<String> {
        let mounts = services
            .iter()
            .filter_map(|name| self.model.get("services")?.get(name)?.get("volumes"))
            .flat_map(Node::items);
        mounts
            .filter(|mount| mount.get_str("type") == Some("volume"))
            .filter_map(|mount| self.model.get("volumes")?.get(mount.get_str("source")?))
            .filter(|volume| volume.get_bool("external") != Some(true))
            .filter_map(|volume| volume.get_str("name").map(str::to_owned))
            .collect()
    }

    /// Returns the services with a `build` section; the value is true if the service also has an
    /// `image`.
    pub fn built_services(&self) -> BTreeMap<String, bool> {
        let services = self.model.get("services").into_iter();
        services
            .flat_map(Node::entries)
            .filter(|(_, entry)| entry.node.get("build").is_some())
            .map(|(name, entry)| (name.to_owned(), entry.node.get("image").is_some()))
            .collect()
    }

    /// Returns a service's `pull_policy` as the files have it. The stack does not tell `missing` from the default.
    pub fn written_pull_policy(&self, service: &str) -> Option<&str> {
        let service = self.model.get("services")?.get(service)?;
        service.get_str("pull_policy")
    }

    /// Returns the config hash of each service, as in Docker Compose's label
    /// `com.docker.compose.config-hash`.
    pub fn config_hashes(&self) -> BTreeMap<String, String> {
        let services = self.model.get("services").into_iter();
        services
            .flat_map(Node::entries)
            .map(|(name, entry)| (name.to_owned(), canonical::config_hash(&entry.node)))
            .collect()
    }
}
