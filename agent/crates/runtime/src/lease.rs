//! The file through which a node passes a [run lease](wharfie_model::fencing) to the container's shim.
//!
//! It holds the expiry on `CLOCK_BOOTTIME`, which never jumps and counts the time in suspend. A file that
//! cannot be read counts as expired.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wharfie_model::fencing::LEASE_DURATION;
use wharfie_sys::durable::{self, Durability};

use crate::process::boot_id;
use crate::runtime_error::RuntimeError;

/// The moment before a node asked for a lease.
#[derive(Clone, Copy, Debug)]
pub struct RequestTime(Duration);

impl RequestTime {
    pub fn now() -> io::Result<Self> {
        Ok(Self(nix::time::ClockId::CLOCK_BOOTTIME.now()?.into()))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseFile(pub PathBuf);

impl LeaseFile {
    /// Records a lease that the managers have granted.
    pub fn renew(&self, requested: RequestTime) -> io::Result<()> {
        let expiry = (
            boot_id().map_err(|error| io::Error::other(RuntimeError::from(error).message()))?,
            requested.0 + LEASE_DURATION,
        );
        let bytes = serde_json::to_vec(&expiry)?;
        self.0.parent().map(std::fs::create_dir_all).transpose()?;
        durable::replace_with(&self.0, Durability::Atomic, |file| file.write_all(&bytes))
    }

    /// Returns `None` if the lease has expired.
    pub fn remaining(&self) -> Option<Duration> {
        let (boot, expiry): (String, Duration) =
            serde_json::from_slice(&std::fs::read(&self.0).ok()?).ok()?;
        let remaining = expiry.checked_sub(RequestTime::now().ok()?.0)?;
        (boot == boot_id().ok()?).then_some(remaining)
    }
}
