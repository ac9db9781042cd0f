//! The state that all calls share: sessions, uploads, builds, and the parts of the node that they use.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use wharfie_builder::Builder;
use wharfie_image::{ContainerUse, Image, ImageId, Images};
use wharfie_model::id::NodeId;

use crate::job::Jobs;
use crate::session::Sessions;
use crate::uploads::Uploads;

/// Upper bound on the number of concurrent builds.
const MAX_CANCELLATIONS: usize = 256;

/// The parts of the node that builds need.
pub struct Backend {
    /// Reported to clients as the ID of the only worker.
    pub node: NodeId,
    pub builder: Arc<Builder>,
    pub images: Arc<Images>,
    /// Called for each image that a build over gRPC has created.
    pub image_created: Box<dyn Fn(&Image) + Send + Sync>,
    /// Reports whether a container uses an image. An image in use is never removed.
    pub used_by: Box<dyn Fn(&ImageId) -> ContainerUse + Send + Sync>,
}

/// Open sessions and the builds from the last few minutes.
pub struct BuildKit {
    pub sessions: Sessions,
    pub uploads: Uploads,
    pub(crate) backend: Backend,
    pub(crate) jobs: Jobs,
    /// Cancellation tokens for `POST /build` builds, keyed by the client-assigned ID.
    cancellations: Mutex<VecDeque<(String, CancellationToken)>>,
}

impl BuildKit {
    /// Creates a server with no sessions and no builds.
    pub fn new(backend: Backend) -> Arc<Self> {
        Arc::new(Self {
            sessions: Sessions::default(),
            uploads: Uploads::default(),
            backend,
            jobs: Jobs::default(),
            cancellations: Mutex::default(),
        })
    }

    /// Serves a connection from `POST /session` until the client closes it.
    pub async fn serve_session(
        &self,
        id: String,
        connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) {
        self.sessions.serve(id, connection).await;
    }

    /// Registers a `POST /build` build, and returns the token that [`Self::cancel`] triggers.
    pub fn cancellation(&self, build: &str) -> CancellationToken {
        let cancel = CancellationToken::new();
        let mut known = self.cancellations.lock();
        known.truncate(MAX_CANCELLATIONS - 1);
        known.push_front((build.to_owned(), cancel.clone()));
        cancel
    }

    /// Cancels the registered builds with this ID. An unknown ID is ignored.
    pub fn cancel(&self, build: &str) {
        let known = self.cancellations.lock();
        for (_, cancel) in known.iter().filter(|(id, _)| id == build) {
            cancel.cancel();
        }
    }
}
