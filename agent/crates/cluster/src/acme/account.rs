//! The cluster's account at the certificate authority. Its credentials are in the replicated state.

use instant_acme::{Account, AccountCredentials, LetsEncrypt, NewAccount};
use scheduler::control_plane::command::Command;
use wharfie_model::cluster::Secret;
use wharfie_model::http_route::AcmeAccount;

use super::client::Client;
use super::error::AcmeError;

/// Returns the cluster's ACME account, creating it for the first order.
pub(super) async fn account(client: &Client) -> Result<Account, AcmeError> {
    let Client {
        manager, config, ..
    } = client;
    let builder = match &config.ca {
        Some(path) => Account::builder_with_root(path)?,
        None => Account::builder()?,
    };
    let public = LetsEncrypt::Production.url();
    let directory = config.directory.as_deref().unwrap_or(public).to_owned();
    let lock = client.account_lock.lock().await;
    if let Some(known) = manager.state().acme_accounts.get(&directory) {
        drop(lock);
        let credentials: AccountCredentials = serde_json::from_str(known.credentials.reveal())?;
        return Ok(builder.from_credentials(credentials).await?);
    }
    let contact = config.email.as_ref().map(|email| format!("mailto:{email}"));
    let contact: Vec<&str> = contact.iter().map(String::as_str).collect();
    let wanted = NewAccount {
        contact: &contact,
        terms_of_service_agreed: true,
        only_return_existing: false,
    };
    let (account, credentials) = builder.create(&wanted, directory.clone(), None).await?;
    let credentials = Secret::new(serde_json::to_string(&credentials)?);
    let account_row = AcmeAccount {
        directory,
        credentials,
    };
    let record = Command::SetAcmeAccount {
        account: account_row,
    };
    manager.command(record).await?;
    Ok(account)
}
