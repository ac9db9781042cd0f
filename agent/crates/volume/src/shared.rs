//! Checks that shared storage is mounted and responds, before a container gets it. Where a mount is
//! missing, the container would start on the empty directory below it.
//!
//! A call on a file system whose server has gone may never return. Each check therefore runs on a thread
//! of its own, and later checks of the same path wait for that thread instead of adding one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::statfs::statfs;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use wharfie_model::volume::VolumeSpec;
use wharfie_sys::error_chain::ErrorChain;

use super::options::MountOptions;
use super::{VolumeError, Volumes};

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const MOUNT_TIMEOUT: Duration = Duration::from_secs(20);

/// The values of `f_type` that several hosts can mount at once. Source: statfs(2), and `stat.c` of GNU coreutils.
const CLUSTER_FILE_SYSTEMS: [u32; 11] = [
    0x6969,      // NFS
    0xff53_4d42, // CIFS
    0xfe53_4d42, // SMB2
    0x00c3_6400, // CephFS
    0x6573_5546, // FUSE, including GlusterFS and virtiofs
    0x0102_1997, // 9P
    0x0116_1970, // GFS2
    0x7461_636f, // OCFS2
    0x0bd0_0bd0, // Lustre
    0x4750_4653, // GPFS
    0x1983_0326, // BeeGFS
];

pub(super) type Probes = parking_lot::Mutex<BTreeMap<PathBuf, Probe>>;

/// A check that has not returned yet.
#[derive(Clone)]
pub(super) struct Probe {
    deadline: Instant,
    result_rx: watch::Receiver<Option<Result<(), String>>>,
}

impl Volumes {
    /// Checks that a path, or else its nearest existing ancestor, is on a working cluster file system.
    ///
    /// # Errors
    ///
    /// Returns [`VolumeError::Unavailable`] within five seconds.
    pub async fn check_shared(&self, path: &Path) -> Result<(), VolumeError> {
        let mut probe = self.probe(path)?;
        let result = timeout_at(probe.deadline, probe.result_rx.wait_for(Option::is_some)).await;
        let result = result.ok().and_then(|result| result.ok()?.clone());
        let result = result.unwrap_or_else(|| Err("does not respond".to_owned()));
        result.map_err(|problem| unavailable(format!("{} {problem}", path.display())))
    }

    pub(super) async fn attach_shared(
        &self,
        spec: &VolumeSpec,
        subpath: Option<&str>,
    ) -> Result<PathBuf, VolumeError> {
        let name = &spec.name;
        if let Some(options) = MountOptions::parse(spec)?.filter(MountOptions::is_bind) {
            self.check_shared(Path::new(&options.device)).await?;
        }
        match timeout(MOUNT_TIMEOUT, self.mount(name, subpath)).await {
            Ok(Ok(path)) => self.check_shared(&path).await.map(|()| path),
            Ok(Err(error @ VolumeError::Io { .. })) => {
                Err(unavailable(ErrorChain(&error).to_string()))
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(unavailable(format!(
                "the server of volume `{name}` does not respond"
            ))),
        }
    }

    fn probe(&self, path: &Path) -> Result<Probe, VolumeError> {
        let mut probes = self.probes.lock();
        if let Some(probe) = probes.get(path) {
            return Ok(probe.clone());
        }
        let (result_tx, result_rx) = watch::channel(None);
        let (all, own) = (self.probes.clone(), path.to_owned());
        let thread = std::thread::Builder::new().spawn(move || {
            let result = check(&own);
            all.lock().remove(&own);
            result_tx.send_replace(Some(result));
        });
        thread.map_err(super::io_error("check", path))?;
        let probe = Probe {
            deadline: Instant::now() + PROBE_TIMEOUT,
            result_rx,
        };
        probes.insert(path.to_owned(), probe.clone());
        Ok(probe)
    }
}

/// statfs(2) triggers an automount, and asks the server.
fn check(path: &Path) -> Result<(), String> {
    let mut results = path.ancestors().map(statfs);
    match results.find(|result| !matches!(result, Err(Errno::ENOENT))) {
        Some(Ok(found)) if CLUSTER_FILE_SYSTEMS.contains(&(found.filesystem_type().0 as u32)) => {
            Ok(())
        }
        Some(Err(errno)) => Err(format!("cannot be read: {}", errno.desc())),
        Some(Ok(_)) | None => {
            Err("is on a local file system; mount the storage on this node".to_owned())
        }
    }
}

fn unavailable(reason: String) -> VolumeError {
    VolumeError::Unavailable { reason }
}
