//! `/x/cluster/backup` and `restore`: the whole cluster as one archive, in the backup [`format`](mod@format).
//!
//! The state is a point-in-time snapshot. The volumes are then copied in turn, with their containers
//! quiesced. Volumes that one container writes to are copied together.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Seek as _};
use std::sync::Arc;

use futures::future::ready;
use futures::{StreamExt as _, stream};
use scheduler::backups::quiesce::Purpose;
use scheduler::control_plane::restore::{stopped_services, worker_with};
use scheduler::reconcile::data::loss;
use scheduler::reconcile::volume_copies;
use scheduler::state::State;
use serde::Serialize;
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::runtime::Handle;
use tokio_util::io::{ReaderStream, SyncIoBridge};
use tracing::warn;
use wharfie_api_types::x::cluster::{InitRequest, Restored};
use wharfie_archive::Root;
use wharfie_archive::unpack::unpack_exactly;
use wharfie_backup::format::{self, BackupError, Manifest};
use wharfie_cluster::ClusterBackup;
use wharfie_image::{Progress, SaveOptions};
use wharfie_model::copies::CopyKind;
use wharfie_model::data::Data;
use wharfie_model::node::{Node, Role};
use wharfie_model::sha256::Sha256;
use wharfie_sys::body::CHUNK_BYTES;
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;
use wharfie_sys::time_format;
use wharfie_volume::Volumes;

use super::delivery::copies;
use super::volumes;
use crate::Context;
use crate::endpoint::body::{Archive, Json};
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response::{self, ApiResult};
use crate::upload::Upload;

/// Size of the buffer for a slow client.
const BUFFER_BYTES: usize = 256 << 10;
const IMAGE_PART_BYTES: u64 = 4 << 20;

/// What a backup contains in addition to the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BackupContents {
    pub(crate) volumes: bool,
    /// The deployed images that no registry has.
    pub(crate) images: bool,
}

/// `GET /x/cluster/backup?volumes=&images=`
pub(super) fn download(context: Arc<Context>, request: &ApiRequest) -> ApiResult<Archive> {
    let contents = BackupContents {
        volumes: request.params.flag("volumes"),
        images: request.params.flag("images"),
    };
    let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
    let writing = tasks::spawn(async move { write(&context, contents, writer).await });
    // A truncated archive must not look complete.
    let failure = async move {
        let error = match writing.await {
            Ok(Ok(())) => return None,
            Ok(Err(error)) => io::Error::other(error),
            Err(error) => io::Error::other(error),
        };
        warn!(%error, "cannot complete the cluster backup");
        Some(Err(error))
    };
    let chunks = ReaderStream::with_capacity(reader, CHUNK_BYTES)
        .chain(stream::once(failure).filter_map(ready));
    Ok(Archive(response::archive(request, chunks)))
}

/// `GET /x/cluster/backup/omitted?images=`: the data, or else the images, that a backup lacks.
pub(super) fn omitted(context: &Context, request: &ApiRequest) -> ApiResult<Json<Vec<String>>> {
    if request.params.flag("images") {
        return Ok(Json(copies::absent(context)));
    }
    Ok(Json(Vec::from_iter(omitted_data(&context.state()))))
}

/// Describes the data that a backup with volumes does not contain.
pub(crate) fn omitted_data(state: &State) -> BTreeSet<String> {
    let included = volumes_with_data(state);
    let describe = |node: &Node, data: Data| match &data {
        Data::Volume { name } if included.contains(name) => {
            let is_included = state.volumes.get(name)?.node() == Some(&node.id);
            (!is_included).then(|| format!("the data of {data} on node {}", node.name()))
        }
        Data::Volume { .. } | Data::HostPath { .. } | Data::AnonymousVolumes { .. } => {
            Some(data.to_string())
        }
    };
    let of_node = |node: &Arc<Node>| -> Vec<String> {
        let data = loss::on_node(state, &node.id).into_iter();
        data.filter_map(|data| describe(node, data)).collect()
    };
    let mut omitted: BTreeSet<String> = state.nodes.values().flat_map(of_node).collect();
    omitted.extend(
        loss::lost(state)
            .iter()
            .map(|data| format!("{data}, which is lost")),
    );
    omitted
}

