//! The service or resource that a diagnostic is scoped to.
//!
//! `up web` ignores diagnostics for services that `web` does not need. Only diagnostics about
//! running a service have an owner: errors caused by an unset variable, unsupported attributes, and
//! all warnings. Errors in the text itself, such as an unknown key, have no owner and are always
//! reported.

use crate::document::{Node, Text};
use crate::section::SECTIONS;

/// An entry of a top-level section, such as the service `web`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    section: Text,
    name: Text,
}

impl Owner {
    /// Returns `None` for sections whose entries are not referred to by name, such as `include`.
    pub(crate) fn new(section: &str, name: &str) -> Option<Self> {
        let has_names = section == "services" || SECTIONS.contains(&section);
        has_names.then(|| Self {
            section: section.into(),
            name: name.into(),
        })
    }

    pub(crate) fn is_service(&self) -> bool {
        &*self.section == "services"
    }

    /// Returns whether the model contains the service or resource.
    pub(crate) fn is_in(&self, model: &Node) -> bool {
        let section = model.get(&self.section).and_then(Node::as_map);
        section.is_some_and(|entries| entries.contains_key(&self.name))
    }
}
