//! A lease to copy the data of volumes from or to a client's file, while their containers are stopped. However it ends,
//! the containers return to their previous state.
//!
//! ```text
//! begin ─► renewed every 10 s ─► finish: the volume is where the data is now
//!               └─ dropped, no manager responds, or no data moves ─► the volume is unchanged
//! ```
//!
//! If this process dies, the next process on this node aborts the copy ([`abort_leftovers`]), or
//! the leader does after [`COPY_LEASE`]. A jump of the leader's clock can end the lease early, so a
//! backup renews it once more after its last byte.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::StreamExt as _;
use scheduler::control_plane::command::CopyStep;
use scheduler::control_plane::{Command, CommandError};
use scheduler::reconcile::volume_copies::{self, COPY_LEASE};
use scheduler::state::State;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::warn;
use wharfie_cluster::manager::ManagerHandle;
use wharfie_model::id::ContainerId;
use wharfie_model::operation::Interrupted;
use wharfie_model::volume::VolumeCopy;
use wharfie_sys::tasks;

use super::host::Chunks;
use super::users::{self, STALL_TIMEOUT, STOP_TIMEOUT, VolumeUsers};
use crate::Context;
use crate::docker::lifecycle::wait_for_state;
use crate::error::EngineError;

const RENEW_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// This process's part of a copy ID, which has the form `NODE/PROCESS/RANDOM`.
static PROCESS: LazyLock<String> = LazyLock::new(random_id);

pub(super) struct CopyLease {
    context: Arc<Context>,
    /// The first volume. The others are renewed, finished and aborted along with it.
    volume: String,
    others: Vec<String>,
    copy: String,
    renewal: AbortHandle,
    /// Cancelled when the copy has failed.
    lost: CancellationToken,
    /// When data was last transferred; `None` while there is none to transfer.
    progress_tx: watch::Sender<Option<Instant>>,
    is_finished: bool,
    containers: BTreeMap<ContainerId, Interrupted>,
}

impl CopyLease {
    /// Begins a copy, and waits until the containers have stopped. `step` is one of those that begin a copy.
    pub(super) async fn begin(
        context: &Arc<Context>,
        volume: &str,
        step: CopyStep,
        users: &VolumeUsers,
    ) -> Result<Self, EngineError> {
        let copy = format!("{}/{}/{}", context.node, *PROCESS, random_id());
        let command = |step| Command::CopyVolume {
            volume: volume.to_owned(),
            copy: copy.clone(),
            step,
        };
        let manager = &context.manager;
        // Without a leader, a command would wait a long time.
        manager.read_index().await?;
        let lost = CancellationToken::new();
        let (progress_tx, progress_rx) = watch::channel(None);
        let renewal = tasks::spawn(keep(
            manager.clone(),
            [command(CopyStep::Renew), command(CopyStep::Abort)],
            progress_rx,
            lost.clone(),
        ));
        let others = match &step {
            CopyStep::BeginBackup { others, .. } => others.clone(),
            CopyStep::Begin { .. } | CopyStep::Renew | CopyStep::Finish | CopyStep::Abort => {
                Vec::new()
            }
        };
        let lease = Self {
            context: context.clone(),
            volume: volume.to_owned(),
            others,
            copy,
            renewal: renewal.abort_handle(),
            lost,
            progress_tx,
            is_finished: false,
            containers: users.interrupted(),
        };
        // The request may be cancelled while the command is under way. The lease must outlive the command, so that its
        // abort comes afterwards.
        let beginning = tasks::spawn(async move {
            let answer = lease.context.manager.command(lease.command(step)).await?;
            Ok::<_, CommandError>((lease, answer.revision))
        });
        let (lease, revision) = beginning
            .await
            .map_err(|error| EngineError::internal(&error))??;
        let has_stopped = wait_for_state(context, |state| {
            let each = (lease.volumes()).map(|volume| readiness(state, volume, &lease.copy));
            (state.version >= revision).then(|| each.collect::<Option<Result<(), _>>>())?
        });
        timeout(STOP_TIMEOUT, has_stopped).await.map_err(|_| {
            EngineError::Conflict(format!(
                "the containers that use volume {volume} did not stop within {} minutes",
                STOP_TIMEOUT.as_secs() / 60
            ))
        })???;
        Ok(lease)
    }

    /// Forwards data, and aborts the stream if the copy fails.
    pub(super) fn watch(&self, chunks: Chunks) -> Chunks {
        let state = (chunks, self.lost.clone(), self.progress_tx.clone());
        let next = |(mut chunks, lost, progress_tx): (
            Chunks,
            CancellationToken,
            watch::Sender<_>,
        )| async move {
            progress_tx.send_replace(Some(Instant::now()));
            let chunk = tokio::select! {
                chunk = chunks.next() => chunk,
                () = lost.cancelled() => {
                    let reason = "the copy was aborted: no manager responded, or the transfer stalled";
                    Some(Err(io::Error::other(reason)))
                }
            };
            // Writing the last data to the disk may take long.
            if chunk.is_none() {
                progress_tx.send_replace(None);
            }
            Some((chunk?, (chunks, lost, progress_tx)))
        };
        futures::stream::unfold(state, next).boxed()
    }

