//! The options of `container run` and `container create`, and their translation into a request.
//!
//! ```text
//! command line ─► [`ContainerOptions`] ──request──► `CreateBody` ─► POST /containers/create
//! ```
//!
//! | module | options for |
//! |---|---|
//! | [`process`] | the program: its command, environment, user and terminal |
//! | [`network`], [`files`] | networks and ports; volumes and mounts |
//! | [`limits`], [`devices`], [`health`] | CPU and memory; devices; health checks |
//! | [`isolation`] | capabilities and namespaces |
//! | [`text`] | notations that several options share |
//!
//! Nothing here talks to the node, and only [`ClientEnv`] reads from the local host.
//!
//! Source: docker/cli `cli/command/container/opts.go`.

mod devices;
mod files;
mod health;
mod isolation;
mod limits;
mod network;
mod process;
mod text;

use std::io;
use std::path::Path;

use wharfie_api_types::docker::config::{CommandLine, CreateBody, LogConfig, RestartPolicy};

use self::text::to_map;
use crate::args::NameAndCommand;

pub(super) use self::limits::LimitOptions;
pub(super) use self::text::variables;

/// Options for a new container.
#[derive(Debug, clap::Args)]
pub(super) struct ContainerOptions {
    #[command(flatten)]
    process: process::ProcessOptions,
    /// Automatically remove the container and its associated anonymous volumes when it exits
    #[arg(long)]
    rm: bool,
    /// Restart policy to apply when a container exits (no, always, unless-stopped, on-failure[:MAX-RETRIES])
    #[arg(long, value_name = "POLICY", default_value = "no", value_parser = parse_restart)]
    restart: RestartPolicy,
    /// Logging driver for the container
    #[arg(long, value_name = "DRIVER")]
    log_driver: Option<String>,
    /// Log driver options; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    log_opt: Vec<String>,
    #[command(flatten)]
    network: network::NetworkOptions,
    #[command(flatten)]
    files: files::FileOptions,
    #[command(flatten)]
    health: health::HealthOptions,
    #[command(flatten)]
    limits: LimitOptions,
    #[command(flatten)]
    devices: devices::DeviceOptions,
    #[command(flatten)]
    isolation: isolation::IsolationOptions,
    #[command(flatten)]
    target: NameAndCommand<0>,
}

/// The parts of the client's environment that options refer to.
pub(super) struct ClientEnv<'a> {
    /// Base directory for relative paths.
    pub(super) directory: &'a Path,
    pub(super) variable: &'a dyn Fn(&str) -> Option<String>,
    pub(super) read: &'a dyn Fn(&Path) -> io::Result<String>,
}

impl ContainerOptions {
    pub(super) fn image(&self) -> &str {
        &self.target.name
    }

    /// Returns whether the options explicitly select the streams to attach to.
    pub(super) fn names_streams(&self) -> bool {
        !self.process.attach.is_empty()
    }

    /// Translates the options into a request.
    ///
    /// # Errors
    ///
    /// Returns the message for the first option that is invalid, or conflicts with another one.
    pub(super) fn request(&self, env: &ClientEnv<'_>) -> Result<CreateBody, String> {
        let mut body = CreateBody::default();
        body.config.image.clone_from(&self.target.name);
        if !self.target.command.is_empty() {
            body.config.cmd = Some(CommandLine(self.target.command.clone()));
        }
        self.process.apply(&mut body, env)?;
        self.network.apply(&mut body)?;
        self.files.apply(&mut body, env);
        self.health.apply(&mut body)?;
        self.limits.apply(&mut body.host_config);
        self.devices.apply(&mut body.host_config);
        self.isolation.apply(&mut body, env)?;
        let host = &mut body.host_config;
        if self.rm && self.restart.name != "no" {
            return Err("conflicting options: cannot specify both --restart and --rm".to_owned());
        }
        host.auto_remove = self.rm;
        host.restart_policy = self.restart.clone();
        if self.log_driver.as_deref() == Some("none") && !self.log_opt.is_empty() {
            return Err("invalid logging opts for driver none".to_owned());
        }
        host.log_config = LogConfig {
            r#type: self.log_driver.clone().unwrap_or_default(),
            config: to_map(&self.log_opt),
        };
        Ok(body)
    }
}

/// Parses `always` or `on-failure:3`. The node validates the policy name.
pub(super) fn parse_restart(text: &str) -> Result<RestartPolicy, String> {
    let (name, maximum_retry_count) =
        wharfie_model::notation::restart::split(text).map_err(|error| error.to_string())?;
    Ok(RestartPolicy {
        name: name.to_owned(),
        maximum_retry_count,
    })
}

#[cfg(test)]
mod tests;
