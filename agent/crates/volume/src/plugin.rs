//! A client for Docker's volume plugins.
//!
//! Source: "Docker Plugin API" and "Docker volume plugins" in the Docker Engine manual.

pub(super) mod mount;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::{http_client, if_exists};

const SOCKETS: &str = "/run/docker/plugins";
const SPECS: [&str; 2] = ["/etc/docker/plugins", "/usr/lib/docker/plugins"];
const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";
/// For requests that need no storage.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// As in Docker. A plugin may have to attach a disk.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    #[error("plugin \"{0}\" not found")]
    NotFound(String),
    /// The request may have taken effect.
    #[error("cannot reach plugin \"{plugin}\": {reason}")]
    Unreachable { plugin: String, reason: String },
    #[error("plugin \"{plugin}\": {reason}")]
    Refused { plugin: String, reason: String },
}

pub struct Plugin {
    name: String,
    client: reqwest::Client,
    url: String,
}

impl Plugin {
    /// Finds a plugin, and checks that it is a volume driver.
    pub async fn activate(name: &str) -> Result<Self, PluginError> {
        let address = address(name).map_err(|error| unreachable(name, &error))?;
        let address = address.ok_or_else(|| PluginError::NotFound(name.to_owned()))?;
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
        };
        let answer = plugin
            .post("Plugin.Activate", json!({}), HANDSHAKE_TIMEOUT)
            .await?;
        if !answer["Implements"]
            .as_array()
            .is_some_and(|all| all.contains(&"VolumeDriver".into()))
        {
            return Err(plugin.refusal("it is not a volume driver".into()));
        }
        Ok(plugin)
    }

    /// Returns whether all hosts see the same volumes.
    pub async fn is_global(&self) -> Result<bool, PluginError> {
        match self
            .post("VolumeDriver.Capabilities", json!({}), HANDSHAKE_TIMEOUT)
            .await
        {
            // The request is optional.
            Err(PluginError::Refused { .. }) => Ok(false),
            answer => Ok(answer?["Capabilities"]["Scope"]
                .as_str()
                .is_some_and(|it| it.eq_ignore_ascii_case("global"))),
        }
    }

    async fn call(&self, method: &str, body: Value) -> Result<Value, PluginError> {
        self.post(&format!("VolumeDriver.{method}"), body, TIMEOUT)
            .await
    }

    /// The protocol does not tell a missing volume from other errors.
    async fn has(&self, volume: &str) -> Result<bool, PluginError> {
        match self.call("Get", json!({"Name": volume})).await {
            Err(PluginError::Refused { .. }) => Ok(false),
            answer => Ok(answer?["Volume"].is_object()),
        }
    }

    async fn post(&self, path: &str, body: Value, timeout: Duration) -> Result<Value, PluginError> {
        let failed = |error: reqwest::Error| unreachable(&self.name, &error.without_url());
        let request = self
            .client
            .post(format!("{}/{path}", self.url))
            .header("Accept", MEDIA_TYPE);
        let response = request
            .json(&body)
            .timeout(timeout)
            .send()
            .await
            .map_err(failed)?;
        let (status, text) = (response.status(), response.text().await.map_err(failed)?);
        let reason = match serde_json::from_str::<Value>(&text) {
            Ok(ref answer)
                if let Some(error) = answer["Err"].as_str().filter(|it| !it.is_empty()) =>
            {
                error.to_owned()
            }
            Ok(answer) if status.is_success() => return Ok(answer),
            _ => format!("{status}: {}", text.trim()),
        };
        Err(self.refusal(format!("{path}: {reason:.500}")))
    }

    fn refusal(&self, reason: String) -> PluginError {
        PluginError::Refused {
            plugin: self.name.clone(),
            reason,
        }
    }
}

/// Returns the plugins on this host, without contacting them.
pub fn names() -> BTreeSet<String> {
    // Only root may read the sockets' directory.
    let directories = SPECS
        .into_iter()
        .chain([SOCKETS])
        .flat_map(std::fs::read_dir);
    let names = directories
        .flatten()
        .flatten()
        .filter_map(|it| Some(it.path().file_stem()?.to_str()?.to_owned()));
    names
        .filter(|name| matches!(address(name), Ok(Some(_))))
        .collect()
}

fn address(name: &str) -> io::Result<Option<String>> {
    if name.contains(['/', '\0']) || name.starts_with('.') {
        return Ok(None);
    }
    let files = |directory: &str, kind: &str| {
        [
            format!("{directory}/{name}.{kind}"),
            format!("{directory}/{name}/{name}.{kind}"),
        ]
    };
    if let Some(socket) = files(SOCKETS, "sock")
        .iter()
        .find(|it| Path::new(it).exists())
    {
        return Ok(Some(format!("unix://{socket}")));
    }
    for file in SPECS
        .into_iter()
        .flat_map(|it| [files(it, "spec"), files(it, "json")])
        .flatten()
    {
        let Some(text) = if_exists::found(std::fs::read_to_string(&file))? else {
            continue;
        };
        if Path::new(&file).extension() == Some("spec".as_ref()) {
            return Ok(Some(text));
        }
        let spec: Value = serde_json::from_str(&text)?;
        return match spec["Addr"].as_str() {
            Some(address) if spec["TLSConfig"].is_null() => Ok(Some(address.to_owned())),
            _ => Err(io::Error::other(format!(
                "{file} must have `Addr`, and `TLSConfig` is not supported"
            ))),
        };
    }
    Ok(None)
}

fn unreachable(plugin: &str, error: &(dyn std::error::Error + 'static)) -> PluginError {
    PluginError::Unreachable {
        plugin: plugin.to_owned(),
        reason: ErrorChain(error).to_string(),
    }
}
