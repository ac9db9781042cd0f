//! Puts the data of snapshots next to their volumes, and then swaps it in.
//!
//! Both steps share one request, so the node deletes what it has fetched if the manager goes away.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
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
use super::{download, internal, node_name, restic, store};
use crate::docker::volumes::check_name;
use crate::endpoint::body::Lines;
use crate::error::EngineError;
use crate::{Context, proxy, response, typed};

/// The manager's end of the request.
pub(in crate::x) struct Fetched {
    node_name: String,
    step_tx: mpsc::Sender<io::Result<Bytes>>,
    results: LineReader<StreamReader<Chunks, Bytes>>,
}

impl Fetched {
    /// Has a node fetch the data for these volumes. Their containers keep running.
    pub(in crate::x) async fn on(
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
            node_name: node_name(&state, node),
            step_tx,
            results: lines(results),
        };
        for (volume, source) in sources {
            fetched.step(RestoreStep::Fetch { volume, source }).await?;
        }
        Ok(fetched)
    }

    /// Returns whether the request has ended. The node sends nothing between two steps.
    pub(in crate::x) fn is_lost(&mut self) -> bool {
        self.results.next_line().now_or_never().is_some()
    }

    /// Replaces the data of the volumes, whose containers must have stopped.
    pub(in crate::x) async fn install(mut self) -> Result<(), EngineError> {
        self.step(RestoreStep::Install).await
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
