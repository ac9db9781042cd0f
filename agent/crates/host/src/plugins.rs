//! Runs the managed plugins of the node's assignment.
//!
//! ```text
//! plugins/ID/layers/DIGEST/     its files
//! plugins/ID/containers/        its container, with its log
//! plugins/ID/propagated-mount/  where it mounts volumes; files in it are never deleted
//! ```
//!
//! A plugin is not a task: it must outlive the containers that use it, even in a drain or a shutdown. Like
//! them, it keeps running while the agent is down.

mod bundle;
mod instance;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use wharfie_api_types::docker::plugin::PluginStatus;
use wharfie_distribution::puller::Puller;
use wharfie_image::{Credentials, ImageError, Images, Reference};
use wharfie_model::assignment::Assignment;
use wharfie_model::plugin::{Plugin, id_of};
use wharfie_node::host::OpError;
use wharfie_runtime::Containers;
use wharfie_sys::{if_exists, tasks, tree};
use wharfie_volume::Volumes;

use self::instance::Instance;
use crate::Drivers;

const DIRECTORY: &str = "plugins";
/// The delay after a failure doubles from the first value to the second.
const BACKOFF: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(30)];

/// `None` for a plugin that is to be removed.
type Wanted = Option<Arc<Plugin>>;

pub struct Plugins {
    data_root: PathBuf,
    exec_root: PathBuf,
    containers: Arc<Containers>,
    images: Arc<Images>,
    puller: Arc<Puller>,
    volumes: Arc<Volumes>,
    assignment_rx: watch::Receiver<Arc<Assignment>>,
    statuses: Mutex<BTreeMap<String, PluginStatus>>,
}

impl Plugins {
    pub fn new(
        drivers: &Drivers,
        data_root: &Path,
        exec_root: &Path,
        assignment_rx: watch::Receiver<Arc<Assignment>>,
    ) -> Arc<Self> {
        // A plugin without a status would count as removed.
        let untried = PluginStatus {
            revision: Some(String::new()),
            error: None,
        };
        let statuses = installed(data_root)
            .into_iter()
            .map(|id| (id, untried.clone()));
        Arc::new(Self {
            data_root: data_root.into(),
            exec_root: exec_root.into(),
            containers: drivers.containers.clone(),
            images: drivers.images.clone(),
            puller: drivers.puller.clone(),
            volumes: drivers.volumes.clone(),
            assignment_rx,
            statuses: Mutex::new(statuses.collect()),
        })
    }

    pub fn assigned(&self) -> Vec<Arc<Plugin>> {
        self.assignment_rx.borrow().plugins.clone()
    }

    /// Returns the result of the last attempt for each plugin, by ID.
    pub fn statuses(&self) -> BTreeMap<String, PluginStatus> {
        self.statuses.lock().clone()
    }

    /// Returns the last error of each enabled plugin that does not run, by name.
    pub fn failures(&self) -> BTreeMap<String, String> {
        let statuses = self.statuses();
        let enabled = self.assigned().into_iter().filter(|it| it.is_enabled);
        enabled
            .filter_map(|it| {
                Some((
                    it.name.clone(),
                    statuses.get(&id_of(&it.name))?.error.clone()?,
                ))
            })
            .collect()
    }

    /// Runs for the lifetime of the node. Each plugin has its own task, so a slow one delays no other.
    pub async fn run(self: Arc<Self>) {
        let (mut assignments, mut supervisors) = (self.assignment_rx.clone(), JoinSet::new());
        let (mut senders, mut found) = (
            BTreeMap::<String, watch::Sender<Wanted>>::new(),
            installed(&self.data_root),
        );
        // A node that has no assignment yet must not remove anything.
        let mut is_open = assignments.wait_for(|it| it.generation > 0).await.is_ok();
        while is_open {
            let assigned = self
                .assigned()
                .into_iter()
                .map(|it| (id_of(&it.name), Some(it)));
            let others = found
                .drain(..)
                .chain(senders.keys().cloned())
                .map(|id| (id, None));
            for (id, wanted) in BTreeMap::from_iter(others.chain(assigned)) {
                let sender = senders.entry(id.clone()).or_insert_with(|| {
                    let (wanted_tx, wanted_rx) = watch::channel(wanted.clone());
                    supervisors.spawn(self.clone().supervise(id, wanted_rx));
                    wanted_tx
                });
                sender.send_if_modified(|known| std::mem::replace(known, wanted) != *known);
            }
            is_open = assignments.changed().await.is_ok();
        }
    }

