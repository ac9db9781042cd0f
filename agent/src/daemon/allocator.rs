//! Tunes glibc's allocator: a node returns freed memory to the system, a command starts fast.
//!
//! A burst of work (fifty containers at once, an image) runs on some sixty threads for a moment. glibc gives each thread
//! an arena of its own, up to eight for each CPU, and an arena keeps its freed memory: without tuning, most of a
//! manager's memory after a burst would be holes.
//!
//!     burst ─► freed, but kept by glibc ──state unchanged for [`QUIET_PERIOD`]──► returned to the system
//!
//! A command runs for a moment only ([`configure_for_command`]). Page by page, the kernel takes longer to hand out the
//! memory for a thousand services than the command to read them.
//!
//! With another C library these functions do nothing.

#![allow(unsafe_code)]

use std::sync::Arc;
use std::time::Duration;

use scheduler::state::State;
use tokio::sync::watch;
use tokio::time::timeout;
use wharfie_sys::tasks;

/// An idle thread for blocking work ends after this time. Until then it keeps its stack and some freed memory.
pub const THREAD_KEEP_ALIVE: Duration = Duration::from_secs(1);
/// Without a change for so long, freed memory will not be needed again at once, and idle threads have ended.
const QUIET_PERIOD: Duration = Duration::from_secs(3);
/// One arena is not a bottleneck, since each thread has a cache (tcache). A second one would keep half of a manager's
/// heap.
#[cfg(target_env = "gnu")]
const MAX_ARENAS: libc::c_int = 1;
/// Larger allocations get a mapping of their own, which ends when they are freed. This is glibc's initial value; left
/// alone, it would grow with the largest allocation that was ever freed (mallopt(3)).
#[cfg(target_env = "gnu")]
const MMAP_THRESHOLD_BYTES: libc::c_int = 128 * 1024;

/// For a node. Must be called before there is a second thread.
pub fn configure_for_daemon() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `mallopt` only stores these numbers, and no other thread allocates yet.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, MAX_ARENAS);
        libc::mallopt(libc::M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES);
        libc::mallopt(libc::M_TRIM_THRESHOLD, MMAP_THRESHOLD_BYTES);
    }
}

/// The large pages of x86-64 and most other processors.
#[cfg(target_env = "gnu")]
const HUGE_PAGE_BYTES: usize = 2 << 20;
/// A command needs so much for a thousand services. Memory that is never touched costs nothing.
#[cfg(target_env = "gnu")]
const INITIAL_HEAP_BYTES: usize = 24 << 20;
/// The maximum that glibc accepts (mallopt(3)).
#[cfg(target_env = "gnu")]
const MAX_MMAP_THRESHOLD_BYTES: libc::c_int = 32 << 20;

/// For a command that soon ends: takes memory in one piece, in pages of 2 MB if the kernel has them (where
/// transparent huge pages are set to `madvise` or `always`), and returns nothing before the end.
///
/// Must be called before there is a second thread.
pub fn configure_for_command() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `mallopt` only stores these numbers, and no other thread allocates yet. `madvise` gets pages within `heap`:
    // the first one begins less than a page behind its start.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, MAX_MMAP_THRESHOLD_BYTES);
        libc::mallopt(libc::M_TRIM_THRESHOLD, libc::c_int::MAX);
        // It is freed at once, and then is the free end of the heap, from where all allocations are taken.
        let mut heap = Vec::<u8>::with_capacity(INITIAL_HEAP_BYTES);
        let start = heap.as_mut_ptr();
        let first_page = start.add(start.align_offset(HUGE_PAGE_BYTES));
        // A kernel without huge pages refuses, which does no harm.
        libc::madvise(
            first_page.cast(),
            INITIAL_HEAP_BYTES - HUGE_PAGE_BYTES,
            libc::MADV_HUGEPAGE,
        );
    }
}

/// Returns freed memory to the system each time the state has stopped changing.
pub(crate) async fn trim_when_idle(mut states: watch::Receiver<Arc<State>>) {
    while states.changed().await.is_ok() {
        while let Ok(changed) = timeout(QUIET_PERIOD, states.changed()).await {
            if changed.is_err() {
                return;
            }
        }
        // It takes about a millisecond for each 10 MB, beside the runtime.
        if tasks::spawn_blocking(trim).await.is_err() {
            return;
        }
    }
}

fn trim() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it takes the allocator's own locks, and releases only pages without an allocation.
    unsafe {
        libc::malloc_trim(0);
    }
}
