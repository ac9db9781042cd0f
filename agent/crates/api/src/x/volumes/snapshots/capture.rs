//! Takes a snapshot of volumes on this host.
//!
//! ```text
//! copy ─► backup.before ─► copy ─► pause ─► copy the rest ─► resume, backup.after ─► restic
//! ```
//!
//! A pause does not keep out new containers, `cp` or programs on the host. The copy therefore counts
//! only if no file has changed during its last pass.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use scheduler::backups::quiesce::{self, Purpose};
use tokio::time::timeout;
use wharfie_api_types::x::snapshot::{Destination, TakeRequest, Taken};
use wharfie_archive::mirror::Mirror;
use wharfie_backup::restic::ResticError;
use wharfie_model::backup::{RepositoryAccess, Snapshot};
use wharfie_model::time::Timestamp;
use wharfie_runtime::files::with_host_directory;
use wharfie_sys::{disk_usage, if_exists, tasks, tree};
use wharfie_volume::MountGuard;

use super::super::host::RESUME_TIMEOUT;
use super::super::quiet::Quiet;
use super::{internal, restic, source, store};
use crate::Context;
use crate::docker::volumes::check_name;
use crate::error::EngineError;
use crate::paused_for_copy::Pause;

/// After an early pass this short, another would not shorten the pause.
const SHORT_PASS: Duration = Duration::from_millis(500);
const MAX_EARLY_PASSES: usize = 3;
const MAX_ATTEMPTS: usize = 3;

struct VolumeCopy {
    name: String,
    source: PathBuf,
    mirror: Mirror,
    _guard: MountGuard,
}

/// The work on the copies. It runs in its own task, because its threads cannot be canceled.
struct Capture {
    context: Arc<Context>,
    request: TakeRequest,
    received: Instant,
    copies: Vec<VolumeCopy>,
    lock: File,
}

/// `POST /x/host/snapshots`. A local snapshot has no ID.
pub(in crate::x) async fn run(
    context: &Arc<Context>,
    request: TakeRequest,
) -> Result<Taken, EngineError> {
    request
        .contents
        .keys()
        .try_for_each(|name| check_name(name))?;
    match request.destination.clone() {
        Destination::Repository {
            id,
            access,
            cluster,
            parent,
        } => upload(context, request, &id, &access, cluster, parent.as_deref()).await,
        Destination::Local { keep } => tasks::spawn(keep_locally(context.clone(), request, keep))
            .await
            .map_err(internal)?
            .map(Taken::Complete),
    }
}

async fn upload(
    context: &Arc<Context>,
    request: TakeRequest,
    id: &str,
    access: &RepositoryAccess,
    cluster: String,
    previous: Option<&str>,
) -> Result<Taken, EngineError> {
    let (received, restic, parent) = (
        Instant::now(),
        restic(context, access)?,
        store::mirrors(context),
    );
    // This also spares the containers a pause while the repository is down.
    if restic.id().await? != id {
        return Err(EngineError::Conflict(format!(
            "{} is now another repository: run `wharfie repository set` again",
            access.public_location()
        )));
    }
    let mut known = context.mirrors.clone().lock_owned().await;
    let lock = store::lock(&parent).await.map_err(internal)?;
    let mut capture = Capture {
        context: context.clone(),
        request,
        received,
        copies: Vec::new(),
        lock,
    };
    capture
        .attach(|name| {
            known
                .remove(name)
                .unwrap_or_else(|| Mirror::new(parent.join(name)))
        })
        .await?;
    let captured = tasks::spawn(async { (capture.run().await, capture) });
    let (at, capture) = captured.await.map_err(internal)?;
    let copies = capture.copies.iter();
    let copies =
        Vec::from_iter(copies.map(|it| (it.name.clone(), it.mirror.directory().to_owned())));
    let snapshot = Snapshot {
        id: String::new(),
        at: at?,
        node: capture.request.node,
        contents: capture.request.contents,
        cluster,
        sizes: disk_usage::of(copies).await,
    };
    known.extend(capture.copies.into_iter().map(|it| (it.name, it.mirror)));
    match restic
        .back_up(snapshot, previous, &parent, &capture.lock)
        .await
    {
        Ok(snapshot) => Ok(Taken::Complete(snapshot)),
        Err(ref error @ ResticError::Partial { ref id, .. }) => Ok(Taken::Partial {
            id: id.clone(),
            problem: error.to_string(),
        }),
        Err(error) => Err(error.into()),
    }
}

async fn keep_locally(
    context: Arc<Context>,
    request: TakeRequest,
    keep: BTreeSet<Timestamp>,
) -> Result<Snapshot, EngineError> {
    let (received, parent) = (Instant::now(), store::local(&context));
    let lock = store::lock(&parent).await.map_err(internal)?;
    let mut capture = Capture {
        context,
        request,
        received,
        copies: Vec::new(),
        lock,
    };
    capture
        .attach(|name| Mirror::new(parent.join(name).join("incomplete")))
        .await?;
    let at = capture.run().await?;
    capture
        .work(move |all| {
            all.iter()
                .try_for_each(|it| store::publish(it.mirror.directory(), at, &keep))
        })
        .await?;
    Ok(Snapshot {
        at,
        node: capture.request.node,
        contents: capture.request.contents,
        ..Snapshot::default()
    })
}

