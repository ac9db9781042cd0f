//! Quiesces containers on this host for a copy: runs their backup commands, and pauses them.

use std::io;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use wharfie_api_types::x::host::ContainerHooks;
use wharfie_model::id::ContainerId;
use wharfie_runtime::ContainerError;
use wharfie_sys::tasks;

use super::hooks::DueHooks;
use crate::Context;
use crate::error::EngineError;
use crate::paused_for_copy::{self, Pause};

/// Containers that are quiesced for a copy. They resume on drop.
pub(super) struct Quiet {
    context: Arc<Context>,
    /// The containers that this copy has paused.
    paused: Vec<ContainerId>,
    /// The containers that must stay paused, whoever has paused them.
    watched: Vec<ContainerId>,
    hooks: Vec<DueHooks>,
}

impl Quiet {
    /// Runs the `before` commands.
    pub(super) async fn begin(
        context: Arc<Context>,
        hooks: Vec<ContainerHooks>,
    ) -> Result<Self, EngineError> {
        let mut quiet = Self {
            context: context.clone(),
            paused: Vec::new(),
            watched: Vec::new(),
            hooks: Vec::new(),
        };
        for hooks in hooks {
            let due = DueHooks::begin(&context, hooks).await?;
            let result = due.run_before(&context).await;
            quiet.hooks.push(due);
            result.map_err(EngineError::Conflict)?;
        }
        Ok(quiet)
    }

    pub(super) async fn pause(
        mut self,
        containers: Vec<ContainerId>,
        pause: Pause,
    ) -> Result<Self, EngineError> {
        for container in containers {
            let is_paused = match self.context.containers.is_paused(&container) {
                // It has not been created yet.
                Err(ContainerError::Unknown { .. }) => continue,
                result => result?,
            };
            // A container that the user paused stays paused.
            if is_paused {
                self.watched.push(container);
                continue;
            }
            self.paused.push(container.clone());
            if paused_for_copy::pause(&self.context, &container, pause).await? {
                self.watched.push(container);
            }
        }
        Ok(self)
    }

    /// Fails if a container has left its pause. The files alone may not show that: a write through
    /// mmap(2) to a page that is already dirty changes no timestamp.
    pub(super) fn check_still_paused(&self) -> io::Result<()> {
        for container in &self.watched {
            let is_paused = self.context.containers.is_frozen(container);
            if !is_paused.map_err(io::Error::other)? {
                return Err(io::Error::other(format!(
                    "container {:.12} did not stay paused, so the copy may be inconsistent: try again when no update, restart or other backup is in progress",
                    container.as_str()
                )));
            }
        }
        Ok(())
    }

    /// Resumes the containers in a task that outlives the client. Returns `None` if there is
    /// nothing to resume. The task returns the first command failure.
    pub(super) fn end(&mut self) -> Option<JoinHandle<Option<String>>> {
        let (paused, hooks) = (
            std::mem::take(&mut self.paused),
            std::mem::take(&mut self.hooks),
        );
        if paused.is_empty() && hooks.is_empty() || Handle::try_current().is_err() {
            return None;
        }
        let context = self.context.clone();
        Some(tasks::spawn(async move {
            for container in paused {
                paused_for_copy::resume(&context, &container).await;
            }
            let mut failure = None;
            for hooks in hooks {
                failure = failure.or(hooks.run_after(&context).await.err());
            }
            failure
        }))
    }
}

impl Drop for Quiet {
    fn drop(&mut self) {
        drop(self.end());
    }
}