    async fn supervise(self: Arc<Self>, id: String, mut wanted_rx: watch::Receiver<Wanted>) {
        let (mut delay, mut instance) = (BACKOFF[0], None);
        while wanted_rx.has_changed().is_ok() {
            let (wanted, start) = (wanted_rx.borrow_and_update().clone(), Instant::now());
            let result = self
                .hold(&id, &mut instance, wanted.as_deref(), &mut wanted_rx)
                .await;
            if result.is_ok() || start.elapsed() > BACKOFF[1] {
                delay = BACKOFF[0];
            }
            if let Err(error) = result {
                tracing::warn!(%error, plugin = wanted.as_ref().map_or(&id, |it| &it.name), "a plugin has failed");
                self.report(&id, wanted.as_deref(), Some(error.to_string()));
                tokio::select! {
                    () = sleep(delay) => delay = BACKOFF[1].min(delay * 2),
                    _ = wanted_rx.changed() => {}
                }
            }
        }
    }

    /// Puts a plugin in the wanted state. Returns when another state is wanted, or when the plugin exits.
    async fn hold(
        &self,
        id: &str,
        opened: &mut Option<Instance>,
        wanted: Option<&Plugin>,
        wanted_rx: &mut watch::Receiver<Wanted>,
    ) -> Result<(), OpError> {
        let instance = match opened {
            Some(instance) => instance,
            None => opened.insert(
                Instance::open(&self.containers, &self.data_root, &self.exec_root, id).await?,
            ),
        };
        self.volumes
            .register_plugin(id, wanted.map(|it| instance.registration(it)).as_ref())?;
        match wanted {
            None => instance.remove().await?,
            Some(plugin) if instance.is_running(plugin).await? => {}
            Some(plugin) => {
                instance.stop().await?;
                let layers = self.pull(plugin, &instance.layers()).await?;
                if plugin.is_enabled {
                    instance.start(plugin, layers).await?;
                } else {
                    instance.unmount().await?;
                }
            }
        }
        self.report(id, wanted, None);
        tokio::select! {
            _ = wanted_rx.changed() => {}
            result = instance.watch(), if wanted.is_some_and(|it| it.is_enabled) => result?,
        }
        // Its directories are gone.
        opened.take_if(|_| wanted.is_none());
        Ok(())
    }

    /// Returns the plugin's layers, uppermost first. Other versions are deleted once this one is complete.
    async fn pull(&self, plugin: &Plugin, parent: &Path) -> Result<Vec<PathBuf>, OpError> {
        let (name, digest): (Reference, wharfie_image::Digest) =
            (plugin.reference.parse()?, plugin.digest.parse()?);
        self.puller.check_plugin(&name)?;
        let (complete, partial) = (parent.join(digest.short()), parent.join("partial"));
        if !complete.try_exists()? {
            let login = plugin
                .login
                .as_ref()
                .map_or(Ok(Credentials::Anonymous), |it| {
                    Credentials::from_header(it.reveal())
                });
            let remote = self
                .images
                .resolve_plugin(&name.with_digest(digest), login.map_err(ImageError::from)?)
                .await?;
            delete(partial.clone()).await?;
            self.images.unpack_plugin(&remote, &partial).await?;
            let target = complete.clone();
            tasks::spawn_blocking(move || {
                nix::unistd::syncfs(std::fs::File::open(&partial)?)?;
                std::fs::rename(&partial, &target)
            })
            .await??;
        }
        for other in if_exists::entries(parent)?
            .iter()
            .filter(|it| it.path() != complete)
        {
            delete(other.path()).await?;
        }
        Ok((0..if_exists::entries(&complete)?.len())
            .map(|it| complete.join(it.to_string()))
            .collect())
    }

    fn report(&self, id: &str, wanted: Option<&Plugin>, error: Option<String>) {
        let revision = wanted.map(|it| it.revision.clone());
        self.statuses
            .lock()
            .insert(id.to_owned(), PluginStatus { revision, error });
    }
}

/// Stops the plugins of a node whose agent is not running.
pub async fn stop_all(
    containers: &Containers,
    data_root: &Path,
    exec_root: &Path,
) -> Result<(), OpError> {
    for id in installed(data_root) {
        let mut instance = Instance::open(containers, data_root, exec_root, &id).await?;
        instance.stop().await?;
        instance.unmount().await?;
    }
    Ok(())
}

fn installed(data_root: &Path) -> Vec<String> {
    let entries = if_exists::entries_or_warn(data_root.join(DIRECTORY)).into_iter();
    entries
        .filter_map(|it| it.file_name().into_string().ok())
        .collect()
}

async fn delete(path: PathBuf) -> io::Result<()> {
    tasks::spawn_blocking(move || if_exists::found(tree::remove(&path)).map(drop)).await?
}
