//! `port`: prints the host address of a published port.

use std::process::ExitCode;

use clap::ValueEnum;
use wharfie_output as output;

use super::CommandResult;
use crate::docker;
use crate::error::CliError;
use crate::project::Context;

/// Print the public port for a port binding
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Protocol of the port
    #[arg(long, value_enum, default_value = "tcp")]
    protocol: PortProtocol,
    /// Index of the container if the service has multiple replicas
    #[arg(long, value_name = "NUM")]
    index: Option<u32>,
    service: String,
    /// Port of the container
    private_port: u16,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum PortProtocol {
    Tcp,
    Udp,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_name()?;
        let container = docker::running_container(
            &context.client().await?,
            &project,
            &self.service,
            self.index,
        )
        .await?;
        let protocol = match self.protocol {
            PortProtocol::Tcp => "tcp",
            PortProtocol::Udp => "udp",
        };
        let published = container.ports.iter().find(|port| {
            port.private_port == self.private_port
                && port.public_port > 0
                && port.protocol == protocol
        });
        match published {
            Some(port) if port.ip.contains(':') => {
                output::line(format!("[{}]:{}", port.ip, port.public_port))
            }
            Some(port) => output::line(format!("{}:{}", port.ip, port.public_port)),
            None => {
                let (port, name) = (self.private_port, container.name());
                return Err(CliError::new(format!(
                    "no port {port}/{protocol} for container {name}"
                )));
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}
