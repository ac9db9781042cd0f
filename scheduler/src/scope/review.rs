//! Collects violations, and decides which names belong to a stack.
//!
//! Networks, volumes, secrets, configs and containers each have one namespace for the whole cluster. An object that
//! exists belongs to the stack in its record, whatever its name. A free name belongs to the stack with the longest
//! matching prefix: `shop_db_data` is not for `shop` to take while there is a stack `shop_db`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use wharfie_model::content::BIND_LABEL;
use wharfie_model::scope::{Grant, GrantKind, StackScope};
use wharfie_model::service::PROJECT_LABEL;
use wharfie_model::stack::Stack;

use super::{Refusal, Violation};
use crate::state::State;

/// The prefixes of labels and annotations by which wharfie and Docker's tools find and treat objects.
const RESERVED_PREFIXES: [&str; 2] = ["com.docker.", "wharfie."];
/// The reserved labels that a client adds by itself, besides the project's name.
const CLIENT_LABELS: [&str; 5] = [
    "com.docker.compose.network",
    "com.docker.compose.volume",
    "com.docker.compose.version",
    "com.docker.compose.config-hash",
    BIND_LABEL,
];

pub(super) struct Review<'a> {
    pub(super) state: &'a State,
    pub(super) scope: &'a StackScope,
    /// The stack whose resources are created together with its services.
    pub(super) declared: &'a Stack,
    /// ``service `web` ``
    subject: String,
    violations: Vec<Violation>,
}

/// A kind of object that services refer to by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Network,
    Volume,
    Secret,
    Config,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// There is no such object.
    Absent,
    ThisStack,
    /// Another stack, or an administrator.
    Other,
}

impl Kind {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Volume => "volume",
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }

    pub(super) fn grant(self, name: &str) -> Grant {
        let kind = match self {
            Self::Network => GrantKind::Network,
            Self::Volume => GrantKind::Volume,
            Self::Secret => GrantKind::Secret,
            Self::Config => GrantKind::Config,
        };
        kind.of(name)
    }
}

impl<'a> Review<'a> {
    pub(super) fn new(state: &'a State, scope: &'a StackScope, declared: &'a Stack) -> Self {
        Self {
            state,
            scope,
            declared,
            subject: String::new(),
            violations: Vec::new(),
        }
    }

    /// Names the object that the next violations are in.
    pub(super) fn about(&mut self, kind: &str, name: &str) -> &mut Self {
        self.subject = format!("{kind} `{name}`");
        self
    }

    /// Like [`Self::about`], for an object that is reviewed because of another one.
    pub(super) fn about_shared(&mut self, what: &str, with: &str) -> &mut Self {
        self.subject = format!("{what}, which shares namespaces or volumes with `{with}`");
        self
    }

    pub(super) fn finish(self) -> Result<(), Refusal> {
        if self.violations.is_empty() {
            return Ok(());
        }
        Err(Refusal {
            stack: self.scope.stack.clone(),
            violations: self.violations,
        })
    }

    /// Records something that no grant allows.
    pub(super) fn forbid(&mut self, what: impl Display) {
        self.add(what, None);
    }

    pub(super) fn require(&mut self, what: impl Display, grant: Grant) {
        if !self.scope.allows(&grant) {
            self.add(what, Some(grant));
        }
    }

    /// Requires a grant without a value, if an attribute is set.
    pub(super) fn require_if(&mut self, is_set: bool, attribute: &str, kind: GrantKind) {
        if is_set {
            self.require(format!("`{attribute}`"), kind.alone());
        }
    }

    pub(super) fn add(&mut self, what: impl Display, grant: Option<Grant>) {
        let violation = Violation {
            what: format!("{}: {what}", self.subject),
            grant: grant.filter(Grant::is_valid),
        };
        if !self.violations.contains(&violation) {
            self.violations.push(violation);
        }
    }

    /// Checks a name that may become part of a path or a packet filter rule on a host.
    pub(super) fn plain_name(&mut self, name: &str) {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
        if matches!(name, "" | "." | "..") || !name.chars().all(is_allowed) {
            self.forbid(format!("the name {name:?}"));
        }
    }

    pub(super) fn plain_path(&mut self, path: &str) {
        if path.split('/').any(|part| part == "..") {
            self.forbid(format!("`..` in {path}"));
        }
    }

