//! Watches each shim until its run has ended, and finishes the runs of shims that were killed.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::wait::{Id, WaitPidFlag, waitid};
use tokio::io::Interest;
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::run::Exit;
use wharfie_sys::clock::wall_time;
use wharfie_sys::durable::Durability;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks::{self, blocking};

use super::{Containers, RETRY_DELAY, io_error, remove_all};
use crate::cgroup;
use crate::cgroup::Cgroup;
use crate::process::boot_id;
use crate::protocol::{Reply, Request};
use crate::record;
use crate::record::{ExitRecord, RunRecord};
use crate::shim_connection::ShimConnection;
use crate::{ContainerError, ExitEvent, Phase, kernel};

// After its container was killed, a shim only has to write the exit record.
const SHIM_EXIT_TIMEOUT: Duration = Duration::from_secs(10);

impl Containers {
    /// Connects to the shims of an earlier agent, and finishes runs that ended while no agent was running.
    pub(super) async fn adopt_shims(self: Arc<Self>) -> Result<(), ContainerError> {
        for id in self.ids()? {
            // Connect even if the state record is corrupt, because this request makes the shim
            // rewrite it.
            let connection = match self.connect(&id) {
                Ok(connection) => match connection.call(&Request::Watch).await {
                    Ok(Reply::Done) => Some(connection),
                    _ => None,
                },
                // Without a connection, a running shim would be killed as lost.
                Err(error) if record::is_exhaustion(&error) => {
                    return Err(io_error(
                        "connect to the shim in",
                        &self.exec_directory(&id),
                    )(error));
                }
                Err(_) => {
                    self.discard_unreadable_state(&id)?;
                    None
                }
            };
            if let Some(state) = self.live_state(&id)? {
                let shim = state.shim.open()?;
                self.clone().watch(id, state.task, connection, shim);
                continue;
            }
            let (this, owned_id) = (self.clone(), id.clone());
            if let Err(error) = blocking(move || this.finish_lost_run(&owned_id)).await {
                // One broken container must not prevent the others from being served.
                tracing::warn!(container = %id, %error, "cannot clean up after a lost shim");
            }
        }
        Ok(())
    }

    /// Deletes an unreadable state record that no shim will rewrite. It would keep the node from starting.
    fn discard_unreadable_state(&self, id: &ContainerId) -> Result<(), ContainerError> {
        let directory = self.exec_directory(id);
        match self.state(id) {
            Err(error) if !record::is_exhaustion(&error.source) => {
                tracing::warn!(container = %id, error = %error.source, "deleting the unreadable state of a lost shim");
                remove_all(&directory)
            }
            state => Ok(state.map(drop)?),
        }
    }

    /// Waits until the run has ended, and sends its exit event. Without a connection the shim is about to exit.
    pub(super) fn watch(
        self: Arc<Self>,
        id: ContainerId,
        task: TaskId,
        connection: Option<ShimConnection>,
        shim: Option<OwnedFd>,
    ) {
        tasks::spawn(async move {
            let received = match connection {
                Some(connection) => receive_exit(&connection).await,
                None => None,
            };
            if let Some(shim) = shim {
                // Not awaited here: the shim may still be sending output to attached clients.
                tasks::spawn(wait_for_shim(shim));
            }
            let exit = match received {
                Some(exit) => Some(exit),
                None => self.exit_after_lost_shim(&id).await,
            };
            if let Some(exit) = exit {
                let event = ExitEvent {
                    container: id,
                    task,
                    exit,
                };
                let _ = self.exit_tx.send(event).await;
            }
        });
    }

