//! `container port`: prints the published ports of a container.

use std::process::ExitCode;

use wharfie_api_types::docker::config::PortBinding;
use wharfie_api_types::docker::inspect::ContainerInspect;
use wharfie_client::escape;
use wharfie_output as output;

use crate::error::{CliError, CommandResult};
use crate::project::Context;

/// List port mappings or a specific mapping for the container
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    container: String,
    /// Port of the container [default: all]
    #[arg(value_name = "PORT[/PROTOCOL]")]
    private_port: Option<String>,
}

fn address(PortBinding { host_ip, host_port }: &PortBinding) -> String {
    if host_ip.contains(':') {
        format!("[{host_ip}]:{host_port}")
    } else {
        format!("{host_ip}:{host_port}")
    }
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let path = format!("/containers/{}/json", escape(&self.container));
        let inspected: ContainerInspect = context.client().await?.get(&path).await?;
        let ports = inspected.network_settings.ports;
        let bindings = |port: &str| ports.get(port).and_then(Option::as_ref);
        match &self.private_port {
            None => {
                let mut ports: Vec<&String> = ports.keys().collect();
                ports.sort_by_key(|port| port_number(port));
                for port in ports {
                    for binding in bindings(port).into_iter().flatten() {
                        output::line(format!("{port} -> {}", address(binding)));
                    }
                }
            }
            Some(port) => {
                let key = if port.contains('/') {
                    port.clone()
                } else {
                    format!("{port}/tcp")
                };
                let published = bindings(&key).filter(|bindings| !bindings.is_empty());
                let published = published.ok_or_else(|| {
                    let container = &self.container;
                    CliError::new(format!("no public port '{port}' published for {container}"))
                })?;
                for binding in published {
                    output::line(address(binding));
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Parses the port number from a string such as `80/tcp`.
fn port_number(port: &str) -> Option<u16> {
    port.split('/').next()?.parse().ok()
}
