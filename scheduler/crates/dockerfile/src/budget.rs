//! Bounds the memory and the time that planning a build takes.
//!
//! The node plans builds in its own process, and a short Dockerfile can describe a huge one: each `ENV` may double a value,
//! and each later instruction copies it. So everything that is expanded or copied is paid for, in bytes.

use std::cell::Cell;

use thiserror::Error;

/// Enough for a thousand instructions that each see 50 KiB of variables.
const MAX_BYTES: usize = 64 << 20;

#[derive(Debug, Error)]
#[error("the instructions and their variables expand to more than {} MiB", MAX_BYTES >> 20)]
pub(super) struct Exhausted;

impl From<Exhausted> for String {
    fn from(error: Exhausted) -> Self {
        error.to_string()
    }
}

#[derive(Default)]
pub(super) struct Budget {
    spent: Cell<usize>,
}

impl Budget {
    /// Adds to what has been spent.
    pub(super) fn charge(&self, bytes: usize) {
        self.spent.set(self.spent.get().saturating_add(bytes));
    }

    /// Charges for work that is about to be done.
    ///
    /// # Errors
    ///
    /// Fails if the budget does not cover it, and from then on.
    pub(super) fn spend(&self, bytes: usize) -> Result<(), Exhausted> {
        self.charge(bytes);
        if self.is_exhausted() {
            return Err(Exhausted);
        }
        Ok(())
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.spent.get() > MAX_BYTES
    }
}
