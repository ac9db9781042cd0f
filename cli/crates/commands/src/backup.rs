//! Transfers backups between files and the node. The node only handles unencrypted archives. Files
//! are optionally encrypted by the client, so their passphrase never leaves this host.

mod running;

use std::fs::{self, File};
use std::io::{self, BufWriter, IsTerminal as _, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use thiserror::Error;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::io::{StreamReader, SyncIoBridge};
use tokio_util::sync::CancellationToken;
use wharfie_client::{Body, Client};
use wharfie_output as output;

pub(crate) use self::running::RunningBefore;
use crate::commands::login::{Echo, read_line};
use crate::download::link_target;
use crate::error::{CliError, INTERRUPTED};
use crate::exec_session::termination_signal;

/// Maximum number of chunks queued for the node.
const CHUNK_QUEUE_LEN: usize = 16;
const CHUNK_BYTES: usize = 64 << 10;
/// Thread stack size, large enough for deeply nested directories.
const STACK_BYTES: usize = 16 << 20;
/// Cleanup timeout after an interrupt, so that a slow disk or a blocked pipe cannot hang the
/// command.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Options of commands that write a backup.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct EncryptionArgs {
    /// Encrypt the backup, prompting for a passphrase
    #[arg(long)]
    encrypt: bool,
    #[command(flatten)]
    passphrase: PassphraseArgs,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PassphraseArgs {
    /// Read the backup's passphrase from the first line of this file
    #[arg(long, value_name = "PATH")]
    passphrase_file: Option<PathBuf>,
}

impl EncryptionArgs {
    fn passphrase(&self) -> Result<Option<String>, CliError> {
        let is_encrypted = self.encrypt || self.passphrase.passphrase_file.is_some();
        is_encrypted.then(|| self.passphrase.read_new()).transpose()
    }
}

impl PassphraseArgs {
    pub(crate) fn read(&self) -> io::Result<String> {
        match &self.passphrase_file {
            Some(path) => wharfie_backup::read_passphrase(path),
            None => ask("Passphrase: "),
        }
    }

    /// Like [`Self::read`], but prompts twice.
    pub(crate) fn read_new(&self) -> Result<String, CliError> {
        let passphrase = self.read()?;
        if self.passphrase_file.is_none() && ask("Confirm the passphrase: ")? != passphrase {
            return Err(CliError::new("the passphrases do not match"));
        }
        if passphrase.is_empty() {
            return Err(CliError::new("the passphrase is empty"));
        }
        Ok(passphrase)
    }
}

fn ask(question: &str) -> io::Result<String> {
    if !io::stdin().is_terminal() {
        let reason = "cannot prompt for the passphrase without a terminal: use --passphrase-file";
        return Err(io::Error::other(reason));
    }
    read_line(question, Echo::Off)
}

/// Returns whether `file` is `-`, meaning standard input or output.
fn is_standard(file: &Path) -> bool {
    file == Path::new("-")
}

/// Writes an archive from the node to a file or to standard output. The file only appears once it
/// is complete.
pub(crate) async fn save(
    client: &Client,
    path: &str,
    file: &Path,
    encryption: &EncryptionArgs,
) -> Result<(), CliError> {
    if is_standard(file) && output::stdout_is_terminal() {
        return Err(CliError::new("refusing to write a backup to a terminal")
            .hint("Specify a file, or redirect the output."));
    }
    let passphrase = encryption.passphrase()?;
    let body = client.download(path).await?.into_body();
    let interrupted = CancellationToken::new();
    let chunks = archive_data(body, interrupted.clone());
    let input = SyncIoBridge::new(StreamReader::new(chunks));
    let target = file.to_owned();
    let mut storing =
        tokio::task::spawn_blocking(move || store(input, &target, passphrase.as_deref()));
    let code = tokio::select! {
        stored = &mut storing => return stored?.map_err(|error| failure(error, file)),
        code = termination_signal() => code,
        _ = tokio::signal::ctrl_c() => INTERRUPTED,
    };
    // The thread deletes the incomplete file.
    interrupted.cancel();
    let _ = timeout(CLEANUP_TIMEOUT, storing).await;
    Err(CliError::silent(code))
}

/// The reason why the node could not complete an archive.
#[derive(Debug, Error)]
#[error("{0}")]
struct NodeError(String);

fn failure(error: io::Error, file: &Path) -> CliError {
    let is_of_node = error.get_ref().is_some_and(|cause| cause.is::<NodeError>());
    if is_of_node {
        return error.into();
    }
    CliError::from(error).context(format!("cannot write the backup {}", file.display()))
}

/// Returns the archive's data as a stream, which ends with an error if the node reports one or the
/// command is interrupted.
fn archive_data<B>(body: B, interrupted: CancellationToken) -> BoxStream<'static, io::Result<Bytes>>
where
    B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>> + Send,
{
    let next = |(mut body, interrupted): (B, CancellationToken)| async move {
        let data = tokio::select! {
            frame = body.frame() => frame?.map_err(io::Error::other).and_then(data_of),
            () = interrupted.cancelled() => Err(io::Error::other("interrupted")),
        };
        Some((data, (body, interrupted)))
    };
    futures::stream::unfold((body, interrupted), next).boxed()
}

fn data_of(frame: Frame<Bytes>) -> io::Result<Bytes> {
    let frame = match frame.into_data() {
        Ok(data) => return Ok(data),
        Err(frame) => frame,
    };
    let trailers = frame.trailers_ref();
    match trailers.and_then(|trailers| trailers.get(wharfie_api_types::header::ERROR_TRAILER)) {
        Some(reason) => {
            let reason = String::from_utf8_lossy(reason.as_bytes()).into_owned();
            Err(io::Error::other(NodeError(reason)))
        }
        None => Ok(Bytes::new()),
    }
}

fn store(input: impl Read, file: &Path, passphrase: Option<&str>) -> io::Result<()> {
    if is_standard(file) {
        return wharfie_backup::store(input, io::stdout().lock(), passphrase);
    }
    // A device or a pipe must not be replaced by a file.
    if fs::metadata(file).is_ok_and(|metadata| !metadata.is_file()) {
        let device = File::options().write(true).open(file)?;
        return wharfie_backup::store(input, device, passphrase);
    }
    wharfie_backup::store_file(input, &link_target(file)?, passphrase)
}

/// Opens a backup without decompressing it. Prompts for the passphrase if it is encrypted.
pub(crate) fn open(
    file: &Path,
    passphrase: PassphraseArgs,
) -> Result<Box<dyn Read + Send>, CliError> {
    let input: Box<dyn Read + Send> = if is_standard(file) {
        Box::new(io::stdin())
    } else {
        let opened = File::open(file);
        Box::new(opened.with_context(|| format!("cannot read {}", file.display()))?)
    };
    let opened = wharfie_backup::open(input, move || passphrase.read());
    Ok(opened.with_context(|| format!("cannot open the backup {}", file.display()))?)
}

/// Returns a request body that streams from a reader.
pub(crate) fn body_of(mut input: impl Read + Send + 'static) -> Result<Body, CliError> {
    body_by(move |output| io::copy(&mut input, output).map(drop))
}

/// Returns a request body that is written by a thread. An error aborts the request, so the node
/// never mistakes a partial body for a complete one.
pub(crate) fn body_by(
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> Result<Body, CliError> {
    let (chunk_tx, mut chunk_rx) = mpsc::channel(CHUNK_QUEUE_LEN);
    let writing = move || {
        let mut output = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(chunk_tx.clone()));
        if let Err(error) = write(&mut output).and_then(|()| output.flush()) {
            // Fails if the node has rejected the request.
            let _ = chunk_tx.blocking_send(Err(error));
        }
    };
    std::thread::Builder::new()
        .name("backup".to_owned())
        .stack_size(STACK_BYTES)
        .spawn(writing)?;
    let chunks = futures::stream::poll_fn(move |context| chunk_rx.poll_recv(context));
    let frames = chunks.map(|chunk| chunk.map(Frame::data));
    Ok(BodyExt::boxed(StreamBody::new(frames)))
}

struct ChunkWriter(mpsc::Sender<io::Result<Bytes>>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .blocking_send(Ok(Bytes::copy_from_slice(bytes)))
            .map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use hyper::HeaderMap;

    use super::*;

    /// Stores an archive that begins with these frames and never ends. Returns the error.
    async fn stored(frames: Vec<Frame<Bytes>>, interrupted: CancellationToken) -> String {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        let frames = stream::iter(frames).map(Ok::<_, io::Error>);
        let body = StreamBody::new(frames.chain(stream::pending()));
        let input = SyncIoBridge::new(StreamReader::new(archive_data(body, interrupted)));
        let target = file.clone();
        let storing = tokio::task::spawn_blocking(move || store(input, &target, None));
        let error = storing.await.unwrap().unwrap_err();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        format!("{:?}", failure(error, Path::new("file")))
    }

    #[tokio::test]
    async fn incomplete_archive_leaves_no_file_and_reports_the_reason() {
        let data = || Frame::data(Bytes::from_static(b"data"));
        let reason = "service `db`: backup.before command failed"
            .parse()
            .unwrap();
        let name = hyper::header::HeaderName::from_static(wharfie_api_types::header::ERROR_TRAILER);
        let trailers = Frame::trailers(HeaderMap::from_iter([(name, reason)]));
        let error = stored(vec![data(), trailers], CancellationToken::new()).await;
        assert!(error.contains("backup.before command"), "{error}");
        assert!(!error.contains("cannot write"), "{error}");
        let interrupted = CancellationToken::new();
        interrupted.cancel();
        let error = stored(vec![data()], interrupted).await;
        assert!(error.contains("cannot write the backup file"), "{error}");
    }
}
