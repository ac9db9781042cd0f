//! A single certificate order: challenge, domain validation, certificate.

use std::sync::Arc;
use std::time::Duration;

use instant_acme::{
    Account, AuthorizationStatus, ChallengeType, Identifier, NewOrder, Order, OrderStatus,
    RetryPolicy,
};
use tokio::time::{Instant, sleep, timeout};
use wharfie_model::dns_challenge::ChallengeRecord;
use wharfie_model::http_route::{
    AcmeChallenge, AcmeFailure, ChallengeKind, HostCertificate, Issuance,
};
use wharfie_sys::certificate::ACME_TLS;

use super::account::account;
use super::any_certificate::AnyCertificate;
use super::client::Client;
use super::error::AcmeError;
use super::renewal;

/// Timeout for this host to reach the domain while the challenge propagates to all nodes.
const REACH_TIMEOUT: Duration = Duration::from_secs(10);
const REACH_INTERVAL: Duration = Duration::from_millis(250);
/// Limit on the remembered records of a domain, for a provider that can never remove them.
const MAX_DNS_RECORDS: usize = 8;

/// Returns the new chain and its key.
pub(super) async fn order(
    client: &Client,
    known: &HostCertificate,
    issuance: Issuance,
) -> Result<(String, String), AcmeError> {
    let host = known.host.as_str();
    let kind = if issuance == Issuance::AcmeDns {
        ChallengeKind::Dns
    } else {
        if let Err(error) = tokio::net::lookup_host((host, 80)).await {
            return Err(AcmeError::NoAddress(error));
        }
        (client.config.challenge).unwrap_or_else(|| next_kind(known.failure.as_ref()))
    };
    let account = account(client).await?;
    let identifiers = [Identifier::Dns(host.to_owned())];
    let mut order = begin(&account, &identifiers, known).await?;
    answer_challenges(client, host, kind, &mut order).await?;
    if order.poll_ready(&RetryPolicy::default()).await? != OrderStatus::Ready {
        let reason = refusal(&mut order).await;
        return Err(AcmeError::Refused { reason });
    }
    let key = order.finalize().await?;
    let chain = order.poll_certificate(&RetryPolicy::default()).await?;
    Ok((chain, key))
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

/// Publishes the responses to the CA's challenges, then tells the CA to validate them.
async fn answer_challenges(
    client: &Client,
    host: &str,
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
            ChallengeKind::Dns => ChallengeType::Dns01,
        };
        let mut challenge = authorization
            .challenge(kind_of_authority)
            .ok_or(AcmeError::NoChallenge(kind))?;
        let answer = AcmeChallenge {
            kind,
            token: challenge.token.clone(),
            key_authorization: challenge.key_authorization().as_str().to_owned(),
        };
        let serve = |row: &mut HostCertificate| row.challenge = Some(answer.clone());
        match kind {
            ChallengeKind::Http => {
                client.update(host, serve).await?;
                check_http(host, &answer).await?;
            }
            ChallengeKind::TlsAlpn => {
                client.update(host, serve).await?;
                check_tls(host).await?;
            }
            ChallengeKind::Dns => {
                let value = challenge.key_authorization().dns_value();
                publish(client, host, value).await?;
            }
        }
        challenge.set_ready().await?;
    }
    Ok(())
}

/// Publishes a challenge in DNS. The record enters the state first, so that it is removed even if
/// this process dies.
async fn publish(client: &Client, host: &str, value: String) -> Result<(), AcmeError> {
    let dns = client.dns.as_ref().ok_or(AcmeError::NoDnsProvider)?;
    let name = dns.record_name(host).await?;
    let record = ChallengeRecord { name, value };
    let remember = |row: &mut HostCertificate| {
        row.dns_records.retain(|it| *it != record);
        row.dns_records.insert(0, record.clone());
        row.dns_records.truncate(MAX_DNS_RECORDS);
    };
    client.update(host, remember).await?;
    Ok(dns.publish(&record).await?)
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
