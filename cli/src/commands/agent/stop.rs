//! `agent stop`: ends the daemon, as a service or not, and on request the containers as well.

use std::process::ExitCode;
use std::time::Duration;

use agent::daemon::{DaemonConfig, stop_containers};

use super::install;
use crate::commands::CommandResult;
use crate::error::CliError;
use crate::output;

/// Stop the daemon; containers keep running
#[derive(Debug, clap::Args)]
pub(crate) struct Stop {
    /// Stop all containers of this host as well; the next start of the daemon starts them again as their restart policies say
    #[arg(long)]
    pub(super) containers: bool,
    /// Seconds to wait before killing the containers
    #[arg(
        short,
        long,
        value_name = "SECONDS",
        default_value_t = 10,
        requires = "containers"
    )]
    timeout: u64,
}

impl Stop {
    pub(super) async fn run(&self, config: &DaemonConfig) -> CommandResult {
        for socket in &config.listen {
            install::stop_daemon(socket)?;
        }
        if !self.containers {
            output::line("The daemon is stopped. Containers keep running.");
            return Ok(ExitCode::SUCCESS);
        }
        let stopped = stop_containers(config, Duration::from_secs(self.timeout));
        let count = stopped.await.map_err(CliError::from)?;
        output::line(format!(
            "The daemon is stopped. Containers stopped: {count}. Images, volumes and the state stay in {}.",
            config.data_root.display()
        ));
        Ok(ExitCode::SUCCESS)
    }
}
