//! What the jobs of all domains share.

use scheduler::control_plane::CommandError;
use scheduler::control_plane::command::Command;
use tokio::sync::Mutex;
use wharfie_model::http_route::HostCertificate;

use super::config::AcmeConfig;
use super::dns::Publisher;
use crate::manager::ManagerHandle;

pub(super) struct Client {
    pub(super) manager: ManagerHandle,
    pub(super) config: AcmeConfig,
    pub(super) dns: Option<Publisher>,
    /// Held while an account is created, so that concurrent orders share one.
    pub(super) account_lock: Mutex<()>,
}

impl Client {
    pub(super) fn new(manager: ManagerHandle, config: AcmeConfig) -> Self {
        Self {
            manager,
            dns: config.dns.clone().map(Publisher::new),
            config,
            account_lock: Mutex::new(()),
        }
    }

    pub(super) fn is_leader(&self) -> bool {
        self.manager.raft_status().borrow().is_leader
    }

    /// Returns the latest row of a domain, which is empty if the domain has none.
    pub(super) async fn row(&self, host: &str) -> Result<HostCertificate, CommandError> {
        self.manager.read_index().await?;
        Ok(match self.manager.state().certificates.get(host) {
            Some(row) => (**row).clone(),
            None => HostCertificate {
                host: host.to_owned(),
                ..HostCertificate::default()
            },
        })
    }

    /// Changes the latest row of a domain.
    pub(super) async fn update(
        &self,
        host: &str,
        change: impl FnOnce(&mut HostCertificate),
    ) -> Result<(), CommandError> {
        let mut certificate = Box::new(self.row(host).await?);
        change(&mut certificate);
        let command = Command::SetCertificate { certificate };
        self.manager.command(command).await?;
        Ok(())
    }
}
