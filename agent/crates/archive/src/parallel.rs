//! Divides the reading of a large file among the CPUs, while its program is paused or stopped.

use std::num::NonZero;
use std::{io, thread};

const MAX_THREADS: usize = 8;

/// Runs `work` on consecutive shares of at least `min_share` offsets. Returns the results in order.
pub(crate) fn in_shares<T: Send>(
    offsets: &[u64],
    min_share: usize,
    work: impl Fn(&[u64]) -> io::Result<T> + Sync,
) -> io::Result<Vec<T>> {
    if offsets.len() <= min_share {
        return Ok(vec![work(offsets)?]);
    }
    let threads = thread::available_parallelism()
        .map_or(1, NonZero::get)
        .min(MAX_THREADS);
    let shares = offsets.chunks(offsets.len().div_ceil(threads).max(min_share));
    thread::scope(|scope| {
        let workers = Vec::from_iter(
            shares.map(|share| thread::Builder::new().spawn_scoped(scope, || work(share))),
        );
        workers
            .into_iter()
            .map(|it| {
                it?.join()
                    .map_err(|_| io::Error::other("a thread has panicked"))?
            })
            .collect()
    })
}
