//! Puts the data of snapshots next to their volumes, and then swaps it in.
//!
//! Both steps share one request, so the node deletes what it has fetched if the manager goes away.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use tokio::io::{AsyncBufReadExt as _, Lines as LineReader};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;
use wharfie_api_types::x::snapshot::{RestoreStep, Source};
use wharfie_archive::mirror::Mirror;
use wharfie_model::id::NodeId;
use wharfie_runtime::files::with_host_directory;
use wharfie_sys::body::Body;
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;
use wharfie_volume::{StagedVolume, VolumeError};

use super::super::host::Chunks;
use super::super::lease::CopyLease;
use super::super::users::VolumeUsers;
use super::super::wait_for_cleanup;
use super::{download, internal, node_name, restic, store};
use crate::docker::volumes::check_name;
use crate::endpoint::body::Lines;
use crate::error::EngineError;
use crate::{Context, proxy, response, typed};

/// The manager's end of the request.
pub(super) struct Fetched {
    node: NodeId,
    node_name: String,
    volumes: Vec<String>,
    /// The snapshot of each volume that gets its own data back from the repository.
    snapshots: BTreeMap<String, String>,
    step_tx: mpsc::Sender<io::Result<Bytes>>,
    results: LineReader<StreamReader<Chunks, Bytes>>,
}

impl Fetched {
    /// Has a node fetch the data for these volumes. Their containers keep running.
    pub(super) async fn on(
        context: &Arc<Context>,
        node: &NodeId,
        sources: Vec<(String, Source)>,
    ) -> Result<Self, EngineError> {
        let (state, (step_tx, step_rx)) = (context.state(), mpsc::channel(1));
        let steps = Body::from_stream(ReceiverStream::new(step_rx));
        let volumes = Vec::from_iter(sources.iter().map(|(name, _)| name.clone()));
        let results = match proxy::volume_target(context, &state, node, &volumes.join(", "))? {
            Some(target) => {
                proxy::post_stream(context, target, "/x/host/snapshots/restore", steps).await?
            }
            None => serve(context.clone(), steps).0.into_body(),
        };
        let mut fetched = Self {
            node: node.clone(),
            node_name: node_name(&state, node),
            volumes,
            snapshots: BTreeMap::new(),
            step_tx,
            results: lines(results),
        };
        for (volume, source) in sources {
            if let Source::Repository { snapshot, name, .. } = &source
                && *name == volume
            {
                fetched.snapshots.insert(volume.clone(), snapshot.clone());
            }
            fetched.step(RestoreStep::Fetch { volume, source }).await?;
        }
        Ok(fetched)
    }

    /// Stops the containers, replaces the data, and starts them. Only volumes that are in `overwritten`
    /// may have data by now, and only on this node.
    pub(super) async fn install(
        mut self,
        context: &Arc<Context>,
        overwritten: &[String],
    ) -> Result<(), EngineError> {
        let (volumes, node) = (self.volumes.clone(), self.node.clone());
        let Some((first, others)) = volumes.split_first() else {
            return Ok(());
        };
        let check = || {
            let state = context.state();
            let has_changed = |name: &&String| {
                state.volumes.get(*name).and_then(|it| it.node())
                    != overwritten.contains(name).then_some(&node)
            };
            volumes.iter().find(has_changed).map_or(Ok(()), |name| {
                Err(EngineError::Conflict(format!(
                    "volume {name} was moved, restored or removed in the meantime"
                )))
            })
        };
        for name in &volumes {
            wait_for_cleanup(context, name, &node).await;
        }
        check()?;
        let users = VolumeUsers::of(context, &volumes).await;
        users.check_restartable(&context.state(), first, &node)?;
        let lease = CopyLease::begin(context, first, others, Some(node.clone())).await?;
        let installed = async {
            check()?;
            self.step(RestoreStep::Install).await
        };
        let result = match installed.await {
            Ok(()) => lease.finish(self.snapshots).await,
            Err(error) => {
                lease.abort().await;
                Err(error)
            }
        };
        users.resume(context).await;
        result
    }

    async fn step(&mut self, step: RestoreStep) -> Result<(), EngineError> {
        // If the node has gone, its stream has the reason.
        let _ = self.step_tx.send(Ok(response::json_line(&step))).await;
        let line = self.results.next_line().await;
        let error = line.and_then(|line| {
            Ok(serde_json::from_str(
                &line.ok_or(io::ErrorKind::UnexpectedEof)?,
            )?)
        });
        match error.unwrap_or_else(|error| Some(error.to_string())) {
            Some(error) => Err(EngineError::Conflict(format!(
                "node {}: {error}",
                self.node_name
            ))),
            None => Ok(()),
        }
    }
}

/// `POST /x/host/snapshots/restore`
pub(in crate::x) fn serve(context: Arc<Context>, steps: Body) -> Lines<Option<String>> {
    let (results, response) = typed::lines();
    tasks::spawn(async move {
        let (mut steps, mut fetched) = (lines(steps), Vec::new());
        while let Ok(Some(line)) = steps.next_line().await {
            let result = match serde_json::from_str(&line) {
                Ok(RestoreStep::Fetch { volume, source }) => tokio::select! {
                    () = results.closed() => return,
                    staged = fetch(&context, &volume, source) => staged.map(|it| fetched.push((volume, it))),
                },
                Ok(RestoreStep::Install) => install(&context, std::mem::take(&mut fetched)).await,
                Err(error) => Err(internal(error)),
            };
            // Fails when the manager has disconnected.
            let _ = results
                .send(&result.err().map(|error| error.to_string()))
                .await;
        }
    });
    response
}

async fn fetch(
    context: &Context,
    volume: &str,
    source: Source,
) -> Result<StagedVolume, EngineError> {
    check_name(volume)?;
    let mut staged = context.volumes.stage().await?;
    match source {
        Source::Repository {
            access,
            snapshot,
            name,
        } => {
            check_name(&name)?;
            let parent = context.volumes.stage().await?;
            let restic = restic(context, &access)?;
            download::run(context, &restic, (&snapshot, &name), volume, &parent.data()).await?;
            // This fails for anything but a directory.
            std::fs::rename(parent.data().join(name), staged.data()).map_err(internal)?;
        }
        Source::Local(at) => {
            let _lock = store::lock(&store::local(context))
                .await
                .map_err(internal)?;
            let source = store::local(context)
                .join(volume)
                .join(store::local_name(at));
            let copied = with_host_directory(staged.data(), move |_| {
                Mirror::new(staged.data()).update(&source).map(|()| staged)
            });
            staged = copied.await?.map_err(|error| {
                EngineError::Conflict(format!(
                    "cannot copy the snapshot of volume {volume}: {error}"
                ))
            })?;
        }
    }
    Ok(staged.synced().await?)
}

async fn install(
    context: &Context,
    fetched: Vec<(String, StagedVolume)>,
) -> Result<(), EngineError> {
    let mut pairs = Vec::new();
    for (name, staged) in fetched {
        pairs.push((staged, context.volumes.unused(&name).await?));
        // This step may have been delayed until the manager has given up. The cluster's state may lag behind here.
        if context.volumes.is_acquired(&name) {
            return Err(VolumeError::UsedMeanwhile { name }.into());
        }
    }
    Ok(context.volumes.replace_all(pairs, wall_time()).await?)
}

fn lines(body: Body) -> LineReader<StreamReader<Chunks, Bytes>> {
    StreamReader::new(body.into_data_stream().boxed()).lines()
}
