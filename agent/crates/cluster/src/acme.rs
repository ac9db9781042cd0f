//! Obtains certificates for service domains from an ACME certificate authority such as Let's
//! Encrypt.
//!
//! ```text
//! leader: a domain without a valid certificate ─► order ─► challenge into the state ─► every node serves it
//!         ─► the CA validates ─► certificate into the state ─► every node uses it
//! ```
//!
//! A CA counts failures and refuses to validate for hours after a few. No certificate is therefore
//! ordered for a domain that does not point here, and the backoff doubles after each failure. A
//! certificate is renewed when the CA suggests it, or otherwise when a third of its lifetime
//! remains.
//!
//! Source: RFC 8555.

mod account;
mod any_certificate;
mod config;
mod domains;
mod due;
mod error;
mod order;
mod renewal;

use std::time::Duration;

use scheduler::control_plane::command::Command;
use scheduler::state::State;
use tokio::time::timeout;
use tracing::{info, warn};
use wharfie_model::http_route::{AcmeFailure, HostCertificate};
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;

pub use self::config::AcmeConfig;
use self::error::AcmeError;
use self::renewal::RenewalTimes;
use crate::manager::ManagerHandle;

const ORDER_TIMEOUT: Duration = Duration::from_secs(3 * 60);
/// Maximum time between checks, since the leader may change.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// Runs on every manager; only the leader orders certificates.
pub async fn run(manager: ManagerHandle, config: AcmeConfig) {
    let mut states = manager.states();
    let mut renewals = RenewalTimes::default();
    loop {
        // Most clusters have no domains.
        let has_work = |state: &State| {
            !state.certificates.is_empty() || domains::hosts(state).next().is_some()
        };
        if states.wait_for(|state| has_work(state)).await.is_err() {
            return;
        }
        let state = manager.state();
        let is_leader = manager.raft_status().borrow().is_leader;
        if is_leader {
            for host in domains::unused(&state, wall_time()) {
                let _ = manager.command(Command::RemoveCertificate { host }).await;
            }
            renewals.update(&manager, &config).await;
            let due: Vec<String> = domains::hosts(&state)
                .filter(|host| due::is_due(state.certificates.get(*host), &renewals, wall_time()))
                .cloned()
                .collect();
            for host in due {
                obtain(&manager, &config, &host).await;
            }
        }
        let state = manager.state();
        let next = due::next(&state, &renewals, wall_time()).filter(|_| is_leader);
        let pause = next.map_or(MAX_PAUSE, |next| next.min(MAX_PAUSE));
        let known: Vec<String> = domains::hosts(&state).cloned().collect();
        let has_changed = |state: &State| !domains::hosts(state).eq(&known);
        let _ = timeout(
            pause.max(Duration::from_secs(1)),
            states.wait_for(|state| has_changed(state)),
        )
        .await;
    }
}

/// Orders a certificate, and records the result.
async fn obtain(manager: &ManagerHandle, config: &AcmeConfig, host: &str) {
    let known = manager.state().certificates.get(host).cloned();
    let known = known.map_or_else(
        || HostCertificate {
            host: host.to_owned(),
            ..HostCertificate::default()
        },
        |known| (*known).clone(),
    );
    let ordered = timeout(ORDER_TIMEOUT, order::order(manager, config, &known)).await;
    let result = match ordered.unwrap_or(Err(AcmeError::Timeout)) {
        Ok(certificate) => {
            info!(host, "obtained a certificate");
            certificate
        }
        Err(error) => {
            let reason = ErrorChain(&error).to_string();
            let attempts = known.failure.as_ref().map_or(0, |last| last.attempts) + 1;
            let pause = due::pause(attempts);
            warn!(
                host,
                "cannot obtain a certificate: {reason}; retrying in {pause:?}"
            );
            HostCertificate {
                challenge: None,
                failure: Some(AcmeFailure {
                    reason,
                    attempts,
                    retry_at: wall_time().plus(pause),
                }),
                ..known
            }
        }
    };
    let certificate = Box::new(result);
    if let Err(error) = manager
        .command(Command::SetCertificate { certificate })
        .await
    {
        warn!(host, %error, "cannot record the certificate of a domain");
    }
}
