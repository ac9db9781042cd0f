//! `ingress`: shows the domains of services, with their certificates, and the local authority's root.

use std::process::ExitCode;

use clap::Subcommand;
use jiff::Timestamp;
use wharfie_api_types::x::ingress::{CertificateStatus, IngressStatus, RouteStatus};
use wharfie_model::quantity::plural;
use wharfie_output as output;
use wharfie_output::Table;

use super::CommandResult;
use super::resource::ListFormat;
use crate::error::CliError;
use crate::project::Context;

/// Show the domains of services
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the domains of all stacks, with their certificates
    Ls {
        /// Format the output
        #[arg(long, value_enum, default_value = "table")]
        format: ListFormat,
    },
    /// Print the root certificate that clients must trust for domains with `tls: internal`
    Ca,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        let IngressStatus {
            routes,
            problems,
            local_root,
        } = client.get("/x/ingress").await?;
        let format = match self.command {
            Command::Ls { format } => format,
            Command::Ca => return print_root(local_root),
        };
        for problem in problems {
            output::note(format!("warning: on this host, {problem}"));
        }
        for route in &routes {
            if let Some(problem) = &route.problem {
                let (host, path) = (&route.host, route.path.trim_end_matches('/'));
                output::note(format!("warning: {host}{path} refuses requests: {problem}"));
            }
        }
        if format == ListFormat::Json {
            for route in &routes {
                output::line(serde_json::to_string(route)?);
            }
            return Ok(ExitCode::SUCCESS);
        }
        output::result(table(&routes, Timestamp::now()));
        Ok(ExitCode::SUCCESS)
    }
}

fn print_root(root: Option<String>) -> CommandResult {
    let Some(root) = root else {
        return Err(
            CliError::new("the cluster has no local certificate authority yet")
                .hint("Deploy a domain with `tls: internal`, which creates it."),
        );
    };
    output::line(root.trim_end());
    Ok(ExitCode::SUCCESS)
}

fn table(routes: &[RouteStatus], now: Timestamp) -> String {
    let mut header = vec!["HOST", "SERVICE", "PORT", "SERVING", "CERTIFICATE"];
    let has_rules = routes.iter().any(|route| !route.rules.is_empty());
    header.extend(has_rules.then_some("RULES"));
    let mut table = Table::new(10, &header);
    for route in routes {
        let path = Some(route.path.as_str()).filter(|path| *path != "/");
        let mut row = vec![
            format!("{}{}", route.host, path.unwrap_or_default()),
            route.service.clone(),
            route.port.map_or_else(String::new, |port| port.to_string()),
            match route.paused {
                0 => route.serving.to_string(),
                paused => format!("{} (+{paused} paused)", route.serving),
            },
            if route.rules.iter().any(|name| name == "passthrough") {
                "from the containers".to_owned()
            } else {
                certificate(&route.certificate, now)
            },
        ];
        row.extend(has_rules.then(|| route.rules.join(", ")));
        table.row(row);
    }
    table.render()
}

fn certificate(status: &CertificateStatus, now: Timestamp) -> String {
    let seconds_until = |at: wharfie_model::time::Timestamp| {
        let at = i64::try_from(at.as_nanos() / 1_000_000_000).unwrap_or(i64::MAX);
        at.saturating_sub(now.as_second()).max(0)
    };
    match status {
        CertificateStatus::Off => "none (plain HTTP)".to_owned(),
        CertificateStatus::Given { not_after } => {
            format!(
                "from the stack's secrets, valid for {}",
                plural(seconds_until(*not_after) / 86_400, "day")
            )
        }
        CertificateStatus::Superseded { by } => format!("from the secrets of {by}"),
        CertificateStatus::Unusable(reason) => format!("unusable: {reason}"),
        CertificateStatus::Pending => "ordered".to_owned(),
        CertificateStatus::Valid { not_after } => {
            format!(
                "valid for {}",
                plural(seconds_until(*not_after) / 86_400, "day")
            )
        }
        CertificateStatus::Local { not_after } => {
            format!(
                "from the local authority, valid for {}",
                plural(seconds_until(*not_after) / 86_400, "day")
            )
        }
        CertificateStatus::Failed { reason, retry_at } => {
            let minutes = seconds_until(*retry_at).div_euclid(60) + 1;
            format!("{reason}; next attempt in {minutes} min")
        }
    }
}
