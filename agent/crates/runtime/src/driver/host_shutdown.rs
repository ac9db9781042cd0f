//! Records which runs the host's shutdown interrupts.
//!
//! After the boot, their exits look like any other: a program that handles its stop signal even exits with code 0.
//! No manager may be left to be told, so the fact is stored with the run.

use std::sync::Arc;

use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::reason::ReasonCode;
use wharfie_model::run::Exit;
use wharfie_sys::durable::Durability;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks::blocking;

use super::{Containers, io_error};
use crate::ContainerError;
use crate::record::{self, RunRecord};
use crate::runtime_error::ReadError;

impl Containers {
    /// Records that all runs which have not ended, and all later ones, end because the host shuts down. Call this
    /// before stopping them. A failure is only logged, because the containers have to stop anyway.
    pub async fn begin_host_shutdown(self: &Arc<Self>) {
        let this = self.clone();
        let marked = blocking::<_, ContainerError>(move || {
            *this.is_host_shutting_down.write() = true;
            for id in this.ids()? {
                if let Err(error) = this.mark_as_interrupted(&id) {
                    tracing::warn!(container = %id, error = %ErrorChain(&error), "cannot record the shutdown: only its restart policy starts the container again");
                }
            }
            Ok(())
        });
        if let Err(error) = marked.await {
            tracing::warn!(error = %ErrorChain(&error), "cannot record the shutdown: only their restart policies start the containers again");
        }
    }

    fn mark_as_interrupted(&self, id: &ContainerId) -> Result<(), ContainerError> {
        let directory = self.directory(id);
        let Some(mut run) = record::read::<RunRecord>(&directory, record::RUN)? else {
            return Ok(());
        };
        if self.exit(&directory, &run.task)?.is_some() {
            return Ok(());
        }
        run.is_interrupted = true;
        record::write(&directory, record::RUN, &run, Durability::Synced)
            .map_err(io_error("write", &directory.join(record::RUN)))
    }

    /// Adds the host's shutdown to the exit of a run that it has interrupted.
    pub(super) fn with_cause(
        &self,
        id: &ContainerId,
        task: &TaskId,
        mut exit: Exit,
    ) -> Result<Exit, ReadError> {
        let run = record::salvage::<RunRecord>(&self.directory(id), record::RUN)?;
        if run.is_some_and(|run| run.task == *task && run.is_interrupted) {
            exit.error_code.get_or_insert(ReasonCode::HostShutdown);
        }
        Ok(exit)
    }
}
