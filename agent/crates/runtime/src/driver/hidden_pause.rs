//! A short pause that users do not see, for a snapshot. The container is not reported as paused, and
//! requests such as `exec` wait instead of failing.

use wharfie_model::id::ContainerId;

use super::{Containers, FreezerState};
use crate::ContainerError;

impl Containers {
    /// Freezes a container. The caller must call [`Self::resume`], even after an error.
    pub async fn pause_hidden(&self, id: &ContainerId) -> Result<(), ContainerError> {
        self.hidden_pause_tx
            .send_if_modified(|ids| ids.insert(id.clone()));
        self.freeze(id, FreezerState::Frozen).await
    }

    /// Ends any pause at once. [`Self::unpause`] would wait for a hidden one.
    pub async fn resume(&self, id: &ContainerId) -> Result<(), ContainerError> {
        let thawed = self.freeze(id, FreezerState::Thawed).await;
        self.hidden_pause_tx.send_if_modified(|ids| ids.remove(id));
        thawed
    }

    pub async fn hidden_pause_ended(&self, id: &ContainerId) {
        // The sender lives as long as `self`.
        let _ = self
            .hidden_pause_tx
            .subscribe()
            .wait_for(|ids| !ids.contains(id))
            .await;
    }
}
