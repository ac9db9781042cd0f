//! Publishes and removes the TXT records of `dns-01` challenges.
//!
//! ```text
//! _acme-challenge.DOMAIN ─► follow aliases ─► the provider adds the value ─► every name server has it
//! ```
//!
//! A domain and its wildcard use the same name, so providers add and remove single values.
//!
//! Source: RFC 8555, section 8.4.

mod error;
mod exchange;
mod propagation;
mod resolver;
mod rfc2136;
mod tsig;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use hickory_proto::rr::Name;
use nix::unistd::{AccessFlags, access};
use tokio::process::Command;
use tokio::sync::Mutex;
use wharfie_model::dns_challenge::{ChallengeRecord, DnsProvider, DnsSettings};

pub use self::error::DnsError;
use self::resolver::Resolver;
use self::tsig::Key;
use crate::external_command;

#[derive(Clone, Copy)]
enum Action {
    Present,
    CleanUp,
}

pub(super) struct Publisher {
    settings: DnsSettings,
    /// A lock for each name that is being changed. A command may read the values and write them back.
    locks: parking_lot::Mutex<BTreeMap<String, Weak<Mutex<()>>>>,
}

/// Checks that the provider's key can be read, or that its command can be run.
pub(super) fn check_files(settings: &DnsSettings) -> Result<(), DnsError> {
    match &settings.provider {
        DnsProvider::Rfc2136(server) => Key::read(server).map(drop),
        DnsProvider::Command { program, .. } => {
            access(program, AccessFlags::X_OK).map_err(|errno| DnsError::Program {
                path: program.clone(),
                source: errno.into(),
            })
        }
    }
}

impl Publisher {
    pub(super) fn new(settings: DnsSettings) -> Self {
        Self {
            settings,
            locks: parking_lot::Mutex::default(),
        }
    }

    /// Returns how long the settings let [`Self::publish`] take.
    pub(super) fn time_limit(&self) -> Duration {
        let command = match self.settings.provider {
            DnsProvider::Rfc2136(_) => Duration::ZERO,
            // It may have to wait for the command of the wildcard.
            DnsProvider::Command { timeout, .. } => timeout * 2,
        };
        command + self.settings.propagation_timeout
    }

    /// Returns the name at which a CA will find the record for a domain.
    pub(super) async fn record_name(&self, host: &str) -> Result<String, DnsError> {
        let domain = host.strip_prefix("*.").unwrap_or(host);
        let name = self.resolver()?.challenge_name(domain).await?;
        let name = name.to_lowercase().to_ascii();
        // Whoever controls the domain chooses the alias, which becomes an argument of the command.
        if !is_plain(&name) {
            return Err(DnsError::Name { name });
        }
        Ok(name)
    }

    /// Adds a record, and waits until the name servers of its zone have it.
    pub(super) async fn publish(&self, record: &ChallengeRecord) -> Result<(), DnsError> {
        let (resolver, name) = (self.resolver()?, parse_name(&record.name)?);
        let zone = resolver.zone_of(&name).await?;
        let servers = resolver.name_servers(&zone).await?;
        self.change(Action::Present, record).await?;
        let limit = self.settings.propagation_timeout;
        propagation::wait(&servers, &name, &record.value, limit).await
    }

    /// Removes a record, which need not exist.
    pub(super) async fn remove(&self, record: &ChallengeRecord) -> Result<(), DnsError> {
        self.change(Action::CleanUp, record).await
    }

    async fn change(&self, action: Action, record: &ChallengeRecord) -> Result<(), DnsError> {
        match &self.settings.provider {
            DnsProvider::Rfc2136(server) => {
                let name = parse_name(&record.name)?;
                let zone = self.resolver()?.zone_of(&name).await?;
                rfc2136::update(server, action, zone, name, &record.value).await
            }
            DnsProvider::Command { program, timeout } => {
                let action = match action {
                    Action::Present => "present",
                    Action::CleanUp => "cleanup",
                };
                let mut command = Command::new(program);
                command.arg(action).arg(&record.name).arg(&record.value);
                let lock = self.lock_of(&record.name);
                let _held = lock.lock().await;
                let result = external_command::run(command, *timeout).await;
                result.map_err(|reason| DnsError::Command { action, reason })
            }
        }
    }

    fn lock_of(&self, name: &str) -> Arc<Mutex<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(name).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(name.to_owned(), Arc::downgrade(&lock));
        lock
    }

    fn resolver(&self) -> Result<Resolver, DnsError> {
        Resolver::new(&self.settings.resolvers)
    }
}

/// Parses a name as fully qualified.
fn parse_name(text: &str) -> Result<Name, DnsError> {
    let mut name = Name::from_ascii(text).map_err(|_| DnsError::Name {
        name: text.to_owned(),
    })?;
    name.set_fqdn(true);
    Ok(name)
}

/// Returns whether neither a shell nor an option parser gives the name a special meaning.
fn is_plain(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    !name.starts_with(['-', '.']) && name.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_names_reach_the_command() {
        assert!(is_plain("_acme-challenge.example.org."));
        for name in [
            "-x.example.org.",
            "a\\;b.example.org.",
            "*.example.org.",
            ".",
        ] {
            assert!(!is_plain(name), "{name}");
        }
    }
}
