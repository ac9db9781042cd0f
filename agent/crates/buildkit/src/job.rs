//! A build from the client's point of view: one call starts it, and other calls follow its progress
//! and control it.
//!
//! Newer clients act as BuildKit's frontend themselves:
//!
//! ```text
//! Solve (without a frontend) ─────────────────────────────────────────────► response
//! Status ────────────────────── progress ───────────────────────────────────►
//!     Ping · Solve (dockerfile.v0) ─► the build runs ─► its image · Return(image) ─┘
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bollard_buildkit_proto::moby::buildkit::v1::StatusResponse;
use parking_lot::Mutex;
use tokio::sync::watch;
use wharfie_api_types::x::build::BuildEvent;
use wharfie_image::Image;
use wharfie_sys::tasks;

use crate::content_store::ClientCaches;
use crate::grpc::Status;
use crate::output::Output;
use crate::progress::Progress;

/// Maximum number of builds retained. Finished builds are kept for clients that request their
/// progress late.
const MAX_JOBS: usize = 64;
/// Clients stop reading the progress a few seconds after the end of a build.
const LOG_RETENTION: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Jobs(Mutex<VecDeque<Arc<Job>>>);

impl Jobs {
    /// Returns the build with the given ID. A build's calls can arrive in any order, so the first
    /// call creates it.
    pub(crate) fn get(&self, id: &str) -> Arc<Job> {
        let mut jobs = self.0.lock();
        if let Some(job) = jobs.iter().find(|job| job.id == id) {
            return job.clone();
        }
        if jobs.len() >= MAX_JOBS
            && let Some(oldest) = jobs.iter().position(|job| job.is_finished())
        {
            jobs.remove(oldest);
        }
        let job = Arc::new(Job::new(id));
        jobs.push_back(job.clone());
        job
    }
}

pub(crate) struct Job {
    pub(crate) id: String,
    /// The first call's options, or the reason it was rejected, for use by later calls.
    request: watch::Sender<Option<Result<Arc<SolveRequest>, Status>>>,
    log: watch::Sender<Log>,
    progress: Mutex<Progress>,
    /// The ID of the image that the client chose as the result. Query-only clients choose none.
    returned: watch::Sender<Option<Result<Option<String>, Status>>>,
    /// The results for the client, keyed by BuildKit's names.
    response: Mutex<BTreeMap<String, String>>,
    /// The built images, one per platform.
    images: Mutex<Vec<Arc<Image>>>,
}

/// The `Solve` request of the `Control` service.
#[derive(Debug, Default)]
pub(crate) struct SolveRequest {
    pub(crate) session: String,
    pub(crate) entitlements: Vec<String>,
    pub(crate) outputs: Vec<Output>,
    pub(crate) caches: ClientCaches,
}

impl SolveRequest {
    /// Returns the names to tag the image with in the store.
    pub(crate) fn stored_names(&self) -> Vec<String> {
        let names = self.outputs.iter().flat_map(Output::stored_names);
        names.cloned().collect()
    }
}

#[derive(Default)]
struct Log {
    messages: Vec<Arc<StatusResponse>>,
    is_finished: bool,
}

