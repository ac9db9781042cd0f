//! Tells secrets from configs, and finds either by name or ID.
//!
//! Swarm identifies them by random IDs. Here, names are unique and the ID is derived from the name.

use std::sync::Arc;

use scheduler::state::State;
use wharfie_model::content::{FORMER_MARK, StoredContent};
use wharfie_model::sha256::Sha256;

use crate::error::EngineError;

/// Length of Swarm's IDs, in characters.
const ID_LENGTH: usize = 25;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentKind {
    Secret,
    Config,
}

impl ContentKind {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }

    /// Returns all objects of this kind, excluding superseded contents that containers of earlier
    /// versions still use.
    pub(super) fn all(self, state: &State) -> impl Iterator<Item = &Arc<StoredContent>> {
        let all = match self {
            Self::Secret => state.secrets.values(),
            Self::Config => state.configs.values(),
        };
        all.filter(|content| !content.spec.name.contains(FORMER_MARK))
    }

    pub fn id(self, name: &str) -> String {
        let digest = Sha256::digest(format!("{} {name}", self.as_str()));
        let mut id = hex::encode(digest);
        id.truncate(ID_LENGTH);
        id
    }

    /// Finds a secret or config by name, id, or unique prefix of its id.
    pub(super) fn find(self, state: &State, text: &str) -> Result<Arc<StoredContent>, EngineError> {
        if let Some(content) = self.all(state).find(|content| content.spec.name == text) {
            return Ok(content.clone());
        }
        let mut matches = self
            .all(state)
            .filter(|content| self.id(&content.spec.name).starts_with(text));
        match (matches.next(), matches.next()) {
            (Some(content), None) => Ok(content.clone()),
            (Some(_), Some(_)) => Err(EngineError::Ambiguous(text.to_owned())),
            (None, _) => Err(EngineError::NotFound(format!(
                "{} {text} not found",
                self.as_str()
            ))),
        }
    }
}
