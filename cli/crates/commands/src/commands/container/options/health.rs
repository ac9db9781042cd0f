//! Options for the container's health check.

use std::time::Duration;

use wharfie_api_types::docker::config::{CreateBody, HealthConfig};
use wharfie_syntax::value::parse_duration;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Health check")]
pub(super) struct HealthOptions {
    /// Command to run to check health
    #[arg(long, value_name = "COMMAND")]
    health_cmd: Option<String>,
    /// Time between running the check (ms|s|m|h)
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    health_interval: Option<Duration>,
    /// Maximum time to allow one check to run (ms|s|m|h)
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    health_timeout: Option<Duration>,
    /// Consecutive failures needed to report unhealthy
    #[arg(long, value_name = "NUM")]
    health_retries: Option<u32>,
    /// Start period for the container to initialize before starting health-retries countdown (ms|s|m|h)
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    health_start_period: Option<Duration>,
    /// Time between running the check during the start period (ms|s|m|h)
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    health_start_interval: Option<Duration>,
    /// Disable any container-specified HEALTHCHECK
    #[arg(long)]
    no_healthcheck: bool,
}

impl HealthOptions {
    pub(super) fn apply(&self, body: &mut CreateBody) -> Result<(), String> {
        let nanos = |duration: Option<Duration>| {
            let duration = duration.unwrap_or_default();
            u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
        };
        let command = self.health_cmd.iter().filter(|command| !command.is_empty());
        let test = command.flat_map(|command| ["CMD-SHELL".to_owned(), command.clone()]);
        let check = HealthConfig {
            test: test.collect(),
            interval: nanos(self.health_interval),
            timeout: nanos(self.health_timeout),
            start_period: nanos(self.health_start_period),
            start_interval: nanos(self.health_start_interval),
            retries: self.health_retries.unwrap_or_default(),
        };
        let is_set = check != HealthConfig::default();
        if self.no_healthcheck && is_set {
            return Err("--no-healthcheck conflicts with --health-* options".to_owned());
        }
        if self.no_healthcheck {
            body.config.healthcheck = Some(HealthConfig {
                test: vec!["NONE".to_owned()],
                ..HealthConfig::default()
            });
        } else if is_set {
            body.config.healthcheck = Some(check);
        }
        Ok(())
    }
}
