//! Records the largest allocation of each thread.
//!
//! A reader that trusts a length in its input asks for memory that it never touches. The kernel
//! grants it, so a limit on resident memory does not notice.

#![allow(unsafe_code, reason = "an allocator cannot be written without it")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// Smaller allocations are not recorded, which keeps them fast.
const LARGE_BYTES: usize = 64 << 10;

thread_local!(static LARGEST: Cell<usize> = const { Cell::new(0) });

#[global_allocator]
static ALLOCATOR: Recording = Recording;

struct Recording;

/// Runs `action`, and returns the size in bytes of its largest allocation on this thread.
pub(crate) fn largest(action: impl FnOnce()) -> usize {
    LARGEST.set(0);
    action();
    LARGEST.get()
}

fn record(size: usize) {
    if size > LARGE_BYTES {
        LARGEST.set(LARGEST.get().max(size));
    }
}

// SAFETY: every method passes its arguments on to the system's allocator unchanged.
unsafe impl GlobalAlloc for Recording {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        record(layout.size());
        // SAFETY: the caller upholds the contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        record(layout.size());
        // SAFETY: the caller upholds the contract.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        record(size);
        // SAFETY: the caller upholds the contract.
        unsafe { System.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}
