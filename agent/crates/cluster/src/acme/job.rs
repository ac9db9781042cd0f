//! Carries out the job of one domain, and records the result.

use std::sync::Arc;
use std::time::Duration;

use scheduler::control_plane::CommandError;
use scheduler::control_plane::command::Command;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use wharfie_model::cluster::Secret;
use wharfie_model::http_route::{AcmeFailure, HostCertificate, Issuance};
use wharfie_sys::certificate::validity;
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;

use super::client::Client;
use super::due::{self, Job};
use super::error::AcmeError;
use super::{local_authority, order};

const ORDER_TIMEOUT: Duration = Duration::from_secs(3 * 60);
/// The pause after the state could not be read or changed, since the job is then still due.
const UNRECORDED_PAUSE: Duration = Duration::from_secs(10);

/// Runs the job that was chosen for the row `seen`. Returns false if that row was out of date.
pub(super) async fn run(
    client: &Client,
    host: &str,
    seen: Option<Arc<HostCertificate>>,
    job: Job,
) -> bool {
    match try_run(client, host, seen, job).await {
        Ok(has_run) => has_run,
        Err(error) => {
            warn!(host, %error, "cannot record the certificate of a domain");
            sleep(UNRECORDED_PAUSE).await;
            true
        }
    }
}

async fn try_run(
    client: &Client,
    host: &str,
    seen: Option<Arc<HostCertificate>>,
    job: Job,
) -> Result<bool, CommandError> {
    // A new leader may not have applied its whole log yet.
    client.manager.read_index().await?;
    if !client.is_leader() || client.manager.state().certificates.get(host) != seen.as_ref() {
        return Ok(false);
    }
    match job {
        Job::Obtain(issuance) => {
            obtain(client, host, issuance).await?;
            clean_up(client, host).await?;
        }
        Job::CleanUp => clean_up(client, host).await?,
        Job::Remove => {
            let host = host.to_owned();
            let command = Command::RemoveCertificate { host };
            client.manager.command(command).await?;
        }
    }
    Ok(true)
}

async fn obtain(client: &Client, host: &str, issuance: Issuance) -> Result<(), CommandError> {
    let known = client.row(host).await?;
    let error = match issue(client, &known, issuance).await {
        Ok(issued) => {
            info!(host, "obtained a certificate");
            let replace = |row: &mut HostCertificate| {
                let dns_records = std::mem::take(&mut row.dns_records);
                *row = HostCertificate {
                    dns_records,
                    ..issued
                };
            };
            return client.update(host, replace).await;
        }
        // The new leader has started over.
        Err(_) if !client.is_leader() => return Ok(()),
        Err(error) => error,
    };
    // The text may come from a command or a server, and terminals print it.
    let reason = ErrorChain(&error)
        .to_string()
        .replace(char::is_control, " ");
    let last = known.failure.filter(|last| last.issuance == issuance);
    let attempts = last.map_or(0, |last| last.attempts).saturating_add(1);
    let pause = due::pause(attempts);
    warn!(
        host,
        "cannot obtain a certificate: {reason}; retrying in {pause:?}"
    );
    let failure = AcmeFailure {
        reason,
        attempts,
        retry_at: wall_time().plus(pause),
        issuance,
    };
    let record = |row: &mut HostCertificate| {
        row.challenge = None;
        row.failure = Some(failure);
    };
    client.update(host, record).await
}

async fn issue(
    client: &Client,
    known: &HostCertificate,
    issuance: Issuance,
) -> Result<HostCertificate, AcmeError> {
    let ordered = |limit: Duration| async move {
        let order = timeout(limit, order::order(client, known, issuance));
        order.await.unwrap_or(Err(AcmeError::Timeout))
    };
    let (chain, key) = match issuance {
        Issuance::Local => local_authority::issue(&client.manager, &known.host).await?,
        Issuance::Acme => ordered(ORDER_TIMEOUT).await?,
        Issuance::AcmeDns => {
            let dns = client.dns.as_ref().ok_or(AcmeError::NoDnsProvider)?;
            ordered(ORDER_TIMEOUT + dns.time_limit()).await?
        }
    };
    let (not_before, not_after) = validity(&chain).ok_or(AcmeError::BadCertificate)?;
    Ok(HostCertificate {
        host: known.host.clone(),
        chain,
        key: Secret::new(key),
        not_before,
        not_after,
        is_local: issuance == Issuance::Local,
        ..HostCertificate::default()
    })
}

/// Removes the DNS records of a domain's orders, including earlier leaders' orders. A record that
/// cannot be removed stays in the state for a later attempt.
async fn clean_up(client: &Client, host: &str) -> Result<(), CommandError> {
    // A new leader may be using the records, and will remove them.
    let Some(dns) = client.dns.as_ref().filter(|_| client.is_leader()) else {
        return Ok(());
    };
    for record in client.row(host).await?.dns_records {
        if let Err(error) = dns.remove(&record).await {
            let error = ErrorChain(&error).to_string();
            warn!(
                host,
                name = record.name,
                error,
                "cannot remove the DNS record of a challenge"
            );
            continue;
        }
        let forget = |row: &mut HostCertificate| row.dns_records.retain(|it| *it != record);
        client.update(host, forget).await?;
    }
    Ok(())
}
