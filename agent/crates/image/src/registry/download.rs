//! Downloads one blob to a file, verifies its digest, and resumes after a broken connection.

use tempfile::{NamedTempFile, TempPath};

use super::super::digest::Hashing;
use super::super::manifest::Descriptor;
use super::super::store::{ContentStore, failed};
use super::{
    CONTENT_RANGE, FailedAttempt, Registry, RequestedContent, Response, StatusCode, ThroughputGuard,
};
use crate::error::registry::RegistryError;

/// An attempt that delivered this many bytes counts as progress and resets the attempt counter to
/// 1.
const ATTEMPT_RESET_BYTES: u64 = 1 << 20;

/// The progress of a download.
pub(crate) enum DownloadEvent {
    /// Bytes of the blob that have arrived so far.
    Received(u64),
    RetryIn(std::time::Duration),
}

impl Registry {
    /// Downloads a blob. The returned file has the digest and the size of the descriptor.
    pub(crate) async fn download(
        &self,
        blob: &Descriptor,
        store: &ContentStore,
        mut on_event: impl FnMut(DownloadEvent),
    ) -> Result<TempPath, RegistryError> {
        let mut file = Hashing::new(store.temporary()?);
        let mut attempt = 1;
        loop {
            let before = file.length();
            let Err(failed) = self
                .download_once(blob, store, &mut file, &mut on_event)
                .await
            else {
                break;
            };
            if file.length() >= before + ATTEMPT_RESET_BYTES {
                attempt = 1;
            }
            if !failed.should_retry(attempt) {
                return Err(failed.error);
            }
            let backoff = self.backoff(attempt, failed.retry_after);
            tracing::debug!(blob = %blob.digest, error = %failed.error, ?backoff, "download failed, retrying");
            on_event(DownloadEvent::RetryIn(backoff));
            tokio::time::sleep(backoff).await;
            attempt += 1;
        }
        let (actual, _, file) = file.finish();
        if actual != blob.digest {
            return Err(RegistryError::Digest {
                what: format!("blob {}", blob.digest),
                expected: blob.digest,
                actual,
            });
        }
        Ok(file.into_temp_path())
    }

    async fn download_once(
        &self,
        blob: &Descriptor,
        store: &ContentStore,
        file: &mut Hashing<NamedTempFile>,
        on_event: &mut impl FnMut(DownloadEvent),
    ) -> Result<(), FailedAttempt> {
        let offset = file.length();
        if offset == blob.size && offset > 0 {
            return Ok(());
        }
        let from = (offset > 0).then_some(offset);
        let mut response = self
            .get(
                &format!("blobs/{}", blob.digest),
                from,
                RequestedContent::Blob(blob.digest),
            )
            .await?;
        if offset > 0 && !resumes_at(&response, offset) {
            // The registry ignored the range, and sends the whole blob.
            *file = Hashing::new(store.temporary().map_err(RegistryError::from)?);
        }
        if let Some(length) = response.content_length()
            && file.length() + length != blob.size
        {
            return Err(wrong_length(blob, file.length() + length).into());
        }
        let mut throughput = ThroughputGuard::start();
        while let Some(chunk) = response
            .chunk()
            .await
            .map_err(|error| self.broken(super::causes(&error)))?
        {
            self.check_throughput(&mut throughput, chunk.len())?;
            let length = file.length() + chunk.len() as u64;
            if length > blob.size {
                return Err(wrong_length(blob, length).into());
            }
            let path = store.blob_path(&blob.digest);
            let written = file.append(&chunk);
            written.map_err(|error| RegistryError::from(failed("write", &path, error)))?;
            on_event(DownloadEvent::Received(length));
        }
        if file.length() < blob.size {
            return Err(self.broken("the content ended early".to_owned()));
        }
        Ok(())
    }
}

fn wrong_length(blob: &Descriptor, actual: u64) -> RegistryError {
    RegistryError::Length {
        what: format!("blob {}", blob.digest),
        expected: blob.size,
        actual,
    }
}

/// Returns whether the response is the rest of the content starting at byte `offset`.
fn resumes_at(response: &Response, offset: u64) -> bool {
    let range = response
        .headers()
        .get(CONTENT_RANGE)
        .and_then(|value| value.to_str().ok());
    response.status() == StatusCode::PARTIAL_CONTENT
        && range.is_some_and(|range| range.starts_with(&format!("bytes {offset}-")))
}