    pub(super) fn labels(&mut self, labels: &BTreeMap<String, String>) {
        for (key, value) in labels {
            let is_reserved = RESERVED_PREFIXES.iter().any(|it| key.starts_with(it));
            let is_own_project = key == PROJECT_LABEL && *value == self.scope.stack;
            if is_reserved && !is_own_project && !CLIENT_LABELS.contains(&key.as_str()) {
                self.forbid(format!("the reserved key `{key}`"));
            }
        }
    }

    /// Checks an object that the stack creates or changes.
    pub(super) fn declares(&mut self, kind: Kind, name: &str) {
        self.plain_name(name);
        match self.owner(kind, name) {
            Owner::ThisStack => {}
            Owner::Absent if self.has_own_prefix(name, &['_']) => {}
            Owner::Absent | Owner::Other if !self.scope.allows(&kind.grant(name)) => {
                self.add("a name that is not the stack's own", Some(kind.grant(name)));
            }
            Owner::Absent => {}
            Owner::Other => self.forbid("its definition: declare it with `external: true`"),
        }
    }

    /// Checks an object that a service refers to.
    pub(super) fn uses(&mut self, kind: Kind, name: &str) {
        if !self.is_declared(kind, name) && self.owner(kind, name) != Owner::ThisStack {
            self.require(format!("{} `{name}`", kind.as_str()), kind.grant(name));
        }
    }

    /// Returns whether the object is checked as a declaration.
    pub(super) fn is_declared(&self, kind: Kind, name: &str) -> bool {
        let stack = self.declared;
        match kind {
            Kind::Network => (stack.networks.values()).any(|it| it.name == name && !it.external),
            Kind::Volume => (stack.volumes.values()).any(|it| it.name == name && !it.external),
            Kind::Secret => (stack.secrets.values()).any(|it| it.name == name && !it.external),
            Kind::Config => (stack.configs.values()).any(|it| it.name == name && !it.external),
        }
    }

    /// Returns whether the stack has a service with this name, or is about to.
    pub(super) fn has_service(&self, name: &str) -> bool {
        self.declared.services.contains_key(name)
            || self.state.service_named(&self.scope.stack, name).is_some()
    }

    pub(super) fn owner(&self, kind: Kind, name: &str) -> Owner {
        let state = self.state;
        let stack = match kind {
            Kind::Network => state.network_named(name).map(|it| &it.stack),
            Kind::Volume => state.volumes.get(name).map(|it| &it.stack),
            Kind::Secret => state.secrets.get(name).map(|it| &it.stack),
            Kind::Config => state.configs.get(name).map(|it| &it.stack),
        };
        match stack {
            None => Owner::Absent,
            Some(Some(stack)) if *stack == self.scope.stack => Owner::ThisStack,
            Some(_) => Owner::Other,
        }
    }

    /// Returns whether a name is the stack's name, a separator and more, and no longer stack name fits as well.
    pub(super) fn has_own_prefix(&self, name: &str, separators: &[char]) -> bool {
        let own = &self.scope.stack;
        let fits = |stack: &String| {
            (name.strip_prefix(stack.as_str())).is_some_and(|rest| rest.starts_with(separators))
        };
        fits(own) && !(self.state.stacks.keys()).any(|it| it.len() > own.len() && fits(it))
    }

    /// Returns whether a service of another stack would give a container this name, if it had enough replicas.
    fn is_generated_by_another_stack(&self, name: &str) -> bool {
        let slot = name.rsplit('-').next().and_then(|slot| slot.parse().ok());
        let mut others = self.state.services.values();
        others.any(|other| {
            other
                .stack
                .as_ref()
                .is_some_and(|it| *it != self.scope.stack)
                && other.spec.container_name.is_none()
                && slot.is_some_and(|slot| other.container_name(slot) == name)
        })
    }

    /// Returns whether the client has the path in the directory of its project.
    pub(super) fn is_in_project(&self, path: &str) -> bool {
        let project = Path::new(&self.declared.working_dir);
        project.parent().is_some() && Path::new(path).starts_with(project)
    }

    pub(super) fn container_name(&mut self, name: &str) {
        self.plain_name(name);
        if self.is_generated_by_another_stack(name) {
            self.forbid(format!(
                "the container name `{name}`, which another stack generates"
            ));
        } else if !self.has_own_prefix(name, &['-', '_']) {
            let grant = GrantKind::ContainerName.of(name);
            self.require(format!("the container name `{name}`"), grant);
        }
    }
}
