//! Serves a directory to restic.
//!
//! Source: restic's manual, "REST Backend" (API version 2) and "Repository Layout".

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, SeekFrom};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::TryStreamExt as _;
use http::{Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag};
use nix::sys::stat::Mode;
use serde::Serialize;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _, BufWriter};
use tokio_util::io::ReaderStream;
use wharfie_archive::reserve;
use wharfie_cluster::peer::{self, refuse};
use wharfie_model::sha256::Sha256;
use wharfie_sys::body::Body;
use wharfie_sys::proc::descriptor_path;
use wharfie_sys::{if_exists, tasks};

use super::rights::Rights;
use super::{DIRECTORY, PATH, lock_owners};
use crate::response::set_content_type;

const KINDS: [&str; 5] = ["data", "index", "keys", "locks", "snapshots"];
const CONFIG: &str = "config";
const BUFFER_BYTES: usize = 128 << 10;

#[derive(Serialize)]
struct Entry {
    name: String,
    size: u64,
}

/// Serves a request that has the token.
pub(super) async fn answer(
    data_root: Arc<Path>,
    rights: Rights,
    request: Request<Incoming>,
) -> Response<Body> {
    route(data_root, rights, request)
        .await
        .unwrap_or_else(|error| {
            let status = match error.kind() {
                ErrorKind::NotFound => return refuse(StatusCode::NOT_FOUND, "no such file"),
                ErrorKind::PermissionDenied | ErrorKind::AlreadyExists => StatusCode::FORBIDDEN,
                ErrorKind::InvalidInput => StatusCode::BAD_REQUEST,
                ErrorKind::StorageFull => StatusCode::INSUFFICIENT_STORAGE,
                _ => StatusCode::INTERNAL_SERVER_ERROR,
            };
            tracing::warn!(%error, "cannot serve a request for the backup repository");
            refuse(status, error.to_string())
        })
}

async fn route(
    data_root: Arc<Path>,
    rights: Rights,
    request: Request<Incoming>,
) -> io::Result<Response<Body>> {
    let (root, (head, body)) = (data_root.join(DIRECTORY), request.into_parts());
    let path = head
        .uri
        .path()
        .strip_prefix(PATH)
        .ok_or(ErrorKind::InvalidInput)?;
    let file = locate(path)
        .map(|it| root.join(it))
        .ok_or(ErrorKind::InvalidInput);
    if !rights.allow(&data_root, &head.method, path)? {
        return Ok(refuse(
            StatusCode::FORBIDDEN,
            "a worker can only add snapshots",
        ));
    }
    match head.method {
        Method::GET if path.strip_suffix('/').is_some_and(|it| KINDS.contains(&it)) => {
            let directory = root.join(path);
            let mut response =
                peer::answer(&tasks::spawn_blocking(move || list(&directory)).await??);
            set_content_type(&mut response, "application/vnd.x.restic.rest.v2");
            return Ok(response);
        }
        Method::GET | Method::HEAD => return read(&file?, head.headers.get(header::RANGE)).await,
        Method::POST if path.is_empty() => tasks::spawn_blocking(move || create(&root)).await??,
        Method::POST => {
            let lock = path.strip_prefix("locks/").map(str::to_owned);
            let on_creation = move || match (lock, rights) {
                (Some(lock), Rights::Append(node)) => lock_owners::record(&data_root, &lock, &node),
                _ => Ok(()),
            };
            write(
                file?,
                Body::new(body),
                path.starts_with("data/"),
                on_creation,
            )
            .await?;
        }
        Method::DELETE => tokio::fs::remove_file(file?).await?,
        _ => return Err(ErrorKind::InvalidInput.into()),
    }
    Ok(Response::new(Body::empty()))
}

/// Returns the place of a file in the repository, or `None` if restic has no such file.
fn locate(path: &str) -> Option<String> {
    match path.split_once('/') {
        None => (path == CONFIG).then(|| path.to_owned()),
        Some((_, name)) if name.len() != 64 || !name.bytes().all(|it| it.is_ascii_hexdigit()) => {
            None
        }
        Some(("data", name)) => Some(format!("data/{name:.2}/{name}")),
        Some((kind, _)) => KINDS.contains(&kind).then(|| path.to_owned()),
    }
}

fn create(root: &Path) -> io::Result<()> {
    let packs = (0..=u8::MAX).map(|it| format!("data/{it:02x}"));
    for name in packs.chain(KINDS.map(str::to_owned)) {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(root.join(name))?;
    }
    Ok(nix::unistd::syncfs(File::open(root)?)?)
}

