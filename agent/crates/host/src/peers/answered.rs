//! Remembers which hosts have answered a probe since this host booted.
//!
//! Only the silence of such a host is meaningful. A restarted agent would otherwise send connections
//! to a dead one again.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use tracing::warn;
use wharfie_sys::durable;

use super::remotes::Target;

pub(super) struct Answered {
    hosts: BTreeSet<SocketAddr>,
    record: PathBuf,
}

impl Answered {
    pub(super) fn read(record: PathBuf) -> Self {
        let hosts = durable::read(&record).unwrap_or_else(|error| {
            warn!(?error, "cannot read which peers have answered before");
            None
        });
        let hosts = hosts.unwrap_or_default();
        Self { hosts, record }
    }

    pub(super) fn contains(&self, target: Target) -> bool {
        self.hosts.contains(&target.address())
    }

    pub(super) fn insert(&mut self, target: Target) {
        if let Target::Host(address) = target
            && self.hosts.insert(address)
            && let Err(error) = self.write()
        {
            warn!(%error, "cannot record which peers have answered");
        }
    }

    fn write(&self) -> io::Result<()> {
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        (options.open(&self.record)?).write_all(&serde_json::to_vec(&self.hosts)?)
    }
}
