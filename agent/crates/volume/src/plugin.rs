//! A client for Docker's volume plugins.
//!
//! Source: "Docker Plugin API" and "Docker volume plugins" in the Docker Engine manual.

mod discovery;
pub mod managed;
pub(super) mod mount;
mod protocol;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::StatusCode;
use tokio::time::{Instant, sleep};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::{go_json, http_client};

pub use self::discovery::names;
use self::managed::ManagedPlugin;
use self::protocol::{Request, Response};
use crate::Volumes;

const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";
/// For requests that need no storage.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// As in Docker. A plugin may have to attach a disk.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How long a request waits for a managed plugin, which starts at the same time as the containers.
const START_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    #[error("plugin \"{0}\" not found")]
    NotFound(String),
    #[error("plugin \"{0}\" found but disabled")]
    Disabled(String),
    /// The request may have taken effect.
    #[error("cannot reach plugin \"{plugin}\": {reason}")]
    Unreachable { plugin: String, reason: String },
    #[error("plugin \"{plugin}\": {reason}")]
    Refused {
        plugin: String,
        reason: String,
        status: StatusCode,
    },
}

pub struct Plugin {
    name: String,
    client: reqwest::Client,
    url: String,
    managed: Option<ManagedPlugin>,
}

impl Volumes {
    /// Finds a plugin, and checks that it is a volume driver. Managed plugins take precedence.
    pub async fn plugin(&self, name: &str) -> Result<Plugin, PluginError> {
        let deadline = Instant::now() + START_TIMEOUT;
        while let Some(managed) = self
            .managed_plugin(name)
            .map_err(|error| unreachable(name, &error))?
        {
            match Plugin::activate_managed(name, managed).await {
                Err(PluginError::Unreachable { .. }) if Instant::now() < deadline => {
                    sleep(POLL_INTERVAL).await
                }
                result => return result,
            }
        }
        let address = discovery::address(name).map_err(|error| unreachable(name, &error))?;
        Plugin::activate(
            name,
            &address.ok_or_else(|| PluginError::NotFound(name.to_owned()))?,
        )
        .await
    }
}

impl Plugin {
    /// Connects to a managed plugin, without waiting for it to start.
    pub async fn activate_managed(name: &str, managed: ManagedPlugin) -> Result<Self, PluginError> {
        let socket = managed
            .socket
            .as_ref()
            .ok_or_else(|| PluginError::Disabled(name.to_owned()))?;
        if !socket.exists() {
            return Err(unreachable(
                name,
                &io::Error::other(
                    "it has not opened its socket; its log is below `plugins` in the node's data root",
                ),
            ));
        }
        let plugin = Self::activate(name, &format!("unix://{}", socket.display())).await?;
        Ok(Self {
            managed: Some(managed),
            ..plugin
        })
    }

    async fn activate(name: &str, address: &str) -> Result<Self, PluginError> {
        let builder = http_client::builder().no_proxy();
        let (builder, url) = match address.trim().split_once("://") {
            Some(("unix", path)) => (builder.unix_socket(path), "http://plugin".to_owned()),
            Some(("tcp" | "http", host)) => {
                (builder, format!("http://{}", host.trim_end_matches('/')))
            }
            _ => {
                return Err(unreachable(
                    name,
                    &io::Error::other("its address must begin with unix://, tcp:// or http://"),
                ));
            }
        };
        let client = builder.build().map_err(|error| unreachable(name, &error))?;

        let plugin = Self {
            name: name.to_owned(),
            client,
            url,
            managed: None,
        };
        let answer = plugin
            .post("Plugin.Activate", &Request::default(), HANDSHAKE_TIMEOUT)
            .await?;
        if !answer.implements.iter().any(|it| it == "VolumeDriver") {
            return Err(plugin.refusal("it is not a volume driver".into(), StatusCode::OK));
        }
        Ok(plugin)
    }

    /// Returns whether all hosts see the same volumes.
    pub async fn is_global(&self) -> Result<bool, PluginError> {
        match self
            .post(
                "VolumeDriver.Capabilities",
                &Request::default(),
                HANDSHAKE_TIMEOUT,
            )
            .await
        {
            // The request is optional.
            Err(PluginError::Refused {
                status:
                    StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED | StatusCode::NOT_IMPLEMENTED,
                ..
            }) => Ok(false),
            answer => Ok(answer?.capabilities.scope.eq_ignore_ascii_case("global")),
        }
    }

    async fn call(&self, method: &str, request: Request<'_>) -> Result<Response, PluginError> {
        self.post(&format!("VolumeDriver.{method}"), &request, TIMEOUT)
            .await
    }

    /// The protocol does not tell a missing volume from other errors, so `false` is not certain.
    async fn has(&self, volume: &str) -> Result<bool, PluginError> {
        match self.call("Get", Request::of(volume)).await {
            Err(PluginError::Refused { .. }) => Ok(false),
            answer => Ok(answer?.volume.is_some()),
        }
    }

    /// Returns whether the plugin confirms that it has no such volume.
    async fn lacks(&self, volume: &str) -> bool {
        let answer = self.call("List", Request::default()).await;
        answer.is_ok_and(|it| it.volumes.iter().all(|it| it.name != volume))
    }

    /// Translates a mount point that the plugin has returned.
    fn host_path(&self, path: PathBuf) -> Result<PathBuf, PluginError> {
        let problem = format!("the host cannot see its mount point `{}`", path.display());
        let found = match &self.managed {
            Some(managed) => managed.host_path(&path),
            None => path.is_absolute().then_some(path),
        };
        found.ok_or_else(|| self.refusal(problem, StatusCode::OK))
    }

    async fn post(
        &self,
        path: &str,
        body: &Request<'_>,
        timeout: Duration,
    ) -> Result<Response, PluginError> {
        let failed = |error: reqwest::Error| unreachable(&self.name, &error.without_url());
        let request = self
            .client
            .post(format!("{}/{path}", self.url))
            .header("Accept", MEDIA_TYPE);
        let response = request
            .json(body)
            .timeout(timeout)
            .send()
            .await
            .map_err(failed)?;
        let (status, text) = (response.status(), response.text().await.map_err(failed)?);
        let json = if text.trim() == "null" { "{}" } else { &text };
        let reason = match go_json::from_slice::<Response>(json.as_bytes()) {
            Ok(answer) if !answer.err.is_empty() => answer.err,
            Ok(answer) if status.is_success() => return Ok(answer),
            _ => format!("{status}: {}", text.trim()),
        };
        Err(self.refusal(format!("{path}: {reason:.500}"), status))
    }

    fn refusal(&self, reason: String, status: StatusCode) -> PluginError {
        PluginError::Refused {
            plugin: self.name.clone(),
            reason,
            status,
        }
    }
}

fn unreachable(plugin: &str, error: &(dyn std::error::Error + 'static)) -> PluginError {
    PluginError::Unreachable {
        plugin: plugin.to_owned(),
        reason: ErrorChain(error).to_string(),
    }
}
