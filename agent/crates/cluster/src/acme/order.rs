//! A single certificate order: challenge, domain validation, certificate.

use std::sync::Arc;
use std::time::Duration;

use instant_acme::{
    Account, AuthorizationStatus, ChallengeType, Identifier, NewOrder, Order, OrderStatus,
    RetryPolicy,
};
use scheduler::control_plane::command::Command;
use tokio::time::{Instant, sleep, timeout};
use wharfie_model::cluster::Secret;
use wharfie_model::http_route::{AcmeChallenge, AcmeFailure, ChallengeKind, HostCertificate};
use wharfie_sys::certificate::ACME_TLS;
use wharfie_sys::certificate::validity;

use super::account::account;
use super::any_certificate::AnyCertificate;
use super::config::AcmeConfig;
use super::error::AcmeError;
use super::renewal;
use crate::manager::ManagerHandle;

/// Timeout for this host to reach the domain while the challenge propagates to all nodes.
const REACH_TIMEOUT: Duration = Duration::from_secs(10);
const REACH_INTERVAL: Duration = Duration::from_millis(250);

pub(super) async fn order(
    manager: &ManagerHandle,
    config: &AcmeConfig,
    known: &HostCertificate,
) -> Result<HostCertificate, AcmeError> {
    let host = known.host.as_str();
    if let Err(error) = tokio::net::lookup_host((host, 80)).await {
        return Err(AcmeError::NoAddress(error));
    }
    let account = account(manager, config).await?;
    let identifiers = [Identifier::Dns(host.to_owned())];
    let mut order = begin(&account, &identifiers, known).await?;
    let kind = (config.challenge).unwrap_or_else(|| next_kind(known.failure.as_ref()));
    answer_challenges(manager, known, kind, &mut order).await?;
    if order.poll_ready(&RetryPolicy::default()).await? != OrderStatus::Ready {
        let reason = refusal(&mut order).await;
        return Err(AcmeError::Refused { reason });
    }
    let key = order.finalize().await?;
    let chain = order.poll_certificate(&RetryPolicy::default()).await?;
    let (not_before, not_after) = validity(&chain).ok_or(AcmeError::BadCertificate)?;
    Ok(HostCertificate {
        host: host.to_owned(),
        chain,
        key: Secret::new(key),
        not_before,
        not_after,
        challenge: None,
        failure: None,
    })
}

/// Starts an order. Many CAs exempt an order from their rate limits if it names the certificate
/// that it replaces.
async fn begin(
    account: &Account,
    identifiers: &[Identifier],
    known: &HostCertificate,
) -> Result<Order, AcmeError> {
    let order = NewOrder::new(identifiers);
    if let Some(replaced) = renewal::identifier(&known.chain) {
        let replacing = NewOrder::new(identifiers).replaces(replaced);
        match account.new_order(&replacing).await {
            Ok(order) => return Ok(order),
            // Another CA issued the certificate, or it has already been replaced.
            Err(instant_acme::Error::Unsupported(_) | instant_acme::Error::Api(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(account.new_order(&order).await?)
}

/// Makes all nodes respond to the CA's challenges, then tells the CA to validate them.
async fn answer_challenges(
    manager: &ManagerHandle,
    known: &HostCertificate,
    kind: ChallengeKind,
    order: &mut Order,
) -> Result<(), AcmeError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Valid {
            continue;
        }
        let kind_of_authority = match kind {
            ChallengeKind::Http => ChallengeType::Http01,
            ChallengeKind::TlsAlpn => ChallengeType::TlsAlpn01,
        };
        let mut challenge = authorization
            .challenge(kind_of_authority)
            .ok_or(AcmeError::NoChallenge(kind))?;
        let answer = AcmeChallenge {
            kind,
            token: challenge.token.clone(),
            key_authorization: challenge.key_authorization().as_str().to_owned(),
        };
        let certificate = Box::new(HostCertificate {
            challenge: Some(answer.clone()),
            ..known.clone()
        });
        manager
            .command(Command::SetCertificate { certificate })
            .await?;
        match kind {
            ChallengeKind::Http => check_http(&known.host, &answer).await?,
            ChallengeKind::TlsAlpn => check_tls(&known.host).await?,
        }
        challenge.set_ready().await?;
    }
    Ok(())
}

/// Chooses the next challenge type: port 80 first, port 443 after a failure, and alternating from
/// there, since either port may be closed or belong to another program.
fn next_kind(failure: Option<&AcmeFailure>) -> ChallengeKind {
    match failure {
        Some(failure) if failure.attempts % 2 == 1 => ChallengeKind::TlsAlpn,
        _ => ChallengeKind::Http,
    }
}

/// Requests the challenge the way the CA will. If the host cannot reach its own public address, as
/// is the case behind many routers, the check is inconclusive and the CA has to find out.
async fn check_http(host: &str, challenge: &AcmeChallenge) -> Result<(), AcmeError> {
    let client = reqwest::Client::builder()
        .redirect(reqwest::redirect::Policy::none())
        .timeout(Duration::from_secs(3))
        .no_proxy()
        .build();
    let Ok(client) = client else { return Ok(()) };
    let url = format!(
        "http://{host}/.well-known/acme-challenge/{}",
        challenge.token
    );
    let deadline = Instant::now() + REACH_TIMEOUT;
    loop {
        let answer = match client.get(&url).send().await {
            Ok(response) => response.text().await.ok(),
            Err(_) => None,
        };
        if answer.as_deref().map(str::trim) == Some(challenge.key_authorization.as_str()) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return match answer {
                Some(_) => Err(AcmeError::OtherServer),
                None => Ok(()),
            };
        }
        sleep(REACH_INTERVAL).await;
    }
}

/// Runs the same check on port 443. Only an ingress that knows the challenge speaks its protocol.
async fn check_tls(host: &str) -> Result<(), AcmeError> {
    let deadline = Instant::now() + REACH_TIMEOUT;
    loop {
        match speaks_acme(host).await {
            Ok(true) => return Ok(()),
            Ok(false) if Instant::now() >= deadline => return Err(AcmeError::OtherServer),
            Err(_) if Instant::now() >= deadline => return Ok(()),
            Ok(false) | Err(_) => sleep(REACH_INTERVAL).await,
        }
    }
}

/// Returns whether the host speaks the ACME TLS protocol. Fails if the host is unreachable.
async fn speaks_acme(host: &str) -> std::io::Result<bool> {
    let connect = tokio::net::TcpStream::connect((host, 443));
    let stream = timeout(Duration::from_secs(3), connect).await??;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(std::io::Error::other)?
        .dangerous()
        // The certificate is self-signed by design.
        .with_custom_certificate_verifier(Arc::new(AnyCertificate(provider)))
        .with_no_client_auth();
    let mut config = config;
    config.alpn_protocols = vec![ACME_TLS.to_vec()];
    let name =
        rustls::pki_types::ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let shaken = timeout(Duration::from_secs(3), connector.connect(name, stream)).await?;
    Ok(shaken.is_ok_and(|stream| stream.get_ref().1.alpn_protocol() == Some(ACME_TLS)))
}

/// Returns the reason why the CA rejected a domain.
async fn refusal(order: &mut Order) -> String {
    let mut authorizations = order.authorizations();
    while let Some(Ok(authorization)) = authorizations.next().await {
        let mut problems =
            (authorization.challenges.iter()).filter_map(|challenge| challenge.error.as_ref());
        if let Some(problem) = problems.next() {
            let detail = problem.detail.clone();
            return detail.unwrap_or_else(|| problem.to_string());
        }
    }
    "no reason given".to_owned()
}