impl Job {
    fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            request: watch::Sender::default(),
            log: watch::Sender::default(),
            progress: Mutex::new(Progress::new(id)),
            returned: watch::Sender::default(),
            response: Mutex::default(),
            images: Mutex::default(),
        }
    }

    pub(crate) fn respond(&self, name: &str, value: String) {
        let mut response = self.response.lock();
        response.insert(name.to_owned(), value);
    }

    pub(crate) fn response(&self) -> BTreeMap<String, String> {
        let response = self.response.lock();
        response.clone()
    }

    pub(crate) fn set_images(&self, images: Vec<Arc<Image>>) {
        *self.images.lock() = images;
    }

    pub(crate) fn images(&self) -> Vec<Arc<Image>> {
        let images = self.images.lock();
        images.clone()
    }

    /// Records the first call. If it is rejected, the build's other calls fail with the same error.
    pub(crate) fn begin(
        &self,
        request: Result<SolveRequest, Status>,
    ) -> Result<Arc<SolveRequest>, Status> {
        let request = request.map(Arc::new);
        self.request.send_replace(Some(request.clone()));
        request
    }

    /// Waits for the first call.
    pub(crate) async fn request(&self) -> Result<Arc<SolveRequest>, Status> {
        let mut requests = self.request.subscribe();
        let request = requests.wait_for(Option::is_some).await;
        let request = request.ok().and_then(|request| request.clone());
        request.unwrap_or_else(|| Err(Status::new("the build has not started")))
    }

    pub(crate) fn report(&self, event: BuildEvent) {
        let mut progress = self.progress.lock();
        let message = progress.message(event);
        drop(progress);
        self.add(message);
    }

    /// Reports that the Dockerfile was read.
    pub(crate) fn report_definition(&self, title: String) {
        let mut progress = self.progress.lock();
        let messages = progress.definition(title);
        drop(progress);
        for message in messages {
            self.add(message);
        }
    }

    /// Displays work that is not a Dockerfile step as if it were one.
    pub(crate) async fn show<T>(
        &self,
        step: usize,
        title: &str,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        self.report(BuildEvent::Started {
            step,
            title: title.to_owned(),
        });
        let result = work.await;
        self.report(match &result {
            Ok(_) => BuildEvent::Done {
                step,
                cached: false,
            },
            Err(error) => BuildEvent::Failed {
                step,
                reason: error.message.clone(),
            },
        });
        result
    }

    /// Adds a line to the output of a step.
    pub(crate) fn log(&self, step: usize, line: &str) {
        let text = format!("{line}\n");
        self.report(BuildEvent::Output {
            step,
            text,
            is_stderr: false,
        });
    }

    fn add(&self, message: Option<StatusResponse>) {
        if let Some(message) = message {
            let message = Arc::new(message);
            self.log.send_modify(|log| log.messages.push(message));
        }
    }

    /// Marks the build as finished. No more progress follows, and its messages are discarded
    /// shortly afterward.
    pub(crate) fn finish(self: &Arc<Self>) {
        self.log.send_modify(|log| log.is_finished = true);
        // If there is no runtime, the process is exiting.
        if tokio::runtime::Handle::try_current().is_ok() {
            let job = self.clone();
            tasks::spawn(async move {
                tokio::time::sleep(LOG_RETENTION).await;
                job.log.send_modify(|log| log.messages = Vec::new());
            });
        }
    }

    fn is_finished(&self) -> bool {
        self.log.borrow().is_finished
    }

    /// Returns the progress messages starting at index `from`, waiting for new ones if needed.
    /// Returns an empty list at the end of the build.
    pub(crate) async fn messages(&self, from: usize) -> Vec<Arc<StatusResponse>> {
        let mut log = self.log.subscribe();
        let has_more = log.wait_for(|log| log.is_finished || log.messages.len() > from);
        match has_more.await {
            Ok(log) => log.messages.get(from..).unwrap_or_default().to_vec(),
            Err(_) => Vec::new(),
        }
    }

    pub(crate) fn return_result(&self, result: Result<Option<String>, Status>) {
        self.returned.send_replace(Some(result));
    }

    /// Waits until the client has chosen the result.
    pub(crate) async fn returned(&self) -> Result<Option<String>, Status> {
        let mut results = self.returned.subscribe();
        let result = results.wait_for(Option::is_some).await;
        match result.ok().and_then(|result| result.clone()) {
            Some(result) => result,
            None => Err(Status::new("the build has no result")),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn later_calls_of_a_rejected_build_fail_with_the_same_error() {
        let job = Job::new("build");
        let mut waiting = job.request().boxed();
        assert!((&mut waiting).now_or_never().is_none());
        job.begin(Err(Status::new("refused"))).unwrap_err();
        let error = waiting.now_or_never().unwrap().unwrap_err();
        assert_eq!(error.message, "refused");
    }
}
