//! Starts a shim, which then creates the container.

use std::fs;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use crate::lease::LeaseFile;
use crate::oci::Spec;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_sys::durable::Durability;
use wharfie_sys::tasks::blocking;

use super::watch::wait_for_shim;
use super::{
    Containers, INIT_LAYER, damaged_record, io_error, make_directory, make_overlay_directories,
};
use crate::cgroup::Cgroup;
use crate::process::boot_id;
use crate::protocol::{CreateRequest, Reply, Request, SecretEnv};
use crate::record;
use crate::record::RunRecord;
use crate::shim_connection::ShimConnection;
use crate::{ContainerError, Created, kernel, shim};

/// How long a start waits for an upload to the stopped container. A slower upload fails.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);

impl Containers {
    /// Creates the namespaces for a new run, and the process that waits in them.
    ///
    /// Returns as soon as the network namespace exists. The shim builds the root file system in the
    /// background, and [`Self::start`] reports its errors.
    ///
    /// # Errors
    ///
    /// If this fails there was no run, and no [`ExitEvent`](super::super::ExitEvent) is sent.
    pub async fn create(
        self: &Arc<Self>,
        id: &ContainerId,
        task: &TaskId,
    ) -> Result<Created, ContainerError> {
        self.create_with_lease(id, task, None).await
    }

    /// Like [`Self::create`], for a run that is killed when its lease expires.
    pub async fn create_with_lease(
        self: &Arc<Self>,
        id: &ContainerId,
        task: &TaskId,
        lease: Option<LeaseFile>,
    ) -> Result<Created, ContainerError> {
        self.create_run(id, task, Vec::new(), lease).await
    }

    /// Like [`Self::create`], with additional variables (`NAME=VALUE`) that are never written to disk.
    pub async fn create_with_env(
        self: &Arc<Self>,
        id: &ContainerId,
        task: &TaskId,
        secret_env: Vec<String>,
    ) -> Result<Created, ContainerError> {
        self.create_run(id, task, secret_env, None).await
    }

    async fn create_run(
        self: &Arc<Self>,
        id: &ContainerId,
        task: &TaskId,
        secret_env: Vec<String>,
        lease: Option<LeaseFile>,
    ) -> Result<Created, ContainerError> {
        if !self.creating().insert(id.clone()) {
            return Err(ContainerError::AlreadyRunning { id: id.clone() });
        }
        let created = self.create_exclusively(id, task, secret_env, lease).await;
        self.creating().remove(id);
        created
    }

    async fn create_exclusively(
        self: &Arc<Self>,
        id: &ContainerId,
        task: &TaskId,
        secret_env: Vec<String>,
        lease: Option<LeaseFile>,
    ) -> Result<Created, ContainerError> {
        // No further mount begins while the container is starting.
        drop(tokio::time::timeout(UPLOAD_TIMEOUT, self.mount_locks.lock(id)).await);
        let (this, owned_id, owned_task) = (self.clone(), id.clone(), task.clone());
        let (connection, shim, request) =
            blocking(move || this.spawn_shim(&owned_id, &owned_task, secret_env, lease)).await?;
        let reply = connection.call(&Request::Create(Box::new(request))).await;
        match reply {
            Ok(Reply::Created { pid }) => {
                self.clone()
                    .watch(id.clone(), task.clone(), Some(connection), Some(shim));
                Ok(Created { pid })
            }
            Ok(Reply::Failed(error)) => {
                self.delete_run(id);
                wait_for_shim(shim).await;
                Err(error.into())
            }
            other => {
                let _ = kernel::pidfd_signal(&shim, libc::SIGKILL);
                wait_for_shim(shim).await;
                self.delete_run(id);
                Err(ContainerError::Shim {
                    id: id.clone(),
                    cause: match other {
                        Ok(reply) => io::Error::other(format!("unexpected reply {reply:?}")),
                        Err(error) => error,
                    },
                })
            }
        }
    }

    /// Writes the run record, and starts the shim.
    fn spawn_shim(
        &self,
        id: &ContainerId,
        task: &TaskId,
        secret_env: Vec<String>,
        lease: Option<LeaseFile>,
    ) -> Result<(ShimConnection, OwnedFd, CreateRequest), ContainerError> {
        let directory = self.directory(id);
        let exec_directory = self.exec_directory(id);
        self.require_exists(id)?;
        let spec: Spec = record::read(&directory, record::CONFIG)?
            .ok_or_else(|| damaged_record(id, directory.join(record::CONFIG)))?;
        self.wait_for_previous_run(id)?;
        make_overlay_directories(&directory)?;
        make_directory(&exec_directory)?;
        let cgroup = shim::cgroup_of(&spec, id.as_str());
        // An earlier run whose shim was killed may have left its cgroup.
        Cgroup::at(&cgroup)?.remove()?;
        record::delete(&directory, record::EXIT).map_err(io_error("delete", &directory))?;
        let is_host_shutting_down = self.is_host_shutting_down.read();
        let run = RunRecord {
            task: task.clone(),
            cgroup,
            boot: boot_id()?.to_owned(),
            is_interrupted: *is_host_shutting_down,
        };
        record::write(&directory, record::RUN, &run, Durability::Atomic)
            .map_err(io_error("write", &directory.join(record::RUN)))?;
        drop(is_host_shutting_down);
        let request = CreateRequest {
            id: id.clone(),
            task: task.clone(),
            directory,
            exec_directory,
            init_layer: self.root.join(INIT_LAYER),
            durability: self.durability,
            secret_env: SecretEnv(secret_env),
            lease,
        };
        let (connection, shim) = self.spawn(id).map_err(|error| ContainerError::Shim {
            id: id.clone(),
            cause: error,
        })?;
        Ok((connection, shim, request))
    }

    /// Waits for the previous run's shim. A shim reports a failed start before it has cleaned up,
    /// and on a busy host the cleanup can outlast the first restart delay.
    fn wait_for_previous_run(&self, id: &ContainerId) -> Result<(), ContainerError> {
        const ATTEMPTS: u32 = 100;
        const PAUSE: Duration = Duration::from_millis(20);
        for _ in 0..ATTEMPTS {
            if self.live_state(id)?.is_none() {
                return Ok(());
            }
            std::thread::sleep(PAUSE);
        }
        Err(ContainerError::AlreadyRunning { id: id.clone() })
    }

    /// Starts a shim. Returns a connection to it and its pidfd.
    fn spawn(&self, id: &ContainerId) -> io::Result<(ShimConnection, OwnedFd)> {
        let flags = SockFlag::SOCK_CLOEXEC;
        let (ours, theirs) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
        // The shim is a child that only this function's caller reaps, so its PID cannot be reused.
        let pid = self.spawner.spawn(id.short(), theirs.as_fd())?;
        Ok((ShimConnection::new(ours)?, kernel::pidfd_open(pid)?))
    }

    fn delete_run(&self, id: &ContainerId) {
        let directory = self.directory(id);
        // If the record is unreadable, the next `create` or `remove` removes the cgroup.
        if let Ok(Some(run)) = record::read::<RunRecord>(&directory, record::RUN)
            && let Ok(cgroup) = Cgroup::at(&run.cgroup)
        {
            let _ = cgroup.remove();
        }
        if let Err(error) = record::delete(&directory, record::RUN) {
            tracing::warn!(container = %id, %error, "cannot delete the record of a failed run");
        }
        let _ = fs::remove_dir_all(self.exec_directory(id));
    }
}
