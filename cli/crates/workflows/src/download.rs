//! Saves the body of a response, such as an image archive.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use http_body_util::BodyExt as _;
use hyper::Method;
use hyper::body::Incoming;
use tempfile::NamedTempFile;
use tokio::fs::File;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use wharfie_client::Client;

use crate::error::CliError;

/// Writes the body of a response to a file or to standard output.
pub async fn download(client: &Client, path: &str, file: Option<&Path>) -> Result<(), CliError> {
    let body = client.fetch(Method::GET, path).await?.into_body();
    if let Some(file) = file.filter(|_| client.is_dry_run()) {
        return Err(CliError::dry_run(format!("write {}", file.display())));
    }
    let Some(file) = file else {
        return write_body(body, tokio::io::stdout()).await;
    };
    let cannot_create = || format!("cannot create {}", file.display());
    if file.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        let device = File::create(file).await.with_context(cannot_create)?;
        return write_body(body, device).await;
    }
    // As in Docker, a failure keeps the previous file and leaves no partial new one.
    let target = std::path::absolute(link_target(file)?)?;
    let directory = target.parent().unwrap_or(&target);
    let temporary = NamedTempFile::new_in(directory).with_context(cannot_create)?;
    let (partial, path) = temporary.into_parts();
    write_body(body, File::from_std(partial)).await?;
    Ok(path.persist(target).with_context(cannot_create)?)
}

async fn write_body(mut body: Incoming, mut out: impl AsyncWrite + Unpin) -> Result<(), CliError> {
    while let Some(frame) = body.frame().await {
        let frame =
            frame.context("the connection to the node was lost: the output is incomplete")?;
        if let Ok(bytes) = frame.into_data() {
            out.write_all(&bytes).await?;
        }
    }
    out.flush().await?;
    Ok(())
}

/// Returns the path to replace when writing a file: the target of a symbolic link, otherwise the
/// path itself.
pub fn link_target(path: &Path) -> io::Result<PathBuf> {
    if path.is_symlink() {
        path.canonicalize()
    } else {
        Ok(path.to_owned())
    }
}
