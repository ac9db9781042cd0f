//! Keeps a second server off the files of a running database.
//!
//! The leader refuses what the definitions show. Only the node knows an image's own command, and which paths lead to
//! the same directory, so it applies the rule again before it lets a container's program run.
//!
//! A claim is also written to the container's directory. A restarted node reads the claims before it starts anything.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tracing::warn;
use wharfie_model::database;
use wharfie_model::id::ContainerId;
use wharfie_node::host::{OpError, Run};
use wharfie_runtime::oci::Mount;
use wharfie_runtime::spec::ImageDefaults;
use wharfie_sys::durable::{self, Durability};
use wharfie_sys::proc::mount_table::{self, Location};
use wharfie_sys::{if_exists, tasks};

use super::{LinuxHost, has_namespaces};

/// A directory on shared storage may never answer.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(10);
const CLAIM_FILE: &str = "database.json";

/// The database servers that run on this node.
#[derive(Default)]
pub(super) struct Servers(Mutex<BTreeMap<ContainerId, Server>>);

#[derive(Clone, Serialize, Deserialize)]
struct Server {
    name: String,
    pid: u32,
    files: Location,
}

impl Servers {
    pub(super) fn release(&self, id: &ContainerId) {
        self.0.lock().remove(id);
    }

    /// Records the server, unless another one has its files. Returns that other server.
    fn claim(&self, id: &ContainerId, server: &Server) -> Option<Server> {
        let mut servers = self.0.lock();
        servers.remove(id);
        let has_files = |other: &&Server| other.files == server.files && has_namespaces(other.pid);
        let holder = servers.values().find(has_files).cloned();
        if holder.is_none() {
            servers.insert(id.clone(), server.clone());
        }
        holder
    }
}

impl LinuxHost {
    /// Reserves a database's files for a container, if it is a server.
    pub(super) async fn claim_database(
        &self,
        run: &Run,
        image: &ImageDefaults,
        pid: u32,
    ) -> Result<(), OpError> {
        let (task, id) = (&run.task, &run.task.container);
        let directories = database::served(
            &task.spec,
            &image.entrypoint,
            &image.cmd,
            &image.env,
            &image.working_dir,
        );
        if directories.is_empty() {
            return Ok(());
        }
        let mounts = self.drivers.containers.spec(id)?.mounts;
        let mut mounted = (directories.iter()).filter_map(|it| Some((it, innermost(&mounts, it)?)));
        let Some((directory, mount)) = mounted.next() else {
            return Ok(());
        };
        let is_writable_bind = mount.kind.as_deref() == Some("bind")
            && !mount.options.iter().any(|option| option == "ro");
        let Some(source) = mount.source.clone().filter(|_| is_writable_bind) else {
            return Ok(());
        };
        let depth = mount.destination.components().count();
        let below = directory.components().skip(depth);
        let directory = directory.display();
        let path = below.fold(source, |path, part| path.join(part));
        let locating = tasks::blocking(move || mount_table::locate(&path));
        let located = (timeout(LOCATE_TIMEOUT, locating).await)
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));

        let files = located.map_err(|error| {
            OpError::of_action(&format!("find the files behind {directory}"), error)
        })?;
        let name = task.name.clone();
        let server = Server { name, pid, files };
        if let Some(Server { name: other, .. }) = self.databases.claim(id, &server) {
            return Err(OpError::new(format!(
                "{other} and {} would both write to the database in {directory}, which corrupts it: stop {other}, or give each its own volume",
                task.name
            )));
        }
        // A full disk must not keep a database from starting.
        if let Err(error) = self.write_claim(id, &server).await {
            warn!(container = %id, %error, "cannot record which files a database server uses");
        }
        Ok(())
    }

    /// Restores the claim of a container that an earlier process of this node has started.
    pub(super) async fn restore_database_claim(&self, id: &ContainerId, pid: u32) {
        match self.read_claim(id).await {
            Ok(Some(server)) if server.pid == pid => drop(self.databases.claim(id, &server)),
            // The container is no server, or only an earlier run of it was.
            Ok(_) => {}
            Err(error) => {
                warn!(container = %id, %error, "cannot read which files a database server uses");
            }
        }
    }

    async fn write_claim(&self, id: &ContainerId, server: &Server) -> io::Result<()> {
        let path = self.drivers.containers.directory(id).join(CLAIM_FILE);
        let text = serde_json::to_vec(server)?;
        // The claim ends with the boot, so it needs no fsync.
        let write =
            move || durable::replace_with(&path, Durability::Atomic, |file| file.write_all(&text));
        tasks::blocking(write).await
    }

    async fn read_claim(&self, id: &ContainerId) -> io::Result<Option<Server>> {
        let path = self.drivers.containers.directory(id).join(CLAIM_FILE);
        let text = if_exists::found(tokio::fs::read(path).await)?;
        Ok(text.map(|text| serde_json::from_slice(&text)).transpose()?)
    }
}

fn innermost<'a>(mounts: &'a [Mount], directory: &Path) -> Option<&'a Mount> {
    (mounts.iter())
        .filter(|it| directory.starts_with(&it.destination))
        .max_by_key(|it| it.destination.components().count())
}
