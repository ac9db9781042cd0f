//! Makes the virtual IPs of services reachable from the host, and therefore from containers with
//! host networking.
//!
//! ```text
//! host ── connect 10.1.255.254 ──► output: 10.1.255.254 → 10.1.0.2 ──► bridge
//! ```
//!
//! Each virtual IP routes to one container, preferably a local one, because the host can only reach
//! other nodes' containers on networks with published ports. Containers have their own rules: see
//! [`balance`](super::balance).

use std::collections::BTreeSet;
use std::net::IpAddr;

use wharfie_model::assignment::AssignedNetwork;
use wharfie_sys::tasks;

use super::error::kernel;
use super::record::HostBackends;
use super::{NetworkError, Networks, conntrack};

impl Networks {
    /// Loads the virtual IPs of these networks into the host's firewall.
    ///
    /// # Errors
    ///
    /// Fails if the rules cannot be recorded or loaded.
    pub async fn balance_host(&self, networks: &[AssignedNetwork]) -> Result<(), NetworkError> {
        let backends = choose_backends(networks);
        let before = self.state().host_backends.clone();
        if before == backends {
            return Ok(());
        }
        // Include new addresses, because a flow that began without a rule is not translated.
        let moved: BTreeSet<IpAddr> = (before.keys().chain(backends.keys()).copied())
            .filter(|address| before.get(address) != backends.get(address))
            .collect();
        (self.records.write_host_backends(&backends))
            .map_err(kernel("record the virtual IPs of services"))?;
        let committed = self.update_and_commit(|state| state.host_backends = backends);
        if let Err(error) = committed.await {
            // The next call tries again.
            self.state().host_backends = before;
            return Err(error);
        }
        if !moved.is_empty() {
            // Run in the background, because the kernel scans its whole table.
            drop(tasks::spawn_blocking(move || {
                conntrack::drain_udp_flows(|flow| moved.contains(&flow.destination.ip()));
            }));
        }
        Ok(())
    }
}

fn choose_backends(networks: &[AssignedNetwork]) -> HostBackends {
    let mut backends = HostBackends::new();
    for network in networks {
        let remote: BTreeSet<IpAddr> = (network.overlay.iter())
            .flat_map(|overlay| &overlay.remote)
            .map(|endpoint| endpoint.address)
            .collect();
        for (address, all) in (network.virtual_addresses.iter()).flat_map(|it| it.frontends()) {
            let local_first = all.iter().min_by_key(|own| remote.contains(own));
            backends.extend(local_first.map(|backend| (address, *backend)));
        }
    }
    backends
}
