//! Keeps a second server off the files of a running database.
//!
//! The leader refuses what the definitions show. Only the node knows an image's own command, and which paths lead to
//! the same directory, so it applies the rule again before it lets a container's program run.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::timeout;
use wharfie_model::database;
use wharfie_model::id::ContainerId;
use wharfie_node::host::{OpError, Run};
use wharfie_runtime::oci::Mount;
use wharfie_runtime::spec::ImageDefaults;
use wharfie_sys::proc::mount_table::{self, Location};
use wharfie_sys::tasks;

use super::{LinuxHost, has_namespaces};

/// A directory on shared storage may never answer.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(10);

/// The database servers that run on this node.
#[derive(Default)]
pub(super) struct Servers(Mutex<BTreeMap<ContainerId, Server>>);

struct Server {
    name: String,
    pid: u32,
    files: Location,
}

impl Servers {
    pub(super) fn release(&self, id: &ContainerId) {
        self.0.lock().remove(id);
    }

    /// Returns the name of the server that already has the files.
    fn claim(&self, id: &ContainerId, server: Server) -> Result<(), String> {
        let mut servers = self.0.lock();
        servers.remove(id);
        let has_files = |it: &&Server| it.files == server.files && has_namespaces(it.pid);
        if let Some(other) = servers.values().find(has_files) {
            return Err(other.name.clone());
        }
        servers.insert(id.clone(), server);
        Ok(())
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
        let directories = database::served(&task.spec, &image.entrypoint, &image.cmd, &image.env);
        if directories.is_empty() {
            return Ok(());
        }
        let mounts = self.drivers.containers.spec(id)?.mounts;
        let mut mounted =
            (directories.iter()).filter_map(|it| Some((it, innermost(&mounts, Path::new(it))?)));
        let Some((directory, mount)) = mounted.next() else {
            return Ok(());
        };
        let is_writable_bind = mount.kind.as_deref() == Some("bind")
            && !mount.options.iter().any(|option| option == "ro");
        let Some(source) = mount.source.clone().filter(|_| is_writable_bind) else {
            return Ok(());
        };
        let depth = mount.destination.components().count();
        let below = Path::new(directory).components().skip(depth);
        let path = below.fold(source, |path, part| path.join(part));
        let locating = tasks::blocking(move || mount_table::locate(&path));
        let located = (timeout(LOCATE_TIMEOUT, locating).await)
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let refusal = |reason| OpError {
            reason,
            exit_code: Some(125),
        };
        let files = located.map_err(|error| {
            refusal(format!("cannot find the files behind {directory}: {error}"))
        })?;
        let name = task.name.clone();
        (self.databases.claim(id, Server { name, pid, files })).map_err(|other| {
            refusal(format!(
                "{other} and {} would both write to the database in {directory}, which corrupts it: stop {other}, or give each its own volume",
                task.name
            ))
        })
    }
}

fn innermost<'a>(mounts: &'a [Mount], directory: &Path) -> Option<&'a Mount> {
    (mounts.iter())
        .filter(|it| directory.starts_with(&it.destination))
        .max_by_key(|it| it.destination.components().count())
}
