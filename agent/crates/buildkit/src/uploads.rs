//! Context archives for session builds, which older clients upload in a separate request.
//!
//! ```text
//! POST /build?remote=upload-request&buildid=7   ── waits for ─┐
//! POST /build?buildid=upload-request:7          ── archive ───┴─► context
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use wharfie_build_input::ReceiveError;
use wharfie_build_input::TemporaryContext;
use wharfie_sys::error_chain::ErrorChain;

use crate::grpc::Status;

/// A client sends both requests at the same time.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);

type Upload = Result<Arc<TemporaryContext>, Status>;

/// Pending uploads, keyed by the client-assigned build ID.
#[derive(Default)]
pub struct Uploads(watch::Sender<BTreeMap<String, Upload>>);

impl Uploads {
    /// Offers an archive until the build has taken it.
    pub async fn offer(&self, build: &str, received: Result<TemporaryContext, ReceiveError>) {
        let received = received.map(Arc::new);
        let received = received.map_err(|error| Status::new(ErrorChain(&error).to_string()));
        self.0.send_modify(|uploads| {
            uploads.insert(build.to_owned(), received);
        });
        let _offered = Offered { all: self, build };
        let mut uploads = self.0.subscribe();
        let is_taken = uploads.wait_for(|uploads| !uploads.contains_key(build));
        let _ = tokio::time::timeout(UPLOAD_TIMEOUT, is_taken).await;
    }

    /// Waits for the archive of a build.
    pub async fn take(&self, build: &str) -> Upload {
        let mut uploads = self.0.subscribe();
        let is_offered = uploads.wait_for(|uploads| uploads.contains_key(build));
        let offered = tokio::time::timeout(UPLOAD_TIMEOUT, is_offered).await;
        let upload = match offered {
            Ok(Ok(uploads)) => uploads.get(build).cloned(),
            _ => None,
        };
        self.remove(build);
        upload.unwrap_or_else(|| Err(Status::new("the client did not send an archive")))
    }

    fn remove(&self, build: &str) {
        self.0.send_modify(|uploads| drop(uploads.remove(build)));
    }
}

/// A pending archive. The client may cancel its request before the build takes the archive.
struct Offered<'a> {
    all: &'a Uploads,
    build: &'a str,
}

impl Drop for Offered<'_> {
    fn drop(&mut self) {
        self.all.remove(self.build);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_build_gets_its_archive_whichever_request_comes_first() {
        let uploads = Uploads::default();
        let archive = || async {
            let directory = tempfile::tempdir().unwrap();
            TemporaryContext::receive(std::io::Cursor::new("FROM a"), directory).await
        };
        let received = archive().await;
        let (taken, ()) = tokio::join!(uploads.take("1"), uploads.offer("1", received));
        assert!(taken.unwrap().files().join("Dockerfile").exists());
        let received = archive().await;
        let ((), taken) = tokio::join!(uploads.offer("2", received), uploads.take("2"));
        assert!(taken.is_ok() && uploads.0.borrow().is_empty());
    }
}
