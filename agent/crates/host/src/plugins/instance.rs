//! The container and the directories of one plugin.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::plugin::Plugin;
use wharfie_model::sha256::Sha256;
use wharfie_node::host::OpError;
use wharfie_runtime::log::{LogEnd, LogQuery, LogReader};
use wharfie_runtime::{Containers, ExitEvent, Phase, Purpose};
use wharfie_sys::{if_exists, tasks};
use wharfie_volume::plugin::managed::{self, ManagedPlugin};
use wharfie_volume::plugin::{self, PluginError};

use super::{DIRECTORY, bundle, delete};

const START_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of log lines in an error.
const LOG_LINES: u64 = 3;

pub(super) struct Instance {
    directory: PathBuf,
    exec_directory: PathBuf,
    container: ContainerId,
    containers: Arc<Containers>,
    exit_rx: mpsc::Receiver<ExitEvent>,
}

impl Instance {
    pub(super) async fn open(
        main: &Containers,
        data_root: &Path,
        exec_root: &Path,
        id: &str,
    ) -> Result<Self, OpError> {
        // The path of a socket has at most 107 bytes.
        let (directory, exec_directory) = (
            data_root.join(DIRECTORY).join(id),
            exec_root.join(format!("plugin-{id:.12}")),
        );
        for path in [&directory, &exec_directory.join("sockets")] {
            DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        }
        let (containers, exit_rx) = main
            .beside(&directory.join("containers"), &exec_directory, Purpose::Run)
            .await?;
        // The ID names a cgroup, and several nodes may share a kernel.
        let container = ContainerId::new(hex::encode(Sha256::digest(
            directory.as_os_str().as_encoded_bytes(),
        )));
        Ok(Self {
            directory,
            exec_directory,
            container,
            containers,
            exit_rx,
        })
    }

    pub(super) fn registration(&self, plugin: &Plugin) -> ManagedPlugin {
        ManagedPlugin {
            socket: plugin
                .is_enabled
                .then(|| self.sockets().join(&plugin.config.interface.socket)),
            inside: plugin.config.propagated_mount.as_str().into(),
            outside: self.propagated(),
        }
    }

    pub(super) fn layers(&self) -> PathBuf {
        self.directory.join("layers")
    }

    fn sockets(&self) -> PathBuf {
        self.exec_directory.join("sockets")
    }

    fn propagated(&self) -> PathBuf {
        self.directory.join("propagated-mount")
    }

    /// Returns whether this revision of the plugin is running.
    pub(super) async fn is_running(&self, plugin: &Plugin) -> Result<bool, OpError> {
        let running = self
            .containers
            .observe(&self.container)
            .await?
            .filter(|it| matches!(it.phase, Phase::Running { .. }));
        Ok(running
            .and_then(|it| it.task)
            .is_some_and(|it| it.as_str().starts_with(&plugin.revision)))
    }

    /// Returns when the plugin answers. A plugin that does not is stopped.
    pub(super) async fn start(
        &mut self,
        plugin: &Plugin,
        layers: Vec<PathBuf>,
    ) -> Result<(), OpError> {
        let (propagated, id) = (self.propagated(), &self.container);
        let bundle = bundle::build(
            &plugin.configured()?,
            id,
            layers,
            &self.sockets(),
            &propagated,
        )?;
        tasks::blocking(move || managed::propagate(&propagated)).await?;
        if_exists::found(fs::remove_file(
            self.sockets().join(&plugin.config.interface.socket),
        ))?;
        // The plugin's own changes could hide the files of a new version.
        if self
            .containers
            .image_uses()
            .is_ok_and(|all| all.iter().any(|it| it.layers != bundle.layers))
        {
            self.containers.remove(id).await?;
        }
        self.containers.prepare(id, bundle).await?;
        let run = TaskId::new(format!("{}{:08x}", plugin.revision, rand::random::<u32>()));
        self.containers.create(id, &run).await?;
        self.containers.start(id).await?;
        let registration = self.registration(plugin);
        let result = tokio::select! {
            result = self.watch() => result,
            result = wait_for_answer(&plugin.name, registration) => result.map_err(OpError::from),
        };
        if result.is_err() {
            self.stop().await?;
        }
        result
    }

    /// Fails when the plugin exits, with the end of its log.
    pub(super) async fn watch(&mut self) -> Result<(), OpError> {
        let mut text = self.exit_code().await?.map_or_else(
            || "its container is gone".to_owned(),
            |code| format!("it exited with code {code}"),
        );
        let query = LogQuery {
            tail: Some(LOG_LINES),
            ..LogQuery::default()
        };
        let mut log = LogReader::open(
            &self.containers.log_path(&self.container),
            query,
            LogEnd::new(),
        )
        .await?;
        while let Some(entries) = log.next().await? {
            text.extend(
                entries.map(|it| format!("; {:.300}", String::from_utf8_lossy(it.text).trim())),
            );
        }
        Err(io::Error::other(text).into())
    }

    /// Waits until the container has no process.
    async fn exit_code(&mut self) -> Result<Option<i32>, OpError> {
        loop {
            match self
                .containers
                .observe(&self.container)
                .await?
                .map(|it| it.phase)
            {
                Some(Phase::Ended(exit)) => return Ok(Some(exit.code)),
                Some(Phase::Prepared) | None => return Ok(None),
                Some(Phase::Created { .. } | Phase::Running { .. }) => {
                    drop(self.exit_rx.recv().await)
                }
            }
        }
    }

    pub(super) async fn stop(&mut self) -> Result<(), OpError> {
        if self.containers.observe(&self.container).await?.is_none() {
            return Ok(());
        }
        for signal in [Signal::SIGTERM, Signal::SIGKILL] {
            self.containers
                .signal(&self.container, signal as i32)
                .await?;
            if let Ok(result) = timeout(STOP_TIMEOUT, self.exit_code()).await {
                return result.map(drop);
            }
        }
        Err(io::Error::other("it was killed, but has not exited").into())
    }

    pub(super) async fn unmount(&self) -> Result<(), OpError> {
        let propagated = self.propagated();
        Ok(tasks::blocking(move || managed::unmount(&propagated)).await?)
    }

    pub(super) async fn remove(&mut self) -> Result<(), OpError> {
        self.stop().await?;
        self.unmount().await?;
        self.containers.remove(&self.container).await?;
        for path in [
            self.directory.join("containers"),
            self.layers(),
            self.exec_directory.clone(),
        ] {
            delete(path).await?;
        }
        // These fail if the plugin keeps its volumes there.
        let _ = fs::remove_dir(self.propagated());
        let _ = fs::remove_dir(&self.directory);
        Ok(())
    }
}

async fn wait_for_answer(name: &str, registration: ManagedPlugin) -> Result<(), PluginError> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match plugin::Plugin::activate_managed(name, registration.clone()).await {
            Err(PluginError::Unreachable { .. }) if Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await
            }
            result => return result.map(drop),
        }
    }
}