impl Capture {
    async fn attach(&mut self, mut mirror: impl FnMut(&str) -> Mirror) -> Result<(), EngineError> {
        for name in self.request.contents.keys() {
            let _guard = self.context.volumes.guard(name);
            let source = self.context.volumes.attach_for_reading(name).await?;
            source::check(&self.context, name, &source).await?;
            self.copies.push(VolumeCopy {
                name: name.clone(),
                source,
                mirror: mirror(name),
                _guard,
            });
        }
        Ok(())
    }

    /// Returns the time of the data.
    async fn run(&mut self) -> Result<Timestamp, EngineError> {
        for _ in 0..MAX_ATTEMPTS {
            self.work(catch_up).await?;
            if let Some(at) = self.attempt().await? {
                return Ok(at);
            }
        }
        Err(EngineError::Conflict("files kept changing while the volume's containers were paused: stop other programs that write to it".into()))
    }

    /// Returns `None` if something has written to the volumes during the last pass.
    async fn attempt(&mut self) -> Result<Option<Timestamp>, EngineError> {
        let context = self.context.clone();
        let mut hooks = self.request.hooks.clone();
        // Commands cannot run in a paused container.
        hooks.retain(|it| !matches!(context.containers.is_paused(&it.container), Ok(true)));
        let quiet = Quiet::begin(context.clone(), hooks).await?;
        if !self.request.hooks.is_empty() {
            self.work(catch_up).await?;
        }
        // Containers may have started since the manager has looked.
        let (state, names) = (
            context.state(),
            Vec::from_iter(self.request.contents.keys().cloned()),
        );
        let quiescence = quiesce::choose(
            &state,
            &context.node,
            &names,
            Purpose::Snapshot,
            &BTreeSet::new(),
        );
        let mut quiet = quiet
            .pause(quiescence.to_pause(&state), Pause::Hidden)
            .await?;
        let at = self.request.now.plus(self.received.elapsed());
        let deadline = Instant::now() + self.request.max_pause.min(Duration::from_hours(24));
        let is_unchanged = self.work(move |all| finish(all, deadline)).await;
        let stayed_paused = quiet.check_still_paused().is_ok();
        if let Some(resumed) = quiet.end()
            && let Ok(Ok(Some(reason))) = timeout(RESUME_TIMEOUT, resumed).await
        {
            return Err(EngineError::Conflict(reason));
        }
        Ok((is_unchanged? && stayed_paused).then_some(at))
    }

    /// Runs `work` on a thread whose stack suffices for deep trees.
    async fn work<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut [VolumeCopy]) -> io::Result<T> + Send + 'static,
    ) -> Result<T, EngineError> {
        let mut copies = std::mem::take(&mut self.copies);
        let done = with_host_directory(self.context.data_root.clone(), move |_| {
            let result = work(&mut copies).map_err(|error| give_up(&copies, &error));
            (copies, result)
        });
        let result;
        (self.copies, result) = done.await?;
        result
    }
}

fn catch_up(copies: &mut [VolumeCopy]) -> io::Result<()> {
    for _ in 0..MAX_EARLY_PASSES {
        let start = Instant::now();
        copies
            .iter_mut()
            .try_for_each(|it| it.mirror.update(&it.source))?;
        if start.elapsed() < SHORT_PASS {
            break;
        }
    }
    Ok(())
}

/// Returns whether the sources are still as they were copied.
fn finish(copies: &mut [VolumeCopy], deadline: Instant) -> io::Result<bool> {
    let fingerprints = copies
        .iter_mut()
        .map(|it| it.mirror.finish(&it.source, deadline));
    for (fingerprint, copy) in fingerprints
        .collect::<io::Result<Vec<_>>>()?
        .iter()
        .zip(copies)
    {
        if !fingerprint.matches(&copy.source)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Explains an error. If the disk is full, the volumes get the space of their copies.
fn give_up(copies: &[VolumeCopy], error: &io::Error) -> EngineError {
    EngineError::Conflict(match error.kind() {
        io::ErrorKind::TimedOut => "the containers would be paused for longer than `max_pause`: raise it in the volume's `backup`".into(),
        io::ErrorKind::StorageFull => {
            for copy in copies {
                if let Err(error) = if_exists::found(tree::remove(copy.mirror.directory())) {
                    tracing::warn!(%error, volume = copy.name, "cannot delete the local copy of a volume");
                }
            }
            "the node's disk has no room for a copy of the volume".into()
        }
        _ => format!("cannot copy {error}"),
    })
}