    /// Stops a shim that closed its connection without reporting an exit, and determines how its run ended.
    /// Retries after a failure, because nothing else reports the exit.
    async fn exit_after_lost_shim(self: &Arc<Self>, id: &ContainerId) -> Option<Exit> {
        loop {
            match self.stop_lost_shim(id).await {
                Ok(exit) => return exit,
                Err(error) => {
                    tracing::warn!(container = %id, error = %ErrorChain(&error), "cannot determine how a container exited");
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn stop_lost_shim(
        self: &Arc<Self>,
        id: &ContainerId,
    ) -> Result<Option<Exit>, ContainerError> {
        if let Some(pidfd) = self.open_shim(id)? {
            stop_shim(&pidfd).await;
        }
        let (this, owned_id) = (self.clone(), id.clone());
        let finished = blocking(move || this.finish_lost_run(&owned_id)).await;
        match self.observe_blocking(id)?.map(|observed| observed.phase) {
            Some(Phase::Ended(exit)) => {
                if let Err(error) = finished {
                    tracing::warn!(container = %id, %error, "cannot clean up after a lost shim");
                }
                Ok(Some(exit))
            }
            // If the cleanup failed, the run may not have ended yet, so the caller must try again.
            Some(Phase::Prepared | Phase::Created { .. } | Phase::Running { .. }) | None => {
                finished.map(|()| None)
            }
        }
    }

    /// Removes the cgroup of a run whose shim is gone, and writes its exit record.
    fn finish_lost_run(&self, id: &ContainerId) -> Result<(), ContainerError> {
        let directory = self.directory(id);
        let Some(run) = record::salvage::<RunRecord>(&directory, record::RUN)? else {
            // The container has never run, or its run record is damaged.
            return match self.cgroup(id)? {
                Some(cgroup) => Ok(cgroup.remove()?),
                None => Ok(()),
            };
        };
        // An exit record that is unreadable now may be intact, so it must not be overwritten.
        let exit = record::read::<ExitRecord>(&directory, record::EXIT)?;
        if exit.is_some_and(|exit| exit.task == run.task) {
            return Ok(());
        }
        // Without a cgroup, this is the only way to kill the container.
        if let Some(state) = self.state(id)? {
            state.process.signal(libc::SIGKILL)?;
        }
        Cgroup::at(&run.cgroup)?.remove()?;
        if self.never_started(id, &run)? {
            // The user's program has not run, so the same task may be created again.
            return record::delete(&directory, record::RUN)
                .map_err(io_error("delete", &directory.join(record::RUN)));
        }
        let record = ExitRecord {
            task: run.task,
            exit: unknown_exit(),
            has_removed_cgroup: true,
        };
        record::write(&directory, record::EXIT, &record, Durability::Synced)
            .map_err(io_error("write", &directory.join(record::EXIT)))
    }

    /// Returns whether the run ended before its program was started. This is unknown after a reboot
    /// or the loss of the exec root, so the result is then `false`.
    fn never_started(&self, id: &ContainerId, run: &RunRecord) -> Result<bool, ContainerError> {
        let started = (self.state(id)?)
            .filter(|state| state.task == run.task)
            .is_some_and(|state| state.started_at.is_some());
        // The directory is created before the run record.
        let directory = self.exec_directory(id);
        let is_known = directory
            .try_exists()
            .map_err(io_error("read", &directory))?;
        Ok(run.boot == boot_id()? && is_known && !started)
    }
}

/// Receives messages until the shim reports the exit. Returns `None` if it closes the connection
/// first.
async fn receive_exit(connection: &ShimConnection) -> Option<Exit> {
    loop {
        if let Ok(Reply::Ended(exit)) = connection.receive().await.ok()??.parse() {
            return Some(exit);
        }
    }
}

/// Returns the exit for a run whose shim was killed, or whose host lost power.
pub(super) fn unknown_exit() -> Exit {
    Exit {
        code: 255,
        oom_killed: false,
        started_at: None,
        finished_at: wall_time(),
        error: Some(
            "its host restarted or its shim was killed, so the exit code is unknown".to_owned(),
        ),
        error_code: None,
    }
}

/// Waits until a shim has exited, and removes the shims' cgroup if it was the last one and no build keeps it.
pub(super) async fn wait_for_shim(shim: OwnedFd) {
    let Ok(pidfd) = kernel::async_fd(shim, Interest::READABLE) else {
        return;
    };
    let _ = pidfd.readable().await.map(|mut ready| ready.retain_ready());
    // This fails for a shim started by an earlier agent, which init reaps.
    let _ = waitid(
        Id::PIDFd(pidfd.as_fd()),
        WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG,
    );
    cgroup::shims::remove_if_empty();
}

/// Waits until a shim whose container was killed has exited, and kills it after [`SHIM_EXIT_TIMEOUT`].
pub(super) async fn stop_shim(pidfd: &OwnedFd) {
    let exited = async {
        let pidfd = kernel::async_fd(pidfd.try_clone()?, Interest::READABLE)?;
        pidfd.readable().await?.retain_ready();
        io::Result::Ok(())
    };
    if !matches!(
        tokio::time::timeout(SHIM_EXIT_TIMEOUT, exited).await,
        Ok(Ok(()))
    ) {
        let _ = kernel::pidfd_signal(pidfd, libc::SIGKILL);
    }
}
