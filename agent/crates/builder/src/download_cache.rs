//! Keeps the files that `ADD` has downloaded.
//!
//! | the file has | a later build |
//! |---|---|
//! | a `--checksum` | sends no request |
//! | an ETag | sends a conditional request |
//! | neither | downloads the file again |
//!
//! An entry is verified by its digest whenever it is used, so it needs no fsync.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::StatusCode;
use wharfie_build_input::fetch::{
    Downloaded, FetchError, SourceCredentials, download, receive, request, set_attributes,
};
use wharfie_dockerfile::plan::Sharing;
use wharfie_image::digest::Hashing;
use wharfie_syntax::source_url::SourceUrl;
use wharfie_sys::tasks::blocking;

use crate::cache_mount::{CacheMounts, CacheRequest};

/// Entries that no build has used for this long are removed.
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
const CONTENT: &str = "content";
const RECORD: &str = "record.json";

pub(crate) struct DownloadCache {
    pub(crate) entries: CacheMounts,
}

impl DownloadCache {
    pub(crate) fn new(root: PathBuf) -> Self {
        let entries = CacheMounts::new(root);
        Self { entries }
    }

    /// Writes a file to `path`, using the cache if it is up to date. Returns whether the cache was
    /// used.
    pub(crate) async fn fetch(
        &self,
        url: &SourceUrl,
        checksum: Option<&str>,
        credentials: &SourceCredentials,
        path: &Path,
    ) -> Result<bool, FetchError> {
        let id = format!("{}\0{}", url.reveal(), checksum.unwrap_or_default());
        let entry = self.entries.acquire(CacheRequest {
            id: &id,
            sharing: Sharing::Locked,
            uid: 0,
            gid: 0,
            mode: 0o700,
            content: "",
        });
        let entry = entry.await.map_err(|source| FetchError::Write {
            path: path.to_owned(),
            source,
        })?;
        self.entries.expire(MAX_AGE, u64::MAX);
        let directory = entry.files();
        let record = fs::read(directory.join(RECORD)).ok();
        let cached: Option<Downloaded> = record.and_then(|json| serde_json::from_slice(&json).ok());
        let response = match &cached {
            Some(cached) if checksum == Some(cached.digest.as_str()) => None,
            cached => Some(request(url, credentials, cached.as_ref()).await?),
        };
        let changed = response.filter(|response| response.status() != StatusCode::NOT_MODIFIED);
        let downloaded = match (changed, cached) {
            (Some(response), _) => receive(url, checksum, response, path).await?,
            (None, Some(cached)) if restore(&directory, cached.clone(), path).await.is_ok() => {
                return Ok(true);
            }
            (None, _) => download(url, checksum, credentials, path).await?,
        };
        if (checksum.is_some() || downloaded.etag.is_some())
            && let Err(error) = store(&directory, &downloaded, path)
        {
            tracing::warn!(%url, %error, "cannot cache a download");
        }
        Ok(false)
    }
}

/// Copies the content of an entry to `path`; fails if it is damaged.
async fn restore(entry: &Path, record: Downloaded, path: &Path) -> io::Result<()> {
    let (content, path) = (entry.join(CONTENT), path.to_owned());
    blocking(move || {
        let mut target = Hashing::new(File::create(path)?);
        io::copy(&mut File::open(content)?, &mut target)?;
        let (digest, _, file) = target.finish();
        if digest.to_string() != record.digest {
            return Err(io::ErrorKind::InvalidData.into());
        }
        set_attributes(&file, record.modified)
    })
    .await
}

fn store(entry: &Path, record: &Downloaded, path: &Path) -> io::Result<()> {
    let content = entry.join(CONTENT);
    if content.exists() {
        fs::remove_file(&content)?;
    }
    fs::hard_link(path, content)?;
    fs::write(entry.join(RECORD), serde_json::to_vec(record)?)
}
