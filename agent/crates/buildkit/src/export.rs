//! Delivers a build's results: pushes images to registries, and sends files to the client.
//!
//! Source: moby/buildkit, `session/filesync/filesync.go`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bollard_buildkit_proto::moby::filesync::packet::BytesMessage;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio_util::io::SyncIoBridge;
use wharfie_builder::pack_files;
use wharfie_image::{Credentials, Image, ImageError, Progress, Pushed, Reference, Removal};
use wharfie_sys::error_chain::ErrorChain;

use crate::auth;
use crate::file_send::send_files;
use crate::grpc::{Channel, Status};
use crate::output::{Output, OutputKind};
use crate::server::{Backend, BuildKit};
use crate::session::Session;

const SEND: &str = "/moby.filesync.v1.FileSend/DiffCopy";
/// The header that carries the output's zero-based index.
const OUTPUT: &str = "buildkit-attachable-exporter-id";
/// Size of the buffer for a slow client.
const BUFFER_BYTES: usize = 256 << 10;

/// Sends all results. Returns the manifest of a pushed image.
pub async fn send_outputs(
    buildkit: &BuildKit,
    session: &Session,
    outputs: &[Output],
    images: &[Arc<Image>],
) -> Result<Option<Pushed>, Status> {
    let channel = &session.channel;
    let names = outputs.iter().flat_map(Output::pushed_names).cloned();
    let logins = auth::logins(session, names).await;
    let mut pushed = None;
    for (number, output) in outputs.iter().enumerate() {
        let number = number.to_string();
        match output.kind {
            OutputKind::Image { .. } => {
                for name in output.pushed_names() {
                    pushed = Some(push(buildkit, name, &logins).await.map_err(failed)?);
                }
            }
            OutputKind::Archive => {
                let names = output.names.iter().map(|name| name.parse::<Reference>());
                let names: Vec<Reference> =
                    names.collect::<Result<_, _>>().map_err(Status::invalid)?;
                let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
                let saving = buildkit.backend.images.save_as(images, names, writer);
                let saving = async { saving.await.map_err(failed) };
                tokio::try_join!(saving, send_stream(channel, &number, reader))?;
            }
            OutputKind::Tar => {
                for image in images {
                    let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
                    let writer = SyncIoBridge::new(writer);
                    let (layers, _guard) = buildkit
                        .backend
                        .images
                        .open_layers(&image.config.diff_ids)
                        .await
                        .map_err(failed)?;
                    let packing = pack_files(layers, writer);
                    let packing = async {
                        packing
                            .await
                            .map_err(|error| Status::new(error.to_string()))
                    };
                    tokio::try_join!(packing, send_stream(channel, &number, reader))?;
                }
            }
            OutputKind::Directory => {
                for image in images {
                    // In a multi-platform build, each platform gets its own directory.
                    let platform = image.config.platform.short().to_string().replace('/', "_");
                    let directory = (images.len() > 1).then_some(platform);
                    let (layers, _guard) = buildkit
                        .backend
                        .images
                        .open_layers(&image.config.diff_ids)
                        .await
                        .map_err(failed)?;
                    let metadata = [(OUTPUT, number.as_str())];
                    let stream = channel.stream(SEND, &metadata)?;
                    send_files(stream, layers, directory).await?;
                }
            }
        }
    }
    remove_unwanted(buildkit, outputs, images).await;
    Ok(pushed)
}

async fn push(
    buildkit: &BuildKit,
    name: &str,
    logins: &BTreeMap<String, Credentials>,
) -> Result<Pushed, ImageError> {
    let reference: Reference = name.parse()?;
    let login = logins
        .get(reference.registry())
        .cloned()
        .unwrap_or_default();
    let progress = Progress::new();
    buildkit
        .backend
        .images
        .push(&reference, None, login, &progress)
        .await
}

/// Removes images that the client did not ask to store. The build cache keeps their layers.
async fn remove_unwanted(buildkit: &BuildKit, outputs: &[Output], images: &[Arc<Image>]) {
    let is_stored = |output: &Output| matches!(output.kind, OutputKind::Image { .. });
    if outputs.is_empty() || outputs.iter().any(is_stored) {
        return;
    }
    let Backend {
        images: store,
        used_by,
        ..
    } = &buildkit.backend;
    for image in images.iter().filter(|image| image.tags.is_empty()) {
        let id = image.id.to_string();
        // An image that a container uses is kept.
        let _ = store.remove(&id, Removal::Careful, used_by).await;
    }
}

fn failed(error: ImageError) -> Status {
    Status::new(ErrorChain(&error).to_string())
}

/// Sends a single file to the output with this number.
async fn send_stream(
    channel: &Channel,
    number: &str,
    mut content: impl AsyncRead + Unpin,
) -> Result<(), Status> {
    let (output, mut answers) = channel.stream::<_, BytesMessage>(SEND, &[(OUTPUT, number)])?;
    let mut piece = vec![0; BUFFER_BYTES];
    let ended = async {
        while answers.next().await?.is_some() {}
        Ok::<_, Status>(())
    };
    let sending = async {
        loop {
            let length = content.read(&mut piece).await;
            let length = length.map_err(|error| Status::new(error.to_string()))?;
            if length == 0 {
                output.end();
                return Ok(());
            }
            let data = piece[..length].to_vec();
            // If the client closed the call, its message stream reports the reason.
            if output.send(BytesMessage { data }).await.is_err() {
                return Ok(());
            }
        }
    };
    tokio::try_join!(sending, ended).map(drop)
}
