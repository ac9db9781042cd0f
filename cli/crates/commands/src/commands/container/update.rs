//! `container update`: changes the limits and the restart policy of containers.

use hyper::Method;
use serde_json::Value;
use wharfie_api_types::docker::config::{CreateBody, RestartPolicy};

use super::lifecycle::{Outcome, for_each, path};
use super::options::{LimitOptions, parse_restart};
use crate::error::{CliError, CommandResult};
use crate::project::Context;

/// Update configuration of one or more containers
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Restart policy to apply when a container exits (no, always, unless-stopped, on-failure[:MAX-RETRIES])
    #[arg(long, value_name = "POLICY", value_parser = parse_restart)]
    restart: Option<RestartPolicy>,
    #[command(flatten)]
    limits: LimitOptions,
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let mut body = CreateBody::default();
        self.limits.apply(&mut body.host_config);
        body.host_config.restart_policy = self.restart.unwrap_or_default();
        let changes = body
            .chosen_fields()
            .and_then(|mut fields| fields.get_mut("HostConfig").map(Value::take));
        let changes = changes.ok_or_else(|| {
            CliError::new("you must provide one or more flags when using this command")
        })?;
        let client = context.client().await?;
        let update = async |container: &str| {
            let path = path(container, "/update");
            client.send(Method::POST, &path, &changes).await?;
            Ok(Outcome::Changed)
        };
        for_each(&self.containers, update).await
    }
}