/// Writes the archive of the whole cluster.
pub(crate) async fn write(
    context: &Arc<Context>,
    contents: BackupContents,
    output: impl AsyncWrite + Unpin,
) -> Result<(), EngineError> {
    let (state, now) = (context.state(), wall_time());
    let volumes = if contents.volumes {
        volumes_with_data(&state)
    } else {
        Vec::new()
    };
    check_reachable(&state, &volumes)?;
    let images = if contents.images {
        copies::gather(context, &state).await
    } else {
        Vec::new()
    };
    let manifest = Manifest {
        version: format::VERSION,
        created: time_format::rfc3339_seconds(now),
        program: env!("CARGO_PKG_VERSION").to_owned(),
        node: context.node.clone(),
        cluster: state.cluster.as_ref().map(|cluster| cluster.id.clone()),
        stacks: state.stacks.keys().cloned().collect(),
        volumes: volumes.clone(),
    };
    let mut archive = DigestWriter {
        output,
        hash: Sha256::new(),
    };
    let manifest = to_json(&manifest)?;
    let manifest = format::entry(format::MANIFEST, &manifest, now);
    archive.write(&manifest).await?;
    let state = format::entry(format::STATE, &to_json(&*state)?, now);
    archive.write(&state).await?;
    if !images.is_empty() {
        write_images(context, &images, &mut archive).await?;
    }
    for names in volume_copies::consistency_groups(&context.state(), &volumes) {
        let root = format::volume_root(names.first().map_or("", String::as_str));
        let mut chunks = volumes::open(context, &names, &root, Purpose::File).await?;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| EngineError::internal(&error))?;
            archive.write(&chunk).await?;
        }
    }
    let end = format::end(archive.hash.clone().finalize(), now);
    archive.write(&end).await?;
    let flushed = archive.output.shutdown().await;
    flushed.map_err(|error| EngineError::internal(&error))
}

async fn write_images(
    context: &Context,
    images: &[String],
    archive: &mut DigestWriter<impl AsyncWrite + Unpin>,
) -> Result<(), EngineError> {
    let (mut reader, writer) = tokio::io::duplex(BUFFER_BYTES);
    let saving = async {
        Ok(context
            .images
            .save(images, SaveOptions::default(), writer)
            .await?)
    };
    let copying = async {
        for number in 0_u32.. {
            let mut part = Vec::new();
            let read = (&mut reader)
                .take(IMAGE_PART_BYTES)
                .read_to_end(&mut part)
                .await;
            if read.map_err(|error| EngineError::internal(&error))? == 0 {
                break;
            }
            archive
                .write(&format::entry(
                    &format!("{}{number:08}", format::IMAGES),
                    &part,
                    wall_time(),
                ))
                .await?;
        }
        Ok(())
    };
    tokio::try_join!(saving, copying).map(drop)
}

/// Checks that the volumes are reachable, before any container is stopped. A backup without these
/// volumes would displace older backups that have them.
fn check_reachable(state: &State, volumes: &[String]) -> Result<(), EngineError> {
    let mut volumes = volumes.iter().filter_map(|name| state.volumes.get(name));
    let Some(volume) = volumes.find(|volume| volume_copies::is_unreachable(state, volume)) else {
        return Ok(());
    };
    Err(EngineError::Unavailable(format!(
        "the node with volume {} is down: back up the other volumes with `wharfie volume backup`, and the cluster without `--volumes`",
        volume.spec.name
    )))
}

fn to_json(value: &impl Serialize) -> Result<Vec<u8>, EngineError> {
    serde_json::to_vec(value).map_err(|error| EngineError::internal(&error))
}

/// Returns the volumes that a backup can include: volumes that have been used and whose data is on
/// their node.
fn volumes_with_data(state: &State) -> Vec<String> {
    let volumes = state.volumes.values().filter(|volume| {
        volume.node().is_some()
            && !volume.removing
            && !volume.is_for_move
            && volume.spec.is_plain()
            && volume.spec.set_aside_from.is_none()
    });
    volumes.map(|volume| volume.spec.name.clone()).collect()
}

struct DigestWriter<W> {
    output: W,
    hash: Sha256,
}