fn list(directory: &Path) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for entry in if_exists::entries(directory)? {
        match if_exists::found(entry.metadata())? {
            Some(it) if it.is_dir() => entries.extend(list(&entry.path())?),
            Some(it) => entries.push(Entry {
                name: entry.file_name().to_string_lossy().into_owned(),
                size: it.len(),
            }),
            None => {}
        }
    }
    Ok(entries)
}

async fn read(path: &Path, range: Option<&header::HeaderValue>) -> io::Result<Response<Body>> {
    let mut file = tokio::fs::File::open(path).await?;
    let size = file.metadata().await?.len();
    let (mut response, mut length) = (Response::builder(), size);
    if let Some(range) = range.filter(|it| *it != "bytes=0-") {
        let Some((first, last)) = range.to_str().ok().and_then(|it| parse_range(it, size)) else {
            return Ok(refuse(StatusCode::RANGE_NOT_SATISFIABLE, "invalid range"));
        };
        file.seek(SeekFrom::Start(first)).await?;
        length = last - first + 1;
        response = response.status(StatusCode::PARTIAL_CONTENT).header(
            header::CONTENT_RANGE,
            format!("bytes {first}-{last}/{size}"),
        );
    }
    let body = Body::from_stream(ReaderStream::with_capacity(file.take(length), BUFFER_BYTES));
    response
        .header(header::CONTENT_LENGTH, length)
        .body(body)
        .map_err(io::Error::other)
}

/// Returns the first and the last byte of `bytes=FIRST-[LAST]`.
fn parse_range(text: &str, size: u64) -> Option<(u64, u64)> {
    let (first, last) = text.strip_prefix("bytes=")?.split_once('-')?;
    let last = if last.is_empty() {
        u64::MAX
    } else {
        last.parse().ok()?
    };
    Some((first.parse().ok()?, last.min(size.checked_sub(1)?)))
        .filter(|(first, last)| first <= last)
}

/// The file gets its name once it is complete and on disk, so a crash leaves nothing behind. Packs leave room
/// for the node's own data; a prune on a full disk still has to write the other files.
async fn write(
    path: PathBuf,
    body: Body,
    is_pack: bool,
    on_creation: impl FnOnce() -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    let parent = path.parent().ok_or(ErrorKind::InvalidInput)?;
    // A repository that was copied here may lack its empty directories.
    if !parent.try_exists()? {
        fs::create_dir(parent)?;
    }
    let directory = File::open(parent)?;
    let flags = OFlag::O_TMPFILE | OFlag::O_WRONLY | OFlag::O_CLOEXEC;
    let file = File::from(nix::fcntl::open(parent, flags, Mode::S_IRUSR)?);
    let mut output =
        BufWriter::with_capacity(BUFFER_BYTES, tokio::fs::File::from_std(file.try_clone()?));
    let (mut chunks, mut hash) = (body.into_data_stream(), Sha256::new());
    while let Some(chunk) = chunks.try_next().await? {
        hash.update(&chunk);
        output.write_all(&chunk).await?;
    }
    output.flush().await?;
    let is_intact = path.ends_with(hex::encode(hash.finalize()));
    if !is_intact && !path.ends_with(CONFIG) {
        return Err(ErrorKind::InvalidInput.into());
    }
    tasks::spawn_blocking(move || {
        is_pack.then(|| reserve::check(&file, 1)).transpose()?;
        file.sync_all()?;
        match nix::unistd::linkat(
            AT_FDCWD,
            &descriptor_path(&file),
            AT_FDCWD,
            &path,
            AtFlags::AT_SYMLINK_FOLLOW,
        ) {
            // A repeated upload.
            Err(nix::errno::Errno::EEXIST) if is_intact => {}
            Err(error) => return Err(error.into()),
            Ok(()) => on_creation()?,
        }
        directory.sync_all()
    })
    .await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_of_a_repository_have_a_place() {
        let name = "ab".repeat(32);
        assert_eq!(
            locate(&format!("data/{name}")),
            Some(format!("data/ab/{name}"))
        );
        for path in [
            "",
            "..",
            "keys",
            "keys/",
            "keys/../x",
            &format!("../{name}"),
            &format!("/{name}"),
        ] {
            assert_eq!(locate(path), None, "{path}");
        }
    }

    #[test]
    fn a_range_stays_within_its_file() {
        let ranges = [
            "bytes=2-4",
            "bytes=2-",
            "bytes=2-99",
            "bytes=10-",
            "bytes=4-2",
        ]
        .map(|it| parse_range(it, 10));
        assert_eq!(
            ranges,
            [Some((2, 4)), Some((2, 9)), Some((2, 9)), None, None]
        );
    }
}
