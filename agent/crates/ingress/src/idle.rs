//! The connections to containers that no request is using.
//!
//! A connection carries one request at a time, in HTTP/2 too. Clients therefore share no flow control
//! window, no limit on streams, and no error that ends a connection.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use wharfie_sys::tasks;

/// Whether a request may take an idle connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reuse {
    Allowed,
    /// One connection has failed the request, and the others may be no better.
    Forbidden,
}

/// The idle connections of one thread and one protocol. Cheap to clone.
pub(super) struct IdleConnections<C> {
    shared: Arc<Mutex<Shared<C>>>,
    timeout: Duration,
}

struct Shared<C> {
    /// Only for containers that are still in the routes. The last connection is the most recent one.
    by_backend: HashMap<SocketAddr, Vec<(Instant, C)>>,
    /// Whether a task is running that closes expired connections.
    is_swept: bool,
}

impl<C> Clone for IdleConnections<C> {
    fn clone(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            timeout: self.timeout,
        }
    }
}

impl<C: Send + 'static> IdleConnections<C> {
    /// Keeps each connection for about `timeout`.
    pub(super) fn new(timeout: Duration) -> Self {
        let shared = Shared {
            by_backend: HashMap::new(),
            is_swept: false,
        };
        let shared = Arc::new(Mutex::new(shared));
        Self { shared, timeout }
    }

    /// Returns the connection that was used last, and since when it has been idle.
    pub(super) fn take(&self, backend: SocketAddr, reuse: Reuse) -> Option<(Instant, C)> {
        let by_backend = &mut self.shared.lock().by_backend;
        (by_backend.entry(backend).or_default()).pop_if(|_| reuse == Reuse::Allowed)
    }

    /// Keeps a connection, unless its container has left the routes since the last [`Self::take`].
    pub(super) fn put_back(&self, backend: SocketAddr, connection: C) {
        let mut shared = self.shared.lock();
        let Some(connections) = shared.by_backend.get_mut(&backend) else {
            return;
        };
        connections.push((Instant::now(), connection));
        if !shared.is_swept {
            shared.is_swept = true;
            tasks::spawn(self.clone().sweep());
        }
    }

    /// Closes idle connections to all other containers, and closes busy ones after their responses.
    pub(super) fn keep(&self, is_kept: impl Fn(&SocketAddr) -> bool) {
        let by_backend = &mut self.shared.lock().by_backend;
        by_backend.retain(|backend, _| is_kept(backend));
    }

    /// Closes expired connections until none are left.
    async fn sweep(self) {
        loop {
            sleep(self.timeout / 4).await;
            let mut shared = self.shared.lock();
            for connections in shared.by_backend.values_mut() {
                connections.retain(|(since, _)| since.elapsed() < self.timeout);
            }
            if shared.by_backend.values().all(Vec::is_empty) {
                shared.is_swept = false;
                return;
            }
        }
    }
}