impl<W: AsyncWrite + Unpin> DigestWriter<W> {
    async fn write(&mut self, bytes: &[u8]) -> Result<(), EngineError> {
        self.hash.update(bytes);
        let written = self.output.write_all(bytes).await;
        written.map_err(|error| EngineError::internal(&error))
    }
}

/// `PUT /x/cluster/restore?listen=&advertise=&until=`
pub(super) async fn restore(
    context: &Context,
    mut request: ApiRequest,
) -> ApiResult<Json<Restored>> {
    let addresses = InitRequest {
        listen: request.params.get("listen").map(str::to_owned),
        advertise: request.params.get("advertise").map(str::to_owned),
    };
    let until = request
        .params
        .get("until")
        .map(|text| {
            time_format::parse(text, wall_time())
                .ok_or_else(|| bad_request("`until` is not a time"))
        })
        .transpose()?;
    // Check this before the client sends the whole backup.
    context.membership.ensure_empty(&context.state())?;
    let input = SyncIoBridge::new(Upload::new(request.take_body()));
    let (volumes, runtime) = (context.volumes.clone(), Handle::current());
    let scratch = context.images.layers_root();
    let read = tasks::spawn_blocking(move || {
        read(input, &volumes, tempfile::tempfile_in(scratch)?, &runtime)
    });
    let (mut backup, images) = read
        .await
        .map_err(|error| EngineError::internal(&error))?
        .map_err(|error| bad_request(ErrorChain(&error).to_string()))?;
    if let Some(images) = images {
        context
            .images
            .load(tokio::fs::File::from_std(images), &Progress::new())
            .await?;
    }
    scheduler::backups::limit_inheritance(&mut backup.state, until);
    let mut restored = describe(&backup);
    restored.lost = context
        .membership
        .restore(&context.manager, backup, &addresses)
        .await?;
    Ok(Json(restored))
}

fn describe(backup: &ClusterBackup) -> Restored {
    let volumes: Vec<String> = (backup.volumes.iter())
        .map(|(name, _)| name.clone())
        .collect();
    let state = &backup.state;
    Restored {
        stacks: state.stacks.keys().cloned().collect(),
        stopped_services: Vec::from_iter(stopped_services(&state.clone().indexed())),
        lost: Vec::new(),
        emptied: (state.volumes.values())
            .filter(|volume| {
                volume.copies.any(CopyKind::is_own) && volume.copies.is_in_use_on(&backup.node)
            })
            .map(|volume| volume.spec.name.clone())
            .filter(|name| !volumes.contains(name))
            .collect(),
        workers: (state.nodes.values())
            .filter(|node| node.role == Role::Worker)
            .map(|node| node.name().to_owned())
            .collect(),
        has_new_join_tokens: state.cluster.is_some(),
        revoked_tokens: state.ui_access.tokens.keys().cloned().collect(),
        paused_sources: state.sources.keys().cloned().collect(),
        other_managers: (state.nodes.values())
            .filter(|node| node.role == Role::Manager && node.id != backup.node)
            .map(|node| node.name().to_owned())
            .collect(),
        worker_volumes: (state.volumes.keys())
            .filter_map(|name| Some((name.clone(), worker_with(state, name)?.name().to_owned())))
            .collect(),
        volumes,
    }
}

/// Reads the whole archive. Its volumes are staged next to this host's volumes and deleted if the
/// archive is incomplete.
fn read(
    input: impl io::Read + Send,
    volumes: &Volumes,
    mut images: File,
    runtime: &Handle,
) -> Result<(ClusterBackup, Option<File>), BackupError> {
    let mut staged_volumes = Vec::new();
    let mut writer = wharfie_archive::reserve::Writer(&images);
    let (manifest, state) = format::read_with_images(input, &mut writer, |name, files| {
        let staged = runtime.block_on(volumes.stage());
        let staged = staged.map_err(io::Error::other)?;
        let root = Root::of_host(&staged.data()).map_err(io::Error::from)?;
        unpack_exactly(&root, files)?;
        staged_volumes.push((name.to_owned(), staged));
        Ok(())
    })?;
    staged_volumes.retain(|(name, _)| worker_with(&state, name).is_none());
    let backup = ClusterBackup {
        node: manifest.node,
        state,
        volumes: staged_volumes,
    };
    images.rewind()?;
    Ok((backup, (images.metadata()?.len() > 0).then_some(images)))
}
