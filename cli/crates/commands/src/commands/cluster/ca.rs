//! `cluster ca`: prints the root certificate, or rotates the root CA.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use hyper::Method;
use wharfie_api_types::x::cluster::{CaView, RotateRequest};
use wharfie_client::Client;
use wharfie_model::quantity::plural;
use wharfie_output as output;

use super::update::whole_hours;
use crate::commands::CommandResult;
use crate::error::CliError;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long to wait for a manager: the responding manager may fail, and another needs time to
/// become the leader.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of remaining nodes that a progress line lists by name.
const MAX_NAMED_NODES: usize = 5;

/// Display and rotate the root CA
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Rotate the root CA; a new one is generated if no certificate and key are provided
    #[arg(long)]
    rotate: bool,
    /// Path to the PEM-formatted root CA certificate to use
    #[arg(long, value_name = "FILE", requires_all = ["rotate", "ca_key"])]
    ca_cert: Option<PathBuf>,
    /// Path to the PEM-formatted root CA key to use
    #[arg(long, value_name = "FILE", requires = "ca_cert")]
    ca_key: Option<PathBuf>,
    /// Validity period for node certificates, in whole hours, e.g. `2160h`
    #[arg(long, value_name = "DURATION", requires = "rotate", value_parser = whole_hours)]
    cert_expiry: Option<u64>,
    #[arg(long, hide = true, value_name = "SPEC")]
    external_ca: Option<String>,
    /// Exit immediately instead of waiting for the root rotation to converge
    #[arg(short, long, requires = "rotate")]
    detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
}

impl Args {
    pub(super) async fn run(self, client: &Client) -> CommandResult {
        if self.external_ca.is_some() {
            return Err(CliError::new(
                "--external-ca is not supported: managers sign certificates themselves",
            )
            .hint("Provide your own root CA with --ca-cert and --ca-key."));
        }
        let mut view: CaView = if self.rotate {
            let request = RotateRequest {
                certificate: self.ca_cert.as_deref().map(read).transpose()?,
                private_key: self.ca_key.as_deref().map(read).transpose()?,
                certificate_hours: self.cert_expiry,
            };
            client
                .send_json(Method::POST, "/x/cluster/ca", &request)
                .await?
        } else {
            client.get("/x/cluster/ca").await?
        };
        if self.rotate && !self.quiet {
            output::note(
                "Create a new backup afterward: workers do not trust a manager that is restored from an earlier backup.",
            );
        }
        if self.detach {
            return Ok(ExitCode::SUCCESS);
        }
        if self.rotate {
            view = wait_for_rotation(client, view, self.quiet).await?;
            for node in &view.skipped {
                output::note(format!(
                    "warning: worker {node} is down: its old key stays valid until it returns, or until `wharfie node rm {node}`"
                ));
            }
        }
        if view.rotating && !self.quiet {
            output::note(format!(
                "warning: a rotation is in progress, and the old CA is still trusted: waiting for {}",
                view.pending.join(", ")
            ));
        }
        output::result(&view.certificate);
        Ok(ExitCode::SUCCESS)
    }
}

/// Waits until every node, except for workers that are down, has a certificate issued by the new
/// CA.
async fn wait_for_rotation(
    client: &Client,
    mut view: CaView,
    quiet: bool,
) -> Result<CaView, CliError> {
    let digest = view.digest.clone();
    if !quiet {
        output::note(format!("desired root digest: {digest}"));
    }
    let mut last_progress = None;
    let mut last_response = Instant::now();
    loop {
        if view.digest != digest {
            return Err(
                CliError::new("another CA rotation was started in the meantime")
                    .hint("Print the root certificate with `wharfie cluster ca`."),
            );
        }
        let progress = (view.renewed, view.nodes);
        if !quiet && last_progress != Some(progress) {
            output::note(progress_line(&view));
            last_progress = Some(progress);
        }
        if !view.rotating {
            return Ok(view);
        }
        if let Some(manager) = view.blocked_by.first() {
            return Err(CliError::new(format!(
                "manager {manager} went down during the rotation: the old CA is still trusted"
            ))
            .hint(format!(
                "To let the rotation finish, start that manager or run `wharfie node demote {manager}`."
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        match client.get("/x/cluster/ca").await {
            Ok(next) => {
                last_response = Instant::now();
                view = next;
            }
            Err(_) if last_response.elapsed() < MANAGER_TIMEOUT => {}
            Err(error) => {
                return Err(CliError::from(error)
                    .hint("The rotation continues in the background. Run `wharfie cluster ca` on a manager to print the root certificate."));
            }
        }
    }
}

fn progress_line(view: &CaView) -> String {
    let (renewed, nodes) = (view.renewed, plural(view.nodes, "node"));
    let line = format!("rotated certificates: {renewed} of {nodes}");
    if (1..=MAX_NAMED_NODES).contains(&view.pending.len()) {
        format!("{line}, waiting for {}", view.pending.join(", "))
    } else {
        line
    }
}

fn read(path: &Path) -> Result<String, CliError> {
    std::fs::read_to_string(path)
        .map_err(|error| CliError::new(format!("cannot read {}: {error}", path.display())))
}
