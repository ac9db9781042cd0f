//! The managers of a context, for a command that may outlive the one it began with.

use std::sync::{Mutex, PoisonError};

use wharfie_client::Client;

use super::failover;
use crate::error::CliError;

/// The hosts are those that the context had at the start, so that a later `context use` or `context update` cannot lead
/// the command to another cluster.
pub struct Managers {
    /// `None` if the command was given an address.
    context: Option<String>,
    all: Vec<Client>,
    current: Mutex<Client>,
}

impl Managers {
    pub fn new(context: Option<String>, all: Vec<Client>, current: Client) -> Self {
        Self {
            context,
            all,
            current: Mutex::new(current),
        }
    }

    pub fn current(&self) -> Client {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        current.clone()
    }

    /// Moves to another manager if the current one is no longer available.
    pub async fn choose_again(&self) -> Result<(), CliError> {
        let Some(context) = self.context.as_ref().filter(|_| self.all.len() > 1) else {
            return Ok(());
        };
        let (current, mut candidates) = (self.current(), self.all.clone());
        candidates.sort_by_key(|client| client.endpoint() != current.endpoint());
        let chosen = failover::choose(context, candidates).await?;
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = chosen;
        Ok(())
    }
}