    /// Forwards data like [`Self::watch`]. The stream ends once the containers are running again;
    /// they also start if it is dropped. It fails if they may have run during the copy.
    pub(super) fn until_end_of(self, chunks: Chunks) -> Chunks {
        let state = (self.watch(chunks).fuse().boxed(), self);
        let next = |(mut chunks, lease): (Chunks, Self)| async move {
            if let Some(chunk) = chunks.next().await {
                return Some((chunk, (chunks, lease)));
            }
            // If the leader's clock has jumped, the lease may have expired since its last renewal.
            let renew = lease.command(CopyStep::Renew);
            if let Err(error) = lease.context.manager.command(renew).await {
                return Some((Err(io::Error::other(error)), (chunks, lease)));
            }
            lease.abort().await;
            None
        };
        futures::stream::unfold(state, next).boxed()
    }

    /// Ends a failed copy or a backup, and waits until the containers are running again.
    pub(super) async fn abort(self) {
        // If there is no response, the leader ends the copy when the lease expires.
        let _ = self.end(CopyStep::Abort).await;
    }

    /// Ends a copy whose data is complete on its node, and waits until the containers are running again.
    pub(super) async fn finish(self) -> Result<(), EngineError> {
        self.end(CopyStep::Finish).await
    }

    async fn end(mut self, step: CopyStep) -> Result<(), EngineError> {
        let volumes = Vec::from_iter(self.volumes().cloned());
        end(
            &self.context,
            self.command(step),
            &volumes,
            &self.containers,
        )
        .await?;
        self.is_finished = true;
        Ok(())
    }

    fn volumes(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.volume).chain(&self.others)
    }

    fn command(&self, step: CopyStep) -> Command {
        Command::CopyVolume {
            volume: self.volume.clone(),
            copy: self.copy.clone(),
            step,
        }
    }
}

impl Drop for CopyLease {
    fn drop(&mut self) {
        self.renewal.abort();
        if self.is_finished || Handle::try_current().is_err() {
            return;
        }
        let (context, abort) = (self.context.clone(), self.command(CopyStep::Abort));
        let volumes = Vec::from_iter(self.volumes().cloned());
        let containers = std::mem::take(&mut self.containers);
        tasks::spawn(async move {
            // If there is no response, the leader ends the copy when the lease expires.
            let _ = end(&context, abort, &volumes, &containers).await;
        });
    }
}

/// Sends the last step of a copy, and resumes its containers.
async fn end(
    context: &Context,
    step: Command,
    volumes: &[String],
    containers: &BTreeMap<ContainerId, Interrupted>,
) -> Result<(), EngineError> {
    let revision = context.command(step).await?.revision;
    wait_for_state(context, |state| (state.version >= revision).then_some(())).await?;
    users::resume(context, volumes, containers).await;
    Ok(())
}

/// Returns whether a copy that has begun can read the data, or `None` while its containers stop.
fn readiness(state: &State, volume: &str, copy: &str) -> Option<Result<(), EngineError>> {
    let row = state.volumes.get(volume);
    let users = volume_copies::affected(state, volume);
    let is_used = (users.iter()).any(|task| volume_copies::delays_copy(state, task));
    if is_used && row.is_some_and(|row| volume_copies::is_unreachable(state, row)) {
        let text = format!("the node with volume {volume} is not responding");
        return Some(Err(EngineError::Unavailable(text)));
    }
    if row
        .and_then(|row| row.copy.as_ref())
        .is_none_or(|it| it.id != copy)
    {
        let volume = volume.to_owned();
        return Some(Err(CommandError::CopyExpired { volume }.into()));
    }
    (!is_used).then_some(Ok(()))
}

fn random_id() -> String {
    hex::encode(rand::random::<[u8; 16]>())
}

/// Aborts the copies that an earlier process on this node began, so that their containers start
/// again.
pub(crate) async fn abort_leftovers(context: Arc<Context>) {
    let manager = &context.manager;
    let is_current = async {
        while manager.read_index().await.is_err() {
            sleep(RETRY_DELAY).await;
        }
    };
    if timeout(COPY_LEASE, is_current).await.is_err() {
        return;
    }
    let is_leftover = |copy: &&VolumeCopy| {
        let mut parts = copy.id.split('/');
        parts.next() == Some(context.node.as_str()) && parts.next() != Some(PROCESS.as_str())
    };
    for (name, volume) in &context.state().volumes {
        let Some(copy) = volume.copy.as_ref().filter(is_leftover) else {
            continue;
        };
        let abort = Command::CopyVolume {
            volume: name.clone(),
            copy: copy.id.clone(),
            step: CopyStep::Abort,
        };
        if let Err(error) = manager.command(abort).await {
            warn!(%error, volume = name, "cannot abort an interrupted copy before its lease expires");
        }
    }
}

/// Renews the lease until it is lost.
async fn keep(
    manager: ManagerHandle,
    [renew, abort]: [Command; 2],
    progress_rx: watch::Receiver<Option<Instant>>,
    lost: CancellationToken,
) {
    let mut renewed_at = Instant::now();
    loop {
        sleep(RENEW_INTERVAL).await;
        let progress = *progress_rx.borrow();
        if progress.is_some_and(|at| at.elapsed() > STALL_TIMEOUT) {
            break;
        }
        match manager.command(renew.clone()).await {
            Ok(_) => renewed_at = Instant::now(),
            Err(CommandError::CopyExpired { .. } | CommandError::UnknownVolume { .. }) => break,
            // The copy must stop here before the leader abandons it.
            Err(_) if renewed_at.elapsed() > COPY_LEASE / 2 => break,
            Err(_) => {}
        }
    }
    lost.cancel();
    let _ = manager.command(abort).await;
}
