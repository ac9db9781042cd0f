//! Deploys Git sources. Only the leader does, with one task for each source.
//!
//! ```text
//! poll or request ─► ls-remote ─► new? ─► check out ─► `wharfie up` in a sandbox ─► report
//!                                                          │ its only connection
//!                                                          ▼
//!                                            the API, as a caller with the source's scope
//! ```
//!
//! A source is deployed by the same code as a CI job, and has the limits of a CI token. This module keeps nothing: a task ends
//! with the leader's term, and the next leader deploys the commit that is still recorded as running. After three
//! interruptions, that commit has failed.
//!
//! | module | what it does |
//! |---|---|
//! | [`worker`] | follows one source |
//! | [`sandbox`] | runs `up` where the repository can reach nothing but itself |
//! | [`transcript`] | keeps the end of the output of `up` (pure) |
//!
//! It runs this program's `up` in a sandbox, so the kernel keeps a repository from the manager's files. A list of
//! Compose attributes could not guarantee that.

pub mod sandbox;
pub(crate) mod transcript;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt as _;
use tokio::task::{AbortHandle, JoinSet};

use self::worker::Worker;
use crate::Context;

/// Runs until it is canceled, which also ends all syncs. Returns on a worker.
pub(crate) async fn run(context: Arc<Context>) {
    sandbox::remove_leftovers(&context.data_root).await;
    let mut raft_status_rx = context.manager.raft_status();
    loop {
        let led = raft_status_rx.wait_for(|status| status.is_leader).await;
        let Ok(term) = led.map(|status| status.term) else {
            return;
        };
        let deposed = raft_status_rx.wait_for(|status| !status.is_leader || status.term != term);
        tokio::select! {
            () = lead(&context, term) => return,
            () = deposed.map(drop) => {}
        }
    }
}

/// Keeps one task running for each active source. Returns when the node shuts down.
async fn lead(context: &Arc<Context>, term: u64) {
    let mut states = context.watch();
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<(String, u64), AbortHandle> = BTreeMap::new();
    loop {
        let sources = states.borrow_and_update().sources.clone();
        let active = sources.values().filter(|source| source.is_active());
        let mut obsolete = std::mem::take(&mut running);
        for source in active {
            let key = (source.name.clone(), source.generation);
            let task = obsolete.remove(&key).unwrap_or_else(|| {
                let worker = Worker::new(context.clone(), source.clone(), term);
                tasks.spawn(worker.run().boxed())
            });
            running.insert(key, task);
        }
        obsolete.values().for_each(AbortHandle::abort);
        while tasks.try_join_next().is_some() {}
        let changed = states.wait_for(|state| !state.sources.is_same(&sources));
        if changed.await.is_err() {
            return;
        }
    }
}
